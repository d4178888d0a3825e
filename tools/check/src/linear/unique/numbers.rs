//! A map from the numbers of values to positions: a table if the numbers are dense, otherwise a
//! hash map.
//!
//! All objects of a model share the numbers of values. So a single object can have few values with
//! very different numbers.

use rustc_hash::FxHashMap;

/// The position of a missing number.
pub(super) const NOTHING: u32 = u32::MAX;

pub(super) enum Numbers {
    Close { base: u32, positions: Vec<u32> },
    Apart(FxHashMap<u32, u32>),
}

impl Numbers {
    /// An empty map for these numbers only.
    pub fn of(numbers: impl Iterator<Item = u32> + Clone) -> Self {
        let mut least = u32::MAX;
        let mut most = 0;
        let mut count = 0_usize;
        for number in numbers {
            least = least.min(number);
            most = most.max(number);
            count += 1;
        }
        if count == 0 {
            return Numbers::Apart(FxHashMap::default());
        }
        let width = (most - least) as usize + 1;
        if width <= 4 * count + 64 {
            Numbers::Close { base: least, positions: vec![NOTHING; width] }
        } else {
            Numbers::Apart(FxHashMap::with_capacity_and_hasher(count, Default::default()))
        }
    }

    /// The position, or [`NOTHING`].
    pub fn get(&self, number: u32) -> u32 {
        match self {
            Numbers::Close { base, positions } => {
                let at = number.checked_sub(*base).and_then(|at| positions.get(at as usize));
                at.copied().unwrap_or(NOTHING)
            }
            Numbers::Apart(positions) => positions.get(&number).copied().unwrap_or(NOTHING),
        }
    }

    /// Sets a position and returns the previous one.
    pub fn put(&mut self, number: u32, position: u32) -> u32 {
        match self {
            Numbers::Close { base, positions } => {
                std::mem::replace(&mut positions[(number - *base) as usize], position)
            }
            Numbers::Apart(positions) => positions.insert(number, position).unwrap_or(NOTHING),
        }
    }
}
