//! Which keys a cache evicts, and when. The policies are those of Redis (`maxmemory-policy`).

use EvictionPolicy::{AllkeysLfu, AllkeysLru, AllkeysRandom, VolatileLfu, VolatileLru};

quorate_types::named! {
    /// Which keys are evicted first.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum EvictionPolicy (name, named) {
        /// No key is evicted. At the limit, commands that may add data are refused.
        NoEviction = "noeviction",
        /// The least recently used key.
        AllkeysLru = "allkeys-lru",
        /// The least frequently used key.
        AllkeysLfu = "allkeys-lfu",
        /// Any key.
        AllkeysRandom = "allkeys-random",
        /// The least recently used key with an expiry.
        VolatileLru = "volatile-lru",
        /// The least frequently used key with an expiry.
        VolatileLfu = "volatile-lfu",
        /// Any key with an expiry.
        VolatileRandom = "volatile-random",
        /// The key that expires next.
        VolatileTtl = "volatile-ttl",
    }
}

impl EvictionPolicy {
    /// Whether it ever evicts a key.
    #[must_use]
    pub fn evicts(self) -> bool {
        self != EvictionPolicy::NoEviction
    }

    /// Whether it depends on how keys are used, so that reads count.
    #[must_use]
    pub fn depends_on_use(self) -> bool {
        matches!(self, AllkeysLru | AllkeysLfu | VolatileLru | VolatileLfu)
    }

    pub(crate) fn counts_uses(self) -> bool {
        matches!(self, AllkeysLfu | VolatileLfu)
    }

    /// Whether it also evicts keys without a time to live.
    #[must_use]
    pub fn takes_any(self) -> bool {
        matches!(self, AllkeysLru | AllkeysLfu | AllkeysRandom)
    }
}

/// The limit for the data of a keyspace, and what happens there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Eviction {
    pub policy: EvictionPolicy,
    /// As [`crate::Dataset::memory_bytes`] counts.
    pub max_memory_bytes: u64,
}
