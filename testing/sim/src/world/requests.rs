//! Requests and watch streams between clients and nodes.

use super::divided::{DividedRequests, FIRST_PART};
use super::noise::Topic;
use super::{Event, Local, MS, World};
use crate::client::{ClientRequest, RequestId, RequestKind, Response, StreamEvent};
use crate::scenario::Keyspace;
use crate::violation::Invariant;
use quorate_kv::watch::{StreamId, WatchMessage};
use quorate_kv::{Command, Envelope, PutRequest};
use quorate_membership::MemberCommand;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Answer, Input, MachineInput, ReadRequest, WriteRequest};
use quorate_types::{GroupId, NodeId, ProposalId, RequestFailure, Time};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Maximum time after a missed deadline until the node responds.
const LATENESS: Duration = Duration::from_millis(300);
/// 1 of this many requests fails immediately if no leader is known.
const REQUIRES_LEADER_CHANCE: u64 = 16;
/// Maximum time for which requests are collected before a step.
const ROUND_MAX_NS: u64 = 20 * MS;
/// The last requests of a run have ids from here on. Clients use much lower ones.
pub(super) const FIRST_PROBE: RequestId = 1 << 40;
/// Changes of the member list that nodes propose have ids from here on.
const FIRST_PROPOSAL: RequestId = 1 << 41;
/// The timeout of the last requests.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A pending request.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    node: NodeId,
    group: GroupId,
    is_write: bool,
}

/// All pending requests.
#[derive(Default)]
pub struct Requests {
    waiting: BTreeMap<RequestId, Waiting>,
    /// Blocking commands that can remove elements for a waiting client, with their nodes.
    pub(super) takers: BTreeMap<RequestId, (NodeId, quorate_redis_data::Command)>,
    /// When a client last disconnected while it waited for a response.
    pub(super) canceled_at: Time,
    probes: u64,
    proposals: u64,
    pub(super) divided: DividedRequests,
    /// Requests of clients that have not been handled yet.
    queued: VecDeque<ClientRequest>,
    /// Whether clients have received responses, so that their next action may have changed.
    have_responses: bool,
    is_over: bool,
}

impl Requests {
    /// Removes and returns the requests that are pending at `node`.
    pub fn take_of(&mut self, node: NodeId) -> Vec<RequestId> {
        let gone: Vec<RequestId> =
            self.waiting.iter().filter(|(_, waiting)| waiting.node == node).map(|(id, _)| *id).collect();
        for request in &gone {
            self.waiting.remove(request);
        }
        gone
    }

    /// Whether this is a request to the Redis keyspace, of a client that is waiting or has disconnected.
    #[must_use]
    pub fn is_of_redis(&self, request: RequestId) -> bool {
        let waiting = self.waiting.get(&request);
        waiting.map_or(self.takers.contains_key(&request), |waiting| waiting.group != DEFAULT_GROUP)
    }

    /// Whether any request is pending.
    #[must_use]
    pub fn are_open(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The kind of the first of these requests that is still pending.
    #[must_use]
    pub fn open_among(&self, requests: &[RequestId]) -> Option<&'static str> {
        let open = requests.iter().find_map(|request| self.waiting.get(request))?;
        Some(if open.is_write { "write" } else { "read" })
    }
}

impl World {
    /// Sets the timer of the clients to their next action.
    pub(super) fn schedule_clients(&mut self) {
        if self.requests.is_over {
            return;
        }
        if let Some(due) = self.clients.next_due() {
            let at = due.max(self.env.now());
            if self.clients_at.is_none_or(|scheduled| at < scheduled) {
                self.clients_at = Some(at);
                self.env.timeline.schedule(at.0 - self.env.now().0, Event::Clients);
            }
        }
    }

    pub(super) fn call_clients(&mut self) {
        if self.requests.is_over {
            return;
        }
        let mut requests = Vec::new();
        self.clients.on_due(self.env.now(), self.env.timeline.trace(), &mut requests);
        self.queue_requests(requests);
        self.schedule_clients();
    }

    /// Adds requests of clients. They are handled after the current event, because the effects of a node come first.
    pub(super) fn queue_requests(&mut self, requests: Vec<ClientRequest>) {
        self.requests.queued.extend(requests);
    }

    /// Handles the queued requests, and those that clients send immediately after a response.
    pub(super) fn drain_requests(&mut self) {
        while let Some(request) = self.requests.queued.pop_front() {
            self.on_client_request(request);
        }
        if std::mem::take(&mut self.requests.have_responses) {
            self.schedule_clients();
        }
    }

    /// Stops the clients: they start no new calls, and disconnect if a response may never come. Returns whether any
    /// client has disconnected.
    pub(super) fn stop_clients(&mut self) -> bool {
        self.requests.is_over = true;
        let mut requests = Vec::new();
        self.clients.leave(self.env.now(), self.env.timeline.trace(), &mut requests);
        let have_left = !requests.is_empty();
        self.queue_requests(requests);
        self.drain_requests();
        have_left
    }

    fn on_client_request(&mut self, ClientRequest { node, what }: ClientRequest) {
        match what {
            RequestKind::Write { request, envelope, timeout } => {
                self.write(node, request, envelope, timeout);
            }
            RequestKind::Read { request, timeout, max_staleness } => {
                self.read(node, request, (timeout, max_staleness));
            }
            RequestKind::Look { request } => self.look(node, request),
            RequestKind::Redis { request, keyspace, body, seen, max_staleness, timeout } => match timeout {
                Some(timeout) if !keyspace.has_leader() => {
                    self.request_leaderless(node, keyspace, request, body, timeout);
                }
                _ => self.request_redis(node, request, body, (seen, max_staleness), timeout),
            },
            RequestKind::Part { request, part, body, timeout } => {
                self.request_part(node, request, (part, body), timeout);
            }
            RequestKind::Leave { request } => self.cancel_redis(node, request),
            RequestKind::OpenStream { client } => self.open_stream(node, client),
            RequestKind::Watch { client, request } => {
                let Some(stream) = self.stream_of(node, client) else { return };
                let now = self.env.now();
                self.env.oracle(DEFAULT_GROUP).on_watch_request(now, node, client, &request);
                self.hosts[&node].queue_machine(
                    DEFAULT_GROUP,
                    MachineInput::Watch { stream, request },
                    &mut self.env,
                );
            }
            RequestKind::CloseStream { client } => {
                let Some(stream) = self.stream_of(node, client) else { return };
                self.host(node).up().streams.remove(&client);
                self.env.oracle(DEFAULT_GROUP).on_stream_gone(client);
                self.hosts[&node].queue_machine(
                    DEFAULT_GROUP,
                    MachineInput::CloseStream { stream },
                    &mut self.env,
                );
            }
        }
    }

    /// The latest time at which a client must have its response, unless the node is paused.
    pub(super) fn due(&self, timeout: Duration) -> Time {
        self.env.now() + timeout + timeout / 8 + LATENESS
    }

    fn write(&mut self, node: NodeId, request: RequestId, mut envelope: Envelope, timeout: Duration) {
        if !self.hosts.is_up(node) {
            return self.respond(request, Response::Gone { sent: false });
        }
        quorate_kv::validate(&envelope.command).expect("clients send only valid commands");
        envelope.id = ProposalId { origin: node, sequence: request };
        let (now, due) = (self.env.now(), self.due(timeout));
        self.env.oracle(DEFAULT_GROUP).on_request(now, &envelope, due);
        self.requests.waiting.insert(request, Waiting { node, group: DEFAULT_GROUP, is_write: true });
        let deadline = self.hosts[&node].clock.local(now) + timeout;
        let require_leader = self.requires_leader(node, request);
        self.host(node).up().round.0.push(WriteRequest { envelope, deadline, require_leader });
        self.schedule_round(node);
    }

    fn read(&mut self, node: NodeId, request: RequestId, (timeout, max_staleness): (Duration, Duration)) {
        if !self.hosts.is_up(node) {
            return self.respond(request, Response::Gone { sent: false });
        }
        let (now, due) = (self.env.now(), self.due(timeout));
        self.env.oracle(DEFAULT_GROUP).on_read_request(now, node, request, max_staleness, due);
        self.requests.waiting.insert(request, Waiting { node, group: DEFAULT_GROUP, is_write: false });
        let local = self.hosts[&node].clock.local(now);
        let staleness = self.host(node).up().machine(DEFAULT_GROUP).staleness;
        if staleness.is_fresh(local, max_staleness) && !self.hosts.is_paused(node) {
            return self.on_readable(node, request);
        }
        let (deadline, require_leader) = (local + timeout, self.requires_leader(node, request));
        let read = ReadRequest { sequence: request, deadline, require_leader, max_staleness };
        self.host(node).up().round.1.push(read);
        self.schedule_round(node);
    }

    /// Registers a pending Redis request.
    pub(super) fn await_answer(&mut self, node: NodeId, group: GroupId, request: RequestId, is_write: bool) {
        self.requests.waiting.insert(request, Waiting { node, group, is_write });
    }

    /// Removes a pending request. Returns its node and group if it was pending.
    pub(super) fn forget_waiting(&mut self, request: RequestId) -> Option<(NodeId, GroupId)> {
        self.requests.waiting.remove(&request).map(|waiting| (waiting.node, waiting.group))
    }

    /// Schedules the next round of requests. The first request of a round sets its time. Later ones join it, as in the
    /// executor.
    fn schedule_round(&mut self, node: NodeId) {
        let round = &self.host(node).up().round;
        if round.0.len() + round.1.len() == 1 {
            let mut rng = self.env.timeline.decide(Topic::Round, node);
            let wait = if rng.chance(1, 4) { rng.below(ROUND_MAX_NS) } else { 0 };
            let at = Time(self.env.now().0 + wait);
            self.schedule_local(node, at, Local::Round);
        }
    }

    /// Passes the collected requests to the node.
    pub(super) fn finish_round(&mut self, node: NodeId) {
        let (writes, reads) = std::mem::take(&mut self.host(node).up().round);
        self.step(node, Input::Requests { group: DEFAULT_GROUP, writes, reads });
    }

    /// Whether the client prefers an immediate error if no leader is known.
    fn requires_leader(&mut self, node: NodeId, request: RequestId) -> bool {
        request < FIRST_PROBE
            && self.env.timeline.decide(Topic::Client, node).chance(1, REQUIRES_LEADER_CHANCE)
    }

    fn look(&mut self, node: NodeId, request: RequestId) {
        let running = self.hosts.running(node).filter(|_| !self.hosts.is_paused(node));
        let Some(running) = running else {
            return self.respond(request, Response::Gone { sent: false });
        };
        let view = running.machines()[&DEFAULT_GROUP].view().clone();
        let now = self.env.now();
        self.env.oracle(DEFAULT_GROUP).on_looked(now, node, &view);
        self.respond(request, Response::Readable(view));
    }

    /// Serves a read from the published view of `node`.
    pub(super) fn on_readable(&mut self, node: NodeId, request: RequestId) {
        if self.requests.waiting.remove(&request).is_some() {
            let view = self.host(node).up().machine(DEFAULT_GROUP).view().clone();
            let now = self.env.now();
            self.env.oracle(DEFAULT_GROUP).on_read(now, request, &view);
            self.respond(request, Response::Readable(view));
        }
    }

    pub(super) fn on_answer(&mut self, node: NodeId, request: RequestId, answer: Answer) {
        let now = self.env.now();
        self.env.oracle(DEFAULT_GROUP).on_answered(now, node, request, &answer);
        // A state machine that applies an entry again after a crash responds again.
        if self.requests.waiting.remove(&request).is_some() {
            self.respond(request, Response::Answered(answer));
        }
    }

    pub(super) fn on_request_failed(&mut self, request: RequestId, failure: RequestFailure) {
        let now = self.env.now();
        self.env.oracle(DEFAULT_GROUP).on_failed(now, request, failure);
        if self.requests.waiting.remove(&request).is_some() {
            self.respond(request, Response::Failed(failure));
        }
    }

    pub(super) fn respond(&mut self, request: RequestId, response: Response) {
        if request >= FIRST_PART {
            return self.on_part_response(request, response);
        }
        if request >= FIRST_PROPOSAL {
            return;
        }
        if request >= FIRST_PROBE {
            if let Response::Redis(answer) = &response {
                self.on_probe_response(answer);
            }
            if !matches!(response, Response::Answered(_) | Response::Readable(_) | Response::Redis(_)) {
                let words = format!("after healing, a final request gets no result: {response:?}");
                self.env.break_promise(Invariant::Liveness, words);
            }
            return;
        }
        self.requests.have_responses = true;
        let mut requests = Vec::new();
        self.clients.on_response(self.env.now(), request, response, self.env.timeline.trace(), &mut requests);
        self.queue_requests(requests);
    }

    /// Proposes a change of the member list. The node repeats it until the list contains the change.
    pub(super) fn propose(&mut self, node: NodeId, command: MemberCommand) {
        self.requests.proposals += 1;
        let request = FIRST_PROPOSAL + self.requests.proposals;
        self.write(node, request, Envelope::by_node(Command::Members(command)), PROBE_TIMEOUT);
    }

    /// Sends a write and a read to each keyspace at `node` and returns their ids. Skips leaderless keyspaces for which
    /// too few nodes are `healed`.
    pub(super) fn probe(&mut self, node: NodeId, healed: &[NodeId]) -> Vec<RequestId> {
        let first = FIRST_PROBE + self.requests.probes;
        let put = PutRequest { key: format!("probe/{node}").into(), ..PutRequest::default() };
        self.write(node, first, Command::Put(put).into(), PROBE_TIMEOUT);
        self.read(node, first + 1, (PROBE_TIMEOUT, Duration::ZERO));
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
        self.requests.probes = last - FIRST_PROBE;
        (first..last).collect()
    }

    fn stream_of(&self, node: NodeId, client: u64) -> Option<StreamId> {
        Some(self.hosts.get(node)?.running.as_ref()?.streams.get(&client)?.0)
    }

    fn open_stream(&mut self, node: NodeId, client: u64) {
        if !self.hosts.is_up(node) {
            let requests = self.notify_stream(client, StreamEvent::Gone);
            return self.queue_requests(requests);
        }
        let now = self.env.now();
        let running = self.host(node).up();
        running.last_stream += 1;
        let stream = StreamId(running.last_stream);
        running.streams.insert(client, (stream, now));
        self.hosts[&node].queue_machine(DEFAULT_GROUP, MachineInput::OpenStream { stream }, &mut self.env);
    }

    pub(super) fn notify_stream(&mut self, client: u64, response: StreamEvent) -> Vec<ClientRequest> {
        self.requests.have_responses = true;
        let mut requests = Vec::new();
        self.clients.on_stream(self.env.now(), client, response, self.env.timeline.trace(), &mut requests);
        requests
    }

    /// Delivers a message to the client of a watch stream. Clients read in order, and sometimes slowly.
    pub(super) fn on_watch_message(&mut self, node: NodeId, stream: StreamId, message: WatchMessage) {
        let mut rng = self.env.timeline.decide(Topic::Watcher, node);
        let slow = if rng.chance(1, 16) { rng.below(300 * MS) } else { 0 };
        let at = Time(self.env.now().0 + rng.below(2 * MS) + slow);
        let streams = &mut self.host(node).up().streams;
        let Some((client, (_, reads_at))) = streams.iter_mut().find(|(_, (id, _))| *id == stream) else {
            return;
        };
        let at = at.max(*reads_at);
        *reads_at = at;
        let client = *client;
        self.schedule_local(node, at, Local::Watched { client, stream, message });
    }

    pub(super) fn on_watched(&mut self, node: NodeId, client: u64, stream: StreamId, message: WatchMessage) {
        if self.stream_of(node, client) != Some(stream) {
            return;
        }
        let (now, len_bytes) = (self.env.now(), message.len_bytes());
        self.env.oracle(DEFAULT_GROUP).on_watch_message(now, client, &message);
        self.hosts[&node].queue_machine(
            DEFAULT_GROUP,
            MachineInput::Consumed { stream, len_bytes },
            &mut self.env,
        );
        let requests = self.notify_stream(client, StreamEvent::Message(message));
        self.queue_requests(requests);
    }
}
