//! The record of a saga, and how it changes.
//!
//! It contains everything that another node needs to continue. Its size is limited by the
//! definition, however often a service is called.

mod driver;
mod failures;
mod signals;

pub use driver::Driver;
pub(crate) use failures::{Failures, Queued};

use crate::definition::{Definition, INPUT, Kind};
use crate::json::Json;
use crate::signal::Signal;
use crate::sizes::memory_len_bytes;
use crate::step::{CannotCompensate, Operation, StepRecord, StepState, undone_by_hand};
use crate::template::{SAGA_ID, SAGA_REASON, Scope, root_of, walk};
use quorate_types::{TraceContext, bug};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many drivers a record lists. Beyond that, it lacks some between the first and the last one.
const DRIVERS_MAX: usize = 16;
/// How many notes it has. Beyond that, the oldest ones are removed.
const NOTES_MAX: usize = 32;
/// Operators select the restored sagas by the start of this text.
const RESTORED: &str = "restored from a backup: its services may know more than this record. Compare them, and then \
                        resume or cancel it";
/// Another text, so that resuming all restored sagas does not end an operator's pause.
const RESTORED_PAUSED: &str =
    "paused before a restore: its services may know more than this record";

/// A saga. Times are Unix times of the node that drove it then.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Saga {
    pub id: String,
    pub definition: String,
    pub version: u32,
    pub status: Status,
    /// Why it is or was undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Why the current call is repeated: how its first attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated_because: Option<String>,
    /// How often it has failed since then.
    #[serde(default, skip_serializing_if = "Failures::is_empty")]
    pub(crate) failures: Failures,
    /// When the current call is repeated, at the earliest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_attempt_at_ms: Option<u64>,
    /// Why it makes no progress by itself, although it still tries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_operator: Option<String>,
    /// An operator has paused it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// It is paused because a node has crashed at it, or after a restore. No node drives it until
    /// an operator changes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    parked: bool,
    /// It is parked because of a restore. It stays so until an operator resumes it, or has it
    /// undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) restored: bool,
    /// The store in which it runs. In any other one, it has been restored or copied.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) store: String,
    /// It was restored once. No time limit undoes it, because its services may have completed it
    /// after the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_restored: bool,
    /// It waits in the store, without a driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Waiting>,
    /// While it waits: its place in the queue of a call, if it waits for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) queued: Option<Queued>,
    /// While it waits: certainly no service has got a request for the current step, or for a later
    /// one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unreached: bool,
    /// The user who started it, if access control was enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// The trace that its calls belong to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
    pub created_at_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at_ms: Option<u64>,
    /// What operators did, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
    /// The nodes that drove it; the last one still does, unless it waits.
    pub drivers: Vec<Driver>,
    /// What services get as `Saga-Epoch`: each driver has a larger one than all earlier drivers.
    #[serde(default)]
    pub epoch: i64,
    pub steps: Vec<StepRecord>,
    /// No other saga with one of these runs until it has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locks: Vec<String>,
    /// Signals that came before their steps.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    signals: BTreeMap<String, Signal>,
    pub input: Json,
    /// The input that it was started with, if an operator has changed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_input: Option<Json>,
}

quorate_types::named! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    #[schemars(rename = "SagaStatus")]
    pub enum Status (name) {
        Running = "running",
        /// Its steps are being undone.
        Compensating = "compensating",
        /// All steps were done.
        Completed = "completed",
        /// Every step that was done is undone.
        Compensated = "compensated",
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Waiting {
    /// When it continues at the latest. Without it, it waits for a signal, an operator or its next
    /// call.
    pub until_ms: Option<u64>,
}

/// Who starts a saga.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Origin {
    /// The user, if access control is enabled.
    pub user: Option<String>,
    pub trace: Option<TraceContext>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Note {
    pub at_ms: u64,
    pub text: String,
}

/// What the placeholders of a saga stand for.
pub(crate) struct Values<'a> {
    saga: &'a Saga,
    id: Json,
    reason: Option<Json>,
}

impl Scope for Values<'_> {
    fn root(&self, name: &str) -> Option<&Json> {
        if name == INPUT {
            return Some(&self.saga.input);
        }
        self.saga.steps.iter().find(|step| step.name == name).map(|step| &step.result)
    }

    fn find(&self, path: &str) -> Option<&Json> {
        match self.root(root_of(path)) {
            Some(root) => walk(root, path),
            None if path == SAGA_ID => Some(&self.id),
            None => self.reason.as_ref().filter(|_| path == SAGA_REASON),
        }
    }
}

impl Saga {
    /// A new saga whose first step is started.
    pub(crate) fn new(
        id: String,
        definition: &Definition,
        version: u32,
        input: Json,
        driver: Driver,
    ) -> Saga {
        let step = |name: &String| StepRecord {
            name: name.clone(),
            state: StepState::Planned,
            attempts: 0,
            undo_attempts: 0,
            started_at_ms: None,
            sent_at_ms: None,
            unanswered: 0,
            ended_at_ms: None,
            undone_at_ms: None,
            result: Json::Null,
        };

        let created_at_ms = driver.since_ms;
        let mut saga = Saga {
            id,
            definition: definition.name().to_owned(),
            version,
            status: Status::Running,
            reason: None,
            repeated_because: None,
            failures: Failures::default(),
            next_attempt_at_ms: None,
            needs_operator: None,
            paused: false,
            parked: false,
            restored: false,
            store: String::new(),
            was_restored: false,
            waiting: None,
            queued: None,
            is_unreached: false,
            user: None,
            traceparent: None,
            created_at_ms,
            ended_at_ms: None,
            notes: Vec::new(),
            epoch: driver.epoch,
            drivers: vec![driver],
            steps: definition.steps.iter().map(|planned| step(&planned.name)).collect(),
            locks: Vec::new(),
            signals: BTreeMap::new(),
            input,
            first_input: None,
        };

        saga.advance(definition, created_at_ms);
        saga
    }

    /// Tells it from earlier and later sagas with the same id. It consists of the time of its
    /// start, and the epoch of the driver that started it: a driver starts no two sagas with one id
    /// in the same millisecond.
    #[must_use]
    pub fn run(&self) -> String {
        let first_epoch = self.drivers.first().map_or(0, |driver| driver.epoch);
        format!("{:x}-{first_epoch:x}", self.created_at_ms)
    }

    /// Whether a start with this definition and input is the one that created this saga, or a
    /// repetition of it.
    #[must_use]
    pub fn is_started_by(&self, definition: &str, input: &Json) -> bool {
        self.definition == definition && self.started_with() == input
    }

    pub(crate) fn values(&self) -> Values<'_> {
        Values {
            saga: self,
            id: Json::from(self.id.as_str()),
            reason: self.reason.as_deref().map(Json::from),
        }
    }

    pub(crate) fn started_with(&self) -> &Json {
        self.first_input.as_ref().unwrap_or(&self.input)
    }

    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self.status, Status::Completed | Status::Compensated)
    }

    /// The step whose service is called, as far as the record says. While the saga is undone, that
    /// is known once the first attempt has failed.
    #[must_use]
    pub fn current_step(&self) -> Option<&StepRecord> {
        let is_called = |step: &&StepRecord| step.state == StepState::Started;
        let is_being_undone =
            |step: &&StepRecord| step.state.needs_undo() && step.undo_attempts > 0;
        self.steps.iter().find(is_called).or_else(|| self.steps.iter().rev().find(is_being_undone))
    }

    /// Why it makes no progress, or else why it is undone.
    #[must_use]
    pub fn remark(&self) -> Option<&str> {
        let reasons = [&self.needs_operator, &self.repeated_because, &self.reason];
        reasons.into_iter().find_map(Option::as_deref)
    }

    /// The node that drives it, or did so last.
    #[must_use]
    pub fn driver(&self) -> Option<&Driver> {
        self.drivers.last()
    }

    /// Whether a node has taken it from another one that was driving it.
    #[must_use]
    pub fn was_taken_over(&self) -> bool {
        self.drivers.iter().skip(1).any(|driver| !driver.after_wait)
    }

    /// About how much memory its inputs, results and notes need.
    pub(crate) fn memory_len_bytes(&self) -> usize {
        let values = self
            .steps
            .iter()
            .map(|step| &step.result)
            .chain([&self.input])
            .chain(&self.first_input);
        let signals = self.signals.values().map(Signal::memory_len_bytes);
        let notes = self.notes.iter().map(|note| note.text.len());
        values.map(memory_len_bytes).chain(signals).chain(notes).sum()
    }

    /// The user who started it, if access control was enabled.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    pub(crate) fn with_origin(self, Origin { user, trace }: Origin) -> Saga {
        Saga { user, traceparent: trace.map(|trace| trace.to_string()), ..self }
    }

    pub(crate) fn is_parked(&self) -> bool {
        self.parked
    }

    pub(crate) fn park(&mut self, why: String) {
        self.paused = true;
        self.parked = true;
        self.needs_operator = Some(why);

        // A restored record does not know what was called after the backup.
        self.end_waiting();
        self.waiting = Some(Waiting { until_ms: None });
    }

    /// It needs a driver from the next record on.
    pub(crate) fn end_waiting(&mut self) {
        self.waiting = None;
        self.queued = None;
        self.is_unreached = false;
    }

    /// Its record has come into this store by a restore or a copy. Returns the reason for parking
    /// it.
    pub(crate) fn on_restored(&mut self, store: &str) -> String {
        let was_paused = self.paused
            && (!self.restored || self.needs_operator.as_deref() == Some(RESTORED_PAUSED));
        store.clone_into(&mut self.store);
        self.restored = true;
        self.was_restored = true;
        if was_paused { RESTORED_PAUSED } else { RESTORED }.to_owned()
    }

    /// After an operator's order, it is no longer parked.
    pub(crate) fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
        self.parked = false;
        self.restored = false;
    }

    pub(crate) fn take_over(&mut self, driver: Driver) {
        // The new driver may have registered before the previous one.
        let last = self.driver().map_or(0, |last| last.epoch).max(self.epoch);
        self.epoch = driver.epoch.max(last + 1);
        if self.drivers.len() == DRIVERS_MAX {
            self.drivers.remove(1);
        }
        self.drivers.push(Driver { after_wait: self.waiting.is_some(), ..driver });
    }

    pub(crate) fn add_note(&mut self, at_ms: u64, text: String) {
        if self.notes.len() == NOTES_MAX {
            self.notes.remove(0);
        }
        self.notes.push(Note { at_ms, text });
    }

    /// The next call; none if the saga has ended. A step whose outcome is unknown is always called
    /// again first.
    pub(crate) fn next(&self, definition: &Definition) -> Option<(usize, Operation)> {
        let mut started = self.steps.iter().position(|step| step.state == StepState::Started);
        bug!(UNDO_BEFORE_OUTCOME, {
            if self.status == Status::Compensating {
                started = None;
            }
        });
        if let Some(started) = started {
            return Some((started, Operation::Action));
        }
        if self.status != Status::Compensating {
            return None;
        }
        let undo =
            |at: &usize| self.steps[*at].state.needs_undo() && definition.steps[*at].undo.is_some();
        (0..self.steps.len()).rev().find(undo).map(|at| (at, Operation::Compensation))
    }

    /// A call has succeeded.
    pub(crate) fn on_done(
        &mut self,
        definition: &Definition,
        at: usize,
        operation: Operation,
        result: Json,
        at_ms: u64,
    ) {
        let step = &mut self.steps[at];
        match operation {
            Operation::Action => {
                assert_eq!(step.state, StepState::Started, "only a started step is called");
                step.state = StepState::Done;
                step.ended_at_ms = Some(at_ms);
                step.result = result;
            }
            Operation::Compensation => {
                assert!(step.state.needs_undo(), "only what may have been done is undone");
                step.state = StepState::Undone;
                step.undone_at_ms = Some(at_ms);
            }
        }
        self.advance(definition, at_ms);
    }

    /// A service has refused an action, so all earlier steps are undone.
    pub(crate) fn on_refused(&mut self, definition: &Definition, at: usize, why: &str, at_ms: u64) {
        // A service responds to a repeated call as it did to the first one. So no driver ever came
        // further.
        let why = format!("{} refused: {why}", self.steps[at].name);
        self.fail_step(definition, at, StepState::Refused, why, at_ms);
    }

    /// An action has used up its attempts. `is_unreached`: its service certainly got none of them.
    pub(crate) fn give_up(
        &mut self,
        definition: &Definition,
        at: usize,
        why: &str,
        is_unreached: bool,
        at_ms: u64,
    ) {
        assert!(at < definition.pivot() && !self.may_be_ahead(), "its pivot may have succeeded");
        let mut state = if is_unreached { StepState::Planned } else { StepState::Failed };
        bug!(FAILED_STEP_NOT_UNDONE, state = StepState::Planned);

        let why = format!("{} has no attempt left: {why}", self.steps[at].name);
        self.fail_step(definition, at, state, why, at_ms);
    }

    /// An operator says that the started step did not happen, and that the steps in `undone` were
    /// undone by hand. The services undo the others.
    ///
    /// # Errors
    /// If that would leave something half done. Nothing was changed.
    pub(crate) fn on_not_done(
        &mut self,
        definition: &Definition,
        at: usize,
        undone: &[String],
        why: &str,
        at_ms: u64,
    ) -> Result<(), CannotCompensate> {
        let by_hand = undone_by_hand(definition, &self.steps, undone)?;
        for position in by_hand {
            (self.steps[position].state, self.steps[position].undone_at_ms) =
                (StepState::Undone, Some(at_ms));
        }
        let why = format!("{} did not happen: {why}", self.steps[at].name);
        self.fail_step(definition, at, StepState::Refused, why, at_ms);
        Ok(())
    }

    fn fail_step(
        &mut self,
        definition: &Definition,
        at: usize,
        state: StepState,
        why: String,
        at_ms: u64,
    ) {
        let step = &mut self.steps[at];
        assert_eq!(step.state, StepState::Started, "only a started step can fail");
        step.state = state;
        // A step whose outcome is unknown has no end.
        step.ended_at_ms = (state == StepState::Refused).then_some(at_ms);

        self.reason.get_or_insert(why);
        self.status = Status::Compensating;
        self.plan_later_steps();
        self.advance(definition, at_ms);
    }

    /// Whether a step that is ready may have been called.
    pub(crate) fn may_be_ahead(&self) -> bool {
        self.steps.iter().any(|step| step.state == StepState::Ready)
    }

    /// Whether its driver calls the steps that are ready without changing this record. After a
    /// failure or a change of drivers, each call has a record of its own, so that operators can
    /// interfere.
    pub(crate) fn runs_ahead(&self) -> bool {
        self.may_be_ahead()
            && self.waiting.is_none()
            && self.repeated_because.is_none()
            && self.drivers.len() == 1
    }

    pub(crate) fn is_ready(&self, at: usize) -> bool {
        self.steps.get(at).is_some_and(|step| step.state == StepState::Ready)
    }

    /// The steps that are ready were certainly not called, and will not be called before another
    /// record.
    pub(crate) fn plan_later_steps(&mut self) {
        let ready = self.steps.iter_mut().filter(|step| step.state == StepState::Ready);
        ready.for_each(|step| step.state = StepState::Planned);
    }

    /// Whether it can still be undone without asking the pivot's service. `is_unreached`: the
    /// services of the started step and of later ones certainly got no request.
    pub(crate) fn may_be_abandoned(&self, definition: &Definition, is_unreached: bool) -> bool {
        let is_uncalled = |step: &StepRecord| match step.state {
            StepState::Started | StepState::Ready => is_unreached,
            state => matches!(state, StepState::Planned | StepState::Skipped),
        };
        let is_before_pivot = (is_unreached || !self.may_be_ahead())
            && self.steps[definition.pivot()..].iter().all(is_uncalled);
        bug!(ABANDON_AFTER_PIVOT, return self.status == Status::Running);
        self.status == Status::Running && is_before_pivot
    }

    /// Undoes it from here on. `is_unreached` is the same as for [`Saga::may_be_abandoned`].
    pub(crate) fn abandon(
        &mut self,
        definition: &Definition,
        why: String,
        is_unreached: bool,
        at_ms: u64,
    ) {
        assert!(self.may_be_abandoned(definition, is_unreached), "its pivot may have succeeded");
        self.reason = Some(why);
        self.status = Status::Compensating;
        for (step, planned) in self.steps.iter_mut().zip(&definition.steps) {
            let may_be_called = matches!(step.state, StepState::Started | StepState::Ready);
            if may_be_called && (is_unreached || planned.kind == Kind::Wait) {
                step.state = StepState::Planned;
            }
        }
        self.advance(definition, at_ms);
    }

    /// Starts the next step, or ends the saga if nothing is left to do.
    fn advance(&mut self, definition: &Definition, at_ms: u64) {
        match self.status {
            Status::Running => self.start_next(definition, at_ms),
            Status::Compensating if self.next(definition).is_none() => {
                self.report_failure(definition, at_ms);
            }
            _ => {}
        }
    }

    /// Everything is undone. Starts the step for that case, or ends the saga if none is left.
    fn report_failure(&mut self, definition: &Definition, at_ms: u64) {
        let is_for_failure =
            definition.steps.last().is_some_and(|step| step.kind == Kind::OnFailure);
        match self
            .steps
            .last_mut()
            .filter(|step| is_for_failure && step.state == StepState::Planned)
        {
            Some(step) => {
                step.state = StepState::Started;
                step.started_at_ms = Some(at_ms);
            }
            None => self.end(Status::Compensated, at_ms),
        }
    }

    /// Starts the next steps whose conditions hold, unless an earlier one is still started.
    fn start_next(&mut self, definition: &Definition, at_ms: u64) {
        let is_open =
            |step: &StepRecord| !matches!(step.state, StepState::Done | StepState::Skipped);
        while let Some(first) = self.steps.iter().position(is_open) {
            if !matches!(self.steps[first].state, StepState::Planned | StepState::Ready) {
                return;
            }
            if definition.steps[first].kind == Kind::OnFailure {
                // No step has failed, so the step for failures does not run.
                self.steps[first].state = StepState::Skipped;
                break;
            }

            for at in first..first + definition.group_len(first) {
                let planned = &definition.steps[at];
                // A refusal that came early was acknowledged, so it must take effect.
                let is_refused = planned.kind == Kind::Wait
                    && matches!(self.signals.get(&planned.name), Some(Signal::Refused(_)));
                let is_skipped = planned.has_condition()
                    && !is_refused
                    && planned.is_skipped(&self.values(), &|_| true);
                let step = &mut self.steps[at];
                if is_skipped {
                    step.state = StepState::Skipped;
                    step.ended_at_ms = Some(at_ms);
                } else {
                    step.state = StepState::Started;
                    step.started_at_ms = Some(at_ms);
                }
            }

            if definition.can_run_ahead(first) {
                for (step, planned) in self.steps.iter_mut().zip(&definition.steps) {
                    if step.state == StepState::Planned && planned.kind != Kind::OnFailure {
                        step.state = StepState::Ready;
                    }
                }
            }

            // The signal may have arrived before its step started.
            if definition.steps[first].kind == Kind::Wait
                && self.steps[first].state == StepState::Started
            {
                return self.take_early_signal(definition, first, at_ms);
            }
        }
        self.end(Status::Completed, at_ms);
    }

    fn end(&mut self, status: Status, at_ms: u64) {
        self.status = status;
        self.ended_at_ms = Some(at_ms);
        self.forget_failures();
    }

    /// The next call starts from scratch.
    pub(crate) fn forget_failures(&mut self) {
        self.repeated_because = None;
        self.failures = Failures::default();
        self.next_attempt_at_ms = None;
        self.needs_operator = None;
    }

    /// The responses by which a service may refuse this call.
    pub(crate) fn refusals<'a>(
        &self,
        definition: &'a Definition,
        at: usize,
        operation: Operation,
    ) -> &'a [String] {
        let step = &definition.steps[at];
        match operation {
            Operation::Action if step.kind != Kind::Retriable => &step.refusals,
            _ => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Driver, Operation, Saga, Status, StepState};
    use crate::definition::Definition;
    use crate::json::{Json, json};

    const ORDER: &str = r#"
        [saga]
        name = "order"
        deadline_ms = 1000
        [[step]]
        name = "check"
        kind = "read-only"
        call = "http://a/check"
        [[step]]
        name = "reserve"
        call = "http://a/reserve"
        undo = "http://a/release"
        [[step]]
        name = "charge"
        kind = "pivot"
        call = "http://b/charge"
        refusals = ["402"]
        [[step]]
        name = "confirm"
        kind = "retriable"
        call = "http://c/confirm"
    "#;

    fn order() -> (Definition, Saga) {
        let definition = Definition::parse(ORDER).expect("valid");
        let driver = Driver { node: "n1".to_owned(), epoch: 1, since_ms: 5, after_wait: false };
        let saga = Saga::new("1".to_owned(), &definition, 1, json!({}), driver);
        (definition, saga)
    }

    fn act(definition: &Definition, saga: &mut Saga, expect: (usize, Operation)) {
        assert_eq!(saga.next(definition), Some(expect));
        saga.on_done(definition, expect.0, expect.1, Json::Null, 7);
    }

    #[test]
    fn steps_follow_each_other_to_the_end() {
        let (definition, mut saga) = order();
        (0..4).for_each(|at| act(&definition, &mut saga, (at, Operation::Action)));
        assert_eq!((saga.status, saga.ended_at_ms), (Status::Completed, Some(7)));
        assert_eq!(saga.next(&definition), None);
    }

    #[test]
    fn a_refusal_undoes_what_was_done() {
        let (definition, mut saga) = order();
        (0..2).for_each(|at| act(&definition, &mut saga, (at, Operation::Action)));
        saga.on_refused(&definition, 2, "no money", 8);
        assert_eq!(saga.reason.as_deref(), Some("charge refused: no money"));
        act(&definition, &mut saga, (1, Operation::Compensation));
        assert_eq!(saga.status, Status::Compensated);
        let states: Vec<StepState> = saga.steps.iter().map(|step| step.state).collect();
        assert_eq!(
            states,
            [StepState::Done, StepState::Undone, StepState::Refused, StepState::Planned]
        );
    }

    #[test]
    fn an_unknown_outcome_is_resolved_before_anything_is_undone() {
        let (definition, mut saga) = order();
        act(&definition, &mut saga, (0, Operation::Action));
        saga.abandon(&definition, "too late".to_owned(), false, 9);
        act(&definition, &mut saga, (1, Operation::Action));
        act(&definition, &mut saga, (1, Operation::Compensation));
        assert_eq!(saga.status, Status::Compensated);
    }

    #[test]
    fn a_step_that_was_never_called_needs_no_response() {
        let (definition, mut saga) = order();
        act(&definition, &mut saga, (0, Operation::Action));
        saga.abandon(&definition, "too late".to_owned(), true, 9);
        assert_eq!(saga.status, Status::Compensated);
    }

    #[test]
    fn a_started_pivot_cannot_be_abandoned() {
        let (definition, mut saga) = order();
        assert!(saga.may_be_abandoned(&definition, false));
        (0..2).for_each(|at| act(&definition, &mut saga, (at, Operation::Action)));
        assert!(!saga.may_be_abandoned(&definition, false));
        assert!(saga.may_be_abandoned(&definition, true));
        act(&definition, &mut saga, (2, Operation::Action));
        assert!(!saga.may_be_abandoned(&definition, true));
    }

    #[test]
    fn a_record_is_readable_json() {
        let (_, saga) = order();
        let text = serde_json::to_string(&saga).expect("plain data");
        assert!(
            text.starts_with(r#"{"id":"1","definition":"order","version":1,"status":"running""#),
            "{text}"
        );
        assert_eq!(serde_json::from_str::<Saga>(&text).expect("the same"), saga);
    }
}
