//! The invariants, and how a violation is reported.

use crate::protocols::{Protocol, Words};
use quorate_types::Time;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    /// What was observed, with the log indexes, terms, keys and values involved.
    pub description: String,
    /// When the violation was detected, in simulated time.
    pub at: Time,
}

quorate_types::named! {
    /// The invariants. Minimizing a scenario preserves the violated invariant.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Invariant (guarantee) {
        /// At most one leader in a term (Raft §5.2).
        ElectionSafety = "a term has at most one leader",
        /// If two logs have an entry with the same index and term, all earlier entries are equal
        /// (Raft §5.3).
        LogMatching = "if two logs have the same entry at an index, all earlier entries are the same",
        /// A leader's log contains every committed entry (Raft §5.4).
        LeaderCompleteness = "a leader's log contains every committed entry",
        /// All nodes apply the same entry at the same index (Raft §5.4.3).
        StateMachineSafety = "all nodes apply the same entry at the same index",
        /// All replicas have the same state after the same entry.
        ReplicaEquality = "all replicas have the same state after the same entry",
        /// Data that a node reported as durable is there after a restart.
        DiskDurability = "what a node has synced survives a restart",
        /// A node syncs votes and entries before it acknowledges them (Raft figure 2).
        SyncBeforeSend = "a node syncs its votes and entries before it acknowledges them",
        /// Acknowledged writes are never lost.
        Durability = "acknowledged writes are never lost",
        /// Each listed moment can be restored, with the writes before it, and without half a
        /// transaction.
        Backup = "a continuous backup restores each moment that it lists",
        /// A job ends as done or undone. Its copy has the data that the source had at its fence.
        Jobs = "a job ends as done or undone, and its copy has the data of the source",
        /// A request is applied at most once, and never if the response said that it failed.
        ExactlyOnce = "a request is applied at most once, and not at all if it was rejected",
        /// A response contains the log index, revision and result of its request.
        TrueResponses = "a response matches what happened",
        /// A linearizable read returns everything that was acknowledged before the read started.
        FreshReads = "a linearizable read returns everything that was acknowledged before it started",
        /// Leaderless replicas with the same updates show the same data. In the end all replicas
        /// have all updates.
        Convergence = "replicas with the same updates show the same data, and all get all updates",
        /// A leaderless replica has an update only together with its causes.
        Causality = "a replica has an update only together with its causes",
        /// Leaderless replicas use the time that most wall clocks show.
        CommonTime = "a wrong wall clock does not change when keys expire without a leader",
        /// A client that stays on one node never sees older data than before.
        Sessions = "a client is never shown what a crash of its node can take back",
        /// A causal keyspace serves requests on every side of a partition.
        Availability = "a causal keyspace serves requests on every side of a partition",
        /// After its last renewal, a lease lasts at least its time to live, and then expires.
        Leases = "a lease lasts for its time to live, and then expires",
        /// A watcher receives every change of its range once and in order, or learns where the gap
        /// starts.
        Watches = "a watcher gets every change once and in order",
        /// A client that caches a value is informed of its change within a few seconds.
        Caches = "a cached value is invalidated when it changes",
        /// The histories of the clients satisfy the declared consistency level.
        History = "the results of all clients satisfy the declared consistency level",
        /// No member serves a keyspace whose deletion is complete, or returns to a catalog before
        /// the one that it has confirmed. A purged keyspace leaves no tables, and its id is never
        /// used again.
        Catalog = "a deleted keyspace serves nobody, and a purged one is gone for good",
        /// Every request ends by its deadline, and a healed cluster serves requests.
        Liveness = "requests end by their deadline, and a healed cluster serves requests",
        /// If the only fault is a broken link between two nodes, no request waits or fails 3 s
        /// later.
        BrokenLink = "all clients are served again within 3 s after one link breaks",
        /// If the only fault is that a leader cannot send large messages, other nodes serve clients
        /// again. A node whose links drop large packets leads nothing after 2 s, and deposes no
        /// other. If the only faults are slow disks, each shard gets at most two new leaders.
        Leaders = "a leader whose entries are lost goes, and slow disks cause no series of elections",
        /// If nodes only run out of room or are down, each shard decides by the room of its own
        /// replicas. While a majority of them is healthy, requests through healthy nodes succeed.
        Room = "a full node stops only the growth of shards that need it, and pauses in the others",
        /// A leader keeps the entries after a snapshot that it sends, unless its log has reached
        /// its limit.
        CatchUp = "one snapshot is enough for a member to catch up",
        /// Merges shrink the table files to twice the size of their rows, and they finish on a full
        /// disk.
        DiskSpace = "the disk follows the data, also when it is full",
        /// Tombstones and expired values wait in the tables while a leaderless replica is away.
        Memory = "what is kept for an absent replica is bounded in memory",
        /// An assertion in a core.
        Assertion = "no assertion of a core fails",
        /// A node with an undamaged disk starts.
        Restart = "a node with an undamaged disk starts again",
    }
}

impl Invariant {
    /// The guarantee in the words of a protocol, or of the product for `None`.
    #[must_use]
    pub fn guarantee_in(self, protocol: Option<Protocol>) -> String {
        let Some(words) = protocol.map(Protocol::words) else { return self.guarantee().to_owned() };
        let Words { leadership, position, committed, applies, .. } = words;
        let leader = words.leader();
        let node = if protocol == Some(Protocol::Pbft) { "honest node" } else { "node" };
        match self {
            Invariant::ElectionSafety => format!("each {leadership} has at most one {leader}"),
            Invariant::LeaderCompleteness => {
                format!("a new {leader} has every {committed} command")
            }
            Invariant::StateMachineSafety => {
                format!("every {node} {applies} the same command at the same {position}")
            }
            Invariant::Liveness => "a healed cluster serves requests".to_owned(),
            _ => self.guarantee().to_owned(),
        }
    }
}

impl Violation {
    /// One line in the words of a protocol, or of the product for `None`.
    #[must_use]
    pub fn text_in(&self, protocol: Option<Protocol>) -> String {
        format!(
            "violated at {}: {}. {}",
            self.at,
            self.invariant.guarantee_in(protocol),
            self.description
        )
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text_in(None))
    }
}
