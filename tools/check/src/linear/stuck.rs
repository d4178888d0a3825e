//! Explains why there is no order.
//!
//! **Idea.** A failed search knows a return that no order can pass. Later calls are irrelevant. The
//! longest order up to this return leads to a state in which no open operation can have its result.
//! The returning operation is the one to report. Its values determine the name of the anomaly.

use super::end::NoOrder;
use super::machine::Machine;
use super::timeline::Timeline;
use crate::history::OpId;
use crate::limits::Exhausted;
use crate::model::{Access, ErasedModel, Item};
use crate::sort::sort_by_key;
use crate::verdict::{Refutation, Stuck, Violation};

const STALE: &str = "stale read";
const NOBODY: &str = "read of a value that was never written";
const OTHERWISE: &str = "not linearizable";

/// The violation that a dead end proves, without the name of its object.
pub fn violation(
    model: &dyn ErasedModel,
    items: &[Item],
    timeline: &Timeline<'_>,
    machine: &mut Machine<'_>,
    dead: NoOrder,
) -> Result<Violation, Exhausted> {
    let item = |op: u32| &items[timeline.items[op as usize] as usize];
    let blamed = timeline.returns[dead.front as usize];
    let called = timeline.called[dead.front as usize];
    let (order, open, state) = extend(timeline, machine, dead.order, called)?;
    let state = machine.show(state);
    let blocked =
        |op: &u32| (item(*op).id, format!("its result is impossible when the state is {state}"));
    let ids = |ops: &[u32]| -> Vec<OpId> { ops.iter().map(|op| item(*op).id).collect() };
    let all: Vec<u32> = (0..called).collect();
    let mut ops = ids(&all);
    ops.sort_unstable();
    let (anomaly, because) = name(model, items, item(blamed));
    let reason = format!(
        "operation {} had to take effect before it returned, but it cannot: {because}after the {} operations that have a valid \
         order, the state is {state}. Its result is impossible in this state, and no concurrent operation changes that",
        item(blamed).id.0,
        order.len(),
    );
    let stuck = Stuck {
        scope: String::new(),
        order: ids(&order),
        blocked: open.iter().map(blocked).collect(),
        state,
    };
    Ok(Violation { anomaly, ops, reason, refutation: Refutation::Stuck(stuck) })
}

/// Appends other operations that certainly happened, were called, and are legal, the earliest
/// return first. Returns the order, the remaining operations, and the state.
fn extend(
    timeline: &Timeline<'_>,
    machine: &mut Machine<'_>,
    mut order: Vec<u32>,
    called: u32,
) -> Result<(Vec<u32>, Vec<u32>, u32), Exhausted> {
    let mut is_placed = vec![false; called as usize];
    let mut state = super::machine::INITIAL;
    for op in &order {
        is_placed[*op as usize] = true;
        state = machine.step(state, *op)?.expect("the search has already placed this operation");
    }
    let mut open: Vec<u32> =
        (0..called).filter(|op| timeline.is_certain(*op) && !is_placed[*op as usize]).collect();
    sort_by_key(&mut open, &|op| timeline.rank[op as usize].into());
    let mut at = 0;
    while let Some(op) = open.get(at) {
        match machine.step(state, *op)? {
            Some(next) => {
                state = next;
                order.push(open.remove(at));
                at = 0;
            }
            None => at += 1,
        }
    }
    Ok((order, open, state))
}

/// The name of the anomaly that an operation shows, and a clause that explains it.
fn name(model: &dyn ErasedModel, items: &[Item], blamed: &Item) -> (&'static str, String) {
    let mut all = Vec::new();
    for item in items {
        let mut accesses = Vec::new();
        let is_all = model.accesses(item.call, item.certain, &mut accesses);
        if !is_all && !model.reads_only(item.call, item.certain) {
            return (OTHERWISE, String::new());
        }
        all.push((item, accesses));
    }
    let mut seen = Vec::new();
    model.accesses(blamed.call, blamed.certain, &mut seen);
    for access in &seen {
        match access {
            Access::Read { object, value } => {
                if let Some(found) = judge_read(&all, blamed, *object, *value) {
                    return found;
                }
            }
            Access::Remove { object, value }
                if !all.iter().any(|(_, by)| makes(by, *object, *value)) =>
            {
                return (NOBODY, String::new());
            }
            Access::Saw { object, values, .. }
                if values
                    .iter()
                    .any(|value| !all.iter().any(|(_, by)| makes(by, *object, *value))) =>
            {
                return (NOBODY, String::new());
            }
            _ => {}
        }
    }
    (OTHERWISE, String::new())
}

/// Whether an access adds this value to an object.
fn makes(accesses: &[Access], object: u32, value: u32) -> bool {
    accesses.iter().any(|access| match access {
        Access::Write { object: to, value: new }
        | Access::Insert { object: to, value: new, .. }
        | Access::Add { object: to, value: new } => (*to, *new) == (object, value),
        Access::Read { .. } | Access::Remove { .. } | Access::Empty { .. } | Access::Saw { .. } => {
            false
        }
    })
}

/// A read is stale if another value was written or read after all writes of its value had returned
/// and before the read was called.
fn judge_read(
    all: &[(&Item, Vec<Access>)],
    read: &Item,
    object: u32,
    value: Option<u32>,
) -> Option<(&'static str, String)> {
    let mut ended = None;
    let mut was_written = value.is_none();
    for (item, accesses) in all {
        if item.id != read.id && value.is_some_and(|value| makes(accesses, object, value)) {
            was_written = true;
            ended = ended.max(Some(item.until));
        }
    }
    if !was_written {
        return Some((NOBODY, String::new()));
    }
    let (other, accesses) = all.iter().find(|(item, accesses)| {
        let shows_other = accesses.iter().any(|access| match access {
            Access::Write { object: to, value: new } => *to == object && Some(*new) != value,
            Access::Read { object: from, value: seen } => *from == object && *seen != value,
            _ => false,
        });
        shows_other
            && item.certain
            && item.until < read.from
            && ended.is_none_or(|ended| ended < item.from)
    })?;
    let wrote = accesses.iter().any(|access| matches!(access, Access::Write { .. }));
    let id = other.id.0;
    let did = if wrote { "wrote" } else { "saw" };
    Some((
        STALE,
        format!("it gives a value that had been overwritten when operation {id} {did} another; "),
    ))
}
