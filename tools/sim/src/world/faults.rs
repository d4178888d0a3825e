//! Starts and ends faults, and heals a core of nodes for phase two.

use crate::scenario::{Direction, FaultKind, Link, Target, Wiped};
use crate::trace::{Actor, EventKind};
use crate::world::devices::disk::HostDisk;
use crate::world::devices::network::Degraded;
use crate::world::environment::timing_seed::Topic;
use crate::world::nodes::host::Host;
use crate::world::nodes::running::Running;
use crate::world::{Event, MS, World, coverage_points};
use quorate_consensus::raft::{Entry, Payload};
use quorate_node::{Effect, Input};
use quorate_types::NodeId;
use std::collections::BTreeMap;

/// The faults that have begun and not ended.
#[derive(Default)]
pub struct ActiveFaults {
    /// By number.
    active: BTreeMap<usize, Active>,
    /// The faults that wait for the next membership change.
    await_change: Vec<usize>,
}

/// An active fault.
struct Active {
    /// The affected node, if the fault affects a single node.
    target: Option<NodeId>,
    /// How often that node had started when the fault began.
    incarnation: u64,
    /// The affected links.
    links: Vec<Link>,
}

impl Active {
    /// Whether a fault of one node in this direction affects what `from` sends to `to`.
    fn affects(&self, direction: Direction, from: NodeId, to: NodeId) -> bool {
        self.target == Some(from) && direction != Direction::In
            || self.target == Some(to) && direction != Direction::Out
    }
}

impl World {
    pub(super) fn begin_fault(&mut self, fault: usize) {
        match self.env.scenario.faults[fault].kind.target() {
            None => self.begin_fault_on(fault, None),
            Some(Target::Node(id)) => self.begin_fault_on(fault, Some(NodeId(id))),
            Some(Target::Leader) => {
                if let Some(leader) = self.leader() {
                    self.begin_fault_on(fault, Some(leader));
                }
            }
            Some(Target::ChangingLeader) => self.faults.await_change.push(fault),
        }
    }

    /// Starts the faults that wait for a membership change, if `effects` contain one that `id` has
    /// started as leader.
    pub(super) fn begin_waiting_faults(&mut self, id: NodeId, effects: &[Effect]) {
        let changes = |effect: &Effect| match effect {
            Effect::Append { group, log, .. } => {
                let is_change = |entry: &Entry| matches!(entry.payload, Payload::Configuration(_));
                log.entries.iter().any(is_change) && self.hosts.leader_of(*group) == Some(id)
            }
            _ => false,
        };
        if !self.faults.await_change.is_empty() && effects.iter().any(changes) {
            for fault in std::mem::take(&mut self.faults.await_change) {
                self.begin_fault_on(fault, Some(id));
            }
        }
    }

    fn begin_fault_on(&mut self, fault: usize, node: Option<NodeId>) {
        let planned = self.env.scenario.faults[fault].clone();
        *self.counts.faults.entry(planned.kind.name()).or_default() += 1;
        let description = self.env.timeline.text(|| crate::explain::describe_fault(&planned.kind));
        let actor = node.map_or(Actor::World, Actor::Node);
        self.env.timeline.record(actor, EventKind::FaultBegan { fault, description });
        let all: Vec<u64> = self.hosts.iter().map(|host| host.id.0).collect();
        let links = planned.kind.blocked_links(node.map(|id| id.0), &all);
        let incarnation = node.map_or(0, |id| self.hosts[&id].starts());
        self.faults
            .active
            .insert(fault, Active { target: node, incarnation, links: links.clone() });
        if planned.for_us > 0 {
            self.env.timeline.schedule(1000 * planned.for_us, Event::EndFault { fault });
        }
        match node {
            Some(id) => self.begin_node_fault(fault, &planned.kind, id, 1000 * planned.for_us),
            None => self.begin_cluster_fault(fault, &planned.kind),
        }
        self.network.partition(&links);
    }

    fn begin_cluster_fault(&mut self, fault: usize, kind: &FaultKind) {
        match kind {
            FaultKind::Clog { links } => self.network.clog(links),
            FaultKind::Degrade { loss_per_mille, duplicate_per_mille, slow_us } => {
                let by = Degraded {
                    loss_per_mille: *loss_per_mille,
                    duplicate_per_mille: *duplicate_per_mille,
                    slow_us: *slow_us,
                };
                self.network.degrade(fault, by);
            }
            FaultKind::Transfer { to } => {
                if let Some(leader) = self.leader().filter(|leader| !self.hosts.is_paused(*leader))
                {
                    let group = self.env.keyspaces.main();
                    let to = NodeId(*to);
                    self.step(leader, Input::TransferLeadership { group, to });
                }
            }
            _ => {}
        }
    }

    fn begin_node_fault(&mut self, fault: usize, kind: &FaultKind, id: NodeId, for_ns: u64) {
        match kind {
            FaultKind::Crash { after_effects, power, .. } => {
                if *after_effects == 0 {
                    self.crash(id, *power);
                } else {
                    self.host(id).plan_crash(Some((*after_effects, *power)));
                }
                // The node is down for this time, even if it crashes later. Restarting a running
                // node has no effect.
                self.env.timeline.schedule(for_ns.max(MS), Event::Restart { node: id });
                if for_ns == 0 {
                    self.env.timeline.schedule(MS, Event::EndFault { fault });
                }
            }
            FaultKind::Pause { .. } => self.hosts[&id].pause(&mut self.env),

            FaultKind::SlowDisk { extra_us, .. } => {
                self.host(id).disk.slow_down(fault, *extra_us);
                self.env.checks.on_slow_disk(id);
            }
            FaultKind::FailSync { .. } => {
                if self.hosts.is_up(id) {
                    self.host(id).disk.fail_next_sync();
                }
            }
            FaultKind::FullDisk { .. } => self.host(id).disk.fill(),
            FaultKind::LowDisk { .. } => self.host(id).disk.begin_low(),
            FaultKind::FailTables { .. } => {
                if self.hosts.is_up(id) {
                    self.host(id).disk.fail_tables();
                }
            }
            FaultKind::MisdirectedWrite { place, .. } => {
                if self.hosts.is_up(id) {
                    let at = place % (self.env.scenario.settings.disk.segment_kib << 10);
                    self.harm(id);
                    self.host(id).disk.misdirect_next_write(at);
                }
            }
            FaultKind::FlipBit { .. }
            | FaultKind::LatentSectorError { .. }
            | FaultKind::Wipe { .. } => {
                self.damage(fault, kind, id, for_ns);
            }
            FaultKind::CopyDisk { .. } => self.copy_disk(fault, id),
            FaultKind::Unmount { .. } => self.unmount(id),
            FaultKind::OldCopy { .. } => self.hosts[&id].copy_replicas(&self.env),

            FaultKind::ClockJump { by_ms, .. } => self.hosts[&id].jump_clock(*by_ms, &mut self.env),
            FaultKind::ClockDrift { ppm, .. } => {
                self.hosts[&id].set_drift(Some(*ppm), &mut self.env);
            }
            FaultKind::ClockStrobe { .. } => self.strobe(fault, false),

            FaultKind::Isolate { .. }
            | FaultKind::LoseLarge { .. }
            | FaultKind::SmallMtu { .. }
            | FaultKind::Partition { .. }
            | FaultKind::Clog { .. }
            | FaultKind::Degrade { .. }
            | FaultKind::Transfer { .. } => {}
        }
    }

    pub(super) fn end_fault(&mut self, fault: usize) {
        let Some(Active { target, incarnation, links }) = self.faults.active.remove(&fault) else {
            return;
        };
        self.env
            .timeline
            .record(target.map_or(Actor::World, Actor::Node), EventKind::FaultEnded { fault });
        self.network.reconnect(&links);
        let kind = self.env.scenario.faults[fault].kind.clone();
        match (&kind, target) {
            (FaultKind::Clog { links }, _) => {
                self.network.unclog(links);
                self.release_clogged();
            }
            (FaultKind::Degrade { .. }, _) => self.network.restore(fault),
            (FaultKind::Pause { .. }, Some(id)) if self.hosts[&id].starts() == incarnation => {
                self.hosts[&id].resume(&mut self.env);
            }
            (FaultKind::SlowDisk { .. }, Some(id)) => {
                self.host(id).disk.end_slow(fault);
            }
            (FaultKind::LowDisk { .. }, Some(id)) => self.host(id).disk.end_low(),
            (FaultKind::FullDisk { .. }, Some(id)) => {
                self.host(id).disk.free();
                self.operate(id);
            }
            (FaultKind::FailSync { .. } | FaultKind::FailTables { .. }, Some(id)) => {
                self.host(id).disk.cancel_failures();
                self.operate(id);
            }
            (FaultKind::ClockDrift { .. }, Some(id)) => {
                self.hosts[&id].set_drift(None, &mut self.env);
            }
            (FaultKind::Crash { .. }, Some(id)) => self.host(id).plan_crash(None),
            (FaultKind::OldCopy { .. }, Some(id)) => self.revert_replicas(id),
            (FaultKind::CopyDisk { beside, .. }, Some(id)) => self.start_copy(fault, id, *beside),
            (FaultKind::Unmount { .. }, Some(id)) => self.mount(id),
            _ => {}
        }
    }

    /// Whether a fault loses a bulk message of this size.
    pub(super) fn is_too_large(&self, from: NodeId, to: NodeId, len_bytes: u64) -> bool {
        let loses = |(fault, active): (&usize, &Active)| {
            let FaultKind::LoseLarge { direction, above_bytes, .. } =
                self.env.scenario.faults[*fault].kind
            else {
                return false;
            };
            active.affects(direction, from, to) && len_bytes > above_bytes
        };
        self.healed_at.is_none() && self.faults.active.iter().any(loses)
    }

    /// Whether a fault loses the large packets of this link.
    pub(super) fn has_small_mtu(&self, from: NodeId, to: NodeId) -> bool {
        let loses = |(fault, active): (&usize, &Active)| {
            let kind = &self.env.scenario.faults[*fault].kind;
            matches!(kind, FaultKind::SmallMtu { direction, .. } if active.affects(*direction, from, to))
        };
        self.healed_at.is_none() && self.faults.active.iter().any(loses)
    }

    /// Restarts a node that has failed, as an operator would.
    fn operate(&mut self, id: NodeId) {
        if self.hosts.running(id).is_some_and(Running::has_failed) {
            self.crash_and_restart(id, false, 20 * MS);
        }
    }

    fn release_clogged(&mut self) {
        for (at, event) in self.network.release() {
            self.env.timeline.schedule(at, event);
        }
    }

    pub(super) fn strobe(&mut self, fault: usize, forward: bool) {
        let (Some(active), FaultKind::ClockStrobe { by_ms, every_ms, .. }) =
            (self.faults.active.get(&fault), &self.env.scenario.faults[fault].kind)
        else {
            return;
        };
        let by_ms = *by_ms;
        let every_ns = (*every_ms).max(1) * MS;
        if let Some(id) = active.target {
            self.hosts[&id]
                .jump_clock(if forward { by_ms.saturating_neg() } else { by_ms }, &mut self.env);
            self.env.timeline.schedule(every_ns, Event::Strobe { fault, forward: !forward });
        }
    }

    fn harm(&mut self, id: NodeId) {
        let now = self.env.now();
        self.host(id).disk.harm();
        self.env.checks.on_harmed(now, id);
    }

    /// Stops a node, damages its disk, and restarts it.
    fn damage(&mut self, fault: usize, kind: &FaultKind, id: NodeId, for_ns: u64) {
        self.note_repairs();
        self.crash(id, false);

        let mut rng = self.env.timeline.timing_seed().of(
            Topic::Damage,
            id.0,
            self.env.scenario.faults[fault].at_us,
        );
        let keyspaces: Vec<_> = self
            .env
            .keyspaces
            .declarations
            .iter()
            .map(|keyspace| keyspace.id.0.to_string())
            .collect();
        let space = &keyspaces[rng.below(keyspaces.len() as u64) as usize];

        let apply = |disk: &mut HostDisk| match kind {
            FaultKind::FlipBit { place, .. } => disk.flip_bit(*place, &mut rng.clone()),
            FaultKind::LatentSectorError { place, .. } => {
                disk.break_sector(*place, &mut rng.clone())
            }
            FaultKind::Wipe { what, .. } => {
                disk.wipe(*what, space, &mut rng.clone());
                true
            }
            _ => unreachable!("it is damage"),
        };

        if self.admits_damage(id, kind, &apply) && apply(&mut self.host(id).disk) {
            self.harm(id);
            if let FaultKind::Wipe { what, .. } = kind {
                self.hosts[&id].on_wiped(*what, self.env.scenario.nodes);
                match what {
                    Wiped::Tables | Wiped::Row => self.env.checks.on_tables_deleted(id),
                    // A leaderless replica catches up after a doubtful batch, but does not wait for
                    // that.
                    Wiped::LastBatch => self.env.checks.on_reverted(id),
                    Wiped::All | Wiped::Log | Wiped::Segment => {}
                }
            }
        }

        self.env.timeline.schedule(for_ns.max(self.clock_lag_ns(id)), Event::Restart { node: id });
    }

    /// After this time, the wall clock of `id` is not behind any timestamp that a leaderless
    /// replica has used so far.
    fn clock_lag_ns(&self, id: NodeId) -> u64 {
        let ahead_ms = |host: &Host| host.wall_clock.ahead_ms();
        let behind_ms =
            self.hosts.iter().map(ahead_ms).max().unwrap_or(0) - ahead_ms(&self.hosts[&id]);
        if self.env.checks.has_shards() { (behind_ms.unsigned_abs() + 1) * MS } else { MS }
    }

    /// Stops the node, and starts its leaderless replicas from an old copy, as if a virtual machine
    /// was reset to a snapshot. Its clock must not be behind the time when it stopped.
    ///
    /// The Raft groups on the same disk stay as they are. Raft does not permit that a node forgets
    /// its votes and acknowledgments, so operators must not start such a node.
    fn revert_replicas(&mut self, id: NodeId) {
        let Some(copy) = self.host(id).take_old_copy() else { return };
        self.crash(id, false);
        if !self.hosts[&id].revert_replicas(copy, &self.env.scenario.settings).unwrap_or(false) {
            return;
        }
        coverage_points::OLD_COPY.reach();
        self.env.checks.on_reverted(id);
        self.env.timeline.schedule(self.clock_lag_ns(id), Event::Restart { node: id });
    }

    /// Ends all faults in the core. The other nodes stay broken and isolated.
    pub(super) fn heal(&mut self) {
        self.env.timeline.record(
            Actor::World,
            EventKind::Note { description: "phase two: all faults in the core end".to_owned() },
        );
        self.healed_at = Some(self.env.now());
        let core = self.hosts.core(&self.env.scenario);
        if core.len() < self.hosts.len() && self.hosts.is_majority(&core) {
            coverage_points::BARE_QUORUM.reach();
        }
        self.env.timeline.retain(|event| match event {
            Event::BeginFault { .. } | Event::EndFault { .. } | Event::Strobe { .. } => false,
            Event::Restart { node } => core.contains(node) || self.env.scenario.settings.healing,
            _ => true,
        });
        // A node with an empty disk is not in the core, but its machine is.
        let core = if self.env.scenario.settings.healing { self.hosts.ids() } else { core };
        let numbers: Vec<u64> = core.iter().map(|id| id.0).collect();
        let all: Vec<u64> = self.hosts.ids().iter().map(|id| id.0).collect();
        self.faults.await_change.clear();
        self.network.heal(&numbers, &all);
        self.release_clogged();
        for id in self.hosts.ids() {
            self.mount(id);
        }
        for id in core {
            self.heal_host(id);
        }
        let outside: Vec<NodeId> =
            self.hosts.ids().into_iter().filter(|id| self.hosts.is_paused(*id)).collect();
        for id in outside {
            // Clients of a paused node do not wait for its response.
            self.requests.abort_at(id, &mut self.env);
            let now = self.env.now();
            self.env.checks.on_crashed(now, id);
        }
    }

    fn heal_host(&mut self, id: NodeId) {
        self.hosts[&id].heal(&mut self.env);
        if self.hosts.running(id).is_some_and(Running::has_failed) {
            self.crash(id, false);
        }
        if self.hosts.is_up(id) {
            self.hosts[&id].reschedule_ticks(&mut self.env);
        } else {
            self.env.timeline.schedule(0, Event::Restart { node: id });
        }
    }
}
