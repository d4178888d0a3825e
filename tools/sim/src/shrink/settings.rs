//! Resets settings to their defaults.
//!
//! First all settings together, then each table, then each number. The settings that remain are
//! necessary for the violation.

use super::search::Search;
use crate::scenario::{
    Bounds, ClockSettings, DiskSettings, Keyspace, NetworkSettings, RedisSettings, Scenario,
    Settings,
};
use quorate_node::declaration::Level;
use toml::{Table, Value};

/// A timing seed below this value is not reduced further.
const SMALL_TIMING_SEED: u64 = 8;
/// The timeouts depend on one another, so they are reset together first.
const TIMES: [&str; 3] = ["heartbeat_ms", "election_min_ms", "election_max_ms"];

pub(super) fn simplify(search: &mut Search<'_>) {
    leave_keyspaces_out(search);

    attempt_redis(search, |redis| redis.skews_ms.clear());
    attempt_redis(search, |redis| redis.max_staleness_ms = None);
    attempt_redis(search, |redis| redis.leader_region = None);
    attempt_redis(search, |redis| redis.maxmemory = None);
    attempt_redis(search, |redis| redis.tracking = false);
    attempt_redis(search, |redis| redis.replicas = None);
    attempt_redis(search, |redis| (redis.shards, redis.replicas) = (None, None));
    attempt_redis(search, |redis| {
        (redis.level, redis.max_staleness_ms) = (Level::Linearizable, None);
    });

    attempt(search, |scenario| {
        for keyspace in &mut scenario.leaderless {
            (keyspace.replicas, keyspace.shards) = (None, 1);
        }
    });
    attempt(search, |scenario| {
        for keyspace in &mut scenario.leaderless {
            keyspace.shards = 1;
        }
    });

    let plain = Settings::plain(search.best().hosts());
    if search.best().settings == plain
        || search.attempt_with(|scenario| scenario.settings = plain.clone())
    {
        return;
    }

    let clocks = &plain.clocks;
    let tables: [&dyn Fn(&mut Settings); 4] = [
        &|settings| settings.clocks.clone_from(clocks),
        &|settings| settings.network = NetworkSettings::default(),
        &|settings| settings.disk = DiskSettings::default(),
        &|settings| settings.bounds = Bounds::default(),
    ];
    for make_plain in tables {
        attempt(search, |scenario| make_plain(&mut scenario.settings));
    }

    attempt(search, |scenario| {
        let old = scenario.settings.clone();
        scenario.settings = with_plain(old, |path| TIMES.contains(&path));
    });
    simplify_clocks(search);
    for path in paths(&table(&plain), "") {
        attempt(search, |scenario| {
            let old = scenario.settings.clone();
            scenario.settings = with_plain(old, |candidate| candidate == path);
        });
    }

    // These have no path, because they are absent when they have their default values.
    attempt(search, |scenario| scenario.settings.value_bytes = 0);
    attempt(search, |scenario| scenario.settings.stalls = false);
    attempt(search, |scenario| scenario.settings.failure_detector = false);
    attempt(search, |scenario| scenario.settings.detours = false);
    attempt(search, |scenario| scenario.settings.inline_steps = 0);
    attempt(search, |scenario| scenario.settings.workers.clear());
    attempt(search, |scenario| scenario.settings.backup = false);
    attempt(search, |scenario| scenario.settings.size_factor = 0);
    attempt(search, |scenario| scenario.settings.bulk_load = None);
    attempt(search, |scenario| scenario.settings.repair_after_ms = 0);
    attempt(search, |scenario| scenario.settings.lost_nodes.clear());
    attempt(search, |scenario| scenario.settings.lease_reads_ppm = None);
    attempt(search, |scenario| scenario.settings.network.regions.clear());
}

/// Tries a change to the settings of the Redis keyspace, if the scenario has one.
fn attempt_redis(search: &mut Search<'_>, change: fn(&mut RedisSettings)) {
    attempt(search, |scenario| {
        if let Some(redis) = &mut scenario.redis {
            change(redis);
        }
    });
}

/// Removes keyspaces with the calls of their clients.
fn leave_keyspaces_out(search: &mut Search<'_>) {
    for keyspace in Keyspace::ALL {
        attempt(search, |scenario| {
            let before = scenario.clone();
            let stays = |client, is_change| is_change || before.keyspace_of(client) != keyspace;
            scenario.leaderless.retain(|settings| settings.keyspace() != keyspace);
            scenario.catalog.retain(|change| change.keyspace != keyspace);
            if keyspace == Keyspace::Redis && scenario.redis.is_some() {
                scenario.redis = None;
                scenario.etcd_clients = Vec::new();
            }
            scenario.operations.retain(|operation| {
                stays(operation.client, operation.call.changed_member().is_some())
            });
        });
    }
}

fn simplify_clocks(search: &mut Search<'_>) {
    for position in 0..search.best().settings.clocks.len() {
        let plain = ClockSettings::default();
        let clock = |scenario: &mut Scenario, clock| scenario.settings.clocks[position] = clock;
        if attempt(search, |scenario| clock(scenario, plain)) {
            continue;
        }
        let now = search.best().settings.clocks[position];
        attempt(search, |scenario| clock(scenario, ClockSettings { drift_ppm: 0, ..now }));
        attempt(search, |scenario| {
            clock(scenario, ClockSettings { offset_ms: plain.offset_ms, ..now });
        });
    }
}

/// Tries the smallest values of the timing seed.
pub(super) fn smaller_timing_seed(search: &mut Search<'_>) {
    if search.best().timing_seed >= SMALL_TIMING_SEED {
        (0..SMALL_TIMING_SEED)
            .any(|timing_seed| attempt(search, |scenario| scenario.timing_seed = timing_seed));
    }
}

/// Runs the changed scenario, if it differs.
fn attempt(search: &mut Search<'_>, change: impl FnOnce(&mut Scenario)) -> bool {
    let mut candidate = search.best().clone();
    change(&mut candidate);
    candidate != *search.best() && search.attempt(candidate)
}

fn table(settings: &Settings) -> Table {
    Table::try_from(settings).expect("settings consist of numbers and tables")
}

/// The paths of all numbers, such as `network.base_us`.
fn paths(table: &Table, prefix: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (name, value) in table {
        match value {
            Value::Table(inner) => found.extend(paths(inner, &format!("{prefix}{name}."))),
            Value::Integer(_) => found.push(format!("{prefix}{name}")),
            _ => {}
        }
    }
    found
}

/// Resets the chosen numbers to their defaults.
fn with_plain(settings: Settings, is_chosen: impl Fn(&str) -> bool) -> Settings {
    let plain = table(&Settings::default());
    let mut mixed = table(&settings);
    for path in paths(&plain, "").iter().filter(|path| is_chosen(path)) {
        match path.split_once('.') {
            None => mixed[path.as_str()] = plain[path.as_str()].clone(),
            Some((outer, inner)) => mixed[outer][inner] = plain[outer][inner].clone(),
        }
    }
    mixed.try_into().unwrap_or(settings)
}
