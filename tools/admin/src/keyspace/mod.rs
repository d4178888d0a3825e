//! `quorate keyspace`: changes the keyspaces of a running cluster.

mod apply;
mod change;
mod copy;
mod flags;
mod list;
mod split;
mod wait;

use crate::api::Api;
use clap::Subcommand;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_management::{KeyspaceInfo, LIMITS_OF_SHARDS};
use quorate_node::declaration::{Difference, Keyspace, Strength, is_name};
use serde_json::{Value, json};

/// Create, list, alter and drop the keyspaces of a running cluster
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate keyspace create carts --level causal --data redis --select 2
  quorate keyspace list
  quorate keyspace alter catalog --level linearizable
  quorate keyspace split players
  quorate keyspace apply keyspaces.toml
  quorate keyspace copy carts carts-test
  quorate keyspace drop carts

No node needs a restart. A change needs a majority of the members, and the role root if access control is enabled. A stronger guarantee needs all members.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    Create(change::Create),
    List(list::List),
    Show(list::Show),
    Alter(change::Alter),
    Split(split::Args),
    Drop(change::Drop),
    Undrop(change::Undrop),
    Apply(apply::Args),
    Copy(copy::Args),
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        let json = self.json;
        block_on(async {
            let api = Api::new(&self.connection)?;
            match self.command {
                Command::Create(args) => args.run(&api, json).await,
                Command::List(args) => args.run(&api, json).await,
                Command::Show(args) => args.run(&api, json).await,
                Command::Alter(args) => args.run(&api, json).await,
                Command::Split(args) => args.run(&api, json).await,
                Command::Drop(args) => args.run(&api, json).await,
                Command::Undrop(args) => args.run(&api, json).await,
                Command::Apply(args) => args.run(&api, json).await,
                Command::Copy(args) => args.run(&api, json).await,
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
        println!("these members get the change when they respond again: {}", keyspace.behind.join(", "));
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

/// Asks a question, and fails unless the answer is one of `expected`.
pub(crate) fn confirm(question: &str, expected: &[&str]) -> Result<(), Failure> {
    eprint!("{question}");
    let mut answer = String::new();
    if std::io::stdin().read_line(&mut answer)? == 0 {
        eprintln!();
    }
    let is_confirmed = expected.contains(&answer.trim());
    is_confirmed
        .then_some(())
        .ok_or_else(|| Failure::new("not confirmed, so nothing was changed; scripts can use --yes"))
}
