//! Searches one object.
//!
//! **Idea.** The depth-first search decides most histories, almost without backtracking. When it
//! stalls, the breadth-first search takes over, because it forgets the past. When that one has too
//! many configurations at once, the depth-first search continues. Each turn has four times the
//! limit of the previous one. So the total cost is not much higher than that of the search that
//! finishes first.

use super::breadth_first::BreadthFirst;
use super::depth_first::DepthFirst;
use super::end::End;
use super::machine::Machine;
use super::moves::Space;
use super::spent::Spent;
use super::stuck;
use super::timeline::Timeline;
use crate::history::OpId;
use crate::limits::{Budget, Exhausted};
use crate::model::{ErasedModel, Item};
use crate::verdict::Violation;

/// The methods to try, and the limits for the first turn of each search. This affects only the
/// cost, never the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SearchOptions {
    /// Number of failed configurations without progress after which the depth-first search stops.
    pub deep: usize,
    /// Number of configurations at one return at which the breadth-first search stops.
    pub broad: usize,
    /// Whether to try methods without search first.
    pub direct: bool,
}

impl Default for SearchOptions {
    fn default() -> Self {
        SearchOptions { deep: 1 << 14, broad: 1 << 12, direct: true }
    }
}

/// The result of a search.
pub enum Found {
    /// An order of all operations that certainly happened, and possibly others.
    Order(Vec<OpId>),
    Violation(Violation),
}

/// A search that reached a limit.
pub struct GivenUp {
    pub why: Exhausted,
    /// The maximum number of operations that it put in order.
    pub placed: usize,
}

/// Searches for an order of one object's operations.
pub fn search(
    model: &dyn ErasedModel,
    items: &[Item],
    effort: SearchOptions,
    budget: &Budget<'_>,
) -> Result<Found, GivenUp> {
    let mut placed = 0;
    run(model, items, effort, budget, &mut placed).map_err(|why| GivenUp { why, placed })
}

fn run<'a>(
    model: &'a dyn ErasedModel,
    items: &'a [Item],
    effort: SearchOptions,
    budget: &'a Budget<'a>,
    placed: &mut usize,
) -> Result<Found, Exhausted> {
    budget.poll()?;
    let timeline = Timeline::new(model, items, budget)?;
    let machine = Machine::new(model, items, &timeline, budget)?;
    let mut space = Space { timeline: &timeline, machine, spent: Spent::new(budget)?, budget };
    match find_end(&mut space, effort, placed)? {
        End::Order(order) => {
            let id = |op: u32| items[timeline.items[op as usize] as usize].id;
            Ok(Found::Order(order.into_iter().map(id).collect()))
        }
        End::NoOrder(dead) => {
            let machine = &mut space.machine;
            let violation = stuck::violation(model, items, &timeline, machine, dead)?;
            Ok(Found::Violation(violation))
        }
    }
}

fn find_end(
    space: &mut Space<'_>,
    mut effort: SearchOptions,
    placed: &mut usize,
) -> Result<End, Exhausted> {
    let mut deep = DepthFirst::new(space)?;
    let mut broad = None;
    loop {
        let end = deep.run(space, effort.deep);
        *placed = deep.placed().max(*placed);
        if let Some(end) = end? {
            return Ok(end);
        }
        let broad = match &mut broad {
            Some(broad) => broad,
            none => none.insert(BreadthFirst::new(space)?),
        };
        let end = broad.run(space, effort.broad);
        *placed = broad.placed().max(*placed);
        if let Some(end) = end? {
            return Ok(end);
        }
        effort = SearchOptions { deep: more(effort.deep), broad: more(effort.broad), ..effort };
    }
}

fn more(effort: usize) -> usize {
    effort.max(1).saturating_mul(4)
}
