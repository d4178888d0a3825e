//! Divides a request among the parts of a keyspace, and merges their replies.

use crate::division::{Division, Parts};
use quorate_redis_data::{Command, OptimisticRequest, Request, Response, Shortage, Watched};
use quorate_resp::Reply;
use quorate_types::GroupId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What one part does.
#[derive(Clone, Default)]
pub(in super::super) struct Step {
    pub watched: Vec<Watched>,
    pub commands: Vec<Command>,
}

/// The place of this part in its keyspace.
pub(in super::super) struct PartPosition {
    position: usize,
    groups: Arc<[GroupId]>,
}

/// The watched keys and the commands of a request across parts.
fn content(body: &Request) -> (&[Watched], &[Command]) {
    match body {
        Request::Across(request) => content(request),
        Request::Transaction { watched, commands }
        | Request::Optimistic(OptimisticRequest::Write { watched, commands }) => (watched, commands),
        Request::Commands(commands) => (&[], commands),
        other => unreachable!("{other:?} concerns one part"),
    }
}

impl PartPosition {
    pub fn new(position: usize, groups: Arc<[GroupId]>) -> PartPosition {
        PartPosition { position, groups }
    }

    pub fn position(&self) -> usize {
        self.position
    }

    /// The Raft group of a part.
    pub fn group(&self, part: usize) -> Option<GroupId> {
        self.groups.get(part).copied()
    }

    fn parts(&self) -> Parts {
        Parts { count: self.groups.len(), have_leaders: true }
    }

    /// What each part does.
    pub fn steps(&self, body: &Request) -> BTreeMap<usize, Step> {
        let (watched, commands) = content(body);
        let mut steps: BTreeMap<usize, Step> = BTreeMap::new();
        for (part, commands) in Division::of_transaction(commands.to_vec(), self.parts()).take_commands() {
            steps.entry(part).or_default().commands = commands;
        }
        for key in watched {
            steps.entry(self.parts().of(&key.key)).or_default().watched.push(key.clone());
        }
        steps
    }

    /// The response to the request, from the replies of all parts.
    pub fn response(&self, body: &Request, replies: BTreeMap<usize, Vec<Reply>>) -> Response {
        let mut division = Division::of_transaction(content(body).1.to_vec(), self.parts());
        drop(division.take_commands());
        let outcomes = replies
            .into_iter()
            .map(|(part, replies)| (part, replies.into_iter().map(Ok).collect()))
            .collect();
        let replies = division.merge(&outcomes).into_iter().flatten().collect();
        Response::Replies(if is_transaction(body) { vec![Reply::Array(replies)] } else { replies })
    }
}

/// The error if the request is a single command or the result of a dry run, and one of its parts cannot execute it. A
/// transaction continues after an error, but half of a command must not take effect.
pub(super) fn failed_command(request: &Request, replies: &[Reply]) -> Option<Reply> {
    replies.iter().find(|reply| !is_transaction(request) && reply.is_error()).cloned()
}

/// The reply for the client if a part has refused its step. Parts execute each step as a transaction.
pub(super) fn refused(request: &Request, refusal: Reply) -> Reply {
    let is_full = refusal == Shortage::Memory.transaction_refusal();
    if is_full && !is_transaction(request) { Shortage::Memory.refusal() } else { refusal }
}

/// Whether the client has sent `MULTI`.
fn is_transaction(request: &Request) -> bool {
    matches!(request, Request::Across(inner) if matches!(**inner, Request::Transaction { .. }))
}
