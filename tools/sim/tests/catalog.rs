//! Tests runs in which an operator changes keyspaces.

use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::scenario::{ChangeKind, Keyspace, KeyspaceChange};
use quorate_sim::shrink::{self, Options};
use quorate_sim::{Invariant, Scenario, Violation, run};
use quorate_testkit::seeds;
use quorate_types::Time;

/// One keyspace from its creation to its successor. Of the calls, the first, the third and the last
/// are refused.
const LIFE: &str = r#"
format = 1
nodes = 3
timing_seed = 1
faulty_ms = 5000
healing_ms = 6000
core = [1, 2, 3]
redis = { level = "sequential" }
catalog = [
  { at_us = 1000000, node = 1, keyspace = "redis", change = "create" },
  { at_us = 2000000, node = 2, keyspace = "redis", change = { alter = { level = "linearizable" } } },
  { at_us = 2500000, node = 3, keyspace = "redis", change = { delete = { keep_s = 60 } } },
  { at_us = 3000000, node = 1, keyspace = "redis", change = "undelete" },
  { at_us = 3500000, node = 2, keyspace = "redis", change = { delete = { keep_s = 0 } } },
  { at_us = 4500000, node = 3, keyspace = "redis", change = "create" },
]
operations = [
  { at_us = 900000, client = 1, node = 1, call = "put", key = 1, value = 1 },
  { at_us = 1800000, client = 1, node = 1, call = "put", key = 1, value = 2 },
  { at_us = 2800000, client = 1, node = 2, call = "put", key = 1, value = 3 },
  { at_us = 3300000, client = 2, node = 3, call = "get", key = 1 },
  { at_us = 4400000, client = 2, node = 3, call = "get", key = 1 },
]
"#;

fn life() -> Scenario {
    Scenario::from_toml(LIFE).expect("a valid scenario")
}

#[test]
fn a_keyspace_serves_clients_only_while_it_exists() {
    let outcome = run(&life(), false);
    assert_eq!(outcome.violation, None);
    assert_eq!((outcome.counts.done, outcome.counts.failed, outcome.counts.unknown), (2, 3, 0));
    for (point, count) in [
        ("sim: a keyspace was created while the cluster ran", 2),
        // Each node does so for the alter, and for the undeletion.
        ("sim: a node passed a new declaration to its shards", 6),
        ("sim: a deleted keyspace was restored", 1),
        ("sim: a node closed the shards of a purged keyspace", 3),
    ] {
        assert_eq!(outcome.coverage.get(point), Some(&count), "{point}");
    }
}

#[test]
fn only_keyspaces_of_the_scenario_can_change() {
    for name in ["causal", "default"] {
        let text = LIFE.replacen("keyspace = \"redis\"", &format!("keyspace = \"{name}\""), 1);
        let error = Scenario::from_toml(&text).expect_err("it is invalid").to_string();
        assert!(error.contains(&format!("no keyspace `{name}` with Redis data")), "{error}");
    }
}

#[test]
fn guarantees_hold_while_keyspaces_change() {
    for seed in seeds(8) {
        let redis = Some(seed % 2 == 0);
        let leaderless = Some(seed % 2 == 1);
        let options =
            DrawOptions { redis, leaderless, catalog: Some(true), ..DrawOptions::with([]) };
        let scenario =
            draw(seed, &DrawOptions { nodes: Some(3), faulty_ms: Some(1_500), ..options });
        assert!(!scenario.catalog.is_empty());
        assert_eq!(Scenario::from_toml(&scenario.to_toml()).as_ref(), Ok(&scenario));
        assert_eq!(run(&scenario, false).violation, None, "seed {seed}");
    }
}

#[test]
fn minimizing_keeps_only_the_necessary_changes() {
    let violation =
        Violation { invariant: Invariant::Catalog, description: String::new(), at: Time(0) };
    let mut fails = |scenario: &Scenario| {
        scenario
            .catalog
            .iter()
            .any(|planned| planned.change == ChangeKind::Undelete)
            .then(|| violation.clone())
    };
    let shrunk =
        shrink::shrink(life(), Invariant::Catalog, &mut fails, &Options::default(), &mut |_| {});
    let left = KeyspaceChange {
        at_us: 0,
        node: 1,
        keyspace: Keyspace::Redis,
        change: ChangeKind::Undelete,
    };
    assert_eq!(shrunk.expect("it fails").scenario.catalog, [left]);
}
