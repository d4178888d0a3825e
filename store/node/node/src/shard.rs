//! A shard of a keyspace on this node, with its replication protocol.
//!
//! **Problem:** keyspaces have different replication protocols, but share the node's threads, log,
//! connections and clients.
//!
//! **Idea:** each protocol is a variant of [`Shard`]. All variants have the same [`Input`]s and
//! [`Effect`]s, so neither [`crate::ShardWorker`] nor a driver needs to know the protocol.
//!
//! Every shard handles these inputs:
//!
//! | input | what the shard does |
//! |---|---|
//! | [`Input::Peer`] | processes a message of its protocol; each protocol has a variant of [`crate::PeerMessage`] |
//! | [`Input::Persisted`] | the log is durable up to one of its writes |
//! | [`Input::DiskFailed`] | acknowledges no more writes |
//! | [`Input::Members`] | adjusts its replicas to the cluster's members |
//! | [`Input::Redis`] | executes the requests, or forwards them |
//! | [`Input::Tick`] | does work that is due, and sets the wall clock |
//!
//! All shards can have these effects:
//!
//! | effect | what the driver does |
//! |---|---|
//! | [`Effect::Append`] | writes entries to the shared log, syncs, sends `then`, and reports [`Input::Persisted`] |
//! | [`Effect::Send`] | sends a message |
//! | [`Effect::Respond`], [`Effect::Fail`] | ends a client's request |
//! | [`Effect::Persist`] | makes the shard's tables durable, and reports [`Input::Durable`] |
//! | [`Effect::CompactLog`] | removes the first entries of the shard's log |
//! | [`Effect::Ignored`] | reports an invalid message |
//!
//! The types of the log, [`WriteId`](quorate_consensus::raft::WriteId) and
//! [`LogWrite`](quorate_consensus::raft::LogWrite), come from the Raft crate, but any protocol can
//! use them: write ids grow with each write, and an entry is an index, a number (Raft's term) and
//! bytes. Only Raft uses `hard_state` and `reset`.
//!
//! [`Shard::Leaderless`] also takes [`Input::Durable`], [`Input::LogGrown`] and
//! [`Input::Suspected`], and gives [`Effect::PublishMessages`], [`Effect::ChangeMembers`] and
//! [`Effect::TablesFailed`].
//!
//! All other inputs and effects are only for [`Shard::Raft`]. They connect it to its data, which is
//! in a [`crate::Machine`] on another thread. Protocols that store their data themselves, on the
//! thread of the node, do not need them.

use crate::group::Group;
use crate::input::{Effect, Input};
use crate::replica::Replica;
use crate::status::ShardStatus;
use quorate_types::{GroupId, Time};

/// A shard and its replication protocol.
pub enum Shard {
    /// A Raft group: a leader orders all writes.
    Raft(Box<Group>),
    /// A replica that accepts writes itself, and merges those of other replicas. It also stores the
    /// data.
    Leaderless(Box<Replica>),
}

impl Shard {
    /// The id of the shard in messages and in the log, equal on all nodes.
    #[must_use]
    pub fn id(&self) -> GroupId {
        match self {
            Shard::Raft(group) => group.id(),
            Shard::Leaderless(replica) => replica.id(),
        }
    }

    /// The status for operators.
    #[must_use]
    pub fn status(&self) -> ShardStatus {
        match self {
            Shard::Raft(group) => group.status(),
            Shard::Leaderless(replica) => ShardStatus::of_replica(replica),
        }
    }

    /// Processes one input, and appends the effects to `out`.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match self {
            Shard::Raft(group) => group.step(now, input, out),
            Shard::Leaderless(replica) => replica.step(now, input, out),
        }
    }

    /// When the shard next needs an [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        match self {
            Shard::Raft(group) => group.next_deadline(),
            Shard::Leaderless(replica) => replica.next_deadline(),
        }
    }

    /// Checks the invariants in O(log length), for tests and the simulator.
    pub fn check_invariants(&self) {
        match self {
            Shard::Raft(group) => group.check_invariants(),
            Shard::Leaderless(replica) => replica.core().check_invariants(),
        }
    }

    #[must_use]
    pub fn raft_group(&self) -> Option<&Group> {
        match self {
            Shard::Raft(group) => Some(group),
            Shard::Leaderless(_) => None,
        }
    }

    #[must_use]
    pub fn replica(&self) -> Option<&Replica> {
        match self {
            Shard::Raft(_) => None,
            Shard::Leaderless(replica) => Some(replica),
        }
    }
}
