//! Reduces a history to the part that a violation needs.
//!
//! **Problem.** A checker reports operations that contradict one another, often many more than
//! necessary. People want to see as few as possible.
//!
//! **Idea.** Remove some operations, check again, and keep what still fails. First remove
//! everything after the failure, then whole keys, processes and sessions, then halves, quarters,
//! and so on, and finally single operations (delta debugging, Zeller & Hildebrandt 2002). The
//! caller provides the check, so this works for every model and level.
//!
//! **Removal.** Removing an operation means claiming that it never happened. This can create a new
//! violation: without its write, a read returns a value that nobody wrote. Two things prevent this.
//! [`Keep`] also removes the operations that depend on a removed one, so a violation in the
//! remaining part proves one in the whole history. And the caller should check for the same
//! anomaly, not for any violation.
//!
//! **Invariant:** the result was confirmed by the caller's check, or is the initial history. Ids
//! refer to the given history.

use super::keep::Keep;
use crate::history::{History, Op, OpId};
use crate::limits::{Budget, Exhausted};
use rustc_hash::FxHashMap;
use std::hash::Hash;

/// The result of shrinking.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shrunk {
    /// The operations that still show the violation, in ascending order.
    pub ops: Vec<OpId>,
    /// Whether all of them are necessary: without any one of them (and those that depend on it),
    /// there is no violation.
    pub is_minimal: bool,
    /// Number of checks.
    pub tries: usize,
}

/// Finds a minimal part of a history that still shows the violation.
///
/// Starts with `ops` and what they depend on, if this is sufficient, otherwise with the whole
/// history. `still_violates` is called with [`History::restrict`]ed histories and should check for
/// the same anomaly. Each check costs as many steps of the budget as it has operations. When the
/// budget is exhausted, the best part so far is returned.
pub fn shrink(
    history: &History,
    ops: &[OpId],
    keep: &Keep,
    still_violates: &mut dyn FnMut(&History) -> bool,
    budget: &Budget<'_>,
) -> Shrunk {
    let best: Vec<OpId> = history.iter().map(|(id, _)| id).collect();
    let mut search = Search { history, keep, still_violates, budget, best, tries: 0 };
    let is_minimal = search.run(ops).is_ok_and(|found| found);
    Shrunk { ops: search.best, is_minimal, tries: search.tries }
}

struct Search<'s, 'b> {
    history: &'s History,
    keep: &'s Keep,
    still_violates: &'s mut dyn FnMut(&History) -> bool,
    budget: &'s Budget<'b>,
    /// The smallest part so far that shows the violation.
    best: Vec<OpId>,
    tries: usize,
}

impl Search<'_, '_> {
    /// Returns whether a minimum was reached.
    fn run(&mut self, core: &[OpId]) -> Result<bool, Exhausted> {
        let core = self.keep.with_support(core);
        if core.is_empty() || !self.take(&core)? {
            let all = self.best.clone();
            if !self.violates(&all)? {
                return Ok(false);
            }
            self.shortest_prefix()?;
            self.without_groups(|op| op.key.clone())?;
            self.without_groups(|op| op.process)?;
            self.without_groups(|op| op.session)?;
        }
        let single: Vec<Vec<OpId>> = self.best.iter().map(|id| vec![*id]).collect();
        self.halves(single)?;
        self.one_by_one()?;
        Ok(true)
    }

    /// Finds the shortest prefix that shows the violation, by binary search. If a later operation
    /// can repair an earlier violation, the result is a prefix with a violation, but not
    /// necessarily the shortest one.
    fn shortest_prefix(&mut self) -> Result<(), Exhausted> {
        let all = self.best.clone();
        let mut passes = 0;
        let mut fails = all.len();
        while fails - passes > 1 {
            let middle = usize::midpoint(passes, fails);
            if self.take(&self.keep.closed_part(&all[..middle]))? {
                fails = middle;
            } else {
                passes = middle;
            }
        }
        Ok(())
    }

    /// Removes each group of operations with the same key, process or session, if it is not
    /// necessary.
    fn without_groups<G: Eq + Hash>(&mut self, group: impl Fn(&Op) -> G) -> Result<(), Exhausted> {
        let mut positions: FxHashMap<G, usize> = FxHashMap::default();
        let mut groups: Vec<Vec<OpId>> = Vec::new();
        for id in &self.best {
            let position = *positions.entry(group(self.history.op(*id))).or_insert(groups.len());
            if position == groups.len() {
                groups.push(Vec::new());
            }
            groups[position].push(*id);
        }
        self.halves(groups)
    }

    /// Removes parts of a list of groups, in smaller and smaller chunks.
    fn halves(&mut self, mut groups: Vec<Vec<OpId>>) -> Result<(), Exhausted> {
        let mut size = groups.len().div_ceil(2);
        while groups.len() > 1 {
            let mut at = 0;
            let mut is_smaller = false;
            while at < groups.len() {
                let mut out: Vec<OpId> =
                    groups.iter().skip(at).take(size).flatten().copied().collect();
                out.sort_unstable();
                let mut rest = self.best.clone();
                rest.retain(|id| out.binary_search(id).is_err());
                if self.take(&self.keep.closed_part(&rest))? {
                    is_smaller = true;
                    let best = &self.best;
                    groups.retain_mut(|group| {
                        group.retain(|id| best.binary_search(id).is_ok());
                        !group.is_empty()
                    });
                } else {
                    at += size;
                }
            }
            if size == 1 && !is_smaller {
                break;
            }
            size = size.div_ceil(2).min(groups.len().div_ceil(2)).max(1);
        }
        Ok(())
    }

    /// Removes single operations until all are necessary. Starts with later ones, because they
    /// depend on earlier ones.
    fn one_by_one(&mut self) -> Result<(), Exhausted> {
        let mut unchanged = 0;
        let mut at = self.best.len();
        while unchanged < self.best.len() {
            at = if at == 0 { self.best.len() - 1 } else { (at - 1).min(self.best.len() - 1) };
            let mut rest = self.best.clone();
            rest.remove(at);
            unchanged = if self.take(&self.keep.closed_part(&rest))? { 0 } else { unchanged + 1 };
        }
        Ok(())
    }

    /// Keeps `ops` if they are fewer and still show the violation.
    fn take(&mut self, ops: &[OpId]) -> Result<bool, Exhausted> {
        let is_better = ops.len() < self.best.len() && !ops.is_empty() && self.violates(ops)?;
        if is_better {
            self.best = ops.to_vec();
        }
        Ok(is_better)
    }

    fn violates(&mut self, ops: &[OpId]) -> Result<bool, Exhausted> {
        self.budget.step(ops.len() as u64)?;
        self.budget.poll()?;
        self.tries += 1;
        Ok((self.still_violates)(&self.history.restrict(ops)))
    }
}
