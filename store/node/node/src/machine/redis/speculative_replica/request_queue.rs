//! Requests that wait for their execution.

use crate::messages::redis_messages::{Origin, RedisRequest};
use crate::overload::Overload;
use quorate_redis_data::ShardRequest;
use quorate_types::Time;
use std::collections::VecDeque;
use std::time::Duration;

/// How many clients' requests can wait. More are rejected as "overloaded".
const REQUESTS_MAX: usize = 65_536;
/// The pause after a rejected entry: its cause does not disappear immediately.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct RequestQueue {
    /// A new request has the value of `busy_time` at its arrival.
    requests: VecDeque<(RedisRequest, Option<Duration>)>,
    /// The duration of all turns that requests have waited for. A wait for a disk or an election is
    /// no overload.
    busy_time: Duration,
    busy_since: Option<Time>,
    overload: Overload,
    /// This many requests get an entry each, because together they were too large for one.
    one_by_one: usize,
    /// The next request has a long-running script, and waits until it can run alone.
    runs_alone: bool,
    /// Nothing is executed before this time.
    paused_until: Option<Time>,
    /// Whether a backup has caused the pause.
    is_at_barrier: bool,
}

impl RequestQueue {
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &RedisRequest> {
        self.requests.iter().map(|(request, _)| request)
    }

    /// Adds the request of a client.
    ///
    /// # Errors
    /// Its origin, if too many wait.
    pub fn push(&mut self, request: RedisRequest) -> Result<(), Origin> {
        if self.requests.len() >= REQUESTS_MAX {
            return Err(request.origin);
        }
        // The steps of transactions and jobs have cost other work already.
        let may_be_refused = matches!(
            request.body,
            ShardRequest::Commands(_)
                | ShardRequest::Transaction { .. }
                | ShardRequest::DryRun { .. }
        );
        self.requests.push_back((request, may_be_refused.then_some(self.busy_time)));
        Ok(())
    }

    /// Adds requests that were accepted before.
    pub fn extend(&mut self, requests: impl IntoIterator<Item = RedisRequest>) {
        self.requests.extend(requests.into_iter().map(|request| (request, None)));
    }

    /// Puts a request that was accepted before in front of all others.
    pub fn push_first(&mut self, request: RedisRequest) {
        self.requests.push_front((request, None));
    }

    /// Puts requests that were accepted before in front of all others.
    pub fn put_first(&mut self, requests: impl IntoIterator<Item = RedisRequest>) {
        let mut all: VecDeque<_> = requests.into_iter().map(|request| (request, None)).collect();
        all.append(&mut self.requests);
        self.requests = all;
    }

    pub fn pop(&mut self) -> Option<RedisRequest> {
        self.requests.pop_front().map(|(request, _)| request)
    }

    /// Removes the next request if it must be refused because of [overload](crate::overload).
    pub fn pop_overdue(&mut self, now: Time) -> Option<RedisRequest> {
        let arrival = self.requests.front()?.1?;
        if self.overload.refuses(now, self.busy_time - arrival) { self.pop() } else { None }
    }

    /// The work that began at `now` has used up a turn. The replica handles its other inputs before
    /// the next one.
    pub fn end_turn(&mut self, now: Time) {
        self.wake(now);
        self.busy_since = Some(now);
        self.pause_until(now + Duration::from_nanos(1));
    }

    pub fn take_all(&mut self) -> VecDeque<RedisRequest> {
        self.requests.drain(..).map(|(request, _)| request).collect()
    }

    /// Drops the requests for which `keep` is false.
    pub fn retain(&mut self, mut keep: impl FnMut(&RedisRequest) -> bool) {
        self.requests.retain(|(request, _)| keep(request));
    }

    /// The next `count` requests get an entry each.
    pub fn split(&mut self, count: usize) {
        self.one_by_one = count;
    }

    pub fn is_split(&self) -> bool {
        self.one_by_one > 0
    }

    /// The next request has a script that must run alone.
    pub fn set_alone(&mut self) {
        self.runs_alone = true;
    }

    pub fn must_be_alone(&self) -> bool {
        self.runs_alone
    }

    /// Whether the request that was just taken must run alone. Returns it once.
    pub fn take_alone(&mut self) -> bool {
        std::mem::take(&mut self.runs_alone)
    }

    /// The requests of one entry are executed.
    pub fn end_entry(&mut self) {
        self.runs_alone &=
            self.requests.front().is_some_and(|(request, _)| request.body.runs_scripts());
        self.one_by_one = self.one_by_one.saturating_sub(1);
    }

    /// An entry was rejected.
    pub fn pause(&mut self, now: Time) {
        self.pause_until(now + RETRY_PAUSE);
    }

    pub fn pause_until(&mut self, until: Time) {
        self.paused_until = self.paused_until.max(Some(until));
    }

    pub fn pause_at_barrier(&mut self, until: Time) {
        self.pause_until(until);
        self.is_at_barrier = true;
    }

    pub fn is_at_barrier(&self) -> bool {
        self.is_at_barrier
    }

    /// Ends the pause.
    pub fn resume(&mut self) {
        self.paused_until = None;
        self.is_at_barrier = false;
    }

    /// Ends the pause if it is over.
    pub fn wake(&mut self, now: Time) {
        if let Some(since) = self.busy_since.take_if(|since| *since < now) {
            self.busy_time += now.since(since);
        }
        if self.paused_until.is_some_and(|until| until <= now) {
            self.resume();
        }
    }

    pub fn paused_until(&self) -> Option<Time> {
        self.paused_until
    }
}

#[cfg(test)]
mod tests {
    use super::{REQUESTS_MAX, RequestQueue};
    use crate::messages::redis_messages::{Origin, RedisRequest};
    use quorate_redis_data::{Command, ShardRequest};
    use quorate_types::{Bytes, LogIndex, Time};

    fn request(client: u64, args: &[&'static str]) -> RedisRequest {
        let args = args.iter().map(|arg| Bytes::from_static(arg.as_bytes())).collect();
        RedisRequest {
            range_end: None,
            origin: Origin::Here(client),
            body: ShardRequest::Commands(vec![Command::parse(args, 0).unwrap()]),
            deadline: Time(9),
            seen: LogIndex(0),
            max_staleness: None,
            is_repeated: false,
        }
    }

    #[test]
    fn requests_that_return_do_not_count() {
        let mut queue = RequestQueue::default();
        let get = ["GET", "a"];
        assert!((0..REQUESTS_MAX as u64).all(|client| queue.push(request(client, &get)).is_ok()));
        assert_eq!(queue.push(request(7, &get)), Err(Origin::Here(7)));
        queue.put_first([request(100_000, &get), request(100_001, &get)]);
        let first = std::iter::from_fn(|| queue.pop()).take(3).map(|request| request.origin);
        assert_eq!(first.collect::<Vec<_>>(), [100_000, 100_001, 0].map(Origin::Here));
    }

    #[test]
    fn only_a_script_can_need_to_be_alone() {
        let check = |args: &[&'static str], expect| {
            let mut queue = RequestQueue::default();
            queue.extend([request(1, args)]);
            queue.set_alone();
            queue.end_entry();
            assert_eq!(queue.must_be_alone(), expect, "{args:?}");
        };
        check(&["EVAL", "return 1", "0"], true);
        // The client of the script has disconnected.
        check(&["GET", "a"], false);
    }
}
