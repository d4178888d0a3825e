//! Cross-shard transactions within a keyspace.
//!
//! **Problem:** each shard has its own log, but a transaction must take effect atomically: in all of its shards or in
//! none, at one moment. **Idea:** two-phase commit. The last shard decides, and its leader is the coordinator:
//!
//! 1. **Prepare.** The coordinator sends a prepare request to each other shard. A prepared transaction is in the log of
//!    its shard, and locks its keys. The requests are sent in parallel, and none of them waits for a lock. If a key is
//!    locked, they are sent again, one after the other in the order of the shard numbers, and wait for locks.
//! 2. **Decide.** When all other shards have prepared, the coordinator executes its own commands. Their effects and the
//!    decision are one entry. Once that is committed, the client gets its response.
//! 3. **Finish.** The coordinator notifies the other shards, which apply their prepared effects. Then the decision is
//!    forgotten.
//!
//! **Invariant:** only the leader that has begun a transaction can decide to commit it. So a leader knows the state of
//! all transactions of its shard: a transaction that is neither in its log nor in its memory was aborted. A shard whose
//! prepared transaction stays open for long queries that leader ([`ShardRequest::Query`]). So a transaction stays open
//! only while one of its shards has no leader.
//!
//! **Invariant:** a waiting transaction holds locks only on lower-numbered shards. So there are no deadlocks.

mod reading;
mod steps;

use super::SpeculativeReplica;
use super::execution::{Batch, Execution};
use super::lock_queue::LockQueue;
use super::long_scripts::Point;
use crate::coverage_points;
use crate::declaration::Durability;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::machine::redis::entry::EntryKind;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::redis_messages::{Origin, Quorum, RedisRequest, RedisResponse};
use quorate_redis_data::{
    Command, OptimisticRequest, Request, Response, ShardRequest, TransactionId, UnixMs, Watched,
};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure, Term, Time, bug};
use reading::Reading;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use steps::{Step, failed_command, refused};

pub(super) use steps::ShardPosition;

/// How long a message about the end of a transaction may take.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// A transaction that this leader has not decided yet.
struct Attempt {
    id: TransactionId,
    /// `None` once it is in the queue, because all other shards have prepared.
    request: Option<RedisRequest>,
    /// When the client stops waiting. It is never decided later.
    deadline: Time,
    /// The remaining space for the replies of all shards.
    reply_limit: ReplyLimit,
    /// The step of this shard.
    own: Step,
    /// The other shards that have not been sent a prepare request yet.
    left: BTreeMap<usize, Step>,
    /// Whether it waits for locks.
    waits: bool,
    /// How many responses are missing.
    missing: usize,
    /// The replies of the shards that have prepared.
    prepared: BTreeMap<usize, Vec<Reply>>,
    refusal: Option<Refusal>,
}

/// Why an attempt fails.
enum Refusal {
    /// A key is locked.
    Locked,
    /// The client gets this response.
    Final(Result<Reply, RequestFailure>),
}

/// The subject of a message to another shard.
enum Subject {
    Prepare(Origin, usize),
    Commit(usize),
    Abort,
    Query,
    Read(Origin, usize),
}

/// The transactions of this leader.
#[derive(Default)]
pub(super) struct CrossShard {
    place: Option<ShardPosition>,
    /// The kind of the entries that prepare, decide and finish transactions.
    kind: EntryKind,
    /// The last number of a transaction or a message.
    last: u64,
    /// Requests that wait for a lock.
    pub lock_queue: LockQueue,
    /// By the origins of their requests.
    attempts: BTreeMap<Origin, Attempt>,
    /// Requests that only read.
    readings: BTreeMap<Origin, Reading>,
    /// The requests whose decision is in the next entry.
    deciding: Vec<Origin>,
    /// Decisions in flight, with the numbers of their entries.
    decided: VecDeque<(u64, TransactionId)>,
    /// Committed decisions, with the shards that have not finished.
    unfinished: BTreeMap<TransactionId, BTreeSet<usize>>,
    /// Decisions that all shards have applied.
    finished: BTreeSet<TransactionId>,
    /// Whether the next entry is only for forgetting these.
    must_forget: bool,
    /// When to query the outcome of a prepared transaction, or to resend a decision.
    query_at: BTreeMap<TransactionId, Time>,
    /// Messages without a response, and when to stop waiting for one.
    sent: BTreeMap<u64, (TransactionId, Subject, Time)>,
}

impl CrossShard {
    pub fn new(place: Option<ShardPosition>, durability: Durability) -> CrossShard {
        let kind = if durability == Durability::Memory { EntryKind::Synced } else { EntryKind::Plain };
        CrossShard { place, kind, ..CrossShard::default() }
    }

    /// Whether a decision must be forgotten although there is nothing else to log.
    pub fn must_forget(&self) -> bool {
        self.must_forget
    }

    /// The step of this shard for a request, if all other shards have prepared.
    pub fn own_step(&self, request: &RedisRequest) -> Option<&Step> {
        let attempt = self.attempts.get(&request.origin)?;
        attempt.request.is_none().then_some(&attempt.own)
    }

    fn next_id(&mut self, term: Term) -> TransactionId {
        self.last += 1;
        let decider = self.place.as_ref().map_or(0, ShardPosition::position) as u16;
        TransactionId { decider, term, number: self.last }
    }

    /// Another leader takes over. Returns the requests that were not executed.
    pub fn clear(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        let CrossShard { place, kind, last, mut lock_queue, attempts, readings, .. } = std::mem::take(self);
        (self.place, self.kind, self.last) = (place, kind, last);
        let undecided = attempts.into_values().filter_map(|attempt| attempt.request);
        let reads = readings.into_values().map(|reading| reading.request);
        lock_queue.take_all().into_iter().chain(undecided).chain(reads)
    }

    /// The entry with the newest decisions has this number.
    pub fn on_proposed(&mut self, number: u64) {
        for origin in std::mem::take(&mut self.deciding) {
            let attempt = self.attempts.remove(&origin);
            self.decided.extend(attempt.map(|attempt| (number, attempt.id)));
        }
    }

    /// The entry with the newest decisions was too long. If it had only one, it will always be.
    pub fn on_too_long(&mut self, is_only_one: bool) {
        for origin in std::mem::take(&mut self.deciding) {
            if let Some(attempt) = self.attempts.get_mut(&origin).filter(|_| is_only_one) {
                attempt.deadline = Time::default();
            }
        }
    }

    /// These entries in flight are lost.
    pub fn undo_from(&mut self, number: u64) {
        self.decided.retain(|(other, _)| *other < number);
    }
}

impl SpeculativeReplica {
    /// Whether cross-shard transactions need any work, now or later.
    pub(super) fn has_transactions(&self) -> bool {
        let is_coordinating = !self.cross_shard.attempts.is_empty() || !self.cross_shard.readings.is_empty();
        is_coordinating || self.leads() && self.dataset.has_prepared()
    }

    /// Executes a cross-shard request, or a step of one.
    pub(super) fn execute_cross_shard(
        &mut self,
        now: Time,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) {
        let reply = match &request.body {
            Request::Shard(ShardRequest::Prepare { id, watched, commands, .. }) => {
                let (mut reply_limit, at) = (ReplyLimit::new(request.origin, &self.dataset), batch.at);
                let SpeculativeReplica { dataset, waiters, rng, .. } = self;
                let mut execution = Execution { dataset, waiters, rng, batch };
                let reply = execution.run_transaction(Some(*id), watched, commands, &mut reply_limit);
                // They would see the old elements.
                self.queue.put_first(self.waiters.take_blocked(&self.dataset, at));
                batch.kind = self.cross_shard.kind;
                bug!(PrepareInMemory, batch.kind = EntryKind::Plain);
                reply
            }
            Request::Shard(ShardRequest::Finish { id, commits }) => {
                let effects = self.dataset.finish(*id, *commits);
                bug!(
                    FinishUnconfirmed,
                    if effects.is_empty() {
                        return;
                    }
                );
                batch.effects.extend(effects);
                batch.kind = self.cross_shard.kind;
                bug!(FinishInMemory, batch.kind = EntryKind::Plain);
                self.queue.put_first(self.cross_shard.lock_queue.take_all());
                Reply::OK
            }
            Request::Shard(ShardRequest::Query { id }) => self.outcome(now, *id),
            _ if self.cross_shard.own_step(&request).is_some() => {
                return self.decide(now, request, batch, out);
            }
            _ if self.cross_shard.can_read(&request) => return self.begin_reading(request, 0, out),
            _ => return self.begin_attempt(now, request, false, out),
        };
        batch.responses.push((request, Response::Replies(vec![reply])));
    }

    fn begin_attempt(&mut self, now: Time, request: RedisRequest, waits: bool, out: &mut Vec<MachineEffect>) {
        let Some((place, term)) = self.cross_shard.place.as_ref().zip(self.leadership.term()) else {
            return self.respond(request.origin, Err(RequestFailure::NoLeader), out);
        };
        let mut left = place.steps(&request.body);
        let own = left.remove(&place.position()).unwrap_or_default();
        let id = self.cross_shard.next_id(term);
        let (origin, deadline) = (request.origin, request.deadline);
        let attempt = Attempt {
            reply_limit: ReplyLimit::new(origin, &self.dataset),
            id,
            request: Some(request),
            deadline,
            own,
            left,
            waits,
            missing: 0,
            prepared: BTreeMap::new(),
            refusal: None,
        };
        self.cross_shard.attempts.insert(origin, attempt);
        self.continue_attempt(now, origin, out);
    }

    /// Sends prepare requests to the next shards. Once all have responded, decides how to continue.
    fn continue_attempt(&mut self, now: Time, origin: Origin, out: &mut Vec<MachineEffect>) {
        let Some(attempt) = self.cross_shard.attempts.get_mut(&origin) else { return };
        if attempt.missing > 0 {
            return;
        }
        if attempt.refusal.is_none() && !attempt.left.is_empty() {
            let (id, waits, deadline) = (attempt.id, attempt.waits, attempt.deadline);
            let mut count = if waits { 1 } else { attempt.left.len() };
            bug!(LocksInAnyOrder, count = attempt.left.len());
            let next: Vec<_> = std::iter::from_fn(|| attempt.left.pop_first()).take(count).collect();
            attempt.missing = next.len();
            for (shard, Step { watched, commands }) in next {
                let body = Request::Shard(ShardRequest::Prepare { id, waits, watched, commands });
                self.send_to_shard(shard, deadline, id, Subject::Prepare(origin, shard), body, out);
            }
            return;
        }
        if attempt.refusal.is_none() {
            self.queue.put_first(attempt.request.take());
            return;
        }
        let Some(attempt) = self.cross_shard.attempts.remove(&origin) else { return };
        self.abort(now, &attempt, out);
        match (attempt.request, attempt.refusal) {
            (Some(request), Some(Refusal::Locked)) => {
                coverage_points::TRANSACTION_LOCKED.reach();
                self.counted.conflicts += 1;
                self.begin_attempt(now, request, true, out);
            }
            (Some(request), Some(Refusal::Final(response))) => {
                let response = response.map(|reply| self.response_of(refused(&request.body, reply)));
                self.respond(origin, response, out);
            }
            _ => {}
        }
    }

    fn response_of(&self, reply: Reply) -> RedisResponse {
        RedisResponse { body: Response::Replies(vec![reply]), seen: self.applied().0 }
    }

    /// Notifies the shards that have prepared that this attempt is aborted.
    fn abort(&mut self, now: Time, attempt: &Attempt, out: &mut Vec<MachineEffect>) {
        let id = attempt.id;
        for shard in attempt.prepared.keys() {
            let body = Request::Shard(ShardRequest::Finish { id, commits: false });
            self.send_to_shard(*shard, now + MESSAGE_TIMEOUT, id, Subject::Abort, body, out);
        }
    }

    /// Executes the commands of this shard. Unless they are refused, this decides to commit.
    fn decide(&mut self, now: Time, request: RedisRequest, batch: &mut Batch, out: &mut Vec<MachineEffect>) {
        let attempt = self.cross_shard.attempts.remove(&request.origin).expect("its own step was found");
        let before = Point::of(&self.dataset, batch);
        let SpeculativeReplica { dataset, waiters, rng, .. } = self;
        let (Step { watched, commands }, mut reply_limit) = (&attempt.own, attempt.reply_limit);
        let mut execution = Execution { dataset, waiters, rng, batch };
        let reply = execution.run_transaction(None, watched, commands, &mut reply_limit);
        let own = match reply {
            Reply::Array(own) if failed_command(&request.body, &own).is_none() => own,
            reply => {
                // Other commands of this shard may have succeeded.
                let served = before.undo(&mut self.dataset, batch);
                self.requeue_served(served);
                self.abort(now, &attempt, out);
                let own = if let Reply::Array(own) = &reply { &own[..] } else { &[] };
                let refusal = failed_command(&request.body, own).unwrap_or(reply);
                let response = Response::Replies(vec![refused(&request.body, refusal)]);
                return batch.responses.push((request, response));
            }
        };
        let shards: Vec<u16> = attempt.prepared.keys().map(|shard| *shard as u16).collect();
        batch.effects.push(self.dataset.decide(attempt.id, &shards));
        batch.kind = self.cross_shard.kind;
        bug!(DecisionInMemory, batch.kind = EntryKind::Plain);
        let place = self.cross_shard.place.as_ref().expect("a shard began it");
        let mut replies = attempt.prepared.clone();
        replies.insert(place.position(), own);
        let response = place.response(&request.body, replies);
        // If the entry is too long, it is decided again.
        self.cross_shard.deciding.push(request.origin);
        self.cross_shard.attempts.insert(request.origin, attempt);
        batch.responses.push((request, response));
    }

    /// The response to [`ShardRequest::Query`].
    fn outcome(&self, now: Time, id: TransactionId) -> Reply {
        let is_open = |attempt: &Attempt| {
            bug!(UndecidedIsAborted, return false);
            attempt.id == id && attempt.deadline > now
        };
        if self.dataset.has_decided(id) {
            Reply::Integer(1)
        } else if self.cross_shard.attempts.values().any(is_open) {
            Reply::Null
        } else {
            Reply::Integer(0)
        }
    }

    fn send_to_shard(
        &mut self,
        shard: usize,
        deadline: Time,
        id: TransactionId,
        subject: Subject,
        body: Request,
        out: &mut Vec<MachineEffect>,
    ) {
        let Some(group) = self.cross_shard.place.as_ref().and_then(|place| place.group(shard)) else {
            return;
        };
        self.cross_shard.last += 1;
        let number = self.cross_shard.last;
        self.cross_shard.sent.insert(number, (id, subject, deadline + MESSAGE_TIMEOUT));
        let origin = Origin::Shard(self.group, number);
        let request = RedisRequest::new(origin, body, deadline);
        let (requests, quorum) = (vec![request], Quorum::default());
        out.push(MachineEffect::ToNode(Input::Redis { group, requests, quorum }));
    }

    /// Another shard has responded.
    pub(super) fn on_shard_response(
        &mut self,
        now: Time,
        number: u64,
        response: Result<RedisResponse, RequestFailure>,
        out: &mut Vec<MachineEffect>,
    ) {
        let Some((id, subject, _)) = self.cross_shard.sent.remove(&number) else { return };
        let response = response.map(|response| response.body);
        if let Subject::Read(origin, shard) = subject {
            return self.on_shard_read(now, id, origin, shard, response, out);
        }
        let reply = match response {
            Ok(Response::Replies(mut replies)) => replies.pop().ok_or(RequestFailure::NotApplied),
            Ok(_) => Err(RequestFailure::NotApplied),
            Err(failure) => Err(failure),
        };
        match (subject, reply) {
            (Subject::Prepare(origin, shard), reply) => self.on_prepared(now, id, origin, shard, reply, out),
            (Subject::Commit(shard), Ok(reply)) if reply == Reply::OK => {
                let Some(shards) = self.cross_shard.unfinished.get_mut(&id) else { return };
                shards.remove(&shard);
                if shards.is_empty() {
                    self.cross_shard.unfinished.remove(&id);
                    self.cross_shard.finished.insert(id);
                }
            }
            (Subject::Query, Ok(Reply::Integer(outcome))) => {
                coverage_points::PREPARE_RESOLVED.reach();
                let body = Request::Shard(ShardRequest::Finish { id, commits: outcome == 1 });
                // Nobody waits for this response.
                let (origin, deadline) = (Origin::Shard(self.group, 0), Time(u64::MAX));
                let request = RedisRequest::new(origin, body, deadline);
                self.queue.push_first(request);
            }
            _ => {}
        }
    }

    fn on_prepared(
        &mut self,
        now: Time,
        id: TransactionId,
        origin: Origin,
        shard: usize,
        reply: Result<Reply, RequestFailure>,
        out: &mut Vec<MachineEffect>,
    ) {
        let attempt = self.cross_shard.attempts.get_mut(&origin).filter(|attempt| attempt.id == id);
        // If the attempt has ended, a shard that has prepared will query its outcome.
        let Some(attempt) = attempt else { return };
        attempt.missing -= 1;
        assert!(
            !attempt.waits || attempt.prepared.keys().all(|other| *other < shard),
            "a waiting transaction holds locks only on lower-numbered shards"
        );
        let too_long =
            reply.as_ref().ok().and_then(|reply| attempt.reply_limit.take(reply, &self.dataset).err());
        match reply {
            Ok(Reply::Array(_)) if too_long.is_some() => {
                attempt.refusal = too_long.map(|refusal| Refusal::Final(Ok(refusal)));
                attempt.prepared.insert(shard, Vec::new());
            }
            Ok(Reply::Array(replies)) => {
                let failed =
                    attempt.request.as_ref().and_then(|request| failed_command(&request.body, &replies));
                attempt.refusal = failed.map(|error| Refusal::Final(Ok(error))).or(attempt.refusal.take());
                attempt.prepared.insert(shard, replies);
            }
            Ok(Reply::Null) => _ = attempt.refusal.get_or_insert(Refusal::Locked),
            Ok(refusal) => attempt.refusal = Some(Refusal::Final(Ok(refusal))),
            // The shard may have prepared, but nothing is decided, so nothing will be applied.
            Err(_) => attempt.refusal = Some(Refusal::Final(Err(RequestFailure::NotApplied))),
        }
        self.continue_attempt(now, origin, out);
    }
}

/// The time until a shard first queries the outcome of a prepared transaction, and between two such queries or resent
/// decisions.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Ends transactions: sends decisions to the other shards until they have applied them, and queries the outcomes of old
/// prepared transactions.
impl SpeculativeReplica {
    /// Sends decisions to the other shards, once they are committed.
    pub(super) fn announce_decisions(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let mut committed = self.in_flight.committed();
        bug!(DecisionAnnouncedEarly, committed = u64::MAX);
        while let Some((number, id)) = self.cross_shard.decided.front().copied()
            && number <= committed
        {
            self.cross_shard.decided.pop_front();
            coverage_points::TRANSACTION_DECIDED.reach();
            self.counted.transactions += 1;
            self.remind(now, id, out);
        }
    }

    /// Sends a committed decision to the other shards, so that they apply it.
    fn remind(&mut self, now: Time, id: TransactionId, out: &mut Vec<MachineEffect>) {
        let shards = self.dataset.decisions().find(|(other, _)| *other == id).map(|(_, shards)| shards);
        let all = || shards.into_iter().flatten().map(|shard| usize::from(*shard)).collect();
        let left = self.cross_shard.unfinished.entry(id).or_insert_with(all).clone();
        if left.is_empty() {
            self.cross_shard.unfinished.remove(&id);
            self.cross_shard.finished.insert(id);
            return;
        }
        self.cross_shard.query_at.insert(id, now + TIMEOUT);
        for shard in left {
            let body = Request::Shard(ShardRequest::Finish { id, commits: true });
            self.send_to_shard(shard, now + MESSAGE_TIMEOUT, id, Subject::Commit(shard), body, out);
        }
        bug!(DecisionForgottenEarly, _ = self.cross_shard.finished.insert(id));
    }

    /// Effects that forget the decisions which all shards have applied.
    pub(super) fn forget_decisions(&mut self, batch: &mut Batch) {
        if !batch.effects.is_empty() || self.cross_shard.must_forget {
            for id in std::mem::take(&mut self.cross_shard.finished) {
                batch.effects.push(self.dataset.forget_decision(id));
            }
            self.cross_shard.must_forget = false;
        }
    }

    /// Ends the attempts and reads whose clients have stopped waiting.
    fn end_late(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let CrossShard { attempts, readings, sent, .. } = &mut self.cross_shard;
        sent.retain(|_, (.., until)| *until > now);
        let mut ended = Vec::new();
        readings.retain(|origin, reading| {
            let is_late = reading.request.deadline <= now;
            ended.extend(is_late.then_some(*origin));
            !is_late
        });
        let late = attempts.iter().filter(|(_, attempt)| attempt.deadline <= now);
        for origin in late.map(|(origin, _)| *origin).collect::<Vec<_>>() {
            let Some(attempt) = self.cross_shard.attempts.remove(&origin) else { continue };
            self.abort(now, &attempt, out);
            ended.extend(attempt.request.map(|_| origin));
        }
        for origin in ended {
            self.respond(origin, Err(RequestFailure::NotApplied), out);
        }
    }

    /// Queries the outcomes of old prepared transactions, and resends decisions. The transactions of an earlier leader
    /// are in the data.
    pub(super) fn check_transactions(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        self.end_late(now, out);
        bug!(AbortAfterDecision, {
            for (_, id) in self.cross_shard.decided.clone() {
                let body = Request::Shard(ShardRequest::Finish { id, commits: false });
                self.send_to_shard(0, now + MESSAGE_TIMEOUT, id, Subject::Abort, body, out);
            }
        });
        if self.leadership.evaluating().is_none() {
            return;
        }
        let CrossShard { decided, unfinished, finished, query_at, .. } = &mut self.cross_shard;
        let is_known =
            |id: &TransactionId| finished.contains(id) || decided.iter().any(|(_, other)| other == id);
        let decisions = self.dataset.decisions().map(|(id, _)| id).filter(|id| !is_known(id));
        let open: BTreeMap<TransactionId, Time> = decisions
            .map(|id| (id, now))
            .chain(self.dataset.prepared_transactions().map(|id| (id, now + TIMEOUT)))
            .map(|(id, at)| (id, query_at.get(&id).copied().unwrap_or(at)))
            .collect();
        unfinished.retain(|id, _| open.contains_key(id));
        let due: Vec<TransactionId> = open.iter().filter(|(_, at)| **at <= now).map(|(id, _)| *id).collect();
        *query_at = open;
        self.cross_shard.must_forget = !self.cross_shard.finished.is_empty();
        for id in due {
            if self.dataset.has_decided(id) {
                self.remind(now, id, out);
            } else {
                bug!(PrepareNeverResolved, continue);
                self.cross_shard.query_at.insert(id, now + TIMEOUT);
                let (shard, deadline) = (usize::from(id.decider), now + MESSAGE_TIMEOUT);
                self.send_to_shard(
                    shard,
                    deadline,
                    id,
                    Subject::Query,
                    Request::Shard(ShardRequest::Query { id }),
                    out,
                );
            }
        }
    }
}

/// How a request uses keys.
struct Uses<'a> {
    /// Databases and keys whose versions it needs.
    watched: Vec<(u16, &'a Bytes)>,
    commands: &'a [Command],
}

fn uses<'a>(body: &'a Request, own_step: Option<&'a Step>) -> Uses<'a> {
    let of = |watched: &'a [Watched], commands: &'a [Command]| {
        let watched = watched.iter().map(|watched| (watched.database, &watched.key)).collect();
        Uses { watched, commands }
    };
    match body {
        Request::Commands(commands) | Request::Optimistic(OptimisticRequest::DryRun { commands, .. }) => {
            of(&[], commands)
        }
        Request::Optimistic(OptimisticRequest::Read { watched, .. }) => of(watched, &[]),
        Request::Transaction { watched, commands }
        | Request::Shard(ShardRequest::Prepare { watched, commands, .. }) => of(watched, commands),
        Request::Requeue { command, .. } => of(&[], std::slice::from_ref(command)),
        Request::Watch(keys) => {
            Uses { watched: keys.iter().map(|(database, key)| (*database, key)).collect(), commands: &[] }
        }
        // The other shards must prepare first.
        Request::CrossShard(_) => own_step.map_or(of(&[], &[]), |step| of(&step.watched, &step.commands)),
        Request::Shard(_)
        | Request::Barrier(_)
        | Request::Shrink(_)
        | Request::Optimistic(_)
        | Request::Session { .. }
        | Request::ReadRows { .. } => of(&[], &[]),
    }
}

/// Lets requests wait until a cross-shard transaction is finished, because it has locked their keys.
impl SpeculativeReplica {
    /// Returns the request if it can be executed now. Otherwise it waits, or is refused because it does not wait.
    pub(super) fn pass_locks(
        &mut self,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) -> Option<RedisRequest> {
        let Some(keys) = self.blocked_keys(&request, batch.at) else { return Some(request) };
        if let Request::Shard(ShardRequest::Prepare { waits: false, .. }) = request.body {
            batch.responses.push((request, Response::Replies(vec![Reply::Null])));
        } else {
            self.wait_for_locks(request, keys, out);
        }
        None
    }

    /// The keys of a request, if one of them is locked, or if an earlier request waits for one.
    fn blocked_keys(&self, request: &RedisRequest, at: UnixMs) -> Option<Vec<Bytes>> {
        if !self.dataset.has_prepared() && self.cross_shard.lock_queue.is_empty() {
            return None;
        }
        bug!(LocksIgnored, return None);
        bug!(SecondReadIgnoresLocks, {
            if matches!(&request.body, Request::Transaction { watched, .. } if !watched.is_empty())
                && request.body.is_read()
            {
                return None;
            }
        });
        let Uses { watched, commands } = uses(&request.body, self.cross_shard.own_step(request));
        let named = commands.iter().flat_map(Command::keys);
        let keys: Vec<Bytes> = watched.iter().map(|(_, key)| *key).chain(named).cloned().collect();
        let is_blocked =
            watched.iter().any(|(database, key)| self.dataset.is_locked(*database, key, false, at))
                || commands.iter().any(|command| self.dataset.is_blocked(command, at))
                || keys.iter().any(|key| self.cross_shard.lock_queue.needs(key))
                || matches!(request.body, Request::Shard(ShardRequest::Prepare { .. }))
                    && self.cross_shard.lock_queue.holds_back_prepares();
        is_blocked.then_some(keys)
    }

    /// Lets a request wait until a transaction is finished. Without keys, it needs all.
    pub(super) fn wait_for_locks(
        &mut self,
        request: RedisRequest,
        keys: Vec<Bytes>,
        out: &mut Vec<MachineEffect>,
    ) {
        if let Err(origin) = self.cross_shard.lock_queue.push(request, keys) {
            coverage_points::REFUSED_OVERLOADED.reach();
            self.respond(origin, Err(RequestFailure::Overloaded), out);
        }
    }

    /// Whether a read must wait until a transaction is finished.
    pub(super) fn reads_locked_key(&self, request: &RedisRequest, at: UnixMs) -> bool {
        bug!(FollowerIgnoresLocks, return false);
        self.dataset.has_prepared()
            && request.commands().iter().any(|command| self.dataset.is_blocked(command, at))
    }
}
