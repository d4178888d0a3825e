//! Redis requests between clients and nodes. As in the driver, they go directly to the state machine, or to the
//! executor if the keyspace has no leader.

use super::MS;
use super::environment::Environment;
use super::event::Local;
use super::hosts::Hosts;
use super::noise::Topic;
use super::requests::{PROBE_TIMEOUT, Requests, due};
use super::sessions::{Sessions, durability_seen};
use crate::client::{RequestId, Response};
use crate::scenario::Keyspace;
use quorate_node::{Input, Origin, Quorum, RedisRequest, RedisResponse, ToMachine};
use quorate_redis_data::{Command, Request};
use quorate_resp::Reply;
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, Time};
use std::time::Duration;

/// Maximum time until a request reaches the executor.
const REQUEST_MAX_NS: u64 = MS;

/// A request of a client at this node, without a limit on staleness.
fn execution(request: RequestId, body: Request, deadline: Time) -> RedisRequest {
    let origin = Origin::Here(request);
    RedisRequest { origin, body, deadline, seen: LogIndex(0), max_staleness: None, is_repeated: false }
}

/// The front ends of all hosts.
pub struct RedisFrontEnd<'a> {
    hosts: &'a mut Hosts,
    requests: &'a mut Requests,
    sessions: &'a mut Sessions,
    env: &'a mut Environment,
}

impl<'a> RedisFrontEnd<'a> {
    pub fn new(
        hosts: &'a mut Hosts,
        requests: &'a mut Requests,
        sessions: &'a mut Sessions,
        env: &'a mut Environment,
    ) -> Self {
        RedisFrontEnd { hosts, requests, sessions, env }
    }

    pub fn request(
        &mut self,
        node: NodeId,
        request: RequestId,
        body: Request,
        seen: LogIndex,
        max_staleness: Option<Duration>,
        timeout: Option<Duration>,
    ) {
        if !self.hosts.is_up(node) {
            return self.requests.respond(request, Response::Gone { sent: false }, self.env);
        }
        let (group, body, seen, max_staleness) = match self.place(body) {
            Ok((group, body)) if self.env.keyspaces.shards(Keyspace::Redis).len() == 1 => {
                (group, body, seen, max_staleness)
            }
            // A position in the log of one shard says nothing about another one.
            Ok((group, body)) => (group, body, LogIndex(0), None),
            Err(refusal) => {
                let body = quorate_redis_data::Response::Replies(vec![refusal]);
                return self.requests.respond(
                    request,
                    Response::Redis(RedisResponse { body, seen }),
                    self.env,
                );
            }
        };
        self.send(node, request, group, body, seen, max_staleness, timeout);
    }

    /// Sends a request without keys to one shard.
    pub fn request_shard(
        &mut self,
        node: NodeId,
        request: RequestId,
        shard: usize,
        body: Request,
        timeout: Duration,
    ) {
        if !self.hosts.is_up(node) {
            return self.requests.respond(request, Response::Gone { sent: false }, self.env);
        }
        let group = self.env.keyspaces.shards(Keyspace::Redis)[shard];
        self.send(node, request, group, body, LogIndex(0), None, Some(timeout));
    }

    fn send(
        &mut self,
        node: NodeId,
        request: RequestId,
        group: GroupId,
        body: Request,
        seen: LogIndex,
        max_staleness: Option<Duration>,
        timeout: Option<Duration>,
    ) {
        let now = self.env.now();
        self.requests.add(request, node, group, !body.is_read());
        let is_served = !self.hosts[&node].up().machine(group).has_failed();
        let due = timeout.filter(|_| is_served).map(|timeout| due(now, timeout));
        self.env.oracle(group).on_redis_request(now, node, request, &body, seen, max_staleness, due);
        // Blocking commands have their own timeout.
        let max_wait =
            timeout.or_else(|| body.waiting().and_then(Command::timeout_ms).map(Duration::from_millis));
        let local = self.hosts[&node].clock.local(now);
        let deadline = max_wait.map_or(Time(u64::MAX), |max_wait| local + max_wait);
        if let Some(command) = body.waiting() {
            self.requests.add_taker(request, node, command.clone());
        }
        let requests = vec![RedisRequest { seen, max_staleness, ..execution(request, body, deadline) }];
        self.hosts[&node].send_to_redis(group, ToMachine::Execute { requests }, self.env);
    }

    /// The group that executes a request, as in production.
    fn place(&self, body: Request) -> Result<(GroupId, Request), Reply> {
        let shards = self.env.keyspaces.shards(Keyspace::Redis);
        if shards.len() == 1 {
            return Ok((shards[0], body));
        }
        let (shard, body) = self.env.keyspaces.shard_map(Keyspace::Redis).place(body)?;
        Ok((shards[shard], body))
    }

    /// Returns elements to their queue, because the client that should receive them has disconnected.
    fn requeue(&mut self, request: RequestId, node: NodeId, command: Command, response: RedisResponse) {
        if let Some(body) = Request::requeue(command, response.body).filter(|_| self.hosts.is_up(node)) {
            let deadline = self.hosts[&node].clock.local(self.env.now()) + PROBE_TIMEOUT;
            let (group, body) = self.place(body).expect("the element was taken from one key");
            let requests = vec![execution(request, body, deadline)];
            self.hosts[&node].send_to_redis(group, ToMachine::Execute { requests }, self.env);
        }
    }

    /// Cancels the request of a client that has disconnected.
    pub fn cancel(&mut self, node: NodeId, request: RequestId) {
        if let Some((_, group)) = self.requests.remove(request)
            && self.hosts.is_up(node)
        {
            self.requests.on_canceled(self.env.now());
            self.env.oracle(group).on_redis_cancel(request);
            self.hosts[&node].send_to_redis(
                group,
                ToMachine::Cancel { origin: Origin::Here(request) },
                self.env,
            );
        }
    }

    /// Handles the result of a request.
    pub fn on_response(&mut self, request: RequestId, mut reply: Result<RedisResponse, RequestFailure>) {
        let taker = self.requests.remove_taker(request);
        if let Some((node, group)) = self.requests.remove(request) {
            let now = self.env.now();
            if let Ok(response) = &mut reply
                && let Some(client) = self.requests.client(request, &self.env.scenario)
            {
                self.sessions.take_token((client, group), &mut response.body, node, self.hosts, self.env);
            }
            self.env.checks.on_redis_response(now, group, request, self.sessions.responder(), &reply);
            self.requests.respond(request, reply.map_or_else(Response::Failed, Response::Redis), self.env);
        } else if let (Some((node, command)), Ok(response)) = (taker, reply) {
            self.requeue(request, node, command, response);
        }
    }

    /// Sends commands to a leaderless keyspace.
    pub fn request_leaderless(
        &mut self,
        node: NodeId,
        keyspace: Keyspace,
        request: RequestId,
        body: Request,
        timeout: Duration,
    ) {
        let commands = match (body, self.env.keyspaces.shards(keyspace)) {
            (body, &[shard]) => return self.request_replica(node, shard, request, body, timeout),
            (Request::Commands(commands), _) => commands,
            (body, _) => unreachable!("clients of leaderless keyspaces never send {body:?}"),
        };
        for (shard_index, id, body) in
            self.requests.sharded.split(request, commands, self.env.keyspaces.shard_map(keyspace))
        {
            self.request_replica(node, self.env.keyspaces.shards(keyspace)[shard_index], id, body, timeout);
        }
    }

    pub fn request_replica(
        &mut self,
        node: NodeId,
        group: GroupId,
        request: RequestId,
        body: Request,
        timeout: Duration,
    ) {
        if !self.hosts.is_up(node) {
            return self.requests.respond(request, Response::Gone { sent: false }, self.env);
        }
        self.requests.add(request, node, group, !body.is_read());
        let is_paused = self.hosts.is_paused(node);
        let (now, due) = (self.env.now(), due(self.env.now(), timeout));
        let oracle = self.env.checks.leaderless_shard(group).expect("every shard has one");
        oracle.on_request(now, node, request, &body, due);
        if is_paused {
            oracle.on_paused(node);
        }
        if self.hosts[&node].disk.is_slow() {
            oracle.on_slow_disk(node);
        }
        let deadline = self.hosts[&node].clock.local(now) + timeout;
        let client =
            durability_seen(group, self.env).and_then(|_| self.requests.client(request, &self.env.scenario));
        let body = match client {
            Some(client) => self.sessions.add_token((client, group), body),
            None => body,
        };
        let request = execution(request, body, deadline);
        let delay = self.env.timeline.decide(Topic::Round, node).below(REQUEST_MAX_NS);
        let input = Input::Redis { group, requests: vec![request], quorum: Quorum::default() };
        self.env.timeline.schedule_local(self.hosts[&node].incarnation(), delay, Local::Report(input));
    }
}
