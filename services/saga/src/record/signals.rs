//! How signals and the time end a step that waits.

use super::{Saga, Status};
use crate::definition::{Definition, Kind, Step};
use crate::json::Json;
use crate::signal::{NoSignal, Signal};
use crate::step::{Operation, StepState};
use std::mem::discriminant;

impl Saga {
    /// The step that waits now, and since when.
    pub(crate) fn waiting_step(&self, definition: &Definition) -> Option<(usize, u64)> {
        let (at, _) =
            self.next(definition).filter(|(_, operation)| *operation == Operation::Action)?;
        let step = &self.steps[at];
        match definition.steps[at].kind {
            Kind::Wait => Some((at, step.started_at_ms.unwrap_or_default())),
            _ => Some((at, step.sent_at_ms?)),
        }
    }

    /// A signal has come for a step that waits, or will wait for it. A further one with the same
    /// outcome changes nothing, even if its body differs: senders add the time or the number of
    /// each attempt.
    ///
    /// # Errors
    /// If no step does. Nothing was changed.
    pub(crate) fn on_signal(
        &mut self,
        definition: &Definition,
        name: &str,
        signal: Signal,
        at_ms: u64,
    ) -> Result<(), NoSignal> {
        let is_meant = |step: &Step| step.name == name && step.takes_signal();
        let at = definition.steps.iter().position(is_meant).ok_or(NoSignal::Unknown)?;
        let step = &self.steps[at];
        let early = self.signals.get(name);
        let goes_forward = at > definition.pivot() || definition.steps[at].kind == Kind::Retriable;
        match (step.state, &signal) {
            (StepState::Started | StepState::Planned, Signal::Refused(_)) if goes_forward => {
                return Err(NoSignal::PastPivot);
            }
            _ if early.is_some_and(|early| discriminant(early) == discriminant(&signal)) => {}
            _ if early.is_some() => return Err(NoSignal::TooLate),
            // The next step may be the pivot. An operator could not cancel the saga after its
            // start.
            (StepState::Started, _) if self.restored => {
                drop(self.signals.insert(name.to_owned(), signal));
            }
            (StepState::Started, _) => self.end_wait(definition, at, signal, at_ms),
            (StepState::Planned, _) if self.status == Status::Running => {
                self.signals.insert(name.to_owned(), signal);
            }
            (StepState::Done | StepState::Undone, Signal::Done(_))
            | (StepState::Refused, Signal::Refused(_)) => {}
            _ => return Err(NoSignal::TooLate),
        }
        Ok(())
    }

    /// The call of a step has arrived, and a signal will tell its outcome.
    pub(crate) fn on_sent(&mut self, definition: &Definition, at: usize, at_ms: u64) {
        self.steps[at].sent_at_ms = Some(at_ms);
        self.take_early_signal(definition, at, at_ms);
    }

    /// Ends the current wait if its signal came while the saga was parked after a restore.
    pub(crate) fn take_held_signal(&mut self, definition: &Definition, at_ms: u64) {
        if let Some((at, _)) = self.waiting_step(definition) {
            self.take_early_signal(definition, at, at_ms);
        }
    }

    pub(super) fn take_early_signal(&mut self, definition: &Definition, at: usize, at_ms: u64) {
        if let Some(signal) = self.signals.remove(&definition.steps[at].name) {
            self.end_wait(definition, at, signal, at_ms);
        }
    }

    /// The time of a waiting step is over. If it has called a service, its outcome is unknown, so
    /// it calls again.
    pub(crate) fn on_time(&mut self, definition: &Definition, at: usize, at_ms: u64) {
        let step = &mut self.steps[at];
        if step.sent_at_ms.take().is_some() {
            step.unanswered = step.unanswered.saturating_add(1);
            return;
        }
        let signal = match definition.steps[at].takes_signal() {
            true => Signal::Refused("no signal came in time".to_owned()),
            false => Signal::Done(Json::Null),
        };
        self.end_wait(definition, at, signal, at_ms);
    }

    fn end_wait(&mut self, definition: &Definition, at: usize, signal: Signal, at_ms: u64) {
        if !self.parked {
            self.forget_failures();
        }
        match signal {
            Signal::Done(result) => self.on_done(definition, at, Operation::Action, result, at_ms),
            Signal::Refused(why) => self.on_refused(definition, at, &why, at_ms),
        }
    }
}
