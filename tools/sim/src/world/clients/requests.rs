//! The clients of a run, and the requests that wait for a response.

use crate::client::{ClientRequest, Clients, RequestId, Response, StreamEvent, client_of};
use crate::scenario::Scenario;
use crate::violation::Invariant;
use crate::world::clients::routers::{FIRST_SHARD, Routers};
use crate::world::environment::Environment;
use crate::world::environment::event::{Event, Timer};
use quorate_router::RoutedResponse;
use quorate_types::{GroupId, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Maximum time after a missed deadline until the node responds.
const LATENESS: Duration = Duration::from_millis(300);
/// Maximum time until the leader knows that a client has disconnected, without faults.
const CANCELLATION_MAX: Duration = Duration::from_secs(1);
/// The last requests of a run have ids from here on. Clients use much lower ones.
pub const FIRST_PROBE: RequestId = 1 << 40;
/// The requests that check a broken link or low disks have ids from here on.
pub const FIRST_LINK_PROBE: RequestId = FIRST_PROBE + (1 << 39);
/// Changes of the member list that nodes propose have ids from here on.
const FIRST_PROPOSAL: RequestId = 1 << 41;
/// The timeout of the last requests.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A pending request.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    node: NodeId,
    group: GroupId,
    is_write: bool,
}

/// The latest time at which a client must have its response, unless the node is paused.
#[must_use]
pub fn due(now: Time, timeout: Duration) -> Time {
    now + timeout + timeout / 8 + LATENESS
}

pub struct Requests {
    clients: Clients,
    /// For the next action of the clients.
    timer: Timer,
    waiting: BTreeMap<RequestId, Waiting>,
    /// When a client last disconnected while it waited for a response.
    canceled_at: Time,
    proposals: u64,
    /// The proposals whose node has seen them succeed.
    accepted: BTreeSet<RequestId>,
    /// The responses to those requests for a broken link that have failed.
    failed: BTreeMap<RequestId, String>,
    pub routers: Routers,
    /// Requests of clients. They are handled after the current event, because the effects of a node
    /// come first.
    queued: VecDeque<ClientRequest>,
    /// Whether clients have received responses, so that their next action may have changed.
    have_responses: bool,
    is_over: bool,
}

impl Requests {
    #[must_use]
    pub fn new(scenario: &Scenario) -> Requests {
        Requests {
            clients: Clients::new(scenario),
            timer: Timer::default(),
            waiting: BTreeMap::new(),
            canceled_at: Time(0),
            proposals: 0,
            accepted: BTreeSet::new(),
            failed: BTreeMap::new(),
            routers: Routers::default(),
            queued: VecDeque::new(),
            have_responses: false,
            is_over: false,
        }
    }

    #[must_use]
    pub fn into_clients(self) -> Clients {
        self.clients
    }

    /// Whether this is a request of a router.
    #[must_use]
    pub fn is_of_redis(request: RequestId) -> bool {
        request >= FIRST_SHARD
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

    /// The response to the first of these requests for a broken link that has failed.
    #[must_use]
    pub fn failed_among(&self, requests: &[RequestId]) -> Option<&String> {
        requests.iter().find_map(|request| self.failed.get(request))
    }

    /// The client of a request, unless the simulator itself sent it.
    #[must_use]
    pub fn client(request: RequestId, scenario: &Scenario) -> Option<u64> {
        (request < FIRST_PROBE).then(|| client_of(&scenario.operations, request))
    }

    /// Sets the timer of the clients to their next action.
    pub fn schedule_clients(&mut self, env: &mut Environment) {
        if !self.is_over
            && let Some(due) = self.clients.next_due()
        {
            let at = due.max(env.now());
            if self.timer.set(at) {
                env.timeline.schedule(at.0 - env.now().0, Event::Clients);
            }
        }
    }

    pub fn on_timer(&mut self, env: &mut Environment) {
        if self.timer.expire(env.now()) && !self.is_over {
            let mut requests = Vec::new();
            self.clients.on_due(env.now(), env.timeline.trace(), &mut requests);
            self.queued.extend(requests);
            self.schedule_clients(env);
        }
    }

    /// Removes the oldest queued request. If there is none, sets the timer of the clients.
    pub fn take_queued(&mut self, env: &mut Environment) -> Option<ClientRequest> {
        let request = self.queued.pop_front();
        if request.is_none() && std::mem::take(&mut self.have_responses) {
            self.schedule_clients(env);
        }
        request
    }

    /// Stops the clients: they start no new calls, and disconnect if a response may never come.
    /// Returns whether any client has disconnected.
    pub fn stop_clients(&mut self, env: &mut Environment) -> bool {
        self.is_over = true;
        let mut requests = Vec::new();
        self.clients.leave(env.now(), env.timeline.trace(), &mut requests);
        let have_left = !requests.is_empty();
        self.queued.extend(requests);
        have_left
    }

    /// The id for a change of the member list that a node proposes.
    pub fn next_proposal(&mut self) -> RequestId {
        self.proposals += 1;
        FIRST_PROPOSAL + self.proposals
    }

    /// Whether the node that has made this proposal has seen it succeed.
    #[must_use]
    pub fn is_accepted(&self, proposal: RequestId) -> bool {
        self.accepted.contains(&proposal)
    }

    /// The pending requests of routers to this shard on `node`.
    #[must_use]
    pub fn to_shard(&self, node: NodeId, group: GroupId) -> Vec<RequestId> {
        let of_routers = self.waiting.range(FIRST_SHARD..);
        of_routers
            .filter(|(_, request)| (request.node, request.group) == (node, group))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Registers a pending request.
    pub fn add(&mut self, request: RequestId, node: NodeId, group: GroupId, is_write: bool) {
        self.waiting.insert(request, Waiting { node, group, is_write });
    }

    /// Removes a pending request. Returns its node and group if it was pending.
    pub fn remove(&mut self, request: RequestId) -> Option<(NodeId, GroupId)> {
        self.waiting.remove(&request).map(|waiting| (waiting.node, waiting.group))
    }

    /// A client has disconnected while it waited for a response.
    pub fn on_canceled(&mut self, now: Time) {
        self.canceled_at = now;
    }

    /// Ends the requests that are pending at `node`, with an unknown outcome.
    pub fn abort_at(&mut self, node: NodeId, env: &mut Environment) {
        let gone: Vec<RequestId> = self
            .waiting
            .iter()
            .filter(|(_, waiting)| waiting.node == node)
            .map(|(id, _)| *id)
            .collect();
        self.routers.abort_at(node);
        for request in gone {
            self.waiting.remove(&request);
            self.respond(request, Response::Gone { sent: true }, env);
        }
    }

    pub fn respond(&mut self, request: RequestId, response: Response, env: &mut Environment) {
        if request >= FIRST_PROPOSAL {
            let is_accepted =
                matches!(response, Response::Written(result) if result.outcome.is_ok());
            return self.accepted.extend(is_accepted.then_some(request));
        }
        let has_result =
            matches!(response, Response::Written(_) | Response::Readable(_) | Response::Redis(_));
        if request >= FIRST_LINK_PROBE {
            return self.failed.extend((!has_result).then(|| (request, format!("{response:?}"))));
        }
        if request >= FIRST_PROBE {
            if let Response::Redis(reply) = &response {
                self.on_probe_response(reply, env);
            }
            if !has_result {
                let description =
                    format!("after healing, a final request gets no result: {response:?}");
                env.report_violation(Invariant::Liveness, description);
            }
            return;
        }
        self.have_responses = true;
        let mut requests = Vec::new();
        self.clients.on_response(env.now(), request, response, env.timeline.trace(), &mut requests);
        self.queued.extend(requests);
    }

    /// Checks the response to a last request. If a client has just disconnected, the leader may not
    /// know it yet. Then it takes an element for this client, which is put back later.
    fn on_probe_response(&self, response: &RoutedResponse, env: &mut Environment) {
        let healed = Time::from_millis(env.scenario.faulty_ms + env.scenario.healing_ms);
        if healed.since(self.canceled_at) < CANCELLATION_MAX {
            return;
        }
        let quorate_redis_data::Response::Replies(replies) = &response.body else { return };
        if replies.chunks(2).any(|pair| matches!(pair, [pushed, len] if pushed != len)) {
            let description = "an element was removed from a queue for a waiting client, although all clients have disconnected";
            env.report_violation(Invariant::ExactlyOnce, description.to_owned());
        }
    }

    pub fn notify_stream(&mut self, client: u64, event: StreamEvent, env: &mut Environment) {
        self.have_responses = true;
        let mut requests = Vec::new();
        self.clients.on_stream(env.now(), client, event, env.timeline.trace(), &mut requests);
        self.queued.extend(requests);
    }
}
