//! The inputs and effects of a node.

use crate::forced_recovery::Order;
use crate::messages::peer::PeerMessage;
use crate::messages::redis_messages::{Quorum, RedisRequest, RedisResponse, ToGroup, ToMachine};
use crate::proximity::Distances;
use crate::room::Rooms;
use crate::staleness::Staleness;
use quorate_consensus::raft::{
    Configuration, Contradiction, Entry, LogWrite, Retention, Role, SnapshotMeta, WriteId,
};
use quorate_kv::{Command, Envelope};
use quorate_membership::{ClusterMetadata, MemberCommand};
use quorate_redis_data::UnixMs;
use quorate_redis_data::pubsub::Message;
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, RequestFailure, StateHash, Term, Time};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WriteRequest {
    /// The id contains this node, and a number that is unique across restarts. The command has
    /// passed [`quorate_kv::validate`].
    pub envelope: Envelope,
    /// When the client stops waiting.
    pub deadline: Time,
    /// Whether the write fails immediately if there is no known leader.
    pub require_leader: bool,
}

/// A read of a client, which needs a recent view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadRequest {
    /// Identifies the request on this node.
    pub sequence: u64,
    /// When the client stops waiting.
    pub deadline: Time,
    /// Whether the read fails immediately if there is no known leader.
    pub require_leader: bool,
    /// The view can lack writes that were acknowledged within this time. The read is linearizable
    /// if it is 0.
    pub max_staleness: Duration,
}

/// An event outside of the node. Most concern [one shard](Input::group). See [`crate::Shard`] for
/// those that all kinds of shards handle.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// A message from another node.
    Peer {
        from: NodeId,
        group: GroupId,
        message: PeerMessage,
        /// When it was sent, on this node's clock. If the message was delayed, for example by a
        /// partition, its requests may be too old.
        sent_at: Time,
    },
    /// Requests of Redis clients, in order of arrival. Each one ends with [`Effect::Respond`] or
    /// [`Effect::Fail`].
    Redis {
        group: GroupId,
        requests: Vec<RedisRequest>,
        /// The quorum that their client requires. Only used by replicas without a leader.
        quorum: Quorum,
    },
    /// A client of a keyspace without a leader waits until `copies` other nodes have its writes.
    /// The response is the number of nodes that have them, at the latest at `deadline`.
    Wait {
        group: GroupId,
        /// Identifies the request on this node.
        sequence: u64,
        /// [`RedisResponse::seen`] of its last write.
        written: LogIndex,
        copies: usize,
        deadline: Time,
    },
    /// The requests of etcd clients that the driver has collected.
    Requests {
        group: GroupId,
        /// Writes, in order of arrival.
        writes: Vec<WriteRequest>,
        reads: Vec<ReadRequest>,
    },
    /// The client of a write has left. The write is dropped if it still waits for its turn.
    Abandoned { group: GroupId, sequence: u64 },
    /// The log is on disk up to this write.
    Persisted { group: GroupId, write: WriteId },
    /// The log can no longer be written.
    DiskFailed,
    /// A removed member may not know of its removal, because it crashed before it received the
    /// entry. The leader sends it the log up to this entry.
    InformRemoved { group: GroupId, id: NodeId },
    /// The state machine of a group has failed. It applies no more entries.
    MachineFailed { group: GroupId },
    /// The machine has applied the log up to `index` and published a view of it.
    Applied {
        group: GroupId,
        index: LogIndex,
        /// The term of the entry at `index`.
        term: Term,
        /// The requests of this node in the applied entries.
        responded: Vec<u64>,
        /// Log time minus this node's time, in ns.
        clock_offset_ns: i64,
        /// The work for these entries, in rows that are read. Only a machine for etcd keys reports
        /// it.
        steps: u64,
    },
    /// The machine has calculated its state hash.
    Checkpoint {
        group: GroupId,
        /// The state after this entry.
        index: LogIndex,
        hash: StateHash,
    },
    /// The leader's machine proposes a command of its own. It is dropped if this node is not the
    /// leader of `term`.
    Propose { group: GroupId, command: Command, term: Term },
    /// The tables of the machine are durable up to `index`, inclusive.
    Durable { group: GroupId, index: LogIndex },
    /// The shared log has grown. A replica without a leader makes its tables durable, so that the
    /// log can shrink.
    LogGrown { group: GroupId },
    /// The response to [`Effect::ReadLog`]. Empty if the log on disk no longer has `first`.
    LogRead { group: GroupId, to: NodeId, first: LogIndex, entries: Vec<Entry> },
    /// The response to [`Effect::ReadSnapshot`]. `None` if the chunk could not be read.
    SnapshotRead { group: GroupId, to: NodeId, chunk: Option<SnapshotChunk> },
    /// The response to [`Effect::StoreSnapshot`].
    SnapshotStored { group: GroupId, index: LogIndex, sequence: u64 },
    /// Continue a group from this node, after its majority was lost.
    Recover(Box<Order>),
    /// Transfer the leadership of a group.
    TransferLeadership { group: GroupId, to: NodeId },
    /// The log lacks entries that the continuous backup needs. A leader hands over to another
    /// member, if one is fit.
    BackupLacksLog { group: GroupId },
    /// The progress of the continuous backup, as in
    /// [`quorate_consensus::raft::Raft::set_archived`], and its clock.
    Archived { group: GroupId, upto: Option<LogIndex>, unix_ms: i64 },
    /// The newest list of members. Leaders change the voters of their groups step by step to match
    /// it. It also contains the nodes of new groups and of keyspaces without a leader.
    Members {
        /// The list in the log of the default keyspace.
        list: Arc<ClusterMetadata>,
    },
    /// The members that the failure detector suspects. This is advice: requests go to other nodes
    /// first.
    Suspected { members: Arc<BTreeSet<NodeId>> },
    /// The members that this node has [not reached for
    /// seconds](crate::links::LinkMonitor::unreachable). Requests that cannot succeed without them
    /// are refused.
    Unreachable { members: Arc<BTreeSet<NodeId>> },
    /// The room of the members. A full replica pauses if the others have clearly more.
    Rooms { rooms: Arc<Rooms> },
    /// How far away the members are. This is advice: reads go to the nearest replica.
    Distances { members: Arc<Distances> },
    /// The node was [stalled](crate::StallDetector) for this long. This comes before the inputs
    /// that waited meanwhile.
    Stalled { duration: Duration },
    /// The Redis machine has a message for the group.
    FromMachine { group: GroupId, message: ToGroup },
    /// Time has passed.
    Tick {
        /// The time of [`WallClocks::common`](crate::WallClocks::common), which can jump. Only
        /// replicas without a leader use it. They execute nothing before they know it.
        unix: Option<UnixMs>,
    },
}

impl Input {
    /// The shard of the input; `None` if it concerns all shards.
    #[must_use]
    pub fn group(&self) -> Option<GroupId> {
        match self {
            Input::Peer { message: PeerMessage::Worker { .. }, .. }
            | Input::DiskFailed
            | Input::Members { .. }
            | Input::Suspected { .. }
            | Input::Distances { .. }
            | Input::Unreachable { .. }
            | Input::Rooms { .. }
            | Input::Stalled { .. }
            | Input::Tick { .. } => None,
            Input::Peer { group, .. }
            | Input::Requests { group, .. }
            | Input::Redis { group, .. }
            | Input::Wait { group, .. }
            | Input::Abandoned { group, .. }
            | Input::Persisted { group, .. }
            | Input::InformRemoved { group, .. }
            | Input::MachineFailed { group }
            | Input::Applied { group, .. }
            | Input::Checkpoint { group, .. }
            | Input::Propose { group, .. }
            | Input::Durable { group, .. }
            | Input::LogGrown { group }
            | Input::LogRead { group, .. }
            | Input::SnapshotRead { group, .. }
            | Input::SnapshotStored { group, .. }
            | Input::FromMachine { group, .. }
            | Input::Archived { group, .. }
            | Input::BackupLacksLog { group }
            | Input::TransferLeadership { group, .. } => Some(*group),
            Input::Recover(order) => Some(order.group),
        }
    }
}

/// Entries that a follower needs from the log on disk: at least `first`, and none after `last` or
/// beyond `max_bytes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogRequest {
    pub to: NodeId,
    pub first: LogIndex,
    pub last: LogIndex,
    pub max_bytes: usize,
}

/// The next chunk of a snapshot that a follower needs.
#[derive(Clone, PartialEq, Debug)]
pub struct ChunkRequest {
    pub to: NodeId,
    /// The log position of the snapshot. `None` for the first chunk of a new snapshot.
    pub index: Option<LogIndex>,
    pub sequence: u64,
    /// The members for a new snapshot, if the machine has not applied any others.
    pub members: Configuration,
}

/// A chunk of a snapshot for a follower.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotChunk {
    /// The log position and the members of the whole snapshot.
    pub meta: SnapshotMeta,
    /// The position of the chunk: 0, 1, 2, …
    pub sequence: u64,
    pub data: Bytes,
    pub last: bool,
}

/// Something that the driver must do. Effects are executed in order. The next effect can start
/// before an [`Effect::Append`] is durable: only its `then` waits for that.
#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Write to the log, then respond with [`Input::Persisted`].
    Append {
        group: GroupId,
        /// Whether it is acknowledged from memory. The driver can then wait a few milliseconds for
        /// further ones.
        is_acknowledged: bool,
        write: WriteId,
        log: LogWrite,
        /// The messages to send after this write is durable.
        then: Vec<(NodeId, PeerMessage)>,
    },
    /// Send a message immediately. It can be lost, repeated or reordered.
    Send { to: NodeId, group: GroupId, message: PeerMessage },
    /// Pass these entries to the state machine of the group.
    Apply {
        group: GroupId,
        /// Committed entries, in order and without gaps.
        entries: Vec<Entry>,
    },
    /// The newest view of the group is recent enough for these reads.
    ReadReady {
        group: GroupId,
        /// The numbers of the requests.
        sequences: Vec<u64>,
        /// The staleness of the view.
        staleness: Staleness,
    },
    /// The request ends without an outcome.
    Fail { sequence: u64, failure: RequestFailure },
    /// Pass a message to the Redis machine: [`crate::MachineInput::Redis`].
    Redis { group: GroupId, message: ToMachine },
    /// The response to a request of a Redis client.
    Respond { sequence: u64, response: RedisResponse },
    /// Send these messages to the subscribers on all nodes.
    PublishMessages { messages: Vec<Message> },
    /// Read entries from the log on disk after the earlier appends, then respond with
    /// [`Input::LogRead`].
    ReadLog { group: GroupId, request: LogRequest },
    /// Read a chunk of a snapshot, then respond with [`Input::SnapshotRead`].
    ReadSnapshot { group: GroupId, request: ChunkRequest },
    /// Store a chunk of a snapshot, then respond with [`Input::SnapshotStored`].
    StoreSnapshot { group: GroupId, chunk: SnapshotChunk },
    /// Pass this order to the state machine of its group: [`crate::MachineInput::Recover`].
    Recover(Box<Order>),
    /// Make the committed tables of the shard durable, then respond with [`Input::Durable`] and
    /// `index`.
    Persist { group: GroupId, index: LogIndex },
    /// Propose this change of the member list in the default keyspace. Repeated until the list
    /// contains it.
    ChangeMembers { command: MemberCommand },
    /// The tables of the shard have failed. It serves no more requests. `is_full`: they have
    /// failed for lack of space.
    TablesFailed { group: GroupId, detail: Arc<str>, is_full: bool },
    /// This node no longer needs the log up to `upto`, inclusive. Other members may need some of
    /// it.
    CompactLog { group: GroupId, upto: LogIndex, retention: Retention },
    /// Record in the log that it is committed up to `index`, inclusive. Nothing waits for the sync.
    RecordCommit { group: GroupId, index: LogIndex },
    /// The role, the term or the known leader of a group has changed.
    Became {
        group: GroupId,
        /// The role of this node.
        role: Role,
        term: Term,
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// A message was ignored because no correct member sends it.
    Ignored { group: GroupId, from: NodeId, what: InvalidMessage },
    /// The state of this replica differs from the leader's. It must not serve any more requests.
    Diverged {
        group: GroupId,
        /// The log position of the difference.
        index: LogIndex,
    },
}

/// The reason why a message was ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidMessage {
    /// The term is too high.
    #[error("the term {0} is impossibly high")]
    Term(Term),
    /// A forwarded command is invalid, or belongs to another node.
    #[error("cannot read a forwarded command")]
    Command,
    /// It contradicts what this node knows.
    #[error("{0}")]
    Contradiction(Contradiction),
}
