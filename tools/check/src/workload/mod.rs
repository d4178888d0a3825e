//! Checks of single invariants.
//!
//! **Problem.** Some tests check less than consistency: is the total of all accounts constant, is
//! every added element present? **Idea.** Each invariant needs one pass over the history. The rules
//! are Jepsen's if they are certain; where Jepsen guesses, the verdict is unknown.
//!
//! **Invariant:** the operations of a violation also violate the invariant by themselves. If a
//! history says nothing about the invariant, for example because no read succeeded, the verdict is
//! unknown.
//!
//! Source: the checkers and workloads of Jepsen 0.3. Each file lists its deviations.

mod bank;
mod counter_bounds;
mod findings;
mod kind;
mod set_full;

pub use bank::Bank;
pub use kind::{NoSuchWorkload, Workload};
pub use set_full::SetFull;

use crate::history::History;
use crate::limits::{Budget, Exhausted};
use crate::model::BadOperation;
use crate::verdict::Report;

/// Checks one invariant with Jepsen's default options. [`Bank`] and [`SetFull`] support others.
///
/// # Errors
/// If the history contains an unsupported operation.
pub fn check(
    kind: Workload,
    history: &History,
    budget: &Budget<'_>,
) -> Result<Report, BadOperation> {
    match kind {
        Workload::Bank => Bank::default().check(history, budget),
        Workload::CounterBounds => counter_bounds::check(history, budget),
        Workload::SetFull => SetFull::default().check(history, budget),
    }
}

/// Why a check has no result.
enum Stop {
    Bad(BadOperation),
    Exhausted(Exhausted),
}

impl From<BadOperation> for Stop {
    fn from(bad: BadOperation) -> Self {
        Stop::Bad(bad)
    }
}

impl From<Exhausted> for Stop {
    fn from(exhausted: Exhausted) -> Self {
        Stop::Exhausted(exhausted)
    }
}
