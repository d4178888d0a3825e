//! Creates a ranking from members in any order, as in rows on disk.
//!
//! **Problem:** inserting each member separately costs a walk through the tree, mostly with cache
//! misses. **Idea:** first only collect the members. Once all are there, sort them and build the
//! tree from the lowest one up.

use super::Ranking;
use super::batch::BATCH_LEN;
use crate::score::Score;
use crate::slab::Slot;

impl Ranking {
    /// Adds the new ones of `items` without ordering them, and calls `each` for them; existing
    /// members are not changed. Before [`Ranking::put_in_order`], only [`Ranking::score`],
    /// [`Ranking::scores`] and this function may be called.
    ///
    /// # Panics
    /// If the ranking has ordered members, or is full, like [`Ranking::insert`].
    pub fn gather(&mut self, items: &[(&[u8], Score)], mut each: impl FnMut(&[u8], Score)) {
        assert!(self.is_empty(), "members are gathered before there is an order");
        for items in items.chunks(BATCH_LEN) {
            let stage = self.stage(items.iter().map(|(member, _)| *member));
            for (hash, (member, score)) in stage.hashes().iter().zip(items) {
                if self.find(*hash, member).is_none() {
                    self.take_in(*hash, member, *score);
                    each(member, *score);
                }
            }
        }
    }

    /// Orders all members that [`Ranking::gather`] has added. This temporarily needs 16 more bytes
    /// for each member.
    pub fn put_in_order(&mut self) {
        let mut keys: Vec<(u64, Slot)> = Vec::with_capacity(self.index.len());
        keys.extend(self.slab.slots().map(|slot| (self.slab.score(slot).key(), slot)));
        keys.sort_unstable_by_key(|(key, _)| *key);
        for equal in keys.chunk_by_mut(|previous, next| previous.0 == next.0) {
            if equal.len() > 1 {
                equal.sort_unstable_by_key(|(_, slot)| self.slab.member(*slot));
            }
        }
        keys.iter().for_each(|(key, slot)| self.tree.append(&self.slab, *key, *slot));
    }
}
