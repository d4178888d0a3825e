//! Tests that a full node stops only the shards that need it, on disks and memory with a capacity.

use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::run;
use quorate_testkit::{assert_coverage, seeds};
use std::collections::BTreeSet;

/// The checks need calm moments, so they could all hold without ever running.
const SITUATIONS: [&str; 8] = [
    "sim: the shards served beside a paused replica",
    "sim: the shards served beside a node without space",
    "sim: a shard grew beside a full node without a replica",
    "sim: a full shard refused a write",
    "sim: a full shard got a delete",
    "sim: equal nodes recovered by deletes",
    "sim: a shard grew beside a node without memory",
    "sim: nodes with equal memory recovered by deletes",
];

#[test]
fn each_shard_decides_by_the_room_of_its_replicas() {
    let options = DrawOptions { low_disks: true, ..DrawOptions::with([]) };
    let mut reached = BTreeSet::new();
    for seed in seeds(80) {
        let outcome = run(&draw(seed, &options), false);
        assert_eq!(outcome.violation, None, "seed {seed}");
        reached.extend(outcome.coverage.into_keys());
    }

    for situation in SITUATIONS {
        assert_coverage!(reached.contains(situation), "{situation}");
    }
}
