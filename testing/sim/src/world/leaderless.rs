//! Leaderless keyspaces, with the threads of the production driver: the executor handles requests, and the maintenance
//! thread persists rows.

use super::noise::Topic;
use super::requests::PROBE_TIMEOUT;
use super::{Local, MS, World};
use crate::client::{RequestId, Response};
use crate::scenario::Keyspace;
use quorate_node::{Input, Origin, Quorum, RedisRequest};
use quorate_redis_data::{Command, Request};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId};
use std::time::Duration;

/// Maximum time until a request reaches the executor.
const REQUEST_MAX_NS: u64 = MS;

impl World {
    pub(super) fn request_replica(
        &mut self,
        node: NodeId,
        group: GroupId,
        request: RequestId,
        body: Request,
        timeout: Duration,
    ) {
        if !self.hosts.is_up(node) {
            return self.respond(request, Response::Gone { sent: false });
        }
        self.await_answer(node, group, request, !body.is_read());
        let is_paused = self.hosts.is_paused(node);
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
