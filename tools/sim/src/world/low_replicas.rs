//! The part of the check in `low_disks.rs` that concerns replicas without a leader.

use crate::world::World;
use quorate_node::Replica;
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Level};
use quorate_types::{GroupId, LogIndex, NodeId};

impl World {
    /// How many of these replicas run with room, and how many on a low disk.
    fn count_rooms(&self, replicas: impl Iterator<Item = NodeId>) -> (usize, usize) {
        let up: Vec<NodeId> = replicas.filter(|id| self.hosts.is_up(*id)).collect();
        let full = up.iter().filter(|id| self.is_full(**id)).count();
        (up.len() - full, full)
    }

    /// Whether some of these replicas are full, and at least as many run with room.
    pub(super) fn has_stand_ins(&self, replicas: impl Iterator<Item = NodeId>) -> bool {
        let (ample, full) = self.count_rooms(replicas);
        (1..=ample).contains(&full)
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

    /// The replicas of the nodes that run, if their shard should continue without its full ones.
    fn with_stand_ins<'a>(&'a self, up: &'a [NodeId]) -> impl Iterator<Item = &'a Replica> {
        let running = up.iter().filter_map(|id| self.hosts.running(*id));
        let replicas = running.flat_map(|running| running.workers.replicas());
        replicas.filter(|replica| self.has_stand_ins(replica.core().replicas().nodes()))
    }

    /// The replicas that must pause, each with the end of its log.
    pub(super) fn spared_without_leader(&self, up: &[NodeId]) -> Vec<(NodeId, GroupId, LogIndex)> {
        let is_spared = |replica: &&Replica| {
            let id = replica.core().replica().node;
            let keeps = replica.core().replicas().nodes().any(|node| node == id);
            keeps && self.is_full(id) && self.has_ample_quorums(replica)
        };
        let position = |replica: &Replica| {
            (replica.core().replica().node, replica.id(), replica.core().position())
        };
        self.with_stand_ins(up).filter(is_spared).map(position).collect()
    }

    /// The nodes that requests without a leader can count on. Full ones count as down, unless all
    /// shards keep them.
    pub(super) fn usable_without_leader(&self, up: &[NodeId]) -> Vec<NodeId> {
        let keeps_all = self.with_stand_ins(up).next().is_none();
        up.iter().copied().filter(|id| keeps_all || !self.is_full(*id)).collect()
    }
}
