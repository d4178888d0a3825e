//! Verifies results without trusting the checkers.
//!
//! **Idea.** Finding a proof is hard, but checking one is easy. An order of operations is replayed.
//! For a cycle, each edge is verified with the history. For a small part without a valid order, all
//! orders are tried. Each of these programs is deliberately simple, shares no code with the
//! checkers, and can be reviewed on its own:
//!
//! | file | verifies |
//! |---|---|
//! | `operations.rs` | nothing: it parses a history as operations on objects |
//! | `replay.rs` | one order of operations on objects: linearizable, sequential |
//! | `views.rs` | one order per session: PRAM and causal memory |
//! | `rw_sets.rs` | nothing: it determines which write each operation read, and the causes of each operation |
//! | `causes.rs` | causal consistency and convergence |
//! | `guarantees.rs` | one order of writes per session: the session guarantees |
//! | `commits.rs` | an order of commits: serializability and snapshot isolation, plain and strong |
//! | `visible.rs` | an order of commits: read committed, read atomic, transactional causal consistency |
//! | `objects.rs`, `txns.rs` | complete results, including the edges of cycles |
//! | `exhaust.rs` | that there is no order, by trying all |
//!
//! **Invariant:** `Confirmed` depends only on the history, the sequential specification and the
//! files above. Anything that they cannot verify is `Unconfirmed`, with the reason. Only a wrong
//! certificate is a [`Flaw`].

mod causes;
mod commits;
mod exhaust;
mod guarantees;
mod objects;
mod operations;
mod replay;
mod rw_sets;
mod txns;
mod views;
mod visible;

pub use objects::Objects;
pub use txns::Txns;

use crate::history::OpId;
use crate::level::Level;
use crate::limits::Exhausted;
use crate::verdict::{Refutation, Relation, Report, Verdict, Witness};

/// The result of verifying a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Check {
    /// The certificate proves the result.
    Confirmed,
    /// Unknown.
    Unconfirmed(Why),
    /// The certificate is wrong.
    Flawed(Flaw),
}

/// Why a certificate could not be verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Why {
    #[error("the verdict is unknown")]
    Undecided,
    #[error("too many orders to try them all")]
    TooMany,
    /// The named operations violate the level, but they depend on operations that are not named.
    #[error("the named operations depend on others that are not named")]
    NotClosed,
    #[error("the proof is an argument, not an order")]
    Argument,
    #[error("there is no independent check for such a proof of {0}")]
    NoMethod(Level),
    /// The result follows from another one that could not be verified either.
    #[error("it depends on the verdict for {0}")]
    RestsOn(Level),
    #[error("{0}")]
    Exhausted(Exhausted),
}

/// A defect of a certificate.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Flaw {
    /// The operation does not exist, or the model does not support it.
    #[error("operation {} is not in the history", .0.0)]
    NoSuchOp(OpId),
    #[error("operation {} did not happen", .0.0)]
    Failed(OpId),
    #[error("operation {} happened and is missing", .0.0)]
    Missing(OpId),
    #[error("operation {} occurs twice", .0.0)]
    Twice(OpId),
    /// The operations must be in a single order, but are in several ones.
    #[error("operation {} is in a separate order", .0.0)]
    Apart(OpId),
    #[error("operation {} is before {}, which came first ({})", .first.0, .second.0, .relation)]
    OutOfOrder {
        first: OpId,
        /// Comes later in the certificate, but happened earlier.
        second: OpId,
        /// The violated order.
        relation: Relation,
    },
    #[error("operation {} cannot have its result at this position", .0.0)]
    Illegal(OpId),
    /// This form of proof does not apply to this level.
    #[error("such a proof says nothing about {0}")]
    WrongForm(Level),
    #[error("{level} does not follow from {by}")]
    NotImplied { level: Level, by: Level },
    /// A level refers to a result that does not exist.
    #[error("there is no such verdict for {0}")]
    NoSuchVerdict(Level),
    #[error("the edges do not form a cycle at operation {}", .0.0)]
    NotClosed(OpId),
    /// The history does not contain such an edge.
    #[error("nothing orders operation {} before {} ({relation})", .from.0, .to.0)]
    NoSuchEdge { from: OpId, to: OpId, relation: Relation },
    #[error("{0} permits such a cycle")]
    Permitted(Level),
    /// The cycle or the search uses an operation that the violation does not name.
    #[error("operation {} is not among those that the violation names", .0.0)]
    NotNamed(OpId),
    #[error("the operations named have a legal order")]
    OrderExists,
    #[error("the history has no real-time order")]
    NoRealTime,
}

/// Why a result is not confirmed.
#[derive(Clone, PartialEq, Eq, Debug)]
enum NotConfirmed {
    Unconfirmed(Why),
    Flaw(Flaw),
}

impl From<Flaw> for NotConfirmed {
    fn from(flaw: Flaw) -> Self {
        NotConfirmed::Flaw(flaw)
    }
}

impl From<Why> for NotConfirmed {
    fn from(why: Why) -> Self {
        NotConfirmed::Unconfirmed(why)
    }
}

impl From<Exhausted> for NotConfirmed {
    fn from(what: Exhausted) -> Self {
        NotConfirmed::Unconfirmed(Why::Exhausted(what))
    }
}

impl From<Result<(), NotConfirmed>> for Check {
    fn from(result: Result<(), NotConfirmed>) -> Self {
        match result {
            Ok(()) => Check::Confirmed,
            Err(NotConfirmed::Unconfirmed(why)) => Check::Unconfirmed(why),
            Err(NotConfirmed::Flaw(flaw)) => Check::Flawed(flaw),
        }
    }
}

/// Verifies all results of a report. An implied result is as reliable as the result that it follows
/// from.
fn report(report: &Report, confirm: &dyn Fn(Level, &Verdict) -> Check) -> Vec<(Level, Check)> {
    let own: Vec<(Level, Check)> =
        report.levels.iter().map(|(level, verdict)| (*level, confirm(*level, verdict))).collect();
    let resolve = |start: Level| {
        let mut level = start;
        // A chain of results that follow from one another is no longer than the number of levels.
        for _ in 0..=report.levels.len() {
            let Some(at) = report.levels.iter().position(|(other, _)| *other == level) else {
                return Check::Flawed(Flaw::NoSuchVerdict(level));
            };
            let same = &report.levels[at].1;
            let first = report.levels.iter().find(|(other, _)| *other == start);
            if first.is_some_and(|(_, first)| first.kind() != same.kind()) {
                return Check::Flawed(Flaw::NoSuchVerdict(level));
            }
            match own[at].1 {
                Check::Unconfirmed(Why::RestsOn(next)) => level = next,
                ref check => return check.clone(),
            }
        }
        Check::Flawed(Flaw::NoSuchVerdict(start))
    };
    report.levels.iter().map(|(level, _)| (*level, resolve(*level))).collect()
}

/// Verifies a result that follows from the result of another level.
fn implied(level: Level, verdict: &Verdict) -> Option<Result<(), NotConfirmed>> {
    let (by, follows) = match verdict {
        Verdict::Holds(Witness::Implied(by)) => (*by, by.is_at_least(level)),
        Verdict::Violated(violation) => match violation.refutation {
            Refutation::Implied(by) => (by, level.is_at_least(by)),
            _ => return None,
        },
        _ => return None,
    };
    Some(if follows && by != level {
        Err(Why::RestsOn(by).into())
    } else {
        Err(Flaw::NotImplied { level, by }.into())
    })
}
