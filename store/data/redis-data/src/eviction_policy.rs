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

    pub(crate) fn takes_any(self) -> bool {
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

/// A size in bytes, or with a unit: `k`, `m` and `g` are powers of 1000; `kb`, `mb` and `gb` are powers of 1024.
#[must_use]
pub fn parse_memory_size(text: &[u8]) -> Option<u64> {
    let text = str::from_utf8(text).ok()?.to_ascii_lowercase();
    let digits = text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit = match unit {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(unit)
}
