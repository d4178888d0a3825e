//! Checks the wake-up protocol with the model checker `shuttle`, which runs threads in random
//! orders.
//!
//! The modules with a `path` are the source files of the driver. They get their locks and threads
//! from `runtime::sync`, which this program replaces. No timeout ever expires here, so a lost
//! wake-up is a deadlock.

#[path = "../../src/bugs.rs"]
mod bugs;
mod clock;
mod replication;
#[expect(dead_code, reason = "only the driver uses some parts of its files")]
mod runtime;
mod scenarios;

use scenarios::{jobs_cross_three_actors, tasks_wait_for_each_other};
use shuttle::scheduler::RandomScheduler;
use shuttle::{Config, FailurePersistence, Runner};

const SCHEDULES_PER_SEED: usize = 20;
/// The search for an injected bug gives up after this many seeds.
const SEARCH_SEEDS_MAX: u64 = 2_000;

/// Panics if one of the schedules of `seed` fails.
fn explore(scenario: fn(), seed: u64) {
    let mut config = Config::new();
    config.failure_persistence = FailurePersistence::None;
    Runner::new(RandomScheduler::new_from_seed(seed, SCHEDULES_PER_SEED), config).run(scenario);
}

fn check(scenario: fn()) {
    for seed in quorate_testkit::seeds(500) {
        println!("TEST_SEED={seed}");
        explore(scenario, seed);
    }
}

#[test]
fn each_job_runs_once_and_in_order() {
    check(jobs_cross_three_actors);
}

#[test]
fn no_task_of_the_pool_waits_for_the_thread_of_another() {
    check(tasks_wait_for_each_other);
}

#[test]
fn each_injected_bug_loses_a_wake_up() {
    for bug in bugs::ALL {
        let scenario = match *bug {
            bugs::BUSY_ACTOR_NOT_WOKEN => jobs_cross_three_actors,
            _ => tasks_wait_for_each_other,
        };
        let (seed, panic) = (0..SEARCH_SEEDS_MAX)
            .find_map(|seed| Some((seed, bug.inject_into(|| explore(scenario, seed)).err()?)))
            .unwrap_or_else(|| panic!("no schedule shows {bug:?}"));

        let message = panic.downcast_ref::<String>().expect("the panic has a message");
        assert!(message.starts_with("deadlock"), "{bug:?}: {message}");
        println!("seed {seed} finds {bug:?}");
        explore(scenario, seed);
    }
}
