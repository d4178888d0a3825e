//! Tests that a bad leader goes, and that a slow cluster stays calm.

use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::run;
use quorate_testkit::seeds;

#[test]
fn leaders_change_only_if_that_helps() {
    let options = DrawOptions { bad_leaders: true, ..DrawOptions::with([]) };
    let violation =
        |seed| Some(format!("seed {seed}: {}", run(&draw(seed, &options), false).violation?));
    assert_eq!(seeds(40).filter_map(violation).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_node_that_drops_large_packets_loses_its_shards_and_deposes_nobody() {
    let options = DrawOptions { small_mtu: true, ..DrawOptions::with([]) };
    let violation =
        |seed| Some(format!("seed {seed}: {}", run(&draw(seed, &options), false).violation?));
    assert_eq!(seeds(40).filter_map(violation).collect::<Vec<_>>(), [""; 0]);
}
