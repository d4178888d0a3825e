//! Verifies the four session guarantees. Each session has its own order of all writes.
//!
//! **Idea.** An operation sees the writes that it read and those that the guarantee requires, and
//! no others, because seeing more only adds conditions. For each object that it reads, it must
//! return the last visible write in its session's order.
//!
//! | guarantee | an operation also sees | the order respects |
//! |---|---|---|
//! | read your writes | its session's earlier writes | the order of its own session's writes |
//! | monotonic reads | everything that its session's earlier operations saw | |
//! | monotonic writes | for each visible write, the earlier writes of the same session | the order of writes in each session |
//! | writes follow reads | for each visible write, everything that its session had read before | a write comes after the writes that its session had read before |
//!
//! Source: Terry et al. 1994, with one view per session as in `level.rs`.

use super::operations::Operations;
use super::rw_sets::{Cell, ReadWriteSets, Sessions};
use super::{Flaw, NotConfirmed, Why};
use crate::history::{OpId, SessionId};
use crate::level::Level;
use crate::limits::Budget;
use crate::verdict::{Relation, View};
use rustc_hash::FxHashSet;

/// Whether this is one of the four session guarantees.
pub fn is_guarantee(level: Level) -> bool {
    use Level::{MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads};
    matches!(level, MonotonicReads | MonotonicWrites | ReadYourWrites | WritesFollowReads)
}

/// The data for verifying a session guarantee.
pub struct Guarantees<'o, 'h> {
    operations: &'o Operations<'h>,
    sessions: Sessions,
    rw_sets: ReadWriteSets,
    level: Level,
}

impl<'o, 'h> Guarantees<'o, 'h> {
    /// Determines which writes each operation read.
    ///
    /// # Errors
    /// If values do not determine this.
    pub fn of(
        operations: &'o Operations<'h>,
        level: Level,
        budget: &Budget<'_>,
    ) -> Result<Self, NotConfirmed> {
        let rw_sets = ReadWriteSets::of(operations, budget)?.ok_or(Why::NoMethod(level))?;
        Ok(Guarantees { operations, sessions: Sessions::of(operations), rw_sets, level })
    }

    /// Checks that the view of each session satisfies the guarantee.
    ///
    /// # Errors
    /// If a view does not, or if the budget is exhausted.
    pub fn views(&self, views: &[View], budget: &Budget<'_>) -> Result<(), NotConfirmed> {
        let mut has_view = vec![false; self.sessions.ops.len()];
        for view in views {
            let slot =
                has_view.get_mut(view.session.0 as usize).ok_or(Flaw::WrongForm(self.level))?;
            if view.op.is_some() || std::mem::replace(slot, true) {
                return Err(Flaw::WrongForm(self.level).into());
            }
            self.view(view.session, &view.order, budget)?;
        }
        let missing =
            has_view.iter().zip(&self.sessions.ops).find(|(has, ops)| !**has && !ops.is_empty());
        missing.map_or(Ok(()), |(_, ops)| Err(Flaw::Missing(ops[0]).into()))
    }

    /// Checks that a session's order of writes satisfies the guarantee.
    ///
    /// # Errors
    /// If it does not, or if the budget is exhausted.
    pub fn view(
        &self,
        session: SessionId,
        order: &[OpId],
        budget: &Budget<'_>,
    ) -> Result<(), NotConfirmed> {
        let positions = self.positions(order)?;
        self.keeps_order(session, order, &positions, budget)?;
        let mut seen: FxHashSet<OpId> = FxHashSet::default();
        for id in &self.sessions.ops[session.0 as usize] {
            let reads = &self.rw_sets.reads[id.at()];
            let sources = reads.iter().filter_map(|(_, source)| *source);
            match self.level {
                Level::MonotonicReads => seen.extend(sources),
                Level::ReadYourWrites => {}
                _ => seen = self.closure(sources.collect(), budget)?,
            }
            for (cell, source) in reads {
                let own = reads.iter().filter_map(|(_, source)| source.as_ref());
                budget.step((seen.len() + reads.len()) as u64)?;
                let newest = seen.iter().chain(own).filter(|write| self.writes(**write, *cell));
                let newest = newest
                    .filter(|write| **write != *id)
                    .filter_map(|write| positions[write.at()])
                    .max();
                let is_own_later = source.is_some_and(|from| {
                    let of = self.operations.history.op(from).session;
                    of == session
                        && self.sessions.positions[from.at()] >= self.sessions.positions[id.at()]
                });
                if newest != source.and_then(|from| positions[from.at()]) || is_own_later {
                    return Err(Flaw::Illegal(*id).into());
                }
            }
            if self.level == Level::ReadYourWrites && !self.rw_sets.writes[id.at()].is_empty() {
                seen.insert(*id);
            }
        }
        Ok(())
    }

    pub fn all_writes(&self) -> Vec<OpId> {
        let items = self.operations.items.iter().map(|item| item.id);
        items.filter(|id| !self.rw_sets.writes[id.at()].is_empty()).collect()
    }

    fn writes(&self, id: OpId, cell: Cell) -> bool {
        self.rw_sets.writes[id.at()].contains(&cell)
    }

    /// For each operation, its position in the order. The order must contain all writes.
    fn positions(&self, order: &[OpId]) -> Result<Vec<Option<usize>>, Flaw> {
        let mut positions: Vec<Option<usize>> = vec![None; self.operations.history.ops.len()];
        for (position, id) in order.iter().enumerate() {
            self.operations.item(*id)?;
            if positions[id.at()].replace(position).is_some() {
                return Err(Flaw::Twice(*id));
            }
        }
        let mut items = self.operations.items.iter();
        let missing = items.find(|item| {
            !self.rw_sets.writes[item.id.at()].is_empty() && positions[item.id.at()].is_none()
        });
        missing.map_or(Ok(positions), |item| Err(Flaw::Missing(item.id)))
    }

    /// Checks the order that the guarantee requires for all writes.
    fn keeps_order(
        &self,
        session: SessionId,
        order: &[OpId],
        positions: &[Option<usize>],
        budget: &Budget<'_>,
    ) -> Result<(), NotConfirmed> {
        let mut last: Vec<Option<OpId>> = vec![None; self.sessions.ops.len()];
        for id in order {
            let of = self.operations.item(*id)?.session.0 as usize;
            let position = self.sessions.positions[id.at()];
            budget.step(1)?;
            let is_own = self.level == Level::ReadYourWrites && of == session.0 as usize;
            if is_own || self.level == Level::MonotonicWrites {
                if let Some(first) =
                    last[of].filter(|last| self.sessions.positions[last.at()] > position)
                {
                    let relation = Relation::Session;
                    return Err(Flaw::OutOfOrder { first, second: *id, relation }.into());
                }
                last[of] = Some(*id);
            }
        }

        if self.level != Level::WritesFollowReads {
            return Ok(());
        }
        // A write must follow the newest write that its session has read.
        for ops in &self.sessions.ops {
            let mut newest: Option<OpId> = None;
            for id in ops {
                let sources = self.rw_sets.reads[id.at()].iter().filter_map(|(_, source)| *source);
                newest = newest.into_iter().chain(sources).max_by_key(|from| positions[from.at()]);
                if let Some(second) = newest.filter(|from| {
                    !self.rw_sets.writes[id.at()].is_empty()
                        && positions[from.at()] > positions[id.at()]
                }) {
                    return Err(Flaw::OutOfOrder {
                        first: *id,
                        second,
                        relation: Relation::WriteRead,
                    }
                    .into());
                }
            }
        }
        Ok(())
    }

    /// All writes that are visible to an operation that sees `sources`.
    fn closure(
        &self,
        sources: Vec<OpId>,
        budget: &Budget<'_>,
    ) -> Result<FxHashSet<OpId>, NotConfirmed> {
        let mut seen = FxHashSet::default();
        let mut next = sources;
        // For each session, how many of its operations were followed.
        let mut followed = vec![0_usize; self.sessions.ops.len()];
        while let Some(write) = next.pop() {
            budget.step(1)?;
            if !seen.insert(write) {
                continue;
            }
            let of = self.operations.item(write)?.session.0 as usize;
            let until = self.sessions.positions[write.at()] as usize + 1;
            for id in self.sessions.ops[of].iter().take(until).skip(followed[of]) {
                budget.step(1)?;
                match self.level {
                    Level::MonotonicWrites if !self.rw_sets.writes[id.at()].is_empty() => {
                        next.push(*id);
                    }
                    Level::WritesFollowReads => {
                        next.extend(
                            self.rw_sets.reads[id.at()].iter().filter_map(|(_, source)| *source),
                        );
                    }
                    _ => {}
                }
            }
            followed[of] = followed[of].max(until);
        }
        Ok(seen)
    }
}
