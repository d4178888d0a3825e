//! The settings of a Redis keyspace.

use super::check::{Flaw, MAX_NODES, MAX_RUN_MS, Mistake, field, within};
use super::cluster::one_for_each;
use quorate_node::declaration::{Durability, Level, MAX_RAFT_SHARDS};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisSettings {
    /// Linearizable or sequential.
    pub level: Level,
    /// When a write is acknowledged. If absent, when it is on the disks of a quorum.
    #[serde(default, skip_serializing_if = "is_default")]
    pub durability: Durability,
    /// The maximum staleness of reads in a sequential keyspace. If absent, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_staleness_ms: Option<u32>,
    /// The preferred region of the leader. If absent, any region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_region: Option<u64>,
    /// The number of bytes beyond which the least recently used keys are evicted. If absent, no key
    /// is evicted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maxmemory: Option<u32>,
    /// The number of shards (Raft groups) of a linearizable keyspace. If absent, the keyspace is
    /// not sharded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
    /// The number of nodes that keep each shard. If absent, all do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// Whether each node has clients that cache values (`CLIENT TRACKING`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tracking: bool,
    /// How far the wall clock of each node is ahead, in order of node ids. If absent, all are
    /// correct.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skews_ms: Vec<i64>,
}

fn is_default(durability: &Durability) -> bool {
    *durability == Durability::default()
}

impl RedisSettings {
    /// A clock that differs by this much is wrong, and the members correct it. Others are inexact.
    pub const WRONG_CLOCK_MS: i64 = 120_000;

    /// How far a node's wall clock is ahead at the start.
    #[must_use]
    pub fn skew_ms(&self, node: u64) -> i64 {
        let position = node.checked_sub(1).and_then(|position| usize::try_from(position).ok());
        position.and_then(|position| self.skews_ms.get(position)).copied().unwrap_or_default()
    }

    #[must_use]
    pub fn has_wrong_clock(&self) -> bool {
        self.skews_ms.iter().any(|skew_ms| skew_ms.abs() >= Self::WRONG_CLOCK_MS)
    }

    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        self.max_staleness_ms.map(|ms| Duration::from_millis(ms.into()))
    }

    /// Validates the settings for a cluster of `nodes` nodes.
    pub(super) fn validate(&self, nodes: u64) -> Result<(), Flaw> {
        if !self.level.has_leader() {
            return Err(field("redis", Mistake::NoSuchRedisData(self.level)));
        }
        if let Some(ms) = self.max_staleness_ms {
            let most = if self.level == Level::Sequential { MAX_RUN_MS } else { 0 };
            within("max_staleness_ms", ms.into(), 1, most)?;
        }
        let most = if self.level == Level::Linearizable { MAX_RAFT_SHARDS } else { 0 };
        within(
            "shards",
            self.shards.unwrap_or(most.min(1)).into(),
            most.min(1).into(),
            most.into(),
        )?;
        let (fewest, most) = if self.shards.is_some() { (3, MAX_NODES) } else { (0, 0) };
        within("replicas", self.replicas.map_or(fewest, u64::from), fewest, most)?;
        within("maxmemory", self.maxmemory.unwrap_or(1).into(), 1, u32::MAX.into())?;
        if !self.skews_ms.is_empty() {
            one_for_each("skews_ms", self.skews_ms.len(), nodes)?;
        }
        let most =
            self.skews_ms.iter().map(|skew_ms| skew_ms.unsigned_abs()).max().unwrap_or_default();
        within("skews_ms", most, 0, MAX_RUN_MS)
    }
}
