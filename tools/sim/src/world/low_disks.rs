//! Checks that a degraded node never costs more than a dead one: while a majority of a shard is
//! healthy, its requests through healthy nodes succeed.
//!
//! The check runs on disks with a capacity, whenever no node has changed its condition for a while.
//! It knows no sizes. It takes the room of each node from that node, and compares it with what the
//! others decide, which replicas pause, and which requests succeed.
//!
//! Only the [bulk load](BulkLoad) obeys a refusal. The writes of all other clients are small, and
//! stand for the deletes that must always succeed.

use crate::client::RequestId;
use crate::scenario::{Fault, FaultKind, Scenario, Settings};
use crate::violation::Invariant;
use crate::world::clients::bulk_load::{BulkLoad, DELETES_FROM_MS};
use crate::world::clients::probes::can_serve;
use crate::world::clients::requests::FIRST_LINK_PROBE;
use crate::world::nodes::running::Running;
use crate::world::{MS, World};
use quorate_consensus::raft::Configuration;
use quorate_node::declaration::{DEFAULT_GROUP, Keyspace};
use quorate_node::{Group, Growth, Room, ShardStatus};
use quorate_types::{GroupId, LogIndex, NodeId, Time, reach};

/// The conditions are compared at this interval.
const STEP_MS: u64 = 20;
/// All nodes have noticed the last change after this time, and all shards have leaders again.
const SETTLED_MS: u64 = 4_000;
/// From then on, each request succeeds within this time.
const RESPONSE_MS: u64 = 500;
/// Nodes that have filled up together are healthy again at this time.
const RECOVERED_MS: u64 = DELETES_FROM_MS + 8_000;

/// Whether the nodes watch each other as in production, and only run out of room or are down.
fn is_checked(scenario: &Scenario) -> bool {
    let is_known = |fault: &Fault| {
        matches!(
            fault.kind,
            FaultKind::LowDisk { .. } | FaultKind::FullDisk { .. } | FaultKind::Crash { .. }
        )
    };
    let Settings { detours, failure_detector, ref network, ref disk_kib, .. } = scenario.settings;
    let is_calm = detours && failure_detector && network.loss_per_mille == 0;
    !disk_kib.is_empty()
        && is_calm
        && scenario.faults.iter().all(is_known)
        && scenario.nodes > 2
        && scenario.hosts() == scenario.nodes
        && scenario.catalog.is_empty()
}

/// A node that runs.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Condition {
    /// As the node reports it.
    room: Room,
    memory: Room,
    has_failed: bool,
}

/// A replica that must pause, with the end of its log.
pub(super) type Spared = (NodeId, GroupId, LogIndex);

/// Requests that must succeed, unless a node changes its condition meanwhile.
struct Round {
    ends_at: Time,
    sent: Vec<(NodeId, Vec<RequestId>)>,
    spared: Vec<Spared>,
}

impl World {
    /// Runs phase one, if this run has the check.
    pub(super) fn check_low_disks(&mut self) {
        if is_checked(&self.env.scenario)
            && let Err(description) = self.run_rounds()
        {
            self.env.report_violation(Invariant::Room, description);
        }
    }

    fn run_rounds(&mut self) -> Result<(), String> {
        let mut next = FIRST_LINK_PROBE;
        let mut bulk_load = BulkLoad::default();
        let mut known = Vec::new();
        let mut round: Option<Round> = None;
        let mut begins_ms = SETTLED_MS;

        for ms in (0..self.env.scenario.faulty_ms).step_by(STEP_MS as usize) {
            self.run_until(Time::from_millis(ms));
            if self.violation().is_some() {
                break;
            }

            let conditions: Vec<_> =
                self.hosts.iter().map(|host| self.condition(host.id)).collect();
            if conditions != known {
                known = conditions;
                round = None;
                begins_ms = ms + SETTLED_MS;
            }

            if let Some(round) = round.take_if(|round| round.ends_at <= self.now()) {
                self.end_round(&round)?;
            }
            if ms >= begins_ms {
                round = Some(self.begin_round(&mut next)?);
                begins_ms = ms + SETTLED_MS;
            }

            bulk_load.poll(self, &mut next);
            self.check_memory_fits()?;
            if ms == RECOVERED_MS {
                self.check_recovered(&bulk_load)?;
            }
        }
        Ok(())
    }

    /// `None` while the node is down. All questions about its health begin here.
    fn condition(&self, id: NodeId) -> Option<Condition> {
        let running = self.hosts.running(id)?;
        let room = running.monitor.disks().rooms().of(id);
        Some(Condition { room, memory: self.memory_room(id), has_failed: running.has_failed() })
    }

    pub(super) fn is_healthy(&self, id: NodeId) -> bool {
        matches!(self.condition(id), Some(Condition { room: Room::Ample, has_failed: false, .. }))
    }

    pub(super) fn is_full(&self, id: NodeId) -> bool {
        self.condition(id).is_some_and(|condition| condition.room.is_full())
    }

    /// Whether its replicas must pause where they are not needed.
    pub(super) fn must_pause(&self, id: NodeId) -> bool {
        self.condition(id).is_some_and(|condition| condition.room >= Room::Full)
    }

    /// Whether its replicas must work where they are needed.
    pub(super) fn can_work(&self, id: NodeId) -> bool {
        self.condition(id)
            .is_some_and(|Condition { room, has_failed, .. }| room < Room::Exhausted && !has_failed)
    }

    fn has_healthy_quorum(&self, replicas: &Configuration) -> bool {
        replicas.has_quorum(|id| self.is_healthy(id))
    }

    /// Whether a Raft group must serve requests, as this node knows its replicas.
    fn has_working_quorum(&self, id: NodeId, group: GroupId) -> bool {
        let group = self.hosts.running(id).and_then(|running| running.group(group));
        group.is_some_and(|group| group.status().members.has_quorum(|id| self.can_work(id)))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Running> {
        self.hosts.iter().filter_map(|host| host.running.as_ref())
    }

    /// The Raft replicas whose groups can do without them, on nodes that are not healthy.
    fn dispensable(&self) -> impl Iterator<Item = &Group> {
        self.running().flat_map(|running| running.workers.groups()).filter(|group| {
            let id = group.raft().id();
            let replicas = group.raft().configuration();
            !self.is_healthy(id) && replicas.contains(id) && self.has_healthy_quorum(replicas)
        })
    }

    fn spared(&self) -> Vec<Spared> {
        let position = |group: &Group| (group.raft().id(), group.id(), group.raft().last_index());
        let groups = self.dispensable().filter(|group| self.must_pause(group.raft().id()));
        groups.map(position).chain(self.spared_without_leader()).collect()
    }

    fn begin_round(&mut self, next: &mut RequestId) -> Result<Round, String> {
        let mut serving = self.hosts.ids();
        serving.retain(|id| self.can_work(*id));
        serving.iter().try_for_each(|id| self.check_decisions(*id))?;
        if serving.iter().any(|id| self.has_working_quorum(*id, DEFAULT_GROUP)) {
            self.check_marks()?;
        }

        // This keeps all healthy nodes, and the others while no group can do without them.
        serving.retain(|id| self.dispensable().all(|group| group.raft().id() != *id));
        let spared = self.spared();
        let sent = serving.into_iter().map(|id| (id, self.probe_working(id, next))).collect();
        Ok(Round { ends_at: Time(self.now().0 + RESPONSE_MS * MS), sent, spared })
    }

    /// Sends a write and a read through `id` to each shard that has enough replicas.
    fn probe_working(&mut self, id: NodeId, next: &mut RequestId) -> Vec<RequestId> {
        let usable = self.usable_without_leader();
        let must_serve = |world: &World, declared: &Keyspace, group| match declared
            .level
            .has_leader()
        {
            true => world.has_working_quorum(id, group),
            false => usable.contains(&id) && can_serve(declared, group, &usable, true, &world.env),
        };
        let with_default = self.has_working_quorum(id, DEFAULT_GROUP);
        self.probe_if(id, next, with_default, &must_serve)
    }

    fn end_round(&self, round: &Round) -> Result<(), String> {
        for (id, requests) in &round.sent {
            if let Some(kind) = self.requests.open_among(requests) {
                return Err(format!("A {kind} at node {id} still waits after {RESPONSE_MS} ms."));
            }
            if let Some(response) = self.requests.failed_among(requests) {
                return Err(format!("A request at node {id} fails: {response}."));
            }
        }

        let spared = self.spared();
        if let Some((id, group, _)) = spared.iter().find(|replica| !round.spared.contains(replica))
        {
            return Err(format!(
                "Node {id} is full, but takes entries of shard {group}, which grows."
            ));
        }
        reach!("sim: the shards served beside a paused replica", if !spared.is_empty());
        reach!("sim: the shards served beside a node without space", if self.running().any(Running::has_failed));
        Ok(())
    }

    /// Checks that the placement knows the full members.
    fn check_marks(&self) -> Result<(), String> {
        // Only a controller sets marks.
        if !self.env.records_members() || !self.env.has_upkeep() {
            return Ok(());
        }

        // Between full and healthy, a member keeps the mark that it has.
        let marked = &self.env.checks.members().full;
        let is_wrong = |id: &NodeId| {
            if marked.contains(id) { self.is_healthy(*id) } else { self.is_full(*id) }
        };
        match self.hosts.ids().into_iter().find(is_wrong) {
            Some(id) => {
                Err(format!("{marked:?} are marked as full, which is wrong for node {id}."))
            }
            None => Ok(()),
        }
    }

    /// The real replicas of a shard, of which a node has this status. A shard without a leader at
    /// the moment fails its requests instead.
    fn real_replicas(&self, status: &ShardStatus) -> Configuration {
        let leader = self.hosts.leader_of(status.group).and_then(|id| self.hosts.running(id));
        let group = leader.and_then(|leader| leader.group(status.group));
        group.map_or(&status.members, |group| group.raft().configuration()).clone()
    }

    /// Checks that `id` refuses growth exactly for the shards that need a full replica.
    fn check_decisions(&self, id: NodeId) -> Result<(), String> {
        let running = self.hosts.running(id).expect("the node is up");
        let rooms = running.monitor.disks().rooms();
        let groups = running.workers.groups().map(Group::status);

        for status in groups.chain(running.workers.replicas().map(ShardStatus::of_replica)) {
            let replicas = self.real_replicas(&status);
            let has_leader = status.role.is_some();
            self.check_memory_decision(rooms, &replicas, has_leader)?;

            // No run fills both the disk and the memory.
            let has_full_disk = |id: &NodeId| self.is_full(*id) && !self.memory_room(*id).is_full();
            let full: Vec<NodeId> = replicas.members().filter(has_full_disk).collect();
            let can_spare = match has_leader {
                true => self.has_healthy_quorum(&replicas),
                false => self.has_stand_ins(replicas.members()),
            };
            let may_grow = full.is_empty() || can_spare;
            let growth = rooms.decide(&status.members, has_leader);
            let is_right = match growth {
                Growth::Admitted => may_grow,
                Growth::Refused(named) => !may_grow && full.contains(&named),
            };
            if !is_right {
                return Err(format!(
                    "Node {id} decides {growth:?} for shard {}. Its full replicas are {full:?}.",
                    status.group
                ));
            }
            reach!("sim: a shard grew beside a full node without a replica", if full.is_empty() && rooms.full_member().is_some());
        }
        Ok(())
    }

    /// Checks that deletes alone have made room, if equal nodes have stored the same bulk load.
    fn check_recovered(&self, bulk_load: &BulkLoad) -> Result<(), String> {
        let Scenario { settings, faults, .. } = &self.env.scenario;
        let is_uniform = |sizes: &[u64]| sizes.iter().all(|kib| *kib == sizes[0]);
        let are_equal = is_uniform(&settings.disk_kib) && is_uniform(&settings.memory_kib);
        let Some(keyspace) = settings.bulk_load.filter(|_| are_equal && faults.is_empty()) else {
            return Ok(());
        };
        let declared = self.env.checks.catalog().serving(keyspace.name());
        if declared.is_some_and(|declared| declared.replicas.is_some()) {
            return Ok(());
        }

        if !bulk_load.is_deleted() {
            return Err("The nodes have filled up together, and accept no deletes.".to_owned());
        }
        let lacks_room =
            |id: &NodeId| !self.is_healthy(*id) || self.memory_room(*id) != Room::Ample;
        // A node that an operator has removed has stopped.
        let mut running = self.hosts.ids().into_iter().filter(|id| self.hosts.is_up(*id));
        if let Some(id) = running.find(lacks_room) {
            return Err(format!("The data is deleted, but node {id} still lacks room."));
        }
        reach!("sim: equal nodes recovered by deletes", if settings.memory_kib.is_empty());
        reach!("sim: nodes with equal memory recovered by deletes", if !settings.memory_kib.is_empty());
        Ok(())
    }
}
