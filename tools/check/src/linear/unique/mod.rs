//! Linearizability in O(n log n), for histories with unique values.
//!
//! **Problem.** Deciding linearizability is NP-complete. It becomes easy if each value is written
//! or inserted at most once, because then each result identifies the operation that it comes from.
//!
//! **Idea.** This module uses only the [`Access`](crate::model::Access)es of operations. It
//! collects them, detects the kind of object, and calls the method for it. Each method either
//! builds an order, or finds a few operations that have no valid order on their own.
//!
//! | objects | file | time |
//! |---|---|---|
//! | register, with compare-and-set | `register` | O(n log n) |
//! | queue | `fifo` | O(n log n) |
//! | set and list that only grow | `elements` | O(n log n) plus the size of all reads |
//!
//! **Invariant:** a method that is not certain returns `None`, and a search decides. Operations of
//! unknown outcome have only effects (a write, an insertion). If no operation observes the effect,
//! they can be omitted, because none of these objects needs an effect that no operation observes.
//!
//! Source: Gibbons & Korach 1997 for the register; Henzinger, Sezgin & Vafeiadis, CONCUR 2013,
//! Bouajjani, Emmi, Enea & Hamza, ICALP 2015 and CONCUR 2017, and Lee & Mathur 2024 for the others.
//! Each file describes its deviations.

mod blame;
mod elements;
mod elements_blame;
mod fifo;
mod gather;
mod numbers;
mod presence;
mod register;
mod stored;

use crate::history::OpId;
use crate::limits::{Budget, Exhausted};
use crate::model::{Discipline, ErasedModel, Item};
use crate::verdict::{Cause, Sequence, Unknown, Verdict, Violation, Witness};
use gather::{Family, gather};

/// The result of a method that applies: an order, or the reason why there is none.
type Decided = Result<Result<Vec<OpId>, Box<Violation>>, Exhausted>;

/// Decides the linearizability of one object's operations, which are sorted by `from`. `None` if no
/// method applies.
pub fn decide(model: &dyn ErasedModel, items: &[Item], budget: &Budget<'_>) -> Option<Verdict> {
    debug_assert!(items.is_sorted_by_key(|item| item.from));
    let gathered = gather(model, items)?;
    let events = &gathered.events;
    let decided = match (gathered.family, model.discipline()) {
        (Family::Register, _) => register::decide(events, budget)?,
        (Family::Container, Discipline::Fifo) => fifo::decide(events, budget)?,
        (Family::Elements { ordered: None | Some(false) }, Discipline::Set) => {
            elements::decide(events, &gathered.contents, false, budget)?
        }
        (Family::Elements { ordered: None | Some(true) }, Discipline::List) => {
            elements::decide(events, &gathered.contents, true, budget)?
        }
        _ => return None,
    };
    Some(match decided {
        Ok(Ok(ops)) => {
            let object = items.first().and_then(|item| model.object(item.call));
            let scope = object.map_or_else(String::new, |object| model.object_name(object));
            Verdict::Holds(Witness::Orders(vec![Sequence { scope, ops }]))
        }
        Ok(Err(violation)) => Verdict::Violated(violation),
        Err(exhausted) => {
            let progress = format!("{} operations with unique values looked at", events.len());
            Verdict::Unknown(Unknown { cause: Cause::Exhausted(exhausted), progress })
        }
    })
}
