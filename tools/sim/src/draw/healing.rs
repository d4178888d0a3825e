//! Runs in which the disks of any nodes are damaged, emptied, rolled back and cloned. All nodes
//! must work in the end.

use super::DrawOptions;
use crate::scenario::{Fault, FaultKind, Scenario, Target, Wiped};
use quorate_node::declaration::Durability;
use quorate_types::Rng;

const OWN: u64 = 0x6865_616c_696e_6721;
/// Long enough for several repairs in a row.
const FAULTY_MS: u64 = 6_000;
/// The hosts that continue in place of those that have forgotten their votes.
const SUCCESSORS: u64 = 2;

pub(super) fn options(seed: u64, given: &DrawOptions) -> DrawOptions {
    let nodes = match (seed % 5, seed % 20) {
        (_, 19) => 7,
        (4, _) => 5,
        _ => 3,
    };
    DrawOptions {
        nodes: given.nodes.or(Some(nodes)),
        new_members: given.new_members.or(Some(if seed.is_multiple_of(3) {
            SUCCESSORS
        } else {
            0
        })),
        catalog: Some(false),
        broken_link: Some(false),
        faulty_ms: given.faulty_ms.or(Some(FAULTY_MS)),
        faults: given.faults.iter().copied().filter(|class| !class.harms_disks()).collect(),
        ..given.clone()
    }
}

pub(super) fn add(seed: u64, scenario: &mut Scenario) {
    let rng = &mut Rng::new(seed ^ OWN);
    scenario.settings.healing = true;
    scenario.core = (1..=scenario.hosts()).collect();
    scenario.operations.retain(|operation| operation.call.changed_member().is_none());
    scenario.faults.retain(|fault| !fault.kind.loses_data());
    // The fault model needs a second copy of everything, on a disk.
    if let Some(redis) = &mut scenario.redis {
        redis.replicas = redis.replicas.map(|replicas| replicas.max(3));
        redis.durability = Durability::Disk;
    }
    for keyspace in &mut scenario.leaderless {
        keyspace.replicas = keyspace.replicas.map(|replicas| replicas.max(3));
    }
    let faulty_us = 1000 * scenario.faulty_ms;
    for _ in 0..rng.between(2, 5) {
        let at_us = rng.between(faulty_us / 10, faulty_us - 1);
        let first = rng.below(scenario.nodes);
        let count = if rng.chance(1, 2) { 1 } else { rng.between(2, scenario.nodes) };
        for node in (first..first + count).map(|at| 1 + at % scenario.nodes) {
            let target =
                if count == 1 && rng.chance(1, 2) { Target::Leader } else { Target::Node(node) };
            let kind = if count == 1 {
                any_fault(rng, target, scenario.new_members > 0)
            } else {
                local_damage(rng, target)
            };
            scenario.faults.push(Fault { at_us, for_us: rng.between(1_000, 800_000), kind });
        }
    }
    match seed % 4 {
        1 | 3 if scenario.new_members > 0 => unmount(rng, scenario),
        0 if scenario.new_members > 0 => roll_back(rng, scenario),
        _ => {}
    }
    scenario.faults.sort_by_key(|fault| fault.at_us);
}

/// Two nodes start without their volumes at once, before any damage. The fault model may spare one.
fn unmount(rng: &mut Rng, scenario: &mut Scenario) {
    let faulty_us = 1000 * scenario.faulty_ms;
    let at_us = rng.between(faulty_us / 20, faulty_us / 10);
    let first = rng.below(scenario.nodes);
    for node in (first..first + SUCCESSORS).map(|at| 1 + at % scenario.nodes) {
        let for_us = rng.between(faulty_us / 20, faulty_us - at_us);
        let kind = FaultKind::Unmount { target: Target::Node(node) };
        scenario.faults.push(Fault { at_us, for_us, kind });
    }
}

/// A disk goes back in time. That happens early, because the fault model allows it only while no
/// other disk is damaged.
fn roll_back(rng: &mut Rng, scenario: &mut Scenario) {
    let faulty_us = 1000 * scenario.faulty_ms;
    let at_us = rng.between(faulty_us / 20, faulty_us / 10);
    let for_us = rng.between(faulty_us / 20, faulty_us / 5);
    let target = Target::Node(1 + rng.below(scenario.nodes));
    let kind = FaultKind::CopyDisk { target, beside: false };
    scenario.faults.push(Fault { at_us, for_us, kind });
}

/// Damage that several nodes can have at once.
fn local_damage(rng: &mut Rng, target: Target) -> FaultKind {
    match rng.below(6) {
        0 => FaultKind::Wipe { target, what: Wiped::Tables },
        1 | 2 => FaultKind::Wipe { target, what: Wiped::Row },
        _ => FaultKind::FlipBit { target, place: rng.below(1 << 32) },
    }
}

fn any_fault(rng: &mut Rng, target: Target, has_successors: bool) -> FaultKind {
    match rng.below(if has_successors { 16 } else { 8 }) {
        0 => FaultKind::LatentSectorError { target, place: rng.below(1 << 32) },
        1 | 2 => FaultKind::Wipe { target, what: Wiped::Segment },
        3 | 4 => FaultKind::Wipe { target, what: Wiped::LastBatch },
        5 => FaultKind::CopyDisk { target, beside: true },
        6 | 7 => local_damage(rng, target),
        8 => FaultKind::Wipe { target, what: Wiped::Log },
        9..=11 => FaultKind::Wipe { target, what: Wiped::All },
        _ => FaultKind::CopyDisk { target, beside: false },
    }
}
