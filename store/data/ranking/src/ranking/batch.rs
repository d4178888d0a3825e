//! Operations on several members at once.
//!
//! One operation is a chain of cache misses, each waiting for the one before. The operations of a
//! batch do not depend on one another, so they advance together, stage by stage: all hashes, all
//! buckets, all entries, then the tree level by level. Each stage is a loop of reads that the
//! processor overlaps.
//!
//! For changes, only the reads are done in stages. Then the changes are made one by one, in order,
//! with the data already in the cache. The reads do not affect the result, so a batch does exactly
//! what its single operations would do.

use super::Ranking;
use crate::score::Score;
use crate::slab::Slot;
use crate::tree::Item;
use std::hint::black_box;

/// Number of operations that advance together: about as many reads as a core can have in flight.
pub(super) const BATCH_LEN: usize = 16;

/// Intermediate results for up to [`BATCH_LEN`] members.
pub(super) struct Stage {
    hashes: [u64; BATCH_LEN],
    slots: [Option<Slot>; BATCH_LEN],
    len: usize,
}

impl Stage {
    /// The hashes of the members, in their order.
    pub(super) fn hashes(&self) -> &[u64] {
        &self.hashes[..self.len]
    }
}

impl Ranking {
    /// Computes hashes, and finds candidates: the first slot in the bucket with a matching tag.
    pub(super) fn stage<'m>(&self, members: impl ExactSizeIterator<Item = &'m [u8]>) -> Stage {
        let mut stage =
            Stage { hashes: [0; BATCH_LEN], slots: [None; BATCH_LEN], len: members.len() };
        for (hash, member) in stage.hashes.iter_mut().zip(members) {
            *hash = self.hash(member);
        }
        let hashes = &stage.hashes[..stage.len];
        black_box(hashes.iter().fold(0, |sum, hash| sum ^ self.index.touch(*hash)));
        for (slot, hash) in stage.slots.iter_mut().zip(hashes) {
            *slot = self.index.find(*hash, |_| true);
        }
        black_box(stage.slots.iter().flatten().fold(0, |sum, slot| sum ^ self.slab.touch(*slot)));
        stage
    }

    /// Replaces the candidates with the correct slots.
    fn resolve(&self, stage: &mut Stage, members: &[&[u8]]) {
        for (at, member) in members.iter().enumerate() {
            if stage.slots[at].is_some_and(|slot| self.slab.member(slot) != *member) {
                stage.slots[at] = self.find(stage.hashes[at], member);
            }
        }
    }

    /// Reads the paths through the tree to the current scores of these members, and to their next
    /// ones.
    fn prefetch_paths(&self, stage: &Stage, next: impl Fn(usize, Option<Score>) -> Option<Score>) {
        let mut keys = [0; BATCH_LEN * 2];
        let mut count = 0;
        for (at, slot) in stage.slots[..stage.len].iter().enumerate() {
            let old = slot.map(|slot| self.slab.score(slot));
            for score in [old, next(at, old)].into_iter().flatten() {
                keys[count] = score.key();
                count += 1;
            }
        }
        black_box(self.tree.read_ahead(&keys[..count], &mut [0; BATCH_LEN * 2][..count]));
    }

    /// Reads what later lookups or changes of these members will need, to have it in the cache; the
    /// only effect is speed. `next` returns the new score of a member from its index and current
    /// score, if it will get one.
    pub fn read_ahead(
        &self,
        members: &[&[u8]],
        next: impl Fn(usize, Option<Score>) -> Option<Score>,
    ) {
        for (start, members) in (0..).step_by(BATCH_LEN).zip(members.chunks(BATCH_LEN)) {
            let stage = self.stage(members.iter().copied());
            self.prefetch_paths(&stage, |at, old| next(start + at, old));
        }
    }

    /// Calls [`Ranking::insert`] for each of `items`, in order, and adds the results to `old`.
    ///
    /// # Panics
    /// Like [`Ranking::insert`]; the items before were inserted.
    pub fn insert_batch(&mut self, items: &[(&[u8], Score)], old: &mut Vec<Option<Score>>) {
        old.reserve(items.len());
        for items in items.chunks(BATCH_LEN) {
            let stage = self.stage(items.iter().map(|(member, _)| *member));
            self.prefetch_paths(&stage, |at, _| Some(items[at].1));
            for (at, (member, score)) in items.iter().enumerate() {
                let found = self.find(stage.hashes[at], member);
                old.push(self.set(stage.hashes[at], found, member, *score));
            }
        }
    }

    /// Adds the result of [`Ranking::rank`] for each of `members` to `out`.
    pub fn ranks(&self, members: &[&[u8]], out: &mut Vec<Option<usize>>) {
        out.reserve(members.len());
        for members in members.chunks(BATCH_LEN) {
            let mut stage = self.stage(members.iter().copied());
            self.resolve(&mut stage, members);
            let none = (Item { key: 0, member: &[][..] }, Slot(0));
            let mut there = [none; BATCH_LEN];
            let mut count = 0;
            for (slot, member) in stage.slots.iter().zip(members) {
                if let Some(slot) = *slot {
                    there[count] = (Item { key: self.slab.score(slot).key(), member }, slot);
                    count += 1;
                }
            }
            let mut ranks = [0; BATCH_LEN];
            let mut nodes = [0; BATCH_LEN];
            self.tree.ranks(&self.slab, &there[..count], &mut ranks[..count], &mut nodes[..count]);
            let mut found = ranks.iter().copied();
            out.extend(stage.slots[..stage.len].iter().map(|slot| slot.and_then(|_| found.next())));
        }
    }

    /// Adds the result of [`Ranking::score`] for each of `members` to `out`.
    pub fn scores(&self, members: &[&[u8]], out: &mut Vec<Option<Score>>) {
        out.reserve(members.len());
        for members in members.chunks(BATCH_LEN) {
            let mut stage = self.stage(members.iter().copied());
            self.resolve(&mut stage, members);
            out.extend(
                stage.slots[..stage.len].iter().map(|slot| slot.map(|slot| self.slab.score(slot))),
            );
        }
    }
}
