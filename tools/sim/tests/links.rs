//! Tests that one broken link stops no client, and that a node without a majority refuses requests.

use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::scenario::{
    ApiCall, Direction, Fault, FaultKind, Operation, Scenario, Settings, Target,
};
use quorate_sim::{Invariant, run};
use quorate_testkit::seeds;

fn with_broken_link(seed: u64) -> Scenario {
    draw(seed, &DrawOptions { broken_link: Some(true), ..DrawOptions::with([]) })
}

#[test]
fn clients_are_served_soon_after_a_link_breaks() {
    let violation =
        |seed| Some(format!("seed {seed}: {}", run(&with_broken_link(seed), false).violation?));
    assert_eq!(seeds(4).filter_map(violation).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn the_check_fails_if_there_is_no_way_around() {
    let mut scenario = Scenario { operations: Vec::new(), ..with_broken_link(0) };
    let FaultKind::Partition { links, .. } = &mut scenario.faults[0].kind else {
        panic!("the link is first")
    };
    *links = (2..=scenario.nodes).map(|to| (1, to)).collect();
    assert_eq!(
        run(&scenario, false).violation.map(|violation| violation.invariant),
        Some(Invariant::BrokenLink)
    );
}

#[test]
fn a_node_that_is_cut_off_refuses_requests_at_once() {
    let refused = |direction, at_ms: u64| {
        let kind = FaultKind::Isolate { target: Target::Node(1), direction };
        let calls = [ApiCall::Put { key: 1, value: 1 }, ApiCall::Get { key: 1 }];
        let operation = |(client, call)| Operation { at_us: 1_000 * at_ms, client, node: 1, call };
        let options = DrawOptions { nodes: Some(3), new_members: Some(0), ..DrawOptions::with([]) };
        let scenario = Scenario {
            faulty_ms: 7_000,
            core: vec![1, 2, 3],
            settings: Settings { detours: true, ..Settings::plain(3) },
            faults: vec![Fault { at_us: 1_000_000, for_us: 4_000_000, kind }],
            operations: (1..).zip(calls).map(operation).collect(),
            ..draw(
                0,
                &DrawOptions {
                    redis: Some(false),
                    leaderless: Some(false),
                    numbered: Some(false),
                    ..options
                },
            )
        };
        let outcome = run(&scenario, false);
        assert_eq!((outcome.violation, outcome.counts.unknown), (None, 0));
        outcome.counts.failed
    };
    for direction in [Direction::Both, Direction::In, Direction::Out] {
        // Without the refusal, these requests would wait for the repair.
        assert_eq!(refused(direction, 4_800), 2, "{direction:?}");
        assert_eq!(refused(direction, 5_700), 0, "{direction:?}");
    }
}
