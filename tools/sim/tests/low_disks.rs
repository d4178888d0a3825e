//! Tests that a full node stops only the shards that need it.

use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::run;
use quorate_testkit::seeds;

#[test]
fn each_shard_decides_by_the_room_of_its_replicas() {
    let options = DrawOptions { low_disks: true, ..DrawOptions::with([]) };
    let violation =
        |seed| Some(format!("seed {seed}: {}", run(&draw(seed, &options), false).violation?));
    assert_eq!(seeds(60).filter_map(violation).collect::<Vec<_>>(), [""; 0]);
}
