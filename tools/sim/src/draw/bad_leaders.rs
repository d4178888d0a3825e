//! Draws the runs in which a leader cannot send its entries, in which the links of a node drop
//! large packets, or in which the disks stay slow.

use super::choice::{Range, one, within};
use super::{DrawOptions, links};
use crate::scenario::{Direction, Fault, FaultKind, Scenario, Target};
use quorate_types::Rng;

const NODES: Range = (3, 5);
/// The leaders of a new cluster are balanced by then.
const BEGINS_AT_US: Range = (4_000_000, 4_500_000);
/// Long enough for the balancing to hand a leadership back.
const LOSS_US: u64 = 8_000_000;
/// With 0, a lost packet blocks the connection. With more, only entries without a command pass.
const PASSING_BYTES: [u64; 2] = [0, 20];
/// Long enough for a series of elections.
const SLOW_US: u64 = 20_000_000;
const SYNC_US: Range = (650_000, 1_100_000);
/// The seed of this module's random stream.
const STREAM: u64 = 0x6261_646c_6561_6400;

/// The node is the leader in half of these runs. Otherwise, it may have any role.
pub fn small_mtu(seed: u64, options: &DrawOptions) -> Scenario {
    let mut rng = Rng::new(Rng::new(seed ^ STREAM).next_u64());
    let nodes = options.nodes.unwrap_or(within(&mut rng, NODES));
    let at_us = within(&mut rng, BEGINS_AT_US);

    let any = Target::Node(within(&mut rng, (1, nodes)));
    let kind = FaultKind::SmallMtu {
        target: one(&mut rng, &[Target::Leader, any]),
        direction: one(&mut rng, &[Direction::In, Direction::Out, Direction::Both]),
    };
    let faults = vec![Fault { at_us, for_us: LOSS_US, kind }];
    links::with_only(seed, &mut rng, options, nodes, faults, "large packets")
}

pub fn draw(seed: u64, options: &DrawOptions) -> Scenario {
    let mut rng = Rng::new(Rng::new(seed ^ STREAM).next_u64());
    let nodes = options.nodes.unwrap_or(within(&mut rng, NODES));
    let at_us = within(&mut rng, BEGINS_AT_US);

    if rng.chance(1, 2) {
        let kind = FaultKind::LoseLarge {
            target: Target::Leader,
            direction: one(&mut rng, &[Direction::Out, Direction::Both]),
            above_bytes: one(&mut rng, &PASSING_BYTES),
        };
        let faults = vec![Fault { at_us, for_us: LOSS_US, kind }];
        return links::with_only(seed, &mut rng, options, nodes, faults, "large messages");
    }

    // Beside one fast disk, each leader seems slow, and none does better than the one before.
    let fast = rng.chance(1, 2).then(|| within(&mut rng, (1, nodes)));
    let extra_us = within(&mut rng, SYNC_US);
    let slow_disk = |id| {
        let kind = FaultKind::SlowDisk { target: Target::Node(id), extra_us };
        Fault { at_us, for_us: SLOW_US, kind }
    };
    let faults = (1..=nodes).filter(|id| Some(*id) != fast).map(slow_disk).collect();
    links::with_only(seed, &mut rng, options, nodes, faults, "slow disks")
}
