//! The thread that puts the catalog in force. As in production, [`CatalogFollower`] decides what
//! changes.
//!
//! A node ignores messages for shards that it has not opened, and executes no requests for them.

use crate::violation::Invariant;
use crate::world::environment::event::LogJob;
use crate::world::environment::timing_seed::Topic;
use crate::world::{Local, MS, World, coverage_points};
use quorate_node::declaration::{DEFAULT_GROUP, Keyspace, KeyspaceState};
use quorate_node::{MachineInput, Shard, ShardWorker};
use quorate_recovery::{CatalogUpdate, OpenError, OpenedGroup, OpenedReplica};
use quorate_types::{GroupId, NodeId, Time};
use std::sync::Arc;

/// Maximum time until the thread looks at a new list.
const WAKE_MAX_NS: u64 = 2 * MS;
/// In runs with faults and copies, the thread stalls at 1 of this many changes, for at most
/// `STALL_MAX_NS`. Then only the fences in the logs keep its node from serving old data.
const STALLED_ONE_OF: u64 = 48;
const STALLED_AT_FENCE_ONE_OF: u64 = 6;
const STALL_MAX_NS: u64 = 1_500 * MS;
/// If a catalog cannot be put in force, this is tried again after this time.
const RETRY_NS: u64 = 200 * MS;

impl World {
    /// Wakes the thread of `id`, if the node may have a catalog that is not in force. A purged
    /// keyspace leaves the catalog without a new version.
    pub(crate) fn wake_catalog(&mut self, id: NodeId, version: u64) {
        let host = &mut self.hosts[&id];
        if version > host.up().catalog.in_force() || self.env.catalog_changes() {
            let mut rng = self.env.timeline.decide(Topic::Catalog, id);
            let delay = rng.below(WAKE_MAX_NS);
            let is_new = version > host.up().catalog.in_force();
            let may_stall = self.healed_at.is_none() && self.env.scenario.has_faults_and_copies();
            let mut entries = host.up().informed.catalog.keyspaces.values();
            let is_fence = entries.any(|entry| {
                entry.state == KeyspaceState::Serving && entry.restrictions.stage.is_closed()
            });
            if is_new
                && may_stall
                && rng.chance(1, if is_fence { STALLED_AT_FENCE_ONE_OF } else { STALLED_ONE_OF })
            {
                host.up().catalog_stalled_until = Time(self.env.now().0 + rng.below(STALL_MAX_NS));
            }
            self.env.timeline.schedule_local(host.incarnation(), delay, Local::FollowCatalog);
        }
    }

    /// Puts the newest catalog in force, and completes one whose last step has failed.
    pub(crate) fn follow_catalog(&mut self, id: NodeId) {
        let host = &mut self.hosts[&id];
        let local = host.clock.local(self.env.now());
        let incarnation = host.starts();
        let running = host.up();
        if running.awaits_barrier {
            return;
        } else if self.env.now() < running.catalog_stalled_until {
            let until = running.catalog_stalled_until;
            return self.env.timeline.schedule_local_at(
                host.incarnation(),
                until,
                Local::FollowCatalog,
            );
        }
        let default = running.machine(DEFAULT_GROUP);
        let (list, Some(tables)) = (default.view().members().clone(), default.persist_handle())
        else {
            return;
        };
        let mut seeds = self.env.timeline.decide(Topic::Catalog, id);
        running.catalog.set_backed_up(self.env.scenario.settings.backup);
        match running.catalog.follow(&list, &*tables, || local, || seeds.next_u64()) {
            Ok(None) => {}
            Ok(Some(update)) => self.install(id, update),
            Err(error) => return self.on_catalog_error(id, &error),
        }
        if self.hosts[&id].is_running_as(incarnation) {
            self.finish_catalog(id);
        }
    }

    /// Passes an update to the shards and the clients of `id`. The node can crash at each effect.
    fn install(&mut self, id: NodeId, update: CatalogUpdate) {
        let CatalogUpdate { declarations, groups, replicas, altered, purged } = update;
        let incarnation = self.hosts[&id].starts();
        self.env
            .timeline
            .note(id, || format!("it follows version {} of the catalog", declarations.version()));
        let running = self.hosts[&id].up();
        self.requests.routers.retire(id, running.catalog.declarations());
        self.add_shards(id, groups, replicas);
        if self.hosts[&id].is_running_as(incarnation) && self.env.checks.has_shards() {
            self.tick_node(id);
        }
        for keyspace in &altered {
            if self.hosts[&id].is_running_as(incarnation) {
                self.declare(id, keyspace);
            }
        }
        if !self.hosts[&id].is_running_as(incarnation) || altered.is_empty() && purged.is_empty() {
            return;
        }
        let closed: Vec<GroupId> = purged.iter().flat_map(Keyspace::shards).collect();
        for shard in &closed {
            coverage_points::KEYSPACE_PURGED.reach();
            self.host(id).up().close(*shard);
            self.redis().on_closed(id, *shard);
        }
        self.host(id).up().awaits_barrier = true;
        self.hosts[&id].queue_log(LogJob::Barrier { closed }, &mut self.env);
    }

    /// Passes a new declaration to the shards of `id`. Later requests are behind it in the queues
    /// of their machines.
    fn declare(&mut self, id: NodeId, keyspace: &Keyspace) {
        coverage_points::KEYSPACE_ALTERED.reach();
        let host = &mut self.hosts[&id];
        let env = &mut self.env;
        env.timeline.note(id, || format!("it declares {}", keyspace.line()));
        for group in keyspace.shards().into_iter().filter(|_| keyspace.level.has_leader()) {
            host.queue_machine(group, MachineInput::Declare(Arc::new(keyspace.clone())), env);
        }
        let local = host.clock.local(env.now());
        let mut effects = Vec::new();
        host.up().workers.declare(local, keyspace, &mut effects);
        self.requests.routers.declare(id, keyspace);
        self.on_stepped(id, None, effects);
    }

    /// The log of `id` has synced the writes from before the last update.
    pub(crate) fn on_barrier_passed(&mut self, id: NodeId) {
        self.host(id).up().awaits_barrier = false;
        self.finish_catalog(id);
        self.follow_catalog(id);
    }

    /// Does the last step for a version that the shards of `id` follow, unless it must wait for the
    /// log.
    fn finish_catalog(&mut self, id: NodeId) {
        let running = self.hosts[&id].up();
        if !running.catalog.is_unfinished() || running.awaits_barrier || running.log.has_failed() {
            return;
        }
        if let Err(error) = running.catalog.finish() {
            return self.on_catalog_error(id, &error);
        }
        self.check_in_force(id);
        self.wake_controller(id);
    }

    /// Checks the version of the catalog that is in force on `id` against its confirmations and its
    /// tables.
    pub(crate) fn check_in_force(&mut self, id: NodeId) {
        let (running, disk) = self.hosts[&id].up_with_disk();
        let checked =
            self.env.checks.catalog().check_in_force(id, running.catalog.in_force(), disk.tables());
        if let Err(description) = checked {
            self.env.report_violation(Invariant::Catalog, description);
        }
    }

    fn on_catalog_error(&mut self, id: NodeId, error: &OpenError) {
        let host = &self.hosts[&id];
        if !host.disk.may_log_fail() && !host.disk.may_tables_fail() {
            let description = format!("node {id} cannot put the catalog in force: {error}");
            return self.env.report_violation(Invariant::Assertion, description);
        }
        self.env.timeline.note(id, || format!("it cannot put the catalog in force: {error}"));
        self.env.timeline.schedule_local(host.incarnation(), RETRY_NS, Local::FollowCatalog);
    }

    /// Runs these shards on `id`. The node can crash at their first effects.
    pub(crate) fn add_shards(
        &mut self,
        id: NodeId,
        groups: Vec<OpenedGroup>,
        replicas: Vec<OpenedReplica>,
    ) {
        let host = &mut self.hosts[&id];
        let env = &mut self.env;
        let now = env.now();
        let local = host.clock.local(now);
        let running = host.up();
        let mut effects = Vec::new();
        for OpenedGroup { group, machine, .. } in groups {
            let group_id = group.id();
            let thread = running.add_machine(group_id, machine, env);
            // The oracle must see the group before its first input, which it gets when it joins a
            // running node.
            let mut alone = ShardWorker::new();
            alone.add(local, Shard::Raft(Box::new(group)), &mut effects);
            env.oracle(group_id).on_started(now, id, &alone, thread.stored_index(), thread.view());
            thread.schedule_persist(env);
            running.workers.add(
                local,
                alone.remove(group_id).expect("it was just added"),
                &mut effects,
            );
        }
        for OpenedReplica { replica, .. } in replicas {
            env.checks
                .leaderless_shard(replica.id())
                .expect("every shard has one")
                .on_started(now, id, &replica);
            running.add_replica(local, replica, &mut effects);
        }
        for (_, input) in running.take_early_messages() {
            env.timeline.schedule_local(host.incarnation(), 0, Local::Report(input));
        }
        self.on_stepped(id, None, effects);
    }
}
