//! Draws the faults. Each class of faults has its own list.
//!
//! **Invariant:** faults that can destroy a node affect only the expendable nodes, and never "the
//! leader", which could be any node.

use super::choice::{Range, banded, either_way, one, shuffled, weighted, within};
use super::classes::FaultClass;
use super::partitions;
use super::timing::{DOWN, INSTANT, OPERATOR, Occurrence, TEMPORARY, Timing, occurrences};
use crate::scenario::{Direction, Fault, FaultKind, Shape, Target, Wiped};
use quorate_types::Rng;

/// Of 10 faults that affect one node, this many affect the leader.
const LEADER_OF_TEN: u64 = 4;
/// Of 10 partitions, this many isolate one node, often the leader. The others have a shape. The
/// same holds for partitions in one direction.
const ISOLATED_OF_TEN: u64 = 4;

#[derive(Clone, Copy)]
enum Clogged {
    AnyLinks,
    OneNode,
    Swizzle,
}
const CLOGGED: [(u64, Clogged); 3] =
    [(1, Clogged::AnyLinks), (1, Clogged::OneNode), (1, Clogged::Swizzle)];
const SWIZZLE_STEP_US: Range = (5_000, 150_000);

/// A degraded network has at least one of these.
const DEGRADED_LOSS_PER_MILLE: Range = (20, 600);
const DEGRADED_DUPLICATE_PER_MILLE: Range = (20, 500);
const DEGRADED_SLOW_US: Range = (1_000, 200_000);

#[derive(Clone, Copy)]
enum Crashed {
    One,
    All,
    OneAfterAnother,
}
const CRASHED: [(u64, Crashed); 3] =
    [(8, Crashed::One), (1, Crashed::All), (1, Crashed::OneAfterAnother)];
/// The number of further effects after which a node stops. So it can stop between any two effects.
const AFTER_EFFECTS: [(u64, Range); 2] = [(1, (0, 0)), (2, (1, 40))];
/// Of 10 crashes, this many are power failures.
const POWER_OF_TEN: u64 = 7;

const SLOW_SYNC_US: [(u64, Range); 3] =
    [(1, (1_000, 20_000)), (2, (20_000, 150_000)), (1, (150_000, 900_000))];

#[derive(Clone, Copy)]
enum DiskDamage {
    Flip,
    Latent,
    Misdirected,
}
const HARMS: [(u64, DiskDamage); 3] =
    [(1, DiskDamage::Flip), (1, DiskDamage::Latent), (1, DiskDamage::Misdirected)];
/// Limits the positions of disk damage, so that scenario files can represent them.
const PLACES: u64 = 1 << 32;
pub const WIPED: [(u64, Wiped); 3] = [(1, Wiped::All), (1, Wiped::Log), (2, Wiped::Tables)];

/// Clock faults, if no read relies on clocks.
#[derive(Clone, Copy)]
enum Clock {
    Forward,
    Backward,
    Drift,
    Strobe,
}
const CLOCKS: [(u64, Clock); 4] =
    [(2, Clock::Forward), (2, Clock::Backward), (2, Clock::Drift), (1, Clock::Strobe)];
const FORWARD_MS: [(u64, Range); 2] = [(3, (5, 500)), (1, (500, 5_000))];
/// The sum of all jumps of a clock stays below its initial value, see
/// [`super::settings::JUMPING_OFFSET_MS`].
pub const BACKWARD_MS: Range = (5, 1_500);
const STROBE_MS: Range = (5, 400);
const STROBE_EVERY_MS: Range = (5, 150);
const DRIFT_PPM: [(u64, Range); 2] = [(4, (1, 2_000)), (1, (2_000, 50_000))];

/// The cluster for which faults are drawn.
pub struct Cluster<'a> {
    pub ids: &'a [u64],
    /// The expendable nodes: their disks may be damaged.
    pub expendable: &'a [u64],
    /// The clock drift that lease reads assume, if they are enabled.
    pub lease_reads_ppm: Option<u32>,
    /// Faults begin before this time.
    pub faulty_us: u64,
}

/// The faults of one class, in any order.
pub fn draw(rng: &mut Rng, class: FaultClass, cluster: &Cluster<'_>) -> Vec<Fault> {
    if let (FaultClass::Clock, Some(ppm)) = (class, cluster.lease_reads_ppm) {
        return trusted_drifts(rng, ppm, cluster);
    }
    occurrences(rng, timing_of(class), cluster.faulty_us)
        .into_iter()
        .flat_map(|occurrence| faults_at(rng, class, occurrence, cluster))
        .filter(|fault| fault.at_us < cluster.faulty_us)
        .collect()
}

fn timing_of(class: FaultClass) -> Timing {
    match class {
        FaultClass::Crash | FaultClass::Damage | FaultClass::Wipe => DOWN,
        FaultClass::FailSync | FaultClass::FullDisk | FaultClass::Tables => OPERATOR,
        FaultClass::Transfer => INSTANT,
        _ => TEMPORARY,
    }
}

fn faults_at(
    rng: &mut Rng,
    class: FaultClass,
    occurrence: Occurrence,
    cluster: &Cluster<'_>,
) -> Vec<Fault> {
    let kind = match class {
        FaultClass::Clog => return clogs(rng, occurrence, cluster.ids),
        FaultClass::Crash => return crashes(rng, occurrence, cluster.ids),
        FaultClass::Clock => return vec![clock(rng, occurrence, cluster.ids)],
        FaultClass::Partition => partition(rng, cluster.ids),
        FaultClass::OneWay => one_way(rng, cluster.ids),
        FaultClass::Degrade => degrade(rng),
        FaultClass::Pause => FaultKind::Pause { target: target(rng, cluster.ids) },
        FaultClass::SlowDisk => FaultKind::SlowDisk {
            target: target(rng, cluster.ids),
            extra_us: banded(rng, &SLOW_SYNC_US),
        },
        FaultClass::FailSync => FaultKind::FailSync { target: target(rng, cluster.ids) },
        FaultClass::FullDisk if rng.chance(1, 2) => {
            FaultKind::LowDisk { target: target(rng, cluster.ids) }
        }
        FaultClass::FullDisk => FaultKind::FullDisk { target: target(rng, cluster.ids) },
        FaultClass::Tables => FaultKind::FailTables { target: target(rng, cluster.ids) },
        FaultClass::Damage => damage(rng, cluster.expendable),
        FaultClass::Wipe => FaultKind::Wipe {
            target: Target::Node(one(rng, cluster.expendable)),
            what: weighted(rng, &WIPED),
        },
        FaultClass::Transfer => FaultKind::Transfer { to: one(rng, cluster.ids) },
    };
    vec![Fault { at_us: occurrence.at_us, for_us: occurrence.for_us, kind }]
}

fn target(rng: &mut Rng, ids: &[u64]) -> Target {
    let node = Target::Node(one(rng, ids));
    if rng.chance(LEADER_OF_TEN, 10) { Target::Leader } else { node }
}

fn partition(rng: &mut Rng, ids: &[u64]) -> FaultKind {
    if rng.chance(ISOLATED_OF_TEN, 10) {
        return FaultKind::Isolate { target: target(rng, ids), direction: Direction::Both };
    }
    let shape = partitions::shape(rng, ids.len());
    FaultKind::Partition { shape, links: partitions::links(rng, shape, ids) }
}

fn one_way(rng: &mut Rng, ids: &[u64]) -> FaultKind {
    if rng.chance(ISOLATED_OF_TEN, 10) {
        let direction = one(rng, &[Direction::In, Direction::Out]);
        return FaultKind::Isolate { target: target(rng, ids), direction };
    }
    FaultKind::Partition { shape: Shape::OneWay, links: partitions::links(rng, Shape::OneWay, ids) }
}

fn clogs(rng: &mut Rng, occurrence: Occurrence, ids: &[u64]) -> Vec<Fault> {
    let links = match weighted(rng, &CLOGGED) {
        Clogged::AnyLinks => partitions::any(rng, ids),
        Clogged::OneNode => partitions::around(one(rng, ids), ids),
        Clogged::Swizzle => return swizzle(rng, occurrence, ids),
    };
    vec![Fault {
        at_us: occurrence.at_us,
        for_us: occurrence.for_us,
        kind: FaultKind::Clog { links },
    }]
}

/// Clogs nodes one after another, and frees them one after another in a different order.
fn swizzle(rng: &mut Rng, occurrence: Occurrence, ids: &[u64]) -> Vec<Fault> {
    let (clogged, freed) = partitions::swizzle(rng, ids);
    let step_us = within(rng, SWIZZLE_STEP_US);
    let all_clogged_us = occurrence.at_us + step_us * (clogged.len() as u64 - 1);
    let fault = |(position, node): (usize, &u64)| {
        let at_us = occurrence.at_us + step_us * position as u64;
        let turn =
            freed.iter().position(|other| other == node).expect("every clogged node is freed")
                as u64;
        let end_us = all_clogged_us + occurrence.for_us + step_us * turn;
        let kind = FaultKind::Clog { links: partitions::around(*node, ids) };
        Fault { at_us, for_us: end_us - at_us, kind }
    };
    clogged.iter().enumerate().map(fault).collect()
}

fn degrade(rng: &mut Rng) -> FaultKind {
    let which = rng.between(1, 7);
    let mut part = |bit: u64, range| if which & bit == bit { within(rng, range) } else { 0 };
    FaultKind::Degrade {
        loss_per_mille: part(1, DEGRADED_LOSS_PER_MILLE),
        duplicate_per_mille: part(2, DEGRADED_DUPLICATE_PER_MILLE),
        slow_us: part(4, DEGRADED_SLOW_US),
    }
}

fn crashes(rng: &mut Rng, occurrence: Occurrence, ids: &[u64]) -> Vec<Fault> {
    let crash = |rng: &mut Rng, target, at_us, power| {
        let after_effects = banded(rng, &AFTER_EFFECTS);
        let kind = FaultKind::Crash { target, after_effects, power };
        Fault { at_us, for_us: occurrence.for_us, kind }
    };
    match weighted(rng, &CRASHED) {
        Crashed::One => {
            let target = target(rng, ids);
            let power = rng.chance(POWER_OF_TEN, 10);
            vec![crash(rng, target, occurrence.at_us, power)]
        }
        Crashed::All => ids
            .iter()
            .map(|id| Fault {
                for_us: occurrence.for_us + rng.below(200_000),
                ..crash(rng, Target::Node(*id), occurrence.at_us, true)
            })
            .collect(),
        Crashed::OneAfterAnother => {
            // Each crash begins at about the time when the previous node has restarted.
            let gap_us = occurrence.for_us + rng.below(100_000);
            let power = rng.chance(POWER_OF_TEN, 10);
            (0..)
                .zip(shuffled(rng, ids))
                .map(|(turn, id)| {
                    crash(rng, Target::Node(id), occurrence.at_us + turn * gap_us, power)
                })
                .collect()
        }
    }
}

fn damage(rng: &mut Rng, expendable: &[u64]) -> FaultKind {
    let target = Target::Node(one(rng, expendable));
    let place = rng.below(PLACES);
    match weighted(rng, &HARMS) {
        DiskDamage::Flip => FaultKind::FlipBit { target, place },
        DiskDamage::Latent => FaultKind::LatentSectorError { target, place },
        DiskDamage::Misdirected => FaultKind::MisdirectedWrite { target, place },
    }
}

fn clock(rng: &mut Rng, occurrence: Occurrence, ids: &[u64]) -> Fault {
    let target = target(rng, ids);
    let jump = |by_ms| Fault {
        at_us: occurrence.at_us,
        for_us: 0,
        kind: FaultKind::ClockJump { target, by_ms },
    };
    let lasting = |kind| Fault { at_us: occurrence.at_us, for_us: occurrence.for_us, kind };
    match weighted(rng, &CLOCKS) {
        Clock::Forward => jump(banded(rng, &FORWARD_MS) as i64),
        Clock::Backward => jump(-(within(rng, BACKWARD_MS) as i64)),
        Clock::Drift => {
            let size = banded(rng, &DRIFT_PPM);
            lasting(FaultKind::ClockDrift { target, ppm: either_way(rng, size) })
        }
        Clock::Strobe => {
            let size = within(rng, STROBE_MS);
            let every_ms = within(rng, STROBE_EVERY_MS);
            lasting(FaultKind::ClockStrobe { target, by_ms: either_way(rng, size), every_ms })
        }
    }
}

/// Changes the speed of each clock at most once. Together with the initial drift
/// ([`super::settings`]), the drift stays within half of what lease reads assume.
fn trusted_drifts(rng: &mut Rng, trusted_ppm: u32, cluster: &Cluster<'_>) -> Vec<Fault> {
    let ids = shuffled(rng, cluster.ids);
    let occurrences = occurrences(rng, TEMPORARY, cluster.faulty_us);
    let drift = |(id, occurrence): (u64, Occurrence)| {
        let size = rng.between(1, u64::from(trusted_ppm) / 4);
        let kind = FaultKind::ClockDrift { target: Target::Node(id), ppm: either_way(rng, size) };
        Fault { at_us: occurrence.at_us, for_us: occurrence.for_us, kind }
    };
    ids.into_iter().zip(occurrences).map(drift).collect()
}
