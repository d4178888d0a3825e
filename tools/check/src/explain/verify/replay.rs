//! Verifies an order of operations by applying them one by one.

use super::operations::Operations;
use super::{Flaw, NotConfirmed};
use crate::history::{OpId, Order, Point};
use crate::level::Level;
use crate::limits::Budget;
use crate::model::Item;
use crate::verdict::{Relation, Sequence};
use rustc_hash::FxHashMap;

/// Checks that the orders prove the level: every operation that certainly happened is in exactly
/// one of them, all operations of an object are in the same one, real time or session order is
/// respected, and every result is correct.
pub fn orders(
    operations: &Operations<'_>,
    level: Level,
    sequences: &[Sequence],
    budget: &Budget<'_>,
) -> Result<(), NotConfirmed> {
    if level == Level::Linearizable && operations.history.order != Order::RealTime {
        return Err(Flaw::NoRealTime.into());
    }
    let mut stands_in: Vec<Option<usize>> = vec![None; operations.history.ops.len()];
    let mut object_in: FxHashMap<u32, usize> = FxHashMap::default();
    for (number, sequence) in sequences.iter().enumerate() {
        for id in &sequence.ops {
            let item = operations.item(*id)?;
            if stands_in[id.at()].replace(number).is_some() {
                return Err(Flaw::Twice(*id).into());
            }
            // For linearizability, each object can have its own order. Other levels need a single
            // one.
            let scope = if level == Level::Linearizable { operations.object(item) } else { 0 };
            if *object_in.entry(scope).or_insert(number) != number {
                return Err(Flaw::Apart(*id).into());
            }
        }
        budget.step(sequence.ops.len() as u64)?;
        match level {
            Level::Linearizable => real_time(operations, &sequence.ops)?,
            Level::Sequential => session_order(operations, &sequence.ops)?,
            _ => return Err(Flaw::WrongForm(level).into()),
        }
        legal(operations, &sequence.ops, &|item| item.certain)?;
    }
    let missing =
        operations.items.iter().find(|item| item.certain && stands_in[item.id.at()].is_none());
    missing.map_or(Ok(()), |item| Err(Flaw::Missing(item.id).into()))
}

/// Checks that no operation comes after one that was called after it had returned.
fn real_time(operations: &Operations<'_>, order: &[OpId]) -> Result<(), NotConfirmed> {
    let mut latest: Option<&Item> = None;
    for id in order {
        let item = operations.item(*id)?;
        if let Some(first) = latest.filter(|first| item.until < first.from) {
            return Err(Flaw::OutOfOrder {
                first: first.id,
                second: *id,
                relation: Relation::RealTime,
            }
            .into());
        }
        if latest.is_none_or(|first| first.from < item.from) {
            latest = Some(item);
        }
    }
    Ok(())
}

/// Checks that the operations of each session are in the order of their calls.
fn session_order(operations: &Operations<'_>, order: &[OpId]) -> Result<(), NotConfirmed> {
    let mut latest: FxHashMap<u32, (Point, OpId)> = FxHashMap::default();
    for id in order {
        let item = operations.item(*id)?;
        let last = latest.insert(item.session.0, (item.from, *id));
        if let Some((_, first)) = last.filter(|(from, _)| item.from < *from) {
            return Err(Flaw::OutOfOrder { first, second: *id, relation: Relation::Session }.into());
        }
    }
    Ok(())
}

/// Applies the operations to their objects in this order. `is_seen` selects the operations whose
/// results count.
pub fn legal(
    operations: &Operations<'_>,
    order: &[OpId],
    is_seen: &dyn Fn(&Item) -> bool,
) -> Result<(), NotConfirmed> {
    let mut objects = operations.model.objects();
    for id in order {
        let item = operations.item(*id)?;
        if !objects.apply(operations.object(item), item.call, is_seen(item)) {
            return Err(Flaw::Illegal(*id).into());
        }
    }
    Ok(())
}
