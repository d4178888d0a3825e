//! Runs in which a member is silent for so long that its shards move, or in which several members
//! are lost.

use super::DrawOptions;
use crate::scenario::{Direction, Fault, FaultKind, Scenario, Target};
use quorate_membership::VOTERS_MAX;
use quorate_node::declaration::Durability;
use quorate_types::Rng;

/// The seed of this module's random stream.
const OWN: u64 = 0x7265_7061_6972_2121;
/// Enough for the failure detector, a mark, and its end.
const FAULTY_MS: u64 = 8_000;

/// The options for the rest of the scenario. As with other moves, no disk is damaged.
pub(super) fn options(seed: u64, given: &DrawOptions) -> DrawOptions {
    DrawOptions {
        nodes: given.nodes.or(Some(if seed % 8 == 7 { 7 } else { 4 + seed % 2 })),
        // The faults are then those that moves must survive.
        new_members: given.new_members.or(Some(1)),
        redis: given.redis.or(Some(true)),
        sharded: given.sharded.or(Some(true)),
        leaderless: given.leaderless.or(Some(seed % 4 < 2)),
        broken_link: Some(false),
        faulty_ms: given.faulty_ms.or(Some(FAULTY_MS)),
        faults: given.faults.iter().copied().filter(|class| !class.harms_disks()).collect(),
        ..given.clone()
    }
}

pub(super) fn add(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::new(seed ^ OWN);
    let faulty_us = 1000 * scenario.faulty_ms;
    scenario.settings.failure_detector = true;
    scenario.settings.repair_after_ms = rng.between(100, 1_000);
    scenario.core = (1..=scenario.hosts()).collect();
    if let Some(redis) = &mut scenario.redis {
        redis.replicas = redis.shards.map(|_| 3);
    }
    let target = Target::Node(1 + rng.below(scenario.nodes));
    let kind = match rng.below(3) {
        0 => FaultKind::Crash { target, after_effects: 0, power: false },
        1 => FaultKind::Pause { target },
        _ => FaultKind::Isolate { target, direction: Direction::Both },
    };
    let at_us = rng.below(faulty_us / 4);
    let for_us = rng.between(faulty_us / 4, 3 * faulty_us / 4);
    scenario.faults.push(Fault { at_us, for_us, kind });
    scenario.faults.sort_by_key(|fault| fault.at_us);
}

/// Keyspaces without a leader are left out, because they would lose writes.
pub(super) fn options_for_loss(seed: u64, given: &DrawOptions) -> DrawOptions {
    DrawOptions {
        nodes: given.nodes.or(Some(if seed % 8 == 7 { 7 } else { 5 })),
        new_members: Some(0),
        leaderless: Some(false),
        catalog: Some(false),
        faulty_ms: given.faulty_ms.or(Some(FAULTY_MS / 2)),
        ..options(0, given)
    }
}

/// Loses two nodes. Most larger clusters lose three of the first voters of the default keyspace.
pub(super) fn lose_nodes(seed: u64, scenario: &mut Scenario) {
    let loses_default = scenario.nodes >= 7 && !seed.is_multiple_of(3);
    let nodes = if loses_default { VOTERS_MAX.into() } else { scenario.nodes };
    let first = seed % nodes;
    let second = (first + 1 + seed / nodes % (nodes - 1)) % nodes;

    let pair = [1 + first, 1 + second];
    scenario.settings.lost_nodes = match loses_default {
        true => (1..=nodes).filter(|id| !pair.contains(id)).collect(),
        false => pair.into(),
    };
    scenario.core = (1..=scenario.hosts()).collect();
    if let Some(redis) = &mut scenario.redis {
        redis.replicas = redis.shards.map(|_| 3);
        redis.durability = Durability::Disk;
    }
}
