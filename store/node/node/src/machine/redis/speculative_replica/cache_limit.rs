//! Keeps a cache within its limit, which is lower than the declared one while a replica is short of
//! memory.
//!
//! Only the leader evicts keys, but each replica must have memory for them. So a replica that is
//! short of memory reports its share (see [`quorate_redis_data::CacheBudget`]), and the leader uses
//! the lowest recent one.
//!
//! **Invariant:** the limit of the data is never above the declared one.

use super::execution::Batch;
use crate::coverage_points;
use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{CacheShare, CacheUsage, Dataset, Eviction, ShardRequest};
use quorate_types::{NO_WAITER, Rng, Time};
use std::time::Duration;

/// How many keys one entry evicts.
const EVICTED_PER_ENTRY_MAX: usize = 1_000;
/// A busy replica reports its share at most this often.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// An idle one checks it this often, because other keyspaces may need the memory.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// A report counts for this long.
const REPORT_LIFETIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct CacheLimit {
    /// `None` if the keyspace never evicts.
    cache: Option<Cache>,
    /// How many keys this node has evicted.
    evicted: u64,
}

struct Cache {
    declared: Eviction,
    /// The lowest recent report, and when it arrived.
    reported: (CacheShare, Time),
    checked_at: Time,
    /// The size of the data when requests were last executed.
    admitted_at_bytes: u64,
}

impl Cache {
    fn reported(&self, now: Time) -> CacheShare {
        let (share, at) = self.reported;
        if now.since(at) < REPORT_LIFETIME { share } else { CacheShare::FULL }
    }
}

impl CacheLimit {
    /// Sets the share of this shard in the declared limit. All reports are forgotten.
    pub fn declare(&mut self, declared: Option<Eviction>) {
        self.cache = declared.filter(|declared| declared.policy.evicts()).map(|declared| Cache {
            declared,
            reported: (CacheShare::FULL, Time(0)),
            checked_at: Time(0),
            admitted_at_bytes: u64::MAX,
        });
    }

    pub fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Another replica is short of memory.
    pub fn on_shrink(&mut self, now: Time, share: CacheShare) {
        if let Some(cache) = self.cache.as_mut().filter(|cache| share <= cache.reported(now)) {
            cache.reported = (share, now);
        }
    }

    /// Sets the current limit. Returns the report of this node's share, if that is due.
    pub fn update(&mut self, now: Time, dataset: &mut Dataset) -> Option<RedisRequest> {
        let cache = self.cache.as_mut()?;
        let own = dataset.memory_meter().map_or(CacheShare::FULL, |meter| meter.cache_share());
        let max_memory_bytes = own.min(cache.reported(now)).of(cache.declared.max_memory_bytes);
        dataset.set_eviction(Some(Eviction { max_memory_bytes, ..cache.declared }));

        if now.since(cache.checked_at) < REPORT_INTERVAL {
            return None;
        }
        cache.checked_at = now;
        let body = ShardRequest::Shrink(own);
        (own < CacheShare::FULL)
            .then(|| RedisRequest::new(Origin::Here(NO_WAITER), body, now + IDLE_INTERVAL))
    }

    /// When [`CacheLimit::update`] is due without an input.
    pub fn next_deadline(&self, dataset: &Dataset) -> Option<Time> {
        let may_shrink = dataset.memory_meter().is_some() && dataset.can_evict();
        self.cache.as_ref().filter(|_| may_shrink).map(|cache| cache.checked_at + IDLE_INTERVAL)
    }

    pub fn usage(&self, dataset: &Dataset) -> Option<CacheUsage> {
        let max_bytes = self.cache.as_ref()?.declared.max_memory_bytes;
        Some(CacheUsage { max_bytes, can_evict: dataset.can_evict() })
    }

    /// Evicts keys if the data is too large. The requests of one entry can exceed the limit.
    /// Returns whether this entry may execute requests: they wait until what earlier ones added is
    /// evicted.
    pub fn evict(&mut self, dataset: &mut Dataset, rng: &mut Rng, batch: &mut Batch) -> bool {
        let Some(cache) = &mut self.cache else { return true };
        if dataset.must_evict() {
            let evicted = dataset.evict(batch.at, rng.next_u64(), EVICTED_PER_ENTRY_MAX);
            coverage_points::KEYS_EVICTED.reach();
            self.evicted += evicted.len() as u64;
            let has_more = evicted.len() >= EVICTED_PER_ENTRY_MAX && dataset.must_evict();
            batch.effects.extend(evicted);
            if has_more && dataset.memory_bytes() >= cache.admitted_at_bytes {
                return false;
            }
        }
        cache.admitted_at_bytes = dataset.memory_bytes();
        true
    }
}
