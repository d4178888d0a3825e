//! Sets of *spent* operations: operations of unknown outcome that a search has placed in its order.
//!
//! **Idea.** Such operations stay open forever, so there would not be enough slots for them. But
//! among operations that behave the same, only the number of placed ones matters, because the
//! earliest can replace any other. So a set consists of one count per group, and sets are interned.

use crate::index::{Index, hash_of};
use crate::limits::{Budget, Exhausted, Held};

/// The number of a set. Equal sets have equal numbers.
pub type SpentId = u32;

pub const NOTHING: SpentId = 0;

/// All sets that occurred.
pub struct Spent<'a> {
    /// For each set, the groups with their counts, sorted by group.
    sets: Vec<Box<[(u32, u32)]>>,
    index: Index<'a>,
    held: Held<'a, 'a>,
}

impl<'a> Spent<'a> {
    pub fn new(budget: &'a Budget<'a>) -> Result<Self, Exhausted> {
        let mut spent =
            Spent { sets: Vec::new(), index: Index::new(budget)?, held: budget.hold(0)? };
        spent.intern(Vec::new())?;
        Ok(spent)
    }

    pub fn count(&self, set: SpentId, group: u32) -> u32 {
        let set = &self.sets[set as usize];
        set.binary_search_by_key(&group, |(group, _)| *group).map_or(0, |at| set[at].1)
    }

    /// The number of operations in a set.
    pub fn len(&self, set: SpentId) -> u32 {
        self.sets[set as usize].iter().map(|(_, count)| count).sum()
    }

    /// The set with one more operation of a group.
    pub fn with(&mut self, set: SpentId, group: u32) -> Result<SpentId, Exhausted> {
        let mut set = self.sets[set as usize].to_vec();
        match set.binary_search_by_key(&group, |(group, _)| *group) {
            Ok(at) => set[at].1 += 1,
            Err(at) => set.insert(at, (group, 1)),
        }
        self.intern(set)
    }

    /// Whether `part` is a subset of `whole`.
    pub fn within(&self, part: SpentId, whole: SpentId) -> bool {
        part == whole
            || self.sets[part as usize]
                .iter()
                .all(|(group, count)| *count <= self.count(whole, *group))
    }

    fn intern(&mut self, set: Vec<(u32, u32)>) -> Result<SpentId, Exhausted> {
        let hash = hash_of(&set[..]);
        if let Some(id) = self.index.find(hash, |id| *self.sets[id as usize] == set[..]) {
            return Ok(id);
        }
        let id = self.sets.len() as SpentId;
        self.held.grow(16 + 8 * set.len() as u64)?;
        self.index.add(hash, id)?;
        self.sets.push(set.into_boxed_slice());
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::{NOTHING, Spent};
    use crate::limits::Budget;

    #[test]
    fn sets_count_and_compare() {
        let budget = Budget::unlimited();
        let mut spent = Spent::new(&budget).unwrap();
        let a = spent.with(NOTHING, 7).unwrap();
        let b = spent.with(NOTHING, 3).unwrap();
        let ab = spent.with(a, 3).unwrap();
        assert_eq!(spent.with(b, 7), Ok(ab));
        let aab = spent.with(ab, 7).unwrap();
        assert_eq!([3, 5, 7].map(|group| spent.count(aab, group)), [1, 0, 2]);
        assert_eq!(spent.len(aab), 3);
        assert!(spent.within(NOTHING, a) && spent.within(a, ab) && spent.within(ab, aab));
        assert!(!spent.within(a, b) && !spent.within(aab, ab));
    }
}
