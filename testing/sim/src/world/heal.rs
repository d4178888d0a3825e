//! Phase two: heals a core of nodes and checks that it serves requests.

use super::host::Host;
use super::keyspaces::region_name;
use super::machine_worker::MachineWorker;
use super::requests::{FIRST_PROBE, PROBE_TIMEOUT};
use super::running::Running;
use super::wall_clocks::true_unix_ms;
use super::{Event, MS, World, marks};
use crate::client::RequestId;
use crate::scenario::Keyspace;
use crate::trace::{Actor, EventKind};
use crate::violation::Invariant;
use quorate_consensus::raft::Configuration;
use quorate_kv::PutRequest;
use quorate_membership::{ClusterVersion, GroupPlacement};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_redis_data::{Command, Request};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum response time of a healed cluster, without network and disk latency.
const SETTLING_MS: u64 = 400;

/// How often it may take that long while a state machine has other work.
const BUSY_ROUNDS_MAX: u32 = 8;

/// Leaders of different groups can hand over one after the other.
const HANDOVERS_MAX: usize = 4;

/// Calls that are pending at the end of phase two end within this time. It is longer than the timeout of any client.
const LAST_CALLS_MS: u64 = 4000;

/// Healed leaderless replicas converge within this time. They announce their versions every 500 ms and repeat a lost
/// request after 1 s.
const REPLICAS_SETTLE_MS: u64 = 2500;

/// The members of every healed group match the member list within this time, however many changes that takes.
const MEMBERS_SETTLE_MS: u64 = 10_000;

/// In the end, the time of a replica may differ from the right one by this much.
const DIFFERENCE_MAX_MS: u64 = 1_000;

/// Each part has some of so many keys.
const PROBE_KEYS: u64 = 10_000;

impl World {
    /// The nodes that must work in phase two, without those that never return.
    fn core(&self) -> Vec<NodeId> {
        let core = self.env.scenario.core.iter().map(|id| NodeId(*id));
        let works = |id: &NodeId| self.hosts.get(*id).is_some_and(Host::can_return);
        core.filter(works).collect()
    }

    fn has_quorum(&self, core: &[NodeId]) -> bool {
        2 * core.len() > self.hosts.len()
    }

    /// Whether the core contains a quorum of each group that only some nodes keep.
    fn groups_have_quorums(&self) -> bool {
        let (core, members) = (self.core(), self.env.checks.members());
        let mut placements = self.env.checks.groups().filter_map(|group| members.placement(group));
        let here = |placement: &GroupPlacement| placement.nodes.iter().filter(|id| core.contains(id)).count();
        placements.all(|placement| 2 * here(placement) > placement.nodes.len())
    }

    /// Ends all faults in the core. The other nodes stay broken and isolated.
    pub(super) fn heal(&mut self) {
        self.env.timeline.record(
            Actor::World,
            EventKind::Note { words: "phase two: all faults in the core end".to_owned() },
        );
        self.healed_at = Some(self.env.now());
        let core = self.core();
        if core.len() < self.hosts.len() && self.has_quorum(&core) {
            marks::BARE_QUORUM.reach();
        }
        let in_core = core.clone();
        self.env.timeline.retain(|event| match event {
            Event::BeginFault { .. } | Event::EndFault { .. } | Event::Strobe { .. } => false,
            Event::Restart { node } => in_core.contains(node),
            _ => true,
        });
        let numbers: Vec<u64> = core.iter().map(|id| id.0).collect();
        let all: Vec<u64> = self.hosts.ids().iter().map(|id| id.0).collect();
        self.faults.drop_waiting();
        self.network.heal(&numbers, &all);
        self.release_clogged();
        for id in core {
            self.heal_host(id);
        }
        let outside: BTreeSet<NodeId> =
            self.hosts.ids().into_iter().filter(|id| self.hosts.is_paused(*id)).collect();
        for id in outside {
            // Clients of a paused node do not wait for its response.
            self.requests.abort_at(id, &mut self.env);
            let now = self.env.now();
            self.env.checks.on_crashed(now, id);
        }
    }

    fn heal_host(&mut self, id: NodeId) {
        self.hosts[&id].heal(&mut self.env);
        if self.hosts.running(id).is_some_and(Running::has_failed) {
            self.crash(id, false);
        }
        if self.hosts.is_up(id) {
            self.hosts[&id].reschedule_ticks(&mut self.env);
        } else {
            self.env.timeline.schedule(0, Event::Restart { node: id });
        }
    }

    /// Checks that a healed cluster serves a write and a read at each node of its core, and that all replicas converge.
    pub(super) fn check_liveness(&mut self, until: Time) {
        if !self.env.members_change() && !self.has_quorum(&self.core()) || !self.groups_have_quorums() {
            return;
        }
        let mut until = until;
        let have_left = self.requests.stop_clients(&mut self.env);
        self.drain_requests();
        if have_left {
            // The leader can still remove elements for stopped clients until it learns that they have disconnected.
            until = Time(until.0 + self.settling_ns());
            self.run_until(until);
        }
        if self.requests.are_open() {
            until = Time(until.0 + LAST_CALLS_MS * MS);
            self.run_until(until);
        }
        let core = if self.env.members_change() { self.settle_members(&mut until) } else { self.core() };
        if self.env.checks.violation().is_some() {
            return;
        }
        until = Time(until.0 + self.replicas_settling_ns());
        self.run_until(until);
        let mut first = FIRST_PROBE;
        for id in &core {
            if !self.hosts.is_up(*id) {
                return self
                    .env
                    .break_promise(Invariant::Liveness, format!("node {id} is healed but not running"));
            }
            let probe = self.probe(*id, first, &core);
            first += probe.len() as u64;
            self.settle_requests(*id, &probe, &mut until);
            if self.env.checks.violation().is_some() {
                return;
            }
            if let Some(open) = self.requests.open_among(&probe) {
                return self.env.break_promise(
                    Invariant::Liveness,
                    format!(
                        "after healing, node {id} does not answer its {open} within {} ms",
                        self.settling_ns() / MS
                    ),
                );
            }
        }
        // Watchers read the remaining messages, and all nodes learn what is committed.
        self.run_until(Time(until.0 + self.settling_ns() + self.replicas_settling_ns()));
        for _ in 0..HANDOVERS_MAX {
            if !self.is_handing_over(&core) {
                break;
            }
            self.run_until(Time(self.env.now().0 + self.settling_ns()));
        }
        self.check_leader_region(&core);
        self.check_clocks(&core);
        self.sessions.check(&core, &self.hosts, &mut self.env);
        if self.env.checks.violation().is_some() {
            return;
        }
        let running = |id: NodeId| self.hosts.running(id);
        let nodes: Vec<_> = core.iter().filter_map(|id| Some((*id, &running(*id)?.node))).collect();
        let view = |id, group| running(id).expect("the node is up").machines()[&group].view().as_ref();
        self.env.checks.on_end(self.env.timeline.now(), self.healed_at.unwrap_or_default(), &nodes, view);
        self.env.checks.look();
    }

    /// Whether the nodes do not agree on the leader of a group. For a moment, this is so if one hands over to the
    /// member that should lead.
    fn is_handing_over(&self, core: &[NodeId]) -> bool {
        self.raft_groups().into_iter().any(|group| {
            let mut known = core.iter().filter_map(|id| {
                let raft =
                    self.hosts.running(*id)?.group(group).filter(|group| !group.is_elsewhere())?.raft();
                Some((raft.term(), raft.leader()))
            });
            let first = known.next();
            first.is_some_and(|first| first.1.is_none() || known.any(|other| other != first))
        })
    }

    /// Checks that the leader of the Redis data is in the preferred region, if a node there can lead.
    fn check_leader_region(&mut self, core: &[NodeId]) {
        let declared =
            self.env.scenario.redis.as_ref().and_then(|redis| redis.leader_region).map(region_name);
        let (Some(region), Some(leader)) = (declared, self.leader()) else { return };
        let members = &self.env.checks.members().present;
        let placement = self.env.checks.members().placement(self.env.keyspaces.main());
        let is_there = |id: &NodeId| {
            members.get(id).is_some_and(|member| member.region == region)
                && placement.is_none_or(|placement| placement.nodes.contains(id))
        };
        if !is_there(&leader) && core.iter().any(is_there) {
            let words =
                format!("after healing, node {leader} leads, but the leader should be in region {region}");
            self.env.break_promise(Invariant::Liveness, words);
        }
    }

    /// Waits until the members of all groups match the member list and no data is moving. Returns these members, which
    /// must work in the end. Removed hosts may have stopped, and hosts that were never added know nothing.
    fn settle_members(&mut self, until: &mut Time) -> Vec<NodeId> {
        let deadline = Time(until.0 + MEMBERS_SETTLE_MS * MS);
        loop {
            let members = self.env.checks.members();
            let listed = members.configuration(DEFAULT_GROUP);
            let moving = members.replicas.values().filter(|placement| placement.replicas.is_moving()).count();
            let configuration = |group| {
                let leader = self.hosts[&self.hosts.leader_of(group)?].running.as_ref()?;
                Some(leader.group(group)?.raft().configuration().clone())
            };
            let present: Vec<_> =
                self.raft_groups().into_iter().map(|group| (group, configuration(group))).collect();
            let is_as_listed = |(group, present): &(GroupId, Option<Configuration>)| {
                *present == members.configuration(*group)
            };
            if listed.is_some() && moving == 0 && present.iter().all(is_as_listed) {
                return listed.iter().flat_map(Configuration::members).collect();
            }
            if self.env.checks.violation().is_some() {
                return Vec::new();
            }
            if *until >= deadline {
                let words = format!(
                    "after healing, the list of members says {listed:?}, but the leaders' configurations are {present:?}, and {moving} sets of data are still moving"
                );
                self.env.break_promise(Invariant::Liveness, words);
                return Vec::new();
            }
            *until = Time(until.0 + self.settling_ns());
            self.run_until(*until);
        }
    }

    /// Gives `id` the time to respond to `requests`. If jobs are slow, many watchers that catch up keep its state
    /// machine busy.
    fn settle_requests(&mut self, id: NodeId, requests: &[RequestId], until: &mut Time) {
        for _ in 0..BUSY_ROUNDS_MAX {
            *until = Time(until.0 + self.settling_ns());
            self.run_until(*until);
            let running = self.hosts.running(id);
            let is_busy = running
                .is_some_and(|running| running.machines().values().any(MachineWorker::has_waiting_jobs));
            if !is_busy || self.requests.open_among(requests).is_none() {
                break;
            }
        }
    }

    fn replicas_settling_ns(&self) -> u64 {
        if self.env.checks.has_shards() { REPLICAS_SETTLE_MS * MS } else { 0 }
    }

    fn settling_ns(&self) -> u64 {
        let network = &self.env.scenario.settings.network;
        let far = network.regions.iter().max().copied().unwrap_or_default();
        let there_and_back_us = 6 * (network.base_us + network.jitter_us + 2 * far * network.region_us);
        let disk_us = 4 * self.env.scenario.settings.disk.sync_max_us;
        let machine_us = 2 * self.env.scenario.settings.apply_max_us;
        SETTLING_MS * MS + 1000 * (there_and_back_us + disk_us + machine_us)
    }

    /// Checks that the replicas of healed nodes use the right time, if most clocks show it.
    fn check_clocks(&mut self, core: &[NodeId]) {
        let members = self.env.checks.members();
        let is_right = |id: &&NodeId| self.hosts[id].wall_clock.is_right();
        let is_known = 2 * core.iter().filter(is_right).count() > members.present.len();
        if !is_known || members.version < ClusterVersion::WALL_CLOCKS {
            return;
        }
        let times = core.iter().filter_map(|id| {
            let host = &self.hosts[id];
            let replica = host.running.as_ref()?.node.replicas().next()?;
            Some((id, replica.unix(host.clock.local(self.env.now())).0 - true_unix_ms(self.env.now())))
        });
        let wrong = times.into_iter().find(|(_, ahead_ms)| ahead_ms.unsigned_abs() > DIFFERENCE_MAX_MS);
        if let Some((id, ahead_ms)) = wrong {
            let words = format!(
                "At the end, the replicas of node {id} use a time that is {ahead_ms} ms ahead, although most clocks are right."
            );
            self.env.break_promise(Invariant::CommonTime, words);
        }
    }

    /// Sends a write and a read to each keyspace at `node` and returns their ids. Skips leaderless keyspaces for which
    /// too few nodes are `healed`.
    fn probe(&mut self, node: NodeId, first: RequestId, healed: &[NodeId]) -> Vec<RequestId> {
        let put = PutRequest { key: format!("probe/{node}").into(), ..PutRequest::default() };
        self.kv(node).write(first, quorate_kv::Command::Put(put).into(), PROBE_TIMEOUT);
        self.kv(node).read(first + 1, PROBE_TIMEOUT, Duration::ZERO);
        let mut last = first + 2;
        for (keyspace, group) in self.env.keyspaces.all().collect::<Vec<_>>() {
            let requests = [last, last + 1];
            match keyspace {
                Keyspace::Default => continue,
                Keyspace::Redis => self.probe_redis(node, group, requests),
                Keyspace::Causal | Keyspace::Eventual if !self.can_serve(keyspace, group, healed) => {
                    continue;
                }
                Keyspace::Causal | Keyspace::Eventual => self.probe_replica(node, group, requests),
            }
            last += 2;
        }
        (first..last).collect()
    }

    /// Sends the last requests of a run to one group: writes, and a read. No client waits for elements of queues any
    /// more, so new elements must stay there.
    fn probe_redis(&mut self, node: NodeId, group: GroupId, requests: [RequestId; 2]) {
        let parts = self.env.keyspaces.parts(Keyspace::Redis);
        let is_here =
            |key: &&str| self.env.keyspaces.shards(Keyspace::Redis)[parts.of(key.as_bytes())] == group;
        let others = (0..PROBE_KEYS).map(|number| format!("probe/{number}"));
        let others: Vec<String> = others.filter(|key| is_here(&key.as_str())).take(2).collect();
        let mut others = others.iter().map(String::as_str);
        let mut other = || others.next().expect("each part has some of so many keys");
        let queues: Vec<&str> = ["queue/1", "queue/2"].into_iter().filter(is_here).collect();
        let read = Some("register/1").filter(is_here).unwrap_or_else(&mut other);
        let lists = if queues.is_empty() { vec![other()] } else { queues };
        let put = |list| [["RPUSH", list, "last"].to_vec(), ["LLEN", list].to_vec()];
        let put = lists.into_iter().flat_map(put).collect();
        for (request, commands) in requests.into_iter().zip([put, vec![vec!["GET", read]]]) {
            let command = |words: Vec<&str>| {
                let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes()));
                Command::parse(words.collect(), 0).expect("all are commands")
            };
            let body = Request::Commands(commands.into_iter().map(command).collect());
            self.redis().request(node, request, body, (LogIndex(0), None), Some(PROBE_TIMEOUT));
        }
    }

    /// Whether enough replicas of a shard are in `healed`. A partitioned keyspace needs all of them, because a node can
    /// still send requests to one that is down.
    fn can_serve(&self, keyspace: Keyspace, group: GroupId, healed: &[NodeId]) -> bool {
        let Some(placement) = self.env.checks.members().replicas.get(&group) else {
            return false;
        };
        let nodes = placement.replicas.next.keys();
        let working = nodes.clone().filter(|node| healed.contains(node)).count();
        let needed = self.env.keyspaces.needed(keyspace).min(nodes.len());
        working >= if placement.copies.is_some() { nodes.len() } else { needed }
    }

    /// Sends the last requests of a run: a write and a read.
    fn probe_replica(&mut self, node: NodeId, group: GroupId, requests: [RequestId; 2]) {
        for (request, words) in requests.into_iter().zip([&["SET", "probe", "last"][..], &["GET", "probe"]]) {
            let words = words.iter().map(|word| Bytes::from_static(word.as_bytes())).collect();
            let body = Request::Commands(vec![Command::parse(words, 0).expect("both are commands")]);
            self.redis().request_replica(node, group, request, body, PROBE_TIMEOUT);
        }
    }
}
