//! A service that can carry out 200 requests a second, and 2,000 sagas that need it at once, driven by three nodes.
//!
//! A node that calls the service without regard to its speed gets most responses too late, and retries. Then the
//! service repeats work instead of doing it.

use super::{Coordinator, Effect, Input};
use crate::coordinator::StoredDefinition;
use crate::definition::Definition;
use crate::json::{Json, json};
use crate::record::Origin;
use crate::response::CallResult;
use quorate_record_store::{Committed, MemoryRecordStore};
use quorate_types::Time;
use std::collections::BTreeMap;
use std::time::Duration;

const NODES: usize = 3;
const SAGAS: u64 = 2_000;
/// How long the service needs for a request. It carries out one after the other.
const WORK: Duration = Duration::from_millis(5);
const COMMIT: Duration = Duration::from_millis(5);
const PAYMENT: &str = r#"
    [saga]
    name = "payment"
    [[step]]
    name = "reserve"
    call = "http://bank/reserve"
    undo = "http://bank/release"
    [[step]]
    name = "pay"
    kind = "pivot"
    call = "http://bank/pay"
"#;

struct World {
    now: Time,
    events: BTreeMap<(Time, u64), (usize, Input)>,
    sequence: u64,
    nodes: Vec<Coordinator>,
    record_store: MemoryRecordStore,
    /// When the service will have finished all queued requests.
    busy_until: Time,
    /// During this time, it refuses everything.
    outage: std::ops::Range<Time>,
    requests: u64,
    ended: Vec<Time>,
}

impl World {
    fn new(outage: std::ops::Range<Time>) -> World {
        let mut world = World {
            now: Time::from_millis(1_000_000),
            events: BTreeMap::new(),
            sequence: 0,
            nodes: (1..)
                .take(NODES)
                .map(|node| Coordinator::new(node.to_string(), node, node as u64))
                .collect(),
            record_store: MemoryRecordStore::default(),
            busy_until: Time::default(),
            outage,
            requests: 0,
            ended: Vec::new(),
        };
        for node in 0..NODES {
            let definition = Definition::parse(PAYMENT).expect("valid");
            world.after(Duration::ZERO, node, Input::Definition(StoredDefinition::new(definition, 1)));
        }
        for request in 0..SAGAS {
            let id = Some(format!("s{request}"));
            let definition = "payment".to_owned();
            let input = Input::Start { request, id, definition, input: json!({}), origin: Origin::default() };
            world.after(Duration::from_micros(500 * request), request as usize % NODES, input);
        }
        world
    }

    fn after(&mut self, pause: Duration, node: usize, input: Input) {
        self.sequence += 1;
        self.events.insert((self.now + pause, self.sequence), (node, input));
    }

    fn run(&mut self) {
        while let Some(((time, _), (node, input))) = self.events.pop_first() {
            self.now = self.now.max(time);
            let mut out = Vec::new();
            self.nodes[node].step(self.now, input, &mut out);
            for effect in out {
                match effect {
                    Effect::Commit(commit) => {
                        let Committed::At(revision) = self.record_store.apply(commit) else {
                            panic!("a conflict")
                        };
                        self.after(COMMIT, node, Input::Committed { revision });
                    }
                    Effect::Call(call) => {
                        let (pause, response) = self.serve(call.timeout);
                        self.after(
                            pause,
                            node,
                            Input::Responded { saga: call.saga, call: call.number, response },
                        );
                    }
                    Effect::Ended(_) => self.ended.push(self.now),
                    _ => {}
                }
            }
            if let Some(deadline) = self.nodes[node].next_deadline() {
                self.after(deadline.since(self.now), node, Input::Tick);
            }
        }
        self.nodes.iter().for_each(Coordinator::check_invariants);
        assert_eq!(self.ended.len() as u64, SAGAS);
    }

    /// The latency and the result of a request that the service gets now.
    fn serve(&mut self, timeout: Duration) -> (Duration, CallResult) {
        self.requests += 1;
        if self.outage.contains(&self.now) {
            let response = CallResult::Response { status: 500, retry_after: None, body: Json::Null };
            return (Duration::from_millis(1), response);
        }
        self.busy_until = self.busy_until.max(self.now) + WORK;
        match self.busy_until.since(self.now) {
            late if late > timeout => (timeout, CallResult::Lost("timeout".to_owned())),
            pause => (pause, CallResult::Response { status: 200, retry_after: None, body: Json::Null }),
        }
    }

    /// The longest time in which no saga ended.
    fn longest_pause(&self, from: Time) -> Duration {
        let ended = self.ended.iter().filter(|time| **time >= from);
        let pauses = ended.scan(from, |last, time| Some(time.since(std::mem::replace(last, *time))));
        pauses.max().unwrap_or_default()
    }
}

#[test]
fn a_slow_service_gets_hardly_more_requests_than_needed() {
    let mut world = World::new(Time::default()..Time::default());
    world.run();
    let needed = 2 * SAGAS;
    let took = world.now.since(Time::from_millis(1_000_000));
    let pause = world.longest_pause(Time::from_millis(1_000_000));
    assert!(world.requests * 2 <= needed * 3, "{} requests instead of {needed}", world.requests);
    assert!(took < Duration::from_secs(30), "the service needs 20 s: {took:?}");
    assert!(pause < Duration::from_secs(5), "{pause:?}");
}

#[test]
fn a_service_that_fails_gets_few_requests_until_it_works_again() {
    let from = Time::from_millis(1_002_000);
    let to = Time::from_millis(1_302_000);
    let mut world = World::new(from..to);
    world.run();
    let needed = 2 * SAGAS;
    let took = world.now.since(to);
    assert!(world.requests * 2 <= needed * 3, "{} requests instead of {needed}", world.requests);
    assert!(took < Duration::from_secs(60), "{took:?}");
}
