//! Checks linearizability of registers per key, with read, write, delete and compare-and-set as in
//! [`crate::model::Register`].
//!
//! **Idea.** The check tracks all possible states of each key: the value, and the open operations
//! that have already taken effect. When an operation returns, only states remain in which it has
//! taken effect. If none is left, the history is not linearizable. This needs the operation's
//! result while it is still open, so events wait until the oldest open call has returned.
//! Operations that never change the value, such as reads, take effect as early as possible; this
//! loses no solutions.
//!
//! **Invariant:** if two states differ only in operations with unknown outcome, and one used a
//! subset of those of the other, only this one is kept.
//!
//! **Memory.** [`EVENT_BYTES`] for each event since the key's oldest open call, at least
//! [`STATE_BYTES`] for each possible state, and [`KEY_BYTES`] for each key. Operations with unknown
//! outcome stay open forever, and each may double the number of states until the budget is
//! exhausted.
//!
//! Source: Lowe, *Testing for linearizability*, 2017 (just-in-time linearization), but with results
//! known in advance.

use super::steps::{Called, Ended, Step};
use super::{Check, Stop, progress};
use crate::history::{OpId, Order, Outcome, Value};
use crate::level::Level;
use crate::limits::{Budget, Held};
use crate::model::Interner;
use crate::verdict::{Finding, Refutation, Report, Stuck, Verdict, Violation, Witness};
use std::collections::VecDeque;

const KNOWN: &str = "read, write, delete and cas of [old new]";
/// Memory for a waiting event.
pub const EVENT_BYTES: u64 = 160;
/// Memory for a possible state, without its operations.
pub const STATE_BYTES: u64 = 80;
const DONE_BYTES: u64 = 4;
pub const KEY_BYTES: u64 = 320;

/// Checks that the register of each key is linearizable.
pub struct RegisterCheck<'b, 'a> {
    budget: &'b Budget<'a>,
    held: Held<'b, 'a>,
    keys: Interner,
    /// By key number.
    objects: Vec<Object>,
    op_count: u64,
    violation: Option<Violation>,
}

#[derive(Debug)]
struct Object {
    waiting: VecDeque<Event>,
    /// Called operations that have not returned, except those that still wait.
    active: Vec<Active>,
    states: Vec<Candidate>,
    /// Memory reserved for the states.
    state_bytes: u64,
}

#[derive(Debug)]
enum Event {
    /// A call, with its fate once known, and its possible effect if the fate stays unknown.
    Call(OpId, Option<OpOutcome>, Option<Action>),
    Return(OpId),
}

/// The result of an operation that has ended.
#[derive(Debug)]
enum OpOutcome {
    /// It did not happen, or says nothing about the value.
    Nothing,
    /// It happened.
    Certain(Action),
    /// It may take effect at any later time, or never.
    Doubtful(Action),
}

#[derive(Debug)]
struct Active {
    id: OpId,
    what: Action,
    certain: bool,
}

#[derive(Clone, Debug)]
enum Action {
    Read(Value),
    Write(Value),
    Cas { old: Value, new: Value, done: Option<bool> },
}

/// The value, and the active operations that have taken effect, in ascending order.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Candidate {
    value: Value,
    certain: Vec<OpId>,
    doubtful: Vec<OpId>,
}

impl Action {
    fn of(called: &Called, outcome: Outcome, output: &Value) -> Result<Action, Stop> {
        match &*called.f {
            "read" | "r" | "get" => Ok(Action::Read(output.clone())),
            "write" | "w" | "put" | "set" => Ok(Action::Write(called.input.clone())),
            "delete" => Ok(Action::Write(Value::Nil)),
            "cas" | "compare-and-set" => {
                let pair = called.input.as_pair();
                let (old, new) =
                    pair.ok_or_else(|| Stop::unsupported(called, &called.input, KNOWN))?;
                let done = (outcome == Outcome::Ok).then(|| *output != Value::Bool(false));
                Ok(Action::Cas { old: old.clone(), new: new.clone(), done })
            }
            _ => Err(Stop::unsupported(called, &called.input, KNOWN)),
        }
    }

    /// Whether the operation never changes the value.
    fn is_read_only(&self) -> bool {
        matches!(self, Action::Read(_) | Action::Cas { done: Some(false), .. })
    }

    /// The value afterwards, if the operation can take effect now.
    fn step<'v>(&'v self, value: &'v Value) -> Option<&'v Value> {
        match self {
            Action::Read(seen) => (seen == value).then_some(value),
            Action::Write(new) => Some(new),
            Action::Cas { old, new, done } => {
                let fits = old == value;
                done.is_none_or(|done| done == fits).then_some(if fits { new } else { value })
            }
        }
    }
}

impl Candidate {
    fn has(&self, id: OpId) -> bool {
        self.certain.binary_search(&id).is_ok() || self.doubtful.binary_search(&id).is_ok()
    }

    fn bytes(&self) -> u64 {
        STATE_BYTES + DONE_BYTES * (self.certain.len() + self.doubtful.len()) as u64
    }

    /// Applies all operations that are possible now and never change the value.
    fn settle(&mut self, active: &[Active]) {
        for op in active.iter().filter(|op| op.certain && op.what.is_read_only()) {
            if let Err(at) = self.certain.binary_search(&op.id)
                && op.what.step(&self.value).is_some()
            {
                self.certain.insert(at, op.id);
            }
        }
    }

    /// The state after an active operation that may change the value, if it can take effect now.
    fn after(&self, op: &Active) -> Option<Candidate> {
        let value = op.what.step(&self.value).filter(|_| !op.what.is_read_only())?;
        if !op.certain && *value == self.value {
            // An operation that may not have happened is irrelevant if it changes nothing.
            return None;
        }
        let mut next = Candidate { value: value.clone(), ..self.clone() };
        let done = if op.certain { &mut next.certain } else { &mut next.doubtful };
        let at = done.binary_search(&op.id).err()?;
        done.insert(at, op.id);
        Some(next)
    }

    /// Whether every continuation of `other` is also possible from this state.
    fn is_as_good_as(&self, other: &Candidate) -> bool {
        self.value == other.value
            && self.certain == other.certain
            && self.doubtful.iter().all(|id| other.doubtful.binary_search(id).is_ok())
    }
}

/// Adds a state, unless an existing one makes it redundant.
fn add(states: &mut Vec<Candidate>, state: Candidate) -> bool {
    if states.iter().any(|known| known.is_as_good_as(&state)) {
        return false;
    }
    states.push(state);
    true
}

impl Object {
    fn new() -> Self {
        let first = Candidate { value: Value::Nil, certain: Vec::new(), doubtful: Vec::new() };
        Object { waiting: VecDeque::new(), active: Vec::new(), states: vec![first], state_bytes: 0 }
    }

    /// Stores the result of a waiting call.
    fn resolve(&mut self, called: OpId, result: OpOutcome) {
        let calls = self.waiting.iter_mut().rev();
        let mut slots = calls.filter_map(|event| match event {
            Event::Call(id, slot, _) if *id == called => Some(slot),
            _ => None,
        });
        if let Some(slot) = slots.next() {
            *slot = Some(result);
        }
    }

    /// Processes events as far as their results are known. Returns the operation that makes the
    /// history invalid, if any.
    fn advance(
        &mut self,
        budget: &Budget<'_>,
        held: &mut Held<'_, '_>,
    ) -> Result<Option<OpId>, Stop> {
        loop {
            match self.waiting.front() {
                None | Some(Event::Call(_, None, _)) => return Ok(None),
                Some(_) => {}
            }
            let event = self.waiting.pop_front();
            held.shrink(EVENT_BYTES);
            let (id, what, certain) = match event {
                Some(Event::Call(id, Some(OpOutcome::Certain(what)), _)) => (id, what, true),
                Some(Event::Call(id, Some(OpOutcome::Doubtful(what)), _)) => (id, what, false),
                Some(Event::Return(id)) => {
                    if !self.returned(id, budget, held)? {
                        return Ok(Some(id));
                    }
                    continue;
                }
                _ => continue,
            };
            held.grow(EVENT_BYTES)?;
            self.active.push(Active { id, what, certain });
            self.states.iter_mut().for_each(|state| state.settle(&self.active));
        }
    }

    /// Keeps the states in which `id` has taken effect or can do so now. Returns whether there are
    /// any.
    fn returned(
        &mut self,
        id: OpId,
        budget: &Budget<'_>,
        held: &mut Held<'_, '_>,
    ) -> Result<bool, Stop> {
        let mut left: Vec<Candidate> = Vec::new();
        let mut seen: Vec<Candidate> = Vec::new();
        let mut next = self.states.clone();
        let mut bytes = 0;
        while let Some(state) = next.pop() {
            budget.step(1 + seen.len() as u64)?;
            if state.has(id) {
                add(&mut left, state);
                continue;
            }
            let size = state.bytes();
            if !add(&mut seen, state.clone()) {
                continue;
            }
            held.grow(2 * size)?;
            bytes += 2 * size;
            next.extend(self.active.iter().filter_map(|op| state.after(op)).map(|mut state| {
                state.settle(&self.active);
                state
            }));
        }
        held.shrink(bytes);
        if left.is_empty() {
            return Ok(false);
        }
        self.active.retain(|op| op.id != id);
        held.shrink(EVENT_BYTES);
        left.iter_mut().for_each(|state| state.certain.retain(|done| *done != id));
        held.shrink(self.state_bytes);
        self.state_bytes = left.iter().map(Candidate::bytes).sum();
        held.grow(self.state_bytes)?;
        self.states = left;
        Ok(true)
    }

    fn violation(&self, key: &Value, id: OpId, line: u32) -> Violation {
        let scope = if key.is_nil() { String::new() } else { key.to_string() };
        let values: Vec<String> = self.states.iter().map(|state| state.value.to_string()).collect();
        let of = if scope.is_empty() { String::new() } else { format!(" of {scope}") };
        let what = self.active.iter().find(|op| op.id == id).map(|op| match &op.what {
            Action::Read(value) => format!("read {value}"),
            Action::Write(value) => format!("wrote {value}"),
            Action::Cas { old, new, done: Some(false) } => {
                format!("found that the value was not {old}, to become {new}")
            }
            Action::Cas { old, new, .. } => format!("replaced {old} by {new}"),
        });
        let what = what.unwrap_or_default();
        let near = if line == 0 { String::new() } else { format!(" (found on line {line})") };
        let reason =
            format!("operation {} {what}, which no order of the operations{of} allows{near}", id.0);
        let mut ops: Vec<OpId> = self.active.iter().map(|op| op.id).collect();
        ops.sort_unstable();
        let stuck = Stuck {
            scope,
            order: Vec::new(),
            state: values.join(" or "),
            blocked: vec![(id, what)],
        };
        Violation { anomaly: "not linearizable", ops, reason, refutation: Refutation::Stuck(stuck) }
    }
}

impl<'b, 'a> RegisterCheck<'b, 'a> {
    /// All registers start with nil.
    ///
    /// # Errors
    /// If the budget allows no memory.
    pub fn new(budget: &'b Budget<'a>) -> Result<Self, Stop> {
        let held = budget.hold(0)?;
        let keys = Interner::default();
        let objects = Vec::new();
        Ok(RegisterCheck { budget, held, keys, objects, op_count: 0, violation: None })
    }

    fn call(&mut self, called: &Called) -> Result<(), Stop> {
        self.op_count += 1;
        let what = Action::of(called, Outcome::Info, &Value::Nil)?;
        self.held.grow(EVENT_BYTES)?;
        let key = self.keys.id(&called.key) as usize;
        if key == self.objects.len() {
            self.held.grow(KEY_BYTES)?;
            self.objects.push(Object::new());
        }
        let object = &mut self.objects[key];
        let doubtful = Some(what).filter(|what| !matches!(what, Action::Read(_)));
        object.waiting.push_back(Event::Call(called.id, None, doubtful));
        Ok(())
    }

    fn end(&mut self, ended: &Ended<'_>) -> Result<(), Stop> {
        let Ended { called, outcome, output } = ended;
        let Some(object) = self.objects.get_mut(self.keys.id(&called.key) as usize) else {
            return Ok(());
        };
        let what = Action::of(called, *outcome, output)?;
        let result = match (outcome, what) {
            (Outcome::Fail, _) | (Outcome::Info, Action::Read(_)) => OpOutcome::Nothing,
            (Outcome::Info, what) => OpOutcome::Doubtful(what),
            (Outcome::Ok, what) => OpOutcome::Certain(what),
        };
        if matches!(result, OpOutcome::Certain(_)) {
            self.held.grow(EVENT_BYTES)?;
            object.waiting.push_back(Event::Return(called.id));
        }
        object.resolve(called.id, result);
        if let Some(id) = object.advance(self.budget, &mut self.held)? {
            self.violation = Some(object.violation(&called.key, id, called.line));
        }
        Ok(())
    }
}

impl Check for RegisterCheck<'_, '_> {
    fn step(&mut self, step: &Step<'_>) -> Result<(), Stop> {
        match step {
            Step::Call(_, Order::Sessions) => Err(Stop::NoRealTime),
            // Later events cannot remove a violation.
            _ if self.violation.is_some() => Ok(()),
            Step::Call(called, Order::RealTime) => self.call(called),
            Step::End(ended) => self.end(ended),
        }
    }

    fn finish(mut self, stopped: Option<&Stop>) -> Report {
        let mut stopped = stopped.cloned();
        for (key, object) in (0..).zip(&mut self.objects) {
            if self.violation.is_some() || stopped.is_some() {
                break;
            }
            // Operations that never returned may have happened.
            for event in &mut object.waiting {
                if let Event::Call(_, op_outcome @ None, doubtful) = event {
                    *op_outcome =
                        Some(doubtful.take().map_or(OpOutcome::Nothing, OpOutcome::Doubtful));
                }
            }
            match object.advance(self.budget, &mut self.held) {
                Ok(Some(id)) => {
                    self.violation = Some(object.violation(self.keys.value(key), id, 0))
                }
                Ok(None) => {}
                Err(stop) => stopped = Some(stop),
            }
        }
        let argument =
            "for each key, some order of its operations remained possible at every return";
        let verdict = match (&self.violation, &stopped) {
            (Some(violation), _) => Verdict::Violated(Box::new(violation.clone())),
            (None, Some(stop)) => stop.verdict(progress(self.op_count)),
            (None, None) => Verdict::Holds(Witness::Argument(argument)),
        };
        let findings = self.violation.into_iter();
        let findings =
            findings.map(|violation| Finding { violation, rules_out: vec![Level::Linearizable] });
        let statistics = vec![("keys".to_owned(), self.objects.len().to_string())];
        let levels = vec![(Level::Linearizable, verdict)];
        Report { model: "register", levels, findings: findings.collect(), statistics }
    }
}
