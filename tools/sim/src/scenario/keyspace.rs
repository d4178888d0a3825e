//! The keyspaces of a simulated cluster.

use super::check::{Flaw, Mistake, field, within};
use quorate_node::declaration::{
    DEFAULT_KEYSPACE, DEFAULT_WRITE_QUORUM, Durability, Level, MAX_LEADERLESS_SHARDS,
    REDIS_KEYSPACE,
};
use serde::{Deserialize, Serialize};

/// More copies than any cluster has nodes.
const MAX_REPLICAS: u64 = 16;

quorate_types::named! {
    /// The keyspaces are independent: clients of one see no data of another.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Keyspace (name) {
        /// Keys for etcd clients. Every cluster has this keyspace. Its log contains the list of
        /// members.
        #[default]
        Default = DEFAULT_KEYSPACE,
        /// Redis data with a leader.
        Redis = REDIS_KEYSPACE,
        /// Redis data without a leader, named after its first level. See [`LeaderlessSettings`].
        Causal = Level::Causal.name(),
        /// Like `Causal`, with the level eventual.
        Eventual = Level::Eventual.name(),
    }
}

impl Keyspace {
    #[must_use]
    pub fn has_leader(self) -> bool {
        matches!(self, Keyspace::Default | Keyspace::Redis)
    }
}

/// A leaderless keyspace. A cluster has at most one for each level.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaderlessSettings {
    /// Causal or eventual.
    pub level: Level,
    #[serde(default, skip_serializing_if = "is_default")]
    pub durability: Durability,
    /// How many nodes must have a write before it is acknowledged.
    pub writes: u8,
    /// How many nodes a read contacts. Only eventual keyspaces allow more than 1.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub reads: u8,
    /// How many nodes store each shard. If absent, all nodes store everything. Eventual keyspaces
    /// only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// Number of shards, if `replicas` is set.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub shards: u8,
    /// Whether clients use session tokens: what they saw on one node, they also see on every other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub session_tokens: bool,
    pub clients: Vec<u64>,
}

fn is_default(durability: &Durability) -> bool {
    *durability == Durability::default()
}

fn one() -> u8 {
    1
}

fn is_one(number: &u8) -> bool {
    *number == one()
}

impl LeaderlessSettings {
    #[must_use]
    pub fn keyspace(&self) -> Keyspace {
        if self.level == Level::Causal { Keyspace::Causal } else { Keyspace::Eventual }
    }

    pub(super) fn validate(&self) -> Result<(), Flaw> {
        if self.level.has_leader() {
            return Err(field("leaderless", Mistake::HasLeader(self.level)));
        }
        within("writes", self.writes.into(), 1, MAX_REPLICAS)?;
        let is_eventual = self.level == Level::Eventual;
        within("reads", self.reads.into(), 1, if is_eventual { MAX_REPLICAS } else { 1 })?;
        let quorum = self.writes.max(self.reads).max(DEFAULT_WRITE_QUORUM);
        match self.replicas {
            Some(replicas) => {
                let most = if is_eventual { MAX_REPLICAS } else { 0 };
                within("replicas", replicas.into(), quorum.into(), most)?;
                within("shards", self.shards.into(), 1, MAX_LEADERLESS_SHARDS.into())
            }
            None => within("shards", self.shards.into(), 1, 1),
        }
    }
}
