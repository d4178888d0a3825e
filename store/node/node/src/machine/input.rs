//! The inputs and effects of a state machine.

use super::ticket::{Ticket, TicketOutcome};
use crate::declaration::Keyspace;
use crate::forced_recovery::Order;
use crate::input::{Input, SnapshotChunk};
use crate::machine::tables::StoredState;
use crate::messages::redis_messages::{RedisResponse, ToMachine};
use crate::wall_clocks::WallTime;
use quorate_consensus::raft::Entry;
use quorate_kv::watch::{StreamId, WatchMessage, WatchRequest};
use quorate_kv::{Outcome, Refusal, View};
use quorate_membership::ClusterMetadata;
use quorate_redis_data::pubsub::Message;
use quorate_types::codec::DecodeError;
use quorate_types::{LeaseId, LogIndex, RequestFailure, Revision, Term};
use std::sync::Arc;

/// Replicas compare their state hashes at every log index that is a multiple of this.
pub const CHECKPOINT_INTERVAL: u64 = 4096;

/// An event outside of the machine.
#[derive(Debug)]
pub enum MachineInput {
    /// Committed entries, directly after the previous ones.
    Apply {
        entries: Vec<Entry>,
    },
    /// This node has become the leader, or is no longer the leader.
    Role {
        term: Term,
        /// Whether it is the leader of `term`.
        leads: bool,
    },
    /// A client has opened a watch stream.
    OpenStream {
        stream: StreamId,
    },
    /// A client has sent a request on its watch stream.
    Watch {
        stream: StreamId,
        request: WatchRequest,
    },
    /// The client of a watch stream has received messages.
    Consumed {
        stream: StreamId,
        /// The size of these messages.
        len_bytes: usize,
    },
    /// A watch stream has ended.
    CloseStream {
        stream: StreamId,
    },
    /// A chunk of a snapshot from the leader.
    StoreSnapshot {
        chunk: SnapshotChunk,
    },
    /// Store the present data as the snapshot of this order, and respond with
    /// [`Input::SnapshotStored`].
    Recover(Box<Order>),
    /// A message from the group or a client to a Redis machine.
    Redis {
        message: ToMachine,
        unix: WallTime,
    },
    /// The keyspace has another declaration.
    Declare(Arc<Keyspace>),
    Tick,
}

impl MachineInput {
    /// Whether [`MachineInput::join`] can add another input.
    #[must_use]
    pub fn can_grow(&self) -> bool {
        matches!(
            self,
            MachineInput::Apply { .. }
                | MachineInput::Redis { message: ToMachine::Execute { .. }, .. }
        )
    }

    /// Adds the next waiting input to this one, so that one table commit is enough for many
    /// entries, and one entry for the requests of many clients. Returns `next` if it is of another
    /// kind.
    pub fn join(&mut self, next: MachineInput) -> Option<MachineInput> {
        match (self, next) {
            (MachineInput::Apply { entries }, MachineInput::Apply { entries: mut more }) => {
                entries.append(&mut more);
            }
            (
                MachineInput::Redis { message: ToMachine::Execute { requests }, unix },
                MachineInput::Redis {
                    message: ToMachine::Execute { requests: mut more },
                    unix: latest,
                },
            ) => {
                requests.append(&mut more);
                *unix = latest;
            }
            (_, next) => return Some(next),
        }
        None
    }
}

/// The response to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WriteResult {
    /// The outcome. A refused request has changed nothing.
    pub outcome: Result<Outcome, Refusal>,
    /// The revision of the store after the request.
    pub revision: Revision,
    pub term: Term,
    /// The position of its entry. Later reads of the session need a view of at least this position.
    pub index: LogIndex,
}

/// Something that the driver must do. Effects are executed in order.
#[derive(Debug)]
pub enum MachineEffect {
    /// This is now the newest view of the keys.
    Publish {
        view: Arc<View>,
        /// Log time minus this node's time, in ns.
        clock_offset_ns: i64,
    },
    /// The response to a request of this node.
    WriteResult { sequence: u64, response: WriteResult },
    /// The tables now contain this Redis data.
    Stored(StoredState),
    /// Pass this input to the node.
    ToNode(Input),
    /// The cluster has other members, or members have other addresses.
    Members { list: Arc<ClusterMetadata> },
    /// Send a message to a watch stream.
    Watch { stream: StreamId, message: WatchMessage },
    /// The response to a request of a Redis client of this node.
    Respond { sequence: u64, response: Result<RedisResponse, RequestFailure> },
    /// Pass this outcome to all requests with this ticket.
    EndTicket { ticket: Ticket, outcome: TicketOutcome },
    /// Send these messages to all subscribers.
    PublishMessages { messages: Vec<Message> },
    /// Report that a committed entry is invalid. It changes nothing on any member.
    Skipped { index: LogIndex, source: DecodeError },
    /// Report that a lease does not expire yet, because the disk only has space to delete
    /// `limit_len_bytes` at once.
    ExpiryPostponed { lease: LeaseId, limit_len_bytes: u64 },
}
