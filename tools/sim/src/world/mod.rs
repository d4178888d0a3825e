//! A cluster, its clients and its faults in simulated time.
//!
//! The world simulates the environment of the nodes: threads, disks, network, clocks, clients and
//! faults. It carries out the effects of nodes and state machines like the threads of the driver,
//! each with its own delay. It makes no decision that production code makes.
//!
//! [`World`] runs the event loop and does everything that affects several components: it carries
//! out effects (`executor`), starts and stops nodes (`lifecycle`, `membership`), changes keyspaces
//! (`operator`, `catalog`), runs controllers (`control`), and injects faults (`faults`). The
//! components do not depend on it. Each one keeps its own state, and gets the `Environment` as an
//! argument. Only `liveness`, `bad_leaders`, `broken_link` and `low_disks` drive the world.
//!
//! **Invariant:** everything that happens follows from the scenario.

mod bad_leaders;
mod broken_link;
mod clients;
pub mod coverage_points;
pub(crate) mod devices;
pub(crate) mod environment;
mod faults;
mod healing;
mod kv;
mod liveness;
mod low_disks;
mod low_replicas;
pub(crate) mod memory;
mod nodes;
mod operations;
mod redis;
mod sessions;
mod tracking;

use crate::client::{ClientRequest, Clients, RequestKind};
use crate::outcome::Counts;
use crate::scenario::Scenario;
use crate::trace::Trace;
use crate::violation::{Invariant, Violation};
use clients::requests::Requests;
use devices::network::Network;
use environment::Environment;
use environment::event::{Event, Local};
use environment::timing_seed::Topic;
use faults::ActiveFaults;
use kv::KvFrontEnd;
use liveness::LivenessCheck;
use nodes::host::Host;
use nodes::hosts::Hosts;
use quorate_types::{NodeId, Time};
use redis::RedisFrontEnd;
use sessions::Sessions;

const MS: u64 = 1_000_000;
/// Far more than any correct run takes. A cluster that never becomes idle has a bug.
const MAX_STEPS: u64 = 5_000_000;
/// The nodes of a new cluster start at different times.
const START_SPREAD_MS: u64 = 200;

pub struct World {
    env: Environment,
    hosts: Hosts,
    network: Network<Event>,
    faults: ActiveFaults,
    requests: Requests,
    sessions: Sessions,
    backups: operations::restores::Backups,
    losses: operations::lost_cluster::Losses,
    undos: operations::undos::Undos,
    recovery: operations::recovery::Progress,
    healing: healing::Healing,
    healed_at: Option<Time>,
    /// When a leader last asked another member to take over.
    handed_over_at: Option<Time>,
    counts: Counts,
}

impl World {
    /// A world at the start of a run. The trace keeps its events if `keep_events` is set.
    #[must_use]
    pub fn new(scenario: Scenario, keep_events: bool) -> World {
        let env = Environment::new(scenario, Trace::new(keep_events));
        let scenario = &env.scenario;
        let settings = &env.scenario.settings;
        let timing_seed = env.timeline.timing_seed();
        let mut world = World {
            hosts: (1..=scenario.hosts()).map(|id| Host::new(NodeId(id), &env)).collect(),
            network: Network::new(settings.network.clone(), timing_seed),
            faults: ActiveFaults::default(),
            requests: Requests::new(scenario),
            sessions: Sessions::default(),
            backups: operations::restores::Backups::default(),
            losses: operations::lost_cluster::Losses::default(),
            undos: operations::undos::Undos::default(),
            recovery: operations::recovery::Progress::default(),
            healing: healing::Healing::default(),
            healed_at: None,
            handed_over_at: None,
            counts: Counts::default(),
            env,
        };
        world.schedule_all();
        world
    }

    fn schedule_all(&mut self) {
        for id in self.hosts.ids() {
            if id.0 <= self.env.scenario.nodes {
                self.hosts[&id].age(&self.env).expect("a disk without faults");
            }
            let delay = self
                .env
                .timeline
                .timing_seed()
                .of(Topic::Start, id.0, 0)
                .below(START_SPREAD_MS * MS);
            self.env.timeline.schedule(delay, Event::Restart { node: id });
        }
        for (fault, planned) in self.env.scenario.faults.iter().enumerate() {
            self.env.timeline.schedule(1000 * planned.at_us, Event::BeginFault { fault });
        }
        for (change, planned) in self.env.scenario.catalog.iter().enumerate() {
            let event = Event::ChangeKeyspace { change, attempt: 0, proposal: None };
            self.env.timeline.schedule(1000 * planned.at_us, event);
        }
        if self.env.scenario.settings.backup {
            self.env.timeline.schedule(0, Event::CheckBackup);
        }
        if !self.env.scenario.settings.lost_nodes.is_empty() {
            self.env.timeline.schedule(self.env.scenario.faulty_ms * MS / 2, Event::Recover);
        }
        self.requests.schedule_clients(&mut self.env);
    }

    /// Runs both phases and checks the final state.
    pub fn run(&mut self) {
        let faulty = Time::from_millis(self.env.scenario.faulty_ms);
        let healing = Time::from_millis(self.env.scenario.faulty_ms + self.env.scenario.healing_ms);
        self.check_bad_leaders();
        self.check_broken_link();
        self.check_low_disks();
        self.run_until(faulty);
        if self.violation().is_some() {
            return;
        }
        self.heal();
        self.run_until(healing);
        if self.violation().is_none() {
            LivenessCheck::new(self).run();
        }
    }

    /// The first violation.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.env.checks.violation()
    }

    #[must_use]
    pub fn into_parts(self) -> (Clients, Trace, Counts) {
        (self.requests.into_clients(), self.env.timeline.into_trace(), self.counts)
    }

    /// Simulated time.
    #[must_use]
    pub fn now(&self) -> Time {
        self.env.now()
    }

    fn run_until(&mut self, until: Time) {
        while self.violation().is_none()
            && let Some(event) = self.env.timeline.advance(until)
        {
            self.handle(event);
            self.check_copies();
            self.drain_requests();
            self.env.checks.poll();
        }
        self.counts.simulated_ns = self.env.now().0;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Message { to, .. } if self.hosts.is_paused(to) => self.host(to).hold(event),
            Event::Local { node, incarnation, .. } if self.hosts.is_paused(node) => {
                if self.hosts[&node].starts() == incarnation {
                    self.host(node).hold(event);
                }
            }
            Event::Message { to, from, bootstrap_id, message, bytes, sent_at } => {
                self.deliver(to, from, bootstrap_id, message, bytes, sent_at);
            }
            Event::Local { node, incarnation, what } => {
                if self.hosts[&node].is_running_as(incarnation) {
                    let may_write = what.may_write();
                    self.handle_local(node, what);
                    if may_write {
                        self.on_disk_written(node);
                    }
                }
            }
            Event::Restart { node } => self.restart(node),
            Event::CheckMembership { node, incarnation } => self.check_members(node, incarnation),
            Event::Keepalive { node } => self.send_keepalives(node),
            Event::BeginFault { fault } => self.begin_fault(fault),
            Event::EndFault { fault } => self.end_fault(fault),
            Event::Strobe { fault, forward } => self.strobe(fault, forward),
            Event::ChangeKeyspace { change, attempt, proposal } => {
                self.change_keyspace(change, attempt, proposal);
            }
            Event::FeedUndo { change } => self.feed_undo(change),
            Event::Upload { name, content } => self.on_upload(name, content),
            Event::CheckBackup => self.backups.check(&mut self.env),
            Event::Recover => self.recover(),
            Event::Upkeep { node, incarnation } => self.on_upkeep(node, incarnation),
            Event::Rejoin { old, new } => self.rejoin(old, new),
            Event::Clients => self.requests.on_timer(&mut self.env),
        }
    }

    /// Handles the queued requests, and those that clients send immediately after a response.
    fn drain_requests(&mut self) {
        while let Some(ClientRequest { node, what }) = self.requests.take_queued(&mut self.env) {
            match what {
                RequestKind::Write { request, envelope, timeout } => {
                    self.kv(node).write(request, envelope, timeout);
                }
                RequestKind::Read { request, timeout, max_staleness } => {
                    self.kv(node).read(request, timeout, max_staleness);
                }
                RequestKind::LocalRead { request } => self.kv(node).poll(request),
                RequestKind::OpenStream { client } => self.kv(node).open_stream(client),
                RequestKind::Watch { client, request } => self.kv(node).watch(client, request),
                RequestKind::CloseStream { client } => self.kv(node).close_stream(client),
                RequestKind::Redis { request, call } => self.redis().request(node, request, call),
                RequestKind::Leave { request } => self.redis().cancel(request),
            }
        }
    }

    fn kv(&mut self, id: NodeId) -> KvFrontEnd<'_> {
        KvFrontEnd::new(&mut self.hosts[&id], &mut self.requests, &mut self.env)
    }

    fn redis(&mut self) -> RedisFrontEnd<'_> {
        RedisFrontEnd::new(&mut self.hosts, &mut self.requests, &mut self.sessions, &mut self.env)
    }

    fn host(&mut self, id: NodeId) -> &mut Host {
        &mut self.hosts[&id]
    }

    /// The leader that faults affect.
    fn leader(&self) -> Option<NodeId> {
        self.hosts.leader_of(self.env.keyspaces.main())
    }

    fn count_step(&mut self) {
        self.counts.steps += 1;
        if self.counts.steps > MAX_STEPS {
            self.env
                .report_violation(Invariant::Liveness, "the cluster never becomes idle".to_owned());
        }
    }
}
