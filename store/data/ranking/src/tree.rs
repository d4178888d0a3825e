//! The order: a B+tree of slots whose inner nodes count the members below them.
//!
//! The rank of a member is found by walking from the root to a leaf, and adding the counts of all
//! skipped children. The member with a certain rank is found by the same walk, guided by the
//! counts. Leaves and inner nodes contain [`Keys`]: a leaf those of its members, an inner node
//! those of each child's first member, with the number of the child and its count. With ten million
//! members, there are three nodes between the root, which stays in the L1 cache, and the leaf,
//! which does not.
//!
//! ```text
//! leaf    512 bytes   header 16 | 62 digests | 62 slots
//! inner  1024 bytes   a leaf's layout for the children's first members | 62 children | 62 counts | 4 sums of 16 counts
//! ```
//!
//! A full node first moves members to a neighbor, then splits: in half, or at the ends of the tree
//! only one member from the others, so that inserting members in order leaves full nodes. A node
//! with less than [`FILL_MIN`] is merged with a neighbor or gets members from it.
//!
//! **Invariant:** a child's first member in its parent is exactly the first member below it; counts
//! are exact; every node that is not at either edge of the tree contains at least [`FILL_MIN`].

mod arena;
mod balance;
mod keys;
mod node;
mod remove_range;

use crate::score::Score;
use crate::slab::{Slab, Slot};
use arena::Arena;
use node::Inner;
use std::hint::black_box;

use keys::CAPACITY;
pub use keys::{Item, Keys};

/// Minimum fill of a node that is not at an edge; a third.
const FILL_MIN: usize = 20;
/// Two neighbors are merged if they contain at most this together, so that a merged node has free
/// space.
const MERGED_MAX: usize = 52;
/// A neighbor takes some members of a full node if it contains at most this.
const SHARE_MAX: usize = CAPACITY - 14;
/// Fill of nodes created in bulk, so that the first insertions do not split all of them.
const BULK_FILL: usize = 56;
/// A lower tree, with less than some hundred thousand members, is already in the cache.
const READ_AHEAD_HEIGHT_MIN: usize = 3;
/// Maximum levels of inner nodes: nodes that are not at an edge have twenty children, and there are
/// fewer than 2^32 members.
const HEIGHT_MAX: usize = 12;

/// Inner nodes from the parent of a leaf up to the root, with the selected child in each.
#[derive(Clone, Copy)]
struct Path {
    leaf: u32,
    steps: [(u32, u8); HEIGHT_MAX],
    height: usize,
}

impl Path {
    fn steps(&self) -> &[(u32, u8)] {
        &self.steps[..self.height]
    }

    /// The node at a level; leaves have level 0.
    fn node(&self, level: usize) -> u32 {
        if level == 0 { self.leaf } else { self.steps[level - 1].0 }
    }
}

/// The position of an existing member.
fn place_of(leaf: &Keys, item: Item<'_>, slot: Slot) -> usize {
    leaf.position(item.key, slot).expect("a member is where its score says")
}

/// All slots in order.
#[derive(Clone, Default, Debug)]
pub struct Tree {
    leaves: Arena<Keys>,
    inners: Arena<Inner>,
    root: u32,
    /// Number of levels of inner nodes.
    height: usize,
    len: usize,
}

impl Tree {
    pub fn len(&self) -> usize {
        self.len
    }

    /// Finds the leaf where `item` is or would be.
    #[inline]
    fn path_to(&self, slab: &Slab, item: Item<'_>) -> Path {
        let mut path = Path { leaf: self.root, steps: [(0, 0); HEIGHT_MAX], height: self.height };
        for level in (0..self.height).rev() {
            let inner = self.inners.get(path.leaf);
            black_box(inner.touch_children());
            let at = inner.keys.child_of(slab, item);
            path.steps[level] = (path.leaf, at as u8);
            path.leaf = inner.children[at];
        }
        black_box(self.leaves.get(path.leaf).touch());
        path
    }

    /// Like `path_to`, and counts the members before the leaf.
    #[inline]
    fn count_to(&self, slab: &Slab, item: Item<'_>) -> (&Keys, usize) {
        let mut node = self.root;
        let mut before = 0;
        for _ in 0..self.height {
            let inner = self.inners.get(node);
            // The number of the child is loaded while digests are counted.
            black_box(inner.touch_children());
            let at = inner.keys.child_of(slab, item);
            before += inner.count_to(at);
            node = inner.children[at];
        }
        (self.leaves.get(node), before)
    }

    /// Finds the leaf with this rank, which must exist, and the position in it.
    fn path_at(&self, rank: usize) -> (Path, usize) {
        assert!(rank < self.len, "rank {rank} of {}", self.len);
        let mut path = Path { leaf: self.root, steps: [(0, 0); HEIGHT_MAX], height: self.height };
        let mut rest = rank;
        for level in (0..self.height).rev() {
            let inner = self.inners.get(path.leaf);
            let (at, passed) = inner.child_at(rest);
            rest -= passed;
            path.steps[level] = (path.leaf, at as u8);
            path.leaf = inner.children[at];
        }
        (path, rest)
    }

    /// The number of members before `item`, which need not exist.
    pub fn count_before(&self, slab: &Slab, item: Item<'_>) -> usize {
        if self.len == 0 {
            return 0;
        }
        let (leaf, before) = self.count_to(slab, item);
        before + leaf.count_before(slab, item, false)
    }

    /// The rank of an existing member.
    pub fn rank(&self, slab: &Slab, item: Item<'_>, slot: Slot) -> usize {
        let (leaf, before) = self.count_to(slab, item);
        // The cache line with the slot is loaded while digests are counted.
        black_box(leaf.touch());
        before + place_of(leaf, item, slot)
    }

    /// Finds the ranks of existing members together, level by level, so that their cache misses
    /// overlap. `ranks` and `nodes` have the same length as `members`.
    pub fn ranks(
        &self,
        slab: &Slab,
        members: &[(Item<'_>, Slot)],
        ranks: &mut [usize],
        nodes: &mut [u32],
    ) {
        nodes.fill(self.root);
        ranks.fill(0);
        for level in (0..self.height).rev() {
            for ((node, rank), (item, _)) in nodes.iter_mut().zip(&mut *ranks).zip(members) {
                let inner = self.inners.get(*node);
                let at = inner.keys.child_of(slab, *item);
                *rank += inner.count_to(at);
                *node = inner.children[at];
            }
            black_box(self.touch_all(nodes, level));
        }
        for ((node, rank), (item, slot)) in nodes.iter().zip(ranks).zip(members) {
            *rank += place_of(self.leaves.get(*node), *item, *slot);
        }
    }

    fn touch_all(&self, nodes: &[u32], level: usize) -> u32 {
        if level == 0 {
            nodes.iter().fold(0, |sum, node| sum ^ self.leaves.get(*node).touch())
        } else {
            nodes.iter().fold(0, |sum, node| sum ^ self.inners.get(*node).touch())
        }
    }

    /// The leaf with a rank, and the position in it.
    pub fn leaf_at(&self, rank: usize) -> (&Keys, usize) {
        let (path, rest) = self.path_at(rank);
        (self.leaves.get(path.leaf), rest)
    }

    /// Adds a new member; the slab already contains it.
    pub fn insert(&mut self, slab: &Slab, item: Item<'_>, slot: Slot) {
        if self.len == 0 {
            self.root = self.leaves.add(Keys::default());
        }
        loop {
            let path = self.path_to(slab, item);
            let at = self.leaves.get(path.leaf).count_before(slab, item, false);
            if self.put(slab, &path, at, item.key, slot, CAPACITY) {
                return;
            }
        }
    }

    /// Adds a member after all others, and fills the nodes before it to [`BULK_FILL`].
    pub fn append(&mut self, slab: &Slab, key: u64, slot: Slot) {
        if self.len == 0 {
            self.root = self.leaves.add(Keys::default());
            assert!(self.put(
                slab,
                &self.path_to(slab, Item { key, member: &[] }),
                0,
                key,
                slot,
                CAPACITY
            ));
            return;
        }
        loop {
            let (path, last) = self.path_at(self.len - 1);
            if self.put(slab, &path, last + 1, key, slot, BULK_FILL) {
                return;
            }
        }
    }

    /// Inserts a member at a position of a leaf. If the leaf is full, makes space, and the caller
    /// must try again.
    fn put(
        &mut self,
        slab: &Slab,
        path: &Path,
        at: usize,
        key: u64,
        slot: Slot,
        fill: usize,
    ) -> bool {
        if self.leaves.get(path.leaf).len() >= fill {
            self.make_space(slab, path, at, fill);
            return false;
        }
        self.leaves.get_mut(path.leaf).insert(at, key, slot);
        self.len += 1;
        for (inner, child) in path.steps() {
            self.inners.get_mut(*inner).add_one(usize::from(*child));
        }
        if at == 0 {
            self.name_first(slab, path, 0);
        }
        true
    }

    /// Removes an existing member.
    pub fn remove(&mut self, slab: &Slab, item: Item<'_>, slot: Slot) {
        let path = self.path_to(slab, item);
        let at = place_of(self.leaves.get(path.leaf), item, slot);
        self.remove_at(slab, &path, at);
    }

    fn remove_at(&mut self, slab: &Slab, path: &Path, at: usize) {
        self.leaves.get_mut(path.leaf).remove(at);
        self.len -= 1;
        for (inner, child) in path.steps() {
            self.inners.get_mut(*inner).take_one(usize::from(*child));
        }
        if at == 0 {
            self.name_first(slab, path, 0);
        }
        self.fill_up(slab, path);
    }

    /// Removes the member with this rank.
    pub fn remove_rank(&mut self, slab: &Slab, rank: usize) -> Slot {
        let (path, at) = self.path_at(rank);
        let slot = self.leaves.get(path.leaf).slot(at);
        self.remove_at(slab, &path, at);
        slot
    }

    /// Changes the score of a member, also in the slab. After most small changes, it stays in its
    /// leaf.
    pub fn set_score(&mut self, slab: &mut Slab, old: Item<'_>, slot: Slot, score: Score) {
        let new = Item { key: score.key(), ..old };
        let path = self.path_to(slab, old);
        let from = place_of(self.leaves.get(path.leaf), old, slot);
        if !self.stays(slab, &path, new) {
            self.remove_at(slab, &path, from);
            slab.set_score(slot, score);
            self.insert(slab, new, slot);
            return;
        }
        let leaf = self.leaves.get_mut(path.leaf);
        leaf.remove(from);
        slab.set_score(slot, score);
        let to = leaf.count_before(slab, new, false);
        leaf.insert(to, new.key, slot);
        if from == 0 || to == 0 {
            self.name_first(slab, &path, 0);
        }
    }

    /// Whether `item` belongs in the leaf at the end of `path`.
    fn stays(&self, slab: &Slab, path: &Path, item: Item<'_>) -> bool {
        let mut low_holds = false;
        let mut high_holds = false;
        for (inner, child) in path.steps() {
            let keys = &self.inners.get(*inner).keys;
            let at = usize::from(*child);
            if !low_holds && at > 0 {
                low_holds = true;
                if keys.is_before(slab, item, at) {
                    return false;
                }
            }
            if !high_holds && at + 1 < keys.len() {
                high_holds = true;
                if !keys.is_before(slab, item, at + 1) {
                    return false;
                }
            }
            if low_holds && high_holds {
                return true;
            }
        }
        true
    }

    /// Replaces the slot of a member.
    pub fn rename(&mut self, slab: &Slab, item: Item<'_>, old: Slot, new: Slot) {
        let path = self.path_to(slab, item);
        let at = place_of(self.leaves.get(path.leaf), item, old);
        self.leaves.get_mut(path.leaf).set_slot(at, new);
        if at == 0 {
            self.name_first(slab, &path, 0);
        }
    }

    /// Copies the first member of the path's node at `level` to its parent, and further up as long
    /// as it is the first there too.
    fn name_first(&mut self, slab: &Slab, path: &Path, level: usize) {
        let keys = self.keys(path.node(level), level);
        if keys.len() == 0 {
            return;
        }
        let slot = keys.first();
        let key = slab.score(slot).key();
        for (inner, child) in &path.steps()[level..] {
            self.inners.get_mut(*inner).keys.set(usize::from(*child), key, slot);
            if *child != 0 {
                return;
            }
        }
    }

    fn keys(&self, id: u32, level: usize) -> &Keys {
        if level == 0 { self.leaves.get(id) } else { &self.inners.get(id).keys }
    }

    /// Finds the nodes on the paths to all `keys`, level by level, so that their cache misses
    /// overlap.
    pub fn read_ahead(&self, keys: &[u64], nodes: &mut [u32]) -> u32 {
        let mut sum = 0;
        nodes.fill(self.root);
        if self.height < READ_AHEAD_HEIGHT_MIN {
            return sum;
        }
        for level in (0..self.height).rev() {
            for (node, key) in nodes.iter_mut().zip(keys) {
                let inner = self.inners.get(*node);
                *node = inner.children[inner.keys.guess(*key).saturating_sub(1)];
            }
            sum ^= self.touch_all(nodes, level);
        }
        sum
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.leaves.memory_bytes() + self.inners.memory_bytes()
    }
}
