//! The expiry that keys had when a blocking command last took something from them.
//!
//! If the element must be put back, the key may have disappeared with it. Keys can be long, so this
//! stores their hash.

use crate::databases::database::Database;
use bytes::Bytes;
use quorate_types::StateHash;
use std::collections::VecDeque;

/// The number of keys. Elements are put back within milliseconds.
const KEYS_MAX: usize = 256;

/// The expiries of the keys that blocking commands used most recently.
#[derive(Clone, Default, Debug)]
pub(crate) struct TakenExpiries {
    latest: VecDeque<((u16, StateHash), i64)>,
}

impl TakenExpiries {
    /// Remembers the expiry of each existing key of a blocking command, which may take its last
    /// element.
    pub(crate) fn remember<'a>(
        &mut self,
        number: u16,
        database: &Database,
        keys: impl Iterator<Item = &'a Bytes>,
    ) {
        if database.next_deadline_ms().is_none() && self.latest.is_empty() {
            return;
        }
        for key in keys {
            if let Some(entry) = database.get(key) {
                self.set(number, key, entry.expires_at_ms);
            }
        }
    }

    /// Remembers the expiry of a key, by its database and name.
    fn set(&mut self, database: u16, key: &[u8], expires_at_ms: Option<i64>) {
        let key = identity(database, key);
        self.latest.retain(|(known, _)| *known != key);
        let Some(expires_at_ms) = expires_at_ms else { return };
        if self.latest.len() == KEYS_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back((key, expires_at_ms));
    }

    pub(crate) fn get(&self, database: u16, key: &[u8]) -> Option<i64> {
        let key = identity(database, key);
        self.latest.iter().find(|(known, _)| *known == key).map(|(_, expires_at_ms)| *expires_at_ms)
    }
}

fn identity(database: u16, key: &[u8]) -> (u16, StateHash) {
    let mut hash = StateHash::default();
    hash.add_item(key);
    (database, hash)
}

#[cfg(test)]
mod tests {
    use super::{KEYS_MAX, TakenExpiries};

    #[test]
    fn the_oldest_keys_are_forgotten() {
        let mut expiries = TakenExpiries::default();
        let key = |number: usize| number.to_le_bytes();
        for number in 0..=KEYS_MAX {
            expiries.set(0, &key(number), Some(7));
        }
        let get = |expiries: &TakenExpiries, number| expiries.get(0, &key(number));
        assert_eq!([0, 1, KEYS_MAX].map(|number| get(&expiries, number)), [None, Some(7), Some(7)]);
        expiries.set(0, &key(1), None);
        assert_eq!((get(&expiries, 1), expiries.get(1, &key(2))), (None, None));
    }
}
