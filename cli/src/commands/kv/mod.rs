//! `quorate kv`: keys, transactions, watches and leases.

mod compact;
mod del;
mod get;
mod json;
mod lease;
mod put;
mod status;
mod txn;
mod txn_text;
mod watch;

use clap::Subcommand;
use quorate_client::Keys;

use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;

/// Read, write and watch keys of any etcd v3 server
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate kv put greeting hello
  quorate kv get greeting
  quorate kv watch --prefix jobs/")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON; bytes that are not text are base64-encoded, in fields that end with _base64
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    Put(put::Args),
    Get(get::Args),
    Del(del::Args),
    Txn(txn::Args),
    Watch(watch::Args),
    Lease(lease::Args),
    Compact(compact::Args),
    Status(status::Args),
}

/// How long a command waits for the end of its write session.
const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        let json = self.json;
        block_on(async {
            // With --timeout, the user has said how long to wait.
            let endpoints = self.connection.endpoints();
            let waits = self.connection.timeout.is_some();
            let client = self.connection.connect_with(&endpoints, |config| {
                config.waits_for_majority = waits;
                config.exactly_once = true;
            })?;
            let outcome = match self.command {
                Command::Put(args) => args.run(&client, json).await,
                Command::Get(args) => args.run(&client, json).await,
                Command::Del(args) => args.run(&client, json).await,
                Command::Txn(args) => args.run(&client, json).await,
                Command::Watch(args) => args.run(&client, json).await,
                Command::Lease(args) => args.run(&client, json).await,
                Command::Compact(args) => args.run(&client, json).await,
                Command::Status(args) => args.run(&self.connection, json).await,
            };
            // The outcome does not depend on this. A session that stays open is replaced by a newer one.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, client.close_write_session()).await;
            outcome
        })
    }
}

/// The keys that a command works on.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct KeysArgs {
    /// The key; with --prefix, the beginning of the keys
    key: String,
    /// End of the range [KEY, RANGE_END)
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    range_end: Option<String>,
    /// Use all keys that start with KEY; an empty KEY means all keys
    #[arg(long, short)]
    prefix: bool,
    /// Use all keys that are greater than or equal to KEY
    #[arg(long, conflicts_with = "prefix")]
    from_key: bool,
}

impl KeysArgs {
    pub(crate) fn keys(&self) -> Keys {
        let key = self.key.clone();
        match &self.range_end {
            Some(end) => Keys::range(key, end.clone()),
            None if self.prefix => Keys::prefix(key),
            None if self.from_key => Keys::from(key),
            None => Keys::one(key),
        }
    }

    /// The key, if the arguments specify a single one.
    pub(crate) fn single(&self) -> Option<&str> {
        let is_single = self.range_end.is_none() && !self.prefix && !self.from_key;
        is_single.then_some(&self.key)
    }
}
