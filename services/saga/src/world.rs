//! A small deterministic world for coordinators: virtual time, one record store, and three services
//! that keep what they did. Nodes crash and stall; requests, responses and commits are lost, late
//! or repeated. In the end, everything works again, and every saga must have happened completely or
//! not at all.

mod services;

use crate::bugs;
use crate::coordinator::StoredDefinition;
use crate::coordinator::{Coordinator, Effect, Input, Order, Refusal};
use crate::definition::Definition;
use crate::index::{Turns, Verdict, id_of};
use crate::json::json;
use crate::keys::{
    CALLS, DRIVEN, DRIVERS, DUE, ENDED, LOCKS, RUNNING, STUCK, driver_key, ended_key, running_key,
};
use crate::record::Origin;
use crate::record::{Saga, Status};
use crate::response::CallResult;
use crate::signal::Signal;
use crate::step::Operation;
use crate::step::StepState;
use quorate_record_store::{Commit, Committed, MemoryRecordStore, Write};
use quorate_testkit::{scaled, seeds};
use quorate_types::bug::missed;
use quorate_types::{Bytes, Rng, Time};
use services::Services;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

const SEEDS: u64 = 100;
/// Seeds that found a bug once: a late commit replaced the record of calls that were made since, or
/// created a saga that its driver had forgotten, or said that a service was never reached. An order
/// after a refused commit left the index behind.
const FOUND: [u64; 10] = [251, 523, 570, 783, 789, 1045, 1307, 5830, 6637, 30_492];
/// From this seed on, operators also say that steps did not happen.
const DECLARED: u64 = 10_000;
/// From this seed on, two steps of each saga run at the same time.
const PARALLEL: u64 = 20_000;
/// From this seed on, each saga waits for a timer, and for a signal with the outcome of its
/// payment.
const WAITING: u64 = 30_000;
/// From this seed on, the payment service is down for seconds, so that retries wait in the store.
const OUTAGES: u64 = 40_000;
/// From this seed on, a reservation has two attempts, and a saga that is undone tells the order
/// service.
const LIMITED: u64 = 50_000;
const NODES: usize = 3;
const SAGAS: usize = 6;
const START: Time = Time::from_millis(1_000_000);
/// From here on, nothing fails.
const HEALED: Time = Time::from_millis(1_030_000);
const END: Time = Time::from_millis(2_000_000);
const LEASE: Duration = Duration::from_secs(2);

const ORDER: &str = r#"
    [saga]
    name = "order"
    deadline_ms = 1000
    locks = ["customer/{input.customer}"]
    [[step]]
    name = "reserve"
    call = "http://inventory/reservations"
    undo = "http://inventory/reservations/{reserve.id}/cancel"
    refusals = ["409"]
    timeout_ms = 500
    [[step]]
    name = "charge"
    kind = "pivot"
    call = "http://payment/charges"
    refusals = ["402"]
    timeout_ms = 500
    [[step]]
    name = "confirm"
    kind = "retriable"
    call = "http://orders/confirm"
    timeout_ms = 500
"#;

static DEFINITIONS: LazyLock<[Definition; 5]> = LazyLock::new(|| {
    [ORDER, &express(), &bundle(), &delayed(), &limited()]
        .map(|text| Definition::parse(text).expect("valid"))
});

/// A definition without a deadline, so that drivers save less.
fn express() -> String {
    ORDER.replace("deadline_ms = 1000", "").replace("\"order\"", "\"express\"")
}

/// A definition in which the goods are insured while they are reserved.
fn bundle() -> String {
    let insure = r#"
        [[step]]
        name = "insure"
        parallel = true
        call = "http://insurance/policies"
        undo = "http://insurance/policies/cancel"
        timeout_ms = 500
        [[step]]
        name = "charge""#;
    ORDER.replace("[[step]]\n    name = \"charge\"", insure).replace("\"order\"", "\"bundle\"")
}

/// A definition with a timer, whose payment service sends a signal.
fn delayed() -> String {
    let timer = "name = \"think\"\nkind = \"wait\"\nwait_s = 1\n[[step]]\nname = \"charge\"\nsignal = true\nwait_s = 2";
    ORDER
        .replace("name = \"charge\"", timer)
        .replace("= 1000", "= 3000")
        .replace("\"order\"", "\"delayed\"")
}

/// A definition with a limit on attempts, and a step for its failure.
fn limited() -> String {
    let text = express().replace("\"express\"", "\"limited\"");
    text.replace("{reserve.id}/cancel\"", "cancel\"\nattempts_max = 2")
        + "[[step]]\nname = 'reject'\nkind = 'on-failure'\ncall = 'http://orders/reject'"
}

/// The requests of operators have numbers from here on.
const OPERATOR: u64 = 1_000;

enum Event {
    /// A client starts this saga, or retries.
    Start(usize),
    /// An operator cancels one of the running sagas, at any node.
    Cancel,
    /// An operator looks at one of the running sagas, and may say that its step did not happen.
    Declare,
    Input {
        node: usize,
        incarnation: u64,
        input: Input,
    },
    /// The payment service tells a saga its outcome.
    Signal(String, Signal),
    /// A commit reaches the record store. Only the first result is reported.
    Commit {
        node: usize,
        incarnation: u64,
        commit: Commit,
        is_reported: bool,
    },
    Load {
        node: usize,
        incarnation: u64,
        id: String,
    },
    /// A request reaches its service. Only one copy gets a response.
    Request {
        node: usize,
        incarnation: u64,
        call: crate::coordinator::ServiceCall,
        has_response: bool,
    },
    /// A node looks for sagas whose driver has stopped.
    Sweep {
        node: usize,
        incarnation: u64,
    },
    Expire(i64),
    Fault,
}

struct Node {
    coordinator: Coordinator,
    /// Counts its restarts: everything that belongs to an earlier incarnation is lost.
    incarnation: u64,
    /// It does nothing until then.
    stalled_until: Time,
    lease: i64,
}

struct World {
    now: Time,
    events: BTreeMap<(Time, u64), Event>,
    sequence: u64,
    rng: Rng,
    record_store: MemoryRecordStore,
    nodes: Vec<Node>,
    services: Services,
    /// Whether the record store refuses some records.
    refuses: bool,
    is_parallel: bool,
    is_waiting: bool,
    has_outages: bool,
    is_limited: bool,
    /// Sagas of which clients know that they were saved.
    acknowledged: BTreeSet<usize>,
}

fn id(saga: usize) -> String {
    format!("s{saga}")
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            now: START,
            events: BTreeMap::new(),
            sequence: 0,
            rng: Rng::new(seed),
            record_store: MemoryRecordStore::default(),
            nodes: Vec::new(),
            services: Services::default(),
            refuses: seed.is_multiple_of(4),
            is_parallel: (PARALLEL..WAITING).contains(&seed),
            is_waiting: (WAITING..OUTAGES).contains(&seed),
            has_outages: (OUTAGES..LIMITED).contains(&seed),
            is_limited: seed >= LIMITED,
            acknowledged: BTreeSet::new(),
        };
        for node in 0..NODES {
            let fresh = world.node(node, 1);
            world.nodes.push(fresh);
        }
        for saga in 0..SAGAS {
            let pause = world.rng.below(10_000);
            world.after(pause, Event::Start(saga));
        }
        world.after(500, Event::Fault);
        world.after(500, Event::Cancel);
        if seed >= DECLARED {
            world.after(500, Event::Declare);
        }
        world
    }

    /// A node that has just registered as a driver.
    fn node(&mut self, number: usize, incarnation: u64) -> Node {
        self.sequence += 1;
        let lease = self.sequence as i64;
        let key = driver_key(&number.to_string());
        let write = Write::Put { key, value: Bytes::new(), lease: Some(lease) };
        let Committed::At(epoch) =
            self.record_store.apply(Commit { conditions: Vec::new(), writes: vec![write] })
        else {
            unreachable!("a commit without conditions takes effect")
        };
        let mut coordinator = Coordinator::new(number.to_string(), epoch, self.rng.next_u64());
        for definition in DEFINITIONS.clone() {
            coordinator.step(
                self.now,
                Input::Definition(StoredDefinition::new(definition, 1)),
                &mut Vec::new(),
            );
        }
        self.after(1, Event::Sweep { node: number, incarnation });
        Node { coordinator, incarnation, stalled_until: self.now, lease }
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + Duration::from_millis(ms), self.sequence), event);
    }

    /// True in one of `one_in` cases, as long as there are faults.
    fn fails(&mut self, one_in: u64) -> bool {
        self.now < HEALED && self.rng.chance(1, one_in)
    }

    fn run(&mut self) {
        while let Some(((time, _), event)) = self.events.pop_first() {
            self.now = self.now.max(time);
            if self.now > END || self.has_ended() {
                return;
            }
            self.on_event(event);
        }
    }

    fn has_ended(&self) -> bool {
        self.now > HEALED
            && self.acknowledged.len() == SAGAS
            && self.record_store.entries(RUNNING, "", 1).is_empty()
            && self.record_store.entries(LOCKS, "", 1).is_empty()
            && self.nodes.iter().all(|node| node.coordinator.is_idle())
    }

    fn on_event(&mut self, event: Event) {
        let owner = match &event {
            Event::Input { node, incarnation, .. }
            | Event::Load { node, incarnation, .. }
            | Event::Sweep { node, incarnation } => Some((*node, *incarnation)),
            _ => None,
        };
        if let Some((node, incarnation)) = owner {
            // A crash loses the events of the node. A stall only delays them.
            if self.nodes[node].incarnation != incarnation {
                return;
            }
            let stalled = self.nodes[node].stalled_until.since(self.now);
            if stalled > Duration::ZERO {
                return self.after(stalled.as_millis() as u64 + 1, event);
            }
        }

        match event {
            Event::Start(saga) => self.on_start(saga),
            Event::Cancel => self.on_cancel(),
            Event::Declare => self.on_declare(),
            Event::Signal(id, signal) => {
                if let Some(entry) = self.record_store.entry(&running_key(&id)) {
                    self.order(
                        record(&entry.value),
                        entry.revision,
                        Order::Signal { step: "charge".to_owned(), signal },
                    );
                }
            }
            Event::Input { node, input, .. } => self.step(node, input),
            Event::Commit { node, incarnation, commit, is_reported } => {
                let input = match self.record_store.apply(commit) {
                    Committed::At(revision) => Input::Committed { revision },
                    Committed::Conflict(keys) => Input::Conflict { keys },
                };
                self.check_index();
                if is_reported {
                    self.after(1, Event::Input { node, incarnation, input });
                }
            }
            Event::Load { node, incarnation, id } => {
                let entry = self
                    .record_store
                    .entry(&running_key(&id))
                    .or_else(|| self.record_store.entry(&ended_key(&id)));
                let found = entry.map(|entry| (record(&entry.value), entry.revision));
                self.after(
                    1,
                    Event::Input { node, incarnation, input: Input::Loaded { id, found } },
                );
            }
            Event::Request { node, incarnation, call, has_response } => {
                let saga = call.saga.clone();
                let number = call.number;
                let response = self.services.on_request(&self.record_store, &call, &mut self.rng);
                self.signal(&call, &response);
                if has_response {
                    self.after(
                        1,
                        Event::Input {
                            node,
                            incarnation,
                            input: Input::Responded { saga, call: number, response },
                        },
                    );
                }
            }
            Event::Sweep { node, incarnation } => self.on_sweep(node, incarnation),
            Event::Expire(lease) => self.record_store.expire(lease),
            Event::Fault => self.on_fault(),
        }
    }

    /// The signal can be lost, come twice, or overtake the response.
    fn signal(&mut self, call: &crate::coordinator::ServiceCall, response: &CallResult) {
        let signal = match response {
            _ if !self.is_waiting
                || (&*call.step, call.operation) != ("charge", Operation::Action) =>
            {
                return;
            }
            CallResult::Response { status: 200, body, .. } => Signal::Done(body.clone()),
            _ => return,
        };
        for late_ms in [3, 4_000] {
            if !self.fails(3) {
                let pause = self.rng.below(late_ms);
                self.after(pause, Event::Signal(call.saga.clone(), signal.clone()));
            }
        }
    }

    fn check_index(&self) {
        let running = self.record_store.entries(RUNNING, "", usize::MAX);
        let expect: BTreeSet<_> = running
            .iter()
            .flat_map(|entry| record(&entry.value).index_entries())
            .map(|entry| (entry.key, entry.value))
            .collect();
        let entries = [DRIVEN, DUE, CALLS, STUCK]
            .into_iter()
            .flat_map(|prefix| self.record_store.entries(prefix, "", usize::MAX));
        assert_eq!(
            entries.map(|entry| (entry.key, entry.value)).collect::<BTreeSet<_>>(),
            expect,
            "the index"
        );
    }

    fn on_start(&mut self, saga: usize) {
        if self.acknowledged.contains(&saga) {
            return;
        }
        let node = self.rng.below(NODES as u64) as usize;
        let incarnation = self.nodes[node].incarnation;
        let definition = match saga {
            _ if self.is_parallel => "bundle",
            _ if self.is_waiting => "delayed",
            _ if self.is_limited => "limited",
            saga if saga.is_multiple_of(3) => "order",
            _ => "express",
        };
        let definition = definition.to_owned();
        let input = json!({ "order": saga, "customer": saga % 2 });
        let input = Input::Start {
            request: saga as u64,
            id: Some(id(saga)),
            definition,
            input,
            origin: Origin::default(),
        };
        self.after(1, Event::Input { node, incarnation, input });
        self.after(3_000, Event::Start(saga));
    }

    fn on_cancel(&mut self) {
        if self.now >= HEALED {
            return;
        }
        let pause = self.rng.between(10, 1_000);
        self.after(pause, Event::Cancel);
        if let Some((saga, revision)) = self.any_running() {
            self.order(saga, revision, Order::Cancel { reason: "a test".to_owned() });
        }
    }

    fn any_running(&mut self) -> Option<(Saga, i64)> {
        let running = self.record_store.entries(RUNNING, "", usize::MAX);
        if running.is_empty() {
            return None;
        }
        let entry = &running[self.rng.below(running.len() as u64) as usize];
        Some((record(&entry.value), entry.revision))
    }

    fn order(&mut self, saga: Saga, revision: i64, order: Order) {
        let node = self.rng.below(NODES as u64) as usize;
        let incarnation = self.nodes[node].incarnation;
        let input = Input::Operate { request: OPERATOR, saga, revision, order };
        self.after(1, Event::Input { node, incarnation, input });
    }

    /// The operator first makes sure that the service will never carry out the step, and then
    /// repeats the order until the saga knows it.
    fn on_declare(&mut self) {
        let pause = self.rng.between(10, 1_000);
        self.after(pause, Event::Declare);
        let Some((saga, revision)) = self.any_running() else { return };
        let step = saga
            .current_step()
            .filter(|step| step.state == StepState::Started && step.name != "reject");
        let Some(step) = step.map(|step| step.name.clone()) else { return };
        let may_begin = self.fails(4);
        if self.services.declare_undone(&saga.id, &step, may_begin) {
            let undone = if step == "confirm" { vec!["charge".to_owned()] } else { Vec::new() };
            self.order(
                saga,
                revision,
                Order::NotDone { step, reason: "a test".to_owned(), undone },
            );
        }
    }

    fn step(&mut self, node: usize, input: Input) {
        let mut out = Vec::new();
        let incarnation = self.nodes[node].incarnation;
        self.nodes[node].coordinator.step(self.now, input, &mut out);
        self.nodes[node].coordinator.check_invariants();
        for effect in out {
            match effect {
                Effect::Commit(commit) => self.on_commit(node, incarnation, commit),
                Effect::Call(call) => self.on_call(node, incarnation, call),
                Effect::Load { id } => self.after(2, Event::Load { node, incarnation, id }),
                Effect::Saved { request: OPERATOR, .. } => {}
                Effect::Saved { request, refusal: None | Some(Refusal::Exists), .. } => {
                    self.acknowledged.insert(request as usize);
                }
                // The client tries again.
                Effect::Saved {
                    refusal: Some(Refusal::Locked | Refusal::Busy | Refusal::Store(_)),
                    ..
                } => {}
                Effect::Saved { refusal, .. } => panic!("{refusal:?}"),
                Effect::Ended(_) | Effect::Released { .. } => {}
            }
        }
        if let Some(deadline) = self.nodes[node].coordinator.next_deadline() {
            let pause = deadline.since(self.now).as_millis() as u64 + 1;
            self.after(pause, Event::Input { node, incarnation, input: Input::Tick });
        }
    }

    fn on_commit(&mut self, node: usize, incarnation: u64, commit: Commit) {
        let pause = self.rng.between(1, 20);
        if self.refuses && self.fails(20) {
            let input = Input::CommitRefused { why: "a test".to_owned() };
            return self.after(pause, Event::Input { node, incarnation, input });
        }
        if self.fails(12) {
            return self
                .after(pause, Event::Input { node, incarnation, input: Input::NotCommitted });
        }
        let is_reported = !self.fails(12);
        if !is_reported {
            self.after(30, Event::Input { node, incarnation, input: Input::CommitUnknown });
        }
        // One without a result may take effect long afterwards.
        let late = if is_reported || self.rng.chance(1, 2) { 0 } else { 500 };
        self.after(pause + late, Event::Commit { node, incarnation, commit, is_reported });
    }

    fn on_call(&mut self, node: usize, incarnation: u64, call: crate::coordinator::ServiceCall) {
        let respond =
            |response| Input::Responded { saga: call.saga.clone(), call: call.number, response };
        // The service is up for one second of eight.
        let is_down = self.has_outages
            && call.step == "charge"
            && !(self.now.0 / 1_000_000_000).is_multiple_of(8);
        if (is_down && self.now < HEALED) || self.fails(6) {
            let input = respond(CallResult::Unreached("refused".to_owned()));
            return self.after(1, Event::Input { node, incarnation, input });
        }
        let has_response = !self.fails(4);
        if !has_response {
            let input = respond(CallResult::Lost("timeout".to_owned()));
            self.after(call.timeout.as_millis() as u64, Event::Input { node, incarnation, input });
        }
        if self.fails(8) {
            let late = self.rng.below(5_000);
            self.after(
                late,
                Event::Request { node, incarnation, call: call.clone(), has_response: false },
            );
        }
        if has_response || self.rng.chance(1, 2) {
            let pause = self.rng.between(1, 50);
            self.after(pause, Event::Request { node, incarnation, call, has_response });
        }
    }

    fn on_sweep(&mut self, node: usize, incarnation: u64) {
        self.after(500, Event::Sweep { node, incarnation });
        let entries = [DRIVEN, DUE, CALLS]
            .map(|prefix| self.record_store.entries(prefix, "", usize::MAX))
            .concat();
        let drivers = self
            .record_store
            .entries(DRIVERS, "", usize::MAX)
            .iter()
            .map(|entry| entry.revision)
            .collect();
        let own = self
            .record_store
            .entry(&driver_key(&node.to_string()))
            .map_or(0, |entry| entry.revision);
        // The clocks differ, so turns overlap.
        let turns = Turns { own, drivers, now_ms: self.now.0 / 1_000_000 + 400 * node as u64 };
        for entry in entries
            .iter()
            .filter(|entry| matches!(turns.verdict(entry), Verdict::Own | Verdict::Take))
        {
            let found =
                self.record_store.entry(&running_key(id_of(entry))).expect("the index is true");
            if !self.nodes[node].coordinator.drives(id_of(entry)) {
                let input = Input::Orphan { saga: record(&found.value), revision: found.revision };
                let pause = self.rng.below(30);
                self.after(pause, Event::Input { node, incarnation, input });
            }
        }
        // A node that lost its lease registers again, and forgets what it was doing.
        if self.record_store.entry(&driver_key(&node.to_string())).is_none() {
            self.nodes[node] = self.node(node, incarnation + 1);
        }
    }

    /// A node crashes, or stalls for so long that others take over.
    fn on_fault(&mut self) {
        if self.now >= HEALED {
            return;
        }
        let node = self.rng.below(NODES as u64) as usize;
        let lease = self.nodes[node].lease;
        self.after(LEASE.as_millis() as u64, Event::Expire(lease));
        if self.rng.chance(1, 2) {
            let incarnation = self.nodes[node].incarnation + 1;
            self.nodes[node] = self.node(node, incarnation);
        } else {
            let stalled = Duration::from_millis(self.rng.between(1_000, 6_000));
            self.nodes[node].stalled_until = self.now + stalled;
        }
        let pause = self.rng.between(500, 5_000);
        self.after(pause, Event::Fault);
    }

    /// Compares the records with what the services did.
    fn check(&mut self) {
        assert!(
            self.has_ended(),
            "not everything has ended: {:?}",
            self.record_store.entries(RUNNING, "", 9)
        );
        let ended = self.record_store.entries(ENDED, "", usize::MAX);
        assert_eq!(ended.len(), SAGAS, "every saga has ended once");
        for entry in ended {
            let saga = record(&entry.value);
            let steps =
                ["reserve", "charge", "confirm"].map(|step| self.services.is_done(&saga.id, step));
            let expect = [saga.status == Status::Completed; 3];
            assert_eq!(steps, expect, "{saga:?}");
            let is_rejected = self.services.is_done(&saga.id, "reject");
            assert_eq!(
                is_rejected,
                self.is_limited && saga.status == Status::Compensated,
                "{saga:?}"
            );
            let is_insured = self.services.is_done(&saga.id, "insure");
            assert_eq!(
                is_insured,
                self.is_parallel && saga.status == Status::Completed,
                "{saga:?}"
            );
        }
    }
}

fn record(value: &Bytes) -> Saga {
    serde_json::from_slice(value).expect("a record")
}

fn simulate(seed: u64) {
    let mut world = World::new(seed);
    world.run();
    world.check();
}

#[test]
fn every_saga_happens_completely_or_not_at_all() {
    let others = [DECLARED, PARALLEL, WAITING, OUTAGES, LIMITED]
        .into_iter()
        .flat_map(|first| first..first + scaled(SEEDS));
    seeds(SEEDS).chain(FOUND).chain(others).for_each(simulate);
}

#[test]
fn every_injected_bug_is_found() {
    // Each of these needs the seeds with its situation.
    let special = [bugs::STORED_AS_UNREACHED, bugs::FAILED_STEP_NOT_UNDONE];
    assert_eq!(missed(&special[..1], 10 * SEEDS, |seed| simulate(OUTAGES + seed)), []);
    assert_eq!(missed(&special[1..], 10 * SEEDS, |seed| simulate(LIMITED + seed)), []);

    // That bug only delays sagas. The tests in `coordinator/tests/overload.rs` find it.
    let mut others = bugs::ALL.to_vec();
    others.retain(|bug| *bug != bugs::RETRY_IS_FIRST_ATTEMPT && !special.contains(bug));
    assert_eq!(missed(&others, 10 * SEEDS, simulate), []);
}
