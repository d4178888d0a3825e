//! The requests of Redis clients within a node, and between nodes.
//!
//! | from | to | type |
//! |---|---|---|
//! | a client | the machine, which executes requests | [`ToMachine::Execute`] |
//! | the machine | the Raft group, which replicates their effects | [`ToGroup`] |
//! | the group | the machine | [`ToMachine`] |
//! | the group | the group of another member, which leads | [`RedisMessage`] |

mod codec;

pub use codec::{ForwardedRequest, RedisMessage, RequestBatch};

use quorate_consensus::raft::SnapshotMeta;
use quorate_redis_data::{Command, ShardRequest, ShardResponse};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, RequestFailure, Term, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The sender of a request, which gets the response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Origin {
    /// A client of this node, with the number of its request.
    Here(u64),
    /// A client of another member, with the request number of that member.
    Member(NodeId, u64),
    /// The machine of another shard of the keyspace on this node, with the number of its request.
    Shard(GroupId, u64),
}

/// A request of a Redis client. A connection sends its next request after the response to this one.
#[derive(Clone, PartialEq, Debug)]
pub struct RedisRequest {
    pub origin: Origin,
    pub body: ShardRequest,
    /// The [end of the range](quorate_router::ShardMap::range_end) that the sender assumes, if it
    /// does.
    pub range_end: Option<u16>,
    /// When the client stops waiting. The request is not executed later. If it is a blocking
    /// command, the client gets an empty reply then.
    pub deadline: Time,
    /// The log position that the client's session has seen. The response must not show older data.
    pub seen: LogIndex,
    /// The maximum staleness of a read, if the client requests one. Otherwise, the keyspace
    /// declares it.
    pub max_staleness: Option<Duration>,
    /// Whether a leader was lost while it had this request, perhaps because of it.
    pub is_repeated: bool,
}

/// The number of nodes that a request needs in a keyspace without a leader. If there are fewer
/// nodes, all of them are enough.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Quorum {
    /// A read contacts this many nodes. `None`: as declared.
    pub reads: Option<u8>,
    /// This many nodes must have a write before the response. `None`: as declared.
    pub writes: Option<u8>,
}

/// The deadline of a request whose client has disconnected.
const DISCONNECTED: Time = Time(0);

impl RedisRequest {
    /// A request of a client without a session.
    #[must_use]
    pub fn new(origin: Origin, body: ShardRequest, deadline: Time) -> RedisRequest {
        let seen = LogIndex(0);
        let max_staleness = None;
        let is_repeated = false;
        RedisRequest { origin, body, range_end: None, deadline, seen, max_staleness, is_repeated }
    }

    /// The client has disconnected. The request is not executed, unless its execution has already
    /// started.
    pub fn cancel(&mut self) {
        self.deadline = DISCONNECTED;
    }

    /// Whether the client has disconnected.
    #[must_use]
    pub fn is_canceled(&self) -> bool {
        self.deadline == DISCONNECTED
    }

    /// Whether it is a blocking command, such as `BLPOP`.
    #[must_use]
    pub fn is_blocking(&self) -> bool {
        self.body.waiting().is_some()
    }

    /// The commands, unless the request is a transaction.
    pub(crate) fn commands(&self) -> &[Command] {
        if let ShardRequest::Commands(commands) = &self.body { commands } else { &[] }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct RedisResponse {
    pub body: ShardResponse,
    /// The log position that it shows.
    pub seen: LogIndex,
    /// How long the shard has executed the request, without any wait. 0 if that was less than a
    /// millisecond.
    pub executed_us: u64,
}

impl RedisResponse {
    #[must_use]
    pub fn new(body: ShardResponse, seen: LogIndex) -> RedisResponse {
        RedisResponse { body, seen, executed_us: 0 }
    }
}

/// The outcomes of all requests that this member forwarded to the leaders of earlier terms.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Outcomes {
    /// The responses by the numbers of the requests. `None` if one was too long.
    pub responses: BTreeMap<u64, Option<ShardResponse>>,
    /// Requests up to this number may have been executed even if they have no response here. Others
    /// without a response were not executed.
    pub unknown_upto: u64,
}

/// The outcomes of requests that other nodes forwarded to the leaders of earlier terms.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct OutcomesOfOthers {
    /// Nothing is known about requests to leaders of terms before this one.
    pub since: Term,
    /// Nodes that are missing have the default.
    pub outcomes: BTreeMap<NodeId, Outcomes>,
}

/// From the machine to the group.
#[derive(Clone, PartialEq, Debug)]
pub enum ToGroup {
    /// Append this entry to the log if this node leads in `term`.
    Propose {
        entry: Bytes,
        /// Identifies the entry in [`ToMachine::Rejected`].
        number: u64,
        term: Term,
    },
    /// Confirm that this replica has everything that was acknowledged before now. With a term, also
    /// confirm that this node still leads in it.
    ConfirmRead {
        /// Identifies the request in [`ToMachine::ReadConfirmed`].
        round: u64,
        term: Option<Term>,
    },
    /// Make the tables durable now. They contain the log up to `index`.
    Persist { index: LogIndex },
    /// Send this response to a client of another member.
    Respond {
        to: NodeId,
        /// The number that the member gave the request.
        number: u64,
        response: Result<RedisResponse, RequestFailure>,
    },
    /// This is the response to a request of this group's machine to another shard of the keyspace.
    Responded { number: u64, response: Result<RedisResponse, RequestFailure> },
    /// This leader still runs a script for a client of another member.
    ScriptRuns {
        to: NodeId,
        /// The number that the member gave the request.
        number: u64,
    },
    /// From the machine of the parent: it has offered this shard its first state.
    Offered,
    /// The machine has accepted that state, and has it on disk. This node `campaigns` if it led the
    /// parent.
    Accepted { at: SnapshotMeta, campaigns: bool },
    /// A client of this node has disconnected, and the machine does not have its request.
    Cancel { origin: Origin },
    /// The first entry of `term` is applied on this node. These are the outcomes of requests to
    /// earlier leaders.
    Outcomes {
        term: Term,
        /// The log position that the responses show.
        seen: LogIndex,
        outcomes: Outcomes,
        /// Present if some nodes have no copy of the group.
        of_others: Option<OutcomesOfOthers>,
    },
}

/// From the group to the machine.
#[derive(Clone, PartialEq, Debug)]
pub enum ToMachine {
    /// Execute these requests, or return them if this node does not lead.
    Execute {
        /// In order of arrival.
        requests: Vec<RedisRequest>,
    },
    /// An entry was not appended to the log. Entries that were proposed after it are void.
    Rejected {
        /// The number of the entry in [`ToGroup::Propose`].
        number: u64,
    },
    /// The response to a request of this machine to another shard of the keyspace.
    Responded { number: u64, response: Result<RedisResponse, RequestFailure> },
    /// There is a new leader. The input that carries this message also sets the wall clock, before
    /// anything is executed.
    LeaderChanged { term: Term },
    /// The response to [`ToGroup::ConfirmRead`], for this round and all earlier ones.
    ReadConfirmed { round: u64 },
    /// This client has disconnected. If its request was executed already, the response is sent
    /// nevertheless, so that the receiver can put back what a blocking command took.
    Cancel { origin: Origin },
    /// As `Cancel`, and the group does not have the request either.
    Forget { origin: Origin },
    /// Give the buckets from `at` on to a new shard, if this node leads. It is repeated until that
    /// has happened.
    Split { at: u8 },
    /// Accept the first state of this shard, if its parent has offered one.
    AcceptOffer,
    /// Other nodes keep this group now: delete the data. Everything that was committed is applied.
    /// The proposals with numbers above `appended` are in no log.
    DeleteData { appended: u64 },
    /// This member has stopped responding, so no element must be popped for its waiting clients. If
    /// it is alive, it sends their requests again.
    MemberLost { id: NodeId },
}
