//! Starts and stops nodes.

use crate::client::StreamEvent;
use crate::trace::{Actor, EventKind};
use crate::violation::Invariant;
use crate::world::nodes::links::Links;
use crate::world::nodes::running::Running;
use crate::world::{Event, MS, World, coverage_points};
use quorate_consensus::raft::Raft;
use quorate_membership::Bootstrapper;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_recovery::{Bootstrap, Opened, Registration};
use quorate_types::{GroupId, NodeId, reach};

/// Delay before a node that could not start tries again.
const RETRY_NS: u64 = 50 * MS;

impl World {
    /// Starts `id` if it is down and may return.
    pub(crate) fn restart(&mut self, id: NodeId) {
        let is_off = self.recovery.is_off(id) || self.healing.is_hidden(id);
        if self.hosts.is_up(id) || !self.hosts[&id].can_start() || is_off {
            return;
        }
        self.counts.starts += 1;
        let started = self.hosts[&id].start(self.healed_at.is_none(), &mut self.env);
        // A start ignores that its last write does not fit on the disk, even if the power fails
        // during it.
        let has_power = !self.hosts[&id].disk.files().is_without_power();
        match started {
            interrupted if !has_power => {
                drop(interrupted);
                coverage_points::CRASH_WHILE_STARTING.reach();
                self.host(id).disk.restore_power();
                self.env.timeline.schedule(RETRY_NS, Event::Restart { node: id });
            }
            Ok(opened) if opened.bootstrap.is_pending() => self.on_pending(id, &opened.bootstrap),
            Ok(opened) if self.healing.is_rolled_back(id) => self.on_rolled_back(id, opened),
            Ok(opened) => self.on_opened(id, opened),
            Err(error) if error.needs_new_member() => self.on_refused(id, error.to_string()),
            Err(error @ quorate_recovery::OpenError::NoCopy { .. }) => {
                self.on_refused(id, error.to_string());
            }
            // An operator frees space and then restarts the node.
            Err(_) if self.hosts[&id].disk.is_full() => {
                self.host(id).disk.kill_processes();
                self.env.timeline.schedule(RETRY_NS, Event::Restart { node: id });
            }
            Err(error) => {
                self.env.report_violation(
                    Invariant::Restart,
                    format!("node {id} refuses to start: {error}"),
                );
            }
        }
    }

    /// Handles a node with an empty disk. It sends the id of its new directory to the other members
    /// that it can reach. It stops permanently if one of them knows another directory of this node.
    /// Otherwise it tries again later, and does not take part in the cluster until then.
    fn on_pending(&mut self, id: NodeId, bootstrap: &Bootstrap) {
        let is_reached = |other: &NodeId| {
            self.hosts.is_up(*other)
                && !self.hosts.is_paused(*other)
                && !self.network.is_blocked((id.0, other.0))
                && !self.network.is_blocked((other.0, id.0))
        };
        let reached: Vec<NodeId> =
            bootstrap.unconfirmed().iter().copied().filter(is_reached).collect();
        let is_known = reached.into_iter().any(|other| {
            let response = self.host(other).up().bootstrap.on_request(id, bootstrap.directory());
            matches!(response, Ok(Registration::StartedBefore))
        });
        self.host(id).disk.kill_processes();
        if is_known {
            coverage_points::LOST_DISK_REFUSED.reach();
            return self
                .on_refused(id, "another member knows another data directory of it".to_owned());
        }
        self.env.timeline.schedule(RETRY_NS, Event::Restart { node: id });
    }

    pub(crate) fn on_opened(&mut self, id: NodeId, opened: Opened) {
        let now = self.env.now();
        let known = self.known_at_start(id);
        self.check_damage(id, &opened);

        let Opened { groups, replicas, log, bootstrap, catalog, .. } = opened;
        let is_complete = catalog.awaited().is_none();
        reach!("sim: a node started without the catalog that it has confirmed", if !is_complete);
        let (keyspaces, _) = catalog.declarations().seed(&self.env.keyspaces.declarations, id);

        let monitor = self.new_monitor(id);
        let last_batch = self.hosts[&id].disk.last_batch();
        let mut running = Running::new(
            self.hosts[&id].incarnation(),
            log,
            bootstrap,
            catalog,
            known,
            monitor,
            last_batch,
            &self.env,
        );
        running.links = self.env.scenario.settings.detours.then(|| Links::new(id, now));

        // A new node has only the default keyspace.
        let main = groups.iter().find(|opened| opened.group.id() == self.env.keyspaces.main());
        let raft = main.unwrap_or(&groups[0]).group.raft();
        let description = format!(
            "log up to {}, applied {}, term {}",
            raft.last_index(),
            raft.applied(),
            raft.term()
        );
        if self.hosts[&id].disk.is_harmed() {
            coverage_points::HARM_SURVIVED.reach();
        }

        self.host(id).running = Some(running);
        self.start_caches(id);
        if is_complete {
            self.start_backup(id);
            self.start_controller(id);
        }
        self.start_upkeep(id);

        // The planned interruption, if any, did not happen.
        self.host(id).disk.keep_power();
        self.env.timeline.record(Actor::Node(id), EventKind::Started { description });

        if is_complete {
            self.check_in_force(id);
        }
        if self.host(id).up().catalog.is_unfinished() {
            self.wake_catalog(id, u64::MAX);
        }

        self.add_shards(id, groups, replicas);
        if self.env.records_members() {
            let initial =
                if id.0 <= self.env.scenario.nodes { self.initial_list() } else { Vec::new() };
            self.host(id)
                .up()
                .machine(DEFAULT_GROUP)
                .set_bootstrapper(Bootstrapper::new(initial, id.0, !id.0, keyspaces));
        }

        let list = self.host(id).up().machine(DEFAULT_GROUP).view().members().clone();
        self.on_members(id, &list);
        self.refresh_needs(id);
        self.schedule_poll(id);
        if self.env.checks.has_shards() {
            // As in the executor, replicas must know the time before their first request.
            self.tick_node(id);
        }
    }

    fn check_damage(&mut self, id: NodeId, opened: &Opened) {
        if self.hosts[&id].disk.is_harmed() {
            for replica in opened
                .replicas
                .iter()
                .map(|opened| &opened.replica)
                .filter(|replica| replica.status().is_damaged)
            {
                self.env
                    .checks
                    .leaderless_shard(replica.id())
                    .into_iter()
                    .for_each(|oracle| oracle.on_reverted(id));
            }
        } else if let Some(damage) = opened.damage.first() {
            self.env.report_violation(
                Invariant::Restart,
                format!("node {id} finds damage that no fault has made: {damage}"),
            );
        } else if opened.catalog.awaited().is_some() {
            // Its peers would repair that, and so hide the mistake.
            self.env.report_violation(
                Invariant::Restart,
                format!("node {id}, whose disk is undamaged, has lost its catalog"),
            );
        }
    }

    fn on_refused(&mut self, id: NodeId, description: String) {
        self.counts.refused_starts += 1;
        self.host(id).keep_down();
        if self.hosts[&id].disk.is_harmed() {
            coverage_points::START_REFUSED.reach();
            self.begin_rejoin(id);
        } else {
            self.env.report_violation(
                Invariant::Restart,
                format!("node {id}, whose disk is undamaged, refuses to start: {description}"),
            );
        }
        self.env.timeline.record(Actor::Node(id), EventKind::Refused { description });
    }

    /// Stops `id` now. With `power`, the power fails and unsynced data can be lost. Otherwise the
    /// process is killed.
    pub(crate) fn crash(&mut self, id: NodeId, power: bool) {
        if !self.hosts.is_up(id) {
            return;
        }
        if self.is_last_resort(id) {
            coverage_points::LAST_RESORT_SPARED.reach();
            self.host(id).up().log.finish_all();
        }
        self.close_runs(id);
        let streams = self.hosts[&id].stop(power, &mut self.env);
        self.on_crashed(id, power, &streams);
    }

    /// Whether data in the memory of `id` may exist nowhere else, because the other nodes have lost
    /// it or never had it. Keyspaces with `durability = "memory"` permit losing such data, so the
    /// simulator does not test that case.
    fn is_last_resort(&self, id: NodeId) -> bool {
        self.env.checks.catalog().in_memory().any(|group| self.is_last_resort_of(id, group))
    }

    fn is_last_resort_of(&self, id: NodeId, group: GroupId) -> bool {
        let core = |id: &NodeId| Some(self.hosts.running(*id)?.group(group)?.raft());
        let cores = || self.hosts.iter().filter_map(|host| core(&host.id));
        // During membership changes, a new member can lack more than the entries that are in
        // transit.
        let least = cores()
            .map(Raft::commit)
            .max()
            .filter(|_| self.env.members_change())
            .unwrap_or_default();
        let may_lack =
            |id: NodeId| core(&id).is_none_or(|core| core.has_gap() || core.last_index() < least);
        // Checks every configuration that any node uses. Nodes without a vote do not count.
        cores().map(Raft::configuration).filter(|members| members.is_voter(id)).any(|members| {
            let mut others = members.all_voters().filter(|other| *other != id).peekable();
            others.peek().is_none() || others.any(may_lack)
        })
    }

    fn on_crashed(&mut self, id: NodeId, power: bool, streams: &[u64]) {
        let how = if power { "the power fails" } else { "the process is killed" };
        self.env.timeline.record(Actor::Node(id), EventKind::Crashed { how });
        let now = self.env.now();
        self.env.checks.on_crashed(now, id);
        if self.hosts.iter().all(|host| host.running.is_none()) {
            coverage_points::ALL_DOWN.reach();
        }
        for client in streams {
            coverage_points::WATCH_CLOSED.reach();
            self.env.oracle(DEFAULT_GROUP).on_stream_gone(*client);
            self.requests.notify_stream(*client, StreamEvent::Gone, &mut self.env);
        }
        self.requests.abort_at(id, &mut self.env);
    }

    /// Stops `id` and restarts it after `after_ns`.
    pub(crate) fn crash_and_restart(&mut self, id: NodeId, power: bool, after_ns: u64) {
        self.crash(id, power);
        self.env.timeline.schedule(after_ns, Event::Restart { node: id });
    }
}
