//! The services of the simulated world. Each one keeps a row per saga, step and operation, as
//! `docs/using/sagas.md` advises, so that it recognizes repeated requests, and actions that arrive
//! after their compensation.

use crate::coordinator::ServiceCall;
use crate::json::{Json, json};
use crate::keys::{ended_key, lock_key, running_key};
use crate::record::Saga;
use crate::response::CallResult;
use crate::step::{Operation, StepState};
use quorate_record_store::MemoryRecordStore;
use quorate_types::Rng;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Services {
    /// Responses by idempotency key.
    responses: BTreeMap<String, (u16, Json)>,
    /// Steps that took effect and were not undone.
    done: BTreeSet<(String, String)>,
    /// Steps that were undone, or must not happen anymore.
    barred: BTreeSet<(String, String)>,
}

impl Services {
    pub(super) fn is_done(&self, saga: &str, step: &str) -> bool {
        self.done.contains(&(saga.to_owned(), step.to_owned()))
    }

    /// Makes sure that a step that was not done will never be done, and that the customer gets the
    /// money back. Returns false if it was done, or if no operator has looked at it yet and
    /// `may_begin` is false.
    pub(super) fn declare_undone(&mut self, saga: &str, step: &str, may_begin: bool) -> bool {
        let row = (saga.to_owned(), step.to_owned());
        if self.done.contains(&row) || !(may_begin || self.barred.contains(&row)) {
            return false;
        }
        self.barred.insert(row);
        if step == "confirm" {
            self.done.remove(&(saga.to_owned(), "charge".to_owned()));
        }
        true
    }

    pub(super) fn on_request(
        &mut self,
        record_store: &MemoryRecordStore,
        call: &ServiceCall,
        rng: &mut Rng,
    ) -> CallResult {
        if !self.responses.contains_key(&call.idempotency_key) {
            let response = self.handle(record_store, call, rng);
            self.responses.insert(call.idempotency_key.clone(), response);
        }
        let (status, body) = self.responses[&call.idempotency_key].clone();
        CallResult::Response { status, retry_after: None, body }
    }

    fn handle(
        &mut self,
        record_store: &MemoryRecordStore,
        call: &ServiceCall,
        rng: &mut Rng,
    ) -> (u16, Json) {
        let row = (call.saga.clone(), call.step.clone());
        if call.operation == Operation::Compensation {
            assert!(
                !self.is_done(&call.saga, "charge"),
                "{} is charged without a reservation",
                call.saga
            );
            self.done.remove(&row);
            self.barred.insert(row);
            return (200, Json::Null);
        }
        check_record(record_store, call);
        if self.barred.contains(&row) {
            return (410, Json::Null);
        }
        match call.step.as_str() {
            "reserve" if rng.chance(1, 8) => return (409, json!({ "title": "out of stock" })),
            "charge" if rng.chance(1, 4) => return (402, json!({ "title": "card declined" })),
            "charge" => {
                assert!(self.is_done(&call.saga, "reserve"), "{} has no reservation", call.saga);
            }
            _ => {}
        }
        assert!(self.done.insert(row), "{} did {} twice", call.saga, call.step);
        (200, json!({ "id": call.saga }))
    }
}

/// The record must say that the step was started, or nobody would undo it after a crash. Once the
/// pivot was started, nothing is undone. While the saga runs, it has its lock.
fn check_record(record_store: &MemoryRecordStore, call: &ServiceCall) {
    let entry = record_store
        .entry(&running_key(&call.saga))
        .or_else(|| record_store.entry(&ended_key(&call.saga)));
    let saga: Option<Saga> = entry.and_then(|entry| serde_json::from_slice(&entry.value).ok());
    for lock in saga.iter().filter(|saga| !saga.has_ended()).flat_map(|saga| &saga.locks) {
        let holder = record_store.entry(&lock_key(lock)).map(|entry| entry.value);
        assert_eq!(holder.as_deref(), Some(call.saga.as_bytes()), "who has the lock {lock}");
    }
    let recorded = if call.step == "confirm" { "charge" } else { &call.step };
    let step = saga.and_then(|saga| saga.steps.into_iter().find(|step| step.name == recorded));
    let is_recorded = step.is_some_and(|step| step.state != StepState::Planned);
    assert!(is_recorded, "{} was called before this was recorded", call.step);
}
