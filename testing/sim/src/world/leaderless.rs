//! Leaderless keyspaces, with the threads of the production driver: the executor handles requests, and the maintenance
//! thread persists rows.

use super::noise::Topic;
use super::requests::PROBE_TIMEOUT;
use super::{Local, MS, World, marks};
use crate::client::{RequestId, Response};
use crate::scenario::Keyspace;
use crate::violation::Invariant;
use quorate_node::{Input, Node, Origin, PeerMessage, Quorum, RedisMessage, RedisRequest, Replica};
use quorate_redis_data::{Command, Request};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId};
use std::time::Duration;

/// Maximum time until a request reaches the executor.
const REQUEST_MAX_NS: u64 = MS;
/// Maximum time until rows are durable.
const PERSIST_MAX_NS: u64 = 30 * MS;

pub(super) fn replica(node: &Node, group: GroupId) -> Option<&Replica> {
    node.replicas().find(|replica| replica.id() == group)
}

impl World {
    pub(super) fn request_replica(
        &mut self,
        node: NodeId,
        group: GroupId,
        request: RequestId,
        body: Request,
        timeout: Duration,
    ) {
        if !self.is_up(node) {
            return self.respond(request, Response::Gone { sent: false });
        }
        self.await_answer(node, group, request, !body.is_read());
        let is_paused = self.is_paused(node);
        let (now, due) = (self.env.now(), self.due(timeout));
        let oracle = self.env.checks.shard(group).expect("every shard has one");
        oracle.on_request(now, (node, request), &body, due);
        if is_paused {
            oracle.on_paused(node);
        }
        if self.hosts[&node].disk.is_slow() {
            oracle.on_slow_disk(node);
        }
        let deadline = self.hosts[&node].clock.local(now) + timeout;
        let body = self.in_session(group, request, body);
        let request = RedisRequest {
            origin: Origin::Here(request),
            body,
            deadline,
            seen: LogIndex(0),
            max_staleness: None,
            is_repeated: false,
        };
        let delay = self.env.timeline.decide(Topic::Round, node).below(REQUEST_MAX_NS);
        let input = Input::Redis { group, requests: vec![request], quorum: Quorum::default() };
        self.env.timeline.schedule_local(self.hosts[&node].incarnation(), delay, Local::Report(input));
    }

    /// Called before `id` handles requests or the response of another node.
    pub(super) fn note_taken(&mut self, id: NodeId, input: &Input) {
        self.responder = match input {
            Input::Peer { from, message: PeerMessage::Redis(RedisMessage::Response { .. }), .. } => {
                Some(*from)
            }
            _ => None,
        };
        let Some(group) = input.group() else { return };
        let node = self.hosts[&id].running.as_ref().map(|running| &running.node);
        let replica = node.and_then(|node| replica(node, group));
        let (Some(replica), Some(oracle)) = (replica, self.env.checks.shard(group)) else { return };
        match input {
            Input::Peer { message: PeerMessage::Redis(RedisMessage::Requests(_)), sent_at, .. } => {
                oracle.on_forwarded(
                    self.hosts[&id].clock.local(self.env.timeline.now()).since(*sent_at),
                    replica,
                );
            }
            Input::Redis { requests, .. } => {
                for request in requests {
                    if let Origin::Here(id) = request.origin {
                        oracle.on_taken((id, &request.body), replica);
                    }
                }
            }
            _ => {}
        }
    }

    /// Schedules persisting the rows of a replica.
    pub(super) fn persist_replica(&mut self, id: NodeId, group: GroupId, index: LogIndex) {
        let delay = self.env.timeline.decide(Topic::Persist, id).below(PERSIST_MAX_NS);
        self.env.timeline.schedule_local(
            self.hosts[&id].incarnation(),
            delay,
            Local::ReplicaPersisted { group, index },
        );
    }

    pub(super) fn on_replica_persisted(&mut self, id: NodeId, group: GroupId, index: LogIndex) {
        let running = self.host(id).up();
        let persisted = running.replica_tables[&group].persist();
        let replica = replica(&running.node, group).expect("every node hosts all keyspaces");
        match persisted.and_then(|()| replica.committed_version()) {
            Ok(version) => {
                let oracle = self.env.checks.shard(group).expect("every shard has one");
                oracle.on_rows_persisted(id, version);
                self.step(id, Input::Durable { group, index });
            }
            Err(error) => {
                self.fail_replica(id, &error.to_string());
                self.step(id, Input::MachineFailed { group });
            }
        }
    }

    /// The tables of a replica have failed. An operator must restart the node.
    pub(super) fn fail_replica(&mut self, id: NodeId, words: &str) {
        let host = self.host(id);
        if !host.disk.may_tables_fail() && !host.disk.is_harmed() {
            return self.env.break_promise(
                Invariant::Assertion,
                format!("the tables of a replica of node {id} fail: {words}"),
            );
        }
        host.up().has_failed_replica = true;
        marks::REPLICA_FAILED.reach();
        self.env.timeline.note(id, || format!("a replica fails: {words}"));
    }

    /// Whether enough replicas of a shard are in `healed`. A partitioned keyspace needs all of them, because a node can
    /// still send requests to one that is down.
    pub(super) fn can_serve(&self, keyspace: Keyspace, group: GroupId, healed: &[NodeId]) -> bool {
        let Some(placement) = self.env.checks.members().replicas.get(&group) else {
            return false;
        };
        let nodes = placement.replicas.next.keys();
        let working = nodes.clone().filter(|node| healed.contains(node)).count();
        let needed = self.env.keyspaces.needed(keyspace).min(nodes.len());
        working >= if placement.copies.is_some() { nodes.len() } else { needed }
    }

    /// Sends the last requests of a run: a write and a read.
    pub(super) fn probe_replica(&mut self, node: NodeId, group: GroupId, requests: [RequestId; 2]) {
        for (request, words) in requests.into_iter().zip([&["SET", "probe", "last"][..], &["GET", "probe"]]) {
            let words = words.iter().map(|word| Bytes::from_static(word.as_bytes())).collect();
            let body = Request::Commands(vec![Command::parse(words, 0).expect("both are commands")]);
            self.request_replica(node, group, request, body, PROBE_TIMEOUT);
        }
    }
}
