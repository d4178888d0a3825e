//! Applies [`Rooms::decide`] to the shards that a write uses.

use crate::requests::keyspace::Keyspace;
use crate::runtime::shard_handle::ShardHandle;
use quorate_node::{Growth, Rooms};
use quorate_redis_data::{Command, Group};
use quorate_types::NodeId;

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
}

fn full_replica(rooms: &Rooms, shard: &ShardHandle) -> Option<NodeId> {
    let status = shard.group.status.borrow();
    match rooms.decide(&status.members) {
        Growth::Admitted => None,
        Growth::Refused(full) => Some(full),
    }
}
