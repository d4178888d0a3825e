//! Creates a ranking from members that are already in order, as in a snapshot.

use super::Ranking;
use crate::score::Score;
use crate::tree::Item;
use std::fmt;

/// The members were not in order, or one occurred twice. `at` starts at 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotSorted {
    /// This member should come before the previous one.
    OutOfOrder { at: usize },
    /// This member occurred before, with another score.
    Twice { at: usize },
}

impl fmt::Display for NotSorted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotSorted::OutOfOrder { at } => {
                write!(f, "member {at} does not come after the one before it")
            }
            NotSorted::Twice { at } => write!(f, "member {at} stands there twice"),
        }
    }
}

impl std::error::Error for NotSorted {}

impl Ranking {
    /// Creates a ranking from these members. The nodes keep some free space for later members.
    ///
    /// # Errors
    /// [`NotSorted`] for the first member that is out of order or occurs for the second time.
    ///
    /// # Panics
    /// If the ranking is full, like [`Ranking::insert`].
    pub fn from_sorted<'a>(
        seed: u64,
        items: impl IntoIterator<Item = (&'a [u8], Score)>,
    ) -> Result<Self, NotSorted> {
        let mut ranking = Ranking::with_seed(seed);
        let mut last: Option<Item<'a>> = None;
        for (at, (member, score)) in items.into_iter().enumerate() {
            let item = Item { key: score.key(), member };
            if last.is_some_and(|last| (last.key, last.member) >= (item.key, item.member)) {
                return Err(NotSorted::OutOfOrder { at });
            }
            last = Some(item);
            let hash = ranking.hash(member);
            if ranking.find(hash, member).is_some() {
                return Err(NotSorted::Twice { at });
            }
            let slot = ranking.take_in(hash, member, score);
            ranking.tree.append(&ranking.slab, item.key, slot);
        }
        Ok(ranking)
    }
}
