//! The reads of this node's clients, until they are served.
//!
//! Problem: on a follower, each read needs an index from the leader, and the request or the
//! response can be lost.
//!
//! Idea: a read is *queued*, then *sent* in a batch, then *confirmed* until its index is applied. A
//! batch without a response is sent again with the same id.
//!
//! **Invariant:** each read is in one of these states, and each batch is confirmed at most once.

use crate::raft::message::ReadId;
use quorate_types::{LogIndex, Rng, Time};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Maximum number of unanswered batches. Further reads wait for the next batch.
const MAX_SENT_BATCHES: usize = 8;

struct Batch {
    id: ReadId,
    reads: Vec<ReadId>,
    sent_at: Time,
}

pub(in crate::raft) struct ReadQueue {
    queued: Vec<ReadId>,
    in_flight: VecDeque<Batch>,
    /// Starts at a random number, so that responses to requests before a restart match nothing.
    next_batch: u64,
    confirmed: BTreeSet<(LogIndex, ReadId)>,
}

impl ReadQueue {
    pub(in crate::raft) fn new(rng: &mut Rng) -> Self {
        ReadQueue {
            queued: Vec::new(),
            in_flight: VecDeque::new(),
            next_batch: rng.next_u64(),
            confirmed: BTreeSet::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        let in_flight: usize = self.in_flight.iter().map(|batch| batch.reads.len()).sum();
        self.queued.len() + in_flight + self.confirmed.len()
    }

    pub(super) fn push(&mut self, reads: impl IntoIterator<Item = ReadId>) {
        self.queued.extend(reads);
    }

    /// Puts all queued reads into a batch, and returns the id for its request. `None` if there are
    /// no reads, or too many unanswered batches.
    pub(super) fn send_request(&mut self, now: Time) -> Option<ReadId> {
        if self.queued.is_empty() || self.in_flight.len() >= MAX_SENT_BATCHES {
            return None;
        }
        let id = ReadId(self.next_batch);
        self.next_batch = self.next_batch.wrapping_add(1);
        self.in_flight.push_back(Batch {
            id,
            reads: std::mem::take(&mut self.queued),
            sent_at: now,
        });
        Some(id)
    }

    /// The batches that have had no response for this time. They are sent again now.
    pub(super) fn request_again(&mut self, now: Time, after: Duration) -> Vec<ReadId> {
        let overdue = self.in_flight.iter_mut().filter(|batch| now >= batch.sent_at + after);
        let ids = overdue.map(|batch| {
            batch.sent_at = now;
            batch.id
        });
        ids.collect()
    }

    /// When the first batch has had no response for this time.
    pub(super) fn request_again_at(&self, after: Duration) -> Option<Time> {
        self.in_flight.iter().map(|batch| batch.sent_at + after).min()
    }

    /// Removes the reads of a batch that has got its response.
    pub(super) fn take_batch(&mut self, id: ReadId) -> Option<Vec<ReadId>> {
        let position = self.in_flight.iter().position(|batch| batch.id == id)?;
        self.in_flight.remove(position).map(|batch| batch.reads)
    }

    /// Keeps a read until the state machine has applied `index`.
    pub(super) fn confirm(&mut self, read: ReadId, index: LogIndex) {
        self.confirmed.insert((index, read));
    }

    /// Removes the first read whose index is applied.
    pub(super) fn take_applied(&mut self, applied: LogIndex) -> Option<(LogIndex, ReadId)> {
        self.confirmed.first().filter(|(index, _)| *index <= applied)?;
        self.confirmed.pop_first()
    }

    /// Whether reads wait for a leader.
    pub(super) fn are_unconfirmed(&self) -> bool {
        !self.in_flight.is_empty() || !self.queued.is_empty()
    }

    pub(super) fn take_unconfirmed(&mut self) -> Vec<ReadId> {
        let in_flight = self.in_flight.drain(..).flat_map(|batch| batch.reads);
        in_flight.chain(self.queued.drain(..)).collect()
    }

    pub(super) fn take_confirmed(&mut self) -> impl Iterator<Item = ReadId> + use<> {
        std::mem::take(&mut self.confirmed).into_iter().map(|(_, read)| read)
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_SENT_BATCHES, ReadQueue};
    use crate::raft::message::ReadId;
    use quorate_types::{LogIndex, Rng, Time};
    use std::time::Duration;

    #[test]
    fn reads_are_requested_in_batches_and_confirmed_once() {
        let mut reads = ReadQueue::new(&mut Rng::new(1));
        assert_eq!(reads.send_request(Time(0)), None);
        reads.push([ReadId(1), ReadId(2)]);
        let first = reads.send_request(Time(10)).unwrap();
        reads.push([ReadId(3)]);
        let second = reads.send_request(Time(15)).unwrap();
        let after = Duration::from_nanos(10);
        assert_eq!(reads.request_again_at(after), Some(Time(20)));
        assert_eq!(reads.request_again(Time(20), after), [first]);
        assert_eq!(reads.request_again(Time(25), after), [second]);
        assert_eq!(reads.take_batch(first), Some(vec![ReadId(1), ReadId(2)]));
        assert_eq!(reads.take_batch(first), None, "a repeated response confirms nothing");
        reads.confirm(ReadId(1), LogIndex(7));
        assert_eq!(reads.take_applied(LogIndex(6)), None);
        assert_eq!(reads.take_applied(LogIndex(7)), Some((LogIndex(7), ReadId(1))));
        assert_eq!(reads.take_unconfirmed(), [ReadId(3)]);
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn reads_wait_while_too_many_batches_are_unanswered() {
        let mut reads = ReadQueue::new(&mut Rng::new(1));
        for read in 0..=MAX_SENT_BATCHES as u64 {
            reads.push([ReadId(read)]);
            assert_eq!(reads.send_request(Time(0)).is_some(), read < MAX_SENT_BATCHES as u64);
        }
        assert_eq!(reads.len(), MAX_SENT_BATCHES + 1);
    }
}
