//! Replicas without a leader under faults.
//!
//! **Idea.** A simulation without threads draws commands, lost and late messages, partitions and
//! crashes from a seed. A crash can remove unsynced entries from the end of the log, and commits
//! that are not durable from the tables. Then all faults end, and all replicas must have the same
//! data, with all acknowledged writes.
//!
//! In runs with an odd seed, nodes also join the cluster, or are lost permanently with their disks.
//! In every second one of these runs, only two or three nodes store the data, and the others
//! forward the requests of their clients.
//!
//! In other runs, a node's disk is replaced by an old copy of it. Then writes are lost that only
//! this disk had, but no later ones.
//!
//! A failing seed prints the command that repeats it.

mod member;
mod world;

use quorate_testkit::{assert_coverage, seeds};
use quorate_types::Rng;
use world::World;

const SEEDS: u64 = 300;
/// Seeds that have found bugs: merged rows that were never synced, an update as the response to a
/// request for rows, rows that were sent on before they were durable, an outdated replica that
/// continued its counters.
const FOUND: [u64; 4] = [656, 1_730, 28_014, 4_926];
const STEPS: u64 = 250;

/// Prints the seed if a check fails.
struct Reproduction(u64);

impl Drop for Reproduction {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "to repeat: TEST_SEED={} cargo test -p quorate-node --test all replicas",
                self.0
            );
        }
    }
}

fn run(seed: u64) -> u64 {
    let _reproduction = Reproduction(seed);
    let replication_factor = (seed % 4 == 3).then_some(2 + (seed / 4 % 2) as u8);
    let mut world = World::new(Rng::new(seed), seed % 2 == 1, seed % 4 == 2, replication_factor);
    for _ in 0..STEPS {
        world.act();
    }
    world.heal();
    world.check()
}

#[test]
fn after_faults_all_replicas_have_all_acknowledged_writes() {
    let acknowledged: u64 = seeds(SEEDS).chain(FOUND).map(run).sum();
    assert_coverage!(
        acknowledged > 12 * SEEDS,
        "too few requests were acknowledged: {acknowledged}"
    );
}
