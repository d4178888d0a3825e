//! A counter, or many of them by key.

use super::{Interner, Model, UnsupportedOp};
use crate::history::{Op, Value};

/// A number with the initial value 0. It wraps around at 64 bits.
///
/// | operation | input | output |
/// |---|---|---|
/// | `read` (`r`, `get`) | | the number; nil for 0 |
/// | `add` (`incr-by`, `sub`/`decr-by` for negative numbers) | the difference | nothing, or the input again |
/// | `inc` (`increment`, `incr`), `dec` (`decrement`, `decr`) | the difference; nil for 1 | the new number, if there was no input and it is known |
/// | `add-and-get` (`increment-and-get`, `incr-and-get`) | the difference; nil for 1 | the new number |
/// | `fetch-and-add` (`get-and-add`, `fetch-add`, `get-and-increment`) | the difference; nil for 1 | the previous number |
///
/// Jepsen repeats the input of an operation in its result. So a result of `add` could be such an
/// echo, and any other number is rejected.
#[derive(Clone, Debug, Default)]
pub struct Counter {
    objects: Interner,
    initial: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CounterCall {
    object: u32,
    delta: i64,
    result: Option<Returned>,
}

/// The counter value that a result reveals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Returned {
    Before(i64),
    After(i64),
}

const FUNCTIONS: &str = "read, add, inc, dec, add-and-get and fetch-and-add";

fn delta(op: &Op) -> Result<i64, UnsupportedOp> {
    match &op.input {
        Value::Nil => Ok(1),
        Value::Int(delta) => Ok(*delta),
        given => Err(UnsupportedOp::value::<Counter>(op, "a number", given)),
    }
}

/// The number in the result, or `None` if the operation may not have happened.
fn returned(op: &Op) -> Result<Option<i64>, UnsupportedOp> {
    if op.outcome != crate::history::Outcome::Ok {
        return Ok(None);
    }
    let wrong = || UnsupportedOp::value::<Counter>(op, "a number as its result", &op.output);
    op.output.as_int().map(Some).ok_or_else(wrong)
}

/// Additions have no result of their own: the output can only repeat the input.
fn echo(op: &Op) -> Result<Option<Returned>, UnsupportedOp> {
    match &op.output {
        Value::Int(after) if op.input.is_nil() => Ok(Some(Returned::After(*after))),
        Value::Int(_) if op.output != op.input => {
            let wanted =
                "no result, or its input again (add-and-get and fetch-and-add have results)";
            Err(UnsupportedOp::value::<Counter>(op, wanted, &op.output))
        }
        _ => Ok(None),
    }
}

impl Model for Counter {
    type State = i64;
    type Call = CounterCall;

    const NAME: &'static str = "counter";

    fn parse(&mut self, op: &Op) -> Result<CounterCall, UnsupportedOp> {
        let (delta, result) = match &*op.f {
            "read" | "r" | "get" if op.output.is_nil() => (0, Some(Returned::Before(self.initial))),
            "read" | "r" | "get" => (0, returned(op)?.map(Returned::Before)),
            "add" | "incr-by" | "inc" | "increment" | "incr" => (delta(op)?, echo(op)?),
            "sub" | "decr-by" | "dec" | "decrement" | "decr" => {
                (delta(op)?.wrapping_neg(), echo(op)?)
            }
            "add-and-get" | "increment-and-get" | "incr-and-get" => {
                (delta(op)?, returned(op)?.map(Returned::After))
            }
            "fetch-and-add" | "get-and-add" | "fetch-add" | "get-and-increment" => {
                (delta(op)?, returned(op)?.map(Returned::Before))
            }
            _ => return Err(UnsupportedOp::function::<Self>(op, FUNCTIONS)),
        };
        Ok(CounterCall { object: self.objects.id(&op.key), delta, result })
    }

    fn object(&self, call: &CounterCall) -> Option<u32> {
        Some(call.object)
    }

    fn start_from(&mut self, initial: &Value) -> bool {
        self.initial = initial.as_int().unwrap_or(0);
        initial.is_nil() || initial.as_int().is_some()
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> i64 {
        self.initial
    }

    fn step(&self, state: &i64, call: &CounterCall, seen: bool) -> Option<i64> {
        let after = state.wrapping_add(call.delta);
        let fits = match call.result {
            _ if !seen => true,
            None => true,
            Some(Returned::Before(returned)) => returned == *state,
            Some(Returned::After(returned)) => returned == after,
        };
        fits.then_some(after)
    }

    fn reads_only(&self, call: &CounterCall, _: bool) -> bool {
        call.delta == 0
    }
}
