//! Reads.

use super::Ranking;
use crate::score::Score;
use crate::slab::{Slab, Slot};
use crate::tree::{Item, Tree};
use std::ops::Range;

impl Ranking {
    #[must_use]
    pub fn score(&self, member: &[u8]) -> Option<Score> {
        self.find(self.hash(member), member).map(|slot| self.slab.score(slot))
    }

    /// The number of members before this one; `None` if it does not exist.
    #[must_use]
    pub fn rank(&self, member: &[u8]) -> Option<usize> {
        let slot = self.find(self.hash(member), member)?;
        let key = self.slab.score(slot).key();
        Some(self.tree.rank(&self.slab, Item { key, member }, slot))
    }

    /// The member with this rank.
    #[must_use]
    pub fn select(&self, rank: usize) -> Option<(&[u8], Score)> {
        (rank < self.len()).then(|| {
            let (leaf, at) = self.tree.leaf_at(rank);
            pair(&self.slab, leaf.slot(at))
        })
    }

    /// The members with these ranks, from either end; ranks that do not exist are skipped.
    pub fn iter(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = (&[u8], Score)> {
        let ranks = self.clamp(ranks);
        Iter { slab: &self.slab, tree: &self.tree, ranks, front: &[], back: &[] }
    }

    /// The number of members with a lower score.
    #[must_use]
    pub fn count_below(&self, score: Score) -> usize {
        self.count_before(score, &[])
    }

    /// The number of members with a lower or equal score.
    #[must_use]
    pub fn count_to(&self, score: Score) -> usize {
        // The empty member is the lowest one, so everything before the next key's first position
        // has this score or a lower one.
        let next = score.key().checked_add(1).expect("the largest key belongs to no number");
        self.tree.count_before(&self.slab, Item { key: next, member: &[] })
    }

    /// The number of members before this score and these bytes, which need not exist.
    #[must_use]
    pub fn count_before(&self, score: Score, member: &[u8]) -> usize {
        self.tree.count_before(&self.slab, Item { key: score.key(), member })
    }

    /// Calls `each` for `count` members, and returns the cursor to continue with: see
    /// [`crate::Index::scan`]. Any replica with the same seed can continue.
    pub fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut each: impl FnMut(&'a [u8], Score),
    ) -> u64 {
        let name_of = |slot| (self.hash(self.slab.member(slot)), self.slab.member(slot));
        self.index.scan(cursor, count, name_of, |slot| {
            let (member, score) = pair(&self.slab, slot);
            each(member, score);
        })
    }
}

fn pair(slab: &Slab, slot: Slot) -> (&[u8], Score) {
    (slab.member(slot), slab.score(slot))
}

/// Iterates over leaves from both ends; finds the next leaf by its rank.
struct Iter<'a> {
    slab: &'a Slab,
    tree: &'a Tree,
    /// Ranks that were not returned yet, including those in `front` and `back`.
    ranks: Range<usize>,
    /// The rest of the leaf at the front; empty if the next leaf must be found first.
    front: &'a [u32],
    /// The rest of the leaf at the back.
    back: &'a [u32],
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a [u8], Score);

    fn next(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next()?;
        if self.front.is_empty() {
            let (leaf, at) = self.tree.leaf_at(rank);
            self.front = &leaf.slots()[at..];
        }
        let (slot, rest) =
            self.front.split_first().expect("a leaf holds the ranks that lead to it");
        self.front = rest;
        Some(pair(self.slab, Slot(*slot)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let rank = self.ranks.next_back()?;
        if self.back.is_empty() {
            let (leaf, at) = self.tree.leaf_at(rank);
            self.back = &leaf.slots()[..=at];
        }
        let (slot, rest) = self.back.split_last().expect("a leaf holds the ranks that lead to it");
        self.back = rest;
        Some(pair(self.slab, Slot(*slot)))
    }
}
