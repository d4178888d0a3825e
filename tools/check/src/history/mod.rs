//! Histories: operations as their clients saw them.
//!
//! **Idea.** An operation is an interval from its call to its return, if it returned. Time is
//! reduced to ranks: `a` happened before `b` in real time exactly if `a.ret < b.call`. So histories
//! with clocks, with event numbers, or with only an order of lines have the same representation.
//!
//! **Invariant:** operations are sorted by `call`, and operations of a session never overlap. An
//! operation with an unknown result never returns and is the last one of its session.
//!
//! Source: Herlihy & Wing 1990 §2; Jepsen's history format for the outcomes.

mod builder;
mod recorder;
mod value;

pub use builder::{Builder, Invoke, MAX_OPS, Misuse, Return, Stamp};
pub use recorder::{ActiveFault, Client, Pending, Recorder};
pub use value::Value;

use std::fmt;
use std::sync::Arc;

/// The position of an operation in [`History::ops`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct OpId(pub u32);

impl OpId {
    /// The index in [`History::ops`].
    pub fn at(self) -> usize {
        self.0 as usize
    }
}

/// The position of a process in [`History::processes`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct ProcessId(pub u32);

/// The position of a session in [`History::sessions`]. A session is a client that expects its
/// operations to happen in order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct SessionId(pub u32);

/// A rank in real time. `a` precedes `b` in real time if and only if `a.ret < b.call`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Point(pub u32);

impl Point {
    /// The return of an operation that never returned. It is after all other points.
    pub const NEVER: Point = Point(u32::MAX);
}

/// The result of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Outcome {
    /// The operation happened with the result `output`.
    Ok,
    /// The operation certainly did not happen and never will.
    Fail,
    /// Unknown: the operation may have happened at any time after its call, or never.
    Info,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Op {
    pub process: ProcessId,
    pub session: SessionId,
    /// The node that received the request, if known.
    pub node: Option<Arc<str>>,
    /// The function: `read`, `write`, `txn`, …
    pub f: Arc<str>,
    /// The object, or nil if it is part of the arguments.
    pub key: Value,
    /// The arguments. Some formats repeat them in the result of an `Ok` operation.
    pub input: Value,
    /// The result. Nil unless the outcome is `Ok`, or the format contains results of failed
    /// operations.
    pub output: Value,
    pub outcome: Outcome,
    pub call: Point,
    /// [`Point::NEVER`] exactly if the outcome is `Info`.
    pub ret: Point,
    /// The lines in the file.
    pub lines: Lines,
    /// Clock readings, for display only. Results depend only on the ranks.
    pub time: Option<(Nanos, Option<Nanos>)>,
}

impl Op {
    /// The operation as it was before it returned.
    fn pending(&self) -> Op {
        // For a successful transaction, formats contain only the result, which repeats the
        // arguments.
        let is_repeated = self.input.is_nil() && matches!(&*self.f, "txn" | "transaction");
        let input = if is_repeated { request_of(&self.output) } else { self.input.clone() };
        Op { input, output: Value::Nil, outcome: Outcome::Info, ret: Point::NEVER, ..self.clone() }
    }
}

/// The micro-operations of a transaction as they were requested, without the results of reads. Nil
/// if the output is not a transaction.
pub fn request_of(output: &Value) -> Value {
    let Some(micro_ops) = output.as_list() else { return Value::Nil };
    Value::list(micro_ops.iter().map(|micro_op| match micro_op.as_list() {
        Some([f, key, _]) if matches!(f.as_word(), Some("r" | "read")) => {
            Value::list([f.clone(), key.clone(), Value::Nil])
        }
        _ => micro_op.clone(),
    }))
}

/// Nanoseconds since the start of the history, by the clock of its recorder.
pub type Nanos = i64;

/// The lines of a call and its return in the file, from 1. 0 if there is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lines {
    pub call: u32,
    pub ret: u32,
}

/// A fault that was injected into the system under test, for drawing it beside the operations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    /// The name, for example `start-partition`.
    pub f: Arc<str>,
    /// The arguments.
    pub value: Value,
    pub from: Point,
    /// [`Point::NEVER`] if nothing ended it.
    pub until: Point,
    pub lines: Lines,
}

/// Whether operations of different sessions are ordered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// Ranks are comparable between sessions.
    RealTime,
    /// Ranks are comparable only within a session.
    Sessions,
}

/// A complete history. [`Builder`] creates it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// Sorted by `call`.
    pub ops: Vec<Op>,
    /// Sorted by `from`.
    pub faults: Vec<Fault>,
    pub order: Order,
    /// The initial value of each register or counter.
    pub initial: Value,
    /// The name of each process.
    pub processes: Vec<Arc<str>>,
    /// The name of each session.
    pub sessions: Vec<Arc<str>>,
}

impl History {
    /// The operation with this id.
    ///
    /// # Panics
    /// If the id does not belong to this history.
    pub fn op(&self, id: OpId) -> &Op {
        &self.ops[id.at()]
    }

    pub fn iter(&self) -> impl Iterator<Item = (OpId, &Op)> {
        self.ops.iter().enumerate().map(|(at, op)| (OpId(at as u32), op))
    }

    /// Whether `a` returned before `b` was called. Always false for different sessions if the
    /// history has no real-time order.
    pub fn precedes(&self, a: OpId, b: OpId) -> bool {
        let first = self.op(a);
        let second = self.op(b);
        first.ret < second.call
            && (self.order == Order::RealTime || first.session == second.session)
    }

    /// The history with only these operations. Ranks, lines and names do not change. `ids` must be
    /// in ascending order. `OpId(n)` in the new history is `ids[n]` in this one.
    pub fn restrict(&self, ids: &[OpId]) -> History {
        debug_assert!(ids.is_sorted());
        History { ops: ids.iter().map(|id| self.op(*id).clone()).collect(), ..self.without_ops() }
    }

    /// The history up to a point in time. Later calls are missing, and calls that had not returned
    /// have an unknown result.
    ///
    /// **Claim.** If this part is not linearizable, the whole history is not linearizable either.
    /// Proof: take a linearization of the whole history, and its shortest prefix that contains all
    /// operations that had returned at this point. The prefix is legal and respects real time, like
    /// every prefix. Each of its operations was called before this point: an operation that was
    /// called later cannot precede one that had already returned. So the prefix is a linearization
    /// of the part.
    #[must_use]
    pub fn until(&self, moment: Point) -> History {
        let called = self.ops.iter().take_while(|op| op.call <= moment);
        let ops = called.map(|op| {
            if op.ret > moment && op.outcome == Outcome::Ok { op.pending() } else { op.clone() }
        });
        History { ops: ops.collect(), ..self.without_ops() }
    }

    fn without_ops(&self) -> History {
        History {
            ops: Vec::new(),
            faults: self.faults.clone(),
            order: self.order,
            initial: self.initial.clone(),
            processes: self.processes.clone(),
            sessions: self.sessions.clone(),
        }
    }

    /// The operation as text, for example `process 3: write 5 → ok (lines 4, 9)`.
    pub fn describe(&self, id: OpId) -> String {
        let op = self.op(id);
        let process = &self.processes[op.process.0 as usize];
        let key = if op.key.is_nil() { String::new() } else { format!(" {}", op.key) };
        let input = if op.input.is_nil() { String::new() } else { format!(" {}", op.input) };
        let end = match op.outcome {
            Outcome::Ok => format!("→ {}", op.output),
            Outcome::Fail => "failed".to_owned(),
            Outcome::Info => "unknown".to_owned(),
        };
        format!("process {process}: {}{key}{input} {end}{}", op.f, op.lines)
    }
}

/// In parentheses, after a space. Empty if unknown.
impl fmt::Display for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.call, self.ret) {
            (0, 0) => Ok(()),
            (line, 0) | (0, line) => write!(f, " (line {line})"),
            (call, ret) if call == ret => write!(f, " (line {call})"),
            (call, ret) => write!(f, " (lines {call}, {ret})"),
        }
    }
}
