//! The coordinator of two-phase commit: the transactions that the leader of this shard decides.

use crate::coverage_points;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{
    CrossShardTransaction, Dataset, Decision, Refusal, ShardRequest, ShardResponse, Step,
    TransactionId, Vote,
};
use quorate_resp::Reply;
use quorate_types::{LogIndex, RequestFailure, Term, Time, bug};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// How long a message about the end of a transaction may take.
pub(in super::super) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time until a decision is sent again.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);

/// What the replica must do for the coordinator.
#[derive(PartialEq, Debug)]
pub(in super::super) enum Action {
    /// Send a request to another shard, and pass its response to [`Coordinator::on_response`].
    Send { shard: usize, number: u64, body: ShardRequest, deadline: Time },
    /// All other shards have prepared. Execute the own step, and pass its result to
    /// [`Coordinator::decide`].
    Decide(RedisRequest),
    /// The transaction is aborted. Respond to its router.
    Abort(Origin, Result<Refusal, RequestFailure>),
}

/// A transaction that commits. The replica must log this decision together with the effects of the
/// own step.
#[derive(PartialEq, Debug)]
pub(in super::super) struct Commit {
    pub id: TransactionId,
    /// The other shards.
    pub participants: Vec<usize>,
    pub response: ShardResponse,
}

/// A transaction whose decision is not in an entry yet.
struct Attempt {
    id: TransactionId,
    /// `None` once all other shards have prepared.
    request: Option<RedisRequest>,
    /// When the client stops waiting. It is never decided later.
    deadline: Time,
    /// The remaining space for the replies of all shards.
    reply_limit: ReplyLimit,
    /// The other shards that have not been sent a prepare request yet, in ascending order.
    left: VecDeque<usize>,
    /// Whether it waits for locks.
    waits: bool,
    /// How many votes are missing.
    missing: usize,
    /// The replies of the shards that have prepared.
    prepared: BTreeMap<usize, Vec<Reply>>,
    /// Whether a shard has found a key locked.
    is_locked: bool,
    /// Why it cannot commit, even with another attempt.
    abort: Option<Result<Refusal, RequestFailure>>,
}

/// A request to another shard whose response matters.
struct Sent {
    id: TransactionId,
    shard: usize,
    /// The router's request, if this is a prepare request. Otherwise, it is a decision to commit.
    origin: Option<Origin>,
    /// When to stop waiting.
    until: Time,
}

/// A committed decision that some shards have not carried out.
struct Unfinished {
    shards: BTreeSet<usize>,
    resend_at: Time,
}

#[derive(Default)]
pub(in super::super) struct Coordinator {
    /// The number of this shard.
    shard: usize,
    /// The last number of a transaction or a request.
    last: u64,
    /// By the origins of their requests.
    attempts: BTreeMap<Origin, Attempt>,
    sent: BTreeMap<u64, Sent>,
    /// The requests whose decision is in the next entry.
    deciding: Vec<Origin>,
    /// Decisions in flight, with the numbers of their entries.
    decided: VecDeque<(u64, TransactionId)>,
    unfinished: BTreeMap<TransactionId, Unfinished>,
    /// Decisions that all shards have carried out.
    finished: BTreeSet<TransactionId>,
    /// Whether an entry is needed only to forget these.
    must_forget: bool,
    commits: u64,
    conflicts: u64,
}

fn transaction(request: &RedisRequest) -> &CrossShardTransaction {
    let ShardRequest::Coordinate(transaction) = &request.body else {
        unreachable!("it is no transaction")
    };
    transaction
}

/// The replica sets the cause when it sends this request.
fn finish(id: TransactionId, commits: bool) -> ShardRequest {
    ShardRequest::Finish { id, commits, cause: LogIndex(0) }
}

/// Accepts the replies of a shard, unless one of them aborts the transaction.
fn check_errors(transaction: &CrossShardTransaction, replies: &[Reply]) -> Result<(), Refusal> {
    let error = replies.iter().find(|reply| transaction.aborts_on_error && reply.is_error());
    error.map_or(Ok(()), |error| Err(Refusal::Error(error.clone())))
}

impl Coordinator {
    pub fn new(shard: usize) -> Coordinator {
        Coordinator { shard, ..Coordinator::default() }
    }

    /// How many transactions it has committed.
    pub fn commits(&self) -> u64 {
        self.commits
    }

    /// How many transactions began again because a key was locked.
    pub fn conflicts(&self) -> u64 {
        self.conflicts
    }

    /// Whether any transaction is undecided.
    pub fn has_attempts(&self) -> bool {
        !self.attempts.is_empty()
    }

    /// Whether a decision must be forgotten although there is nothing else to log.
    pub fn must_forget(&self) -> bool {
        self.must_forget
    }

    /// The step of this shard and the space for its replies, if all other shards have prepared this
    /// request.
    pub fn own_step<'a>(&self, request: &'a RedisRequest) -> Option<(&'a Step, ReplyLimit)> {
        static NOTHING: Step = Step { watched: Vec::new(), commands: Vec::new() };
        let attempt =
            self.attempts.get(&request.origin).filter(|attempt| attempt.request.is_none())?;
        Some((transaction(request).steps.get(&self.shard).unwrap_or(&NOTHING), attempt.reply_limit))
    }

    /// Begins a [`ShardRequest::Coordinate`]. This node leads in `term`.
    pub fn begin(
        &mut self,
        now: Time,
        term: Term,
        request: RedisRequest,
        dataset: &Dataset,
        out: &mut Vec<Action>,
    ) {
        let reply_limit = ReplyLimit::new(request.origin, dataset);
        self.begin_attempt(now, term, request, reply_limit, false, out);
    }

    fn begin_attempt(
        &mut self,
        now: Time,
        term: Term,
        request: RedisRequest,
        reply_limit: ReplyLimit,
        waits: bool,
        out: &mut Vec<Action>,
    ) {
        self.last += 1;
        let origin = request.origin;
        let attempt = Attempt {
            id: TransactionId { coordinator: self.shard, term, number: self.last },
            deadline: request.deadline,
            reply_limit,
            left: transaction(&request)
                .steps
                .keys()
                .copied()
                .filter(|shard| *shard != self.shard)
                .collect(),
            request: Some(request),
            waits,
            missing: 0,
            prepared: BTreeMap::new(),
            is_locked: false,
            abort: None,
        };
        self.advance(now, origin, attempt, out);
    }

    /// Sends the next prepare requests, or ends the first phase. No vote is missing.
    fn advance(&mut self, now: Time, origin: Origin, mut attempt: Attempt, out: &mut Vec<Action>) {
        assert_eq!(attempt.missing, 0, "the first phase continues only when no vote is missing");
        let request = attempt.request.take().expect("the first phase has not ended");

        if attempt.is_locked || attempt.abort.is_some() {
            self.send_aborts(now, &attempt, out);
            if let Some(reason) = attempt.abort {
                return out.push(Action::Abort(origin, reason));
            }

            // A key was locked. The next attempt waits for locks.
            coverage_points::TRANSACTION_LOCKED.reach();
            self.conflicts += 1;
            return self.begin_attempt(
                now,
                attempt.id.term,
                request,
                attempt.reply_limit.emptied(),
                true,
                out,
            );
        }

        if attempt.left.is_empty() {
            out.push(Action::Decide(request));
        } else {
            let Attempt { id, waits, deadline, .. } = attempt;
            // An attempt that waits takes its locks one shard after the other, to avoid deadlocks.
            attempt.missing = if waits { 1 } else { attempt.left.len() };
            bug!(LOCKS_IN_ANY_ORDER, attempt.missing = attempt.left.len());
            let CrossShardTransaction { steps, lock, .. } = transaction(&request);
            for shard in attempt.left.drain(..attempt.missing) {
                let body = ShardRequest::Prepare {
                    id,
                    waits,
                    step: Box::new(steps[&shard].clone()),
                    lock: *lock,
                };
                let number = self.send(shard, body, deadline, out);
                self.sent.insert(
                    number,
                    Sent { id, shard, origin: Some(origin), until: deadline + MESSAGE_TIMEOUT },
                );
            }
            attempt.request = Some(request);
        }
        self.attempts.insert(origin, attempt);
    }

    fn send(
        &mut self,
        shard: usize,
        body: ShardRequest,
        deadline: Time,
        out: &mut Vec<Action>,
    ) -> u64 {
        self.last += 1;
        out.push(Action::Send { shard, number: self.last, body, deadline });
        self.last
    }

    /// Notifies the shards that have prepared. If that gets lost, they query the outcome.
    fn send_aborts(&mut self, now: Time, attempt: &Attempt, out: &mut Vec<Action>) {
        debug_assert!(
            self.decided.iter().all(|(_, id)| *id != attempt.id),
            "a transaction is not aborted after its decision was proposed"
        );
        for shard in attempt.prepared.keys() {
            self.send(*shard, finish(attempt.id, false), now + MESSAGE_TIMEOUT, out);
        }
    }

    /// The shard that got the request with this number, if its response matters.
    pub fn receiver_of(&self, number: u64) -> Option<usize> {
        self.sent.get(&number).map(|sent| sent.shard)
    }

    /// The range that the router has assumed for the receiver, if the request with this number
    /// prepares a step.
    pub fn range_end_of(&self, number: u64) -> Option<u16> {
        let sent = self.sent.get(&number)?;
        let request = self.attempts.get(&sent.origin?)?.request.as_ref()?;
        Some(transaction(request).shards.buckets(sent.shard).end)
    }

    /// Another shard has responded to the request with this number.
    pub fn on_response(
        &mut self,
        now: Time,
        number: u64,
        response: Result<ShardResponse, RequestFailure>,
        dataset: &Dataset,
        out: &mut Vec<Action>,
    ) {
        let Some(Sent { id, shard, origin, .. }) = self.sent.remove(&number) else { return };
        let Some(origin) = origin else {
            if response == Ok(ShardResponse::Done) {
                self.on_finished(id, shard);
            }
            return;
        };
        // If the attempt has ended, a shard that has prepared will query its outcome.
        let Some(attempt) = self.attempts.get_mut(&origin).filter(|attempt| attempt.id == id)
        else {
            return;
        };
        let vote = match response {
            Ok(ShardResponse::Vote(vote)) => Ok(vote),
            // The client can act on these.
            Err(
                failure @ (RequestFailure::NoMajority
                | RequestFailure::Fenced
                | RequestFailure::ReadOnly
                | RequestFailure::NoKeyspace),
            ) => Err(failure),
            _ => Err(RequestFailure::NotApplied),
        };
        attempt.on_vote(shard, vote, dataset);
        if attempt.missing == 0
            && let Some(attempt) = self.attempts.remove(&origin)
        {
            self.advance(now, origin, attempt, out);
        }
    }

    /// Decides with the result of the [own step](Coordinator::own_step).
    ///
    /// # Errors
    /// Why the transaction is aborted. Then the replica must undo the own step.
    pub fn decide(
        &mut self,
        now: Time,
        request: &RedisRequest,
        own: Result<Vec<Reply>, Refusal>,
        out: &mut Vec<Action>,
    ) -> Result<Commit, Refusal> {
        let attempt = self.attempts.remove(&request.origin).expect("it has an own step");
        assert!(
            attempt.is_prepared(),
            "a transaction is decided only after all other shards have prepared"
        );
        let transaction = transaction(request);
        let own = own.and_then(|replies| check_errors(transaction, &replies).map(|()| replies));
        let mut own = own.inspect_err(|_| self.send_aborts(now, &attempt, out))?;
        let replies = |shard| {
            attempt.prepared.get(shard).cloned().unwrap_or_else(|| std::mem::take(&mut own))
        };
        let response = ShardResponse::Committed(transaction.steps.keys().map(replies).collect());
        let commit = Commit {
            id: attempt.id,
            participants: attempt.prepared.keys().copied().collect(),
            response,
        };
        // If the entry is too long, it is decided again.
        self.deciding.push(request.origin);
        self.attempts.insert(request.origin, attempt);
        Ok(commit)
    }

    /// The response to [`ShardRequest::Query`].
    pub fn decision(&self, now: Time, id: TransactionId, dataset: &Dataset) -> Decision {
        let is_open = |attempt: &Attempt| {
            bug!(UNDECIDED_IS_ABORTED, return false);
            attempt.id == id && attempt.deadline > now
        };
        if dataset.has_decided(id) {
            Decision::Commit
        } else if self.attempts.values().any(is_open) {
            Decision::Undecided
        } else {
            Decision::Abort
        }
    }

    /// The entry with the newest decisions has this number.
    pub fn on_proposed(&mut self, number: u64) {
        for origin in std::mem::take(&mut self.deciding) {
            let attempt = self.attempts.remove(&origin);
            self.decided.extend(attempt.map(|attempt| (number, attempt.id)));
        }
    }

    /// The entry with the newest decisions was too long. If it had only one request, it will always
    /// be.
    pub fn on_too_long(&mut self, is_only_one: bool) {
        for origin in std::mem::take(&mut self.deciding) {
            if let Some(attempt) = self.attempts.get_mut(&origin).filter(|_| is_only_one) {
                attempt.deadline = Time::default();
            }
        }
    }

    /// The entries in flight from this number on are lost.
    pub fn undo_from(&mut self, number: u64) {
        self.decided.retain(|(other, _)| *other < number);
    }

    /// The entries up to this number are committed. Sends their decisions to the other shards.
    pub fn on_committed(
        &mut self,
        now: Time,
        mut committed: u64,
        dataset: &Dataset,
        out: &mut Vec<Action>,
    ) {
        bug!(DECISION_ANNOUNCED_EARLY, committed = u64::MAX);
        while let Some((number, id)) = self.decided.front().copied()
            && number <= committed
        {
            self.decided.pop_front();
            self.commits += 1;
            self.announce(now, id, dataset, out);
        }
    }

    /// Sends a committed decision to the shards that have not carried it out.
    fn announce(&mut self, now: Time, id: TransactionId, dataset: &Dataset, out: &mut Vec<Action>) {
        let all = || {
            dataset
                .decisions()
                .filter(|(other, _)| *other == id)
                .flat_map(|(_, shards)| shards)
                .copied()
                .collect()
        };
        let shards = self.unfinished.remove(&id).map_or_else(all, |unfinished| unfinished.shards);
        for shard in shards.iter().copied() {
            let number = self.send(shard, finish(id, true), now + MESSAGE_TIMEOUT, out);
            self.sent
                .insert(number, Sent { id, shard, origin: None, until: now + 2 * MESSAGE_TIMEOUT });
        }
        bug!(DECISION_FORGOTTEN_EARLY, _ = self.finished.insert(id));
        if shards.is_empty() {
            self.finished.insert(id);
        } else {
            self.unfinished.insert(id, Unfinished { shards, resend_at: now + RESEND_INTERVAL });
        }
    }

    fn on_finished(&mut self, id: TransactionId, shard: usize) {
        let Some(unfinished) = self.unfinished.get_mut(&id) else { return };
        unfinished.shards.remove(&shard);
        if unfinished.shards.is_empty() {
            self.unfinished.remove(&id);
            self.finished.insert(id);
        }
    }

    /// Takes the decisions that all shards have carried out. The replica must forget them in its
    /// next entry.
    pub fn take_finished(&mut self) -> BTreeSet<TransactionId> {
        self.must_forget = false;
        std::mem::take(&mut self.finished)
    }

    /// Aborts the transactions whose clients have stopped waiting.
    pub fn abort_late(&mut self, now: Time, out: &mut Vec<Action>) {
        self.sent.retain(|_, sent| sent.until > now);
        let late = self.attempts.iter().filter(|(_, attempt)| attempt.deadline <= now);
        for origin in late.map(|(origin, _)| *origin).collect::<Vec<_>>() {
            let Some(attempt) = self.attempts.remove(&origin) else { continue };
            self.send_aborts(now, &attempt, out);
            out.extend(
                attempt.request.map(|_| Action::Abort(origin, Err(RequestFailure::NotApplied))),
            );
        }
        bug!(ABORT_AFTER_DECISION, {
            for (_, id) in self.decided.clone() {
                self.send(0, finish(id, false), now + MESSAGE_TIMEOUT, out);
            }
        });
    }

    /// Sends decisions again that some shards have not confirmed. Those of earlier leaders are in
    /// the data.
    pub fn resend_decisions(&mut self, now: Time, dataset: &Dataset, out: &mut Vec<Action>) {
        self.unfinished.retain(|id, _| dataset.has_decided(*id));
        self.must_forget = !self.finished.is_empty();
        let is_due = |id: &TransactionId| {
            let is_known =
                self.finished.contains(id) || self.decided.iter().any(|(_, other)| other == id);
            !is_known
                && self.unfinished.get(id).is_none_or(|unfinished| unfinished.resend_at <= now)
        };
        for id in dataset.decisions().map(|(id, _)| id).filter(is_due).collect::<Vec<_>>() {
            self.announce(now, id, dataset, out);
        }
    }

    /// This leadership is over. Returns the requests that the first phase still had.
    pub fn clear(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        let Coordinator { shard, last, attempts, commits, conflicts, .. } = std::mem::take(self);
        *self = Coordinator { shard, last, commits, conflicts, ..Coordinator::default() };
        attempts.into_values().filter_map(|attempt| attempt.request)
    }
}

impl Attempt {
    /// Whether all other shards have voted to commit.
    fn is_prepared(&self) -> bool {
        self.left.is_empty() && self.missing == 0 && !self.is_locked && self.abort.is_none()
    }

    /// Counts the vote of a shard. Without one, the shard may have prepared, but nothing will be
    /// applied.
    fn on_vote(&mut self, shard: usize, vote: Result<Vote, RequestFailure>, dataset: &Dataset) {
        assert!(
            !self.waits || self.prepared.keys().all(|other| *other < shard),
            "a waiting transaction holds locks only on lower-numbered shards"
        );
        assert!(self.missing > 0, "each prepare request counts as only one vote");
        self.missing -= 1;
        match vote {
            Ok(Vote::Prepared(mut replies)) => {
                let request = self.request.as_ref().expect("a vote was missing");
                let fits =
                    replies.iter().try_for_each(|reply| self.reply_limit.take(reply, dataset));
                if let Err(refusal) =
                    fits.map_err(Refusal::Error).and(check_errors(transaction(request), &replies))
                {
                    self.abort = Some(Ok(refusal));
                    replies = Vec::new();
                }
                self.prepared.insert(shard, replies);
            }
            Ok(Vote::Locked) => self.is_locked = true,
            Ok(Vote::Rejected(refusal)) => self.abort = Some(Ok(refusal)),
            Err(failure) => self.abort = Some(Err(failure)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(1);
    const CLIENT: Origin = Origin::Here(1);

    /// The coordinator of shard 5, with a transaction in the shards 1, 3 and 5.
    struct Test {
        coordinator: Coordinator,
        dataset: Dataset,
        actions: Vec<Action>,
    }

    impl Test {
        fn begin(aborts_on_error: bool) -> Test {
            let steps = [1, 3, 5].map(|shard| (shard, Step::default())).into();
            let body = ShardRequest::Coordinate(Box::new(CrossShardTransaction {
                shards: quorate_types::ShardSet::ONE,
                steps,
                aborts_on_error,
                lock: None,
            }));
            let mut test = Test {
                coordinator: Coordinator::new(5),
                dataset: Dataset::new(1),
                actions: Vec::new(),
            };
            let request = RedisRequest::new(CLIENT, body, Time::from_millis(5_000));
            test.coordinator.begin(NOW, Term(2), request, &test.dataset, &mut test.actions);
            test
        }

        /// The pending actions, in words.
        fn pending(&self) -> Vec<String> {
            let describe = |action: &Action| match action {
                Action::Send {
                    shard, body: ShardRequest::Prepare { waits: false, .. }, ..
                } => {
                    format!("prepare {shard}")
                }
                Action::Send { shard, body: ShardRequest::Prepare { .. }, .. } => {
                    format!("wait {shard}")
                }
                Action::Send {
                    shard, body: ShardRequest::Finish { commits: true, .. }, ..
                } => {
                    format!("commit {shard}")
                }
                Action::Send { shard, .. } => format!("abort {shard}"),
                Action::Decide(_) => "decide".to_owned(),
                Action::Abort(_, reason) => format!("{reason:?}"),
            };
            self.actions.iter().map(describe).collect()
        }

        /// Responds to the oldest request.
        fn respond(&mut self, response: Result<ShardResponse, RequestFailure>) {
            let Action::Send { number, .. } = self.actions.remove(0) else {
                panic!("nothing was sent")
            };
            self.coordinator.on_response(NOW, number, response, &self.dataset, &mut self.actions);
        }

        fn prepare(&mut self, reply: Reply) {
            self.respond(Ok(ShardResponse::Vote(Vote::Prepared(vec![reply]))));
        }

        fn decide(&mut self, own: Result<Vec<Reply>, Refusal>) -> Result<Commit, Refusal> {
            let Action::Decide(request) = self.actions.remove(0) else {
                panic!("votes are missing")
            };
            self.coordinator.decide(NOW, &request, own, &mut self.actions)
        }
    }

    #[test]
    fn a_decision_is_sent_after_its_commit_until_all_shards_confirm_it() {
        let mut test = Test::begin(false);
        assert_eq!(test.pending(), ["prepare 1", "prepare 3"]);
        let replies = [Reply::Integer(1), Reply::error("ERR of MULTI"), Reply::Integer(5)];
        replies[..2].iter().for_each(|reply| test.prepare(reply.clone()));
        let Commit { id, participants, response } =
            test.decide(Ok(vec![Reply::Integer(5)])).unwrap();
        assert_eq!(response, ShardResponse::Committed(replies.map(|reply| vec![reply]).to_vec()));
        test.dataset.decide(id, &participants);
        test.coordinator.on_proposed(7);
        test.coordinator.on_committed(NOW, 6, &test.dataset, &mut test.actions);
        test.coordinator.resend_decisions(NOW, &test.dataset, &mut test.actions);
        assert_eq!(test.pending(), [""; 0]);
        test.coordinator.on_committed(NOW, 7, &test.dataset, &mut test.actions);
        assert_eq!(test.pending(), ["commit 1", "commit 3"]);
        test.respond(Ok(ShardResponse::Done));
        test.respond(Err(RequestFailure::TimedOut));
        assert!(test.coordinator.take_finished().is_empty());
        test.coordinator.resend_decisions(NOW + RESEND_INTERVAL, &test.dataset, &mut test.actions);
        assert_eq!(test.pending(), ["commit 3"]);
        test.respond(Ok(ShardResponse::Done));
        assert_eq!(test.coordinator.take_finished(), [id].into());
    }

    #[test]
    fn after_a_lock_it_prepares_one_shard_after_the_other() {
        let mut test = Test::begin(false);
        test.respond(Ok(ShardResponse::Vote(Vote::Locked)));
        test.prepare(Reply::OK);
        assert_eq!(test.pending(), ["abort 3", "wait 1"]);
        test.respond(Ok(ShardResponse::Done));
        test.prepare(Reply::OK);
        assert_eq!(test.pending(), ["wait 3"]);
        test.prepare(Reply::OK);
        assert_eq!(test.decide(Err(Refusal::Changed)), Err(Refusal::Changed));
        assert_eq!(test.pending(), ["abort 1", "abort 3"]);
    }

    #[test]
    fn a_rejection_an_error_or_a_missing_vote_aborts() {
        let error = || Reply::error("OOM");
        for (vote, expect) in [
            (Ok(Vote::Rejected(Refusal::Changed)), &["abort 1", "Ok(Changed)"][..]),
            (Err(RequestFailure::TimedOut), &["abort 1", "Err(NotApplied)"]),
            (
                Ok(Vote::Prepared(vec![error()])),
                &["abort 1", "abort 3", &format!("Ok(Error({:?}))", error())],
            ),
        ] {
            let mut test = Test::begin(true);
            test.prepare(Reply::OK);
            test.respond(vote.map(ShardResponse::Vote));
            assert_eq!(test.pending(), expect);
        }
    }

    #[test]
    fn a_transaction_is_undecided_only_until_its_deadline_and_in_its_leadership() {
        let mut test = Test::begin(false);
        let late = Time::from_millis(5_000);
        let id = TransactionId { coordinator: 5, term: Term(2), number: 1 };
        let decisions =
            |test: &Test| [NOW, late].map(|now| test.coordinator.decision(now, id, &test.dataset));
        assert_eq!(decisions(&test), [Decision::Undecided, Decision::Abort]);
        assert_eq!(test.coordinator.clear().count(), 1);
        assert_eq!(decisions(&test), [Decision::Abort; 2]);
        test.dataset.decide(id, &[1]);
        assert_eq!(decisions(&test), [Decision::Commit; 2]);
        test.actions.clear();
        test.coordinator.resend_decisions(NOW, &test.dataset, &mut test.actions);
        assert_eq!(test.pending(), ["commit 1"], "the next leader finds it in the data");
    }
}
