//! `quorate keyspace copy`: makes one keyspace like another one. The nodes do the work, in steps.

use super::api::{Api, Wait};
use super::pair::{PAUSE, Pair};
use super::{name, swap};
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use quorate_management::{CopyMode, CopyResponse};
use serde_json::json;

/// Copy all data into another keyspace, which can have another level or other shards
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace create carts-new --level linearizable --data redis --shards 8
  quorate keyspace copy carts carts-new --swap
  quorate keyspace copy carts carts-new --follow

Clients keep using FROM. Nobody else may write to TO: keys that FROM does not have are deleted there. etcd keys keep their revisions and leases, but not their history. Redis keys keep their database numbers and expiries.

With --follow, the command compares the two again and again, and copies what has changed, until `quorate keyspace swap` has exchanged them. If it is interrupted, repeat it with --replace.")]
pub(crate) struct Args {
    /// The keyspace with the data
    #[arg(value_parser = name)]
    from: String,
    /// The keyspace that gets it
    #[arg(value_parser = name)]
    to: String,
    /// Keep copying changes until the two are swapped
    #[arg(long)]
    follow: bool,
    /// Then swap the two. FROM is read-only while its last changes are copied
    #[arg(long, conflicts_with = "follow")]
    swap: bool,
    /// Copy although TO has keys, and overwrite or delete these
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    wait: Wait,
}

impl Args {
    pub(super) async fn run(
        &self,
        api: &Api,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let Args { from, to, .. } = self;
        let pair = Pair::find(api, &api.list().await?, from, to)?;
        if self.swap {
            swap::check(&pair)?;
        }
        let present = pair.pass(CopyMode::Count).await?.keys;
        if pair.to.declaration.read_only {
            return Err(Failure::new(format!(
                "keyspace {to} is read-only, so nothing was copied. After a swap, it has the old data. To overwrite it, \
                 first run: quorate keyspace alter {to} --unset read-only"
            )));
        } else if present > 0 && !self.replace {
            return Err(Failure::new(format!(
                "keyspace {to} has {} keys, so nothing was copied: with --replace, they are overwritten or deleted",
                grouped(present)
            )));
        }
        let CopyResponse { keys, differences, .. } = pair.pass(CopyMode::Copy).await?;
        let copied = format!("copied {} keys from {from} to {to}", grouped(keys));
        if self.swap {
            eprintln!("{copied}");
            // The first pass takes longest, so most changes are from its time.
            pair.pass(CopyMode::Copy).await?;
            return swap::Args::after_copy(from, to, self.wait.clone()).run(api, connection, json).await;
        } else if json {
            print_json(&json!({ "keys": keys, "differences": differences }))?;
        } else {
            println!("{copied}");
        }
        if self.follow {
            eprintln!("following changes until Ctrl-C, or until: quorate keyspace swap {from} {to}");
            follow(&pair).await?;
            eprintln!("keyspaces {from} and {to} are swapped");
        }
        Ok(())
    }
}

/// Copies changes until the two are swapped.
async fn follow(pair: &Pair<'_>) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(PAUSE).await;
        if let Err(failure) = pair.pass(CopyMode::Copy).await {
            let is_swapped =
                pair.api.list().await?.named(&pair.from.name).is_ok_and(|now| now.id == pair.to.id);
            return if is_swapped { Ok(()) } else { Err(failure) };
        }
    }
}
