//! Ends transactions: sends decisions to the other parts until they have carried them out, and asks about old promises.

use super::{Across, MESSAGE_TIMEOUT, Subject};
use crate::machine::input::MachineEffect;
use crate::machine::redis::speculative_replica::SpeculativeReplica;
use crate::machine::redis::speculative_replica::execution::Batch;
use crate::marks;
use quorate_redis_data::{PartRequest, Request, TransactionId};
use quorate_types::{RequestFailure, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

/// When a part first asks what became of its promise, and the time between two such questions or reminders.
const PATIENCE: Duration = Duration::from_millis(500);

impl SpeculativeReplica {
    /// Tells other parts what was decided, once that is committed.
    pub(in super::super) fn announce_decisions(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let mut committed = self.in_flight.committed();
        bug!(DecisionAnnouncedEarly, committed = u64::MAX);
        while let Some((number, id)) = self.across.decided.front().copied()
            && number <= committed
        {
            self.across.decided.pop_front();
            marks::TRANSACTION_DECIDED.reach();
            self.counted.transactions += 1;
            self.remind(now, id, out);
        }
    }

    /// Tells the other parts of a committed decision to carry it out.
    fn remind(&mut self, now: Time, id: TransactionId, out: &mut Vec<MachineEffect>) {
        let parts = self.dataset.decisions().find(|(other, _)| *other == id).map(|(_, parts)| parts);
        let all = || parts.into_iter().flatten().map(|part| usize::from(*part)).collect();
        let left = self.across.unfinished.entry(id).or_insert_with(all).clone();
        if left.is_empty() {
            self.across.unfinished.remove(&id);
            self.across.finished.insert(id);
            return;
        }
        self.across.ask_at.insert(id, now + PATIENCE);
        for part in left {
            let body = Request::Part(PartRequest::Finish { id, commits: true });
            self.send_to_part(part, now + MESSAGE_TIMEOUT, id, Subject::Commit(part), body, out);
        }
        bug!(DecisionForgottenEarly, _ = self.across.finished.insert(id));
    }

    /// Effects that forget the decisions which all parts have carried out.
    pub(in super::super) fn forget_decisions(&mut self, batch: &mut Batch) {
        if !batch.effects.is_empty() || self.across.must_forget {
            for id in std::mem::take(&mut self.across.finished) {
                batch.effects.push(self.dataset.forget_decision(id));
            }
            self.across.must_forget = false;
        }
    }

    /// Ends the attempts and reads whose clients have stopped waiting.
    fn end_late(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let Across { attempts, readings, sent, .. } = &mut self.across;
        sent.retain(|_, (.., until)| *until > now);
        let mut ended = Vec::new();
        readings.retain(|origin, reading| {
            let is_late = reading.request.deadline <= now;
            ended.extend(is_late.then_some(*origin));
            !is_late
        });
        let late = attempts.iter().filter(|(_, attempt)| attempt.deadline <= now);
        for origin in late.map(|(origin, _)| *origin).collect::<Vec<_>>() {
            let Some(attempt) = self.across.attempts.remove(&origin) else { continue };
            self.abort(now, &attempt, out);
            ended.extend(attempt.request.map(|_| origin));
        }
        for origin in ended {
            self.respond(origin, Err(RequestFailure::TimedOutUnsent), out);
        }
    }

    /// Asks about old promises, and reminds others of decisions. What an earlier leader has begun is in the data.
    pub(in super::super) fn check_transactions(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        self.end_late(now, out);
        bug!(AbortAfterDecision, {
            for (_, id) in self.across.decided.clone() {
                let body = Request::Part(PartRequest::Finish { id, commits: false });
                self.send_to_part(0, now + MESSAGE_TIMEOUT, id, Subject::Abort, body, out);
            }
        });
        if self.leadership.evaluating().is_none() {
            return;
        }
        let Across { decided, unfinished, finished, ask_at, .. } = &mut self.across;
        let is_known =
            |id: &TransactionId| finished.contains(id) || decided.iter().any(|(_, other)| other == id);
        let decisions = self.dataset.decisions().map(|(id, _)| id).filter(|id| !is_known(id));
        let open: BTreeMap<TransactionId, Time> = decisions
            .map(|id| (id, now))
            .chain(self.dataset.promises().map(|id| (id, now + PATIENCE)))
            .map(|(id, at)| (id, ask_at.get(&id).copied().unwrap_or(at)))
            .collect();
        unfinished.retain(|id, _| open.contains_key(id));
        let due: Vec<TransactionId> = open.iter().filter(|(_, at)| **at <= now).map(|(id, _)| *id).collect();
        *ask_at = open;
        self.across.must_forget = !self.across.finished.is_empty();
        for id in due {
            if self.dataset.has_decided(id) {
                self.remind(now, id, out);
            } else {
                bug!(PromiseNeverAsked, continue);
                self.across.ask_at.insert(id, now + PATIENCE);
                let (part, deadline) = (usize::from(id.decider), now + MESSAGE_TIMEOUT);
                self.send_to_part(
                    part,
                    deadline,
                    id,
                    Subject::Ask,
                    Request::Part(PartRequest::Ask { id }),
                    out,
                );
            }
        }
    }
}
