//! Requests to partitioned keyspaces. As in the production front end, each partition receives its commands, and the
//! replies are merged into one response.

use crate::client::{RequestId, Response};
use quorate_node::{Division, Parts, RedisResponse};
use quorate_redis_data::{Command, Request, Response as Replies};
use quorate_resp::Reply;
use quorate_types::{LogIndex, RequestFailure};
use std::collections::BTreeMap;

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

    /// Divides the commands of a request. Returns the partitions, each with the id and the body of its request.
    pub(super) fn divide(
        &mut self,
        request: RequestId,
        commands: Vec<Command>,
        parts: Parts,
    ) -> Vec<(usize, RequestId, Request)> {
        let mut division = Division::new(commands, parts);
        let parts = division.take_commands();
        self.open.insert(request, Divided { division, missing: parts.len(), outcomes: BTreeMap::new() });
        let requests = parts.into_iter().map(|(part, commands)| {
            self.last += 1;
            let id = FIRST_PART + self.last;
            self.parts.insert(id, Part { of: request, part, commands: commands.len() });
            (part, id, Request::Commands(commands))
        });
        requests.collect()
    }

    /// Handles the response of a partition. After the last one, returns the request of the client and its response.
    pub(super) fn on_response(
        &mut self,
        request: RequestId,
        response: Response,
    ) -> Option<(RequestId, Response)> {
        let Part { of, part, commands } = self.parts.remove(&request).expect("each part responds once");
        let failed = |failure| vec![Err(failure); commands];
        let outcomes = match response {
            Response::Redis(RedisResponse { body: Replies::Replies(replies), .. }) => {
                replies.into_iter().map(Ok).collect()
            }
            Response::Failed(failure) => failed(failure),
            Response::Gone { sent: true } => failed(RequestFailure::TimedOut),
            _ => failed(RequestFailure::TimedOutUnsent),
        };
        let whole = self.open.get_mut(&of).expect("the request waits for this partition");
        whole.outcomes.insert(part, outcomes);
        whole.missing -= 1;
        if whole.missing > 0 {
            return None;
        }
        let Divided { division, outcomes, .. } = self.open.remove(&of).expect("just found");
        let outcomes = division.merge(&outcomes);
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
