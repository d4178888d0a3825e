//! Evicts keys, so that the data of a cache stays within its limit.
//!
//! The policies are those of Redis (`maxmemory-policy`). The leader chooses the keys, and the log
//! contains their deletion. As in Redis, it looks at a few random keys and evicts the best of them,
//! which is much cheaper than an exact order of all keys, and nearly as good.
//!
//! **Invariant:** no [service key](is_service_key) is evicted.

use crate::databases::entry::Entry;
use crate::databases::keys::is_service_key;
use crate::databases::state::ReplicatedState;
use crate::limits::eviction_policy::Eviction;
use crate::limits::eviction_policy::EvictionPolicy::{
    AllkeysLfu, AllkeysLru, NoEviction, VolatileLfu, VolatileLru, VolatileTtl,
};
use bytes::Bytes;
use quorate_types::Rng;

/// How many keys are compared for each eviction.
const SAMPLES: usize = 10;
/// How many random keys are tried to find them, if only keys with an expiry count.
const TRIES: usize = 4 * SAMPLES;
/// How many of the keys that expire next are tried. The counters of rate limits can be millions of
/// them.
const EXPIRING_TRIES: usize = 64;

impl Eviction {
    /// Scripts, functions and open transactions do not count. They cannot be evicted, so they could
    /// block a small cache.
    pub(crate) fn is_exceeded(self, state: &ReplicatedState) -> bool {
        let sizes = state.selectable().iter().map(|database| database.keys().memory_bytes() as u64);
        sizes.sum::<u64>() > self.max_memory_bytes
    }

    /// Whether the policy allows evicting any of the current keys.
    pub(crate) fn can_evict(self, state: &ReplicatedState) -> bool {
        state.selectable().iter().any(|database| match self.policy {
            NoEviction => false,
            policy if policy.takes_any() => database.len() > database.keys().service().len,
            _ => database.keys().deadlines().len() > database.keys().service().expiring,
        })
    }

    /// Whether the service keys leave half of a cache to its data. Anybody who chooses the names of
    /// counters could otherwise fill it with keys that neither an eviction nor a flush removes.
    pub(crate) fn has_room_for_service_key(self, state: &ReplicatedState) -> bool {
        let sizes =
            state.selectable().iter().map(|database| database.keys().service().memory_bytes as u64);
        self.policy == NoEviction || sizes.sum::<u64>() < self.max_memory_bytes / 2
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
            let all = (0..tries).filter_map(|_| random_key(state, rng));
            all.filter(|(_, entry)| self.may_evict(state, entry)).take(SAMPLES).collect()
        };
        let worth = |(.., entry): &(u16, Entry<'_>)| match policy {
            AllkeysLfu | VolatileLfu => u64::from(state.uses().frequency(&entry.record.usage)),
            AllkeysLru | VolatileLru => u64::MAX - state.uses().idle_ms(&entry.record.usage),
            _ => 0,
        };
        let best = candidates.into_iter().min_by_key(worth);
        // There may be few keys with an expiry among many others. Then the one that expires next is
        // evicted.
        let best = best.or_else(|| self.next_to_expire(state));
        let best = best.or_else(|| self.among_service_keys(state, rng));
        best.map(|(number, entry)| (number, Bytes::copy_from_slice(entry.name)))
    }

    fn may_evict(self, state: &ReplicatedState, entry: &Entry<'_>) -> bool {
        let is_covered = self.policy.takes_any() || entry.expires_at_ms.is_some();
        is_covered && state.is_free(entry.name) && !is_service_key(entry.name)
    }

    fn next_to_expire(self, state: &ReplicatedState) -> Option<(u16, Entry<'_>)> {
        if state.prepared_transactions().lock_all() {
            return None;
        }
        let first_keys = state.with_expiries().filter_map(|(number, database)| {
            let mut expiring = database.by_expiry().take(EXPIRING_TRIES);
            let (at_ms, entry) = expiring.find(|(_, entry)| self.may_evict(state, entry))?;
            Some((at_ms, number, entry))
        });
        first_keys.min_by_key(|(at_ms, ..)| *at_ms).map(|(_, number, entry)| (number, entry))
    }

    /// Any key, if service keys hide it from the samples. The search begins at a random key, so
    /// that successive ones do not pass the same service keys.
    fn among_service_keys<'a>(
        self,
        state: &'a ReplicatedState,
        rng: &mut Rng,
    ) -> Option<(u16, Entry<'a>)> {
        let has_service_keys =
            state.selectable().iter().any(|database| database.keys().service().len > 0);
        if !has_service_keys || state.prepared_transactions().lock_all() {
            return None;
        }
        (0..).zip(state.selectable()).find_map(|(number, database)| {
            let start = rng.below(database.len().max(1) as u64) as usize;
            let mut entries =
                (start..database.len()).chain(0..start).filter_map(|index| database.at(index));
            Some((number, entries.find(|entry| self.may_evict(state, entry))?))
        })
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
