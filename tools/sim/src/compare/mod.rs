//! Compares the protocols: each gets the same commands and faults.
//!
//! **Problem:** comparisons of consensus protocols usually list adjectives. **Idea:** measure them
//! in the simulator. A run with 24 commands minus one with 8 is the cost of 16 commands, without
//! elections and heartbeats. **Invariant:** everything follows from fixed scenarios, so each run of
//! a build gives the same numbers.

mod page;

pub use page::{chart, markdown, table};

use crate::protocols::Protocol;
use crate::run::run;
use crate::scenario::{
    ApiCall, DiskSettings, FORMAT, Fault, FaultKind, NetworkSettings, Operation, Scenario,
    Settings, Target,
};
use crate::trace::{Actor, Event, EventKind};
use quorate_types::Time;

/// The measurements for one protocol and cluster size.
#[derive(Clone, PartialEq, Debug)]
pub struct Row {
    pub protocol: Protocol,
    pub nodes: u64,
    /// The number of members that can fail.
    pub faulty_max: u64,
    /// The cost with all members up.
    pub usual: Cost,
    /// The cost after the maximum tolerated number of followers has failed.
    pub with_failures: Cost,
    /// The median time from the crash of a leader until there is a new one.
    pub new_leader_ms: f64,
    /// The median time from the start of the group until the first response, if a message takes 100
    /// ms.
    pub slow_start_ms: f64,
}

/// The cost of a command.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Cost {
    /// Messages between members.
    pub messages: f64,
    pub bytes: f64,
    /// How long a client of the leader waits, in one-way delays.
    pub delays: f64,
}

/// Settings of a comparison, in milliseconds.
#[derive(Clone, Copy)]
struct Timing {
    one_way_ms: u64,
    heartbeat_ms: u64,
    election_ms: (u64, u64),
    /// When clients and faults begin.
    start_ms: u64,
}

/// Timing for cost measurements: only commands cause messages.
const QUIET: Timing = Timing {
    one_way_ms: 1,
    heartbeat_ms: 100_000,
    election_ms: (300_000, 400_000),
    start_ms: 3_050_000,
};
const USUAL: Timing =
    Timing { one_way_ms: 1, heartbeat_ms: 50, election_ms: (150, 300), start_ms: 5_000 };
const SLOW: Timing = Timing { one_way_ms: 100, start_ms: 0, ..USUAL };
/// Both are multiples of PBFT's checkpoint interval, so that each command has an equal share of the
/// checkpoints.
const FEW: usize = 8;
const MANY: usize = 24;
/// The number of runs for a median.
const SAMPLES: u64 = 21;

/// The rows for all protocols, with the groups that tolerate 1, 2 and 3 failures.
#[must_use]
pub fn compare() -> Vec<Row> {
    let sizes = |protocol| if protocol == Protocol::Pbft { [4, 7, 10] } else { [3, 5, 7] };
    let all = Protocol::ALL
        .into_iter()
        .flat_map(|protocol| sizes(protocol).map(|nodes| (protocol, nodes)));
    all.map(|(protocol, nodes)| row(protocol, nodes)).collect()
}

fn row(protocol: Protocol, nodes: u64) -> Row {
    let faulty_max = if protocol == Protocol::Pbft { (nodes - 1) / 3 } else { (nodes - 1) / 2 };
    let leader = leader_at_start(&scenario(protocol, nodes, QUIET, 1));
    let lost: Vec<u64> =
        (1..=nodes).filter(|node| *node != leader).take(faulty_max as usize).collect();
    Row {
        protocol,
        nodes,
        faulty_max,
        usual: cost(protocol, nodes, leader, &[]),
        with_failures: cost(protocol, nodes, leader, &lost),
        new_leader_ms: median(|timing_seed| new_leader_ms(protocol, nodes, timing_seed)),
        slow_start_ms: median(|timing_seed| slow_start_ms(protocol, nodes, timing_seed)),
    }
}

fn median(measure: impl Fn(u64) -> f64) -> f64 {
    let mut times: Vec<f64> = (1..=SAMPLES).map(measure).collect();
    times.sort_unstable_by(f64::total_cmp);
    times[times.len() / 2]
}

/// A group with one client, which makes one call.
fn scenario(protocol: Protocol, nodes: u64, timing: Timing, timing_seed: u64) -> Scenario {
    let network =
        NetworkSettings { base_us: 1_000 * timing.one_way_ms, ..NetworkSettings::default() };
    let settings = Settings {
        heartbeat_ms: timing.heartbeat_ms,
        election_min_ms: timing.election_ms.0,
        election_max_ms: timing.election_ms.1,
        network,
        disk: DiskSettings { sync_max_us: 0, ..DiskSettings::default() },
        ..Settings::plain(nodes)
    };

    let operations = vec![Operation {
        at_us: 1_000 * timing.start_ms,
        client: 1,
        node: 1,
        call: ApiCall::Put { key: 1, value: 1 },
    }];

    Scenario {
        format: FORMAT,
        note: String::new(),
        reaches: None,
        bug: None,
        protocol: Some(protocol),
        liars: Vec::new(),
        nodes,
        new_members: 0,
        numbered: Vec::new(),
        timing_seed,
        faulty_ms: timing.start_ms + 2_000,
        healing_ms: 10 * timing.heartbeat_ms + 60_000,
        core: (1..=nodes).collect(),
        settings,
        redis: None,
        etcd_clients: Vec::new(),
        catalog: Vec::new(),
        leaderless: Vec::new(),
        faults: Vec::new(),
        operations,
    }
}

/// The events of a run without a violation.
fn events(scenario: &Scenario) -> Vec<Event> {
    let outcome = run(scenario, true);
    assert_eq!(outcome.violation, None, "{:?}", scenario.protocol);
    outcome.trace.events().to_vec()
}

/// The member that leads when the client begins.
fn leader_at_start(scenario: &Scenario) -> u64 {
    let start = Time(1_000 * scenario.operations[0].at_us);
    let events = events(scenario);
    let mut leaders =
        events.iter().filter(|event| event.at <= start).filter_map(|event| match event.what {
            EventKind::Became { leader: Some(leader), .. } => Some(leader.0),
            _ => None,
        });
    leaders.next_back().expect("every group has a leader by then")
}

/// The cost of a command for a client of the leader, while some members are down.
fn cost(protocol: Protocol, nodes: u64, leader: u64, lost: &[u64]) -> Cost {
    let with_commands = |count: usize| {
        let mut scenario = scenario(protocol, nodes, QUIET, 1);
        let first = scenario.operations[0].clone();
        let call = |value| ApiCall::Put { key: 1, value };
        let operations = (1..=count as u64).map(|value| Operation {
            node: leader,
            call: call(value),
            ..first.clone()
        });
        scenario.operations = operations.collect();
        scenario.core.retain(|node| !lost.contains(node));
        scenario.faults =
            lost.iter().map(|node| crash(Target::Node(*node), QUIET.start_ms - 1)).collect();
        scenario
    };
    let [few, many] = [FEW, MANY].map(|count| run(&with_commands(count), false).counts);
    let per_command = |few: u64, many: u64| many.abs_diff(few) as f64 / (MANY - FEW) as f64;
    let last = call_times(&events(&with_commands(FEW))).pop().expect("the client has made calls");
    Cost {
        messages: per_command(few.messages, many.messages),
        bytes: per_command(few.message_bytes, many.message_bytes),
        delays: (last / QUIET.one_way_ms as f64).round(),
    }
}

/// A crash until the end of the run.
fn crash(target: Target, at_ms: u64) -> Fault {
    let kind = FaultKind::Crash { target, after_effects: 0, power: true };
    Fault { at_us: 1_000 * at_ms, for_us: 3_600_000_000, kind }
}

/// How long each call took, in milliseconds.
fn call_times(events: &[Event]) -> Vec<f64> {
    let time_of = |operation: usize| {
        events.iter().find_map(|event| match event.what {
            EventKind::Invoked { operation: other, .. } if other == operation => Some(event.at),
            _ => None,
        })
    };
    let ends = events.iter().filter_map(|event| match event.what {
        EventKind::Returned { operation, .. } => Some(ms(event.at) - ms(time_of(operation)?)),
        _ => None,
    });
    ends.collect()
}

fn ms(time: Time) -> f64 {
    time.0 as f64 / 1e6
}

fn new_leader_ms(protocol: Protocol, nodes: u64, timing_seed: u64) -> f64 {
    let mut scenario = scenario(protocol, nodes, USUAL, timing_seed);
    let leader = leader_at_start(&scenario);
    scenario.core.retain(|node| *node != leader);
    scenario.operations[0].node = leader % nodes + 1;
    scenario.faults = vec![crash(Target::Node(leader), USUAL.start_ms)];
    let start = Time::from_millis(USUAL.start_ms);
    let events = events(&scenario);
    let new = events.iter().find(|event| {
        let is_leader = matches!(event.what, EventKind::Became { leader: Some(_), .. });
        event.at > start && is_leader && event.actor != Actor::World
    });
    ms(new.expect("there is a new leader").at) - ms(start)
}

fn slow_start_ms(protocol: Protocol, nodes: u64, timing_seed: u64) -> f64 {
    call_times(&events(&scenario(protocol, nodes, SLOW, timing_seed)))[0]
}
