//! Linearizability.
//!
//! **Problem.** Is there one order of all operations in which each takes effect between its call
//! and its return, and has the result that the model requires? This is NP-complete, but most
//! histories have few choices at any time.
//!
//! **Idea.** Linearizability is local: a history is linearizable exactly if the operations on each
//! object are (Herlihy & Wing 1990, theorem 1). For each object, a method without search is used if
//! one applies, and a search otherwise.
//!
//! **Invariant:** the result does not depend on the order in which objects are decided. If several
//! objects have violations, the first object's is reported.

mod breadth_first;
mod configs;
mod depth_first;
mod end;
mod machine;
mod moves;
mod order;
mod prefix_tree;
mod search;
mod spent;
mod stuck;
mod timeline;
pub mod unique;
mod window;

use crate::history::OpId;
use crate::limits::{Budget, Exhausted, Runner};
use crate::model::{Calls, ErasedModel, Item};
use crate::sort::sort_by_key;
use crate::verdict::{Cause, Refutation, Sequence, Unknown, Verdict, Violation, Witness};
pub use search::SearchOptions;
use search::{Found, GivenUp, search};
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

struct Part {
    scope: String,
    /// The position of its items, which are sorted by object.
    items: Range<usize>,
}

/// The result for one object.
enum ObjectResult {
    Holds(Vec<OpId>),
    Violated(Box<Violation>),
    GivenUp(GivenUp),
}

/// Decides whether the calls are linearizable.
pub fn decide(calls: &Calls, budget: &Budget<'_>, runner: &dyn Runner) -> Verdict {
    decide_with(SearchOptions::default(), calls, budget, runner)
}

/// Like [`decide`], with a different effort.
pub fn decide_with(
    effort: SearchOptions,
    calls: &Calls,
    budget: &Budget<'_>,
    runner: &dyn Runner,
) -> Verdict {
    let Calls { model, items } = calls;
    let (sorted, parts) = match partition(&**model, items, budget) {
        Ok(parted) => parted,
        Err(why) => return unknown(why, 0, items.len(), 0, 0),
    };
    let sorted = sorted.as_ref().unwrap_or(items);
    let results: Vec<OnceLock<ObjectResult>> = parts.iter().map(|_| OnceLock::new()).collect();
    // The first object with a violation so far. Later objects no longer matter.
    let violated = AtomicUsize::new(usize::MAX);
    runner.run(parts.len(), &|at| {
        if at > violated.load(Ordering::Relaxed) {
            return;
        }
        let part = &parts[at];
        let result = decide_object(&**model, &sorted[part.items.clone()], effort, budget);
        if matches!(result, ObjectResult::Violated(_)) {
            violated.fetch_min(at, Ordering::Relaxed);
        }
        let _ = results[at].set(result);
    });
    join(&parts, results.into_iter().map(OnceLock::into_inner), items.len())
}

/// The items sorted by object, unless there is only one object, and the range of each object.
type Partition = (Option<Vec<Item>>, Vec<Part>);

fn partition(
    model: &dyn ErasedModel,
    items: &[Item],
    budget: &Budget<'_>,
) -> Result<Partition, Exhausted> {
    let whole = |scope| Ok((None, vec![Part { scope, items: 0..items.len() }]));
    let objects: Option<Vec<u32>> = items.iter().map(|item| model.object(item.call)).collect();
    let Some(objects) = objects else { return whole(String::new()) };
    let Some(first) = objects.first() else { return Ok((None, Vec::new())) };
    if objects.iter().all(|object| object == first) {
        return whole(model.object_name(*first));
    }
    let _held = budget.hold((std::mem::size_of_val(items) + 8 * items.len()) as u64)?;
    let mut by_object: Vec<u32> = (0..items.len() as u32).collect();
    sort_by_key(&mut by_object, &|at| objects[at as usize].into());
    let mut parts: Vec<Part> = Vec::new();
    for (at, item) in by_object.iter().enumerate() {
        let object = objects[*item as usize];
        let is_same = at > 0 && objects[by_object[at - 1] as usize] == object;
        match parts.last_mut() {
            Some(part) if is_same => part.items.end = at + 1,
            _ => parts.push(Part { scope: model.object_name(object), items: at..at + 1 }),
        }
    }
    Ok((Some(by_object.into_iter().map(|at| items[at as usize]).collect()), parts))
}

fn decide_object(
    model: &dyn ErasedModel,
    items: &[Item],
    effort: SearchOptions,
    budget: &Budget<'_>,
) -> ObjectResult {
    let direct = if effort.direct { unique::decide(model, items, budget) } else { None };
    match direct {
        Some(Verdict::Holds(Witness::Orders(orders))) => {
            return ObjectResult::Holds(orders.into_iter().flat_map(|order| order.ops).collect());
        }
        Some(Verdict::Violated(violation)) => return ObjectResult::Violated(violation),
        // Not decided, or without an order as proof.
        Some(Verdict::Holds(_) | Verdict::Unknown(_)) | None => {}
    }
    match search(model, items, effort, budget) {
        Ok(Found::Order(order)) => ObjectResult::Holds(order),
        Ok(Found::Violation(violation)) => ObjectResult::Violated(Box::new(violation)),
        Err(given_up) => ObjectResult::GivenUp(given_up),
    }
}

fn join(
    parts: &[Part],
    results: impl Iterator<Item = Option<ObjectResult>>,
    ops: usize,
) -> Verdict {
    let mut orders = Vec::with_capacity(parts.len());
    let mut placed = 0;
    let mut decided = 0;
    let mut open = None;
    for (part, result) in parts.iter().zip(results) {
        decided += 1;
        placed += part.items.len();
        match result.expect("all objects before the first violation are decided") {
            ObjectResult::Violated(mut violation) => {
                if let Refutation::Stuck(stuck) = &mut violation.refutation {
                    stuck.scope.clone_from(&part.scope);
                }
                return Verdict::Violated(violation);
            }
            ObjectResult::Holds(ops) => orders.push(Sequence { scope: part.scope.clone(), ops }),
            ObjectResult::GivenUp(GivenUp { why, placed: some }) => {
                decided -= 1;
                placed = placed - part.items.len() + some;
                open.get_or_insert(why);
            }
        }
    }
    match open {
        Some(why) => unknown(why, placed, ops, decided, parts.len()),
        None => Verdict::Holds(Witness::Orders(orders)),
    }
}

fn unknown(why: Exhausted, placed: usize, ops: usize, decided: usize, objects: usize) -> Verdict {
    let objects = if objects > 1 {
        format!(", {decided} of {objects} objects decided")
    } else {
        String::new()
    };
    let progress = format!("{placed} of {ops} operations placed{objects}");
    Verdict::Unknown(Unknown { cause: Cause::Exhausted(why), progress })
}
