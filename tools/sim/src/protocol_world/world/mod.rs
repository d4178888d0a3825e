//! Members of one protocol, their clients and their faults in simulated time.

mod faults;
mod host;
mod messages;
mod requests;

use super::agreed::{Agreed, Reply, Violated};
use super::clients::{Clients, Request};
use super::connections::{Connections, MessagePosition};
use crate::outcome::Counts;
use crate::protocols::pbft::Lie;
use crate::protocols::{Bug, Command, Config, Core, Effect, Input, Protocol, Value, Words, name};
use crate::scenario::Scenario;
use crate::trace::{Actor, Event as Happened, EventKind, Trace};
use crate::violation::{Invariant, Violation};
use crate::world::devices::clock::HostClock;
use crate::world::devices::network::Network;
use crate::world::environment::event::EventQueue;
use crate::world::environment::timing_seed::{TimingSeed, Topic};
use faults::ActiveFaults;
use host::Host;
use quorate_consensus::raft::Role;
use quorate_types::{LogIndex, NodeId, Term, Time};
use std::time::Duration;

const MS: u64 = 1_000_000;
/// Far more than any correct run takes.
const MAX_STEPS: u64 = 2_000_000;

/// The number of members that a decision needs.
fn quorum(scenario: &Scenario) -> u64 {
    match scenario.protocol {
        Some(Protocol::Pbft) => (scenario.nodes + (scenario.nodes - 1) / 3 + 2) / 2,
        _ => scenario.quorum(),
    }
}

/// The number of equal responses that a client needs, so that at least one sender is honest.
fn replies_needed(scenario: &Scenario) -> usize {
    match scenario.protocol {
        Some(Protocol::Pbft) => (scenario.nodes as usize - 1) / 3 + 1,
        _ => 1,
    }
}

#[derive(Clone, Debug)]
pub enum Event<M> {
    /// A message arrives.
    Arrive {
        to: NodeId,
        from: NodeId,
        number: u64,
        place: MessagePosition,
        message: M,
    },
    /// A member learns that its connections with another one have ended, up to this one.
    Disconnect {
        node: NodeId,
        from: NodeId,
        connection: u64,
    },
    /// A message of a member to itself.
    Own {
        node: NodeId,
        incarnation: u64,
        message: M,
    },
    /// A sync of the disk has ended.
    Synced {
        node: NodeId,
        incarnation: u64,
    },
    /// Void if the timer has been set again.
    Tick {
        node: NodeId,
        at: Time,
    },
    /// Starts a member if it is down.
    Start {
        node: NodeId,
    },
    BeginFault {
        fault: usize,
    },
    EndFault {
        fault: usize,
    },
    /// A client begins its next call.
    Begin {
        client: u64,
    },
    /// A client repeats its request.
    Repeat {
        client: u64,
        command: Command,
    },
    /// The request of a client arrives at a member.
    Request {
        node: NodeId,
        command: Command,
    },
    /// A response arrives at a client.
    Response {
        command: Command,
        from: NodeId,
        reply: Reply,
    },
}

pub struct World<'a, C: Core> {
    scenario: &'a Scenario,
    words: &'static Words,
    bug: Option<Bug>,
    timing_seed: TimingSeed,
    now: Time,
    queue: EventQueue<Event<C::Message>>,
    hosts: Vec<Host<C>>,
    network: Network<Event<C::Message>>,
    faults: ActiveFaults,
    connections: Connections,
    clients: Clients,
    agreed: Agreed,
    violation: Option<Violation>,
    counts: Counts,
    trace: Trace,
}

impl<'a, C: Core> World<'a, C> {
    #[must_use]
    pub fn new(scenario: &'a Scenario, protocol: Protocol, trace: Trace) -> Self {
        let timing_seed = TimingSeed(scenario.timing_seed);
        let settings = &scenario.settings;
        let clocks = (1..=scenario.nodes).zip(&settings.clocks);
        let mut queue = EventQueue::default();
        for (fault, planned) in scenario.faults.iter().enumerate() {
            queue.put(Time(1000 * planned.at_us), Event::BeginFault { fault });
        }
        let mut world = World {
            words: protocol.words(),
            bug: scenario.protocol_bug(),
            timing_seed,
            now: Time(0),
            queue,
            hosts: clocks
                .map(|(id, clock)| Host::new(NodeId(id), HostClock::new(*clock)))
                .collect(),
            network: Network::new(settings.network.clone(), timing_seed),
            faults: ActiveFaults::default(),
            connections: Connections::default(),
            clients: Clients::new(scenario, replies_needed(scenario)),
            agreed: Agreed::new(protocol),
            violation: None,
            counts: Counts::default(),
            trace,
            scenario,
        };
        for node in 1..=scenario.nodes {
            world.queue.put(Time(0), Event::Start { node: NodeId(node) });
        }
        for client in world.clients.ids().collect::<Vec<u64>>() {
            world.schedule_client(client);
        }
        world
    }

    /// Runs both phases.
    pub fn run(&mut self) {
        self.run_until(Time::from_millis(self.scenario.faulty_ms), |_| false);
        if self.violation.is_some() {
            return;
        }
        self.heal();
        let mut done = u64::MAX;
        // As long as calls end, there is progress.
        while self.counts.done != done && self.violation.is_none() && !self.is_settled() {
            done = self.counts.done;
            self.run_until(Time(self.now.0 + MS * self.scenario.healing_ms), World::is_settled);
        }
        let is_quorum = self.scenario.core.len() as u64 >= quorum(self.scenario);
        if self.violation.is_none() && is_quorum && !self.is_settled() {
            self.fail((Invariant::Liveness, self.unsettled()));
        }
    }

    #[must_use]
    pub fn now(&self) -> Time {
        self.now
    }

    #[must_use]
    pub fn into_parts(self) -> (Option<Violation>, Counts, Trace) {
        (self.violation, self.counts, self.trace)
    }

    fn run_until(&mut self, until: Time, is_over: impl Fn(&Self) -> bool) {
        while self.violation.is_none() && !is_over(self) {
            let Some((at, event)) = self.queue.take(until) else {
                self.now = until;
                break;
            };
            self.now = self.now.max(at);
            self.handle(event);
        }
        self.counts.simulated_ns = self.now.0;
    }

    fn handle(&mut self, event: Event<C::Message>) {
        let node = match &event {
            Event::Arrive { to, .. } => Some(*to),
            Event::Own { node, .. }
            | Event::Synced { node, .. }
            | Event::Tick { node, .. }
            | Event::Disconnect { node, .. }
            | Event::Request { node, .. } => Some(*node),
            _ => None,
        };
        if let Some(held) = node.and_then(|node| self.host(node).held.as_mut()) {
            return held.push(event);
        }

        match event {
            event @ Event::Arrive { .. } => self.deliver(event),
            Event::Disconnect { node, from, connection } => {
                if self.connections.end(node, from, connection) {
                    self.step(node, Input::Disconnected { from });
                }
            }
            Event::Own { node, incarnation, message }
                if self.host(node).incarnation == incarnation =>
            {
                self.step(node, Input::Message { from: node, message });
            }
            Event::Synced { node, incarnation } if self.host(node).incarnation == incarnation => {
                let then = self.host(node).disk.end_sync();
                for (to, message) in then {
                    self.send(node, to, message);
                }
                self.sync(node);
            }
            // These belong to an earlier incarnation of the node.
            Event::Own { .. } | Event::Synced { .. } => {}
            Event::Tick { node, at } => {
                if self.host(node).tick_at == Some(at) {
                    self.host(node).tick_at = None;
                    self.step(node, Input::Tick);
                }
            }

            Event::Start { node } => self.start(node),
            Event::BeginFault { fault } => self.begin_fault(fault),
            Event::EndFault { fault } => self.end_fault(fault),

            Event::Begin { client } => {
                let request = self.clients.begin(self.now, client, self.scenario);
                if let Some(Request { command, .. }) = &request {
                    self.note_call(client, command.0 as usize);
                }
                self.send_request(client, request);
            }
            Event::Repeat { client, command } => {
                let request = self.clients.repeat(self.now, client, command);
                self.send_request(client, request);
            }
            Event::Request { node, command } => self.on_request(node, command),
            Event::Response { command, from, reply } => self.on_response(command, from, reply),
        }
    }

    // Members.

    fn host(&mut self, id: NodeId) -> &mut Host<C> {
        &mut self.hosts[id.0 as usize - 1]
    }

    fn start(&mut self, id: NodeId) {
        let damage_counts = self.bug != Some(Bug::DamagedMeansNever);
        let settings = &self.scenario.settings;
        let config = Config {
            id,
            nodes: self.scenario.nodes,
            heartbeat: Duration::from_millis(settings.heartbeat_ms),
            timeout_min: Duration::from_millis(settings.election_min_ms),
            timeout_max: Duration::from_millis(settings.election_max_ms),
            bug: self.bug,
            lies: self.lies(id),
        };
        let now = self.now;
        let host = self.host(id);
        if host.core.is_some() || host.has_refused {
            return;
        }
        if host.disk.is_damaged && damage_counts {
            host.has_refused = true;
            self.counts.refused_starts += 1;
            let description = "a part of its disk is unreadable".to_owned();
            return self.happened(Actor::Node(id), EventKind::Refused { description });
        }
        host.incarnation += 1;
        self.connections.restart(id);
        let host = self.host(id);
        let incarnation = host.incarnation;
        let local = host.clock.local(now);
        let records = host.disk.records();
        let description = format!("{} records on its disk", records.len());
        let seed = self.timing_seed.of(Topic::Start, id.0, incarnation).next_u64();
        self.host(id).core = Some(C::start(config, records, local, seed));
        self.counts.starts += 1;
        self.happened(Actor::Node(id), EventKind::Started { description });
        self.schedule_tick(id);
    }

    fn crash(&mut self, id: NodeId, power: bool) {
        let incarnation = self.host(id).incarnation;
        if self.host(id).core.is_some() {
            let mut rng = self.timing_seed.of(Topic::Survivors, id.0, incarnation);
            self.host(id).stop(power, &mut rng);
            let how = if power { "power failure" } else { "process killed" };
            self.happened(Actor::Node(id), EventKind::Crashed { how });
        }
    }

    /// Passes an input to a member if it is up, and carries out the effects.
    fn step(&mut self, id: NodeId, input: Input<C::Message>) {
        let now = self.now;
        let host = self.host(id);
        let local = host.clock.local(now);
        let Some(core) = &mut host.core else { return };
        let mut effects = Vec::new();
        core.step(local, input, &mut effects);
        core.check_invariants();
        let incarnation = host.incarnation;
        self.counts.steps += 1;
        if self.counts.steps > MAX_STEPS {
            return self.fail((Invariant::Liveness, "the cluster never becomes idle".to_owned()));
        }
        self.note_leadership(id);
        for effect in effects {
            match effect {
                Effect::Write { records, then } => {
                    self.host(id).disk.write(records, then);
                    self.sync(id);
                }
                Effect::Send { to, message } => self.send(id, to, message),
                Effect::Apply { value } => self.apply(id, value),
                Effect::Lie(lie) => {
                    self.note_lie(id, lie);
                    // A note is no work of the member, so it brings no planned crash closer.
                    continue;
                }
            }
            if !self.survives_effect(id) || self.host(id).incarnation != incarnation {
                return;
            }
        }
        self.schedule_tick(id);
    }

    /// Whether a member is still up after one more effect. A planned crash can happen here.
    fn survives_effect(&mut self, id: NodeId) -> bool {
        match &mut self.host(id).crash_after {
            Some((0, power)) => {
                let power = *power;
                self.crash(id, power);
                false
            }
            Some((left, _)) => {
                *left -= 1;
                true
            }
            None => true,
        }
    }

    fn schedule_tick(&mut self, id: NodeId) {
        let now = self.now;
        let host = self.host(id);
        let Some(core) = &host.core else { return };
        let at = host.clock.when(core.next_deadline()).max(now);
        if host.tick_at != Some(at) {
            host.tick_at = Some(at);
            self.queue.put(at, Event::Tick { node: id, at });
        }
    }

    fn sync(&mut self, id: NodeId) {
        if !self.host(id).disk.begin_sync() {
            return;
        }
        let incarnation = self.host(id).incarnation;
        let steps = self.counts.steps;
        let usual_us = self.scenario.settings.disk.sync_max_us;
        let slow_us: u64 = self.host(id).disk.slow_us.values().sum();
        let us = slow_us + self.timing_seed.of(Topic::LogBatch, id.0, steps).below(usual_us + 1);
        self.queue.put(Time(self.now.0 + 1000 * us), Event::Synced { node: id, incarnation });
    }

    /// Records a new role or leadership of a member, and checks the member if it leads.
    fn note_leadership(&mut self, id: NodeId) {
        let lies = self.lies(id);
        let host = &mut self.hosts[id.0 as usize - 1];
        let core = host.core.as_ref().expect("the member has just handled an input");
        let role = core.role();
        let number = core.leadership();
        if host.role.replace((role, number)) == Some((role, number)) {
            return;
        }
        if role == Role::Leader {
            self.counts.elections += 1;
            let incarnation = if C::LEADS_AGAIN { 0 } else { host.incarnation };
            // A Byzantine leader is not checked.
            let keeps = |position, chosen| lies || core.keeps(position, chosen);
            let led = self.agreed.on_leader(id, incarnation, number, keeps);
            led.unwrap_or_else(|wrong| self.fail(wrong));
        }
        let leader = (role == Role::Leader).then_some(id);
        self.happened(Actor::Node(id), EventKind::Became { role, term: Term(number), leader });
    }

    fn note_lie(&mut self, id: NodeId, lie: Lie) {
        let description = if self.trace.keeps() { lie.to_string() } else { String::new() };
        self.happened(Actor::Node(id), EventKind::Lied { kind: lie.kind(), description });
    }

    fn apply(&mut self, id: NodeId, value: Value) {
        if self.lies(id) {
            return;
        }
        let host = self.host(id);
        host.applied += 1;
        let position = host.applied;
        let leads = host.led().is_some();
        let term = Term(host.role.map_or(0, |(_, number)| number));
        self.happened(Actor::Node(id), EventKind::Applied { index: LogIndex(position), term });
        let operations = &self.scenario.operations;
        if let Err(wrong) = self.agreed.on_applied(id, position, value, operations) {
            return self.fail(wrong);
        }
        if let Some(command) = value
            && (leads || self.clients.send_to_all() || self.host(id).requested.contains(&command))
        {
            self.respond(id, command);
        }
    }

    // The end.

    fn lies(&self, id: NodeId) -> bool {
        self.scenario.liars.contains(&id.0)
    }

    fn core_ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.scenario.core.iter().map(|id| NodeId(*id))
    }

    fn is_settled(&self) -> bool {
        let has_all = |id: NodeId| self.hosts[id.0 as usize - 1].applied == self.agreed.len();
        self.clients.are_done() && self.core_ids().all(has_all)
    }

    fn unsettled(&self) -> String {
        if let Some(command) = self.clients.waiting() {
            return format!("after healing, {} gets no response", name(Some(command)));
        }
        let applied = |id: NodeId| self.hosts[id.0 as usize - 1].applied;
        let behind = self.core_ids().find(|id| applied(*id) < self.agreed.len());
        behind.map_or_else(String::new, |id| {
            let applied = applied(id);
            let len = self.agreed.len();
            format!("after healing, node {id} stays at {} {applied} of {len}", self.words.position)
        })
    }

    fn fail(&mut self, (invariant, description): Violated) {
        self.violation.get_or_insert(Violation { invariant, description, at: self.now });
    }

    fn happened(&mut self, actor: Actor, what: EventKind) {
        self.trace.push(Happened { at: self.now, actor, what });
    }
}
