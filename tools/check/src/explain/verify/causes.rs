//! Verifies causal consistency and causal convergence, with the causes that follow from values.
//!
//! **Causal (CC):** let an operation read a value from a write `w`. Its causes must not include
//! another write of the same object that itself has `w` among its causes. If it read the initial
//! value, its causes must not include any write of this object. **Convergence (CCv):** one order of
//! all operations respects causes. Of the writes among an operation's causes, the last one of each
//! object is the one that the operation read.
//!
//! Source: Bouajjani et al. 2017, §4.2 and §5. An operation that reads several objects can
//! contradict itself in ways that only a search finds. For such operations, causal consistency is
//! not confirmed.

use super::operations::Operations;
use super::rw_sets::{Causes, Cell, ReadWriteSets, Sessions};
use super::{Flaw, NotConfirmed, Why};
use crate::history::OpId;
use crate::level::Level;
use crate::limits::Budget;
use crate::verdict::Relation;
use rustc_hash::FxHashMap;

/// The causes of all operations, with indexes for lookups.
pub struct Known {
    session_of: Vec<usize>,
    sessions: Sessions,
    rw_sets: ReadWriteSets,
    causes: Causes,
    /// The writes of each cell by each session, in the session's order.
    writers: FxHashMap<(Cell, usize), Vec<OpId>>,
}

impl Known {
    /// Derives the causes from the values.
    ///
    /// # Errors
    /// If values do not determine the causes, an operation read a value that nobody wrote, or an
    /// operation is among its own causes.
    pub fn of(
        operations: &Operations<'_>,
        level: Level,
        budget: &Budget<'_>,
    ) -> Result<Known, NotConfirmed> {
        let sessions = Sessions::of(operations);
        let rw_sets = ReadWriteSets::of(operations, budget)?.ok_or(Why::NoMethod(level))?;
        let session_of = |id: OpId| operations.history.op(id).session.0 as usize;
        let first = operations.items.first().map_or(OpId(0), |item| item.id);
        let causes = rw_sets.causes(&sessions, &session_of).ok_or(Flaw::Illegal(first))?;
        let mut writers: FxHashMap<(Cell, usize), Vec<OpId>> = FxHashMap::default();
        for item in &operations.items {
            for cell in &rw_sets.writes[item.id.at()] {
                writers.entry((*cell, session_of(item.id))).or_default().push(item.id);
            }
        }
        let session_of = operations.history.ops.iter().map(|op| op.session.0 as usize).collect();
        Ok(Known { session_of, sessions, rw_sets, causes, writers })
    }

    pub fn is_cause(&self, a: OpId, b: OpId) -> bool {
        self.sessions.positions[a.at()] < self.causes[b.at()][self.session_of[a.at()]]
    }

    /// The last write of the cell by each session among the causes of an operation.
    fn last_writes(&self, of: OpId, cell: Cell) -> impl Iterator<Item = OpId> {
        self.causes[of.at()].iter().enumerate().filter_map(move |(session, count)| {
            let writers = self.writers.get(&(cell, session))?;
            let known =
                writers.partition_point(|write| self.sessions.positions[write.at()] < *count);
            known.checked_sub(1).map(|last| writers[last])
        })
    }
}

/// Checks that the history is causally consistent.
pub fn causal(operations: &Operations<'_>, budget: &Budget<'_>) -> Result<(), NotConfirmed> {
    let known = Known::of(operations, Level::Causal, budget)?;
    let mut is_plain = true;
    for item in &operations.items {
        let reads = &known.rw_sets.reads[item.id.at()];
        is_plain &= reads.len() < 2;
        for (cell, source) in reads {
            budget.step(known.sessions.ops.len() as u64)?;
            for write in known.last_writes(item.id, *cell).filter(|write| Some(*write) != *source) {
                if source.is_none_or(|from| known.is_cause(from, write)) {
                    return Err(Flaw::Illegal(item.id).into());
                }
            }
        }
    }
    if is_plain { Ok(()) } else { Err(Why::NoMethod(Level::Causal).into()) }
}

/// Checks that the order proves causal convergence.
pub fn convergence(
    operations: &Operations<'_>,
    order: &[OpId],
    budget: &Budget<'_>,
) -> Result<(), NotConfirmed> {
    let known = Known::of(operations, Level::CausalConvergence, budget)?;
    let mut positions: Vec<Option<usize>> = vec![None; operations.history.ops.len()];
    let mut shown = vec![0_u32; known.sessions.ops.len()];
    for (position, id) in order.iter().enumerate() {
        let session = operations.item(*id)?.session.0 as usize;
        if positions[id.at()].replace(position).is_some() {
            return Err(Flaw::Twice(*id).into());
        }
        budget.step(shown.len() as u64)?;
        if let Some(of) =
            shown.iter().zip(&known.causes[id.at()]).position(|(shown, cause)| shown < cause)
        {
            let second = known.sessions.ops[of][shown[of] as usize];
            return Err(Flaw::OutOfOrder { first: *id, second, relation: Relation::Derived }.into());
        }
        shown[session] = known.sessions.positions[id.at()] + 1;
    }
    if let Some(item) =
        operations.items.iter().find(|item| item.certain && positions[item.id.at()].is_none())
    {
        return Err(Flaw::Missing(item.id).into());
    }
    for item in &operations.items {
        for (cell, source) in &known.rw_sets.reads[item.id.at()] {
            budget.step(known.sessions.ops.len() as u64)?;
            let source_place = source.and_then(|from| positions[from.at()]);
            for write in known.last_writes(item.id, *cell) {
                if positions[write.at()] > source_place {
                    return Err(Flaw::Illegal(item.id).into());
                }
            }
        }
    }
    Ok(())
}
