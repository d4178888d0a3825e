//! `quorate audit`: the newest events in the audit logs of all members.

use crate::api::Api;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::print_columns;
use quorate_driver::{AuditKind, AuditRecord};

/// Show who changed users, rights, members, keyspaces or settings, flushed, or was refused
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate audit --user root:PASSWORD
  quorate audit --kind refusal --limit 20
  quorate audit --keyspace carts --json

Each node records the requests of its own clients. The command merges the newest events of all members that respond, and needs the role root. Older events are in the files of the nodes: see docs/operating/audit.md.")]
pub struct Args {
    /// Only events of this kind
    #[arg(long, value_parser = AuditKind::ALL.map(AuditKind::name))]
    kind: Option<String>,
    /// Only events of this user
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// Only events in this keyspace
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// Number of events
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    /// Print JSON lines instead of a table
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        let mut records = block_on(self.fetch())?;
        let fits = |wanted: &Option<String>, found: Option<&str>| {
            wanted.is_none() || wanted.as_deref() == found
        };
        records.retain(|AuditRecord { kind, event, .. }| {
            fits(&self.kind, Some(kind.name()))
                && fits(&self.by, event.user.as_deref())
                && fits(&self.keyspace, event.keyspace.as_deref())
        });
        records.sort_by(|left, right| left.time.cmp(&right.time));
        let records = records.split_off(records.len().saturating_sub(self.limit));
        if self.json {
            records.iter().for_each(|record| println!("{}", serde_json::json!(record)));
            return Ok(());
        }
        let head = ["TIME", "NODE", "USER", "FROM", "KEYSPACE", "ACTION", "OUTCOME", "TARGETS"]
            .map(str::to_owned);
        let rows = records.into_iter().map(|AuditRecord { time, node, event, .. }| {
            let [user, keyspace] =
                [event.user, event.keyspace].map(|name| name.unwrap_or_else(|| "-".to_owned()));
            // Clients choose these names, so they must not control the terminal.
            let row = [
                time,
                node,
                user,
                event.from,
                keyspace,
                event.action,
                event.outcome,
                event.targets.join(", "),
            ];
            row.map(|cell| cell.replace(char::is_control, "?"))
        });
        print_columns(&[head].into_iter().chain(rows).collect::<Vec<_>>());
        Ok(())
    }

    async fn fetch(&self) -> Result<Vec<AuditRecord>, Failure> {
        let members = self.connection.client()?.member_list().await?.members;
        // The address of a single node can be one that only its own machine reaches.
        let is_alone = members.len() == 1;
        let count = members.len();
        let mut records = Vec::new();
        let mut failures = Vec::new();
        for member in members {
            let endpoints =
                if is_alone { self.connection.endpoints() } else { member.client_ur_ls };
            match Api::at(&self.connection, endpoints)?.get::<Vec<AuditRecord>>("/v1/audit").await {
                Ok(some) => records.extend(some),
                Err(failure) => failures.push((member.name, failure)),
            }
        }

        // A node that is cut off cannot confirm the password. The others still have their events.
        if failures.len() == count {
            let is_refusal = |(_, failure): &(_, _)| !matches!(failure, Failure::Unreachable(_));
            if let Some(at) = failures.iter().position(is_refusal).or(is_alone.then_some(0)) {
                return Err(failures.swap_remove(at).1);
            }
        }
        for (name, failure) in failures {
            eprintln!("warning: the events of {name} are missing: {failure}");
        }
        Ok(records)
    }
}
