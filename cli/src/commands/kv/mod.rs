//! `quorate kv`: keys, transactions, watches and leases.

mod alarm;
mod compact;
mod delete;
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

use quorate_admin::redis_keys::RedisKeys;
use quorate_command::connection::{ConnectionArgs, InKeyspace, block_on};
use quorate_command::failure::Failure;

/// Read, write and watch etcd keys; read Redis data, and write its strings
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate kv put greeting hello
  quorate kv get greeting
  quorate kv put visits 1 --keyspace redis
  quorate kv get cart:17 --keyspace redis
  quorate kv watch --prefix jobs/")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON; bytes that are not text are base64-encoded, in fields that end with _base64
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: InKeyspace,
}

#[derive(Subcommand, Debug)]
enum Command {
    Put(put::Args),
    Get(get::Args),
    Delete(delete::Args),
    Txn(txn::Args),
    Watch(watch::Args),
    Lease(lease::Args),
    Compact(compact::Args),
    Alarm(alarm::Args),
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
                Command::Put(args) => args.run(&client, &self.connection, json).await,
                Command::Get(args) => args.run(&client, &self.connection, json).await,
                Command::Delete(args) => args.run(&client, &self.connection, json).await,
                Command::Txn(args) => args.run(&client, json).await,
                Command::Watch(args) => args.run(&client, json).await,
                Command::Lease(args) => args.run(&client, json).await,
                Command::Compact(args) => args.run(&client, json).await,
                Command::Alarm(args) => args.run(&client, json).await,
                Command::Status(args) => args.run(&self.connection, json).await,
            };
            // The outcome does not depend on this. A session that stays open is replaced by a newer
            // one.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, client.close_write_session()).await;
            outcome
        })
    }
}

/// The database of a command that also works with Redis data.
#[derive(clap::Args, Clone, Copy, Debug)]
struct Database {
    /// The database in a keyspace with Redis data [default: its lowest one]
    #[arg(long, value_name = "N")]
    select: Option<u16>,
}

/// The kind of data in a keyspace.
enum Data<Response> {
    /// The request was executed.
    Etcd(Response),
    /// Nothing was done yet.
    Redis(RedisKeys),
}

impl Database {
    /// Executes a request for etcd keys, or finds that the keyspace has Redis data.
    async fn try_etcd<Response>(
        self,
        connection: &ConnectionArgs,
        request: impl Future<Output = Result<Response, Failure>>,
    ) -> Result<Data<Response>, Failure> {
        // The server can be any etcd, so only a refusal or --select is a reason to ask for the kind
        // of data.
        if self.select.is_some() {
            let wrong_kind =
                Failure::Usage("--select needs a --keyspace with Redis data".to_owned());
            return RedisKeys::find(connection, self.select)
                .await?
                .map(Data::Redis)
                .ok_or(wrong_kind);
        }

        match request.await {
            Err(refusal @ Failure::Client(quorate_client::Error::Refused { .. })) => {
                RedisKeys::find(connection, None)
                    .await
                    .ok()
                    .flatten()
                    .map(Data::Redis)
                    .ok_or(refusal)
            }
            response => response.map(Data::Etcd),
        }
    }
}

/// A string without its quotes, or other JSON.
fn plain(value: &serde_json::Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The keys that a command works on.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct KeysArgs {
    /// The key
    #[arg(required_unless_present = "prefix")]
    key: Option<String>,
    /// End of the range [KEY, RANGE_END)
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    range_end: Option<String>,
    /// Use all keys that start with this, or as in etcdctl, with KEY. An empty prefix means all
    /// keys
    #[arg(long, short, num_args = 0..=1, action = clap::ArgAction::Set, value_name = "PREFIX")]
    prefix: Option<Vec<String>>,
    /// Use all keys that are greater than or equal to KEY
    #[arg(long, conflicts_with = "prefix")]
    from_key: bool,
}

impl KeysArgs {
    /// The key or the prefix.
    fn start(&self) -> Result<&str, Failure> {
        match self.key.iter().chain(self.prefix.iter().flatten()).collect::<Vec<_>>()[..] {
            [start] => Ok(start),
            _ => Err(Failure::Usage(
                "give one prefix, such as --prefix jobs/, or --prefix '' for all keys".to_owned(),
            )),
        }
    }

    pub(crate) fn keys(&self) -> Result<Keys, Failure> {
        let key = self.start()?.to_owned();
        Ok(match &self.range_end {
            Some(end) => Keys::range(key, end.clone()),
            None if self.prefix.is_some() => Keys::prefix(key),
            None if self.from_key => Keys::from(key),
            None => Keys::one(key),
        })
    }

    /// The key, if the arguments specify a single one.
    pub(crate) fn single(&self) -> Option<&str> {
        let is_single = self.range_end.is_none() && self.prefix.is_none() && !self.from_key;
        self.key.as_deref().filter(|_| is_single)
    }
}
