//! Drives [`quorate_membership::Repair`] on each node, and checks that marks cost no replicas.

use super::World;
use crate::violation::Invariant;
use quorate_membership::{Capacity, MemberCommand, Members};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_types::{GroupId, NodeId};

impl World {
    pub(super) fn repair(&mut self, id: NodeId) {
        if self.env.scenario.settings.repair_after_ms == 0 {
            return;
        }
        if let Some(shard) = shrunk(self.env.checks.members()) {
            let description = format!("shard {shard} is placed on fewer nodes than it could have");
            return self.env.report_violation(Invariant::Catalog, description);
        }
        let local = self.hosts[&id].clock.local(self.env.now());
        let running = self.hosts[&id].up();
        let leads = running.group(DEFAULT_GROUP).is_some_and(|group| group.status().is_leader());
        let silent =
            running.suspicions.as_ref().map(|suspicions| suspicions.suspected().clone()).unwrap_or_default();
        let list = running.known.list().clone();
        if !running.repair.observe(local, &list, silent, leads) {
            return;
        }
        let capacity = |id: NodeId| {
            let free_bytes = if self.env.scenario.settings.full_nodes.contains(&id.0) { 0 } else { u64::MAX };
            (
                id,
                Capacity {
                    free_bytes,
                    shard_bytes: list.shards_placed_on(id).map(|shard| (shard, 1)).collect(),
                },
            )
        };
        let capacities =
            self.hosts.ids().into_iter().filter(|id| self.hosts.is_up(*id)).map(capacity).collect();
        let command = self.hosts[&id].up().repair.decide(local, &list, &capacities);
        if let Some(command @ MemberCommand::Mark { id: member, is_dead }) = command {
            let state = if is_dead { "dead" } else { "alive" };
            self.env.timeline.note(id, || format!("it marks node {} as {state}", member.0));
            self.kv(id).propose(command);
        }
    }
}

/// A shard with fewer replicas than it declares, although there are enough voters.
fn shrunk(list: &Members) -> Option<GroupId> {
    let voters = list.configuration(DEFAULT_GROUP)?.voters().len();
    let with_leader = list.groups.keys().filter_map(|group| {
        list.placement(*group)
            .map(|placement| (*group, Some(placement.replication_factor), placement.nodes.len()))
    });
    let without = list
        .replicas
        .iter()
        .map(|(group, placement)| (*group, placement.replication_factor, placement.target.len()));
    let mut all = with_leader.chain(without);
    all.find(|(_, declared, nodes)| *nodes < declared.map_or(voters, usize::from).min(voters))
        .map(|shard| shard.0)
}
