//! **Convergence** of counters: at the end, a counter includes all acknowledged increments, and at
//! most those with an unknown result in addition.

use super::requests::OpenRequest;
use crate::oracle::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_node::{RedisResponse, Replica};
use quorate_redis_data::{Command, ShardRequest, ShardResponse, UnixMs};
use quorate_resp::Reply;
use quorate_types::{Bytes, Dot, NodeId, RequestFailure};
use std::collections::BTreeMap;

/// The acknowledged increments of a counter, with their updates if known, and the number of
/// increments with an unknown result.
#[derive(Default)]
struct Count {
    acknowledged: Vec<Option<Dot>>,
    unknown: usize,
}

#[derive(Default)]
pub(super) struct Counters(BTreeMap<Bytes, Count>);

/// The counters that a request increments, with the position of the command.
fn increments(body: &ShardRequest) -> impl Iterator<Item = (usize, &Bytes)> {
    let commands = match body {
        ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
            &commands[..]
        }
        _ => &[],
    };
    let counter = |command: &'static str, parsed: &Command| parsed.spec().name == command;
    let increments =
        commands.iter().enumerate().filter(move |(_, command)| counter("incr", command));
    increments.map(|(position, command)| (position, &command.arguments()[1]))
}

impl Counters {
    fn of(&mut self, counter: &Bytes) -> &mut Count {
        self.0.entry(counter.clone()).or_default()
    }

    /// A job has loaded a counter with this value.
    pub(super) fn on_loaded(&mut self, counter: &Bytes, value: usize) {
        self.of(counter).acknowledged.extend(std::iter::repeat_n(None, value));
    }

    /// The result of a request is unknown.
    pub(super) fn on_unknown(&mut self, body: &ShardRequest) {
        increments(body).for_each(|(_, counter)| self.of(counter).unknown += 1);
    }

    pub(super) fn on_response(
        &mut self,
        open: &OpenRequest,
        response: &Result<RedisResponse, RequestFailure>,
    ) {
        let body = &open.body;
        match response {
            Ok(RedisResponse { body: ShardResponse::Replies(replies), .. }) => {
                let replies = if let [Reply::Array(all)] = &replies[..] { all } else { replies };
                let is_done =
                    |position: usize| matches!(replies.get(position), Some(Reply::Integer(_)));
                for (_, counter) in increments(body).filter(|(position, _)| is_done(*position)) {
                    self.of(counter).acknowledged.push(open.written);
                }
            }
            Err(failure) if failure.may_be_done() => self.on_unknown(body),
            _ => {}
        }
    }

    /// Checks the counters at the end. If `may_lose` is set, acknowledged increments can be lost,
    /// with a node or with its memory. Another check covers the updates of removed nodes.
    pub(super) fn check_end(&self, node: NodeId, replica: &Replica, may_lose: bool) -> Check {
        let version = replica.core().version();
        for (counter, Count { acknowledged, unknown }) in &self.0 {
            let get = Command::parse(vec![Bytes::from_static(b"get"), counter.clone()], 0);
            let reply =
                replica.data().dataset().read(UnixMs(i64::MIN), 0, &get.expect("it is a command"));
            let value = match &reply {
                Reply::Bulk(text) => {
                    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok())
                }
                _ => Some(0),
            };
            let is_here = |dot: &&Option<Dot>| dot.is_none_or(|dot| version.contains(dot));
            let least = if may_lose { 0 } else { acknowledged.iter().filter(is_here).count() };
            let most = acknowledged.len() + unknown;
            if value.is_none_or(|value: usize| !(least..=most).contains(&value)) {
                let description = format!(
                    "At the end, {} on node {node} is {reply:?}, after {} acknowledged increments and {unknown} unknown ones.",
                    String::from_utf8_lossy(counter),
                    acknowledged.len()
                );
                return broken(Invariant::Convergence, description);
            }
        }
        Ok(())
    }
}
