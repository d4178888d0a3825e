//! Executes requests on the thread of their client.
//!
//! **Problem:** queues and wake-ups cost more than most commands. But a thread with other clients
//! must not get stuck in a long command, and an entry for each request would cost more than it
//! saves.
//!
//! **Idea:** such a thread has an *allowance* of work. A request that exceeds it is undone, and
//! left to the machine's own thread. The effects of the others join the *open entry*, and their
//! callers keep the responses, with a ticket.
//!
//! **Invariant:** each step of the machine first closes the open entry. So no other module sees
//! one.
//!
//! Source: ADR 54.

use super::SpeculativeReplica;
use super::execution::{Batch, EFFECTS_PER_ENTRY};
use super::long_scripts::Point;
use super::open_entry::OpenEntry;
use super::reads::is_read;
use super::tickets::Wait;
use crate::coverage_points;
use crate::machine::input::MachineEffect;
use crate::machine::redis::entry::{self, EntryKind};
use crate::machine::ticket::Executed;
use crate::messages::redis_messages::{RedisRequest, RedisResponse};
use quorate_consensus::raft::{Entry, Payload};
use quorate_redis_data::{Group, Lookups, Refusal, ShardRequest, ShardResponse, TOGETHER};
use quorate_types::{Term, Time};

/// The allowance of a thread with other work: about a millisecond.
pub const INLINE_STEPS: u64 = 100_000;
/// Changes are charged after they are made, so the size of a request has its own limit.
const INLINE_LEN_MAX_BYTES: usize = 256 << 10;
/// A request with more scripts would probably be undone.
const INLINE_SCRIPTS_MAX: usize = 32;

impl SpeculativeReplica {
    /// Limits all work from now on to this number of steps. `None`: the thread has no other work.
    pub fn set_allowance(&mut self, steps: Option<u64>) {
        self.dataset.set_allowance(steps);
        self.allowance.begin(steps.is_some());
        self.supervision.begin_step();
    }

    #[inline]
    pub fn steps(&self) -> u64 {
        self.dataset.steps()
    }

    pub fn is_inline(&self) -> bool {
        self.allowance.is_active()
    }

    /// Requests a step without an allowance, at once.
    pub fn postpone(&mut self) {
        self.allowance.postpone();
    }

    pub fn has_postponed(&self) -> bool {
        self.allowance.has_postponed()
    }

    /// A request has exceeded the allowance. It gets no second attempt with one, and its lookups
    /// count only once.
    pub(super) fn give_up_inline(&mut self, lookups_before: Lookups) {
        coverage_points::ALLOWANCE_EXCEEDED.reach();
        self.dataset.restore_lookups(lookups_before);
        self.postpone();
    }

    /// Whether these entries can be applied within an allowance.
    pub fn can_apply_inline(&self, entries: &[Entry], allowance: u64) -> bool {
        let are_own = self.leadership.evaluating().is_some();
        let mut steps = 0_u64;
        for Entry { term, payload, .. } in entries {
            // An entry of another term can undo any amount of work.
            let (Payload::Command(command), true) = (payload, *term == self.applied().1) else {
                return false;
            };
            let Ok((EntryKind::Plain | EntryKind::Synced, entry)) = entry::peek(command) else {
                return false;
            };
            steps = steps.saturating_add(entry.stamp.steps);
        }

        // The data has the effects of own entries already.
        (are_own || steps <= allowance)
            && !self.dataset.has_large_to_forget()
            && !self.rows.has_undone()
    }

    /// As [`RedisMachine::execute_inline`](crate::RedisMachine::execute_inline).
    pub fn execute_inline(
        &mut self,
        now: Time,
        request: &mut RedisRequest,
        out: &mut Vec<MachineEffect>,
    ) -> Option<Executed> {
        if request.deadline <= now {
            return None;
        }

        self.entries.require_heard(std::slice::from_mut(request));
        let steps = self.dataset.steps();
        let (body, wait) = match self.leadership.evaluating() {
            Some(term) if is_read(request) => self.read_as_leader(now, term, request)?,
            Some(term) => (self.write_inline(now, term, request, out)?, Some(Wait::OpenEntry)),
            None => (self.read_as_follower(now, request)?, None),
        };

        Some(match wait {
            Some(wait) => Executed::Held(
                body,
                self.responses
                    .issue_ticket(wait, request.deadline, self.dataset.steps() - steps)
                    .ticket,
            ),
            None => Executed::Ready(RedisResponse::new(body, self.applied().0)),
        })
    }

    fn write_inline(
        &mut self,
        now: Time,
        term: Term,
        request: &RedisRequest,
        out: &mut Vec<MachineEffect>,
    ) -> Option<ShardResponse> {
        // The queue has the rules for everything that makes a request wait or fail.
        let is_next = self.queue.is_empty() && self.responses.can_issue_ticket();
        let is_admitted = self.fence.refusal(&request.body).is_none() && self.has_range_of(request);
        if !is_next
            || !is_admitted
            || request.is_blocking()
            || !self.may_try_inline(now, &request.body)
        {
            return None;
        }

        if self.open_entry.as_ref().is_some_and(|open| open.is_full()) {
            self.close_open_work(now, out);
        }
        let mut open = self.open_entry.take().or_else(|| self.begin_entry(now, term))?;

        let steps = self.dataset.steps();
        let batch = open.begin_request();
        let response = self.execute_in(now, request, batch);
        self.in_flight.note_writes(&batch.effects, self.dataset.databases());
        open.end_request(request.body.len_bytes(), self.dataset.steps() - steps);
        self.open_entry = Some(open);
        response
    }

    fn begin_entry(&mut self, now: Time, term: Term) -> Option<Box<OpenEntry>> {
        if !self.can_begin_entry() || self.awaits_rows(now) {
            return None;
        }

        self.take_lead(now, term);
        let batch = Batch::new(self.clock.now(now), term.0, self.dataset.savepoint(), Vec::new());
        self.dataset.begin_entry();
        // The only voter commits when its log has synced, and the log takes no entry before that.
        let stays_open = self.leadership.is_sole_in(term) || self.in_flight.is_quick(now);
        Some(Box::new(OpenEntry::new(batch, stays_open)))
    }

    fn execute_in(
        &mut self,
        now: Time,
        request: &RedisRequest,
        batch: &mut Batch,
    ) -> Option<ShardResponse> {
        batch.at = self.clock.now(now);
        let has_locks = self.dataset.has_locks() || !self.participant.is_idle();
        let is_locked = has_locks
            && self.participant.conflict(&request.body, None, &self.dataset, batch.at).is_some();
        if is_locked || !self.remove_due(now, batch) || batch.has_expired_keys {
            return None;
        }

        let before = Point::of(&self.dataset, batch);
        if let ShardRequest::Commands(commands) = &request.body
            && commands.len() > 1
        {
            self.dataset.read_ahead(commands.iter().take(TOGETHER));
        }
        let (response, is_complete) = self.within_allowance(now, request, batch);

        // The queue has the rules for locks, and for requests that need the router.
        let has_met_lock =
            self.has_met_lock(&before, batch) || self.has_changed_held_keys(&before, batch);
        let needs_router = matches!(
            response,
            Some(
                ShardResponse::Stopped { .. }
                    | ShardResponse::Refused(Refusal::MissingKeys(_) | Refusal::MissingScript(_))
            )
        );
        if is_complete && !has_met_lock && !needs_router {
            return response;
        }
        let served = before.undo(&mut self.dataset, batch);
        self.requeue_served(served);
        None
    }

    /// Executes a request of the queue, or puts it back. Returns whether others can join the batch.
    pub(super) fn execute_queued_inline(
        &mut self,
        now: Time,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) -> bool {
        let before = Point::of(&self.dataset, batch);
        let (response, is_complete) = self.within_allowance(now, &request, batch);
        if is_complete {
            let runs_scripts = request.body.runs_scripts();
            self.hold_or_block(request, response, batch, out);
            if runs_scripts {
                self.undo_if_locked(&before, batch, out);
            }
            return true;
        }

        // The request runs again in a step without an allowance.
        let _ = self.dataset.take_met_lock();
        let served = before.undo(&mut self.dataset, batch);
        self.queue.push_first(request);
        self.requeue_served(served);
        self.allowance.exhaust();
        false
    }

    /// Whether all work of a request is charged, and can be undone.
    pub(super) fn may_try_inline(&self, now: Time, body: &ShardRequest) -> bool {
        let (commands, watched) = match body {
            ShardRequest::Commands(commands) => (&commands[..], 0),
            ShardRequest::Transaction { commands, watched } => (&commands[..], watched.len()),
            ShardRequest::Watch(keys) => (&[][..], keys.len()),
            _ => return false,
        };

        let scripts =
            commands.iter().filter(|command| command.spec().group == Group::Script).count();
        let runs_scripts = self.supervision.admits_inline(now);
        let is_short = body.len_bytes() <= INLINE_LEN_MAX_BYTES && watched <= EFFECTS_PER_ENTRY;
        is_short && (scripts == 0 || runs_scripts && scripts <= INLINE_SCRIPTS_MAX)
    }

    /// Returns the response unless the request blocks, and whether the allowance was enough.
    fn within_allowance(
        &mut self,
        now: Time,
        request: &RedisRequest,
        batch: &mut Batch,
    ) -> (Option<ShardResponse>, bool) {
        let is_supervised = self.supervision.begin_inline(request);
        let lookups = self.dataset.lookups();
        let response = self.execution(batch).respond_to(now, request);

        let mut is_complete = !self.dataset.is_over_allowance();
        if is_supervised {
            is_complete = self.supervision.end_inline(now, is_complete);
        }
        if !is_complete {
            self.give_up_inline(lookups);
        }
        (response, is_complete)
    }

    /// As [`RedisMachine::has_open_work`](crate::RedisMachine::has_open_work).
    pub fn has_open_work(&self) -> bool {
        let is_due = |open: &OpenEntry| {
            // The entry in flight must commit first, and the requests until then can share the next
            // one. The sweep closes it if that stalls.
            let waits = open.stays_open() && !self.in_flight.is_empty();
            !waits || self.sweep_at.is_none()
        };
        self.fresh_reads.needs_round() || self.open_entry.as_deref().is_some_and(is_due)
    }

    /// Proposes the open entry, and starts the round that reads wait for.
    pub fn close_open_work(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        if let Some(open) = self.open_entry.take() {
            let (batch, steps) = open.close();
            self.end_entry(now, Term(batch.epoch), batch, steps, out);
        }
        if self.fresh_reads.needs_round() {
            let term = self.leadership.evaluating().expect("the role changes only in a step");
            self.prove_leadership(now, term, out);
        }
    }

    /// Ends the tickets whose responses can leave, or never will.
    pub(super) fn end_tickets(&mut self, out: &mut Vec<MachineEffect>) {
        let committed = self.in_flight.committed();
        let confirmed = self.fresh_reads.confirmed();
        while let Some((issued, outcome)) =
            self.responses.take_ticket(committed, confirmed, self.applied().0)
        {
            out.push(MachineEffect::EndTicket { ticket: issued.ticket, outcome });
            for (read, body) in issued.reads {
                match outcome.resolve(read.commands(), body) {
                    Some(response) => self.respond(read.origin, response, out),
                    None => self.queue.extend([read]),
                }
            }
        }
    }
}
