//! The state of a node that clients and tools can query.

use quorate_redis_data::pubsub::Notifications;
use quorate_redis_data::{Eviction, EvictionPolicy, Lookups};
use std::fmt;
use std::ops::RangeInclusive;

/// The state of a node at one moment. It does not include what this front end knows itself
/// (clients, time, memory).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Info {
    /// The node's name.
    pub node: String,
    /// Identifies the cluster, and says where this node serves HTTP. Imports start their jobs
    /// there.
    pub bootstrap_id: u64,
    pub client_urls: Vec<String>,
    /// When writes are on disk.
    pub synced: Synced,
    /// Whether this node is the leader, of at least one shard if the keyspace has several.
    pub is_leader: bool,
    /// Whether this node reaches neither a leader of the keyspace nor a majority of the members.
    pub is_in_minority: bool,
    /// The log index, which Redis calls the replication offset.
    pub position: u64,
    /// The Raft term, which Redis Cluster calls the epoch.
    pub term: u64,
    /// All known nodes that serve Redis clients, including this one.
    pub nodes: Vec<NodeInfo>,
    /// The shards of the keyspace, in order.
    pub shards: Vec<ShardInfo>,
    /// Databases with keys, by number.
    pub databases: Vec<DatabaseInfo>,
    /// How many keys reads have found on this node, and how many were missing.
    pub lookups: Lookups,
    /// How many keys this node has evicted.
    pub evicted: u64,
    /// About how much memory the data needs.
    pub data_memory_bytes: u64,
    /// The limits that keyspaces declare for their data, by the number of the database.
    pub evictions: Vec<Option<Eviction>>,
    /// The number of channels with subscribers.
    pub channels: usize,
    /// The number of patterns with subscribers.
    pub patterns: usize,
    /// Which changes of keys are published.
    pub notifications: Notifications,
}

/// A shard of a keyspace, as Redis Cluster clients see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardInfo {
    /// The hash slots of its keys.
    pub slots: RangeInclusive<u16>,
    /// The id of its leader, if one is known.
    pub leader: Option<u64>,
    /// The ids of the nodes with a copy. If this is empty, all nodes count as its replicas.
    pub replicas: Vec<u64>,
}

impl ShardInfo {
    /// Whether clients see the node as its primary, or as one of its replicas. A leader of other
    /// shards is neither.
    pub(crate) fn is_on(&self, node: &NodeInfo) -> bool {
        let has_replica = self.replicas.is_empty() || self.replicas.contains(&node.id);
        self.leader == Some(node.id) || (has_replica && !node.is_leader)
    }
}

impl Info {
    /// The limit for the data of a database.
    pub(crate) fn eviction(&self, database: u16) -> Option<Eviction> {
        self.evictions.get(usize::from(database)).copied().flatten()
    }

    /// The name of its policy.
    pub(crate) fn eviction_policy(&self, database: u16) -> &'static str {
        self.eviction(database)
            .map_or(EvictionPolicy::NoEviction, |eviction| eviction.policy)
            .name()
    }

    /// The other nodes that this node is connected to.
    pub(crate) fn others(&self) -> impl Iterator<Item = &NodeInfo> {
        self.nodes.iter().filter(|node| node.is_connected && !node.is_me)
    }

    /// The leader, if it is another node and connected.
    pub(crate) fn leader(&self) -> Option<&NodeInfo> {
        self.others().find(|node| node.is_leader)
    }
}

/// When a write is on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Synced {
    /// Before it is acknowledged.
    First,
    /// Soon after.
    Soon,
    /// Never.
    #[default]
    Never,
}

/// A node that serves Redis clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeInfo {
    /// Unique in the cluster.
    pub id: u64,
    /// Its address for clients.
    pub address: Address,
    /// Whether it is this node.
    pub is_me: bool,
    /// Whether it orders the writes, at least those of one shard.
    pub is_leader: bool,
    /// Whether this node is connected to it.
    pub is_connected: bool,
    /// The log index, if it is known.
    pub position: Option<u64>,
}

/// A node's address for Redis clients, as `host:port`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// A name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

impl Address {
    /// Parses `host:port`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Address> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Some(Address { host, port: port.parse().ok()? })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// A database's size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DatabaseInfo {
    pub number: u16,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys with an expiry.
    pub expiring: u64,
}
