//! The log thread: one write-ahead log for all groups of a node, with group commit.
//!
//! During a sync, new appends of all groups wait in the queue. The next sync covers all of them.
//! So the slower the disk is, the larger are the batches.

use crate::clock::Clock;
use crate::observe::traced::TracedAppend;
use crate::replication::maintenance_job::{MaintenanceJob, MaintenanceSender};
use crate::replication::peers::PeerSenders;
use crate::runtime::actors::{self, Actor};
use crate::runtime::inbox::{Done, Event, Inbox};
use crate::runtime::job_queue::JobQueue;
use crate::runtime::shared::{NodeFailure, NodeShared};
use quorate_node::{Input, LogRequest};
use quorate_recovery::{BatchObserver, Durable, Log, LogChange};
use quorate_storage::{Location, RetentionLimits, WalError};
use quorate_trace::{SpanValue, micros};
use quorate_types::{GroupId, LogIndex, Time};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of appends in one sync, so that no append waits too long.
const MAX_APPENDS_PER_SYNC: usize = 4096;
/// No append is added to a sync after this size. It is far below the limit of the log.
const MAX_LEN_BYTES_PER_SYNC: usize = 64 << 20;

/// Under load, maintenance runs one step after this many batches.
const BATCHES_PER_STEP: u32 = 32;
/// The log counts as idle after this time without work.
const IDLE_BEFORE_HOUSEKEEPING: Duration = Duration::from_millis(20);

/// The thread of a lone client writes a short batch itself, while the disk is faster than this.
const INLINE_WRITE_MAX: Duration = Duration::from_millis(1);
const INLINE_LEN_MAX_BYTES: usize = 256 << 10;

/// Appends that nobody awaits are collected for this long.
const DELAY: Duration = Duration::from_millis(10);

pub enum LogJob {
    /// With the traced entries of an append, if there are any.
    Change(LogChange, Option<TracedAppend>),
    /// Finds entries for a follower, which the maintenance thread then reads.
    Read { group: GroupId, request: LogRequest, reader: MaintenanceSender },
    /// Finds entries for the continuous backup. There is no response if `first` is not written yet.
    Locate {
        group: GroupId,
        first: LogIndex,
        last: LogIndex,
        found: oneshot::Sender<Option<Location>>,
    },
    /// Sets how much space the entries for other members may take.
    Limit(RetentionLimits),
    /// Requests [`quorate_storage::Wal::segments`].
    Segments { found: std::sync::mpsc::SyncSender<Vec<(u64, u64)>> },
    /// Runs [`quorate_storage::Wal::replace_segments`].
    ReplaceSegments,
    /// A group will write to the log.
    Open { group: GroupId, exit: Exit },
    /// Done when the earlier work is synced. The log then forgets `closed`, if it is set.
    Barrier { closed: Option<GroupId>, done: Done },
    /// Syncs the earlier work and stops the thread.
    Stop,
}

impl LogJob {
    /// The approximate size of the write.
    fn len_bytes(&self) -> usize {
        match self {
            LogJob::Change(LogChange::Append { log, .. }, _) => log.commands_len_bytes(),
            _ => 0,
        }
    }
}

#[derive(Clone)]
pub struct LogSender {
    log: Arc<SharedLog>,
    actor: Arc<dyn Actor>,
}

impl LogSender {
    pub fn new(log: Arc<SharedLog>) -> LogSender {
        LogSender { actor: log.clone(), log }
    }

    /// Sends a job. The Raft cores limit the amount of waiting work, because they stop proposing
    /// when too many bytes are not durable.
    pub fn send(&self, job: LogJob) {
        let is_awaited = !matches!(
            job,
            LogJob::Change(LogChange::RecordCommit { .. } | LogChange::Compact { .. }, _)
        );

        // The queue is closed if the log has stopped and reported a failure. Then nothing is
        // reported as durable any more.
        self.log.jobs.push(job);
        if is_awaited {
            self.log.has_awaited.store(true, Ordering::SeqCst);
        }

        // The log thread wakes up by itself for delayed appends, and takes this job with them.
        if !self.log.has_only_delayed() {
            actors::notify(&self.actor, 1);
        }
    }

    /// Sends an append that is acknowledged already. The log thread writes it within [`DELAY`].
    pub fn send_later(&self, job: LogJob) {
        self.log.jobs.push(job);
        if !self.log.has_delayed.swap(true, Ordering::SeqCst) {
            self.actor.wake();
        }
    }

    /// Stops the thread after it has synced the earlier work.
    pub fn stop(&self) {
        self.log.jobs.push(LogJob::Stop);
        self.actor.wake();
    }
}

/// The receivers of a group's durable writes: its executor, and directly its peers.
pub type Exit = (Inbox, PeerSenders);

/// The log, which other threads can write, too.
#[derive(Default)]
pub struct SharedLog {
    jobs: JobQueue<LogJob>,
    /// `None` before its thread has started, and after the log has stopped.
    writer: Mutex<Option<LogWriter>>,
    /// Which kinds of jobs were sent since the last batch began. A sender sets them after it has
    /// added its job.
    has_awaited: AtomicBool,
    has_delayed: AtomicBool,
}

impl SharedLog {
    /// Runs on the log thread until [`LogJob::Stop`] or an error.
    pub fn run(&self, writer: LogWriter) {
        self.jobs.open();
        if let Ok(mut locked) = self.writer.lock() {
            *locked = Some(writer);
        }
        actors::run_on_own_thread(&self.jobs, || self.run_on_own_thread());
        actors::wake_notified();
    }

    /// Whether delayed appends wait, and no job that anybody awaits.
    fn has_only_delayed(&self) -> bool {
        self.has_delayed.load(Ordering::SeqCst) && !self.has_awaited.load(Ordering::SeqCst)
    }

    fn write(&self, writer: &mut LogWriter) -> Result<(), WalError> {
        // The flags are cleared before the queue is read, so a later job sets them again.
        self.has_awaited.store(false, Ordering::SeqCst);
        self.has_delayed.store(false, Ordering::SeqCst);
        writer.on_disk(|writer| writer.write(&self.jobs))
    }

    /// Writes the waiting jobs, or does maintenance. Returns how long the thread can sleep. `None`:
    /// the log has stopped.
    fn run_on_own_thread(&self) -> Option<Duration> {
        // Delayed appends are collected, until a job arrives that somebody awaits.
        let begun_at = Instant::now();
        while self.has_only_delayed()
            && let Some(left) = DELAY.checked_sub(begun_at.elapsed())
        {
            thread::park_timeout(left);
        }

        if self.jobs.len() > 0 {
            // Other threads that wait for this processor run first, so that this sync also covers
            // their appends.
            thread::yield_now();
        }

        let mut locked =
            self.writer.lock().expect("if another thread panics here, so does this one");
        let writer = locked.as_mut()?;
        let done = self.write(writer).and_then(|()| writer.on_disk(LogWriter::maintain));
        let must_stop = writer.must_stop;
        let idle_time = checked(&mut locked, done)?;
        if !must_stop {
            return Some(idle_time);
        }

        let LogWriter { log, exits, shared, .. } = locked.take()?;
        if shared.has_full_tables() {
            // It ends as if it had run out of space itself.
            report_failure(&exits);
        } else if let Err(error) = log.close() {
            fail(&error, &exits, &shared);
        }
        None
    }
}

/// After an error, the log takes no more writes.
fn checked<T>(writer: &mut Option<LogWriter>, done: Result<T, WalError>) -> Option<T> {
    if let Err(error) = &done
        && let Some(writer) = writer.take()
    {
        fail(error, &writer.exits, &writer.shared);
    }
    done.ok()
}

impl Actor for SharedLog {
    fn try_run(&self, may_block_on_disk: bool) -> bool {
        if !may_block_on_disk || self.has_only_delayed() {
            return false;
        }

        // This thread has clients, so it writes only a short batch, and only to a fast disk.
        let Ok(mut locked) = self.writer.try_lock() else { return false };
        let Some(writer) = locked.as_mut().filter(|writer| writer.write_time < INLINE_WRITE_MAX)
        else {
            return false;
        };
        if self.jobs.sum(LogJob::len_bytes) > INLINE_LEN_MAX_BYTES {
            return false;
        }

        // The log thread has a timer only while maintenance is pending. Otherwise, it must be
        // woken, so that it does the maintenance for this write.
        let has_timer = writer.needs_maintenance;
        let done = self.write(writer);
        let must_stop = writer.must_stop;
        checked(&mut locked, done).is_some() && has_timer && !must_stop
    }

    fn wake(&self) {
        self.jobs.wake();
    }
}

/// The log of a node.
pub struct LogWriter {
    log: Log,
    exits: BTreeMap<GroupId, Exit>,
    /// The barriers of the current batch. After an error, they stay until the failure is recorded.
    barriers: Vec<(Option<GroupId>, Done)>,
    clock: Clock,
    shared: Arc<NodeShared>,
    /// The moving average over recent batches.
    write_time: Duration,
    /// Under load, maintenance runs one step from time to time. When the log is idle, it runs
    /// completely.
    needs_maintenance: bool,
    batches_since: u32,
    written_at: Time,
    must_stop: bool,
}

impl LogWriter {
    pub fn new(log: Log, clock: Clock, shared: Arc<NodeShared>) -> LogWriter {
        LogWriter {
            log,
            exits: BTreeMap::new(),
            barriers: Vec::new(),
            clock,
            shared,
            write_time: Duration::ZERO,
            needs_maintenance: false,
            batches_since: 0,
            written_at: Time::default(),
            must_stop: false,
        }
    }

    /// Lets health see how long `work` has been running. A disk can hang in any call, not only in
    /// the sync of a batch: new segments, deletions and maintenance use it, too.
    fn on_disk<T>(&mut self, work: impl FnOnce(&mut LogWriter) -> T) -> T {
        self.shared.meters.pressure.sync_begins();
        let result = work(self);
        self.shared.meters.pressure.sync_ended();
        result
    }

    /// Writes and syncs the waiting jobs as one batch, if there are any.
    fn write(&mut self, jobs: &JobQueue<LogJob>) -> Result<(), WalError> {
        let mut changes = Vec::new();
        let mut reads = Vec::new();
        let mut all_traced = Vec::new();
        let mut count = 0;
        let mut len_bytes = 0;
        while count < MAX_APPENDS_PER_SYNC
            && len_bytes < MAX_LEN_BYTES_PER_SYNC
            && let Some(job) = jobs.pop()
        {
            count += 1;
            len_bytes += job.len_bytes();
            match job {
                LogJob::Change(change, traced) => {
                    changes.push(change);
                    all_traced.extend(traced);
                }
                // These wait for the sync, because they can refer to appends of this batch.
                LogJob::Read { .. } | LogJob::Locate { .. } => reads.push(job),
                LogJob::Limit(limits) => {
                    if let Some(wal) = self.log.wal() {
                        wal.set_retention_limits(limits);
                    }
                }
                LogJob::Open { group, exit } => {
                    self.exits.insert(group, exit);
                }
                LogJob::Barrier { closed, done } => {
                    if let Some(group) = closed {
                        changes.push(LogChange::Forget { group });
                    }
                    self.barriers.push((closed, done));
                }
                LogJob::Segments { found } => {
                    let segments = self.log.wal().map(|wal| wal.segments()).unwrap_or_default();
                    let _ = found.try_send(segments);
                }
                LogJob::ReplaceSegments => {
                    if let Some(wal) = self.log.wal() {
                        wal.replace_segments()?;
                    }
                    self.publish_sizes();
                }
                LogJob::Stop => self.must_stop = true,
            }
        }
        if count == 0 {
            return Ok(());
        }

        let mut reporter = Reporter {
            exits: &self.exits,
            shared: &self.shared,
            traced: all_traced,
            appends: changes.len(),
            sync_begun_at: None,
        };
        let begun_at = self.clock.now();
        self.log.write_batch(changes, &mut reporter)?;

        for job in reads {
            locate(&mut self.log, job);
        }
        for group in self.barriers.iter().filter_map(|(closed, _)| *closed) {
            self.exits.remove(&group);
        }
        // The sender of a barrier continues when its `Done` is dropped.
        self.barriers.clear();

        self.needs_maintenance = true;
        self.batches_since += 1;
        self.written_at = self.clock.now();
        self.write_time = (3 * self.write_time + self.written_at.since(begun_at)) / 4;
        self.publish_sizes();
        Ok(())
    }

    fn publish_sizes(&mut self) {
        self.shared.log_len_bytes.store(self.log.appended_len_bytes(), Ordering::Relaxed);
        if let Some(wal) = self.log.wal() {
            self.shared.log_written_bytes.store(wal.written_bytes(), Ordering::Relaxed);
            self.shared.integrity.next_batch.store(wal.next_batch(), Ordering::Relaxed);
            self.shared
                .integrity
                .has_damaged_segments
                .store(wal.has_damaged_segments(), Ordering::Relaxed);
            self.shared.log_disk_bytes.store(wal.len_bytes(), Ordering::Relaxed);
        }
    }

    /// Runs one step of maintenance if it is time. Returns how long the thread can sleep.
    fn maintain(&mut self) -> Result<Duration, WalError> {
        let is_idle = self.clock.now() >= self.written_at + IDLE_BEFORE_HOUSEKEEPING;
        if self.batches_since >= BATCHES_PER_STEP || self.needs_maintenance && is_idle {
            self.batches_since = 0;
            // Other actors may be waiting for this write.
            actors::wake_notified();
            self.needs_maintenance = self.log.maintain()?;
            self.publish_sizes();
        }
        Ok(if self.needs_maintenance { IDLE_BEFORE_HOUSEKEEPING } else { Duration::MAX })
    }
}

/// Measures the sync of one batch, and passes its results on.
struct Reporter<'a> {
    exits: &'a BTreeMap<GroupId, Exit>,
    shared: &'a NodeShared,
    traced: Vec<TracedAppend>,
    appends: usize,
    sync_begun_at: Option<Instant>,
}

impl BatchObserver for Reporter<'_> {
    fn on_sync_begun(&mut self) {
        let now = Instant::now();
        self.sync_begun_at = Some(now);

        // This counts as a part of the sync, so that health reports the disk as slow.
        self.shared.table_sync.wait(now, self.shared.log_written_bytes.load(Ordering::Relaxed));
    }

    fn on_synced(&mut self, groups: BTreeMap<GroupId, Durable>) {
        let started = self.sync_begun_at.expect("a sync begins before it ends");
        let ended = Instant::now();
        self.shared.meters.log_sync.note(ended - started);
        self.shared.meters.pressure.log_sync.note(ended - started);
        record_spans(self.shared, &self.traced, started, ended, self.appends);
        self.shared.log_syncs.fetch_add(1, Ordering::Relaxed);

        let is_one_group = groups.len() == 1;
        for (group, Durable { write, mut then }) in groups {
            let Some((inbox, peers)) = self.exits.get(&group) else { continue };
            // The executor must know of a durable write before peers do, because their next
            // messages may refer to it.
            inbox.complete(Event::Input(Input::Persisted { group, write }));

            // Peers wait for these messages, so they bypass the executor. Messages of several
            // groups go through the executor, because it sends all of them with one system call.
            then.retain(|(to, group, message)| {
                !(is_one_group && peers.send_now(*to, *group, message))
            });
            if !then.is_empty() {
                inbox.complete(Event::Send(then));
            }
        }
    }
}

/// Tells another thread where it can read entries.
fn locate(log: &mut Log, job: LogJob) {
    match job {
        LogJob::Read { group, request, reader } => {
            let location = log.wal().and_then(|wal| wal.locate(group, request.first, request.last));
            reader.send(MaintenanceJob::ReadLog { group, request, location });
        }
        LogJob::Locate { group, first, last, found } => {
            if let Some(wal) = log.wal().filter(|wal| first <= wal.last_index(group)) {
                let _ = found.send(wal.locate(group, first, last));
            }
        }
        _ => unreachable!("only jobs that read are located"),
    }
}

/// Records the spans of durable entries.
fn record_spans(
    shared: &NodeShared,
    all: &[TracedAppend],
    started: Instant,
    ended: Instant,
    appends: usize,
) {
    let Some(tracer) = &shared.tracer else { return };
    for TracedAppend { sent_at, contexts } in all {
        for parent in contexts {
            let context = tracer.child(*parent);
            let mut span = tracer.span(context, Some(parent.span), "log write", *sent_at, ended);
            span.attributes = vec![
                ("quorate.queue_us", micros(started.saturating_duration_since(*sent_at))),
                ("quorate.appends_per_sync", SpanValue::Number(appends as u64)),
            ];
            tracer.end(span);
            let sync =
                tracer.span(tracer.child(context), Some(context.span), "log sync", started, ended);
            tracer.end(sync);
        }
    }
}

fn fail(error: &WalError, exits: &BTreeMap<GroupId, Exit>, shared: &NodeShared) {
    let failure = NodeFailure::Log { detail: error.to_string().into() };
    shared.fail(failure);
    report_failure(exits);
}

/// Tells all groups that nothing becomes durable any more.
fn report_failure(exits: &BTreeMap<GroupId, Exit>) {
    for (inbox, _) in exits.values() {
        inbox.complete(Event::Input(Input::DiskFailed));
    }
}
