//! `quorate service consume`: applies the messages of a topic.

use super::relay::{CredentialArgs, invalid};
use quorate_command::args::duration;
use quorate_command::client_tls::ClientTlsArgs;
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_relay::{
    Action, Consumer, ConsumerMetrics, ConsumerOptions, Source, Target, url_with_secrets,
};
use quorate_serve::metrics_page;
use quorate_serve::relay_metrics::{CONSUMER_PREFIX, consumer_rows};
use quorate_serve::serving::{self, StopSignals};
use quorate_serve::traces::TraceArgs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Apply each message of a Kafka topic or a Redis stream once
///
/// For each message, this executes one Redis command, for example on a leaderboard. The same atomic
/// write saves how far the messages are applied. So no message counts twice, whatever fails. With
/// --post, each message goes to an HTTP service instead, for example to start a saga.
///
/// The command can contain {value}, {value.FIELD} if the value is JSON, {key}, {header.NAME}, {id}
/// and {timestamp}. If several consumers with the same name run, one applies the messages of a
/// partition, and the others are standbys.
///
/// Each URL can contain a login as USER:PASSWORD@, and secrets as {env:NAME} or {file:PATH}.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate service consume kafka://10.0.0.1:9092/scores --name ranks LB.ADD weekly {value.score} {value.player}
  quorate service consume redis://127.0.0.1:6379 --stream scores --name ranks LB.ADD weekly {value.score} {value.player}
  quorate service consume kafka://10.0.0.1:9092/clicks --name clicks --dead-letters bad-clicks HINCRBY clicks {key} 1
  quorate service consume kafka://10.0.0.1:9092/orders --name orders --post http://127.0.0.1:2379/v1/sagas/order

See docs/using/kafka.md for what is guaranteed.")]
pub(super) struct Args {
    /// The source: a topic as kafka://HOST:PORT/TOPIC, or kafkas:// for TLS; or a Redis server as
    /// redis:// or rediss://, with --stream
    #[arg(value_name = "URL", env = "QUORATE_CONSUME_FROM", hide_env_values = true)]
    from: String,
    /// The stream on the Redis server
    #[arg(long, value_name = "KEY")]
    stream: Option<String>,
    /// The name of this consumer. How far it has read is stored in the keys
    /// quorate:consumer:NAME:PARTITION
    #[arg(long)]
    name: String,
    /// Apply only messages with this value in the header `type`, and skip the others; can be
    /// repeated
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// The Redis server with the data and the positions, or several nodes of a cluster:
    /// redis://HOST:PORT,HOST:PORT
    #[arg(long, value_name = "ADDRESS", default_value = "redis://127.0.0.1:6379")]
    #[arg(env = "QUORATE_CONSUME_TO", hide_env_values = true)]
    to: String,
    /// The Redis command for each message, with placeholders
    #[arg(trailing_var_arg = true, required_unless_present = "post")]
    command: Vec<String>,
    /// Send each message to this HTTP service instead
    ///
    /// A message can arrive again after a crash, with the same Idempotency-Key. The URL can name
    /// several hosts, with commas between them. Its path can contain the placeholders of a command.
    #[arg(long, value_name = "URL", conflicts_with = "command")]
    post: Option<String>,
    /// Append messages that cannot be applied to this list, as JSON, and continue [default: end at
    /// the first one]
    #[arg(long, value_name = "KEY")]
    dead_letters: Option<String>,
    /// A message is a dead letter when it was refused for this time, even if it is not the cause
    /// [default: a message waits while the service is down, or while the key of the command is
    /// unusable]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "dead_letters")]
    dead_letters_after: Option<Duration>,
    /// A new consumer begins with the messages that arrive from now on [default: with the oldest
    /// one]
    #[arg(long)]
    new_only: bool,
    /// Exit when all messages are applied
    #[arg(long)]
    until_end: bool,
    /// With --post: how long to wait for a response before the next attempt
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    timeout: Duration,
    /// Serve metrics for Prometheus at http://HOST:PORT/metrics
    #[arg(long, value_name = "HOST:PORT")]
    listen_metrics: Option<SocketAddr>,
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
        self.logs.start("info,rskafka=warn")?;
        serving::run(self.go())
    }

    async fn go(self) -> Result<(), Failure> {
        let tls = self.tls.options().unwrap_or_default();
        let from = url_with_secrets(&self.from).map_err(invalid("the source"))?;
        let to = url_with_secrets(&self.to).map_err(invalid("--to"))?;
        let source =
            Source::new(&from, self.stream.as_deref(), &tls).map_err(invalid("the source"))?;

        let action = match &self.post {
            Some(url) => {
                let url = url_with_secrets(url).map_err(invalid("--post"))?;
                let target =
                    Target::new(&url, None, None, &tls, self.timeout).map_err(invalid("--post"))?;
                Action::post(source.name(), self.credentials.add_to(target)?)
                    .map_err(invalid("--post"))?
            }
            None if self.credentials.is_empty() => {
                Action::command(&self.command).map_err(invalid("the command"))?
            }
            None => {
                return Err(Failure::Usage("--header and --signing-key need --post".to_owned()));
            }
        };

        let traces = self.traces.start()?;
        let options = ConsumerOptions {
            name: self.name,
            types: self.types,
            new_only: self.new_only,
            dead_letters: self.dead_letters,
            dead_letters_after: self.dead_letters_after,
            until_end: self.until_end,
            tracer: traces.tracer("consumer")?,
        };

        let metrics = Arc::new(ConsumerMetrics::default());
        if let Some(address) = self.listen_metrics {
            let metrics = metrics.clone();
            metrics_page::serve(address, CONSUMER_PREFIX, move || consumer_rows(&metrics)).await?;
        }

        let consumer = Consumer::new(source, action, &to, &tls, options, metrics.clone())
            .map_err(invalid("--to"))?;
        let mut signals = StopSignals::of_service()?;
        let ended = consumer.run(async { drop(signals.wait(&[]).await) }).await;

        traces.finish().await;
        let applied = metrics.applied.load(Ordering::Relaxed);
        let dead = metrics.dead.load(Ordering::Relaxed);
        tracing::info!(applied, dead, "the consumer has ended");
        ended.map_err(Failure::new)
    }
}
