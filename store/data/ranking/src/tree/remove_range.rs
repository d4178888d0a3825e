//! Removes ranges of ranks by whole nodes, and checks invariants.

use super::{FILL_MIN, HEIGHT_MAX, Path, Tree};
use crate::slab::{Slab, Slot};
use std::ops::Range;

impl Tree {
    /// Removes all members with these ranks, which must exist, and returns their slots in order.
    /// Nodes inside the range are removed as a whole; only those at its edges are searched.
    pub fn remove_range(&mut self, slab: &Slab, ranks: Range<usize>, gone: &mut Vec<u32>) {
        assert!(
            ranks.start <= ranks.end && ranks.end <= self.len,
            "only ranks that are there are removed"
        );
        if ranks.is_empty() {
            return;
        }
        let seam = ranks.start;
        self.len -= ranks.len();
        self.remove_below(slab, self.root, self.height, ranks, gone);
        self.lower_root();
        while self.rebalance_edge(slab, seam) {
            self.lower_root();
        }
    }

    /// Removes `ranks`, counted from the first member of the node, from the node.
    fn remove_below(
        &mut self,
        slab: &Slab,
        id: u32,
        level: usize,
        ranks: Range<usize>,
        gone: &mut Vec<u32>,
    ) {
        if level == 0 {
            let leaf = self.leaves.get_mut(id);
            gone.extend_from_slice(&leaf.slots()[ranks.clone()]);
            leaf.remove_range(ranks);
            return;
        }

        let mut passed = 0;
        // The children that are removed completely. They are adjacent, and leave this node at the
        // end.
        let mut whole = 0..0;
        for at in 0..self.inners.get(id).keys.len() {
            let inner = self.inners.get(id);
            let child = inner.children[at];
            let count = inner.count(at);
            let part = ranks.start.max(passed)..ranks.end.min(passed + count);
            if part.len() == count {
                whole = if whole.is_empty() { at..at + 1 } else { whole.start..at + 1 };
                self.drop_below(child, level - 1, gone);
            } else if part.start < part.end {
                self.remove_below(
                    slab,
                    child,
                    level - 1,
                    part.start - passed..part.end - passed,
                    gone,
                );
                // The key of a child is its first member, which may have been removed.
                let first = self.keys(child, level - 1).first();
                let inner = self.inners.get_mut(id);
                inner.set_count(at, count - part.len());
                inner.keys.set(at, slab.score(first).key(), first);
            }
            passed += count;
        }

        self.inners.get_mut(id).remove_range(whole);
    }

    fn drop_below(&mut self, id: u32, level: usize, gone: &mut Vec<u32>) {
        if level == 0 {
            gone.extend_from_slice(self.leaves.get(id).slots());
        } else {
            for at in 0..self.inners.get(id).keys.len() {
                self.drop_below(self.inners.get(id).children[at], level - 1, gone);
            }
        }
        self.free_node(id, level);
    }

    /// Fills one node beside the removed range, if one is below the minimum.
    fn rebalance_edge(&mut self, slab: &Slab, seam: usize) -> bool {
        for rank in [seam.wrapping_sub(1), seam] {
            if rank >= self.len {
                continue;
            }
            let (path, _) = self.path_at(rank);
            for level in 0..self.height {
                let (parent, child) = path.steps[level];
                if self.inners.get(parent).keys.len() > 1 && self.is_too_empty(&path, level) {
                    self.rebalance(slab, parent, usize::from(child), level);
                    return true;
                }
            }
        }
        false
    }

    /// Everything that determines how this tree behaves, as integers.
    pub fn words(&self, each: &mut impl FnMut(u64)) {
        each(self.len as u64);
        each(self.height as u64);
        if self.len > 0 {
            self.words_below(self.root, self.height, each);
        }
    }

    fn words_below(&self, id: u32, level: usize, each: &mut impl FnMut(u64)) {
        each(u64::from(id));
        self.keys(id, level).words().for_each(&mut *each);
        if level > 0 {
            let inner = self.inners.get(id);
            for at in 0..inner.keys.len() {
                each(inner.count(at) as u64);
                self.words_below(inner.children[at], level - 1, each);
            }
        }
    }

    /// # Panics
    /// If a count, a first member, an order or a fill is wrong.
    pub fn check_invariants(&self, slab: &Slab) {
        if self.len == 0 {
            assert_eq!(self.leaves.live() + self.inners.live(), 0, "an empty tree has no nodes");
            return;
        }
        let mut path = Path { leaf: self.root, steps: [(0, 0); HEIGHT_MAX], height: self.height };
        let mut nodes = (0, 0);
        let mut last = None;
        assert_eq!(self.check_below(slab, &mut path, self.height, &mut nodes, &mut last), self.len);
        assert_eq!(nodes, (self.leaves.live(), self.inners.live()), "every node is reached");
        assert!(!self.leaves.is_sparse() && !self.inners.is_sparse(), "free nodes are few");
    }

    /// Checks the members below the path's node at `level`; `last` is the last visited one.
    fn check_below(
        &self,
        slab: &Slab,
        path: &mut Path,
        level: usize,
        nodes: &mut (usize, usize),
        last: &mut Option<Slot>,
    ) -> usize {
        let id = path.leaf;
        let keys = self.keys(id, level);
        keys.check_invariants(slab);

        let is_root = level == self.height;
        let floor = if is_root && level > 0 { 2 } else { 1 };
        assert!(keys.len() >= floor, "a node holds something, and a root is needed");
        let mut here = *path;
        if level > 0 {
            here.steps[level - 1] = (id, 0);
        }
        assert!(
            is_root || keys.len() >= FILL_MIN || !self.is_too_empty(&here, level),
            "away from the edges"
        );

        if level == 0 {
            nodes.0 += 1;
            if let Some(before) = last.replace(keys.slot(keys.len() - 1)) {
                let first = keys.first();
                assert!(
                    slab.order(before, slab.score(first).key(), slab.member(first)).is_lt(),
                    "leaves ascend"
                );
            }
            return keys.len();
        }

        nodes.1 += 1;
        let inner = self.inners.get(id);
        for at in 0..keys.len() {
            let child = inner.children[at];
            assert_eq!(
                self.keys(child, level - 1).first(),
                keys.slot(at),
                "a child's first member is its name"
            );
            path.steps[level - 1] = (id, at as u8);
            path.leaf = child;
            let count = self.check_below(slab, path, level - 1, nodes, last);
            assert_eq!(count, inner.count(at), "counts are exact");
        }

        path.leaf = id;
        inner.check_invariants();
        inner.count_all()
    }
}
