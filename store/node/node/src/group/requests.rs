//! The writes and reads of this node's etcd clients, from their arrival to their end.
//!
//! **Invariant:** while a request waits, a sweep is scheduled, so the request ends soon after its
//! deadline. A request that the core has rejected either fails, or a retry is scheduled.

use super::pending::Pending;
use super::reads::Reads;
use crate::coverage_points;
use crate::input::{Effect, ReadRequest, WriteRequest};
use quorate_consensus::raft::{Proposal, ReadId, Rejection};
use quorate_types::{GroupId, NodeId, RequestFailure, Term, Time};
use std::time::Duration;

/// How often deadlines are checked.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before a rejected request is sent again to the same leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum size of the commands that are proposed together, unless a single one is larger.
const BATCH_LEN_BYTES: usize = 4 << 20;

pub(super) struct Requests {
    group: GroupId,
    writes: Pending,
    reads: Reads,
    retry_at: Option<Time>,
    sweep_at: Option<Time>,
}

impl Requests {
    pub fn new(group: GroupId, me: NodeId) -> Requests {
        let writes = Pending::new(me);
        Requests { group, writes, reads: Reads::default(), retry_at: None, sweep_at: None }
    }

    pub fn len(&self) -> usize {
        self.writes.len() + self.reads.len()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.retry_at.into_iter().chain(self.sweep_at).min()
    }

    /// Lets a write wait for its log entry. It fails if too many wait.
    pub fn add_write(&mut self, write: &WriteRequest, out: &mut Vec<Effect>) {
        let sequence = write.envelope.id.sequence;
        if !self.writes.insert(sequence, write.envelope.encode(), write.deadline) {
            coverage_points::REFUSED_OVERLOADED.reach();
            out.push(Effect::Fail { sequence, failure: RequestFailure::Overloaded });
        }
    }

    /// Lets a read wait for a read index. It fails if too many wait.
    pub fn add_read(&mut self, read: ReadRequest, out: &mut Vec<Effect>) {
        let sequence = read.sequence;
        if !self.reads.insert(read) {
            out.push(Effect::Fail { sequence, failure: RequestFailure::Overloaded });
        }
    }

    /// Serves a read at once if the newest view is recent enough for it. Returns whether it is.
    pub fn serve_if_ready(&mut self, now: Time, read: &ReadRequest, out: &mut Vec<Effect>) -> bool {
        let is_ready = self.reads.is_ready(now, read);
        if is_ready {
            self.serve(vec![read.sequence], out);
        }
        is_ready
    }

    fn serve(&self, sequences: Vec<u64>, out: &mut Vec<Effect>) {
        let staleness = self.reads.staleness();
        out.push(Effect::ReadReady { group: self.group, sequences, staleness });
    }

    /// Call this after adding requests.
    pub fn schedule_sweep(&mut self, now: Time) {
        if self.sweep_at.is_none() {
            self.sweep_at = Some(now + SWEEP_INTERVAL);
        }
    }

    /// Whether writes can be sent, and need not wait for a retry.
    pub fn has_writes_to_send(&self) -> bool {
        self.writes.has_unsent() && self.retry_at.is_none()
    }

    /// The unsent writes, which count as sent in `term` from now on. This replaces a scheduled
    /// retry, so the caller must also send the reads.
    pub fn send_writes(&mut self, term: Term, log_time_ns: Option<u64>) -> Vec<Proposal> {
        self.retry_at = None;
        self.writes.send_all(term, log_time_ns)
    }

    /// Makes one batch of the waiting reads. `None` if no read index is needed.
    pub fn send_reads(&mut self, now: Time) -> Option<ReadId> {
        self.reads.next_batch(now)
    }

    pub fn on_write_rejected(
        &mut self,
        now: Time,
        sequence: u64,
        reason: Rejection,
        out: &mut Vec<Effect>,
    ) {
        match reason {
            Rejection::Overloaded => {
                coverage_points::REFUSED_OVERLOADED.reach();
                if self.writes.remove(sequence) {
                    out.push(Effect::Fail { sequence, failure: RequestFailure::Overloaded });
                }
            }
            Rejection::NotLeader { .. } | Rejection::Transferring | Rejection::DiskFailed => {
                coverage_points::REJECTED_AND_RETRIED.reach();
                self.writes.requeue(sequence);
                self.retry_at = Some(now + RETRY_INTERVAL);
            }
        }
    }

    /// This replica is recent enough for a batch of reads.
    pub fn on_read_ready(&mut self, now: Time, id: ReadId, out: &mut Vec<Effect>) {
        let sequences = self.reads.serve(now, id);
        self.serve(sequences, out);
    }

    pub fn on_read_rejected(
        &mut self,
        now: Time,
        id: ReadId,
        reason: Rejection,
        out: &mut Vec<Effect>,
    ) {
        match reason {
            Rejection::NotLeader { .. } | Rejection::Transferring | Rejection::DiskFailed => {
                coverage_points::READ_RETRIED.reach();
                self.reads.wait_again(id);
                self.retry_at = Some(now + RETRY_INTERVAL);
            }
            Rejection::Overloaded => {
                coverage_points::REFUSED_OVERLOADED.reach();
                for sequence in self.reads.refuse(id) {
                    out.push(Effect::Fail { sequence, failure: RequestFailure::Overloaded });
                }
            }
        }
    }

    /// The machine has responded to these writes.
    pub fn on_responded(&mut self, sequences: &[u64]) {
        for sequence in sequences {
            self.writes.remove(*sequence);
        }
    }

    /// As [`Pending::requeue_before`].
    pub fn requeue_before(&mut self, term: Term) {
        self.writes.requeue_before(term);
    }

    /// Ends the requests whose outcomes can no longer be known.
    pub fn fail_sent(&mut self, out: &mut Vec<Effect>) {
        for sequence in self.writes.take_sent() {
            coverage_points::GIVEN_UP_FOR_SNAPSHOT.reach();
            out.push(Effect::Fail { sequence, failure: RequestFailure::TimedOut });
        }
    }

    /// Ends the requests whose deadline has passed.
    pub fn expire(&mut self, now: Time, disk_failed: bool, out: &mut Vec<Effect>) {
        let unsent =
            if disk_failed { RequestFailure::DiskFailed } else { RequestFailure::NotApplied };
        for expired in self.writes.expire(now) {
            let (failure, coverage_point) = if expired.may_be_done {
                (RequestFailure::TimedOut, coverage_points::EXPIRED_MAYBE_DONE)
            } else {
                (unsent, coverage_points::EXPIRED_UNSENT)
            };
            if !disk_failed {
                coverage_point.reach();
            }
            out.push(Effect::Fail { sequence: expired.sequence, failure });
        }

        for sequence in self.reads.expire(now) {
            out.push(Effect::Fail { sequence, failure: unsent });
        }
    }

    /// Ends the reads, and the writes that no leader can have, because this node is cut off.
    pub fn fail_unsent(&mut self, out: &mut Vec<Effect>) {
        let writes = self.writes.take_unsent();
        let reads = self.reads.expire(Time(u64::MAX));
        for sequence in writes.into_iter().chain(reads) {
            coverage_points::REFUSED_NO_MAJORITY.reach();
            out.push(Effect::Fail { sequence, failure: RequestFailure::NoMajority });
        }
    }

    pub fn is_sweep_due(&self, now: Time) -> bool {
        self.sweep_at.is_some_and(|at| at <= now)
    }

    /// Schedules the next sweep, if requests are left.
    pub fn end_sweep(&mut self, now: Time) {
        let is_idle = self.writes.is_empty() && self.reads.is_empty();
        self.sweep_at = (!is_idle).then(|| now + SWEEP_INTERVAL);
    }

    /// Returns whether a retry is due. If so, the next one is scheduled, because there may be no
    /// leader now.
    pub fn begin_retry(&mut self, now: Time) -> bool {
        let is_due = self.retry_at.is_some_and(|at| at <= now);
        if is_due {
            self.retry_at = Some(now + RETRY_INTERVAL);
        }
        is_due
    }
}

/// Removes as many of the first proposals as the core gets at once. `None` if there are none.
pub(super) fn take_batch(proposals: &mut Vec<Proposal>) -> Option<Vec<Proposal>> {
    if proposals.is_empty() {
        return None;
    }

    let mut len_bytes = 0;
    let fitting = proposals.iter().take_while(|proposal| {
        len_bytes += proposal.command.len();
        len_bytes <= BATCH_LEN_BYTES
    });
    let rest = proposals.split_off(fitting.count().max(1));
    Some(std::mem::replace(proposals, rest))
}
