//! Events of history files.

use crate::history::{Nanos, Order, Outcome, Value};
use std::sync::Arc;

/// One event of a history file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    pub what: EventKind,
    /// The process, if the file names it.
    pub process: Option<Arc<str>>,
    /// The session, if it differs from the process.
    pub session: Option<Arc<str>>,
    pub node: Option<Arc<str>>,
    pub f: Arc<str>,
    /// The object, if it is separate from the arguments; otherwise nil.
    pub key: Value,
    /// The arguments of a call or whole operation, or the result of a return. In the header, the
    /// initial value of each object.
    pub value: Value,
    pub index: Option<i64>,
    /// The timestamp, in files that are ordered by timestamps. Whole operations have two others
    /// instead.
    pub stamp: Option<i64>,
    /// The clock time, for display only.
    pub time: Option<Nanos>,
    /// Line number, starting at 1.
    pub line: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// The header, with the meaning of the event order.
    Header(Option<Order>),
    Invoke,
    /// The end of a call.
    Return(Outcome),
    /// A call and its return in one event.
    Whole(Box<Whole>),
    /// A fault, as written by Jepsen's nemesis.
    Nemesis,
    /// The fault with this number begins.
    FaultBegin(i64),
    /// The fault with this number ends.
    FaultEnd(i64),
}

/// The return of a whole operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Whole {
    pub outcome: Outcome,
    pub output: Value,
    /// When it was called. Without it, only the position in the file is known.
    pub start: Option<i64>,
    /// When it returned.
    pub end: Option<i64>,
}

impl Event {
    /// All other fields are empty.
    pub fn new(what: EventKind, line: u32) -> Event {
        Event {
            what,
            process: None,
            session: None,
            node: None,
            f: Arc::default(),
            key: Value::Nil,
            value: Value::Nil,
            index: None,
            stamp: None,
            time: None,
            line,
        }
    }

    /// Whether it describes a fault rather than an operation.
    pub fn is_fault(&self) -> bool {
        matches!(self.what, EventKind::Nemesis | EventKind::FaultBegin(_) | EventKind::FaultEnd(_))
    }
}
