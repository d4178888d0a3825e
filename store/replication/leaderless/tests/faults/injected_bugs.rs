//! Proves that these tests can fail: they find every bug that can be injected into the core.
//!
//! `LEADERLESS_BUG=name` injects one bug. It reports how many of `LEADERLESS_SEEDS` seeds and which scenarios find it,
//! and how.

use super::{DEFAULT_SEEDS, run, scenarios};
use quorate_types::Bug;
use std::collections::BTreeMap;
use std::panic::UnwindSafe;

/// The core's bugs, and how many seeds may pass before the first that finds it. 0: only a scenario finds it soon.
const WITHIN: [(Bug, u64); 26] = [
    (Bug::SequenceReused, 200),
    (Bug::IncarnationUnconfirmed, 1000),
    (Bug::OutdatedStateKept, 1000),
    (Bug::IncarnationUnsynced, 200),
    (Bug::IncarnationUnlogged, 200),
    (Bug::EarlierIncarnationAccepted, 0),
    (Bug::DeliveredBeforeCauses, 20),
    (Bug::OnlyOwnOrderKept, 20),
    (Bug::CopyClaimedBeforeSync, 20),
    (Bug::OwnCopyCountedTwice, 20),
    (Bug::LaggingReplicaAwaited, 0),
    (Bug::RowsClaimedBeforeStored, 20),
    (Bug::LateRowsMerged, 0),
    (Bug::StableWithoutOne, 1000),
    (Bug::StableBeforeDelivered, 1000),
    (Bug::StableInMemory, 0),
    (Bug::StableBeforeIncarnationKnown, 0),
    (Bug::ReadWithoutFetching, 1000),
    (Bug::StableInEarlierEpoch, 0),
    (Bug::OldSetIgnored, 0),
    (Bug::LaterEpochCounted, 0),
    (Bug::EpochUnlogged, 0),
    (Bug::LeftReplicaAccepted, 0),
    (Bug::NewReplicaTakesUpdates, 0),
    (Bug::ArrivedFromOne, 0),
    (Bug::RequestNumbersRestarted, 0),
];

/// The failure of `run` while `bug` is injected.
fn broken_by(bug: Bug, run: impl FnOnce() + UnwindSafe) -> Option<String> {
    let panic = bug.inject_into(run).err()?;
    let text = panic.downcast_ref::<String>().cloned();
    Some(text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default())
}

#[test]
fn each_injected_bug_is_found() {
    if let Ok(name) = std::env::var("LEADERLESS_BUG") {
        return survey(Bug::named(&name).expect("LEADERLESS_BUG is the name of a bug"));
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
    let seeds = std::env::var("LEADERLESS_SEEDS")
        .map_or(DEFAULT_SEEDS, |n| n.parse().expect("LEADERLESS_SEEDS is a number"));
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
