//! A graph of ordering conditions and their reasons.
//!
//! **Idea.** An edge between two operations means that the first must come before the second, and
//! stores the reason. Any topological order satisfies all conditions. Without one, a cycle is the
//! explanation. An edge that was derived from a path is valid only with this path, so each edge has
//! a round number.
//!
//! **Invariant:** an edge of round `r` is derived only from edges of earlier rounds, so the
//! explanation of an edge is finite.

use crate::limits::{Budget, Exhausted};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// `from` must come before `to`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub from: u32,
    pub to: u32,
    pub why: Why,
    /// The edge is derived from edges of earlier rounds.
    pub round: u32,
}

/// The reason of an edge.
#[derive(Clone, Copy, Debug)]
pub(super) enum Why {
    /// `from` precedes `to` in their session.
    Session,
    /// `to` read the value that `from` wrote.
    Read,
    /// `reader` read the value that `to` wrote, and `from` writes the same object and precedes
    /// `reader` or is visible to it.
    Before { reader: u32, shown: Visibility },
    /// `from` read the value that `writer` wrote, and `to` writes the same object and comes after
    /// `writer`.
    After { writer: u32 },
    /// `from` read the initial value of an object that `to` writes.
    Initial,
    /// `from` is visible to `to`.
    Visible(Visibility),
}

/// Why an operation is visible to another.
#[derive(Clone, Copy, Debug)]
pub(super) enum Visibility {
    /// There is a path of edges of earlier rounds.
    Path,
    /// It follows from this operation and the order of its session.
    By(u32),
}

pub(super) struct Graph {
    /// Number of nodes.
    pub nodes: usize,
    pub edges: Vec<Edge>,
    /// The knowledge of operation `op` has the node `op + knows`. 0 if operations have no separate
    /// node for it.
    pub knows: u32,
}

pub(super) enum Sorted {
    /// All nodes in topological order; the lowest number first among several candidates.
    Order(Vec<u32>),
    /// Edges that form a cycle.
    Cycle(Vec<u32>),
}

/// Outgoing edges by node.
pub(super) struct Index {
    starts: Vec<u32>,
    edges: Vec<u32>,
}

impl Index {
    /// Outgoing edges of a node.
    pub fn of(&self, node: u32) -> &[u32] {
        let node = node as usize;
        &self.edges[self.starts[node] as usize..self.starts[node + 1] as usize]
    }
}

impl Graph {
    /// A graph without edges.
    pub fn new(nodes: usize) -> Self {
        Graph { nodes, edges: Vec::new(), knows: 0 }
    }

    pub fn add(&mut self, from: u32, to: u32, why: Why, round: u32) {
        self.edges.push(Edge { from, to, why, round });
    }

    /// Indexes the edges by their start node.
    pub fn index(&self) -> Index {
        let mut starts = vec![0_u32; self.nodes + 1];
        for edge in &self.edges {
            starts[edge.from as usize + 1] += 1;
        }
        for node in 0..self.nodes {
            starts[node + 1] += starts[node];
        }
        let mut next = starts.clone();
        let mut edges = vec![0; self.edges.len()];
        for (at, edge) in self.edges.iter().enumerate() {
            let slot = &mut next[edge.from as usize];
            edges[*slot as usize] = at as u32;
            *slot += 1;
        }
        Index { starts, edges }
    }

    /// Sorts the nodes topologically, or finds a short cycle.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn sort(&self, budget: &Budget<'_>) -> Result<Sorted, Exhausted> {
        budget.step((self.nodes + self.edges.len()) as u64)?;
        let _held = budget.hold((self.nodes * 20 + self.edges.len() * 4) as u64)?;
        let index = self.index();
        let mut left = vec![0_u32; self.nodes];
        for edge in &self.edges {
            left[edge.to as usize] += 1;
        }
        let mut ready: BinaryHeap<Reverse<u32>> =
            (0..self.nodes as u32).filter(|node| left[*node as usize] == 0).map(Reverse).collect();
        let mut order = Vec::with_capacity(self.nodes);
        while let Some(Reverse(node)) = ready.pop() {
            order.push(node);
            for edge in index.of(node) {
                let to = self.edges[*edge as usize].to;
                left[to as usize] -= 1;
                if left[to as usize] == 0 {
                    ready.push(Reverse(to));
                }
            }
        }
        if order.len() == self.nodes {
            Ok(Sorted::Order(order))
        } else {
            self.cycle(&left, &index, budget)
        }
    }

    /// Finds a short cycle among the nodes that could not be sorted: the shortest one through any
    /// of a few nodes.
    fn cycle(&self, left: &[u32], index: &Index, budget: &Budget<'_>) -> Result<Sorted, Exhausted> {
        const TRIES: usize = 32;
        let mut before = vec![u32::MAX; self.nodes];
        for edge in &self.edges {
            if left[edge.from as usize] > 0 {
                before[edge.to as usize] = edge.from;
            }
        }
        let mut node =
            left.iter().position(|left| *left > 0).expect("something was not sorted") as u32;
        let mut seen = vec![false; self.nodes];
        while !seen[node as usize] {
            seen[node as usize] = true;
            node = before[node as usize];
        }
        let start: u32 = node;
        let mut best: Option<Vec<u32>> = None;
        for _ in 0..TRIES {
            let cycle = self
                .path_in(index, node, node, u32::MAX, budget)?
                .expect("the node lies on a cycle");
            if best.as_ref().is_none_or(|best| cycle.len() < best.len()) {
                best = Some(cycle);
            }
            node = before[node as usize];
            if node == start {
                break;
            }
        }
        Ok(Sorted::Cycle(best.expect("at least one was tried")))
    }

    /// Finds a path of at least one edge, from rounds before `round`, with the fewest edges that
    /// are not session order.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn path(
        &self,
        from: u32,
        to: u32,
        round: u32,
        budget: &Budget<'_>,
    ) -> Result<Option<Vec<u32>>, Exhausted> {
        self.path_in(&self.index(), from, to, round, budget)
    }

    fn path_in(
        &self,
        index: &Index,
        from: u32,
        to: u32,
        round: u32,
        budget: &Budget<'_>,
    ) -> Result<Option<Vec<u32>>, Exhausted> {
        // A breadth-first search in which session edges cost nothing. For each node: its cost, and
        // the edge that reached it.
        let mut reached = vec![(u32::MAX, u32::MAX); self.nodes];
        let mut next = VecDeque::from([(from, 0_u32)]);
        // The first visit of `from` does not end the search, so `to` can be the same node.
        let mut first = true;
        while let Some((node, cost)) = next.pop_front() {
            if !first && node == to {
                break;
            }
            if !first && reached[node as usize].0 < cost {
                continue;
            }
            first = false;

            let leaving = index.of(node);
            budget.step(1 + leaving.len() as u64)?;
            for at in leaving {
                let edge = self.edges[*at as usize];
                let is_free = matches!(edge.why, Why::Session);
                let cost = cost + u32::from(!is_free);
                if edge.round >= round || reached[edge.to as usize].0 <= cost {
                    continue;
                }
                reached[edge.to as usize] = (cost, *at);
                if is_free {
                    next.push_front((edge.to, cost));
                } else {
                    next.push_back((edge.to, cost));
                }
            }
        }

        if reached[to as usize].1 == u32::MAX {
            return Ok(None);
        }

        let mut path = Vec::new();
        let mut node = to;
        loop {
            let at = reached[node as usize].1;
            path.push(at);
            node = self.edges[at as usize].from;
            if node == from {
                break;
            }
        }
        path.reverse();
        Ok(Some(path))
    }
}
