//! The loss of several nodes, and the operator who runs `quorate member recover`. That starts a
//! job. If the default keyspace has lost its majority, the command recovers that first.
//!
//! The nodes are lost at a moment at which each shard has a survivor with all committed entries. So
//! a right recovery loses nothing, and all checks stay in force.

use crate::world::environment::event::Event;
use crate::world::operations::control::INDEX_GAP;
use crate::world::{MS, World, coverage_points};
use quorate_consensus::raft::Raft;
use quorate_control::{Cluster, jobs};
use quorate_membership::Task;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::forced_recovery::Recovery;
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;

/// How often the operator looks at the job.
const ROUND_NS: u64 = 40 * MS;

#[derive(Default)]
pub struct Progress {
    /// The nodes that are turned off.
    off: BTreeSet<NodeId>,
    /// Whether the nodes were lost.
    pub has_begun: bool,
    /// Whether a shard has lost its majority with them.
    has_lost_majority: bool,
    /// Whether the default keyspace is among these.
    has_lost_default: bool,
    rounds: u64,
}

impl Progress {
    pub fn is_off(&self, id: NodeId) -> bool {
        self.off.contains(&id)
    }
}

impl World {
    pub(crate) fn recover(&mut self) {
        let lost: BTreeSet<NodeId> =
            self.env.scenario.settings.lost_nodes.iter().copied().map(NodeId).collect();
        if self.recovery.off.is_empty() {
            if self.healed_at.is_some() {
                return;
            }
            self.note_repairs();
            if !self.healing.has_harm()
                && self.env.checks.groups().all(|group| self.survives(group, &lost))
            {
                self.note_lost_majorities(&lost);
                lost.iter().for_each(|id| self.crash(*id, true));
                self.recovery.off = lost;
                self.recovery.has_begun = true;
            }
            return self.env.timeline.schedule(MS, Event::Recover);
        }

        // A job can create shards after the loss. Nobody can know that these are empty, so the
        // operator must say it. The checks still report each committed entry that is lost.
        let allows_empty = self.env.scenario.has_faults_and_copies();
        let recovery = Recovery { lost: lost.clone(), allows_empty, index_gap: INDEX_GAP };
        let task = Task::Recover { lost, allows_empty };
        let job = self.env.checks.members().jobs.values().find(|job| job.task == task);
        if job.is_some_and(|job| job.phase.has_ended()) {
            coverage_points::MAJORITY_RECOVERED.reach_if(|| self.recovery.has_lost_majority);
            coverage_points::DEFAULT_RECOVERED.reach_if(|| self.recovery.has_lost_default);
            return self.start_lost_node(&recovery.lost);
        }

        // A leader that has not missed the nodes yet can still choose them as its voters.
        let has_started = job.is_some();
        if !has_started {
            self.note_lost_majorities(&recovery.lost);
        }

        // Each round uses another node, like a command that is interrupted and repeated.
        self.recovery.rounds += 1;
        let id = NodeId(1 + self.recovery.rounds % self.env.scenario.hosts());
        let responds = self.hosts.is_up(id) && !self.hosts.is_paused(id);
        // The only node that has applied the start of the job can fail during the recovery. So the
        // operator goes by what this node knows.
        let knows_job =
            |cluster: &Cluster<'_>| cluster.metadata.jobs.values().any(|job| job.task == task);
        if responds && self.recovery.has_lost_default && !self.with_cluster(id, knows_job) {
            self.recover_default(id, &recovery);
        }
        if responds && !has_started {
            let started = self.with_cluster(id, |cluster| jobs::start(cluster, task, ""));
            started
                .into_iter()
                .flat_map(|started| started.change)
                .for_each(|change| _ = self.kv(id).propose(change.into()));
        }
        self.env.timeline.schedule(ROUND_NS, Event::Recover);
    }

    fn note_lost_majorities(&mut self, lost: &BTreeSet<NodeId>) {
        let has_lost_any = self.env.checks.groups().any(|group| self.needs_any_of(group, lost));
        self.recovery.has_lost_majority |= has_lost_any;
        self.recovery.has_lost_default |= self.needs_any_of(DEFAULT_GROUP, lost);
    }

    /// Does one round of the request that `id` has received.
    fn recover_default(&mut self, id: NodeId, recovery: &Recovery) {
        let reports =
            self.reports(id).into_iter().map(|(id, report)| (id, report.groups)).collect();
        let plan = self.with_cluster(id, |cluster| recovery.plan(&cluster.metadata, &reports));
        if let Some(order) = plan.ok().and_then(|plan| plan.default_order) {
            self.send_order(&order);
        }
    }

    /// Somebody starts one of the lost nodes by mistake. The voters of a lost default keyspace all
    /// return, each when the one before has stopped: together, they would be a second cluster.
    fn start_lost_node(&mut self, lost: &BTreeSet<NodeId>) {
        let have_stopped =
            lost.difference(&self.recovery.off).all(|id| !self.hosts[id].can_start());
        if have_stopped && let Some(id) = self.recovery.off.pop_first() {
            self.restart(id);
        }
        if self.recovery.has_lost_default && !self.recovery.off.is_empty() {
            self.env.timeline.schedule(ROUND_NS, Event::Recover);
        }
    }

    /// Whether the default keyspace has lost its majority, and the job has not started yet.
    pub(crate) fn is_recovering_default(&self) -> bool {
        let mut jobs = self.env.checks.members().jobs.values();
        self.recovery.has_lost_default && !jobs.any(|job| matches!(job.task, Task::Recover { .. }))
    }

    /// Whether a shard may have only one replica, because the lost nodes are not replaced yet.
    pub(crate) fn is_recovering(&self) -> bool {
        let lost = &self.env.scenario.settings.lost_nodes;
        self.recovery.has_begun && !lost.iter().all(|id| self.is_replaced(NodeId(*id)))
    }

    /// Whether a group has a leader, and no quorum without these nodes.
    fn needs_any_of(&self, group: GroupId, nodes: &BTreeSet<NodeId>) -> bool {
        let leader =
            self.hosts.leader_of(group).and_then(|id| self.hosts.running(id)?.group(group));
        leader.is_some_and(|leader| {
            !leader.raft().configuration().has_quorum(|id| !nodes.contains(&id))
        })
    }

    /// Whether a node that is not lost has all committed entries of a group on disk.
    fn survives(&self, group: GroupId, lost: &BTreeSet<NodeId>) -> bool {
        let raft = |id: NodeId| Some(self.hosts.running(id)?.group(group)?.raft());
        let Some(all) = self.hosts.ids().into_iter().map(raft).collect::<Option<Vec<&Raft>>>()
        else {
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
            // A node that has left the group is about to delete its copy.
            !lost.contains(&raft.id())
                && leader.configuration().contains(raft.id())
                && is_durable
                && raft.term_at(leader.commit()) == Some(leader.term())
        };
        all.iter().all(|raft| raft.term() <= leader.term()) && all.iter().any(has_all)
    }
}
