//! Reads keys in several shards at one moment, without log entries and locks.
//!
//! **Idea:** first, all shards report the versions of their keys. Then each one returns the values, unless a version
//! has changed. So all keys had these values at the moment between the two rounds. If they change too often, the
//! request locks them. Every node can do this for its clients, not only a leader.

use super::steps::Step;
use super::{CrossShard, Refusal, Subject};
use crate::coverage_points;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::machine::redis::speculative_replica::SpeculativeReplica;
use crate::redis_messages::{Origin, Quorum, RedisRequest, RedisResponse};
use quorate_redis_data::{Command, Request, Response, TransactionId};
use quorate_resp::Reply;
use quorate_types::{RequestFailure, Term, Time, bug};
use std::collections::BTreeMap;

/// How often the versions may change before the keys are locked.
const TRIES_MAX: u8 = 2;

/// A request that only reads.
pub(super) struct Reading {
    id: TransactionId,
    pub request: RedisRequest,
    tries: u8,
    /// The remaining space for the replies of all shards.
    reply_limit: ReplyLimit,
    /// The reads of each shard. In the second round, they include the versions of its keys.
    steps: BTreeMap<usize, Step>,
    knows_versions: bool,
    /// How many responses of this round are missing.
    missing: usize,
    replies: BTreeMap<usize, Vec<Reply>>,
    refusal: Option<Refusal>,
}

/// Whether a cross-shard request only reads, and has not watched any key before.
fn only_reads(body: &Request) -> bool {
    let Request::CrossShard(request) = body else { return false };
    request.is_read() && !matches!(&**request, Request::Transaction { watched, .. } if !watched.is_empty())
}

impl Step {
    fn request(&self, knows_versions: bool) -> Request {
        if knows_versions {
            return Request::Transaction { watched: self.watched.clone(), commands: self.commands.clone() };
        }
        let keys = |command: &Command| command.keys().cloned().collect::<Vec<_>>();
        let all = self.commands.iter().flat_map(|command| {
            let database = command.database();
            keys(command).into_iter().map(move |key| (database, key))
        });
        Request::Watch(all.collect())
    }
}

impl CrossShard {
    /// Whether this node can read the keys of the request without a leader's help.
    pub fn can_read(&self, request: &RedisRequest) -> bool {
        self.place.is_some() && only_reads(&request.body)
    }
}

impl SpeculativeReplica {
    /// Begins to read. `tries`: how often the keys have changed meanwhile.
    pub(in super::super) fn begin_reading(
        &mut self,
        request: RedisRequest,
        tries: u8,
        out: &mut Vec<MachineEffect>,
    ) {
        let Some(place) = &self.cross_shard.place else { return };
        let (steps, origin) = (place.steps(&request.body), request.origin);
        let mut knows_versions = false;
        bug!(ReadOnce, knows_versions = true);
        let reading = Reading {
            reply_limit: ReplyLimit::new(request.origin, &self.dataset),
            id: self.cross_shard.next_id(Term(0)),
            request,
            tries,
            steps,
            knows_versions,
            missing: 0,
            replies: BTreeMap::new(),
            refusal: None,
        };
        self.cross_shard.readings.insert(origin, reading);
        self.read_shards(origin, out);
    }

    /// Begins a round.
    fn read_shards(&mut self, origin: Origin, out: &mut Vec<MachineEffect>) {
        let Some(reading) = self.cross_shard.readings.get_mut(&origin) else { return };
        reading.missing = reading.steps.len();
        let (id, deadline) = (reading.id, reading.request.deadline);
        let request = |(shard, step): (&usize, &Step)| (*shard, step.request(reading.knows_versions));
        for (shard, body) in reading.steps.iter().map(request).collect::<Vec<_>>() {
            self.send_to_shard(shard, deadline, id, Subject::Read(origin, shard), body, out);
        }
    }

    pub(super) fn on_shard_read(
        &mut self,
        now: Time,
        id: TransactionId,
        origin: Origin,
        shard: usize,
        response: Result<Response, RequestFailure>,
        out: &mut Vec<MachineEffect>,
    ) {
        let reading = self.cross_shard.readings.get_mut(&origin).filter(|reading| reading.id == id);
        let Some(reading) = reading else { return };
        reading.missing -= 1;
        match response {
            Ok(Response::Watching(watched)) => {
                reading.steps.entry(shard).or_default().watched = watched;
            }
            Ok(Response::Replies(mut replies)) => match replies
                .pop()
                .map(|reply| reading.reply_limit.take(&reply, &self.dataset).err().unwrap_or(reply))
            {
                Some(Reply::Array(replies)) => drop(reading.replies.insert(shard, replies)),
                Some(Reply::NullArray) => _ = reading.refusal.get_or_insert(Refusal::Locked),
                reply => {
                    let reply = reply.ok_or(RequestFailure::NotApplied);
                    reading.refusal = Some(Refusal::Final(reply));
                }
            },
            _ => reading.refusal = Some(Refusal::Final(Err(RequestFailure::NotApplied))),
        }
        if reading.missing > 0 {
            return;
        }
        if reading.refusal.is_none() && !reading.knows_versions {
            reading.knows_versions = true;
            return self.read_shards(origin, out);
        }
        let Some(reading) = self.cross_shard.readings.remove(&origin) else { return };
        let response = match reading.refusal {
            None => {
                coverage_points::SHARDS_READ.reach();
                let place = self.cross_shard.place.as_ref().expect("a shard began it");
                let body = place.response(&reading.request.body, reading.replies);
                Ok(RedisResponse { body, seen: self.applied().0 })
            }
            Some(Refusal::Final(reply)) => reply.map(|reply| self.response_of(reply)),
            Some(Refusal::Locked) => return self.read_again(now, reading.request, reading.tries + 1, out),
        };
        self.respond(origin, response, out);
    }

    /// A key has changed between the rounds.
    fn read_again(&mut self, now: Time, request: RedisRequest, tries: u8, out: &mut Vec<MachineEffect>) {
        if tries < TRIES_MAX {
            self.begin_reading(request, tries, out);
        } else if self.leads() {
            self.begin_attempt(now, request, false, out);
        } else {
            let (group, requests, quorum) = (self.group, vec![request], Quorum::default());
            out.push(MachineEffect::ToNode(Input::Redis { group, requests, quorum }));
        }
    }
}
