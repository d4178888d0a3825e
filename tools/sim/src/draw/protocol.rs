//! Runs of a single consensus protocol: the faults and clients of the same seed, in a shorter run.

use super::choice::{Range, banded, shuffled, subset, weighted, within};
use super::classes::{FaultClass, Workload};
use super::{DrawOptions, draw_product};
use crate::protocols::Protocol;
use crate::scenario::{
    ApiCall, Direction, Fault, FaultKind, Operation, Scenario, Settings, Shape, Target,
};
use quorate_types::Rng;

const FAULTY_MS: [(u64, Range); 2] = [(3, (300, 1_500)), (1, (1_500, 4_000))];
/// The number of members.
const NODES: [(u64, u64); 4] = [(12, 3), (2, 4), (5, 5), (1, 7)];
const PBFT_NODES: [(u64, u64); 2] = [(3, 4), (1, 7)];
const CALLS: [(u64, Range); 2] = [(3, (4, 24)), (1, (24, 100))];
/// 1 of this many runs has a storm: many elections, and many short power failures. Most protocol
/// bugs need several leaders in a row, and a crash between two writes of one of them.
const STORM_ONE_OF: u64 = 2;
const STORM_FAULTS: Range = (5, 40);
const STORM_ALONE_ONE_OF: u64 = 4;
/// The minimum duration of a storm, in elections.
const STORM_ELECTIONS: u64 = 8;
const DOWN_US: Range = (0, 30_000);
/// The seed of the random stream for these choices.
const OWN: u64 = 0x0070_726f_746f_636f;

pub fn draw(seed: u64, protocol: Protocol, options: &DrawOptions) -> Scenario {
    let mut rng = Rng::new(Rng::new(seed ^ OWN).next_u64());
    let faulty_ms = banded(&mut rng, &FAULTY_MS);
    let calls = banded(&mut rng, &CALLS);
    let is_pbft = protocol == Protocol::Pbft;
    // This is drawn even if the options set it, so that the later draws stay the same.
    let nodes = weighted(&mut rng, if is_pbft { &PBFT_NODES[..] } else { &NODES });
    let nodes = options.nodes.unwrap_or(nodes);

    let mut faults = options.faults.clone();
    // For PBFT, a damaged disk is one more Byzantine fault.
    faults.retain(|class| !(class.needs_product() || is_pbft && class.harms_disks()));
    let product = DrawOptions {
        nodes: Some(nodes),
        new_members: Some(0),
        numbered: Some(false),
        redis: Some(false),
        leaderless: Some(false),
        faults,
        workloads: [Workload::Register, Workload::CompareAndSet].into(),
        faulty_ms: Some(options.faulty_ms.unwrap_or(faulty_ms)),
        protocol: None,
        ..options.clone()
    };
    let mut scenario = draw_product(seed, &product);

    let step = scenario.operations.len().div_ceil(calls as usize).max(1);
    scenario.operations =
        scenario.operations.into_iter().step_by(step).map(without_local_reads).collect();

    // Everything else configures the product.
    let settings = scenario.settings;
    scenario.settings = Settings {
        heartbeat_ms: settings.heartbeat_ms,
        election_min_ms: settings.election_min_ms,
        election_max_ms: settings.election_max_ms,
        network: settings.network,
        disk: settings.disk,
        clocks: settings.clocks,
        ..Settings::default()
    };
    scenario.protocol = Some(protocol);

    if rng.chance(1, STORM_ONE_OF) {
        add_storm(&mut rng, options, &mut scenario);
    }
    if is_pbft {
        add_liars(&mut rng, options.liars, &mut scenario);
    }
    scenario
}

/// Many faults of up to three kinds: clocks that jump forward, so that their nodes suspect the
/// leader; short power failures; and leaders or links that are cut off for about as long as an
/// election takes.
fn add_storm(rng: &mut Rng, options: &DrawOptions, scenario: &mut Scenario) {
    let classes = [FaultClass::Clock, FaultClass::Crash, FaultClass::Partition].into_iter();
    let classes: Vec<FaultClass> = classes.filter(|class| options.faults.contains(class)).collect();
    let election_ms = scenario.settings.election_max_ms;
    scenario.faulty_ms = scenario.faulty_ms.max(STORM_ELECTIONS * election_ms);
    for class in subset(rng, &classes, STORM_ALONE_ONE_OF) {
        scenario.note += &format!("; a storm of {} faults", class.name());
        if class == FaultClass::Crash {
            // With slow syncs, many power failures lose data.
            let sync_max_us = &mut scenario.settings.disk.sync_max_us;
            *sync_max_us = (*sync_max_us).max(250 * scenario.settings.election_min_ms);
        }
        for _ in 0..within(rng, STORM_FAULTS) {
            let target = Target::Node(rng.between(1, scenario.nodes));
            let (for_us, kind) = match class {
                FaultClass::Clock => {
                    (0, FaultKind::ClockJump { target, by_ms: election_ms.cast_signed() })
                }
                FaultClass::Crash => (
                    within(rng, DOWN_US),
                    FaultKind::Crash { target, after_effects: rng.below(6), power: true },
                ),
                _ => (within(rng, (0, 2_000 * election_ms)), partition(rng, scenario.nodes)),
            };
            scenario.faults.push(Fault {
                at_us: rng.below(1_000 * scenario.faulty_ms),
                for_us,
                kind,
            });
        }
    }
    scenario.faults.sort_by_key(|fault| fault.at_us);
}

/// Isolates the leader or another node, or blocks the link between two nodes that both still reach
/// the others.
fn partition(rng: &mut Rng, nodes: u64) -> FaultKind {
    let one = rng.between(1, nodes);
    match rng.below(3) {
        0 => return FaultKind::Isolate { target: Target::Leader, direction: Direction::Both },
        1 => return FaultKind::Isolate { target: Target::Node(one), direction: Direction::Both },
        _ => {}
    }
    let other = one % nodes + 1;
    FaultKind::Partition { shape: Shape::Bridge, links: vec![(one, other), (other, one)] }
}

/// Makes fewer than a third of the members Byzantine, unless `requested` overrides this. The others
/// are healed in the end, or at least a quorum of them.
fn add_liars(rng: &mut Rng, requested: Option<u64>, scenario: &mut Scenario) {
    let faulty_max = (scenario.nodes - 1) / 3;
    let drawn = rng.below(faulty_max + 1);
    let liars = requested.unwrap_or(drawn).min(scenario.nodes - 1) as usize;
    let ids: Vec<u64> = (1..=scenario.nodes).collect();
    let mut ids = shuffled(rng, &ids);
    scenario.core = ids.split_off(liars);
    scenario.liars = ids;
    if rng.chance(1, 2) {
        scenario.core.truncate((scenario.nodes - faulty_max) as usize);
    }
    scenario.liars.sort_unstable();
    scenario.core.sort_unstable();
}

/// Clients read only through the log.
fn without_local_reads(operation: Operation) -> Operation {
    let call = match operation.call {
        ApiCall::GetLocal { key } | ApiCall::GetRecent { key, .. } => ApiCall::Get { key },
        call => call,
    };
    Operation { call, ..operation }
}
