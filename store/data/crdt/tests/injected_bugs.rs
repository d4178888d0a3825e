//! Proves that the random runs find bugs: each known bug in merging breaks one of the first runs.

#![cfg(feature = "injected-bugs")]

use crate::world::World;
use quorate_crdt::bugs;
use quorate_types::Bug;
use quorate_types::bug::missed;

const SEEDS: u64 = 500;
const BUGS: [Bug; 10] = [
    bugs::TIE_BY_ARRIVAL,
    bugs::CLEAR_ENDS_NEWER,
    bugs::SHARE_ADDED_TWICE,
    bugs::SHARE_OUTLIVES_SET,
    bugs::TIME_BEHIND_SEEN,
    bugs::LATE_WRITE_UNREAD,
    bugs::RELEASED_IS_OLDER,
    bugs::DIRECT_WRITE_IS_OLDER,
    bugs::RELEASED_BEFORE_SAVED,
    bugs::SPILLED_TOMBSTONE_UNREAD,
];

#[test]
fn each_bug_is_found() {
    assert_eq!(missed(&BUGS, SEEDS, |seed| World::new(seed, false).run(5 + seed % 60)), []);
}

#[test]
fn the_examples_find_an_expiry_that_deletes_too_much() {
    const EXPECT: &str = include_str!("scenarios.txt");
    let run = |_seed| assert!(crate::scenarios::run(EXPECT) == EXPECT);
    assert_eq!(missed(&[bugs::EXPIRY_DELETES_UNSEEN], 1, run), []);
}

#[test]
fn an_example_finds_a_flush_that_skips_spilled_values() {
    let run = |_seed| crate::memory::flush_between_spilled_writes();
    assert_eq!(missed(&[bugs::FLUSH_SKIPS_SPILLED], 1, run), []);
}
