//! Conversions under steady load. Drawn runs have too few calls around a switch to meet a node that
//! is behind.

use crate::repair::{Case, check};
use quorate_node::declaration::Level;
use quorate_sim::draw::{DrawOptions, Feature, draw};
use quorate_sim::scenario::{
    ApiCall, ChangeKind, Fault, FaultKind, Keyspace, KeyspaceChange, Layout, Operation, Scenario,
    Settings, Target,
};
use quorate_sim::{bugs, run};
use quorate_testkit::seeds;
use quorate_types::Bug;

pub const CASES: [Case; 6] = [
    (bugs::UNDO_HOLDS_NOTHING, undos_keep_other_keys),
    (bugs::UNDO_IGNORES_SELECTION, undos_keep_other_keys),
    (bugs::UNDO_REVIVES_LOCKS, undos_keep_locks),
    (bugs::UNDO_WRITES_EACH_PAGE, undos_keep_locks),
    (bugs::FENCE_UNLOGGED, reads_are_never_old),
    (bugs::FENCE_OF_OLD_VERSION, reads_are_never_old),
];

const CONVERSIONS: u64 = 8;
const CONVERSION_EVERY_US: u64 = 400_000;
const CALL_EVERY_US: u64 = 10_000;
/// By then, the cluster has its leaders.
const FIRST_CALL: u64 = 60;

/// The keyspace gets two and three shards in turn, while a client on each node makes these calls.
fn converted(timing_seed: u64, faults: Vec<Fault>, call: impl Fn(u64) -> ApiCall) -> Scenario {
    let convert = |number: u64| {
        let layout = Layout {
            level: Level::Linearizable,
            shards: Some(2 + number as u16 % 2),
            replicas: None,
        };
        let change = ChangeKind::Convert(layout);
        KeyspaceChange {
            at_us: (2 + number) * CONVERSION_EVERY_US,
            node: 1,
            keyspace: Keyspace::Redis,
            change,
        }
    };
    let faulty_us = (3 + CONVERSIONS) * CONVERSION_EVERY_US;
    let operation = |number: u64| {
        let node = 1 + number % 3;
        Operation { at_us: number * CALL_EVERY_US, client: node, node, call: call(number) }
    };
    Scenario {
        timing_seed,
        nodes: 3,
        new_members: 0,
        core: vec![1, 2, 3],
        faulty_ms: faulty_us / 1000,
        settings: Settings::plain(3),
        redis: Some(toml::from_str("level = 'linearizable'").expect("valid")),
        catalog: (0..CONVERSIONS).map(convert).collect(),
        operations: (FIRST_CALL..faulty_us / CALL_EVERY_US).map(operation).collect(),
        ..crate::members::with(&[], faults)
    }
}

/// With any fault in a run, nodes are sometimes late with their catalog.
fn reads_are_never_old(bug: Option<Bug>) -> bool {
    (0..2).all(|timing_seed| {
        let pause =
            Fault { at_us: 0, for_us: 1, kind: FaultKind::Pause { target: Target::Node(1) } };
        let read = |_| ApiCall::GetRecent { key: 1, max_staleness_ms: 200 };
        let scenario = Scenario {
            bug: bug.map(|bug| bug.name().to_owned()),
            ..converted(timing_seed, vec![pause], read)
        };
        run(&scenario, false).violation.is_none()
    })
}

/// Only about half of the timings show `undo-ignores-selection`.
fn undos_keep_other_keys(bug: Option<Bug>) -> bool {
    (0..4).all(|timing_seed| undos_keep_other_keys_with(timing_seed, bug))
}

fn undos_keep_other_keys_with(timing_seed: u64, bug: Option<Bug>) -> bool {
    let put = |number: u64| ApiCall::Put { key: 1 + number % 5, value: 1 + number };
    let mut scenario = Scenario {
        bug: bug.map(|bug| bug.name().to_owned()),
        ..converted(timing_seed, Vec::new(), put)
    };
    for (number, planned) in scenario.catalog.iter_mut().enumerate().skip(1) {
        planned.change = ChangeKind::Undo { missing: number % 2 == 0 };
    }
    let outcome = run(&scenario, false);
    let holds = outcome.violation.is_none() && outcome.counts.failed == 0;

    // A violation can end the run before the first undo has ended.
    assert!(!holds || outcome.coverage.contains_key("job: keys were restored in place"));
    holds
}

fn undos_keep_locks(bug: Option<Bug>) -> bool {
    let mut scenario = converted(1, Vec::new(), |_| ApiCall::Get { key: 1 });
    scenario.bug = bug.map(|bug| bug.name().to_owned());
    scenario.redis = None;
    for (number, planned) in scenario.catalog.iter_mut().enumerate() {
        planned.keyspace = Keyspace::Default;
        planned.change = ChangeKind::Undo { missing: number % 2 == 0 };
    }
    run(&scenario, false).violation.is_none()
}

#[test]
#[ignore = "slow"]
fn each_rule_holds_and_its_bug_is_found() {
    check(&CASES);
}

#[test]
#[ignore = "slow"]
fn without_faults_each_conversion_succeeds_and_no_request_fails() {
    let call = |number: u64| match number % 4 {
        0 => ApiCall::Put { key: 1 + number % 5, value: 1 + number },
        1 => ApiCall::Increment { counter: 1 + number / 4 % 2 },
        2 => ApiCall::Transfer { from: 1 + number % 3, to: 4, amount: 0 },
        _ => ApiCall::Get { key: 1 + number % 5 },
    };
    let outcome = run(&converted(1, Vec::new(), call), false);
    assert_eq!(outcome.violation, None);
    assert_eq!((outcome.counts.failed, outcome.counts.unknown), (0, 0));
    assert!(
        outcome.coverage["fence: a request continued in the keyspace that had replaced its own"]
            > 0
    );
    assert_eq!(outcome.coverage["sim: a keyspace was created while the cluster ran"], CONVERSIONS);
}

#[test]
fn jobs_under_random_faults_violate_nothing() {
    for seed in seeds(4) {
        let outcome = run(&draw(seed, &DrawOptions::with([Feature::Jobs])), false);
        assert_eq!(outcome.violation, None, "quorate sim --jobs --seed {seed}");
    }
}
