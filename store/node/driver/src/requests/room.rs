//! Measures the memory of this node, applies [`Rooms::decide`] to the shards that a write uses, and
//! refuses requests while this node pauses.

use crate::requests::keyspace::Keyspace;
use crate::runtime::handle::Handle;
use crate::runtime::shard_handle::ShardHandle;
use quorate_control::Measurement;
use quorate_node::declaration::{DEFAULT_GROUP, Data};
use quorate_node::{Growth, Room, Rooms};
use quorate_redis_data::{Command, Group, ResourceLimit, ShardUsage};
use quorate_types::{NodeId, RequestFailure};
use std::collections::BTreeMap;

/// A replica that keeps its shard from growing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FullReplica {
    pub member: NodeId,
    pub lacks: ResourceLimit,
}

impl Handle {
    /// The Redis data of all shards on this node. Deleted keyspaces need memory, too.
    #[must_use]
    pub fn redis_usage(&self) -> Vec<ShardUsage> {
        let keyspaces = self.hosted_keyspaces().filter(|keyspace| keyspace.data() == Data::Redis);
        keyspaces.flat_map(|keyspace| keyspace.redis_usage().collect::<Vec<_>>()).collect()
    }

    /// Whether bulk work may write a few more MiB of temporary files to the data directory, without
    /// making the node refuse writes. It measures the disk.
    #[must_use]
    pub fn has_spare_disk_space(&self) -> bool {
        let disk_space = &self.inner.shared.disk_space;
        disk_space.check();
        let room = disk_space.free().map(|free| Room::of(free.len_bytes, free.reserve_len_bytes));
        room.is_none_or(|room| room == Room::Ample)
    }

    /// Passes the size of the process and of its data to the monitor, and the result to the meter.
    pub(crate) fn measure_memory(&self) {
        let Some(meter) = &self.inner.config.memory_meter else { return };
        let process = meter.measure();
        // A container can grow while its node runs. That is read only when it matters.
        let is_near =
            |at_start: u64| process.is_some_and(|process| process.used > at_start / 4 * 3);
        let available_bytes = match self.inner.config.available_memory_bytes {
            Some(at_start) if is_near(at_start) => quorate_os::available_memory_bytes(),
            at_start => at_start,
        };
        let shards = &self.redis_usage();
        let client_bytes = meter.client_bytes();
        let measurement = Measurement { process, available_bytes, client_bytes, shards };

        let metadata = self.metadata();
        let monitor = &self.inner.shared.monitor;
        let footprint = monitor.with(|monitor| monitor.on_memory(measurement, &metadata));
        meter.on_footprint(footprint, shards);

        // The sizes are read first, so that no other lock is taken under that of the monitor.
        let registry = self.inner.registry.load();
        let measured = registry.shards.iter().filter(|(id, _)| metadata.usage.contains_key(id));
        let mut held = BTreeMap::new();
        for (id, shard) in measured {
            let is_voter = shard.group.status.borrow().members.is_voter(self.inner.me);
            let len_bytes = shard.group.redis().status.memory_bytes;
            held.insert(*id, if is_voter { u64::MAX } else { len_bytes });
        }
        let held_bytes = |shard| held.get(&shard).copied().unwrap_or(0);
        monitor.with(|monitor| {
            monitor.disks_mut().admit_shards(measurement, &metadata, &held_bytes);
        });
    }
}

impl Keyspace {
    /// The node whose disk keeps this keyspace with etcd keys from growing, if there is one.
    #[must_use]
    pub fn full_replica(&self) -> Option<NodeId> {
        let rooms = self.node.shared.monitor.rooms()?;
        self.full_replica_of(&rooms, self.first_shard()).map(|full| full.member)
    }

    /// The replica that keeps this Redis command from adding data, if there is one.
    #[must_use]
    #[inline]
    pub fn full_replica_for(&self, command: &Command) -> Option<FullReplica> {
        let rooms = self.node.shared.monitor.rooms()?;
        self.find_full_replica(&rooms, command)
    }

    #[cold]
    fn find_full_replica(&self, rooms: &Rooms, command: &Command) -> Option<FullReplica> {
        // Scripts and leaderboards can write to shards that their keys do not name.
        let may_use_all = matches!(command.spec().group, Group::Script | Group::Leaderboard)
            || command.first_key().is_none();
        if may_use_all {
            self.shards().find_map(|shard| self.full_replica_of(rooms, shard))
        } else {
            command.keys().find_map(|key| self.full_replica_of(rooms, self.shard_of(key)))
        }
    }

    fn full_replica_of(&self, rooms: &Rooms, shard: &ShardHandle) -> Option<FullReplica> {
        let group = &shard.group;
        let status = group.status.borrow();
        if let Growth::Refused(member) = rooms.decide(&status.members, group.has_leader) {
            return Some(FullReplica { member, lacks: ResourceLimit::Disk });
        }

        match rooms.decide_memory(self.node.me, &status.members, group.has_leader) {
            Growth::Refused(member) if group.declaration.load().needs_free_memory() => {
                Some(FullReplica { member, lacks: ResourceLimit::Memory })
            }
            _ => None,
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
