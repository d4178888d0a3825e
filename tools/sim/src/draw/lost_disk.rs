//! Lets one host lose its disk while members change.
//!
//! **Invariant:** this module has its own random stream. It adds one fault, and takes its host out
//! of the core.

use super::choice::{Range, banded, one, weighted};
use super::faults::WIPED;
use crate::scenario::{Fault, FaultKind, Scenario, Target};
use quorate_node::declaration::Durability;
use quorate_types::Rng;

/// 1 of this many runs with membership changes loses a disk.
const ONE_OF: u64 = 4;
/// The time between the request of an operator and the loss.
const AFTER_US: [(u64, Range); 2] = [(2, (0, 50_000)), (1, (50_000, 500_000))];
/// The time until the node tries to start again.
const DOWN_US: Range = (1_000, 800_000);
/// The seed of this module's random stream.
const OWN: u64 = 0x6c6f_7374_6400_0000;

pub fn add(seed: u64, scenario: &mut Scenario) {
    let rng = &mut Rng::new(Rng::new(seed ^ OWN).next_u64());
    let changes =
        scenario.operations.iter().filter(|operation| operation.call.changed_member().is_some());
    let changes_us: Vec<u64> = changes.map(|operation| operation.at_us).collect();
    // Such a keyspace may lose writes if another node crashes at the same time.
    let from_memory =
        scenario.redis.as_ref().is_some_and(|redis| redis.durability == Durability::Memory);
    if !rng.chance(1, ONE_OF) || changes_us.is_empty() || scenario.nodes < 3 || from_memory {
        return;
    }
    let at_us =
        (one(rng, &changes_us) + banded(rng, &AFTER_US)).min(1_000 * scenario.faulty_ms - 1);
    let host = one(rng, &scenario.core);
    let kind = FaultKind::Wipe { target: Target::Node(host), what: weighted(rng, &WIPED) };
    scenario.core.retain(|id| *id != host);
    scenario.faults.push(Fault { at_us, for_us: rng.between(DOWN_US.0, DOWN_US.1), kind });
    scenario.faults.sort_by_key(|fault| fault.at_us);
    scenario.note += "; a disk is lost while members change";
}
