//! The guarantees of a leaderless keyspace.
//!
//! | file | guarantees |
//! |---|---|
//! | `updates` | causality, convergence, disk durability |
//! | `requests` | durability, fresh reads, sessions, availability, no late writes |
//! | `counters` | no increment is lost or counted twice |
//! | `merges` | no write to a value that only grows is lost |
//! | `memory` | what waits for an absent replica leaves the memory |

mod counters;
mod memory;
mod merges;
mod requests;
mod updates;

use super::broken::{Broken, Check};
use super::deadlines::Deadlines;
use super::declared::Declared;
use crate::client::RequestId;
use crate::violation::Violation;
use counters::Counters;
use memory::Memory;
use merges::Merges;
use quorate_consensus::raft::LogWrite;
use quorate_leaderless::Placement;
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Durability, Keyspace, Level};
use quorate_node::{Effect, RedisResponse, Replica};
use quorate_redis_data::ShardRequest;
use quorate_types::{GroupId, NodeId, RequestFailure, Time, VersionVector};
use requests::Requests;
use std::time::Duration;
use updates::Updates;

/// What a declaration of the keyspace guarantees.
#[derive(Clone, Copy, Debug)]
struct Terms {
    from_memory: bool,
    write_quorum: usize,
    read_quorum: usize,
    /// Whether a write needs its quorum even if too few nodes can be reached.
    is_strict: bool,
    /// Whether every node must respond, whatever other nodes it can reach.
    is_available: bool,
}

impl Terms {
    /// `nodes` is the maximum number of nodes with the data.
    fn of(keyspace: &Keyspace, nodes: usize, clocks_are_true: bool) -> Terms {
        Terms {
            from_memory: keyspace.durability == Durability::Memory,
            write_quorum: usize::from(keyspace.writes.unwrap_or(DEFAULT_WRITE_QUORUM)).min(nodes),
            read_quorum: usize::from(keyspace.reads.unwrap_or(1)).min(nodes),
            is_strict: keyspace.level == Level::Eventual,
            is_available: clocks_are_true && keyspace.level == Level::Causal,
        }
    }

    /// What holds while some nodes have these terms, and others have `other`.
    fn common(self, other: Terms) -> Terms {
        Terms {
            from_memory: self.from_memory || other.from_memory,
            write_quorum: self.write_quorum.min(other.write_quorum),
            read_quorum: self.read_quorum.min(other.read_quorum),
            is_strict: self.is_strict && other.is_strict,
            is_available: self.is_available && other.is_available,
        }
    }
}

/// Observes one shard of a leaderless keyspace. `now` is always simulated time. Like
/// [`Oracle`](super::Oracle), it changes nothing and keeps the first violation.
pub struct LeaderlessOracle {
    updates: Updates,
    requests: Requests,
    counters: Counters,
    merges: Merges,
    memory: Memory,
    deadlines: Deadlines,
    clocks_are_true: bool,
    violation: Option<Violation>,
}

impl LeaderlessOracle {
    /// The oracle of a new shard. Deadlines and availability are checked only if `clocks_are_true`.
    #[must_use]
    pub fn new(keyspace: &Keyspace, shard: GroupId, hosts: usize, clocks_are_true: bool) -> Self {
        let nodes = keyspace.replicas.map_or(hosts, |replicas| hosts.min(replicas.into()));
        let declared = Declared::new(Terms::of(keyspace, nodes, clocks_are_true));
        LeaderlessOracle {
            updates: Updates::new(shard, keyspace.level),
            requests: Requests::new(declared, nodes),
            counters: Counters::default(),
            merges: Merges::default(),
            memory: Memory::default(),
            deadlines: Deadlines::default(),
            clocks_are_true,
            violation: None,
        }
    }

    /// The catalog or the members have changed.
    pub fn set_declared(&mut self, declared: &Declared<Keyspace>) {
        let nodes = self.requests.nodes();
        self.requests.set_declared(
            declared.map(|keyspace| Terms::of(keyspace, nodes, self.clocks_are_true)),
        );
    }

    /// The shard begins to serve with this value of a counter.
    pub fn on_loaded(&mut self, counter: &quorate_types::Bytes, value: usize) {
        self.counters.on_loaded(counter, value);
    }

    /// The first violation.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    fn run_check(&mut self, now: Time, run_check: impl FnOnce(&mut Self) -> Check) {
        if self.violation.is_none()
            && let Err(Broken { invariant, description }) = run_check(self)
        {
            self.violation = Some(Violation { invariant, description, at: now });
        }
    }

    /// A node has started. Its replica has not handled any input yet.
    pub fn on_started(&mut self, now: Time, node: NodeId, replica: &Replica) {
        self.run_check(now, |this| this.updates.on_started(node, replica));
    }

    /// A node has stopped. Its clients get no responses anymore.
    pub fn on_crashed(&mut self, node: NodeId) {
        self.deadlines.on_crashed(node);
        self.memory.on_crashed(node);
        for body in self.requests.on_crashed(node) {
            self.counters.on_unknown(&body);
        }
    }

    pub fn on_paused(&mut self, node: NodeId) {
        self.deadlines.on_paused(node);
        self.requests.on_hindered(node);
    }

    /// The disk of a node was replaced by an old copy while the node was down.
    pub fn on_reverted(&mut self, node: NodeId) {
        self.updates.on_reverted(node);
        self.requests.on_reverted();
    }

    /// The disk of a node is slow, so pending requests may get late responses.
    pub fn on_slow_disk(&mut self, node: NodeId) {
        self.requests.on_hindered(node);
    }

    /// The tables of a node are deleted while it is down.
    pub fn on_tables_deleted(&mut self, node: NodeId) {
        self.updates.on_tables_deleted(node);
    }

    /// A client sends a request to `node`. The response is due by `due`.
    pub fn on_request(
        &mut self,
        now: Time,
        node: NodeId,
        request: RequestId,
        body: &ShardRequest,
        due: Time,
    ) {
        self.deadlines.on_request(node, request, due);
        self.requests.on_request(now, node, request, body);
    }

    /// The replica will handle the request in its next step.
    pub fn on_taken(&mut self, request: RequestId, body: &ShardRequest, replica: &Replica) {
        self.requests.on_taken(request, body, replica);
    }

    /// The replica will handle requests in its next step that another node has sent. `age` is how
    /// long ago.
    pub fn on_forwarded(&mut self, age: Duration, replica: &Replica) {
        self.requests.on_forwarded(age, replica);
    }

    /// A replica has handled an input. Its effects have not been carried out yet.
    pub fn on_stepped(&mut self, now: Time, node: NodeId, replica: &Replica, effects: &[Effect]) {
        self.run_check(now, |this| {
            this.updates.on_stepped(node, replica, effects)?;
            this.requests.on_stepped(node, replica)?;
            if this.clocks_are_true {
                this.memory.on_stepped(now, node, replica)?;
                this.deadlines.on_stepped(now, node)?;
            }
            Ok(())
        });
    }

    /// Rows with these updates are durable. The replica does not know it yet.
    pub fn on_rows_persisted(&mut self, node: NodeId, version: VersionVector) {
        self.updates.on_rows_persisted(node, version);
    }

    pub fn on_persisted(&mut self, now: Time, node: NodeId, write: &LogWrite) {
        self.run_check(now, |this| this.updates.on_persisted(node, write));
    }

    /// A request has ended. `responder` is the other node whose replica executed it, if any.
    /// `placement` are the nodes that store the data now.
    pub fn on_response(
        &mut self,
        now: Time,
        request: RequestId,
        responder: Option<NodeId>,
        response: &Result<RedisResponse, RequestFailure>,
        placement: Option<&Placement>,
    ) {
        let keeping =
            placement.map_or(Vec::new(), |placement| placement.replicas.nodes().collect());
        self.deadlines.on_ended(request);
        self.run_check(now, |this| {
            let Some(mut open) = this.requests.take(request) else { return Ok(()) };
            open.find_executor(responder, response, &this.updates);
            responder
                .into_iter()
                .for_each(|responder| this.requests.on_responder(&mut open, responder));
            this.counters.on_response(&open, response);
            if let Ok(response) = response {
                this.merges.on_response(&open, response);
            }
            this.requests.on_response(now, &open, response, &this.updates, &keeping)
        });
    }

    /// Checks the final state, after all messages have arrived. `replicas` are those of the healed
    /// members.
    pub fn on_end(&mut self, now: Time, placement: &Placement, replicas: &[(NodeId, &Replica)]) {
        let healed: Vec<NodeId> = replicas.iter().map(|(node, _)| *node).collect();
        let keeps = |node: &NodeId| placement.replicas.next.contains_key(node);
        let (keeping, mut others): (Vec<_>, Vec<_>) =
            replicas.iter().copied().partition(|(node, _)| keeps(node));
        // While a node of the old or new replicas is missing, data that moves must stay where it
        // was.
        if placement.replicas.is_moving()
            && placement.replicas.nodes().any(|node| !healed.contains(&node))
        {
            others.retain(|(node, _)| !placement.replicas.current.contains_key(node));
        }
        self.run_check(now, |this| {
            let is_whole = keeping.len() == placement.replicas.next.len();
            this.updates.check_end(&keeping, is_whole)?;
            this.updates.check_left(&others)?;
            this.requests.check_end(&this.updates, &keeping, &healed)?;
            let may_lose = this.requests.was_in_memory() || !is_whole;
            for (node, replica) in &keeping {
                this.counters.check_end(*node, replica, may_lose)?;
                this.merges.check_end(*node, replica)?;
            }
            this.deadlines.check_all(now, &healed)
        });
    }
}
