//! Minimized scenarios that once violated an invariant.
//!
//! Each runs with many values of `timing_seed`. All runs must hold, and one must reach the coverage
//! point that the scenario names. So a change of timing needs no new value, and a scenario that
//! tests nothing any more fails.

use quorate_sim::run::can_run;
use quorate_sim::{Scenario, run};
use quorate_testkit::{sample, scaled};
use std::path::Path;

/// The number of variants that always run.
const VARIANTS: u64 = 20;
/// More of them run until one reaches the point, or finds the bug. A single protocol is much faster
/// than the product.
const SEARCHED_MAX: u64 = 1_000;
const SEARCHED_MAX_OF_PROTOCOL: u64 = 20_000;

/// These are named after a bug that can be injected. Those of the product need a build with bug
/// injection.
#[test]
fn found_bugs_stay_fixed() {
    let mut missed = Vec::new();
    for (name, scenario) in sample(scenarios("scenarios")) {
        check_variants(&name, &scenario);

        let faulty = Scenario { bug: Some(name.clone()), ..scenario.clone() };
        assert_eq!(faulty.validate(), Ok(()), "{name} is a bug");
        if can_run(&faulty) {
            let is_violated =
                |number: &u64| run(&faulty.variant(*number), false).violation.is_some();
            let Some(number) = (0..searched_max(&scenario)).find(is_violated) else {
                missed.push(name);
                continue;
            };

            let correct = run(&scenario.variant(number), false);
            assert_eq!(
                correct.violation, None,
                "{name} --seed {number} also fails without the bug"
            );
        }
    }
    assert!(missed.is_empty(), "no variant finds the bug of {missed:?}");
}

/// These found bugs that cannot be injected.
#[test]
fn other_scenarios_that_once_failed_pass() {
    for (name, scenario) in sample(scenarios("tests/regressions")) {
        check_variants(&name, &scenario);
    }
}

fn check_variants(name: &str, scenario: &Scenario) {
    let point = scenario.reaches.as_deref().unwrap_or_else(|| panic!("{name} needs `reaches`"));
    let mut is_reached = false;

    for number in 0..searched_max(scenario) {
        let outcome = run(&scenario.variant(number), false);
        assert_eq!(outcome.violation, None, "quorate sim --scenario {name}.toml --seed {number}");

        is_reached |= outcome.coverage.contains_key(point);
        if is_reached && number + 1 >= scaled(VARIANTS) {
            return;
        }
    }
    panic!(
        "no variant of {name} reaches \"{point}\": repair the scenario, or delete it together with its point"
    );
}

fn searched_max(scenario: &Scenario) -> u64 {
    if scenario.protocol.is_some() { SEARCHED_MAX_OF_PROTOCOL } else { SEARCHED_MAX }
}

/// The scenarios in a directory of this crate, with their names, in order.
fn scenarios(dir: &str) -> Vec<(String, Scenario)> {
    let mut all = Vec::new();
    for entry in
        std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)).expect("it exists")
    {
        let path = entry.expect("its entries").path();
        let name =
            path.file_stem().and_then(|name| name.to_str()).expect("a name in plain letters");
        let text = std::fs::read_to_string(&path).expect("a scenario");
        let scenario = Scenario::from_toml(&text).unwrap_or_else(|bad| panic!("{name}: {bad}"));
        all.push((name.to_owned(), scenario));
    }
    assert!(!all.is_empty());

    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    all
}
