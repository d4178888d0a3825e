//! Requests and watch streams between clients and the default keyspace.

use crate::client::{RequestId, Response, StreamEvent};
use crate::world::clients::requests::{FIRST_PROBE, PROBE_TIMEOUT, Requests, due};
use crate::world::environment::Environment;
use crate::world::environment::timing_seed::Topic;
use crate::world::nodes::host::Host;
use quorate_kv::watch::{StreamId, WatchMessage, WatchRequest};
use quorate_kv::{Command, Envelope, Refusal};
use quorate_membership::MemberCommand;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{MachineInput, ReadRequest, WriteRequest, WriteResult};
use quorate_types::{ProposalId, RequestFailure};
use std::time::Duration;

/// 1 of this many requests fails immediately if no leader is known.
const REQUIRES_LEADER_CHANCE: u64 = 16;

/// The front end of one host, which may be down.
pub struct KvFrontEnd<'a> {
    host: &'a mut Host,
    requests: &'a mut Requests,
    env: &'a mut Environment,
}

impl<'a> KvFrontEnd<'a> {
    pub fn new(host: &'a mut Host, requests: &'a mut Requests, env: &'a mut Environment) -> Self {
        KvFrontEnd { host, requests, env }
    }

    pub fn write(&mut self, request: RequestId, mut envelope: Envelope, timeout: Duration) {
        if !self.host.serves() {
            return self.requests.respond(request, Response::Gone { sent: false }, self.env);
        }
        let now = self.env.now();
        let node = self.host.id;
        quorate_kv::validate(&envelope.command).expect("clients send only valid commands");
        envelope.id = ProposalId { origin: node, sequence: request };
        self.env.oracle(DEFAULT_GROUP).on_request(now, &envelope, due(now, timeout));
        self.requests.add(request, node, DEFAULT_GROUP, true);
        let deadline = self.host.clock.local(now) + timeout;
        let require_leader = self.requires_leader(request);
        let write = WriteRequest { envelope, deadline, require_leader };
        let connections = &mut self.host.up().connections;
        connections.add_write(write, &mut self.env.timeline);
        if self.env.scenario.settings.overload && request < FIRST_PROBE {
            connections.plan_leave(request, timeout, &mut self.env.timeline);
        }
    }

    /// Proposes a change of the member list. The node repeats it until the list contains the
    /// change.
    pub fn propose(&mut self, command: MemberCommand) -> RequestId {
        let request = self.requests.next_proposal();
        self.write(request, Envelope::by_node(Command::Members(command)), PROBE_TIMEOUT);
        request
    }

    pub fn read(&mut self, request: RequestId, timeout: Duration, max_staleness: Duration) {
        if !self.host.serves() {
            return self.requests.respond(request, Response::Gone { sent: false }, self.env);
        }
        let now = self.env.now();
        let node = self.host.id;
        self.env.oracle(DEFAULT_GROUP).on_read_request(
            now,
            node,
            request,
            max_staleness,
            due(now, timeout),
        );
        self.requests.add(request, node, DEFAULT_GROUP, false);
        let local = self.host.clock.local(now);
        let staleness = self.host.up().machine(DEFAULT_GROUP).staleness;
        if staleness.is_fresh(local, max_staleness) && !self.host.is_paused() {
            return self.on_readable(request);
        }
        let deadline = local + timeout;
        let require_leader = self.requires_leader(request);
        let read = ReadRequest { sequence: request, deadline, require_leader, max_staleness };
        self.host.up().connections.add_read(read, &mut self.env.timeline);
    }

    /// Whether the client prefers an immediate error if no leader is known.
    fn requires_leader(&mut self, request: RequestId) -> bool {
        request < FIRST_PROBE
            && self
                .env
                .timeline
                .decide(Topic::Client, self.host.id)
                .chance(1, REQUIRES_LEADER_CHANCE)
    }

    pub fn poll(&mut self, request: RequestId) {
        if !self.host.serves() || self.host.is_paused() {
            return self.requests.respond(request, Response::Gone { sent: false }, self.env);
        }
        let now = self.env.now();
        let view = self.host.up().machine(DEFAULT_GROUP).view().clone();
        self.env.oracle(DEFAULT_GROUP).on_polled(now, self.host.id, &view);
        self.requests.respond(request, Response::Readable(view), self.env);
    }

    /// Serves a read from the published view.
    pub fn on_readable(&mut self, request: RequestId) {
        if self.requests.remove(request).is_some() {
            let now = self.env.now();
            let view = self.host.up().machine(DEFAULT_GROUP).view().clone();
            self.env.oracle(DEFAULT_GROUP).on_read(now, request, &view);
            self.requests.respond(request, Response::Readable(view), self.env);
        }
    }

    pub fn on_response(&mut self, request: RequestId, response: WriteResult) {
        let now = self.env.now();
        self.env.oracle(DEFAULT_GROUP).on_write_response(now, self.host.id, request, &response);
        // A state machine that applies an entry again after a crash responds again.
        if self.requests.remove(request).is_some() {
            // A driver repeats such a write until its timeout, and then fails it like this.
            let is_held = response.outcome == Err(Refusal::Held);
            let response = if is_held {
                Response::Failed(RequestFailure::NotApplied)
            } else {
                Response::Written(response)
            };
            self.requests.respond(request, response, self.env);
        }
    }

    pub fn on_failed(&mut self, request: RequestId, failure: RequestFailure) {
        let now = self.env.now();
        let is_awaited = self.requests.remove(request).is_some();
        // For a client that has left, the outcome stays unknown.
        if is_awaited || !self.env.scenario.settings.overload {
            self.env.oracle(DEFAULT_GROUP).on_failed(now, request, failure);
        }
        if is_awaited {
            self.requests.respond(request, Response::Failed(failure), self.env);
        }
    }

    fn stream_of(&self, client: u64) -> Option<StreamId> {
        self.host.running.as_ref()?.connections.stream_of(client)
    }

    pub fn open_stream(&mut self, client: u64) {
        if !self.host.serves() {
            return self.requests.notify_stream(client, StreamEvent::Gone, self.env);
        }
        let stream = self.host.up().connections.open_stream(client, self.env.now());
        self.host.queue_machine(DEFAULT_GROUP, MachineInput::OpenStream { stream }, self.env);
    }

    pub fn watch(&mut self, client: u64, request: WatchRequest) {
        let Some(stream) = self.stream_of(client) else { return };
        let now = self.env.now();
        self.env.oracle(DEFAULT_GROUP).on_watch_request(now, self.host.id, client, &request);
        self.host.queue_machine(DEFAULT_GROUP, MachineInput::Watch { stream, request }, self.env);
    }

    pub fn close_stream(&mut self, client: u64) {
        let Some(stream) = self.stream_of(client) else { return };
        self.host.up().connections.close_stream(client);
        self.env.oracle(DEFAULT_GROUP).on_stream_gone(client);
        self.host.queue_machine(DEFAULT_GROUP, MachineInput::CloseStream { stream }, self.env);
    }

    pub fn on_watched(&mut self, client: u64, stream: StreamId, message: WatchMessage) {
        if self.stream_of(client) != Some(stream) {
            return;
        }
        let now = self.env.now();
        let len_bytes = message.len_bytes();
        self.env.oracle(DEFAULT_GROUP).on_watch_message(now, client, &message);
        self.host.queue_machine(
            DEFAULT_GROUP,
            MachineInput::Consumed { stream, len_bytes },
            self.env,
        );
        self.requests.notify_stream(client, StreamEvent::Message(message), self.env);
    }
}
