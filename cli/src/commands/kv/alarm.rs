//! `quorate kv alarm`.

use clap::{Subcommand, ValueEnum};
use quorate_client::{Client, pb};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use serde_json::{Value, json};

/// List and end the alarms of a keyspace, which stop its writes
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Print each active alarm, and the ID of its member
    #[command(after_help = "Example:\n  quorate kv alarm list")]
    List,
    /// End the alarms of one kind, and print them. Remove their cause first
    #[command(after_help = "Example:\n  quorate kv alarm disarm nospace --keyspace shop")]
    Disarm {
        /// The kind of the alarms
        kind: Kind,
    },
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Kind {
    /// The keyspace has used its quota
    Nospace,
    /// Replicas have different data
    Corrupt,
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let mut alarms = client.alarm_list().await?.alarms;

        if let Command::Disarm { kind } = self.command {
            let kind = match kind {
                Kind::Nospace => pb::AlarmType::Nospace,
                Kind::Corrupt => pb::AlarmType::Corrupt,
            };
            alarms.retain(|alarm| alarm.alarm() == kind);
            for alarm in &alarms {
                client.alarm_disarm(alarm).await?;
            }
        }

        if json {
            let alarms: Vec<Value> = alarms.iter().map(as_json).collect();
            return Ok(print_json(&json!({ "alarms": alarms }))?);
        }
        for alarm in &alarms {
            println!("{}\tmember {:x}", name(alarm), alarm.member_id);
        }
        Ok(())
    }
}

/// The kind of an alarm, as etcd names it.
fn name(alarm: &pb::AlarmMember) -> &'static str {
    match alarm.alarm() {
        pb::AlarmType::Nospace => "NOSPACE",
        pb::AlarmType::Corrupt => "CORRUPT",
        pb::AlarmType::None => "NONE",
    }
}

fn as_json(alarm: &pb::AlarmMember) -> Value {
    json!({ "kind": name(alarm), "member_id": format!("{:x}", alarm.member_id) })
}
