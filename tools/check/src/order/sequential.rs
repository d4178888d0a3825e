//! Checks sequential consistency.
//!
//! **Problem.** Is there one legal order of all operations on all objects that extends the session
//! order? This is NP-complete even for registers whose values are all different (Gibbons & Korach
//! 1997), and objects cannot be checked separately.
//!
//! **Idea.** First, a short search that starts with the real-time order succeeds for histories that
//! are linearizable or almost linearizable. Then, if the sources of reads are known, edges are
//! added until nothing changes: a write that must precede a read must precede the read's source,
//! and a write that must follow a source must follow its readers. A cycle proves a violation. If
//! the edges order each source relative to all other writes of its object, any topological order is
//! legal. Otherwise, a search that respects the edges decides.
//!
//! **Invariant:** every legal order satisfies every edge.
//!
//! Source: Gibbons & Korach, SIAM J. Comput. 26(4), 1997; adding edges as in Biswas & Enea,
//! OOPSLA 2019.

use super::case::{Case, unknown};
use super::causal;
use super::clocks::{Clocks, last_among};
use super::graph::{Graph, Sorted, Visibility, Why};
use super::report::{self, Anomaly};
use super::rw_sets::{INITIAL, ReadWriteSets};
use super::search::{Hints, Outcome, search};
use crate::limits::Exhausted;
use crate::verdict::{Cause, Refutation, Sequence, Stuck, Verdict, Violation, Witness};

const NO_ORDER: Anomaly = Anomaly {
    name: "no common order",
    meaning: "No single order of all operations explains every session",
};

/// Checks the level.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn decide(
    case: &Case<'_>,
    rw_sets: Option<&ReadWriteSets>,
) -> Result<Verdict, Exhausted> {
    let hints = Hints { own: None, clocks: None, rw_sets, steps: 4 * case.len() as u64 + 64 };
    if let Outcome::Order(order) = search(case, hints)? {
        return Ok(holds(case, order));
    }
    let Some(rw_sets) = rw_sets else { return searched(case, Hints { steps: u64::MAX, ..hints }) };
    let _held = case.budget.hold(Clocks::bytes(&case.sessions))?;
    match saturate(case, rw_sets)? {
        Saturated::Cycle(verdict) => Ok(verdict),
        Saturated::Order(order) => Ok(holds(case, order)),
        Saturated::Open(clocks) => {
            searched(case, Hints { clocks: Some(&clocks), steps: u64::MAX, ..hints })
        }
    }
}

fn holds(case: &Case<'_>, order: Vec<u32>) -> Verdict {
    Verdict::Holds(Witness::Orders(vec![Sequence { scope: String::new(), ops: case.ids(order) }]))
}

fn searched(case: &Case<'_>, hints: Hints<'_>) -> Result<Verdict, Exhausted> {
    Ok(match search(case, hints)? {
        Outcome::Order(order) => holds(case, order),
        Outcome::Stuck(stuck) => stuck_at(case, stuck, NO_ORDER),
        Outcome::GaveUp(placed) => {
            unknown(Cause::NoMethod, format!("{placed} of {} operations placed", case.len()))
        }
    })
}

/// The violation proven by a complete search.
pub(super) fn stuck_at(case: &Case<'_>, stuck: Stuck, anomaly: Anomaly) -> Verdict {
    let ops = case.items.iter().map(|item| item.id).collect();
    let reason = format!(
        "{}; every order was tried, and the longest possible one has {} of {} operations",
        anomaly.meaning,
        stuck.order.len(),
        case.len()
    );
    let refutation = Refutation::Stuck(stuck);
    Verdict::Violated(Box::new(Violation { anomaly: anomaly.name, ops, reason, refutation }))
}

enum Saturated {
    /// No order is possible.
    Cycle(Verdict),
    /// Each source is ordered relative to the other writes of its object, so this order is legal.
    Order(Vec<u32>),
    /// Some pairs are not ordered.
    Open(Clocks),
}

fn saturate(case: &Case<'_>, rw_sets: &ReadWriteSets) -> Result<Saturated, Exhausted> {
    let mut graph = causal::sessions(case);
    for (op, reads) in rw_sets.reads.iter().enumerate() {
        for read in reads {
            if read.source != INITIAL {
                graph.add(read.source, op as u32, Why::Read, 0);
                continue;
            }
            for (_, ops) in &rw_sets.writers[read.object as usize] {
                // An operation that reads the initial value may write the object afterwards.
                let first = ops.iter().find(|write| **write != op as u32);
                if let Some(write) = first {
                    graph.add(op as u32, *write, Why::Initial, 0);
                }
            }
        }
    }
    let mut held = case.budget.hold(0)?;
    for round in 1.. {
        let order = match graph.sort(case.budget)? {
            Sorted::Order(order) => order,
            Sorted::Cycle(cycle) => {
                return report::cycle(case, &graph, &cycle, NO_ORDER).map(Saturated::Cycle);
            }
        };
        let clocks = Clocks::of(&graph, &order, &case.sessions, case.budget)?;
        let before = graph.edges.len();
        let is_open = derive(case, rw_sets, &clocks, &mut graph, round)?;
        if graph.edges.len() == before {
            return Ok(if is_open { Saturated::Open(clocks) } else { Saturated::Order(order) });
        }
        held.grow(((graph.edges.len() - before) * 24) as u64)?;
    }
    unreachable!("each round adds an edge that orders one more pair")
}

/// Adds the edges that follow from the existing ones. Returns whether some write and source of an
/// object are still not ordered.
fn derive(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
    clocks: &Clocks,
    graph: &mut Graph,
    round: u32,
) -> Result<bool, Exhausted> {
    let sessions = &case.sessions;
    let mut is_open = false;
    for (op, reads) in rw_sets.reads.iter().enumerate() {
        let op = op as u32;
        for read in reads.iter().filter(|read| read.source != INITIAL) {
            let writers = &rw_sets.writers[read.object as usize];
            case.budget.step(1 + writers.len() as u64)?;
            for (session, ops) in writers {
                // A write that precedes the read must precede its source.
                let before = last_among(ops, clocks.past(op)[*session as usize], sessions);
                if let Some(write) = before
                    && write != read.source
                    && !clocks.precedes(sessions, write, read.source)
                {
                    let why = Why::Before { reader: op, shown: Visibility::Path };
                    graph.add(write, read.source, why, round);
                }

                // A write that follows the source must follow the read.
                let first =
                    ops.partition_point(|write| !clocks.precedes(sessions, read.source, *write));
                let after = ops[first..].iter().find(|write| **write != op);
                if let Some(write) = after
                    && !clocks.precedes(sessions, op, *write)
                {
                    graph.add(op, *write, Why::After { writer: read.source }, round);
                }

                // All writes before the first one that follows the source should precede the
                // source.
                let last =
                    ops[..first].iter().rev().find(|write| **write != read.source && **write != op);
                is_open |=
                    last.is_some_and(|write| !clocks.precedes(sessions, *write, read.source));
            }
        }
    }
    Ok(is_open)
}
