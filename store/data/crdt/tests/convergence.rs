//! Random runs: replicas with the same updates show the same data. It is also what a single store
//! has after the same commands in the order of their timestamps.

use crate::world::World;
use quorate_testkit::seeds;

#[test]
fn replicas_converge() {
    for seed in seeds(200) {
        let run = move |trace| World::new(seed, trace).run(5 + seed % 60);
        if std::panic::catch_unwind(|| run(false)).is_err() {
            println!("rerun: TEST_SEED={seed} cargo test -p quorate-crdt --test all convergence");
            run(true);
        }
    }
}
