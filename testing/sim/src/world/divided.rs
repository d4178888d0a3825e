//! Requests to partitioned keyspaces. As in the production front end, each partition receives its commands, and the
//! replies are merged into one response.

use super::World;
use crate::client::{RequestId, Response};
use crate::scenario::Keyspace;
use quorate_node::{Division, RedisResponse};
use quorate_redis_data::{Request, Response as Replies};
use quorate_resp::Reply;
use quorate_types::{LogIndex, NodeId, RequestFailure};
use std::collections::BTreeMap;
use std::time::Duration;

/// Requests to a single partition have ids above this number. All others have lower ids.
pub(super) const FIRST_PART: RequestId = 1 << 42;

struct Divided {
    division: Division,
    /// Number of partitions without a response.
    missing: usize,
    outcomes: BTreeMap<usize, Vec<Result<Reply, RequestFailure>>>,
}

/// Maps a request to one partition to the request of the client.
struct Part {
    of: RequestId,
    part: usize,
    commands: usize,
}

/// The pending requests.
#[derive(Default)]
pub(super) struct DividedRequests {
    open: BTreeMap<RequestId, Divided>,
    parts: BTreeMap<RequestId, Part>,
    last: u64,
}

impl DividedRequests {
    /// The client's request that this request to a partition belongs to, or the request itself.
    pub(super) fn whole(&self, request: RequestId) -> RequestId {
        self.parts.get(&request).map_or(request, |part| part.of)
    }
}

impl World {
    /// Sends commands to a leaderless keyspace.
    pub(super) fn request_leaderless(
        &mut self,
        node: NodeId,
        keyspace: Keyspace,
        request: RequestId,
        body: Request,
        timeout: Duration,
    ) {
        let shards = self.env.keyspaces.shards(keyspace).to_vec();
        let (commands, shards) = match (body, &shards[..]) {
            (body, [shard]) => {
                return self.request_replica(node, *shard, request, body, timeout);
            }
            (Request::Commands(commands), shards) => (commands, shards),
            (body, _) => unreachable!("clients of leaderless keyspaces never send {body:?}"),
        };
        let mut division = Division::new(commands, self.env.keyspaces.parts(keyspace));
        let parts = division.take_commands();
        let divided = Divided { division, missing: parts.len(), outcomes: BTreeMap::new() };
        self.requests.divided.open.insert(request, divided);
        for (part, commands) in parts {
            let divided = &mut self.requests.divided;
            divided.last += 1;
            let id = FIRST_PART + divided.last;
            divided.parts.insert(id, Part { of: request, part, commands: commands.len() });
            self.request_replica(node, shards[part], id, Request::Commands(commands), timeout);
        }
    }

    /// Handles the response of a partition. After the last one, the client gets its response.
    pub(super) fn on_part_response(&mut self, request: RequestId, response: Response) {
        let divided = &mut self.requests.divided;
        let Part { of, part, commands } = divided.parts.remove(&request).expect("each part responds once");
        let failed = |failure| vec![Err(failure); commands];
        let outcomes = match response {
            Response::Redis(RedisResponse { body: Replies::Replies(replies), .. }) => {
                replies.into_iter().map(Ok).collect()
            }
            Response::Failed(failure) => failed(failure),
            Response::Gone { sent: true } => failed(RequestFailure::TimedOut),
            _ => failed(RequestFailure::TimedOutUnsent),
        };
        let whole = divided.open.get_mut(&of).expect("the request waits for this partition");
        whole.outcomes.insert(part, outcomes);
        whole.missing -= 1;
        if whole.missing > 0 {
            return;
        }
        let Divided { division, outcomes, .. } = divided.open.remove(&of).expect("just found");
        let outcomes = division.merge(&outcomes);
        let failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        let response = match failures.max_by_key(|failure| failure.may_be_done()) {
            Some(failure) => Response::Failed(*failure),
            None => {
                let body = Replies::Replies(outcomes.into_iter().flatten().collect());
                Response::Redis(RedisResponse { body, seen: LogIndex(0) })
            }
        };
        self.respond(of, response);
    }
}
