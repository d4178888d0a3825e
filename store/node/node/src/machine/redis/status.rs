//! Redis data on one node, for operators.

use quorate_redis_data::{CacheUsage, Lookups, SpanningScript, Unshardable};
use quorate_types::Time;
use std::ops::Add;

/// Counters start at 0 with the node.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct RedisStatus {
    /// Requests that wait for their execution.
    pub queued: usize,
    /// Responses that wait until the data in them is committed, and reads that wait until this node
    /// has caught up.
    pub held: usize,
    /// Clients of blocking commands that wait for elements.
    pub waiting: usize,
    /// Requests that wait until a cross-shard transaction unlocks their keys. They count as
    /// `queued`, too.
    pub locked_out: usize,
    /// Cross-shard transactions that this node has committed as their coordinator.
    pub transactions: u64,
    /// How often one of them had to begin again, because a key was locked.
    pub conflicts: u64,
    /// Applied effects, including uncommitted ones.
    pub effects: u64,
    /// Reads that this node served while another one led.
    pub local_reads: u64,
    /// Requests that were forwarded because another node leads.
    pub passed_on: u64,
    /// How many keys this node found for reads.
    pub lookups: Lookups,
    /// Keys that this node evicted as the leader.
    pub evicted: u64,
    /// About how much memory the data needs.
    pub memory_bytes: u64,
    /// Whether its tables still have rows from before a split.
    pub shares_pages: bool,
    /// The memory limit that the keyspace needs if this shard splits. 0 without a limit, or if the
    /// halves are even. Up to a second old.
    pub split_needs_bytes: u64,
    /// The last command on this node that a keyspace with shards would have refused.
    pub unshardable: Option<Unshardable>,
    /// The last script on this node whose keys a split would separate, or has separated.
    pub spanning_script: Option<SpanningScript>,
    /// Only for a single shard of a keyspace that evicts keys.
    pub cache: Option<CacheUsage>,
    /// This node has everything that was acknowledged before this time of its own clock. Only for a
    /// replica that serves reads itself. Updated while there are reads.
    pub up_to_date_at: Option<Time>,
}

/// The state of two shards of a keyspace.
impl Add for RedisStatus {
    type Output = RedisStatus;

    fn add(self, other: RedisStatus) -> RedisStatus {
        RedisStatus {
            queued: self.queued + other.queued,
            held: self.held + other.held,
            waiting: self.waiting + other.waiting,
            locked_out: self.locked_out + other.locked_out,
            transactions: self.transactions + other.transactions,
            conflicts: self.conflicts + other.conflicts,
            effects: self.effects + other.effects,
            local_reads: self.local_reads + other.local_reads,
            passed_on: self.passed_on + other.passed_on,
            lookups: Lookups {
                hits: self.lookups.hits + other.lookups.hits,
                misses: self.lookups.misses + other.lookups.misses,
                expired: self.lookups.expired + other.lookups.expired,
            },
            evicted: self.evicted + other.evicted,
            memory_bytes: self.memory_bytes + other.memory_bytes,
            shares_pages: self.shares_pages || other.shares_pages,
            split_needs_bytes: self.split_needs_bytes.max(other.split_needs_bytes),
            cache: None,
            unshardable: self.unshardable.max(other.unshardable),
            spanning_script: self.spanning_script.max(other.spanning_script),
            up_to_date_at: self.up_to_date_at.min(other.up_to_date_at),
        }
    }
}
