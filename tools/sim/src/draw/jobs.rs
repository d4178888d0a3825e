//! Draws jobs: conversions, copies, undos, replacements of members, and their cancellation.
//!
//! A job takes some tens of milliseconds, so calls and faults that are spread over seconds would
//! rarely meet one. Jobs are therefore requested just before faults, and the calls after a request
//! follow each other faster.

use super::choice::{Range, banded, one, weighted, within};
use super::{DrawOptions, Feature};
use crate::scenario::{ChangeKind, Keyspace, KeyspaceChange, Layout, LeaderlessSettings, Scenario};
use quorate_node::declaration::Level;
use quorate_types::Rng;

const JOBS: Range = (1, 4);
/// How long before a fault a job is requested.
const LEAD_US: [(u64, Range); 2] = [(2, (0, 100_000)), (1, (100_000, 500_000))];
/// The calls of up to this time after the request begin within `DENSE_US`.
const GATHERED_US: u64 = 2_000_000;
const DENSE_US: [(u64, Range); 2] = [(2, (50_000, 300_000)), (1, (300_000, 1_500_000))];
/// 1 of this many jobs is a copy, and 1 of this many is canceled after `CANCEL_US`.
const COPY_ONE_OF: u64 = 4;
const CANCELED_ONE_OF: u64 = 5;
const CANCEL_US: [(u64, Range); 2] = [(3, (0, 100_000)), (1, (100_000, 500_000))];
/// In 1 of this many runs each: a silent member is marked as dead, an operator splits shards,
/// controllers do that, an operator changes other settings, there are keyspaces without a leader,
/// and, without the first two, clients use etcd keys.
const ALSO_ONE_OF: u64 = 4;
/// With these factors, shards with a few hundred or a few thousand bytes split.
const SIZE_FACTORS: [u64; 2] = [1 << 18, 1 << 21];
/// 1 of this many runs with Redis data also restores some keys in place. All other runs do.
const UNDO_ONE_OF: u64 = 4;
const SHARDS: [(u64, u16); 4] = [(1, 1), (3, 2), (2, 3), (1, 8)];
/// The seeds of this module's random streams.
const OPTIONS: u64 = 0x6f70_7469_6f6e_7321;
const OWN: u64 = 0x6a6f_6273_2121_2121;

/// The options for the rest of the scenario.
pub(super) fn options(seed: u64, given: &DrawOptions) -> DrawOptions {
    let mut rng = Rng::new(Rng::new(seed ^ OPTIONS).next_u64());
    let [repair, splits, catalog, leaderless] = [(); 4].map(|()| rng.chance(1, ALSO_ONE_OF));

    let mut features = given.features.clone().unwrap_or_default();
    if repair && given.nodes.is_none() && given.new_members != Some(0) {
        features.insert(Feature::Repair);
    }
    if splits && given.sharded.is_none() {
        features.insert(Feature::Splits);
    }

    let needs_redis = repair || splits || given.has(Feature::Repair) || given.has(Feature::Splits);
    DrawOptions {
        features: Some(features),
        catalog: given.catalog.or(Some(catalog)),
        redis: given.redis.or(Some(needs_redis || !rng.chance(1, ALSO_ONE_OF))),
        leaderless: given.leaderless.or(Some(leaderless)),
        broken_link: Some(false),
        ..given.clone()
    }
}

pub(super) fn add(seed: u64, scenario: &mut Scenario) {
    let rng = &mut Rng::new(Rng::new(seed ^ OWN).next_u64());

    // After a purge, an undeletion would bring back the data from before a conversion.
    scenario.catalog.retain(|planned| planned.change != ChangeKind::Purge);
    for planned in &mut scenario.catalog {
        if let ChangeKind::Delete { keep_s } = &mut planned.change {
            *keep_s = u32::MAX;
        }
    }
    // A conversion closes the connections of such clients.
    if let Some(redis) = &mut scenario.redis {
        redis.tracking = false;
    }

    let redis = scenario.redis.iter().map(|_| Keyspace::Redis);
    let keyspaces: Vec<Keyspace> =
        redis.chain(scenario.leaderless.iter().map(LeaderlessSettings::keyspace)).collect();
    // A keyspace without a leader would lose the writes that only the lost nodes have.
    let loses_nodes = !scenario.settings.lost_nodes.is_empty();
    for keyspace in keyspaces {
        for at_us in times(rng, scenario) {
            gather_calls(rng, at_us, keyspace, scenario);
            // A copy does not use this layout. Recorded seeds depend on the draw nevertheless.
            let layout = layout(rng, keyspace == Keyspace::Redis);
            let change = match rng.chance(1, COPY_ONE_OF) {
                true => ChangeKind::Copy(self::layout(rng, loses_nodes)),
                false => ChangeKind::Convert(layout),
            };
            request(rng, at_us, keyspace, change, scenario);
        }
    }

    // While disks heal, the further hosts stand for machines that rejoin.
    if scenario.new_members > 0 && !scenario.settings.healing && rng.chance(1, 2) {
        let change =
            ChangeKind::Replace { old: rng.between(1, scenario.nodes), new: scenario.hosts() };
        let at_us = times(rng, scenario)[0];
        request(rng, at_us, Keyspace::Default, change, scenario);
    }

    if rng.chance(1, ALSO_ONE_OF) {
        scenario.settings.size_factor = one(rng, &SIZE_FACTORS);
    }
    // Controllers decide by what the monitor knows, so half of these runs have all of its
    // protocols.
    if rng.chance(1, 2) {
        scenario.settings.failure_detector = true;
        scenario.settings.detours = true;
    }

    if scenario.redis.is_none() || rng.chance(1, UNDO_ONE_OF) {
        let keyspace = if scenario.redis.is_some() { Keyspace::Redis } else { Keyspace::Default };
        for at_us in times(rng, scenario) {
            let change = ChangeKind::Undo { missing: rng.chance(1, 2) };
            request(rng, at_us, keyspace, change, scenario);
        }
    }

    super::catalog::limit_faults(scenario);
    scenario.catalog.sort_by_key(|change| change.at_us);
    scenario.operations.sort_by_key(|operation| operation.at_us);
}

fn times(rng: &mut Rng, scenario: &Scenario) -> Vec<u64> {
    let faults = &scenario.faults;
    let count = within(rng, JOBS);
    let time = |_| match faults.get(rng.below(3 * faults.len() as u64 / 2 + 1) as usize) {
        Some(fault) => fault.at_us.saturating_sub(banded(rng, &LEAD_US)),
        None => rng.below(1_000 * scenario.faulty_ms),
    };
    (0..count).map(time).collect()
}

fn gather_calls(rng: &mut Rng, at_us: u64, keyspace: Keyspace, scenario: &mut Scenario) {
    let dense_us = banded(rng, &DENSE_US);
    let mut operations = std::mem::take(&mut scenario.operations);
    for call in operations.iter_mut().filter(|call| scenario.keyspace_of(call.client) == keyspace) {
        if (at_us..at_us + GATHERED_US).contains(&call.at_us) {
            call.at_us = at_us + (call.at_us - at_us) * dense_us / GATHERED_US;
        }
    }
    scenario.operations = operations;
}

fn layout(rng: &mut Rng, needs_leader: bool) -> Layout {
    let levels = [
        Level::Linearizable,
        Level::Linearizable,
        Level::Sequential,
        Level::Causal,
        Level::Eventual,
        Level::Eventual,
    ];
    let level = one(rng, &levels[..if needs_leader { 3 } else { levels.len() }]);
    let count = weighted(rng, &SHARDS);
    let (shards, replicas) = match (level, rng.below(3)) {
        (Level::Linearizable, 0) => (Some(count.max(2)), None),
        (Level::Linearizable | Level::Eventual, 1) => (Some(count), Some(3)),
        _ => (None, None),
    };
    Layout { level, shards, replicas }
}

/// Adds the request of a job, and sometimes its cancellation.
fn request(
    rng: &mut Rng,
    at_us: u64,
    keyspace: Keyspace,
    change: ChangeKind,
    scenario: &mut Scenario,
) {
    let cancel_us = (at_us + banded(rng, &CANCEL_US)).min(1_000 * scenario.faulty_ms - 1);
    let cancel = rng.chance(1, CANCELED_ONE_OF).then_some((cancel_us, ChangeKind::Cancel));
    for (at_us, change) in [(at_us, change)].into_iter().chain(cancel) {
        scenario.catalog.push(KeyspaceChange {
            at_us,
            node: rng.between(1, scenario.nodes),
            keyspace,
            change,
        });
    }
}
