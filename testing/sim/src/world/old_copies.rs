//! Replaces the leaderless replicas on a disk by an old copy, as if a virtual machine was reset to a snapshot.
//!
//! The Raft groups on the same disk stay as they are. Raft does not permit that a node forgets its votes and
//! acknowledgments, so operators must not start such a node.

use super::host::Host;
use super::{Event, MS, World, marks};
use quorate_types::{GroupId, NodeId};

impl World {
    pub(super) fn copy_replicas(&mut self, id: NodeId) {
        let groups: Vec<GroupId> = self.env.checks.shards().collect();
        if self.is_up(id) {
            self.host(id).old_copy = self.hosts[&id].copy_replicas(&groups, &self.env.scenario.settings);
        }
    }

    /// Stops the node, and starts it with the copy. Its clock must not be behind the time when it stopped.
    pub(super) fn revert_replicas(&mut self, id: NodeId) {
        let can_start =
            self.is_up(id) && !self.hosts[&id].disk.is_harmed() && !self.hosts[&id].disk.is_full();
        let Some(copy) = self.host(id).old_copy.take().filter(|_| can_start) else { return };
        self.crash(id, false);
        if self.hosts[&id].stays_down
            || self.hosts[&id].revert_replicas(copy, &self.env.scenario.settings).is_err()
        {
            return;
        }
        marks::OLD_COPY.reach();
        self.env.checks.on_reverted(id);
        let ahead_ms = |host: &Host| host.wall_clock_ahead_ms;
        let behind_ms = self.hosts.iter().map(ahead_ms).max().unwrap_or(0) - ahead_ms(&self.hosts[&id]);
        let downtime_ns = (behind_ms.unsigned_abs() + 1) * MS;
        self.env.timeline.schedule(downtime_ns, Event::Restart { node: id });
    }
}
