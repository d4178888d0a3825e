//! Applies [`Rooms::decide`] to the shards that a write uses, and refuses requests while this node
//! pauses.

use crate::requests::keyspace::Keyspace;
use crate::runtime::shard_handle::ShardHandle;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Growth, Rooms};
use quorate_redis_data::{Command, Group};
use quorate_types::{NodeId, RequestFailure};

impl Keyspace {
    /// The node whose disk keeps this keyspace with etcd keys from growing, if there is one.
    #[must_use]
    pub fn full_replica(&self) -> Option<NodeId> {
        let rooms = self.node.shared.monitor.rooms()?;
        full_replica(&rooms, self.first_shard())
    }

    /// The node whose disk keeps this Redis command from adding data, if there is one.
    #[must_use]
    #[inline]
    pub fn full_replica_for(&self, command: &Command) -> Option<NodeId> {
        let rooms = self.node.shared.monitor.rooms()?;
        self.find_full_replica(&rooms, command)
    }

    #[cold]
    fn find_full_replica(&self, rooms: &Rooms, command: &Command) -> Option<NodeId> {
        // Scripts and leaderboards can write to shards that their keys do not name.
        let may_use_all = matches!(command.spec().group, Group::Script | Group::Leaderboard)
            || command.first_key().is_none();
        if may_use_all {
            self.shards().find_map(|shard| full_replica(rooms, shard))
        } else {
            command.keys().find_map(|key| full_replica(rooms, self.shard_of(key)))
        }
    }

    /// The maximum size of the etcd values that one delete may remove with the free disk space.
    /// `None`: no limit.
    #[must_use]
    pub fn max_delete_len_bytes(&self) -> Option<u64> {
        self.node.shared.disk_space.max_delete_len_bytes(&self.paused_replicas())
    }

    /// Counts a delete of etcd values of this size. Returns false if a disk is almost full, and the
    /// delete must wait a moment for earlier ones.
    #[must_use]
    pub fn admit_delete(&self, len_bytes: u64) -> bool {
        self.node.shared.disk_space.admit_delete(len_bytes, &self.paused_replicas())
    }

    fn paused_replicas(&self) -> Vec<NodeId> {
        let Some(rooms) = self.node.shared.monitor.rooms() else { return Vec::new() };
        let status = self.first_shard().group.status.borrow();
        status.members.members().filter(|id| rooms.pauses(&status.members, *id)).collect()
    }

    /// Fails if this node must not pass a request to the leader of `shard`. A paused node misses
    /// changes of users, so its clients may do only what those of a node may that is cut off. The
    /// default keyspace refuses them by itself.
    #[inline]
    pub(crate) fn check_not_paused(&self, shard: &ShardHandle) -> Result<(), RequestFailure> {
        if self.node.shared.is_paused() && shard.group.has_leader && shard.group.id != DEFAULT_GROUP
        {
            return Err(RequestFailure::DiskFailed);
        }
        Ok(())
    }
}

fn full_replica(rooms: &Rooms, shard: &ShardHandle) -> Option<NodeId> {
    let status = shard.group.status.borrow();
    match rooms.decide(&status.members, shard.group.has_leader) {
        Growth::Admitted => None,
        Growth::Refused(full) => Some(full),
    }
}
