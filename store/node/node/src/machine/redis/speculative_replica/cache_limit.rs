//! Keeps a cache within its limit, which is lower than the declared one while a replica is short of
//! memory.
//!
//! Only the leader evicts keys, but each replica must have memory for them. So a replica that is
//! short of memory reports its share (see [`quorate_redis_data::CacheBudget`]), and the leader uses
//! the lowest recent one.

use super::SpeculativeReplica;
use super::execution::Batch;
use crate::coverage_points;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::messages::redis_messages::{Origin, Quorum, RedisRequest};
use quorate_redis_data::{CacheShare, CacheUsage, Eviction, ShardRequest};
use quorate_types::{NO_WAITER, Time};
use std::time::Duration;

/// How many keys one entry evicts.
const EVICTED_PER_ENTRY_MAX: usize = 1_000;
/// A busy replica reports its share at most this often.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// An idle one checks it this often, because other keyspaces may need the memory.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// A report counts for this long.
const REPORT_LIFETIME: Duration = Duration::from_secs(2);

pub(super) struct CacheLimit {
    declared: Eviction,
    /// The lowest recent report, and when it arrived.
    reported: (CacheShare, Time),
    checked_at: Time,
    /// The size of the data when requests were last executed.
    admitted_at_bytes: u64,
}

impl CacheLimit {
    /// `None` if the keyspace never evicts.
    pub(super) fn new(declared: Option<Eviction>) -> Option<CacheLimit> {
        let declared = declared.filter(|declared| declared.policy.evicts())?;
        let reported = (CacheShare::FULL, Time(0));
        Some(CacheLimit { declared, reported, checked_at: Time(0), admitted_at_bytes: u64::MAX })
    }

    fn reported(&self, now: Time) -> CacheShare {
        let (share, at) = self.reported;
        if now.since(at) < REPORT_LIFETIME { share } else { CacheShare::FULL }
    }
}

impl SpeculativeReplica {
    /// Another replica is short of memory.
    pub(super) fn on_shrink(&mut self, now: Time, share: CacheShare) {
        if let Some(cache) = self.cache.as_mut().filter(|cache| share <= cache.reported(now)) {
            cache.reported = (share, now);
        }
    }

    /// Sets the current limit. A follower reports its share if that is due.
    pub(super) fn limit_cache(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let may_report = !self.leads() && self.has_copy();
        let Some(cache) = &mut self.cache else { return };
        let own = self.dataset.memory_meter().map_or(CacheShare::FULL, |meter| meter.cache_share());
        let max_memory_bytes = own.min(cache.reported(now)).of(cache.declared.max_memory_bytes);
        self.dataset.set_eviction(Some(Eviction { max_memory_bytes, ..cache.declared }));
        if now.since(cache.checked_at) < REPORT_INTERVAL {
            return;
        }
        cache.checked_at = now;
        if may_report && own < CacheShare::FULL {
            let report = RedisRequest::new(
                Origin::Here(NO_WAITER),
                ShardRequest::Shrink(own),
                now + IDLE_INTERVAL,
            );
            let group = self.group;
            let quorum = Quorum::default();
            out.push(MachineEffect::ToNode(Input::Redis { group, requests: vec![report], quorum }));
        }
    }

    /// When [`SpeculativeReplica::limit_cache`] is due without an input.
    pub(super) fn cache_deadline(&self) -> Option<Time> {
        let may_shrink = self.dataset.memory_meter().is_some() && self.dataset.can_evict();
        self.cache.as_ref().filter(|_| may_shrink).map(|cache| cache.checked_at + IDLE_INTERVAL)
    }

    pub(super) fn cache_usage(&self) -> Option<CacheUsage> {
        let max_bytes = self.cache.as_ref().filter(|_| self.has_copy())?.declared.max_memory_bytes;
        Some(CacheUsage { max_bytes, can_evict: self.dataset.can_evict() })
    }

    /// Evicts keys if the data is too large. The requests of one entry can exceed the limit.
    /// Returns whether this entry may execute requests: they wait until what earlier ones added is
    /// evicted.
    pub(super) fn evict(&mut self, batch: &mut Batch) -> bool {
        let Some(cache) = &mut self.cache else { return true };
        if self.dataset.must_evict() {
            let evicted = self.dataset.evict(batch.at, self.rng.next_u64(), EVICTED_PER_ENTRY_MAX);
            coverage_points::KEYS_EVICTED.reach();
            self.counted.evicted += evicted.len() as u64;
            let has_more = evicted.len() >= EVICTED_PER_ENTRY_MAX && self.dataset.must_evict();
            batch.effects.extend(evicted);
            if has_more && self.dataset.memory_bytes() >= cache.admitted_at_bytes {
                return false;
            }
        }
        cache.admitted_at_bytes = self.dataset.memory_bytes();
        true
    }
}
