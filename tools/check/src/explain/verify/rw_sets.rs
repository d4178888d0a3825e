//! Derives from values which write each operation read, and the causes of each operation.
//!
//! **Idea.** If each value of a register is written once, a read identifies its write. A set whose
//! elements are added once is equivalent to one register per element. The causes of an operation
//! are its session's earlier operations, the writes that it read, and their causes. One number per
//! session describes them, because a cause includes all earlier operations of its session.
//!
//! **Invariant:** there are facts only if all operations have known values, every write has the
//! same effect in any state, and no value that was read has two writers. For such histories, these
//! are the minimal causes in any execution (Bouajjani et al. 2017, §4).

use super::operations::Operations;
use super::{Flaw, NotConfirmed};
use crate::history::OpId;
use crate::limits::Budget;
use crate::model::{Access, Item};
use rustc_hash::{FxHashMap, FxHashSet};

/// The operations of each session, in order.
pub struct Sessions {
    /// By session.
    pub ops: Vec<Vec<OpId>>,
    /// For each operation, its position within the session.
    pub positions: Vec<u32>,
}

impl Sessions {
    /// All operations that happened or may have happened.
    pub fn of(operations: &Operations<'_>) -> Sessions {
        let mut ops = vec![Vec::new(); operations.history.sessions.len()];
        let mut positions = vec![0; operations.history.ops.len()];
        for item in &operations.items {
            let session: &mut Vec<OpId> = &mut ops[item.session.0 as usize];
            positions[item.id.at()] = session.len() as u32;
            session.push(item.id);
        }
        Sessions { ops, positions }
    }
}

/// An object, or an element of a set.
pub type Cell = (u32, Option<u32>);

/// The reads and writes of each operation.
pub struct ReadWriteSets {
    /// For each operation, what it read and from which write. `None` is the initial value.
    pub reads: Vec<Vec<(Cell, Option<OpId>)>>,
    /// For each operation, what it wrote.
    pub writes: Vec<Vec<Cell>>,
}

/// For each operation, the number of operations of each session among its causes.
pub type Causes = Vec<Vec<u32>>;

impl ReadWriteSets {
    /// Derives the facts. `None` if values do not determine them.
    ///
    /// # Errors
    /// If an operation read a value that nobody wrote, or if the budget is exhausted.
    pub fn of(
        operations: &Operations<'_>,
        budget: &Budget<'_>,
    ) -> Result<Option<ReadWriteSets>, NotConfirmed> {
        let count = operations.history.ops.len();
        let mut writers: FxHashMap<(Cell, u32), Option<OpId>> = FxHashMap::default();
        let mut elements: FxHashMap<u32, Vec<u32>> = FxHashMap::default();
        let mut rw_sets =
            ReadWriteSets { reads: vec![Vec::new(); count], writes: vec![Vec::new(); count] };

        // All writes come first, because a read can precede its source in the history.
        let mut found = Vec::with_capacity(operations.items.len());
        for item in &operations.items {
            let Some(accesses) = sure_accesses(operations, item) else { return Ok(None) };
            for access in &accesses {
                let (cell, value) = match access {
                    Access::Write { object, value } => ((*object, None), *value),
                    Access::Add { object, value } => ((*object, Some(*value)), *value),
                    _ => continue,
                };
                // Several writers of the same value cannot be distinguished.
                let others = writers.contains_key(&(cell, value));
                writers.insert((cell, value), (!others).then_some(item.id));
                if let (object, Some(element)) = cell {
                    elements.entry(object).or_default().push(element);
                }
                rw_sets.writes[item.id.at()].push(cell);
            }
            found.push((item.id, accesses));
        }

        for (id, accesses) in found {
            let reads = &mut rw_sets.reads[id.at()];
            for access in accesses {
                match access {
                    Access::Read { object, value: None } => reads.push(((object, None), None)),
                    Access::Read { object, value: Some(value) } => {
                        let cell = (object, None);
                        let Some(writer) = writers.get(&(cell, value)).ok_or(Flaw::Illegal(id))?
                        else {
                            return Ok(None);
                        };
                        reads.push((cell, Some(*writer)));
                    }
                    Access::Saw { object, values, .. } => {
                        let seen: FxHashSet<u32> = values.iter().copied().collect();
                        let known = elements.get(&object).map_or(&[][..], Vec::as_slice);
                        budget.step(known.len() as u64 + 1)?;
                        let is_known =
                            |value: &u32| writers.contains_key(&((object, Some(*value)), *value));
                        if !seen.iter().all(is_known) {
                            return Err(Flaw::Illegal(id).into());
                        }
                        for element in known {
                            let cell = (object, Some(*element));
                            let Some(writer) = writers[&(cell, *element)] else { return Ok(None) };
                            reads.push((cell, seen.contains(element).then_some(writer)));
                        }
                    }
                    _ => {}
                }
            }
        }

        Ok(Some(rw_sets))
    }

    /// The causes of each operation. `None` if an operation is among its own causes.
    pub fn causes(
        &self,
        sessions: &Sessions,
        session_of: &dyn Fn(OpId) -> usize,
    ) -> Option<Causes> {
        let mut causes: Causes = vec![Vec::new(); self.reads.len()];
        let mut done = vec![0_usize; sessions.ops.len()];
        let mut left: usize = sessions.ops.iter().map(Vec::len).sum();
        while left > 0 {
            let before = left;
            for (session, done) in done.iter_mut().enumerate() {
                while let Some(id) = sessions.ops[session].get(*done) {
                    let from = || self.reads[id.at()].iter().filter_map(|(_, write)| *write);
                    if from().any(|write| causes[write.at()].is_empty()) {
                        break;
                    }
                    let mut all = vec![0; sessions.ops.len()];
                    let previous = done.checked_sub(1).map(|at| sessions.ops[session][at]);
                    for cause in from().chain(previous) {
                        let pairs = all.iter_mut().zip(&causes[cause.at()]);
                        pairs.for_each(|(a, b)| *a = (*a).max(*b));
                        let of = session_of(cause);
                        all[of] = all[of].max(sessions.positions[cause.at()] + 1);
                    }
                    causes[id.at()] = all;
                    *done += 1;
                    left -= 1;
                }
            }
            if left == before {
                return None;
            }
        }
        Some(causes)
    }
}

/// The reads and writes of an operation, if all are known and its writes do not depend on the
/// state.
fn sure_accesses(operations: &Operations<'_>, item: &Item) -> Option<Vec<Access>> {
    let mut accesses = Vec::new();
    let mut blind = Vec::new();
    let is_known = operations.model.accesses(item.call, item.certain, &mut accesses)
        && operations.model.accesses(item.call, false, &mut blind);
    let is_write = |access: &&Access| matches!(access, Access::Write { .. } | Access::Add { .. });
    let is_sure = accesses.iter().filter(is_write).eq(blind.iter().filter(is_write));
    let is_plain = accesses.iter().all(|access| match access {
        Access::Read { .. } | Access::Write { .. } | Access::Add { .. } => true,
        Access::Saw { ordered, .. } => !ordered,
        _ => false,
    });
    (is_known && is_sure && is_plain).then_some(accesses)
}
