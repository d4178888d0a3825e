//! Executes commands on the leader, ahead of the log.

use super::SpeculativeReplica;
use super::execution::{Batch, EFFECTS_PER_ENTRY, REQUESTS_PER_ENTRY_LEN_BYTES, STEPS_PER_TURN};
use super::held_responses::{Condition, HeldResponse};
use crate::coverage_points;
use crate::machine::input::MachineEffect;
use crate::machine::redis::entry::{self, EntryKind};
use crate::machine::redis::outcomes;
use crate::machine::redis::transactions::Participant;
use crate::messages::redis_messages::{RedisRequest, RedisResponse, ToGroup};
use quorate_redis_data::transfer::TransferResponse;
use quorate_redis_data::{
    Change, ENTRY_LEN_MAX_BYTES, Effect, ShardRequest, ShardResponse, TOGETHER, UnixMs,
};
use quorate_resp::Reply;
use quorate_types::{LogIndex, RequestFailure, Term, Time, bug};
use std::time::Duration;

/// The work to apply an effect that no request has charged.
const EFFECT_STEPS: u64 = 30;
/// How many expired keys one entry removes.
const EXPIRED_PER_ENTRY_MAX: usize = 1_000;
/// While there are keys with a time to live, an entry is proposed at least this often, so that the
/// next leader knows the time.
const TIME_INTERVAL: Duration = Duration::from_secs(5);
/// How often the first leader of a restored shard checks whether its node knows the common time.
const COMMON_TIME_INTERVAL: Duration = Duration::from_millis(20);
/// How often deadlines are checked.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// When a blocking command times out, the leader checks a last time whether there are elements.
/// This is how long that may take.
const LAST_CHECK: Duration = Duration::from_secs(1);

impl SpeculativeReplica {
    /// Does all work that is possible now. Call this after every input.
    pub fn work(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        self.clock.begin(now);
        self.queue.wake(now);

        // First puts back the elements that were popped for disconnected clients.
        let ready = out.len();
        self.release(out);
        if self.queue.must_be_alone() && out.len() > ready {
            // Else, the script would delay these responses.
            self.queue.pause_until(now + Duration::from_nanos(1));
        }

        if !self.participant.is_idle() {
            self.queue.put_first(self.participant.take_unblocked(now, &self.dataset));
        }
        // Blocking commands that time out are executed a last time, without blocking.
        self.queue.extend(self.waiters.take_late(now));
        if self.range.next_deadline().is_some_and(|until| until <= now) {
            self.end_split_attempt();
        }
        if let Some(report) = self.cache.update(now, &mut self.dataset)
            && !self.leads()
            && self.has_copy()
        {
            out.push(self.to_leader(vec![report]));
        }

        if !self.leads() {
            self.follow(now, out);
        } else if let Some(term) = self.leadership.evaluating() {
            self.take_lead(now, term);
            self.fresh_reads.take_proof(now);
            self.serve_postponed_reads(now, out);
            self.try_split(now, term, out);

            // This is decided once, so that all requests that have waited together also commit
            // together.
            let awaits_rows = self.awaits_rows(now);
            while !awaits_rows && self.may_evaluate(now) {
                let needs_own_thread = self.allowance.is_exhausted()
                    || self.is_inline() && !self.queue.is_empty() && !self.is_next_inline(now);
                if needs_own_thread {
                    self.postpone();
                    break;
                }
                self.evaluate(now, term, out);
                self.try_split(now, term, out);
                // The allowance does not count expiry and eviction, but each entry limits them.
                self.allowance.exhaust();
            }
        }

        self.release(out);
        self.announce_decisions(now, out);
        self.sweep(now, out);
    }

    pub(super) fn take_lead(&mut self, now: Time, term: Term) {
        // Only a restored shard has deadlines before it has a time. A clock that is ahead would
        // expire its keys.
        if self.clock.awaits_common_time() && self.dataset.next_expiry().is_some() {
            return self.queue.pause_until(now + COMMON_TIME_INTERVAL);
        }

        self.clock.lead(now, term);
        self.dataset.set_wall_clock_ahead(self.clock.wall_clock_ahead_ms());
    }

    /// When there is work even if no input arrives.
    pub fn next_deadline(&self) -> Option<Time> {
        if self.has_postponed() || self.has_open_work() {
            return Some(Time(0));
        }

        let expiry = self.expiry_deadline();
        // While entries are in flight, the next commit triggers this work.
        let [expiry, rows] =
            [expiry, self.rows_deadline()].map(|at| at.filter(|_| self.may_stage()));
        let waiting = [
            self.waiters.next_deadline(),
            self.fresh_reads.next_deadline(),
            self.range.next_deadline(),
        ];
        let used = self.fresh_reads.next_report().filter(|_| !self.leads());
        [
            expiry,
            rows,
            used,
            self.cache.next_deadline(&self.dataset),
            self.queue.paused_until(),
            self.sweep_at,
        ]
        .into_iter()
        .chain(waiting)
        .flatten()
        .min()
    }

    /// When the leader must remove expired keys, or write the time to the log.
    fn expiry_deadline(&self) -> Option<Time> {
        self.leadership.evaluating()?;
        let at = self.dataset.next_removal()?;
        if !self.responses.can_hold() || self.fence.is_closed() {
            return None;
        }

        let due_at = self.clock.when_after(at).min(self.in_flight.proposed_at() + TIME_INTERVAL);
        Some(due_at.max(self.queue.paused_until().unwrap_or_default()))
    }

    pub(super) fn can_begin_entry(&self) -> bool {
        self.queue.paused_until().is_none()
            && self.in_flight.has_capacity()
            && !self.is_split_in_flight()
            && self.responses.can_hold()
            && (self.may_stage() || !self.has_long_rows())
            && (!self.queue.must_be_alone() || self.is_alone())
    }

    fn may_evaluate(&self, now: Time) -> bool {
        let has_work = !self.queue.is_empty()
            || self.is_expiry_due(now)
            || self.is_time_due(now)
            || self.coordinator.must_forget()
            || self.fence.has_abandoned_merge(&self.dataset)
            // Locked keys cannot be evicted. Each entry tries it nevertheless.
            || self.dataset.must_evict() && !self.dataset.has_locks() && !self.fence.is_closed();
        has_work && self.can_begin_entry()
    }

    fn is_time_due(&self, now: Time) -> bool {
        now.since(self.in_flight.proposed_at()) >= TIME_INTERVAL
            && self.dataset.next_expiry().is_some()
    }

    pub(super) fn is_expiry_due(&self, now: Time) -> bool {
        self.dataset.next_removal().is_some_and(|at| at < self.clock.now(now))
            && !self.fence.is_closed()
    }

    /// Executes waiting requests, and proposes one entry if they change anything.
    fn evaluate(&mut self, now: Time, term: Term, out: &mut Vec<MachineEffect>) {
        while let Some(overdue) = self.queue.pop_overdue(now) {
            self.respond(overdue.origin, Err(RequestFailure::Overloaded), out);
        }

        let at = self.clock.now(now);
        let before = self.dataset.savepoint();
        let mut batch = Batch::new(at, term.0, before, Vec::new());
        self.dataset.begin_entry();
        if self.fence.has_abandoned_merge(&self.dataset) {
            self.dataset.end_merge(&mut batch.effects);
            self.after_merge_step(batch.at);
        }
        let admits = self.remove_due(now, &mut batch);

        let mut len_bytes = 0;
        let mut read_ahead = 0;
        let steps = self.dataset.steps();
        while admits
            && batch.effects.len() < EFFECTS_PER_ENTRY
            && len_bytes < REQUESTS_PER_ENTRY_LEN_BYTES
            && self.dataset.steps() - steps < STEPS_PER_TURN
            && !(len_bytes > 0 && (self.queue.is_split() || self.has_long_rows()))
            && (!self.is_inline() || self.is_next_inline(now))
            && let Some(request) = self.queue.pop()
        {
            if read_ahead == 0 {
                read_ahead = self.read_ahead(&request);
            }
            read_ahead -= 1;
            len_bytes += 1 + request.body.len_bytes();
            batch.taken += 1;

            // A blocking command is executed a last time at its deadline, without blocking.
            if request.deadline <= now && (!request.is_blocking() || request.is_canceled()) {
                coverage_points::EXPIRED_UNSENT.reach();
                self.respond(request.origin, Err(RequestFailure::NotApplied), out);
            } else if let Some(request) = self.pass_fence(now, request, out)
                && let Some(request) = self.pass_range(now, request, out)
                && let Some(request) = self.pass_locks(now, request, &mut batch, out)
                && !self.execute_unless_held(now, term, request, &mut batch, out)
            {
                break;
            }
        }

        self.queue.end_entry();
        let steps = self.dataset.steps() - steps;
        if steps >= STEPS_PER_TURN && !self.queue.is_empty() {
            self.queue.end_turn(now);
        }
        self.end_entry(now, term, batch, steps, out);
    }

    fn is_next_inline(&self, now: Time) -> bool {
        !self.queue.must_be_alone()
            && self.queue.iter().next().is_some_and(|next| self.may_try_inline(now, &next.body))
    }

    /// Returns the request if the catalog allows it. Otherwise it fails, and nothing is done.
    fn pass_fence(
        &mut self,
        now: Time,
        request: RedisRequest,
        out: &mut Vec<MachineEffect>,
    ) -> Option<RedisRequest> {
        let Some(failure) = self.fence.refusal(&request.body) else { return Some(request) };
        if matches!(request.body, ShardRequest::Requeue { .. }) && self.dataset.is_exporting() {
            // The element still reaches the destination. A refusal would lose it.
            return Some(request);
        }

        coverage_points::REFUSED_BY_FENCE.reach();
        if self.coordinator.own_step(&request).is_some() {
            self.abort_own_step(now, &request, out);
        }
        self.respond(request.origin, Err(failure), out);
        None
    }

    /// Returns the request if this leader can execute it now. Otherwise it is refused, or waits for
    /// a split.
    fn pass_range(
        &mut self,
        now: Time,
        request: RedisRequest,
        out: &mut Vec<MachineEffect>,
    ) -> Option<RedisRequest> {
        bug!(RANGE_UNCHECKED, return Some(request));
        if self.has_range_of(&request) {
            return self.range.pass(request);
        }

        if self.coordinator.own_step(&request).is_some() {
            bug!(OWN_STEP_UNCHECKED, return Some(request));
            self.abort_own_step(now, &request, out);
        }
        self.refuse_moved(request, out);
        None
    }

    /// The response needs no confirmation: it shows no data, and a split is never undone.
    pub(super) fn refuse_moved(&mut self, request: RedisRequest, out: &mut Vec<MachineEffect>) {
        let body = request.body.moved(self.range_end());
        self.respond(request.origin, Ok(RedisResponse::new(body, LogIndex(0))), out);
    }

    /// Proposes the split, if one is wanted and no key that moves is locked.
    fn try_split(&mut self, now: Time, term: Term, out: &mut Vec<MachineEffect>) {
        let Some(at) = self.range.wanted_split() else { return };
        // A backup may have paused the shard.
        if self.queue.paused_until().is_some() || self.rows.has_undone() {
            return;
        }

        let mut is_locked = self.dataset.has_locks_from(at);
        bug!(SPLIT_WHILE_LOCKED, is_locked = false);
        if is_locked {
            return coverage_points::SPLIT_WAITED_FOR_LOCKS.reach();
        }

        self.dataset.begin_entry();
        let batch = Batch::new(self.clock.now(now), term.0, self.dataset.savepoint(), Vec::new());
        self.end_entry(now, term, Batch { kind: EntryKind::Split(at), ..batch }, 0, out);
        self.range.on_proposed(now, self.in_flight.newest());
        self.end_split_attempt();
    }

    /// Removes expired keys, and evicts keys. Returns whether requests may be executed in this
    /// batch.
    pub(super) fn remove_due(&mut self, now: Time, batch: &mut Batch) -> bool {
        let first = batch.effects.len();
        batch.has_expired_keys = false;
        if self.is_expiry_due(now) {
            for effect in self.due(batch.at) {
                let _ = self.dataset.apply(&effect);
                batch.effects.push(effect);
            }
            batch.has_expired_keys = self.is_expiry_due(now);
        }

        let admits =
            self.fence.is_closed() || self.cache.evict(&mut self.dataset, &mut self.rng, batch);
        if batch.effects.len() > first {
            self.dataset.notify(None, &batch.effects[first..]);
        }
        admits
    }

    fn stamp(&self, now: Time, batch: &Batch, steps: u64) -> entry::EntryStamp {
        let ahead_ms = self.clock.common(now).map_or(0, |unix| unix.0.saturating_sub(batch.at.0));

        let is_of_job = batch
            .responses
            .last()
            .is_some_and(|(request, _)| matches!(request.body, ShardRequest::Transfer(_)));
        let is_charged =
            batch.kind == EntryKind::Plain && !is_of_job && !self.dataset.has_large_to_forget();
        let steps =
            if is_charged { steps + EFFECT_STEPS * batch.effect_count() as u64 } else { u64::MAX };
        entry::EntryStamp { ahead_ms, causes: self.entries.heard_causes().clone(), steps }
    }

    /// Proposes the effects of a batch that has needed these steps, and holds its responses.
    pub(super) fn end_entry(
        &mut self,
        now: Time,
        term: Term,
        mut batch: Batch,
        steps: u64,
        out: &mut Vec<MachineEffect>,
    ) {
        if self.dataset.is_entry_full() {
            return self.divide(batch, out);
        }

        let at = batch.at;
        self.forget_decisions(&mut batch);

        // Steps of transactions are marked with either durability, because another replica may
        // already have the other one. Without effects, they need an entry only to get earlier ones
        // from memory to disk.
        let is_step = batch.kind == EntryKind::Synced
            && self.durability == crate::declaration::Durability::Disk;
        let needs_entry = batch.kind != EntryKind::Plain && !is_step;
        let count = batch.effect_count();

        // The commit of an entry proves that this node has led. Without an entry, a round must
        // prove it, unless this node is the only voter.
        let round = if count > 0 || needs_entry || self.is_time_due(now) {
            if count > 0 {
                batch
                    .effects
                    .push(outcomes::effect(self.dataset.library_database(), &batch.responses));
            }
            let stamp = self.stamp(now, &batch, steps);
            let entry = entry::encode(
                batch.kind,
                at,
                self.in_flight.next_sequence(),
                &stamp,
                &batch.encoded,
                &batch.effects,
            );
            if entry.len() > ENTRY_LEN_MAX_BYTES {
                return self.divide(batch, out);
            }

            self.note_effects(count);
            let number = self.in_flight.propose(
                now,
                term,
                entry.len(),
                batch.before,
                &batch.effects,
                &self.dataset,
            );
            out.push(self.to_group(ToGroup::Propose { entry, number, term }));
            self.coordinator.on_proposed(number);
            self.pause_after(now, batch.kind, out);
            None
        } else if self.leadership.is_sole_in(term) {
            None
        } else if self.responses.await_open_entry() {
            Some(self.prove_leadership(now, term, out))
        } else if batch.responses.is_empty() {
            None
        } else {
            self.confirm_responses(now, term, &batch.responses, out)
        };

        let until = Condition { after: self.in_flight.newest(), round };
        self.responses.hold(batch.responses, self.dataset.take_published(), until, term, steps);
    }

    /// Prefetches the data that `first` and the requests behind it need, as many as belong
    /// together. Returns how many they are.
    fn read_ahead(&self, first: &RedisRequest) -> usize {
        let count = |request: &&RedisRequest| request.commands().len();
        let mut all = count(&first);
        let others = self.queue.iter().take_while(|request| {
            all += count(request);
            all <= TOGETHER
        });
        let others = others.count();
        let together = std::iter::once(first).chain(self.queue.iter().take(others));
        self.dataset.read_ahead(together.flat_map(RedisRequest::commands).take(TOGETHER));
        1 + others
    }

    /// Effects that remove expired keys, as many as fit into an entry beside the requests.
    fn due(&self, at: UnixMs) -> Vec<Effect> {
        let mut due = self.dataset.due(at, EXPIRED_PER_ENTRY_MAX);
        let mut len_bytes = 0;
        let fits = |effect: &&Effect| {
            let has_capacity = len_bytes < REQUESTS_PER_ENTRY_LEN_BYTES;
            len_bytes += if let Change::Expire { key } = &effect.change { key.len() } else { 0 };
            has_capacity
        };
        let count = due.iter().take_while(fits).count();
        due.truncate(count);
        due
    }

    /// The effects of a batch are too large for one entry. Undoes them, and gives each request an
    /// entry of its own. A request that is too large by itself is rejected. Blocking commands that
    /// the batch served wait again.
    fn divide(&mut self, batch: Batch, out: &mut Vec<MachineEffect>) {
        coverage_points::ENTRY_TOO_LONG.reach();
        self.dataset.retract(batch.before);
        self.responses.on_unproposed(self.in_flight.next_number());
        self.coordinator.on_too_long(batch.taken == 1);

        let mut responses = batch.responses;
        if batch.taken == 1
            // The responses to the blocking commands that it served are before its own.
            && let Some((request, response)) = responses.pop()
        {
            let count =
                if let ShardResponse::Replies(replies) = response { replies.len() } else { 1 };
            let refusal = Reply::error(if count == 1 {
                "ERR nothing was done: the command changes more data than one log entry can carry (48 MiB)"
            } else {
                "ERR nothing was done: these commands together change more data than one log entry can carry (48 MiB); use shorter pipelines or transactions"
            });
            let body = request.body.refusal(refusal);
            self.respond(request.origin, Ok(RedisResponse::new(body, self.applied().0)), out);
        }

        self.queue.split(responses.len());
        self.requeue(responses.into_iter().map(|(request, _)| request));
    }

    /// Executes one request. Returns whether others can join the batch.
    pub(super) fn execute_any(
        &mut self,
        now: Time,
        term: Term,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) -> bool {
        if batch.has_expired_keys {
            // A follower shows a key until an entry removes it. So a client must not see it as
            // expired before that.
            let own_step = self.coordinator.own_step(&request).map(|(step, _)| step);
            let keys = Participant::keys_of(&request.body, own_step);
            batch.effects.extend(
                keys.iter()
                    .filter_map(|(database, key)| self.dataset.expire(batch.at, *database, key)),
            );
        }

        match &request.body {
            _ if self.is_inline() => return self.execute_queued_inline(now, request, batch, out),
            body if body.runs_scripts() => return self.execute_scripts(now, request, batch, out),
            ShardRequest::Barrier(step) => {
                let response = self.execute_barrier(step, batch);
                batch.responses.push((request, response));
                // The entry has only one kind.
                return false;
            }
            ShardRequest::Transfer(step) => {
                let moment = self.clock.common(now).unwrap_or(batch.at);
                let response = self.fence.execute_transfer(
                    moment,
                    step,
                    &mut self.dataset,
                    &mut self.rng,
                    batch,
                );
                if matches!(response, TransferResponse::Merged(_)) {
                    self.after_merge_step(batch.at);
                }
                batch.responses.push((request, ShardResponse::Transfer(response)));
                // A fence is the last request of its entry, and other steps have used up the turn.
                return false;
            }
            ShardRequest::Lock { .. }
            | ShardRequest::Unlock { .. }
            | ShardRequest::Coordinate(_)
            | ShardRequest::Prepare { .. }
            | ShardRequest::Finish { .. }
            | ShardRequest::Query { .. } => {
                self.execute_cross_shard(now, term, request, batch, out);
            }
            _ => self.execute(now, request, batch, out),
        }
        true
    }

    /// Executes one request. Either its response joins the batch, or its client waits for elements.
    pub(super) fn execute(
        &mut self,
        now: Time,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) {
        let response =
            self.measured(&request, |replica| replica.execution(batch).respond_to(now, &request));
        self.hold_or_block(request, response, batch, out);
    }

    pub(super) fn hold_or_block(
        &mut self,
        request: RedisRequest,
        response: Option<ShardResponse>,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) {
        if let Some(response) = response {
            batch.responses.push((request, response));
        } else if self.waiters.claim(batch.at, &request) {
            batch.responses.push((request, ShardResponse::Replies(vec![Reply::Null])));
        } else if let Err(origin) = self.waiters.wait(&self.dataset, request) {
            coverage_points::REFUSED_OVERLOADED.reach();
            self.respond(origin, Err(RequestFailure::Overloaded), out);
        }
    }

    /// Sends the responses that show only committed data.
    pub fn release(&mut self, out: &mut Vec<MachineEffect>) {
        let committed = self.in_flight.committed();
        let confirmed = self.fresh_reads.confirmed();
        while let Some(messages) = self.responses.take_messages(committed, confirmed) {
            out.push(MachineEffect::PublishMessages { messages });
        }
        self.end_tickets(out);

        while let Some(HeldResponse { request, response, term, .. }) =
            self.responses.take_response(committed, confirmed)
        {
            // After a change of leader, the receiver may know the response from the log already,
            // and have put it back.
            if term == self.leadership.term()
                && request.is_canceled()
                && let Some(requeue) = request.body.requeue(&response)
            {
                // The receiver would do the same, but later.
                let deadline = Time(u64::MAX);
                self.queue.push_first(RedisRequest { body: requeue, deadline, ..request });
                continue;
            }
            self.respond(request.origin, Ok(RedisResponse::new(response, self.applied().0)), out);
        }
    }

    /// Ends requests whose clients have stopped waiting.
    fn sweep(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        if self.sweep_at.is_some_and(|at| at <= now) {
            self.responses.give_up_tickets(now);
            self.end_tickets(out);
            self.end_late_requests(now, out);
            self.check_transactions(now, out);
            self.sweep_at = None;
        }

        let is_idle =
            self.queue.is_empty() && self.responses.is_empty() && self.fresh_reads.len() == 0;
        let is_idle = is_idle && !self.has_transactions();
        if self.sweep_at.is_none() && !is_idle {
            self.sweep_at = Some(now + SWEEP_INTERVAL);
        }
    }

    /// Fails the requests whose deadline has passed, wherever they wait.
    fn end_late_requests(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let mut late = Vec::new();
        let mut keep = |request: &RedisRequest, was_executed: bool| {
            if !is_late(now, request) {
                return true;
            }
            // The effects of an executed write can still be committed.
            let may_be_done = was_executed && !request.body.can_repeat();
            let failure =
                if may_be_done { RequestFailure::TimedOut } else { RequestFailure::NotApplied };
            late.push((request.origin, failure));
            false
        };

        self.queue.retain(|request| keep(request, false));
        self.responses.retain_held(|request| keep(request, true));
        let others = self.participant.drop_unless(|request| keep(request, false));
        self.queue.put_first(others);
        self.fresh_reads.retain(|request| keep(request, false));

        for (origin, failure) in late {
            self.respond(origin, Err(failure), out);
        }
    }
}

/// Whether the client of a request has stopped waiting.
fn is_late(now: Time, request: &RedisRequest) -> bool {
    let last_check = if request.is_blocking() { LAST_CHECK } else { Duration::ZERO };
    // Elements that were popped for a disconnected client must be put back, however long that
    // takes.
    !request.is_canceled() && request.deadline.0 != u64::MAX && request.deadline + last_check <= now
}

#[cfg(test)]
mod tests {
    use super::{MachineEffect, RedisRequest, SpeculativeReplica, TIME_INTERVAL, ToGroup};
    use crate::input::Input;
    use crate::machine::redis::{EndedScript, ScriptSupervisor};
    use crate::messages::redis_messages::{Origin, ToMachine};
    use quorate_membership::{Merge, MergeMode, Selection};
    use quorate_redis_data::pubsub::{Message, Notifications, SubscriberInterest};
    use quorate_redis_data::transfer::{MergeRequest, MergeStep};
    use quorate_redis_data::{
        CacheShare, Command, Eviction, EvictionPolicy, MemoryMeter, ProcessMemory, STEPS_MAX,
        ShardRequest, ShardResponse, Step, Supervisor, TransactionId, UnixMs, Vote,
    };
    use quorate_resp::Reply;
    use quorate_table::MemoryTables;
    use quorate_types::{Bytes, LogIndex, NodeId, RequestFailure, Term, Time};
    use std::collections::VecDeque;
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    fn command(args: &[&[u8]]) -> Command {
        Command::parse(args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect(), 0).unwrap()
    }

    /// The only voter, whose entries are committed immediately.
    struct Leader {
        replica: SpeculativeReplica,
        index: u64,
        longest_entry_len_bytes: usize,
        published: Vec<(Bytes, Bytes)>,
        /// Of requests that were sent since the last step.
        effects: Vec<MachineEffect>,
    }

    impl Leader {
        fn new() -> Leader {
            let mut replica = SpeculativeReplica::of(&MemoryTables::default());
            replica.on_role(Term(1), true, &mut Vec::new());
            replica.on_other(LogIndex(1), Term(1), &mut Vec::new());
            Leader {
                replica,
                index: 1,
                longest_entry_len_bytes: 0,
                published: Vec::new(),
                effects: Vec::new(),
            }
        }

        fn of_cache(policy: EvictionPolicy, max_memory_bytes: u64) -> Leader {
            let mut leader = Leader::new();
            leader.replica.cache.declare(Some(Eviction { policy, max_memory_bytes }));
            leader
        }

        /// Sends one request that creates these keys, with an expiry.
        fn send_keys(&mut self, now: Time, numbers: std::ops::Range<u32>) {
            let set = |number: u32| command(&[b"SET", &number.to_be_bytes(), b"x", b"EX", b"900"]);
            self.send(now, Origin::Here(1), ShardRequest::Commands(numbers.map(set).collect()));
        }

        fn request(&mut self, now: Time, client: u64, args: &[&[u8]]) -> Vec<(u64, Reply)> {
            self.request_all(now, Origin::Here(client), &[args])
        }

        fn request_all(
            &mut self,
            now: Time,
            origin: Origin,
            commands: &[&[&[u8]]],
        ) -> Vec<(u64, Reply)> {
            let body = ShardRequest::Commands(commands.iter().map(|args| command(args)).collect());
            self.send(now, origin, body);
            self.work(now)
        }

        fn send(&mut self, now: Time, origin: Origin, body: ShardRequest) {
            let requests = vec![RedisRequest {
                range_end: None,
                origin,
                body,
                deadline: Time(u64::MAX),
                seen: LogIndex(0),
                max_staleness: None,
                is_repeated: false,
            }];
            self.replica.on_message(now, ToMachine::Execute { requests }, &mut self.effects);
        }

        /// Returns the replies to clients after all work is done.
        fn work(&mut self, now: Time) -> Vec<(u64, Reply)> {
            let mut effects = std::mem::take(&mut self.effects);
            self.replica.work(now, &mut effects);
            self.run(now, effects)
        }

        /// Like [`Leader::work`], but executes these effects first.
        fn run(&mut self, now: Time, mut effects: Vec<MachineEffect>) -> Vec<(u64, Reply)> {
            let mut replies = Vec::new();
            while !effects.is_empty() {
                for effect in std::mem::take(&mut effects) {
                    self.execute(now, effect, &mut replies);
                }
                self.replica.work(now, &mut effects);
            }
            replies
        }

        fn execute(&mut self, now: Time, effect: MachineEffect, out: &mut Vec<(u64, Reply)>) {
            let message = match effect {
                MachineEffect::Respond { sequence, response } => {
                    ToGroup::Respond { to: NodeId(1), number: sequence, response }
                }
                MachineEffect::ToNode(Input::FromMachine { message, .. }) => message,
                MachineEffect::EndTicket { .. } => return,
                MachineEffect::PublishMessages { messages } => {
                    return self.published.extend(
                        messages.into_iter().map(|message| (message.channel, message.payload)),
                    );
                }
                other => panic!("{other:?}"),
            };
            match message {
                ToGroup::Respond { number: sequence, response, .. } => {
                    let replies = match response.map(|response| response.body) {
                        Ok(ShardResponse::Replies(replies)) => replies,
                        Ok(ShardResponse::Vote(Vote::Prepared(replies))) => {
                            vec![Reply::Array(replies)]
                        }
                        Ok(ShardResponse::Refused(refusal)) => vec![refusal.reply()],
                        Ok(other) => vec![Reply::Bulk(format!("{other:?}").into())],
                        Err(failure) => panic!("{failure}"),
                    };
                    out.extend(replies.into_iter().map(|reply| (sequence, reply)));
                }
                ToGroup::Propose { entry, .. } => {
                    self.index += 1;
                    self.longest_entry_len_bytes = self.longest_entry_len_bytes.max(entry.len());
                    let index = LogIndex(self.index);
                    self.replica.on_entry(now, index, Term(1), entry, &mut Vec::new()).unwrap();
                }
                ToGroup::ConfirmRead { round, .. } => {
                    self.replica.on_message(
                        now,
                        ToMachine::ReadConfirmed { round },
                        &mut Vec::new(),
                    );
                }
                other => panic!("{other:?}"),
            }
        }
    }

    impl Leader {
        /// Begins an undo of all keys, which locks these.
        fn begin_undo(&mut self, locked: Vec<Bytes>) {
            let merge = Merge { mode: MergeMode::Undo, selection: Selection::default() };
            for step in [MergeStep::Begin { job: 1, merge, shards: 2 }, MergeStep::Lock(locked)] {
                let request = MergeRequest { version: 1, turn: 1, step };
                self.replica.dataset.merge(UnixMs(0), &request, &mut Vec::new());
            }
        }

        fn is_fenced(&mut self, body: ShardRequest) -> bool {
            self.send(Time(1), Origin::Here(7), body);
            self.replica.work(Time(1), &mut self.effects);
            self.effects.drain(..).any(|effect| {
                matches!(
                    effect,
                    MachineEffect::Respond { response: Err(RequestFailure::Fenced), .. }
                )
            })
        }
    }

    #[test]
    fn a_consumer_that_an_undo_has_refused_does_not_wait() {
        let mut leader = Leader::new();
        leader.request(Time(1), 1, &[b"XGROUP", b"CREATE", b"s", b"g", b"$", b"MKSTREAM"]);
        leader.begin_undo(Vec::new());

        let read =
            command(&[b"XREADGROUP", b"GROUP", b"g", b"c", b"BLOCK", b"0", b"STREAMS", b"s", b">"]);
        assert!(leader.is_fenced(ShardRequest::Commands(vec![read])));
        assert!(leader.replica.waiters.is_empty());
    }

    #[test]
    fn a_transaction_does_not_wait_for_the_locks_of_an_undo() {
        let mut leader = Leader::new();
        leader.request(Time(1), 1, &[b"SET", b"a", b"1"]);
        leader.begin_undo(vec!["a".into()]);

        let id = TransactionId { coordinator: 1, term: Term(1), number: 1 };
        let step = Box::new(Step { watched: Vec::new(), commands: vec![command(&[b"GET", b"a"])] });
        assert!(leader.is_fenced(ShardRequest::Prepare { id, waits: true, step, lock: None }));
        assert_eq!(leader.request(Time(1), 2, &[b"GET", b"a"]), []);
    }

    #[test]
    fn a_read_of_all_keys_waits_for_prepared_transactions_and_delays_only_new_ones() {
        let mut leader = Leader::new();
        let now = Time(1);
        let other = Origin::Member(NodeId(2), 9);
        let id = |number| TransactionId { coordinator: 1, term: Term(1), number };
        let prepare = |leader: &mut Leader, number, key| {
            let step = Box::new(Step {
                watched: Vec::new(),
                commands: vec![command(&[b"SET", key, b"1"])],
            });
            leader.send(
                now,
                other,
                ShardRequest::Prepare { id: id(number), waits: false, step, lock: None },
            );
            leader.work(now)
        };
        assert_eq!(prepare(&mut leader, 1, b"a"), [(9, Reply::Array(vec![Reply::OK]))]);
        assert_eq!(leader.request(now, 1, &[b"DBSIZE"]), []);
        assert_eq!(leader.request(now, 2, &[b"SET", b"b", b"1"]), [(2, Reply::OK)]);
        assert_eq!(prepare(&mut leader, 2, b"c"), [(9, Reply::text("Vote(Locked)"))]);
        leader.send(
            now,
            other,
            ShardRequest::Finish { id: id(1), commits: true, cause: quorate_types::LogIndex(0) },
        );
        assert_eq!(leader.work(now), [(9, Reply::text("Done")), (1, Reply::Integer(2))]);
    }

    #[test]
    fn effects_too_large_for_an_entry_are_rejected_although_a_client_waits_for_them() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        assert_eq!(leader.request(now, 1, &[b"BLPOP", b"l", b"0"]), []);
        let element = vec![b'x'; 25 << 20];
        let replies = leader.request(now, 2, &[b"RPUSH", b"l", b"first", &element, &element]);
        let is_refusal = |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with(b"ERR nothing was done"));
        assert!(matches!(&replies[..], [(2, reply)] if is_refusal(reply)));
        let element = Reply::Array(vec![Reply::Bulk("l".into()), Reply::Bulk("x".into())]);
        let mut replies = leader.request(now, 3, &[b"RPUSH", b"l", b"x"]);
        replies.sort_by_key(|(client, _)| *client);
        assert_eq!(replies, [(1, element), (3, Reply::Integer(1))]);
    }

    #[test]
    fn a_costly_command_postpones_the_rest_of_its_pipeline_and_ends_the_turn() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        leader.request(now, 1, &[b"SADD", b"s", b"x"]);
        let costly = || command(&[b"SRANDMEMBER", b"s", b"-50000"]);
        let pipeline = || ShardRequest::Commands(vec![costly(), costly()]);
        let requests = [1, 2]
            .map(|client| RedisRequest::new(Origin::Here(client), pipeline(), Time(u64::MAX)))
            .into();
        leader.replica.on_message(now, ToMachine::Execute { requests }, &mut leader.effects);
        let clients = |replies: Vec<(u64, Reply)>| {
            Vec::from_iter(replies.into_iter().map(|(client, _)| client))
        };
        assert_eq!(clients(leader.work(now)), [1]);
        let next = leader.replica.next_deadline().unwrap();
        assert_eq!(clients(leader.work(next)), [2]);
    }

    #[derive(Debug)]
    struct Everybody;

    impl SubscriberInterest for Everybody {
        fn count(&self, _message: &Message) -> usize {
            1
        }

        fn notifications(&self) -> Notifications {
            Notifications::parse(b"EA").unwrap()
        }
    }

    #[test]
    fn messages_leave_once_their_command_is_committed() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        leader.replica.dataset.set_interest(Some(Arc::new(Everybody)));
        let script =
            b"redis.call('SET', 'k', 'v', 'PX', 5) return redis.call('PUBLISH', 'news', 'x')";
        leader.send(
            now,
            Origin::Here(1),
            ShardRequest::Commands(vec![command(&[b"EVAL", script, b"0"])]),
        );
        let mut effects = Vec::new();
        leader.replica.work(now, &mut effects);
        let is_published =
            |effect: &MachineEffect| matches!(effect, MachineEffect::PublishMessages { .. });
        assert!(!effects.iter().any(is_published), "nothing is committed");
        assert_eq!(leader.run(now, effects), [(1, Reply::Integer(1))]);
        leader.work(Time::from_millis(1_000));
        let expect = [("set", "k"), ("expire", "k"), ("news", "x"), ("expired", "k")];
        let published = leader.published.iter().map(|(channel, payload)| {
            let channel = str::from_utf8(channel).unwrap().trim_start_matches("__keyevent@0__:");
            (channel, str::from_utf8(payload).unwrap())
        });
        assert_eq!(published.collect::<Vec<_>>(), expect);
    }

    #[test]
    fn elements_too_long_to_forward_are_not_taken() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let element = vec![b'x'; 25 << 20];
        for _ in 0..2 {
            leader.request(now, 1, &[b"RPUSH", b"l", &element]);
        }
        let member = Origin::Member(NodeId(2), 7);
        let pop: &[&[u8]] = &[b"LPOP", b"l", b"2"];
        let replies = leader.request_all(now, member, &[pop]);
        let is_refusal = |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with(b"TOOLARGE nothing was done"));
        assert!(matches!(&replies[..], [(7, reply)] if is_refusal(reply)));
        leader.send(
            now,
            member,
            ShardRequest::Transaction { watched: Vec::new(), commands: vec![command(pop)] },
        );
        assert!(matches!(&leader.work(now)[..], [(7, reply)] if is_refusal(reply)));
        assert_eq!(leader.request(now, 1, &[b"LLEN", b"l"]), [(1, Reply::Integer(2))]);
        assert_eq!(
            leader.request(now, 1, pop).len(),
            1,
            "the limit does not apply to clients of the leader"
        );
        assert_eq!(leader.request(now, 1, &[b"LLEN", b"l"]), [(1, Reply::Integer(0))]);
    }

    #[test]
    fn commands_after_a_long_reply_are_postponed() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        leader.request(now, 1, &[b"RPUSH", b"l", &vec![b'x'; 5 << 20]]);
        let range: &[&[u8]] = &[b"LRANGE", b"l", b"0", b"-1"];
        let replies = leader.request_all(
            now,
            Origin::Here(1),
            &[range, &[b"INCR", b"a"], range, &[b"INCR", b"a"]],
        );
        assert_eq!(replies.len(), 2);
        assert_eq!(leader.request(now, 1, &[b"GET", b"a"]), [(1, Reply::Bulk("1".into()))]);
    }

    /// Stops scripts that do not run alone, and remembers what waited for each.
    #[derive(Default)]
    struct OnlyAlone(Mutex<Vec<Option<VecDeque<RedisRequest>>>>);

    impl Supervisor for OnlyAlone {
        fn steps_max(&self) -> u64 {
            STEPS_MAX
        }

        fn may_continue(&self) -> bool {
            self.0.lock().unwrap().last().is_none_or(Option::is_some)
        }
    }

    impl ScriptSupervisor for OnlyAlone {
        fn begin(&self, _: Origin, others: Option<VecDeque<RedisRequest>>) {
            self.0.lock().unwrap().push(others);
        }

        fn end(&self) -> EndedScript {
            let others = self.0.lock().unwrap().last_mut().unwrap().clone();
            EndedScript {
                is_postponed: others.is_none(),
                others: others.unwrap_or_default(),
                ..Default::default()
            }
        }

        fn begin_step(&self, _: Duration) {
            self.0.lock().unwrap().push(None);
        }

        fn end_step(&self) -> bool {
            true
        }
    }

    #[test]
    fn a_step_whose_library_loads_too_slowly_is_rejected_and_locks_nothing() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        leader.replica.set_supervisor(Arc::new(OnlyAlone::default()));
        let load = command(&[
            b"FUNCTION",
            b"LOAD",
            b"#!lua name=a\nredis.register_function('a', function() end)",
        ]);
        let step =
            Box::new(Step { watched: Vec::new(), commands: vec![command(&[b"INCR", b"a"]), load] });
        let id = TransactionId { coordinator: 1, term: Term(1), number: 1 };
        leader.send(
            now,
            Origin::Here(1),
            ShardRequest::Prepare { id, waits: false, step, lock: None },
        );
        let replies = leader.work(now);
        assert!(format!("{replies:?}").contains("took too long"), "{replies:?}");
        assert_eq!(leader.request(now, 2, &[b"GET", b"a"]), [(2, Reply::Null)]);
    }

    #[test]
    fn a_script_that_needs_long_delays_no_earlier_response() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let supervisor = Arc::new(OnlyAlone::default());
        leader.replica.set_supervisor(supervisor.clone());
        assert_eq!(leader.request(now, 9, &[b"BLPOP", b"l", b"0"]), []);
        // Its first attempt serves the client that waits, which must be undone.
        let script = b"redis.call('RPUSH', 'l', 'x', 'y') return redis.call('INCR', 'a')";
        let requests: [&[&[u8]]; 3] =
            [&[b"SET", b"a", b"1"], &[b"EVAL", script, b"0"], &[b"GETEX", b"a"]];
        for (client, args) in (1..).zip(requests) {
            leader.send(now, Origin::Here(client), ShardRequest::Commands(vec![command(args)]));
        }
        let mut effects = Vec::new();
        leader.replica.work(now, &mut effects);
        assert_eq!(supervisor.0.lock().unwrap().len(), 1, "the first response waits for the log");
        let element = Reply::Array(vec![Reply::Bulk("l".into()), Reply::Bulk("x".into())]);
        let committed_at = Time::from_millis(2);
        assert_eq!(leader.run(committed_at, effects), [(1, Reply::OK)], "it is sent first");
        let next_step = committed_at + Duration::from_nanos(1);
        assert_eq!(leader.work(next_step), [(2, Reply::Integer(2))], "perhaps on another thread");
        let mut replies = leader.work(Time::from_millis(9_000));
        replies.sort_by_key(|(client, _)| *client);
        assert_eq!(replies, [(3, Reply::Bulk("2".into())), (9, element)]);
        let waited = supervisor.0.lock().unwrap();
        assert!(matches!(&waited[..], [None, Some(others)] if others.len() == 2));
    }

    /// The popped element is put back once the pop is committed.
    #[test]
    fn a_client_that_disconnects_gets_a_response_nevertheless() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let leave = |leader: &mut Leader| {
            let mut effects = Vec::new();
            leader.replica.on_message(
                now,
                ToMachine::Cancel { origin: Origin::Here(1) },
                &mut effects,
            );
            effects
        };
        let pop: &[&[u8]] = &[b"BLPOP", b"l", b"0"];
        assert_eq!(leader.request(now, 1, pop), []);
        let left = leave(&mut leader);
        assert!(matches!(left[..], [MachineEffect::Respond { response: Err(_), .. }]), "{left:?}");
        assert_eq!(leader.request(now, 1, pop), []);
        leader.send(
            now,
            Origin::Here(2),
            ShardRequest::Commands(vec![command(&[b"RPUSH", b"l", b"x"])]),
        );
        let mut effects = Vec::new();
        leader.replica.work(now, &mut effects);
        assert!(leave(&mut leader).is_empty(), "its response waits for the log");
        let replies = leader.run(now, effects);
        assert_eq!(
            replies,
            [(2, Reply::Integer(1)), (1, Reply::Integer(1))],
            "one is pushed, one put back"
        );
        assert_eq!(leader.request(now, 1, &[b"LLEN", b"l"]), [(1, Reply::Integer(1))]);
    }

    /// The script does not declare its key, so it needs all.
    #[test]
    fn scripts_and_commands_wait_for_a_key_of_a_prepared_transaction() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let id = TransactionId { coordinator: 1, term: Term(1), number: 1 };
        let other = Origin::Member(NodeId(2), 7);
        let watched = Vec::new();
        let commands = vec![command(&[b"INCR", b"a"])];
        leader.send(
            now,
            other,
            ShardRequest::Prepare {
                id,
                waits: false,
                step: Box::new(Step { watched, commands }),
                lock: None,
            },
        );
        assert_eq!(leader.work(now), [(7, Reply::Array(vec![Reply::Integer(1)]))]);
        assert_eq!(leader.request(now, 1, &[b"GET", b"b"]), [(1, Reply::Null)]);
        assert_eq!(leader.request(now, 2, &[b"EVAL", b"return redis.call('GET', 'a')", b"0"]), []);
        assert_eq!(leader.request(now, 3, &[b"GETDEL", b"b"]), []);
        leader.send(
            now,
            other,
            ShardRequest::Finish { id, commits: true, cause: quorate_types::LogIndex(0) },
        );
        let expect = [(7, Reply::text("Done")), (2, Reply::Bulk("1".into())), (3, Reply::Null)];
        assert_eq!(leader.work(now), expect);
    }

    #[test]
    fn a_script_waits_if_it_writes_an_undeclared_key_that_a_router_has_locked() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let id = quorate_redis_data::LockId(1);
        leader.send(
            now,
            Origin::Here(1),
            ShardRequest::Lock { id, keys: vec![(0, "a".into())], duration_ms: 1_000 },
        );
        assert_eq!(leader.work(now).len(), 1);
        assert_eq!(leader.request(now, 2, &[b"EVAL", b"return redis.call('INCR', 'a')", b"0"]), []);
        assert_eq!(leader.request(now, 3, &[b"GET", b"a"]), [(3, Reply::Null)]);
        assert_eq!(leader.work(Time::from_millis(1_001)), [(2, Reply::Integer(1))]);
    }

    #[test]
    fn nothing_is_taken_for_clients_of_a_lost_member() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let lost = Origin::Member(NodeId(2), 7);
        let other = Origin::Member(NodeId(3), 7);
        for origin in [lost, other] {
            assert_eq!(leader.request_all(now, origin, &[&[b"BLPOP", b"l", b"0"]]), []);
        }
        let mut effects = Vec::new();
        leader.replica.on_message(now, ToMachine::MemberLost { id: NodeId(2) }, &mut effects);
        assert!(matches!(
            &effects[..],
            [MachineEffect::ToNode(Input::FromMachine {
                message: ToGroup::Respond {
                    to: NodeId(2),
                    response: Err(RequestFailure::NoLeader),
                    ..
                },
                ..
            })]
        ));
        let mut replies = leader.request(now, 1, &[b"RPUSH", b"l", b"x", b"y"]);
        replies.sort_by_key(|(client, _)| *client);
        assert!(
            matches!(replies[..], [(1, Reply::Integer(2)), (7, Reply::Array(_))]),
            "{replies:?}"
        );
        assert_eq!(leader.request(now, 1, &[b"LLEN", b"l"]), [(1, Reply::Integer(1))]);
    }

    /// Its node may know the popped element from the log, and have put it back.
    #[test]
    fn a_client_that_disconnects_gets_its_response_from_an_earlier_leader() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        leader.request(now, 2, &[b"RPUSH", b"l", b"x"]);
        let member = Origin::Member(NodeId(2), 7);
        leader.send(now, member, ShardRequest::Commands(vec![command(&[b"BLPOP", b"l", b"0"])]));
        let mut effects = Vec::new();
        leader.replica.work(now, &mut effects);
        leader.replica.on_message(now, ToMachine::Forget { origin: member }, &mut effects);
        leader.replica.on_role(Term(3), true, &mut effects);
        let element = Reply::Array(vec![Reply::Bulk("l".into()), Reply::Bulk("x".into())]);
        assert_eq!(leader.run(now, effects), [(7, element)]);
    }

    /// The other member must learn that nothing was put back, and send the request again.
    #[test]
    fn a_replaced_leader_returns_what_it_should_have_put_back() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let pop = ShardRequest::Commands(vec![command(&[b"BLPOP", b"l", b"0"])]);
        let taken = Reply::Array(vec![Reply::Bulk("l".into()), Reply::Bulk("x".into())]);
        let requeue =
            pop.requeue(&ShardResponse::Replies(vec![taken])).expect("something was taken");
        let member = Origin::Member(NodeId(2), 7);
        leader.send(now, member, requeue.clone());
        assert_eq!(leader.work(now), [(7, Reply::Integer(1))]);
        assert_eq!(pop.requeue(&ShardResponse::Replies(vec![Reply::Integer(1)])), None);
        leader.send(now, member, requeue.clone());
        let mut effects = Vec::new();
        leader.replica.on_role(Term(2), false, &mut effects);
        leader.replica.work(now, &mut effects);
        let [
            MachineEffect::ToNode(Input::FromMachine {
                message: ToGroup::Respond { response: Ok(response), .. },
                ..
            }),
        ] = &effects[..]
        else {
            panic!("{effects:?}")
        };
        assert_eq!(pop.requeue(&response.body), Some(requeue));
    }

    #[test]
    fn a_cache_evicts_keys_and_without_a_policy_refuses_more() {
        let now = Time::from_millis(1);
        let fill = |policy| {
            let mut leader = Leader::of_cache(policy, 100_000);
            let refused = (0..300).filter(|number: &u32| {
                let reply = leader.request(
                    now,
                    1,
                    &[b"SET", number.to_string().as_bytes(), &[b'x'; 1_000]],
                );
                !matches!(&reply[..], [(1, Reply::Status(_))])
            });
            let refused = refused.count();
            let set: Vec<Command> =
                vec![command(&[b"GET", b"0"]), command(&[b"SET", b"a", &[b'x'; 1_000]])];
            leader.send(
                now,
                Origin::Here(2),
                ShardRequest::Transaction { watched: Vec::new(), commands: set },
            );
            let [(2, reply)] = &leader.work(now)[..] else { panic!("a transaction has a reply") };
            let is_refused = matches!(reply, Reply::Error(text) if text.starts_with(b"EXECABORT"));
            let status = leader.replica.status();
            assert!(status.memory_bytes < 102_000, "{status:?}");
            (refused, is_refused, status.evicted)
        };
        let (refused, is_refused, evicted) = fill(EvictionPolicy::AllkeysLru);
        assert!(refused == 0 && !is_refused && evicted > 200, "{evicted}");
        let (refused, is_refused, evicted) = fill(EvictionPolicy::VolatileLru);
        assert!(refused > 200 && is_refused && evicted == 0, "{refused}");
    }

    /// A node that has memory for half of each cache.
    #[derive(Debug)]
    struct Half;

    impl MemoryMeter for Half {
        fn measure(&self) -> Option<ProcessMemory> {
            None
        }

        fn cache_share(&self) -> CacheShare {
            CacheShare(500_000)
        }
    }

    #[test]
    fn a_cache_shrinks_when_its_leader_is_short_of_memory() {
        for policy in EvictionPolicy::ALL.into_iter().filter(|policy| policy.evicts()) {
            let mut leader = Leader::of_cache(policy, 100_000);
            let now = Time::from_millis(1);
            leader.send_keys(now, 0..1_000);
            leader.work(now);
            leader.replica.dataset.set_memory_meter(Some(Arc::new(Half)));
            let due_at = leader.replica.cache.next_deadline(&leader.replica.dataset);
            let due_at = due_at.expect("no request is needed");
            leader.work(due_at);
            assert!(
                (49_000..=50_000).contains(&leader.replica.status().memory_bytes),
                "{policy:?}"
            );
            assert_eq!(leader.request(due_at, 1, &[b"SET", b"a", b"b"]), [(1, Reply::OK)]);
        }
    }

    #[test]
    fn a_cache_shrinks_while_a_follower_is_short_of_memory() {
        let cache = || Leader::of_cache(EvictionPolicy::AllkeysLru, 100_000);
        let mut leader = cache();
        let mut follower = cache().replica;
        let now = Time::from_millis(500);
        let mut effects = Vec::new();
        follower.on_role(Term(2), false, &mut effects);
        follower.dataset.set_memory_meter(Some(Arc::new(Half)));
        follower.work(now, &mut effects);
        let [MachineEffect::ToNode(Input::Redis { requests, .. })] = &effects[..] else {
            panic!("{effects:?}")
        };
        leader.send(now, Origin::Member(NodeId(2), 7), requests[0].body.clone());
        leader.send(now, Origin::Member(NodeId(3), 7), ShardRequest::Shrink(CacheShare(900_000)));
        for (now, limit) in [(now, 50_000), (Time::from_millis(9_000), 100_000)] {
            leader.send_keys(now, 0..2_000);
            leader.work(now);
            let used = leader.replica.status().memory_bytes;
            assert!((limit - 1_000..=limit).contains(&used), "{used} of {limit}");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn pipelines_do_not_outrun_the_evictions() {
        let mut leader = Leader::of_cache(EvictionPolicy::AllkeysLru, 100_000);
        let now = Time::from_millis(1);
        (0..4).for_each(|round| leader.send_keys(now, round * 9_000..(round + 1) * 9_000));
        let mut effects = Vec::new();
        leader.replica.work(now, &mut effects);
        let keys: usize = leader.replica.sizes().map(|size| size.keys).sum();
        assert!(keys < 11_000, "{keys}");
        assert_eq!(leader.run(now, effects).len(), 36_000);
    }

    #[test]
    fn an_idle_log_gets_the_time_while_a_key_has_a_time_to_live() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        let later = now + TIME_INTERVAL;
        for (set, entries) in
            [(&[&b"SET"[..], b"k", b"v"][..], 0), (&[b"SET", b"k", b"v", b"EX", b"60"], 1)]
        {
            leader.request(now, 1, set);
            let before = leader.index;
            leader.work(later);
            leader.work(later);
            assert_eq!(leader.index - before, entries);
        }
    }

    /// Otherwise, a follower could show the key after the leader has denied it.
    #[test]
    fn a_key_that_a_client_sees_as_expired_is_removed_by_the_same_entry() {
        let now = Time::from_millis(1);
        let later = Time::from_millis(1_000_000);
        let other = Origin::Member(NodeId(2), 7);
        let read_last = |leader: &mut Leader, key: &[u8]| {
            leader.send(
                later,
                Origin::Here(1),
                ShardRequest::Commands(vec![command(&[b"GET", key])]),
            );
            leader.replica.evaluate(later, Term(1), &mut Vec::new());
            assert!(leader.replica.dataset.get(0, key).is_none());
        };
        let mut behind = Leader::new();
        behind.send_keys(now, 0..1_500);
        behind.request(now, 1, &[b"SET", b"last", b"x", b"EX", b"901"]);
        read_last(&mut behind, b"last");
        let mut locked = Leader::new();
        let id = TransactionId { coordinator: 1, term: Term(1), number: 1 };
        let step = Box::new(Step {
            watched: Vec::new(),
            commands: vec![command(&[b"SET", b"a", b"x", b"EX", b"1"])],
        });
        locked.send(now, other, ShardRequest::Prepare { id, waits: false, step, lock: None });
        locked.work(now);
        locked.send(
            later,
            other,
            ShardRequest::Finish { id, commits: true, cause: quorate_types::LogIndex(0) },
        );
        read_last(&mut locked, b"a");
    }

    #[test]
    fn long_keys_that_expire_together_need_several_entries() {
        let mut leader = Leader::new();
        let now = Time::from_millis(1);
        for number in 0..50 {
            let name = vec![number; 1 << 20];
            assert_eq!(
                leader.request(now, 1, &[b"SET", &name, b"", b"PX", b"5"]),
                [(1, Reply::OK)]
            );
        }
        leader.longest_entry_len_bytes = 0;
        leader.work(Time::from_millis(1_000));
        assert_eq!(leader.replica.next_deadline(), None, "nothing is left to expire");
        assert!((1 << 20..3 << 20).contains(&leader.longest_entry_len_bytes));
    }
}
