//! Proves that the random runs find bugs: each known bug in merging breaks one of the first runs.

#![cfg(feature = "injected-bugs")]

use crate::world::World;
use quorate_types::Bug;
use quorate_types::bug::missed;

const SEEDS: u64 = 500;
const BUGS: [Bug; 8] = [
    Bug::TieByArrival,
    Bug::ClearEndsNewer,
    Bug::ShareAddedTwice,
    Bug::ShareOutlivesSet,
    Bug::TimeBehindSeen,
    Bug::LateWriteUnread,
    Bug::ReleasedIsOlder,
    Bug::ReleasedBeforeSaved,
];

#[test]
fn each_bug_is_found() {
    assert_eq!(missed(&BUGS, SEEDS, |seed| World::new(seed, false).run(5 + seed % 60)), []);
}
