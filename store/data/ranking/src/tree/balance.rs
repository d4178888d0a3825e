//! Splits and merges nodes.

use super::arena::Arena;
use super::keys::CAPACITY;
use super::node::{Inner, Node};
use super::{FILL_MIN, MERGED_MAX, Path, SHARE_MAX, Tree};
use crate::slab::Slab;

/// The position of an insertion in the tree.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edge {
    Start,
    End,
    None,
}

impl Tree {
    /// Makes space at position `at` of the path's full leaf, or takes one step toward that. This
    /// invalidates the path.
    pub(super) fn make_space(&mut self, slab: &Slab, path: &Path, at: usize, fill: usize) {
        let is_last = |(inner, child): &(u32, u8)| {
            usize::from(*child) + 1 == self.inners.get(*inner).keys.len()
        };
        let edge = if at == self.leaves.get(path.leaf).len() && path.steps().iter().all(is_last) {
            Edge::End
        } else if at == 0 && path.steps().iter().all(|(_, child)| *child == 0) {
            Edge::Start
        } else {
            Edge::None
        };
        let mut level = 0;
        while level < self.height && self.inners.get(path.steps[level].0).keys.len() >= fill {
            level += 1;
        }
        if level == self.height {
            self.add_root(slab);
        } else if level == 0 {
            let (inner, child) = path.steps[0];
            make_space_below(&mut self.leaves, &mut self.inners, slab, inner, child, edge);
        } else {
            let (inner, child) = path.steps[level];
            self.make_space_inner(slab, inner, child, edge);
        }
    }

    fn add_root(&mut self, slab: &Slab) {
        let first = self.keys(self.root, self.height).first();
        let mut root = Inner::default();
        root.keys.insert(0, slab.score(first).key(), first);
        root.open_at(0, self.root, self.len);
        self.root = self.inners.add(root);
        self.height += 1;
    }

    fn make_space_inner(&mut self, slab: &Slab, inner: u32, child: u8, edge: Edge) {
        let mut parent = *self.inners.get(inner);
        share_or_split(&mut self.inners, &mut parent, slab, usize::from(child), edge);
        *self.inners.get_mut(inner) = parent;
    }

    /// After a removal from the path's leaf: removes empty nodes, and fills nodes below the minimum
    /// from a neighbor.
    pub(super) fn fill_up(&mut self, slab: &Slab, path: &Path) {
        for level in 0..self.height {
            let (parent, child) = path.steps[level];
            if self.keys(path.node(level), level).len() == 0 {
                self.unlink(slab, path, level);
            } else if !self.is_too_empty(path, level)
                || !self.rebalance(slab, parent, usize::from(child), level)
            {
                break;
            }
        }
        self.lower_root();
    }

    /// Removes an empty node from its parent.
    fn unlink(&mut self, slab: &Slab, path: &Path, level: usize) {
        let (parent, child) = path.steps[level];
        self.free_node(path.node(level), level);
        let at = usize::from(child);
        self.inners.get_mut(parent).remove_range(at..at + 1);
        if at == 0 {
            self.name_first(slab, path, level + 1);
        }
    }

    pub(super) fn free_node(&mut self, id: u32, level: usize) {
        if level == 0 {
            self.leaves.free(id);
        } else {
            self.inners.free(id);
        }
    }

    /// Whether the path's node at `level` is below the minimum, and not at an edge of the tree.
    pub(super) fn is_too_empty(&self, path: &Path, level: usize) -> bool {
        if self.keys(path.node(level), level).len() >= FILL_MIN {
            return false;
        }
        let above = &path.steps()[level..];
        let at_start = above.iter().all(|(_, child)| *child == 0);
        let is_last = |(inner, child): &(u32, u8)| {
            usize::from(*child) + 1 == self.inners.get(*inner).keys.len()
        };
        !at_start && !above.iter().all(is_last)
    }

    /// Merges a child with a neighbor, or moves members between them. Returns whether the parent
    /// has fewer children now.
    pub(super) fn rebalance(
        &mut self,
        slab: &Slab,
        parent: u32,
        child: usize,
        level: usize,
    ) -> bool {
        let mut node = *self.inners.get(parent);
        if node.keys.len() < 2 {
            return false;
        }
        let left = child.saturating_sub(1);
        let is_merged = if level == 0 {
            merge_or_share(&mut self.leaves, &mut node, slab, left)
        } else {
            merge_or_share(&mut self.inners, &mut node, slab, left)
        };
        *self.inners.get_mut(parent) = node;
        is_merged
    }

    /// Replaces a root that has only one child with that child, and one without children with an
    /// empty tree.
    pub(super) fn lower_root(&mut self) {
        if self.len == 0 {
            *self = Tree::default();
        }
        while self.height > 0 && self.inners.get(self.root).keys.len() == 1 {
            let child = self.inners.get(self.root).children[0];
            self.inners.free(self.root);
            self.root = child;
            self.height -= 1;
        }
        if self.leaves.is_sparse() || self.inners.is_sparse() {
            self.renumber();
        }
    }

    /// Numbers all nodes again, in their order, so that free ones use no memory.
    fn renumber(&mut self) {
        let old = std::mem::take(self);
        self.height = old.height;
        self.len = old.len;
        self.root = self.adopt(&old, old.root, old.height);
    }

    fn adopt(&mut self, old: &Tree, id: u32, level: usize) -> u32 {
        if level == 0 {
            return self.leaves.add(*old.leaves.get(id));
        }
        let mut inner = *old.inners.get(id);
        for at in 0..inner.keys.len() {
            inner.children[at] = self.adopt(old, inner.children[at], level - 1);
        }
        self.inners.add(inner)
    }
}

fn make_space_below(
    leaves: &mut Arena<super::Keys>,
    inners: &mut Arena<Inner>,
    slab: &Slab,
    inner: u32,
    child: u8,
    edge: Edge,
) {
    share_or_split(leaves, inners.get_mut(inner), slab, usize::from(child), edge);
}

/// Moves some members of a full child to a neighbor with free space, or splits it. The parent must
/// have space for one more child.
fn share_or_split<T: Node>(
    arena: &mut Arena<T>,
    parent: &mut Inner,
    slab: &Slab,
    child: usize,
    edge: Edge,
) {
    if edge == Edge::None {
        let has_capacity = |at: usize| arena.get(parent.children[at]).keys().len() <= SHARE_MAX;
        if child > 0 && has_capacity(child - 1) {
            share(arena, parent, slab, child - 1);
            return;
        }
        if child + 1 < parent.keys.len() && has_capacity(child + 1) {
            share(arena, parent, slab, child);
            return;
        }
    }
    let id = parent.children[child];
    let left = arena.get_mut(id);
    let len = left.keys().len();
    let mut right = left.split_off(match edge {
        Edge::Start => 1,
        Edge::End => len - 1,
        Edge::None => len / 2,
    });
    left.keys_mut().refine(slab);
    right.keys_mut().refine(slab);
    let count = right.count();
    let first = right.keys().first();
    parent.set_count(child, parent.count(child) - count);
    let new = arena.add(right);
    parent.keys.insert(child + 1, slab.score(first).key(), first);
    parent.open_at(child + 1, new, count);
}

/// Distributes the members of two neighbors evenly: the children `left` and `left + 1`.
fn share<T: Node>(arena: &mut Arena<T>, parent: &mut Inner, slab: &Slab, left: usize) {
    let mut before = *arena.get(parent.children[left]);
    let mut after = *arena.get(parent.children[left + 1]);
    let wanted = (before.keys().len() + after.keys().len()) / 2;
    if before.keys().len() > wanted {
        let mut moved = before.split_off(wanted);
        moved.append(&after);
        after = moved;
    } else {
        let rest = after.split_off(wanted - before.keys().len());
        before.append(&after);
        after = rest;
    }
    before.keys_mut().refine(slab);
    after.keys_mut().refine(slab);
    parent.set_count(left, before.count());
    parent.set_count(left + 1, after.count());
    let first = after.keys().first();
    parent.keys.set(left + 1, slab.score(first).key(), first);
    *arena.get_mut(parent.children[left]) = before;
    *arena.get_mut(parent.children[left + 1]) = after;
}

/// Merges two neighbors if they have few members, or else distributes them evenly. Returns whether
/// they were merged.
fn merge_or_share<T: Node>(
    arena: &mut Arena<T>,
    parent: &mut Inner,
    slab: &Slab,
    left: usize,
) -> bool {
    let keep = parent.children[left];
    let gone = parent.children[left + 1];
    let after = *arena.get(gone);
    if arena.get(keep).keys().len() + after.keys().len() > MERGED_MAX {
        share(arena, parent, slab, left);
        return false;
    }
    arena.get_mut(keep).append(&after);
    parent.set_count(left, parent.count(left) + parent.count(left + 1));
    parent.remove_range(left + 1..left + 2);
    arena.free(gone);
    true
}

const _: () =
    assert!(MERGED_MAX <= CAPACITY && MERGED_MAX / 2 >= FILL_MIN && CAPACITY / 2 >= FILL_MIN);
