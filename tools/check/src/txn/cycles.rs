//! Finds short cycles of a given kind.
//!
//! **Idea.** A cycle of a kind is a path from an edge back to its start. Two bits of state decide
//! which edges may follow: whether the last edge was an anti-dependency, and whether the required
//! label has occurred. A breadth-first search over pairs of node and state finds a shortest cycle.
//! Edges from auxiliary nodes have no cost.
//!
//! **Invariant:** the number of steps per component is limited to a multiple of its size. For kinds
//! without forbidden edges, the first pass always finds a cycle if there is one. For the others a
//! search may be cut short, which is reported.
//!
//! Source: Elle (VLDB 2020) §6.1. The policies correspond to its searches.

use super::components::Components;
use super::graph::{Graph, Label};
use crate::limits::{Budget, Exhausted};
use std::collections::VecDeque;

/// Anti-dependencies in a cycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Policy {
    /// None.
    Never,
    /// Exactly one.
    Once,
    /// Any number, but no two in a row.
    Apart,
    /// At least one.
    Any,
}

/// A kind of cycle.
#[derive(Clone, Copy, Debug)]
pub struct Query {
    /// Permitted labels.
    pub labels: u8,
    /// Restriction on [`Label::Rw`].
    pub policy: Policy,
    /// A label that must occur.
    pub required: Option<Label>,
}

/// One edge of a cycle of transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    pub from: u32,
    pub to: u32,
    pub label: Label,
    /// The key, unless the label is for sessions or real time.
    pub key: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Found {
    /// A closed walk.
    Cycle(Vec<Step>),
    /// There is no such cycle.
    Nothing,
    /// The search did not try everything.
    CutShort,
}

/// Further starts to try for a shorter cycle, after one was found.
const STARTS_FOR_SHORTER: usize = 32;
/// Maximum number of edges to visit in the first attempt from each start.
const FIRST_TRY_STEPS: u64 = 200;
/// Number of edges that may be visited in addition to a multiple of the component's size.
const FREE_STEPS: u64 = 20_000;

/// Reusable memory for searches in one graph.
pub struct Searcher<'g> {
    graph: &'g Graph,
    /// By node and state: the attempt that last visited it.
    met: Vec<u32>,
    /// By node and state: the previous one, and the edge from it.
    came: Vec<(u32, u32)>,
    queue: VecDeque<u32>,
    tries: u32,
}

const AFTER_RW: u32 = 1;
const HAS_REQUIRED: u32 = 2;
const MEMORIES: usize = 4;

impl<'g> Searcher<'g> {
    pub fn new(graph: &'g Graph) -> Self {
        let count = MEMORIES * graph.len();
        Searcher {
            graph,
            met: vec![0; count],
            came: vec![(0, 0); count],
            queue: VecDeque::new(),
            tries: 0,
        }
    }

    /// Memory for a searcher.
    pub fn bytes(graph: &Graph) -> u64 {
        12 * MEMORIES as u64 * graph.len() as u64
    }

    /// Finds a short cycle within a component.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn find(
        &mut self,
        components: &Components,
        component: usize,
        query: &Query,
        budget: &Budget<'_>,
    ) -> Result<Found, Exhausted> {
        let graph = self.graph;
        let nodes = components.nodes(component);
        let arcs: usize = nodes.iter().map(|node| graph.arcs(*node).len()).sum();
        let mut left = 8 * arcs as u64 + FREE_STEPS;
        let mut best: Option<Vec<Step>> = None;
        let mut cut_short = false;

        // Without forbidden edges, the first attempt succeeds. Otherwise, short attempts from every
        // start are better than one long attempt.
        let is_free = matches!(query.policy, Policy::Never | Policy::Any);
        for each_try in [if is_free { u64::MAX } else { FIRST_TRY_STEPS }, u64::MAX] {
            let mut more = STARTS_FOR_SHORTER;
            cut_short = false;
            for node in nodes.iter().copied().filter(|node| graph.is_txn(*node)) {
                for at in 0..graph.arcs(node).len() as u32 {
                    if !is_start(graph, components, component, query, node, at) {
                        continue;
                    }
                    if left == 0 || more == 0 {
                        return Ok(best.map_or(Found::CutShort, Found::Cycle));
                    }

                    let limit = each_try.min(left);
                    let (cycle, steps) = self.through_edge(components, query, node, at, limit);
                    budget.step(steps)?;
                    left -= steps.min(left);
                    cut_short |= cycle.is_none() && steps >= limit;
                    if let Some(cycle) = cycle {
                        // No cycle is shorter.
                        if cycle.len() == 2 {
                            return Ok(Found::Cycle(cycle));
                        }
                        if best.as_ref().is_none_or(|best| cycle.len() < best.len()) {
                            best = Some(cycle);
                        }
                    }
                    more -= usize::from(best.is_some());
                }
            }

            if best.is_some() || !cut_short {
                break;
            }
        }

        Ok(match best {
            Some(cycle) => Found::Cycle(cycle),
            None if cut_short => Found::CutShort,
            None => Found::Nothing,
        })
    }

    /// The shortest cycle through an edge, given by its node and index, and the number of steps.
    fn through_edge(
        &mut self,
        components: &Components,
        query: &Query,
        start: u32,
        first_arc: u32,
        limit: u64,
    ) -> (Option<Vec<Step>>, u64) {
        let graph = self.graph;
        let first = graph.arcs(start)[first_arc as usize];
        let mut steps = 0;
        self.tries += 1;
        self.queue.clear();

        let Some(memory) = query.remember(first.label(), 0) else { return (None, 1) };
        let state = first.to * MEMORIES as u32 + memory;
        self.meet(state, u32::MAX, first_arc, false);

        while let Some(state) = self.queue.pop_front() {
            let node = state / MEMORIES as u32;
            let memory = state % MEMORIES as u32;
            if node == start {
                return (Some(self.walk(start, state)), steps);
            }

            for (at, arc) in (0..).zip(graph.arcs(node)) {
                steps += 1;
                if components.of(arc.to) != components.of(node) {
                    continue;
                }
                let Some(memory) = query.remember(arc.label(), memory) else { continue };
                if query.policy == Policy::Once && arc.label() == Label::Rw {
                    continue;
                }
                if arc.to == start && !query.accepts(memory) {
                    continue;
                }
                self.meet(arc.to * MEMORIES as u32 + memory, state, at, arc.label() == Label::On);
            }

            if steps >= limit {
                break;
            }
        }
        (None, steps)
    }

    fn meet(&mut self, state: u32, from_state: u32, arc: u32, is_free: bool) {
        if self.met[state as usize] == self.tries {
            return;
        }
        self.met[state as usize] = self.tries;
        self.came[state as usize] = (from_state, arc);
        if is_free {
            self.queue.push_front(state);
        } else {
            self.queue.push_back(state);
        }
    }

    /// The cycle that ends in this state, without auxiliary nodes.
    fn walk(&self, start: u32, end: u32) -> Vec<Step> {
        let mut path = Vec::new();
        let mut state = end;
        loop {
            let (before, at) = self.came[state as usize];
            let from = if before == u32::MAX { start } else { before / MEMORIES as u32 };
            path.push((from, self.graph.arcs(from)[at as usize]));
            if before == u32::MAX {
                break;
            }
            state = before;
        }
        path.reverse();
        let mut steps: Vec<Step> = Vec::new();
        for (from, arc) in path {
            match steps.last_mut() {
                Some(last) if arc.label() == Label::On => last.to = arc.to,
                _ => steps.push(Step { from, to: arc.to, label: arc.label(), key: arc.key() }),
            }
        }
        steps
    }
}

impl Query {
    /// The state after another edge, or `None` if the edge is not permitted.
    fn remember(&self, label: Label, memory: u32) -> Option<u32> {
        if label == Label::On {
            return Some(memory);
        }
        let is_rw = label == Label::Rw;
        if self.labels & label.mask() == 0 || is_rw && self.policy == Policy::Never {
            return None;
        }
        if self.policy == Policy::Apart && is_rw && memory & AFTER_RW != 0 {
            return None;
        }
        let seen =
            memory & HAS_REQUIRED | if Some(label) == self.required { HAS_REQUIRED } else { 0 };
        // Only one policy depends on whether the last edge was an anti-dependency.
        Some(seen | u32::from(is_rw && self.policy == Policy::Apart))
    }

    /// Whether a cycle may end in this state. If it has anti-dependencies, it started with one.
    fn accepts(&self, memory: u32) -> bool {
        (self.required.is_none() || memory & HAS_REQUIRED != 0) && memory & AFTER_RW == 0
    }
}

/// Whether this edge is a possible start. Each cycle that the query describes has such an edge.
fn is_start(
    graph: &Graph,
    components: &Components,
    component: usize,
    query: &Query,
    node: u32,
    at: u32,
) -> bool {
    let arc = graph.arcs(node)[at as usize];
    let is_wanted = match (query.policy, query.required) {
        (Policy::Never, None) => query.labels & arc.label().mask() != 0,
        (Policy::Never, Some(required)) => arc.label() == required,
        _ => arc.label() == Label::Rw,
    };
    is_wanted && components.of(arc.to) == component as u32
}
