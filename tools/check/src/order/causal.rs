//! Checks causal consistency (CC), causal convergence (CCv) and causal memory (CM) if the values
//! identify the source of each read.
//!
//! **Problem.** Is there a causal order that explains each operation (CC), with one arbitration
//! order for all (CCv), or with one view per session (CM)?
//!
//! **Idea.** The smallest causal order contains the order of each session, and each read after its
//! source. A larger one only adds conditions. With this order, each level is equivalent to the
//! absence of a cycle. CC forbids `WriteCORead` (the reader's past contains a write that overwrote
//! the source) and `WriteCOInitRead`. CCv also orders every write in a reader's past before the
//! reader's source, in one graph for all sessions. CM does this separately for each session
//! ([`super::views`]).
//!
//! **Invariant:** without a cycle, a topological order is the witness.
//!
//! Source: Bouajjani, Enea, Guerraoui & Hamza, *On verifying causal consistency*, POPL 2017, §5.
//! Deviation: an operation may read several objects. CC then needs an additional check of each such
//! operation ([`contradicts`]), because its reads together may cause a cycle that no single read
//! causes.

use super::case::Case;
use super::clocks::{Clocks, last_among};
use super::graph::{Graph, Sorted, Visibility, Why};
use super::report::{self, Anomaly};
use super::rw_sets::{INITIAL, Read, ReadWriteSets};
use crate::level::Level;
use crate::limits::Exhausted;
use crate::verdict::{Sequence, Verdict, Witness};

const CYCLIC_CO: Anomaly =
    Anomaly { name: "CyclicCO", meaning: "An operation causally depends on itself" };
const WRITE_CO_READ: Anomaly = Anomaly {
    name: "WriteCORead",
    meaning: "A value was read although its reader knew a later one",
};
const WRITE_CO_INIT_READ: Anomaly = Anomaly {
    name: "WriteCOInitRead",
    meaning: "The initial value was read although its reader knew a write",
};
const CYCLIC_CF: Anomaly =
    Anomaly { name: "CyclicCF", meaning: "No single order of the writes agrees with all reads" };

/// The causal order: session order, and each source before its readers.
pub(super) struct Causality {
    pub graph: Graph,
    pub clocks: Clocks,
}

/// The session order as a graph.
pub(super) fn sessions(case: &Case<'_>) -> Graph {
    let mut graph = Graph::new(case.len());
    for ops in &case.sessions.ops {
        for pair in ops.windows(2) {
            graph.add(pair[0], pair[1], Why::Session, 0);
        }
    }
    graph
}

/// The causal order, or a violation if an operation depends on itself.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn causality(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
) -> Result<Result<Causality, Verdict>, Exhausted> {
    let mut graph = sessions(case);
    for (op, reads) in rw_sets.reads.iter().enumerate() {
        for read in reads.iter().filter(|read| read.source != INITIAL) {
            graph.add(read.source, op as u32, Why::Read, 0);
        }
    }
    match graph.sort(case.budget)? {
        Sorted::Cycle(cycle) => Ok(Err(report::cycle(case, &graph, &cycle, CYCLIC_CO)?)),
        Sorted::Order(order) => {
            let clocks = Clocks::of(&graph, &order, &case.sessions, case.budget)?;
            Ok(Ok(Causality { graph, clocks }))
        }
    }
}

/// Checks CC or CCv. `None` if there is no violation but the facts are incomplete.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn decide(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
    level: Level,
) -> Result<Option<Verdict>, Exhausted> {
    let _held = case.budget.hold(Clocks::bytes(&case.sessions))?;
    let mut causality = match causality(case, rw_sets)? {
        Ok(causality) => causality,
        Err(verdict) => return Ok(Some(verdict)),
    };
    if let Some(verdict) = weak(case, rw_sets, &mut causality)? {
        return Ok(Some(verdict));
    }
    if level == Level::CausalConvergence {
        return convergence(case, rw_sets, causality);
    }
    let why = "sessions and reads-from relations form no cycle, and no operation's causes overwrite what it read";
    Ok(rw_sets.complete.then_some(Verdict::Holds(Witness::Argument(why))))
}

/// Returns the violation of CC, if there is one.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn weak(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
    causality: &mut Causality,
) -> Result<Option<Verdict>, Exhausted> {
    let mut excluded = Vec::new();
    for (op, reads) in rw_sets.reads.iter().enumerate() {
        let op = op as u32;
        excluded.clear();

        // A read must not return the initial value after a known write.
        for read in reads {
            known_writes(case, rw_sets, &causality.clocks, op, *read, |write| {
                excluded.push((write, read.source));
            })?;
            if read.source == INITIAL
                && let Some((write, _)) = excluded.last().filter(|(_, source)| *source == INITIAL)
            {
                causality.graph.add(op, *write, Why::Initial, 1);
                return close(case, &causality.graph, WRITE_CO_INIT_READ).map(Some);
            }
        }

        // It must not return a value that a known write has overwritten.
        let clocks = &causality.clocks;
        let overwritten = excluded
            .iter()
            .find(|(write, source)| clocks.precedes(&case.sessions, *source, *write));
        if let Some((write, source)) = overwritten {
            let why = Why::Before { reader: op, shown: Visibility::Path };
            causality.graph.add(*write, *source, why, 1);
            return close(case, &causality.graph, WRITE_CO_READ).map(Some);
        }

        // The reads of one operation must agree on one order of the writes.
        if reads.len() > 1 && contradicts(case, clocks, &excluded)? {
            for (write, source) in &excluded {
                let why = Why::Before { reader: op, shown: Visibility::Path };
                causality.graph.add(*write, *source, why, 1);
            }
            if let Sorted::Cycle(cycle) = causality.graph.sort(case.budget)? {
                return report::cycle(case, &causality.graph, &cycle, WRITE_CO_READ).map(Some);
            }
        }
    }
    Ok(None)
}

/// Visits the last write of the object by each session in the operation's past, except the source
/// itself and writes that precede it.
fn known_writes(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
    clocks: &Clocks,
    op: u32,
    read: Read,
    mut each: impl FnMut(u32),
) -> Result<(), Exhausted> {
    let writers = &rw_sets.writers[read.object as usize];
    case.budget.step(1 + writers.len() as u64)?;
    let past = clocks.past(op);
    for (session, ops) in writers {
        let Some(write) = last_among(ops, past[*session as usize], &case.sessions) else {
            continue;
        };
        let is_implied = read.source != INITIAL
            && (write == read.source || clocks.precedes(&case.sessions, write, read.source));
        if !is_implied {
            each(write);
        }
    }
    Ok(())
}

/// Each write that an operation's reads exclude must precede the source of that read. Returns
/// whether these conditions and the causal order form a cycle.
fn contradicts(
    case: &Case<'_>,
    clocks: &Clocks,
    excluded: &[(u32, u32)],
) -> Result<bool, Exhausted> {
    let mut graph = Graph::new(excluded.len());
    for (first, (_, source)) in excluded.iter().enumerate() {
        case.budget.step(excluded.len() as u64)?;
        for (second, (write, _)) in excluded.iter().enumerate() {
            if source == write || clocks.precedes(&case.sessions, *source, *write) {
                graph.add(first as u32, second as u32, Why::Session, 0);
            }
        }
    }
    Ok(matches!(graph.sort(case.budget)?, Sorted::Cycle(_)))
}

fn convergence(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
    causality: Causality,
) -> Result<Option<Verdict>, Exhausted> {
    let Causality { mut graph, clocks } = causality;
    let mut held = case.budget.hold(0)?;
    for (op, reads) in rw_sets.reads.iter().enumerate() {
        let before = graph.edges.len();
        for read in reads {
            known_writes(case, rw_sets, &clocks, op as u32, *read, |write| {
                let why = Why::Before { reader: op as u32, shown: Visibility::Path };
                graph.add(write, read.source, why, 1);
            })?;
        }
        held.grow(((graph.edges.len() - before) * 24) as u64)?;
    }
    match graph.sort(case.budget)? {
        Sorted::Cycle(cycle) => report::cycle(case, &graph, &cycle, CYCLIC_CF).map(Some),
        Sorted::Order(order) if rw_sets.complete => {
            let sequence = Sequence { scope: String::new(), ops: case.ids(order) };
            Ok(Some(Verdict::Holds(Witness::Orders(vec![sequence]))))
        }
        Sorted::Order(_) => Ok(None),
    }
}

/// Returns the violation caused by the last edge of the graph, which must close a cycle.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn close(
    case: &Case<'_>,
    graph: &Graph,
    anomaly: Anomaly,
) -> Result<Verdict, Exhausted> {
    let last = graph.edges.len() as u32 - 1;
    let edge = graph.edges[last as usize];
    let mut cycle = vec![last];
    let back = graph.path(edge.to, edge.from, edge.round, case.budget)?;
    cycle.extend(back.expect("the edge closes a cycle"));
    report::cycle(case, graph, &cycle, anomaly)
}
