//! Applies operations to the states of one object.
//!
//! **Idea.** States have numbers. If there are few classes of calls, results are cached in a table
//! by state and class, as in Knossos. So a model with a small domain computes each step only once.

use super::timeline::Timeline;
use crate::limits::{Budget, Exhausted, Held};
use crate::model::{CallEffect, ErasedModel, Item, States};

/// With more classes than this, steps are rarely repeated.
const CLASSES_MAX: usize = 256;
/// The maximum size of the table.
const TABLE_MAX: usize = 1 << 18;
const NOT_COMPUTED: u32 = u32::MAX;
const ILLEGAL: u32 = u32::MAX - 1;

pub struct Machine<'a> {
    items: &'a [Item],
    timeline: &'a Timeline<'a>,
    states: Box<dyn States + 'a>,
    state_count: u32,
    /// The number of the next state, [`ILLEGAL`] or [`NOT_COMPUTED`]. One row for each of the first
    /// states.
    table: Vec<u32>,
    /// The length of a row; 0 if there is no table.
    row: usize,
    held: Held<'a, 'a>,
}

pub const INITIAL: u32 = 0;

impl<'a> Machine<'a> {
    pub fn new(
        model: &'a dyn ErasedModel,
        items: &'a [Item],
        timeline: &'a Timeline<'a>,
        budget: &'a Budget<'a>,
    ) -> Result<Self, Exhausted> {
        let classes = timeline.kinds.len();
        let row = if classes <= CLASSES_MAX { classes } else { 0 };
        let states = model.states(budget)?;
        let held = budget.hold(0)?;
        let mut machine =
            Machine { items, timeline, states, state_count: 0, table: Vec::new(), row, held };
        machine.add_row()?;
        Ok(machine)
    }

    /// The state after an operation. `None` if the operation cannot have its result in this state.
    pub fn step(&mut self, state: u32, op: u32) -> Result<Option<u32>, Exhausted> {
        let at = self.entry(state, op);
        match at.map_or(NOT_COMPUTED, |at| self.table[at]) {
            NOT_COMPUTED => {}
            ILLEGAL => return Ok(None),
            next => return Ok(Some(next)),
        }
        let (call, seen) = self.call(op);
        let next = self.states.step(state, call, seen)?;
        if next == Some(self.state_count) {
            self.add_row()?;
        }
        if let Some(at) = at {
            self.table[at] = next.unwrap_or(ILLEGAL);
        }
        Ok(next)
    }

    /// The effect of an operation on a state.
    pub fn peek(&mut self, state: u32, op: u32) -> Result<CallEffect, Exhausted> {
        if self.entry(state, op).is_some() {
            let next = self.step(state, op)?;
            return Ok(CallEffect { is_legal: next.is_some(), stays: next == Some(state) });
        }
        let (call, seen) = self.call(op);
        Ok(self.states.peek(state, call, seen))
    }

    /// Whether `then` is legal immediately after `first`.
    pub fn opens(&mut self, state: u32, first: u32, then: u32) -> Result<bool, Exhausted> {
        if self.entry(state, first).is_some() {
            let Some(next) = self.step(state, first)? else { return Ok(false) };
            return Ok(self.peek(next, then)?.is_legal);
        }
        let (first, first_seen) = self.call(first);
        let (then, then_seen) = self.call(then);
        Ok(self.states.allows(state, first, first_seen, then, then_seen))
    }

    /// A state as text, for display.
    pub fn show(&self, state: u32) -> String {
        self.states.show(state)
    }

    fn call(&self, op: u32) -> (u32, bool) {
        let item = &self.items[self.timeline.items[op as usize] as usize];
        (item.call, item.certain)
    }

    fn entry(&self, state: u32, op: u32) -> Option<usize> {
        let at = state as usize * self.row + self.timeline.class(op) as usize;
        (self.row > 0 && at < self.table.len()).then_some(at)
    }

    /// Adds a row for a new state, unless the table is full.
    fn add_row(&mut self) -> Result<(), Exhausted> {
        self.state_count += 1;
        if self.table.len() + self.row <= TABLE_MAX {
            self.held.grow(4 * self.row as u64)?;
            self.table.resize(self.table.len() + self.row, NOT_COMPUTED);
        }
        Ok(())
    }
}
