//! A stack, or many of them by key.

use super::chain::{BASE, Chain, spread};
use super::{Access, Discipline, Interner, Model, UnsupportedOp};
use crate::history::{Op, Value};

/// Last in, first out. Initially empty.
///
/// | operation | input | output |
/// |---|---|---|
/// | `push` | a value, not nil | |
/// | `pop` | | the value; nil if the stack was empty |
#[derive(Clone, Debug, Default)]
pub struct Stack {
    objects: Interner,
    values: Interner,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StackCall {
    object: u32,
    what: Function,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Function {
    Push(u32),
    Pop(Option<u32>),
}

impl Model for Stack {
    type State = Chain<u32>;
    type Call = StackCall;

    const NAME: &'static str = "stack";

    fn parse(&mut self, op: &Op) -> Result<StackCall, UnsupportedOp> {
        let what = match &*op.f {
            "push" if op.input.is_nil() => {
                return Err(UnsupportedOp::value::<Self>(op, "a value", &op.input));
            }
            "push" => Function::Push(self.values.id(&op.input)),
            "pop" if op.output.is_nil() => Function::Pop(None),
            "pop" => Function::Pop(Some(self.values.id(&op.output))),
            _ => return Err(UnsupportedOp::function::<Self>(op, "push and pop")),
        };
        Ok(StackCall { object: self.objects.id(&op.key), what })
    }

    fn object(&self, call: &StackCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Chain<u32> {
        Chain::default()
    }

    fn step(&self, state: &Chain<u32>, call: &StackCall, seen: bool) -> Option<Chain<u32>> {
        match call.what {
            Function::Push(value) => {
                let hash = state.hash().wrapping_mul(BASE).wrapping_add(spread(value.into()));
                Some(state.push(value, hash))
            }
            Function::Pop(returned) => match state.pop() {
                Some((top, rest)) => (!seen || returned == Some(*top)).then_some(rest),
                None => (!seen || returned.is_none()).then(|| state.clone()),
            },
        }
    }

    fn discipline(&self) -> Discipline {
        Discipline::Lifo
    }

    fn show_state(&self, state: &Chain<u32>) -> String {
        let top_first = state.iter().map(|value| self.values.value(*value).clone());
        format!("{} (top first)", Value::list(top_first))
    }

    fn accesses(&self, call: &StackCall, seen: bool, out: &mut Vec<Access>) -> bool {
        let object = call.object;
        out.push(match call.what {
            Function::Push(value) => Access::Insert { object, value, priority: 0 },
            // It removes an unknown value.
            Function::Pop(_) if !seen => return false,
            Function::Pop(Some(value)) => Access::Remove { object, value },
            Function::Pop(None) => Access::Empty { object },
        });
        true
    }
}
