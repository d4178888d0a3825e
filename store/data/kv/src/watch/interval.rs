//! Finds the key ranges that contain a key.
//!
//! This is an interval tree: a search tree by (from, to) in which each node has the largest end in
//! its subtree. So a search skips ranges that end too early or start too late. The tree is balanced
//! as a treap, with random priorities. With n ranges, an insertion, a removal or a lookup costs
//! O(log n) expected. A search costs O(log n), and up to O(log n) more per hit, but only O(1) if
//! the hits are neighbors.
//!
//! **Invariant:** the nodes are in order by (from, to), without duplicates. No child has a higher
//! priority than its parent. `max_to` is the largest `to` in the subtree.
//!
//! **Source:** Cormen et al., "Introduction to Algorithms", §14.3; Seidel, Aragon: "Randomized
//! search trees" (1996).

use super::slab::{GroupSlot, Slab, Slot, slot};
use quorate_types::{Bytes, Rng};

slot!(
    /// The position of a node in the tree.
    NodeSlot
);

/// The first key after a range.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RangeEnd {
    Key(Bytes),
    /// Larger than all keys.
    Unbounded,
}

impl RangeEnd {
    fn is_beyond(&self, key: &[u8]) -> bool {
        match self {
            RangeEnd::Key(end) => *key < **end,
            RangeEnd::Unbounded => true,
        }
    }
}

/// The first key, and the exclusive end.
pub(super) type Span = (Bytes, RangeEnd);

#[derive(Debug)]
struct Node {
    span: Span,
    group: GroupSlot,
    max_to: RangeEnd,
    priority: u64,
    left: Option<NodeSlot>,
    right: Option<NodeSlot>,
}

/// The ranges, each with its group of watchers.
#[derive(Debug)]
pub(super) struct IntervalTree {
    nodes: Slab<NodeSlot, Node>,
    root: Option<NodeSlot>,
    rng: Rng,
}

impl IntervalTree {
    pub(super) fn new(rng: Rng) -> Self {
        IntervalTree { nodes: Slab::new(), root: None, rng }
    }

    pub(super) fn get(&self, span: &Span) -> Option<GroupSlot> {
        let mut at = self.root;
        while let Some(slot) = at {
            let node = &self.nodes[slot];
            at = match span.cmp(&node.span) {
                std::cmp::Ordering::Less => node.left,
                std::cmp::Ordering::Equal => return Some(node.group),
                std::cmp::Ordering::Greater => node.right,
            };
        }
        None
    }

    /// Adds a new range.
    pub(super) fn insert(&mut self, span: Span, group: GroupSlot) {
        assert!(self.get(&span).is_none(), "a range has one group");
        let priority = self.rng.next_u64();
        let (left, right) = self.split(self.root, &span);
        let max_to = span.1.clone();
        let node =
            self.nodes.insert(Node { span, group, max_to, priority, left: None, right: None });
        let left = self.merge(left, Some(node));
        self.root = self.merge(left, right);
    }

    /// Removes an existing range.
    pub(super) fn remove(&mut self, span: &Span) {
        self.root = self.remove_below(self.root, span);
    }

    /// Calls `hit` with the group of each range that contains `key`.
    pub(super) fn search(&self, key: &[u8], hit: &mut impl FnMut(GroupSlot)) {
        self.search_below(self.root, key, hit);
    }

    fn search_below(&self, at: Option<NodeSlot>, key: &[u8], hit: &mut impl FnMut(GroupSlot)) {
        let Some(slot) = at else { return };
        let node = &self.nodes[slot];
        if !node.max_to.is_beyond(key) {
            return;
        }
        self.search_below(node.left, key, hit);
        if *node.span.0 <= *key {
            if node.span.1.is_beyond(key) {
                hit(node.group);
            }
            self.search_below(node.right, key, hit);
        }
    }

    fn remove_below(&mut self, at: Option<NodeSlot>, span: &Span) -> Option<NodeSlot> {
        let slot = at.expect("only existing ranges are removed");
        let left = self.nodes[slot].left;
        let right = self.nodes[slot].right;
        match span.cmp(&self.nodes[slot].span) {
            std::cmp::Ordering::Less => self.nodes[slot].left = self.remove_below(left, span),
            std::cmp::Ordering::Greater => self.nodes[slot].right = self.remove_below(right, span),
            std::cmp::Ordering::Equal => {
                self.nodes.remove(slot);
                return self.merge(left, right);
            }
        }
        self.refresh(slot);
        Some(slot)
    }

    /// Splits a subtree into the nodes before `span` and the others.
    fn split(&mut self, at: Option<NodeSlot>, span: &Span) -> (Option<NodeSlot>, Option<NodeSlot>) {
        let Some(slot) = at else { return (None, None) };
        if self.nodes[slot].span < *span {
            let (middle, right) = self.split(self.nodes[slot].right, span);
            self.nodes[slot].right = middle;
            self.refresh(slot);
            (Some(slot), right)
        } else {
            let (left, middle) = self.split(self.nodes[slot].left, span);
            self.nodes[slot].left = middle;
            self.refresh(slot);
            (left, Some(slot))
        }
    }

    /// Merges two subtrees. All nodes of the first one are before those of the second one.
    fn merge(&mut self, left: Option<NodeSlot>, right: Option<NodeSlot>) -> Option<NodeSlot> {
        let (Some(low), Some(high)) = (left, right) else { return left.or(right) };
        let top = if self.nodes[low].priority >= self.nodes[high].priority {
            self.nodes[low].right = self.merge(self.nodes[low].right, right);
            low
        } else {
            self.nodes[high].left = self.merge(left, self.nodes[high].left);
            high
        };
        self.refresh(top);
        Some(top)
    }

    fn refresh(&mut self, slot: NodeSlot) {
        let node = &self.nodes[slot];
        let below =
            [node.left, node.right].into_iter().flatten().map(|child| &self.nodes[child].max_to);
        let max_to = below.fold(&node.span.1, Ord::max).clone();
        self.nodes[slot].max_to = max_to;
    }

    pub(super) fn check_invariants(&self) {
        let mut spans = Vec::new();
        self.check_below(self.root, u64::MAX, &mut spans);
        assert!(spans.is_sorted_by(|a, b| a < b), "in order, without duplicates");
        assert_eq!(spans.len(), self.nodes.len());
    }

    fn check_below<'a>(&'a self, at: Option<NodeSlot>, above: u64, spans: &mut Vec<&'a Span>) {
        let Some(slot) = at else { return };
        let node = &self.nodes[slot];
        assert!(node.priority <= above, "no child has a higher priority than its parent");
        let first = spans.len();
        self.check_below(node.left, node.priority, spans);
        spans.push(&node.span);
        self.check_below(node.right, node.priority, spans);
        assert_eq!(spans[first..].iter().map(|span| &span.1).max(), Some(&node.max_to));
    }
}

#[cfg(test)]
mod tests {
    use super::{IntervalTree, RangeEnd, Span};
    use crate::watch::slab::{GroupSlot, Slot};
    use quorate_testkit::seeds;
    use quorate_types::{Bytes, Rng};
    use std::collections::BTreeMap;

    fn random_span(rng: &mut Rng) -> Span {
        let from = rng.below(200) as u8;
        let length = if rng.chance(1, 2) { 3 } else { 100 };
        let to = match rng.chance(1, 10) {
            true => RangeEnd::Unbounded,
            false => {
                RangeEnd::Key(Bytes::from(vec![from.saturating_add(1 + rng.below(length) as u8)]))
            }
        };
        (Bytes::from(vec![from]), to)
    }

    #[test]
    fn finds_the_same_ranges_as_a_list() {
        for seed in seeds(100) {
            let mut rng = Rng::new(seed);
            let mut tree = IntervalTree::new(rng.fork());
            let mut list = BTreeMap::new();
            for group in 0..300 {
                let span = random_span(&mut rng);
                if list.remove(&span).is_some() {
                    tree.remove(&span);
                } else {
                    tree.insert(span.clone(), GroupSlot::from_position(group));
                    list.insert(span, group);
                }
            }
            tree.check_invariants();
            for byte in 0..=u8::MAX {
                let mut hits = Vec::new();
                tree.search(&[byte], &mut |group| hits.push(group.position()));
                let expect =
                    list.iter().filter(|((from, to), _)| from[0] <= byte && to.is_beyond(&[byte]));
                assert_eq!(
                    hits,
                    expect.map(|(_, group)| *group).collect::<Vec<_>>(),
                    "seed {seed}, key {byte}"
                );
            }
            for span in list.keys() {
                assert!(tree.get(span).is_some());
                tree.remove(span);
            }
            tree.check_invariants();
        }
    }
}
