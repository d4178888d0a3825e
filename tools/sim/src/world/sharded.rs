//! Requests to sharded keyspaces. As in the production front end, each shard receives its commands, and the replies are
//! merged into one response.

use crate::client::{RequestId, Response};
use quorate_node::{FanOut, RedisResponse, ShardMap};
use quorate_redis_data::{Command, Request, Response as Replies};
use quorate_resp::Reply;
use quorate_types::{LogIndex, RequestFailure};
use std::collections::BTreeMap;

/// Requests to a single shard have ids above this number. All others have lower ids.
pub(super) const FIRST_SHARD: RequestId = 1 << 42;

struct Sharded {
    fan_out: FanOut,
    /// Number of shards that have not responded.
    missing: usize,
    outcomes: BTreeMap<usize, Vec<Result<Reply, RequestFailure>>>,
}

/// Maps a request to one shard to the request of the client.
struct ShardRequest {
    of: RequestId,
    shard: usize,
    commands: usize,
}

/// The pending requests.
#[derive(Default)]
pub(super) struct ShardedRequests {
    open: BTreeMap<RequestId, Sharded>,
    shards: BTreeMap<RequestId, ShardRequest>,
    last: u64,
}

impl ShardedRequests {
    /// The client's request that this request to a shard belongs to, or the request itself.
    pub(super) fn whole(&self, request: RequestId) -> RequestId {
        self.shards.get(&request).map_or(request, |shard| shard.of)
    }

    /// Splits the commands of a request by shard. Returns the shards, each with the id and the body of its request.
    pub(super) fn split(
        &mut self,
        request: RequestId,
        commands: Vec<Command>,
        shards: ShardMap,
    ) -> Vec<(usize, RequestId, Request)> {
        let mut fan_out = FanOut::new(commands, shards);
        let shards = fan_out.take_commands();
        self.open.insert(request, Sharded { fan_out, missing: shards.len(), outcomes: BTreeMap::new() });
        let requests = shards.into_iter().map(|(shard, commands)| {
            self.last += 1;
            let id = FIRST_SHARD + self.last;
            self.shards.insert(id, ShardRequest { of: request, shard, commands: commands.len() });
            (shard, id, Request::Commands(commands))
        });
        requests.collect()
    }

    /// Handles the response of a shard. After the last one, returns the request of the client and its response.
    pub(super) fn on_response(
        &mut self,
        request: RequestId,
        response: Response,
    ) -> Option<(RequestId, Response)> {
        let ShardRequest { of, shard, commands } =
            self.shards.remove(&request).expect("each shard responds once");
        let failed = |failure| vec![Err(failure); commands];
        let outcomes = match response {
            Response::Redis(RedisResponse { body: Replies::Replies(replies), .. }) => {
                replies.into_iter().map(Ok).collect()
            }
            Response::Failed(failure) => failed(failure),
            Response::Gone { sent: true } => failed(RequestFailure::TimedOut),
            _ => failed(RequestFailure::NotApplied),
        };
        let whole = self.open.get_mut(&of).expect("the request waits for this shard");
        whole.outcomes.insert(shard, outcomes);
        whole.missing -= 1;
        if whole.missing > 0 {
            return None;
        }
        let Sharded { fan_out, outcomes, .. } = self.open.remove(&of).expect("just found");
        let outcomes = fan_out.merge(&outcomes);
        let failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        let response = match failures.max_by_key(|failure| failure.may_be_done()) {
            Some(failure) => Response::Failed(*failure),
            None => {
                let body = Replies::Replies(outcomes.into_iter().flatten().collect());
                Response::Redis(RedisResponse { body, seen: LogIndex(0) })
            }
        };
        Some((of, response))
    }
}
