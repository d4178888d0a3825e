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
}

impl Usage {
    /// A smaller shard counts as this large.
    pub const LEN_MIN_BYTES: u64 = 1 << 20;
}
