//! Forwards requests of Redis clients to the leader, and returns the responses.
//!
//! **Problem:** clients connect to any node, and only the leader executes commands. **Idea:** a
//! follower forwards each request once, to the leader of the term that it knows. The leader accepts
//! it in that term only, and only once.
//! **Invariant:** no command is executed twice. If the leader is lost, the log shows whether it has
//! executed a request ([`Outcomes`]). If not, the next leader gets it. Only if that cannot be known
//! in time, the client gets "outcome unknown". Reads are sent again at once.
//!
//! A request could be the reason why its leader is lost. So it gets only one more leader, and
//! cannot stop one member after the other.
//!
//! A blocking command can last for hours, while messages get lost and members stop. So the leader
//! lets a client of another member wait for a few seconds at a time ([`WAIT_MAX`]), and the
//! follower renews the request. If the follower does not respond to the leader any more, its
//! clients stop waiting at once, so that no element is taken for them.
//!
//! A script can run for long after the deadline of its request. Meanwhile the leader confirms that
//! it runs. Without this, a lost request or response would look the same.
//!
//! A client that disconnects gets a response nevertheless: the leader may have taken an element for
//! it before it learned of that. If nobody is there to receive the response, the element is put
//! back ([`quorate_redis_data::ShardRequest::Requeue`]).

use super::nearby_reads::NearbyReads;
use crate::coverage_points;
use crate::forwarded::{fail, respond, send};
use crate::forwarder::{Forwarder, REQUESTS_MAX, Route, forwarded};
use crate::input::Effect;
use crate::messages::redis_messages::{
    Origin, Outcomes, Quorum, RedisMessage, RedisRequest, RedisResponse, RequestBatch, ToMachine,
};
use quorate_redis_data::ShardRequest;
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, Term, Time, bug, reach};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long a leader can still respond after it was replaced.
const LATE_RESPONSE: Duration = Duration::from_millis(300);
/// How long a blocking command waits for the next leader after it should have been renewed.
const OUTCOME_MAX: Duration = Duration::from_secs(30);
/// How long a leader lets a client of another member wait for elements before the request must be
/// renewed.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// How late the response may arrive that a blocking command found no elements.
const LATE_EMPTY_RESPONSE: Duration = Duration::from_secs(2);
/// How long the response to a script may take after the leader has confirmed that it runs. It waits
/// for the commit, as any other one.
const SCRIPT_RESPONSE_MAX: Duration = Duration::from_secs(5);
/// How long the response to a script may take after the leader is lost.
const SCRIPT_OUTCOME_MAX: Duration = Duration::from_secs(2);
/// How many canceled requests of other members are remembered, because a cancellation can overtake
/// its request.
const CANCELED_MAX: usize = 256;
/// How often requests are checked while there is no leader, or a response is overdue.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A forwarded request.
struct Sent {
    request: RedisRequest,
    term: Term,
    /// When to give up: at its deadline, sooner once another member leads and this is a read, or
    /// later while the leader runs this script.
    until: Time,
    /// Whether the log cannot show its outcome. Only its leader can still respond.
    is_untraceable: bool,
}

impl Sent {
    /// Whether the log will show its outcome, although its leader is lost.
    fn awaits_outcome(&self, now: Time) -> bool {
        !self.request.body.can_repeat()
            && !self.is_untraceable
            && now < self.request.deadline.min(self.until + OUTCOME_MAX)
    }
}

/// The state of the group at this moment.
#[derive(Clone, Copy)]
pub(crate) struct Context {
    pub now: Time,
    pub me: NodeId,
    pub group: GroupId,
    pub term: Term,
    pub leader: Option<NodeId>,
}

pub(crate) struct Forwarding {
    forwarder: Forwarder<Sent>,
    /// The last request whose entry may have come with a snapshot. Its response is not in the log
    /// of this node.
    last_in_snapshot: u64,
    waiting: Vec<RedisRequest>,
    pub nearby: NearbyReads,
    /// The last canceled requests of other members.
    canceled: VecDeque<Origin>,
    /// Until when clients of other members may wait at this leader.
    waiting_members: BTreeMap<NodeId, Time>,
    /// When requests are checked next.
    check_at: Option<Time>,
}

impl Forwarding {
    /// `seed` differs from start to start.
    pub fn new(seed: u64) -> Forwarding {
        Forwarding {
            forwarder: Forwarder::new(seed),
            last_in_snapshot: 0,
            waiting: Vec::new(),
            nearby: NearbyReads::default(),
            canceled: VecDeque::new(),
            waiting_members: BTreeMap::new(),
            check_at: None,
        }
    }

    /// How many requests wait.
    fn len(&self) -> usize {
        self.waiting.len() + self.forwarder.sent().len() + self.nearby.len()
    }

    /// Whether requests must be checked now.
    pub fn is_due(&self, now: Time) -> bool {
        self.check_at.is_some_and(|at| at <= now)
    }

    /// Whether [`Forwarding::check`] has nothing to do.
    pub fn is_idle(&self) -> bool {
        self.len() == 0 && self.waiting_members.is_empty()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.check_at
    }

    /// Schedules a check, unless one is scheduled.
    pub fn schedule_check(&mut self, now: Time) {
        self.check_at.get_or_insert(now + CHECK_INTERVAL);
    }

    /// The scheduled check is done. Schedules the next one, if requests are left.
    pub fn end_check(&mut self, now: Time) {
        self.check_at = (!self.is_idle()).then(|| now + CHECK_INTERVAL);
    }

    /// Takes requests that this node's machine does not execute.
    pub fn forward(
        &mut self,
        context: Context,
        requests: Vec<RedisRequest>,
        out: &mut Vec<Effect>,
    ) {
        for request in requests {
            if request.is_canceled() {
                fail(context.group, request.origin, RequestFailure::NotApplied, out);
            } else if self.len() < REQUESTS_MAX {
                self.waiting.push(request);
            } else {
                coverage_points::REFUSED_OVERLOADED.reach();
                fail(context.group, request.origin, RequestFailure::Overloaded, out);
            }
        }
        self.send(context, out);
    }

    /// Sends a read that may be stale to the replica `to`.
    pub fn read_nearby(
        &mut self,
        context: Context,
        to: NodeId,
        read: RedisRequest,
        out: &mut Vec<Effect>,
    ) {
        if self.len() >= REQUESTS_MAX {
            return fail(context.group, read.origin, RequestFailure::Overloaded, out);
        }
        self.nearby.send(context.now, context.group, to, self.forwarder.take_number(), read, out);
    }

    /// Sends waiting requests to the leader, if one is known.
    pub fn send(&mut self, context: Context, out: &mut Vec<Effect>) {
        let Some(leader) = context.leader.filter(|_| !self.waiting.is_empty()) else { return };
        let requests = std::mem::take(&mut self.waiting);
        if leader == context.me {
            out.push(Effect::Redis {
                group: context.group,
                message: ToMachine::Execute { requests },
            });
            return;
        }

        coverage_points::REQUESTS_FORWARDED.reach();
        let Context { now, group, term, .. } = context;
        let prepare = |request: RedisRequest| {
            let left = request.deadline.since(now);
            // A blocking command waits only briefly at the leader, and is then renewed.
            let (timeout, until) = if request.is_blocking() {
                let wait = left.min(WAIT_MAX);
                (wait, now + wait + LATE_EMPTY_RESPONSE)
            } else {
                (left, request.deadline)
            };
            (forwarded(&request, timeout), Sent { request, term, until, is_untraceable: false })
        };

        let route = Route { group, to: leader, term, quorum: Quorum::default() };
        self.forwarder.send(route, requests.into_iter().map(prepare), out);
    }

    /// Takes requests that another member has forwarded.
    pub fn on_requests(
        &mut self,
        context: Context,
        from: NodeId,
        sent_at: Time,
        batch: RequestBatch,
        out: &mut Vec<Effect>,
    ) {
        let leads = batch.term == context.term && context.leader == Some(context.me);
        // Only the node that has led that term knows that no earlier copy was accepted. Otherwise,
        // the sender learns that there is another leader, and decides.
        if !leads && !self.forwarder.remembers(batch.term) {
            return;
        }

        let Some(mut requests) = self.forwarder.receive(from, sent_at, batch) else { return };
        if !leads {
            for request in &requests {
                fail(context.group, request.origin, RequestFailure::NoLeader, out);
            }
            return;
        }

        // The cancellation of a blocking command can overtake its request.
        requests.retain(|RedisRequest { origin, body, deadline, .. }| {
            let is_canceled = body.waiting().is_some() && self.canceled.contains(origin);
            if is_canceled {
                coverage_points::CANCELED_BEFORE_REQUEST.reach();
                fail(context.group, *origin, RequestFailure::NotApplied, out);
            } else if body.waiting().is_some() {
                let until = self.waiting_members.entry(from).or_default();
                *until = (*deadline).max(*until);
            }
            !is_canceled
        });
        out.push(Effect::Redis { group: context.group, message: ToMachine::Execute { requests } });
    }

    /// Takes the response to a forwarded request.
    pub fn on_response(
        &mut self,
        context: Context,
        number: u64,
        response: Result<RedisResponse, RequestFailure>,
        out: &mut Vec<Effect>,
    ) {
        let Some(Sent { request, .. }) = self.forwarder.take(number) else {
            if let Some(read) = self.nearby.on_response(context.group, number, response, out) {
                self.forward(context, vec![read], out);
            }
            return;
        };

        let still_waits = request.deadline > context.now && request.is_blocking();
        if still_waits && response.as_ref().is_ok_and(|response| response.body.is_end_of_wait()) {
            coverage_points::WAIT_RENEWED.reach();
            self.waiting.push(request);
            self.send(context, out);
        } else if response == Err(RequestFailure::NoLeader) {
            // Another member leads by now, and nothing was done: the next check sends the request
            // again.
            self.waiting.push(request);
        } else {
            respond(context.group, request.origin, response, out);
        }
    }

    /// The leader still runs the script of this request.
    pub fn on_script_runs(&mut self, context: Context, number: u64) {
        // The log decides about requests to earlier leaders.
        if let Some(sent) = self.forwarder.get_mut(number).filter(|sent| sent.term == context.term)
        {
            sent.until = sent.until.max(context.now + SCRIPT_RESPONSE_MAX);
        }
    }

    /// A chunk of a snapshot has arrived. It was made before all later requests.
    pub fn on_snapshot(&mut self) {
        self.last_in_snapshot = self.forwarder.last_number();
    }

    /// The first entry of `term` is applied. So all requests to earlier leaders have an outcome,
    /// whose log position is given. It is unknown for those from before `since`.
    pub fn on_outcomes(
        &mut self,
        context: Context,
        since: Term,
        term: Term,
        seen: LogIndex,
        mut outcomes: Outcomes,
        out: &mut Vec<Effect>,
    ) {
        bug!(DUPLICATE_COMMAND_EXECUTED, outcomes = Outcomes::default());
        // A leader that succeeds itself sends no outcomes. It returns late requests, even the first
        // one of a term.
        if context.leader == Some(context.me) {
            self.forwarder.remember(context.term);
        }

        let earlier = self
            .forwarder
            .sent()
            .iter()
            .filter(|(_, sent)| sent.term < term && !sent.is_untraceable);
        let unknown_upto = outcomes.unknown_upto.max(self.last_in_snapshot);
        for number in earlier.map(|(number, _)| *number).collect::<Vec<u64>>() {
            let Sent { term, request, .. } = &self.forwarder.sent()[&number];
            let has_all_entries = number > unknown_upto && *term >= since;
            let is_lost = has_all_entries || request.body.can_repeat();
            match outcomes.responses.remove(&number) {
                // An entry that this node has missed may have put the element back.
                Some(Some(body)) if has_all_entries || request.body.requeue(&body).is_none() => {
                    coverage_points::RESPONSE_FROM_LOG.reach();
                    self.on_response(context, number, Ok(RedisResponse::new(body, seen)), out);
                }
                // No entry has the request, or a second execution does no harm.
                None if is_lost => {
                    coverage_points::FORWARDED_AGAIN.reach();
                    let request =
                        self.forwarder.take(number).expect("it was there a moment ago").request;
                    self.repeat(context.group, request, out);
                }
                response => {
                    reach!("node: a missed entry may have put an element back", if matches!(response, Some(Some(_))));
                    // After a handover, the former leader still responds.
                    let sent = self.forwarder.get_mut(number).expect("it was there a moment ago");
                    sent.is_untraceable = true;
                    sent.until = sent.until.min(context.now + LATE_RESPONSE);
                }
            }
        }

        self.check(context, out);
    }

    /// Sends a request again that a lost leader had, if it is the first one.
    fn repeat(&mut self, group: GroupId, mut request: RedisRequest, out: &mut Vec<Effect>) {
        // A blocking command can lose many leaders while it waits. Reads are mostly executed by
        // this node.
        if request.is_repeated && !request.is_blocking() && !request.body.is_read() {
            return fail(group, request.origin, RequestFailure::TimedOut, out);
        }
        request.is_repeated = true;
        self.waiting.push(request);
    }

    /// Removes the members whose clients have stopped waiting here, and the members that do not
    /// respond. Returns the latter.
    pub fn take_lost_members(
        &mut self,
        now: Time,
        responds: impl Fn(NodeId) -> bool,
    ) -> Vec<NodeId> {
        let mut lost = Vec::new();
        self.waiting_members.retain(|id, until| {
            let is_there = responds(*id);
            if !is_there {
                lost.push(*id);
            }
            is_there && *until > now
        });
        lost
    }

    /// A client of another member has disconnected.
    pub fn on_cancel(&mut self, group: GroupId, from: NodeId, number: u64, out: &mut Vec<Effect>) {
        if self.canceled.len() == CANCELED_MAX {
            self.canceled.pop_front();
        }
        let origin = Origin::Member(from, number);
        self.canceled.push_back(origin);
        out.push(Effect::Redis { group, message: ToMachine::Forget { origin } });
    }

    /// A client of this node has disconnected.
    pub fn cancel(&mut self, context: Context, origin: Origin, out: &mut Vec<Effect>) {
        let before = self.waiting.len();
        self.waiting.retain(|request| request.origin != origin);
        if self.waiting.len() < before {
            return fail(context.group, origin, RequestFailure::NotApplied, out);
        }

        let sent = self.forwarder.sent_mut().find(|(_, sent)| sent.request.origin == origin);
        if let Some((number, sent)) = sent {
            sent.request.cancel();
            if let Some(to) = context.leader.filter(|leader| *leader != context.me) {
                send(context.group, to, RedisMessage::Cancel { number }, out);
            }
        } else {
            // It is on its way back to the machine, or has ended.
            out.push(Effect::Redis { group: context.group, message: ToMachine::Forget { origin } });
        }
    }

    /// Refuses the requests that no leader has, because this node is cut off. An element that must
    /// be put back waits.
    pub fn refuse_waiting(&mut self, group: GroupId, out: &mut Vec<Effect>) {
        let is_refused =
            |request: &mut RedisRequest| !matches!(request.body, ShardRequest::Requeue { .. });
        for request in self.waiting.extract_if(.., is_refused) {
            coverage_points::REFUSED_NO_MAJORITY.reach();
            fail(group, request.origin, RequestFailure::NoMajority, out);
        }
    }

    /// Handles requests whose deadline has passed or whose leader is gone. To be called every
    /// [`CHECK_INTERVAL`] while there are requests.
    pub fn check(&mut self, context: Context, out: &mut Vec<Effect>) {
        let Context { now, group, .. } = context;
        self.waiting.extend(self.nearby.take_late(now));
        self.waiting.retain(|request| {
            let is_late = request.deadline <= now;
            if is_late {
                coverage_points::EXPIRED_UNSENT.reach();
                fail(group, request.origin, RequestFailure::NotApplied, out);
            }
            !is_late
        });

        let ended = self.forwarder.take_ended(|sent| {
            let is_lost = sent.term != context.term || context.leader.is_none();
            if is_lost && context.leader.is_some() && sent.request.body.can_repeat() {
                sent.until = sent.until.min(now + LATE_RESPONSE);
            }
            if is_lost && sent.request.body.runs_scripts() {
                sent.until = sent.until.min(sent.request.deadline.max(now + SCRIPT_OUTCOME_MAX));
            }
            sent.until <= now && !(is_lost && sent.awaits_outcome(now))
        });

        for Sent { request, .. } in ended {
            if request.deadline > now && request.body.can_repeat() {
                coverage_points::READ_FORWARDED_AGAIN.reach();
                self.repeat(group, request, out);
            } else {
                coverage_points::FORWARDED_OUTCOME_UNKNOWN.reach();
                fail(group, request.origin, RequestFailure::TimedOut, out);
            }
        }

        self.send(context, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declaration::Declarations;
    use crate::machine::redis::LocalReads;
    use crate::messages::peer::PeerMessage;
    use crate::messages::redis_messages::ForwardedRequest;
    use quorate_consensus::raft::ForwardId;
    use quorate_redis_data::Command;
    use quorate_redis_data::ShardResponse;
    use quorate_resp::Reply;
    use quorate_types::Bytes;

    #[test]
    fn a_cancellation_can_overtake_its_request() {
        let me = NodeId(1);
        let other = NodeId(2);
        let context = Context {
            now: Time::from_millis(1),
            me,
            group: GroupId(1),
            term: Term(1),
            leader: Some(me),
        };
        let mut forwarding = Forwarding::new(1);
        forwarding.on_cancel(context.group, other, 7, &mut Vec::new());
        let body = command(&["BLPOP", "queue", "0"]);
        let request =
            ForwardedRequest { range_end: None, body, timeout_ms: 3_000, seen: LogIndex(0) };
        let forward = ForwardId { incarnation: 1, number: 1 };
        // The client of the second request is still there.
        let quorum = Quorum::default();
        let batch =
            RequestBatch { term: Term(1), forward, first: 7, quorum, requests: vec![request; 2] };
        let mut effects = Vec::new();
        forwarding.on_requests(context, other, Time(0), batch, &mut effects);
        let [Effect::Send { to, message: refusal, .. }, Effect::Redis { message: accepted, .. }] =
            &effects[..]
        else {
            panic!("{effects:?}");
        };
        let response = Err(RequestFailure::NotApplied);
        assert_eq!(
            (*to, refusal),
            (other, &PeerMessage::Redis(RedisMessage::Response { number: 7, response }))
        );
        let ToMachine::Execute { requests } = accepted else { panic!("{accepted:?}") };
        assert_eq!(
            requests.iter().map(|request| request.origin).collect::<Vec<_>>(),
            [Origin::Member(other, 8)]
        );
        assert_eq!(
            requests[0].deadline,
            Time::from_millis(3_000),
            "the timeout starts when the request is sent"
        );
    }

    fn command(args: &[&'static str]) -> ShardRequest {
        let args = args.iter().map(|arg| Bytes::from_static(arg.as_bytes())).collect();
        ShardRequest::Commands(vec![Command::parse(args, 0).unwrap()])
    }

    /// A member forwards a read if it cannot prove that its data is recent enough. This leader may
    /// be partitioned, and not know that it was replaced.
    #[test]
    fn a_forwarded_read_needs_a_new_proof() {
        let me = NodeId(1);
        let other = NodeId(2);
        let now = Time::from_millis(1);
        let context = Context { now, me, group: GroupId(1), term: Term(1), leader: Some(me) };
        let request = ForwardedRequest {
            range_end: None,
            body: command(&["GET", "a"]),
            timeout_ms: 3_000,
            seen: LogIndex(0),
        };
        let forward = ForwardId { incarnation: 1, number: 1 };
        let quorum = Quorum::default();
        let batch =
            RequestBatch { term: Term(1), forward, first: 1, quorum, requests: vec![request] };
        let mut effects = Vec::new();
        Forwarding::new(1).on_requests(context, other, now, batch, &mut effects);
        let [Effect::Redis { message: ToMachine::Execute { requests }, .. }] = &effects[..] else {
            panic!("{effects:?}");
        };
        let declared = "[[keyspace]]\nname = \"a\"\ndata = \"redis\"\nlevel = \"sequential\"";
        let mut reads = LocalReads::new(Declarations::parse(declared).unwrap().get("a").unwrap());
        reads.on_proved(now, now);
        assert!(
            reads.are_allowed(now, Some(Duration::from_secs(1))),
            "the data is new enough for that"
        );
        assert!(reads.are_allowed(now, None), "clients of this member get any data");
        assert!(!reads.are_allowed(now, requests[0].max_staleness));
    }

    /// The leaders of terms 1 and 2 are lost while they have a write, perhaps because of it. A read
    /// does no harm.
    #[test]
    fn a_request_cannot_stop_one_leader_after_the_other() {
        let check = |args: &[&'static str], is_sent_to_third: bool| {
            let context = |term| Context {
                now: Time::from_millis(term),
                me: NodeId(1),
                group: GroupId(1),
                term: Term(term),
                leader: Some(NodeId(term + 1)),
            };
            let mut forwarding = Forwarding::new(1);
            let mut out = Vec::new();
            let origin = Origin::Here(1);
            let deadline = Time::from_millis(5_000);
            let request = RedisRequest {
                range_end: None,
                origin,
                body: command(args),
                deadline,
                seen: LogIndex(0),
                max_staleness: None,
                is_repeated: false,
            };
            forwarding.forward(context(1), vec![request], &mut out);
            for term in 2..=3 {
                assert_eq!(forwarding.forwarder.sent().len(), 1);
                out.clear();
                forwarding.on_outcomes(
                    context(term),
                    Term(0),
                    Term(term),
                    LogIndex(9),
                    Outcomes::default(),
                    &mut out,
                );
            }
            assert_eq!(
                forwarding.forwarder.sent().len(),
                usize::from(is_sent_to_third),
                "{args:?}"
            );
            let failure = Effect::Fail { sequence: 1, failure: RequestFailure::TimedOut };
            assert_eq!(out.contains(&failure), !is_sent_to_third, "{args:?}");
        };
        check(&["INCR", "a"], false);
        check(&["EVAL_RO", "return 1", "0"], false);
        check(&["GET", "a"], true);
        check(&["BLPOP", "a", "0"], true);
    }

    #[test]
    fn a_former_leader_returns_requests_that_it_has_not_accepted() {
        let me = NodeId(1);
        let other = NodeId(2);
        let mut forwarding = Forwarding::new(1);
        let elected =
            Context { now: Time(1), me, group: GroupId(1), term: Term(2), leader: Some(me) };
        forwarding.on_outcomes(
            elected,
            Term(0),
            Term(2),
            LogIndex(1),
            Outcomes::default(),
            &mut Vec::new(),
        );
        let mut is_returned = |now_term: u64, term, number| {
            let leader = Some(if now_term.is_multiple_of(2) { me } else { other });
            let context =
                Context { now: Time(1), me, group: GroupId(1), term: Term(now_term), leader };
            let request = ForwardedRequest {
                range_end: None,
                body: command(&["INCR", "a"]),
                timeout_ms: 9,
                seen: LogIndex(0),
            };
            let forward = ForwardId { incarnation: 1, number };
            let quorum = Quorum::default();
            let mut out = Vec::new();
            let batch = RequestBatch {
                term: Term(term),
                forward,
                first: number,
                quorum,
                requests: vec![request],
            };
            forwarding.on_requests(context, other, Time(0), batch, &mut out);
            matches!(out[..], [Effect::Send { .. }])
        };
        assert!(is_returned(3, 2, 1), "it is the first one of its term");
        assert!(!is_returned(4, 4, 2), "it is accepted");
        assert!(!is_returned(5, 4, 2), "it may have been executed");
        assert!(is_returned(5, 4, 3));
        assert!(!is_returned(5, 1, 4), "it may have been accepted before a restart");
        assert!(!is_returned(6, 6, 5), "it is accepted");
        assert!(is_returned(6, 4, 6), "a request of the next term has overtaken it");
        for term in (6..20).step_by(2) {
            assert!(!is_returned(term, term, 10 + term), "it is accepted");
            assert!(
                !is_returned(term, 4, 2),
                "it may have been executed, even if its term is forgotten"
            );
        }
    }

    #[test]
    fn only_requests_from_before_a_snapshot_have_an_unknown_outcome() {
        let context = |ms, term| Context {
            now: Time::from_millis(ms),
            me: NodeId(1),
            group: GroupId(1),
            term: Term(term),
            leader: Some(NodeId(term + 1)),
        };
        let mut forwarding = Forwarding::new(1);
        let mut out = Vec::new();
        let request = |client| {
            RedisRequest::new(Origin::Here(client), command(&["INCR", "a"]), Time(u64::MAX))
        };
        forwarding.forward(context(0, 1), vec![request(1)], &mut out);
        forwarding.on_snapshot();
        forwarding.forward(context(0, 1), vec![request(2)], &mut out);
        forwarding.on_outcomes(
            context(0, 2),
            Term(0),
            Term(2),
            LogIndex(9),
            Outcomes::default(),
            &mut out,
        );
        assert!(
            forwarding.forwarder.sent().values().map(|sent| sent.term.0).eq([1, 2]),
            "the second one is sent again"
        );
        out.clear();
        forwarding.check(context(300, 2), &mut out);
        assert_eq!(out, [Effect::Fail { sequence: 1, failure: RequestFailure::TimedOut }]);
    }

    #[test]
    fn nothing_is_taken_for_clients_of_a_member_that_does_not_respond() {
        let me = NodeId(1);
        let other = NodeId(2);
        let context = Context {
            now: Time::from_millis(1),
            me,
            group: GroupId(1),
            term: Term(1),
            leader: Some(me),
        };
        let mut forwarding = Forwarding::new(1);
        let send = |forwarding: &mut Forwarding, number, args: &[&'static str]| {
            let request = ForwardedRequest {
                range_end: None,
                body: command(args),
                timeout_ms: 3_000,
                seen: LogIndex(0),
            };
            let forward = ForwardId { incarnation: 1, number };
            let quorum = Quorum::default();
            let batch = RequestBatch {
                term: Term(1),
                forward,
                first: number,
                quorum,
                requests: vec![request],
            };
            forwarding.on_requests(context, other, Time(0), batch, &mut Vec::new());
        };
        send(&mut forwarding, 1, &["LPOP", "queue"]);
        assert!(forwarding.is_idle(), "it does not wait");
        send(&mut forwarding, 2, &["BLPOP", "queue", "0"]);
        assert_eq!(forwarding.take_lost_members(context.now, |_| true), []);
        assert!(!forwarding.is_idle());
        assert_eq!(forwarding.take_lost_members(context.now, |_| false), [other]);
        assert!(forwarding.is_idle());
        send(&mut forwarding, 3, &["BLPOP", "queue", "0"]);
        assert_eq!(forwarding.take_lost_members(Time::from_millis(3_000), |_| true), []);
        assert!(forwarding.is_idle(), "its time is over");
    }

    #[test]
    fn a_script_gets_more_time_only_while_its_leader_runs_it() {
        let check = |confirmed_ms: &[u64], other_leads_at_ms: Option<u64>, ends_at_ms: u64| {
            let mut forwarding = Forwarding::new(1);
            let mut out = Vec::new();
            let request = RedisRequest {
                range_end: None,
                origin: Origin::Here(1),
                body: command(&["EVAL", "return 1", "0"]),
                deadline: Time::from_millis(5_000),
                seen: LogIndex(0),
                max_staleness: None,
                is_repeated: false,
            };
            for now_ms in (0..=20_000).step_by(50) {
                let term = 1 + u64::from(other_leads_at_ms.is_some_and(|at| at <= now_ms));
                let context = Context {
                    now: Time::from_millis(now_ms),
                    me: NodeId(1),
                    group: GroupId(1),
                    term: Term(term),
                    leader: Some(NodeId(term + 1)),
                };
                if now_ms == 0 {
                    forwarding.forward(context, vec![request.clone()], &mut out);
                    out.clear();
                }
                if confirmed_ms.contains(&now_ms) {
                    forwarding.on_script_runs(context, forwarding.forwarder.last_number());
                }
                forwarding.check(context, &mut out);
                if !out.is_empty() {
                    let failure = Effect::Fail { sequence: 1, failure: RequestFailure::TimedOut };
                    assert_eq!(
                        (now_ms, &out[..]),
                        (ends_at_ms, &[failure][..]),
                        "{confirmed_ms:?}"
                    );
                    return;
                }
            }
            panic!("{confirmed_ms:?}: it never ends");
        };
        check(&[], None, 5_000);
        check(&[0], None, 5_000);
        check(&[0, 1_000, 4_000], None, 9_000);
        check(&[4_000, 8_000], None, 13_000);
        // After 8 s, the log shows the outcome within two seconds.
        check(&[4_000, 7_500, 8_500], Some(8_000), 10_000);
        check(&[], Some(2_000), 5_000);
    }

    /// Requests 1 to 3 went to the leader of term 1. The log has the response to the first one.
    #[test]
    fn the_log_decides_what_becomes_of_requests_to_a_lost_leader() {
        let check = |(unknown_upto, since): (u64, u64), expect: [Option<RequestFailure>; 2]| {
            let me = NodeId(1);
            let mut out = Vec::new();
            let context = |now_ms, term, leader| Context {
                now: Time::from_millis(now_ms),
                me,
                group: GroupId(1),
                term: Term(term),
                leader: Some(NodeId(leader)),
            };
            let mut forwarding = Forwarding::new(1);
            let first = forwarding.forwarder.last_number() + 1;
            let request = |client| RedisRequest {
                range_end: None,
                origin: Origin::Here(client),
                body: command(&["INCR", "a"]),
                deadline: Time::from_millis(5_000),
                seen: LogIndex(0),
                max_staleness: None,
                is_repeated: false,
            };
            forwarding.forward(context(1, 1, 2), (1..=3).map(request).collect(), &mut out);
            forwarding.check(context(2_000, 2, 3), &mut out);
            assert_eq!(
                forwarding.forwarder.sent().len(),
                3,
                "the log has not shown their outcome yet"
            );
            out.clear();
            let response = ShardResponse::Replies(vec![Reply::Integer(1)]);
            let outcomes = Outcomes {
                responses: [(first, Some(response.clone()))].into(),
                unknown_upto: first + unknown_upto,
            };
            forwarding.on_outcomes(
                context(2_001, 2, 3),
                Term(since),
                Term(2),
                LogIndex(9),
                outcomes,
                &mut out,
            );
            let responded = RedisResponse::new(response, LogIndex(9));
            assert_eq!(out.remove(0), Effect::Respond { sequence: 1, response: responded });
            // The former leader does not respond either.
            forwarding.check(context(2_301, 2, 3), &mut out);
            for (sequence, failure) in (2..).zip(expect) {
                let is_failed = failure
                    .is_some_and(|failure| out.contains(&Effect::Fail { sequence, failure }));
                let is_sent = forwarding
                    .forwarder
                    .sent()
                    .values()
                    .any(|sent| sent.request.origin == Origin::Here(sequence));
                assert_eq!(
                    (is_failed, is_sent),
                    (failure.is_some(), failure.is_none()),
                    "{sequence}"
                );
            }
        };
        check((0, 1), [None, None]);
        check((1, 1), [Some(RequestFailure::TimedOut), None]);
        check((u64::MAX / 4, 1), [Some(RequestFailure::TimedOut); 2]);
        check((0, 2), [Some(RequestFailure::TimedOut); 2]);
    }
}
