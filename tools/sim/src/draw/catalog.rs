//! Draws the changes that an operator makes to the keyspaces with Redis data.
//!
//! **Invariant:** this module has its own random stream. It changes nothing else of a scenario,
//! unless the Redis keyspace gets its durability in memory. Then the faults are limited as if it
//! had started like that.

use super::choice::{Range, banded, one, weighted, within};
use super::{DrawOptions, FaultClass};
use crate::scenario::{
    Alteration, ChangeKind, Keyspace, KeyspaceChange, LeaderlessSettings, Scenario,
};
use quorate_node::declaration::{Durability, Level};
use quorate_types::Rng;

/// 1 of this many runs with Redis data changes its keyspaces.
const ONE_OF: u64 = 4;
/// The number of changes of a keyspace.
const CHANGES: Range = (2, 12);
/// 1 of this many changes follows the one before within `SOON_US`, when that is often not complete.
const SOON_ONE_OF: u64 = 4;
const SOON_US: [(u64, Range); 2] = [(1, (0, 5_000)), (2, (5_000, 100_000))];
/// The cluster starts without 1 of this many keyspaces.
const LATER_ONE_OF: u64 = 4;
/// 1 of this many keyspaces is deleted sometimes, and the durability of as many changes.
const DELETED_ONE_OF: u64 = 2;
const DURABILITY_ONE_OF: u64 = 2;
/// 1 of this many changes of such a keyspace is a deletion.
const DELETE_ONE_OF: u64 = 3;
const KEEP_S: [(u64, u32); 3] = [(6, 86_400), (1, 1), (1, 0)];
const AFTER_DELETE: [(u64, ChangeKind); 3] =
    [(6, ChangeKind::Undelete), (2, ChangeKind::Purge), (1, ChangeKind::Create)];
const STALENESS_MS: Range = (1, 500);
/// The seed of this module's random stream.
const OWN: u64 = 0x6361_7461_6c6f_6721;

pub fn add(seed: u64, options: &DrawOptions, scenario: &mut Scenario) {
    let rng = &mut Rng::new(Rng::new(seed ^ OWN).next_u64());
    let is_drawn = rng.chance(1, ONE_OF);
    if !options.catalog.unwrap_or(is_drawn) {
        return;
    }
    let redis = scenario.redis.iter().map(|_| Keyspace::Redis);
    let keyspaces = redis.chain(scenario.leaderless.iter().map(LeaderlessSettings::keyspace));
    scenario.catalog = keyspaces.flat_map(|keyspace| changes(rng, keyspace, scenario)).collect();
    scenario.catalog.sort_by_key(|change| change.at_us);
    limit_faults(scenario);
    if !scenario.catalog.is_empty() {
        scenario.note += "; keyspaces change";
    }
}

/// Shards with a leader that acknowledge from memory promise nothing if a node loses its unsynced
/// log while another one is away.
pub(super) fn limit_faults(scenario: &mut Scenario) {
    let gets_leader =
        |keyspace: &Keyspace| scenario.conversions(*keyspace).any(|to| to.level.has_leader());
    let converted =
        scenario.leaderless.iter().map(LeaderlessSettings::keyspace).filter(gets_leader);
    // The conversion itself declares them as durable.
    let mut altered = converted.filter(|keyspace| {
        scenario.is_altered(*keyspace, |to| to.durability == Some(Durability::Memory))
    });
    if altered.next().is_some() || scenario.may_be_in_memory(Keyspace::Redis) {
        scenario.faults.retain(|fault| !FaultClass::of(&fault.kind).loses_unsynced());
        scenario.core = (1..=scenario.hosts()).collect();
    }
}

fn changes(rng: &mut Rng, keyspace: Keyspace, scenario: &Scenario) -> Vec<KeyspaceChange> {
    let is_deleted = rng.chance(1, DELETED_ONE_OF);
    let changes_durability = rng.chance(1, DURABILITY_ONE_OF);
    // As after a purge, the keyspace does not exist.
    let mut last = if rng.chance(1, LATER_ONE_OF) { ChangeKind::Purge } else { ChangeKind::Create };
    let times = times(rng, 1_000 * scenario.faulty_ms);
    let change = |at_us| {
        last = match last {
            ChangeKind::Purge => ChangeKind::Create,
            ChangeKind::Delete { .. } => weighted(rng, &AFTER_DELETE),
            _ if is_deleted && rng.chance(1, DELETE_ONE_OF) => {
                ChangeKind::Delete { keep_s: weighted(rng, &KEEP_S) }
            }
            _ => ChangeKind::Alter(alteration(rng, keyspace, changes_durability, scenario)),
        };
        KeyspaceChange { at_us, node: rng.between(1, scenario.nodes), keyspace, change: last }
    };
    times.into_iter().map(change).collect()
}

/// The times of the changes of one keyspace, in order.
fn times(rng: &mut Rng, faulty_us: u64) -> Vec<u64> {
    let mut times: Vec<u64> = Vec::new();
    for _ in 0..within(rng, CHANGES) {
        let soon = times
            .last()
            .filter(|_| rng.chance(1, SOON_ONE_OF))
            .map(|at_us| at_us + banded(rng, &SOON_US));
        times.push(soon.unwrap_or_else(|| rng.below(faulty_us)).min(faulty_us - 1));
    }
    times.sort_unstable();
    times
}

fn alteration(
    rng: &mut Rng,
    keyspace: Keyspace,
    changes_durability: bool,
    scenario: &Scenario,
) -> Alteration {
    let durability = changes_durability.then(|| one(rng, &Durability::ALL));
    if changes_durability && rng.chance(1, 2) {
        return Alteration { durability, ..Alteration::default() };
    }

    // Only one level of each kind can have shards.
    let Some(settings) =
        scenario.leaderless.iter().find(|settings| settings.keyspace() == keyspace)
    else {
        let is_sharded = scenario.redis.as_ref().is_some_and(|redis| redis.shards.is_some());
        let level =
            if is_sharded || rng.chance(1, 2) { Level::Linearizable } else { Level::Sequential };
        let is_bounded = level == Level::Sequential && rng.chance(1, 2);
        let max_staleness_ms = is_bounded.then(|| within(rng, STALENESS_MS) as u32);
        return Alteration {
            level: Some(level),
            max_staleness_ms,
            durability,
            ..Alteration::default()
        };
    };

    let level = if settings.replicas.is_some() || rng.chance(1, 2) {
        Level::Eventual
    } else {
        Level::Causal
    };
    let nodes = settings.replicas.map_or(scenario.hosts(), u64::from);
    let writes = rng.chance(1, 2).then(|| rng.between(1, nodes) as u8);
    let reads = (level == Level::Eventual && rng.chance(1, 2)).then(|| rng.between(1, nodes) as u8);
    Alteration {
        level: Some(level),
        max_staleness_ms: None,
        durability,
        writes,
        reads,
        replicas: None,
    }
}
