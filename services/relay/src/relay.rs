//! The task that reads events and sends them.

use crate::log::{self, Log, Slot};
use crate::outbox::{Exchange, Outbox, SchemaProblem, TIMEOUT, Table, busy_keys};
use crate::routes::{Route, RouteConflict};
use crate::schedule::{Event, GiveUp, Outcome, Parked, Removal, Schedule, Unparked};
use crate::target::Target;
use quorate_postgres::DatabaseError;
use quorate_resilience::Backoff;
use quorate_tls::TlsOptions;
use quorate_trace::{OpenSpan, SpanKind, Tracer};
use quorate_types::{Rng, Time};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_postgres::Config;

/// How often a second relay tries to take over.
const STANDBY: Duration = Duration::from_secs(1);
/// Each of the statements that create tables and columns can take half a minute.
const SETUP_TIMEOUT: Duration = Duration::from_secs(3 * 60);
/// The pause between two reads that find nothing grows up to a limit.
const IDLE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(320));
/// Approximate size of one read. The next payloads are assumed to be as large as the last ones.
const READ_LEN_BYTES: usize = 32 << 20;
/// The assumed size of a payload before the first read.
const PAYLOAD_LEN_BYTES: usize = 256 << 10;
const COUNT_EVERY: Duration = Duration::from_secs(5);
const RECONNECT: Backoff =
    Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };

/// What to relay, and how.
#[derive(Clone, Debug)]
pub struct Options {
    pub table: Table,
    /// Publishes only events with these types, and leaves the others in the table. Without any, it
    /// publishes all.
    pub types: Vec<String>,
    /// Reads events from the write-ahead log, through this replication slot, and not from the
    /// table.
    pub slot: Option<Slot>,
    /// Creates missing tables, columns and slots.
    pub set_up: bool,
    /// When to move an event to the dead letters. Without it, an event that the receiver does not
    /// accept is sent again and again, and the later events of its aggregate wait.
    pub give_up: Option<GiveUp>,
    /// Maximum number of events in flight.
    pub concurrency: usize,
    /// Ends when there are no events left.
    pub until_empty: bool,
    /// For `sslmode=require`.
    pub tls: TlsOptions,
    /// Records a span for each attempt to publish an event.
    pub tracer: Option<Tracer>,
}

/// Counters, for operators.
#[derive(Default, Debug)]
pub struct Metrics {
    pub published: AtomicU64,
    pub failed_attempts: AtomicU64,
    pub dead: AtomicU64,
    /// Events in the table, counted every few seconds, up to 100,000.
    pub waiting: AtomicU64,
    /// How long the oldest unpublished event has waited since this relay first read it.
    pub oldest_s: AtomicU64,
    /// How much of its write-ahead log PostgreSQL keeps for the replication slot.
    pub retained_wal_len_bytes: AtomicU64,
    /// Aggregates whose first event cannot be published.
    pub blocked: AtomicU64,
    /// False for a relay that waits until another one ends.
    pub is_active: AtomicBool,
    /// Errors of the database after which the relay started again.
    pub database_errors: AtomicU64,
    /// Whether the replication slot was invalidated or has disappeared.
    pub is_slot_lost: AtomicBool,
}

/// Why a relay ended.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    #[error(transparent)]
    Database(#[from] DatabaseError),
    #[error("{0}")]
    SchemaProblem(String),
    #[error("{0}")]
    LostSlot(String),
    #[error(transparent)]
    RouteConflict(#[from] RouteConflict),
}

impl From<SchemaProblem> for RelayError {
    fn from(problem: SchemaProblem) -> RelayError {
        match problem {
            SchemaProblem::LostSlot(_) => RelayError::LostSlot(problem.to_string()),
            _ => RelayError::SchemaProblem(problem.to_string()),
        }
    }
}

/// Publishes events until `stop` is ready. Then it waits for the events in flight.
///
/// # Errors
/// If the events have another target, the table cannot be used, or the first connection is refused.
/// Later errors are logged, and it tries again. A lost slot is an error only with `until_empty`: a
/// relay that has ended could not show it in its metrics.
pub async fn run(
    config: &Config,
    options: &Options,
    target: Target,
    metrics: Arc<Metrics>,
    stop: impl Future<Output = ()>,
) -> Result<(), RelayError> {
    let mut stop = pin!(stop);
    let mut rng = Rng::new(getrandom::u64().unwrap_or_default());
    let target = Arc::new(target);
    let mut failures = 0;
    let mut was_ever_active = false;
    let removed =
        || metrics.published.load(Ordering::Relaxed) + metrics.dead.load(Ordering::Relaxed);

    loop {
        let removed_before = removed();
        let session = session(config, options, &target, &metrics, stop.as_mut()).await;
        let was_active = metrics.is_active.swap(false, Ordering::Relaxed);
        was_ever_active |= was_active;

        let error = match session {
            Ok(()) => return Ok(()),
            Err(error @ RelayError::RouteConflict(_)) => return Err(error),
            Err(error @ RelayError::LostSlot(_)) if options.until_empty => return Err(error),
            Err(RelayError::LostSlot(error)) => {
                if !metrics.is_slot_lost.swap(true, Ordering::Relaxed) {
                    tracing::error!(error, "no events are published");
                }
                error
            }
            Err(RelayError::Database(error @ DatabaseError::Unavailable(_))) => error.to_string(),
            // The settings have worked before, so this error may be temporary.
            Err(error) if was_ever_active => error.to_string(),
            Err(error) => return Err(error),
        };

        // A relay that cannot remove events must not send them again and again without a pause.
        failures = if removed() > removed_before { 1 } else { failures + 1 };
        metrics.database_errors.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(error, "the relay starts again");
        tokio::select! {
            () = sleep(RECONNECT.pause(failures, &mut rng)) => (),
            () = stop.as_mut() => return Ok(()),
        }
    }
}

/// Makes `target` the receiver of the events that `options` select, including those that wait. It
/// publishes nothing, and waits until no relay is active for these events. From then on, relays
/// with the old target are refused.
///
/// # Errors
/// If the tables cannot be used, or other events are read through the slot.
pub async fn retarget(
    config: &Config,
    options: &Options,
    target: &Target,
) -> Result<(), RelayError> {
    let outbox = open(config, options).await?;
    let server = outbox.server();

    let mut is_announced = false;
    while !server.in_time(TIMEOUT, outbox.lock()).await? {
        if !std::mem::replace(&mut is_announced, true) {
            tracing::warn!(
                "a relay is active: the target changes when you have stopped it and its standbys"
            );
        }
        sleep(STANDBY).await;
    }

    let route = Route::new(&options.types, options.slot.as_ref(), target.id());
    server.in_time(TIMEOUT, route.replace(&outbox)).await??;
    tracing::info!(to = %target.id(), "the events have a new target: start the relay without --retarget");
    Ok(())
}

/// Relays over one connection.
async fn session<S: Future<Output = ()>>(
    config: &Config,
    options: &Options,
    target: &Arc<Target>,
    metrics: &Arc<Metrics>,
    mut stop: Pin<&mut S>,
) -> Result<(), RelayError> {
    let outbox = tokio::select! {
        outbox = ready(config, options, target, metrics) => outbox?,
        () = stop.as_mut() => return Ok(()),
    };
    let server = outbox.server().clone();
    metrics.is_active.store(true, Ordering::Relaxed);
    tracing::info!("the relay is active");
    let mut active = Active::new(Source::Table(outbox.clone()), options, target, metrics);
    let Some(slot) = &options.slot else { return Ok(active.run(options.until_empty, stop).await?) };
    if server.in_time(TIMEOUT, log::is_new(&outbox, slot)).await? {
        active.run(true, stop.as_mut()).await?;
        if active.is_stopping {
            return Ok(());
        }
        server.in_time(log::TIMEOUT, log::complete(&outbox, slot)).await?;
    }
    let source = Source::Log(server.in_time(log::TIMEOUT, Log::open(outbox, slot)).await?);
    Ok(Active::new(source, options, target, metrics).run(options.until_empty, stop).await?)
}

/// Connects, and checks the tables.
async fn open(config: &Config, options: &Options) -> Result<Outbox, RelayError> {
    let mut outbox = Outbox::open(config, &options.tls, &options.table, &options.types).await?;
    let server = outbox.server().clone();
    if options.set_up {
        server.in_time(SETUP_TIMEOUT, outbox.set_up()).await?;
    }
    match server.in_time(TIMEOUT, outbox.check(options.give_up.is_some())).await? {
        Some(unfit) => Err(unfit.into()),
        None => Ok(outbox),
    }
}

/// Connects, and waits until no other relay is active.
async fn ready(
    config: &Config,
    options: &Options,
    target: &Target,
    metrics: &Metrics,
) -> Result<Arc<Outbox>, RelayError> {
    let mut outbox = open(config, options).await?;
    let server = outbox.server().clone();

    // A relay with another target is refused now, and not when the active one fails.
    let route = Route::new(&options.types, options.slot.as_ref(), target.id());
    server.in_time(TIMEOUT, route.claim(&outbox)).await??;

    let mut is_announced = false;
    while !server.in_time(TIMEOUT, outbox.lock()).await? {
        if !std::mem::replace(&mut is_announced, true) {
            tracing::info!("another relay is active: this one takes over when it ends");
        }
        sleep(STANDBY).await;
        // The active relay reports it.
        metrics.is_slot_lost.store(false, Ordering::Relaxed);
    }

    // The events may have a new target by now. From here on, the lock prevents that.
    server.in_time(TIMEOUT, route.claim(&outbox)).await??;

    if let Some(slot) = &options.slot {
        server.in_time(log::TIMEOUT, log::check(&outbox, slot, options.set_up)).await??;
        metrics.is_slot_lost.store(false, Ordering::Relaxed);
        if server.in_time(TIMEOUT, log::is_new(&outbox, slot)).await? {
            server.in_time(TIMEOUT, outbox.stop_at_last()).await?;
        }
    }
    Ok(Arc::new(outbox))
}

/// Publishes a batch. Each event of a recorded trace gets a span, which is the parent of the
/// receiver's one.
async fn publish(target: &Target, tracer: Option<&Tracer>, batch: &[Arc<Event>]) -> Outcome {
    let Some(tracer) = tracer else { return target.publish(batch).await };
    let mut batch = batch.to_vec();
    let mut spans = Vec::<OpenSpan>::new();
    for event in &mut batch {
        let parent = event.traceparent.as_deref().map(str::as_bytes);
        let Some(mut span) = tracer.open("publish", SpanKind::Producer, parent) else { continue };
        span.set_text("messaging.message.id", &event.id);
        span.set_text("cloudevents.event_type", &event.kind);
        span.set_text("cloudevents.event_source", &event.aggregate.kind);
        span.set_text("cloudevents.event_subject", &event.aggregate.id);
        Arc::make_mut(event).traceparent = Some(span.context().to_string());
        spans.push(span);
    }
    let outcome = target.publish(&batch).await;
    if let Some(reason) = outcome.failure() {
        spans.iter_mut().for_each(|span| span.fail(reason));
    }
    outcome
}

/// Where events come from.
enum Source {
    Table(Arc<Outbox>),
    Log(Log),
}

/// What is left to do, for operators.
#[derive(Clone, Copy)]
struct Backlog {
    waiting: u64,
    retained_wal_len_bytes: u64,
}

impl Source {
    /// Removes published events, parks blocked aggregates, and reads the events of others.
    async fn exchange(
        &self,
        removals: Vec<Removal>,
        parked: &[Parked],
        busy: &str,
        limit: usize,
    ) -> Result<Exchange, DatabaseError> {
        match self {
            Source::Table(outbox) => {
                outbox.park(parked).await?;
                outbox.exchange(removals, busy, limit).await
            }
            Source::Log(log) => {
                assert!(parked.is_empty(), "events from the log cannot be read again");
                log.exchange(removals, limit).await
            }
        }
    }

    async fn unpark(&self, now: Time, limit: usize) -> Result<Option<Unparked>, DatabaseError> {
        match self {
            Source::Table(outbox) if limit > 0 => outbox.unpark(now, limit).await.map(Some),
            _ => Ok(None),
        }
    }

    async fn backlog(&self) -> Result<Backlog, DatabaseError> {
        Ok(match self {
            Source::Table(outbox) => {
                let waiting = outbox.server().in_time(TIMEOUT, outbox.waiting()).await?;
                Backlog { waiting, retained_wal_len_bytes: 0 }
            }
            Source::Log(log) => {
                Backlog { waiting: 0, retained_wal_len_bytes: log.retained().await? }
            }
        })
    }
}

/// A relay that holds the lock.
struct Active {
    source: Arc<Source>,
    target: Arc<Target>,
    metrics: Arc<Metrics>,
    tracer: Option<Tracer>,
    schedule: Schedule,
    started: Instant,
    tasks: JoinSet<TaskResult>,
    removals: Vec<Removal>,
    /// Dead letters that the database refused. It may accept them later.
    unsaved: Vec<Removal>,
    is_exchanging: bool,
    is_stopping: bool,
    next_read: Instant,
    pause: Duration,
    next_count: Instant,
    /// The largest payload of the last read.
    payload_len_bytes: usize,
}

/// What a task reports.
enum TaskResult {
    Sent(Vec<Arc<Event>>, Outcome),
    Exchanged {
        exchange: Exchange,
        unparked: Option<Unparked>,
        /// How many events the read could have returned.
        capacity: usize,
        /// Whether the read left out no aggregate.
        is_unfiltered: bool,
        backlog: Option<Backlog>,
    },
    Failed(DatabaseError),
}

impl Active {
    fn new(
        source: Source,
        options: &Options,
        target: &Arc<Target>,
        metrics: &Arc<Metrics>,
    ) -> Active {
        let seed = getrandom::u64().unwrap_or_default();
        let schedule =
            Schedule::new(options.concurrency, target.batch_max(), options.give_up, seed);
        let is_log = matches!(source, Source::Log(_));
        Active {
            source: Arc::new(source),
            target: target.clone(),
            metrics: metrics.clone(),
            tracer: options.tracer.clone(),
            schedule: if is_log { schedule.keeping_all() } else { schedule },
            started: Instant::now(),
            tasks: JoinSet::new(),
            removals: Vec::new(),
            unsaved: Vec::new(),
            is_exchanging: false,
            is_stopping: false,
            next_read: Instant::now(),
            pause: IDLE.0,
            next_count: Instant::now(),
            payload_len_bytes: PAYLOAD_LEN_BYTES,
        }
    }

    fn now(&self) -> Time {
        Time::default() + self.started.elapsed()
    }

    async fn run<S: Future<Output = ()>>(
        &mut self,
        until_empty: bool,
        mut stop: Pin<&mut S>,
    ) -> Result<(), DatabaseError> {
        loop {
            self.send();
            if !self.is_exchanging
                && (!self.removals.is_empty() || self.next_read <= Instant::now())
            {
                self.exchange();
            }
            let deadline =
                self.schedule.next_deadline().map(|due| self.started + due.since(Time::default()));
            let read = (!self.is_exchanging).then_some(self.next_read);
            let wake = deadline.into_iter().chain(read).min().filter(|_| !self.is_stopping);
            tokio::select! {
                Some(done) = self.tasks.join_next() => {
                    let done = done.map_err(|error| DatabaseError::Unavailable(error.to_string()))?;
                    let is_empty = self.on_done(done)?;
                    if is_empty && until_empty {
                        return Ok(());
                    }
                }
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => (),
                () = stop.as_mut(), if !self.is_stopping => self.is_stopping = true,
            }
            if self.is_stopping && self.tasks.is_empty() && self.removals.is_empty() {
                return Ok(());
            }
        }
    }

    /// Sends all events that are due.
    fn send(&mut self) {
        while !self.is_stopping {
            let batch = self.schedule.next_batch(self.now());
            if batch.is_empty() {
                return;
            }
            let target = self.target.clone();
            let tracer = self.tracer.clone();
            self.tasks.spawn(async move {
                let outcome = publish(&target, tracer.as_ref(), &batch).await;
                TaskResult::Sent(batch, outcome)
            });
        }
    }

    /// Starts to remove published events, and to read others.
    fn exchange(&mut self) {
        self.is_exchanging = true;
        let counts = self.next_count <= Instant::now();
        if counts {
            self.next_count = Instant::now() + COUNT_EVERY;
            self.removals.append(&mut self.unsaved);
        }
        let source = self.source.clone();
        let removals = std::mem::take(&mut self.removals);
        let limit = (READ_LEN_BYTES / self.payload_len_bytes).max(1);
        let capacity = if self.is_stopping { 0 } else { self.schedule.capacity().min(limit) };
        let is_unfiltered = self.schedule.is_empty();
        let busy = busy_keys(self.schedule.busy());

        let now = self.now();
        let parked = self.schedule.take_parked();
        let unpark_limit =
            if self.is_stopping { 0 } else { self.schedule.take_unpark_limit(now).min(limit) };

        self.tasks.spawn(async move {
            let exchange = async {
                let exchange = source.exchange(removals, &parked, &busy, capacity).await?;
                // After the read, which would otherwise return the same events.
                let unparked = source.unpark(now, unpark_limit).await?;
                let backlog = if counts { Some(source.backlog().await?) } else { None };
                Ok(TaskResult::Exchanged { exchange, unparked, capacity, is_unfiltered, backlog })
            };
            exchange.await.unwrap_or_else(TaskResult::Failed)
        });
    }

    /// Returns whether there is nothing left to do.
    fn on_done(&mut self, done: TaskResult) -> Result<bool, DatabaseError> {
        let now = self.now();
        match done {
            TaskResult::Sent(batch, outcome) => {
                self.count(&batch[0], &outcome);
                self.removals.extend(self.schedule.on_outcome(now, &batch, outcome));
            }
            TaskResult::Exchanged {
                exchange: Exchange { removed, unsaved, read },
                unparked,
                capacity,
                is_unfiltered,
                backlog,
            } => {
                self.is_exchanging = false;
                let has_freed = self.schedule.on_removed(&removed);
                self.unsaved.extend(unsaved);

                let dead = removed.iter().filter(|removal| removal.reason.is_some()).count() as u64;
                self.metrics.dead.fetch_add(dead, Ordering::Relaxed);
                self.metrics.published.fetch_add(removed.len() as u64 - dead, Ordering::Relaxed);
                if let Some(Backlog { waiting, retained_wal_len_bytes }) = backlog {
                    self.metrics.waiting.store(waiting, Ordering::Relaxed);
                    self.metrics
                        .retained_wal_len_bytes
                        .store(retained_wal_len_bytes, Ordering::Relaxed);
                }

                // While there are no events, the pause between reads doubles.
                self.pause = if read.is_empty() { (self.pause * 2).min(IDLE.1) } else { IDLE.0 };
                // There can be further events after a full read, and for an aggregate that was
                // busy.
                let may_have_more = has_freed || (!read.is_empty() && read.len() == capacity);
                self.next_read =
                    Instant::now() + if may_have_more { Duration::ZERO } else { self.pause };
                let is_empty = is_unfiltered && read.is_empty();

                // The longest payload limits how many events the next read takes.
                let retried =
                    unparked.iter().flat_map(|unparked| &unparked.events).map(|(event, _)| event);
                let payloads = read
                    .iter()
                    .chain(retried)
                    .map(|event| event.payload.as_ref().map_or(0, String::len));
                self.payload_len_bytes =
                    payloads.max().map_or(self.payload_len_bytes, |len| len.max(1));

                self.schedule.add(now, read);
                if let Some(unparked) = unparked {
                    self.schedule.on_unparked(now, unparked);
                }

                let blocked = self.schedule.blocked() + self.unsaved.len();
                self.metrics.blocked.store(blocked as u64, Ordering::Relaxed);
                self.metrics.oldest_s.store(self.schedule.oldest(now).as_secs(), Ordering::Relaxed);
                return Ok(is_empty);
            }
            TaskResult::Failed(error) => return Err(error),
        }
        Ok(false)
    }

    fn count(&self, event: &Event, outcome: &Outcome) {
        let Some(reason) = outcome.failure() else { return };
        let failed = self.metrics.failed_attempts.fetch_add(1, Ordering::Relaxed);
        // During an outage, there would be thousands of equal lines.
        if failed.is_multiple_of(100) || matches!(outcome, Outcome::Rejected { .. }) {
            let aggregate = format!("{}/{}", event.aggregate.kind, event.aggregate.id);
            tracing::warn!(event = event.id, aggregate, reason, "an event is not published yet");
        }
    }
}
