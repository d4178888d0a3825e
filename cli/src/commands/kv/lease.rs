//! `quorate kv lease`.

use quorate_command::confirmation::Confirmation;
use std::io::{self, Write};

use clap::Subcommand;
use quorate_client::{Client, pb};
use serde_json::json;

use quorate_command::args::{Period, lease_id};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_json, text};

/// Manage leases: when a lease expires, its keys are deleted
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate kv lease grant 60s
  quorate kv lease list")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Create a lease, and print its ID
    #[command(after_help = "\
Examples:
  quorate kv lease grant 60s
  quorate kv put service/a up --lease $(quorate kv lease grant 60s)")]
    Grant {
        /// Time to live, such as 30s; each renewal restarts it
        #[arg(value_name = "TIME", value_parser = whole_seconds)]
        ttl_s: i64,
        /// ID of the lease [default: chosen by the server]
        #[arg(long, value_parser = lease_id)]
        id: Option<i64>,
    },
    /// Revoke a lease, and delete its keys
    #[command(after_help = "Examples:\n  quorate kv lease revoke 12c8a209cc3ae709")]
    Revoke {
        /// ID of the lease
        #[arg(value_parser = lease_id)]
        id: i64,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Renew a lease until you stop this command
    #[command(after_help = "\
Examples:
  quorate kv lease keep-alive 12c8a209cc3ae709
  quorate kv lease keep-alive 12c8a209cc3ae709 --once")]
    KeepAlive {
        /// ID of the lease
        #[arg(value_parser = lease_id)]
        id: i64,
        /// Renew it only once
        #[arg(long)]
        once: bool,
    },
    /// Print the remaining time of a lease
    #[command(after_help = "Examples:\n  quorate kv lease ttl 12c8a209cc3ae709 --with-keys")]
    Ttl {
        /// ID of the lease
        #[arg(value_parser = lease_id)]
        id: i64,
        /// Also print the keys of the lease
        #[arg(long = "with-keys")]
        keys: bool,
    },
    /// Print the IDs of all leases
    #[command(after_help = "Examples:\n  quorate kv lease list")]
    List,
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        match self.command {
            Command::Grant { ttl_s, id } => grant(client, ttl_s, id, json).await,
            Command::Revoke { id, confirmation } => {
                if !confirmation.yes
                    && let keys @ 1.. = client.lease_ttl(id, true).await?.keys.len()
                {
                    confirmation.ask(&format!("This deletes {}.", counted(keys, "key", "keys")))?;
                }
                client.lease_revoke(id).await?;
                say(json, &json!({ "id": hex(id), "revoked": true }), "revoked")
            }
            Command::KeepAlive { id, once } => keep_alive(client, id, once, json).await,
            Command::Ttl { id, keys } => print_ttl(&client.lease_ttl(id, keys).await?, json),
            Command::List => {
                let ids: Vec<_> =
                    client.lease_list().await?.leases.iter().map(|lease| hex(lease.id)).collect();
                if json {
                    return Ok(print_json(&json!({ "leases": ids }))?);
                }
                let mut out = io::stdout().lock();
                ids.iter().try_for_each(|id| Ok(writeln!(out, "{id}")?))
            }
        }
    }
}

async fn grant(client: &Client, ttl_s: i64, id: Option<i64>, json: bool) -> Result<(), Failure> {
    let granted = client.lease_grant(ttl_s, id.unwrap_or(0)).await?;
    if granted.ttl != ttl_s && !json {
        eprintln!("quorate: the server granted {} seconds", granted.ttl);
    }
    say(json, &json!({ "id": hex(granted.id), "ttl_s": granted.ttl }), &hex(granted.id))
}

async fn keep_alive(client: &Client, id: i64, once: bool, json: bool) -> Result<(), Failure> {
    let mut keeper = client.keep_alive(id);
    let renewed = |ttl_s: i64| {
        say(json, &json!({ "id": hex(id), "ttl_s": ttl_s }), &format!("renewed, {ttl_s} s"))
    };
    if once {
        return renewed(keeper.renew().await?);
    }
    // If the output is closed, the command continues to renew the lease.
    let lost = keeper.run(|ttl_s| drop(renewed(ttl_s))).await;
    match lost {
        Err(error) => Err(error.into()),
    }
}

fn print_ttl(response: &pb::LeaseTimeToLiveResponse, json: bool) -> Result<(), Failure> {
    if response.ttl < 0 {
        return Err(Failure::NoSuchLease(response.id));
    }
    let keys: Vec<_> = response.keys.iter().map(|key| text(key)).collect();
    if json {
        let value = json!({ "id": hex(response.id), "ttl_s": response.ttl, "granted_ttl_s": response.granted_ttl, "keys": keys });
        return Ok(print_json(&value)?);
    }
    let mut out = io::stdout().lock();
    writeln!(out, "{} of {} s remaining", response.ttl, response.granted_ttl)?;
    keys.iter().try_for_each(|key| Ok(writeln!(out, "{key}")?))
}

fn hex(id: i64) -> String {
    format!("{id:x}")
}

/// Prints a result as JSON or text.
fn say(json: bool, value: &serde_json::Value, line: &str) -> Result<(), Failure> {
    let printed = if json { print_json(value) } else { writeln!(io::stdout().lock(), "{line}") };
    Ok(printed?)
}

fn whole_seconds(text: &str) -> Result<i64, &'static str> {
    let Period::<1000>(time) = text.parse()?;
    let is_whole = time.subsec_nanos() == 0 && !time.is_zero();
    is_whole.then_some(time.as_secs().cast_signed()).ok_or("use whole seconds, at least 1s")
}
