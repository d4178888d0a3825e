//! Combines slab, index and tree.
//!
//! Every operation on a member takes the same steps: its hash, the bucket in the index, the entry
//! in the slab, and with the score from there the path down the tree. A change of score uses the
//! index only to find the member.
//!
//! **Invariant:** the slab and the tree have the same score for each member.

mod batch;
mod bulk;
mod gather;
mod read;
mod rows;

use crate::index::Index;
use crate::score::Score;
use crate::slab::{Slab, Slot};
use crate::tree::{Item, Tree};
use rows::Rows;
use std::hint::black_box;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use bulk::NotSorted;

/// Members ordered by score, then by their bytes.
///
/// Ranks start at 0, for the lowest score. A ranking holds at most 32 GiB of members, and less than
/// 2^32 of them, because slots are 32-bit numbers; [`Ranking::has_capacity`] returns whether one
/// more fits.
#[derive(Clone, Default, Debug)]
pub struct Ranking {
    slab: Slab,
    index: Index,
    tree: Tree,
    seed: u64,
    rows: Rows,
}

impl Ranking {
    /// Creates an empty ranking, without allocating memory.
    #[must_use]
    pub fn new() -> Self {
        Ranking::default()
    }

    /// Creates an empty ranking whose hashes depend on `seed`. Replicas need the same seed to have
    /// the same [`Ranking::scan`] cursors. A seed that clients do not know prevents them from
    /// choosing members with colliding hashes.
    #[must_use]
    pub fn with_seed(seed: u64) -> Self {
        Ranking { seed, ..Ranking::default() }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.tree.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether a new member of this length can be inserted.
    #[must_use]
    pub fn has_capacity(&self, member_len_bytes: usize) -> bool {
        self.slab.has_capacity(member_len_bytes)
    }

    /// Whether new members of all these lengths can be inserted. This may return `false` although
    /// they would fit, but only once half of the capacity is used.
    #[must_use]
    pub fn has_capacity_for(&self, member_lens_bytes: impl Iterator<Item = usize>) -> bool {
        self.slab.has_capacity_for(member_lens_bytes)
    }

    fn hash(&self, member: &[u8]) -> u64 {
        xxh3_64_with_seed(member, self.seed)
    }

    #[inline]
    fn find(&self, hash: u64, member: &[u8]) -> Option<Slot> {
        self.index.find(hash, |slot| self.slab.member(slot) == member)
    }

    /// Sets the score of a member. Returns the old score; `None` for a new member. An equal score
    /// is not changed, so that a zero keeps its sign.
    ///
    /// # Panics
    /// If the member is new and [`Ranking::has_capacity`] returns `false`.
    pub fn insert(&mut self, member: &[u8], score: Score) -> Option<Score> {
        let hash = self.hash(member);
        let found = self.find(hash, member);
        if let Some(slot) = found {
            // The paths to the old and the new position do not wait for one another.
            let old = self.slab.score(slot);
            black_box(self.tree.read_ahead(&[old.key(), score.key()], &mut [0; 2]));
        }
        self.set(hash, found, member, score)
    }

    /// Adds a new member to slab and index; the caller adds it to the tree.
    fn take_in(&mut self, hash: u64, member: &[u8], score: Score) -> Slot {
        let slot = self.slab.insert(member, score);
        let slab = &self.slab;
        let seed = self.seed;
        self.index.insert(hash, slot, |slot| xxh3_64_with_seed(slab.member(slot), seed));
        slot
    }

    /// Sets the score of a member that was already looked up in the index.
    fn set(
        &mut self,
        hash: u64,
        found: Option<Slot>,
        member: &[u8],
        score: Score,
    ) -> Option<Score> {
        let Some(slot) = found else {
            let slot = self.take_in(hash, member, score);
            self.tree.insert(&self.slab, Item { key: score.key(), member }, slot);
            self.note_start(slot);
            return None;
        };
        let old = self.slab.score(slot);
        if old != score {
            self.tree.set_score(&mut self.slab, Item { key: old.key(), member }, slot, score);
            self.note_change(slot);
        }
        Some(old)
    }

    /// Removes a member. Returns its score; `None` if it did not exist.
    pub fn remove(&mut self, member: &[u8]) -> Option<Score> {
        let hash = self.hash(member);
        let slot = self.find(hash, member)?;
        let score = self.slab.score(slot);
        self.tree.remove(&self.slab, Item { key: score.key(), member }, slot);
        self.forget(hash, slot);
        Some(score)
    }

    /// Removes a slot that is no longer in the tree from index and slab.
    fn forget(&mut self, hash: u64, slot: Slot) {
        self.note_end(slot);
        let slab = &self.slab;
        let seed = self.seed;
        self.index.remove(hash, slot, |slot| xxh3_64_with_seed(slab.member(slot), seed));
        self.slab.remove(slot);
        if let Some(old) = self.slab.next_to_move(slot) {
            self.relocate(old);
        }
    }

    /// Moves a member to another slot.
    fn relocate(&mut self, old: Slot) {
        let member = self.slab.member(old).to_vec();
        let score = self.slab.score(old);
        let new = self.slab.insert(&member, score);
        self.note_move(old, new);
        self.index.replace(self.hash(&member), old, new);
        self.tree.rename(&self.slab, Item { key: score.key(), member: &member }, old, new);
        self.slab.remove(old);
    }

    /// Removes the first member.
    pub fn pop_first(&mut self) -> Option<(Vec<u8>, Score)> {
        (!self.is_empty()).then(|| self.pop(0))
    }

    /// Removes the last member.
    pub fn pop_last(&mut self) -> Option<(Vec<u8>, Score)> {
        self.len().checked_sub(1).map(|last| self.pop(last))
    }

    fn pop(&mut self, rank: usize) -> (Vec<u8>, Score) {
        let slot = self.tree.remove_rank(&self.slab, rank);
        let member = self.slab.member(slot).to_vec();
        let score = self.slab.score(slot);
        self.forget(self.hash(&member), slot);
        (member, score)
    }

    /// Removes the members with these ranks. Returns how many were removed.
    pub fn remove_ranks(&mut self, ranks: Range<usize>) -> usize {
        let ranks = self.clamp(ranks);
        if ranks.len() == self.len() && !self.has_rows() {
            let count = self.len();
            *self = Ranking::with_seed(self.seed);
            return count;
        }
        let mut gone = Vec::new();
        self.tree.remove_range(&self.slab, ranks, &mut gone);
        // No member moves before all are removed, because the slots in `gone` must stay valid.
        for slot in gone.iter().copied().map(Slot) {
            self.note_end(slot);
            let hash = self.hash(self.slab.member(slot));
            let slab = &self.slab;
            let seed = self.seed;
            self.index.remove(hash, slot, |slot| xxh3_64_with_seed(slab.member(slot), seed));
            self.slab.remove(slot);
        }
        for slot in gone.iter().copied().map(Slot) {
            if let Some(old) = self.slab.next_to_move(slot) {
                self.relocate(old);
            }
        }
        gone.len()
    }

    /// Limits a range of ranks to those that exist.
    fn clamp(&self, ranks: Range<usize>) -> Range<usize> {
        let end = ranks.end.min(self.len());
        ranks.start.min(end)..end
    }

    /// Allocated bytes for members, scores, index and order.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes_by_part().iter().sum::<usize>() + self.rows.memory_bytes()
    }

    /// The largest part of [`Ranking::memory_bytes`], which is cheap to read. It changes only with
    /// the members.
    #[must_use]
    pub fn main_memory_bytes(&self) -> usize {
        self.slab.allocated_bytes() + self.index.memory_bytes() + self.tree.memory_bytes()
    }

    /// [`Ranking::memory_bytes`] by part: slab, index, tree. The data for [`Ranking::save`] is in
    /// none of them.
    #[must_use]
    pub fn memory_bytes_by_part(&self) -> [usize; 3] {
        [self.slab.memory_bytes(), self.index.memory_bytes(), self.tree.memory_bytes()]
    }

    /// A hash of the whole structure, including slots and node numbers. It is the same on replicas
    /// that executed the same operations.
    #[must_use]
    pub fn structure_hash(&self) -> u64 {
        let mut hash = xxh3_64_with_seed(&[], self.seed);
        self.tree.words(&mut |word| hash = xxh3_64_with_seed(&word.to_le_bytes(), hash));
        for (member, score) in self.iter(0..self.len()) {
            hash = xxh3_64_with_seed(member, hash ^ score.to_bits());
        }
        hash
    }

    /// Checks everything: O(n), for tests and the simulator.
    ///
    /// # Panics
    /// If an invariant of the ranking or one of its parts is violated.
    pub fn check_invariants(&self) {
        self.tree.check_invariants(&self.slab);
        assert_eq!(self.index.len(), self.len(), "index and tree hold the same number");
        self.index.check_invariants(|slot| self.hash(self.slab.member(slot)));
        self.slab.check_invariants(self.len());
        self.check_rows();
        for (member, score) in self.iter(0..self.len()) {
            assert_eq!(self.score(member), Some(score), "what the tree has, the index finds");
        }
    }
}
