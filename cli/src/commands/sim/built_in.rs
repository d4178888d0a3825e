//! Scenarios that are part of the program, so that they run without the repository.

/// The name and the text of a file in a directory of the simulator.
macro_rules! scenario {
    ($dir:literal, $name:literal) => {
        ($name, include_str!(concat!("../../../../tools/sim/", $dir, "/", $name, ".toml")))
    };
}

/// Except for the example, each one has the name of the bug that it shows.
const ALL: &[(&str, &str)] = &[
    scenario!("examples", "failover"),
    scenario!("scenarios", "accept-without-promise"),
    scenario!("scenarios", "acknowledge-after-failure"),
    scenario!("scenarios", "earlier-outcome-assumed"),
    scenario!("scenarios", "election-during-vote"),
    scenario!("scenarios", "elections-without-backoff"),
    scenario!("scenarios", "epoch-before-history"),
    scenario!("scenarios", "former-member-ignored"),
    scenario!("scenarios", "handover-to-learner"),
    scenario!("scenarios", "join-before-sync"),
    scenario!("scenarios", "lagging-replica-awaited"),
    scenario!("scenarios", "own-transaction-missed"),
    scenario!("scenarios", "promise-before-sync"),
    scenario!("scenarios", "recover-without-disk"),
    scenario!("scenarios", "removal-notice-early"),
    scenario!("scenarios", "removed-nodes-stay"),
    scenario!("scenarios", "second-read-ignores-locks"),
    scenario!("scenarios", "stale-time"),
    scenario!("scenarios", "time-of-earlier-leader"),
    scenario!("scenarios", "truncate-before-transfer"),
    scenario!("scenarios", "unneeded-elsewhere"),
];

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|(name, _)| *name)
}

/// The scenario with this name, as TOML.
pub(super) fn text(name: &str) -> Option<&'static str> {
    ALL.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}

#[cfg(test)]
mod tests {
    use quorate_sim::Scenario;
    use std::fs;
    use std::path::Path;

    /// The bugs of the product need another build, and so the repository.
    #[test]
    fn each_scenario_of_a_single_protocol_is_built_in() {
        for entry in
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/sim/scenarios"))
                .unwrap()
        {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            let text = fs::read_to_string(&path).unwrap();
            if Scenario::from_toml(&text).unwrap().protocol.is_some() {
                assert_eq!(super::text(name), Some(text.as_str()), "{name}");
            }
        }
    }
}
