//! Forwards requests for data that other nodes store.
//!
//! **Problem:** clients connect to any node, but each shard of a sharded keyspace is only on a few
//! nodes.
//!
//! **Idea:** the node forwards a request to the nearest replica of the shard. Among equally near
//! ones, it uses the same one as long as it responds, so that clients see their own writes.
//!
//! **Invariants:** no write is executed twice. It is sent to another replica only if the first one
//! has certainly not executed it. No write is executed long after its client got an error, because
//! it would overwrite newer data. A partition can delay a message for seconds, so replicas refuse
//! old requests. They also refuse those from before their restart, because they have forgotten
//! which ones they have seen.
//!
//! At most one replica takes a snapshot for a backup, so its chunks cannot come from two. Without a
//! response, the first chunk fails, and the reader starts again with a new number.
//!
//! Replicas that the failure detector suspects are used last. A slow read is also sent to a second
//! replica (a hedged request), if both have equally good data: because the read belongs to a
//! session, or because it contacts several replicas anyway.

use super::requests::QuorumRequest;
use super::{SWEEP_INTERVAL, admit};
use crate::coverage_points;
use crate::forwarded::{fail, respond};
use crate::forwarder::{self, Forwarder, REQUESTS_MAX, Route};
use crate::input::Effect;
use crate::messages::redis_messages::{
    ForwardedRequest, Origin, RedisRequest, RedisResponse, RequestBatch,
};
use crate::proximity::Proximity;
use quorate_redis_data::ShardRequest;
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, Term, Time, bug, reach};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// If a replica does not respond within this time, another one is used. Reads are sent again, and
/// writes may end with an unknown outcome. So replicas refuse requests that are older than this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// After a replica has failed, requests do not return to a nearer one for this long.
const RETURN_DELAY: Duration = Duration::from_secs(5);
/// After this time, a second replica gets the same read.
const HEDGE_DELAY: Duration = Duration::from_millis(200);

struct Sent {
    queued: QuorumRequest,
    to: NodeId,
    at: Time,
    /// The number of replicas that have received it.
    attempts: usize,
    /// A second replica has also received it. The first response is used.
    is_hedged: bool,
}

pub struct Forwarding {
    group: GroupId,
    forwarder: Forwarder<Sent>,
    /// Requests that no replica accepts at the moment, and their number of attempts.
    waiting: Vec<(QuorumRequest, usize)>,
    /// Other replicas with the data, in order of preference.
    replicas: Vec<NodeId>,
    pub(super) proximity: Proximity,
    /// Whether the keyspace has declared `replicas`. Otherwise, clients expect the data of their
    /// own node, and only backups are forwarded.
    pub(super) takes_all_requests: bool,
    /// When requests can return to the nearest replica.
    return_at: Time,
    /// The nodes that the failure detector suspects.
    suspected: Arc<BTreeSet<NodeId>>,
    /// The nodes that this one has not reached for seconds.
    unreachable: Arc<BTreeSet<NodeId>>,
    /// Reads contact several replicas, whichever one executes them.
    has_quorum_reads: bool,
    sweep_at: Option<Time>,
    /// When this replica was opened, unless it is new.
    pub(super) reopened_at: Option<Time>,
}

impl Forwarding {
    /// `seed` differs from start to start.
    pub fn new(group: GroupId, has_quorum_reads: bool, seed: u64) -> Forwarding {
        Forwarding {
            group,
            forwarder: Forwarder::new(seed),
            waiting: Vec::new(),
            replicas: Vec::new(),
            proximity: Proximity::default(),
            takes_all_requests: false,
            return_at: Time(0),
            suspected: Arc::default(),
            unreachable: Arc::default(),
            has_quorum_reads,
            sweep_at: None,
            reopened_at: None,
        }
    }

    pub fn set_quorum_reads(&mut self, has_quorum_reads: bool) {
        self.has_quorum_reads = has_quorum_reads;
    }

    pub fn len(&self) -> usize {
        self.forwarder.sent().len() + self.waiting.len()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.sweep_at
    }

    /// Sets the other replicas with the data, nearest first. Empty if only this node has it.
    pub fn set_replicas(&mut self, replicas: Vec<NodeId>) {
        let first = self.replicas.first().copied();
        self.replicas = replicas;
        // Clients see their own writes as long as the replica stays the same.
        while self.replicas.contains(&first.unwrap_or_default())
            && self.replicas.first().copied() != first
        {
            self.replicas.rotate_left(1);
        }
        self.avoid_suspected();
    }

    /// Sets the nodes that the failure detector suspects.
    pub fn set_suspected(&mut self, nodes: Arc<BTreeSet<NodeId>>) {
        self.suspected = nodes;
        self.avoid_suspected();
    }

    /// Sets the nodes that this one has not reached for seconds.
    pub fn set_unreachable(&mut self, nodes: Arc<BTreeSet<NodeId>>) {
        self.unreachable = nodes;
    }

    /// The next requests go to a replica that probably responds, if there is one.
    fn avoid_suspected(&mut self) {
        let responds = |replica: &NodeId| !self.suspected.contains(replica);
        if let Some(first) = self.replicas.iter().position(responds) {
            self.replicas.rotate_left(first);
        }
    }

    /// The next requests go to a nearer replica, if one probably responds.
    fn prefer_nearest(&mut self) {
        let is_away = |node| self.suspected.contains(&node) || self.unreachable.contains(&node);
        // The sort is stable, so the present replica stays before equally near ones.
        self.replicas.sort_by_key(|node| (is_away(*node), self.proximity.distance(*node)));
    }

    /// Whether another replica can execute requests.
    pub fn is_possible(&self) -> bool {
        !self.replicas.is_empty()
    }

    /// Sends requests to another replica. Requests from other nodes are returned, because these
    /// nodes also know the replicas.
    pub fn forward(
        &mut self,
        now: Time,
        requests: impl IntoIterator<Item = QuorumRequest>,
        out: &mut Vec<Effect>,
    ) {
        let mut new = Vec::new();
        for queued in requests {
            if matches!(queued.0.origin, Origin::Member(..)) {
                fail(self.group, queued.0.origin, RequestFailure::NoLeader, out);
            } else if self.len() + new.len() >= REQUESTS_MAX {
                fail(self.group, queued.0.origin, RequestFailure::Overloaded, out);
            } else {
                new.push((queued, 0));
            }
        }

        if now >= self.return_at {
            self.prefer_nearest();
        }
        self.send(now, new, out);
    }

    fn send(&mut self, now: Time, requests: Vec<(QuorumRequest, usize)>, out: &mut Vec<Effect>) {
        if requests.is_empty() {
            return;
        }
        self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
        if self.replicas.is_empty() {
            return self.waiting.extend(requests);
        }

        let Some(first) =
            self.replicas.iter().position(|replica| !self.unreachable.contains(replica))
        else {
            for ((request, _), _) in requests {
                fail(self.group, request.origin, RequestFailure::TooFewReplicas, out);
            }
            return;
        };
        self.replicas.rotate_left(first);
        let to = self.replicas[0];
        coverage_points::FORWARDED_TO_REPLICA.reach();

        // A batch has one quorum, so consecutive requests with the same one are sent together.
        let mut requests = requests.into_iter().peekable();
        while let Some(&((_, quorum), _)) = requests.peek() {
            let alike = std::iter::from_fn(|| requests.next_if(|((_, other), _)| *other == quorum));
            let prepare = |(queued, attempts): (QuorumRequest, usize)| {
                (
                    forwarded(now, &queued.0),
                    Sent { queued, to, at: now, attempts: attempts + 1, is_hedged: false },
                )
            };
            self.forwarder.send(
                Route { group: self.group, to, term: Term(0), quorum },
                alike.map(prepare),
                out,
            );
        }
    }

    /// Sends slow reads to a second replica.
    fn hedge(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(to) = self.replicas.get(1).copied().filter(|to| !self.suspected.contains(to))
        else {
            return;
        };

        let has_quorum_reads = self.has_quorum_reads;
        let is_slow = |(_, sent): &(u64, &mut Sent)| {
            let (request, quorum) = &sent.queued;
            let can_hedge = has_quorum_reads
                || quorum.reads > Some(1)
                || matches!(request.body, ShardRequest::Session { .. });
            let can_hedge = can_hedge && !admit::is_backup(&request.body);
            let is_late = now.since(sent.at) >= HEDGE_DELAY;
            is_late && can_hedge && request.body.is_read() && !sent.is_hedged && sent.to != to
        };

        let mut hedged = Vec::new();
        for (number, sent) in self.forwarder.sent_mut().filter(is_slow) {
            sent.is_hedged = true;
            let (request, quorum) = &sent.queued;
            hedged.push((number, *quorum, forwarded(now, request)));
        }
        for (number, quorum, request) in hedged {
            let route = Route { group: self.group, to, term: Term(0), quorum };
            self.forwarder.send_numbered(route, number, vec![request], out);
        }
    }

    /// Receives requests from another node. Returns none if they were already received, or are too
    /// old.
    pub fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        sent_at: Time,
        batch: RequestBatch,
        out: &mut Vec<Effect>,
    ) -> Vec<QuorumRequest> {
        let quorum = batch.quorum;
        let Some(requests) = self.forwarder.receive(from, sent_at, batch) else {
            return Vec::new();
        };

        let mut may_be_duplicate =
            self.reopened_at.is_some_and(|reopened_at| sent_at < reopened_at);
        reach!("node: a forwarded request was older than its replica", if may_be_duplicate);
        bug!(DUPLICATE_AFTER_RESTART, may_be_duplicate = false);
        if may_be_duplicate {
            for request in requests {
                // The outcome of a write is unknown, so its sender must not try another replica.
                let failure = if request.body.is_read() {
                    RequestFailure::NoLeader
                } else {
                    RequestFailure::TimedOut
                };
                fail(self.group, request.origin, failure, out);
            }
            return Vec::new();
        }

        let mut is_late = now.since(sent_at) >= RESPONSE_TIMEOUT;
        bug!(LATE_REQUEST_EXECUTED, is_late = false);
        if is_late {
            coverage_points::REQUEST_LATE.reach();
            for request in &requests {
                fail(self.group, request.origin, RequestFailure::NoLeader, out);
            }
            return Vec::new();
        }
        requests.into_iter().map(|request| (request, quorum)).collect()
    }

    pub fn on_response(
        &mut self,
        now: Time,
        number: u64,
        response: Result<RedisResponse, RequestFailure>,
        out: &mut Vec<Effect>,
    ) {
        let Some(Sent { queued, to, attempts, .. }) = self.forwarder.take(number) else { return };
        // The request was not executed there, but another replica may be able to do it. A replica
        // on the other side of a partition is not.
        let is_unable = match &response {
            Err(
                RequestFailure::NoLeader | RequestFailure::Loading | RequestFailure::DiskFailed,
            ) => true,
            Err(RequestFailure::TooFewReplicas | RequestFailure::Overloaded) => {
                attempts < self.responding()
            }
            _ => false,
        };
        if !is_unable {
            return respond(self.group, queued.0.origin, response, out);
        }

        self.give_up(now, to);
        if attempts < self.replicas.len() {
            self.send(now, vec![(queued, attempts)], out);
        } else {
            self.waiting.push((queued, 0));
        }
    }

    /// Sends the next requests to another replica.
    fn give_up(&mut self, now: Time, replica: NodeId) {
        if self.replicas.first() == Some(&replica) {
            self.return_at = now + RETURN_DELAY;
            self.replicas.rotate_left(1);
            self.avoid_suspected();
        }
    }

    /// The number of replicas that are not suspected.
    fn responding(&self) -> usize {
        self.replicas.iter().filter(|replica| !self.suspected.contains(replica)).count()
    }

    /// Ends requests whose deadline has passed, and stops using replicas that do not respond.
    pub fn sweep(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.sweep_at.is_none_or(|at| at > now) {
            return;
        }

        self.hedge(now, out);
        let is_silent = |sent: &Sent| now.since(sent.at) >= RESPONSE_TIMEOUT;
        if let Some(to) =
            self.forwarder.sent().values().find(|sent| is_silent(sent)).map(|sent| sent.to)
        {
            self.give_up(now, to);
        }

        let mut again = std::mem::take(&mut self.waiting);
        let is_repeatable = |request: &RedisRequest| {
            bug!(DUPLICATE_COMMAND_EXECUTED, return true);
            request.body.is_read()
        };
        let suspected = self.suspected.clone();
        // The outcome of a write to a dead node stays unknown, so its client does not need to wait
        // any longer.
        let is_lost = |sent: &Sent| is_silent(sent) && suspected.contains(&sent.to);
        let has_ended = |sent: &mut Sent| {
            let (request, _) = &sent.queued;
            request.deadline <= now || is_lost(sent) || is_silent(sent) && is_repeatable(request)
        };

        for Sent { queued, attempts, .. } in self.forwarder.take_ended(has_ended) {
            let (request, _) = &queued;
            let takes_snapshot = admit::backup_chunk(&request.body) == Some(0);
            if request.deadline > now && is_repeatable(request) && !takes_snapshot {
                coverage_points::READ_FORWARDED_AGAIN.reach();
                again.push((queued, attempts));
            } else {
                let is_read = request.body.is_read();
                let failure =
                    if is_read { RequestFailure::NotApplied } else { RequestFailure::TimedOut };
                fail(self.group, request.origin, failure, out);
            }
        }

        let (again, late) = again.into_iter().partition(|((request, _), _)| request.deadline > now);
        let late: Vec<(QuorumRequest, usize)> = late;
        for ((request, _), _) in late {
            fail(self.group, request.origin, RequestFailure::NotApplied, out);
        }
        self.sweep_at = (self.len() > 0).then(|| now + SWEEP_INTERVAL);
        self.send(now, again, out);
    }
}

fn forwarded(now: Time, request: &RedisRequest) -> ForwardedRequest {
    ForwardedRequest {
        seen: LogIndex(0),
        ..forwarder::forwarded(request, request.deadline.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::{Forwarding, HEDGE_DELAY, QuorumRequest, RESPONSE_TIMEOUT, RETURN_DELAY};
    use crate::input::Effect;
    use crate::messages::peer::PeerMessage;
    use crate::messages::redis_messages::{
        Origin, Quorum, RedisMessage, RedisRequest, RedisResponse,
    };
    use quorate_redis_data::{Command, ShardRequest, ShardResponse};
    use quorate_types::{Bytes, GroupId, LogIndex, NodeId, RequestFailure, Time};
    use std::sync::Arc;
    use std::time::Duration;

    const START: Time = Time(1);

    fn queued(client: u64, args: &[&'static str]) -> QuorumRequest {
        let args = args.iter().map(|arg| Bytes::from_static(arg.as_bytes())).collect();
        let body = ShardRequest::Commands(vec![Command::parse(args, 0).expect("a command")]);
        let origin = Origin::Here(client);
        let deadline = START + Duration::from_secs(5);
        (RedisRequest::new(origin, body, deadline), Quorum::default())
    }

    /// On a node without the data, which is stored on nodes 2, 3 and 4.
    fn forwarding(has_quorum_reads: bool) -> Forwarding {
        let mut forwarding = Forwarding::new(GroupId(7), has_quorum_reads, 1);
        forwarding.set_replicas([2, 3, 4].map(NodeId).to_vec());
        forwarding
    }

    /// The receivers of requests, with the number of the first one.
    fn sent(out: &[Effect]) -> Vec<(NodeId, u64)> {
        let request = |effect: &Effect| match effect {
            Effect::Send {
                to, message: PeerMessage::Redis(RedisMessage::Requests(batch)), ..
            } => Some((*to, batch.first)),
            _ => None,
        };
        out.iter().filter_map(request).collect()
    }

    fn suspect(forwarding: &mut Forwarding, nodes: &[u64]) {
        forwarding.set_suspected(Arc::new(nodes.iter().copied().map(NodeId).collect()));
    }

    #[test]
    fn suspected_nodes_are_used_last() {
        let mut forwarding = forwarding(false);
        let mut out = Vec::new();
        for (suspected, expect) in
            [(&[][..], 2), (&[2, 3], 4), (&[], 4), (&[4], 2), (&[2, 3, 4], 2)]
        {
            suspect(&mut forwarding, suspected);
            out.clear();
            forwarding.forward(START, [queued(1, &["GET", "a"])], &mut out);
            assert_eq!(sent(&out)[0].0, NodeId(expect), "{suspected:?}");
        }
    }

    #[test]
    fn requests_return_to_the_nearest_replica() {
        let mut forwarding = forwarding(false);
        let read = |forwarding: &mut Forwarding, now| {
            let mut out = Vec::new();
            forwarding.forward(now, [queued(1, &["GET", "a"])], &mut out);
            sent(&out)[0]
        };
        forwarding.proximity.set_distances(Arc::new([(NodeId(2), 10), (NodeId(3), 4)].into()));
        for (suspected, expect) in [(&[][..], 4), (&[4], 3), (&[], 4)] {
            suspect(&mut forwarding, suspected);
            assert_eq!(read(&mut forwarding, START).0, NodeId(expect), "{suspected:?}");
        }
        let (_, number) = read(&mut forwarding, START);
        forwarding.on_response(START, number, Err(RequestFailure::Loading), &mut Vec::new());
        assert_eq!(read(&mut forwarding, START).0, NodeId(3));
        assert_eq!(read(&mut forwarding, START + RETURN_DELAY).0, NodeId(4));
    }

    #[test]
    fn a_slow_read_is_sent_to_a_second_replica_and_has_one_response() {
        for (has_quorum_reads, receivers) in [(true, 2), (false, 1)] {
            let mut forwarding = forwarding(has_quorum_reads);
            let mut out = Vec::new();
            forwarding.forward(START, [queued(1, &["GET", "a"])], &mut out);
            forwarding.forward(START, [queued(2, &["INCR", "a"])], &mut out);
            forwarding.sweep(START + HEDGE_DELAY, &mut out);
            let sent = sent(&out);
            assert_eq!(sent.len(), 1 + receivers, "no write is sent twice: {sent:?}");
            assert_eq!(sent.iter().filter(|(_, number)| *number == sent[0].1).count(), receivers);
            out.clear();
            for _ in 0..receivers {
                let response = RedisResponse::new(ShardResponse::Replies(Vec::new()), LogIndex(0));
                forwarding.on_response(START, sent[0].1, Ok(response), &mut out);
            }
            assert!(matches!(out[..], [Effect::Respond { sequence: 1, .. }]), "{out:?}");
        }
    }

    #[test]
    fn only_one_replica_takes_the_snapshot_of_a_backup() {
        let mut forwarding = forwarding(true);
        let mut out = Vec::new();
        let mut backup = queued(1, &["GET", "a"]);
        backup.0.body = ShardRequest::ReadRows { backup: 1, chunk: 0 };
        forwarding.forward(START, [backup], &mut out);
        forwarding.sweep(START + HEDGE_DELAY, &mut out);
        forwarding.sweep(START + RESPONSE_TIMEOUT, &mut out);
        assert_eq!(sent(&out).len(), 1);
        let failed = Effect::Fail { sequence: 1, failure: RequestFailure::NotApplied };
        assert_eq!(out.last(), Some(&failed));
    }

    #[test]
    fn a_write_is_not_sent_to_the_other_side_of_a_partition() {
        for (suspected, attempts) in [(&[][..], 3), (&[4], 2), (&[3, 4], 1)] {
            let mut forwarding = forwarding(false);
            let mut out = Vec::new();
            suspect(&mut forwarding, suspected);
            forwarding.forward(START, [queued(1, &["SET", "a", "1"])], &mut out);
            for _ in 0..attempts {
                let (_, number) = *sent(&out).last().expect("it was sent");
                forwarding.on_response(
                    START,
                    number,
                    Err(RequestFailure::TooFewReplicas),
                    &mut out,
                );
            }
            let receivers: Vec<u64> = sent(&out).iter().map(|(to, _)| to.0).collect();
            assert_eq!(receivers, [2, 3, 4][..attempts]);
            let refused = Effect::Fail { sequence: 1, failure: RequestFailure::TooFewReplicas };
            assert_eq!(out.last(), Some(&refused));
        }
    }

    /// The sender may have ended the write with an unknown outcome.
    #[test]
    fn a_delayed_request_is_refused() {
        let sender = NodeId(1);
        let mut out = Vec::new();
        forwarding(false).forward(START, [queued(1, &["SET", "a", "old"])], &mut out);
        let Some(Effect::Send {
            message: PeerMessage::Redis(RedisMessage::Requests(batch)), ..
        }) = out.pop()
        else {
            panic!("it was not sent: {out:?}");
        };
        for (late, is_accepted) in [(RESPONSE_TIMEOUT / 2, true), (RESPONSE_TIMEOUT, false)] {
            let mut replica = forwarding(false);
            let accepted = replica.receive(START + late, sender, START, batch.clone(), &mut out);
            let deadlines: Vec<Time> =
                accepted.iter().map(|(request, _)| request.deadline).collect();
            let expect =
                if is_accepted { vec![START + Duration::from_secs(5)] } else { Vec::new() };
            assert_eq!(deadlines, expect, "{late:?}");
            let response = Err(RequestFailure::NoLeader);
            let refusal =
                PeerMessage::Redis(RedisMessage::Response { number: batch.first, response });
            let refusal = Effect::Send { to: sender, group: GroupId(7), message: refusal };
            assert_eq!(out.contains(&refusal), !is_accepted, "{late:?}");
        }
    }

    #[test]
    fn a_write_does_not_wait_for_a_dead_node() {
        let mut forwarding = forwarding(false);
        let mut out = Vec::new();
        forwarding.forward(START, [queued(1, &["INCR", "a"])], &mut out);
        forwarding.sweep(START + RESPONSE_TIMEOUT, &mut out);
        assert_eq!(out.len(), 1, "it may be slow");
        suspect(&mut forwarding, &[2]);
        forwarding.sweep(START + RESPONSE_TIMEOUT * 2, &mut out);
        assert!(matches!(
            out[1..],
            [Effect::Fail { sequence: 1, failure: RequestFailure::TimedOut }]
        ));
    }
}
