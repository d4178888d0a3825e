//! Redis requests between clients and nodes. As in the driver, they go directly to the state machine.

use super::World;
use super::requests::PROBE_TIMEOUT;
use crate::client::{RequestId, Response};
use crate::scenario::Keyspace;
use crate::violation::Invariant;
use quorate_node::{MachineInput, Origin, RedisRequest, RedisResponse, ToMachine};
use quorate_redis_data::{Command, Request};
use quorate_resp::Reply;
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, RequestFailure, Time};
use std::time::Duration;

/// Each part has some of so many keys.
const PROBE_KEYS: u64 = 10_000;
/// Maximum time until the leader knows that a client has disconnected, without faults.
const CANCELLATION_MAX: Duration = Duration::from_secs(1);

impl World {
    /// Sends a message to the Redis state machine of `id`.
    pub(super) fn send_to_redis(&mut self, id: NodeId, group: GroupId, message: ToMachine) {
        let unix = self.hosts[&id].wall_clock.unix(self.env.now());
        self.hosts[&id].queue_machine(group, MachineInput::Redis { message, unix }, &mut self.env);
    }

    pub(super) fn request_redis(
        &mut self,
        node: NodeId,
        request: RequestId,
        body: Request,
        (seen, max_staleness): (LogIndex, Option<Duration>),
        timeout: Option<Duration>,
    ) {
        if !self.hosts.is_up(node) {
            return self.respond(request, Response::Gone { sent: false });
        }
        let (group, body, seen, max_staleness) = match self.place(node, body) {
            Ok((group, body)) if self.env.keyspaces.shards(Keyspace::Redis).len() == 1 => {
                (group, body, seen, max_staleness)
            }
            // A position in the log of one part says nothing about another one.
            Ok((group, body)) => (group, body, LogIndex(0), None),
            Err(refusal) => {
                let body = quorate_redis_data::Response::Replies(vec![refusal]);
                return self.respond(request, Response::Redis(RedisResponse { body, seen }));
            }
        };
        self.send_redis((node, request), group, body, (seen, max_staleness), timeout);
    }

    /// Sends a request without keys to one part.
    pub(super) fn request_part(
        &mut self,
        node: NodeId,
        request: RequestId,
        (part, body): (usize, Request),
        timeout: Duration,
    ) {
        if !self.hosts.is_up(node) {
            return self.respond(request, Response::Gone { sent: false });
        }
        let group = self.env.keyspaces.shards(Keyspace::Redis)[part];
        self.send_redis((node, request), group, body, (LogIndex(0), None), Some(timeout));
    }

    fn send_redis(
        &mut self,
        (node, request): (NodeId, RequestId),
        group: GroupId,
        body: Request,
        (seen, max_staleness): (LogIndex, Option<Duration>),
        timeout: Option<Duration>,
    ) {
        let now = self.env.now();
        self.await_answer(node, group, request, !body.is_read());
        let is_served = !self.host(node).up().machine(group).has_failed();
        let due = timeout.filter(|_| is_served).map(|timeout| self.due(timeout));
        self.env.oracle(group).on_redis_request(now, (node, request), (&body, seen, max_staleness), due);
        // Blocking commands have their own timeout.
        let patience =
            timeout.or_else(|| body.waiting().and_then(Command::patience_ms).map(Duration::from_millis));
        let local = self.hosts[&node].clock.local(now);
        let deadline = patience.map_or(Time(u64::MAX), |patience| local + patience);
        if let Some(command) = body.waiting() {
            self.requests.takers.insert(request, (node, command.clone()));
        }
        let execution = RedisRequest {
            origin: Origin::Here(request),
            body,
            deadline,
            seen,
            max_staleness,
            is_repeated: false,
        };
        self.send_to_redis(node, group, ToMachine::Execute { requests: vec![execution] });
    }

    /// The group that executes a request at `node`, as in production.
    fn place(&self, node: NodeId, body: Request) -> Result<(GroupId, Request), Reply> {
        let shards = self.env.keyspaces.shards(Keyspace::Redis);
        if shards.len() == 1 {
            return Ok((shards[0], body));
        }
        let running = self.hosts.running(node).expect("the node is up");
        let declared = self.env.keyspaces.declarations.get(Keyspace::Redis.name()).expect("it has shards");
        let can_commit = || declared.commits_across_parts(running.known.list().version);
        let (part, body) = self.env.keyspaces.parts(Keyspace::Redis).place(body, can_commit)?;
        Ok((shards[part], body))
    }

    /// Returns elements to their queue, because the client that should receive them has disconnected.
    fn put_back(&mut self, request: RequestId, (node, command): (NodeId, Command), answered: RedisResponse) {
        if let Some(body) = Request::put_back(command, answered.body).filter(|_| self.hosts.is_up(node)) {
            let deadline = self.hosts[&node].clock.local(self.env.now()) + PROBE_TIMEOUT;
            let (group, body) = self.place(node, body).expect("the element was taken from one key");
            let execution = RedisRequest {
                origin: Origin::Here(request),
                body,
                deadline,
                seen: LogIndex(0),
                max_staleness: None,
                is_repeated: false,
            };
            self.send_to_redis(node, group, ToMachine::Execute { requests: vec![execution] });
        }
    }

    /// Cancels the request of a client that has disconnected.
    pub(super) fn cancel_redis(&mut self, node: NodeId, request: RequestId) {
        if let Some((_, group)) = self.forget_waiting(request)
            && self.hosts.is_up(node)
        {
            self.requests.canceled_at = self.env.now();
            self.env.oracle(group).on_redis_cancel(request);
            self.send_to_redis(node, group, ToMachine::Cancel { origin: Origin::Here(request) });
        }
    }

    /// Handles the result of a request.
    pub(super) fn on_redis_response(
        &mut self,
        request: RequestId,
        mut answer: Result<RedisResponse, RequestFailure>,
    ) {
        let taker = self.requests.takers.remove(&request);
        if let Some((node, group)) = self.forget_waiting(request) {
            let now = self.env.now();
            if let Ok(response) = &mut answer {
                self.note_seen(node, group, request, response);
            }
            self.env.checks.on_redis_response(now, group, (request, self.responder), &answer);
            self.respond(request, answer.map_or_else(Response::Failed, Response::Redis));
        } else if let (Some(taker), Ok(answered)) = (taker, answer) {
            self.put_back(request, taker, answered);
        }
    }

    /// Sends the last requests of a run to one group: writes, and a read. No client waits for elements of queues any
    /// more, so new elements must stay there.
    pub(super) fn probe_redis(&mut self, node: NodeId, group: GroupId, requests: [RequestId; 2]) {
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
            self.request_redis(node, request, body, (LogIndex(0), None), Some(PROBE_TIMEOUT));
        }
    }

    /// Checks the response to a last request. If a client has just disconnected, the leader may not know it yet. Then
    /// it takes an element for this client, which is put back later.
    pub(super) fn on_probe_response(&mut self, answer: &RedisResponse) {
        let healed = Time::from_millis(self.env.scenario.faulty_ms + self.env.scenario.healing_ms);
        if healed.since(self.requests.canceled_at) < CANCELLATION_MAX {
            return;
        }
        let quorate_redis_data::Response::Replies(replies) = &answer.body else { return };
        if replies.chunks(2).any(|pair| matches!(pair, [pushed, len] if pushed != len)) {
            let words = "an element was removed from a queue for a waiting client, although all clients have disconnected";
            self.env.break_promise(Invariant::ExactlyOnce, words.to_owned());
        }
    }
}
