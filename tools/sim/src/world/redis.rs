//! Redis requests between clients and nodes. As in the driver, a router gets each request. Its
//! requests to shards go directly to the state machine, or to the executor if the keyspace has no
//! leader.
//!
//! Also as in the driver, a keyspace that is deleted on this node refuses requests, and
//! acknowledges no more writes. What a fence refuses is repeated, in the keyspace that serves then.

use crate::client::{RedisCall, RedisWork, RequestId, Response};
use crate::violation::Invariant;
use crate::world::clients::backup::BackupReader;
use crate::world::clients::requests::{FIRST_PROBE, PROBE_TIMEOUT, Requests, due};
use crate::world::clients::routers::{Repeated, Routed};
use crate::world::environment::Environment;
use crate::world::environment::event::{Local, Timer};
use crate::world::environment::timing_seed::Topic;
use crate::world::nodes::hosts::Hosts;
use crate::world::nodes::running::Running;
use crate::world::sessions::Sessions;
use crate::world::{MS, coverage_points};
use quorate_membership::Stage;
use quorate_node::declaration::Keyspace;
use quorate_node::{
    Input, Origin, Quorum, RedisRequest, RedisResponse, RequestKind, ServingState, ToMachine,
};
use quorate_redis_data::{Response as Replies, SESSION_LOST, ShardRequest};
use quorate_router::{
    self as router, BackupStep, CallId, Effect, Retry, RoutedResponse, Router, Routing,
    SeenConversions, Session, ShardCall,
};
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, Time, reach};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Maximum time until a request reaches the executor.
const REQUEST_MAX_NS: u64 = MS;
/// The logs of a run are shorter than this.
const POSITIONS_PER_KEYSPACE: u64 = 1 << 20;

type Outcome = Result<RoutedResponse, RequestFailure>;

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

    pub fn request(&mut self, node: NodeId, request: RequestId, call: RedisCall) {
        // The history of the clients is about one keyspace. Probes also use one that was created
        // after its deletion.
        let lineage = if request < FIRST_PROBE {
            self.env.keyspaces.lineage(call.keyspace)
        } else {
            self.env.checks.catalog().serving(call.keyspace.name()).map(Keyspace::lineage)
        };
        let is_hosted = |running: &Running| {
            running.catalog.declarations().hosted().any(|keyspace| {
                Some(keyspace.lineage()) == lineage && running.has_opened(keyspace.id)
            })
        };
        let Some(lineage) = lineage.filter(|_| self.hosts.running(node).is_some_and(is_hosted))
        else {
            return self.requests.respond(request, Response::Gone { sent: false }, self.env);
        };

        let Some(declared) = self.serving(node, lineage) else {
            return self.requests.respond(
                request,
                Response::Failed(RequestFailure::NoKeyspace),
                self.env,
            );
        };

        // A real node asks for the newest catalog, and fails like this if it gets none.
        let seen = self.seen_conversions(request, &call);
        if seen.is_some_and(|seen| seen.has_replaced(lineage, declared.id)) {
            reach!("session: a node had missed a conversion that its client had seen");
            let refused = Response::Failed(RequestFailure::NoLeader);
            return self.requests.respond(request, refused, self.env);
        }

        let routing = routing(node, &declared, &call);
        let local = self.hosts[&node].clock.local(self.env.now());
        routing.set_in_job(local, declared.restrictions.stage != Stage::Open);

        if let RedisWork::Execute(body) = &call.work
            && routing.needs_retry(local, body)
        {
            let repeated = Repeated {
                retry: Retry::new(body.clone()),
                node,
                call: call.clone(),
                id: declared.id,
            };
            self.requests.routers.repeated.insert(request, repeated);
        }

        self.attempt(node, request, call, &declared, routing);
    }

    fn seen_conversions(
        &mut self,
        request: RequestId,
        call: &RedisCall,
    ) -> Option<&mut SeenConversions> {
        let client = Requests::client(request, &self.env.scenario)?;
        self.sessions.conversions(client, call.keyspace, self.env)
    }

    /// The keyspace with this lineage that serves clients on `node`.
    fn serving(&self, node: NodeId, lineage: GroupId) -> Option<Keyspace> {
        let mut serving = self.hosts.running(node)?.catalog.declarations().iter();
        serving.find(|keyspace| keyspace.lineage() == lineage).cloned()
    }

    /// The pause after a refusal by a fence is over.
    pub fn on_retry(&mut self, request: RequestId) {
        let Some(&Repeated { node, .. }) = self.requests.routers.repeated.get(&request) else {
            return;
        };
        if self.requests.routers.is_running(request) {
            // The last router still releases what it holds in other shards.
            return self.schedule_retry(node, request);
        }
        let mut repeated = self.requests.routers.repeated.remove(&request).expect("it was there");
        let lineage = self.env.keyspaces.lineage(repeated.call.keyspace);
        let Some(declared) = lineage.and_then(|lineage| self.serving(node, lineage)) else {
            return self.finish(request, repeated.retry.end_with(RequestFailure::NoKeyspace));
        };
        if std::mem::replace(&mut repeated.id, declared.id) != declared.id {
            coverage_points::REQUEST_CONTINUED.reach();
            if let Some(response) = repeated.retry.on_replaced() {
                return self.finish(request, Ok(response));
            }
        }
        let call = RedisCall {
            work: RedisWork::Execute(repeated.retry.request()),
            ..repeated.call.clone()
        };
        self.requests.routers.repeated.insert(request, repeated);
        let routing = routing(node, &declared, &call);
        let local = self.hosts[&node].clock.local(self.env.now());
        routing.set_in_job(local, declared.restrictions.stage != Stage::Open);
        self.attempt(node, request, call, &declared, routing);
    }

    fn schedule_retry(&mut self, node: NodeId, request: RequestId) {
        let owner = self.hosts[&node].incarnation();
        self.env.timeline.schedule_local(
            owner,
            Retry::PAUSE.as_nanos() as u64,
            Local::RetryRedis { request },
        );
    }

    /// Starts a router for a request.
    fn attempt(
        &mut self,
        node: NodeId,
        request: RequestId,
        call: RedisCall,
        declared: &Keyspace,
        routing: Arc<Routing>,
    ) {
        if let Some(seen) = self.seen_conversions(request, &call) {
            seen.note(declared.lineage(), declared.id);
        }

        let RedisCall { work, seen, max_staleness, timeout, .. } = call;
        let id = declared.id;
        let has_leader = declared.level.has_leader();

        // A keyspace that replaces another one has its own range of positions. A position from
        // another range means nothing in its logs.
        let first_position =
            if declared.lineage() == id { 0 } else { u64::from(id.0) * POSITIONS_PER_KEYSPACE };
        let seen =
            seen.0.checked_sub(first_position).filter(|index| *index < POSITIONS_PER_KEYSPACE);
        let seen = LogIndex(seen.unwrap_or(0));

        let client = Requests::client(request, &self.env.scenario);
        let updates = client
            .filter(|_| !has_leader)
            .and_then(|client| self.sessions.token(client, id, self.env));
        let connection =
            client.and_then(|client| self.requests.routers.connections.get(&(client, node, id)));
        let connection = connection.cloned().unwrap_or_default();
        let positions = connection.positions.clone();
        let router = Router::new(
            routing.clone(),
            Session { seen, positions, max_staleness, updates, only_shards: None },
        );

        let (is_write, input, backup) = match work {
            RedisWork::Execute(body) => (!body.is_read(), router::Input::Execute(body), None),
            RedisWork::ReadBackup(reads) => (
                false,
                router::Input::Backup { skipped: [].into() },
                Some(BackupReader::new(reads)),
            ),
        };

        self.requests.add(request, node, id, is_write);
        let routed = Routed {
            router,
            routing,
            node,
            id,
            has_leader,
            first_position,
            is_write,
            retired: None,
            is_after_switch: self.env.checks.catalog().is_replaced(id, node),
            is_after_delete: self.env.checks.catalog().is_closed(id, node),
            seen,
            max_staleness,
            connection: declared.shard_map().have_leaders.then_some(connection),
            timeout: timeout.unwrap_or(PROBE_TIMEOUT),
            timer: Timer::default(),
            shown: BTreeMap::new(),
            backup,
        };
        self.step(request, routed, input);
    }

    /// `node` has closed a shard. Its pending requests end with an unknown outcome.
    pub fn on_closed(&mut self, node: NodeId, shard: GroupId) {
        for request in self.requests.to_shard(node, shard) {
            self.on_response(request, Err(RequestFailure::TimedOut));
        }
    }

    /// The client of a request has disconnected.
    pub fn cancel(&mut self, request: RequestId) {
        self.requests.remove(request);
        self.requests.routers.repeated.remove(&request);
        if let Some(routed) = self.requests.routers.remove(request) {
            self.step(request, routed, router::Input::Disconnect);
        }
    }

    /// The timer of a router was set to this time.
    pub fn on_timer(&mut self, request: RequestId, at: Time) {
        let Some(mut routed) = self.requests.routers.remove(request) else { return };
        if routed.timer.expire(at) {
            self.step(request, routed, router::Input::Tick);
        } else {
            self.requests.routers.insert(request, routed);
        }
    }

    /// Handles the result of a request to a shard.
    pub fn on_response(&mut self, id: RequestId, response: Result<RedisResponse, RequestFailure>) {
        let call = self.requests.routers.remove_call(id);
        let mut routed = call.and_then(|(request, _)| self.requests.routers.remove(request));
        // The checks ignore canceled requests.
        if let Some((node, group)) = self.requests.remove(id) {
            let mut plain = response.clone();
            let shown =
                plain.as_mut().ok().and_then(|response| Sessions::take_shown(&mut response.body));
            if let Some(((request, _), (routed, shown))) = call.zip(routed.as_mut().zip(shown)) {
                let client = Requests::client(request, &self.env.scenario)
                    .expect("only clients have tokens");
                self.sessions.check_responder((client, group), node, self.hosts, self.env);
                routed.shown.insert(group, shown);
            }
            if let (
                Some((_, call)),
                Some(Routed { connection: Some(connection), .. }),
                Ok(response),
            ) = (call, &mut routed, &response)
            {
                let newest = |shard| self.env.oracle(shard).newest_redis_index();
                connection.on_response(call, group, &response.body, response.seen, newest);
            }
            let now = self.env.now();
            self.env.checks.on_redis_response(now, group, id, self.sessions.responder(), &plain);
        }
        if let Some(((request, call), routed)) = call.zip(routed) {
            let input = match response {
                Ok(RedisResponse { body, seen, .. }) => {
                    router::Input::Response { call, body, seen }
                }
                Err(failure) => router::Input::Failed { call, failure },
            };
            self.step(request, routed, input);
        }
    }

    /// Passes an input to a router, carries out its effects, and keeps it unless it has ended.
    fn step(&mut self, request: RequestId, mut routed: Routed, input: router::Input) {
        let now = self.env.now();
        let mut next = Some(input);
        let mut effects = Vec::new();
        let mut refused = VecDeque::new();

        while let Some(input) = next.take().or_else(|| refused.pop_front()) {
            routed.router.step(self.hosts[&routed.node].clock.local(now), input, &mut effects);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Send(call) if let Some(failure) = routed.retired => {
                        refused.push_back(router::Input::Failed { call: call.id, failure });
                    }
                    Effect::Send(call) => self.send(request, &mut routed, call),
                    Effect::Cancel(call) => self.cancel_call(request, call),
                    Effect::Publish(_) | Effect::Warn(_) => {}
                    Effect::Respond(response) => self.respond(request, &mut routed, response),
                    Effect::Backup(Ok(BackupStep::Rows { shard, rows, is_first, is_last })) => {
                        if let Some(backup) = &mut routed.backup {
                            backup.add(shard, rows, is_first, is_last);
                        }
                        next = Some(router::Input::Continue);
                    }
                    Effect::Backup(end) => {
                        let backup = routed
                            .backup
                            .take()
                            .filter(|_| end == Ok(BackupStep::Done))
                            .ok_or(RequestFailure::NotApplied);
                        let body = backup.map(|backup| Replies::Replies(vec![backup.reply()]));
                        let response = body.map(RoutedResponse::new);
                        self.respond(request, &mut routed, response);
                    }
                }
            }
        }

        let host = &self.hosts[&routed.node];
        let at = routed
            .router
            .next_deadline()
            .map(|deadline| host.clock.when(deadline).max(Time(now.0 + 1)));
        if let Some(at) = at
            && routed.timer.set(at)
        {
            self.env.timeline.schedule_local_at(
                host.incarnation(),
                at,
                Local::RouterTick { request, at },
            );
        }

        if !routed.router.is_idle() {
            self.requests.routers.insert(request, routed);
        }
    }

    /// A router has its outcome.
    fn respond(&mut self, request: RequestId, routed: &mut Routed, mut outcome: Outcome) {
        let Routed { id, node, is_write, .. } = *routed;
        let client = Requests::client(request, &self.env.scenario);
        if let Some((client, token)) = client.zip(routed.router.session().updates.take()) {
            self.sessions.on_response(client, id, token, std::mem::take(&mut routed.shown));
        }
        // Simulated front ends do not track divergence. They count a blocking command as any other
        // write, so its outcome is unknown even if it took nothing.
        let is_deleted = routed.retired == Some(RequestFailure::NoKeyspace);
        let state = ServingState { has_diverged: false, is_deleted };
        let kind = if is_write { RequestKind::Write } else { RequestKind::Read };
        if let Ok(response) = &outcome
            && let Err(failure) = state.check_routed_response(kind, response)
        {
            coverage_points::WRITE_DURING_DELETE.reach();
            outcome = Err(failure);
        }
        if outcome.as_ref().is_ok_and(is_complete) {
            self.check_served(routed);
            if let Some((client, mut connection)) = client.zip(routed.connection.take()) {
                connection.positions = routed.router.session().positions.clone();
                self.requests.routers.connections.insert((client, node, id), connection);
            }
        }
        if let Some(outcome) = self.repeat_if_fenced(request, routed, outcome) {
            let shift = |response: RoutedResponse| RoutedResponse {
                seen: LogIndex(routed.first_position + response.seen.0),
                ..response
            };
            self.finish(request, outcome.map(shift));
        }
    }

    /// Returns the outcome for the client, unless another attempt follows.
    fn repeat_if_fenced(
        &mut self,
        request: RequestId,
        routed: &Routed,
        outcome: Outcome,
    ) -> Option<Outcome> {
        let Some(repeated) = self.requests.routers.repeated.get_mut(&request) else {
            return Some(outcome);
        };
        let local = self.hosts[&routed.node].clock.local(self.env.now());
        if let Some(outcome) = repeated.retry.on_outcome(outcome) {
            return Some(outcome);
        } else if !repeated.retry.on_refused(local, routed.timeout, routed.routing.is_in_job(local))
        {
            return Some(repeated.retry.end_with(RequestFailure::Fenced));
        }
        self.schedule_retry(routed.node, request);
        None
    }

    /// Checks that the keyspace of a request was allowed to serve it.
    fn check_served(&mut self, routed: &Routed) {
        let Routed { id, node, is_write, is_after_delete, is_after_switch, .. } = *routed;
        let what = if is_write { "acknowledges a write to" } else { "serves a read of" };
        if self.env.checks.catalog().is_closed(id, node) && (is_write || is_after_delete) {
            let description =
                format!("Node {node} {what} keyspace {id}, although its deletion is complete.");
            self.env.report_violation(Invariant::Catalog, description);
        } else if is_after_switch {
            let description = format!(
                "Node {node} {what} keyspace {id}, although a conversion had replaced it before."
            );
            self.env.report_violation(Invariant::Jobs, description);
        }
    }

    fn finish(&mut self, request: RequestId, outcome: Outcome) {
        self.requests.remove(request);
        self.requests.routers.repeated.remove(&request);
        let response = match outcome {
            Ok(response) if is_complete(&response) => Response::Redis(response),
            // Some commands were executed.
            Ok(_) => Response::Failed(RequestFailure::TimedOut),
            Err(failure) => Response::Failed(failure),
        };
        self.requests.respond(request, response, self.env);
    }

    fn send(&mut self, request: RequestId, routed: &mut Routed, call: ShardCall) {
        let ShardCall { id, shard, body, range_end, deadline, seen, max_staleness } = call;
        let node = routed.node;
        let group = routed.id.shard(shard);
        let now = self.env.now();

        self.env.checks.on_routed(now, node, group);
        if let Some(connection) = &mut routed.connection {
            connection.on_request(routed.id, id, &body);
        }

        let id = self.requests.routers.add_call(request, id);
        self.requests.add(id, node, group, !body.is_read());
        let due = due(now, routed.timeout);
        let request = RedisRequest {
            range_end: Some(range_end),
            seen,
            max_staleness,
            ..RedisRequest::new(Origin::Here(id), body, deadline)
        };

        if !routed.has_leader {
            return self.send_to_replica(node, group, id, request, due);
        }

        // Blocking commands have their own timeout.
        let is_due =
            request.body.waiting().is_none() && !self.hosts[&node].up().machine(group).has_failed();
        let oracle = self.env.oracle(group);
        oracle.on_redis_request(
            now,
            node,
            id,
            &request.body,
            if range_end == router::UNSHARDED {
                routed.seen
            } else {
                routed.connection.as_ref().map_or(LogIndex(0), |connection| connection.floor(group))
            },
            routed.max_staleness,
            is_due.then_some(due),
        );

        self.hosts[&node].send_to_redis(
            group,
            ToMachine::Execute { requests: vec![request] },
            self.env,
        );
    }

    fn send_to_replica(
        &mut self,
        node: NodeId,
        group: GroupId,
        id: RequestId,
        request: RedisRequest,
        due: Time,
    ) {
        let now = self.env.now();
        let is_paused = self.hosts.is_paused(node);
        let oracle = self.env.checks.leaderless_shard(group).expect("every shard has one");
        let plain = if let ShardRequest::Session { request, .. } = &request.body {
            request
        } else {
            &request.body
        };
        oracle.on_request(now, node, id, plain, due);
        if is_paused {
            oracle.on_paused(node);
        }
        if self.hosts[&node].disk.is_slow() {
            oracle.on_slow_disk(node);
        }
        let delay = self.env.timeline.decide(Topic::Round, node).below(REQUEST_MAX_NS);
        let input = Input::Redis { group, requests: vec![request], quorum: Quorum::default() };
        self.env.timeline.schedule_local(
            self.hosts[&node].incarnation(),
            delay,
            Local::Report(input),
        );
    }

    fn cancel_call(&mut self, request: RequestId, call: CallId) {
        let Some(id) = self.requests.routers.find_call(request, call) else { return };
        let Some((node, group)) = self.requests.remove(id) else { return };
        self.requests.on_canceled(self.env.now());
        self.env.oracle(group).on_redis_cancel(id);
        if self.hosts[&node].up().has_opened(group) {
            self.hosts[&node].send_to_redis(
                group,
                ToMachine::Cancel { origin: Origin::Here(id) },
                self.env,
            );
        }
    }
}

fn routing(node: NodeId, declared: &Keyspace, call: &RedisCall) -> Arc<Routing> {
    let mut routing =
        Routing::new(declared.shard_map(), call.timeout.unwrap_or(PROBE_TIMEOUT), node.0, None);
    // Simulated values are small, so some nodes take all of them for large.
    if node.0.is_multiple_of(2) {
        routing.copied_max_bytes = 0;
    }
    routing.declare(declared.shard_map(), declared.shard_set());
    Arc::new(routing)
}

/// Whether each command has a reply that says what has happened.
fn is_complete(response: &RoutedResponse) -> bool {
    response.failures.is_empty()
        || matches!(&response.body, Replies::Replies(all) if all.contains(&SESSION_LOST))
}
