//! Draws the Redis keyspace and the skew of wall clocks.
//!
//! **Invariant:** this module has its own random streams. It changes nothing else of a scenario,
//! except that calls become Redis commands, and can begin earlier in a keyspace with shards.

use super::choice::{Range, banded, either_way, subset, weighted, within};
use super::classes::Workload;
use super::{ALONE_ONE_OF, operations};
use crate::scenario::{ApiCall, Keyspace, Operation, RedisSettings, Scenario};
use quorate_node::declaration::{Durability, Level};
use quorate_types::Rng;
use std::collections::BTreeSet;

const LEVELS: [(u64, Level); 2] = [(3, Level::Linearizable), (2, Level::Sequential)];
/// 1 of this many clusters has a Redis keyspace.
const SERVED_ONE_IN: u64 = 8;
/// 1 of this many Redis keyspaces acknowledges writes before they are on disk.
const FROM_MEMORY_ONE_IN: u64 = 3;
/// 1 of this many sequential keyspaces limits the staleness of its reads, to `STALENESS_MS`.
const BOUNDED_ONE_IN: u64 = 2;
const STALENESS_MS: [(u64, Range); 2] = [(1, (1, 20)), (1, (20, 500))];
/// The skew of wall clocks: none, as with a time server, or as without one.
const SKEW_MS: [(u64, Range); 3] = [(2, (0, 0)), (3, (1, 50)), (1, (50, 3_000))];
/// In 1 of this many of these runs, some clients use the default keyspace.
const BOTH_ONE_OF: u64 = 2;
/// Number of these clients.
const ETCD_CLIENTS: u64 = 2;
/// All other clients, including operators, have lower numbers.
const LAST_OTHER: u64 = 200;
/// 1 of this many runs with several regions has a preferred region for the leader.
const LEADER_REGION_ONE_OF: u64 = 2;
/// 1 of this many Redis keyspaces is a cache, with `MAX_MEMORY` bytes.
const CACHE_ONE_OF: u64 = 4;
/// Enough for a few keys.
const MAX_MEMORY: Range = (200, 2_000);
/// 1 of this many linearizable keyspaces is sharded.
const SHARDED_ONE_OF: u64 = 3;
/// In larger clusters, 1 of this many sharded keyspaces stores each shard on only three nodes.
const PLACED_ONE_OF: u64 = 2;
const SHARDS: [(u64, u16); 3] = [(2, 2), (2, 3), (1, 8)];
/// In 1 of this many sharded keyspaces, clients send in bursts: all calls within `CROWD_US` begin
/// at once.
const CROWDED_ONE_OF: u64 = 2;
const CROWD_US: Range = (100_000, 1_000_000);
/// 1 of this many Redis keyspaces has clients that cache values.
const TRACKED_ONE_OF: u64 = 3;
/// The seeds of this module's random streams.
const OWN: u64 = 0x0062_6f61_7264_7321;
const REGION: u64 = 0x7265_6769_6f6e_7321;
const CACHE: u64 = 0x6361_6368_6573_2121;
const CROWD: u64 = 0x6372_6f77_6473_2121;
const TRACKING: u64 = 0x7472_6163_6b69_6e67;
const FAN_OUT: u64 = 0x7061_7274_7321_2121;

/// Whether the workloads require a Redis keyspace (true) or exclude it (false).
pub fn implied(workloads: &BTreeSet<Workload>) -> Option<bool> {
    let fits = |keyspace| workloads.iter().any(|workload| workload.is_understood(keyspace));
    match (fits(Keyspace::Redis), fits(Keyspace::Default)) {
        (true, false) => Some(true),
        (false, true) => Some(false),
        _ => None,
    }
}

/// Adds clients that use the default keyspace beside a Redis keyspace, if the seed has some.
/// Returns their numbers.
pub fn add_etcd_clients(
    seed: u64,
    request: Option<bool>,
    nodes: u64,
    faulty_us: u64,
    requested: &BTreeSet<Workload>,
    operations: &mut Vec<Operation>,
) -> Vec<u64> {
    let mut rng = Rng::new(Rng::new(seed ^ OWN).next_u64()).fork();
    let drawn = rng.chance(1, BOTH_ONE_OF);
    let possible = super::possible(requested, Keyspace::Default);
    if !request.unwrap_or(drawn) || possible.is_empty() {
        return Vec::new();
    }
    let workloads = subset(&mut rng, &possible, ALONE_ONE_OF);
    let mut own = operations::draw(&mut rng, nodes, faulty_us, &workloads);
    operations::bound_staleness(seed, &mut own);
    own.iter_mut()
        .for_each(|operation| operation.client = LAST_OTHER + 1 + operation.client % ETCD_CLIENTS);
    operations.append(&mut own);
    operations.sort_by_key(|operation| operation.at_us);
    (LAST_OTHER + 1..=LAST_OTHER + ETCD_CLIENTS).collect()
}

/// Starts many calls at once, in some seeds. Cross-shard transactions conflict only for a few
/// milliseconds, so calls that are spread over seconds rarely overlap.
pub fn crowd(seed: u64, redis: Option<&RedisSettings>, operations: &mut [Operation]) {
    let mut rng = Rng::new(Rng::new(seed ^ CROWD).next_u64());
    if redis.is_some_and(|redis| redis.shards.is_some()) && rng.chance(1, CROWDED_ONE_OF) {
        let crowd_us = within(&mut rng, CROWD_US);
        operations.iter_mut().for_each(|operation| operation.at_us -= operation.at_us % crowd_us);
    }
}

/// After each call for a register, its client reads it on the same connection, and then on any
/// host.
pub fn add_stale_reads(rng: &mut Rng, scenario: &mut Scenario) {
    for operation in std::mem::take(&mut scenario.operations) {
        scenario.operations.push(operation.clone());
        if let ApiCall::Get { key } | ApiCall::Put { key, .. } | ApiCall::Delete { key, .. } =
            operation.call
            && scenario.keyspace_of(operation.client) == Keyspace::Redis
        {
            for node in [operation.node, 1 + rng.below(scenario.hosts())] {
                let max_staleness_ms = banded(rng, &[(1, (1, 100)), (1, (100, 3_000))]);
                scenario.operations.push(Operation {
                    node,
                    call: ApiCall::GetRecent { key, max_staleness_ms },
                    ..operation
                });
            }
        }
    }
}

/// Replaces local reads: with Redis data, the level of the keyspace determines which node serves a
/// read, not the client.
pub fn read_only_redis(operations: &mut [Operation]) {
    for operation in operations {
        if let ApiCall::GetLocal { key } = operation.call {
            operation.call = ApiCall::Get { key };
        }
    }
}

/// The Redis keyspace of a cluster with `nodes` nodes, if the seed has one. `request` and `sharded`
/// override what the seed decides.
pub fn draw(
    seed: u64,
    request: Option<bool>,
    sharded: Option<bool>,
    nodes: u64,
) -> Option<RedisSettings> {
    let mut rng = Rng::new(Rng::new(seed ^ OWN).next_u64());
    let level = weighted(&mut rng, &LEVELS);

    let band = weighted(&mut rng, &SKEW_MS);
    let skew = |rng: &mut Rng| {
        let size = banded(rng, &[(1, band)]);
        either_way(rng, size)
    };
    let skews_ms: Vec<i64> = (0..nodes).map(|_| skew(&mut rng)).collect();
    let skews_ms = if skews_ms.iter().all(|skew_ms| *skew_ms == 0) { Vec::new() } else { skews_ms };

    let is_served = rng.chance(1, SERVED_ONE_IN);
    let durability =
        if rng.chance(1, FROM_MEMORY_ONE_IN) { Durability::Memory } else { Durability::Disk };
    let staleness_ms = u32::try_from(banded(&mut rng, &STALENESS_MS)).ok();
    let is_bounded = rng.chance(1, BOUNDED_ONE_IN) && level == Level::Sequential;
    let max_staleness_ms = staleness_ms.filter(|_| is_bounded);

    let mut cache = Rng::new(Rng::new(seed ^ CACHE).next_u64());
    let is_cache = cache.chance(1, CACHE_ONE_OF);
    let maxmemory = u32::try_from(within(&mut cache, MAX_MEMORY)).ok().filter(|_| is_cache);

    let mut fan_out = Rng::new(Rng::new(seed ^ FAN_OUT).next_u64());
    let is_sharded =
        sharded.unwrap_or(fan_out.chance(1, SHARDED_ONE_OF)) && level == Level::Linearizable;
    let shards = is_sharded.then(|| weighted(&mut fan_out, &SHARDS));
    let is_placed = is_sharded && nodes > 3 && fan_out.chance(1, PLACED_ONE_OF);
    let replicas = is_placed.then_some(3);
    // The limit is split among the shards.
    let maxmemory = maxmemory.map(|bytes| bytes * u32::from(shards.unwrap_or(1)));

    let leader_region = None;
    let tracking = Rng::new(Rng::new(seed ^ TRACKING).next_u64()).chance(1, TRACKED_ONE_OF);
    let settings = RedisSettings {
        level,
        durability,
        max_staleness_ms,
        leader_region,
        maxmemory,
        shards,
        replicas,
        tracking,
        skews_ms,
    };
    request.unwrap_or(is_served).then_some(settings)
}

/// The preferred region of the leader, if the seed has one. `regions` are those of the initial
/// members.
pub fn leader_region(seed: u64, regions: &[u64]) -> Option<u64> {
    let mut rng = Rng::new(Rng::new(seed ^ REGION).next_u64());
    let is_declared = rng.chance(1, LEADER_REGION_ONE_OF);
    regions.get(rng.below(regions.len().max(1) as u64) as usize).copied().filter(|_| is_declared)
}
