//! Explains edges, and finds the simplest cycle.
//!
//! **Idea.** Edges have no labels, because there may be millions. A function enumerates all edges
//! with their reasons, and the graph stores only the edges. If there is a cycle, the function is
//! called again to get the reasons of the few edges in its component.

use super::graph;
use super::included::NONE;
use super::rows::Rows;
use crate::limits::{Budget, Exhausted};

/// Enumerates edges with their reasons, always in the same order.
pub type EdgeSource<'a> = dyn Fn(&mut dyn FnMut(u32, u32, Why)) + 'a;

/// Why a node precedes another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Why {
    /// Both belong to the same transaction, or neither belongs to one.
    Inside,
    /// Session order.
    Session,
    /// Real time, through moments.
    Time,
    /// The later transaction read a value from the earlier one.
    WriteRead { key: u32 },
    /// The later transaction wrote a later version.
    WriteWrite { key: u32 },
    /// The later transaction overwrote the version that the earlier one read.
    ReadWrite {
        key: u32,
        /// The version's writer, or [`INITIAL`](super::included::INITIAL).
        source: u32,
    },
    /// Follows from a read by a third transaction.
    Forced {
        /// Index of the applied rule.
        number: u32,
    },
}

impl Why {
    /// The simpler the edges of a cycle, the more severe the anomaly.
    fn plainness(self) -> u8 {
        match self {
            Why::Inside | Why::WriteWrite { .. } => 0,
            Why::WriteRead { .. } => 1,
            Why::ReadWrite { .. } => 2,
            Why::Session => 3,
            Why::Time => 4,
            Why::Forced { .. } => PLAINNESS_MAX,
        }
    }
}

const PLAINNESS_MAX: u8 = 5;

/// Finds a short cycle among nodes that could not be sorted, using only the simplest possible kinds
/// of edges.
///
/// # Errors
/// If the budget is exhausted.
pub fn plainest(
    graph: &Rows<u32>,
    stuck: &[u32],
    each: &EdgeSource<'_>,
    budget: &Budget<'_>,
) -> Result<Vec<(u32, u32, Why)>, Exhausted> {
    let members =
        graph::component(graph, stuck, budget)?.expect("what cannot be sorted holds a cycle");
    let mut held = budget.hold(4 * graph.len() as u64 + 32 * members.len() as u64)?;
    let mut local = vec![NONE; graph.len()];
    for (at, node) in members.iter().enumerate() {
        local[*node as usize] = at as u32;
    }
    let mut edges: Vec<(u32, u32, Why)> = Vec::new();
    each(&mut |from, to, why| {
        let [from, to] = [from, to].map(|node| local[node as usize]);
        if from != NONE && to != NONE {
            edges.push((from, to, why));
        }
    });
    held.grow(24 * edges.len() as u64)?;
    edges.sort_by_key(|(.., why)| why.plainness());
    for limit in 0..=PLAINNESS_MAX {
        let allowed = &edges[..edges.partition_point(|(.., why)| why.plainness() <= limit)];
        let rows = Rows::build(members.len(), &mut held, |emit| {
            allowed.iter().for_each(|(from, to, _)| emit(*from, *to));
        })?;
        if let Some(cycle) = graph::find_cycle(&rows, budget)? {
            let next = cycle.iter().cycle().skip(1);
            let links = cycle.iter().zip(next).map(|(from, to)| {
                let edge = allowed.iter().find(|edge| (edge.0, edge.1) == (*from, *to));
                let why = edge.expect("a cycle consists of edges").2;
                (members[*from as usize], members[*to as usize], why)
            });
            return Ok(links.collect());
        }
    }
    unreachable!("a strongly connected component holds a cycle")
}
