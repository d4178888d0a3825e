//! Draws the runs in which finite disks or memory fill up, and at most one node is down.

use super::choice::{Range, one, weighted, within};
use super::{DrawOptions, links};
use crate::scenario::{
    DiskSettings, Fault, FaultKind, Keyspace, LeaderlessSettings, Scenario, Settings, Target,
};
use quorate_node::declaration::Durability;
use quorate_types::Rng;

/// What fills the disks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// Another program takes the space of some large disks, except for most of the reserve.
    OtherProgram,
    /// It takes all space of one large disk.
    NoSpace,
    /// A bulk load, on one small disk among large ones.
    OneSmall,
    /// The same on small disks of one size.
    Equal,
    /// The same on several small disks of different sizes.
    Unequal,
}

const CAUSES: [(u64, Cause); 5] = [
    (4, Cause::OtherProgram),
    (1, Cause::NoSpace),
    (3, Cause::OneSmall),
    (2, Cause::Equal),
    (2, Cause::Unequal),
];
const NODES: Range = (3, 6);
/// An empty node has ample room on a small disk, with space for its log. A bulk load is larger.
const SMALL_KIB: Range = (2 * DiskSettings::RESERVE_KIB, 5 * DiskSettings::RESERVE_KIB / 2);
const LARGE_KIB: Range = (16 << 10, 64 << 10);
const RETAINED_SEGMENTS: u64 = 6;
/// A new cluster needs all its nodes for a moment.
const BEGINS_AT_US: Range = (1_000_000, 2_500_000);
/// Another program frees its space this much later.
const TAKEN_FOR_US: Range = (5_000_000, 7_000_000);
/// A small disk is full by then, and its replicas have missed much of the bulk load.
const LATE_US: Range = (7_000_000, 9_000_000);
/// These leave time for a check after the space is free again.
const FAULTY_MS: u64 = 14_500;
const BULK_FAULTY_MS: u64 = 19_000;
/// In 1 of this many runs, a node with a large disk is down.
const DOWN_ONE_OF: u64 = 3;
/// In 1 of this many runs with a bulk load of Redis data, the memory fills up instead of the disks.
const MEMORY_ONE_OF: u64 = 3;
const DISK_PER_MEMORY: u64 = 2;
/// The seed of this module's random stream.
const STREAM: u64 = 0x6c6f_7764_6973_6b00;

pub fn draw(seed: u64, options: &DrawOptions) -> Scenario {
    let rng = &mut Rng::new(Rng::new(seed ^ STREAM).next_u64());
    let nodes = options.nodes.unwrap_or(within(rng, NODES));
    let cause = weighted(rng, &CAUSES);
    let has_bulk_load = !matches!(cause, Cause::OtherProgram | Cause::NoSpace);
    let faulty_ms = if has_bulk_load { BULK_FAULTY_MS } else { FAULTY_MS };
    let mut scenario = links::without_faults(seed, rng, options, nodes, faulty_ms, "low disks");
    scale_down(&mut scenario.settings);

    let first = rng.below(nodes);
    let node = |position: u64| 1 + (first + position) % nodes;
    let affected = match cause {
        Cause::OtherProgram if rng.chance(1, 2) => within(rng, (1, nodes)),
        Cause::OtherProgram | Cause::NoSpace | Cause::OneSmall => 1,
        Cause::Equal => nodes,
        Cause::Unequal => within(rng, (nodes.min(2), nodes)),
    };

    scenario.settings.disk_kib = (0..nodes).map(|_| within(rng, LARGE_KIB)).collect();
    let equal_kib = within(rng, SMALL_KIB);
    for id in (0..affected).map(node) {
        let target = Target::Node(id);
        let kib = &mut scenario.settings.disk_kib[id as usize - 1];
        match cause {
            Cause::OtherProgram => scenario.faults.push(take(rng, FaultKind::LowDisk { target })),
            Cause::NoSpace => scenario.faults.push(take(rng, FaultKind::FullDisk { target })),
            Cause::Equal => *kib = equal_kib,
            Cause::OneSmall | Cause::Unequal => *kib = within(rng, SMALL_KIB),
        }
    }

    if affected < nodes && rng.chance(1, DOWN_ONE_OF) {
        let is_late = has_bulk_load && rng.chance(2, 3);
        let at_us = within(rng, if is_late { LATE_US } else { BEGINS_AT_US });
        let target = Target::Node(node(affected));
        let kind = FaultKind::Crash { target, after_effects: 0, power: false };
        scenario.faults.push(Fault { at_us, for_us: 1_000 * faulty_ms - at_us, kind });
    }
    scenario.faults.sort_by_key(|fault| fault.at_us);

    if has_bulk_load {
        add_bulk_load(rng, &mut scenario);
    }
    // A log that stops loses what was acknowledged from memory.
    let may_stop = cause == Cause::NoSpace
        || scenario.settings.bulk_load.is_some_and(|keyspace| !keyspace.has_leader());
    if let Some(redis) = scenario.redis.as_mut().filter(|_| may_stop) {
        redis.durability = Durability::Disk;
    }

    let has_redis_load = scenario.settings.bulk_load.is_some_and(|to| to != Keyspace::Default);
    if has_redis_load && rng.chance(1, MEMORY_ONE_OF) {
        limit_memory_instead(&mut scenario);
    }
    scenario
}

/// Gives the nodes with a small disk little memory instead, and all of them a large disk.
fn limit_memory_instead(scenario: &mut Scenario) {
    let settings = &mut scenario.settings;
    settings.memory_kib = settings.disk_kib.iter().map(|kib| kib / DISK_PER_MEMORY).collect();
    settings.disk_kib.fill(LARGE_KIB.1);

    // A paused replica that is needed again takes what it has missed faster than it is measured.
    scenario.faults.retain(|fault| fault.at_us < LATE_US.0);
}

fn take(rng: &mut Rng, kind: FaultKind) -> Fault {
    Fault { at_us: within(rng, BEGINS_AT_US), for_us: within(rng, TAKEN_FOR_US), kind }
}

/// The reserve must hold what is on its way to a replica, so these limits shrink with it.
fn scale_down(settings: &mut Settings) {
    settings.disk.segment_kib = DiskSettings::SEGMENT_MAX_KIB;
    let bounds = &mut settings.bounds;
    // Without any retention, the log on disk would keep all entries that are in memory.
    bounds.log_retention_kib = RETAINED_SEGMENTS * DiskSettings::SEGMENT_MAX_KIB;
    for bytes in [&mut bounds.append_bytes, &mut bounds.inflight_bytes, &mut bounds.log_tail_bytes]
    {
        *bytes /= DiskSettings::SCALE;
    }
}

fn add_bulk_load(rng: &mut Rng, scenario: &mut Scenario) {
    let mut keyspaces = vec![Keyspace::Default];
    keyspaces.extend(scenario.leaderless.iter().map(LeaderlessSettings::keyspace));
    // A cache evicts instead of filling up.
    let redis = scenario.redis.as_ref().filter(|redis| redis.maxmemory.is_none());
    keyspaces.extend(redis.map(|_| Keyspace::Redis));
    scenario.settings.bulk_load = Some(one(rng, &keyspaces));
}
