//! The log thread of a node. It collects writes, writes and syncs them as one batch, and then reports.

use super::noise::Topic;
use super::{Local, World, marks};
use crate::trace::EventKind;
use crate::violation::Invariant;
use crate::world::event::LogJob;
use quorate_consensus::raft::{LogWrite, WriteId};
use quorate_node::{Input, PeerMessage};
use quorate_recovery::Log;
use quorate_storage::WalError;
use quorate_types::{GroupId, NodeId, Time};
use std::collections::{BTreeMap, VecDeque};

/// Maximum time until a report reaches the executor.
const REPORT_MAX_NS: u64 = 200_000;
/// As in the driver: a log that had no work for this time is idle.
const IDLE_BEFORE_HOUSEKEEPING_NS: u64 = 20_000_000;

/// The contents of a written batch.
#[derive(Default)]
struct Batch {
    /// In order.
    writes: Vec<(GroupId, LogWrite)>,
    newest: BTreeMap<GroupId, WriteId>,
    then: Vec<(NodeId, GroupId, PeerMessage)>,
}

/// Writes `jobs` as one batch. All of it is durable when this returns.
fn write_batch(log: &mut Log, jobs: impl Iterator<Item = LogJob>) -> Result<Batch, WalError> {
    let mut batch = Batch::default();
    let mut compactions = Vec::new();
    for job in jobs {
        match job {
            LogJob::Append { group, write, log: what, then } => {
                log.append(group, &what)?;
                batch.newest.insert(group, write);
                batch.then.extend(then.into_iter().map(|(to, message)| (to, group, message)));
                batch.writes.push((group, what));
            }
            LogJob::Compact { group, upto } => compactions.push((group, upto)),
        }
    }
    if !batch.writes.is_empty() {
        log.sync()?;
    }
    for (group, upto) in compactions {
        log.compact(group, upto)?;
    }
    Ok(batch)
}

/// The position of the next batch: (segment, offset).
fn position(log: &Log) -> (u64, u64) {
    match log {
        Log::Durable { wal, .. } => wal.position(),
        Log::Memory => (0, 0),
    }
}

/// The log of a node, with its job queue.
pub struct LogWorker {
    /// `None` after it has failed.
    log: Option<Log>,
    jobs: VecDeque<LogJob>,
    /// How many of the oldest jobs are being written.
    writing: usize,
    /// Whether maintenance is scheduled.
    keeps_house: bool,
    /// Reports arrive in order, none before this time.
    reports_at: Time,
    /// See [`HostDisk::set_last_batch`](super::disk::HostDisk::set_last_batch).
    last_batch: Option<u64>,
}

impl LogWorker {
    #[must_use]
    pub fn new(log: Log, last_batch: Option<u64>, now: Time) -> LogWorker {
        LogWorker {
            log: Some(log),
            jobs: VecDeque::new(),
            writing: 0,
            keeps_house: false,
            reports_at: now,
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
    fn finish(&mut self) -> Option<Result<Batch, WalError>> {
        let log = self.log.as_mut()?;
        let before = position(log);
        self.last_batch.get_or_insert(before.1);
        let batch = write_batch(log, self.jobs.drain(..std::mem::take(&mut self.writing)));
        if batch.as_ref().is_ok_and(|batch| !batch.writes.is_empty()) {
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
            let _ = write_batch(log, self.jobs.drain(..self.writing));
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
            marks::TORN_HOUSEKEEPING.reach();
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
        self.reports_at
    }
}

impl World {
    pub(super) fn queue_log(&mut self, id: NodeId, job: LogJob) {
        let worker = &mut self.host(id).up().log;
        if !worker.has_failed() {
            worker.jobs.push_back(job);
            self.start_log(id);
        }
    }

    /// Starts the next batch if the log is idle.
    fn start_log(&mut self, id: NodeId) {
        let ready = self.host(id).up().log.ready();
        if ready == 0 {
            return;
        }
        let mut rng = self.env.timeline.decide(Topic::LogBatch, id);
        let disk = &self.env.scenario.settings.disk;
        let count = ready.min(1 + rng.below(disk.max_batch) as usize);
        let slow_us = self.hosts[&id].disk.slow_sync_us();
        let delay = 1000 * (rng.below(disk.sync_max_us + 1) + slow_us) + rng.below(1000);
        self.host(id).up().log.writing = count;
        self.env.timeline.schedule_local(self.hosts[&id].incarnation(), delay, Local::LogDone);
    }

    /// The write and the sync of a batch have returned.
    pub(super) fn finish_log(&mut self, id: NodeId) {
        match self.host(id).up().log.finish() {
            Some(Ok(batch)) => self.on_written(id, batch),
            Some(Err(error)) => self.fail_log(id, &error),
            None => {}
        }
    }

    fn on_written(&mut self, id: NodeId, batch: Batch) {
        let Batch { writes, newest, then } = batch;
        let now = self.env.now();
        let mut last = BTreeMap::new();
        for (group, write) in &writes {
            self.env.checks.on_persisted(now, id, *group, write);
            last.extend(write.entries.last().map(|entry| (*group, entry.index)));
        }
        for (group, last) in last {
            self.env.record_in(group, id, EventKind::Persisted { last });
        }
        if !writes.is_empty() {
            let delay = self.env.timeline.decide(Topic::Report, id).below(REPORT_MAX_NS);
            let at = self.host(id).up().log.report_at(Time(now.0 + delay));
            self.schedule_local(id, at, Local::LogReport { writes: newest, then });
        }
        if !writes.is_empty() && self.note_astray(id) {
            return;
        }
        self.start_log(id);
        if self.host(id).up().log.plan_maintenance() {
            self.env.timeline.schedule_local(
                self.hosts[&id].incarnation(),
                IDLE_BEFORE_HOUSEKEEPING_NS,
                Local::Housekeeping,
            );
        }
    }

    pub(super) fn on_log_report(
        &mut self,
        id: NodeId,
        writes: BTreeMap<GroupId, WriteId>,
        then: Vec<(NodeId, GroupId, PeerMessage)>,
    ) {
        let life = self.hosts[&id].life;
        for (to, group, message) in then {
            self.send(id, to, group, &message);
            if !self.survives_effect(id, life) {
                return;
            }
        }
        for (group, write) in writes {
            if self.lives(id, life) {
                self.step(id, Input::Persisted { group, write });
            }
        }
    }

    /// Does one step of log maintenance, if the log is idle.
    pub(super) fn maintain_log(&mut self, id: NodeId) {
        let worker = &mut self.host(id).up().log;
        let delay = if worker.is_writing() { IDLE_BEFORE_HOUSEKEEPING_NS } else { super::MS };
        match worker.maintain() {
            Ok(false) => {}
            Ok(true) => {
                self.env.timeline.schedule_local(self.hosts[&id].incarnation(), delay, Local::Housekeeping)
            }
            Err(error) => self.fail_log(id, &error),
        }
    }

    fn fail_log(&mut self, id: NodeId, error: &WalError) {
        marks::LOG_FAILED.reach();
        self.env.timeline.note(id, || format!("the log fails: {error}"));
        let at = self.host(id).up().log.fail();
        if !self.hosts[&id].disk.may_log_fail() {
            return self
                .env
                .break_promise(Invariant::Assertion, format!("the log of node {id} fails: {error}"));
        }
        self.schedule_local(id, at, Local::Report(Input::DiskFailed));
    }
}

#[cfg(test)]
mod tests {
    use super::{LogJob, LogWorker};
    use quorate_recovery::Log;
    use quorate_types::{GroupId, LogIndex, Time};

    #[test]
    fn one_batch_is_written_at_a_time_and_reports_stay_in_order() {
        let mut worker = LogWorker::new(Log::Memory, None, Time(5));
        worker.jobs.extend((1..=3).map(|upto| LogJob::Compact { group: GroupId(1), upto: LogIndex(upto) }));
        assert_eq!(worker.ready(), 3);
        worker.writing = 2;
        assert_eq!(worker.ready(), 0);
        assert!(worker.finish().is_some_and(|batch| batch.is_ok()));
        assert_eq!(worker.ready(), 1);
        assert_eq!([3, 7, 6].map(|at| worker.report_at(Time(at))), [5, 7, 7].map(Time));
        assert_eq!(worker.fail(), Time(7));
        assert!(worker.has_failed() && worker.ready() == 0 && worker.finish().is_none());
    }
}
