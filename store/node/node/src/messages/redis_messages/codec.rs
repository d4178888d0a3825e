//! The messages between members about Redis requests.

use super::{Outcomes, Quorum, RedisResponse};
use quorate_consensus::raft::{Configuration, ForwardId};
use quorate_redis_data::ShardRequest;
use quorate_types::codec::{Codec, DecodeError, Reader, Tagged};
use quorate_types::layout::or_zero;
use quorate_types::{LogIndex, RequestFailure, Term, layout};
use std::time::Duration;

/// Requests with the declared quorum. Others have another number, and start with their quorum.
const REQUESTS: u8 = 1;
const REQUESTS_WITH_QUORUM: u8 = 4;

/// A message between two members.
#[derive(Clone, PartialEq, Debug)]
pub enum RedisMessage {
    /// Requests for the leader.
    Requests(RequestBatch),
    /// A read for any replica whose data is at most this stale.
    StaleRead { number: u64, max_staleness: Duration, read: Box<ForwardedRequest> },
    /// The response to a forwarded request.
    Response { number: u64, response: Result<RedisResponse, RequestFailure> },
    /// The client of this request has disconnected.
    Cancel { number: u64 },
    /// The leader still runs the script of this request.
    ScriptRuns { number: u64 },
    /// The sender leads the group in this term. This and the next two messages are for nodes
    /// without a copy of the group, so they only occur if groups are placed on a few nodes.
    Leads { term: Term, members: Configuration },
    /// The response to `Leads`.
    Present {
        /// Whether the sender does not know yet that it is not a member any more.
        is_uninformed: bool,
    },
    /// The outcomes of the receiver's requests to leaders of terms before `term`.
    Outcomes {
        term: Term,
        /// Nothing is known about requests to leaders of terms before this one.
        since: Term,
        /// The log position that the responses show.
        seen: LogIndex,
        outcomes: Outcomes,
    },
}

/// Requests that are forwarded together.
#[derive(Clone, PartialEq, Debug)]
pub struct RequestBatch {
    /// The term for which the receiver must be the leader.
    pub term: Term,
    /// Identifies the message.
    pub forward: ForwardId,
    /// The number of the first request. The others follow without gaps.
    pub first: u64,
    /// The quorum that the requests require, in a keyspace without a leader.
    pub quorum: Quorum,
    /// In order of arrival.
    pub requests: Vec<ForwardedRequest>,
}

/// A request that is forwarded to the leader.
#[derive(Clone, PartialEq, Debug)]
pub struct ForwardedRequest {
    pub body: ShardRequest,
    /// As in [`RedisRequest`](super::RedisRequest).
    pub range_end: Option<u16>,
    /// The time for the leader's response.
    pub timeout_ms: u64,
    /// The log position that the client's session has seen.
    pub seen: LogIndex,
}

layout! {
    enum RedisMessage: "redis message" {
        2 = Response { number, response as result },
        3 = Cancel { number },
        5 = ScriptRuns { number },
        6 = Leads { term, members },
        7 = Present { is_uninformed },
        8 = Outcomes { term, since, seen, outcomes },
        9 = StaleRead { number, max_staleness, read },
        in 1..=4 = Requests,
    }
    struct ForwardedRequest { timeout_ms, seen, range_end, body }
    struct RedisResponse { seen, executed_us, body }
    struct Outcomes { unknown_upto, responses }
    struct Quorum { reads as or_zero, writes as or_zero }
}

/// 0 and the response, or the number of the failure.
mod result {
    use super::{Codec, DecodeError, Reader, RedisResponse, RequestFailure, Tagged};

    pub fn encode(result: &Result<RedisResponse, RequestFailure>, out: &mut Vec<u8>) {
        match result {
            Ok(response) => {
                out.push(0);
                response.encode(out);
            }
            Err(failure) => failure.encode(out),
        }
    }

    pub fn decode(
        input: &mut Reader,
    ) -> Result<Result<RedisResponse, RequestFailure>, DecodeError> {
        match input.u8()? {
            0 => input.read().map(Ok),
            number => RequestFailure::decode_as(number, input).map(Err),
        }
    }
}

impl Tagged for RequestBatch {
    fn encode_with(&self, out: &mut Vec<u8>, between: impl FnOnce(&mut Vec<u8>)) {
        let is_declared = self.quorum == Quorum::default();
        out.push(if is_declared { REQUESTS } else { REQUESTS_WITH_QUORUM });
        between(out);
        if !is_declared {
            self.quorum.encode(out);
        }
        (self.term, self.forward, self.first).encode(out);
        self.requests.encode(out);
    }

    fn decode_as(number: u8, input: &mut Reader) -> Result<Self, DecodeError> {
        let quorum = if number == REQUESTS { Quorum::default() } else { input.read()? };
        let (term, forward, first) = input.read()?;
        Ok(RequestBatch { term, forward, first, quorum, requests: input.read()? })
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Codec, Configuration, ForwardId, ForwardedRequest, LogIndex, Outcomes, Quorum,
        RedisMessage, RedisResponse, RequestBatch, RequestFailure, Tagged, Term,
    };
    use quorate_redis_data::{Command, ShardRequest, ShardResponse};
    use quorate_resp::Reply;
    use quorate_types::codec::{Reader, decode_whole};
    use quorate_types::{Bytes, NodeId};

    fn check(message: RedisMessage) {
        let bytes = Bytes::from(message.encoded());
        for len in 0..bytes.len() {
            assert!(decode_whole::<RedisMessage>(bytes.slice(..len)).is_err());
        }
        assert_eq!(decode_whole(bytes), Ok(message));
    }

    #[test]
    fn messages_can_be_decoded() {
        let command =
            Command::parse(vec![Bytes::from_static(b"GET"), Bytes::from_static(b"k")], 3).unwrap();
        let request = ForwardedRequest {
            range_end: None,
            body: ShardRequest::Commands(vec![command]),
            timeout_ms: 5000,
            seen: LogIndex(9),
        };
        for quorum in [Quorum::default(), Quorum { reads: None, writes: Some(3) }] {
            check(RedisMessage::Requests(RequestBatch {
                term: Term(4),
                forward: ForwardId { incarnation: u64::MAX, number: 1 },
                first: 1 << 60,
                quorum,
                requests: vec![request.clone(), request.clone()],
            }));
        }
        let body = ShardResponse::Replies(vec![Reply::Integer(5)]);
        check(RedisMessage::Response {
            number: 7,
            response: Ok(RedisResponse::new(body, LogIndex(300))),
        });
        for number in 1..=9 {
            let failure =
                RequestFailure::decode_as(number, &mut Reader::new(Bytes::new())).unwrap();
            check(RedisMessage::Response { number: 7, response: Err(failure) });
        }
        let max_staleness = std::time::Duration::from_secs(10);
        check(RedisMessage::StaleRead { number: 7, max_staleness, read: Box::new(request) });
        check(RedisMessage::Cancel { number: 1 << 40 });
        check(RedisMessage::ScriptRuns { number: 1 << 40 });
        let members = Configuration::of_voters(vec![NodeId(1), NodeId(300)]);
        check(RedisMessage::Leads { term: Term(300), members });
        check(RedisMessage::Present { is_uninformed: true });
        let response = ShardResponse::Replies(vec![Reply::Integer(1)]);
        let outcomes =
            Outcomes { responses: [(7, Some(response)), (8, None)].into(), unknown_upto: 6 };
        check(RedisMessage::Outcomes {
            term: Term(4),
            since: Term(3),
            seen: LogIndex(300),
            outcomes,
        });
    }
}
