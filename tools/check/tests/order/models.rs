//! Models that the library does not contain.

use quorate_check::history::Op;
use quorate_check::model::{Access, Model, Register, UnsupportedOp};

/// A counter whose reads return the total, and whose additions may do so.
#[derive(Clone)]
pub struct Totals;

impl Model for Totals {
    type State = i64;
    type Call = (i64, Option<i64>);

    const NAME: &'static str = "totals";

    fn parse(&mut self, op: &Op) -> Result<Self::Call, UnsupportedOp> {
        Ok((op.input.as_int().unwrap_or(0), op.output.as_int()))
    }

    fn object(&self, _: &Self::Call) -> Option<u32> {
        None
    }

    fn object_name(&self, _: u32) -> String {
        String::new()
    }

    fn initial(&self) -> i64 {
        0
    }

    fn step(&self, state: &i64, call: &Self::Call, seen: bool) -> Option<i64> {
        let next = state + call.0;
        (!seen || call.1.is_none_or(|total| total == next)).then_some(next)
    }
}

/// A set to which each element is added only once. Reads return the whole set.
#[derive(Clone)]
pub struct Elements;

impl Model for Elements {
    type State = u32;
    type Call = (Option<u32>, u32);

    const NAME: &'static str = "elements";

    fn parse(&mut self, op: &Op) -> Result<Self::Call, UnsupportedOp> {
        let added = op.input.as_int().map(|element| element as u32);
        let seen = op.output.elements().unwrap_or_default();
        Ok((added, seen.iter().fold(0, |set, element| set | 1 << element.as_int().unwrap())))
    }

    fn object(&self, _: &Self::Call) -> Option<u32> {
        Some(0)
    }

    fn object_name(&self, _: u32) -> String {
        String::new()
    }

    fn initial(&self) -> u32 {
        0
    }

    fn step(&self, state: &u32, (added, content): &Self::Call, seen: bool) -> Option<u32> {
        match added {
            Some(element) => Some(state | 1 << element),
            None => (!seen || content == state).then_some(*state),
        }
    }

    fn accesses(&self, (added, content): &Self::Call, seen: bool, out: &mut Vec<Access>) -> bool {
        let values = (0..32).filter(|element| content >> element & 1 == 1).collect();
        match added {
            Some(element) => out.push(Access::Add { object: 0, value: *element }),
            None if seen => out.push(Access::Saw { object: 0, values, ordered: false }),
            None => {}
        }
        true
    }
}

/// Registers that do not reveal the sources of reads.
#[derive(Clone, Default)]
pub struct Silent(Register);

impl Model for Silent {
    type State = <Register as Model>::State;
    type Call = <Register as Model>::Call;

    const NAME: &'static str = "silent";

    fn parse(&mut self, op: &Op) -> Result<Self::Call, UnsupportedOp> {
        self.0.parse(op)
    }

    fn object(&self, call: &Self::Call) -> Option<u32> {
        self.0.object(call)
    }

    fn object_name(&self, object: u32) -> String {
        self.0.object_name(object)
    }

    fn initial(&self) -> Self::State {
        self.0.initial()
    }

    fn step(&self, state: &Self::State, call: &Self::Call, seen: bool) -> Option<Self::State> {
        self.0.step(state, call, seen)
    }
}
