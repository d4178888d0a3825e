//! Starts and ends faults, and heals the core for phase two.

use super::{Event, MS, World};
use crate::explain::describe_fault_in;
use crate::protocols::Core;
use crate::scenario::{FaultKind, Link, Target, Wiped};
use crate::trace::{Actor, EventKind};
use crate::world::devices::network::Degraded;
use crate::world::environment::timing_seed::Topic;
use quorate_types::{NodeId, Time};
use std::collections::BTreeMap;

/// The faults that have begun and not ended, with the affected member and links.
#[derive(Default)]
pub struct ActiveFaults(BTreeMap<usize, (Option<NodeId>, Vec<Link>)>);

impl<C: Core> World<'_, C> {
    pub(super) fn begin_fault(&mut self, fault: usize) {
        let planned = &self.scenario.faults[fault];
        let node = match planned.kind.target() {
            None => None,
            Some(Target::Node(id)) => Some(NodeId(id)),
            Some(Target::Leader | Target::ChangingLeader) => match self.leader() {
                Some(leader) => Some(leader),
                None => return,
            },
        };
        *self.counts.faults.entry(planned.kind.name()).or_default() += 1;
        let description = if self.trace.keeps() {
            describe_fault_in(self.scenario.protocol, &planned.kind)
        } else {
            String::new()
        };
        self.happened(
            node.map_or(Actor::World, Actor::Node),
            EventKind::FaultBegan { fault, description },
        );
        let all: Vec<u64> = (1..=self.scenario.nodes).collect();
        let links = planned.kind.blocked_links(node.map(|id| id.0), &all);
        self.network.partition(&links);
        self.faults.0.insert(fault, (node, links));
        let end = Time(self.now.0 + (1000 * planned.for_us).max(MS));
        self.queue.put(end, Event::EndFault { fault });
        match (&planned.kind, node) {
            (FaultKind::Clog { links }, _) => self.network.clog(links),
            (FaultKind::Degrade { loss_per_mille, duplicate_per_mille, slow_us }, _) => {
                let loss_per_mille = *loss_per_mille;
                let duplicate_per_mille = *duplicate_per_mille;
                let by = Degraded { loss_per_mille, duplicate_per_mille, slow_us: *slow_us };
                self.network.degrade(fault, by);
            }
            (kind, Some(id)) => self.begin_node_fault(fault, kind, id, end),
            _ => {}
        }
    }

    /// The leader. If there are several, the one with the highest leadership number.
    fn leader(&self) -> Option<NodeId> {
        let leaders = self.hosts.iter().filter(|host| host.led().is_some());
        leaders.max_by_key(|host| host.led()).map(|host| host.id)
    }

    fn begin_node_fault(&mut self, fault: usize, kind: &FaultKind, id: NodeId, end: Time) {
        let now = self.now;
        match kind {
            FaultKind::Crash { after_effects, power, .. } => {
                if *after_effects == 0 {
                    self.crash(id, *power);
                } else {
                    self.host(id).crash_after = Some((*after_effects, *power));
                }
                self.queue.put(end, Event::Start { node: id });
            }
            FaultKind::Pause { .. } => {
                self.host(id).held.get_or_insert_default();
            }
            FaultKind::SlowDisk { extra_us, .. } => {
                self.host(id).disk.slow_us.insert(fault, *extra_us);
            }
            FaultKind::MisdirectedWrite { place, .. }
            | FaultKind::FlipBit { place, .. }
            | FaultKind::LatentSectorError { place, .. } => self.damage(id, false, *place, end),
            FaultKind::Wipe { what, .. } => {
                self.damage(id, *what != Wiped::Tables, fault as u64, end);
            }
            FaultKind::ClockJump { by_ms, .. } | FaultKind::ClockStrobe { by_ms, .. } => {
                self.host(id).clock.jump(now, *by_ms);
                self.schedule_tick(id);
            }
            FaultKind::ClockDrift { ppm, .. } => {
                self.host(id).clock.set_drift(now, Some(*ppm));
                self.schedule_tick(id);
            }
            _ => {}
        }
    }

    /// Stops a member and damages its disk. Afterwards it refuses to start.
    fn damage(&mut self, id: NodeId, everything: bool, place: u64, end: Time) {
        self.crash(id, true);
        let mut rng = self.timing_seed.of(Topic::Damage, id.0, place);
        self.host(id).disk.damage(everything, &mut rng);
        self.queue.put(end, Event::Start { node: id });
    }

    pub(super) fn end_fault(&mut self, fault: usize) {
        let Some((node, links)) = self.faults.0.remove(&fault) else { return };
        self.happened(node.map_or(Actor::World, Actor::Node), EventKind::FaultEnded { fault });
        self.network.reconnect(&links);
        let now = self.now;
        match (&self.scenario.faults[fault].kind, node) {
            (FaultKind::Clog { links }, _) => {
                self.network.unclog(links);
                self.release_clogged();
            }
            (FaultKind::Degrade { .. }, _) => self.network.restore(fault),
            (FaultKind::Pause { .. }, Some(id)) => self.resume(id),
            (FaultKind::SlowDisk { .. }, Some(id)) => {
                self.host(id).disk.slow_us.remove(&fault);
            }
            (FaultKind::Crash { .. }, Some(id)) => self.host(id).crash_after = None,
            // The clock jumps back once, and does not strobe.
            (FaultKind::ClockStrobe { by_ms, .. }, Some(id)) => {
                self.host(id).clock.jump(now, by_ms.saturating_neg());
                self.schedule_tick(id);
            }
            (FaultKind::ClockDrift { .. }, Some(id)) => {
                self.host(id).clock.set_drift(now, None);
                self.schedule_tick(id);
            }
            _ => {}
        }
    }

    /// Handles the events that arrived during the pause, in order.
    fn resume(&mut self, id: NodeId) {
        let now = self.now;
        for event in self.host(id).held.take().unwrap_or_default() {
            self.queue.put(now, event);
        }
    }

    /// Ends all faults in the core. The other members stay broken and isolated.
    pub(super) fn heal(&mut self) {
        let description = "phase two: all faults in the core end".to_owned();
        self.happened(Actor::World, EventKind::Note { description });
        self.queue
            .retain(|event| !matches!(event, Event::BeginFault { .. } | Event::EndFault { .. }));
        let all: Vec<u64> = (1..=self.scenario.nodes).collect();
        // Byzantine members stay Byzantine.
        let healed = [&self.scenario.core[..], &self.scenario.liars].concat();
        self.network.heal(&healed, &all);
        self.clients.use_only(&healed);
        self.release_clogged();
        let now = self.now;
        for id in healed.into_iter().map(NodeId) {
            let host = self.host(id);
            host.disk.slow_us.clear();
            host.crash_after = None;
            host.clock.heal(now);
            self.resume(id);
            self.queue.put(now, Event::Start { node: id });
            self.schedule_tick(id);
        }
    }
}
