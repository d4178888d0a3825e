//! Tests the minimizer with invented violations, whose smallest scenario is known.

#![expect(clippy::unwrap_used, reason = "these functions are parts of tests")]

use quorate_sim::scenario::{
    ApiCall, Direction, FORMAT, Fault, FaultKind, Operation, Scenario, Settings, Shape, Target,
    Wiped,
};
use quorate_sim::shrink::{Options, Shrunk, Size, shrink};
use quorate_sim::{Invariant, Violation};
use quorate_types::{Rng, Time};

const INVARIANT: Invariant = Invariant::Durability;
/// Enough for every scenario here.
const ENOUGH: Options = Options { max_runs: 20_000 };

/// A large scenario with many kinds of faults and calls.
fn large(seed: u64) -> Scenario {
    let rng = &mut Rng::new(seed);
    let nodes = 5;
    let mut settings = Settings::plain(nodes);
    settings.heartbeat_ms = 20;
    settings.election_min_ms = 100;
    settings.network.jitter_us = 3_000;
    settings.network.loss_per_mille = 20;
    settings.network.regions = vec![1, 1, 2, 2, 3];
    settings.bounds.append_bytes = 200;
    settings.disk.sync_max_us = 7_000;
    settings.first_index = 990;
    for clock in &mut settings.clocks {
        clock.offset_ms = 30_000 + rng.below(9);
        clock.drift_ppm = 20;
    }
    let faulty_ms = 4_000;
    let mut fault_times: Vec<u64> = (0..40).map(|_| rng.below(faulty_ms * 1_000)).collect();
    let mut call_times: Vec<u64> = (0..300).map(|_| rng.below(faulty_ms * 1_000)).collect();
    fault_times.sort_unstable();
    call_times.sort_unstable();
    let faults = fault_times.into_iter().map(|at_us| fault(at_us, nodes, rng)).collect();
    let operation = |(position, at_us)| operation(position as u64, at_us, nodes, rng);
    Scenario {
        format: FORMAT,
        note: String::new(),
        reaches: None,
        bug: None,
        protocol: None,
        liars: Vec::new(),
        nodes,
        new_members: 0,
        numbered: Vec::new(),
        redis: None,
        etcd_clients: Vec::new(),
        catalog: Vec::new(),
        leaderless: Vec::new(),
        timing_seed: 123_456,
        faulty_ms,
        healing_ms: 5_000,
        core: vec![1, 3, 4],
        settings,
        faults,
        operations: call_times.into_iter().enumerate().map(operation).collect(),
    }
}

fn fault(at_us: u64, nodes: u64, rng: &mut Rng) -> Fault {
    let target = if rng.chance(1, 3) { Target::Leader } else { Target::Node(1 + rng.below(nodes)) };
    let links = vec![(1, 2), (2, 1), (3, 5), (4, 1)];
    let kind = match rng.below(8) {
        0 => FaultKind::Crash { target, after_effects: rng.below(9), power: true },
        1 => FaultKind::Isolate { target, direction: Direction::Both },
        2 => FaultKind::Partition { shape: Shape::Halves, links },
        3 => FaultKind::Clog { links },
        4 => FaultKind::Degrade { loss_per_mille: 100, duplicate_per_mille: 50, slow_us: 90 },
        5 => FaultKind::ClockJump { target, by_ms: -100 },
        6 => FaultKind::Wipe {
            target: Target::Node(if rng.chance(1, 2) { 2 } else { 5 }),
            what: Wiped::Log,
        },
        _ => FaultKind::Transfer { to: 1 + rng.below(nodes) },
    };
    Fault { at_us, for_us: 300_000 + rng.below(500_000), kind }
}

fn operation(position: u64, at_us: u64, nodes: u64, rng: &mut Rng) -> Operation {
    let key = 3 + rng.below(4);
    let call = match rng.below(4) {
        0 => ApiCall::Get { key },
        1 => ApiCall::Put { key, value: position + 1 },
        2 => ApiCall::Transact {
            reads: vec![1, 2],
            appends: vec![(3, position + 1), (4, position + 1_001)],
        },
        _ => ApiCall::Increment { counter: key },
    };
    Operation { at_us, client: 1 + rng.below(6), node: 1 + rng.below(nodes), call }
}

fn violation(invariant: Invariant, at_us: u64) -> Option<Violation> {
    Some(Violation { invariant, description: String::new(), at: Time(at_us * 1_000) })
}

fn is_crash(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Crash { .. })
}

fn is_isolation(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Isolate { .. })
}

/// Fails if a node is isolated while another one is down, and a client writes later.
fn overlap_then_put(scenario: &Scenario) -> Option<Violation> {
    let overlaps = |a: &Fault, b: &Fault| a.at_us <= b.at_us && b.at_us < a.at_us + a.for_us;
    let crashes = scenario.faults.iter().filter(|fault| is_crash(fault));
    let cuts = &scenario.faults;
    let both_us = crashes
        .flat_map(|crash| cuts.iter().filter(|cut| is_isolation(cut)).map(move |cut| (crash, cut)))
        .filter(|(crash, cut)| overlaps(crash, cut) || overlaps(cut, crash))
        .map(|(crash, cut)| crash.at_us.max(cut.at_us))
        .min()?;
    let puts = |operation: &&Operation| {
        matches!(operation.call, ApiCall::Put { .. }) && operation.at_us >= both_us
    };
    violation(INVARIANT, scenario.operations.iter().find(puts)?.at_us)
}

/// Minimizes a scenario, and checks that the result was run and failed.
fn shrunk(
    scenario: Scenario,
    options: &Options,
    run: impl Fn(&Scenario) -> Option<Violation>,
) -> (Shrunk, u64) {
    let mut runs = 0;
    let mut counted = |scenario: &Scenario| {
        runs += 1;
        scenario.validate().expect("only valid scenarios are run");
        run(scenario)
    };
    let shrunk = shrink(scenario, INVARIANT, &mut counted, options, &mut |_| {}).unwrap();
    assert_eq!(run(&shrunk.scenario).as_ref(), Some(&shrunk.violation));
    assert_eq!(shrunk.violation.invariant, INVARIANT);
    assert_eq!(runs, shrunk.runs + 1);
    assert_eq!(shrunk.after, Size::of(&shrunk.scenario));
    (shrunk, runs)
}

#[test]
fn the_smallest_scenario_is_found() {
    for seed in [1, 2, 3] {
        let (shrunk, _) = shrunk(large(seed), &ENOUGH, overlap_then_put);
        let small = &shrunk.scenario;
        assert!(!shrunk.is_unfinished);
        let expect = Size { nodes: 1, faults: 2, clients: 1, operations: 1, faulty_ms: 0 };
        assert_eq!(shrunk.after, expect, "{}", small.to_toml());
        assert_eq!(small.settings, Settings::plain(1), "{}", small.to_toml());
        assert_eq!((small.timing_seed, small.operations[0].client), (0, 1));
        for fault in &small.faults {
            assert_eq!(fault.kind.target(), Some(Target::Node(1)));
            let is_mild = match fault.kind {
                FaultKind::Crash { after_effects, power, .. } => after_effects == 0 && !power,
                FaultKind::Isolate { direction, .. } => direction != Direction::Both,
                _ => false,
            };
            assert!(is_mild && fault.for_us <= 1_000, "{fault:?}");
        }
    }
}

#[test]
fn everything_necessary_stays() {
    // The violation needs three nodes, clients 2 and 5, a fault of the leader, a network with
    // jitter, and a gap of at least 300 ms.
    let run = |scenario: &Scenario| {
        let early = scenario.operations.iter().find(|operation| operation.client == 2)?;
        let is_late = |late: &&Operation| late.client == 5 && late.at_us >= early.at_us + 300_000;
        let late = scenario.operations.iter().find(is_late)?;
        let strikes = |fault: &Fault| fault.kind.target() == Some(Target::Leader);
        let is_needed = scenario.nodes >= 3
            && scenario.settings.network.jitter_us >= 3_000
            && scenario.faults.iter().any(strikes);
        if is_needed { violation(INVARIANT, late.at_us) } else { None }
    };
    let (shrunk, _) = shrunk(large(4), &ENOUGH, run);
    let small = &shrunk.scenario;
    let expect = Size { nodes: 3, faults: 1, clients: 2, operations: 2, ..shrunk.after };
    assert_eq!(shrunk.after, expect, "{}", small.to_toml());
    assert!((300..=400).contains(&small.faulty_ms), "{}", small.to_toml());
    let mut settings = Settings::plain(3);
    settings.network.jitter_us = 3_000;
    assert_eq!(small.settings, settings);
}

#[test]
fn unnecessary_links_are_removed() {
    let run = |scenario: &Scenario| {
        let cuts = |fault: &&Fault| matches!(&fault.kind, FaultKind::Partition { links, .. } if !links.is_empty());
        scenario.faults.iter().find(cuts).and_then(|fault| violation(INVARIANT, fault.at_us))
    };
    let (shrunk, _) = shrunk(large(5), &ENOUGH, run);
    let kinds: Vec<&FaultKind> = shrunk.scenario.faults.iter().map(|fault| &fault.kind).collect();
    assert_eq!(shrunk.scenario.nodes, 2);
    assert!(
        matches!(kinds[..], [FaultKind::Partition { shape: Shape::Random, links }] if links.len() == 1)
    );
}

#[test]
fn calls_become_reads_if_possible() {
    let run = |scenario: &Scenario| violation(INVARIANT, scenario.operations.get(1)?.at_us);
    let (shrunk, _) = shrunk(large(12), &ENOUGH, run);
    let calls: Vec<&ApiCall> =
        shrunk.scenario.operations.iter().map(|operation| &operation.call).collect();
    assert!(matches!(calls[..], [ApiCall::Get { .. }, ApiCall::Get { .. }]), "{calls:?}");
}

#[test]
fn the_violated_invariant_does_not_change() {
    // Without the crash, a different invariant is violated.
    let run = |scenario: &Scenario| match scenario.faults.iter().find(|fault| is_crash(fault)) {
        Some(crash) => violation(INVARIANT, crash.at_us),
        None => violation(Invariant::Liveness, 1),
    };
    let (shrunk, _) = shrunk(large(6), &ENOUGH, run);
    assert_eq!((shrunk.after.faults, shrunk.after.operations), (1, 0));
    assert!(is_crash(&shrunk.scenario.faults[0]));
}

#[test]
fn unnecessary_membership_changes_are_removed() {
    let mut scenario = Scenario { new_members: 2, core: (1..=7).collect(), ..large(12) };
    scenario.settings.clocks = Settings::plain(7).clocks;
    scenario.settings.network.regions.clear();
    scenario.faults.retain(|fault| !fault.kind.harms_disk());
    let last_us = scenario.operations.last().map_or(0, |operation| operation.at_us);
    for call in [
        ApiCall::AddMember { member: 6 },
        ApiCall::AddMember { member: 7 },
        ApiCall::RemoveMember { member: 2 },
        ApiCall::RemoveMember { member: 6 },
    ] {
        scenario.operations.push(Operation { at_us: last_us, client: 9, node: 7, call });
    }
    // The violation needs a new member and the removal of an initial one.
    let run = |scenario: &Scenario| {
        let initial_members = scenario.nodes;
        let adds = |call: &ApiCall| matches!(call, ApiCall::AddMember { member } if *member > initial_members);
        let removes = |call: &ApiCall| matches!(call, ApiCall::RemoveMember { member } if *member <= initial_members);
        let has = |is_it: &dyn Fn(&ApiCall) -> bool| {
            scenario.operations.iter().any(|other| is_it(&other.call))
        };
        if has(&adds) && has(&removes) { violation(INVARIANT, 1) } else { None }
    };
    let (shrunk, _) = shrunk(scenario, &ENOUGH, run);
    let small = &shrunk.scenario;
    assert_eq!(
        (small.nodes, small.new_members, small.operations.len()),
        (1, 1, 2),
        "{}",
        small.to_toml()
    );
}

#[test]
fn as_few_clients_as_possible_number_their_writes() {
    let clients = |scenario: &Scenario| {
        let clients = scenario.operations.iter().map(|operation| operation.client);
        clients.collect::<std::collections::BTreeSet<u64>>()
    };
    let mut scenario = large(12);
    scenario.numbered = clients(&scenario).into_iter().collect();
    assert!(scenario.numbered.len() > 2);
    let needs = |count: usize| {
        move |scenario: &Scenario| {
            let numbering =
                scenario.numbered.iter().filter(|client| clients(scenario).contains(client));
            if numbering.count() >= count { violation(INVARIANT, 1) } else { None }
        }
    };
    for count in [0, 1, 2] {
        let (shrunk, _) = shrunk(scenario.clone(), &ENOUGH, needs(count));
        let expect: Vec<u64> = (1..=count as u64).collect();
        assert_eq!(shrunk.scenario.numbered, expect);
    }
}

#[test]
fn disks_of_the_core_are_never_damaged() {
    // Any request after the loss of a disk counts as a violation.
    let run = |scenario: &Scenario| {
        let wipes = |fault: &&Fault| matches!(fault.kind, FaultKind::Wipe { .. });
        let wipe = scenario.faults.iter().find(wipes)?;
        let late = |operation: &&Operation| operation.at_us > wipe.at_us;
        violation(INVARIANT, scenario.operations.iter().find(late)?.at_us)
    };
    let (shrunk, _) = shrunk(large(10), &ENOUGH, run);
    let small = &shrunk.scenario;
    assert_eq!(
        (small.nodes, small.core.len(), small.faults.len()),
        (3, 2, 1),
        "{}",
        small.to_toml()
    );
}

#[test]
fn the_minimized_cluster_can_serve_requests() {
    let mut scenario = large(11);
    scenario.settings =
        Settings { election_min_ms: 500, election_max_ms: 900, ..Settings::plain(5) };
    scenario.settings.network.base_us = 100_000;
    let run = |scenario: &Scenario| {
        if scenario.settings.network.base_us == 100_000 { violation(INVARIANT, 1) } else { None }
    };
    let (shrunk, _) = shrunk(scenario, &ENOUGH, run);
    assert_eq!(shrunk.scenario.settings.election_min_ms, 500);
}

#[test]
fn the_healing_phase_keeps_its_duration() {
    // The violation is detected at the very end, because the healed cluster does not respond.
    let run = |scenario: &Scenario| {
        let end_us = (scenario.faulty_ms + scenario.healing_ms) * 1_000;
        if scenario.faults.iter().any(is_crash) { violation(INVARIANT, end_us) } else { None }
    };
    let (shrunk, _) = shrunk(large(7), &ENOUGH, run);
    assert_eq!(shrunk.scenario.healing_ms, large(7).healing_ms);
    assert_eq!((shrunk.after.faults, shrunk.after.faulty_ms), (1, 0));
}

#[test]
fn the_maximum_number_of_runs_is_respected() {
    for max_runs in [0, 1, 10, 50] {
        let (shrunk, runs) = shrunk(large(1), &Options { max_runs }, overlap_then_put);
        assert!(shrunk.is_unfinished);
        assert_eq!(runs, max_runs + 1);
        assert!(max_runs < 10 || shrunk.after.operations < 300);
    }
}

#[test]
fn the_default_number_of_runs_is_enough() {
    let (shrunk, _) = shrunk(large(8), &Options::default(), overlap_then_put);
    assert!(!shrunk.is_unfinished, "{} runs", shrunk.runs);
}

#[test]
fn minimizing_is_deterministic() {
    let [first, second] = [(); 2].map(|()| shrunk(large(9), &ENOUGH, overlap_then_put).0);
    assert_eq!(first, second);
}

#[test]
fn progress_counts_every_run() {
    let mut seen = Vec::new();
    let mut run = overlap_then_put;
    let options = Options { max_runs: 30 };
    let mut on_run = |progress: &quorate_sim::shrink::Progress| seen.push(progress.runs);
    shrink(large(1), INVARIANT, &mut run, &options, &mut on_run).unwrap();
    assert_eq!(seen, (1..=30).collect::<Vec<u64>>());
}

#[test]
fn a_scenario_without_the_violation_is_rejected() {
    let mut run = |_: &Scenario| violation(Invariant::Liveness, 1);
    let bad = shrink(large(1), INVARIANT, &mut run, &ENOUGH, &mut |_| {}).unwrap_err();
    assert_eq!(bad.found.as_ref().map(|found| found.invariant), Some(Invariant::Liveness));
    assert!(bad.to_string().contains(Invariant::Liveness.guarantee()), "{bad}");
    let mut run = |_: &Scenario| None;
    assert!(
        shrink(large(1), INVARIANT, &mut run, &ENOUGH, &mut |_| {}).unwrap_err().found.is_none()
    );
}
