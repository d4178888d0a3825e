//! Executes the steps of cross-shard transactions on the data, for the coordinator and the
//! participant of this shard.

use super::SpeculativeReplica;
use super::execution::{Batch, Execution};
use super::long_scripts::Point;
use crate::coverage_points;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::machine::redis::entry::EntryKind;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::machine::redis::transactions::{Action, MESSAGE_TIMEOUT};
use crate::messages::redis_messages::{Origin, Quorum, RedisRequest, RedisResponse};
use quorate_redis_data::{
    Decision, Group, Refusal, ShardRequest, ShardResponse, Step, TransactionId, Vote,
};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure, Term, Time, bug};
use std::time::Duration;

/// The number of requests to other shards whose responses the coordinator does not wait for.
const UNNUMBERED: u64 = 0;

/// Asks the coordinator of a prepared transaction for its outcome.
fn query(id: TransactionId, deadline: Time) -> Action {
    Action::Send {
        shard: id.coordinator,
        number: UNNUMBERED,
        body: ShardRequest::Query { id },
        deadline,
    }
}

impl SpeculativeReplica {
    /// Whether cross-shard transactions need any work, now or later.
    pub(super) fn has_transactions(&self) -> bool {
        self.coordinator.has_attempts()
            || !self.participant.is_idle()
            || self.leads() && self.dataset.has_prepared()
    }

    pub fn prepared_keys(&self) -> impl Iterator<Item = (TransactionId, &[Bytes])> {
        self.dataset.prepared_keys()
    }

    /// Aborts the prepared transactions that prevent a split at `at`, without a log entry. Only for
    /// a forced recovery.
    pub fn abort_locks_from(&mut self, at: u8) {
        let prepared = self.dataset.prepared_keys();
        let mut prepared: Vec<_> = prepared
            .map(|(id, keys)| (keys.iter().map(|key| quorate_redis_data::bucket(key)).max(), id))
            .collect();
        prepared.sort_unstable();
        while self.dataset.has_locks_from(at)
            && let Some((_, id)) = prepared.pop()
        {
            drop(self.dataset.finish(id, false));
        }
    }

    /// Returns the request if it can be executed now. Otherwise it waits, gets a vote that it
    /// cannot, or is refused.
    pub(super) fn pass_locks(
        &mut self,
        now: Time,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) -> Option<RedisRequest> {
        if !self.dataset.has_locks() && self.participant.is_idle() {
            return Some(request);
        }

        let own_step = self.coordinator.own_step(&request).map(|(step, _)| step);
        let Some(keys) =
            self.participant.conflict(&request.body, own_step, &self.dataset, batch.at)
        else {
            return Some(request);
        };
        let is_own_step = own_step.is_some();
        let may_have_locks = is_own_step
            || matches!(request.body, ShardRequest::Prepare { .. } | ShardRequest::Lock { .. });

        if let ShardRequest::Prepare { waits: false, id, .. } = request.body {
            let orphans = self.participant.take_orphans(id, self.dataset.prepared_transactions());
            self.act(orphans.into_iter().map(|id| query(id, request.deadline)).collect(), out);
            batch.responses.push((request, ShardResponse::Vote(Vote::Locked)));
        } else if may_have_locks && self.dataset.has_merge_locks() {
            // It may have read old values in another shard, where the merge waits for it.
            if is_own_step {
                self.abort_own_step(now, &request, out);
            }
            self.respond(request.origin, Err(RequestFailure::Fenced), out);
        } else {
            self.wait_for_locks(request, keys, out);
        }
        None
    }

    /// Lets a request wait until a lock ends. Without keys, it needs all.
    pub(super) fn wait_for_locks(
        &mut self,
        request: RedisRequest,
        keys: Vec<Bytes>,
        out: &mut Vec<MachineEffect>,
    ) {
        if let Err(origin) = self.participant.wait(request, keys) {
            coverage_points::REFUSED_OVERLOADED.reach();
            self.respond(origin, Err(RequestFailure::Overloaded), out);
        }
    }

    /// Executes a request that concerns the coordinator or the participant.
    pub(super) fn execute_cross_shard(
        &mut self,
        now: Time,
        term: Term,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) {
        let response = match &request.body {
            ShardRequest::Lock { id, keys, duration_ms } => {
                self.participant.lock(now, *id, keys, *duration_ms);
                self.execution(batch).watch(keys)
            }
            ShardRequest::Unlock { id } => {
                self.queue.put_first(self.participant.unlock(*id));
                ShardResponse::Done
            }
            ShardRequest::Prepare { .. } if self.participant.must_yield(&request.body, None) => {
                ShardResponse::Vote(Vote::Rejected(Refusal::Changed))
            }
            ShardRequest::Prepare { id, step, .. } => {
                let mut reply_limit = ReplyLimit::new(request.origin, &self.dataset);
                let replies = self.run_step(
                    Some(*id),
                    step,
                    request.deadline.since(now),
                    &mut reply_limit,
                    batch,
                );
                // They would see the old elements.
                self.queue.put_first(self.waiters.take_blocked(&self.dataset, batch.at));

                // Other shards rely on this step, so it must be on disk.
                batch.kind = EntryKind::Synced;
                bug!(PREPARE_IN_MEMORY, batch.kind = EntryKind::Plain);
                ShardResponse::Vote(replies.map_or_else(Vote::Rejected, Vote::Prepared))
            }
            ShardRequest::Finish { id, commits, cause } => {
                self.entries.on_message(id.coordinator, *cause);
                let effects = self.dataset.finish(*id, *commits);
                bug!(
                    FINISH_UNCONFIRMED,
                    if effects.is_empty() {
                        return;
                    }
                );

                batch.effects.extend(effects);
                batch.has_expired_keys = self.is_expiry_due(now);
                batch.kind = EntryKind::Synced;
                bug!(FINISH_IN_MEMORY, batch.kind = EntryKind::Plain);
                self.queue.put_first(self.participant.take_waiting());
                ShardResponse::Done
            }
            ShardRequest::Query { id } => ShardResponse::Decision {
                id: *id,
                decision: self.coordinator.decision(now, *id, &self.dataset),
            },
            // `Coordinate` comes twice: to begin the transaction, and to decide it after the votes.
            _ => {
                let mut actions = Vec::new();
                match self.decide(now, &request, batch, &mut actions) {
                    Some(Ok(response)) => batch.responses.push((request, response)),
                    Some(Err(failure)) => self.respond(request.origin, Err(failure), out),
                    None => self.coordinator.begin(now, term, request, &self.dataset, &mut actions),
                }
                return self.act(actions, out);
            }
        };

        batch.responses.push((request, response));
    }

    pub(super) fn execution<'a>(&'a mut self, batch: &'a mut Batch) -> Execution<'a> {
        Execution {
            dataset: &mut self.dataset,
            waiters: &mut self.waiters,
            rng: &mut self.rng,
            batch,
        }
    }

    /// Executes the commands of a step. With an id, they are only prepared.
    ///
    /// # Errors
    /// If nothing was done. This includes libraries that still load after `time_max`: other shards
    /// may have finished them, so even `MULTI` must not continue.
    fn run_step(
        &mut self,
        prepared: Option<TransactionId>,
        step: &Step,
        time_max: Duration,
        reply_limit: &mut ReplyLimit,
        batch: &mut Batch,
    ) -> Result<Vec<Reply>, Refusal> {
        let has_scripts = step.commands.iter().any(|command| command.spec().group == Group::Script);
        let supervisor = if has_scripts { self.supervision.supervisor() } else { None };
        let before = Point::of(&self.dataset, batch);

        if let Some(supervisor) = &supervisor {
            supervisor.begin_step(time_max);
        }
        let replies = self.execution(batch).run_transaction(
            prepared,
            &step.watched,
            &step.commands,
            reply_limit,
        );
        if supervisor.is_some_and(|supervisor| supervisor.end_step()) {
            let served = before.undo(&mut self.dataset, batch);
            self.requeue_served(served);
            return Err(Refusal::Error(Reply::error(
                "ERR nothing was done: a script took too long to load",
            )));
        }
        replies
    }

    /// Executes the own step of a transaction and logs the decision, if all other shards have
    /// prepared.
    fn decide(
        &mut self,
        now: Time,
        request: &RedisRequest,
        batch: &mut Batch,
        actions: &mut Vec<Action>,
    ) -> Option<Result<ShardResponse, RequestFailure>> {
        let (step, mut reply_limit) = self.coordinator.own_step(request)?;
        let before = Point::of(&self.dataset, batch);
        let own = if self.participant.must_yield(&request.body, Some(step)) {
            Err(Refusal::Changed)
        } else {
            self.run_step(None, step, request.deadline.since(now), &mut reply_limit, batch)
        };

        let is_held = self.has_changed_held_keys(&before, batch);
        let own = if is_held { Err(Refusal::Changed) } else { own };

        Some(match self.coordinator.decide(now, request, own, actions) {
            Ok(commit) => {
                assert_eq!(
                    Some(commit.id.term),
                    self.leadership.term(),
                    "only the leader that has begun a transaction commits it"
                );
                batch.effects.push(self.dataset.decide(commit.id, &commit.participants));
                batch.kind = EntryKind::Synced;
                bug!(DECISION_IN_MEMORY, batch.kind = EntryKind::Plain);
                Ok(commit.response)
            }
            Err(refusal) => {
                // Other commands of this shard may have succeeded.
                let served = before.undo(&mut self.dataset, batch);
                self.requeue_served(served);
                if is_held {
                    Err(RequestFailure::Fenced)
                } else {
                    Ok(ShardResponse::Refused(refusal))
                }
            }
        })
    }

    /// The request is the own step of a transaction that this shard coordinates, and is refused.
    /// Aborts the steps of the other shards.
    pub(super) fn abort_own_step(
        &mut self,
        now: Time,
        request: &RedisRequest,
        out: &mut Vec<MachineEffect>,
    ) {
        let mut actions = Vec::new();
        let _ = self.coordinator.decide(now, request, Err(Refusal::Changed), &mut actions);
        self.act(actions, out);
    }

    /// Another shard has responded.
    pub(super) fn on_shard_response(
        &mut self,
        now: Time,
        number: u64,
        response: Result<RedisResponse, RequestFailure>,
        out: &mut Vec<MachineEffect>,
    ) {
        let cause = response.as_ref().map(|response| response.seen).unwrap_or_default();
        if let Some(shard) = self.coordinator.receiver_of(number) {
            self.entries.on_message(shard, cause);
        }

        match response.map(|response| response.body) {
            Ok(ShardResponse::Decision { decision: Decision::Undecided, .. }) => {}
            Ok(ShardResponse::Decision { id, decision }) => {
                coverage_points::PREPARE_RESOLVED.reach();
                let body =
                    ShardRequest::Finish { id, commits: decision == Decision::Commit, cause };
                self.queue.push_first(RedisRequest::new(
                    Origin::Shard(self.group, UNNUMBERED),
                    body,
                    now + MESSAGE_TIMEOUT,
                ));
            }
            response => {
                let mut actions = Vec::new();
                self.coordinator.on_response(now, number, response, &self.dataset, &mut actions);
                self.act(actions, out);
            }
        }
    }

    /// Sends decisions to the other shards, once they are committed.
    pub(super) fn announce_decisions(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let mut actions = Vec::new();
        self.coordinator.on_committed(now, self.in_flight.committed(), &self.dataset, &mut actions);
        if !actions.is_empty() {
            self.act(actions, out);
        }
    }

    /// Adds the effects that forget the decisions which all shards have carried out.
    pub(super) fn forget_decisions(&mut self, batch: &mut Batch) {
        if batch.effect_count() > 0 || self.coordinator.must_forget() {
            for id in self.coordinator.take_finished() {
                batch.effects.push(self.dataset.forget_decision(id));
            }
        }
    }

    /// Aborts late transactions, resends decisions, and queries the outcomes of old prepared
    /// transactions.
    pub(super) fn check_transactions(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let mut actions = Vec::new();
        self.coordinator.abort_late(now, &mut actions);
        if self.leadership.evaluating().is_some() {
            self.coordinator.resend_decisions(now, &self.dataset, &mut actions);
            for id in self.participant.take_queries(now, &self.dataset) {
                actions.push(query(id, now + MESSAGE_TIMEOUT));
            }
        }
        self.act(actions, out);
    }

    pub(super) fn act(&mut self, actions: Vec<Action>, out: &mut Vec<MachineEffect>) {
        for action in actions {
            match action {
                Action::Send { shard, number, mut body, deadline } => {
                    if let ShardRequest::Finish { cause, .. } = &mut body {
                        *cause = self.entries.synced();
                    }
                    let group = self.group.keyspace().shard(shard);
                    let range_end = self.coordinator.range_end_of(number);
                    let request =
                        RedisRequest::new(Origin::Shard(self.group, number), body, deadline);
                    let requests = vec![RedisRequest { range_end, ..request }];
                    out.push(MachineEffect::ToNode(Input::Redis {
                        group,
                        requests,
                        quorum: Quorum::default(),
                    }));
                }
                Action::Decide(request) => self.queue.push_first(request),
                Action::Abort(origin, reason) => {
                    let seen = self.applied().0;
                    self.respond(
                        origin,
                        reason.map(|refusal| {
                            RedisResponse::new(ShardResponse::Refused(refusal), seen)
                        }),
                        out,
                    );
                }
            }
        }
    }
}
