//! **Exactly once**, for numbered writes: of all log entries with the same session and number, at
//! most one has an effect. **Correct responses:** the others fail or get the response of the first
//! one (Raft §8; dissertation §6.3).
//!
//! The check does not rely on the state machine's own bookkeeping. It compares the states before
//! and after an entry, and remembers the response to the first one.

use super::broken::{Check, broken};
use super::machine::AppliedEntry;
use crate::violation::Invariant;
use quorate_kv::{Command, Envelope, Outcome, SessionWrite, View};
use quorate_types::{LogIndex, Revision, SessionId, StateHash};
use std::collections::BTreeMap;

/// The parts of a state that show whether an entry had an effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct StateVersion {
    revision: Revision,
    hash: StateHash,
}

impl StateVersion {
    pub(super) fn of(view: &View) -> StateVersion {
        StateVersion { revision: view.revision(), hash: view.state_hash() }
    }
}

struct Done {
    index: LogIndex,
    outcome: Outcome,
    revision: Revision,
}

#[derive(Default)]
pub(super) struct Numbered {
    done: BTreeMap<(SessionId, u64), Done>,
}

/// The effect of the command in an entry.
pub(super) enum Executed<'a> {
    /// The command was executed for the first time.
    Command(&'a Command),
    /// No effect: the number was used before, or the command failed.
    Nothing,
}

impl Numbered {
    /// A node is the first to apply a command. `before` and `after` are the states around it.
    pub(super) fn on_placed<'a>(
        &mut self,
        index: LogIndex,
        envelope: &'a Envelope,
        before: StateVersion,
        after: StateVersion,
        placed: &AppliedEntry,
    ) -> Check<Executed<'a>> {
        let Some(write) = envelope.session else { return Ok(Executed::Command(&envelope.command)) };

        let number = (write.session, write.sequence);
        let outcome = match &placed.outcome {
            Ok(outcome) => outcome,
            Err(_) if before == after => return Ok(Executed::Nothing),
            Err(refusal) => {
                let description = format!(
                    "{} at log index {index} failed ({refusal:?}), but it changed the state.",
                    name(write)
                );
                return broken(Invariant::ExactlyOnce, description);
            }
        };

        let Some(first) = self.done.get(&number) else {
            let done = Done { index, outcome: outcome.clone(), revision: placed.revision };
            self.done.insert(number, done);
            return Ok(Executed::Command(&envelope.command));
        };

        if before != after {
            let description = format!(
                "{} was applied twice: at log index {} and at log index {index}.",
                name(write),
                first.index
            );
            return broken(Invariant::ExactlyOnce, description);
        }

        let was = (&first.outcome, first.revision);
        if *outcome != Outcome::DoneBefore && (outcome, placed.revision) != was {
            let description = format!(
                "{} was applied at log index {} with the response {:?} at revision {}, but at log index {index} the response is {outcome:?} at revision {}.",
                name(write),
                first.index,
                was.0,
                was.1,
                placed.revision
            );
            return broken(Invariant::TrueResponses, description);
        }
        Ok(Executed::Nothing)
    }
}

fn name(write: SessionWrite) -> String {
    format!("Number {} of session {}", write.sequence, write.session)
}
