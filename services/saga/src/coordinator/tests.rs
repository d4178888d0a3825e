//! What operators do, and what happens if two nodes drive the same saga.

mod overload;
mod waits;

use super::{Coordinator, Effect, Input, Order, Refusal, ServiceCall};
use crate::coordinator::StoredDefinition;
use crate::definition::Definition;
use crate::json::{Json, json};
use crate::keys::{CALLS, DRIVEN, DUE, STUCK, ended_key, running_key};
use crate::record::Origin;
use crate::record::{Saga, Status};
use crate::response::CallResult;
use crate::signal::{NoSignal, Signal};
use crate::step::CannotCompensate;
use quorate_record_store::{Commit, Committed, MemoryRecordStore, Write};
use quorate_types::Time;
use std::collections::BTreeSet;

const TRIP: &str = r#"
    [saga]
    name = "trip"
    [[step]]
    name = "hotel"
    call = "http://a/hotel"
    undo = "http://a/cancel"
    [[step]]
    name = "flight"
    kind = "pivot"
    call = "http://a/flight/{input.city}"
"#;

/// The pivot needs a value from the first service's response.
const USE: &str = r#"
    [saga]
    name = "trip"
    [[step]]
    name = "hotel"
    call = "http://a/hotel"
    undo = "http://a/cancel"
    [[step]]
    name = "flight"
    kind = "pivot"
    call = "http://a/flight"
    body = { near = "{hotel.place}" }
"#;

/// A node whose commits take effect immediately.
struct Node<'a> {
    coordinator: Coordinator,
    now_ms: u64,
    record_store: &'a MemoryRecordStore,
    calls: Vec<ServiceCall>,
    /// The refusal of the last request, if it was refused.
    refusal: Option<Refusal>,
    has_released: bool,
}

impl<'a> Node<'a> {
    fn new(name: &str, epoch: i64, record_store: &'a MemoryRecordStore) -> Self {
        let coordinator = Coordinator::new(name.to_owned(), epoch, 1);
        let mut node = Node {
            coordinator,
            now_ms: 1_000,
            record_store,
            calls: Vec::new(),
            refusal: None,
            has_released: false,
        };
        node.step(Input::Definition(StoredDefinition::new(
            Definition::parse(TRIP).expect("valid"),
            1,
        )));
        node
    }

    fn step(&mut self, input: Input) {
        let mut inputs = vec![input];
        let mut out = Vec::new();
        while let Some(input) = inputs.pop() {
            self.coordinator.step(Time::from_millis(self.now_ms), input, &mut out);
            self.coordinator.check_invariants();
            for effect in out.drain(..) {
                match effect {
                    Effect::Commit(commit) if is_refused(&commit) => {
                        inputs.push(Input::CommitRefused { why: "too large".to_owned() });
                    }
                    Effect::Commit(commit) => inputs.push(match self.record_store.apply(commit) {
                        Committed::At(revision) => Input::Committed { revision },
                        Committed::Conflict(keys) => Input::Conflict { keys },
                    }),
                    Effect::Load { id } => {
                        inputs.push(Input::Loaded { found: self.record(&id), id });
                    }
                    Effect::Call(call) => self.calls.push(call),
                    Effect::Saved { refusal, .. } => self.refusal = refusal,
                    Effect::Released { .. } => self.has_released = true,
                    Effect::Ended(_) => {}
                }
            }
        }
    }

    fn record(&self, id: &str) -> Option<(Saga, i64)> {
        let entry = self
            .record_store
            .entry(&running_key(id))
            .or_else(|| self.record_store.entry(&ended_key(id)))?;
        Some((serde_json::from_slice(&entry.value).expect("a record"), entry.revision))
    }

    fn start(&mut self, input: Json) {
        self.step(Input::Start {
            origin: Origin::default(),
            request: 1,
            id: Some("t".to_owned()),
            definition: "trip".to_owned(),
            input,
        });
    }

    /// Responds to the last call.
    fn respond(&mut self, status: u16) {
        self.respond_with(CallResult::Response { status, retry_after: None, body: Json::Null });
    }

    fn respond_with(&mut self, response: CallResult) {
        let call = self.calls.last().expect("a call").number;
        self.step(Input::Responded { saga: "t".to_owned(), call, response });
    }

    fn order(&mut self, order: Order) -> Option<Refusal> {
        let (saga, revision) = self.record("t").expect("it exists");
        self.step(Input::Operate { request: 2, saga, revision, order });
        self.refusal.clone()
    }

    /// Lets time pass, and takes the saga if the index says that it is due.
    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        self.step(Input::Tick);
        let due = [DUE, CALLS].map(|prefix| self.record_store.entries(prefix, "", 9)).concat();
        if due
            .iter()
            .any(|entry| crate::index::queue_of(&entry.key).expect("a time").1 <= self.now_ms)
        {
            let (saga, revision) = self.record("t").expect("it exists");
            self.step(Input::Orphan { saga, revision });
        }
    }

    fn define(&mut self, text: &str) {
        self.step(Input::Definition(StoredDefinition::new(
            Definition::parse(text).expect("valid"),
            2,
        )));
    }

    fn last_step(&self) -> &str {
        &self.calls.last().expect("a call").url
    }

    fn status(&self) -> Status {
        self.record("t").expect("it exists").0.status
    }
}

/// The record store accepts no record with this text.
const POISON: &str = "poison";

fn is_refused(commit: &Commit) -> bool {
    let is_poisoned = |write: &Write| match write {
        Write::Put { value, .. } => str::from_utf8(value).expect("JSON").contains(POISON),
        Write::Delete { .. } => false,
    };
    commit.writes.iter().any(is_poisoned)
}

fn cancel() -> Order {
    Order::Cancel { reason: "too expensive".to_owned() }
}

#[test]
fn a_saga_can_be_canceled_until_its_pivot_starts() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Oslo" }));
    assert_eq!(node.order(cancel()), None);
    assert_eq!(node.last_step(), "http://a/hotel", "its outcome is unknown");
    node.respond(200);
    assert_eq!(node.last_step(), "http://a/cancel");
    node.respond(200);
    assert_eq!(node.status(), Status::Compensated);

    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Oslo" }));
    node.respond(200);
    assert_eq!(node.order(cancel()), Some(Refusal::PastPivot));
    node.respond(200);
    assert_eq!(node.status(), Status::Completed, "the refused order has changed nothing");
}

#[test]
fn a_short_call_is_followed_by_the_next_one_without_a_record() {
    let record_store = MemoryRecordStore::default();
    let mut first = Node::new("n1", 1, &record_store);
    let mut second = Node::new("n2", 2, &record_store);
    first.start(json!({ "city": "Oslo" }));
    let (_, created) = first.record("t").expect("it exists");
    first.respond(200);
    assert_eq!(first.last_step(), "http://a/flight/Oslo");
    assert_eq!(first.record("t").expect("it exists").1, created, "the record allowed both calls");
    assert_eq!(second.order(cancel()), Some(Refusal::Busy), "the flight may be booked");
    first.respond(200);
    assert_eq!(first.status(), Status::Completed);

    let record_store = MemoryRecordStore::default();
    let mut first = Node::new("n1", 1, &record_store);
    let mut second = Node::new("n2", 2, &record_store);
    first.start(json!({ "city": "Oslo" }));
    first.respond(503);
    let saga = first.record("t").expect("it exists").0;
    assert_eq!(saga.repeated_because.as_deref(), Some("hotel: HTTP status 503"));
    assert_eq!(second.order(cancel()), None, "the record says that the flight was not booked");
}

#[test]
fn an_order_moves_the_saga_to_the_node_that_gets_it() {
    let record_store = MemoryRecordStore::default();
    let mut first = Node::new("n1", 7, &record_store);
    let mut second = Node::new("n2", 2, &record_store);
    first.start(json!({ "city": "Oslo" }));
    assert_eq!(
        second.order(Order::Pause),
        Some(Refusal::Busy),
        "the flight may be booked at this moment"
    );
    first.respond(503);
    first.now_ms += 1_000;
    first.step(Input::Tick);
    assert_eq!((first.calls.len(), second.order(Order::Pause)), (2, None));
    assert!(second.calls.is_empty());
    first.respond(200);
    assert!(first.has_released && first.coordinator.is_idle());
    assert_eq!(second.order(Order::Resume), None);
    assert_eq!(second.last_step(), "http://a/hotel");
    let key = &second.calls[0].idempotency_key;
    assert_eq!(*key, first.calls[0].idempotency_key, "the service recognizes the repeated call");
    assert_eq!(
        (first.calls[0].epoch, second.calls[0].epoch),
        (7, 8),
        "although the second registered earlier"
    );
}

#[test]
fn a_record_with_other_steps_than_its_definition_is_not_driven() {
    let record_store = MemoryRecordStore::default();
    let mut first = Node::new("n1", 7, &record_store);
    let mut second = Node::new("n2", 8, &record_store);
    first.start(json!({ "city": "Oslo" }));
    let (saga, revision) = first.record("t").expect("it exists");
    for steps in [Vec::new(), saga.steps[1..].to_vec(), [&saga.steps[..], &saga.steps[..]].concat()]
    {
        let mut saga = saga.clone();
        saga.steps = steps;
        second.step(Input::Operate { request: 2, saga, revision, order: cancel() });
        assert_eq!((&second.refusal, second.calls.len()), (&Some(Refusal::UnknownDefinition), 0));
    }
}

#[test]
fn a_later_retry_waits_in_the_store_and_any_node_continues_it() {
    let record_store = MemoryRecordStore::default();
    let mut first = Node::new("n1", 1, &record_store);
    let mut second = Node::new("n2", 2, &record_store);
    first.start(json!({ "city": "Oslo" }));
    for _ in 0..6 {
        first.pass(60_000);
        first.respond(503);
    }
    assert!(first.coordinator.is_idle() && record_store.entries(DRIVEN, "", 9).is_empty());

    second.now_ms = first.now_ms;
    for attempt in 7..=10 {
        assert_eq!(record_store.entries(STUCK, "", 9), []);
        second.pass(60_000);
        assert_eq!(second.calls.last().expect("a call").attempt, attempt);
        second.respond(503);
    }
    assert!(second.coordinator.is_idle() && record_store.entry("sagas/stuck/t").is_some());

    second.pass(60_000);
    second.respond(200);
    second.respond(200);
    assert_eq!(record_store.entries("sagas/", "", 9).len(), 1, "the index is empty");
}

#[test]
fn a_saga_in_the_store_remembers_whether_its_pivot_was_reached() {
    let unreached = || CallResult::Unreached("connection refused".to_owned());
    for (first, expect) in
        [(unreached(), None), (CallResult::Lost("timeout".to_owned()), Some(Refusal::PastPivot))]
    {
        let record_store = MemoryRecordStore::default();
        let mut node = Node::new("n1", 1, &record_store);
        node.start(json!({ "city": "Oslo" }));
        node.respond(200);
        node.respond_with(first);
        for _ in 0..6 {
            node.pass(60_000);
            node.respond_with(unreached());
        }

        assert!(node.coordinator.is_idle());
        assert_eq!(Node::new("n2", 2, &record_store).order(cancel()), expect);
    }
}

#[test]
fn only_starts_are_refused_while_the_store_does_not_respond() {
    let record_store = MemoryRecordStore::default();
    let node = loan(&record_store);
    let (saga, revision) = node.record("t").expect("it exists");
    let mut coordinator = node.coordinator;
    let mut out = Vec::new();
    for request in 0..=super::UNSAVED_MAX as u64 + 1 {
        start(&mut coordinator, request, &request.to_string(), "Oslo", &mut out);
    }

    let order = signal(Signal::Done(json!({ "by": "eve" })));
    coordinator.step(
        Time::from_millis(1),
        Input::Operate { request: 0, saga, revision, order },
        &mut out,
    );
    let refusals =
        out.iter().filter(|effect| matches!(effect, Effect::Saved { refusal: Some(_), .. }));
    assert_eq!(refusals.count(), 1);
}

#[test]
fn an_input_can_be_corrected() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    let missing = "{input.city} has no value, and the step flight needs it";
    let missing = Some(Refusal::NoValue(missing.to_owned()));
    node.start(json!({}));
    assert_eq!(node.refusal, missing);
    node.start(json!({ "city": "Olso" }));
    node.respond(200);
    node.respond(404);
    let edit = |input| Order::Edit { reason: "a typo".to_owned(), input };
    assert_eq!(node.order(edit(json!({}))), missing);
    assert_eq!(node.order(edit(json!({ "city": "Oslo" }))), None);
    let is_repeated =
        node.record("t").expect("it exists").0.is_started_by("trip", &json!({ "city": "Olso" }));
    assert!(is_repeated, "the client can still repeat its request");
    assert_eq!(node.last_step(), "http://a/flight/Oslo");
}

/// Otherwise, the saga would be stuck at its pivot, and nobody could undo it.
#[test]
fn a_response_without_a_value_that_is_needed_later_does_not_count() {
    let begin = |record_store| {
        let mut node = Node::new("n1", 1, record_store);
        node.step(Input::Definition(StoredDefinition::new(
            Definition::parse(USE).expect("valid"),
            2,
        )));
        node.start(json!({}));
        node.respond(200);
        let needs_operator = node.record("t").expect("it exists").0.needs_operator;
        let why = "hotel: the response is incomplete: {hotel.place} has no value, and the step flight needs it";
        assert_eq!((node.calls.len(), needs_operator.as_deref()), (1, Some(why)));
        node
    };
    let record_store = MemoryRecordStore::default();
    let mut node = begin(&record_store);
    assert_eq!(node.order(cancel()), None);
    node.respond(200);
    assert_eq!(node.last_step(), "http://a/cancel", "the hotel may be booked");
    node.respond(200);
    assert_eq!(node.status(), Status::Compensated);

    let record_store = MemoryRecordStore::default();
    let mut node = begin(&record_store);
    let done =
        |result| Order::Done { step: "hotel".to_owned(), reason: "by phone".to_owned(), result };
    assert!(matches!(node.order(done(Json::Null)), Some(Refusal::NoValue(_))));
    assert_eq!(node.order(done(json!({ "place": "Oslo" }))), None);
    assert_eq!(node.calls.last().expect("a call").body, Some(json!({ "near": "Oslo" })));
}

#[test]
fn a_saga_can_be_canceled_while_the_service_of_its_pivot_was_never_reached() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    let mut other = Node::new("n2", 2, &record_store);
    node.start(json!({ "city": "Oslo" }));
    node.respond(200);
    node.respond_with(CallResult::Unreached("connection refused".to_owned()));
    assert_eq!(other.order(cancel()), Some(Refusal::PastPivot), "only the driver knows it");
    assert_eq!(node.order(cancel()), None);
    assert_eq!(node.last_step(), "http://a/cancel");
    node.respond(200);
    assert_eq!(node.status(), Status::Compensated);

    for last in [
        CallResult::Unreached("connection refused".to_owned()),
        CallResult::Lost("timeout".to_owned()),
    ] {
        let record_store = MemoryRecordStore::default();
        let mut node = Node::new("n1", 1, &record_store);
        node.start(json!({ "city": "Oslo" }));
        node.respond(200);
        node.respond_with(CallResult::Lost("timeout".to_owned()));
        node.now_ms += 1_000;
        node.step(Input::Tick);
        node.respond_with(last);
        assert_eq!(
            node.order(cancel()),
            Some(Refusal::PastPivot),
            "the first request may have arrived"
        );
    }
}

#[test]
fn only_the_current_step_can_be_declared_done() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Oslo" }));
    let done = |step: &str| {
        let reason = "by phone".to_owned();
        Order::Done { step: step.to_owned(), reason, result: Json::Null }
    };
    assert_eq!(node.order(done("flight")), Some(Refusal::OtherStep));
    assert_eq!(node.order(done("hotel")), None);
    assert_eq!(node.last_step(), "http://a/flight/Oslo");
    assert_eq!(node.order(done("flight")), None);
    assert_eq!(node.status(), Status::Completed);
}

fn not_done(step: &str, undone: &[&str]) -> Order {
    let undone = undone.iter().map(|step| (*step).to_owned()).collect();
    Order::NotDone {
        step: step.to_owned(),
        reason: "the service has no such flight".to_owned(),
        undone,
    }
}

/// Otherwise, a service that refuses with a status that the definition does not list would be
/// called for ever.
#[test]
fn an_operator_can_say_that_a_step_did_not_happen() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Oslo" }));
    node.respond(200);
    assert_eq!(node.order(not_done("flight", &[])), Some(Refusal::Busy), "it is being called");
    node.respond(400);
    assert_eq!(node.order(cancel()), Some(Refusal::PastPivot));
    assert_eq!(node.order(not_done("hotel", &[])), Some(Refusal::OtherStep));
    assert_eq!(node.order(not_done("flight", &[])), None);
    assert_eq!(node.last_step(), "http://a/cancel");
    node.respond(200);
    let saga = node.record("t").expect("it exists").0;
    assert_eq!(saga.status, Status::Compensated);
    assert_eq!(
        saga.reason.as_deref(),
        Some("flight did not happen: the service has no such flight")
    );
}

#[test]
fn what_the_saga_cannot_undo_must_be_undone_by_hand() {
    const REST: &str = "[[step]]\nname = \"mail\"\nkind = \"retriable\"\ncall = \"http://a/mail\"";
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    let definition = Definition::parse(&format!("{TRIP}\n{REST}")).expect("valid");
    node.step(Input::Definition(StoredDefinition::new(definition, 2)));
    node.start(json!({ "city": "Oslo" }));
    [200, 200, 503].into_iter().for_each(|status| node.respond(status));
    let refused = |refusal| Some(Refusal::CannotCompensate(refusal));
    assert_eq!(
        node.order(not_done("mail", &[])),
        refused(CannotCompensate::NotUndone("flight".to_owned()))
    );
    let other = refused(CannotCompensate::NothingToUndo("hotel".to_owned()));
    assert_eq!(node.order(not_done("mail", &["flight", "hotel"])), other);
    assert_eq!(node.order(not_done("mail", &["flight"])), None);
    assert_eq!(node.last_step(), "http://a/cancel", "the hotel has a service that can undo it");
    node.respond(200);
    assert_eq!(node.status(), Status::Compensated);
}

/// Otherwise, sagas would call the old address of a service for ever.
#[test]
fn a_saga_can_continue_with_a_newer_definition() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    let define = |node: &mut Node<'_>, text: &str, version| {
        node.step(Input::Definition(StoredDefinition::new(
            Definition::parse(text).expect("valid"),
            version,
        )));
    };
    node.start(json!({ "city": "Oslo" }));
    node.respond(200);
    node.respond_with(CallResult::Unreached("connection refused".to_owned()));
    define(&mut node, &TRIP.replace("http://a/flight/{input.city}", "http://b/{saga.id}"), 2);
    assert_eq!(node.order(Order::Upgrade), None);
    assert_eq!(node.last_step(), "http://b/t");
    node.respond(503);
    define(&mut node, &TRIP.replace("pivot", "retriable"), 3);
    assert_eq!(node.order(Order::Upgrade), Some(Refusal::OtherSteps { version: 3 }));
    define(&mut node, &TRIP.replace("{input.city}", "{input.day}"), 4);
    assert!(matches!(node.order(Order::Upgrade), Some(Refusal::NoValue(_))));
    assert_eq!(node.record("t").expect("it exists").0.version, 2);
}

/// The manager has a day to approve, and the customer is reminded after two days.
const LOAN: &str = r#"
    [saga]
    name = "trip"
    [[step]]
    name = "check"
    call = "http://a/check"
    undo = "http://a/forget"
    [[step]]
    name = "approve"
    kind = "wait"
    signal = true
    wait_s = 86400
    [[step]]
    name = "pay"
    kind = "pivot"
    call = "http://a/pay/{approve.by}"
    [[step]]
    name = "later"
    kind = "wait"
    wait_s = 172800
    [[step]]
    name = "remind"
    kind = "retriable"
    call = "http://a/remind"
"#;

fn loan(record_store: &MemoryRecordStore) -> Node<'_> {
    let mut node = Node::new("n1", 1, record_store);
    node.step(Input::Definition(StoredDefinition::new(Definition::parse(LOAN).expect("valid"), 2)));
    node.start(json!({}));
    node
}

fn signal(signal: Signal) -> Order {
    Order::Signal { step: "approve".to_owned(), signal }
}

#[test]
fn a_saga_waits_for_a_signal_and_for_a_time() {
    let record_store = MemoryRecordStore::default();
    let mut node = loan(&record_store);
    node.respond(200);
    assert_eq!(node.calls.len(), 1, "it waits");
    assert!(matches!(node.order(signal(Signal::Done(json!({})))), Some(Refusal::NoValue(_))));
    let approved = || signal(Signal::Done(json!({ "by": "eve" })));
    assert_eq!(node.order(approved()), None);
    assert_eq!(node.last_step(), "http://a/pay/eve");
    assert_eq!(node.order(approved()), None, "the same signal can come again");
    node.respond(200);
    let later = signal(Signal::Refused("too late".to_owned()));
    assert_eq!(node.order(later), Some(Refusal::NoSignal(NoSignal::TooLate)));
    assert!(node.coordinator.is_idle() && record_store.entries(DRIVEN, "", 9).is_empty());
    node.pass(172_799_000);
    assert_eq!(node.last_step(), "http://a/pay/eve");
    node.pass(1_001);
    assert_eq!(node.last_step(), "http://a/remind");
    node.respond(200);
    assert_eq!(node.status(), Status::Completed);
    assert_eq!(node.order(approved()), None, "and after the end");
    assert_eq!(node.order(signal(Signal::Done(json!({ "by": "bob" })))), None);
    assert_eq!(node.record("t").expect("it exists").0.steps[1].result, json!({ "by": "eve" }));
    assert_eq!(node.order(signal(Signal::Refused("no".to_owned()))), Some(Refusal::Ended));
    assert_eq!(record_store.entries("sagas/", "", 9).len(), 1, "the index is empty");
}

#[test]
fn a_signal_can_come_early_or_refuse_or_be_missing() {
    let record_store = MemoryRecordStore::default();
    let mut node = loan(&record_store);
    assert_eq!(node.order(signal(Signal::Done(json!({ "by": "eve" })))), None);
    node.respond(200);
    assert_eq!(node.last_step(), "http://a/pay/eve");

    for (order, why) in [
        (
            Some(signal(Signal::Refused("too expensive".to_owned()))),
            "approve refused: too expensive",
        ),
        (None, "approve refused: no signal came in time"),
        (Some(cancel()), "approve: canceled: too expensive"),
    ] {
        let record_store = MemoryRecordStore::default();
        let mut node = loan(&record_store);
        node.respond(200);
        match order {
            Some(order) => assert_eq!(node.order(order), None),
            None => node.pass(86_400_000),
        }
        assert_eq!(node.last_step(), "http://a/forget");
        node.respond(200);
        let saga = node.record("t").expect("it exists").0;
        assert_eq!((saga.status, saga.reason.as_deref()), (Status::Compensated, Some(why)));
    }
}

/// The hotel and the car are booked at the same time.
const BUNDLE: &str = r#"
    [saga]
    name = "trip"
    [[step]]
    name = "hotel"
    call = "http://a/hotel"
    undo = "http://a/no-hotel"
    refusals = ["409"]
    [[step]]
    name = "car"
    parallel = true
    call = "http://a/car"
    undo = "http://a/no-car"
    [[step]]
    name = "flight"
    kind = "pivot"
    call = "http://a/flight"
"#;

fn bundle(record_store: &MemoryRecordStore) -> Node<'_> {
    let mut node = Node::new("n1", 1, record_store);
    node.step(Input::Definition(StoredDefinition::new(
        Definition::parse(BUNDLE).expect("valid"),
        2,
    )));
    node.start(json!({}));
    assert_eq!((node.calls.len(), node.last_step()), (2, "http://a/car"));
    node
}

#[test]
fn steps_can_run_at_the_same_time() {
    let respond = |node: &mut Node<'_>, at: usize, status| {
        let call = node.calls[at].number;
        let response = CallResult::Response { status, retry_after: None, body: Json::Null };
        node.step(Input::Responded { saga: "t".to_owned(), call, response });
    };
    for order in [[0, 1], [1, 0]] {
        let record_store = MemoryRecordStore::default();
        let mut node = bundle(&record_store);
        respond(&mut node, order[0], 200);
        assert_eq!(node.calls.len(), 2, "the other one is missing");
        respond(&mut node, order[1], 200);
        assert_eq!(node.last_step(), "http://a/flight");
    }

    // The car is undone although the hotel was refused before anybody knew about the car.
    let record_store = MemoryRecordStore::default();
    let mut node = bundle(&record_store);
    respond(&mut node, 0, 409);
    assert_eq!(node.calls.len(), 2);
    respond(&mut node, 1, 200);
    assert_eq!(node.last_step(), "http://a/no-car");
    node.respond(200);
    assert_eq!(node.status(), Status::Compensated);

    // A hotel that was never reached says nothing about the car.
    let record_store = MemoryRecordStore::default();
    let mut node = bundle(&record_store);
    let call = node.calls[0].number;
    let response = CallResult::Unreached("connection refused".to_owned());
    node.step(Input::Responded { saga: "t".to_owned(), call, response });
    assert_eq!(node.order(cancel()), None);
    let calls: Vec<&str> = node.calls[2..].iter().map(|call| &*call.url).collect();
    assert_eq!(calls, ["http://a/hotel", "http://a/car"], "their outcomes are unknown");
}

/// Starts a saga while an earlier commit is under way.
fn start(coordinator: &mut Coordinator, request: u64, id: &str, city: &str, out: &mut Vec<Effect>) {
    let id = Some(id.to_owned());
    let definition = "trip".to_owned();
    let input = json!({ "city": city });
    coordinator.step(
        Time::from_millis(1),
        Input::Start { request, id, definition, input, origin: Origin::default() },
        out,
    );
}

#[test]
fn only_the_same_start_joins_one_that_is_being_saved() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store).coordinator;
    let mut out = Vec::new();
    for (request, city) in [(1, "Oslo"), (2, "Rome"), (3, "Oslo")] {
        start(&mut node, request, "t", city, &mut out);
    }
    node.step(Time::from_millis(2), Input::Committed { revision: 1 }, &mut out);
    let saved = out.iter().filter_map(|effect| match effect {
        Effect::Saved { request, refusal, .. } => Some((*request, refusal.clone())),
        _ => None,
    });
    assert_eq!(saved.collect::<Vec<_>>(), [(2, Some(Refusal::Exists)), (1, None), (3, None)]);
}

#[test]
fn a_record_that_is_always_refused_holds_up_no_others() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store).coordinator;
    let mut out = Vec::new();
    for (request, id) in ["a", "b", "bad", "c", "d"].into_iter().enumerate() {
        start(&mut node, request as u64, id, "Oslo", &mut out);
    }
    for _ in 0..10 {
        let at =
            out.iter().position(|effect| matches!(effect, Effect::Commit(_))).expect("a commit");
        let Effect::Commit(commit) = out.swap_remove(at) else { unreachable!("it was found") };
        let is_refused =
            commit.conditions.iter().any(|condition| condition.key == running_key("bad"));
        let input = match is_refused {
            true => Input::NotCommitted,
            false => match record_store.apply(commit) {
                Committed::At(revision) => Input::Committed { revision },
                Committed::Conflict(keys) => Input::Conflict { keys },
            },
        };
        node.step(Time::from_millis(2), input, &mut out);
        node.check_invariants();
    }
    let is_saved =
        ["a", "b", "bad", "c", "d"].map(|id| record_store.entry(&running_key(id)).is_some());
    assert_eq!(is_saved, [true, true, false, true, true]);
}

#[test]
fn a_commit_is_not_longer_than_the_store_allows() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store).coordinator;
    let mut out = Vec::new();
    let city = "x".repeat(250 << 10);
    for (request, id) in ["a", "b", "c", "d", "e", "f"].into_iter().enumerate() {
        start(&mut node, request as u64, id, &city, &mut out);
    }
    for revision in 1..=3 {
        node.step(Time::from_millis(2), Input::Committed { revision }, &mut out);
        node.check_invariants();
    }
    let commits = out.iter().filter(|effect| matches!(effect, Effect::Commit(_))).count();
    assert_eq!(commits, 3, "the first one alone, then as many as fit, and then the last one");
}

#[test]
fn a_changed_input_that_was_not_saved_does_not_make_it_another_saga() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Oslo" }));
    node.respond(503);
    let (saga, revision) = node.record("t").expect("it exists");
    let found = Some((saga.clone(), revision));
    let order = Order::Edit { reason: "a typo".to_owned(), input: json!({ "city": "Rome" }) };
    let mut coordinator = node.coordinator;
    let mut out = Vec::new();
    let inputs = [
        Input::Operate { request: 2, saga, revision, order },
        Input::CommitUnknown,
        Input::Loaded { id: "t".to_owned(), found },
    ];
    inputs
        .into_iter()
        .for_each(|input| coordinator.step(Time::from_millis(9_000), input, &mut out));
    assert!(!coordinator.is_idle(), "this node still drives it");
}

#[test]
fn a_start_or_an_order_that_the_store_refuses_has_a_response() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    let refusal = Some(Refusal::Store("too large".to_owned()));
    node.start(json!({ "city": POISON }));
    assert_eq!(node.refusal, refusal);
    assert!(node.coordinator.is_idle() && node.calls.is_empty());
    node.start(json!({ "city": "Oslo" }));
    node.respond(503);
    let edit = Order::Edit { reason: "a test".to_owned(), input: json!({ "city": POISON }) };
    assert_eq!(node.order(edit), refusal);
    node.respond(200);
    node.respond(200);
    assert_eq!(node.status(), Status::Completed, "the refused order has changed nothing");
    assert!(node.calls.iter().all(|call| !call.url.contains(POISON)));
}

#[test]
fn a_saga_whose_record_is_refused_waits_for_an_operator() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Oslo" }));
    node.respond(200);
    let call = node.calls.last().expect("a call").number;
    let response = CallResult::Response { status: 200, retry_after: None, body: POISON.into() };
    node.step(Input::Responded { saga: "t".to_owned(), call, response });
    let why = node.record("t").expect("it exists").0.needs_operator.expect("it is stuck");
    assert_eq!(why, "the store refuses the next record of this saga: too large");
    let calls = node.calls.len();
    node.step(Input::Tick);
    assert_eq!(node.calls.len(), calls, "it pauses");
    node.now_ms += 60_000;
    node.step(Input::Tick);
    assert_eq!(node.last_step(), "http://a/hotel", "it continues from its record");
    node.respond(200);
    let done = Order::Done {
        step: "flight".to_owned(),
        reason: "a long response".to_owned(),
        result: json!({}),
    };
    assert_eq!(node.order(done), None);
    assert_eq!(node.status(), Status::Completed);
}

#[test]
fn what_an_operator_adds_to_a_record_has_limits() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Oslo" }));
    node.respond(503);
    let mut check = |order: Order, expect: &str| match node.order(order) {
        Some(Refusal::TooLong { what, .. }) => assert_eq!(what, expect),
        other => panic!("{expect}: {other:?}"),
    };
    let long = "x".repeat(300 << 10);
    let reason = "a test".to_owned();
    check(Order::Cancel { reason: long.clone() }, "reason");
    check(Order::Edit { reason: reason.clone(), input: json!(long) }, "input");
    check(Order::Done { step: "hotel".to_owned(), reason, result: json!(long) }, "result");
}

#[test]
fn an_id_that_is_used_again_has_other_idempotency_keys() {
    let record_store = MemoryRecordStore::default();
    let mut keys = BTreeSet::new();
    // The same driver later, and another one whose clock shows the same time.
    for (epoch, now_ms) in [(1, 1_000), (1, 2_000), (2, 2_000)] {
        let mut node = Node::new("n", epoch, &record_store);
        node.now_ms = now_ms;
        node.start(json!({ "city": "Rome" }));
        node.respond(200);
        node.respond(200);
        keys.extend(node.calls.into_iter().map(|call| call.idempotency_key));
        // The retention is over.
        let writes = vec![Write::Delete { key: ended_key("t") }];
        record_store.apply(Commit { conditions: Vec::new(), writes });
    }
    assert_eq!(keys.len(), 6, "{keys:?}");
}

#[test]
fn a_restored_saga_calls_nobody_until_an_operator_decides() {
    let record_store = MemoryRecordStore::default();
    Node::new("old", 1, &record_store).start(json!({ "city": "Rome" }));
    let mut node = Node::new("new", 2, &record_store);
    let (mut saga, revision) = node.record("t").expect("it exists");
    let mut commit = Commit::default();
    saga.restored = true;
    saga.park_in(&mut commit, revision, "new", 1_000, "restored".to_owned());
    record_store.apply(commit);

    assert_eq!(node.order(cancel()), Some(Refusal::MayBePastPivot));
    let reason = "the hotel has the booking".to_owned();
    let done = Order::Done { step: "hotel".to_owned(), reason, result: Json::Null };
    assert_eq!(node.order(Order::Retry), Some(Refusal::Restored));
    for order in [Order::Pause, Order::Upgrade, done] {
        assert_eq!(node.order(order), None);
        assert_eq!(
            node.record("t").expect("it exists").0.needs_operator.as_deref(),
            Some("restored")
        );
    }
    assert_eq!(node.calls, []);

    let reason = "the airline has no booking".to_owned();
    assert_eq!(
        node.order(Order::NotDone { step: "flight".to_owned(), reason, undone: Vec::new() }),
        None
    );
    let urls: Vec<&str> = node.calls.iter().map(|call| &*call.url).collect();
    assert_eq!(urls, ["http://a/cancel"]);
}

#[test]
fn a_saga_follows_a_service_that_has_undone_its_step() {
    let record_store = MemoryRecordStore::default();
    let mut node = Node::new("n1", 1, &record_store);
    node.start(json!({ "city": "Rome" }));
    node.respond_with(CallResult::Response {
        status: 410,
        retry_after: None,
        body: json!({ "type": "step-undone" }),
    });
    assert_eq!((node.status(), node.calls.len()), (Status::Compensated, 1));
}
