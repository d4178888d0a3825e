//! Checks sequential and causal consistency, PRAM and session guarantees.
//!
//! **Problem.** Which of the object levels below linearizability does a history satisfy? Only the
//! order within sessions counts, not real time.
//!
//! **Idea.** If each value that was read has exactly one writer, the causal levels, PRAM and the
//! guarantees are each equivalent to the absence of a cycle, which takes polynomial time to check.
//! Sequential consistency and all levels of other models need a search. Implications between levels
//! and the complete enumeration of small histories decide some of the remaining cases. The others
//! are unknown.
//!
//! **Definitions.** The *effect* of an operation is its change of the state, whatever its result.
//! An operation with unknown outcome has an effect but no result; it is the last of its session, so
//! assuming that it took effect never causes a violation. A sequence is legal if each operation
//! whose result is checked returns this result.
//!
//! | level | there is … |
//! |---|---|
//! | sequential | one legal order of all operations that extends the order of all sessions |
//! | PRAM | such an order for each session, in which only the session's own results are checked |
//! | causal (CC) | a partial order of causes that extends the order of all sessions and, for each operation, an order of its causes that extends the partial order and explains its result |
//! | causal memory (CM) | the same, but results of causes in the operation's own session are checked too |
//! | causal convergence (CCv) | the same as CC, but the orders of all operations' causes are parts of one total order |
//! | a session guarantee | for each session `s`, one order `ar` of all effects and, for each operation `o` of `s`, a set `vis(o)` of effects that explains the result of `o` in the order `ar`. It does not contain `o` or later operations of `s`. In addition: |
//! | read-your-writes | `vis(o)` contains all earlier operations of `s`, and `ar` keeps their order |
//! | monotonic reads | `vis(o)` contains `vis` of each earlier operation of `s` |
//! | monotonic writes | `ar` extends the order of all sessions, and for each effect in `vis(o)`, `vis(o)` also contains all earlier ones of its session |
//! | writes-follow-reads | each operation `r` has a set `rf(r)`, which is part of `vis(r)` and explains the result of `r` in some order; for each `w` that does not precede `r` in the session of `r`, `ar` orders `rf(r)` before `w`, and `vis(o)` contains `rf(r)` if it contains `w` |
//!
//! **Invariant:** `Holds` and `Violated` are proven. Everything else is `Unknown`.
//!
//! Sources: [`crate::level`] and each submodule. Deviation: the session guarantees of Terry et al.
//! 1994 refer to real servers. Here, they hold if views that satisfy them exist.

mod case;
mod causal;
mod clocks;
mod graph;
mod guarantees;
mod report;
mod rw_sets;
mod search;
mod sequential;
mod small;
mod views;

use crate::history::History;
use crate::level::Level;
use crate::limits::{Budget, Exhausted};
use crate::model::Calls;
use crate::verdict::{Cause, Refutation, Sequence, Stuck, Verdict, View, Violation, Witness};
use case::{Case, unknown};
use report::Anomaly;
use rw_sets::{Found, ReadWriteSets, Results};
use search::{Hints, Outcome, search};

/// The levels that this module checks, strongest first.
pub const ORDER_LEVELS: [Level; 9] = [
    Level::Sequential,
    Level::CausalMemory,
    Level::CausalConvergence,
    Level::Causal,
    Level::Pram,
    Level::ReadYourWrites,
    Level::MonotonicReads,
    Level::MonotonicWrites,
    Level::WritesFollowReads,
];

/// Checks one of [`ORDER_LEVELS`]. `calls` must be those of `history`.
///
/// # Panics
/// For any other level.
pub fn decide(level: Level, calls: &Calls, history: &History, budget: &Budget<'_>) -> Verdict {
    assert!(ORDER_LEVELS.contains(&level), "{level} is not decided here");
    let verdict = || {
        let _held = budget.hold((calls.items.len() * 160) as u64)?;
        let case = Case::new(calls, history, budget);
        decide_case(&case, level)
    };
    let progress = || format!("{} steps for {} operations", budget.steps(), calls.items.len());
    verdict().unwrap_or_else(|why| unknown(Cause::Exhausted(why), progress()))
}

fn decide_case(case: &Case<'_>, level: Level) -> Result<Verdict, Exhausted> {
    let results = if level == Level::Sequential { Results::All } else { Results::Own };
    let rw_sets = match ReadWriteSets::find(case, results)? {
        Found::Unwritten(op) => return Ok(report::unwritten(case, op)),
        Found::ReadWriteSets(rw_sets, held) => Some((rw_sets, held)),
        Found::Nothing => None,
    };
    let rw_sets = rw_sets.as_ref().map(|(rw_sets, _)| rw_sets);
    if level == Level::Sequential {
        return sequential::decide(case, rw_sets);
    }
    let decided = match (rw_sets, level) {
        (None, _) => None,
        (Some(rw_sets), Level::Causal | Level::CausalConvergence) => {
            causal::decide(case, rw_sets, level)?
        }
        (Some(rw_sets), Level::CausalMemory | Level::Pram) => views::decide(case, rw_sets, level)?,
        (Some(rw_sets), _) => guarantees::decide(case, rw_sets, level)?,
    };
    match decided {
        Some(verdict) => Ok(verdict),
        None => generic(case, level),
    }
}

/// Checks a level without knowing the sources of reads.
fn generic(case: &Case<'_>, level: Level) -> Result<Verdict, Exhausted> {
    /// Maximum number of steps to try a stronger level: enough for histories that are almost
    /// linearizable.
    const TRY: u64 = 1 << 16;
    let steps = TRY + 4 * case.len() as u64;

    // One order for all sessions satisfies every level here.
    let found = ReadWriteSets::find(case, Results::All)?;
    let rw_sets = if let Found::ReadWriteSets(rw_sets, _) = &found { Some(rw_sets) } else { None };
    let hints = Hints { own: None, clocks: None, rw_sets, steps };
    if let Outcome::Order(order) = search(case, hints)? {
        return Ok(by_one_order(case, level, order));
    }

    // Causal memory implies PRAM, and PRAM implies three of the session guarantees.
    let pram = pram(case, if level == Level::Pram { u64::MAX } else { steps })?;
    match (pram, level) {
        (verdict, Level::Pram) => return Ok(verdict),
        (Verdict::Violated(violation), Level::CausalMemory) => {
            let Violation { ops, reason, .. } = *violation;
            let refutation = Refutation::Implied(Level::Pram);
            let violation = Violation { anomaly: "PRAM violated", ops, reason, refutation };
            return Ok(Verdict::Violated(Box::new(violation)));
        }
        (
            Verdict::Holds(_),
            Level::ReadYourWrites | Level::MonotonicReads | Level::MonotonicWrites,
        ) => {
            return Ok(Verdict::Holds(Witness::Implied(Level::Pram)));
        }
        _ => {}
    }

    if case.len() > small::MOST {
        let what = "the values do not show which write each read saw, and there are too many operations to try all \
             possibilities";
        return Ok(unknown(Cause::NoMethod, what));
    }
    if small::holds(case, level)? {
        return Ok(Verdict::Holds(Witness::Argument(
            "of all possible causal orders, one explains all results",
        )));
    }

    let stuck = Stuck {
        scope: String::new(),
        order: Vec::new(),
        state: String::new(),
        blocked: Vec::new(),
    };
    let anomaly = Anomaly {
        name: "no explanation",
        meaning: "No possible causal order explains all results",
    };
    Ok(sequential::stuck_at(case, stuck, anomaly))
}

/// The verdict for `level` if this order proves sequential consistency, which implies all other
/// levels.
fn by_one_order(case: &Case<'_>, level: Level, order: Vec<u32>) -> Verdict {
    let order = case.ids(order);
    let witness = match level {
        Level::CausalConvergence => {
            Witness::Orders(vec![Sequence { scope: String::new(), ops: order }])
        }
        Level::CausalMemory | Level::Pram => {
            let sessions = case.sessions.ops.iter().map(|ops| case.items[ops[0] as usize].session);
            Witness::Views(
                sessions.map(|session| View { session, op: None, order: order.clone() }).collect(),
            )
        }
        _ => Witness::Implied(Level::Sequential),
    };
    Verdict::Holds(witness)
}

/// Checks PRAM for any model, with one search per session.
fn pram(case: &Case<'_>, steps: u64) -> Result<Verdict, Exhausted> {
    const NO_VIEW: Anomaly = Anomaly {
        name: "writes out of order",
        meaning: "No order of all effects explains one session's results",
    };
    let mut views = Vec::new();
    for (own, ops) in case.sessions.ops.iter().enumerate() {
        let session = case.items[ops[0] as usize].session;
        match search(case, Hints { own: Some(own), clocks: None, rw_sets: None, steps })? {
            Outcome::Order(order) => views.push(View { session, op: None, order: case.ids(order) }),
            Outcome::Stuck(mut stuck) => {
                stuck.scope = format!("session {}", case.history.sessions[session.0 as usize]);
                return Ok(sequential::stuck_at(case, stuck, NO_VIEW));
            }
            Outcome::GaveUp(placed) => {
                let progress =
                    format!("{placed} of {} operations placed for one session", case.len());
                return Ok(unknown(Cause::NoMethod, progress));
            }
        }
    }
    Ok(Verdict::Holds(Witness::Views(views)))
}
