//! Prepared transactions as text.

use quorate_command::output::print_columns;
use quorate_two_phase_commit::{Database, Decision, Findings, InDoubt, NO_RECORD};
use serde_json::{Value, json};

const COLUMNS: [&str; 6] = ["NAME", "AGE", "DATABASE", "DECISION", "TABLES", "WAITING"];

/// All prepared transactions, with their databases and decisions.
fn rows(found: &Findings) -> impl Iterator<Item = (&Database, &InDoubt, &'static str)> {
    let lists = found.databases.iter().flatten();
    lists.flat_map(|(database, list)| list.iter().map(move |in_doubt| (database, in_doubt))).map(
        move |(database, in_doubt)| {
            let record = found.records.get(&in_doubt.branch.id);
            let decision = match record.map(|(record, _)| record.decision) {
                None => "no record",
                Some(None) => "none yet",
                Some(Some(Decision::Commit)) => "commit",
                Some(Some(Decision::Abort)) => "abort",
            };
            (database, in_doubt, decision)
        },
    )
}

pub(super) fn json(found: &Findings) -> Value {
    let row = |(database, in_doubt, decision): (&Database, &InDoubt, &str)| {
        json!({
            "name": in_doubt.branch.name(),
            "id": in_doubt.branch.id,
            "age_s": in_doubt.age.as_secs_f64(),
            "database": database.name,
            "decision": decision,
            "tables": in_doubt.tables,
            "waiting_sessions": in_doubt.waiting,
        })
    };
    json!({ "in_doubt": rows(found).map(row).collect::<Vec<_>>() })
}

/// Prints one line for each prepared transaction.
pub(super) fn table(found: &Findings) {
    let mut lines = vec![COLUMNS.map(str::to_owned)];
    let row = |(database, in_doubt, decision): (&Database, &InDoubt, &str)| {
        let name = in_doubt.branch.name();
        let age = format!("{} s", in_doubt.age.as_secs());
        let waiting = match in_doubt.waiting {
            0 => "nobody".to_owned(),
            1 => "1 session".to_owned(),
            count => format!("{count} sessions"),
        };
        [name, age, database.name.clone(), decision.to_owned(), in_doubt.tables.clone(), waiting]
    };
    lines.extend(rows(found).map(row));
    if lines.len() == 1 {
        return println!("no transaction is in doubt");
    }
    print_columns(&lines);
    if rows(found).any(|(_, _, decision)| decision == "no record") {
        println!("\nno record: {NO_RECORD}");
    }
}
