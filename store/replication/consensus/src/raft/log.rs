//! The log in memory, after the compaction point.
//!
//! Problem: replication, the search for conflicts and the state machine need entries by index, at a
//! cost that does not grow with the log.
//!
//! Idea: a ring buffer of entries after a snapshot. Terms never decrease along the log, so a binary
//! search finds a term. A short list contains the configurations in the log, because the newest one
//! is in force as soon as it is appended.
//!
//! **Invariant:** the indexes of the entries are contiguous from `snapshot.index + 1`, and their
//! terms never decrease.
//!
//! Source: Raft §5.3, §6 (configurations count when appended), §7 (compaction).

use super::compacted_terms::CompactedTerms;
use super::configuration::Configuration;
use super::message::{Entry, Payload, SnapshotMeta};
use quorate_types::{LogIndex, Term};
use std::collections::{BTreeSet, VecDeque};

/// Size of an entry in memory and on the wire, without its payload.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 24;

impl Entry {
    /// The size of this entry for all limits in bytes.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        ENTRY_OVERHEAD_BYTES
            + match &self.payload {
                Payload::NoOp | Payload::Damaged => 0,
                Payload::Command(command) => command.len(),
                Payload::Configuration(configuration) => 8 * configuration.members().count(),
            }
    }
}

/// The limits of one slice of the log. The first entry is always included.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) len_bytes: usize,
    pub(super) entries: usize,
}

pub(super) struct Log {
    /// The log starts after this snapshot.
    snapshot: SnapshotMeta,
    /// The terms up to and including the snapshot.
    compacted_terms: CompactedTerms,
    entries: VecDeque<Entry>,
    /// The configurations in `entries`, oldest first.
    configurations: VecDeque<(LogIndex, Configuration)>,
    /// The state machine no longer needs the entries up to here.
    compactable: LogIndex,
    /// Size of the entries up to `compactable`.
    tail_bytes: usize,
    /// The entries with [`Payload::Damaged`].
    damaged: BTreeSet<LogIndex>,
}

impl Log {
    pub(super) fn new(snapshot: SnapshotMeta) -> Self {
        Log::with_terms(snapshot, CompactedTerms::default())
    }

    pub(super) fn with_terms(snapshot: SnapshotMeta, mut compacted_terms: CompactedTerms) -> Self {
        compacted_terms.push(snapshot.index, snapshot.term);
        Log {
            compacted_terms,
            compactable: snapshot.index,
            snapshot,
            entries: VecDeque::new(),
            configurations: VecDeque::new(),
            tail_bytes: 0,
            damaged: BTreeSet::new(),
        }
    }

    pub(super) fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// The first position after the compaction point, whether or not it has an entry yet.
    pub(super) fn first_index(&self) -> LogIndex {
        self.snapshot.index.next()
    }

    pub(super) fn last_index(&self) -> LogIndex {
        LogIndex(self.snapshot.index.0 + self.entries.len() as u64)
    }

    pub(super) fn last_term(&self) -> Term {
        self.entries.back().map_or(self.snapshot.term, |entry| entry.term)
    }

    /// The term at `index`; `None` if the entry is compacted or does not exist yet.
    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.snapshot.index {
            return Some(self.snapshot.term);
        }
        let offset = index.0.checked_sub(self.first_index().0)?;
        self.entries.get(usize::try_from(offset).ok()?).map(|entry| entry.term)
    }

    /// The term of a compacted entry, if it is known.
    pub(super) fn compacted_term_at(&self, index: LogIndex) -> Option<Term> {
        self.compacted_terms.term_at(index)
    }

    /// No compacted entry after the result has a term up to `term`.
    pub(super) fn last_compacted_not_above(&self, term: Term) -> LogIndex {
        self.compacted_terms.last_not_above(term).unwrap_or_default()
    }

    /// The last entry that the state machine no longer needs.
    pub(super) fn compactable(&self) -> LogIndex {
        self.compactable
    }

    /// The newest configuration in the log, committed or not.
    pub(super) fn configuration(&self) -> &Configuration {
        self.configurations
            .back()
            .map_or(&self.snapshot.configuration, |(_, configuration)| configuration)
    }

    /// The configuration before the newest one, as far as the log contains it.
    pub(super) fn previous_configuration(&self) -> &Configuration {
        let before =
            self.configurations.len().checked_sub(2).and_then(|at| self.configurations.get(at));
        before.map_or(&self.snapshot.configuration, |(_, configuration)| configuration)
    }

    /// The members before the first configuration in the log. A member that joined later starts
    /// without this information, but it receives the whole log. There the first change shows them:
    /// a group starts with voters only, and voters change only by joint configurations.
    pub(super) fn first_configuration(&self) -> Configuration {
        let base = &self.snapshot.configuration;
        match self.configurations.front() {
            Some((_, first)) if base.voters().is_empty() => {
                let voters = if first.is_joint() { first.outgoing() } else { first.voters() };
                Configuration::of_voters(voters.to_vec())
            }
            _ => base.clone(),
        }
    }

    /// The index of the newest configuration, or the compaction point if that is later.
    pub(super) fn configuration_index(&self) -> LogIndex {
        self.configurations.back().map_or(self.snapshot.index, |(index, _)| *index)
    }

    /// The entries from `from` to `to` (inclusive) that fit into `budget`. At least one, unless the
    /// range is empty.
    pub(super) fn slice(
        &self,
        from: LogIndex,
        to: LogIndex,
        budget: Budget,
    ) -> (Vec<Entry>, usize) {
        assert!(
            from >= self.first_index() && to <= self.last_index(),
            "entries {from}..={to} are not in the log"
        );
        let start = (from.0 - self.first_index().0) as usize;
        let available = (to.0 + 1).saturating_sub(from.0) as usize;
        let mut count = 0;
        let mut len_bytes = 0;
        for entry in self.entries.range(start..start + available.min(budget.entries)) {
            if count > 0 && len_bytes + entry.len_bytes() > budget.len_bytes {
                break;
            }
            len_bytes += entry.len_bytes();
            count += 1;
        }
        (self.entries.range(start..start + count).cloned().collect(), len_bytes)
    }

    /// Size of the entries after `after`, up to `to`.
    pub(super) fn len_bytes_between(&self, after: LogIndex, to: LogIndex) -> usize {
        let start = after.0.saturating_sub(self.snapshot.index.0) as usize;
        let end = to.0.saturating_sub(self.snapshot.index.0) as usize;
        self.entries.range(start.min(end)..end).map(Entry::len_bytes).sum()
    }

    /// Whether the entries after `after`, up to `to`, are larger than `len_bytes`. Visits only that
    /// many bytes.
    pub(super) fn exceeds_between(&self, after: LogIndex, to: LogIndex, len_bytes: usize) -> bool {
        let start = after.0.saturating_sub(self.snapshot.index.0) as usize;
        let end = to.0.saturating_sub(self.snapshot.index.0) as usize;
        let mut entries = self.entries.range(start.min(end)..end);
        entries.try_fold(len_bytes, |left, entry| left.checked_sub(entry.len_bytes())).is_none()
    }

    pub(super) fn append(&mut self, entry: Entry) {
        assert!(entry.index == self.last_index().next(), "entry {} would leave a gap", entry.index);
        assert!(entry.term >= self.last_term(), "terms never decrease along the log");
        if let Payload::Configuration(configuration) = &entry.payload {
            self.configurations.push_back((entry.index, configuration.clone()));
        }
        if entry.payload == Payload::Damaged {
            self.damaged.insert(entry.index);
        }
        self.entries.push_back(entry);
    }

    /// The term and index of the last entry, by which elections compare logs.
    pub(super) fn last(&self) -> (Term, LogIndex) {
        (self.last_term(), self.last_index())
    }

    pub(super) fn damaged_after(&self, index: LogIndex) -> Option<LogIndex> {
        self.damaged.range(index.next()..).next().copied()
    }

    /// The last entry that can be read from `first` on, without a damaged one in between.
    pub(super) fn readable_from(&self, first: LogIndex) -> LogIndex {
        self.damaged_after(first.previous()).map_or(self.last_index(), LogIndex::previous)
    }

    /// The first and the last of the next damaged entries in a row.
    pub(super) fn damaged_run_after(&self, index: LogIndex) -> Option<(LogIndex, LogIndex)> {
        let first = self.damaged_after(index)?;
        let in_a_row =
            self.damaged.range(first..).zip(first.0..).take_while(|(index, next)| index.0 == *next);
        Some((first, *in_a_row.last()?.0))
    }

    /// Replaces a damaged entry by its copy. Returns false if there is none with this index and
    /// term.
    pub(super) fn repair(&mut self, entry: Entry) -> bool {
        assert!(entry.index > self.compactable, "the size of the tail stays the same");
        let is_same = self.term_at(entry.index) == Some(entry.term);
        if !is_same || !self.damaged.remove(&entry.index) {
            return false;
        }
        let offset = (entry.index.0 - self.first_index().0) as usize;
        self.entries[offset].payload = entry.payload;
        true
    }

    /// Removes `from` and all later entries.
    pub(super) fn truncate_from(&mut self, from: LogIndex) {
        assert!(from > self.compactable, "entry {from} is applied and cannot conflict");
        self.entries.truncate((from.0 - self.first_index().0) as usize);
        self.damaged.retain(|index| *index < from);
        while self.configurations.back().is_some_and(|(index, _)| *index >= from) {
            self.configurations.pop_back();
        }
    }

    /// Removes all entries. The log now starts after `snapshot`.
    pub(super) fn reset(&mut self, snapshot: SnapshotMeta) {
        *self = Log::new(snapshot);
    }

    /// The last position up to `index` with a term up to `term`; if the log has none, the
    /// compaction point.
    pub(super) fn last_not_above(&self, index: LogIndex, term: Term) -> (LogIndex, Term) {
        let not_above = self.entries.partition_point(|entry| entry.term <= term) as u64;
        let found = index.min(LogIndex(self.snapshot.index.0 + not_above)).max(self.snapshot.index);
        (
            found,
            self.term_at(found)
                .expect("the log knows every term from the compaction point to its end"),
        )
    }

    /// The state machine has applied the entries up to `index` and no longer needs them. Removes
    /// the oldest ones that exceed `tail`. Those after `unneeded_up_to` are removed only if they
    /// exceed `longest`.
    pub(super) fn compact(
        &mut self,
        index: LogIndex,
        tail: Budget,
        unneeded_up_to: LogIndex,
        longest: Budget,
    ) {
        let index = index.min(self.last_index());
        if index > self.compactable {
            self.tail_bytes += self.len_bytes_between(self.compactable, index);
            self.compactable = index;
        }
        let tail_entries = |log: &Log| (log.compactable.0 - log.snapshot.index.0) as usize;
        let exceeds = |log: &Log, tail: Budget| {
            log.tail_bytes > tail.len_bytes || tail_entries(log) > tail.entries
        };
        while tail_entries(self) > 0
            && exceeds(self, tail)
            && (self.snapshot.index < unneeded_up_to || exceeds(self, longest))
        {
            let entry = self.entries.pop_front().expect("the log contains the compactable entries");
            self.tail_bytes -= entry.len_bytes();
            self.damaged.remove(&entry.index);
            self.snapshot.index = entry.index;
            self.snapshot.term = entry.term;
            self.compacted_terms.push(entry.index, entry.term);
            if let Payload::Configuration(configuration) = entry.payload {
                self.snapshot.configuration = configuration;
                self.configurations.pop_front();
            }
        }
    }

    /// Checks the invariants of this file. O(entries).
    pub(super) fn check_invariants(&self) {
        let mut index = self.snapshot.index;
        let mut term = self.snapshot.term;
        let mut configurations = 0;
        for entry in &self.entries {
            assert_eq!(entry.index, index.next(), "entries are contiguous");
            assert!(entry.term >= term, "terms never decrease along the log");
            index = entry.index;
            term = entry.term;
            configurations += usize::from(matches!(entry.payload, Payload::Configuration(_)));
        }
        assert_eq!(
            configurations,
            self.configurations.len(),
            "each configuration in the log is listed"
        );
        assert_eq!(
            self.tail_bytes,
            self.len_bytes_between(self.snapshot.index, self.compactable),
            "the size of the tail is correct"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, Log};
    use crate::raft::{Configuration, Entry, Payload, SnapshotMeta};
    use quorate_types::{Bytes, LogIndex, NodeId, Term};

    fn log(terms: &[u64]) -> Log {
        let mut log = Log::new(SnapshotMeta {
            index: LogIndex(10),
            term: Term(1),
            ..SnapshotMeta::default()
        });
        for term in terms {
            let payload = Payload::Command(Bytes::from_static(b"0123456789"));
            log.append(Entry { term: Term(*term), index: log.last_index().next(), payload });
        }
        log.check_invariants();
        log
    }

    #[test]
    fn positions_and_terms() {
        let log = log(&[1, 2, 2]);
        assert_eq!(
            (log.first_index(), log.last_index(), log.last_term()),
            (LogIndex(11), LogIndex(13), Term(2))
        );
        let check =
            |index, expect: Option<u64>| assert_eq!(log.term_at(LogIndex(index)), expect.map(Term));
        check(9, None);
        check(10, Some(1));
        check(11, Some(1));
        check(13, Some(2));
        check(14, None);
    }

    #[test]
    fn the_search_by_term_stops_at_the_compaction_point() {
        let log = log(&[1, 2, 2, 5]);
        let check = |index, term, expect: (u64, u64)| {
            assert_eq!(
                log.last_not_above(LogIndex(index), Term(term)),
                (LogIndex(expect.0), Term(expect.1))
            );
        };
        check(14, 5, (14, 5));
        check(14, 4, (13, 2));
        check(12, 4, (12, 2));
        check(14, 1, (11, 1));
        check(14, 0, (10, 1));
        check(3, 9, (10, 1));
    }

    #[test]
    fn a_slice_respects_its_limits_but_has_at_least_one_entry() {
        let log = log(&[1, 1, 1]);
        let check = |len_bytes, entries, expect| {
            let (slice, bytes) =
                log.slice(LogIndex(11), LogIndex(13), Budget { len_bytes, entries });
            assert_eq!((slice.len(), bytes), (expect, expect * 34));
        };
        check(usize::MAX, 9, 3);
        check(68, 9, 2);
        check(67, 9, 1);
        check(0, 9, 1);
        check(usize::MAX, 2, 2);
    }

    #[test]
    fn compaction_keeps_the_tail_and_the_configuration() {
        let members = Configuration::of_voters(vec![NodeId(7)]);
        let mut log = log(&[1, 1]);
        log.append(Entry {
            term: Term(3),
            index: LogIndex(13),
            payload: Payload::Configuration(members.clone()),
        });
        let none = Budget { len_bytes: 0, entries: 0 };
        let most = Budget { len_bytes: 1_000, entries: 9 };
        log.compact(LogIndex(12), none, LogIndex(11), most);
        log.check_invariants();
        assert_eq!(
            (log.first_index(), log.last_index()),
            (LogIndex(12), LogIndex(13)),
            "a follower needs 12"
        );
        log.compact(LogIndex(12), Budget { len_bytes: 34, entries: 9 }, LogIndex(12), none);
        assert_eq!(
            log.first_index(),
            LogIndex(12),
            "a short tail stays for disconnected followers"
        );
        log.compact(LogIndex(13), none, LogIndex(11), none);
        log.check_invariants();
        assert_eq!(
            (log.first_index(), log.last_index(), log.last_term()),
            (LogIndex(14), LogIndex(13), Term(3))
        );
        assert_eq!(log.configuration(), &members);
    }

    #[test]
    fn the_first_change_shows_the_initial_members() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let initial_members = Configuration::of_voters(ids(&[1, 2]));
        let learner = Configuration::new(ids(&[1, 2]), Vec::new(), ids(&[3]));
        let joint = Configuration::new(ids(&[2, 3]), ids(&[1, 2]), Vec::new());
        let check = |base: &Configuration, changes: &[&Configuration], expect: &Configuration| {
            let snapshot = SnapshotMeta { configuration: base.clone(), ..SnapshotMeta::default() };
            let mut log = Log::new(snapshot);
            for (index, change) in (1..).zip(changes) {
                let payload = Payload::Configuration((*change).clone());
                log.append(Entry { index: LogIndex(index), term: Term(1), payload });
            }
            assert_eq!(log.first_configuration(), *expect);
        };
        let nobody = Configuration::default();
        check(&nobody, &[], &nobody);
        check(&nobody, &[&learner, &joint], &initial_members);
        check(&nobody, &[&joint], &initial_members);
        check(&initial_members, &[&joint], &initial_members);
        check(&learner, &[&joint], &learner);
    }

    #[test]
    fn truncating_the_log_restores_the_previous_configuration() {
        let mut log = log(&[1]);
        let payload = Payload::Configuration(Configuration::of_voters(vec![NodeId(7)]));
        log.append(Entry { term: Term(3), index: LogIndex(12), payload });
        assert!(log.configuration().is_voter(NodeId(7)));
        log.truncate_from(LogIndex(12));
        log.check_invariants();
        assert!(!log.configuration().is_voter(NodeId(7)));
    }
}
