//! Checks what each shard does while disks are low, in runs with at most one other fault: a node
//! that is down.
//!
//! Each node decides from the reports that it has received, and from the replicas that it knows.
//! The check compares that with the real disks and the real replicas. Simulated clients do not ask
//! for the decision, so their writes stand for the deletes that must always succeed.

use crate::scenario::{Fault, FaultKind, Scenario, Settings};
use crate::violation::Invariant;
use crate::world::clients::requests::FIRST_LINK_PROBE;
use crate::world::{MS, World};
use quorate_consensus::raft::Configuration;
use quorate_node::{Group, Growth, ShardStatus};
use quorate_types::{GroupId, LogIndex, NodeId, Time};

/// All nodes have noticed the last fault after this time, and all shards have leaders again.
const SETTLED_MS: u64 = 4_000;
/// From then on, each request succeeds within this time.
const RESPONSE_MS: u64 = 500;

/// When the check begins. `None` unless the nodes watch each other as in production, all faults
/// last for the whole check, and nothing else fails.
fn begins_at(scenario: &Scenario) -> Option<Time> {
    let is_low = |fault: &&Fault| matches!(fault.kind, FaultKind::LowDisk { .. });
    let (low, others): (Vec<&Fault>, Vec<&Fault>) = scenario.faults.iter().partition(is_low);
    let has_no_other_faults =
        matches!(others[..], [] | [Fault { kind: FaultKind::Crash { after_effects: 0, .. }, .. }]);

    let at_us = scenario.faults.iter().map(|fault| fault.at_us).max()? + 1_000 * SETTLED_MS;
    let until_us = at_us + 1_000 * RESPONSE_MS;
    let lasts = |fault: &Fault| until_us < fault.at_us + fault.for_us;

    let Settings { detours, failure_detector, ref network, .. } = scenario.settings;
    let is_calm = detours && failure_detector && network.loss_per_mille == 0;
    let is_checked = !low.is_empty()
        && has_no_other_faults
        && is_calm
        && scenario.nodes > 2
        && scenario.hosts() == scenario.nodes
        && scenario.catalog.is_empty()
        && scenario.faults.iter().all(lasts)
        && until_us <= 1_000 * scenario.faulty_ms;
    is_checked.then_some(Time(1_000 * at_us))
}

impl World {
    /// Runs the world until the check is over, if this run has one.
    pub(super) fn check_low_disks(&mut self) {
        let Some(begins_at) = begins_at(&self.env.scenario) else { return };
        self.run_until(begins_at);
        if self.violation().is_some() {
            return;
        }

        let up: Vec<NodeId> =
            self.hosts.ids().into_iter().filter(|id| self.hosts.is_up(*id)).collect();
        if let Err(description) = self.check_shards(begins_at, &up) {
            self.env.report_violation(Invariant::Room, description);
        }
    }

    fn check_shards(&mut self, begins_at: Time, up: &[NodeId]) -> Result<(), String> {
        up.iter().try_for_each(|id| self.check_decisions(*id))?;
        self.check_marks(up)?;

        let before = self.spared_replicas(up);
        let mut serving = up.to_vec();
        serving.retain(|id| before.iter().all(|(spared, ..)| spared != id));
        let before = [before, self.spared_without_leader(up)].concat();
        self.check_requests(begins_at, &serving, &self.usable_without_leader(up))?;

        let after = [self.spared_replicas(up), self.spared_without_leader(up)].concat();
        match after.iter().find(|replica| !before.contains(replica)) {
            Some((id, group, _)) => {
                Err(format!("Node {id} is full, but takes entries of shard {group}, which grows."))
            }
            None => Ok(()),
        }
    }

    /// Checks that the placement knows the full members.
    fn check_marks(&self, up: &[NodeId]) -> Result<(), String> {
        // Only a controller sets marks.
        if !self.env.records_members() || !self.env.has_upkeep() {
            return Ok(());
        }

        let marked = &self.env.checks.members().full;
        match up.iter().find(|id| marked.contains(id) != self.is_full(**id)) {
            Some(id) => {
                Err(format!("{marked:?} are marked as full, which is wrong for node {id}."))
            }
            None => Ok(()),
        }
    }

    /// Whether a Raft group has a quorum without its full replicas.
    fn can_spare_full(&self, replicas: &Configuration) -> bool {
        replicas.has_quorum(|id| self.hosts.is_up(id) && !self.is_full(id))
    }

    /// The replicas that must pause, each with the end of its log.
    fn spared_replicas(&self, up: &[NodeId]) -> Vec<(NodeId, GroupId, LogIndex)> {
        let full = up.iter().filter(|id| self.is_full(**id));
        let groups = full
            .filter_map(|id| self.hosts.running(*id))
            .flat_map(|running| running.workers.groups());
        let is_spared = |group: &&Group| {
            let replicas = group.raft().configuration();
            replicas.contains(group.raft().id()) && self.can_spare_full(replicas)
        };
        let position = |group: &Group| (group.raft().id(), group.id(), group.raft().last_index());
        groups.filter(is_spared).map(position).collect()
    }

    /// Whether a node runs on a low disk.
    pub(super) fn is_full(&self, id: NodeId) -> bool {
        self.hosts.is_up(id) && self.hosts[&id].disk.room().is_full()
    }

    /// The real replicas of a shard, of which a node has this status.
    fn real_replicas(&self, status: &ShardStatus) -> Result<Configuration, String> {
        if status.role.is_none() {
            return Ok(status.members.clone());
        }

        let leader = self.hosts.leader_of(status.group).and_then(|id| self.hosts.running(id));
        let group = leader.and_then(|leader| leader.group(status.group));
        let group = group.ok_or_else(|| format!("Shard {} has no leader.", status.group))?;
        Ok(group.raft().configuration().clone())
    }

    fn check_decisions(&self, id: NodeId) -> Result<(), String> {
        let running = self.hosts.running(id).expect("the node is up");
        let rooms = running.monitor.disks().rooms();
        let groups = running.workers.groups().map(Group::status);

        for status in groups.chain(running.workers.replicas().map(ShardStatus::of_replica)) {
            let replicas = self.real_replicas(&status)?;
            let full: Vec<NodeId> = replicas.members().filter(|id| self.is_full(*id)).collect();
            let has_leader = status.role.is_some();
            let can_spare = match has_leader {
                true => self.can_spare_full(&replicas),
                false => self.has_stand_ins(replicas.members()),
            };
            let may_grow = full.is_empty() || can_spare;
            let growth = rooms.decide(&status.members, has_leader);
            let is_right = match growth {
                Growth::Admitted => may_grow,
                Growth::Refused(named) => !may_grow && full.contains(&named),
            };
            if !is_right {
                return Err(format!(
                    "Node {id} decides {growth:?} for shard {}. Its full replicas are {full:?}.",
                    status.group
                ));
            }
        }
        Ok(())
    }

    /// Checks that the `serving` nodes respond to a write and a read for each shard.
    fn check_requests(
        &mut self,
        begins_at: Time,
        serving: &[NodeId],
        up: &[NodeId],
    ) -> Result<(), String> {
        let mut next = FIRST_LINK_PROBE;
        let sent: Vec<_> = serving.iter().map(|id| (*id, self.probe(*id, up, &mut next))).collect();
        self.run_until(Time(begins_at.0 + RESPONSE_MS * MS));

        for (id, requests) in sent {
            if let Some(kind) = self.requests.open_among(&requests) {
                return Err(format!("A {kind} at node {id} still waits after {RESPONSE_MS} ms."));
            }
            if let Some(response) = self.requests.failed_among(&requests) {
                return Err(format!("A request at node {id} fails: {response}."));
            }
        }
        Ok(())
    }
}
