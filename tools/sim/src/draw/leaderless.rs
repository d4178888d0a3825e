//! Draws leaderless keyspaces and the calls of their clients.
//!
//! **Invariant:** this module has its own random streams, so it does not change the rest of a
//! scenario.

use super::choice::{Range, subset, weighted, within};
use super::classes::FaultClass;
use super::membership::spread;
use super::redis::read_only_redis;
use super::{ALONE_ONE_OF, DrawOptions, operations, possible};
use crate::scenario::{Fault, FaultKind, Keyspace, LeaderlessSettings, Operation, Target};
use quorate_node::declaration::{Durability, Level};
use quorate_types::Rng;
use std::collections::BTreeSet;

/// 1 of this many clusters has leaderless keyspaces.
const ONE_OF: u64 = 8;
const LEVELS: [(u64, &[Level]); 3] =
    [(2, &[Level::Causal]), (2, &[Level::Eventual]), (1, &[Level::Causal, Level::Eventual])];
/// 1 of this many keyspaces acknowledges writes before they are on disk.
const FROM_MEMORY_ONE_OF: u64 = 4;
/// In 1 of this many eventual keyspaces, reads can miss acknowledged writes.
const STALE_ONE_OF: u64 = 3;
const CLIENTS: Range = (2, 5);
/// In 1 of this many clusters, disks are replaced by copies of this age.
const OLD_COPIES_ONE_OF: u64 = 3;
const OLD_COPY_US: Range = (50_000, 2_000_000);
/// The clients of the first keyspace have numbers above this one, and those of the second one start
/// `APART` later. All other clients have lower numbers.
const LAST_OTHER: u64 = 300;
const APART: u64 = 100;
/// 1 of this many eventual keyspaces is sharded over the nodes.
const SHARDED_ONE_OF: u64 = 2;
const SHARDS: [(u64, u8); 3] = [(2, 1), (1, 2), (1, 3)];
const REPLICAS: [(u64, u64); 2] = [(1, 2), (2, 3)];
/// The seeds of this module's random streams.
const OWN: u64 = 0x6c65_6164_6572_6c73;
const OLD_COPIES: u64 = 0x6f6c_6463_6f70_6965;
const PRESENCE: u64 = 0x7072_6573_656e_6365;
const FAN_OUT: u64 = 0x6469_7669_7369_6f6e;

/// Adds faults that start a node from an old copy of its replicas, in some clusters where the data
/// never moves.
pub fn add_old_copies(
    seed: u64,
    nodes: u64,
    new_members: u64,
    faulty_us: u64,
    options: &DrawOptions,
    keyspaces: &[LeaderlessSettings],
    mut faults: Vec<Fault>,
) -> Vec<Fault> {
    let mut rng = Rng::new(Rng::new(seed ^ OLD_COPIES).next_u64());
    let data_moves =
        new_members > 0 || keyspaces.iter().any(|keyspace| keyspace.replicas.is_some());
    let is_possible =
        !keyspaces.is_empty() && !data_moves && options.faults.contains(&FaultClass::Crash);
    if is_possible && rng.chance(1, OLD_COPIES_ONE_OF) {
        // Two outdated replicas would query each other for seconds, longer than a healed cluster
        // may take.
        let target = Target::Node(rng.between(1, nodes));
        for _ in 0..rng.between(1, 3) {
            let at_us = rng.below(faulty_us / 2);
            let for_us = within(&mut rng, OLD_COPY_US);
            let kind = FaultKind::OldCopy { target };
            faults.push(Fault { at_us, for_us, kind });
        }
        faults.sort_by_key(|fault| fault.at_us);
    }
    faults
}

/// The leaderless keyspaces of a cluster. The options override what the seed decides. Adds the
/// calls of their clients to `calls`.
pub fn draw(
    seed: u64,
    options: &DrawOptions,
    nodes: u64,
    new_members: u64,
    faulty_us: u64,
    calls: &mut Vec<Operation>,
) -> Vec<LeaderlessSettings> {
    let mut rng = Rng::new(Rng::new(seed ^ OWN).next_u64());
    let DrawOptions { leaderless: requested, sharded, .. } = *options;
    let possible = possible(&options.workloads, Keyspace::Causal);
    let is_requested = requested.unwrap_or_else(|| Rng::new(seed ^ PRESENCE).chance(1, ONE_OF));
    if !is_requested || possible.is_empty() {
        return Vec::new();
    }
    let mut keyspaces = Vec::new();
    for (position, level) in (0..).zip(weighted(&mut rng, &LEVELS)) {
        let workloads = subset(&mut rng, &possible, ALONE_ONE_OF);
        let last = within(&mut rng, CLIENTS);
        let before = LAST_OTHER + position * APART;
        let mut own = operations::draw(&mut rng, nodes, faulty_us, &workloads);
        if new_members > 0 {
            own = spread(&mut rng, nodes, new_members, 0, own);
        }
        own.retain(|operation| operation.client <= last);
        own.iter_mut().for_each(|operation| operation.client += before);
        read_only_redis(&mut own);
        let clients: BTreeSet<u64> = own.iter().map(|operation| operation.client).collect();
        calls.append(&mut own);
        let hosts = nodes + new_members;
        let mut settings = settings(&mut rng, *level, hosts, clients.into_iter().collect());
        if *level == Level::Eventual {
            add_shards(seed, sharded, hosts, &mut settings);
        }
        keyspaces.push(settings);
    }
    calls.sort_by_key(|operation| operation.at_us);
    keyspaces
}

fn settings(rng: &mut Rng, level: Level, nodes: u64, clients: Vec<u64>) -> LeaderlessSettings {
    let durability =
        if rng.chance(1, FROM_MEMORY_ONE_OF) { Durability::Memory } else { Durability::Disk };
    let writes = rng.between(1, nodes);
    // Reads and writes overlap: their sum is the number of nodes plus 1.
    let reads = if rng.chance(1, STALE_ONE_OF) { 1 } else { nodes + 1 - writes };
    let reads = if level == Level::Eventual { reads } else { 1 };
    let writes = writes as u8;
    let reads = reads as u8;
    let session_tokens = rng.clone().chance(1, 2);
    LeaderlessSettings {
        level,
        durability,
        writes,
        reads,
        replicas: None,
        shards: 1,
        session_tokens,
        clients,
    }
}

/// Stores each shard on only some of the hosts, if there are enough.
fn add_shards(seed: u64, requested: Option<bool>, hosts: u64, settings: &mut LeaderlessSettings) {
    let mut rng = Rng::new(Rng::new(seed ^ FAN_OUT).next_u64());
    let drawn = rng.chance(1, SHARDED_ONE_OF);
    let replicas = weighted(&mut rng, &REPLICAS).min(hosts - 1);
    if requested.unwrap_or(drawn) && replicas > 1 {
        let writes = rng.between(1, replicas);
        settings.writes = writes as u8;
        settings.reads = if settings.reads > 1 { (replicas + 1 - writes) as u8 } else { 1 };
        settings.replicas = Some(replicas as u8);
        settings.shards = weighted(&mut rng, &SHARDS);
    }
}
