//! Minimized scenarios that once violated an invariant, named after the bug. The fixed code must pass them. With the
//! bug, each must fail. Bugs of the product need a build with bug injection.

use quorate_sim::run::can_run;
use quorate_sim::{Scenario, run};
use std::path::Path;

#[test]
fn found_bugs_stay_fixed() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let mut count = 0;
    for entry in std::fs::read_dir(dir).expect("the directory of scenarios") {
        let path = entry.expect("its entries").path();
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
        count += 1;
    }
    assert!(count > 0);
}

/// These found bugs that cannot be injected.
#[test]
fn other_scenarios_that_once_failed_pass() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/regressions");
    for entry in std::fs::read_dir(dir).expect("the directory of regressions") {
        let text = std::fs::read_to_string(entry.expect("its entries").path()).expect("a scenario");
        let scenario = Scenario::from_toml(&text).expect("a valid scenario");
        assert_eq!(run(&scenario, false).violation, None, "{}", scenario.note);
    }
}
