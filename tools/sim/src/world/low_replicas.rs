//! The part of the check in `low_disks.rs` that concerns replicas without a leader.

use crate::world::World;
use crate::world::low_disks::Spared;
use quorate_node::Replica;
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Level};
use quorate_types::NodeId;

impl World {
    /// How many of these replicas are healthy, and how many are full.
    fn count_rooms(&self, replicas: impl Iterator<Item = NodeId>) -> (usize, usize) {
        let replicas: Vec<NodeId> = replicas.collect();
        let healthy = replicas.iter().filter(|id| self.is_healthy(**id)).count();
        (healthy, replicas.iter().filter(|id| self.is_full(**id)).count())
    }

    /// Whether there is a healthy replica for each full one, and at least one.
    pub(super) fn has_stand_ins(&self, replicas: impl Iterator<Item = NodeId>) -> bool {
        let (healthy, full) = self.count_rooms(replicas);
        healthy >= full.max(1)
    }

    /// Whether the shard of this replica has its quorums without its full replicas.
    fn has_ample_quorums(&self, replica: &Replica) -> bool {
        let keyspaces = self.env.keyspaces.declarations.iter();
        let mut eventual = keyspaces.filter(|keyspace| keyspace.level == Level::Eventual);
        let keyspace = eventual.find(|keyspace| keyspace.shards().contains(&replica.id()));
        let needed = keyspace.map_or(1, |keyspace| {
            keyspace.writes.unwrap_or(DEFAULT_WRITE_QUORUM).max(keyspace.reads.unwrap_or(1))
        });

        let replicas = replica.core().replicas();
        self.count_rooms(replicas.nodes()).0 >= usize::from(needed).min(replicas.nodes().count())
    }

    /// The replicas whose shards may do without them, on nodes that are not healthy.
    fn dispensable_without_leader(&self) -> impl Iterator<Item = &Replica> {
        self.running().flat_map(|running| running.workers.replicas()).filter(|replica| {
            let id = replica.core().replica().node;
            let replicas = replica.core().replicas();
            let keeps = replicas.nodes().any(|node| node == id);
            keeps && !self.is_healthy(id) && self.has_stand_ins(replicas.nodes())
        })
    }

    /// The replicas that must pause.
    pub(super) fn spared_without_leader(&self) -> impl Iterator<Item = Spared> {
        let is_spared = |replica: &&Replica| {
            self.must_pause(replica.core().replica().node) && self.has_ample_quorums(replica)
        };
        let position = |replica: &Replica| {
            (replica.core().replica().node, replica.id(), replica.core().position())
        };
        self.dispensable_without_leader().filter(is_spared).map(position)
    }

    /// The nodes that requests without a leader can count on: the healthy ones, and the others if
    /// all shards keep them.
    pub(super) fn usable_without_leader(&self) -> Vec<NodeId> {
        let keeps_all = self.dispensable_without_leader().next().is_none();
        let is_usable = |id: &NodeId| self.is_healthy(*id) || keeps_all && self.can_work(*id);
        self.hosts.ids().into_iter().filter(is_usable).collect()
    }
}
