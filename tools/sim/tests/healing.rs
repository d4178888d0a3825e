//! Disks that are damaged, emptied, rolled back and cloned.

#[cfg(feature = "injected-bugs")]
use quorate_sim::bugs;
use quorate_sim::draw::{DrawOptions, Feature, draw};
use quorate_sim::{Scenario, run};
use quorate_types::Bug;

#[cfg(feature = "injected-bugs")]
pub const BUGS: [Bug; 8] = [
    bugs::SHORTENED_LOG_VOTES,
    bugs::DAMAGED_NEVER_LEADS,
    bugs::LOST_VOTES_REUSED,
    bugs::DOUBTFUL_BATCH_DROPPED,
    bugs::DAMAGED_BATCH_TAKEN_FOR_TORN,
    bugs::DAMAGED_REPLICA_SERVES,
    bugs::SECOND_PROCESS_ACCEPTED,
    bugs::OLDER_DISK_ACCEPTED,
];

#[cfg(feature = "injected-bugs")]
pub const VOLUME_BUGS: [Bug; 2] = [bugs::NEEDED_MEMBER_RETIRED, bugs::RETURNED_DISK_IGNORED];

fn heals(seed: u64, bug: Option<Bug>) -> bool {
    let mut scenario = draw(seed, &DrawOptions::with([Feature::Healing]));
    scenario.bug = bug.map(|bug| bug.name().to_owned());
    run(&scenario, false).violation.is_none()
}

#[cfg(feature = "injected-bugs")]
#[test]
#[ignore = "slow"]
fn each_rule_holds_and_its_bug_is_found() {
    for bug in BUGS {
        let found = crate::search::find_seed(bug.name(), 0..4000, |seed| {
            (!heals(seed, Some(bug))).then_some(())
        });
        let (seed, ()) = found.unwrap_or_else(|| panic!("no seed finds {}", bug.name()));
        assert!(heals(seed, None), "quorate sim --healing --seed {seed}");
    }
}

/// A full disk had room for one copy of the identity. A leader needed two damaged members before it
/// had a snapshot.
#[test]
#[ignore = "slow"]
fn seeds_that_have_found_faults_heal() {
    for seed in [798, 11_491, 16_198] {
        assert!(heals(seed, None), "quorate sim --healing --seed {seed}");
    }
}

#[test]
fn a_lost_write_before_a_damaged_batch_is_noticed() {
    assert_eq!(run(&draw(11_119, &DrawOptions::with([])), false).violation, None);
}

#[test]
fn a_volume_that_returns_while_its_successor_starts_keeps_its_node_a_member() {
    let scenario = Scenario::from_toml(include_str!("volume-returns-early.toml"));
    assert_eq!(run(&scenario.expect("a valid scenario"), false).violation, None);
}

/// Otherwise, each failure to heal would be minimized to this scenario, which nothing can heal.
#[test]
fn a_node_that_the_quorum_needs_never_loses_its_disk() {
    for nodes in [1, 2] {
        let core = Vec::from_iter(1..=nodes + 1);
        let text = format!(
            "format = 1\nnodes = {nodes}\nnew_members = 1\ncore = {core:?}\ntiming_seed = 0\n\
             faulty_ms = 1000\nhealing_ms = 6000\noperations = []\n\
             faults = [{{ at_us = 900000, fault = 'wipe', target = {{ node = 1 }}, what = 'all' }}]\n\
             settings = {{ healing = true }}"
        );
        let scenario = Scenario::from_toml(&text).expect("a valid scenario");
        assert_eq!(run(&scenario, false).violation, None, "{nodes} nodes");
    }
}

/// Five nodes and shards on three of them. Two nodes start without their volumes in odd seeds.
#[test]
fn volumes_that_vanish_together_and_return_lose_nothing() {
    for seed in quorate_testkit::seeds(40) {
        let outcome = run(&draw(2 * seed + 1, &with_volumes()), false);
        assert_eq!(outcome.violation, None, "seed {seed}");
    }
}

fn with_volumes() -> DrawOptions {
    DrawOptions {
        nodes: Some(5),
        new_members: Some(2),
        redis: Some(true),
        sharded: Some(true),
        ..DrawOptions::with([Feature::Healing])
    }
}

#[cfg(feature = "injected-bugs")]
#[test]
#[ignore = "slow"]
fn each_rule_about_volumes_holds_and_its_bug_is_found() {
    let holds = |seed: u64, bug: Option<Bug>| {
        let mut scenario = draw(2 * seed + 1, &with_volumes());
        scenario.bug = bug.map(|bug| bug.name().to_owned());
        run(&scenario, false).violation.is_none()
    };
    for bug in VOLUME_BUGS {
        let attempt = |seed| (!holds(seed, Some(bug))).then_some(());
        let found = crate::search::find_seed(bug.name(), 0..400, attempt);
        let (seed, ()) = found.unwrap_or_else(|| panic!("no seed finds {}", bug.name()));
        assert!(holds(seed, None), "seed {seed}");
    }
}
