//! Pairs each return event with its call.
//!
//! **Invariant:** it keeps only the open calls, one number for each session that has not ended, and
//! one for each process that names its sessions and had an operation with unknown outcome. Sessions
//! are numbered as in the whole history ([`crate::history::Builder`]).

use super::Stop;
use crate::format::{Event, EventKind, Reason};
use crate::history::{Misuse, OpId, Order, Outcome, Value};
use crate::limits::{Budget, Exhausted, Held};
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// Approximate memory for an open call, without its arguments.
const OPEN_BYTES: u64 = 160;
/// Approximate memory for a session name.
const NAME_BYTES: u64 = 64;

#[derive(Clone, Debug)]
pub struct Called {
    /// Index among all calls.
    pub id: OpId,
    /// Session number.
    pub session: u32,
    pub f: Arc<str>,
    /// The object; nil if there is none.
    pub key: Value,
    pub input: Value,
    pub line: u32,
}

#[derive(Clone, Debug)]
pub struct Ended<'a> {
    pub called: &'a Called,
    pub outcome: Outcome,
    pub output: &'a Value,
}

/// A step of the history.
#[derive(Clone, Debug)]
pub enum Step<'a> {
    /// A call. If the history orders only sessions, its end follows immediately and does not order
    /// operations of other sessions.
    Call(&'a Called, Order),
    /// The end of a call.
    End(Ended<'a>),
}

/// A value for each open operation.
#[derive(Debug)]
pub(super) struct Open<T>(Vec<(OpId, T)>);

impl<T> Open<T> {
    pub fn new() -> Self {
        Open(Vec::new())
    }

    /// Adds an operation, which must have been called after all others.
    pub fn push(&mut self, id: OpId, about: T) {
        self.0.push((id, about));
    }

    pub fn remove(&mut self, id: OpId) -> Option<T> {
        let at = self.0.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.0.remove(at).1)
    }

    /// In call order.
    pub fn iter(&self) -> std::slice::Iter<'_, (OpId, T)> {
        self.0.iter()
    }
}

/// How a file represents operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// Calls and returns.
    Events,
    /// Completions only. Contains the line of the first one.
    Completions(u32),
}

pub struct Steps<'b, 'a> {
    /// From the file's header.
    order: Option<Order>,
    kind: Option<Kind>,
    /// Index of the previous event, if it had one.
    index: Option<i64>,
    /// Open calls by process, and whether the call named a session.
    open: FxHashMap<Arc<str>, (Called, bool)>,
    sessions: FxHashMap<Arc<str>, u32>,
    /// By process that names its sessions: number of operations with unknown outcome.
    doubts: FxHashMap<Arc<str>, u32>,
    session_count: u32,
    op_count: u32,
    held: Option<Held<'b, 'a>>,
}

impl<'b, 'a> Steps<'b, 'a> {
    pub fn new(budget: &'b Budget<'a>) -> Self {
        Steps {
            order: None,
            kind: None,
            index: Some(i64::MIN),
            open: FxHashMap::default(),
            sessions: FxHashMap::default(),
            doubts: FxHashMap::default(),
            session_count: 0,
            op_count: 0,
            held: budget.hold(0).ok(),
        }
    }

    /// Processes an event and passes on its steps.
    ///
    /// # Errors
    /// If the event contradicts earlier ones. The inner result is the reason if the check ended.
    pub fn push(
        &mut self,
        event: Event,
        step: &mut impl FnMut(&Step<'_>) -> Result<(), Stop>,
    ) -> Result<Result<(), Stop>, Reason> {
        if let EventKind::Header(order) = event.what {
            self.order = order;
            return if event.value.is_nil() { Ok(Ok(())) } else { Err(Reason::InitialInStream) };
        }
        if let (Some(before), Some(index)) = (self.index, event.index)
            && index < before
        {
            return Err(Reason::OutOfOrder { before, index });
        }
        self.index = self.index.and(event.index);
        if event.is_fault() {
            return Ok(Ok(()));
        }
        let kind = *self.kind.get_or_insert(match event.what {
            EventKind::Invoke => Kind::Events,
            _ => Kind::Completions(event.line),
        });
        match (&event.what, kind) {
            (EventKind::Invoke, Kind::Completions(first)) => Err(Reason::LateInvoke { first }),
            (EventKind::Invoke, Kind::Events) => self.call(event, step),
            (EventKind::Return(outcome), Kind::Events) => self.end(&event, *outcome, step),
            (EventKind::Return(outcome), Kind::Completions(_)) => {
                let outcome = *outcome;
                let output = event.value.clone();
                self.instant(event, outcome, &output, step)
            }
            (EventKind::Whole(whole), _) if whole.start.is_some() => Err(Reason::StampsInStream),
            (EventKind::Whole(whole), _) => {
                let outcome = whole.outcome;
                let output = whole.output.clone();
                self.instant(event, outcome, &output, step)
            }
            _ => Ok(Ok(())),
        }
    }

    fn order(&self) -> Order {
        self.order.unwrap_or(match self.kind {
            Some(Kind::Completions(_)) => Order::Sessions,
            _ => Order::RealTime,
        })
    }

    fn called(&mut self, event: Event, process: &Arc<str>) -> Result<Called, Stop> {
        let name = match (&event.session, self.doubts.get(process)) {
            (None, _) => Arc::clone(process),
            (Some(session), None) => Arc::clone(session),
            (Some(session), Some(doubts)) => format!("{session}~{doubts}").into(),
        };
        let session = match self.sessions.get(&name) {
            Some(session) => *session,
            None => {
                self.hold(NAME_BYTES)?;
                self.session_count += 1;
                self.sessions.insert(name, self.session_count);
                self.session_count
            }
        };
        let id = OpId(self.op_count);
        self.op_count = self.op_count.saturating_add(1);
        Ok(Called { id, session, f: event.f, key: event.key, input: event.value, line: event.line })
    }

    /// An unknown outcome ends the session: the process continues in a new one.
    fn doubt(&mut self, process: &Arc<str>, has_session: bool) -> Result<(), Stop> {
        if has_session {
            if !self.doubts.contains_key(process) {
                self.hold(NAME_BYTES)?;
            }
            *self.doubts.entry(Arc::clone(process)).or_default() += 1;
        } else if self.sessions.remove(process).is_some()
            && let Some(held) = &mut self.held
        {
            held.shrink(NAME_BYTES);
        }
        Ok(())
    }

    fn call(
        &mut self,
        event: Event,
        step: &mut impl FnMut(&Step<'_>) -> Result<(), Stop>,
    ) -> Result<Result<(), Stop>, Reason> {
        let process = event.process.clone().or_else(|| event.session.clone()).unwrap_or_default();
        if let Some(open) = self.open.get(&process) {
            return Err(Misuse::AlreadyOpen { process, line: open.0.line }.into());
        }
        let order = self.order();
        let has_session = event.session.is_some();
        let opened = self.hold(OPEN_BYTES).and_then(|()| self.called(event, &process));
        let called = match opened {
            Ok(called) => called,
            Err(stop) => return Ok(Err(stop)),
        };
        let taken = step(&Step::Call(&called, order));
        self.open.insert(process, (called, has_session));
        Ok(taken)
    }

    fn end(
        &mut self,
        event: &Event,
        outcome: Outcome,
        step: &mut impl FnMut(&Step<'_>) -> Result<(), Stop>,
    ) -> Result<Result<(), Stop>, Reason> {
        let process = event.process.clone().or_else(|| event.session.clone()).unwrap_or_default();
        let open = self.open.remove(&process);
        let (called, has_session) =
            open.ok_or_else(|| Misuse::NothingOpen { process: Arc::clone(&process) })?;
        if let Some(held) = &mut self.held {
            held.shrink(OPEN_BYTES);
        }
        // An operation without process and session has its own session.
        if (outcome == Outcome::Info || event.process.is_none() && event.session.is_none())
            && let Err(stop) = self.doubt(&process, has_session)
        {
            return Ok(Err(stop));
        }
        Ok(step(&Step::End(Ended { called: &called, outcome, output: &event.value })))
    }

    /// Processes an operation that consists of one event.
    fn instant(
        &mut self,
        event: Event,
        outcome: Outcome,
        output: &Value,
        step: &mut impl FnMut(&Step<'_>) -> Result<(), Stop>,
    ) -> Result<Result<(), Stop>, Reason> {
        let order = self.order();
        let has_session = event.session.is_some();
        let process = event.process.clone().or_else(|| event.session.clone());
        let ends = outcome == Outcome::Info || process.is_none();
        let process = process.unwrap_or_default();
        let called = self.called(event, &process);
        let called = called.and_then(|called| {
            if ends {
                self.doubt(&process, has_session)?;
            }
            Ok(called)
        });
        let called = match called {
            Ok(called) => called,
            Err(stop) => return Ok(Err(stop)),
        };
        let taken = step(&Step::Call(&called, order));
        Ok(taken.and_then(|()| step(&Step::End(Ended { called: &called, outcome, output }))))
    }

    fn hold(&mut self, bytes: u64) -> Result<(), Stop> {
        match &mut self.held {
            Some(held) => Ok(held.grow(bytes)?),
            None => Err(Stop::Exhausted(Exhausted::Memory)),
        }
    }
}
