//! Verifies one order of operations per session.
//!
//! **Idea.** A view contains the operations of its session with their results, and those of other
//! sessions with only their effects. If the view omits an operation of another session but contains
//! a later one of that session, the omitted operation is inserted immediately before the later one.
//! So the view contains a prefix of each session. Operations that are omitted at the end can follow
//! the session's last operation, where they are not observed.
//!
//! Causal memory also requires that a view contains the causes of an operation before it. The
//! causes of an operation are everything that its own session's view contains before it, so the
//! views define the causal order. For registers with unique values, a smaller set of causes is
//! sufficient: the session's earlier operations, the writes that they read, and their causes
//! (Ahamad et al. 1995).

use super::operations::Operations;
use super::replay::legal;
use super::rw_sets::{Causes, ReadWriteSets, Sessions};
use super::{Flaw, NotConfirmed, Why};
use crate::history::{OpId, SessionId};
use crate::level::Level;
use crate::limits::Budget;
use crate::verdict::{Relation, View};

/// Checks that the views prove the level.
pub fn views(
    operations: &Operations<'_>,
    level: Level,
    views: &[View],
    budget: &Budget<'_>,
) -> Result<(), NotConfirmed> {
    match level {
        Level::Pram | Level::CausalMemory => {}
        Level::Linearizable | Level::Sequential => return Err(Flaw::WrongForm(level).into()),
        _ => return Err(Why::NoMethod(level).into()),
    }

    let sessions = Sessions::of(operations);
    let mut given: Vec<Option<&View>> = vec![None; sessions.ops.len()];
    for view in views {
        let slot = given.get_mut(view.session.0 as usize).ok_or(Flaw::WrongForm(level))?;
        if view.op.is_some() || slot.replace(view).is_some() {
            return Err(Flaw::WrongForm(level).into());
        }
    }

    let mut whole = Vec::with_capacity(given.len());
    for (at, view) in given.into_iter().enumerate() {
        let session = SessionId(at as u32);
        // A session without a view must be correct without any other sessions.
        let order = view.map_or(&sessions.ops[at][..], |view| &view.order);
        budget.step(order.len() as u64)?;
        let order = sessions.complete(operations, session, order)?;
        legal(operations, &order, &|item| item.certain && item.session == session)?;
        whole.push(order);
    }
    if level == Level::Pram {
        return Ok(());
    }

    // Causal memory also needs a causal order that all views respect. The order that the views
    // imply is tried first, then the one that the values determine.
    let by_views = sessions.causes_by_views(operations, &whole)?;
    let respected = sessions.respect(operations, &whole, &by_views, budget)?;
    if respected.is_ok() {
        return Ok(());
    }

    let rw_sets = ReadWriteSets::of(operations, budget)?.ok_or(Why::NoMethod(level))?;
    let session_of = |id: OpId| operations.history.op(id).session.0 as usize;
    match rw_sets.causes(&sessions, &session_of) {
        Some(causes) => Ok(sessions.respect(operations, &whole, &causes, budget)??),
        None => Ok(respected?),
    }
}

impl Sessions {
    /// Adds the operations that the view must contain.
    fn complete(
        &self,
        operations: &Operations<'_>,
        session: SessionId,
        order: &[OpId],
    ) -> Result<Vec<OpId>, Flaw> {
        let mut shown = vec![0_usize; self.ops.len()];
        let mut whole = Vec::with_capacity(order.len());
        for id in order {
            let item = operations.item(*id)?;
            let of = item.session.0 as usize;
            let position = self.positions[id.at()] as usize;
            if position + 1 == shown[of] {
                return Err(Flaw::Twice(*id));
            }
            if position < shown[of] {
                let first = self.ops[of][shown[of] - 1];
                return Err(Flaw::OutOfOrder { first, second: *id, relation: Relation::Session });
            }
            if item.session == session && position != shown[of] {
                return Err(Flaw::Missing(self.ops[of][shown[of]]));
            }
            whole.extend(&self.ops[of][shown[of]..=position]);
            shown[of] = position + 1;
        }
        let own = session.0 as usize;
        for id in &self.ops[own][shown[own]..] {
            if operations.item(*id)?.certain {
                return Err(Flaw::Missing(*id));
            }
        }
        Ok(whole)
    }

    /// The causes of each operation are everything that its session's view contains before it.
    fn causes_by_views(
        &self,
        operations: &Operations<'_>,
        views: &[Vec<OpId>],
    ) -> Result<Causes, Flaw> {
        let mut causes = vec![Vec::new(); operations.history.ops.len()];
        for (session, view) in views.iter().enumerate() {
            let mut shown = vec![0; self.ops.len()];
            for id in view {
                let of = operations.item(*id)?.session.0 as usize;
                if of == session {
                    causes[id.at()] = shown.clone();
                }
                shown[of] = self.positions[id.at()] + 1;
            }
        }
        Ok(causes)
    }

    /// Checks that each view contains the causes of its operations before them.
    fn respect(
        &self,
        operations: &Operations<'_>,
        views: &[Vec<OpId>],
        causes: &Causes,
        budget: &Budget<'_>,
    ) -> Result<Result<(), Flaw>, NotConfirmed> {
        for view in views {
            let mut shown = vec![0; self.ops.len()];
            budget.step((view.len() * self.ops.len()) as u64)?;
            for id in view {
                let wanting =
                    shown.iter().zip(&causes[id.at()]).position(|(shown, cause)| shown < cause);
                if let Some(of) = wanting {
                    let second = self.ops[of][shown[of] as usize];
                    let relation = Relation::Derived;
                    return Ok(Err(Flaw::OutOfOrder { first: *id, second, relation }));
                }
                shown[operations.item(*id)?.session.0 as usize] = self.positions[id.at()] + 1;
            }
        }
        Ok(Ok(()))
    }
}
