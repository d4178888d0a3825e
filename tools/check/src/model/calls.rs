//! The calls of a history, without the types of their model.
//!
//! **Problem.** Code that is generic over the model is compiled separately for each model, and the
//! checkers are large.
//!
//! **Idea.** Checkers refer to calls and states by number, so they are compiled only once. Only
//! this file is compiled for each model.

use super::{Access, BadOperation, Discipline, Item, Model, UnsupportedOp};
use crate::history::{History, Op, OpId, Outcome};
use crate::index::{Index, hash_of};
use crate::limits::{Budget, Exhausted, Held};
use std::fmt::Write;

/// The operations of a history, parsed by a model.
pub struct Calls {
    pub model: Box<dyn ErasedModel>,
    /// All operations except those that failed, ordered by `from`.
    pub items: Vec<Item>,
}

impl Calls {
    /// Parses a history. `model` must not have parsed anything yet.
    ///
    /// # Errors
    /// If the model does not support an operation.
    pub fn parse<M: Model>(model: M, history: &History) -> Result<Self, BadOperation> {
        let mut parser = model.clone();
        if !parser.start_from(&history.initial) {
            let unsupported =
                UnsupportedOp::InitialValue { model: M::NAME, given: history.initial.to_string() };
            return Err(BadOperation { op: OpId(0), unsupported });
        }
        let mut calls = Vec::with_capacity(history.ops.len());
        let items = parse_items(history, &mut |op| {
            calls.push(parser.parse(op)?);
            Ok(())
        })?;
        Ok(Calls { model: Box::new(Parsed { unused: model, model: parser, calls }), items })
    }

    /// Calls that a model has generated instead of parsed.
    pub fn new<M: Model>(model: M, items: Vec<Item<M::Call>>) -> Self {
        let mut calls = Vec::with_capacity(items.len());
        let mut numbered = Vec::with_capacity(items.len());
        for Item { id, call, from, until, session, certain } in items {
            numbered.push(Item { id, call: calls.len() as u32, from, until, session, certain });
            calls.push(call);
        }
        Calls { model: Box::new(Parsed { unused: model.clone(), model, calls }), items: numbered }
    }
}

fn parse_items(
    history: &History,
    parse: &mut dyn FnMut(&Op) -> Result<(), UnsupportedOp>,
) -> Result<Vec<Item>, BadOperation> {
    let mut items = Vec::with_capacity(history.ops.len());
    for (id, op) in history.iter().filter(|(_, op)| op.outcome != Outcome::Fail) {
        parse(op).map_err(|unsupported| BadOperation { op: id, unsupported })?;
        let call = items.len() as u32;
        let certain = op.outcome == Outcome::Ok;
        items.push(Item { id, call, from: op.call, until: op.ret, session: op.session, certain });
    }
    Ok(items)
}

/// A [`Model`] with the calls of one history. The methods correspond to those of [`Model`] with the
/// same name.
pub trait ErasedModel: Send + Sync {
    /// [`Model::NAME`].
    fn name(&self) -> &'static str;
    fn discipline(&self) -> Discipline;
    fn object(&self, call: u32) -> Option<u32>;
    fn object_name(&self, object: u32) -> String;
    fn reads_only(&self, call: u32, seen: bool) -> bool;
    fn overwrites(&self, call: u32, seen: bool) -> bool;
    fn accesses(&self, call: u32, seen: bool, out: &mut Vec<Access>) -> bool;
    /// Appends the `Debug` form of a call.
    fn write_call(&self, call: u32, out: &mut String);
    /// A table that contains only the initial state, with number 0.
    ///
    /// # Errors
    /// If the budget is exhausted.
    fn states<'a>(&'a self, budget: &'a Budget<'a>) -> Result<Box<dyn States + 'a>, Exhausted>;
    /// Objects in their initial states.
    fn objects<'a>(&'a self) -> Box<dyn Objects<'a> + 'a>;
    /// Parses another history with the same model.
    ///
    /// # Errors
    /// If the model does not support an operation.
    fn parse(&self, history: &History) -> Result<Calls, BadOperation>;
}

/// The states that a search has reached, by number.
pub trait States {
    /// The state after a call. `None` if the call cannot have its result in this state.
    ///
    /// # Errors
    /// If the state is new and the budget is exhausted.
    fn step(&mut self, state: u32, call: u32, seen: bool) -> Result<Option<u32>, Exhausted>;
    /// The effect of a call, without adding the state after it.
    fn peek(&self, state: u32, call: u32, seen: bool) -> CallEffect;
    /// Whether `then` is legal after `first`. The flag of each call says whether its result is
    /// known.
    fn allows(&self, state: u32, first: u32, first_seen: bool, then: u32, then_seen: bool) -> bool;
    /// [`Model::show_state`].
    fn show(&self, state: u32) -> String;
}

/// The effect of a call on a state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallEffect {
    /// Whether the call can have its result in this state.
    pub is_legal: bool,
    /// Whether the call is legal and leaves the state unchanged.
    pub stays: bool,
}

/// The current states of all objects. Unlike [`States`], it does not keep earlier ones.
pub trait Objects<'a> {
    /// Applies a call to an object. Returns `false` and changes nothing if the call cannot have its
    /// result.
    fn apply(&mut self, object: u32, call: u32, seen: bool) -> bool;
    /// A copy in the same states.
    fn copy(&self) -> Box<dyn Objects<'a> + 'a>;
}

struct Parsed<M: Model> {
    unused: M,
    model: M,
    calls: Vec<M::Call>,
}

impl<M: Model> Parsed<M> {
    fn step(&self, state: &M::State, call: u32, seen: bool) -> Option<M::State> {
        self.model.step(state, &self.calls[call as usize], seen)
    }
}

impl<M: Model> ErasedModel for Parsed<M> {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn discipline(&self) -> Discipline {
        self.model.discipline()
    }

    fn object(&self, call: u32) -> Option<u32> {
        self.model.object(&self.calls[call as usize])
    }

    fn object_name(&self, object: u32) -> String {
        self.model.object_name(object)
    }

    fn reads_only(&self, call: u32, seen: bool) -> bool {
        self.model.reads_only(&self.calls[call as usize], seen)
    }

    fn overwrites(&self, call: u32, seen: bool) -> bool {
        self.model.overwrites(&self.calls[call as usize], seen)
    }

    fn accesses(&self, call: u32, seen: bool, out: &mut Vec<Access>) -> bool {
        self.model.accesses(&self.calls[call as usize], seen, out)
    }

    fn write_call(&self, call: u32, out: &mut String) {
        write!(out, "{:?}", self.calls[call as usize]).expect("writing to a string cannot fail");
    }

    fn states<'a>(&'a self, budget: &'a Budget<'a>) -> Result<Box<dyn States + 'a>, Exhausted> {
        let index = Index::new(budget)?;
        let held = budget.hold(0)?;
        let mut table = Table { parsed: self, states: Vec::new(), index, held };
        table.number(self.model.initial())?;
        Ok(Box::new(table))
    }

    fn objects<'a>(&'a self) -> Box<dyn Objects<'a> + 'a> {
        Box::new(Current { parsed: self, states: Vec::new() })
    }

    fn parse(&self, history: &History) -> Result<Calls, BadOperation> {
        Calls::parse(self.unused.clone(), history)
    }
}

struct Table<'a, M: Model> {
    parsed: &'a Parsed<M>,
    states: Vec<M::State>,
    index: Index<'a>,
    held: Held<'a, 'a>,
}

impl<M: Model> Table<'_, M> {
    fn number(&mut self, state: M::State) -> Result<u32, Exhausted> {
        let hash = hash_of(&state);
        if let Some(number) = self.index.find(hash, |number| self.states[number as usize] == state)
        {
            return Ok(number);
        }
        let number = self.states.len() as u32;
        self.held.grow(self.parsed.model.state_bytes(&state) as u64)?;
        self.index.add(hash, number)?;
        self.states.push(state);
        Ok(number)
    }
}

impl<M: Model> States for Table<'_, M> {
    fn step(&mut self, state: u32, call: u32, seen: bool) -> Result<Option<u32>, Exhausted> {
        let next = self.parsed.step(&self.states[state as usize], call, seen);
        next.map(|next| self.number(next)).transpose()
    }

    fn peek(&self, state: u32, call: u32, seen: bool) -> CallEffect {
        let before = &self.states[state as usize];
        let after = self.parsed.step(before, call, seen);
        CallEffect { is_legal: after.is_some(), stays: after.as_ref() == Some(before) }
    }

    fn allows(&self, state: u32, first: u32, first_seen: bool, then: u32, then_seen: bool) -> bool {
        let between = self.parsed.step(&self.states[state as usize], first, first_seen);
        between.is_some_and(|state| self.parsed.step(&state, then, then_seen).is_some())
    }

    fn show(&self, state: u32) -> String {
        self.parsed.model.show_state(&self.states[state as usize])
    }
}

struct Current<'a, M: Model> {
    parsed: &'a Parsed<M>,
    /// By object, up to the last one that was used.
    states: Vec<M::State>,
}

impl<'a, M: Model> Objects<'a> for Current<'a, M> {
    fn apply(&mut self, object: u32, call: u32, seen: bool) -> bool {
        while self.states.len() <= object as usize {
            self.states.push(self.parsed.model.initial());
        }
        let state = &mut self.states[object as usize];
        self.parsed.step(state, call, seen).map(|next| *state = next).is_some()
    }

    fn copy(&self) -> Box<dyn Objects<'a> + 'a> {
        Box::new(Current { parsed: self.parsed, states: self.states.clone() })
    }
}
