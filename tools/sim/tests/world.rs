//! Tests that the simulated faults have their effect, and that nodes react correctly.

use quorate_node::declaration::{Durability, Level};
use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::scenario::{
    ApiCall, FORMAT, Fault, FaultKind, Operation, RedisSettings, Scenario, Settings, Target, Wiped,
};
use quorate_sim::trace::{Actor, EventKind};
use quorate_sim::{Outcome, run};
use quorate_types::NodeId;

/// A cluster with three nodes, a client that writes or reads every 20 ms, and one fault after 700
/// ms.
fn with(kind: FaultKind, for_ms: u64) -> Scenario {
    let calls = (0..100).map(|n| {
        let call = if n % 2 == 0 {
            ApiCall::Put { key: 1, value: n + 1 }
        } else {
            ApiCall::Get { key: 1 }
        };
        Operation { at_us: 300_000 + 20_000 * n, client: 1, node: n % 3 + 1, call }
    });
    Scenario {
        format: FORMAT,
        note: String::new(),
        reaches: None,
        bug: None,
        protocol: None,
        liars: Vec::new(),
        nodes: 3,
        new_members: 0,
        numbered: Vec::new(),
        redis: None,
        etcd_clients: Vec::new(),
        catalog: Vec::new(),
        leaderless: Vec::new(),
        timing_seed: 1,
        faulty_ms: 2500,
        healing_ms: 3000,
        core: vec![1, 2, 3],
        settings: Settings::plain(3),
        faults: vec![Fault { at_us: 700_000, for_us: 1000 * for_ms, kind }],
        operations: calls.collect(),
    }
}

/// Runs the scenario, and checks that there is no violation.
fn kept(kind: FaultKind, for_ms: u64) -> Outcome {
    let outcome = run(&with(kind, for_ms), true);
    assert_eq!(outcome.violation, None);
    assert_eq!(outcome.counts.fault_count(), 1);
    outcome
}

fn happened(outcome: &Outcome, node: u64, what: impl Fn(&EventKind) -> bool) -> usize {
    let of = Actor::Node(NodeId(node));
    outcome.trace.events().iter().filter(|event| event.actor == of && what(&event.what)).count()
}

fn starts(outcome: &Outcome, node: u64) -> usize {
    happened(outcome, node, |what| matches!(what, EventKind::Started { .. }))
}

fn refusals(outcome: &Outcome, node: u64) -> usize {
    happened(outcome, node, |what| matches!(what, EventKind::Refused { .. }))
}

const TWO: Target = Target::Node(2);

#[test]
fn clients_are_served_while_a_node_restarts() {
    for power in [false, true] {
        let outcome = kept(FaultKind::Crash { target: TWO, after_effects: 3, power }, 400);
        assert_eq!((starts(&outcome, 1), starts(&outcome, 2)), (1, 2));
        assert!(outcome.counts.done > 60, "{:?}", outcome.counts);
    }
}

#[test]
fn a_stalled_node_keeps_its_leader_unless_it_hangs() {
    let elections = |stalls, targets: &[Target], for_ms: u64| {
        let pause = |target: &Target| with(FaultKind::Pause { target: *target }, for_ms);
        let mut scenario = Scenario {
            faults: targets.iter().flat_map(|target| pause(target).faults).collect(),
            ..pause(&TWO)
        };
        scenario.settings.stalls = stalls;
        let outcome = run(&scenario, false);
        assert_eq!(outcome.violation, None);
        outcome.counts.elections
    };
    let all = [1, 2, 3].map(Target::Node);
    for targets in [&[Target::Leader], &all[..2], &all[1..], &all] {
        assert_eq!(elections(true, targets, 1_000), 1, "{targets:?}");
    }
    assert_eq!(elections(false, &[Target::Leader], 1_000), 2, "the whole process has stopped");
    assert_eq!(elections(true, &[Target::Leader], 1_900), 2, "it hangs");
}

#[test]
fn an_isolated_leader_is_replaced() {
    let isolate = FaultKind::Isolate {
        target: Target::Leader,
        direction: quorate_sim::scenario::Direction::Both,
    };
    let outcome = kept(isolate, 1000);
    assert!(
        outcome.counts.elections >= 2 && outcome.counts.lost_messages > 10,
        "{:?}",
        outcome.counts
    );
}

#[test]
fn a_paused_node_loses_no_data() {
    let outcome = kept(FaultKind::Pause { target: Target::Leader }, 800);
    assert!(outcome.counts.elections >= 2, "another node became leader");
    assert_eq!(outcome.counts.starts, 3, "no node crashed");
}

#[test]
#[ignore = "slow"]
fn missing_and_damaged_data_is_detected() {
    let log = FaultKind::Wipe { target: TWO, what: Wiped::Log };
    assert_eq!(refusals(&kept(log, 100), 2), 1);
    let tables = FaultKind::Wipe { target: TWO, what: Wiped::Tables };
    assert_eq!(starts(&kept(tables, 100), 2), 2, "the log is still complete");
    let gone = kept(FaultKind::Wipe { target: TWO, what: Wiped::All }, 100);
    assert_eq!(
        (starts(&gone, 2), refusals(&gone, 2)),
        (1, 1),
        "the other nodes know its earlier directory"
    );
    let noticed =
        (0..20).map(|place| kept(FaultKind::LatentSectorError { target: TWO, place }, 100));
    assert_eq!(
        noticed.map(|outcome| refusals(&outcome, 2)).sum::<usize>(),
        0,
        "the log is repaired"
    );
}

#[test]
fn a_node_with_a_failed_log_stops_until_an_operator_restarts_it() {
    for kind in [FaultKind::FailSync { target: TWO }, FaultKind::FailTables { target: TWO }] {
        let outcome = kept(kind, 500);
        assert_eq!(starts(&outcome, 2), 2);
        assert_eq!(happened(&outcome, 2, |what| matches!(what, EventKind::Note { .. })), 1);
    }
}

#[test]
fn the_leader_moves_to_its_preferred_region() {
    let redis = RedisSettings {
        level: Level::Linearizable,
        durability: Durability::Disk,
        max_staleness_ms: None,
        leader_region: Some(1),
        maxmemory: None,
        shards: None,
        replicas: None,
        tracking: false,
        skews_ms: Vec::new(),
    };
    let mut scenario =
        Scenario { redis: Some(redis), ..with(FaultKind::Pause { target: TWO }, 500) };
    for regions in [[1, 0, 0], [0, 1, 0], [0, 0, 1]] {
        scenario.settings.network.regions = regions.to_vec();
        assert_eq!(run(&scenario, false).violation, None, "{regions:?}");
    }
}

/// The oracle did not know that rows of another replica contained an update, and reported an
/// acknowledged write as lost.
#[test]
fn found_by_seed_767_rows_contain_updates() {
    let options =
        DrawOptions { new_members: Some(0), leaderless: Some(true), ..DrawOptions::with([]) };
    let options = DrawOptions { detours: Some(false), ..options };
    assert_eq!(run(&draw(767, &options), false).violation, None);
}
