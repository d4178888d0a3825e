//! The memory of nodes that have a limit, and the part of the check in `low_disks.rs` about it.
//!
//! A simulated process needs a fixed amount, and a quarter more than its Redis data. Its machine
//! has a third more than its limit, as by default. Once the bulk load deletes its values, buffers
//! as large as the limit appear beside them, which must not keep any shard from growing.

use crate::world::World;
use crate::world::clients::bulk_load::{DELETES_FROM_MS, decide_memory};
use crate::world::nodes::apply_thread::ApplyThread;
use crate::world::nodes::running::Running;
use quorate_consensus::raft::Configuration;
use quorate_control::Measurement;
use quorate_node::{Growth, Replica, Room, Rooms};
use quorate_redis_data::{ProcessMemory, ShardUsage};
use quorate_types::{GroupId, NodeId, Time, reach};
use std::collections::BTreeMap;

/// What a process without data needs.
const EMPTY_BYTES: u64 = 256 << 10;

fn usage(running: &Running) -> Vec<ShardUsage> {
    let with_leader = running.machines().values().filter_map(ApplyThread::redis_status);
    let all = with_leader.chain(running.workers.replicas().map(Replica::redis_status));
    all.map(|status| ShardUsage { len_bytes: status.memory_bytes, cache: status.cache }).collect()
}

/// The size of a process with this data, without its buffers.
fn process_bytes(shards: &[ShardUsage]) -> u64 {
    EMPTY_BYTES + shards.iter().map(|shard| shard.len_bytes).sum::<u64>() / 4 * 5
}

impl World {
    fn memory_limit_bytes(&self, id: NodeId) -> Option<u64> {
        self.env.scenario.settings.memory_kib.get(id.0 as usize - 1).map(|kib| kib << 10)
    }

    pub(crate) fn measure_memory(&mut self, id: NodeId) {
        let Some(max) = self.memory_limit_bytes(id) else { return };
        let has_buffers = self.now() >= Time::from_millis(DELETES_FROM_MS);
        // An operator heals the cluster by removing the limit.
        let has_limit = self.now() < Time::from_millis(self.env.scenario.faulty_ms);
        let running = self.host(id).up();

        let shards = &usage(running);
        let used = process_bytes(shards) + if has_buffers { max } else { 0 };
        let process = has_limit.then_some(ProcessMemory { max, used });
        let available_bytes = Some(max / 3 * 4);
        let measurement = Measurement { process, available_bytes, client_bytes: 0, shards };
        running.monitor.on_memory(measurement, running.known.list());

        let size = |(shard, thread): (&GroupId, &ApplyThread)| {
            let len_bytes = thread.redis_status()?.memory_bytes;
            let is_voter = running.group(*shard)?.raft().configuration().is_voter(id);
            Some((*shard, if is_voter { u64::MAX } else { len_bytes }))
        };
        let held: BTreeMap<_, _> = running.machines().iter().filter_map(size).collect();
        let held_bytes = |shard| held.get(&shard).copied().unwrap_or(0);
        running.monitor.disks_mut().admit_shards(measurement, running.known.list(), &held_bytes);
    }

    /// Checks that the system would kill no node for its data.
    pub(super) fn check_memory_fits(&self) -> Result<(), String> {
        let is_too_large = |id: &NodeId| {
            let node = self.hosts.running(*id).zip(self.memory_limit_bytes(*id));
            node.is_some_and(|(running, max)| process_bytes(&usage(running)) > max / 3 * 4)
        };
        match self.hosts.ids().into_iter().find(is_too_large) {
            Some(id) => Err(format!("The data of node {id} has outgrown its machine.")),
            None => Ok(()),
        }
    }

    /// The room in memory that this node reports.
    pub(super) fn memory_room(&self, id: NodeId) -> Room {
        let rooms = self.hosts.running(id).map(|running| running.monitor.disks().rooms());
        rooms.and_then(|rooms| rooms.memory.get(&id).copied()).unwrap_or_default()
    }

    /// Checks that a node with these rooms lets a shard grow, if the data of its replicas uses at
    /// most three quarters of their limits, or they pause.
    pub(super) fn check_memory_decision(
        &self,
        rooms: &Rooms,
        replicas: &Configuration,
        has_leader: bool,
    ) -> Result<(), String> {
        let has_room = |id| {
            let node = self.hosts.running(id).zip(self.memory_limit_bytes(id));
            node.is_some_and(|(running, max)| process_bytes(&usage(running)) <= max / 4 * 3)
        };
        let is_out = |id| !self.hosts.is_up(id) || self.must_pause(id);
        if !replicas.has_quorum(has_room)
            || !replicas.members().all(|id| has_room(id) || is_out(id))
        {
            return Ok(());
        }

        reach!("sim: a shard grew beside a node without memory", if replicas.members().any(|id| self.must_pause(id)));
        match decide_memory(rooms, replicas, has_leader) {
            Growth::Admitted => Ok(()),
            Growth::Refused(full) => Err(format!(
                "A shard has room for its data, but the memory of node {full} stops it."
            )),
        }
    }
}
