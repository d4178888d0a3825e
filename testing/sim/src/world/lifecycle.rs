//! Starts, stops, pauses and resumes nodes.

use super::noise::Topic;
use super::running::Running;
use super::{Event, Local, MS, World, marks};
use crate::client::{Response, StreamEvent};
use crate::trace::{Actor, EventKind};
use crate::violation::Invariant;
use quorate_consensus::raft::Raft;
use quorate_membership::Bootstrapper;
use quorate_node::WallClocks;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_recovery::{Bootstrap, Opened, Registration};
use quorate_types::{GroupId, NodeId, Time};

/// In phase one, the power fails during 1 of this many starts.
const START_CRASH_CHANCE: u64 = 12;
/// After a restart, a clock shows at most this.
const CLOCK_BASE_MAX_NS: u64 = 100_000 * MS;
/// Delay before a node that could not start tries again.
const RETRY_NS: u64 = 50 * MS;

impl World {
    /// Starts `id` if it is down and may return.
    pub(super) fn restart(&mut self, id: NodeId) {
        if self.is_up(id) || self.hosts[&id].stays_down || self.hosts[&id].has_left {
            return;
        }
        let now = self.env.now();
        let mut members = self.env.initial_members();
        // New members start without a member list. Their leader sends it.
        members.retain(|_| id.0 <= self.env.scenario.nodes);
        let settings = self.env.scenario.settings.clone();
        let first_life = self.hosts[&id].life == 0;
        if !first_life {
            let base = MS * 1000 + self.env.timeline.decide(Topic::ClockBase, id).below(CLOCK_BASE_MAX_NS);
            self.host(id).clock.restart(now, Time(base));
        }
        let mut seeds = self.env.timeline.decide(Topic::Start, id);
        let may_fail = !first_life && self.healed_at.is_none();
        let interruption = may_fail.then(|| self.env.timeline.decide(Topic::StartCrash, id));
        let host = self.host(id);
        host.life += 1;
        if let Some(mut rng) = interruption.filter(|rng| rng.clone().chance(1, START_CRASH_CHANCE)) {
            rng.next_u64();
            host.disk.cut_power_at(1 + rng.below(20));
        }
        self.counts.starts += 1;
        let local = self.hosts[&id].clock.local(now);
        match self.hosts[&id].open(&settings, &self.env.keyspaces, &members, local, &mut seeds) {
            Ok(opened) if opened.bootstrap.is_pending() => self.on_pending(id, &opened.bootstrap),
            Ok(opened) => self.on_opened(id, opened),
            Err(_) if self.hosts[&id].disk.files().is_without_power() => {
                marks::CRASH_WHILE_STARTING.reach();
                self.host(id).disk.restore_power();
                self.env.timeline.schedule(RETRY_NS, Event::Restart { node: id });
            }
            // An operator frees space and then restarts the node.
            Err(_) if self.hosts[&id].disk.is_full() => {
                self.host(id).disk.kill_processes();
                self.env.timeline.schedule(RETRY_NS, Event::Restart { node: id });
            }
            Err(error) => self.on_refused(id, error.to_string()),
        }
    }

    /// Handles a node with an empty disk. It sends the id of its new directory to the other members that it can reach.
    /// It stops permanently if one of them knows another directory of this node. Otherwise it tries again later, and
    /// does not take part in the cluster until then.
    fn on_pending(&mut self, id: NodeId, bootstrap: &Bootstrap) {
        let is_reached = |other: &NodeId| {
            self.is_up(*other)
                && !self.is_paused(*other)
                && !self.network.is_cut((id.0, other.0))
                && !self.network.is_cut((other.0, id.0))
        };
        let reached: Vec<NodeId> = bootstrap.unconfirmed().iter().copied().filter(is_reached).collect();
        let is_known = reached.into_iter().any(|other| {
            let answer = self.host(other).up().bootstrap.on_request(id, bootstrap.directory());
            matches!(answer, Ok(Registration::StartedBefore))
        });
        self.host(id).disk.kill_processes();
        if is_known {
            marks::LOST_DISK_REFUSED.reach();
            return self.on_refused(id, "another member knows another data directory of it".to_owned());
        }
        self.env.timeline.schedule(RETRY_NS, Event::Restart { node: id });
    }

    fn on_opened(&mut self, id: NodeId, opened: Opened) {
        let now = self.env.now();
        let known = self.known_at_start(id);
        let (groups, new_replicas) = (opened.other_groups(), opened.new_replicas());
        let clocks = WallClocks::new(id, self.hosts[&id].clock.local(now));
        let last_batch = self.hosts[&id].disk.last_batch();
        let mut running =
            Running::new(self.hosts[&id].incarnation(), opened, (known, clocks), last_batch, &self.env);
        if self.records_members() {
            let initial = if id.0 <= self.env.scenario.nodes { self.initial_list() } else { Vec::new() };
            let bootstrapper = Bootstrapper::new(id, initial, id.0, groups);
            running.machine(DEFAULT_GROUP).set_bootstrapper(bootstrapper.with_replicas(new_replicas));
        }
        let raft = running.group(self.env.keyspaces.main()).expect("every node hosts all groups").raft();
        let words =
            format!("log up to {}, applied {}, term {}", raft.last_index(), raft.applied(), raft.term());
        for (group, worker) in running.machines() {
            self.env.oracle(*group).on_started(now, id, &running.node, worker.stored_index(), worker.view());
        }
        for replica in running.node.replicas() {
            let oracle = self.env.checks.shard(replica.id()).expect("every shard has one");
            oracle.on_started(now, id, replica);
        }
        if self.hosts[&id].disk.is_harmed() {
            marks::HARM_SURVIVED.reach();
        }
        self.host(id).running = Some(running);
        // The planned interruption, if any, did not happen.
        self.host(id).disk.keep_power();
        self.env.timeline.record(Actor::Node(id), EventKind::Started { words });
        self.hosts[&id].schedule_ticks(&mut self.env);
        for group in self.raft_groups() {
            self.hosts[&id].up().machine(group).schedule_persist(&mut self.env);
        }
        let list = self.host(id).up().machine(DEFAULT_GROUP).view().members().clone();
        self.on_members(id, &list);
        self.refresh_needs(id);
        self.schedule_look(id);
        if self.env.checks.has_shards() {
            // As in the executor, replicas must know the time before their first request.
            self.tick_node(id);
        }
    }

    fn on_refused(&mut self, id: NodeId, words: String) {
        self.counts.refused_starts += 1;
        self.host(id).stays_down = true;
        if self.hosts[&id].disk.is_harmed() {
            marks::START_REFUSED.reach();
        } else {
            self.env.break_promise(
                Invariant::Restart,
                format!("node {id}, whose disk is undamaged, refuses to start: {words}"),
            );
        }
        self.env.timeline.record(Actor::Node(id), EventKind::Refused { words });
    }

    /// Stops `id` now. With `power`, the power fails and unsynced data can be lost. Otherwise the process is killed.
    pub(super) fn crash(&mut self, id: NodeId, power: bool) {
        if !self.is_up(id) {
            return;
        }
        if self.is_last_resort(id) {
            marks::LAST_RESORT_SPARED.reach();
            self.host(id).up().log.finish_all();
        }
        let mut rng = self.env.timeline.decide(Topic::Survivors, id);
        let writes = self.hosts[&id].running.as_ref().is_some_and(|running| running.log.is_writing());
        if writes && power {
            marks::TORN_WRITE.reach();
            self.host(id).disk.cut_power_at(1 + rng.below(3));
            self.host(id).up().log.interrupt();
        } else if power && rng.chance(1, 2) {
            self.host(id).disk.cut_power_at(1 + rng.below(6));
            self.host(id).up().log.interrupt_maintenance();
        } else if writes && rng.chance(1, 2) {
            self.host(id).up().log.interrupt();
        }
        let host = self.host(id);
        let running = host.running.take().expect("just looked");
        host.held = None;
        host.pauses = 0;
        host.crash_after = None;
        host.disk.set_last_batch(running.log.last_batch());
        host.stays_down |= !host.disk.on_stopped();
        let streams: Vec<u64> = running.streams.keys().copied().collect();
        drop(running);
        if power {
            host.disk.lose_power(&mut rng);
        } else {
            host.disk.kill_processes();
        }
        self.on_crashed(id, power, &streams);
    }

    /// Whether data in the memory of `id` may exist nowhere else, because the other nodes have lost it or never had it.
    /// Keyspaces with `durability = "memory"` permit losing such data, so the simulator does not test that case.
    fn is_last_resort(&self, id: NodeId) -> bool {
        self.env.keyspaces.in_memory().any(|group| self.is_last_resort_of(id, group))
    }

    fn is_last_resort_of(&self, id: NodeId, group: GroupId) -> bool {
        let core = |id: &NodeId| Some(self.hosts[id].running.as_ref()?.group(group)?.raft());
        let cores = || self.hosts.iter().filter_map(|host| core(&host.id));
        // During membership changes, a new member can lack more than the entries that are in transit.
        let least = cores().map(Raft::commit).max().filter(|_| self.env.members_change()).unwrap_or_default();
        let may_lack = |id: NodeId| core(&id).is_none_or(|core| core.has_gap() || core.last_index() < least);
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
            marks::ALL_DOWN.reach();
        }
        for client in streams {
            marks::WATCH_CUT.reach();
            self.env.oracle(DEFAULT_GROUP).on_stream_gone(*client);
            let requests = self.notify_stream(*client, StreamEvent::Gone);
            self.queue_requests(requests);
        }
        for request in self.requests.take_of(id) {
            self.respond(request, Response::Gone { sent: true });
        }
    }

    /// Stops `id` and restarts it after `after_ns`.
    pub(super) fn crash_and_restart(&mut self, id: NodeId, power: bool, after_ns: u64) {
        self.crash(id, power);
        self.env.timeline.schedule(after_ns, Event::Restart { node: id });
    }

    pub(super) fn pause(&mut self, id: NodeId) {
        let host = self.host(id);
        if host.running.is_some() {
            host.pauses += 1;
            host.held.get_or_insert_default();
            let now = self.env.now();
            self.env.checks.on_paused(now, id);
        }
    }

    pub(super) fn resume(&mut self, id: NodeId) {
        let host = self.host(id);
        host.pauses = host.pauses.saturating_sub(1);
        if host.pauses > 0 {
            return;
        }
        let held = self.host(id).held.take().into_iter().flatten();
        // Messages that waited are handled before timers, as in a round of the executor.
        let is_tick = |event: &Event| {
            matches!(event, Event::Local { what: Local::Tick { .. } | Local::MachineTick { .. }, .. })
        };
        let (ticks, others): (Vec<Event>, Vec<Event>) = held.partition(is_tick);
        for event in others.into_iter().chain(ticks) {
            self.env.timeline.schedule(0, event);
        }
    }
}
