//! Draws whether nodes route around broken links, and the runs in which one link stays broken.
//!
//! **Invariant:** this module has its own random streams, so it does not change the other
//! scenarios.

use super::choice::{Range, one, within};
use super::{DrawOptions, Workload, draw_product, partitions};
use crate::scenario::{
    ApiCall, Fault, FaultKind, NetworkSettings, Scenario, Settings, Shape, Target,
};
use quorate_types::Rng;
use std::collections::BTreeSet;

/// In 1 of this many other runs, the nodes route around broken links. The others test the protocols
/// without this help.
const DETOURS_ONE_OF: u64 = 4;
/// 1 of this many unrestricted seeds has a broken link and no other fault.
const BROKEN_ONE_OF: u64 = 128;
/// In 1 of this many of these runs, the link is broken from the start. In as many, one of its ends
/// restarts.
const START_ONE_OF: u64 = 6;
const NODES: Range = (3, 6);
const BREAKS_AT_US: Range = (1_000_000, 1_500_000);
const RESTARTS_AFTER_US: Range = (0, 2_500_000);
const DOWN_US: Range = (1_000, 1_000_000);
/// The link stays broken for this long after the last change.
const BROKEN_US: u64 = 4_500_000;
const JITTER_US: u64 = 500;
const REGION_MAX_US: u64 = 2_000;
/// The seeds of this module's random streams.
const DETOURS: u64 = 0x6465_746f_7572_0000;
const BROKEN: u64 = 0x6272_6f6b_656e_0000;

fn stream(seed: u64, own: u64) -> Rng {
    Rng::new(Rng::new(seed ^ own).next_u64())
}

pub fn has_detours(seed: u64, options: &DrawOptions) -> bool {
    options.detours.unwrap_or_else(|| stream(seed, DETOURS).chance(1, DETOURS_ONE_OF))
}

/// A cluster with the timing of production and one broken link, if this seed has one.
pub fn broken_link(seed: u64, options: &DrawOptions) -> Option<Scenario> {
    let mut rng = stream(seed, BROKEN);
    let is_drawn = rng.chance(1, BROKEN_ONE_OF) && *options == DrawOptions::default();
    if !options.broken_link.unwrap_or(is_drawn) {
        return None;
    }
    let nodes = options.nodes.unwrap_or(within(&mut rng, NODES));
    let faults = faults(&mut rng, nodes);
    Some(with_only(seed, &mut rng, options, nodes, faults, "one broken link"))
}

/// A cluster with the timing of production and only these faults. The run lasts as long as the
/// first one.
pub fn with_only(
    seed: u64,
    rng: &mut Rng,
    options: &DrawOptions,
    nodes: u64,
    faults: Vec<Fault>,
    description: &str,
) -> Scenario {
    let faulty_ms = (faults[0].at_us + faults[0].for_us).div_ceil(1_000);
    Scenario { faults, ..without_faults(seed, rng, options, nodes, faulty_ms, description) }
}

/// A cluster with the timing of production. The caller adds the faults of `description`.
pub fn without_faults(
    seed: u64,
    rng: &mut Rng,
    options: &DrawOptions,
    nodes: u64,
    faulty_ms: u64,
    description: &str,
) -> Scenario {
    let faulty_ms = Some(faulty_ms);
    let [redis, leaderless, sharded] = [(); 3].map(|()| Some(rng.chance(1, 2)));
    let mut calm = DrawOptions {
        nodes: Some(nodes),
        new_members: Some(0),
        faults: BTreeSet::new(),
        ..options.clone()
    };
    // Backups and flushes make other requests wait for up to a second, whatever the links do.
    calm.workloads.remove(&Workload::Transfers);
    let mut drawn =
        draw_product(seed, &DrawOptions { faulty_ms, redis, leaderless, sharded, ..calm });
    let may_be_backup =
        |call: &ApiCall| matches!(call, ApiCall::Transact { appends, .. } if appends.is_empty());
    drawn.operations.retain(|operation| !may_be_backup(&operation.call));
    let NetworkSettings { regions, region_us, .. } = drawn.settings.network.clone();
    let region_us = region_us.min(REGION_MAX_US);
    let network =
        NetworkSettings { regions, region_us, jitter_us: JITTER_US, ..NetworkSettings::default() };
    let settings = Settings {
        network,
        detours: true,
        early_messages: true,
        failure_detector: true,
        ..Settings::plain(nodes)
    };
    let note = drawn.note.replace("faults: none", &format!("faults: {description}"));
    Scenario { note, settings, faults: Vec::new(), core: (1..=nodes).collect(), ..drawn }
}

/// The broken link is first.
fn faults(rng: &mut Rng, nodes: u64) -> Vec<Fault> {
    let links = partitions::links(rng, Shape::OneLink, &(1..=nodes).collect::<Vec<_>>());
    let ends = [links[0].0, links[0].1];
    let at_us = if rng.chance(1, START_ONE_OF) { 0 } else { within(rng, BREAKS_AT_US) };
    let restart = rng.chance(1, START_ONE_OF).then(|| Fault {
        at_us: at_us + within(rng, RESTARTS_AFTER_US),
        for_us: within(rng, DOWN_US),
        kind: FaultKind::Crash {
            target: Target::Node(one(rng, &ends)),
            after_effects: 0,
            power: false,
        },
    });
    let for_us =
        restart.as_ref().map_or(0, |restart| restart.at_us + restart.for_us - at_us) + BROKEN_US;
    let kind = FaultKind::Partition { shape: Shape::OneLink, links };
    [Fault { at_us, for_us, kind }].into_iter().chain(restart).collect()
}
