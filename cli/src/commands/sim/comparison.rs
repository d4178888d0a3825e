//! `quorate sim --compare`.

use quorate_command::output::print_json;
use quorate_sim::compare::{Cost, Row, chart, compare, table};
use serde_json::{Value, json};
use std::io::{self, Write};

/// Compares the protocols, and prints the measurements.
pub(super) fn print(as_json: bool) -> io::Result<()> {
    let rows = compare();
    if as_json {
        return print_json(&rows.iter().map(row_json).collect::<serde_json::Value>());
    }
    let mut out = io::stdout().lock();
    writeln!(out, "{}", table(&rows))?;
    writeln!(out, "Messages for each command:\n\n{}", chart(&rows))?;
    writeln!(out, "docs/internals/protocols.md explains the columns and the differences.")
}

fn row_json(row: &Row) -> Value {
    let cost = |cost: &Cost| json!({ "messages": cost.messages, "bytes": cost.bytes, "delays": cost.delays });
    json!({
        "protocol": row.protocol.name(), "nodes": row.nodes, "may_fail": row.faulty_max,
        "per_command": cost(&row.usual), "per_command_after_failures": cost(&row.with_failures),
        "new_leader_ms": row.new_leader_ms, "start_on_slow_links_ms": row.slow_start_ms,
    })
}
