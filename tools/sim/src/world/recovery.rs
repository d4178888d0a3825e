//! The loss of several nodes, and the operator who runs `quorate recover`. [`Recovery::plan`] decides.
//!
//! The nodes are lost at a moment at which each shard has a survivor with all committed entries. So a right recovery
//! loses nothing, and all checks stay in force.

use super::event::{Event, Local};
use super::noise::Topic;
use super::{MS, World};
use quorate_consensus::raft::Raft;
use quorate_node::Input;
use quorate_node::forced_recovery::{Recovery, Reports};
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;

const ROUND_NS: u64 = 40 * MS;
/// Each order arrives a second time, at most this late.
const LATE_MAX_NS: u64 = 1_000 * MS;
/// The oracles keep each position.
const INDEX_GAP: u64 = 100;

#[derive(Default)]
pub struct Progress {
    /// The nodes that are turned off.
    off: BTreeSet<NodeId>,
    /// The reports of the previous round. As in the driver, a report can be that old.
    reports: Reports,
}

impl Progress {
    pub fn is_off(&self, id: NodeId) -> bool {
        self.off.contains(&id)
    }
}

impl World {
    pub(super) fn recover(&mut self) {
        let lost: BTreeSet<NodeId> =
            self.env.scenario.settings.lost_nodes.iter().copied().map(NodeId).collect();
        if self.recovery.off.is_empty() {
            if self.healed_at.is_some() {
                return;
            }
            if self.env.checks.groups().all(|group| self.survives(group, &lost)) {
                lost.iter().for_each(|id| self.crash(*id, true));
                self.recovery.off = lost;
            }
            return self.env.timeline.schedule(MS, Event::Recover);
        }
        let reports = self.survey();
        let recovery = Recovery { lost, allows_empty: false, index_gap: INDEX_GAP };
        let plan = recovery.plan(self.env.checks.members(), &reports).unwrap_or_default();
        if plan.is_fenced && plan.shards.is_empty() {
            // Somebody starts one of the lost nodes by mistake.
            return self.recovery.off.pop_first().into_iter().for_each(|id| self.restart(id));
        }
        if let Some((command, id)) = plan.command.zip(reports.keys().next()) {
            self.kv(*id).propose(command);
        }
        for order in plan.orders {
            let mut rng = self.env.timeline.decide(Topic::Round, order.node);
            for delay in [rng.below(ROUND_NS), rng.below(LATE_MAX_NS)] {
                let receiver = self.hosts[&order.node].incarnation();
                self.env.timeline.schedule_local(receiver, delay, Local::Report(Input::Recover(order)));
            }
        }
        self.env.timeline.schedule(ROUND_NS, Event::Recover);
    }

    fn survey(&mut self) -> Reports {
        let mut earlier = std::mem::take(&mut self.recovery.reports);
        let mut reports = Reports::new();
        for host in self.hosts.iter().filter(|host| !host.is_paused()) {
            let Some(running) = host.running.as_ref().filter(|running| !running.has_failed()) else {
                continue;
            };
            let groups =
                running.node.groups().filter_map(|group| Some((group.id(), group.status().recovery?)));
            let new = self.recovery.reports.entry(host.id).or_insert(groups.collect());
            let is_old = self.env.timeline.decide(Topic::Round, host.id).chance(1, 2);
            reports
                .insert(host.id, earlier.remove(&host.id).filter(|_| is_old).unwrap_or_else(|| new.clone()));
        }
        reports
    }

    /// Whether a node that is not lost has all committed entries of a group on disk.
    fn survives(&self, group: GroupId, lost: &BTreeSet<NodeId>) -> bool {
        let raft = |id: NodeId| Some(self.hosts.running(id)?.group(group)?.raft());
        let Some(all) = self.hosts.ids().into_iter().map(raft).collect::<Option<Vec<&Raft>>>() else {
            return false;
        };
        let Some(leader) = self.hosts.leader_of(group).and_then(raft) else {
            // A split may not have created it yet.
            return all.iter().all(|raft| raft.last_index().0 == 0 && !raft.can_campaign())
                && self
                    .env
                    .checks
                    .members()
                    .groups
                    .get(&group)
                    .is_some_and(|initial| initial.voters.is_empty());
        };
        let has_all = |raft: &&Raft| {
            let is_durable = raft.durable_index() >= leader.commit() && !raft.lacks_data();
            !lost.contains(&raft.id()) && is_durable && raft.term_at(leader.commit()) == Some(leader.term())
        };
        all.iter().all(|raft| raft.term() <= leader.term()) && all.iter().any(has_all)
    }
}
