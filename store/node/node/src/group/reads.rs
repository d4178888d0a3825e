//! The reads of this node's clients that wait until this replica is known to be recent enough.
//!
//! The Raft core confirms many reads at once: all that arrived while the driver collected its
//! inputs are one batch. The result is also valid for later reads that accept some staleness. While
//! there are such reads, it is renewed in time.

use crate::coverage_points;
use crate::input::ReadRequest;
use crate::read_rounds::ReadRounds;
use crate::staleness::Staleness;
use quorate_consensus::raft::ReadId;
use quorate_types::Time;

/// Maximum number of waiting reads per node and group.
pub const MAX_PENDING_READS: usize = 50_000;

#[derive(Default)]
pub struct Reads {
    rounds: ReadRounds<ReadRequest>,
    waiting: Vec<ReadRequest>,
    staleness: Staleness,
    /// Request a new confirmation although no read waits for it.
    must_renew: bool,
}

impl Reads {
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiting.len() + self.rounds.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The staleness of the newest view.
    #[must_use]
    pub fn staleness(&self) -> Staleness {
        self.staleness
    }

    /// Whether the newest view is recent enough for the request.
    pub fn is_ready(&mut self, now: Time, request: &ReadRequest) -> bool {
        let max = request.max_staleness;
        if !self.staleness.is_within(now, max) {
            return false;
        }
        coverage_points::STALE_READ_SERVED.reach();

        // Renews the proof before it is too old, unless a recent round is in flight.
        let newest = self.rounds.starts().next_back().map(|(_, at)| at);
        self.must_renew |=
            !self.staleness.is_fresh(now, max) && !Staleness::of(newest).is_fresh(now, max);
        true
    }

    /// Adds a read. Returns false, without adding it, if there are too many.
    pub fn insert(&mut self, request: ReadRequest) -> bool {
        if self.len() >= MAX_PENDING_READS {
            return false;
        }
        self.waiting.push(request);
        true
    }

    /// Makes one batch of all waiting reads. `None` if no confirmation is needed.
    pub fn next_batch(&mut self, now: Time) -> Option<ReadId> {
        if !std::mem::take(&mut self.must_renew) && self.waiting.is_empty() {
            return None;
        }
        let id = ReadId(self.rounds.start());
        self.rounds.hold(now, std::mem::take(&mut self.waiting));
        Some(id)
    }

    /// This replica is recent enough for the batch. Removes its reads and returns them.
    pub fn serve(&mut self, now: Time, id: ReadId) -> Vec<u64> {
        let (requested_at, reads) = self.rounds.take(id.0..=id.0);
        if let Some(at) = requested_at {
            self.staleness.on_proved(now, at);
        }
        reads.into_iter().map(|read| read.sequence).collect()
    }

    /// The batch was rejected. Removes its reads and returns them.
    pub fn refuse(&mut self, id: ReadId) -> Vec<u64> {
        self.rounds.take(id.0..=id.0).1.into_iter().map(|read| read.sequence).collect()
    }

    /// The batch could not be confirmed. Its reads wait again.
    pub fn wait_again(&mut self, id: ReadId) {
        self.waiting.append(&mut self.rounds.take(id.0..=id.0).1);
    }

    /// Removes the reads whose deadline has passed.
    pub fn expire(&mut self, now: Time) -> Vec<u64> {
        let mut expired = Vec::new();
        let mut keep = |read: &ReadRequest| {
            let is_late = read.deadline <= now;
            if is_late {
                expired.push(read.sequence);
            }
            !is_late
        };
        self.waiting.retain(&mut keep);
        self.rounds.retain(keep);
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_PENDING_READS, Reads};
    use crate::input::ReadRequest;
    use quorate_types::Time;
    use std::time::Duration;

    fn until(sequence: u64, deadline: u64) -> ReadRequest {
        let deadline = Time(deadline);
        let max_staleness = Duration::ZERO;
        ReadRequest { sequence, deadline, require_leader: false, max_staleness }
    }

    #[test]
    fn a_batch_ends_or_waits_again() {
        let mut reads = Reads::default();
        let now = Time(1);
        assert!(reads.insert(until(1, 9)) && reads.insert(until(2, 9)));
        let first = reads.next_batch(now).expect("two wait");
        assert!(reads.insert(until(3, 9)));
        let second = reads.next_batch(now).expect("one waits");
        reads.wait_again(first);
        assert_eq!(reads.serve(now, second), [3]);
        let third = reads.next_batch(now).expect("two wait again");
        assert_eq!(reads.refuse(third), [1, 2]);
        assert!(reads.is_empty() && reads.next_batch(now).is_none());
    }

    #[test]
    fn a_confirmation_is_used_for_later_reads_and_renewed_in_time() {
        let mut reads = Reads::default();
        let stale = ReadRequest { max_staleness: Duration::from_nanos(100), ..until(1, 999) };
        assert!(!reads.is_ready(Time(1), &stale) && reads.insert(stale));
        let first = reads.next_batch(Time(1)).expect("one waits");
        assert_eq!(reads.serve(Time(30), first), [1]);
        assert!(!reads.is_ready(Time(30), &until(2, 999)), "it is linearizable");
        assert!(reads.is_ready(Time(50), &stale) && reads.next_batch(Time(50)).is_none());
        assert!(reads.is_ready(Time(51), &stale), "no read waits for the next confirmation");
        let second = reads.next_batch(Time(51)).expect("a confirmation is needed");
        assert!(reads.is_ready(Time(100), &stale) && reads.next_batch(Time(100)).is_none());
        assert!(
            !reads.is_ready(Time(101), &stale),
            "the age counts from the request for the confirmation"
        );
        assert!(reads.serve(Time(110), second).is_empty());
        assert!(reads.is_ready(Time(150), &stale) && !reads.is_ready(Time(151), &stale));
    }

    #[test]
    fn expired_reads_are_removed_from_all_batches() {
        let mut reads = Reads::default();
        assert!(reads.insert(until(1, 1)) && reads.insert(until(2, 5)));
        let batch = reads.next_batch(Time(0)).expect("two wait");
        assert!(reads.insert(until(3, 1)));
        assert_eq!(reads.expire(Time(1)), [3, 1]);
        assert_eq!(reads.serve(Time(1), batch), [2]);
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn the_number_of_waiting_reads_is_limited() {
        let mut reads = Reads::default();
        for sequence in 0..MAX_PENDING_READS as u64 {
            assert!(reads.insert(until(sequence, 1)));
        }
        assert!(!reads.insert(until(0, 1)));
    }
}
