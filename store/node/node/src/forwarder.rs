//! Numbers, batches and deduplicates forwarded requests.
//!
//! Keyspaces with and without a leader differ only in where a request goes, and in when it may be
//! sent again. Their modules `forwarding` decide that.
//!
//! **Invariant:** a message is accepted at most once, and a response matches only its own request,
//! even after a restart.

use crate::coverage_points;
use crate::forwarded::send;
use crate::input::Effect;
use crate::messages::redis_messages::{
    ForwardedRequest, Origin, Quorum, RedisMessage, RedisRequest, RequestBatch,
};
use quorate_consensus::raft::{ForwardId, SeenForwards};
use quorate_types::{GroupId, NodeId, Rng, Term, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of requests that wait for other nodes, in each shard.
pub(crate) const REQUESTS_MAX: usize = 65_536;
/// For how many terms a leader remembers its messages. A request can still be on its way after the
/// next election.
const TERMS_MAX: usize = 4;
/// The size of a message with several requests.
const BATCH_LEN_BYTES: usize = 1 << 20;

/// The receiver of requests, and what is equal for all requests in a message.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub group: GroupId,
    pub to: NodeId,
    /// 0 in keyspaces without a leader.
    pub term: Term,
    pub quorum: Quorum,
}

/// `T` is what the retry policy keeps about a request until its response arrives.
pub(crate) struct Forwarder<T> {
    /// Identifies the last message with requests.
    forward: ForwardId,
    last_number: u64,
    sent: BTreeMap<u64, T>,
    /// The messages that have arrived from each node, for the last terms that this node has led.
    seen: BTreeMap<Term, BTreeMap<NodeId, SeenForwards>>,
}

impl<T> Forwarder<T> {
    /// `seed` differs from start to start.
    pub fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let forward = ForwardId { incarnation: rng.next_u64(), number: 0 };
        Forwarder {
            forward,
            last_number: rng.next_u64() >> 1,
            sent: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    }

    /// The number of the last request.
    pub fn last_number(&self) -> u64 {
        self.last_number
    }

    /// A number for a request that is sent in another way.
    pub fn take_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The requests that wait for a response, by their numbers.
    pub fn sent(&self) -> &BTreeMap<u64, T> {
        &self.sent
    }

    pub fn sent_mut(&mut self) -> impl Iterator<Item = (u64, &mut T)> {
        self.sent.iter_mut().map(|(number, sent)| (*number, sent))
    }

    pub fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.sent.get_mut(&number)
    }

    /// Stops waiting for the response to a request.
    pub fn take(&mut self, number: u64) -> Option<T> {
        self.sent.remove(&number)
    }

    /// Takes the requests for which `has_ended` is true, oldest first.
    pub fn take_ended(&mut self, mut has_ended: impl FnMut(&mut T) -> bool) -> Vec<T> {
        let ended: Vec<u64> = self
            .sent_mut()
            .filter_map(|(number, sent)| has_ended(sent).then_some(number))
            .collect();
        ended.into_iter().filter_map(|number| self.take(number)).collect()
    }

    /// Gives requests their numbers, and sends them in as few messages as possible.
    pub fn send(
        &mut self,
        route: Route,
        requests: impl Iterator<Item = (ForwardedRequest, T)>,
        out: &mut Vec<Effect>,
    ) {
        let mut batch = Vec::with_capacity(requests.size_hint().0);
        let mut first = self.last_number + 1;
        let mut len_bytes = 0;
        for (request, sent) in requests {
            self.last_number += 1;
            self.sent.insert(self.last_number, sent);
            let own_len_bytes = request.body.len_bytes();
            if len_bytes + own_len_bytes > BATCH_LEN_BYTES {
                self.send_numbered(route, first, std::mem::take(&mut batch), out);
                first = self.last_number;
                len_bytes = 0;
            }
            len_bytes += own_len_bytes;
            batch.push(request);
        }
        self.send_numbered(route, first, batch, out);
    }

    /// Sends one message with requests that have the numbers from `first` on.
    pub fn send_numbered(
        &mut self,
        route: Route,
        first: u64,
        requests: Vec<ForwardedRequest>,
        out: &mut Vec<Effect>,
    ) {
        if !requests.is_empty() {
            self.forward.number += 1;
            let Route { group, to, term, quorum } = route;
            let batch = RequestBatch { term, forward: self.forward, first, quorum, requests };
            send(group, to, RedisMessage::Requests(batch), out);
        }
    }

    /// Whether this node knows which messages of `term` it has received.
    pub fn remembers(&self, term: Term) -> bool {
        self.seen.contains_key(&term)
    }

    /// Keeps the messages of `term`, in place of those of the oldest one. It must not be a term
    /// that was forgotten.
    pub fn remember(&mut self, term: Term) -> &mut BTreeMap<NodeId, SeenForwards> {
        if self.seen.len() == TERMS_MAX && !self.remembers(term) {
            self.seen.pop_first();
        }
        self.seen.entry(term).or_default()
    }

    /// The requests in a message, unless it has arrived before. Its term must be current or
    /// remembered.
    pub fn receive(
        &mut self,
        from: NodeId,
        sent_at: Time,
        batch: RequestBatch,
    ) -> Option<Vec<RedisRequest>> {
        let mut is_new = self.remember(batch.term).entry(from).or_default().insert(batch.forward);
        bug!(DUPLICATE_COMMAND_EXECUTED, is_new = true);
        if !is_new {
            coverage_points::REQUEST_REPEATED.reach();
            return None;
        }
        let request = |(number, ForwardedRequest { body, range_end, timeout_ms, seen })| {
            // A request is not executed after its client has stopped waiting.
            let deadline = sent_at + Duration::from_millis(timeout_ms);
            // The sender could not prove that its data is recent enough, and its message does not
            // contain the bound. So a leader proves that it still leads.
            let max_staleness = Some(Duration::ZERO);
            RedisRequest {
                range_end,
                seen,
                max_staleness,
                ..RedisRequest::new(Origin::Member(from, number), body, deadline)
            }
        };
        Some((batch.first..).zip(batch.requests).map(request).collect())
    }
}

/// A request for another node, which has `timeout` for it.
pub(crate) fn forwarded(request: &RedisRequest, timeout: Duration) -> ForwardedRequest {
    // Rounded up, or the receiver would give up too early.
    let timeout_ms = timeout.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
    ForwardedRequest {
        body: request.body.clone(),
        range_end: request.range_end,
        timeout_ms,
        seen: request.seen,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::peer::PeerMessage;
    use quorate_redis_data::{Command, ShardRequest};
    use quorate_types::Bytes;

    /// Sends values of these sizes, which the sender also keeps.
    fn batches(
        sender: &mut Forwarder<usize>,
        term: u64,
        lens_bytes: &[usize],
    ) -> Vec<RequestBatch> {
        let request = |len_bytes: &usize| {
            let args = vec![
                Bytes::from_static(b"SET"),
                Bytes::from_static(b"a"),
                vec![0; *len_bytes].into(),
            ];
            let body = ShardRequest::Commands(vec![Command::parse(args, 0).unwrap()]);
            (
                forwarded(
                    &RedisRequest::new(Origin::Here(1), body, Time(0)),
                    Duration::from_micros(1),
                ),
                *len_bytes,
            )
        };
        let route =
            Route { group: GroupId(1), to: NodeId(2), term: Term(term), quorum: Quorum::default() };
        let mut out = Vec::new();
        sender.send(route, lens_bytes.iter().map(request), &mut out);
        let batch = |effect| match effect {
            Effect::Send { message: PeerMessage::Redis(RedisMessage::Requests(batch)), .. } => {
                batch
            }
            other => panic!("{other:?}"),
        };
        out.into_iter().map(batch).collect()
    }

    #[test]
    fn requests_are_numbered_across_messages_of_a_limited_size() {
        let mut sender = Forwarder::new(1);
        let before = sender.last_number();
        let large = 2 * BATCH_LEN_BYTES;
        let sent = batches(&mut sender, 1, &[large, 1, 2, large, 3]);
        let shapes: Vec<_> =
            sent.iter().map(|batch| (batch.first - before, batch.requests.len())).collect();
        assert_eq!(shapes, [(1, 1), (2, 2), (4, 1), (5, 1)]);
        assert_eq!([3, 3].map(|number| sender.take(before + number)), [Some(2), None]);
        assert_eq!(sender.take_ended(|len_bytes| *len_bytes < large), [1, 3]);
        assert_eq!(sender.sent().len(), 2);
    }

    #[test]
    fn a_message_is_accepted_once_and_a_restarted_sender_uses_other_numbers() {
        let mut receiver = Forwarder::<()>::new(3);
        let [before, after] =
            [1, 2].map(|seed| batches(&mut Forwarder::new(seed), 7, &[1]).remove(0));
        assert_ne!(before.first, after.first);
        for batch in [before, after] {
            let accepted = receiver.receive(NodeId(1), Time(0), batch.clone()).unwrap();
            assert_eq!(accepted[0].origin, Origin::Member(NodeId(1), batch.first));
            assert_eq!(accepted[0].deadline, Time::from_millis(1), "the timeout is rounded up");
            assert!(receiver.receive(NodeId(1), Time(0), batch).is_none());
        }
        assert!(receiver.remembers(Term(7)) && !receiver.remembers(Term(6)));
    }
}
