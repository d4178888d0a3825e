//! Tries every order, for histories that are small enough.
//!
//! **Idea.** Place one operation after another, try all possible next ones, and backtrack if none
//! fits. There is no memoization, no heuristic and no shortcut. The only code that is shared with
//! the checkers is the sequential specification.

use super::operations::Operations;
use super::{NotConfirmed, Why};
use crate::history::{OpId, SessionId};
use crate::limits::Budget;
use crate::model::{Item, Objects};

/// Maximum number of placements.
const MAX_TRIES: u64 = 1 << 20;
/// Maximum number of operations, because each has a bit.
const MAX_OPS: usize = 64;

/// A sequence to which operations are appended.
pub trait Appendable: Clone {
    /// Appends the operation with this number. Returns false if it cannot come next.
    fn grow(&mut self, at: usize) -> bool;
}

/// The required order of a few operations, and which of them can be omitted.
pub struct Shape {
    before: Vec<u64>,
    required: u64,
}

impl Shape {
    /// `precedes(a, b)` says whether `a` must come before `b`. `is_required(a)` says whether `a`
    /// must be included.
    ///
    /// # Errors
    /// If there are too many operations.
    pub fn new(
        count: usize,
        precedes: impl Fn(usize, usize) -> bool,
        is_required: impl Fn(usize) -> bool,
    ) -> Result<Shape, NotConfirmed> {
        if count > MAX_OPS {
            return Err(Why::TooMany.into());
        }
        let bits = |holds: &dyn Fn(usize) -> bool| {
            (0..count).filter(|a| holds(*a)).fold(0, |bits, a| bits | 1_u64 << a)
        };
        let before = (0..count).map(|b| bits(&|a| a != b && precedes(a, b))).collect();
        Ok(Shape { before, required: bits(&is_required) })
    }

    /// Whether there is an order of all required operations, and possibly others, that can be
    /// appended to `start`.
    ///
    /// # Errors
    /// If there are too many orders.
    pub fn some_order<G: Appendable>(
        &self,
        start: &G,
        budget: &Budget<'_>,
    ) -> Result<bool, NotConfirmed> {
        let mut tries = 0;
        self.place(0, start, &mut tries, budget)
    }

    /// The recursion depth is at most [`MAX_OPS`].
    fn place<G: Appendable>(
        &self,
        placed: u64,
        grown: &G,
        tries: &mut u64,
        budget: &Budget<'_>,
    ) -> Result<bool, NotConfirmed> {
        if placed & self.required == self.required {
            return Ok(true);
        }
        for (at, before) in self.before.iter().enumerate() {
            if placed & 1 << at != 0 || before & !placed != 0 {
                continue;
            }
            *tries += 1;
            budget.step(1)?;
            if *tries > MAX_TRIES {
                return Err(Why::TooMany.into());
            }
            let mut next = grown.clone();
            if next.grow(at) && self.place(placed | 1 << at, &next, tries, budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether an order of `ops` that respects `precedes` is legal. With `observer`, only the results
/// of this session count, and only its operations are required.
pub fn some_order_of_objects(
    operations: &Operations<'_>,
    ops: &[OpId],
    precedes: &dyn Fn(OpId, OpId) -> bool,
    observer: Option<SessionId>,
    budget: &Budget<'_>,
) -> Result<bool, NotConfirmed> {
    let items = ops.iter().map(|id| operations.item(*id)).collect::<Result<Vec<_>, _>>()?;
    let is_mine = |item: &Item| observer.is_none_or(|session| session == item.session);
    let shape = Shape::new(
        items.len(),
        |a, b| precedes(items[a].id, items[b].id),
        |a| items[a].certain && is_mine(items[a]),
    )?;
    let objects = operations.model.objects();
    shape.some_order(&Replay { operations, items: &items, observer, objects }, budget)
}

struct Replay<'o> {
    operations: &'o Operations<'o>,
    items: &'o [&'o Item],
    observer: Option<SessionId>,
    objects: Box<dyn Objects<'o> + 'o>,
}

impl Clone for Replay<'_> {
    fn clone(&self) -> Self {
        Replay { objects: self.objects.copy(), ..*self }
    }
}

impl Appendable for Replay<'_> {
    fn grow(&mut self, at: usize) -> bool {
        let item = self.items[at];
        let seen = item.certain && self.observer.is_none_or(|session| session == item.session);
        self.objects.apply(self.operations.object(item), item.call, seen)
    }
}

/// Whether an order of `ops` that respects `precedes` passes `check` when it is complete.
pub fn some_order_passes(
    ops: &[OpId],
    precedes: &dyn Fn(OpId, OpId) -> bool,
    check: &dyn Fn(&[OpId]) -> Result<(), NotConfirmed>,
    budget: &Budget<'_>,
) -> Result<bool, NotConfirmed> {
    let shape = Shape::new(ops.len(), |a, b| precedes(ops[a], ops[b]), |_| true)?;
    if ops.is_empty() {
        return Ok(check(&[]).is_ok());
    }
    shape.some_order(&Whole { ops, check, order: Vec::new() }, budget)
}

#[derive(Clone)]
struct Whole<'o> {
    ops: &'o [OpId],
    check: &'o dyn Fn(&[OpId]) -> Result<(), NotConfirmed>,
    order: Vec<OpId>,
}

impl Appendable for Whole<'_> {
    fn grow(&mut self, at: usize) -> bool {
        self.order.push(self.ops[at]);
        self.order.len() < self.ops.len() || (self.check)(&self.order).is_ok()
    }
}
