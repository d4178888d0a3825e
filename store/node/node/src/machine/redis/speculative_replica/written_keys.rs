//! The keys that an entry changes, so that reads of other keys need not wait for its commit.
//!
//! **Invariant:** a changed key is always found. Another one is found only if its hash is the same.

use quorate_redis_data::Effect;
use std::cell::OnceCell;
use xxhash_rust::xxh3::xxh3_64;

/// A leaderboard has its scores in keys that begin with its name and this byte.
const SEPARATOR: u8 = b'@';
/// A key with more separators counts as all keys, because hashing its prefixes would take long.
const SEPARATORS_MAX: usize = 8;

/// The name of a key, in any database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub fn of(key: &[u8]) -> KeyHash {
        KeyHash(xxh3_64(key))
    }
}

/// The default has all keys.
#[derive(Default)]
pub(super) struct WrittenKeys {
    hashes: Option<Vec<KeyHash>>,
    /// The first read sorts them.
    sorted: OnceCell<Vec<KeyHash>>,
}

impl WrittenKeys {
    /// Clients have the databases with numbers below `databases`.
    pub fn of(effects: &[Effect], databases: u16) -> WrittenKeys {
        let mut hashes = Vec::with_capacity(effects.len());
        for key in effects
            .iter()
            .filter(|effect| effect.database < databases)
            .flat_map(|effect| effect.change.keys())
        {
            let Some(key) = key else { return WrittenKeys::default() };
            hashes.push(KeyHash::of(key));
            let mut separators = key.iter().enumerate().filter(|(_, byte)| **byte == SEPARATOR);
            hashes.extend(separators.by_ref().take(SEPARATORS_MAX).map(|(at, _)| KeyHash::of(&key[..at])));
            if separators.next().is_some() {
                return WrittenKeys::default();
            }
        }
        WrittenKeys { hashes: Some(hashes), sorted: OnceCell::new() }
    }

    pub fn may_contain(&self, key: KeyHash) -> bool {
        let Some(hashes) = &self.hashes else { return true };
        let sorted = self.sorted.get_or_init(|| {
            let mut sorted = hashes.clone();
            sorted.sort_unstable();
            sorted
        });
        sorted.binary_search(&key).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_redis_data::Change;

    #[test]
    fn a_key_also_changes_the_leaderboards_that_it_can_belong_to() {
        let changes = |written: &'static str, read: &str| {
            let effect = Effect { database: 0, change: Change::Delete { key: written.into() } };
            WrittenKeys::of(&[effect], 1).may_contain(KeyHash::of(read.as_bytes()))
        };
        assert!(changes("a", "a") && changes("a@b@7", "a") && changes("a@b@7", "a@b"));
        assert!(!changes("a", "b") && !changes("ab", "a") && !changes("a", "a@7"));
        assert!(changes("@@@@@@@@@a@7", "@@@@@@@@@a"));
    }
}
