//! Writes of keys arrive faster than the state machines apply them.

use crate::members::with;
use quorate_sim::run;
use quorate_sim::scenario::{ApiCall, Fault, FaultKind, Operation, Scenario, Target};
use quorate_sim::trace::{CallOutcome, EventKind};

/// Many clients write at three nodes. Some of them number their writes.
fn overloaded(timing_seed: u64, faults: Vec<Fault>) -> Scenario {
    let write = |n: u64| Operation {
        at_us: 2_000_000 + 20_000 * n,
        client: 1 + n % 60,
        node: 1 + n % 3,
        call: ApiCall::Put { key: 1, value: n + 1 },
    };
    let mut scenario = with(&[], faults);
    scenario.operations = (0..300).map(write).collect();
    scenario.numbered = (1..=6).collect();
    scenario.timing_seed = timing_seed;
    scenario.faulty_ms = 10_000;
    scenario.healing_ms = 20_000;
    scenario.settings.apply_max_us = 300_000;
    scenario.settings.overload = true;
    scenario
}

#[test]
fn writes_that_are_held_back_and_fail_have_no_effect() {
    let outcome = run(&overloaded(1, Vec::new()), true);
    assert_eq!(outcome.violation, None);

    let has_failed =
        |what: &EventKind| matches!(what, EventKind::Returned { outcome: CallOutcome::Failed, .. });
    let failed = outcome.trace.events().iter().filter(|event| has_failed(&event.what)).count();
    assert!(failed > 10 && outcome.counts.done > 10, "{failed}, {:?}", outcome.counts);
}

#[test]
fn writes_that_are_held_back_outlast_changes_of_the_leader() {
    let faults = |node: u64| {
        let at_us = 1_500_000 + 2_000_000 * node;
        let crash = FaultKind::Crash { target: Target::Node(node), after_effects: 0, power: false };
        [
            Fault { at_us, for_us: 0, kind: FaultKind::Transfer { to: node } },
            Fault { at_us: at_us + 700_000, for_us: 600_000, kind: crash },
        ]
    };
    for timing_seed in 1..=5 {
        let outcome = run(&overloaded(timing_seed, (1..=3).flat_map(faults).collect()), false);
        assert_eq!(outcome.violation, None, "timing seed {timing_seed}");
    }
}
