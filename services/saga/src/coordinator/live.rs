//! A saga that this node drives: its record, and what is under way for it.

use super::messages::check_input;
use super::siblings::Siblings;
use super::versions::StoredDefinition;
use super::{Effect, Order, Refusal, ServiceCall};
use crate::definition::{Definition, INPUT, StepRequest};
use crate::index::{IndexEntry, changes};
use crate::json::Json;
use crate::keys::{ended_key, idempotency_key, lock_key, running_key};
use crate::record::{Saga, Status};
use crate::response::{CallResult, ResponseKind, Unknown, meaning};
use crate::signal::Signal;
use crate::sizes::shortened;
use crate::step::{Operation, StepRecord, StepState};
use crate::template;
use quorate_record_store::{Commit, Condition, Write};
use quorate_resilience::Backoff;
use quorate_types::{Bytes, Rng, Time, bug};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// After this many consecutive failures of a call, the saga needs an operator.
pub(super) const FAILURES_ALLOWED: u32 = 10;
/// No record has a later time, unless somebody has stored it by hand.
pub(super) const UNIX_MAX_MS: u64 = 1 << 43;
const LOCK_LEN_MAX_BYTES: usize = 512;
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(60) };
/// If time alone will probably not help, thousands of sagas must not call their service all the
/// time.
const RARE_RETRY: Backoff =
    Backoff { first: Duration::from_secs(5), max: Duration::from_secs(300) };
/// The longest pause that a service can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

pub(super) struct ActiveSaga {
    pub(super) saga: Saga,
    /// The revision of the stored record; 0 if there is none yet.
    pub(super) revision: i64,
    /// The entries of the stored record in the index.
    pub(super) listed: Vec<IndexEntry>,
    /// That its definition is not deleted, if the stored record does not use this one yet.
    pub(super) definition_exists: Option<Condition>,
    pub(super) definition: Arc<Definition>,
    pub(super) phase: Phase,
    /// The earliest time to retry the current call.
    pub(super) not_before: Time,
    /// Whether it waits for that call in the store, from the next record on.
    pub(super) is_postponed: bool,
    /// Whether it comes from the queue of that call, and so has waited for its turn.
    pub(super) was_queued: bool,
    /// The call that was overdue when [`ActiveSaga::overdue_for`] last looked, and since when.
    pub(super) overdue: Option<((usize, Operation), Time)>,
    /// Whether the service may have got a request for the current step.
    pub(super) may_have_arrived: bool,
    /// The calls of steps that run at the same time.
    pub(super) siblings: Siblings,
    /// Whether no other driver can have called later steps than this one.
    pub(super) knows_all: bool,
    /// Whether a commit that creates it may still take effect.
    pub(super) may_be_saved: bool,
    /// Why the store refuses the next record, while the stored one is being read.
    pub(super) refused: Option<String>,
    /// When to try again after that.
    pub(super) refused_until: Time,
    /// The requests that wait until the current change is saved.
    pub(super) requests: Vec<u64>,
}

/// What is under way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The record has a change that is not saved yet.
    Saving,
    /// The call with this number.
    Calling(u64),
    /// The service has too much to do, so the call with this number has to wait for its turn.
    Waiting(u64),
    Pausing(Time),
    /// The stored record may differ, so it is being read.
    Loading,
}

fn is_uncalled(step: &StepRecord) -> bool {
    matches!(step.state, StepState::Planned | StepState::Ready | StepState::Skipped)
}

/// PostgreSQL stores no text with a zero byte.
fn is_valid_lock(lock: &str) -> bool {
    lock.len() <= LOCK_LEN_MAX_BYTES && !lock.contains('\0')
}

/// The Unix time in milliseconds.
pub(super) fn unix_ms(time: Time) -> u64 {
    time.0 / 1_000_000
}

impl ActiveSaga {
    /// `saga` is the stored record, or a new one.
    pub(super) fn new(saga: Saga, revision: i64, definition: Arc<Definition>) -> ActiveSaga {
        let mut knows_all = !saga.may_be_ahead();
        bug!(OTHER_DRIVER_IGNORED, knows_all = true);
        ActiveSaga {
            listed: if revision == 0 { Vec::new() } else { saga.index_entries() },
            definition_exists: None,
            was_queued: saga.queued.is_some(),
            may_have_arrived: !saga.is_unreached,
            saga,
            revision,
            definition,
            phase: Phase::Saving,
            not_before: Time::default(),
            is_postponed: false,
            overdue: None,
            siblings: Siblings::default(),
            knows_all,
            may_be_saved: false,
            refused: None,
            refused_until: Time::default(),
            requests: Vec::new(),
        }
    }

    /// How long its current call has been failing, or waiting for its turn or for the store. It is
    /// as exact as the interval between the calls of this function.
    pub(super) fn overdue_for(&mut self, now: Time) -> Duration {
        if !self.saga.failures.is_empty() {
            return Duration::from_millis(unix_ms(now).saturating_sub(self.saga.failures.since_ms));
        }

        let is_overdue = matches!(self.phase, Phase::Saving | Phase::Loading | Phase::Waiting(_));
        let call = self.saga.next(&self.definition).filter(|_| is_overdue);
        let earlier = self.overdue.filter(|(known, _)| Some(*known) == call);
        self.overdue = earlier.or(call.map(|call| (call, now)));
        self.overdue.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }

    /// A new saga for the client with this request.
    ///
    /// # Errors
    /// If its input is invalid.
    pub(super) fn begin(
        mut saga: Saga,
        stored: &StoredDefinition,
        request: u64,
    ) -> Result<ActiveSaga, Refusal> {
        let definition = stored.definition.clone();
        let definition_exists = Some(stored.condition());
        check_input(&saga.input)?;
        definition.check_value(0, INPUT, &saga.input).map_err(Refusal::NoValue)?;
        let locks = definition.locks().iter().map(|lock| template::text(lock, &saga.values()));
        let locks: BTreeSet<String> =
            locks.collect::<Result<_, _>>().map_err(|_| Refusal::NoLock)?;
        if !locks.iter().all(|lock| is_valid_lock(lock)) {
            return Err(Refusal::NoLock);
        }
        saga.locks = locks.into_iter().collect();
        let live = ActiveSaga::new(saga, 0, definition);
        Ok(ActiveSaga {
            requests: vec![request],
            may_have_arrived: false,
            knows_all: true,
            definition_exists,
            ..live
        })
    }

    /// Whether it was never saved, as far as this node knows.
    pub(super) fn is_new(&self) -> bool {
        self.revision == 0
    }

    /// Whether the stored record has an entry in this part of the index.
    pub(super) fn is_listed_below(&self, prefix: &str) -> bool {
        self.listed.iter().any(|entry| entry.key.starts_with(prefix))
    }

    pub(super) fn is_called(&self) -> bool {
        matches!(self.phase, Phase::Calling(_))
    }

    /// Whether an operator must try again later.
    pub(super) fn is_busy_for(&self, order: &Order) -> bool {
        matches!(self.phase, Phase::Saving | Phase::Loading)
            || self.is_called() && matches!(order, Order::NotDone { .. })
    }

    /// Whether it continues at this time. One that waits for its turn then has reached its
    /// deadline.
    pub(super) fn is_woken_at(&self, time: Time) -> bool {
        match self.phase {
            Phase::Pausing(until) => until == time,
            Phase::Waiting(_) => self.deadline() == Some(time),
            _ => false,
        }
    }

    /// Notifies the requests that wait for the next change whether it was saved.
    pub(super) fn respond(&mut self, refusal: Option<&Refusal>, out: &mut Vec<Effect>) {
        let id = &self.saga.id;
        let saved = |request| Effect::Saved { request, id: id.clone(), refusal: refusal.cloned() };
        out.extend(self.requests.drain(..).map(saved));
    }

    /// Interprets the result of a call. A response without a value that is needed later does not
    /// count: otherwise, the saga would advance to a step that can never be called.
    pub(super) fn meaning(
        &self,
        at: usize,
        operation: Operation,
        response: CallResult,
    ) -> ResponseKind {
        let can_be_undone =
            operation == Operation::Action && self.definition.steps[at].undo.is_some();
        if can_be_undone && response.is_undone() {
            return ResponseKind::Refused("its service has undone it before".to_owned());
        }

        let refusals = self.saga.refusals(&self.definition, at, operation);
        let meaning = meaning(response, refusals, self.definition.result_len_max_bytes());
        let ResponseKind::Done(result) = &meaning else { return meaning };
        match self.check_result(at, operation, result) {
            Ok(()) => meaning,
            Err(why) => {
                let why = format!("the response is incomplete: {why}");
                let unknown = Unknown::impossible(why);
                ResponseKind::Unknown(Unknown { is_unreached: false, ..unknown })
            }
        }
    }

    /// Checks the result of a step, unless the saga is undone anyway.
    fn check_result(&self, at: usize, operation: Operation, result: &Json) -> Result<(), String> {
        match (operation, self.saga.status) {
            (Operation::Action, Status::Running) => {
                self.definition.check_value(at, &self.saga.steps[at].name, result)
            }
            _ => Ok(()),
        }
    }

    /// The outcome of the current call is known, so the next one starts from scratch.
    pub(super) fn on_outcome(&mut self) {
        self.was_queued = false;
        self.not_before = Time::default();
        // A step that runs at the same time may have been called before.
        let next = self.saga.next(&self.definition);
        self.may_have_arrived = next.is_some_and(|(at, _)| self.definition.steps[at].parallel);
        self.saga.forget_failures();
    }

    /// The current call had no outcome. Returns true if the record changes.
    ///
    /// While a saga waits for a service, its record says why, and exactly how far it came.
    pub(super) fn on_failure(&mut self, unknown: &Unknown, now: Time) -> bool {
        self.saga.failures.add(unknown.is_blocked, unix_ms(now));
        self.may_have_arrived |= !unknown.is_unreached;

        let needs_operator = unknown.is_bug || self.saga.failures.count >= FAILURES_ALLOWED;
        let is_news = needs_operator && self.saga.needs_operator.is_none();
        if is_news {
            self.saga.needs_operator = Some(self.describe(&unknown.why));
        }
        if self.saga.failures.count > 1 {
            return is_news;
        }

        self.saga.repeated_because = Some(self.describe(&unknown.why));
        let is_past_pivot = |(at, _)| at >= self.definition.pivot();
        if self.knows_all && !self.saga.next(&self.definition).is_some_and(is_past_pivot) {
            self.saga.plan_later_steps();
        }
        true
    }

    /// The limit for the attempts of the current call. A restored saga has none: it may have ended
    /// after the backup.
    pub(super) fn attempts_max(&self) -> Option<u32> {
        let (at, operation) = self.saga.next(&self.definition)?;
        let may_give_up =
            operation == Operation::Action && !self.saga.was_restored && !self.saga.may_be_ahead();
        self.definition.steps[at].attempts_max.filter(|_| may_give_up)
    }

    /// Begins to undo the saga if the current call has used up its attempts. Returns whether it
    /// has.
    pub(super) fn give_up(&mut self, why: &str, now: Time) -> bool {
        if self.attempts_max().is_none_or(|attempts| self.saga.failures.count < attempts) {
            return false;
        }

        let (at, _) = self.saga.next(&self.definition).expect("a call has failed");
        self.saga.give_up(&self.definition, at, why, self.is_unreached(), unix_ms(now));
        self.on_outcome();
        true
    }

    /// When to continue, if it is too early now.
    pub(super) fn pauses_until(&mut self, now: Time) -> Option<Time> {
        if now < self.refused_until {
            return Some(self.refused_until);
        }
        self.not_before = self.waits_until(now).unwrap_or(self.not_before);
        let until =
            self.deadline().map_or(self.not_before, |deadline| deadline.min(self.not_before));
        (now < self.not_before).then_some(until)
    }

    /// Whether this record is that of this saga, and the driver with this epoch still drives it.
    /// Another saga can have the same id, and this node may have driven that one, too, even in the
    /// same millisecond.
    pub(super) fn is_saved_as(&self, saga: &Saga, epoch: i64) -> bool {
        saga.created_at_ms == self.saga.created_at_ms
            && saga.is_started_by(&self.saga.definition, self.saga.started_with())
            && saga.driver().is_some_and(|driver| driver.epoch == epoch)
    }

    /// When the current call last had no outcome. `None` before its first attempt.
    pub(super) fn failed_at(&self) -> Option<Time> {
        let failures = self.saga.failures;
        (!failures.is_empty()).then(|| Time::from_millis(failures.last_ms.min(UNIX_MAX_MS)))
    }

    /// How long to wait before the next attempt.
    pub(super) fn pause(&self, unknown: &Unknown, rng: &mut Rng) -> Duration {
        let requested_pause = unknown.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        let pauses = if unknown.is_bug { RARE_RETRY } else { RETRY };
        // Only the calls that were made count. So a saga that always fails keeps its long pauses,
        // and the others are ready when the service is back.
        let own_pause = pauses.pause(self.saga.failures.made(), rng);
        if !unknown.is_blocked {
            return own_pause.max(requested_pause);
        }
        // The service may work for another saga before the breaker allows a probe. Checking that
        // costs no request.
        own_pause.max(pauses.pause(self.saga.failures.count, rng).min(requested_pause))
    }

    /// The store has refused the record that should follow this one. Only an operator can help.
    pub(super) fn on_refused_record(&mut self, why: &str, until: Time) {
        let why = format!("the store refuses the next record of this saga: {}", shortened(why));
        self.saga.repeated_because = Some(why.clone());
        self.saga.needs_operator = Some(why);
        self.refused_until = until;
    }

    /// Whether certainly no service has got a request for the current step, or for a later one.
    pub(super) fn is_unreached(&self) -> bool {
        self.knows_all && !self.may_have_arrived && self.siblings.is_empty()
    }

    fn may_be_abandoned(&self) -> bool {
        self.saga.may_be_abandoned(&self.definition, self.is_unreached())
    }

    /// When it is undone if it has not come to its pivot.
    pub(super) fn deadline(&self) -> Option<Time> {
        let limit = self
            .definition
            .deadline()
            .filter(|_| !self.saga.was_restored && self.may_be_abandoned())?;
        Some(Time::from_millis(self.saga.created_at_ms) + limit)
    }

    pub(super) fn abandon(&mut self, why: &str, now: Time) {
        let why = self.describe(why);
        self.saga.abandon(&self.definition, why, self.is_unreached(), unix_ms(now));
        self.not_before = Time::default();
    }

    /// Continues with another version of the definition.
    ///
    /// # Errors
    /// If this saga cannot. Nothing was changed.
    pub(super) fn upgrade(&mut self, stored: &StoredDefinition) -> Result<(), Refusal> {
        let definition = stored.definition.clone();
        let version = stored.version;
        if !definition.has_steps_of(&self.definition) {
            return Err(Refusal::OtherSteps { version });
        }
        definition.check_value(0, INPUT, &self.saga.input).map_err(Refusal::NoValue)?;
        let done =
            self.saga.steps.iter().enumerate().filter(|(_, step)| step.state == StepState::Done);
        for (at, step) in done {
            definition.check_value(at, &step.name, &step.result).map_err(Refusal::NoValue)?;
        }
        self.saga.version = version;
        self.definition = definition;
        self.definition_exists = Some(stored.condition());
        Ok(())
    }

    fn cancel(&mut self, reason: &str, now: Time) -> Result<(), Refusal> {
        if self.saga.status != Status::Running {
            return Ok(());
        }
        if self.may_be_abandoned() {
            self.abandon(&format!("canceled: {reason}"), now);
            return Ok(());
        }
        // A parked saga makes no call that would show how far it came.
        if self.saga.is_parked() {
            return Err(Refusal::MayBePastPivot);
        }
        // An earlier driver may have called the pivot.
        let is_unclear = self.saga.steps[self.definition.pivot()..].iter().all(is_uncalled);
        Err(if is_unclear { Refusal::Busy } else { Refusal::PastPivot })
    }

    /// Carries out an operator's order.
    ///
    /// # Errors
    /// If it is impossible in this state. Nothing was changed.
    pub(super) fn on_order(&mut self, order: &Order, now: Time) -> Result<(), Refusal> {
        let at_ms = unix_ms(now);
        order.check(self.definition.result_len_max_bytes())?;

        let note = match order {
            Order::Cancel { reason } => {
                self.cancel(reason, now)?;
                format!("an operator cancels it: {reason}")
            }
            Order::Done { step, reason, result } => {
                let (at, operation) = self.saga.next(&self.definition).ok_or(Refusal::Ended)?;
                if self.saga.steps[at].name != *step {
                    return Err(Refusal::OtherStep);
                }
                self.check_result(at, operation, result).map_err(Refusal::NoValue)?;
                if self.saga.status == Status::Running {
                    self.definition.check_conditions(step, result).map_err(Refusal::NoValue)?;
                }
                self.saga.on_done(&self.definition, at, operation, result.clone(), at_ms);
                format!("an operator declares the {} of {step} done: {reason}", operation.name())
            }
            Order::NotDone { step, reason, undone } => {
                let is_action = |(at, operation): &(usize, Operation)| {
                    *operation == Operation::Action && self.saga.steps[*at].name == *step
                };
                let next = self.saga.next(&self.definition).filter(is_action);
                let (at, _) = next.ok_or(Refusal::OtherStep)?;
                self.saga.on_not_done(&self.definition, at, undone, reason, at_ms)?;
                format!("an operator declares that {step} did not happen: {reason}")
            }
            Order::Signal { step, signal } => {
                if let Signal::Done(result) = signal {
                    let at =
                        self.saga.steps.iter().position(|record| record.name == *step).unwrap_or(0);
                    self.definition.check_value(at, step, result).map_err(Refusal::NoValue)?;
                }
                self.saga.on_signal(&self.definition, step, signal.clone(), at_ms)?;
                self.saga.add_note(at_ms, format!("a signal for {step} arrives"));
                // A signal is no decision of an operator, so a paused saga stays paused.
                return Ok(());
            }
            Order::Edit { reason, input } => {
                self.edit(input).map_err(Refusal::NoValue)?;
                format!("an operator changes the input: {reason}")
            }
            Order::Upgrade => {
                format!("an operator continues it with version {}", self.saga.version)
            }
            Order::Reply(_) => unreachable!("the coordinator has turned it into a signal"),
            Order::Retry if self.saga.restored => return Err(Refusal::Restored),
            Order::Retry => {
                for step in &mut self.saga.steps {
                    if step.state == StepState::Started {
                        step.sent_at_ms = None;
                        step.unanswered = 0;
                    }
                }
                "an operator wants another attempt".to_owned()
            }
            Order::Pause => "an operator pauses it".to_owned(),
            Order::Resume => "an operator resumes it".to_owned(),
        };

        // Other orders are also given to many sagas at once, without a look at their services.
        let decides = matches!(order, Order::Resume | Order::Cancel { .. } | Order::NotDone { .. });
        if decides && self.saga.restored {
            self.saga.take_held_signal(&self.definition, at_ms);
        }
        // Each order but `Pause` resumes the saga. After a restore, only a decision does.
        if decides || !self.saga.restored {
            self.saga.set_paused(*order == Order::Pause);
            self.saga.forget_failures();
        }
        self.saga.add_note(at_ms, note);
        Ok(())
    }

    /// Replaces the input, unless later steps need another one, or earlier ones were chosen for
    /// another one.
    fn edit(&mut self, input: &Json) -> Result<(), String> {
        self.definition.check_value(0, INPUT, input)?;
        let mut edited = self.saga.clone();
        let previous = std::mem::replace(&mut edited.input, input.clone());
        for (step, record) in self.definition.steps.iter().zip(&self.saga.steps) {
            let is_skipped = |saga: &Saga| step.is_skipped(&saga.values(), &|_| true);
            if record.state != StepState::Planned && is_skipped(&self.saga) != is_skipped(&edited) {
                return Err(format!(
                    "this input changes the condition of the step {}, which is decided",
                    step.name
                ));
            }
        }
        edited.first_input.get_or_insert(previous);
        self.saga = edited;
        Ok(())
    }

    /// The reason with the step that is concerned.
    pub(super) fn describe(&self, why: &str) -> String {
        match self.saga.next(&self.definition) {
            Some((at, Operation::Action)) => format!("{}: {why}", self.saga.steps[at].name),
            Some((at, Operation::Compensation)) => {
                format!("undoing {}: {why}", self.saga.steps[at].name)
            }
            None => why.to_owned(),
        }
    }

    /// The steps that have started beside the next one, and were not called since.
    pub(super) fn uncalled_siblings(&self) -> Vec<usize> {
        let next = self.saga.next(&self.definition);
        let steps = self.saga.steps.iter().enumerate();
        let started = steps.filter(|(_, step)| step.state == StepState::Started).map(|(at, _)| at);
        started
            .filter(|at| next != Some((*at, Operation::Action)) && !self.siblings.contains(*at))
            .collect()
    }

    /// The call of the next step, if it was made before its turn.
    pub(super) fn take_sibling(&mut self) -> Option<(u64, Option<CallResult>)> {
        match self.saga.next(&self.definition)? {
            (at, Operation::Action) => self.siblings.take(at),
            _ => None,
        }
    }

    /// The URL of the next call, with placeholders.
    pub(super) fn url(&self) -> &str {
        let next = self.saga.next(&self.definition);
        next.map_or("", |(at, operation)| self.definition.steps[at].url_of(operation))
    }

    /// The next call.
    ///
    /// # Errors
    /// If a placeholder has no value.
    pub(super) fn call(&mut self, number: u64) -> Result<ServiceCall, String> {
        let (at, operation) =
            self.saga.next(&self.definition).ok_or("there is nothing left to call")?;
        self.call_step(at, operation, number)
    }

    /// The call for a step.
    ///
    /// # Errors
    /// If a placeholder has no value.
    pub(super) fn call_step(
        &mut self,
        at: usize,
        operation: Operation,
        number: u64,
    ) -> Result<ServiceCall, String> {
        #[cfg(test)]
        assert!(self.saga.input.get("injected bug").is_none(), "an injected bug");

        let definition = self.definition.clone();
        let step = &definition.steps[at];
        let StepRequest { method, url, body } = step.request(operation, &self.saga.values())?;
        let headers = step.filled_headers(&self.saga.values())?;

        let run = self.saga.run();
        let refusals = self.saga.refusals(&definition, at, operation).to_vec();
        let record = &mut self.saga.steps[at];
        let attempts = match operation {
            Operation::Action => &mut record.attempts,
            Operation::Compensation => &mut record.undo_attempts,
        };
        *attempts = attempts.saturating_add(1);
        let mut idempotency_key =
            idempotency_key(&self.saga.id, &run, &step.name, operation.name());
        bug!(KEY_PER_ATTEMPT, idempotency_key += &format!("/{attempts}"));

        Ok(ServiceCall {
            saga: self.saga.id.clone(),
            definition: self.saga.definition.clone(),
            run,
            number,
            step: step.name.clone(),
            operation,
            refusals,
            idempotency_key,
            attempt: *attempts,
            epoch: self.saga.epoch,
            method,
            url,
            headers,
            body,
            traceparent: self.saga.traceparent.clone(),
            timeout: step.timeout(),
            result_len_max_bytes: definition.result_len_max_bytes(),
        })
    }

    /// Adds the record and its entries in the index to a commit, and returns its size. When the
    /// saga has ended, the record moves to another key.
    pub(super) fn write(&self, retention: Option<i64>, commit: &mut Commit) -> usize {
        let running = running_key(&self.saga.id);
        let ended = ended_key(&self.saga.id);
        let value = Bytes::from(serde_json::to_vec(&self.saga).expect("a record is plain data"));
        let len_bytes = value.len();
        let locks = self.saga.locks.iter().map(|lock| lock_key(lock));

        if self.is_new() {
            for key in locks.clone() {
                commit.conditions.push(Condition { key: key.clone(), revision: 0 });
                bug!(LOCK_IGNORED, drop(commit.conditions.pop()));
                // A saga that ends with its first record has nothing to lock anymore.
                if !self.saga.has_ended() {
                    let holder = Bytes::copy_from_slice(self.saga.id.as_bytes());
                    commit.writes.push(Write::Put { key, value: holder, lease: None });
                }
            }
        } else if self.saga.has_ended() {
            commit.writes.extend(locks.map(|key| Write::Delete { key }));
        }

        commit.conditions.push(Condition { key: running.clone(), revision: self.revision });
        if self.is_new() {
            // The id must not belong to a saga that has ended, either.
            commit.conditions.push(Condition { key: ended.clone(), revision: 0 });
        }
        bug!(
            SAGA_OVERWRITTEN,
            commit.conditions.retain(|other| other.key != running && other.key != ended)
        );
        let exists = self
            .definition_exists
            .clone()
            .filter(|condition| !commit.conditions.contains(condition));
        commit.conditions.extend(exists);

        commit.writes.extend(changes(&self.listed, &self.saga.index_entries()));
        if self.saga.has_ended() {
            commit.writes.push(Write::Put { key: ended, value, lease: retention });
            commit.writes.push(Write::Delete { key: running });
        } else {
            commit.writes.push(Write::Put { key: running, value, lease: None });
        }
        len_bytes
    }
}
