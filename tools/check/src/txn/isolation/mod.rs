//! Decides which isolation levels a history of transactions satisfies.
//!
//! **Problem.** A level holds if there is an execution of that level that explains every read. For
//! levels above transactional causal consistency, this is NP-complete in general (Papadimitriou
//! 1979; Biswas & Enea 2019). For the others it is polynomial.
//!
//! **Idea.** Everything that the reads reveal becomes a graph. For weak levels, edges are added
//! until nothing changes, and the level holds if there is no cycle (`weak`, `causal`). For strong
//! levels, a search determines the order of versions that the reads do not reveal (`strong`).
//! `docs/reference/consistency.md` contains all definitions.
//!
//! **Invariant:** `Holds` contains a commit order that proves the level and can be checked in
//! linear time. `Violated` contains a cycle.
//!
//! Source: Biswas & Enea, *On the Complexity of Checking Transactional Consistency*, OOPSLA 2019
//! (weak levels); Adya 1999 and Cerone & Gotsman 2018 (strong levels). Deviation: a list reveals
//! the order of its appends, which every commit order must respect.

mod causal;
mod choices;
mod cycle;
mod descriptions;
mod graph;
mod included;
mod live;
mod polygraph;
mod reads;
mod rows;
mod segments;
mod strong;
mod weak;

#[cfg(test)]
mod tests;

use super::{Txns, Versions};
use crate::history::{History, Order};
use crate::level::Level;
use crate::limits::{Budget, Exhausted};
use crate::verdict::{Cause, Unknown, Verdict};
use included::Included;
use polygraph::Shape;
use strong::RequiredOrder;

/// Why a decision was stopped, and its progress.
struct Halted {
    why: Exhausted,
    progress: String,
}

impl From<Exhausted> for Halted {
    fn from(why: Exhausted) -> Self {
        Halted { why, progress: String::new() }
    }
}

fn halted(why: Exhausted, progress: String) -> Halted {
    Halted { why, progress }
}

/// Decides one of [`crate::level::TXN_LEVELS`]. Any other level is `Unknown`.
///
/// `versions` must have one entry for each key of `txns`. This function does not look for reads of
/// values that were never written, reads of aborted or intermediate writes, and transactions that
/// contradict themselves. The caller must check them first.
pub fn decide(
    level: Level,
    txns: &Txns,
    versions: &[Versions],
    history: &History,
    budget: &Budget<'_>,
) -> Verdict {
    let decided = try_decide(level, txns, versions, history, budget);
    decided.unwrap_or_else(|Halted { why, progress }| {
        let progress = if progress.is_empty() {
            format!("what is known of {} transactions was being ordered", txns.txns.len())
        } else {
            progress
        };
        Verdict::Unknown(Unknown { cause: Cause::Exhausted(why), progress })
    })
}

fn try_decide(
    level: Level,
    txns: &Txns,
    versions: &[Versions],
    history: &History,
    budget: &Budget<'_>,
) -> Result<Verdict, Halted> {
    let mut held = budget.hold(0)?;
    let included = Included::new(txns, versions, &mut held)?;
    let strong = |shape, respects| strong::decide(shape, respects, &included, history, budget);
    match level {
        Level::StrictSerializable => in_time(history, |respects| strong(Shape::Serial, respects)),
        Level::StrongSessionSerializable => strong(Shape::Serial, RequiredOrder::Sessions),
        Level::Serializable => strong(Shape::Serial, RequiredOrder::Nothing),
        Level::StrongSnapshotIsolation => {
            in_time(history, |respects| strong(Shape::Snapshot, respects))
        }
        Level::StrongSessionSnapshotIsolation => strong(Shape::Snapshot, RequiredOrder::Sessions),
        Level::SnapshotIsolation => strong(Shape::Snapshot, RequiredOrder::Nothing),
        Level::TransactionalCausal => Ok(causal::decide(&included, history, budget)?),
        Level::ReadAtomic => Ok(weak::read_atomic(&included, history, budget)?),
        Level::ReadCommitted => Ok(weak::read_committed(&included, history, budget)?),
        _ => {
            let progress = format!("{level} is no level of transactions");
            Ok(Verdict::Unknown(Unknown { cause: Cause::NoMethod, progress }))
        }
    }
}

/// Decides a level that involves real time. If the history has no real-time order, the level is
/// violated if it is violated with session order only, and otherwise unknown.
fn in_time(
    history: &History,
    decide: impl Fn(RequiredOrder) -> Result<Verdict, Halted>,
) -> Result<Verdict, Halted> {
    if history.order == Order::RealTime {
        return decide(RequiredOrder::RealTime);
    }
    match decide(RequiredOrder::Sessions)? {
        Verdict::Holds(_) => {
            let progress = "it holds if only the order within sessions counts".to_owned();
            Ok(Verdict::Unknown(Unknown { cause: Cause::NoRealTime, progress }))
        }
        other => Ok(other),
    }
}
