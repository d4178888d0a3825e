//! `quorate keyspace`: changes the keyspaces of a running cluster.

mod apply;
mod change;
mod copy;
mod flags;
mod impact;
mod list;
mod split;
pub(crate) mod wait;

use crate::api::Api;
use clap::Subcommand;
use quorate_command::connection::{Connected, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_management::{KeyspaceInfo, LIMITS_OF_SHARDS};
use quorate_node::declaration::{Difference, Keyspace, Strength, is_name};
use serde_json::{Value, json};

// The commands that need a cluster.
#[derive(Subcommand, Debug)]
pub enum Command {
    Create(Connected<change::Create>),
    List(Connected<list::List>),
    Show(Connected<list::Show>),
    Alter(Connected<change::Alter>),
    Split(Connected<split::Args>),
    Delete(Connected<change::Delete>),
    Undelete(Connected<change::Undelete>),
    Apply(Connected<apply::Args>),
    Copy(Connected<copy::Args>),
}

impl Command {
    pub fn run(&self) -> Result<(), Failure> {
        block_on(async {
            match self {
                Command::Create(call) => {
                    call.args.run(&Api::new(&call.connection)?, call.json).await
                }
                Command::List(call) => call.args.run(&Api::new(&call.connection)?, call.json).await,
                Command::Show(call) => call.args.run(&Api::new(&call.connection)?, call.json).await,
                Command::Alter(call) => {
                    call.args.run(&Api::new(&call.connection)?, call.json).await
                }
                Command::Split(call) => {
                    call.args.run(&Api::new(&call.connection)?, call.json).await
                }
                Command::Delete(call) => {
                    call.args.run(&Api::new(&call.connection)?, call.json).await
                }
                Command::Undelete(call) => {
                    call.args.run(&Api::new(&call.connection)?, call.json).await
                }
                Command::Apply(call) => {
                    call.args.run(&Api::new(&call.connection)?, call.json).await
                }
                Command::Copy(call) => call.args.run(&Api::new(&call.connection)?, call.json).await,
            }
        })
    }
}

pub(crate) fn name(text: &str) -> Result<String, &'static str> {
    let rule = "use 1 to 63 lowercase letters, digits and '-', and start with a letter";
    is_name(text).then(|| text.to_owned()).ok_or(rule)
}

fn refused(error: impl std::error::Error) -> Failure {
    Failure::new(error.to_string())
}

/// Prints what happened, or the keyspace as JSON.
fn report(text: &str, keyspace: &KeyspaceInfo, json: bool) -> Result<(), Failure> {
    if json {
        return Ok(print_json(&json!(keyspace))?);
    }
    println!("{text}");
    if !keyspace.awaited.is_empty() {
        println!(
            "until they respond again, these members may act as before: {}",
            keyspace.awaited.join(", ")
        );
    } else if !keyspace.behind.is_empty() {
        println!(
            "these members get the change when they respond again: {}",
            keyspace.behind.join(", ")
        );
    }
    Ok(())
}

/// One changed setting, in an indented line.
fn line(Difference { setting, was, now, strength }: &Difference) -> String {
    let shown = |value: &Value| if value.is_null() { "default".to_owned() } else { plain(value) };
    let note = match strength {
        Strength::Weaker => " (weaker)",
        Strength::Same => "",
        Strength::Stronger => " (stronger)",
    };
    format!("\n  {setting}: {} -> {}{note}", shown(was), shown(now))
}

/// The settings that differ, and the limits that a keyspace gets with its first shards.
fn lines(was: &Keyspace, now: &Keyspace) -> String {
    let mut text: String = was.differences(now).iter().map(line).collect();
    if now.may_split() && !was.may_split() {
        text += "\nThe keyspace can split, so these limits apply (docs/reference/limits.md):";
        text.extend(LIMITS_OF_SHARDS.map(|limit| format!("\n  - {limit}")));
    }
    text
}

/// A value without quotes.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
