//! A prefix tree that stores many orders of operations.
//!
//! **Idea.** Each order is a chain of links back to the root. Abandoned orders leave unreachable
//! links. When most links may be unreachable, the others are compacted. Long-running orders have a
//! common past, like the survivor paths of the Viterbi algorithm, so what remains is one long trunk
//! with a few short branches.

use crate::limits::{Budget, Exhausted, Held};

/// The start of every order.
pub const ROOT: u32 = u32::MAX;

pub struct PrefixTree<'a> {
    /// The previous link, or [`ROOT`], and the operation. The previous link has a smaller number.
    links: Vec<(u32, u32)>,
    /// The number of links at which to collect garbage.
    limit: usize,
    held: Held<'a, 'a>,
}

const LIMIT_MIN: usize = 1 << 12;
const LINK_BYTES: u64 = std::mem::size_of::<(u32, u32)>() as u64;

impl<'a> PrefixTree<'a> {
    pub fn new(budget: &'a Budget<'a>) -> Result<Self, Exhausted> {
        Ok(PrefixTree { links: Vec::new(), limit: LIMIT_MIN, held: budget.hold(0)? })
    }

    /// An order with one more operation.
    pub fn push(&mut self, before: u32, op: u32) -> Result<u32, Exhausted> {
        if self.links.len() == self.links.capacity() {
            let more = self.links.capacity().max(16);
            self.held.grow(more as u64 * LINK_BYTES)?;
            self.links.reserve_exact(more);
        }
        let link = self.links.len() as u32;
        self.links.push((before, op));
        Ok(link)
    }

    /// The order that ends with a link.
    pub fn order(&self, mut link: u32) -> Vec<u32> {
        let mut order = Vec::new();
        while link != ROOT {
            let (before, op) = self.links[link as usize];
            order.push(op);
            link = before;
        }
        order.reverse();
        order
    }

    /// Whether it is time to collect garbage.
    pub fn needs_collection(&self) -> bool {
        self.links.len() >= self.limit
    }

    /// Removes all links that are not part of an order that ends in `ends`, and renumbers `ends`.
    pub fn collect<'e>(&mut self, ends: impl Iterator<Item = &'e mut u32>) {
        const DROPPED: u32 = u32::MAX;
        let mut ends: Vec<&mut u32> = ends.filter(|end| **end != ROOT).collect();
        let mut moved = vec![DROPPED; self.links.len()];
        for end in &ends {
            let mut link = **end;
            while link != ROOT && moved[link as usize] == DROPPED {
                moved[link as usize] = 0;
                link = self.links[link as usize].0;
            }
        }
        let mut kept = 0;
        for link in 0..self.links.len() {
            if moved[link] == DROPPED {
                continue;
            }
            let (before, op) = self.links[link];
            let before = if before == ROOT { ROOT } else { moved[before as usize] };
            self.links[kept as usize] = (before, op);
            moved[link] = kept;
            kept += 1;
        }
        self.links.truncate(kept as usize);
        for end in &mut ends {
            **end = moved[**end as usize];
        }
        self.limit = LIMIT_MIN.max(2 * kept as usize);
    }
}

#[cfg(test)]
mod tests {
    use super::{PrefixTree, ROOT};
    use crate::limits::Budget;

    #[test]
    fn reachable_links_stay() {
        let budget = Budget::unlimited();
        let mut tree = PrefixTree::new(&budget).unwrap();
        let mut trunk = ROOT;
        let mut twigs = Vec::new();
        for op in 0..10 {
            twigs.push(tree.push(trunk, 100 + op).unwrap());
            trunk = tree.push(trunk, op).unwrap();
        }
        let mut ends = [trunk, twigs[5], ROOT];
        let before = ends.map(|end| tree.order(end));
        tree.collect(ends.iter_mut());
        assert_eq!(ends.map(|end| tree.order(end)), before);
        assert_eq!(tree.links.len(), 11);
    }
}
