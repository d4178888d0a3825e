//! Responds to the senders of requests: clients of this node, other members, and other shards of
//! the keyspace.

use super::SpeculativeReplica;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::messages::redis_messages::{Origin, RedisRequest, RedisResponse, ToGroup};
use quorate_redis_data::{ShardRequest, ShardResponse};
use quorate_types::RequestFailure;

impl SpeculativeReplica {
    pub fn respond(
        &mut self,
        origin: Origin,
        mut response: Result<RedisResponse, RequestFailure>,
        out: &mut Vec<MachineEffect>,
    ) {
        let executed = self.execution_times.take(origin);
        response.iter_mut().for_each(|response| response.executed_us = executed.as_micros() as u64);
        if let Ok(RedisResponse { body, seen, .. }) = &mut response
            && matches!(
                body,
                ShardResponse::Vote(_) | ShardResponse::Decision { .. } | ShardResponse::Done
            )
        {
            // Another shard logs this index as a cause, so no power failure may lose its entry.
            *seen = self.causes.synced.min(*seen);
        }
        out.push(match origin {
            Origin::Here(sequence) => MachineEffect::Respond { sequence, response },
            Origin::Shard(group, number) => {
                let message = ToGroup::Responded { number, response };
                MachineEffect::ToNode(Input::FromMachine { group, message })
            }
            Origin::Member(to, number) => self.to_group(ToGroup::Respond { to, number, response }),
        });
    }

    pub(super) fn to_group(&self, message: ToGroup) -> MachineEffect {
        MachineEffect::ToNode(Input::FromMachine { group: self.group, message })
    }

    /// Returns requests that were not executed, because this leadership is over. Requests of this
    /// node's clients go to the front of the queue. Other members send theirs to the next leader.
    pub(super) fn return_requests(
        &mut self,
        requests: impl Iterator<Item = RedisRequest>,
        out: &mut Vec<MachineEffect>,
    ) {
        let mut again = Vec::new();
        for request in requests {
            match request.origin {
                Origin::Here(_) | Origin::Shard(..) => again.push(request),
                Origin::Member(..) => self.decline(request, out),
            }
        }
        self.queue.put_first(again);
    }

    /// Returns a request to another member without executing it. If it would have put something
    /// back, that member must do it.
    pub(super) fn decline(&mut self, request: RedisRequest, out: &mut Vec<MachineEffect>) {
        let response = match request.body {
            ShardRequest::Requeue { reply, .. } => {
                Ok(RedisResponse::new(ShardResponse::Replies(vec![reply]), self.applied().0))
            }
            _ => Err(RequestFailure::NoLeader),
        };
        self.respond(request.origin, response, out);
    }
}
