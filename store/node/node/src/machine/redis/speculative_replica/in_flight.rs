//! The entries that this leader has proposed and that are not known to be committed.
//!
//! **Invariant:** they are committed in the order in which they were proposed. If one is lost, all
//! later ones are lost too. The keys that they change are known until they are committed.

use super::written_keys::WrittenKeys;
use crate::machine::redis::entry::EntrySequence;
use crate::workers::pace::Pace;
use quorate_redis_data::{Command, Dataset, Effect, HashSeed, Savepoint};
use quorate_types::{StateHash, Term, Time};
use std::collections::VecDeque;

/// Maximum number of entries in flight.
const COUNT_MAX: usize = 32;
/// Maximum size of the entries in flight. More would only wait for disks and networks, and the core
/// would reject them.
const LEN_MAX_BYTES: usize = 16 << 20;

/// An entry that was proposed and is not known to be committed.
struct InFlightEntry {
    number: u64,
    sequence: EntrySequence,
    term: Term,
    len_bytes: usize,
    /// The data before it.
    before: Savepoint,
    /// The state hash after it.
    hash: StateHash,
}

/// A committed entry.
pub(super) enum Committed {
    /// This node has proposed it, and its data contains the effects.
    Own,
    /// Another leader has proposed it.
    Other,
    /// It does not follow the last valid one.
    Void,
}

/// The entries in flight, in the order in which they were proposed.
pub(super) struct InFlight {
    entries: VecDeque<InFlightEntry>,
    len_bytes: usize,
    /// The last entry of the log that was not void.
    last: EntrySequence,
    /// The state hash after it.
    hash: StateHash,
    /// The last entry that this node proposed in this leadership.
    proposed: EntrySequence,
    /// The number of the last proposed entry.
    last_proposed: u64,
    /// The number of the last committed entry of this node.
    committed: u64,
    /// The keys that these entries and the open one change.
    written: WrittenKeys,
    /// When this node last proposed an entry. Each entry contains the time.
    proposed_at: Time,
    /// How long its entries take to commit.
    pace: Pace,
}

impl InFlight {
    /// `last` is the last valid entry of the log, and `hash` the state hash after it.
    pub fn new(last: EntrySequence, hash: StateHash) -> InFlight {
        InFlight {
            entries: VecDeque::new(),
            len_bytes: 0,
            last,
            hash,
            proposed: EntrySequence::default(),
            last_proposed: 0,
            committed: 0,
            written: WrittenKeys::default(),
            proposed_at: Time::default(),
            pace: Pace::default(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn has_capacity(&self) -> bool {
        self.entries.len() < COUNT_MAX && self.len_bytes < LEN_MAX_BYTES
    }

    /// The last entry of the log that was not void.
    pub fn last(&self) -> EntrySequence {
        self.last
    }

    /// The state hash without the entries in flight.
    pub fn hash(&self) -> StateHash {
        self.hash
    }

    /// The number of the last committed entry of this node.
    pub fn committed(&self) -> u64 {
        self.committed
    }

    /// The number of the last entry whose effects the data contains.
    pub fn newest(&self) -> u64 {
        self.entries.back().map_or(self.committed, |entry| entry.number)
    }

    /// The data before the oldest entry.
    pub fn oldest_savepoint(&self) -> Option<Savepoint> {
        self.entries.front().map(|entry| entry.before)
    }

    /// The number of the next entry.
    pub fn next_number(&self) -> u64 {
        self.last_proposed + 1
    }

    /// The last entry up to this number that was not lost.
    fn last_upto(&self, number: u64) -> u64 {
        self.entries
            .iter()
            .map(|entry| entry.number)
            .rfind(|other| *other <= number)
            .unwrap_or(self.committed)
    }

    /// This node begins to lead, and has applied all earlier entries.
    pub fn begin_leadership(&mut self, seed: HashSeed) {
        self.written = WrittenKeys::new(seed);
        self.proposed = EntrySequence { epoch: self.last.epoch + 1, number: 0 };
    }

    /// The position of the next entry.
    pub fn next_sequence(&self) -> EntrySequence {
        EntrySequence { epoch: self.proposed.epoch, number: self.proposed.number + 1 }
    }

    /// Adds an entry with [`InFlight::next_sequence`], and returns its number. `dataset` contains
    /// its `effects`, and `before` is the data without them.
    pub fn propose(
        &mut self,
        now: Time,
        term: Term,
        len_bytes: usize,
        before: Savepoint,
        effects: &[Effect],
        dataset: &Dataset,
    ) -> u64 {
        self.note_writes(effects, dataset.databases());
        let number = self.push(term, len_bytes, before, dataset.state_hash());
        self.proposed_at = now;
        self.pace.on_begun(now, number);
        number
    }

    /// These effects belong to the next entry. Clients have the databases below `databases`.
    pub fn note_writes(&mut self, effects: &[Effect], databases: u16) {
        self.written.note(self.next_number(), effects, databases);
    }

    /// The last entry that can have changed the keys of these commands. That can be the next one,
    /// if it is open and has effects.
    pub fn last_write(&mut self, commands: &[Command], has_open: bool) -> u64 {
        if !has_open && self.is_empty() {
            return self.committed;
        }

        let keys = commands.iter().flat_map(Command::keys);
        let last = keys.map(|key| self.written.last_entry(key)).max().unwrap_or(0);
        if has_open && last == self.next_number() { last } else { self.last_upto(last) }
    }

    /// When this node last proposed an entry.
    pub fn proposed_at(&self) -> Time {
        self.proposed_at
    }

    /// Whether entries commit so quickly that the next one can wait for them.
    pub fn is_quick(&self, now: Time) -> bool {
        self.pace.is_quick(now)
    }

    fn push(&mut self, term: Term, len_bytes: usize, before: Savepoint, hash: StateHash) -> u64 {
        self.last_proposed += 1;
        self.proposed = self.next_sequence();
        self.len_bytes += len_bytes;
        let number = self.last_proposed;
        let sequence = self.proposed;
        let entry = InFlightEntry { number, sequence, term, len_bytes, before, hash };
        self.entries.push_back(entry);
        number
    }

    /// An entry with this position is committed.
    pub fn on_committed(&mut self, now: Time, sequence: EntrySequence) -> Committed {
        let committed = self.commit(sequence);
        if matches!(committed, Committed::Own) {
            self.pace.on_done(now, self.committed);
            self.written.forget(self.committed);
        }
        committed
    }

    fn commit(&mut self, sequence: EntrySequence) -> Committed {
        let is_own = self.entries.front().is_some_and(|entry| entry.sequence == sequence);
        if !sequence.follows(self.last) {
            assert!(!is_own, "an entry after a lost one is no longer in flight");
            return Committed::Void;
        }
        if !is_own {
            assert!(
                self.entries.is_empty(),
                "a leader's own entries are committed in the order in which it proposed them"
            );
            return Committed::Other;
        }

        let entry = self.entries.pop_front().expect("`is_own` found this entry");
        self.len_bytes -= entry.len_bytes;
        self.last = sequence;
        self.hash = entry.hash;
        self.committed = entry.number;
        Committed::Own
    }

    /// The effects of another leader's entry are applied.
    pub fn set_last(&mut self, sequence: EntrySequence, hash: StateHash) {
        self.last = sequence;
        self.hash = hash;
    }

    /// An entry of `term` is applied, so earlier leaders' entries that are not committed yet never
    /// will be. Removes them. Returns the number of the first one, and the data before it.
    pub fn take_lost(&mut self, term: Term) -> Option<(u64, Savepoint)> {
        let is_lost = self.entries.front().is_some_and(|entry| entry.term < term);
        is_lost.then(|| self.take_from(0))
    }

    /// This entry was not appended to the log. Removes it and all later ones, and begins a new
    /// epoch: entries that are in the log after the lost one have the old epoch, and are void.
    /// Returns the data before the entry, unless it is not in flight.
    pub fn take_rejected(&mut self, number: u64) -> Option<(u64, Savepoint)> {
        let at = self.entries.iter().position(|entry| entry.number == number)?;
        self.proposed = EntrySequence { epoch: self.proposed.epoch + 1, number: 0 };
        Some(self.take_from(at))
    }

    /// Removes the entries after this one. Returns the data before them, if there are any.
    pub fn take_after(&mut self, number: u64) -> Option<(u64, Savepoint)> {
        let at = self.entries.iter().position(|entry| entry.number > number)?;
        Some(self.take_from(at))
    }

    fn take_from(&mut self, at: usize) -> (u64, Savepoint) {
        let InFlightEntry { number, before, .. } = self.entries[at];
        self.len_bytes -= self.entries.drain(at..).map(|entry| entry.len_bytes).sum::<usize>();
        (number, before)
    }

    /// A snapshot has replaced the data. It may contain any of the entries.
    pub fn replace(&mut self, last: EntrySequence, hash: StateHash) {
        self.entries.clear();
        self.len_bytes = 0;
        self.last = last;
        self.hash = hash;
        self.committed = self.last_proposed;
    }
}

#[cfg(test)]
mod tests {
    use super::{COUNT_MAX, Committed, EntrySequence, InFlight, LEN_MAX_BYTES};
    use quorate_redis_data::{Dataset, HashSeed};
    use quorate_types::{StateHash, Term};

    /// A leader of term 2 whose log ends with the given entry.
    fn leader(last: (u64, u64)) -> InFlight {
        let mut in_flight =
            InFlight::new(EntrySequence { epoch: last.0, number: last.1 }, StateHash::default());
        in_flight.begin_leadership(HashSeed::default());
        in_flight
    }

    fn propose(in_flight: &mut InFlight, len_bytes: usize) -> (u64, EntrySequence) {
        let sequence = in_flight.next_sequence();
        let mut data = Dataset::new(1);
        data.record();
        (in_flight.push(Term(2), len_bytes, data.savepoint(), StateHash::default()), sequence)
    }

    #[test]
    fn entries_are_committed_in_order() {
        let mut in_flight = leader((4, 7));
        let entries = [0; 3].map(|_| propose(&mut in_flight, 10));
        assert_eq!(
            entries.map(|(_, sequence)| (sequence.epoch, sequence.number)),
            [(5, 1), (5, 2), (5, 3)]
        );
        assert_eq!((in_flight.newest(), in_flight.committed()), (3, 0));
        for (number, sequence) in entries {
            assert!(matches!(in_flight.commit(sequence), Committed::Own));
            assert_eq!(in_flight.committed(), number);
            assert!(matches!(in_flight.commit(sequence), Committed::Void), "only once");
        }
        let next = EntrySequence { epoch: 6, number: 1 };
        assert!(matches!(in_flight.commit(next), Committed::Other));
        assert_eq!(in_flight.last(), entries[2].1, "its effects are not applied yet");
    }

    #[test]
    fn all_entries_after_a_rejected_one_are_lost() {
        let mut in_flight = leader((4, 7));
        let [first, second, third] = [0; 3].map(|_| propose(&mut in_flight, 10));
        assert_eq!(in_flight.take_rejected(second.0).map(|(number, _)| number), Some(second.0));
        assert_eq!(in_flight.take_rejected(third.0).map(|(number, _)| number), None);
        assert!(matches!(in_flight.commit(first.1), Committed::Own));
        assert!(
            matches!(in_flight.commit(third.1), Committed::Void),
            "it is in the log although it is lost"
        );
        let (_, sequence) = propose(&mut in_flight, 10);
        assert_eq!((sequence.epoch, sequence.number), (6, 1));
        assert!(in_flight.take_lost(Term(2)).is_none());
        assert!(in_flight.take_lost(Term(3)).is_some());
        assert!(in_flight.is_empty());
    }

    #[test]
    fn few_entries_are_in_flight_at_a_time() {
        let count = |len_bytes| {
            let mut in_flight = leader((0, 0));
            let proposed = std::iter::from_fn(|| {
                in_flight.has_capacity().then(|| propose(&mut in_flight, len_bytes))
            });
            let count = proposed.count();
            let first = EntrySequence { epoch: 1, number: 1 };
            assert!(matches!(in_flight.commit(first), Committed::Own));
            assert!(in_flight.has_capacity());
            count
        };
        assert_eq!(count(10), COUNT_MAX);
        assert_eq!(count(LEN_MAX_BYTES / 4), 4);
    }
}
