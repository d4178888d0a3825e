//! A register, or many of them by key: read, write, compare-and-set.

use super::{Access, Interner, Model, UnsupportedOp};
use crate::history::{Op, Outcome, Value};

/// A single value with read, write and compare-and-set. The initial value is `nil`, unless the
/// history specifies another one.
///
/// | operation | input | output |
/// |---|---|---|
/// | `read` (`r`, `get`) | | the value |
/// | `write` (`w`, `put`, `set`) | the value | |
/// | `cas` (`compare-and-set`) | `[old new]` | `false` if the value was not `old`, otherwise any value |
/// | `delete` | | |
#[derive(Clone, Debug, Default)]
pub struct Register {
    values: Interner,
    objects: Interner,
    initial: Value,
}

/// Values are numbers; `None` is the initial value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RegisterCall {
    object: u32,
    what: Function,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Function {
    Read(Option<u32>),
    Write(Option<u32>),
    Cas { old: Option<u32>, new: Option<u32>, done: bool },
}

impl Register {
    fn number(&mut self, value: &Value) -> Option<u32> {
        if *value == self.initial { None } else { Some(self.values.id(value)) }
    }
}

impl Model for Register {
    type State = Option<u32>;
    type Call = RegisterCall;

    const NAME: &'static str = "register";

    fn parse(&mut self, op: &Op) -> Result<RegisterCall, UnsupportedOp> {
        let what = match &*op.f {
            "read" | "r" | "get" => Function::Read(self.number(&op.output)),
            "write" | "w" | "put" | "set" => Function::Write(self.number(&op.input)),
            "delete" => Function::Write(self.number(&Value::Nil)),
            "cas" | "compare-and-set" => {
                let wrong = || UnsupportedOp::value::<Self>(op, "[old new]", &op.input);
                let (old, new) = op.input.as_pair().ok_or_else(wrong)?;
                let done = op.outcome != Outcome::Ok || op.output != Value::Bool(false);
                Function::Cas { old: self.number(old), new: self.number(new), done }
            }
            _ => return Err(UnsupportedOp::function::<Self>(op, "read, write, cas and delete")),
        };
        Ok(RegisterCall { object: self.objects.id(&op.key), what })
    }

    fn object(&self, call: &RegisterCall) -> Option<u32> {
        Some(call.object)
    }

    fn start_from(&mut self, initial: &Value) -> bool {
        self.initial = initial.clone();
        true
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Option<u32> {
        None
    }

    fn step(&self, state: &Option<u32>, call: &RegisterCall, seen: bool) -> Option<Option<u32>> {
        match call.what {
            Function::Read(value) => (!seen || value == *state).then_some(*state),
            Function::Write(value) => Some(value),
            Function::Cas { old, new, done } => {
                let fits = old == *state;
                (!seen || fits == done).then_some(if fits { new } else { *state })
            }
        }
    }

    fn reads_only(&self, call: &RegisterCall, seen: bool) -> bool {
        match call.what {
            Function::Read(_) => true,
            Function::Cas { done, .. } => seen && !done,
            Function::Write(_) => false,
        }
    }

    fn overwrites(&self, call: &RegisterCall, _: bool) -> bool {
        matches!(call.what, Function::Write(_))
    }

    fn show_state(&self, state: &Option<u32>) -> String {
        state.map_or(&self.initial, |value| self.values.value(value)).to_string()
    }

    fn accesses(&self, call: &RegisterCall, seen: bool, out: &mut Vec<Access>) -> bool {
        let object = call.object;
        match call.what {
            Function::Read(value) => {
                if seen {
                    out.push(Access::Read { object, value });
                }
                true
            }
            Function::Write(Some(value)) => {
                out.push(Access::Write { object, value });
                true
            }
            Function::Cas { old, new: Some(value), done: true } if seen => {
                out.push(Access::Read { object, value: old });
                out.push(Access::Write { object, value });
                true
            }
            // A write of the initial value cannot be distinguished from the initial state. A failed
            // compare-and-set only excludes one value.
            Function::Write(None) | Function::Cas { .. } => false,
        }
    }
}
