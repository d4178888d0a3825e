//! The thread that puts the catalog in force. As in production, [`CatalogFollower`] decides what changes.
//!
//! A node ignores messages for shards that it has not opened, and executes no requests for them.

use super::noise::Topic;
use super::{Local, MS, World, coverage_points};
use crate::violation::Invariant;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Node, Shard};
use quorate_recovery::{CatalogFollower, CatalogUpdate, OpenError, OpenedGroup, OpenedReplica};
use quorate_types::NodeId;
use std::time::Duration;

/// Maximum time until the thread looks at a new list.
const WAKE_MAX_NS: u64 = 2 * MS;
/// If a catalog cannot be put in force, this is tried again after this time.
const RETRY_NS: u64 = 200 * MS;
/// How long a node waits before it proposes its confirmation again.
const CONFIRM_PAUSE: Duration = Duration::from_millis(500);

impl World {
    /// Wakes the thread of `id`, if the node has a catalog that is not in force.
    pub(super) fn wake_catalog(&mut self, id: NodeId, version: u64) {
        let host = &mut self.hosts[&id];
        if version > host.up().catalog.in_force() {
            let delay = self.env.timeline.decide(Topic::Catalog, id).below(WAKE_MAX_NS);
            self.env.timeline.schedule_local(host.incarnation(), delay, Local::FollowCatalog);
        }
    }

    /// Puts the newest catalog in force, and completes one whose last step has failed.
    pub(super) fn follow_catalog(&mut self, id: NodeId) {
        let host = &mut self.hosts[&id];
        let (local, incarnation) = (host.clock.local(self.env.now()), host.starts());
        let running = host.up();
        let default = running.machine(DEFAULT_GROUP);
        let (list, Some(tables)) = (default.view().members().clone(), default.persist_handle()) else {
            return;
        };
        let mut seeds = self.env.timeline.decide(Topic::Catalog, id);
        match running.catalog.follow(&list, &*tables, || local, || seeds.next_u64()) {
            Ok(None) => {}
            Ok(Some(CatalogUpdate { declarations, groups, replicas, altered, purged })) => {
                // So there are no earlier writes to wait for.
                assert!(altered.is_empty() && purged.is_empty(), "scenarios only create keyspaces");
                self.env
                    .timeline
                    .note(id, || format!("it follows version {} of the catalog", declarations.version()));
                self.add_shards(id, groups, replicas);
                if self.hosts[&id].is_running_as(incarnation) && self.env.checks.has_shards() {
                    self.tick_node(id);
                }
            }
            Err(error) => return self.on_catalog_error(id, &error),
        }
        let Some(running) = self.hosts[&id].running.as_mut().filter(|running| !running.log.has_failed())
        else {
            return;
        };
        if running.catalog.in_force() < running.catalog.declarations().version()
            && let Err(error) = running.catalog.finish()
        {
            self.on_catalog_error(id, &error);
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
    pub(super) fn add_shards(&mut self, id: NodeId, groups: Vec<OpenedGroup>, replicas: Vec<OpenedReplica>) {
        let (host, env) = (&mut self.hosts[&id], &mut self.env);
        let now = env.now();
        let (local, running, mut effects) = (host.clock.local(now), host.up(), Vec::new());
        for OpenedGroup { group, machine, .. } in groups {
            let group_id = group.id();
            let worker = running.add_machine(group_id, machine, env);
            // The oracle must see the group before its first input, which it gets when it joins a running node.
            let mut alone = Node::new();
            alone.add(local, Shard::Raft(Box::new(group)), &mut effects);
            env.oracle(group_id).on_started(now, id, &alone, worker.stored_index(), worker.view());
            worker.schedule_persist(env);
            running.node.add(local, alone.remove(group_id).expect("it was just added"), &mut effects);
        }
        for OpenedReplica { replica, .. } in replicas {
            env.checks
                .leaderless_shard(replica.id())
                .expect("every shard has one")
                .on_started(now, id, &replica);
            running.add_replica(local, replica, &mut effects);
        }
        self.on_stepped(id, None, effects);
    }

    /// Proposes the confirmation of the catalog that is in force on `id`, until the list contains it.
    pub(super) fn confirm_catalog(&mut self, id: NodeId) {
        let (now, running) = (self.env.now(), self.hosts[&id].up());
        if running.confirmed_at.is_some_and(|at| now.since(at) < CONFIRM_PAUSE) {
            return;
        }
        let list = running.machine(DEFAULT_GROUP).view().members().clone();
        if let Some(command) = CatalogFollower::confirmation(&list, id, running.catalog.in_force()) {
            coverage_points::CATALOG_CONFIRMED.reach();
            running.confirmed_at = Some(now);
            self.kv(id).propose(command);
        }
    }
}
