//! The writes and reads of this node's etcd clients, from their arrival to their end.
//!
//! **Invariant:** while a request waits, a sweep is scheduled, so the request ends soon after its
//! deadline. A request that the core has rejected either fails, or a retry is scheduled.

use super::pending::Pending;
use super::reads::Reads;
use super::write_queue::{Batch, WriteQueue};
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
    /// The order of the writes that `writes` holds back.
    queue: WriteQueue,
    reads: Reads,
    retry_at: Option<Time>,
    sweep_at: Option<Time>,
}

impl Requests {
    pub fn new(group: GroupId, me: NodeId) -> Requests {
        let writes = Pending::new(me);
        let queue = WriteQueue::new();
        Requests { group, writes, queue, reads: Reads::default(), retry_at: None, sweep_at: None }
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
        if self.writes.insert(sequence, write.envelope.encode(), write.deadline) {
            self.queue.push(write, &mut self.writes);
        } else {
            coverage_points::REFUSED_OVERLOADED.reach();
            out.push(Effect::Fail { sequence, failure: RequestFailure::Overloaded });
        }
    }

    /// The client of a write has left. The write ends without a response if it is still held.
    pub fn on_abandoned(&mut self, sequence: u64) {
        if self.writes.is_held(sequence) {
            self.writes.remove(sequence);
        }
    }

    /// As [`WriteQueue::release`].
    pub fn release_writes(&mut self, now: Time, unapplied: u64, out: &mut Vec<Effect>) {
        self.queue.release(now, unapplied, &mut self.writes, out);
    }

    /// Whether writes wait until the machine has time for them.
    pub fn has_held_writes(&self) -> bool {
        !self.queue.is_empty()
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
        (self.writes.has_unsent() || self.has_held_writes()) && self.retry_at.is_none()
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

    /// The machine has got entries.
    pub fn on_committed(&mut self, now: Time) {
        self.queue.on_committed(now);
    }

    /// The machine has applied a batch, and has responded to these writes.
    pub fn on_applied(&mut self, now: Time, batch: Batch, responded: &[u64]) {
        self.queue.on_applied(now, batch);
        for sequence in responded {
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
        self.queue.sweep(&self.writes);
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

#[cfg(test)]
mod tests {
    use super::{Batch, Effect, RequestFailure, Requests, WriteRequest};
    use quorate_kv::{By, Command, Envelope, PutRequest};
    use quorate_types::{GroupId, NodeId, ProposalId, Term, Time};
    use std::collections::VecDeque;

    const ME: NodeId = NodeId(1);
    const END_MS: u64 = 10_000;
    /// The machine applies 200 writes per second.
    const WRITE_MS: u64 = 5;

    fn write(sequence: u64, command: Command) -> WriteRequest {
        let envelope = Envelope { id: ProposalId { origin: ME, sequence }, ..command.into() };
        WriteRequest { envelope, deadline: Time(u64::MAX), require_leader: false }
    }

    fn put(sequence: u64) -> WriteRequest {
        write(sequence, Command::Put(PutRequest { key: "k".into(), ..PutRequest::default() }))
    }

    /// A node with a log and a machine. A write has its arrival in milliseconds as its number.
    #[derive(Default)]
    struct Model {
        writes_per_s: u64,
        /// The log is synced at multiples of this time.
        sync_ms: u64,
        /// Each batch also waits this long for the tables.
        tables_ms: u64,
        leader_from_ms: u64,
        /// Whether a write takes no time, instead of [`WRITE_MS`].
        is_cheap: bool,
    }

    impl Model {
        /// Returns the arrival and the latency of each response, and the number of refusals.
        fn run(&self) -> (Vec<(u64, u64)>, usize) {
            let mut requests = Requests::new(GroupId(0), ME);
            let mut unsynced = Vec::new();
            let mut committed = VecDeque::new();
            let mut responses = Vec::new();
            let mut out = Vec::new();
            // When the current batch ends, and how many of the committed entries it has.
            let mut applying: Option<(u64, usize)> = None;
            let write_ms = if self.is_cheap { 0 } else { WRITE_MS };

            for ms in 1..END_MS {
                let now = Time::from_millis(ms);
                if ms * self.writes_per_s % 1000 < self.writes_per_s {
                    requests.add_write(&put(ms), &mut out);
                }
                if ms % self.sync_ms == 0 && !unsynced.is_empty() {
                    committed.extend(unsynced.drain(..));
                    requests.on_committed(now);
                }
                if let Some((_, count)) = applying.take_if(|(ends_at_ms, _)| *ends_at_ms <= ms) {
                    let responded: Vec<u64> = committed.drain(..count).collect();
                    let entries = count as u64;
                    let steps = entries * (16 + 6_000 * write_ms);
                    let has_more = !committed.is_empty();
                    let batch = Batch { entries, steps, responses: entries, has_more };
                    requests.on_applied(now, batch, &responded);
                    responses.extend(responded.iter().map(|at_ms| (*at_ms, ms - at_ms)));
                }
                if applying.is_none() && !committed.is_empty() {
                    let took_ms = self.tables_ms + write_ms * committed.len() as u64;
                    applying = Some((ms + took_ms, committed.len()));
                }
                if ms >= self.leader_from_ms {
                    requests.release_writes(now, committed.len() as u64, &mut out);
                    let proposals = requests.send_writes(Term(1), None);
                    unsynced.extend(proposals.iter().map(|proposal| proposal.id.sequence));
                }
            }

            for effect in &out {
                let Effect::Fail { sequence, failure: RequestFailure::Overloaded } = effect else {
                    panic!("{effect:?}")
                };
                let is_answered = responses.iter().any(|(at_ms, _)| at_ms == sequence);
                assert!(!is_answered && !committed.contains(sequence), "{sequence} has no effect");
            }
            (responses, out.len())
        }
    }

    #[test]
    fn three_times_the_capacity_gets_most_of_the_capacity_in_time() {
        for sync_ms in [1, 10, 100] {
            let (responses, refused) =
                Model { writes_per_s: 600, sync_ms, ..Model::default() }.run();
            let is_in_time =
                |(at_ms, ms): &&(u64, u64)| (4_000..9_000).contains(at_ms) && *ms < 1_000;
            let per_s = responses.iter().filter(is_in_time).count() / 5;
            assert!(per_s >= 160 && refused > 2_000, "{sync_ms} ms: {per_s}, {refused}");
        }
    }

    #[test]
    fn a_slow_disk_or_an_election_is_no_overload() {
        let half = || Model { writes_per_s: 100, sync_ms: 1, ..Model::default() };
        for (name, model) in [
            ("log", Model { sync_ms: 700, ..half() }),
            ("tables", Model { tables_ms: 700, is_cheap: true, writes_per_s: 1_000, ..half() }),
            ("election", Model { leader_from_ms: 3_000, ..half() }),
        ] {
            let (responses, refused) = model.run();
            assert!(refused == 0 && responses.len() as u64 > 8 * model.writes_per_s, "{name}");
        }
    }

    #[test]
    fn only_writes_of_keys_wait_and_only_those_of_clients_are_refused() {
        let mut requests = Requests::new(GroupId(0), ME);
        let mut out = Vec::new();
        let mut sent = Vec::new();
        let mut by_node = put(3);
        by_node.envelope.by = Some(By::Node);

        // Each entry of another node takes 900 ms, and the first write is never answered.
        requests.on_committed(Time(0));
        for (round, writes) in [
            vec![put(1), put(2)],
            vec![],
            vec![by_node, write(4, Command::LeaseRenew { ids: Vec::new() })],
            vec![],
            vec![],
        ]
        .into_iter()
        .enumerate()
        {
            let now = Time::from_millis(900 * (1 + round as u64));
            let batch = Batch { entries: 1, steps: u64::MAX, responses: 0, has_more: true };
            requests.on_applied(now, batch, &[]);
            writes.iter().for_each(|write| requests.add_write(write, &mut out));
            requests.release_writes(now, 1, &mut out);
            sent.extend(requests.send_writes(Term(1), None).iter().map(|sent| sent.id.sequence));
        }
        assert_eq!(sent, [1, 4]);
        assert!(!out.iter().any(|effect| matches!(effect, Effect::Fail { sequence: 3, .. })));
    }

    #[test]
    fn a_write_is_skipped_if_its_client_has_left_or_its_deadline_has_passed() {
        let mut requests = Requests::new(GroupId(0), ME);
        let mut out = Vec::new();
        for write in [put(1), WriteRequest { deadline: Time(5), ..put(2) }, put(3)] {
            requests.add_write(&write, &mut out);
        }
        requests.on_abandoned(1);
        requests.release_writes(Time(5), 0, &mut out);

        let sent = requests.send_writes(Term(1), None);
        assert_eq!(Vec::from_iter(sent.iter().map(|proposal| proposal.id.sequence)), [3]);
        assert_eq!(out, [Effect::Fail { sequence: 2, failure: RequestFailure::NotApplied }]);

        // A write that may be in a log stays, because it is sent again if it is lost.
        requests.on_abandoned(3);
        assert_eq!(requests.len(), 1);
    }
}
