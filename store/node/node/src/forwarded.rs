//! Requests that one node forwards to another, and the responses on their way back.

use crate::input::Effect;
use crate::machine::redis::FORWARDED_LEN_MAX_BYTES;
use crate::messages::peer::PeerMessage;
use crate::messages::redis_messages::{Origin, RedisMessage, RedisResponse, ToMachine};
use quorate_redis_data::{Refusal, ShardResponse};
use quorate_resp::Reply;
use quorate_types::{GroupId, NodeId, RequestFailure};

/// Sends the response to a client of this node, or to the member whose client it is.
pub(crate) fn respond(
    group: GroupId,
    origin: Origin,
    response: Result<RedisResponse, RequestFailure>,
    out: &mut Vec<Effect>,
) {
    out.push(match (origin, response) {
        (Origin::Here(sequence), Ok(response)) => Effect::Respond { sequence, response },
        (Origin::Here(sequence), Err(failure)) => Effect::Fail { sequence, failure },
        (Origin::Shard(group, number), response) => {
            Effect::Redis { group, message: ToMachine::Responded { number, response } }
        }
        (Origin::Member(to, number), mut response) => {
            if let Ok(RedisResponse { body, .. }) = &mut response
                && body.len_bytes() > FORWARDED_LEN_MAX_BYTES
            {
                *body = too_long(body);
            }
            return send(group, to, RedisMessage::Response { number, response }, out);
        }
    });
}

pub(crate) fn fail(group: GroupId, origin: Origin, failure: RequestFailure, out: &mut Vec<Effect>) {
    respond(group, origin, Err(failure), out);
}

/// Replaces a response that is too long for a client of another member.
fn too_long(response: &ShardResponse) -> ShardResponse {
    let error = Reply::error(
        "ERR the command was executed, but the reply is too long to forward (48 MiB): request less at a time, or connect \
         to the leader",
    );
    match response {
        ShardResponse::Replies(replies) => ShardResponse::Replies(vec![error; replies.len()]),
        ShardResponse::Stopped { replies, refusal } => {
            ShardResponse::Stopped { replies: vec![error; replies.len()], refusal: refusal.clone() }
        }
        ShardResponse::Committed(shards) => ShardResponse::Committed(
            shards.iter().map(|all| vec![error.clone(); all.len()]).collect(),
        ),
        ShardResponse::Session { response, .. } => too_long(response),
        _ => ShardResponse::Refused(Refusal::Error(error)),
    }
}

pub(crate) fn send(group: GroupId, to: NodeId, message: RedisMessage, out: &mut Vec<Effect>) {
    out.push(Effect::Send { to, group, message: PeerMessage::Redis(message) });
}
