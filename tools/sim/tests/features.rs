//! The features of the simulator run in any combination.

use quorate_sim::draw::{DrawOptions, Feature, draw};
use quorate_sim::{Scenario, run};
use quorate_testkit::seeds;

/// Whether the scenario has the settings or the events of the feature.
fn has(scenario: &Scenario, feature: Feature) -> bool {
    let settings = &scenario.settings;
    let has_change =
        |name: &str| scenario.catalog.iter().any(|planned| format!("{planned:?}").contains(name));

    match feature {
        Feature::Backup => settings.backup,
        Feature::Healing => settings.healing,
        Feature::Jobs => has_change("Convert") || has_change("Undo"),
        Feature::Workers => settings.workers.iter().any(|count| *count != settings.workers[0]),
        Feature::Recover => !settings.lost_nodes.is_empty(),
        Feature::Repair => settings.repair_after_ms > 0,
        Feature::Splits => has_change("Split"),
    }
}

#[test]
fn seeds_draw_each_pair_of_features_in_a_scenario_that_can_be_saved() {
    let drawn: Vec<Scenario> = (0..200).map(|seed| draw(seed, &DrawOptions::default())).collect();

    for scenario in &drawn {
        assert_eq!(scenario.validate(), Ok(()), "{}", scenario.note);
    }
    for one in Feature::ALL {
        for other in Feature::ALL {
            assert!(
                drawn.iter().any(|scenario| has(scenario, one) && has(scenario, other)),
                "{one:?}, {other:?}"
            );
        }
    }
}

#[test]
fn each_feature_keeps_the_number_of_nodes() {
    for feature in Feature::ALL {
        let options = DrawOptions { nodes: Some(7), ..DrawOptions::with([feature]) };
        assert_eq!(draw(1, &options).nodes, 7, "{feature:?}");
    }
}

#[test]
#[ignore = "slow"]
fn all_features_at_once_violate_nothing() {
    for seed in seeds(4) {
        let scenario = draw(seed, &DrawOptions::with(Feature::ALL));
        assert_eq!(run(&scenario, false).violation, None, "{}", scenario.note);
    }
}
