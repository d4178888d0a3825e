//! Proves that these tests can fail: they find every bug that can be injected into the core.
//!
//! `LEADERLESS_BUG=name` injects one bug. It reports how many seeds and which scenarios find it,
//! and how.

use super::{SEEDS, run, scenarios};
use quorate_leaderless::bugs;
use quorate_testkit::scaled;
use quorate_types::Bug;
use std::collections::BTreeMap;
use std::panic::UnwindSafe;

/// The core's bugs, and how many seeds may pass before the first that finds it. 0: only a scenario
/// finds it soon.
const WITHIN: [(Bug, u64); 26] = [
    (bugs::SEQUENCE_REUSED, 200),
    (bugs::INCARNATION_UNCONFIRMED, 1000),
    (bugs::OUTDATED_STATE_KEPT, 0),
    (bugs::INCARNATION_UNSYNCED, 200),
    (bugs::INCARNATION_UNLOGGED, 200),
    (bugs::EARLIER_INCARNATION_ACCEPTED, 0),
    (bugs::DELIVERED_BEFORE_CAUSES, 20),
    (bugs::ONLY_OWN_ORDER_KEPT, 20),
    (bugs::COPY_CLAIMED_BEFORE_SYNC, 20),
    (bugs::OWN_COPY_COUNTED_TWICE, 20),
    (bugs::LAGGING_REPLICA_AWAITED, 0),
    (bugs::ROWS_CLAIMED_BEFORE_STORED, 20),
    (bugs::LATE_ROWS_MERGED, 0),
    (bugs::STABLE_WITHOUT_ONE, 1000),
    (bugs::STABLE_BEFORE_DELIVERED, 1000),
    (bugs::STABLE_IN_MEMORY, 0),
    (bugs::STABLE_BEFORE_INCARNATION_KNOWN, 0),
    (bugs::READ_WITHOUT_FETCHING, 1000),
    (bugs::STABLE_IN_EARLIER_EPOCH, 0),
    (bugs::OLD_SET_IGNORED, 0),
    (bugs::LATER_EPOCH_COUNTED, 0),
    (bugs::EPOCH_UNLOGGED, 0),
    (bugs::LEFT_REPLICA_ACCEPTED, 0),
    (bugs::NEW_REPLICA_TAKES_UPDATES, 0),
    (bugs::ARRIVED_FROM_ONE, 0),
    (bugs::REQUEST_NUMBERS_RESTARTED, 0),
];

/// The failure of `run` while `bug` is injected.
fn broken_by(bug: Bug, run: impl FnOnce() + UnwindSafe) -> Option<String> {
    let panic = bug.inject_into(run).err()?;
    let text = panic.downcast_ref::<String>().cloned();
    Some(
        text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_default(),
    )
}

#[test]
fn each_injected_bug_is_found() {
    if let Ok(name) = std::env::var("LEADERLESS_BUG") {
        return survey(
            bugs::ALL
                .iter()
                .copied()
                .find(|bug| bug.name() == name)
                .expect("LEADERLESS_BUG is the name of a bug"),
        );
    }
    for (bug, within) in WITHIN {
        let by_seed = || (0..within).any(|seed| broken_by(bug, || _ = run(seed)).is_some());
        let by_scenario = || scenarios::ALL.iter().any(|(_, run)| broken_by(bug, run).is_some());
        let is_found = if within > 0 { by_seed() } else { by_scenario() };
        assert!(is_found, "{} is not found within {within} seeds", bug.name());
    }
}

/// Counts the runs that find `bug`, by failure message.
fn survey(bug: Bug) {
    let seeds = scaled(SEEDS);
    let mut kinds: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for seed in 0..seeds {
        if let Some(text) = broken_by(bug, || _ = run(seed)) {
            let kind = text
                .lines()
                .next()
                .unwrap_or_default()
                .replace(|c: char| " .:,".contains(c) || c.is_ascii_digit(), "");
            kinds.entry(kind.chars().take(30).collect()).or_insert((0, seed)).0 += 1;
        }
    }
    let found: u64 = kinds.values().map(|(count, _)| count).sum();
    let first = kinds.values().map(|(_, seed)| seed).min();
    println!("{}: {found} of {seeds} seeds, the first is {first:?}", bug.name());
    for (kind, (count, first)) in kinds {
        println!("  {count:5} from seed {first}: {kind}");
    }
    for (name, run) in scenarios::ALL {
        if let Some(text) = broken_by(bug, run) {
            println!("  scenario \"{name}\": {}", text.lines().next().unwrap_or_default());
        }
    }
}
