//! Splits a request among the shards of a keyspace, and merges their replies.

use crate::fan_out::{FanOut, ShardMap};
use quorate_redis_data::{Command, OptimisticRequest, Request, ResourceLimit, Response, Watched};
use quorate_resp::Reply;
use quorate_types::GroupId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The work of one shard in a cross-shard request.
#[derive(Clone, Default)]
pub(in super::super) struct Step {
    pub watched: Vec<Watched>,
    pub commands: Vec<Command>,
}

/// The position of this shard in its keyspace.
pub(in super::super) struct ShardPosition {
    position: usize,
    groups: Arc<[GroupId]>,
}

/// The watched keys and the commands of a cross-shard request.
fn content(body: &Request) -> (&[Watched], &[Command]) {
    match body {
        Request::CrossShard(request) => content(request),
        Request::Transaction { watched, commands }
        | Request::Optimistic(OptimisticRequest::Write { watched, commands }) => (watched, commands),
        Request::Commands(commands) => (&[], commands),
        other => unreachable!("{other:?} concerns one shard"),
    }
}

impl ShardPosition {
    pub fn new(position: usize, groups: Arc<[GroupId]>) -> ShardPosition {
        ShardPosition { position, groups }
    }

    pub fn position(&self) -> usize {
        self.position
    }

    /// The Raft group of a shard.
    pub fn group(&self, shard: usize) -> Option<GroupId> {
        self.groups.get(shard).copied()
    }

    fn shards(&self) -> ShardMap {
        ShardMap { count: self.groups.len(), have_leaders: true }
    }

    /// The step of each shard.
    pub fn steps(&self, body: &Request) -> BTreeMap<usize, Step> {
        let (watched, commands) = content(body);
        let mut steps: BTreeMap<usize, Step> = BTreeMap::new();
        for (shard, commands) in FanOut::of_transaction(commands.to_vec(), self.shards()).take_commands() {
            steps.entry(shard).or_default().commands = commands;
        }
        for key in watched {
            steps.entry(self.shards().of(&key.key)).or_default().watched.push(key.clone());
        }
        steps
    }

    /// The response to the request, from the replies of all shards.
    pub fn response(&self, body: &Request, replies: BTreeMap<usize, Vec<Reply>>) -> Response {
        let mut fan_out = FanOut::of_transaction(content(body).1.to_vec(), self.shards());
        drop(fan_out.take_commands());
        let outcomes = replies
            .into_iter()
            .map(|(shard, replies)| (shard, replies.into_iter().map(Ok).collect()))
            .collect();
        let replies = fan_out.merge(&outcomes).into_iter().flatten().collect();
        Response::Replies(if is_transaction(body) { vec![Reply::Array(replies)] } else { replies })
    }
}

/// The error if the request is a single command or the result of a dry run, and one of its shards cannot execute it. A
/// transaction continues after an error, but half of a command must not take effect.
pub(super) fn failed_command(request: &Request, replies: &[Reply]) -> Option<Reply> {
    replies.iter().find(|reply| !is_transaction(request) && reply.is_error()).cloned()
}

/// The reply for the client if a shard has refused its step. Shards execute each step as a transaction.
pub(super) fn refused(request: &Request, refusal: Reply) -> Reply {
    let is_full = refusal == ResourceLimit::Memory.transaction_refusal();
    if is_full && !is_transaction(request) { ResourceLimit::Memory.refusal() } else { refusal }
}

/// Whether the client has sent `MULTI`.
fn is_transaction(request: &Request) -> bool {
    matches!(request, Request::CrossShard(inner) if matches!(**inner, Request::Transaction { .. }))
}
