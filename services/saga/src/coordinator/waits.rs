//! When a saga waits, and whether it needs a driver meanwhile.
//!
//! **Invariant.** A saga leaves the memory of its driver only with a record that says so, and that
//! the [index](crate::index) lists at its due time. The record has all that the next driver must
//! know.

use super::live::{ActiveSaga, FAILURES_ALLOWED, UNIX_MAX_MS, unix_ms};
use crate::definition::Kind;
use crate::index::{call_queues, timer_queue};
use crate::record::{Queued, Waiting};
use crate::response::CallResult;
use crate::step::Operation;
use quorate_types::{Time, bug};
use std::time::Duration;

/// How often a step that waits without a time limit checks the clock.
const LONG: Duration = Duration::from_secs(24 * 60 * 60);

impl ActiveSaga {
    /// Until when the current step waits, if it does.
    fn wait(&self) -> Option<Waiting> {
        let (at, since_ms) = self.saga.waiting_step(&self.definition)?;
        let step = &self.definition.steps[at];
        // The signal may have come after the backup.
        if self.saga.was_restored && step.kind == Kind::Wait && step.takes_signal() {
            return Some(Waiting { until_ms: None });
        }
        // Each value was checked before it became a part of the record.
        let until_ms = step.end_of_wait_ms(since_ms, &self.saga.values()).unwrap_or_default();
        Some(Waiting { until_ms: until_ms.map(|until_ms| until_ms.min(UNIX_MAX_MS)) })
    }

    /// When the time is over, if the saga is at a step that waits.
    pub(super) fn waits_until(&self, now: Time) -> Option<Time> {
        Some(self.wait()?.until_ms.map_or(now + LONG, Time::from_millis))
    }

    /// Ends the wait of the current step, because its time is over. Returns false if it does not
    /// wait.
    pub(super) fn on_time(&mut self, now: Time) -> bool {
        let Some((at, _)) = self.saga.waiting_step(&self.definition) else { return false };
        let was_sent = self.saga.steps[at].sent_at_ms.is_some();
        self.saga.on_time(&self.definition, at, unix_ms(now));
        self.on_outcome();
        self.may_have_arrived |= was_sent;
        true
    }

    /// Handles a response that only says that the call has arrived. Returns false for any other.
    pub(super) fn on_accepted(
        &mut self,
        at: usize,
        operation: Operation,
        response: &CallResult,
        now: Time,
    ) -> bool {
        let is_success = matches!(response, CallResult::Response { status: 200..=299, .. });
        if !is_success
            || operation != Operation::Action
            || !self.definition.steps[at].takes_signal()
        {
            return false;
        }
        self.on_outcome();
        self.may_have_arrived = true;
        let unanswered = self.saga.steps[at].unanswered;
        self.saga.repeated_because =
            (unanswered > 0).then(|| self.describe("no reply came in time"));
        self.saga.needs_operator =
            self.saga.repeated_because.clone().filter(|_| unanswered >= FAILURES_ALLOWED);
        self.saga.on_sent(&self.definition, at, unix_ms(now));
        true
    }

    /// Ends the waits whose time is over. Then notes in the record whether it waits without a
    /// driver.
    pub(super) fn plan_wait(&mut self, now: Time) {
        let is_postponed = std::mem::take(&mut self.is_postponed);
        self.saga.end_waiting();
        // The store would refuse this record again, so the saga pauses in memory.
        if now < self.refused_until {
            return;
        }

        self.saga.waiting = self.next_wait(now);
        if self.saga.waiting.is_none() && is_postponed {
            self.wait_for_call(now);
        }

        if self.saga.waiting.is_some() {
            if self.knows_all {
                self.saga.plan_later_steps();
            }
            self.saga.is_unreached = self.is_unreached();
            bug!(STORED_AS_UNREACHED, self.saga.is_unreached = true);
        }
    }

    /// Puts the saga into the queue of its next call. Its deadline is a timer, so no backlog of
    /// that call delays it.
    fn wait_for_call(&mut self, now: Time) {
        let Some((at, operation)) = self.saga.next(&self.definition) else { return };
        let deadline_ms = self.deadline().map(unix_ms);
        let due_ms = unix_ms(self.not_before.max(now));

        // So is a pause before one of a limited number of attempts. The saga must end although its
        // service is down.
        if self.attempts_max().is_some() && self.not_before > now {
            self.saga.waiting =
                Some(Waiting { until_ms: Some(due_ms.min(deadline_ms.unwrap_or(due_ms))) });
            return;
        }

        self.saga.waiting = Some(Waiting { until_ms: deadline_ms });
        let failures = self.saga.failures;
        let since_ms = if failures.is_empty() { due_ms } else { failures.since_ms };
        let call =
            format!("{}/{}/{}", self.saga.steps[at].name, operation.name(), self.queue_kind());
        self.saga.queued = Some(Queued { call, due_ms, since_ms });
    }

    /// A service can fail for certain sagas. Those that it has never seen must not wait behind
    /// them.
    fn queue_kind(&self) -> &'static str {
        if self.saga.failures.made() == 0 { "first" } else { "retry" }
    }

    /// What the names of the queues of its next call start with.
    pub(super) fn call_queues(&self) -> Option<String> {
        let (at, operation) = self.saga.next(&self.definition)?;
        Some(call_queues(&self.saga.definition, &self.saga.steps[at].name, operation))
    }

    /// The queue in which it would wait now.
    pub(super) fn queue(&self) -> String {
        match self.call_queues() {
            Some(queues) if self.saga.waiting_step(&self.definition).is_none() => {
                format!("{queues}{}/", self.queue_kind())
            }
            _ => timer_queue(&self.saga.definition),
        }
    }

    fn next_wait(&mut self, now: Time) -> Option<Waiting> {
        if self.saga.paused && !self.saga.has_ended() {
            return Some(Waiting { until_ms: None });
        }
        loop {
            let until_ms = self.wait()?.until_ms;
            let deadline_ms = self.deadline().map(unix_ms);
            match until_ms.into_iter().chain(deadline_ms).min() {
                Some(at_ms) if at_ms <= unix_ms(now) && Some(at_ms) == until_ms => {
                    self.on_time(now);
                }
                Some(at_ms) if at_ms <= unix_ms(now) => {
                    self.abandon("the deadline has passed", now);
                }
                until_ms => return Some(Waiting { until_ms }),
            }
        }
    }
}
