//! Responses that wait until their data is safe.
//!
//! A response is sent after all data in it is on this node's disk, so no client sees data that a
//! crash can undo. The response to a write also waits until the write has the declared number of
//! copies, or the number that the client requires.

use super::{SWEEP_INTERVAL, fail};
use crate::forwarded;
use crate::input::Effect;
use crate::messages::redis_messages::{Origin, RedisResponse};
use quorate_redis_data::ShardResponse;
use quorate_resp::Reply;
use quorate_types::{GroupId, LogIndex, RequestFailure, Time, bug};
use std::collections::VecDeque;

/// The log position and the update that a response depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Dependencies {
    /// The end of the log when the request was executed.
    pub position: LogIndex,
    /// The number of the request's update, if it has written anything.
    pub written: Option<u64>,
}

pub struct PendingResponse {
    pub origin: Origin,
    /// If `None`, the response is the number of other nodes that have the write, as for `WAIT`.
    pub body: Option<ShardResponse>,
    pub dependencies: Dependencies,
    /// The number of nodes that must have the write, if the client requires one.
    pub write_quorum: Option<usize>,
    /// When the client stops waiting.
    pub deadline: Time,
}

impl PendingResponse {
    /// Responds with the number of other nodes that have an update of this node: after `copies` of
    /// them have it, or at `deadline`.
    pub fn count(
        sequence: u64,
        written: LogIndex,
        copies: usize,
        deadline: Time,
    ) -> PendingResponse {
        let dependencies = Dependencies { position: LogIndex(0), written: Some(written.0) };
        let write_quorum = Some(copies.saturating_add(1));
        PendingResponse {
            origin: Origin::Here(sequence),
            body: None,
            dependencies,
            write_quorum,
            deadline,
        }
    }
}

pub struct Responses {
    group: GroupId,
    /// Whether data in memory counts as safe.
    from_memory: bool,
    persisted: LogIndex,
    replicated: u64,
    /// Responses that wait for this node's disk, in order of their positions.
    unsynced: VecDeque<PendingResponse>,
    /// Responses that wait for other replicas, in order of their updates.
    uncopied: VecDeque<PendingResponse>,
    /// Responses whose clients require a number of copies.
    demanding: Vec<PendingResponse>,
    sweep_at: Option<Time>,
}

impl Responses {
    /// The log is durable up to `persisted`.
    pub fn new(group: GroupId, from_memory: bool, persisted: LogIndex) -> Responses {
        Responses {
            group,
            from_memory,
            persisted,
            replicated: 0,
            unsynced: VecDeque::new(),
            uncopied: VecDeque::new(),
            demanding: Vec::new(),
            sweep_at: None,
        }
    }

    pub fn len(&self) -> usize {
        self.unsynced.len() + self.uncopied.len() + self.demanding.len()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.sweep_at
    }

    /// Sends the response when its data is safe.
    pub fn hold(&mut self, now: Time, response: PendingResponse, out: &mut Vec<Effect>) {
        let mut is_safe = self.from_memory || response.dependencies.position <= self.persisted;
        bug!(RESPONSE_BEFORE_DURABLE, is_safe = true);
        if is_safe {
            self.on_synced(response, out);
        } else {
            self.unsynced.push_back(response);
        }

        if self.len() > 0 {
            self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
        }
    }

    pub fn set_from_memory(&mut self, from_memory: bool, out: &mut Vec<Effect>) {
        self.from_memory = from_memory;
        while let Some(response) = take_first(&mut self.unsynced, |_| from_memory) {
            self.on_synced(response, out);
        }
    }

    pub fn on_persisted(&mut self, position: LogIndex, out: &mut Vec<Effect>) {
        self.persisted = self.persisted.max(position);
        while let Some(response) =
            take_first(&mut self.unsynced, |dependencies| dependencies.position <= self.persisted)
        {
            self.on_synced(response, out);
        }
    }

    fn on_synced(&mut self, response: PendingResponse, out: &mut Vec<Effect>) {
        if response.write_quorum.is_some() && response.dependencies.written.is_some() {
            self.demanding.push(response);
        } else if response.dependencies.written.is_some_and(|sequence| sequence > self.replicated) {
            self.uncopied.push_back(response);
        } else {
            end(self.group, response, 0, out);
        }
    }

    /// Sends the responses that have the number of copies which their clients require. `copied`
    /// returns for each node up to which number it has the updates of this one. This runs in each
    /// step, and thousands of clients can wait.
    pub fn release(&mut self, now: Time, copied: impl Fn() -> Vec<u64>, out: &mut Vec<Effect>) {
        if self.demanding.is_empty() {
            return;
        }

        let copied = copied();
        let copies = |response: &PendingResponse| {
            copied.iter().filter(|upto| Some(**upto) >= response.dependencies.written).count()
        };
        let is_ready = |response: &mut PendingResponse| {
            // `WAIT` does not fail at its deadline, but returns the number of copies so far.
            let is_over = response.body.is_none() && response.deadline <= now;
            is_over || response.write_quorum <= Some(copies(response))
        };
        for response in self.demanding.extract_if(.., is_ready) {
            let copied = copies(&response);
            end(self.group, response, copied, out);
        }
    }

    /// This node's updates up to `sequence` have enough copies.
    pub fn on_replicated(&mut self, sequence: u64, out: &mut Vec<Effect>) {
        self.replicated = sequence;
        while let Some(response) =
            take_first(&mut self.uncopied, |dependencies| dependencies.written <= Some(sequence))
        {
            end(self.group, response, 0, out);
        }
    }

    /// Ends requests whose deadline has passed. Their writes remain.
    pub fn sweep(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.sweep_at.is_none_or(|at| at > now) {
            return;
        }

        for queue in [&mut self.unsynced, &mut self.uncopied] {
            queue.retain(|response| {
                let is_late = response.deadline <= now;
                if is_late {
                    give_up(self.group, response, out);
                }
                !is_late
            });
        }
        for response in self
            .demanding
            .extract_if(.., |response| response.body.is_some() && response.deadline <= now)
        {
            give_up(self.group, &response, out);
        }

        self.sweep_at = (self.len() > 0).then(|| now + SWEEP_INTERVAL);
    }

    /// Ends all requests, because the disk has failed.
    pub fn fail_all(&mut self, out: &mut Vec<Effect>) {
        let all =
            self.unsynced.drain(..).chain(self.uncopied.drain(..)).chain(self.demanding.drain(..));
        for response in all {
            give_up(self.group, &response, out);
        }
        self.sweep_at = None;
    }
}

/// Removes the oldest response if it is ready.
fn take_first(
    queue: &mut VecDeque<PendingResponse>,
    is_ready: impl Fn(&Dependencies) -> bool,
) -> Option<PendingResponse> {
    queue.front().is_some_and(|first| is_ready(&first.dependencies)).then(|| queue.pop_front())?
}

/// `copied` nodes have the write, including this one.
fn end(group: GroupId, response: PendingResponse, copied: usize, out: &mut Vec<Effect>) {
    let others = i64::try_from(copied.saturating_sub(1)).unwrap_or(i64::MAX);
    let body =
        response.body.unwrap_or_else(|| ShardResponse::Replies(vec![Reply::Integer(others)]));
    // The client has seen this node's update for the request.
    let seen = LogIndex(response.dependencies.written.unwrap_or(0));
    forwarded::respond(group, response.origin, Ok(RedisResponse::new(body, seen)), out);
}

fn give_up(group: GroupId, response: &PendingResponse, out: &mut Vec<Effect>) {
    let may_be_done = response.dependencies.written.is_some();
    let failure = if may_be_done { RequestFailure::TimedOut } else { RequestFailure::NotApplied };
    fail(group, response.origin, failure, out);
}
