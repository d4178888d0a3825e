//! Builds the log of each group from records, some of which can be missing.
//!
//! **Invariant:** the result is a log that the group has had on this disk. If it may not be the
//! last one, it has a [`Loss`], and a term in which this node has never voted.

use super::format::{Record, Records};
use super::usage::Usage;
use quorate_consensus::raft::{CompactedTerms, Entry, HardState, Loss, LossKind, SnapshotMeta};
use quorate_types::{GroupId, LogIndex, Term, bug};
use std::collections::BTreeMap;

/// Stands for the groups that the log does not know, because all their records are lost.
pub const UNKNOWN_GROUPS: GroupId = GroupId(u32::MAX);

/// The log of one group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveredGroup {
    pub hard_state: HardState,
    /// The snapshot that the log starts after.
    pub snapshot: SnapshotMeta,
    /// The entries after the snapshot, without gaps.
    pub entries: Vec<Entry>,
    /// The last [recorded commit index](super::Wal::record_commit); 0 unless it is after the
    /// snapshot.
    pub commit: LogIndex,
    /// What the end of the log may lack.
    pub loss: Loss,
}

impl RecoveredGroup {
    /// The term and index of the last entry.
    #[must_use]
    pub fn last(&self) -> (Term, LogIndex) {
        self.entries
            .last()
            .map_or((self.snapshot.term, self.snapshot.index), |entry| (entry.term, entry.index))
    }

    /// Adds a loss. The next term begins, so that no leader counts on the lost entries, and no vote
    /// is given twice.
    pub fn lose(&mut self, loss: Loss) {
        self.loss = if self.loss.concerns(self.last()) { self.loss.and(loss) } else { loss };
        bug!(LOST_VOTES_REUSED, return);
        self.hard_state = HardState {
            term: Term(self.hard_state.term.max(loss.upto.0).0.saturating_add(1)),
            vote: None,
        };
    }
}

/// The logs of the groups, as far as they were replayed.
pub(super) struct Logs {
    pub(super) groups: BTreeMap<GroupId, GroupReplay>,
    pub(super) usage: Usage,
    /// Whether batches are missing since the last summary. They can have had any votes, and any
    /// groups.
    pub(super) lacks_batches: bool,
}

#[derive(Default)]
pub(super) struct GroupReplay {
    hard_state: HardState,
    floor: SnapshotMeta,
    pub(super) compacted_terms: CompactedTerms,
    pub(super) entries: Vec<Entry>,
    commit: LogIndex,
    loss: Loss,
    /// The entries up to here are in no batch that was read. Usually, the floor turns out to be at
    /// least this.
    missing_upto: LogIndex,
    /// The entries after the floor from before `missing_upto` was set.
    earlier: Vec<Entry>,
    /// The term and index of the last entry, unless missing batches may have changed them.
    last: Option<(Term, LogIndex)>,
}

impl Logs {
    pub(super) fn starting_at(sequence: u64) -> Logs {
        Logs { groups: BTreeMap::new(), usage: Usage::starting_at(sequence), lacks_batches: true }
    }

    pub(super) fn on_missing_batches(&mut self) {
        self.lacks_batches = true;
        self.groups.values_mut().for_each(|log| log.last = None);
    }

    /// Applies the records of a batch in the segment `sequence`.
    pub(super) fn apply(&mut self, sequence: u64, records: Records) {
        for (group, record, _) in records {
            match record {
                Record::Summary { is_first: true } => *self = Logs::starting_at(sequence),
                Record::Summary { is_first: false } => {
                    // A missing batch has forgotten the others.
                    self.groups.retain(|_, log| log.last.is_some());
                    self.lacks_batches = false;
                }
                Record::Forget => {
                    self.groups.remove(&group);
                    self.usage.on_forgotten(group);
                }
                record => self.apply_to(group, record),
            }
        }
    }

    fn apply_to(&mut self, group: GroupId, record: Record) {
        let last = (!self.lacks_batches).then(Default::default);
        let log = self
            .groups
            .entry(group)
            .or_insert_with(|| GroupReplay { last, ..GroupReplay::default() });
        match record {
            Record::HardState(hard_state) => log.hard_state = hard_state,
            Record::Reset(meta) => {
                self.usage.on_reset(group);
                let last = Some((meta.term, meta.index));
                *log = GroupReplay {
                    hard_state: log.hard_state,
                    loss: log.loss,
                    last,
                    ..GroupReplay::default()
                };
                log.raise_floor(meta);
            }
            Record::Entries(entries) => {
                self.usage.on_entries(group, entries[0].index, entries[entries.len() - 1].index);
                log.append(entries);
            }
            Record::Floor(meta) => log.raise_floor(meta),
            Record::Commit(index) => log.commit = index,
            Record::Loss(loss) => log.loss = loss,
            Record::Last(last) => {
                if log.entries.last().map(|entry| (entry.term, entry.index)) != Some(last) {
                    log.skip_to(last.1);
                }
                log.last = Some(last);
            }
            Record::Summary { .. } | Record::Forget => unreachable!("the caller has handled it"),
        }
    }

    /// Whether a group lacks entries that it needs, or may lack a vote.
    pub(super) fn have_lost_data(&self) -> bool {
        self.lacks_batches || !self.groups.values().all(GroupReplay::is_connected)
    }

    /// The logs. No missing batch has a term after `term_max`.
    pub(super) fn finish(&mut self, term_max: Term) -> BTreeMap<GroupId, RecoveredGroup> {
        if self.lacks_batches {
            self.groups.entry(UNKNOWN_GROUPS).or_default().last = None;
        }
        let mut groups = BTreeMap::new();
        for (id, log) in std::mem::take(&mut self.groups) {
            let is_connected = log.is_connected();
            let GroupReplay {
                hard_state,
                floor: snapshot,
                entries,
                commit,
                loss,
                earlier,
                last,
                ..
            } = log;
            let entries = if is_connected { entries } else { earlier };
            let is_whole = is_connected && last.is_some();
            let commit = if is_whole && commit > snapshot.index { commit } else { LogIndex(0) };
            let mut group = RecoveredGroup { hard_state, snapshot, entries, commit, loss };
            // A missing batch can have had votes, and an earlier loss.
            match last.filter(|_| !self.lacks_batches) {
                None => group.lose(Loss::of_terms(term_max, LossKind::Certain)),
                Some(upto) if !is_connected => group.lose(Loss { upto, kind: LossKind::Certain }),
                Some(_) => {}
            }
            groups.insert(id, group);
        }
        groups
    }
}

impl GroupReplay {
    fn is_connected(&self) -> bool {
        self.missing_upto <= self.floor.index
    }

    /// The entries up to `index` are not the known ones.
    fn skip_to(&mut self, index: LogIndex) {
        let entries = std::mem::take(&mut self.entries);
        if self.is_connected() {
            self.earlier = entries;
        }
        self.missing_upto = index;
    }

    fn append(&mut self, entries: Vec<Entry>) {
        let first = &entries[0];
        let kept = self.entries.partition_point(|entry| entry.index < first.index);
        // Missing batches can have replaced the previous entry, unless the same leader has written
        // it.
        let is_previous = |entry: &Entry| {
            entry.index.next() == first.index && (self.last.is_some() || entry.term == first.term)
        };
        if self.entries[..kept].last().is_some_and(is_previous) {
            self.entries.truncate(kept);
        } else {
            self.skip_to(first.index.previous());
        }
        self.last = entries.last().map(|entry| (entry.term, entry.index));
        self.entries.extend(entries);
        self.drop_below_floor();
    }

    fn raise_floor(&mut self, meta: SnapshotMeta) {
        for entries in [&mut self.entries, &mut self.earlier] {
            let at_floor = entries.binary_search_by_key(&meta.index, |entry| entry.index);
            if at_floor.is_ok_and(|at| entries[at].term != meta.term) {
                entries.clear();
            }
        }
        self.floor = meta;
        self.drop_below_floor();
        self.compacted_terms.push(self.floor.index, self.floor.term);
    }

    fn drop_below_floor(&mut self) {
        let is_below = |entry: &Entry| entry.index <= self.floor.index;
        self.earlier.drain(..self.earlier.partition_point(is_below));
        let dropped = self.entries.partition_point(is_below);
        self.entries
            .drain(..dropped)
            .for_each(|entry| self.compacted_terms.push(entry.index, entry.term));
    }
}
