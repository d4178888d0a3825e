//! Checks histories in bounded memory.
//!
//! **Problem.** A history may be larger than memory, or a service may need verdicts while it runs.
//! **Idea.** Each check sees every event once and keeps only what it still needs. This memory
//! counts against the budget. If it is exhausted, the verdict is unknown.
//!
//! **Invariant:** a verdict never contradicts that of a check of the whole history. Each check
//! documents what it keeps:
//!
//! | check | keeps |
//! |---|---|
//! | [`Sessions`] | the last version read and written per session and key; the runs of written numbers per key |
//! | [`SetCheck`] | runs of added numbers (other elements individually), and the elements added during open reads |
//! | [`CounterCheck`] | open operations, and the reads whose verdict depends on them |
//! | [`RegisterCheck`] | the possible states and the events since the oldest open call, per key |
//!
//! All of them also keep the open calls. Operations have the same [`OpId`] as in the whole history.

mod counter;
mod elements;
mod register;
mod select;
mod sessions;
mod set;
mod steps;

pub use counter::CounterCheck;
pub use register::RegisterCheck;
pub use select::{StreamError, check};
pub use sessions::{Sessions, Versions};
pub use set::SetCheck;
pub use steps::{Called, Ended, Step};

use crate::format::{BadInput, Event};
use crate::history::{OpId, Value};
use crate::level::Level;
use crate::limits::{Budget, Exhausted};
use crate::verdict::{Cause, Finding, Refutation, Report, Unknown, Verdict, Violation};
use steps::Steps;

/// A check that sees each step once.
pub trait Check {
    /// Processes the next step. The first error ends the check.
    ///
    /// # Errors
    /// If no verdict is possible any more.
    fn step(&mut self, step: &Step<'_>) -> Result<(), Stop>;

    /// Returns the verdict. If the check ended early, `stopped` is the reason.
    fn finish(self, stopped: Option<&Stop>) -> Report;
}

/// Why a check ended early.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Stop {
    /// A limit was reached.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// The history orders only sessions, but the check needs real time.
    #[error("the history has no real-time order")]
    NoRealTime,
    /// The check does not support this operation.
    #[error("{f} {given} is not an operation of this check, which has {known}")]
    Unsupported {
        f: String,
        /// The argument or result.
        given: String,
        /// The supported operations.
        known: &'static str,
    },
}

impl Stop {
    fn unsupported(called: &Called, given: &Value, known: &'static str) -> Stop {
        Stop::Unsupported { f: called.f.to_string(), given: given.to_string(), known }
    }

    /// The verdict of a check that ended for this reason.
    fn verdict(&self, progress: String) -> Verdict {
        let (cause, progress) = match self {
            Stop::Exhausted(exhausted) => (Cause::Exhausted(*exhausted), progress),
            Stop::NoRealTime => (Cause::NoRealTime, progress),
            Stop::Unsupported { .. } => (Cause::NoMethod, format!("{self}; {progress}")),
        };
        Verdict::Unknown(Unknown { cause, progress })
    }
}

/// Runs a check on events, such as those of [`crate::format::events`].
///
/// # Errors
/// If an event is invalid. Earlier findings are lost.
pub fn run<C: Check>(
    events: impl IntoIterator<Item = Result<Event, BadInput>>,
    name: &str,
    mut check: C,
    budget: &Budget<'_>,
) -> Result<Report, BadInput> {
    let mut steps = Steps::new(budget);
    for event in events {
        let event = event?;
        let line = event.line;
        let taken = steps.push(event, &mut |step| check.step(step));
        match taken.map_err(|reason| BadInput { file: name.into(), line, reason })? {
            Ok(()) => {}
            Err(stop) => return Ok(check.finish(Some(&stop))),
        }
    }
    Ok(check.finish(None))
}

/// Describes the progress of a check.
fn progress(op_count: u64) -> String {
    format!("{op_count} operations seen")
}

/// A violation that the operations prove by themselves.
fn direct_violation(anomaly: &'static str, mut ops: Vec<OpId>, reason: String) -> Violation {
    ops.sort_unstable();
    ops.dedup();
    Violation { anomaly, ops, reason, refutation: Refutation::Direct }
}

fn violated(level: Level, violation: Violation) -> (Verdict, Finding) {
    let finding = Finding { violation: violation.clone(), rules_out: vec![level] };
    (Verdict::Violated(Box::new(violation)), finding)
}
