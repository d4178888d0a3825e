//! Disks that are damaged, emptied, rolled back and cloned.

use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::{bugs, run};
use quorate_types::Bug;

/// Each bug, and a seed that has found it.
pub const BUGS: [(Bug, u64); 7] = [
    (bugs::SHORTENED_LOG_VOTES, 830),
    (bugs::DAMAGED_NEVER_LEADS, 6),
    (bugs::LOST_VOTES_REUSED, 5),
    (bugs::DOUBTFUL_BATCH_DROPPED, 10),
    (bugs::DAMAGED_REPLICA_SERVES, 124),
    (bugs::SECOND_PROCESS_ACCEPTED, 10),
    (bugs::OLDER_DISK_ACCEPTED, 9),
];

fn heals(seed: u64, bug: Option<Bug>) -> bool {
    let mut scenario = draw(seed, &DrawOptions { healing: true, ..DrawOptions::default() });
    scenario.bug = bug.map(|bug| bug.name().to_owned());
    run(&scenario, false).violation.is_none()
}

#[test]
#[ignore = "slow"]
fn each_rule_holds_and_its_bug_is_found() {
    for (bug, mut seed) in BUGS {
        if quorate_types::bug::ARE_BUILT_IN {
            let found = [seed].into_iter().chain(0..4000).find(|seed| !heals(*seed, Some(bug)));
            seed = found.unwrap_or_else(|| panic!("no seed finds {}", bug.name()));
        }
        assert!(heals(seed, None), "quorate sim --healing --seed {seed}");
    }
}

/// A full disk had room for one copy of the identity. A leader needed two damaged members before it had a snapshot.
#[test]
#[ignore = "slow"]
fn seeds_that_have_found_faults_heal() {
    for seed in [798, 11_491, 16_198] {
        assert!(heals(seed, None), "quorate sim --healing --seed {seed}");
    }
}

#[test]
fn a_lost_write_before_a_damaged_batch_is_noticed() {
    assert_eq!(run(&draw(11_119, &DrawOptions::default()), false).violation, None);
}
