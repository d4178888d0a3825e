//! Tests the faults: each class and kind occurs, and the fault budget holds.

use super::{SEEDS, classes, only, scenarios};
use quorate_sim::draw::{DrawOptions, FaultClass, draw, partition_links};
use quorate_sim::scenario::{Fault, FaultKind, Link, Shape, Target};
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::Rng;
use std::collections::{BTreeMap, BTreeSet};

#[test]
fn every_class_of_faults_occurs_alone_and_some_runs_have_no_faults() {
    let mut met = BTreeSet::new();
    let mut alone = BTreeSet::new();
    let mut calm = 0;
    let mut most = 0;
    for scenario in scenarios() {
        let classes = classes(&scenario);
        most = most.max(classes.len());
        match classes.len() {
            0 => calm += 1,
            1 => alone.extend(classes.iter().copied()),
            _ => {}
        }
        met.extend(classes);
    }
    assert_eq!(met, FaultClass::ALL.into());
    assert_eq!(alone, FaultClass::ALL.into());
    assert!(calm > 0 && most >= 10, "{calm} runs without faults, up to {most} classes in one run");
}

#[test]
fn every_kind_of_fault_shape_and_target_occurs() {
    let mut kinds = BTreeSet::new();
    let mut leader = 0;
    let mut at_once = 0;
    let mut beyond = 0;
    for scenario in scenarios() {
        let faulty_us = 1_000 * scenario.faulty_ms;
        for Fault { at_us, for_us, kind } in &scenario.faults {
            let json = serde_json::to_value(kind).unwrap();
            let part = |name: &str| json.get(name).map(ToString::to_string).unwrap_or_default();
            kinds.insert([part("fault"), part("shape"), part("direction"), part("what")].concat());
            leader += u64::from(kind.target() == Some(Target::Leader));
            beyond += u64::from(at_us + for_us > faulty_us);
        }
        let crashed: BTreeMap<u64, usize> = scenario
            .faults
            .iter()
            .filter(|fault| matches!(fault.kind, FaultKind::Crash { .. }))
            .fold(BTreeMap::new(), |mut at, fault| {
                *at.entry(fault.at_us).or_default() += 1;
                at
            });
        at_once += u64::from(
            scenario.nodes > 1 && crashed.values().any(|n| *n == scenario.nodes as usize),
        );
    }
    // Seven shapes of cuts, three directions of isolation, three kinds of wiped data, and seventeen
    // others.
    assert_eq!(kinds.len(), 7 + 3 + 3 + 17, "{kinds:?}");
    assert!(leader > 100 && beyond > 100 && at_once > 5, "{leader} {beyond} {at_once}");
}

#[test]
fn only_disks_outside_the_core_are_damaged() {
    let mut harmed_runs = 0;
    let mut bare = 0;
    let mut whole = 0;
    for seed in seeds(2_000) {
        let scenario = draw(seed, &DrawOptions::with([]));
        let quorum = scenario.nodes / 2 + 1;
        let core: BTreeSet<u64> = scenario.core.iter().copied().collect();
        assert_eq!(
            core.iter().copied().collect::<Vec<_>>(),
            scenario.core,
            "seed {seed}: sorted and without duplicates"
        );
        assert!(core.len() as u64 >= quorum, "seed {seed}");
        assert!(core.iter().all(|id| (1..=scenario.hosts()).contains(id)), "seed {seed}");
        let mut harmed = BTreeSet::new();
        for fault in &scenario.faults {
            if FaultClass::of(&fault.kind).harms_disks() {
                let Some(Target::Node(id)) = fault.kind.target() else {
                    panic!("seed {seed}: {fault:?}")
                };
                harmed.insert(id);
            }
        }
        assert!(harmed.is_disjoint(&core), "seed {seed}: {harmed:?} and {core:?}");
        harmed_runs += u64::from(!harmed.is_empty());
        whole += u64::from(core.len() as u64 == scenario.hosts());
        bare += u64::from(harmed.is_empty() && scenario.nodes > 1 && core.len() as u64 == quorum);
    }
    assert_coverage!(
        harmed_runs > 200 && bare > 100 && whole > 500,
        "{harmed_runs} {bare} {whole}"
    );
}

#[test]
fn clocks_comply_with_lease_reads_and_never_go_below_zero() {
    let options = only([FaultClass::Clock]);
    for scenario in (0..SEEDS).map(|seed| draw(seed, &options)) {
        let settings = &scenario.settings;
        assert_eq!(settings.clocks.len() as u64, scenario.hosts());
        assert!(settings.clocks.iter().all(|clock| (1_000..=100_000).contains(&clock.offset_ms)));
        let mut back_ms = 0;
        let mut drift_ppm = BTreeMap::new();
        for fault in &scenario.faults {
            match fault.kind {
                FaultKind::ClockJump { by_ms, .. } => back_ms += (-by_ms).max(0),
                FaultKind::ClockStrobe { by_ms, .. } => back_ms += (-by_ms).max(0),
                FaultKind::ClockDrift { ppm, target: Target::Node(id) } => {
                    *drift_ppm.entry(id).or_insert(0) += ppm.abs();
                }
                _ => assert!(settings.lease_reads_ppm.is_none(), "{}", scenario.note),
            }
        }
        let Some(trusted) = settings.lease_reads_ppm else {
            let least = settings.clocks.iter().map(|clock| clock.offset_ms as i64).min().unwrap();
            assert!(back_ms < least, "{}", scenario.note);
            continue;
        };
        assert!(
            scenario.faults.iter().all(|fault| matches!(fault.kind, FaultKind::ClockDrift { .. }))
        );
        for (id, clock) in (1..).zip(&settings.clocks) {
            let all = clock.drift_ppm.abs() + drift_ppm.get(&id).copied().unwrap_or(0);
            assert!(2 * all <= i64::from(trusted), "{}: {all} of {trusted}", scenario.note);
        }
    }
}

/// The nodes that each node sees, including itself, and whether all links are cut in both
/// directions.
fn seen(ids: &[u64], blocked: &[Link]) -> (Vec<BTreeSet<u64>>, bool) {
    let is_active =
        |to: &u64| ids.iter().copied().filter(|from| !blocked.contains(&(*from, *to))).collect();
    (ids.iter().map(is_active).collect(), blocked.iter().all(|(a, b)| blocked.contains(&(*b, *a))))
}

/// Draws the shape many times for each number of nodes, starting with `least`.
fn check_shape(
    shape: Shape,
    least: u64,
    holds: impl Fn(&[u64], &[Link], &[BTreeSet<u64>], bool) -> bool,
) {
    for nodes in least..=9 {
        let ids: Vec<u64> = (1..=nodes).collect();
        for seed in seeds(20) {
            let blocked = partition_links(&mut Rng::new(seed), shape, &ids);
            assert!(
                !blocked.is_empty() && blocked.is_sorted() && blocked.iter().all(|(a, b)| a != b),
                "{blocked:?}"
            );
            assert_eq!(
                blocked.iter().collect::<BTreeSet<_>>().len(),
                blocked.len(),
                "no link twice: {blocked:?}"
            );
            let (seen, both_ways) = seen(&ids, &blocked);
            assert!(holds(&ids, &blocked, &seen, both_ways), "{shape:?} of {nodes}: {blocked:?}");
        }
    }
}

#[test]
fn partitions_match_their_names() {
    let two_sides = |ids: &[u64], seen: &[BTreeSet<u64>], smaller: usize| {
        let sides: BTreeSet<_> = seen.iter().collect();
        sides.len() == 2
            && sides.iter().map(|side| side.len()).sum::<usize>() == ids.len()
            && sides.iter().any(|side| side.len() == smaller)
    };
    check_shape(Shape::Halves, 2, |ids, _, seen, both_ways| {
        let first: BTreeSet<u64> = ids[..ids.len() / 2].iter().copied().collect();
        both_ways && two_sides(ids, seen, ids.len() / 2) && seen[0] == first
    });
    check_shape(Shape::RandomHalves, 2, |ids, _, seen, both_ways| {
        both_ways && two_sides(ids, seen, ids.len() / 2)
    });
    check_shape(Shape::OneNode, 2, |ids, _, seen, both_ways| both_ways && two_sides(ids, seen, 1));
    check_shape(Shape::MajoritiesRing, 3, |ids, _, seen, _| {
        let own = |(id, seen): (&u64, &BTreeSet<u64>)| {
            seen.contains(id) && seen.len() == ids.len() / 2 + 1
        };
        ids.iter().zip(seen).all(own) && seen.iter().collect::<BTreeSet<_>>().len() == ids.len()
    });
    check_shape(Shape::Bridge, 3, |ids, _, seen, both_ways| {
        let bridges: Vec<u64> = ids
            .iter()
            .zip(seen)
            .filter(|(_, seen)| seen.len() == ids.len())
            .map(|(id, _)| *id)
            .collect();
        let [bridge] = bridges[..] else { return false };
        let without =
            |seen: &BTreeSet<u64>| seen.iter().copied().filter(|id| *id != bridge).collect();
        let sides: BTreeSet<BTreeSet<u64>> =
            seen.iter().filter(|seen| seen.len() < ids.len()).map(without).collect();
        both_ways
            && sides.len() == 2
            && sides.iter().map(BTreeSet::len).sum::<usize>() == ids.len() - 1
    });
    check_shape(Shape::OneWay, 2, |ids, blocked, _, _| {
        // The nodes are either senders or receivers, and all links between them are cut.
        let unheard: BTreeSet<u64> = blocked.iter().map(|(from, _)| *from).collect();
        let deaf: BTreeSet<u64> = blocked.iter().map(|(_, to)| *to).collect();
        unheard.is_disjoint(&deaf)
            && unheard.len() + deaf.len() == ids.len()
            && blocked.len() == unheard.len() * deaf.len()
    });
    check_shape(Shape::Random, 2, |_, blocked, _, _| !blocked.is_empty());
}
