//! Clients that make one call at a time, and repeat it until they get a response.

use super::agreed::Reply;
use crate::protocols::{Command, Position};
use crate::scenario::Scenario;
use quorate_types::{NodeId, Time};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A client repeats its request after this many times the longest timeout of a follower.
const TIMEOUT: u64 = 2;

/// The clients of a run. A command is the position of its operation in the scenario.
pub struct Clients {
    clients: BTreeMap<u64, Client>,
    /// Responses from this many members are needed, all equal. More than 1 if members can lie.
    replies_needed: usize,
    timeout: Duration,
    /// The members that clients can reach.
    members: Vec<u64>,
    /// The highest position of a command whose client has its response.
    seen: Position,
}

#[derive(Default)]
struct Client {
    /// Operations that have not started, in order.
    queue: VecDeque<usize>,
    call: Option<OpenCall>,
}

struct OpenCall {
    command: Command,
    /// The member that got the last request.
    node: u64,
    replies: BTreeMap<NodeId, Reply>,
    /// Every command up to this position had its response before this call began.
    after: Position,
}

/// A request that a client sends.
pub struct Request {
    pub command: Command,
    pub to: Vec<NodeId>,
    /// When the client repeats it.
    pub again_at: Time,
}

/// The end of a call.
pub struct Ended {
    pub reply: Reply,
    /// The members that sent this reply.
    pub senders: Vec<NodeId>,
    pub after: Position,
}

impl Clients {
    #[must_use]
    pub fn new(scenario: &Scenario, replies_needed: usize) -> Self {
        let mut clients: BTreeMap<u64, Client> = BTreeMap::new();
        for (at, operation) in scenario.operations.iter().enumerate() {
            clients.entry(operation.client).or_default().queue.push_back(at);
        }
        let timeout = Duration::from_millis(TIMEOUT * scenario.settings.election_max_ms);
        Clients {
            clients,
            replies_needed,
            timeout,
            members: (1..=scenario.nodes).collect(),
            seen: 0,
        }
    }

    /// From now on, clients use only these members.
    pub fn use_only(&mut self, members: &[u64]) {
        self.members = members.to_vec();
    }

    /// Whether a client needs responses from several members, so that all of them respond.
    #[must_use]
    pub fn send_to_all(&self) -> bool {
        self.replies_needed > 1
    }

    /// Whether all calls have ended.
    #[must_use]
    pub fn are_done(&self) -> bool {
        self.clients.values().all(|client| client.queue.is_empty() && client.call.is_none())
    }

    /// A command without a response, for messages.
    #[must_use]
    pub fn waiting(&self) -> Option<Command> {
        self.clients.values().find_map(|client| client.call.as_ref().map(|call| call.command))
    }

    /// The client begins its next call, if it is free and the time has come.
    pub fn begin(&mut self, now: Time, client: u64, scenario: &Scenario) -> Option<Request> {
        let state = self.clients.get_mut(&client).filter(|client| client.call.is_none())?;
        let next = *state.queue.front()?;
        let operation = &scenario.operations[next];
        if Time(1000 * operation.at_us) > now {
            return None;
        }
        state.queue.pop_front();
        let command = Command(next as u64);
        let replies = BTreeMap::new();
        let is_reachable = self.members.contains(&operation.node);
        let node = if is_reachable { operation.node } else { self.members[0] };
        state.call = Some(OpenCall { command, node, replies, after: self.seen });
        Some(Request { command, to: vec![NodeId(node)], again_at: now + self.timeout })
    }

    /// The client repeats the request for this command, if it still needs responses. If members can
    /// be Byzantine, it sends the request to all of them.
    pub fn repeat(&mut self, now: Time, client: u64, command: Command) -> Option<Request> {
        let state = self.clients.get_mut(&client)?;
        let call = state.call.as_mut().filter(|call| call.command == command)?;
        let next = self.members.iter().find(|node| **node > call.node);
        call.node = *next.unwrap_or(&self.members[0]);
        let receivers = if self.replies_needed > 1 { &self.members[..] } else { &[call.node] };
        let to = receivers.iter().map(|node| NodeId(*node)).collect();
        Some(Request { command, to, again_at: now + self.timeout })
    }

    /// Handles a response. `position` is that of the command. Returns the end of the call, if this
    /// was the last response that it needed.
    pub fn on_reply(
        &mut self,
        client: u64,
        command: Command,
        from: NodeId,
        reply: Reply,
        position: Position,
    ) -> Option<Ended> {
        let state = self.clients.get_mut(&client)?;
        let call = state.call.as_mut().filter(|call| call.command == command)?;
        call.replies.insert(from, reply);
        let equal = call.replies.iter().filter(|(_, other)| **other == reply);
        let senders: Vec<NodeId> = equal.map(|(id, _)| *id).collect();
        if senders.len() < self.replies_needed {
            return None;
        }
        let after = call.after;
        state.call = None;
        self.seen = self.seen.max(position);
        Some(Ended { reply, senders, after })
    }

    /// When the client begins its next call.
    #[must_use]
    pub fn next_start(&self, client: u64, scenario: &Scenario) -> Option<Time> {
        let next = self.clients.get(&client)?.queue.front()?;
        Some(Time(1000 * scenario.operations[*next].at_us))
    }

    pub fn ids(&self) -> impl Iterator<Item = u64> + '_ {
        self.clients.keys().copied()
    }
}
