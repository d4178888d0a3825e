//! Breadth-first search: all configurations at once, return by return.
//!
//! **Idea.** At each return, keep every configuration in which the returning operation is placed,
//! and place other operations only if that is necessary. If no configuration is left, there is no
//! order. Nothing before the current return is needed anymore. So a long history takes only as much
//! memory as its busiest moment, while the depth-first search would remember more and more
//! failures. But at a busy moment there can be too many configurations. Then this search gives up.
//!
//! **Invariant:** `current` covers every configuration that an order can have at the current
//! return.
//!
//! Source: Lowe, *Testing for linearizability*, 2017 §3 (just-in-time linearization). Deviations:
//! the rules of [`Moves`]; of configurations that differ only in their spent operations, only the
//! smallest remain.

use super::configs::{Config, Configs};
use super::end::{End, NoOrder};
use super::machine::INITIAL;
use super::moves::{Moves, Space};
use super::order::{HIDDEN, straighten};
use super::prefix_tree::{PrefixTree, ROOT};
use super::spent::NOTHING;
use super::timeline::Kind;
use super::window::{Window, word_and_bit};
use crate::limits::{Budget, Exhausted, Held};
use crate::sort::sort_by_key;

/// A configuration and how it was reached.
#[derive(Clone, Copy)]
struct Head {
    state: u32,
    spent: u32,
    /// Overwrites before this operation are free.
    freed: u32,
    /// The last link of its order in the prefix tree.
    link: u32,
    /// Number of placed operations.
    placed: u32,
}

/// The configurations at a return.
struct Configurations<'a> {
    heads: Vec<Head>,
    /// The bit sets of all configurations, one after another.
    done: Vec<u64>,
    words: usize,
    paid: usize,
    held: Held<'a, 'a>,
}

impl<'a> Configurations<'a> {
    fn new(words: usize, budget: &'a Budget<'a>) -> Result<Self, Exhausted> {
        Ok(Configurations {
            heads: Vec::new(),
            done: Vec::new(),
            words,
            paid: 0,
            held: budget.hold(0)?,
        })
    }

    fn push(&mut self, head: Head, done: &[u64]) -> Result<(), Exhausted> {
        if self.heads.len() == self.paid {
            let more = self.paid.max(16);
            self.held.grow((more * (std::mem::size_of::<Head>() + 8 * self.words)) as u64)?;
            self.paid += more;
        }
        self.heads.push(head);
        self.done.extend(done);
        Ok(())
    }

    fn done(&self, at: usize) -> &[u64] {
        &self.done[at * self.words..][..self.words]
    }

    fn replace(&mut self, at: usize, head: Head, done: &[u64]) {
        self.heads[at] = head;
        self.done[at * self.words..][..self.words].copy_from_slice(done);
    }

    fn truncate(&mut self, len: usize) {
        self.heads.truncate(len);
        self.done.truncate(len * self.words);
    }

    fn clear(&mut self) {
        self.heads.clear();
        self.done.clear();
    }
}

pub struct BreadthFirst<'a> {
    window: Window<'a>,
    /// The configurations at the current return, and those that they lead to.
    current: Configurations<'a>,
    /// The configurations after the current return.
    next: Configurations<'a>,
    /// The configurations in `current` after their reads were placed.
    visited: Configs<'a>,
    arrived: Configs<'a>,
    tree: PrefixTree<'a>,
    moves: Moves,
    /// A buffer for the slots of free overwrites.
    free: Vec<u64>,
    placed: usize,
}

impl<'a> BreadthFirst<'a> {
    /// A search at the first return.
    pub fn new(space: &Space<'a>) -> Result<Self, Exhausted> {
        let words = space.timeline.words;
        let budget = space.budget;
        let mut current = Configurations::new(words, budget)?;
        current.push(
            Head { state: INITIAL, spent: NOTHING, freed: 0, link: ROOT, placed: 0 },
            &vec![0; words],
        )?;
        Ok(BreadthFirst {
            window: Window::new(space.timeline),
            current,
            next: Configurations::new(words, budget)?,
            visited: Configs::new(words, budget)?,
            arrived: Configs::new(words, budget)?,
            tree: PrefixTree::new(budget)?,
            moves: Moves::default(),
            free: vec![0; words],
            placed: 0,
        })
    }

    /// The maximum number of operations that were placed.
    pub fn placed(&self) -> usize {
        self.placed
    }

    /// Continues the search until it ends, or until a return has more than `most` configurations.
    pub fn run(&mut self, space: &mut Space<'a>, most: usize) -> Result<Option<End>, Exhausted> {
        while !self.window.is_at_end() {
            if !self.pass_front(space, most)? {
                return Ok(None);
            }
            if self.next.heads.is_empty() {
                let farthest = self.current.heads.iter().rev().max_by_key(|head| head.placed);
                let order = farthest.map_or_else(Vec::new, |head| self.tree.order(head.link));
                let order = straighten(space.timeline, &order);
                return Ok(Some(End::NoOrder(NoOrder { order, front: self.window.front() })));
            }
            self.window.advance();
            std::mem::swap(&mut self.current, &mut self.next);
            self.sort_by_spent(space)?;
            if self.tree.needs_collection() {
                self.tree.collect(self.current.heads.iter_mut().map(|head| &mut head.link));
            }
        }
        let link = self.current.heads.first().map_or(ROOT, |head| head.link);
        Ok(Some(End::Order(straighten(space.timeline, &self.tree.order(link)))))
    }

    /// Fills `next` from `current`. Returns false if there are too many configurations.
    fn pass_front(&mut self, space: &mut Space<'a>, most: usize) -> Result<bool, Exhausted> {
        self.next.clear();
        self.visited.clear();
        self.arrived.clear();

        let front = self.window.front_op();
        let (word, bit) = word_and_bit(self.window.front_slot());
        let mut done = vec![0; space.timeline.words];
        let is_overwrite = space.timeline.kind(front) == Kind::Overwrite;

        // Moves append further configurations to the ones that this round began with.
        let came = self.current.heads.len();
        let mut at = 0;
        while at < self.current.heads.len() {
            space.budget.step(1)?;
            if at > most {
                self.current.truncate(came);
                return Ok(false);
            }

            done.copy_from_slice(self.current.done(at));
            let mut head = self.current.heads[at];
            self.place_reads(space, &mut head, &mut done)?;
            self.current.replace(at, head, &done);
            self.placed = self.placed.max(head.placed as usize);
            at += 1;

            if done[word] & bit != 0 {
                self.arrive(space, head, &mut done)?;
                continue;
            }
            if !insert(&mut self.visited, &self.window, space, &head, &done, &mut self.free)? {
                continue;
            }

            // The configurations that a move leads to need not pass the return as well: passing
            // first and moving later gives the same result.
            if is_overwrite && front < head.freed && at <= came {
                let link = self.tree.push(head.link, front | HIDDEN)?;
                done[word] |= bit;
                self.arrive(space, Head { link, placed: head.placed + 1, ..head }, &mut done)?;
            }

            let after = space.machine.step(head.state, front)?;
            self.moves.find(space, &self.window, head.state, head.spent, &done, after.is_some())?;
            self.expand(space, head, &mut done)?;
            if let Some(state) = after {
                let link = self.tree.push(head.link, front)?;
                done[word] |= bit;
                let freed = if is_overwrite { self.called(space) } else { head.freed };
                let head = Head { state, freed, link, placed: head.placed + 1, ..head };
                self.arrive(space, head, &mut done)?;
            }
        }
        Ok(true)
    }

    fn place_reads(
        &mut self,
        space: &mut Space<'a>,
        head: &mut Head,
        done: &mut [u64],
    ) -> Result<(), Exhausted> {
        for (word, done) in done.iter_mut().enumerate() {
            let mut rest = self.window.reads_in(word) & !*done;
            while rest != 0 {
                let bit = rest.trailing_zeros();
                rest &= rest - 1;
                let op = self.window.op_at(word, bit);
                if space.machine.peek(head.state, op)?.is_legal {
                    head.link = self.tree.push(head.link, op)?;
                    head.placed += 1;
                    *done |= 1 << bit;
                }
            }
        }
        Ok(())
    }

    /// Extends `current` with the configurations that the moves lead to.
    fn expand(
        &mut self,
        space: &mut Space<'a>,
        head: Head,
        done: &mut [u64],
    ) -> Result<(), Exhausted> {
        for op in self.moves.ops() {
            let state = space.machine.step(head.state, op)?.expect("only legal moves are found");
            let slot = space.timeline.slot[op as usize];
            let link = self.tree.push(head.link, op)?;
            let is_overwrite = space.timeline.kind(op) == Kind::Overwrite;
            let freed = if is_overwrite { self.called(space) } else { head.freed };
            let head = Head { state, freed, link, placed: head.placed + 1, ..head };
            if space.timeline.is_certain(op) {
                let (word, bit) = word_and_bit(slot);
                done[word] |= bit;
                self.current.push(head, done)?;
                done[word] &= !bit;
            } else {
                let spent = space.spent.with(head.spent, slot)?;
                self.current.push(Head { spent, ..head }, done)?;
            }
        }
        Ok(())
    }

    /// Adds a configuration to `next` in which the returning operation is placed.
    fn arrive(&mut self, space: &Space<'a>, head: Head, done: &mut [u64]) -> Result<(), Exhausted> {
        let (word, bit) = word_and_bit(self.window.front_slot());
        let is_new = insert(&mut self.arrived, &self.window, space, &head, done, &mut self.free)?;
        done[word] &= !bit;
        if is_new { self.next.push(head, done) } else { Ok(()) }
    }

    /// Number of operations that were called before the current return.
    fn called(&self, space: &Space<'a>) -> u32 {
        space.timeline.called[self.window.front() as usize]
    }

    /// Sorts configurations with fewer spent operations first, because they cover others.
    fn sort_by_spent(&mut self, space: &Space<'a>) -> Result<(), Exhausted> {
        if self.current.heads.iter().all(|head| head.spent == NOTHING) {
            return Ok(());
        }
        let mut order: Vec<u32> = (0..self.current.heads.len() as u32).collect();
        sort_by_key(&mut order, &|at| {
            space.spent.len(self.current.heads[at as usize].spent).into()
        });
        self.next.clear();
        for at in order {
            self.next.push(self.current.heads[at as usize], self.current.done(at as usize))?;
        }
        std::mem::swap(&mut self.current, &mut self.next);
        Ok(())
    }
}

/// Adds a configuration at the current return, unless it is covered. Returns whether it was added.
fn insert(
    configs: &mut Configs<'_>,
    window: &Window<'_>,
    space: &Space<'_>,
    head: &Head,
    done: &[u64],
    free: &mut [u64],
) -> Result<bool, Exhausted> {
    window.free(done, head.freed, free);
    let front = window.front();
    let overwrites = window.overwrites();
    let config = Config { front, state: head.state, spent: head.spent, done, free, overwrites };
    configs.insert(config, &space.spent)
}
