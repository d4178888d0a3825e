//! Applies the messages of a topic to Redis data, or sends them to a service.
//!
//! **Problem.** A consumer applies a message, and then saves how far it has read. If it crashes in
//! between, the message counts twice. In the other order, it may never count. **Idea.** One write
//! does both, and only if the saved position is the expected one. So it does not matter how many
//! consumers run, and which responses are lost.
//!
//! **Invariant.** A message changes Redis data once, and after the earlier ones of its partition.

mod action;
mod bookmark;
mod connection;
mod kafka;
mod message;
mod poison;
mod positions;
mod source;
mod stream;
mod trimming;

pub use self::action::{Action, ActionError};
pub use self::source::Source;
pub(crate) use self::stream::{entry_id, text};
pub(crate) use self::trimming::EntryId;

use self::action::{Command, has_type};
use self::connection::Connection;
pub use self::message::{Gap, Message};
use self::poison::Policy;
use self::positions::{Applied, Positions, Step, key_of, split_claim};
pub use self::source::Partition;
use crate::kafka::PARTITIONS_EVERY;
use crate::redis::{RedisServer, Subject, is_rejection};
use crate::target::TargetError;
use quorate_resilience::Backoff;
use quorate_tls::TlsOptions;
use quorate_trace::{OpenSpan, SpanKind, TRACEPARENT, Tracer};
use quorate_types::{Bytes, Lock, Rng};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A consumer takes over if the saved position stays the same for this long.
const STANDBY: Duration = Duration::from_secs(3);
/// How often a consumer that sends messages renews its claim, which changes the saved position.
const CLAIM_EVERY: Duration = Duration::from_secs(1);
const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };
/// If this many messages are dead letters and none was applied, the command or the service is
/// probably wrong.
const ALL_DEAD_MIN: u64 = 10;

/// What to consume, and how.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// Identifies the consumer, whose positions are stored in the keys
    /// `quorate:consumer:NAME:PARTITION`.
    pub name: String,
    /// Only messages with one of these values in the header `type` are applied. Without any, all
    /// are.
    pub types: Vec<String>,
    /// A new consumer begins with the messages that arrive from now on.
    pub new_only: bool,
    /// The list for messages that cannot be applied. Without it, the consumer ends at the first
    /// one.
    pub dead_letters: Option<String>,
    /// A message that was refused for this long is a dead letter, even if it is not the cause.
    pub dead_letters_after: Option<Duration>,
    /// Ends when all messages are applied.
    pub until_end: bool,
    /// Records a span for each message.
    pub tracer: Option<Tracer>,
}

/// Counters, for operators.
#[derive(Default, Debug)]
pub struct ConsumerMetrics {
    pub applied: AtomicU64,
    pub dead: AtomicU64,
    pub failures: AtomicU64,
    /// Messages that were deleted before they were read.
    pub lost: AtomicU64,
    /// For each partition that is behind: when its next message was written, and how many are not
    /// applied.
    waiting: Mutex<BTreeMap<String, (i64, u64)>>,
}

impl ConsumerMetrics {
    /// How old the oldest message is that was read and is not applied. 0 if there is none.
    #[must_use]
    pub fn delay_s(&self) -> u64 {
        let now_ms =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        let oldest_ms =
            self.waiting.hold().values().map(|(since_ms, _)| *since_ms).min().unwrap_or(now_ms);
        u64::try_from(now_ms.saturating_sub(oldest_ms) / 1000).unwrap_or_default()
    }

    /// How many messages are not applied, among those that existed at the last read.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.waiting.hold().values().map(|(_, count)| count).sum()
    }

    /// Notes the messages that were read and are not applied, and how many come after them.
    fn set_waiting(&self, partition: &str, read: &[Message], unread: u64) {
        let mut waiting = self.waiting.hold();
        match read.first() {
            Some(next) => waiting
                .insert(partition.to_owned(), (next.timestamp_ms, read.len() as u64 + unread)),
            None => waiting.remove(partition),
        };
    }
}

/// Why nothing more can be read or applied.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    /// A transient error.
    #[error("{0}")]
    Transient(String),
    /// A permanent error that needs an operator.
    #[error("{0}")]
    Final(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Transient(error.to_string())
    }
}

/// A consumer.
pub struct Consumer {
    source: Source,
    context: PartitionContext,
}

/// What the tasks of all partitions have in common.
#[derive(Clone)]
struct PartitionContext {
    action: Arc<Action>,
    data: RedisServer,
    options: Arc<ConsumerOptions>,
    metrics: Arc<ConsumerMetrics>,
}

impl Consumer {
    /// A consumer that changes the data, and saves its positions, in the Redis server at the URL
    /// `to`.
    ///
    /// # Errors
    /// [`TargetError`].
    pub fn new(
        source: Source,
        action: Action,
        to: &str,
        tls: &TlsOptions,
        options: ConsumerOptions,
        metrics: Arc<ConsumerMetrics>,
    ) -> Result<Consumer, TargetError> {
        let data = RedisServer::new(to, tls).map_err(TargetError)?;
        let source = source.read_by(&format!("consumer:{}", options.name));
        let context = PartitionContext {
            action: Arc::new(action),
            data,
            options: Arc::new(options),
            metrics,
        };
        Ok(Consumer { source, context })
    }

    /// Consumes until `stop` is ready. All partitions work at the same time.
    ///
    /// # Errors
    /// The reason, if somebody must change something first. With `until_end`, also if messages were
    /// deleted before they were read, or if all were dead letters.
    pub async fn run(self, stop: impl Future<Output = ()>) -> Result<(), String> {
        tokio::select! {
            ended = self.consume() => ended?,
            () = stop => return Ok(()),
        }
        let metrics = &self.context.metrics;
        let lost = metrics.lost.load(Ordering::Relaxed);
        let dead = metrics.dead.load(Ordering::Relaxed);
        if lost > 0 {
            return Err(format!(
                "{lost} messages were deleted before they were read. All others are applied. Keep messages for longer"
            ));
        }
        if dead >= ALL_DEAD_MIN && metrics.applied.load(Ordering::Relaxed) == 0 {
            return Err(format!(
                "all {dead} messages are dead letters. Their list has the reasons"
            ));
        }
        Ok(())
    }

    /// All partitions from this number on. `new_only` skips only what exists when the consumer runs
    /// for the first time. A partition that is added later is read from its start.
    async fn partitions(&self, from: usize) -> Result<Vec<Partition>, Failure> {
        let mut partitions = self.source.partitions(from).await?;
        if let Some(first) =
            partitions.first().filter(|_| from == 0 && self.context.options.new_only)
        {
            let mut positions = self.context.positions(first);
            let mut starts = Vec::new();
            for partition in &mut partitions {
                let key = key_of(&self.context.options.name, &partition.name());
                starts.push([key, partition.start(true).await?]);
            }
            positions.begin(&starts).await?;
        }
        Ok(partitions)
    }

    async fn consume(&self) -> Result<(), String> {
        let mut tasks = JoinSet::new();
        let mut count = 0;
        let mut failures = 0;
        let mut rng = Rng::new(getrandom::u64().unwrap_or_default());
        loop {
            let pause = match self.partitions(count).await {
                Ok(partitions) => {
                    count += partitions.len();
                    failures = 0;
                    for partition in partitions {
                        tasks.spawn(self.context.clone().run(partition));
                    }
                    PARTITIONS_EVERY
                }
                Err(Failure::Final(reason)) => return Err(reason),
                Err(Failure::Transient(reason)) => {
                    tracing::warn!(reason, "the consumer tries again");
                    self.context.metrics.failures.fetch_add(1, Ordering::Relaxed);
                    failures += 1;
                    BACKOFF.pause(failures, &mut rng)
                }
            };
            let next = sleep(pause);
            tokio::pin!(next);
            loop {
                tokio::select! {
                    Some(ended) = tasks.join_next() => {
                        ended.map_err(|error| error.to_string())??;
                        if tasks.is_empty() {
                            return Ok(());
                        }
                    }
                    () = &mut next => break,
                }
            }
        }
    }
}

impl PartitionContext {
    fn positions(&self, partition: &Partition) -> Positions {
        Positions::new(
            Connection::new(self.data.clone()),
            key_of(&self.options.name, &partition.name()),
        )
    }

    /// Applies the messages of a partition. Ends only if the options say so.
    async fn run(self, mut partition: Partition) -> Result<(), String> {
        let name = partition.name();
        let mut positions = self.positions(&partition);
        let mut rng = Rng::new(getrandom::u64().unwrap_or_default());
        let mut failures = 0;
        let mut applied = 0;
        loop {
            let reason = match self.session(&mut partition, &mut positions, &mut applied).await {
                Ok(()) => return Ok(()),
                Err(Failure::Final(reason)) => return Err(format!("{name}: {reason}")),
                Err(Failure::Transient(reason)) => reason,
            };
            failures = if std::mem::take(&mut applied) > 0 { 1 } else { failures + 1 };
            self.metrics.failures.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(partition = name, reason, "the consumer tries again");
            sleep(BACKOFF.pause(failures, &mut rng)).await;
        }
    }

    async fn session(
        &self,
        partition: &mut Partition,
        positions: &mut Positions,
        applied: &mut usize,
    ) -> Result<(), Failure> {
        let mut at = positions.saved().await?;
        if at.is_empty() {
            // A new consumer saves where it begins. Another one may have been faster, so the
            // position is read again.
            let first = Step { position: partition.start(false).await?, command: Vec::new() };
            positions.apply("", &[first]).await?;
            at = positions.saved().await?;
        }

        let name = partition.name();
        let (_, is_claimed) = split_claim(&at);
        if is_claimed {
            at = self.stand_by(&name, positions, at).await?;
        }

        loop {
            if at.is_empty() {
                let reason = "the position was deleted or restored, so the consumer begins at the first message";
                return Err(Failure::Transient(reason.to_owned()));
            }

            let messages = partition.read(split_claim(&at).0).await?;
            if let Some(Gap { count, position }) = partition.take_gap() {
                // Before the position is saved: an alarm may come twice, but must not be lost.
                tracing::error!(
                    partition = name,
                    after = at,
                    count,
                    "messages were deleted before they were read"
                );
                self.metrics.lost.fetch_add(count, Ordering::Relaxed);
                let skip = Step { position: position.clone(), command: Vec::new() };
                if let Applied::Elsewhere(saved) = positions.apply(&at, &[skip]).await? {
                    at = self.stand_by(&name, positions, saved).await?;
                    continue;
                }
                at = position;
            }

            if messages.is_empty() && self.options.until_end {
                return Ok(());
            }

            let mut rest = &messages[..];
            self.metrics.set_waiting(&name, rest, partition.unread());
            while !rest.is_empty() {
                let batch;
                (batch, rest) = rest.split_at(self.action.batch_len(rest));
                if !self.apply(positions, &mut at, batch).await? {
                    at = self.stand_by(&name, positions, at).await?;
                    break;
                }
                *applied += batch.len();
                self.metrics.set_waiting(&name, rest, partition.unread());
            }
        }
    }

    /// Waits until no other consumer moves the position. Returns it.
    async fn stand_by(
        &self,
        partition: &str,
        positions: &mut Positions,
        mut at: String,
    ) -> Result<String, Failure> {
        tracing::info!(
            partition,
            "another consumer may be active: this one takes over when it ends"
        );
        self.metrics.set_waiting(partition, &[], 0);
        loop {
            sleep(STANDBY).await;
            let saved = positions.saved().await?;
            if saved == at {
                return Ok(at);
            }
            at = saved;
        }
    }

    /// The command for each message, or why it cannot be applied. Returns `None` if another
    /// consumer is active.
    async fn commands(
        &self,
        positions: &mut Positions,
        at: &mut String,
        messages: &[Message],
    ) -> Result<Option<Vec<Command>>, Failure> {
        let policy = match &self.options.dead_letters {
            Some(_) => self.options.dead_letters_after.map_or(Policy::UnlessDown, Policy::After),
            None => Policy::Repeat,
        };
        let commands = self.action.commands(messages, &self.options.types, policy, &self.metrics);
        tokio::pin!(commands);
        loop {
            if self.action.is_post() && !positions.claim(at).await? {
                return Ok(None);
            }
            if let Ok(commands) = timeout(CLAIM_EVERY, &mut commands).await {
                return commands.map(Some);
            }
        }
    }

    /// Applies messages in order, and moves `at` behind them. Returns false if another consumer is
    /// active.
    ///
    /// Each message of a recorded trace gets a span, which is the parent of what the action causes.
    async fn apply(
        &self,
        positions: &mut Positions,
        at: &mut String,
        messages: &[Message],
    ) -> Result<bool, Failure> {
        let mut messages = Cow::Borrowed(messages);
        let mut spans = match &self.options.tracer {
            Some(tracer) => messages
                .to_mut()
                .iter_mut()
                .map(|message| open_span(tracer, &self.options.name, message))
                .collect(),
            None => Vec::new(),
        };
        let mut results = Vec::new();
        let applied = self.execute(positions, at, &messages, &mut results).await;
        let unapplied = match &applied {
            Ok(_) => "another consumer is active",
            Err(Failure::Transient(reason) | Failure::Final(reason)) => reason,
        };
        for (position, span) in spans.iter_mut().enumerate() {
            let failure = results.get(position).map_or(Some(unapplied), Option::as_deref);
            if let (Some(span), Some(failure)) = (span, failure) {
                span.fail(failure);
            }
        }
        applied
    }

    /// `results` gets an item for each message that is done: the reason, if it is a dead letter.
    async fn execute(
        &self,
        positions: &mut Positions,
        at: &mut String,
        mut messages: &[Message],
        results: &mut Vec<Option<String>>,
    ) -> Result<bool, Failure> {
        let Some(mut commands) = self.commands(positions, at, messages).await? else {
            return Ok(false);
        };
        let mut refused_since = None;
        while !messages.is_empty() {
            let steps = self.steps(messages, &commands)?;
            let (done, refusal) = match positions.apply(at, &steps).await? {
                Applied::Elsewhere(saved) => {
                    *at = saved;
                    return Ok(false);
                }
                Applied::Steps(done, refusal) => (done, refusal),
            };
            if let Some(last) = steps[..done].last() {
                last.position.clone_into(at);
                refused_since = None;
            }
            for (message, command) in messages.iter().zip(commands.drain(..done)) {
                self.count(message, &command);
                results.push(command.err());
            }
            messages = &messages[done..];
            if let Some(reason) = refusal {
                let refused_for = refused_since.get_or_insert_with(Instant::now).elapsed();
                self.on_refusal(&mut commands[0], reason, refused_for).await?;
            }
        }
        Ok(true)
    }

    fn count(&self, message: &Message, command: &Command) {
        if let Err(reason) = command {
            tracing::warn!(id = message.id, reason, "a message is a dead letter");
            self.metrics.dead.fetch_add(1, Ordering::Relaxed);
        } else if has_type(message, &self.options.types) {
            self.metrics.applied.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The server has refused a command. If its message is to blame, the reason replaces the
    /// command. Otherwise, this waits until the next attempt: for example, somebody may create a
    /// flushed leaderboard again.
    async fn on_refusal(
        &self,
        command: &mut Command,
        reason: String,
        refused_for: Duration,
    ) -> Result<(), Failure> {
        if !is_rejection(&reason) {
            return Err(Failure::Transient(reason));
        }
        let subject = Subject::of(&reason);
        let time_limit = self.options.dead_letters_after;
        if command.is_err() {
            return Err(Failure::Final(format!("the dead letter is refused: {reason}")));
        } else if subject == Subject::Command {
            return Err(Failure::Final(format!("{reason}. Correct the command")));
        } else if self.action.blames_message(subject)
            || time_limit.is_some_and(|limit| refused_for >= limit)
        {
            *command = Err(reason);
            return Ok(());
        } else if self.options.until_end && time_limit.is_none() {
            return Err(Failure::Final(format!(
                "{reason}. No message was skipped: correct the data or the command"
            )));
        }
        self.metrics.failures.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(reason, "the consumer waits until the server accepts its command");
        sleep(refused_for.clamp(BACKOFF.first, BACKOFF.max)).await;
        Ok(())
    }

    /// The steps for messages, up to the first one that cannot be applied. With dead letters, this
    /// one is a step, too.
    fn steps(&self, messages: &[Message], commands: &[Command]) -> Result<Vec<Step>, Failure> {
        let mut steps = Vec::with_capacity(messages.len());
        for (message, command) in messages.iter().zip(commands) {
            let command = match (command, &self.options.dead_letters) {
                (Ok(command), _) => command.clone(),
                (Err(reason), Some(list)) => {
                    vec![
                        Bytes::from_static(b"RPUSH"),
                        list.clone().into(),
                        message.as_dead(reason).into(),
                    ]
                }
                (Err(reason), None) if steps.is_empty() => {
                    return Err(Failure::Final(format!(
                        "message {} cannot be applied: {reason}. The later ones wait. Correct the command, or set \
                         such messages aside with --dead-letters",
                        message.id
                    )));
                }
                (Err(_), None) => break,
            };
            steps.push(Step { position: message.position.clone(), command });
        }
        Ok(steps)
    }
}

/// Opens the span of a message if its trace is recorded, and puts it into the message's
/// `traceparent`.
fn open_span(tracer: &Tracer, consumer: &str, message: &mut Message) -> Option<OpenSpan> {
    let mut span = tracer.open(
        "process",
        SpanKind::Consumer,
        message.header(TRACEPARENT).map(|parent| &parent[..]),
    )?;
    span.set_text("messaging.message.id", &message.id);
    span.set_text("messaging.consumer.group.name", consumer);
    message.headers.retain(|(name, _)| name != TRACEPARENT);
    message.headers.push((TRACEPARENT.to_owned(), span.context().to_string().into()));
    Some(span)
}
