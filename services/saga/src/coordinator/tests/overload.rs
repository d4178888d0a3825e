//! A service that can carry out 200 requests a second, and 2,000 sagas that need it at once, driven
//! by three nodes.
//!
//! A node that calls the service without regard to its speed gets most responses too late, and
//! retries. Then the service repeats work instead of doing it. The same service can also fail for
//! certain orders.

use super::{Coordinator, Effect, Input, ServiceCall};
use crate::bugs;
use crate::coordinator::StoredDefinition;
use crate::definition::Definition;
use crate::driver::search::Search;
use crate::driver::sweep;
use crate::index::{Turns, id_of};
use crate::json::{Json, json};
use crate::record::{Origin, Saga};
use crate::response::CallResult;
use quorate_record_store::{Committed, MemoryRecordStore};
use quorate_testkit::scaled;
use quorate_types::Time;
use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

const NODES: usize = 3;
const START: Time = Time::from_millis(1_000_000);
/// Bad orders never end, so a run stops at this time.
const END: Time = Time::from_millis(1_400_000);
const SAGAS: u64 = 2_000;
/// How long the service needs for a request. It carries out one after the other.
const WORK: Duration = Duration::from_millis(5);
const COMMIT: Duration = Duration::from_millis(5);
/// How often the nodes look for sagas that are due.
const SEARCH: Duration = Duration::from_millis(250);
const MAIL: &str =
    "[saga]\nname = 'mail'\n[[step]]\nname = 'send'\nkind = 'pivot'\ncall = 'http://mail/send'";
const TIMER: &str = "[[step]]\nname = 'wait'\nkind = 'wait'\nwait_until = '{input.at}'";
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
    searches: Vec<Search>,
    search_at: Time,
    record_store: MemoryRecordStore,
    /// When the service will have finished all queued requests.
    busy_until: Time,
    /// During this time, it refuses everything.
    outage: std::ops::Range<Time>,
    requests: u64,
    /// When the good sagas ended, and how long each one took.
    ended: Vec<(Time, Duration)>,
    /// When the last saga of each definition ended, and the longest time that one took.
    by_definition: BTreeMap<String, (Time, Duration)>,
    good_sagas: usize,
    /// How many requests were for bad orders.
    bad_requests: u64,
    /// Whether the service never responds for a bad order, instead of failing.
    hangs: bool,
    /// Until then, the mail service cannot be reached.
    mail_down_until: Time,
    /// The most sagas that a node has had in memory.
    driven_max: usize,
    /// How many keys were written or deleted while the mail service was down.
    writes_while_down: usize,
}

/// The store in memory responds at once.
fn finish<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

impl World {
    fn new(outage: std::ops::Range<Time>) -> World {
        let mut world = World {
            now: START,
            events: BTreeMap::new(),
            sequence: 0,
            nodes: (1..)
                .take(NODES)
                .map(|node| Coordinator::new(node.to_string(), node, node as u64))
                .collect(),
            searches: (0..NODES).map(|_| Search::new()).collect(),
            search_at: START,
            record_store: MemoryRecordStore::default(),
            busy_until: Time::default(),
            outage,
            requests: 0,
            ended: Vec::new(),
            by_definition: BTreeMap::new(),
            good_sagas: 0,
            bad_requests: 0,
            hangs: false,
            mail_down_until: Time::default(),
            driven_max: 0,
            writes_while_down: 0,
        };
        world.define(PAYMENT);
        world
    }

    fn define(&mut self, text: &str) {
        for node in 0..NODES {
            let definition = Definition::parse(text).expect("valid");
            self.after(
                Duration::ZERO,
                node,
                Input::Definition(StoredDefinition::new(definition, 1)),
            );
        }
    }

    /// Starts `count` good sagas of a definition, 5,000 in a second. Their ids start with its name.
    fn start(&mut self, definition: &str, count: u64, input: &Json) {
        for number in 0..count {
            let input = Input::Start {
                request: self.sequence,
                id: Some(format!("{definition}{number}")),
                definition: definition.to_owned(),
                input: input.clone(),
                origin: Origin::default(),
            };
            self.good_sagas += 1;
            self.after(Duration::from_micros(200 * number), number as usize % NODES, input);
        }
    }

    fn without_outage() -> World {
        World::new(Time::default()..Time::default())
    }

    /// Starts `count` sagas from the time `first` on. The service always fails for the payment of a
    /// bad one.
    fn order(
        &mut self,
        first: Duration,
        interval: Duration,
        count: u64,
        is_bad: impl Fn(u64) -> bool,
    ) {
        for number in 0..count {
            let request = self.sequence;
            let kind = if is_bad(number) { "bad" } else { "good" };
            self.good_sagas += usize::from(!is_bad(number));
            let id = Some(format!("{kind}{request}"));
            let definition = "payment".to_owned();
            let input = Input::Start {
                request,
                id,
                definition,
                input: json!({}),
                origin: Origin::default(),
            };
            self.after(first + interval * number as u32, number as usize % NODES, input);
        }
    }

    fn order_all_at_once(&mut self) {
        self.order(Duration::ZERO, Duration::from_micros(500), SAGAS, |_| false);
    }

    fn after(&mut self, pause: Duration, node: usize, input: Input) {
        self.sequence += 1;
        self.events.insert((self.now + pause, self.sequence), (node, input));
    }

    fn run(&mut self) {
        while self.now < END && (self.ended.len() < self.good_sagas || self.bad_requests > 0) {
            match self.events.first_entry().filter(|first| first.key().0 < self.search_at) {
                Some(first) => {
                    let ((time, _), (node, input)) = first.remove_entry();
                    self.now = self.now.max(time);
                    self.step(node, input);
                    self.take_found(node);
                }
                None => self.search(),
            }
        }

        self.nodes.iter().for_each(Coordinator::check_invariants);
        assert_eq!(self.ended.len(), self.good_sagas, "all good sagas end");
    }

    fn search(&mut self) {
        self.now = self.search_at;
        self.search_at = self.now + SEARCH;

        let now_ms = self.now.0 / 1_000_000;
        for node in 0..NODES {
            let turns =
                Turns { own: node as i64 + 1, drivers: (1..).take(NODES).collect(), now_ms };
            let due =
                finish(sweep::due(&self.record_store, &turns, &self.nodes[node].room(self.now)));
            self.searches[node].on_searched(due.expect("the store works"), now_ms);
            self.take_found(node);
        }
    }

    fn take_found(&mut self, node: usize) {
        while self.nodes[node].has_capacity()
            && let Some(entry) = self.searches[node].next_read(|id| self.nodes[node].drives(id))
        {
            let listed =
                finish(sweep::listed(&self.record_store, &entry)).expect("the store works");
            if let Some((saga, revision)) = listed {
                self.step(node, Input::Orphan { saga, revision });
            }
            self.searches[node].on_read(&entry, self.nodes[node].drives(id_of(&entry)));
        }
    }

    fn step(&mut self, node: usize, input: Input) {
        let mut out = Vec::new();
        self.nodes[node].step(self.now, input, &mut out);
        self.driven_max = self.driven_max.max(self.nodes[node].sagas.len());

        for effect in out {
            match effect {
                Effect::Commit(commit) => {
                    if self.now < self.mail_down_until {
                        self.writes_while_down += commit.writes.len();
                    }
                    let input = match self.record_store.apply(commit) {
                        Committed::At(revision) => Input::Committed { revision },
                        Committed::Conflict(keys) => Input::Conflict { keys },
                    };
                    self.after(COMMIT, node, input);
                }
                // Another node has taken it.
                Effect::Load { id } => self.after(COMMIT, node, Input::Loaded { id, found: None }),
                Effect::Call(call) => {
                    let (pause, response) = self.serve(&call);
                    self.after(
                        pause,
                        node,
                        Input::Responded { saga: call.saga, call: call.number, response },
                    );
                }
                Effect::Saved { refusal, .. } => assert_eq!(refusal, None),
                Effect::Ended(saga) => self.on_ended(&saga),
                Effect::Released { .. } => {}
            }
        }

        if let Some(deadline) = self.nodes[node].next_deadline() {
            // One tick for each node and time, however many inputs come before it.
            self.events.insert((deadline, u64::MAX - node as u64), (node, Input::Tick));
        }
    }

    fn on_ended(&mut self, saga: &Saga) {
        let took = self.now.since(Time::from_millis(saga.created_at_ms));
        self.ended.push((self.now, took));

        let (last, longest) = self.by_definition.entry(saga.definition.clone()).or_default();
        *last = self.now;
        *longest = took.max(*longest);
    }

    /// The time within which this share of the good sagas ended.
    fn latency(&self, percent: usize) -> Duration {
        let mut latencies: Vec<Duration> = self.ended.iter().map(|(_, took)| *took).collect();
        latencies.sort_unstable();
        latencies[(latencies.len() - 1) * percent / 100]
    }

    /// The latency and the result of a request that the service gets now.
    fn serve(&mut self, call: &ServiceCall) -> (Duration, CallResult) {
        if call.definition == "mail" && self.now < self.mail_down_until {
            return (
                Duration::from_millis(1),
                CallResult::Unreached("connection refused".to_owned()),
            );
        } else if call.definition == "mail" {
            return (
                WORK,
                CallResult::Response { status: 200, retry_after: None, body: Json::Null },
            );
        }

        let timeout = call.timeout;
        let is_bad = call.saga.starts_with("bad") && call.step == "pay";
        self.requests += 1;
        self.bad_requests += u64::from(is_bad);
        if is_bad && self.hangs {
            return (timeout, CallResult::Lost("timeout".to_owned()));
        }
        if is_bad || self.outage.contains(&self.now) {
            let response =
                CallResult::Response { status: 500, retry_after: None, body: Json::Null };
            return (Duration::from_millis(1), response);
        }
        self.busy_until = self.busy_until.max(self.now) + WORK;
        match self.busy_until.since(self.now) {
            late if late > timeout => (timeout, CallResult::Lost("timeout".to_owned())),
            pause => {
                (pause, CallResult::Response { status: 200, retry_after: None, body: Json::Null })
            }
        }
    }

    /// The longest time in which no saga ended.
    fn longest_pause(&self, from: Time) -> Duration {
        let ended = self.ended.iter().map(|(time, _)| time).filter(|time| **time >= from);
        let pauses =
            ended.scan(from, |last, time| Some(time.since(std::mem::replace(last, *time))));
        pauses.max().unwrap_or_default()
    }
}

#[test]
fn a_slow_service_gets_hardly_more_requests_than_needed() {
    let mut world = World::without_outage();
    world.order_all_at_once();
    world.run();
    let needed = 2 * SAGAS;
    let took = world.now.since(START);
    let pause = world.longest_pause(START);
    assert!(world.requests * 2 <= needed * 3, "{} requests instead of {needed}", world.requests);
    assert!(took < Duration::from_secs(30), "the service needs 20 s: {took:?}");
    assert!(pause < Duration::from_secs(5), "{pause:?}");
}

#[test]
#[ignore = "slow"]
fn a_service_that_fails_gets_few_requests_until_it_works_again() {
    let from = Time::from_millis(1_002_000);
    let to = Time::from_millis(1_302_000);
    let mut world = World::new(from..to);
    world.order_all_at_once();
    world.run();
    let needed = 2 * SAGAS;
    let took = world.now.since(to);
    assert!(world.requests * 2 <= needed * 3, "{} requests instead of {needed}", world.requests);
    assert!(took < Duration::from_secs(60), "{took:?}");
}

/// Compares the good orders of a run without bad ones and of a run in which every tenth is bad.
fn check_good_orders_beside_bad_ones(hangs: bool) {
    // 240 orders a minute, and 5,000.
    for (interval_ms, count) in [(250, 400), (12, 2_500)] {
        let run = |is_bad: fn(u64) -> bool| {
            let mut world = World { hangs, ..World::without_outage() };
            world.order(Duration::ZERO, Duration::from_millis(interval_ms), count, is_bad);
            world.run();
            world
        };
        let usual = run(|_| false).latency(99);
        let world = run(|number| number % 10 == 0);
        assert!(world.latency(99) <= 2 * usual, "{:?} instead of {usual:?}", world.latency(99));
        // Ten attempts until the pauses are longest, and then about one in 45 s.
        assert!(
            world.bad_requests <= 25 * count / 10,
            "{} requests for bad orders",
            world.bad_requests
        );
    }
}

#[test]
#[ignore = "slow"]
fn bad_orders_do_not_delay_good_ones() {
    check_good_orders_beside_bad_ones(false);
    let with_bug =
        bugs::RETRY_IS_FIRST_ATTEMPT.inject_into(|| check_good_orders_beside_bad_ones(false));
    assert!(with_bug.is_err(), "the check finds a breaker that counts each retry");
}

#[test]
#[ignore = "slow"]
fn orders_that_hang_do_not_delay_good_ones() {
    check_good_orders_beside_bad_ones(true);
}

#[test]
#[ignore = "slow"]
fn good_orders_end_soon_after_many_bad_ones_at_once() {
    for bad_orders in [90, 600] {
        let mut world = World::without_outage();
        world.order(Duration::ZERO, Duration::from_millis(250), 400, |_| false);
        world.order(Duration::from_secs(10), Duration::from_micros(500), bad_orders, |_| true);
        world.run();
        // For up to 3 s, nearly all first attempts fail, as in an outage. The breaker pauses for 1,
        // 2 and 4 s.
        assert!(
            world.latency(100) < Duration::from_secs(15),
            "{bad_orders}: {:?}",
            world.latency(100)
        );
    }
}

#[test]
fn a_rare_good_order_gets_the_probe() {
    let mut world = World::without_outage();
    world.order(Duration::ZERO, Duration::from_micros(500), 300, |_| true);
    world.order(Duration::from_secs(100), Duration::from_secs(40), 6, |_| false);
    world.run();
    assert!(world.latency(100) < Duration::from_secs(1), "{:?}", world.latency(100));
}

#[test]
#[ignore = "slow"]
fn good_orders_end_after_an_outage_although_bad_ones_remain() {
    let to = Time::from_millis(1_120_000);
    let mut world = World::new(Time::from_millis(1_010_000)..to);
    world.order(Duration::ZERO, Duration::from_millis(100), 1_500, |number| number % 10 == 0);
    world.run();
    let (last, _) = world.ended[world.ended.len() - 1];
    assert!(last.since(to) < Duration::from_secs(60), "{:?}", last.since(to));
}

#[test]
fn a_service_that_is_down_is_spared_even_if_orders_are_rare() {
    let mut world = World::new(START..Time::from_millis(1_300_000));
    // Too few for the breaker of first attempts.
    world.order(Duration::ZERO, Duration::from_millis(500), 600, |_| false);
    world.run();
    // Two requests for each order, one first attempt that fails, and the probes.
    assert!(world.requests <= 3 * 600 + 300, "{} requests", world.requests);
}

#[test]
fn a_backlog_behind_a_dead_service_delays_only_itself_and_costs_little() {
    let mails = 2_000 + scaled(18_000);
    let mut world =
        World { mail_down_until: START + Duration::from_secs(300), ..World::without_outage() };
    world.define(MAIL);
    world.start("mail", mails, &json!({}));
    world.order(Duration::ZERO, Duration::from_secs(1), 200, |_| false);
    world.run();

    assert!(
        world.by_definition["payment"].1 < Duration::from_millis(100),
        "{:?}",
        world.by_definition
    );
    assert!(
        world.driven_max <= crate::coordinator::backlog::DRIVEN_MAX + 100,
        "{}",
        world.driven_max
    );
    // Five writes put a mail into its queue. The probes and the orders need the same for any number
    // of mails.
    assert!(world.writes_while_down < 5 * mails as usize + 20_000, "{}", world.writes_while_down);
    assert!(world.by_definition["mail"].0.since(world.mail_down_until) < Duration::from_secs(70));
}

#[test]
#[ignore = "slow"]
fn the_queue_of_a_slow_service_continues_in_the_store() {
    let mut world = World::without_outage();
    world.start("payment", 18_000, &json!({}));
    world.run();

    assert!(
        world.driven_max <= 2 * crate::coordinator::backlog::DRIVEN_MAX,
        "{}",
        world.driven_max
    );
    assert!(
        world.now.since(START) < Duration::from_secs(200),
        "the service needs 180 s: {:?}",
        world.now
    );
}

#[test]
fn timers_that_are_due_at_once_do_not_delay_those_of_another_definition() {
    let due = START + Duration::from_secs(10);
    let mut world = World::without_outage();
    // The many timers come first, by their name and by their time.
    for (name, count, at) in [("many", 6_000, 1_009.999), ("one", 1, 1_010.0)] {
        world.define(&format!("[saga]\nname = '{name}'\n{TIMER}"));
        world.start(name, count, &json!({ "at": at }));
    }
    world.run();

    assert!(world.by_definition["one"].0.since(due) < SEARCH, "{:?}", world.by_definition);
    assert!(world.by_definition["many"].0.since(due) > 2 * SEARCH, "{:?}", world.by_definition);
}
