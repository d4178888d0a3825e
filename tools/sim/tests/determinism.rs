//! Checks that the same scenario gives the same run, byte for byte. Each test run uses new seeds. A
//! failure prints its seed.

use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::run;
use quorate_testkit::scaled;
use std::time::{SystemTime, UNIX_EPOCH};

const SEEDS: u64 = 8;

#[test]
fn runs_are_deterministic() {
    let now =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970").as_nanos();
    let first = std::env::var("TEST_SEED")
        .map_or(now as u64 >> 8, |seed| seed.parse().expect("TEST_SEED is a number"));
    for seed in first..first + scaled(SEEDS) {
        let scenario = draw(seed, &DrawOptions::default());
        let [one, two] = [0, 1].map(|_| run(&scenario, true));
        let rerun = format!("TEST_SEED={seed} cargo test -p quorate-sim --test all determinism");
        assert_eq!(
            one.violation, None,
            "seed {seed} violates an invariant: quorate sim --seed {seed}"
        );
        assert!(one.trace.text() == two.trace.text(), "the traces differ: {rerun}");
        assert_eq!((one.counts, one.coverage), (two.counts, two.coverage), "{rerun}");
        let unkept = run(&scenario, false);
        assert_eq!(
            unkept.trace.digest(),
            two.trace.digest(),
            "keeping events must not change the run: {rerun}"
        );
    }
}
