//! Evicts keys, so that the data of a cache stays within its limit.
//!
//! The policies are those of Redis (`maxmemory-policy`). The leader chooses the keys, and the log contains their
//! deletion. As in Redis, it looks at a few random keys and evicts the best of them, which is much cheaper than an
//! exact order of all keys, and nearly as good.

use crate::commands::leaderboard;
use crate::context::Edit;
use crate::dataset::Dataset;
use crate::effect::{Change, Effect};
use crate::entry::{Entry, UnixMs};
use crate::eviction_policy::Eviction;
use crate::eviction_policy::EvictionPolicy::{
    AllkeysLfu, AllkeysLru, NoEviction, VolatileLfu, VolatileLru, VolatileTtl,
};
use crate::usage::Measure;
use bytes::Bytes;
use quorate_types::Rng;

/// How many keys are compared for each eviction.
const SAMPLES: usize = 10;
/// How many random keys are tried to find them, if only keys with an expiry count.
const TRIES: usize = 4 * SAMPLES;

impl Dataset {
    /// Limits the size of the data. Without this, there is no limit.
    pub fn set_eviction(&mut self, eviction: Option<Eviction>) {
        self.eviction = eviction;
        let counts = eviction.is_some_and(|eviction| eviction.policy.counts_uses());
        self.undo_log.uses.measure = if counts { Measure::Frequency } else { Measure::Time };
    }

    /// See [`Dataset::set_eviction`].
    #[must_use]
    pub fn eviction(&self) -> Option<Eviction> {
        self.eviction
    }

    /// About how much memory the data needs. This is cheap.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.databases.iter().map(|database| database.keys().memory_bytes() as u64).sum()
    }

    /// Whether the data exceeds the limit and keys can be evicted.
    #[must_use]
    pub fn must_evict(&self) -> bool {
        self.exceeds_limit() && self.can_evict()
    }

    /// Functions and open transactions do not count. They cannot be evicted, so they could block a small cache.
    fn exceeds_limit(&self) -> bool {
        let hidden_bytes = || self.database(self.library_database()).keys().memory_bytes() as u64;
        self.eviction.is_some_and(|eviction| self.memory_bytes() - hidden_bytes() > eviction.max_memory_bytes)
    }

    /// Whether the policy allows to evict any of the current keys.
    pub(crate) fn can_evict(&self) -> bool {
        let policy = self.eviction.map_or(NoEviction, |eviction| eviction.policy);
        self.sizes().any(|size| match policy {
            NoEviction => false,
            _ if policy.takes_any() => size.keys > 0,
            _ => size.expiring > 0,
        })
    }

    /// Whether the data exceeds the limit and no key can be evicted. Commands that may add data must be refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.exceeds_limit() && !self.can_evict()
    }

    /// Evicts up to `limit` keys until the data is within its limit. Locked keys stay, so it may end earlier. Returns
    /// the effects, which were applied.
    pub fn evict(&mut self, now: UnixMs, seed: u64, limit: usize) -> Vec<Effect> {
        let (mut rng, mut effects) = (Rng::new(seed), Vec::new());
        self.undo_log.uses.begin(now.0, rng.next_u64());
        for _ in 0..limit {
            let chosen = if self.must_evict() { self.choose(&mut rng) } else { None };
            let Some((database, key)) = chosen else { break };
            let mut edit =
                Edit { dataset: self, database, now, seed: 0, arguments: &[], effects: &mut effects };
            // A leaderboard goes with its scores.
            let mut keys = leaderboard::scores_of(&edit.view(), &key);
            keys.push(key);
            if keys.iter().any(|key| edit.dataset.promises.lock(key).is_some()) {
                break;
            }
            keys.into_iter().for_each(|key| _ = edit.make(Change::Delete { key }));
        }
        effects
    }

    /// The best of a few keys.
    fn choose(&self, rng: &mut Rng) -> Option<(u16, Bytes)> {
        let policy = self.eviction?.policy;
        let candidates: Vec<(u16, &Bytes, &Entry)> = if policy == VolatileTtl {
            Vec::new()
        } else {
            let tries = if policy.takes_any() { SAMPLES } else { TRIES };
            let counts = |entry: &Entry| policy.takes_any() || entry.expires_at_ms.is_some();
            let all = (0..tries).filter_map(|_| self.random_key(rng));
            let all = all.filter(|(_, key, _)| self.promises.lock(key).is_none());
            all.filter(|(.., entry)| counts(entry)).take(SAMPLES).collect()
        };
        let worth = |(.., entry): &(u16, &Bytes, &Entry)| match policy {
            AllkeysLfu | VolatileLfu => u64::from(self.undo_log.uses.frequency(&entry.usage)),
            AllkeysLru | VolatileLru => u64::MAX - self.undo_log.uses.idle_ms(&entry.usage),
            _ => 0,
        };
        let best = candidates.into_iter().min_by_key(worth).map(|(number, key, _)| (number, key.clone()));
        // There may be few keys with an expiry among many others. Then the one that expires next is evicted.
        best.or_else(|| self.next_to_expire().map(|(_, number, key)| (number, key.clone())))
    }

    fn random_key(&self, rng: &mut Rng) -> Option<(u16, &Bytes, &Entry)> {
        let all = self.sizes().map(|size| size.keys).sum::<usize>();
        let mut at = rng.below(all.max(1) as u64) as usize;
        for number in 0..self.databases() {
            let database = self.database(number);
            if at < database.len() {
                return database.at(at).map(|(key, entry)| (number, key, entry));
            }
            at -= database.len();
        }
        None
    }
}
