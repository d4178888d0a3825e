//! The keys that uncommitted entries change, so that a read waits only for the entries that can
//! change its reply.
//!
//! **Invariant:** a changed key is always found. Another one is found only if its hash is the same.

use indexmap::IndexMap;
use quorate_redis_data::{Effect, HashSeed};
use rustc_hash::FxBuildHasher;
use std::collections::VecDeque;

/// A leaderboard has its scores in keys that begin with its name and this byte.
const SEPARATOR: u8 = b'@';
/// A key with more separators counts as all keys, because hashing its prefixes would take long.
const SEPARATORS_MAX: usize = 8;
/// Memory for more writes is freed when all are committed.
const WRITES_KEPT: usize = 4_096;

/// Entries have the numbers of `InFlight`. Keys count in all databases.
#[derive(Default, Debug)]
pub(super) struct WrittenKeys {
    seed: HashSeed,
    /// The hash of a key and the entry that writes it, the oldest first. Entries that were undone
    /// stay until a later one is committed.
    writes: VecDeque<(u64, u64)>,
    /// The last entry for each of the first `indexed` writes. Only reads add to it.
    last: IndexMap<u64, u64, FxBuildHasher>,
    indexed: usize,
    /// The last entry that changes all keys.
    last_of_all: u64,
}

impl WrittenKeys {
    pub fn new(seed: HashSeed) -> WrittenKeys {
        WrittenKeys { seed, ..WrittenKeys::default() }
    }

    /// Adds effects of the newest entry. Clients have the databases with numbers below `databases`.
    pub fn note(&mut self, entry: u64, effects: &[Effect], databases: u16) {
        for effect in effects.iter().filter(|effect| effect.database < databases) {
            effect.change.keys().for_each(|key| match key {
                Some(key) => self.note_key(entry, key),
                None => self.last_of_all = entry,
            });
        }
    }

    fn note_key(&mut self, entry: u64, key: &[u8]) {
        self.writes.push_back((self.seed.hash(key), entry));
        for (count, position) in memchr::memchr_iter(SEPARATOR, key).enumerate() {
            if count == SEPARATORS_MAX {
                self.last_of_all = entry;
                return;
            }
            self.writes.push_back((self.seed.hash(&key[..position]), entry));
        }
    }

    /// The last entry that may change the key or the leaderboard with this name, or a committed
    /// one.
    pub fn last_entry(&mut self, key: &[u8]) -> u64 {
        if self.indexed < self.writes.len() {
            self.last.extend(self.writes.range(self.indexed..).copied());
            self.indexed = self.writes.len();
        }
        self.last
            .get(&self.seed.hash(key))
            .map_or(self.last_of_all, |entry| self.last_of_all.max(*entry))
    }

    /// The entries up to this one are committed or lost.
    pub fn forget(&mut self, upto: u64) {
        let count = self.writes.partition_point(|(_, entry)| *entry <= upto);
        for (hash, entry) in self.writes.drain(..count).take(self.indexed) {
            if self.last.get(&hash) == Some(&entry) {
                self.last.swap_remove(&hash);
            }
        }
        self.indexed = self.indexed.saturating_sub(count);
        if self.writes.is_empty() && self.writes.capacity() > WRITES_KEPT {
            *self = WrittenKeys { last_of_all: self.last_of_all, ..WrittenKeys::new(self.seed) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WrittenKeys;
    use quorate_redis_data::{Change, Effect};

    #[test]
    fn a_key_has_the_last_entry_that_changes_it() {
        let mut written = WrittenKeys::default();
        let delete = |database, key: &'static str| Effect {
            database,
            change: Change::Delete { key: key.into() },
        };
        let rename =
            Effect { database: 0, change: Change::Rename { key: "a".into(), to: "b".into() } };
        written.note(1, &[rename, delete(0, "board@week"), delete(1, "hidden")], 1);
        let entries = |written: &mut WrittenKeys| {
            ["a", "b", "board", "hidden"].map(|key| written.last_entry(key.as_bytes()))
        };
        assert_eq!(entries(&mut written), [1, 1, 1, 0]);
        written.note(2, &[delete(0, "a")], 1);
        assert_eq!(entries(&mut written), [2, 1, 1, 0]);
        written.forget(1);
        assert_eq!(entries(&mut written), [2, 0, 0, 0]);
        written.note(3, &[Effect { database: 0, change: Change::Flush }], 1);
        assert_eq!(entries(&mut written), [3; 4]);
    }
}
