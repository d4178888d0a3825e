//! Why a declaration is refused, and what to write instead.

use super::shards::VOTERS;
use super::{
    DATABASES_MAX, DEFAULT_KEYSPACE, Level, MAX_KEYSPACES, MAX_LEADERLESS_SHARDS,
    MAX_NAME_LEN_BYTES, MAX_RAFT_SHARDS, MAX_SHARDS,
};

/// Why a declaration was refused. In a file, none of the declarations takes effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DeclarationError {
    /// The source names line and field.
    #[error("this is not a valid declaration file: {0}")]
    NotADeclaration(#[source] toml::de::Error),
    #[error(
        "keyspace name {name:?} is invalid: use 1 to {MAX_NAME_LEN_BYTES} lowercase letters, digits and '-', and start with a letter"
    )]
    BadName { name: String },
    #[error("keyspace {name:?} is declared twice")]
    DeclaredTwice { name: String },
    #[error("keyspace {name:?}: `{setting}` cannot be changed: create another keyspace")]
    Fixed { name: String, setting: &'static str },
    #[error(
        "keyspace {name:?}: this change of `{setting}` moves all keys to new shards: make it with `quorate keyspace \
         alter`, or with POST /v1/keyspaces/{name}/convert"
    )]
    NeedsConversion { name: String, setting: &'static str },
    #[error(
        "keyspace {name:?}: level {level} needs `data = \"redis\"`, because revisions, leases and watches need one order of writes: add it, or declare the keyspace sequential"
    )]
    KeysNeedLeader { name: String, level: Level },
    #[error(
        "keyspace {name:?}: `writes` is only for causal and eventual keyspaces; a write to a {level} keyspace always has copies on a majority of nodes: remove it"
    )]
    AlwaysQuorum { name: String, level: Level },
    #[error(
        "keyspace {name:?}: `reads` is only for eventual keyspaces; {}: remove it",
        if level.has_leader() { "a leader knows every write" } else { "in a causal keyspace, the contacted node serves reads alone" }
    )]
    NoReadQuorum { name: String, level: Level },
    #[error(
        "keyspace {name:?}: `replicas` does not work with level {level}, because causal order needs all data on every node: remove it"
    )]
    NotSharded { name: String, level: Level },
    #[error(
        "keyspace {name:?}: with less than {VOTERS} replicas, a single lost node stops a part of the data: use {VOTERS} or more for `replicas`"
    )]
    TooFewVoters { name: String },
    #[error(
        "keyspace {name:?}: with one replica, a lost disk loses data: use 2 or more for `replicas`"
    )]
    OneReplica { name: String },
    #[error(
        "keyspace {name:?}: {quorum} nodes cannot have a copy, because there are {replicas} `replicas`: use lower numbers for `writes` and `reads`"
    )]
    TooFewReplicas { name: String, replicas: u8, quorum: u8 },
    #[error(
        "keyspace {name:?}: `shards` works only together with `replicas`, because otherwise all nodes have all \
         data: set `replicas`, or unset `shards`"
    )]
    ShardsWithoutReplicas { name: String },
    #[error("keyspace {name:?}: `shards` must be from 1 to {MAX_LEADERLESS_SHARDS}")]
    BadShards { name: String },
    #[error(
        "keyspace {name:?}: `shards` and `replicas` need `data = \"redis\"` and the level linearizable or eventual: remove them, or change these"
    )]
    NotIntoGroups { name: String },
    #[error("keyspace {name:?}: `shards` must be from 1 to {MAX_RAFT_SHARDS}")]
    BadGroups { name: String },
    #[error(
        "keyspace {name:?}: `split_bytes` must be at least \"1mb\", and needs a linearizable keyspace with `replicas`"
    )]
    BadSplitSize { name: String },
    #[error(
        "keyspace {name:?}: a keyspace with level {level} has no leader: remove `leader_region`"
    )]
    NoLeader { name: String, level: Level },
    #[error(
        "keyspace {name:?}: {region:?} is not a region: use lowercase letters, digits and '-', as for `quorate serve --region`"
    )]
    BadRegion { name: String, region: String },
    #[error(
        "keyspace {name:?}: `eviction` is only for keyspaces with `data = \"redis\"`: remove it"
    )]
    CacheWithoutRedis { name: String },
    #[error(
        "keyspace {name:?}: `eviction` needs a limit for the size of the data: declare `quota_bytes` too, such as \"500mb\""
    )]
    CacheWithoutLimit { name: String },
    #[error("keyspace {name:?}: `writes` and `reads` are numbers of nodes: use 1 or more")]
    ZeroQuorum { name: String },
    #[error(
        "keyspace {name:?}: `durability = \"memory\"` needs `data = \"redis\"`, because locks and leases must survive any crash: remove it here"
    )]
    KeysInMemory { name: String },
    #[error(
        "keyspace {DEFAULT_KEYSPACE:?} is always linearizable, not {level}: declare another keyspace with that level"
    )]
    DefaultIsLinearizable { level: Level },
    #[error(
        "keyspace {name:?}: `max_staleness` is only for sequential keyspaces; {}",
        match level {
            Level::Causal => "a causal keyspace serves reads on every node, even while it is cut off: remove it, or declare the keyspace sequential",
            Level::Eventual => "for fresh reads in an eventual keyspace, `reads` and `writes` together must be more than the number of nodes with the data: remove it, or declare the keyspace sequential",
            Level::Linearizable | Level::Sequential => "reads of a linearizable keyspace are never stale: remove it",
        }
    )]
    NoBoundedStaleness { name: String, level: Level },
    #[error(
        "keyspace {name:?}: `max_staleness` must be at least 1ms; if reads must never be stale, declare the keyspace linearizable"
    )]
    NoStaleness { name: String },
    #[error("keyspace {name:?}: `select` is only for keyspaces with `data = \"redis\"`")]
    SelectWithoutRedis { name: String },
    #[error(
        "keyspace {name:?}: `notify_keyspace_events` needs `data = \"redis\"`: clients of etcd use watches"
    )]
    EventsWithoutRedis { name: String },
    #[error(
        "keyspace {DEFAULT_KEYSPACE:?} contains the keys of etcd clients: declare another keyspace for Redis data"
    )]
    DefaultHoldsKeys,
    #[error("keyspace {name:?}: `select` must be from 0 to {}", DATABASES_MAX - 1)]
    SelectTooHigh { name: String },
    /// Two keyspaces have the same number, or both have all that are left.
    #[error(
        "keyspaces {name:?} and {other:?} have the same `select` number: give each keyspace its own"
    )]
    SelectedTwice { name: String, other: String },
    #[error(
        "keyspace {name:?}: `other_databases` is only for a keyspace with `data = \"redis\"` and without `select`"
    )]
    OtherDatabases { name: String },
    #[error(
        "a cluster has at most {MAX_KEYSPACES} keyspaces, including deleted ones that still have their data"
    )]
    TooMany,
    #[error(
        "the keyspaces would have more than {MAX_SHARDS} shards together: declare fewer `shards`"
    )]
    TooManyShards,
}
