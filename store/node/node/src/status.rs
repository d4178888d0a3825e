//! The status of a shard, for operators.

use crate::replica::Replica;
use quorate_consensus::raft::{CatchUp, Configuration, Role};
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, Term};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

quorate_types::named! {
    /// Why a request got an error. The text completes "because".
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "kebab-case")]
    pub enum RefusalCause (text) {
        NoLeader = "no leader was known",
        Timeout = "they timed out",
        TooFewReplicas = "too few replicas responded",
        Loading = "the node was still copying the data",
        Overloaded = "the node was overloaded",
        NodeFailed = "the node has failed",
        Disk = "a disk was full",
        Memory = "there was no memory for them",
        Quota = "they exceeded the quota",
        TrafficQuota = "they exceeded the quota of requests or connections",
        Connections = "too many connections were open",
        Unavailable = "the data was not available",
        Internal = "of an unexpected error",
        ReadOnly = "it is read-only",
        NoKeyspace = "their keyspace does not exist",
        Client = "they were invalid or not permitted",
        Login = "their login failed",
        Handshake = "their TLS handshake failed",
    }
}

impl RefusalCause {
    /// Whether only the client can avoid the error.
    #[must_use]
    pub fn is_of_client(self) -> bool {
        matches!(self, RefusalCause::NoKeyspace | RefusalCause::Client) || self.is_before_login()
    }

    /// Whether the client has not proven who it is. So any stranger can cause the error.
    #[must_use]
    pub fn is_before_login(self) -> bool {
        matches!(self, RefusalCause::Login | RefusalCause::Handshake)
    }
}

impl From<RequestFailure> for RefusalCause {
    fn from(failure: RequestFailure) -> RefusalCause {
        match failure {
            RequestFailure::NoLeader | RequestFailure::NoMajority => RefusalCause::NoLeader,
            RequestFailure::NotApplied | RequestFailure::TimedOut => RefusalCause::Timeout,
            RequestFailure::TooFewReplicas => RefusalCause::TooFewReplicas,
            RequestFailure::Loading => RefusalCause::Loading,
            RequestFailure::Overloaded => RefusalCause::Overloaded,
            RequestFailure::DiskFailed | RequestFailure::Corrupt => RefusalCause::NodeFailed,
            RequestFailure::Stopped | RequestFailure::Fenced => RefusalCause::Unavailable,
            RequestFailure::NoKeyspace => RefusalCause::NoKeyspace,
            RequestFailure::ReadOnly => RefusalCause::ReadOnly,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardStatus {
    pub group: GroupId,
    /// This node's role. `None` if the shard has no leader.
    pub role: Option<Role>,
    pub term: Term,
    pub leader: Option<NodeId>,
    pub last_index: LogIndex,
    /// The newest committed log index.
    pub commit: LogIndex,
    /// The newest applied log index.
    pub applied: LogIndex,
    /// Requests that wait for an outcome.
    pub pending_requests: usize,
    /// The newest log index at which this replica had the same data as the leader.
    pub agreed: LogIndex,
    /// The members in the newest configuration in the log.
    pub members: Configuration,
    /// Learners that have nearly all committed entries. Only known to the leader.
    pub caught_up: Vec<NodeId>,
    /// The other members, and the last log index that each of them has. Only known to the leader.
    pub followers: Vec<(NodeId, LogIndex)>,
    /// The voters that have resigned as leaders recently.
    pub resigned: Vec<NodeId>,
    /// What this replica still needs from others, because its disk was damaged.
    pub damage: Option<Damage>,
    /// Whether this replica ignores its leader, because its node is full.
    pub is_paused: bool,
    /// Whether the shard must not move to this node now, because it does not fit into the memory.
    pub refuses_copy: bool,
    /// Members that receive a snapshot, or entries from the disk. Only known to the leader.
    pub catching_up: Vec<CatchUp>,
    /// `None` if the shard has no leader.
    pub recovery: Option<crate::forced_recovery::GroupReport>,
}

impl ShardStatus {
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.role == Some(Role::Leader)
    }

    /// A leader that stops tries the nodes in the order of this key: voters first, and among them
    /// those that have not resigned.
    #[must_use]
    pub fn successor_rank(&self, id: NodeId) -> (bool, bool) {
        (!self.members.is_voter(id), self.resigned.contains(&id))
    }

    /// The status of a shard without a leader.
    #[must_use]
    pub fn of_replica(replica: &Replica) -> ShardStatus {
        let position = replica.core().position();
        ShardStatus {
            group: replica.id(),
            role: None,
            term: Term(0),
            leader: None,
            last_index: position,
            commit: position,
            applied: position,
            pending_requests: replica.status().pending_requests,
            agreed: LogIndex(0),
            members: Configuration::of_voters(replica.core().replicas().nodes().collect()),
            caught_up: Vec::new(),
            followers: Vec::new(),
            resigned: Vec::new(),
            damage: replica.status().is_damaged.then_some(Damage::Entries),
            is_paused: false,
            refuses_copy: false,
            catching_up: Vec::new(),
            recovery: None,
        }
    }
}

/// What a disk has lost of a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Damage {
    /// The last batch of the log, which is damaged and may have been acknowledged.
    LastBatch,
    /// Acknowledged entries of the log, or writes of a keyspace without a leader.
    Entries,
    /// The tables.
    Tables,
}
