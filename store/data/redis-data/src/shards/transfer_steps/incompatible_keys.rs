//! Finds the values that a kind of keyspace cannot hold.

use crate::commands::leaderboard::{RULES_FIELD, needs_one_shard, rules_merge};
use crate::databases::slot::{can_be_tag, has_tag};
use crate::dataset::Dataset;
use crate::inspect::Held;
use crate::transfer::{Counts, Cursor, IncompatibleKey, Obstacle, Target, TransferResponse};
use crate::value::Value;
use bytes::Bytes;

/// How many keys one step of a search reads.
const INSPECTED_KEYS: usize = 8_192;
/// A step also ends when the names that it has found have this size.
const INCOMPATIBLE_KEYS_LEN_BYTES: usize = 256 << 10;

impl Target {
    fn obstacle(self, held: Held<'_>) -> Option<Obstacle> {
        match held.value {
            Value::List(_) if !self.has_leader => Some(Obstacle::List),
            Value::Stream(_) if !self.has_leader => Some(Obstacle::Stream),
            Value::Hash(hash) if !self.has_leader && hash.first_expiry_ms().is_some() => {
                Some(Obstacle::FieldExpiry)
            }
            Value::Hash(hash) => {
                let rules = hash.get(RULES_FIELD)?;
                if !self.has_leader && !rules_merge(&rules) {
                    return Some(Obstacle::Leaderboard);
                }
                // Its scores would be in other slots than its rules.
                let is_torn = self.is_sharded
                    && !has_tag(held.key)
                    && !can_be_tag(held.key)
                    && needs_one_shard(&rules);
                is_torn.then_some(Obstacle::LeaderboardInOneShard)
            }
            _ => None,
        }
    }
}

impl Dataset {
    /// Why `target` cannot hold a value of this database.
    #[must_use]
    pub fn obstacle(&self, target: Target, database: u16, held: Held<'_>) -> Option<Obstacle> {
        if database == self.library_database() && !target.has_leader {
            return Some(Obstacle::Functions);
        }
        target.obstacle(held)
    }

    /// Passes about `count` keys to `each`: those of clients, then libraries and scripts. Returns
    /// where to continue.
    pub(super) fn walk_all<'a>(
        &'a self,
        from: Cursor,
        count: usize,
        mut each: impl FnMut(u16, Held<'a>),
    ) -> Option<Cursor> {
        let Cursor { mut database, mut position } = from;
        let mut seen = 0;
        while database <= self.script_database() {
            if seen >= count {
                return Some(Cursor { database, position });
            }
            position = self.database(database).walk(position, count - seen, |entry| {
                seen += 1;
                each(database, Held::of(entry));
            });
            database += u16::from(position == 0);
        }
        None
    }

    /// Executes [`TransferRequest::Inspect`](crate::transfer::TransferRequest::Inspect).
    #[must_use]
    pub fn inspect(&self, target: Target, from: Cursor) -> TransferResponse {
        const STEP: usize = 64;
        let mut obstacles = Vec::new();
        let mut len_bytes = 0;
        let mut next = Some(from);
        for _ in 0..INSPECTED_KEYS / STEP {
            let Some(from) = next.filter(|_| len_bytes < INCOMPATIBLE_KEYS_LEN_BYTES) else {
                break;
            };
            next = self.walk_all(from, STEP, |database, held| {
                if let Some(obstacle) = self.obstacle(target, database, held) {
                    len_bytes += held.key.len();
                    obstacles.push(IncompatibleKey {
                        database,
                        key: Bytes::copy_from_slice(held.key),
                        obstacle,
                    });
                }
            });
        }
        TransferResponse::Inspected { obstacles, next }
    }

    /// The number of keys, including expired ones that were not removed yet.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts {
            keys: self.sizes().map(|size| size.keys as u64).collect(),
            expiring: self.sizes().map(|size| size.expiring as u64).collect(),
        }
    }
}
