//! Blocking commands that wait on this leader for elements of a list or sorted set.
//!
//! `quorate_redis_data::Waiting` decides which client is served first. This module keeps their
//! requests, for when they time out, and for the next leader if this node stops leading.

use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{Dataset, Effect, Outcome, Served, ShardRequest, UnixMs, Waiting};
use quorate_types::{NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// How many clients can wait at a time.
const WAITERS_MAX: usize = 65_536;
/// The time of a request that must be executed again, although its deadline has not come.
const AT_ONCE: Time = Time(0);

pub(super) struct Waiters {
    waiting: Waiting,
    by_number: BTreeMap<u64, RedisRequest>,
    by_origin: BTreeMap<Origin, u64>,
    by_time: BTreeSet<(Time, u64)>,
    arrivals: u64,
}

impl Waiters {
    pub fn new() -> Waiters {
        Waiters {
            waiting: Waiting::new(WAITERS_MAX),
            by_number: BTreeMap::new(),
            by_origin: BTreeMap::new(),
            by_time: BTreeSet::new(),
            arrivals: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.by_number.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    /// Runs [`Waiting::must_divide`].
    pub fn must_divide(&self, commands: &[quorate_redis_data::Command]) -> bool {
        self.waiting.must_divide(commands)
    }

    /// Runs [`Waiting::claim`] for a request whose command blocks.
    pub fn claim(&mut self, now: UnixMs, request: &RedisRequest) -> bool {
        request.body.waiting().is_some_and(|command| self.waiting.claim(now, command))
    }

    pub fn iter(&self) -> impl Iterator<Item = &RedisRequest> {
        self.by_number.values()
    }

    /// Lets a request with one command, which blocks on this data, wait until its deadline.
    ///
    /// # Errors
    /// The origin of the request, if too many clients wait.
    pub fn wait(&mut self, dataset: &Dataset, request: RedisRequest) -> Result<(), Origin> {
        let ShardRequest::Commands(commands) = &request.body else { return Err(request.origin) };
        let Some(command) = commands.first().cloned() else { return Err(request.origin) };

        self.arrivals += 1;
        let number = self.arrivals;
        if !self.waiting.wait(dataset, number, command) {
            return Err(request.origin);
        }

        self.by_time.insert((request.deadline, number));
        self.by_origin.insert(request.origin, number);
        self.by_number.insert(number, request);
        Ok(())
    }

    fn take(&mut self, number: u64) -> Option<RedisRequest> {
        let request = self.by_number.remove(&number)?;
        self.by_origin.remove(&request.origin);
        self.by_time.remove(&(request.deadline, number));
        self.by_time.remove(&(AT_ONCE, number));
        Some(request)
    }

    /// Removes the request of a client. Returns false if there is none.
    pub fn cancel(&mut self, origin: Origin) -> bool {
        let Some(number) = self.by_origin.get(&origin).copied() else { return false };
        self.waiting.leave(number);
        self.take(number).is_some()
    }

    /// Removes the requests of another member.
    pub fn take_of(&mut self, member: NodeId) -> Vec<RedisRequest> {
        let range = Origin::Member(member, 0)..=Origin::Member(member, u64::MAX);
        self.take_these(self.by_origin.range(range).map(|(_, number)| *number).collect())
    }

    /// Removes all requests, in order of arrival.
    pub fn take_all(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        self.waiting.clear();
        self.by_origin.clear();
        self.by_time.clear();
        std::mem::take(&mut self.by_number).into_values()
    }

    /// Removes the requests whose keys are locked.
    pub fn take_blocked(&mut self, dataset: &Dataset, now: UnixMs) -> Vec<RedisRequest> {
        let is_blocked = |request: &RedisRequest| {
            request.commands().iter().any(|command| dataset.is_blocked(command, now))
        };
        let blocked = self.by_number.iter().filter(|(_, request)| is_blocked(request));
        let numbers: Vec<u64> = blocked.map(|(number, _)| *number).collect();
        self.take_these(numbers)
    }

    fn take_these(&mut self, numbers: Vec<u64>) -> Vec<RedisRequest> {
        let take = |number| {
            self.waiting.leave(number);
            self.take(number)
        };
        numbers.into_iter().filter_map(take).collect()
    }

    /// When the next request times out.
    pub fn next_deadline(&self) -> Option<Time> {
        self.by_time.first().map(|(until, _)| *until).filter(|until| until.0 != u64::MAX)
    }

    /// Removes the requests that have timed out, or must be executed again.
    pub fn take_late(&mut self, now: Time) -> Vec<RedisRequest> {
        let mut late = Vec::new();
        while let Some((_, number)) =
            self.by_time.first().copied().filter(|(until, _)| *until <= now)
        {
            self.waiting.leave(number);
            late.extend(self.take(number));
        }
        late
    }

    /// Serves the requests that get elements from `effects`.
    pub fn serve(
        &mut self,
        dataset: &mut Dataset,
        now: UnixMs,
        seed: u64,
        effects: &[Effect],
    ) -> Vec<(RedisRequest, Served)> {
        if self.waiting.is_idle() {
            return Vec::new();
        }

        let mut responses = Vec::new();
        for served in self.waiting.serve(dataset, now, seed, effects) {
            if let Outcome::WouldBlock { .. } = served.evaluated.outcome {
                self.by_time.insert((AT_ONCE, served.client));
            } else {
                responses
                    .push((self.take(served.client).expect("a served client was waiting"), served));
            }
        }
        responses
    }
}
