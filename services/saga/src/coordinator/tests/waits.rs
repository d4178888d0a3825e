//! Timers from the input, steps that an event answers, and deleted definitions.

use super::{Node, cancel};
use crate::json::{Json, json};
use crate::keys::{LOCKS, definition_key};
use crate::response::CallResult;
use crate::{Input, NoSignal, Order, Refusal, Reply, Signal, Status, Waiting};
use quorate_record_store::{Commit, MemoryRecordStore, Write};

fn trip<'a>(record_store: &'a MemoryRecordStore, header: &str, steps: &[&str]) -> Node<'a> {
    let mut node = Node::new("n1", 1, record_store);
    let steps: String =
        steps.iter().map(|step| format!("[[step]]\n{}\n", step.replace("; ", "\n"))).collect();
    node.define(&format!("[saga]\nname = 'trip'\n{header}\n{steps}"));
    node
}

fn waiting(node: &Node<'_>) -> Option<Waiting> {
    node.record("t").expect("it exists").0.waiting
}

#[test]
fn the_time_of_a_timer_can_come_from_the_input() {
    let steps = [
        "name = 'a'; kind = 'wait'; wait_s = '{input.s}'",
        "name = 'b'; kind = 'wait'; wait_until = '{input.at}'",
    ];
    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &steps);
    for input in [json!({ "s": 1 }), json!({ "s": -1, "at": 1 }), json!({ "s": 1, "at": "soon" })] {
        node.start(input);
        assert!(matches!(node.refusal, Some(Refusal::NoValue(_))));
    }
    node.start(json!({ "s": 2.5, "at": "1970-01-01T00:01:00Z" }));
    assert_eq!(waiting(&node), Some(Waiting { until_ms: Some(3_500) }));
    node.pass(2_500);
    assert_eq!(waiting(&node), Some(Waiting { until_ms: Some(60_000) }));
    assert_eq!(
        node.order(Order::Edit { reason: "earlier".to_owned(), input: json!({ "s": 0, "at": 9 }) }),
        None
    );
    node.pass(5_500);
    assert_eq!(node.status(), Status::Completed);

    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "locks = ['room']", &steps);
    node.start(json!({ "s": 0, "at": 0 }));
    assert!(node.status() == Status::Completed && record_store.entries(LOCKS, "", 1).is_empty());
}

#[test]
fn a_deadline_ends_a_wait_and_a_pause_stops_both() {
    let record_store = MemoryRecordStore::default();
    let mut node =
        trip(&record_store, "deadline_ms = 5000", &["name = 'a'; kind = 'wait'; signal = true"]);
    node.start(json!({}));
    assert_eq!(waiting(&node), Some(Waiting { until_ms: Some(6_000) }));
    assert_eq!(node.order(Order::Pause), None);
    node.pass(9_000);
    assert!(waiting(&node) == Some(Waiting { until_ms: None }) && node.coordinator.is_idle());
    assert_eq!(node.order(Order::Resume), None);
    assert_eq!(node.status(), Status::Compensated);
}

const BY_EVENTS: [&str; 2] = [
    "name = 'hotel'; call = 'kafka://k/book'; undo = 'kafka://k/cancel'; replies = 'kafka://k/hotel'; \
     reply_types = ['Booked']; refusals = ['Full']; wait_s = 10",
    "name = 'flight'; kind = 'pivot'; call = 'http://a/{hotel.room}'; signal = true",
];

fn event(url: &str, kind: &str) -> Order {
    Order::Reply(Reply {
        run: None,
        url: url.to_owned(),
        step: None,
        kind: kind.to_owned(),
        payload: json!({ "room": 7 }),
    })
}

#[test]
fn a_call_is_repeated_until_an_event_answers_it() {
    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &BY_EVENTS);
    node.start(json!({}));
    for sent in 1..=10 {
        node.respond(200);
        assert!(node.calls.len() == sent && node.coordinator.is_idle());
        node.pass(10_000);
    }
    node.respond(200);
    assert_eq!(
        node.record("t").expect("it exists").0.needs_operator.as_deref(),
        Some("hotel: no reply came in time")
    );
    assert!(node.coordinator.is_idle() && record_store.entry("sagas/stuck/t").is_some());
    let Order::Reply(reply) = event("kafka://k/hotel", "Booked") else {
        unreachable!("an event is a reply")
    };
    let for_earlier_run = Order::Reply(Reply { run: Some("1-1".to_owned()), ..reply });
    for other in
        [event("kafka://k/other", "Booked"), event("kafka://k/hotel", "Cleaned"), for_earlier_run]
    {
        assert_eq!(node.order(other), Some(Refusal::NoSignal(NoSignal::Unknown)));
    }
    for _ in 0..2 {
        assert_eq!(node.order(event("kafka://k/hotel", "Booked")), None);
        assert_eq!(
            (node.calls.len(), node.last_step(), node.coordinator.counts()),
            (12, "http://a/7", (1, 0))
        );
    }
    node.respond(202);
    let refused = || Order::Signal {
        step: "flight".to_owned(),
        signal: Signal::Refused("no seat".to_owned()),
    };
    assert_eq!(node.order(refused()), None);
    assert_eq!(node.last_step(), "kafka://k/cancel");
    node.respond(200);
    assert_eq!((node.status(), node.order(refused())), (Status::Compensated, None));
}

#[test]
fn nothing_is_undone_before_the_reply_has_come() {
    for (kind, calls) in [("Booked", 2), ("Full", 1)] {
        let record_store = MemoryRecordStore::default();
        let mut node = trip(&record_store, "", &BY_EVENTS);
        node.start(json!({}));
        node.respond(200);
        assert_eq!((node.order(cancel()), node.calls.len()), (None, 1));
        assert_eq!((node.order(event("kafka://k/hotel", kind)), node.calls.len()), (None, calls));
        node.respond(200);
        assert_eq!(node.status(), Status::Compensated);
    }
}

#[test]
fn an_early_signal_does_not_replace_the_call() {
    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &BY_EVENTS);
    node.start(json!({}));
    let signals =
        [Signal::Done(json!(1)), Signal::Done(json!(2)), Signal::Refused("no".to_owned())];
    let refusals =
        signals.map(|signal| node.order(Order::Signal { step: "flight".to_owned(), signal }));
    assert_eq!(refusals, [None, None, Some(NoSignal::TooLate.into())]);
    assert_eq!(
        node.order(event("kafka://k/hotel", "Booked")),
        None,
        "before the broker has confirmed the call"
    );
    assert_eq!((node.status(), node.last_step()), (Status::Running, "http://a/7"));
    node.respond(202);
    assert_eq!(node.status(), Status::Completed);
}

#[test]
fn no_saga_starts_with_a_definition_that_was_deleted_meanwhile() {
    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &BY_EVENTS);
    let write =
        Write::Put { key: definition_key("trip", 2), value: "deleted ".into(), lease: None };
    record_store.apply(Commit { conditions: Vec::new(), writes: vec![write] });
    node.start(json!({}));
    assert_eq!((node.record("t"), node.refusal), (None, Some(Refusal::UnknownDefinition)));
}

#[test]
fn a_compensation_has_its_own_body_with_the_result_of_its_step() {
    let steps = [
        "name = 'hotel'; call = 'http://a/'; body = [1]; undo = 'http://a/'; undo_body = ['{hotel.room}']",
        "name = 'flight'; kind = 'pivot'; call = 'http://a/'; refusals = ['402']",
    ];
    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &steps);
    node.start(json!({}));
    // Without the room, the step could not be undone.
    node.respond(200);
    node.pass(5_000);
    node.respond_with(CallResult::Response {
        status: 200,
        retry_after: None,
        body: json!({ "room": 7 }),
    });
    node.respond(402);
    let bodies: Vec<Json> = node.calls.into_iter().filter_map(|call| call.body).collect();
    assert_eq!(bodies, [json!([1]), json!([1]), json!({}), json!([7])]);
}

#[test]
fn a_step_runs_only_if_its_condition_holds() {
    let steps = [
        "name = 'check'; kind = 'read-only'; call = 'http://a/check'",
        "name = 'hold'; when = { check.risk = ['medium', 'high'] }; call = 'http://a/hold'; undo = 'http://a/free'",
        "name = 'wrap'; parallel = true; when = { input.gift = true }; call = 'http://a/{input.paper}'; undo = 'http://a/'",
        "name = 'pay'; kind = 'pivot'; unless = { input.amount = 0 }; call = 'http://a/pay'; refusals = ['402']",
    ];
    let check = |input: Json, risk: &str, expect: &str, status| {
        let record_store = MemoryRecordStore::default();
        let mut node = trip(&record_store, "", &steps);
        node.start(input);
        node.respond_with(CallResult::Response {
            status: 200,
            retry_after: None,
            body: json!({ "risk": risk }),
        });
        let mut responded = 1;
        while let Some(call) = node.calls.get(responded) {
            let status = if call.step == "pay" { 402 } else { 200 };
            let response = CallResult::Response { status, retry_after: None, body: Json::Null };
            node.step(Input::Responded { saga: "t".to_owned(), call: call.number, response });
            responded += 1;
        }
        let paths: Vec<&str> =
            node.calls.iter().map(|call| &call.url["http://a".len()..]).collect();
        assert_eq!((paths.join(" ").as_str(), node.status()), (expect, status));
    };
    check(json!({ "amount": 0 }), "low", "/check", Status::Completed);
    check(
        json!({ "amount": 0, "gift": true, "paper": "red" }),
        "low",
        "/check /red",
        Status::Completed,
    );
    check(json!({ "amount": 5 }), "low", "/check /pay", Status::Compensated);
    check(json!({}), "high", "/check /hold /pay /free", Status::Compensated);

    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &steps);
    node.start(json!({ "gift": true }));
    assert!(matches!(node.refusal, Some(Refusal::NoValue(_))), "a gift needs its paper");
}

#[test]
fn a_saga_from_another_store_is_parked_and_no_time_limit_undoes_it() {
    let steps = [
        "name = 'hotel'; call = 'http://a/hotel'; undo = 'http://a/cancel'",
        "name = 'approve'; kind = 'wait'; signal = true; wait_s = 2",
    ];
    let record_store = MemoryRecordStore::default();
    let mut old = trip(&record_store, "deadline_ms = 5000", &steps);
    old.start(json!({}));
    old.respond(200);

    let mut new = trip(&record_store, "deadline_ms = 5000", &steps);
    new.coordinator.set_store("restored".to_owned());
    new.pass(9_000);
    assert!(new.record("t").expect("it exists").0.is_parked());
    assert_eq!(new.order(Order::Resume), None);
    new.pass(9_000);
    assert_eq!((new.calls.len(), waiting(&new)), (0, Some(Waiting { until_ms: None })));
    assert_eq!(
        new.order(Order::Signal { step: "approve".to_owned(), signal: Signal::Done(Json::Null) }),
        None
    );
    assert_eq!(new.status(), Status::Completed);
}

#[test]
fn a_signal_for_a_restored_saga_waits_for_the_operator() {
    let steps = [
        "name = 'approve'; kind = 'wait'; signal = true",
        "name = 'charge'; kind = 'pivot'; call = 'http://a/charge'",
    ];
    for (order, calls) in [(Order::Resume, 1), (cancel(), 0)] {
        let record_store = MemoryRecordStore::default();
        trip(&record_store, "", &steps).start(json!({}));
        let mut new = trip(&record_store, "", &steps);
        new.coordinator.set_store("restored".to_owned());
        let signal = Order::Signal { step: "approve".to_owned(), signal: Signal::Done(Json::Null) };
        assert_eq!(new.order(signal), None);
        assert_eq!(new.calls, []);

        assert_eq!(new.order(order), None);
        assert_eq!(new.calls.len(), calls);
    }
}

const REVIEWED: [&str; 4] = [
    "name = 'wrap'; call = 'http://a/wrap'; undo = 'http://a/unwrap'; when = { input.gift = true }",
    "name = 'check'; call = 'http://a/check'; undo = 'http://a/uncheck'",
    "name = 'review'; kind = 'wait'; signal = true; when = { check.risk = 'high' }",
    "name = 'charge'; kind = 'pivot'; call = 'http://a/charge'",
];

#[test]
fn an_operator_decides_no_condition_by_accident() {
    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &REVIEWED);
    node.start(json!({}));
    let edit = |input| Order::Edit { reason: "a mistake".to_owned(), input };
    assert!(matches!(node.order(edit(json!({ "gift": true }))), Some(Refusal::NoValue(_))));
    assert_eq!(node.order(edit(json!({ "gift": false }))), None);

    let done =
        |result| Order::Done { step: "check".to_owned(), reason: "by hand".to_owned(), result };
    assert!(matches!(node.order(done(Json::Null)), Some(Refusal::NoValue(_))));
    assert_eq!(node.order(done(json!({ "risk": "low" }))), None);
    assert_eq!(node.last_step(), "http://a/charge");
}

#[test]
fn an_early_refusal_counts_although_its_step_would_be_skipped() {
    let record_store = MemoryRecordStore::default();
    let mut node = trip(&record_store, "", &REVIEWED);
    node.start(json!({}));
    let signal = Signal::Refused("fraud".to_owned());
    assert_eq!(node.order(Order::Signal { step: "review".to_owned(), signal }), None);
    node.respond(200);
    assert_eq!(node.status(), Status::Compensating);
}

#[test]
fn a_condition_compares_numbers_and_refuses_other_values() {
    let steps = ["name = 'review'; kind = 'wait'; signal = true; when = { input.amount = '>100' }"];
    for (amount, expect) in [
        (json!(500), Some(Status::Running)),
        (json!(100), Some(Status::Completed)),
        (json!("1,000"), None),
    ] {
        let record_store = MemoryRecordStore::default();
        let mut node = trip(&record_store, "", &steps);
        node.start(Json::Object([("amount".to_owned(), amount)].into()));
        assert_eq!(node.record("t").map(|(saga, _)| saga.status), expect, "{:?}", node.refusal);
    }
}

#[test]
fn a_step_that_has_used_up_its_attempts_is_undone_too() {
    let steps = [
        "name = 'hotel'; call = 'http://a/hotel'; undo = 'http://a/no-hotel'",
        "name = 'car'; call = 'http://a/car'; undo = 'http://a/no-car'; attempts_max = 7",
        "name = 'flight'; kind = 'pivot'; call = 'http://a/flight'",
    ];
    let unreached = || CallResult::Unreached("connection refused".to_owned());
    let lost = CallResult::Lost("timeout".to_owned());
    for (first, undone) in [(lost, &["no-car", "no-hotel"][..]), (unreached(), &["no-hotel"])] {
        let record_store = MemoryRecordStore::default();
        let mut node = trip(&record_store, "", &steps);
        node.start(json!({}));
        node.respond(200);
        node.respond_with(first);
        for _ in 1..7 {
            node.pass(60_000);
            assert_eq!(node.last_step(), "http://a/car");
            node.respond_with(unreached());
        }

        for path in undone {
            assert_eq!(node.last_step(), format!("http://a/{path}"));
            node.respond(200);
        }
        let (saga, _) = node.record("t").expect("it exists");
        assert_eq!(saga.status, Status::Compensated);
        assert_eq!(saga.reason.as_deref(), Some("car has no attempt left: connection refused"));
    }
}

#[test]
fn a_step_for_the_failure_is_called_last_and_only_then() {
    let steps = [
        "name = 'hotel'; call = 'http://a/hotel'; undo = 'http://a/cancel'; refusals = ['402']",
        "name = 'flight'; kind = 'pivot'; call = 'http://a/flight'; refusals = ['402']",
        "name = 'sorry'; kind = 'on-failure'; call = 'http://a/sorry'; body = '{saga.reason}'",
    ];
    let check = |statuses: &[u16], expect: &str, status| {
        let record_store = MemoryRecordStore::default();
        let mut node = trip(&record_store, "", &steps);
        node.start(json!({}));
        for response in statuses {
            node.pass(60_000);
            node.respond(*response);
        }

        let paths: Vec<&str> =
            node.calls.iter().map(|call| &call.url["http://a".len()..]).collect();
        assert_eq!((paths.join(" ").as_str(), node.status()), (expect, status));
        node.calls.pop().and_then(|call| call.body)
    };

    check(&[200, 200], "/hotel /flight", Status::Completed);
    check(&[402, 402, 200], "/hotel /sorry /sorry", Status::Compensated);
    let body = check(&[200, 402, 200, 200], "/hotel /flight /cancel /sorry", Status::Compensated);
    assert_eq!(body, Some(json!("flight refused: HTTP status 402")));
}
