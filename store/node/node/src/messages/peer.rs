//! The messages between nodes, and their encoding. Each one follows the id of its group.

use crate::messages::envelope::Envelope;
use crate::messages::link_report::Report;
use crate::messages::priority::Priority;
use crate::messages::redis_messages::RedisMessage;
use crate::messages::worker::{WorkerId, WorkerMessage};
use crate::room::Room;
use quorate_consensus::raft;
use quorate_leaderless as leaderless;
use quorate_membership::ClusterVersion;
use quorate_membership::failure_detector;
use quorate_redis_data::UnixMs;
use quorate_redis_data::pubsub;
use quorate_types::codec::{DecodeError, Reader, Write};
use quorate_types::{Bytes, LogIndex, RequestFailure, StateHash, layout};

/// Requests and announcements for monitoring are at most this long.
const URGENT_LEN_MAX_BYTES: usize = 16;

/// A message between two nodes about one group.
#[derive(Clone, PartialEq, Debug)]
pub enum PeerMessage {
    /// Between the Raft cores.
    Raft(raft::Message),
    /// The leader's state hash at a log position, which followers compare with their own.
    Checkpoint {
        index: LogIndex,
        /// The hash of the state after that entry.
        hash: StateHash,
        /// The version that the leader supports. Another release may hash the same data
        /// differently.
        version: ClusterVersion,
    },
    /// Requests of Redis clients, and their responses.
    Redis(RedisMessage),
    /// Between replicas without a leader.
    Leaderless(leaderless::Message),
    /// Between failure detectors. No shard handles it.
    Probe(failure_detector::Message),
    /// Between the clients of publish/subscribe. No shard handles it.
    PubSub(pubsub::PeerMessage),
    /// The room of the sender, while that is not ample, and a moment longer. No shard handles it.
    Room {
        disk: Room,
        memory: Room,
        /// How many bytes of values one delete may remove.
        max_delete_len_bytes: u64,
    },
    /// The time of the sender's wall clock. No shard handles it.
    WallClock {
        unix: UnixMs,
        /// Whether the receiver must respond with its own time at once.
        wants_reply: bool,
    },
    /// The history or status of a node for operators, in the encoding of the driver. No shard
    /// handles it.
    Monitoring { body: Bytes },
    /// The state of the sender's links. No shard handles it.
    Links(Report),
    /// The sender's addresses for clients, for a node with which it cannot do the handshake. No
    /// shard handles it.
    Introduction { client_urls: String },
    /// Another message, which takes a detour or is repeated. No shard handles it.
    Envelope(Envelope),
    /// From this worker of the sender, about several groups.
    Worker { worker: WorkerId, message: WorkerMessage },
}

impl PeerMessage {
    #[must_use]
    pub fn priority(&self) -> Priority {
        match self {
            PeerMessage::Raft(message) => match &message.body {
                raft::Body::Append { .. }
                | raft::Body::SnapshotChunk { .. }
                | raft::Body::Forward { .. }
                | raft::Body::RepairResponse { .. } => Priority::Bulk,
                _ => Priority::Urgent,
            },
            PeerMessage::Checkpoint { .. }
            | PeerMessage::Probe(_)
            | PeerMessage::Worker { .. }
            | PeerMessage::Room { .. }
            | PeerMessage::Links(_)
            | PeerMessage::Introduction { .. }
            | PeerMessage::WallClock { .. } => Priority::Urgent,
            PeerMessage::Envelope(envelope) => envelope.priority,
            PeerMessage::Monitoring { body } if body.len() <= URGENT_LEN_MAX_BYTES => {
                Priority::Urgent
            }
            PeerMessage::Redis(_) | PeerMessage::PubSub(_) | PeerMessage::Monitoring { .. } => {
                Priority::Bulk
            }
            PeerMessage::Leaderless(message) => match &message.body {
                leaderless::Body::Updates { .. } | leaderless::Body::Rows(_) => Priority::Bulk,
                _ => Priority::Urgent,
            },
        }
    }

    /// The size of the data in the message, a little less than its encoded size.
    #[must_use]
    pub fn data_len_bytes(&self) -> usize {
        match self {
            PeerMessage::Raft(message) => match &message.body {
                raft::Body::Append { entries, .. } => {
                    entries.iter().map(raft::Entry::len_bytes).sum()
                }
                raft::Body::Forward { proposals, .. } => {
                    proposals.iter().map(|proposal| proposal.command.len()).sum()
                }
                raft::Body::SnapshotChunk { data, .. } => data.len(),
                _ => 0,
            },
            PeerMessage::Redis(RedisMessage::Requests(batch)) => {
                batch.requests.iter().map(|request| request.body.len_bytes()).sum()
            }
            PeerMessage::Redis(RedisMessage::Response { response: Ok(response), .. }) => {
                response.body.len_bytes()
            }
            PeerMessage::PubSub(message) => message.len_bytes(),
            PeerMessage::Monitoring { body } => body.len(),
            PeerMessage::Envelope(envelope) => envelope.body.len(),
            _ => 0,
        }
    }

    /// Whether this contains forwarded requests, which must be executed at most once.
    #[must_use]
    pub fn is_request(&self) -> bool {
        matches!(
            self,
            PeerMessage::Raft(raft::Message { body: raft::Body::Forward { .. }, .. })
                | PeerMessage::Redis(RedisMessage::Requests(_))
        )
    }

    /// Whether a client waits for this message, and its protocol does not send it again if it is
    /// lost.
    #[must_use]
    pub fn is_sent_once(&self) -> bool {
        self.is_request()
            || matches!(
                self,
                PeerMessage::Raft(raft::Message { body: raft::Body::ForwardRejected { .. }, .. })
                    | PeerMessage::Redis(
                        RedisMessage::Response { .. }
                            | RedisMessage::Cancel { .. }
                            | RedisMessage::Outcomes { .. }
                    )
            )
    }

    /// Whether this is a message of publish/subscribe, also inside an envelope.
    #[must_use]
    pub fn is_pubsub(&self) -> bool {
        matches!(
            self,
            PeerMessage::PubSub(_) | PeerMessage::Envelope(Envelope { is_pubsub: true, .. })
        )
    }

    /// Whether a node that gets this message no longer needs `earlier`: a replica acknowledges
    /// everything that it has.
    #[must_use]
    pub fn replaces(&self, earlier: &PeerMessage) -> bool {
        let is_acknowledgment = |message: &PeerMessage| match message {
            PeerMessage::Leaderless(leaderless::Message {
                body: leaderless::Body::Acknowledge(has),
                ..
            }) => has.request.is_none(),
            _ => false,
        };
        is_acknowledgment(self) && is_acknowledgment(earlier)
    }

    /// Whether only leaders send this message.
    #[must_use]
    pub fn is_of_leader(&self) -> bool {
        match self {
            PeerMessage::Raft(message) => message.body.is_of_leader(),
            PeerMessage::Checkpoint { .. } => true,
            PeerMessage::Redis(_)
            | PeerMessage::Leaderless(_)
            | PeerMessage::Probe(_)
            | PeerMessage::PubSub(_)
            | PeerMessage::Room { .. }
            | PeerMessage::WallClock { .. }
            | PeerMessage::Links(_)
            | PeerMessage::Introduction { .. }
            | PeerMessage::Worker { .. }
            | PeerMessage::Envelope(_)
            | PeerMessage::Monitoring { .. } => false,
        }
    }

    /// The responses to a request that could not be sent, because there is no connection to
    /// `self`'s receiver. No node has accepted it, so it can be sent again. Empty for other
    /// messages.
    #[must_use]
    pub fn unsent(&self) -> Vec<PeerMessage> {
        match self {
            PeerMessage::Raft(raft::Message {
                term,
                body: raft::Body::Forward { forward, proposals },
            }) => {
                let ids = proposals.iter().map(|proposal| proposal.id).collect();
                let reason = raft::Rejection::NotLeader { leader: None };
                let body = raft::Body::ForwardRejected { forward: *forward, ids, reason };
                vec![PeerMessage::Raft(raft::Message { term: *term, body })]
            }
            PeerMessage::Redis(RedisMessage::Requests(batch)) => {
                let numbers = batch.first..batch.first + batch.requests.len() as u64;
                let response = Err(RequestFailure::NoLeader);
                let respond =
                    |number| RedisMessage::Response { number, response: response.clone() };
                numbers.map(respond).map(PeerMessage::Redis).collect()
            }
            _ => Vec::new(),
        }
    }
}

layout! {
    enum PeerMessage: "peer message kind" {
        1 = Raft(message),
        2 = Checkpoint { index, version, hash },
        3 = Redis(message),
        4 = Leaderless(message),
        5 = Probe(message),
        6 = PubSub(message as pubsub_message),
        7 = Room { disk, memory, max_delete_len_bytes },
        8 = WallClock { unix as unix_ms, wants_reply },
        9 = Monitoring { body as rest },
        10 = Links(report),
        11 = Envelope(envelope),
        12 = Introduction { client_urls },
        13 = Worker { worker, message },
    }
}

mod pubsub_message {
    use super::{DecodeError, Reader, pubsub::PeerMessage};

    pub fn encode(message: &PeerMessage, out: &mut Vec<u8>) {
        message.encode(out);
    }

    pub fn decode(input: &mut Reader) -> Result<PeerMessage, DecodeError> {
        PeerMessage::decode(input)
    }
}

/// A time after 1970.
mod unix_ms {
    use super::{DecodeError, Reader, UnixMs, Write};

    pub fn encode(unix: &UnixMs, out: &mut Vec<u8>) {
        out.put_varint(unix.0.max(0).unsigned_abs());
    }

    pub fn decode(input: &mut Reader) -> Result<UnixMs, DecodeError> {
        i64::try_from(input.varint()?)
            .map(UnixMs)
            .map_err(|_| DecodeError::Invalid { field: "wall clock" })
    }
}

/// The rest of the message.
mod rest {
    use super::{Bytes, DecodeError, Reader};

    pub fn encode(body: &Bytes, out: &mut Vec<u8>) {
        out.extend_from_slice(body);
    }

    pub fn decode(input: &mut Reader) -> Result<Bytes, DecodeError> {
        Ok(input.rest())
    }
}
