//! `quorate service relay`: publishes the events of an outbox table.

use quorate_command::args::duration;
use quorate_command::client_tls::ClientTlsArgs;
use quorate_command::connection::block_on;
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_command::output::{counted, print_columns, print_json};
use quorate_postgres::DatabaseError;
use quorate_relay::{
    Credentials, DeadLetter, DeadLetters, GiveUp, Metrics, OUTBOX_SQL, Options, Slot, Table,
    Target, url_with_secrets,
};
use quorate_serve::metrics_page;
use quorate_serve::relay_metrics;
use quorate_serve::serving::{self, StopSignals};
use quorate_serve::traces::TraceArgs;
use serde_json::json;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio_postgres::Config;

/// How many dead letters are listed.
const LISTED_MAX: usize = 1_000;

/// A number of attempts, or a time.
fn give_up(text: &str) -> Result<GiveUp, &'static str> {
    match text.parse() {
        Ok(0) => Err("use at least 1"),
        Ok(attempts) => Ok(GiveUp::Attempts(attempts)),
        Err(_) => duration(text)
            .map(GiveUp::Time)
            .map_err(|_| "use a number of attempts, or a time such as 30m or 1h"),
    }
}

/// An error in the value of an option.
pub(super) fn invalid<E: Display>(option: &'static str) -> impl Fn(E) -> Failure {
    move |error| Failure::Usage(format!("{option}: {error}"))
}

/// How requests to an HTTP service prove who sent them.
#[derive(clap::Args, Debug)]
#[command(next_help_heading = "HTTP requests")]
pub(super) struct CredentialArgs {
    /// Send this header with each request; can be repeated. The value can contain {env:NAME} and
    /// {file:PATH}
    #[arg(long, value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// Sign each request as Standard Webhooks specifies, with a key `whsec_...` from {env:NAME} or
    /// {file:PATH}
    #[arg(long, value_name = "KEY")]
    signing_key: Option<String>,
}

impl CredentialArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.header.is_empty() && self.signing_key.is_none()
    }

    pub(super) fn add_to(&self, target: Target) -> Result<Target, Failure> {
        const OPTIONS: &str = "--header or --signing-key";
        if self.is_empty() {
            return Ok(target);
        }
        let credentials = Credentials::new(&self.header, self.signing_key.as_deref());
        target.with_credentials(credentials.map_err(invalid(OPTIONS))?).map_err(invalid(OPTIONS))
    }
}

/// Publish the events of an outbox table in PostgreSQL
///
/// A service writes its events into a table, in the transaction that changes its data. This command
/// sends them to an HTTP service, to Kafka, or to streams or lists of a Redis server. Each event
/// arrives at least once, and after the earlier ones of its aggregate. The columns are those of
/// Debezium's outbox event router. If several relays run, one is active, and the others take over
/// when it ends. Each event has one target: a relay with another one is refused.
///
/// Each URL can contain a login as USER:PASSWORD@, and secrets as {env:NAME} or {file:PATH}.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate service relay postgres://shop@db/shop --to http://mailer:8080/events --setup
  quorate service relay postgres://shop@db/shop --to 'http://mailer:8080/{aggregatetype}' --dead-letters-after 10
  quorate service relay postgres://shop@db/shop --type OrderPlaced --to 'http://n1:2379,n2:2379/v1/sagas/order?id={aggregateid}'
  quorate service relay postgres://shop@db/shop --to redis://127.0.0.1:6379 --list-key 'events.{aggregatetype}'
  quorate service relay postgres://shop@db/shop --to http://mailer:8080/events --slot outbox --setup
  quorate service relay postgres://shop@db/shop --to https://mailer/events --header 'Authorization: Bearer {env:TOKEN}'
  quorate service relay postgres://shop@db/shop --to http://new-mailer:8080/events --retarget
  quorate service relay postgres://shop@db/shop --list-dead
  quorate service relay postgres://shop@db/shop --resend-dead='HTTP status 500'
  quorate service relay --print-sql | psql postgres://shop@db/shop

See docs/using/outbox.md for the table, and for what receivers have to do.")]
pub(super) struct Args {
    /// The database; with ?sslmode=require, the connection is encrypted and the server's
    /// certificate is verified
    #[arg(value_name = "POSTGRES-URL", env = "QUORATE_RELAY_FROM", hide_env_values = true)]
    #[arg(required_unless_present = "print_sql")]
    from: Option<String>,
    /// Where to send events: an http://, https://, redis://, rediss://, kafka:// or kafkas:// URL
    ///
    /// It can name several hosts, with commas between them. An HTTP URL can contain
    /// {aggregatetype}, {aggregateid} and {type}. With ?max-len=NUMBER at the end of a Redis URL, a
    /// stream of this length loses the entries that all its readers have finished, and events wait
    /// while it is still full.
    #[arg(long, value_name = "ADDRESS", env = "QUORATE_RELAY_TO", hide_env_values = true)]
    #[arg(required_unless_present_any = ["print_sql", "list_dead", "resend_dead"])]
    to: Option<String>,
    /// Publish only events of this type; can be repeated. The others stay in the table, for another
    /// relay
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// The table with the events
    #[arg(long, value_name = "[SCHEMA.]NAME", default_value = "outbox")]
    table: Table,
    /// Read events from PostgreSQL's write-ahead log, through this replication slot, instead of
    /// reading the table
    ///
    /// Needs wal_level = logical. PostgreSQL keeps its log until the events are published: when you
    /// no longer need the slot, drop it with pg_drop_replication_slot.
    #[arg(long, value_name = "NAME")]
    slot: Option<Slot>,
    /// Create what is missing: the tables, the column that gives events an order, and the
    /// replication slot
    #[arg(long)]
    setup: bool,
    /// Make --to the new target of the events, and exit; waits until you have stopped the relays of
    /// the old target
    #[arg(long, conflicts_with_all = ["dead", "print_sql"])]
    retarget: bool,
    /// Append the events to this stream of the Redis server [default: outbox.event.{aggregatetype}]
    #[arg(long, value_name = "KEY", conflicts_with = "list")]
    stream: Option<String>,
    /// Append the events to this list of the Redis server, as JSON
    #[arg(long = "list-key", value_name = "KEY")]
    list: Option<String>,
    /// Move an event to the table NAME_dead after it has failed this many times, or for this time,
    /// such as 10 or 1h [default: try again until it is accepted, while later events of the same
    /// aggregate wait]
    ///
    /// A number does not count attempts while the receiver is down: it cannot be reached, or fails
    /// for all events. A response with status 5xx moves no event within the first minute.
    #[arg(long, value_name = "TIME", value_parser = give_up)]
    dead_letters_after: Option<GiveUp>,
    /// List the dead letters, or only those with this text in their id, aggregate, type or reason
    #[arg(long, value_name = "TEXT", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    #[arg(group = "dead")]
    list_dead: Option<String>,
    /// Put the dead letters back into the table with the events, so that the relay sends them again
    #[arg(long, value_name = "TEXT", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    #[arg(group = "dead")]
    resend_dead: Option<String>,
    /// With --list-dead or --resend-dead: print JSON instead of text
    #[arg(long, requires = "dead")]
    json: bool,
    /// How many events to send at once, each of another aggregate
    #[arg(long, value_name = "N", default_value = "64", value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// How long to wait for a response before the next attempt
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    timeout: Duration,
    /// Exit when all events have been published
    #[arg(long)]
    until_empty: bool,
    /// Serve metrics for Prometheus at http://HOST:PORT/metrics
    #[arg(long, value_name = "HOST:PORT")]
    listen_metrics: Option<SocketAddr>,
    /// Print the SQL that creates the tables, and exit
    #[arg(long)]
    print_sql: bool,
    #[command(flatten)]
    credentials: CredentialArgs,
    #[command(flatten)]
    tls: ClientTlsArgs,
    #[command(flatten)]
    logs: LogArgs,
    #[command(flatten)]
    traces: TraceArgs,
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        if self.print_sql {
            print!("{OUTBOX_SQL}");
            return Ok(());
        }
        if self.list_dead.is_some() || self.resend_dead.is_some() {
            return block_on(self.dead_letters());
        }
        self.logs.start("info,rskafka=warn")?;
        serving::run(self.go())
    }

    fn database(&self) -> Result<Config, Failure> {
        let from = url_with_secrets(self.from.as_deref().unwrap_or_default());
        from.map_err(invalid("the PostgreSQL URL"))?.parse().map_err(invalid("the PostgreSQL URL"))
    }

    async fn dead_letters(&self) -> Result<(), Failure> {
        let tls = self.tls.options().unwrap_or_default();
        let failed = |error: DatabaseError| Failure::new(error.to_string());
        let dead = DeadLetters::open(&self.database()?, &tls, &self.table).await.map_err(failed)?;
        if let Some(text) = &self.resend_dead {
            let count = dead.resend(text).await.map_err(failed)?;
            if self.json {
                return Ok(print_json(&json!({ "resent": count }))?);
            }
            println!("{} will be sent again", counted(count as usize, "event", "events"));
            return Ok(());
        }
        let text = self.list_dead.as_deref().unwrap_or_default();
        let (count, found) = dead.list(text, LISTED_MAX).await.map_err(failed)?;
        if self.json {
            let letters = found.iter().map(|DeadLetter { id, aggregate, kind, reason, died_at }| {
json!({ "id": id, "aggregate": aggregate, "type": kind, "reason": reason, "since": died_at })
});
            return Ok(print_json(
                &json!({ "count": count, "dead_letters": letters.collect::<Vec<_>>() }),
            )?);
        }
        let row = |letter: DeadLetter| {
            let DeadLetter { id, aggregate, kind, reason, died_at } = letter;
            [died_at, id, aggregate, kind, reason.replace('\n', " ")]
        };
        let header = ["SINCE", "ID", "AGGREGATE", "TYPE", "REASON"].map(str::to_owned);
        print_columns(
            &std::iter::once(header).chain(found.into_iter().map(row)).collect::<Vec<_>>(),
        );
        println!("{}", counted(count as usize, "dead letter", "dead letters"));
        Ok(())
    }

    async fn go(&self) -> Result<(), Failure> {
        let config = self.database()?;
        let to =
            url_with_secrets(self.to.as_deref().unwrap_or_default()).map_err(invalid("--to"))?;
        let tls = self.tls.options().unwrap_or_default();
        let target =
            Target::new(&to, self.stream.as_deref(), self.list.as_deref(), &tls, self.timeout);
        let target = self.credentials.add_to(target.map_err(invalid("--to"))?)?;

        let traces = self.traces.start()?;
        let options = Options {
            table: self.table.clone(),
            types: self.types.clone(),
            slot: self.slot.clone(),
            set_up: self.setup,
            give_up: self.dead_letters_after,
            concurrency: self.concurrency.into(),
            until_empty: self.until_empty,
            tls,
            tracer: traces.tracer("relay")?,
        };

        if self.retarget {
            let changed = quorate_relay::retarget(&config, &options, &target).await;
            return changed.map_err(|error| Failure::new(error.to_string()));
        }

        let mut signals = StopSignals::of_service()?;
        let metrics = Arc::new(Metrics::default());
        if let Some(address) = self.listen_metrics {
            let metrics = metrics.clone();
            metrics_page::serve(address, relay_metrics::PREFIX, move || {
                relay_metrics::rows(&metrics)
            })
            .await?;
        }

        let stop = async { drop(signals.wait(&[]).await) };
        let ended = quorate_relay::run(&config, &options, target, metrics.clone(), stop).await;
        drop(options);

        traces.finish().await;
        let published = metrics.published.load(Ordering::Relaxed);
        let dead = metrics.dead.load(Ordering::Relaxed);
        tracing::info!(published, dead, "the relay has ended");
        ended.map_err(|error| Failure::new(error.to_string()))
    }
}
