//! The size and the load of a shard, as its leader has reported them.

/// What a shard needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The memory of one replica.
    pub len_bytes: u64,
    /// The share of the time in which its leader executes requests, in thousandths.
    pub busy_permille: u16,
    /// The bucket with most of the requests, if the leader is too busy. No split helps it.
    pub hot_bucket: Option<u8>,
    /// Until then, its keyspace does not split by itself, because scripts have used keys that a
    /// split would separate, or has separated. Seconds since 1970; 0 without such a script.
    pub whole_until_unix_s: u64,
}

impl Usage {
    /// A smaller shard counts as this large.
    pub const LEN_MIN_BYTES: u64 = 1 << 20;
    /// From this load on, a leader is at its limit. Its node needs the rest of the core to receive
    /// and replicate the requests.
    pub const OVERLOADED_PERCENT: u16 = 60;

    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.busy_permille >= 10 * Usage::OVERLOADED_PERCENT
    }
}
