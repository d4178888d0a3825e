//! The outcomes of requests whose leader was lost before it responded.
//!
//! **Problem:** a member forwards a write, and the leader dies. The write may be in the log or not,
//! so neither the member nor its client may repeat it. **Idea:** an entry also contains the
//! responses to the forwarded requests that it executes. When a member applies an entry of a later
//! term, it knows all entries of the earlier leaders. So a request either has its response there,
//! or it was never executed and can be sent to the next leader. **Invariant:** a leader executes a
//! forwarded request only in the term that the request names.
//!
//! The responses are the key of an effect that changes nothing: it deletes a library of functions
//! that cannot exist.
//!
//! ```text
//! key  =  0 | (member | number | response, empty if it is too long)*
//! ```

use crate::messages::redis_messages::{Origin, Outcomes, OutcomesOfOthers, RedisRequest};
use quorate_redis_data::{Change, Effect, ShardResponse};
use quorate_types::codec::{Codec, DecodeError, Reader, Write, decode_whole};
use quorate_types::{Bytes, NodeId, Term, bug, reach};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// No library has a name that begins like this.
const START: u8 = 0;
/// The maximum size of a response in an entry, and of all of them.
const RESPONSE_LEN_MAX_BYTES: usize = 16 << 10;
const RESPONSES_LEN_MAX_BYTES: usize = 1 << 20;
/// How many responses a member keeps, and their maximum size. It needs those that the leader has
/// not sent yet, so the newest.
const KEPT_MAX: usize = 8_192;
const KEPT_LEN_MAX_BYTES: usize = 4 << 20;

/// The effect with the responses to forwarded requests. `database` is that of the libraries.
pub(super) fn effect(database: u16, responses: &[(RedisRequest, ShardResponse)]) -> Effect {
    let mut key = vec![START];
    let mut encoded = Vec::new();
    for (request, response) in responses {
        let Origin::Member(member, number) = request.origin else { continue };
        if request.body.can_repeat() {
            continue;
        }
        encoded.clear();
        if response.len_bytes() <= RESPONSE_LEN_MAX_BYTES && key.len() <= RESPONSES_LEN_MAX_BYTES {
            response.encode(&mut encoded);
        }
        (member, number).encode(&mut key);
        key.put_bytes(&encoded);
    }
    Effect { database, change: Change::Delete { key: key.into() } }
}

/// Removes the effect with the responses, and returns the members that have forwarded requests.
pub(crate) fn take_senders(effects: &mut Vec<Effect>) -> Vec<NodeId> {
    let mut kept = KeptResponses::new(NodeId::default(), true);
    kept.take(effects.last().map_or(0, |effect| effect.database), effects);
    let senders: BTreeSet<NodeId> = kept.responses.iter().map(|(member, ..)| *member).collect();
    senders.into_iter().collect()
}

/// The responses in applied entries.
#[derive(Default)]
pub(super) struct KeptResponses {
    me: NodeId,
    /// Whether requests of other nodes count, too: some have no copy of the log.
    keeps_all: bool,
    /// The term of the last applied entry.
    term: Term,
    /// Whether all entries of that term were applied here since the start.
    has_whole_term: bool,
    /// By the sender of the request, and its number.
    responses: VecDeque<(NodeId, u64, Bytes)>,
    len_bytes: usize,
    /// Responses up to these numbers were dropped.
    dropped: BTreeMap<NodeId, u64>,
    has_missed_some: bool,
    /// Whether this node has led in this term. Then it has sent the responses itself, and did not
    /// keep them.
    has_led: bool,
}

impl KeptResponses {
    pub fn new(me: NodeId, keeps_all: bool) -> KeptResponses {
        KeptResponses { me, keeps_all, ..KeptResponses::default() }
    }

    /// An entry with these effects is applied. Removes the one with the responses.
    pub fn take(&mut self, database: u16, effects: &mut Vec<Effect>) {
        let is_ours = |effect: &Effect| {
            effect.database == database
                && matches!(&effect.change, Change::Delete { key } if key.first() == Some(&START))
        };
        match effects.pop_if(|effect| is_ours(effect)) {
            Some(Effect { change: Change::Delete { key }, .. }) => {
                if self.read(&key).is_err() {
                    self.miss_some();
                }
            }
            _ if effects.is_empty() => {}
            _ => self.miss_some(),
        }
    }

    /// From now on, some nodes can be without a copy of the log.
    pub fn keep_all(&mut self) {
        self.has_whole_term &= std::mem::replace(&mut self.keeps_all, true);
    }

    /// An entry that this node has proposed is applied.
    pub fn note_own(&mut self) {
        self.has_led = true;
    }

    /// A snapshot has replaced entries of this term. The group knows which of its own requests they
    /// may contain.
    pub fn skip_entries(&mut self) {
        self.has_whole_term = false;
    }

    /// Any request until now may have been executed without a response here.
    fn miss_some(&mut self) {
        self.has_missed_some = true;
    }

    fn read(&mut self, key: &Bytes) -> Result<(), DecodeError> {
        let mut input = Reader::new(key.slice(1..));
        while input.remaining() > 0 {
            let member = NodeId(input.varint()?);
            let number = input.varint()?;
            let response = input.bytes()?;
            if member == self.me || self.keeps_all {
                self.len_bytes += response.len();
                // A copy, because it would keep the whole entry in memory.
                self.responses.push_back((member, number, Bytes::copy_from_slice(&response)));
            }
        }
        while (self.responses.len() > KEPT_MAX || self.len_bytes > KEPT_LEN_MAX_BYTES)
            && let Some((member, number, response)) = self.responses.pop_front()
        {
            self.len_bytes -= response.len();
            let dropped = self.dropped.entry(member).or_default();
            *dropped = number.max(*dropped);
        }
        Ok(())
    }

    /// An entry of `term` is applied. Returns the outcomes if it is the first one: those of this
    /// node's requests, and perhaps those of others.
    pub fn enter(&mut self, term: Term) -> Option<(Outcomes, Option<OutcomesOfOthers>)> {
        if term <= self.term {
            return None;
        }
        let next = KeptResponses {
            term,
            has_whole_term: self.term > Term(0),
            ..KeptResponses::new(self.me, self.keeps_all)
        };
        let before = std::mem::replace(self, next);
        let mut all: BTreeMap<NodeId, Outcomes> = BTreeMap::new();
        for (member, unknown_upto) in before.dropped {
            all.entry(member).or_default().unknown_upto = unknown_upto;
        }
        for (member, number, response) in before.responses {
            // The last response to a request counts: elements that were popped for a disconnected
            // client are put back.
            let response = decode_whole(response).ok();
            all.entry(member).or_default().responses.insert(number, response);
        }
        let mut own = all.remove(&self.me).unwrap_or_default();
        if before.has_missed_some {
            own.unknown_upto = u64::MAX;
        }
        let knows_all = before.has_whole_term && !before.has_missed_some;
        let mut since = if knows_all { before.term } else { term };
        reach!(
            "node: a leader knew no outcomes of the terms before the last one",
            if knows_all && since > Term(1)
        );
        bug!(EARLIER_OUTCOME_ASSUMED, since = Term(0));
        let informs_others = self.keeps_all && !before.has_led;
        Some((own, informs_others.then_some(OutcomesOfOthers { since, outcomes: all })))
    }
}

#[cfg(test)]
mod tests {
    use super::{KEPT_MAX, KeptResponses, effect};
    use crate::messages::redis_messages::{Origin, Outcomes, RedisRequest};
    use quorate_redis_data::{Change, Command, Effect, ShardRequest, ShardResponse};
    use quorate_resp::Reply;
    use quorate_types::{Bytes, LogIndex, NodeId, Term, Time};

    const LIBRARIES: u16 = 16;

    fn responded(
        origin: Origin,
        args: &[&'static [u8]],
        reply: Reply,
    ) -> (RedisRequest, ShardResponse) {
        let args = args.iter().map(|arg| Bytes::from_static(arg)).collect();
        let body = ShardRequest::Commands(vec![Command::parse(args, 0).unwrap()]);
        (
            RedisRequest {
                range_end: None,
                origin,
                body,
                deadline: Time(9),
                seen: LogIndex(0),
                max_staleness: None,
                is_repeated: false,
            },
            ShardResponse::Replies(vec![reply]),
        )
    }

    fn deletion() -> Effect {
        Effect { database: 0, change: Change::Delete { key: Bytes::from_static(b"\0") } }
    }

    #[test]
    fn a_member_finds_the_responses_to_its_own_writes() {
        let me = NodeId(2);
        let other = NodeId(3);
        let incr: &[&'static [u8]] = &[b"INCR", b"a"];
        let long = Reply::Bulk(vec![b'x'; 20_000].into());
        let responses = [
            responded(Origin::Member(me, 7), incr, Reply::Integer(1)),
            responded(Origin::Member(other, 8), incr, Reply::Integer(2)),
            responded(Origin::Here(9), incr, Reply::Integer(3)),
            responded(Origin::Member(me, 10), &[b"GET", b"a"], Reply::Null),
            responded(Origin::Member(me, 11), &[b"GETDEL", b"a"], long),
        ];
        let mut kept = KeptResponses::new(me, false);
        assert_eq!(kept.enter(Term(1)), Some((Outcomes::default(), None)));
        let mut effects = vec![deletion(), effect(LIBRARIES, &responses)];
        kept.take(LIBRARIES, &mut effects);
        assert_eq!(effects, [deletion()]);
        assert_eq!(kept.enter(Term(1)), None);
        let expect = [(7, Some(ShardResponse::Replies(vec![Reply::Integer(1)]))), (11, None)];
        let expect = Outcomes { responses: expect.into(), unknown_upto: 0 };
        assert_eq!(kept.enter(Term(2)), Some((expect, None)));
        assert_eq!(kept.enter(Term(3)), Some((Outcomes::default(), None)));
    }

    /// A new leader sends nodes without a copy the outcomes of their requests, but only if it has
    /// applied all entries of the previous term.
    #[test]
    fn a_member_that_has_applied_a_whole_term_knows_the_outcomes_of_all() {
        let me = NodeId(2);
        let other = NodeId(3);
        let mut kept = KeptResponses::new(me, true);
        let mut check = |miss: bool, term: u64, since: u64| {
            let response = responded(Origin::Member(other, 10 * term), &[b"INCR", b"a"], Reply::OK);
            kept.take(LIBRARIES, &mut vec![effect(LIBRARIES, &[response])]);
            if miss {
                kept.miss_some();
            }
            let (own, others) = kept.enter(Term(term)).unwrap();
            assert_eq!(own.unknown_upto == u64::MAX, miss);
            let others = others.unwrap();
            assert_eq!(
                (others.since, others.outcomes[&other].responses.len()),
                (Term(since), 1),
                "{term}"
            );
        };
        check(false, 3, 3);
        // Some entries of term 3 may have been applied before the start.
        check(false, 5, 5);
        check(false, 6, 5);
        check(true, 8, 8);
        check(false, 9, 8);
        kept.note_own();
        assert_eq!(kept.enter(Term(10)), Some((Outcomes::default(), None)), "it responds itself");
    }

    #[test]
    fn the_outcome_of_a_request_without_a_response_is_unknown() {
        let mut kept = KeptResponses::new(NodeId(2), false);
        kept.take(LIBRARIES, &mut vec![deletion()]);
        let unknown = Outcomes { unknown_upto: u64::MAX, ..Outcomes::default() };
        assert_eq!(kept.enter(Term(1)), Some((unknown, None)), "an entry lacks the responses");
        for number in 0..KEPT_MAX as u64 + 5 {
            let response =
                responded(Origin::Member(NodeId(2), number), &[b"INCR", b"a"], Reply::OK);
            kept.take(LIBRARIES, &mut vec![effect(LIBRARIES, &[response])]);
        }
        let (outcomes, _) = kept.enter(Term(2)).unwrap();
        assert_eq!((outcomes.responses.len(), outcomes.unknown_upto), (KEPT_MAX, 4));
    }
}
