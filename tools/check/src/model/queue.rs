//! A first-in-first-out queue, or many of them by key.

use super::chain::{BASE, Chain, spread};
use super::{Access, Discipline, Interner, Model, UnsupportedOp};
use crate::history::{Op, Value};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// First in, first out. Initially empty.
///
/// | operation | input | output |
/// |---|---|---|
/// | `enqueue` (`enq`, `offer`, `send`) | a value, not nil | |
/// | `dequeue` (`deq`, `poll`, `receive`) | | the value; nil if the queue was empty |
#[derive(Clone, Debug, Default)]
pub struct Queue {
    objects: Interner,
    values: Interner,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueCall {
    object: u32,
    what: Function,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Function {
    Enqueue(u32),
    Dequeue(Option<u32>),
}

/// The elements of a queue: `front` from `taken` on, followed by `back`. Copied in constant time.
#[derive(Clone, Debug, Default)]
pub struct Line {
    front: Arc<[u32]>,
    taken: usize,
    back: Chain<u32>,
    /// The sum over all values: the hash of the value times [`BASE`] to the power of the number of
    /// elements behind it.
    hash: u64,
}

impl Line {
    fn len(&self) -> usize {
        self.front.len() - self.taken + self.back.len() as usize
    }

    fn push(&self, value: u32) -> Line {
        let hash = self.hash.wrapping_mul(BASE).wrapping_add(spread(value.into()));
        Line {
            front: Arc::clone(&self.front),
            taken: self.taken,
            back: self.back.push(value, hash),
            hash,
        }
    }

    /// The first element and the remaining queue. When `front` is empty, `back` is reversed once.
    /// So the average cost is low.
    fn pop(&self) -> Option<(u32, Line)> {
        if self.taken == self.front.len() {
            let mut front: Vec<u32> = self.back.iter().copied().collect();
            front.reverse();
            let turned =
                Line { front: front.into(), taken: 0, back: Chain::default(), hash: self.hash };
            return if turned.front.is_empty() { None } else { turned.pop() };
        }
        let first = self.front[self.taken];
        let behind = (self.len() - 1) as u32;
        let hash =
            self.hash.wrapping_sub(spread(first.into()).wrapping_mul(BASE.wrapping_pow(behind)));
        let front = Arc::clone(&self.front);
        let taken = self.taken + 1;
        let back = self.back.clone();
        Some((first, Line { front, taken, back, hash }))
    }

    fn values(&self) -> Vec<u32> {
        let mut back: Vec<u32> = self.back.iter().copied().collect();
        back.reverse();
        self.front[self.taken..].iter().copied().chain(back).collect()
    }
}

impl PartialEq for Line {
    fn eq(&self, other: &Line) -> bool {
        let is_same = Arc::ptr_eq(&self.front, &other.front) && self.taken == other.taken;
        self.len() == other.len()
            && self.hash == other.hash
            && ((is_same && self.back == other.back) || self.values() == other.values())
    }
}

impl Eq for Line {}

impl Hash for Line {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl Model for Queue {
    type State = Line;
    type Call = QueueCall;

    const NAME: &'static str = "queue";

    fn parse(&mut self, op: &Op) -> Result<QueueCall, UnsupportedOp> {
        let what = match &*op.f {
            "enqueue" | "enq" | "offer" | "send" if op.input.is_nil() => {
                return Err(UnsupportedOp::value::<Self>(op, "a value", &op.input));
            }
            "enqueue" | "enq" | "offer" | "send" => Function::Enqueue(self.values.id(&op.input)),
            "dequeue" | "deq" | "poll" | "receive" if op.output.is_nil() => Function::Dequeue(None),
            "dequeue" | "deq" | "poll" | "receive" => {
                Function::Dequeue(Some(self.values.id(&op.output)))
            }
            _ => return Err(UnsupportedOp::function::<Self>(op, "enqueue and dequeue")),
        };
        Ok(QueueCall { object: self.objects.id(&op.key), what })
    }

    fn object(&self, call: &QueueCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Line {
        Line::default()
    }

    fn step(&self, state: &Line, call: &QueueCall, seen: bool) -> Option<Line> {
        match call.what {
            Function::Enqueue(value) => Some(state.push(value)),
            Function::Dequeue(returned) => match state.pop() {
                Some((first, rest)) => (!seen || returned == Some(first)).then_some(rest),
                None => (!seen || returned.is_none()).then(|| state.clone()),
            },
        }
    }

    fn discipline(&self) -> Discipline {
        Discipline::Fifo
    }

    fn show_state(&self, state: &Line) -> String {
        Value::list(state.values().into_iter().map(|value| self.values.value(value).clone()))
            .to_string()
    }

    fn accesses(&self, call: &QueueCall, seen: bool, out: &mut Vec<Access>) -> bool {
        let object = call.object;
        out.push(match call.what {
            Function::Enqueue(value) => Access::Insert { object, value },
            // It removes an unknown value.
            Function::Dequeue(_) if !seen => return false,
            Function::Dequeue(Some(value)) => Access::Remove { object, value },
            Function::Dequeue(None) => Access::Empty { object },
        });
        true
    }
}
