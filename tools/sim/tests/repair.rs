//! Dead members: when they are marked, and that their shards then survive a further failure.

use quorate_sim::bugs;
use quorate_sim::draw::{DrawOptions, Feature, draw};
use quorate_sim::scenario::{ApiCall, Fault, FaultKind, Operation, Scenario, Settings, Target};
use quorate_sim::trace::EventKind;
use quorate_sim::{Outcome, run};
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::Bug;

/// Runs a scenario with a bug or without one, and returns whether the result is right.
pub type Case = (Bug, fn(Option<Bug>) -> bool);

pub const CASES: [Case; 7] = [
    // Only in some runs does a write arrive at the right moment.
    (bugs::LEADER_REMOVES_ITSELF, |bug| {
        (1..=8).all(|timing_seed| moves_fail_no_write(timing_seed, bug))
    }),
    (bugs::MARK_NEVER_ENDS, |bug| {
        marks(&cluster(4, 3, &[(4, 1, 7)], bug), &["4 as dead", "4 as alive"])
    }),
    (bugs::PAUSED_MEMBER_AWAITED, |bug| {
        let mut scenario = cluster(4, 3, &[(4, 1, 7)], bug);
        scenario.faults[0].kind = FaultKind::LowDisk { target: Target::Node(4) };
        marks(&scenario, &["4 as dead", "4 as alive"])
    }),
    (bugs::SHARDS_SHRINK, |bug| marks(&cluster(4, 4, &[(4, 1, 7)], bug), &[])),
    (bugs::MARKED_IN_OUTAGE, |bug| marks(&cluster(5, 3, &[(4, 1, 7), (5, 1, 7)], bug), &[])),
    (bugs::MARKED_AFTER_OUTAGE, |bug| {
        let mut scenario = cluster(5, 3, &[(4, 1, 7), (5, 1, 10)], bug);
        scenario.settings.repair_after_ms = 5_000;
        marks(&scenario, &[])
    }),
    (bugs::MARKED_WITHOUT_ROOM, |bug| {
        let mut scenario = cluster(4, 3, &[(4, 1, 7)], bug);
        scenario.settings.full_nodes = vec![2];
        marks(&scenario, &[])
    }),
];

/// Four shards with leaders and four without. `down` has nodes, and the seconds at which they stop
/// and start.
pub fn cluster(nodes: u64, replicas: u8, down: &[(u64, u64, u64)], bug: Option<Bug>) -> Scenario {
    let crash = |(node, from_s, to_s): &(u64, u64, u64)| Fault {
        at_us: from_s * 1_000_000,
        for_us: (to_s - from_s) * 1_000_000,
        kind: FaultKind::Crash { target: Target::Node(*node), after_effects: 0, power: true },
    };
    let placed = format!("shards = 4\nreplicas = {replicas}");
    let eventual = format!("level = 'eventual'\nwrites = 2\nclients = [2]\n{placed}");
    Scenario {
        bug: bug.map(|bug| bug.name().to_owned()),
        nodes,
        new_members: 0,
        redis: Some(toml::from_str(&format!("level = 'linearizable'\n{placed}")).expect("valid")),
        leaderless: vec![toml::from_str(&eventual).expect("valid")],
        faulty_ms: 1000 * down.iter().map(|(.., to_s)| *to_s).max().unwrap_or(3),
        core: (1..=nodes).collect(),
        settings: Settings {
            failure_detector: true,
            repair_after_ms: 2_000,
            ..Settings::plain(nodes)
        },
        operations: writes(700).collect(),
        ..crate::members::with(&[], down.iter().map(crash).collect())
    }
}

/// Six nodes join at once, so that some shards lose all their first members. Clients write
/// meanwhile.
fn moves_fail_no_write(timing_seed: u64, bug: Option<Bug>) -> bool {
    let call = |at_us, client, node, call| Operation { at_us, client, node, call };
    let add = |member| call(1_000_000, 20 + member, 1, ApiCall::AddMember { member });
    let write = |n: u64| {
        call(
            1_000_000 + 500 * n,
            1 + n % 12,
            1 + n % 3,
            ApiCall::Put { key: 1 + n % 16, value: 1 + n },
        )
    };
    let scenario = Scenario {
        timing_seed,
        new_members: 6,
        core: (1..=9).collect(),
        settings: Settings::plain(9),
        leaderless: Vec::new(),
        operations: (4..=9).map(add).chain((0..1_000).map(write)).collect(),
        ..cluster(3, 3, &[], bug)
    };
    let Outcome { violation, counts, .. } = run(&scenario, false);
    println!(
        "{bug:?}: {} done, {} failed, {} unknown, {violation:?}",
        counts.done, counts.failed, counts.unknown
    );
    violation.is_none() && counts.done > 500 && counts.failed + counts.unknown == 0
}

/// Sixteen writes to each keyspace.
fn writes(at_ms: u64) -> impl Iterator<Item = Operation> {
    (0..32).map(move |n| {
        let call = ApiCall::Put { key: 1 + n / 2, value: at_ms + n };
        Operation { at_us: 1000 * (at_ms + n), client: 1 + n % 2, node: 1, call }
    })
}

/// The rest of each note that begins with `prefix`.
pub fn notes<'a>(outcome: &'a Outcome, prefix: &str) -> Vec<&'a str> {
    let notes = outcome.trace.events().iter().filter_map(|event| match &event.what {
        EventKind::Note { description } => description.strip_prefix(prefix),
        _ => None,
    });
    notes.collect()
}

fn marks(scenario: &Scenario, expect: &[&str]) -> bool {
    let outcome = run(scenario, true);
    let marks = notes(&outcome, "it marks node ");
    println!("{:?}: {marks:?}, {:?}", scenario.bug, outcome.violation);
    outcome.violation.is_none() && marks == expect
}

pub fn check(cases: &[Case]) {
    let is_wrong = |(bug, is_right): &&Case| {
        !is_right(None) || quorate_types::bug::ARE_BUILT_IN && is_right(Some(*bug))
    };
    assert_eq!(cases.iter().filter(is_wrong).map(|(bug, _)| *bug).collect::<Vec<_>>(), []);
}

#[test]
#[ignore = "slow"]
fn each_rule_holds_and_its_bug_is_found() {
    check(&CASES);
}

#[test]
fn repaired_shards_survive_a_second_failure() {
    let done = |repair_after_ms| {
        let mut scenario = cluster(5, 3, &[(3, 1, 14), (2, 8, 14)], None);
        scenario.settings.repair_after_ms = repair_after_ms;
        scenario.operations = writes(11_000).collect();
        let outcome = run(&scenario, false);
        assert_eq!(outcome.violation, None);
        outcome.counts.done
    };
    assert_eq!(done(1_000), 32);
    assert!(done(60_000) < 32);
}

#[test]
fn marks_under_random_faults_violate_nothing() {
    let marks = |seed| {
        let outcome = run(&draw(seed, &DrawOptions::with([Feature::Repair])), true);
        assert_eq!(outcome.violation, None, "quorate sim --repair --seed {seed}");
        notes(&outcome, "it marks node ").len()
    };
    let count: usize = seeds(6).map(marks).sum();
    assert_coverage!(count > 0);
}
