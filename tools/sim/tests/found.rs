//! Minimized scenarios that once violated an invariant, named after the bug. The fixed code must pass them. With the
//! bug, each must fail. Bugs of the product need a build with bug injection.

use quorate_sim::run::can_run;
use quorate_sim::{Scenario, run};
use quorate_testkit::sample;
use std::path::{Path, PathBuf};

#[test]
fn found_bugs_stay_fixed() {
    for path in sample(files("scenarios")) {
        let text = std::fs::read_to_string(&path).expect("a scenario");
        let mut scenario =
            Scenario::from_toml(&text).unwrap_or_else(|bad| panic!("{}: {bad}", path.display()));
        assert_eq!(run(&scenario, false).violation, None, "{}", path.display());
        let name = path.file_stem().and_then(|name| name.to_str()).expect("a name in plain letters");
        scenario.bug = Some(name.to_owned());
        assert!(
            quorate_sim::bugs::named(name).is_some() || scenario.protocol_bug().is_some(),
            "{name} is a bug"
        );
        if can_run(&scenario) {
            assert!(run(&scenario, false).violation.is_some(), "{name} is still found");
        }
    }
}

/// The files in a directory of this crate, by name.
fn files(dir: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)).expect("it exists");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("its entries").path()).collect();
    assert!(!paths.is_empty());

    paths.sort();
    paths
}

/// These found bugs that cannot be injected.
#[test]
fn other_scenarios_that_once_failed_pass() {
    for path in sample(files("tests/regressions")) {
        let text = std::fs::read_to_string(path).expect("a scenario");
        let scenario = Scenario::from_toml(&text).expect("a valid scenario");
        assert_eq!(run(&scenario, false).violation, None, "{}", scenario.note);
    }
}
