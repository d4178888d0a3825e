//! Checks PRAM and causal memory if the values identify the source of each read, with one view per
//! session.
//!
//! **Problem.** For session `s`, is there an order of all writes and its own reads that extends the
//! base order (sessions for PRAM, causality for CM) and in which each own read is legal?
//!
//! **Idea.** The operations of `s` are totally ordered, so the set of operations that must precede
//! the `i`-th grows with `i`. It is a prefix of each session, stored as one count per session. If
//! the set contains a write of an object that the `i`-th operation reads, this write must precede
//! the read's source, and must be in every set that contains the source. This is repeated until
//! nothing changes. If the resulting edges form no cycle, the view consists of the sets one after
//! the other, each sorted by the edges: all operations in the set of an own read precede it, and
//! its source is the last write of the object among them.
//!
//! **Invariant:** a set only grows, and only as required. So a cycle is a violation.
//!
//! Source: Bouajjani et al., POPL 2017, §5.3 (the relation HB and the patterns `CyclicHB`,
//! `WriteHBInitRead`). Deviations: the view of the last operation is used for the whole session.
//! This is equivalent for reads of registers, because the part of this view that contains the
//! causes of an earlier operation still explains it. PRAM uses the same algorithm with a smaller
//! base order.

use super::case::Case;
use super::causal::{self, Causality, sessions};
use super::clocks::{Clocks, join};
use super::graph::{Graph, Sorted, Visibility, Why};
use super::report::{self, Anomaly};
use super::rw_sets::{INITIAL, ReadWriteSets};
use crate::level::Level;
use crate::limits::Exhausted;
use crate::sort::sort_by_key;
use crate::verdict::{Verdict, View, Witness};

const CYCLIC_HB: Anomaly = Anomaly {
    name: "CyclicHB",
    meaning: "A session's reads do not allow a single order of the writes it knows",
};
const WRITE_HB_INIT_READ: Anomaly = Anomaly {
    name: "WriteHBInitRead",
    meaning: "The initial value was read although its reader knew a write",
};
const PRAM: Anomaly = Anomaly {
    name: "writes out of order",
    meaning: "A session's reads contradict the order of others' writes",
};

/// Checks PRAM or CM. `None` if there is no violation but the facts are incomplete.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn decide(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
    level: Level,
) -> Result<Option<Verdict>, Exhausted> {
    let _held = case.budget.hold(2 * Clocks::bytes(&case.sessions))?;
    let base = if level == Level::Pram {
        let graph = sessions(case);
        let order = case.sessions.ops.concat();
        let clocks = Clocks::of(&graph, &order, &case.sessions, case.budget)?;
        Causality { graph, clocks }
    } else {
        let mut causality = match causal::causality(case, rw_sets)? {
            Ok(causality) => causality,
            Err(verdict) => return Ok(Some(verdict)),
        };
        if let Some(verdict) = causal::weak(case, rw_sets, &mut causality)? {
            return Ok(Some(verdict));
        }
        causality
    };
    let mut views = Vec::new();
    for session in 0..case.sessions.ops.len() {
        let mut predecessors = Predecessors::new(case, rw_sets, &base, session);
        let names = if level == Level::Pram { [PRAM; 2] } else { [CYCLIC_HB, WRITE_HB_INIT_READ] };
        match predecessors.view(names)? {
            Ok(view) => views.push(view),
            Err(verdict) => return Ok(Some(verdict)),
        }
    }
    Ok(rw_sets.complete.then_some(Verdict::Holds(Witness::Views(views))))
}

/// The operations that must precede each operation of one session.
struct Predecessors<'a> {
    case: &'a Case<'a>,
    rw_sets: &'a ReadWriteSets,
    base: &'a Causality,
    own: &'a [u32],
    session: usize,
    /// By own operation: the number of operations of each session that precede it, including
    /// itself.
    sets: Vec<Vec<u32>>,
    /// By operation: the first own operation whose set contains it, or `NEVER`.
    layers: Vec<u32>,
    /// By object: the position and source of each own read.
    reads: Vec<Vec<(u32, u32)>>,
    graph: Graph,
    /// By operation and written object: the target of the last added edge.
    targets: Vec<Vec<u32>>,
}

const NEVER: u32 = u32::MAX;

impl<'a> Predecessors<'a> {
    fn new(
        case: &'a Case<'a>,
        rw_sets: &'a ReadWriteSets,
        base: &'a Causality,
        session: usize,
    ) -> Self {
        let own = &case.sessions.ops[session][..];
        let mut graph = Graph::new(case.len());
        graph.edges.clone_from(&base.graph.edges);
        let mut reads = vec![Vec::new(); rw_sets.writers.len()];
        let mut sets: Vec<Vec<u32>> = Vec::with_capacity(own.len());
        for (position, op) in own.iter().enumerate() {
            let mut set = base.clocks.past(*op).to_vec();
            set[session] = position as u32 + 1;
            for read in &rw_sets.reads[*op as usize] {
                reads[read.object as usize].push((position as u32, read.source));
                if read.source == INITIAL {
                    continue;
                }
                let of = case.sessions.of[read.source as usize] as usize;
                join(&mut set, base.clocks.past(read.source));
                set[of] = set[of].max(case.sessions.position[read.source as usize] + 1);
                graph.add(read.source, *op, Why::Read, 0);
            }
            if let Some(last) = sets.last() {
                join(&mut set, last);
            }
            sets.push(set);
        }
        let targets = rw_sets.writes.iter().map(|objects| vec![NEVER; objects.len()]).collect();
        let layers = vec![NEVER; case.len()];
        Predecessors { case, rw_sets, base, own, session, sets, layers, reads, graph, targets }
    }

    /// Returns the view or the violation.
    fn view(&mut self, [cycle, initial]: [Anomaly; 2]) -> Result<Result<View, Verdict>, Exhausted> {
        let width = self.case.sessions.ops.len();
        let _held = self
            .case
            .budget
            .hold((self.own.len() * width * 4 + self.graph.edges.len() * 24) as u64)?;
        let mut round = 1;
        loop {
            self.case.budget.step((self.case.len() + self.own.len() * width) as u64)?;
            self.find_layers();
            if let Some((reader, write)) = self.add_edges(round)? {
                self.graph.add(reader, write, Why::Initial, round);
                return Ok(Err(causal::close(self.case, &self.graph, initial)?));
            }
            let is_stable = !self.grow()?;
            let is_absurd = self
                .sets
                .iter()
                .enumerate()
                .any(|(position, set)| set[self.session] > position as u32 + 1);
            if is_stable || is_absurd {
                break;
            }
            round += 1;
        }
        match self.graph.sort(self.case.budget)? {
            Sorted::Cycle(edges) => Ok(Err(report::cycle(self.case, &self.graph, &edges, cycle)?)),
            Sorted::Order(mut order) => {
                // The sort is stable: within a layer, the order of the edges is kept. An own
                // operation is the last of its layer.
                sort_by_key(&mut order, &|op| {
                    let layer = self.layers[op as usize];
                    let ends = layer != NEVER && self.own[layer as usize] == op;
                    2 * u64::from(layer) + u64::from(ends)
                });
                let session = self.case.items[self.own[0] as usize].session;
                Ok(Ok(View { session, op: None, order: self.case.ids(order) }))
            }
        }
    }

    fn find_layers(&mut self) {
        let sessions = &self.case.sessions;
        let mut shown = vec![0_u32; sessions.ops.len()];
        for (position, set) in self.sets.iter().enumerate() {
            for (of, count) in set.iter().enumerate() {
                while shown[of] < *count {
                    self.layers[sessions.ops[of][shown[of] as usize] as usize] = position as u32;
                    shown[of] += 1;
                }
            }
        }
    }

    /// Orders each write before the source of the first own read whose set contains the write. Thus
    /// each source also precedes the next one. Returns an own read of the initial value and a write
    /// in its set, if they exist.
    fn add_edges(&mut self, round: u32) -> Result<Option<(u32, u32)>, Exhausted> {
        for write in 0..self.case.len() {
            let layer = self.layers[write];
            if layer == NEVER {
                continue;
            }
            for (slot, object) in self.rw_sets.writes[write].iter().enumerate() {
                let reads = &self.reads[*object as usize];
                let mut at = reads.partition_point(|(position, _)| {
                    // An operation's own write comes after its reads.
                    *position < layer
                        || (*position == layer && self.own[layer as usize] == write as u32)
                });
                self.case.budget.step(1)?;
                while reads.get(at).is_some_and(|(_, source)| *source == write as u32) {
                    at += 1;
                }
                let Some((position, source)) = reads.get(at) else { continue };
                let reader = self.own[*position as usize];
                if *source == INITIAL {
                    return Ok(Some((reader, write as u32)));
                }
                if self.targets[write][slot] != *source {
                    self.targets[write][slot] = *source;
                    let why = Why::Before { reader, shown: Visibility::Path };
                    self.graph.add(write as u32, *source, why, round);
                }
            }
        }
        Ok(None)
    }

    /// Adds each write to every set that contains a source which the write must precede. Returns
    /// whether a set has grown.
    fn grow(&mut self) -> Result<bool, Exhausted> {
        let sessions = &self.case.sessions;
        let mut has_grown = false;
        for write in 0..self.case.len() {
            for source in self.targets[write].iter().filter(|source| **source != NEVER) {
                let wanted = self.layers[*source as usize];
                if wanted >= self.layers[write] {
                    continue;
                }
                has_grown = true;
                let set = &mut self.sets[wanted as usize];
                join(set, self.base.clocks.past(write as u32));
                let of = sessions.of[write] as usize;
                set[of] = set[of].max(sessions.position[write] + 1);
                self.case.budget.step(1)?;
            }
        }
        for position in 1..self.sets.len() {
            let (before, from) = self.sets.split_at_mut(position);
            join(&mut from[0], &before[position - 1]);
        }
        Ok(has_grown)
    }
}
