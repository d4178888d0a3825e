//! Checks that all clients are served again soon after a link breaks, in runs without other faults.
//!
//! Every node gets writes and reads for all shards, and a transaction across them. A request that
//! the link has lost must end within the limit, too, because its client sends no other one
//! meanwhile.

use crate::client::RequestId;
use crate::scenario::{Fault, FaultKind, Scenario, Shape};
use crate::violation::Invariant;
use crate::world::clients::probes;
use crate::world::clients::requests::FIRST_LINK_PROBE;
use crate::world::{MS, World};
use quorate_types::{NodeId, Time};

/// Clients are served again this long after the link breaks.
const LIMIT_MS: u64 = 3_000;
/// From the limit on, each request succeeds within this time.
const RESPONSE_MS: u64 = 300;
/// When the requests are sent that may fail, after the link breaks.
const EARLY_MS: [u64; 3] = [0, 800, 1_600];

/// When the link breaks, or when one of its ends has restarted. `None` unless a node can relay, the
/// link stays broken for the whole check, and nothing else fails.
fn begins_at(scenario: &Scenario) -> Option<Time> {
    let (broken, others) = scenario.faults.split_first()?;
    let at_us = match others {
        [] => broken.at_us,
        [Fault { at_us, for_us, kind: FaultKind::Crash { after_effects: 0, .. } }] => {
            at_us + for_us
        }
        _ => return None,
    };
    let is_checked = matches!(broken.kind, FaultKind::Partition { shape: Shape::OneLink, .. })
        && scenario.settings.detours
        && scenario.nodes > 2
        && at_us + 1_000 * (LIMIT_MS + RESPONSE_MS)
            <= (broken.at_us + broken.for_us).min(1_000 * scenario.faulty_ms);
    is_checked.then_some(Time(1_000 * at_us))
}

impl World {
    /// Runs the world until the check is over, if this run has one.
    pub(super) fn check_broken_link(&mut self) {
        let Some(begins_at) = begins_at(&self.env.scenario) else { return };
        let mut next = FIRST_LINK_PROBE;
        let mut all = Vec::new();
        let mut send_at = |world: &mut World, ms: u64| {
            world.run_until(Time(begins_at.0 + ms * MS));
            let ids = world.hosts.ids();
            ids.iter().map(|id| (*id, world.probe_link(*id, &ids, &mut next))).collect::<Vec<_>>()
        };
        for ms in EARLY_MS {
            all.extend(send_at(self, ms));
        }
        let last = send_at(self, LIMIT_MS - RESPONSE_MS);
        self.run_until(Time(begins_at.0 + LIMIT_MS * MS));
        let is_open = |(id, requests): &(NodeId, Vec<RequestId>)| {
            Some(format!("a {} at node {id} still waits", self.requests.open_among(requests)?))
        };
        let has_failed = |(id, requests): &(NodeId, Vec<RequestId>)| {
            Some(format!("a request at node {id} fails: {}", self.requests.failed_among(requests)?))
        };
        if let Some(what) =
            all.iter().chain(&last).find_map(is_open).or_else(|| last.iter().find_map(has_failed))
        {
            let description = format!("{LIMIT_MS} ms after {begins_at}, {what}.");
            self.env.report_violation(Invariant::BrokenLink, description);
        }
    }

    fn probe_link(&mut self, node: NodeId, all: &[NodeId], next: &mut RequestId) -> Vec<RequestId> {
        let first = *next;
        let _ = self.probe(node, all, next);
        if let Some(call) = probes::across_shards(*next, &self.env.keyspaces) {
            self.redis().request(node, *next, call);
            *next += 1;
        }
        (first..*next).collect()
    }
}
