//! Evicts keys, so that the data of a cache stays within its limit.
//!
//! The policies are those of Redis (`maxmemory-policy`). The leader chooses the keys, and the log contains their
//! deletion. As in Redis, it looks at a few random keys and evicts the best of them, which is much cheaper than an
//! exact order of all keys, and nearly as good.

use crate::entry::Entry;
use crate::eviction_policy::Eviction;
use crate::eviction_policy::EvictionPolicy::{
    AllkeysLfu, AllkeysLru, NoEviction, VolatileLfu, VolatileLru, VolatileTtl,
};
use crate::state::ReplicatedState;
use bytes::Bytes;
use quorate_types::Rng;

/// How many keys are compared for each eviction.
const SAMPLES: usize = 10;
/// How many random keys are tried to find them, if only keys with an expiry count.
const TRIES: usize = 4 * SAMPLES;

impl Eviction {
    /// Scripts, functions and open transactions do not count. They cannot be evicted, so they could block a small
    /// cache.
    pub(crate) fn is_exceeded(self, state: &ReplicatedState) -> bool {
        let sizes = state.selectable().iter().map(|database| database.keys().memory_bytes() as u64);
        sizes.sum::<u64>() > self.max_memory_bytes
    }

    /// Whether the policy allows evicting any of the current keys.
    pub(crate) fn can_evict(self, state: &ReplicatedState) -> bool {
        state.selectable().iter().any(|database| match self.policy {
            NoEviction => false,
            policy if policy.takes_any() => database.len() > 0,
            _ => database.keys().deadlines().len() > 0,
        })
    }

    /// Whether `more` bytes stay within the limit, if necessary after evictions.
    pub(crate) fn fits(self, state: &ReplicatedState, more: u64) -> bool {
        let kept = if self.can_evict(state) { 0 } else { state.memory_bytes() };
        kept.saturating_add(more) <= self.max_memory_bytes
    }

    /// The best of a few keys.
    pub(crate) fn choose(self, state: &ReplicatedState, rng: &mut Rng) -> Option<(u16, Bytes)> {
        let policy = self.policy;
        let candidates: Vec<(u16, Entry<'_>)> = if policy == VolatileTtl {
            Vec::new()
        } else {
            let tries = if policy.takes_any() { SAMPLES } else { TRIES };
            let counts = |entry: &Entry<'_>| policy.takes_any() || entry.expires_at_ms.is_some();
            let all = (0..tries).filter_map(|_| random_key(state, rng));
            let all = all.filter(|(_, entry)| state.is_free(entry.name));
            all.filter(|(.., entry)| counts(entry)).take(SAMPLES).collect()
        };
        let worth = |(.., entry): &(u16, Entry<'_>)| match policy {
            AllkeysLfu | VolatileLfu => u64::from(state.uses().frequency(&entry.record.usage)),
            AllkeysLru | VolatileLru => u64::MAX - state.uses().idle_ms(&entry.record.usage),
            _ => 0,
        };
        let best = candidates.into_iter().min_by_key(worth).map(|(number, entry)| (number, entry.name));
        // There may be few keys with an expiry among many others. Then the one that expires next is evicted.
        let best = best.or_else(|| state.next_to_expire().map(|(_, number, key)| (number, key)));
        best.map(|(number, key)| (number, Bytes::copy_from_slice(key)))
    }
}

fn random_key<'a>(state: &'a ReplicatedState, rng: &mut Rng) -> Option<(u16, Entry<'a>)> {
    let all = state.selectable().iter().map(|database| database.len()).sum::<usize>();
    let mut at = rng.below(all.max(1) as u64) as usize;
    for (number, database) in (0..).zip(state.selectable()) {
        if at < database.len() {
            return database.at(at).map(|entry| (number, entry));
        }
        at -= database.len();
    }
    None
}
