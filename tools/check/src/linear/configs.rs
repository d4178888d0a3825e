//! A set of configurations, compared exactly.
//!
//! **Idea.** A configuration contains everything that determines the future: which operations are
//! placed, and the state. All operations that returned before the front are placed. So the front
//! and one bit per slot determine which of the certain operations are placed; see
//! [`Timeline`](super::timeline::Timeline) and [`Spent`]. If two configurations differ only in
//! their spent operations of unknown outcome, the one with fewer can do everything that the other
//! one can. So a lookup also finds configurations that have spent fewer. In the same way, a free
//! overwrite (see [`Moves`](super::moves::Moves)) covers a placed one and one that is not placed.
//!
//! Source: Lowe, *Testing for linearizability*, 2017 §4 (the memo of visited configurations).
//! Deviations: the window and the comparison of spent operations.

use super::spent::{Spent, SpentId};
use crate::index::{Index, hash_of};
use crate::limits::{Budget, Exhausted, Held};

/// Everything that determines the future of a search.
#[derive(Clone, Copy)]
pub struct Config<'c> {
    /// The first return whose operation is not placed.
    pub front: u32,
    pub state: u32,
    /// The placed operations of unknown outcome.
    pub spent: SpentId,
    /// For each slot, whether the operation in it at the front is placed.
    pub done: &'c [u64],
    /// For each slot, whether it contains a free overwrite.
    pub free: &'c [u64],
    /// For each slot, whether it contains an overwrite.
    pub overwrites: &'c [u64],
}

/// A set of configurations.
pub struct Configs<'a> {
    /// For each configuration: front and state, the words of `done`, and those of `free`.
    keys: Vec<u64>,
    spent: Vec<SpentId>,
    /// Number of 64-bit words per key.
    stride: usize,
    index: Index<'a>,
    held: Held<'a, 'a>,
    /// Number of configurations that the budget has been charged for.
    paid: usize,
}

impl<'a> Configs<'a> {
    /// An empty set for configurations whose bit sets have this number of 64-bit words.
    pub fn new(words: usize, budget: &'a Budget<'a>) -> Result<Self, Exhausted> {
        let index = Index::new(budget)?;
        let held = budget.hold(0)?;
        Ok(Configs {
            keys: Vec::new(),
            spent: Vec::new(),
            stride: 2 * words + 1,
            index,
            held,
            paid: 0,
        })
    }

    pub fn len(&self) -> usize {
        self.spent.len()
    }

    /// Whether the set contains a configuration that can do everything that this one can.
    pub fn covers(&self, config: Config<'_>, spent: &Spent<'_>) -> bool {
        self.index.len() > 0 && self.find(hash(config), config, spent)
    }

    /// Adds a configuration, unless it is covered. Returns whether it was added.
    pub fn insert(&mut self, config: Config<'_>, spent: &Spent<'_>) -> Result<bool, Exhausted> {
        let hash = hash(config);
        if self.find(hash, config, spent) {
            return Ok(false);
        }
        if self.paid == self.len() {
            let more = self.paid.max(16);
            self.held.grow(more as u64 * (self.stride as u64 * 8 + 4))?;
            self.paid += more;
        }
        self.index.add(hash, self.spent.len() as u32)?;
        self.keys.push(head(config));
        self.keys.extend(config.done);
        self.keys.extend(config.free);
        self.spent.push(config.spent);
        Ok(true)
    }

    pub fn clear(&mut self) {
        self.keys.clear();
        self.spent.clear();
        self.index.clear();
    }

    fn find(&self, hash: u32, config: Config<'_>, spent: &Spent<'_>) -> bool {
        let is = |at: u32| {
            let key = &self.keys[at as usize * self.stride..][..self.stride];
            let (done, free) = key[1..].split_at(config.done.len());
            key[0] == head(config)
                && (0..done.len()).all(|word| {
                    let differs =
                        (config.done[word] ^ done[word]) | (config.free[word] & !free[word]);
                    differs & !free[word] == 0
                })
                && spent.within(self.spent[at as usize], config.spent)
        };
        self.index.find(hash, is).is_some()
    }
}

fn head(config: Config<'_>) -> u64 {
    u64::from(config.front) << 32 | u64::from(config.state)
}

/// A hash of the parts that are equal in configurations that cover one another.
fn hash(config: Config<'_>) -> u32 {
    let word = |at: usize| config.done[at] & !config.overwrites[at];
    (1..config.done.len())
        .fold(hash_of(&(head(config), word(0))), |hash, at| hash_of(&(hash, word(at))))
}

#[cfg(test)]
mod tests {
    use super::{Config, Configs};
    use crate::limits::Budget;
    use crate::linear::spent::{NOTHING, Spent};

    #[test]
    fn configurations_with_fewer_spent_operations_cover_others() {
        let budget = Budget::unlimited();
        let mut spent = Spent::new(&budget).unwrap();
        let a = spent.with(NOTHING, 0).unwrap();
        let b = spent.with(NOTHING, 1).unwrap();
        let ab = spent.with(a, 1).unwrap();
        let mut configs = Configs::new(2, &budget).unwrap();
        let [free, overwrites] = [&[0b1000, 0], &[0b1_1000, 0]];
        let config = |spent| Config { front: 3, state: 4, spent, done: &[1, 2], free, overwrites };
        assert_eq!(configs.insert(config(a), &spent), Ok(true));
        assert_eq!(configs.insert(config(ab), &spent), Ok(false));
        assert!(!configs.covers(config(b), &spent) && !configs.covers(config(NOTHING), &spent));
        assert_eq!(configs.insert(config(b), &spent), Ok(true));
        assert!(!configs.covers(Config { done: &[1, 3], ..config(ab) }, &spent));
        assert!(configs.covers(Config { done: &[0b1001, 2], free: &[0, 0], ..config(ab) }, &spent));
        assert!(configs.covers(Config { free: &[0, 0], ..config(ab) }, &spent));
        assert!(!configs.covers(Config { free: &[0b1_1000, 0], ..config(ab) }, &spent));
        assert!(!configs.covers(Config { done: &[0b1_0001, 2], ..config(ab) }, &spent));
        assert!(!configs.covers(Config { front: 4, ..config(ab) }, &spent));
        assert!(!configs.covers(Config { state: 3, ..config(ab) }, &spent));
        configs.clear();
        assert!(!configs.covers(config(a), &spent) && configs.len() == 0);
    }
}
