//! Finds and skips a log entry at which a node dies.
//!
//! **Problem:** a node replays its log at each start. If an entry kills it, because of a bug or for
//! lack of memory, it dies again and again. It may have no chance to write anything as it dies.
//!
//! **Idea:** after a crash, the node *watches* the entries near the end of its log. It applies them
//! one at a time, and records each one first. If it dies again, the record names the entry. An
//! operator can then make all replicas skip it. A node that has not crashed watches nothing, so it
//! pays nothing.
//!
//! **Invariant:** a node never skips an entry by itself, and a record never stops it. So a wrong
//! suspicion does no harm.

pub(crate) mod entry_id;
pub(crate) mod summary;

use crate::machine::redis::{RedisEntry, without_effects};
use entry_id::EntryId;
use quorate_consensus::raft::{Entry, Payload};
use quorate_types::{Bytes, GroupId};
use std::fmt::Debug;
use std::sync::Arc;
use summary::EntrySummary;

/// How many entries before the end of the log are watched after a crash, and how many after it.
const WATCHED_COUNT: u64 = 8192;

/// Keeps the entry that each shard is applying where it survives the process.
pub trait EntryRecorder: Debug + Send + Sync {
    /// Called when the data directory is locked, before any entry is applied.
    fn start(&self);

    /// The shards of this keyspace are opened next.
    fn on_open(&self, _keyspace: &crate::declaration::Keyspace) {}
    /// The node begins to work on this entry.
    fn enter(&self, id: EntryId, summary: &dyn Fn() -> EntrySummary);
    /// The node has survived that. Unless the entry `is_applied`, more work on it follows.
    fn leave(&self, id: EntryId, is_applied: bool);
}

/// How a node handles entries at which it may die. By default, it does nothing.
#[derive(Clone, Default, Debug)]
pub struct CrashRecovery {
    pub recorder: Option<Arc<dyn EntryRecorder>>,
    /// Whether the last run did not shut down cleanly. Otherwise, no entry is watched.
    pub has_crashed: bool,
    /// Whether the start of the log is watched, too, because the node keeps crashing.
    pub watches_whole_log: bool,
    /// Entries that change nothing here. They must be the same on all replicas.
    pub skipped: Vec<EntryId>,
    /// The skipped entries that earlier runs did not skip. The tables must not contain them.
    pub newly_skipped: Vec<EntryId>,
    /// Entries whose result the node gets with a snapshot of the leader, instead of applying them.
    pub fetched: Vec<EntryId>,
    /// For tests: the node panics at each entry that contains these bytes.
    pub injected_bug: Option<Bytes>,
}

impl CrashRecovery {
    /// The guard of a shard that has `replayed` log entries to replay.
    #[must_use]
    pub fn guard(&self, group: GroupId, replayed: u64) -> EntryGuard {
        let unwatched =
            if self.watches_whole_log { 0 } else { replayed.saturating_sub(WATCHED_COUNT) };
        EntryGuard {
            group,
            recorder: self.recorder.clone().filter(|_| self.has_crashed),
            unwatched,
            left: if self.has_crashed { replayed + WATCHED_COUNT } else { 0 },
            skipped: self.skipped.iter().copied().filter(|id| id.group() == group).collect(),
            injected_bug: self.injected_bug.clone(),
        }
    }
}

/// Decides which entries of a shard are watched or skipped. The default does neither.
#[derive(Clone, Default)]
pub struct EntryGuard {
    group: GroupId,
    recorder: Option<Arc<dyn EntryRecorder>>,
    /// The number of entries before watching begins.
    unwatched: u64,
    /// The number of entries before watching ends.
    left: u64,
    skipped: Vec<EntryId>,
    injected_bug: Option<Bytes>,
}

impl EntryGuard {
    /// Whether it has anything to do. If not, entries need not pass it.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.left > 0 || !self.skipped.is_empty() || self.injected_bug.is_some()
    }

    /// Takes the next committed entry of a Raft group, and empties it if it is skipped. If this
    /// returns a value, apply the entry alone, between [`EntryGuard::enter`] and
    /// [`EntryGuard::leave`].
    pub fn screen(&mut self, entry: &mut Entry) -> Option<(EntryId, Bytes)> {
        let id = EntryId::Raft { group: self.group, term: entry.term, index: entry.index };
        let is_watched = self.count();
        let Payload::Command(command) = &entry.payload else { return None };
        if self.is_skipped(id) {
            // Later Redis entries are void unless this one keeps its number.
            let emptied = RedisEntry::is_one(command).then(|| without_effects(command)).flatten();
            entry.payload = emptied.map_or(Payload::NoOp, Payload::Command);
            return None;
        }
        is_watched.then(|| (id, command.clone()))
    }

    /// Records that the node begins to work on an entry with this content.
    ///
    /// # Panics
    /// With an injected bug.
    pub fn enter(&self, id: EntryId, content: &[u8], summary: &dyn Fn() -> EntrySummary) {
        if let Some(recorder) = &self.recorder {
            recorder.enter(id, summary);
        }
        let is_hit = |bytes: &Bytes| content.windows(bytes.len()).any(|window| window == bytes);
        assert!(!self.injected_bug.as_ref().is_some_and(is_hit), "an injected bug");
    }

    /// Records that the node has survived the work on an entry, with [`EntryRecorder::leave`].
    pub fn leave(&self, id: EntryId, is_applied: bool) {
        if let Some(recorder) = &self.recorder {
            recorder.leave(id, is_applied);
        }
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    pub(crate) fn is_skipped(&self, id: EntryId) -> bool {
        self.skipped.contains(&id)
    }

    /// Whether the next entry is watched.
    pub(crate) fn is_watching(&self) -> bool {
        self.left > 0 && self.unwatched == 0 || self.injected_bug.is_some()
    }

    /// Counts an entry, and returns whether it is watched.
    pub(crate) fn count(&mut self) -> bool {
        let is_watched = self.is_watching();
        self.unwatched = self.unwatched.saturating_sub(1);
        self.left = self.left.saturating_sub(1);
        is_watched
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    fn check(recovery: &CrashRecovery, replayed: u64, expect: Range<u64>) {
        let mut guard = recovery.guard(GroupId(1), replayed);
        let watched: Vec<u64> = (0..50_000).filter(|_| guard.count()).collect();
        assert!(watched.into_iter().eq(expect) && !guard.is_active(), "{replayed}");
    }

    #[test]
    fn only_entries_near_the_end_of_the_log_are_watched_and_only_after_a_crash() {
        assert!(!CrashRecovery::default().guard(GroupId(1), 100).is_active());
        let crashed = CrashRecovery { has_crashed: true, ..CrashRecovery::default() };
        check(&crashed, 100, 0..100 + WATCHED_COUNT);
        check(&crashed, 20_000, 20_000 - WATCHED_COUNT..20_000 + WATCHED_COUNT);
        check(
            &CrashRecovery { watches_whole_log: true, ..crashed },
            20_000,
            0..20_000 + WATCHED_COUNT,
        );
    }
}
