//! Vector clocks of operations: one count per session.
//!
//! **Idea.** In a relation that includes the session order, the predecessors of an operation are a
//! prefix of each session. The lengths of these prefixes describe them completely, so any two
//! operations can be compared in constant time (Fidge 1988, Mattern 1988).

use super::case::Sessions;
use super::graph::Graph;
use crate::limits::{Budget, Exhausted};

/// By operation: how many operations of each session strictly precede it.
pub(super) struct Clocks {
    width: usize,
    counts: Vec<u32>,
}

impl Clocks {
    /// Computes the clocks for `graph`, which must include the session order. `order` is a
    /// topological order of the graph.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn of(
        graph: &Graph,
        order: &[u32],
        sessions: &Sessions,
        budget: &Budget<'_>,
    ) -> Result<Clocks, Exhausted> {
        let width = sessions.ops.len();
        budget.poll()?;
        let mut counts = vec![0; sessions.of.len() * width];
        let mut row = vec![0; width];
        let index = graph.index();
        for node in order {
            let at = *node as usize * width;
            row.copy_from_slice(&counts[at..at + width]);
            row[sessions.of[*node as usize] as usize] = sessions.position[*node as usize] + 1;
            let leaving = index.of(*node);
            budget.step(1 + leaving.len() as u64)?;
            for edge in leaving {
                let to = graph.edges[*edge as usize].to as usize * width;
                join(&mut counts[to..to + width], &row);
            }
        }
        Ok(Clocks { width, counts })
    }

    /// Memory for the clocks of these sessions.
    pub fn bytes(sessions: &Sessions) -> u64 {
        (sessions.of.len() * sessions.ops.len() * size_of::<u32>()) as u64
    }

    /// How many operations of each session precede `op`.
    pub fn past(&self, op: u32) -> &[u32] {
        &self.counts[op as usize * self.width..][..self.width]
    }

    pub fn precedes(&self, sessions: &Sessions, a: u32, b: u32) -> bool {
        self.past(b)[sessions.of[a as usize] as usize] > sessions.position[a as usize]
    }
}

/// Sets each count to the maximum of both.
pub(super) fn join(into: &mut [u32], other: &[u32]) {
    into.iter_mut().zip(other).for_each(|(a, b)| *a = (*a).max(*b));
}

/// The last of `ops`, all of one session, that is among the session's first `count` operations.
pub(super) fn last_among(ops: &[u32], count: u32, sessions: &Sessions) -> Option<u32> {
    let within = ops.partition_point(|op| sessions.position[*op as usize] < count);
    within.checked_sub(1).map(|at| ops[at])
}
