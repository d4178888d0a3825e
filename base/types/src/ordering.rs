//! Sorts lists and collects maps with little machine code.
//!
//! **Problem.** The sort of the standard library has about 10 KiB of machine code, and is compiled again for each
//! closure. Each `collect` into a `BTreeMap` contains such a sort, too. **Idea.** One sort of positions serves all
//! lists, and maps are filled by insertion. Both are slower, so use the standard library for the data of clients.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Stable sorts that share their machine code. The results equal those of `sort_by` and `sort_by_key`.
pub trait SharedSort<T> {
    /// Sorts in the order of `compare`.
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by ascending keys.
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|left, right| key(left).cmp(&key(right)));
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |left, right| compare(&self[left], &self[right]));
        for (left, right) in swaps {
            self.swap(left, right);
        }
    }
}

/// The swaps that sort a list of `len` items. `compare` gets two positions in the unsorted list.
fn sorting_swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    // For each position, where its item comes from.
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|left, right| compare(*left, *right));
    let mut swaps = Vec::new();
    for start in 0..len {
        // The item from `start` moves along its cycle. A finished position becomes its own source.
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swaps.push((position, source));
            position = source;
        }
    }
    swaps
}

/// Collects pairs without sorting them first.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// The same map as from `collect`: the last value of a key counts.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, CollectMap, SharedSort};
    use proptest::collection::vec;
    use proptest::proptest;

    proptest! {
        #[test]
        fn the_sort_equals_the_stable_sort(mut pairs in vec((0..9_u8, 0..99_u8), 0..60)) {
            let mut expected = pairs.clone();
            expected.sort_by_key(|(key, _)| *key);
            pairs.shared_sort_by_key(|(key, _)| *key);
            assert_eq!(pairs, expected);
        }

        #[test]
        fn the_map_equals_the_collected_one(pairs in vec((0..9_u8, 0..99_u8), 0..20)) {
            assert_eq!(pairs.iter().copied().collect_map(), BTreeMap::from_iter(pairs));
        }
    }
}
