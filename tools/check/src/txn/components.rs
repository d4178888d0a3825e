//! Computes strongly connected components, which contain all cycles.
//!
//! **Idea.** Tarjan's algorithm with an explicit stack. A component of the graph with fewer edge
//! labels is part of a component with more labels, so each search covers only the components of the
//! previous one.
//!
//! Source: Tarjan 1972.

use super::graph::{Graph, Label};
use crate::limits::{Budget, Exhausted};

/// Components of at least two nodes.
#[derive(Debug, Default)]
pub struct Components {
    nodes: Vec<u32>,
    starts: Vec<u32>,
    /// By node: its component, or [`NONE`].
    of: Vec<u32>,
}

/// Not in a component.
pub const NONE: u32 = u32::MAX;

impl Components {
    pub fn len(&self) -> usize {
        self.starts.len() - 1
    }

    /// The nodes of a component, in ascending order.
    pub fn nodes(&self, component: usize) -> &[u32] {
        &self.nodes[self.starts[component] as usize..self.starts[component + 1] as usize]
    }

    /// The component of a node, or [`NONE`].
    pub fn of(&self, node: u32) -> u32 {
        self.of[node as usize]
    }

    /// Computes all components of the graph with only these edge labels.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(graph: &Graph, labels: u8, budget: &Budget<'_>) -> Result<Self, Exhausted> {
        let whole = Components { of: vec![0; graph.len()], ..Components::default() };
        let roots: Vec<u32> = (0..graph.len() as u32).collect();
        Search::new(graph, labels, &whole).run(&roots, budget)
    }

    /// Computes the components within these ones, with fewer edge labels.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn within(
        &self,
        graph: &Graph,
        labels: u8,
        budget: &Budget<'_>,
    ) -> Result<Self, Exhausted> {
        Search::new(graph, labels, self).run(&self.nodes, budget)
    }
}

struct Search<'g> {
    graph: &'g Graph,
    labels: u8,
    bounds: &'g Components,
    /// By node: order of discovery, from 1; 0 if not visited.
    met: Vec<u32>,
    /// By node: the earliest discovered node that it reaches.
    low: Vec<u32>,
    is_open: Vec<bool>,
    open: Vec<u32>,
    path: Vec<(u32, u32)>,
    count: u32,
    found: Components,
}

impl<'g> Search<'g> {
    fn new(graph: &'g Graph, labels: u8, bounds: &'g Components) -> Self {
        let len = graph.len();
        Search {
            graph,
            labels: labels | Label::On.mask(),
            bounds,
            met: vec![0; len],
            low: vec![0; len],
            is_open: vec![false; len],
            open: Vec::new(),
            path: Vec::new(),
            count: 0,
            found: Components { nodes: Vec::new(), starts: vec![0], of: vec![NONE; len] },
        }
    }

    fn run(mut self, roots: &[u32], budget: &Budget<'_>) -> Result<Components, Exhausted> {
        let _held = budget.hold(13 * self.graph.len() as u64)?;
        for root in roots {
            if self.met[*root as usize] == 0 {
                self.enter(*root);
                while let Some((node, next)) = self.path.pop() {
                    budget.step(1)?;
                    self.follow(node, next);
                }
            }
        }
        Ok(self.found)
    }

    fn enter(&mut self, node: u32) {
        self.count += 1;
        self.met[node as usize] = self.count;
        self.low[node as usize] = self.count;
        self.is_open[node as usize] = true;
        self.open.push(node);
        self.path.push((node, 0));
    }

    /// Visits a node's edges from number `next`, until one leads to a new node or all are visited.
    fn follow(&mut self, node: u32, next: u32) {
        let graph = self.graph;
        for (at, arc) in (next..).zip(&graph.arcs(node)[next as usize..]) {
            if self.labels & arc.label().mask() == 0
                || self.bounds.of(arc.to) != self.bounds.of(node)
            {
                continue;
            }
            if self.met[arc.to as usize] == 0 {
                self.path.push((node, at + 1));
                self.enter(arc.to);
                return;
            }
            if self.is_open[arc.to as usize] {
                self.low[node as usize] = self.low[node as usize].min(self.met[arc.to as usize]);
            }
        }
        self.leave(node);
    }

    fn leave(&mut self, node: u32) {
        if let Some((parent, _)) = self.path.last() {
            let low = self.low[node as usize].min(self.low[*parent as usize]);
            self.low[*parent as usize] = low;
        }
        if self.low[node as usize] != self.met[node as usize] {
            return;
        }
        let start =
            self.open.iter().rposition(|open| *open == node).expect("an unfinished node is open");
        let component = &mut self.open[start..];
        component.iter().for_each(|node| self.is_open[*node as usize] = false);
        if component.len() > 1 {
            component.sort_unstable();
            let number = self.found.len() as u32;
            component.iter().for_each(|node| self.found.of[*node as usize] = number);
            self.found.nodes.extend_from_slice(component);
            self.found.starts.push(self.found.nodes.len() as u32);
        }
        self.open.truncate(start);
    }
}
