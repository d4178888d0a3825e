//! Requests that a replica cannot execute yet.

use super::{SWEEP_INTERVAL, fail};
use crate::input::Effect;
use crate::messages::redis_messages::{Quorum, RedisRequest};
use quorate_leaderless::ReadId;
use quorate_types::{GroupId, RequestFailure, Time};
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of waiting requests, separately for reads and paused requests.
const REQUESTS_MAX: usize = 65_536;

/// Maximum number of requests that wait for updates that their sessions have seen.
const BEHIND_MAX: usize = 4_096;

/// A request and the quorum that its client requires.
pub type QuorumRequest = (RedisRequest, Quorum);

#[derive(Default)]
pub struct Requests {
    group: GroupId,
    /// Reads that wait for responses of other replicas.
    reads: BTreeMap<ReadId, Vec<QuorumRequest>>,
    last_read: ReadId,
    /// Requests that wait for the data, in order of arrival.
    paused: VecDeque<QuorumRequest>,
    /// Requests of sessions that have seen updates which this replica does not have yet.
    behind: Vec<QuorumRequest>,
    /// When deadlines are checked next, if any request waits.
    sweep_at: Option<Time>,
}

impl Requests {
    pub fn new(group: GroupId) -> Requests {
        Requests { group, ..Requests::default() }
    }

    pub fn len(&self) -> usize {
        self.reads.values().map(Vec::len).sum::<usize>() + self.paused.len() + self.behind.len()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.sweep_at
    }

    /// Keeps reads until the other replicas have responded. `None` if too many wait.
    pub fn wait_for_replicas(
        &mut self,
        now: Time,
        reads: Vec<QuorumRequest>,
        out: &mut Vec<Effect>,
    ) -> Option<ReadId> {
        if self.reads.len() >= REQUESTS_MAX {
            for (request, _) in &reads {
                fail(self.group, request.origin, RequestFailure::Overloaded, out);
            }
            return None;
        }

        self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
        self.last_read = ReadId(self.last_read.0 + 1);
        self.reads.insert(self.last_read, reads);
        Some(self.last_read)
    }

    /// The reads of a batch after the other replicas have responded, or have not responded in time.
    pub fn take_reads(&mut self, id: ReadId) -> Vec<QuorumRequest> {
        self.reads.remove(&id).unwrap_or_default()
    }

    pub fn pause(&mut self, now: Time, queued: QuorumRequest, out: &mut Vec<Effect>) {
        if self.paused.len() >= REQUESTS_MAX {
            return fail(self.group, queued.0.origin, RequestFailure::Overloaded, out);
        }
        self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
        self.paused.push_back(queued);
    }

    /// Returns the paused requests for execution.
    pub fn resume(&mut self) -> VecDeque<QuorumRequest> {
        std::mem::take(&mut self.paused)
    }

    /// Keeps a request until this replica has the updates that its session has seen.
    pub fn wait_for_updates(&mut self, now: Time, queued: QuorumRequest, out: &mut Vec<Effect>) {
        if self.behind.len() >= BEHIND_MAX {
            return fail(self.group, queued.0.origin, RequestFailure::Overloaded, out);
        }
        self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
        self.behind.push(queued);
    }

    /// Returns the requests that wait for updates, to check again whether these have arrived.
    pub fn take_behind(&mut self) -> Vec<QuorumRequest> {
        std::mem::take(&mut self.behind)
    }

    /// Ends requests whose deadline has passed.
    pub fn sweep(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.sweep_at.is_none_or(|at| at > now) {
            return;
        }

        let mut waits = |(request, _): &QuorumRequest| {
            let is_late = request.deadline <= now;
            if is_late {
                fail(self.group, request.origin, RequestFailure::NotApplied, out);
            }
            !is_late
        };
        for reads in self.reads.values_mut() {
            reads.retain(&mut waits);
        }
        self.paused.retain(&mut waits);
        self.behind.retain(&mut waits);

        self.sweep_at = (self.len() > 0).then(|| now + SWEEP_INTERVAL);
    }

    pub fn take_all(&mut self) -> Vec<QuorumRequest> {
        let reads = std::mem::take(&mut self.reads).into_values().flatten();
        reads.chain(self.resume()).chain(self.take_behind()).collect()
    }

    /// Ends all requests, because the disk has failed.
    pub fn fail_all(&mut self, out: &mut Vec<Effect>) {
        for (request, _) in self.take_all() {
            fail(self.group, request.origin, RequestFailure::DiskFailed, out);
        }
    }
}
