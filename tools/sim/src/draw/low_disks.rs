//! Draws the runs in which some disks stay low, and at most one node is down.

use super::choice::{Range, within};
use super::{DrawOptions, links};
use crate::scenario::{Fault, FaultKind, Scenario, Target};
use quorate_types::Rng;

const NODES: Range = (3, 6);
/// A new cluster needs all its nodes for a moment.
const BEGINS_AT_US: Range = (1_000_000, 2_500_000);
/// All faults end at this time.
const ENDS_AT_US: u64 = 7_200_000;
/// In 1 of this many runs, a node with room is down.
const DOWN_ONE_OF: u64 = 3;
/// The seed of this module's random stream.
const STREAM: u64 = 0x6c6f_7764_6973_6b00;

pub fn draw(seed: u64, options: &DrawOptions) -> Scenario {
    let mut rng = Rng::new(Rng::new(seed ^ STREAM).next_u64());
    let nodes = options.nodes.unwrap_or(within(&mut rng, NODES));
    let low = if rng.chance(1, 2) { 1 } else { within(&mut rng, (1, nodes)) };
    let is_one_down = low < nodes && rng.chance(1, DOWN_ONE_OF);

    let first = rng.below(nodes);
    let target = |position: u64| Target::Node(1 + (first + position) % nodes);
    let disks = (0..low).map(|position| FaultKind::LowDisk { target: target(position) });
    let crash = FaultKind::Crash { target: target(low), after_effects: 0, power: false };
    let until_the_end = |kind| {
        let at_us = within(&mut rng, BEGINS_AT_US);
        Fault { at_us, for_us: ENDS_AT_US - at_us, kind }
    };
    let mut faults: Vec<Fault> =
        disks.chain(is_one_down.then_some(crash)).map(until_the_end).collect();
    faults.sort_by_key(|fault| fault.at_us);

    links::with_only(seed, &mut rng, options, nodes, faults, "low disks")
}
