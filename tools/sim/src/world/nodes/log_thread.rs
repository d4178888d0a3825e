//! The log thread of a node. It collects writes, writes and syncs them as one batch, and then
//! reports.

use crate::trace::EventKind;
use crate::violation::Invariant;
use crate::world::devices::disk::HostDisk;
use crate::world::environment::Environment;
use crate::world::environment::event::{Incarnation, Local, LogJob};
use crate::world::environment::timing_seed::Topic;
use crate::world::{MS, coverage_points};
use quorate_archive::LogRead;
use quorate_consensus::raft::LogWrite;
use quorate_node::{Input, LogRequest};
use quorate_recovery::{BatchObserver, Durable, Log, LogChange};
use quorate_storage::{RetentionLimits, WalError, WalReader};
use quorate_types::{GroupId, LogIndex, NodeId, Time};
use std::collections::{BTreeMap, VecDeque};

/// Maximum time until a report reaches the executor.
const REPORT_MAX_NS: u64 = 200_000;
/// As in the driver: a log that had no work for this time is idle.
const IDLE_BEFORE_HOUSEKEEPING_NS: u64 = 20_000_000;

/// The jobs of a batch, and what has become of them.
#[derive(Default)]
struct Batch {
    /// In order, for the oracles.
    writes: Vec<(GroupId, LogWrite)>,
    /// Empty unless the writes were synced.
    durable: BTreeMap<GroupId, Durable>,
    reads: Vec<(GroupId, LogRequest)>,
    /// The shards that a barrier closes, if the batch has one.
    barrier: Option<Vec<GroupId>>,
    error: Option<WalError>,
}

impl BatchObserver for Batch {
    fn on_synced(&mut self, groups: BTreeMap<GroupId, Durable>) {
        self.durable = groups;
    }
}

impl Batch {
    fn write(log: &mut Log, jobs: impl Iterator<Item = LogJob>) -> Batch {
        let mut batch = Batch::default();
        let mut changes = Vec::new();
        for job in jobs {
            match job {
                LogJob::Change(change) => {
                    if let LogChange::Append { group, log, .. } = &change {
                        batch.writes.push((*group, log.clone()));
                    }
                    changes.push(change);
                }
                LogJob::Read { group, request } => batch.reads.push((group, request)),
                LogJob::Barrier { closed } => {
                    changes.extend(closed.iter().map(|group| LogChange::Forget { group: *group }));
                    batch.barrier = Some(closed);
                }
            }
        }
        batch.error = log.write_batch(changes, &mut batch).err();
        batch
    }
}

/// The position of the next batch: (segment, offset).
fn position(log: &Log) -> (u64, u64) {
    match log {
        Log::Durable { wal, .. } => wal.position(),
        Log::Memory => (0, 0),
    }
}

/// The log of a node, with its job queue.
pub struct LogThread {
    owner: Incarnation,
    /// `None` after it has failed.
    log: Option<Log>,
    jobs: VecDeque<LogJob>,
    /// How many of the oldest jobs are being written.
    writing: usize,
    /// Whether maintenance is scheduled.
    keeps_house: bool,
    /// Reports arrive in order, none before this time.
    reports_at: Time,
    /// The offset for [`HostDisk::set_last_batch`].
    last_batch: Option<u64>,
    /// How much the log had written at the last [`LogThread::take_growth`] that returned true.
    grown_at_bytes: u64,
    reader: Option<WalReader>,
    /// The position of the newest snapshot for each follower, in the current leadership.
    snapshots: BTreeMap<(GroupId, NodeId), LogIndex>,
}

impl LogThread {
    #[must_use]
    pub fn new(
        owner: Incarnation,
        mut log: Log,
        retention_kib: u64,
        last_batch: Option<u64>,
        now: Time,
    ) -> LogThread {
        let limits = RetentionLimits {
            progressing_bytes: retention_kib << 10,
            stalled_bytes: retention_kib << 9,
        };
        log.wal().into_iter().for_each(|wal| wal.set_retention_limits(limits));
        LogThread {
            owner,
            reader: log.wal().map(|wal| wal.reader()),
            snapshots: BTreeMap::new(),
            log: Some(log),
            jobs: VecDeque::new(),
            writing: 0,
            keeps_house: false,
            reports_at: now,
            grown_at_bytes: 0,
            last_batch,
        }
    }

    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.log.is_none()
    }

    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.writing > 0
    }

    #[must_use]
    pub fn last_batch(&self) -> Option<u64> {
        self.last_batch
    }

    /// Number of jobs that the next batch can contain. 0 while another one is being written.
    fn ready(&self) -> usize {
        if self.is_writing() || self.has_failed() { 0 } else { self.jobs.len() }
    }

    /// Writes the batch that was begun. `None` if the log has failed before.
    fn finish(&mut self) -> Option<Batch> {
        let log = self.log.as_mut()?;
        let before = position(log);
        self.last_batch.get_or_insert(before.1);
        let batch = Batch::write(log, self.jobs.drain(..std::mem::take(&mut self.writing)));
        if !batch.durable.is_empty() {
            // A batch that started a new segment is at the start of that segment.
            self.last_batch = (position(log).0 == before.0).then_some(before.1);
        }
        Some(batch)
    }

    /// Finishes or drops the batch that is being written when the node stops.
    pub fn interrupt(&mut self) {
        if let Some(log) = &mut self.log {
            self.last_batch.get_or_insert(position(log).1);
            // The node has stopped, so nobody needs the result.
            Batch::write(log, self.jobs.drain(..self.writing));
        }
    }

    /// Writes all jobs before the node stops.
    pub fn finish_all(&mut self) {
        self.writing = self.jobs.len();
        self.interrupt();
        self.writing = 0;
    }

    /// Schedules maintenance. Returns false if it is already scheduled.
    fn plan_maintenance(&mut self) -> bool {
        !std::mem::replace(&mut self.keeps_house, true)
    }

    /// Does one step of maintenance, if the log is idle. Returns whether more is left to do.
    fn maintain(&mut self) -> Result<bool, WalError> {
        self.keeps_house = false;
        let is_writing = self.is_writing();
        let Some(log) = &mut self.log else { return Ok(false) };
        self.last_batch.get_or_insert(position(log).1);
        self.keeps_house = is_writing || log.maintain()?;
        Ok(self.keeps_house)
    }

    /// The power fails during a step of maintenance, if one is scheduled.
    pub fn interrupt_maintenance(&mut self) {
        if self.keeps_house && self.maintain().is_err() {
            coverage_points::TORN_HOUSEKEEPING.reach();
        }
    }

    /// When a report that is ready at `at` arrives.
    fn report_at(&mut self, at: Time) -> Time {
        self.reports_at = self.reports_at.max(at);
        self.reports_at
    }

    /// Drops all jobs. Returns when the last report arrives.
    fn fail(&mut self) -> Time {
        self.log = None;
        self.jobs.clear();
        self.writing = 0;
        self.reports_at
    }

    pub fn queue(&mut self, job: LogJob, disk: &HostDisk, env: &mut Environment) {
        if !self.has_failed() {
            self.jobs.push_back(job);
            self.start(disk, env);
        }
    }

    /// Starts the next batch if the log is idle.
    fn start(&mut self, disk: &HostDisk, env: &mut Environment) {
        let ready = self.ready();
        if ready == 0 {
            return;
        }
        let mut rng = env.timeline.decide(Topic::LogBatch, self.owner.node);
        let settings = &env.scenario.settings.disk;
        let drawn = ready.min(1 + rng.below(settings.max_batch) as usize);
        // A real log takes all jobs that wait. Smaller batches are a fault: with many shards and
        // slow syncs, their queue has no bound.
        let is_healed = env.now() >= Time::from_millis(env.scenario.faulty_ms);
        self.writing = if is_healed { ready } else { drawn };
        let delay =
            1000 * (rng.below(settings.sync_max_us + 1) + disk.slow_sync_us()) + rng.below(1000);
        env.timeline.schedule_local(self.owner, delay, Local::LogDone);
    }

    /// The write and the sync of a batch have returned. Returns whether the power must fail now,
    /// because enough batches have followed a misdirected write to detect the loss.
    #[must_use]
    pub fn on_done(&mut self, disk: &mut HostDisk, env: &mut Environment) -> bool {
        let Some(mut batch) = self.finish() else { return false };
        if let Some(error) = batch.error.take() {
            // A deletion can fail after the sync.
            if !batch.durable.is_empty() {
                self.report(batch, env);
            }
            self.on_failure(&error, disk, env);
            return false;
        }
        if let Some(closed) = &batch.barrier {
            self.snapshots.retain(|(group, _), _| !closed.contains(group));
            env.timeline.schedule_local(self.owner, 0, Local::BarrierPassed);
        }
        for (group, request) in std::mem::take(&mut batch.reads) {
            self.read(group, request, disk, env);
        }
        if !batch.writes.is_empty() {
            self.report(batch, env);
            if disk.on_batch() {
                return true;
            }
        }
        self.start(disk, env);
        if self.plan_maintenance() {
            env.timeline.schedule_local(
                self.owner,
                IDLE_BEFORE_HOUSEKEEPING_NS,
                Local::Housekeeping,
            );
        }
        false
    }

    /// This node has read a chunk of the snapshot at `index` for a follower.
    pub fn on_snapshot(&mut self, group: GroupId, to: NodeId, index: LogIndex) {
        self.snapshots.insert((group, to), index);
    }

    /// `id` is no longer a member of `group`.
    pub fn on_former_member(&mut self, group: GroupId, id: NodeId) {
        self.snapshots.remove(&(group, id));
    }

    /// The role of this node in `group` has changed.
    pub fn on_role(&mut self, group: GroupId) {
        self.snapshots.retain(|(other, _), _| *other != group);
    }

    /// Reads entries for a continuous backup, as the driver does.
    pub fn read_for_backup(
        &mut self,
        group: GroupId,
        first: LogIndex,
        last: LogIndex,
        max_bytes: usize,
    ) -> LogRead {
        let wal = self.log.as_mut().and_then(Log::wal).filter(|wal| first <= wal.last_index(group));
        let Some((wal, reader)) = wal.zip(self.reader.as_mut()) else { return LogRead::Unwritten };
        let read = wal.locate(group, first, last).map(|location| reader.read(location, max_bytes));
        LogRead::Entries(read.and_then(Result::ok).unwrap_or_default())
    }

    /// Reads entries for a follower. Checks that those after its snapshot are there, unless the
    /// limit was reached.
    fn read(
        &mut self,
        group: GroupId,
        request: LogRequest,
        disk: &HostDisk,
        env: &mut Environment,
    ) {
        let id = self.owner.node;
        let LogRequest { to, first, last, max_bytes } = request;
        let Some((wal, reader)) = self.log.as_mut().and_then(Log::wal).zip(self.reader.as_mut())
        else {
            return;
        };
        let read = wal.locate(group, first, last).map(|location| reader.read(location, max_bytes));
        // As in the driver, a follower gets a snapshot if the log cannot be read.
        let entries = read.and_then(Result::ok).unwrap_or_default();
        let had_capacity = wal.written_bytes() + wal.len_bytes()
            < env.scenario.settings.bounds.log_retention_kib << 9;
        let snapshot = self.snapshots.remove(&(group, to)).filter(|index| *index < first);
        if let Some(index) =
            snapshot.filter(|_| entries.is_empty() && had_capacity && !disk.is_harmed())
        {
            let description = format!(
                "Node {id} sent node {to} a snapshot at {index}, and then no longer has entry {first}."
            );
            return env.report_violation(Invariant::CatchUp, description);
        }
        let delay = env.timeline.decide(Topic::SnapshotRead, id).below(2 * MS);
        env.timeline.schedule_local(
            self.owner,
            delay,
            Local::Report(Input::LogRead { group, to, first, entries }),
        );
    }

    fn report(&mut self, Batch { writes, durable, .. }: Batch, env: &mut Environment) {
        let now = env.now();
        let id = self.owner.node;
        let mut last = BTreeMap::new();
        for (group, write) in &writes {
            env.checks.on_persisted(now, id, *group, write);
            last.extend(write.entries.last().map(|entry| (*group, entry.index)));
        }
        for (group, last) in last {
            env.record_in(group, id, EventKind::Persisted { last });
        }
        let delay = env.timeline.decide(Topic::Report, id).below(REPORT_MAX_NS);
        let at = self.report_at(Time(now.0 + delay));
        env.timeline.schedule_local_at(self.owner, at, Local::LogReport { groups: durable });
    }

    /// Does one step of maintenance if the log is idle, and schedules the next one.
    pub fn on_housekeeping(&mut self, disk: &HostDisk, env: &mut Environment) {
        let delay = if self.is_writing() { IDLE_BEFORE_HOUSEKEEPING_NS } else { MS };
        match self.maintain() {
            Ok(false) => {}
            Ok(true) => env.timeline.schedule_local(self.owner, delay, Local::Housekeeping),
            Err(error) => self.on_failure(&error, disk, env),
        }
    }

    fn on_failure(&mut self, error: &WalError, disk: &HostDisk, env: &mut Environment) {
        coverage_points::LOG_FAILED.reach();
        let id = self.owner.node;
        env.timeline.note(id, || format!("the log fails: {error}"));
        if !disk.may_log_fail() {
            self.fail();
            return env.report_violation(
                Invariant::Assertion,
                format!("the log of node {id} fails: {error}"),
            );
        }
        self.stop(env);
    }

    /// Ends the log, and reports that to the node.
    pub fn stop(&mut self, env: &mut Environment) {
        let at = self.fail();
        env.timeline.schedule_local_at(self.owner, at, Local::Report(Input::DiskFailed));
    }
}

impl LogThread {
    /// [`quorate_storage::Wal::written_bytes`].
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        if let Some(Log::Durable { wal, .. }) = &self.log { wal.written_bytes() } else { 0 }
    }

    /// Whether the log has written `len_bytes` since this last returned true.
    pub fn take_growth(&mut self, len_bytes: u64) -> bool {
        let has_grown = self.written_bytes() >= self.grown_at_bytes + len_bytes;
        if has_grown {
            self.grown_at_bytes = self.written_bytes();
        }
        has_grown
    }

    /// [`quorate_storage::Wal::next_batch`].
    #[must_use]
    pub fn next_batch(&self) -> u64 {
        if let Some(Log::Durable { wal, .. }) = &self.log { wal.next_batch() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::{Incarnation, LogJob, LogThread};
    use quorate_recovery::Log;
    use quorate_types::{GroupId, LogIndex, NodeId, Time};

    #[test]
    fn one_batch_is_written_at_a_time_and_reports_stay_in_order() {
        let mut thread = LogThread::new(
            Incarnation { node: NodeId(1), incarnation: 1 },
            Log::Memory,
            0,
            None,
            Time(5),
        );
        thread.jobs.extend((1..=3).map(|upto| {
            LogJob::Change(super::LogChange::Compact {
                group: GroupId(1),
                upto: LogIndex(upto),
                retention: Default::default(),
            })
        }));
        assert_eq!(thread.ready(), 3);
        thread.writing = 2;
        assert_eq!(thread.ready(), 0);
        assert!(thread.finish().is_some_and(|batch| batch.error.is_none()));
        assert_eq!(thread.ready(), 1);
        assert_eq!([3, 7, 6].map(|at| thread.report_at(Time(at))), [5, 7, 7].map(Time));
        assert_eq!(thread.fail(), Time(7));
        assert!(thread.has_failed() && thread.ready() == 0 && thread.finish().is_none());
    }
}
