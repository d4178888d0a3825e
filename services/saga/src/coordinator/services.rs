//! How many calls each service gets.
//!
//! **Problem.** Thousands of sagas can need the same service. If all of them call it at once, it serves few of them
//! in time, and the others call again. **Idea.** Each service has a limit for calls in flight, which adapts to its
//! latency, and a circuit breaker. The other sagas wait for their turn. **Invariant.** While a saga waits for its turn,
//! a call to this service is in flight, and its end lets the next saga call.
//!
//! There is no budget for retries. Each saga must learn the outcome of its call, so it would only delay them.

use crate::response::{CallResult, Unknown, failure};
use quorate_resilience::{
    Attempt, LimitPolicy, Operation, Outcome, Policy, Priority, Refusal, Request, Upstream,
};
use quorate_types::{Rng, Time};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// How many calls a service gets from a node at first, and at most.
const CALLS_START: u32 = 32;
const CALLS_MAX: u32 = 256;
/// Each call has a timeout of its own, so the deadline of the policies is never reached.
const DEADLINE: Duration = Duration::from_secs(3600);

/// What a saga has to do before its call.
pub(super) enum Turn {
    /// The call has begun.
    Now,
    /// Wait for its turn.
    Later,
    /// Most calls fail, so this one was not made.
    Blocked(Unknown),
}

/// All services that this node calls. Definitions name the hosts, so there are few.
pub(super) struct Services {
    seed: u64,
    by_host: BTreeMap<String, Service>,
    /// The calls in flight, with their hosts.
    calls: BTreeMap<u64, (String, Attempt)>,
}

struct Service {
    upstream: Upstream,
    /// The sagas that wait, by what they want to call. The first queue has the next turn.
    queues: VecDeque<Queue>,
    /// How the last call failed.
    failure: String,
}

struct Queue {
    operation: Operation,
    /// The numbers of the calls, and the sagas. A saga may have stopped waiting.
    waiting: VecDeque<(u64, String)>,
}

/// The host in a URL, which has no placeholders.
fn host_of(url: &str) -> &str {
    url.split(['/', '?']).nth(2).unwrap_or_default()
}

fn hash_of(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

impl Service {
    fn new(host: &str, seed: u64) -> Service {
        let limit = LimitPolicy { start: CALLS_START, min: 1, max: CALLS_MAX };
        // Sagas repeat their calls themselves.
        let policy = Policy { retry: None, limit: Some(limit), ..Policy::default() };
        let upstream = Upstream::new(policy, &[Arc::from(host)], Rng::new(hash_of(host) ^ seed));
        let upstream = upstream.expect("this policy does no harm");
        Service { upstream, queues: VecDeque::new(), failure: String::new() }
    }

    fn admit(&mut self, now: Time, operation: Operation) -> Result<Attempt, Option<Unknown>> {
        let request = Request { priority: Priority::Critical, operation: Some(operation), is_upload: false };
        self.upstream.admit(now, now + DEADLINE, request, None).map_err(|refusal| match refusal {
            // Without a pause, others are trying whether the service works again.
            Refusal::BreakerOpen { retry_after } if !retry_after.is_zero() => {
                let why = format!("most calls to this service fail, so it gets few: {}", self.failure);
                Some(Unknown::blocked(why, retry_after))
            }
            _ => None,
        })
    }
}

impl Services {
    /// `seed` should differ between nodes.
    pub(super) fn new(seed: u64) -> Services {
        Services { seed, by_host: BTreeMap::new(), calls: BTreeMap::new() }
    }

    /// Begins the call with this number, if the service can take it. `url` is the template from the definition.
    pub(super) fn begin(&mut self, now: Time, number: u64, url: &str, saga: &str) -> Turn {
        let host = host_of(url);
        let operation = Operation(hash_of(url));
        let seed = self.seed;
        let service = self.by_host.entry(host.to_owned()).or_insert_with(|| Service::new(host, seed));
        let queue = service.queues.iter_mut().find(|queue| queue.operation == operation);
        // A new call must not overtake the queue.
        if let Some(queue) = queue {
            queue.waiting.push_back((number, saga.to_owned()));
            return Turn::Later;
        }
        match service.admit(now, operation) {
            Ok(attempt) => {
                self.calls.insert(number, (host.to_owned(), attempt));
                Turn::Now
            }
            Err(Some(unknown)) => Turn::Blocked(unknown),
            Err(None) => {
                let waiting = VecDeque::from([(number, saga.to_owned())]);
                service.queues.push_back(Queue { operation, waiting });
                Turn::Later
            }
        }
    }

    /// Ends the call with this number; without a response, it was never made. Returns the host.
    pub(super) fn end(&mut self, now: Time, number: u64, response: Option<&CallResult>) -> Option<String> {
        let (host, attempt) = self.calls.remove(&number)?;
        let service = self.by_host.get_mut(&host)?;
        if let Some(why) = response.and_then(failure) {
            service.failure = why;
        }
        service.upstream.on_end(now, attempt, response.map_or(Outcome::Canceled, CallResult::outcome));
        Some(host)
    }

    /// The next saga whose turn it is, with the number of its call.
    pub(super) fn next(
        &mut self,
        now: Time,
        host: &str,
        is_waiting: impl Fn(u64, &str) -> bool,
    ) -> Option<(u64, String, Turn)> {
        let service = self.by_host.get_mut(host)?;
        for _ in 0..service.queues.len() {
            let mut queue = service.queues.pop_front()?;
            while queue.waiting.front().is_some_and(|(number, saga)| !is_waiting(*number, saga)) {
                queue.waiting.pop_front();
            }
            let Some((number, saga)) = queue.waiting.pop_front() else { continue };
            let turn = match service.admit(now, queue.operation) {
                Ok(attempt) => {
                    self.calls.insert(number, (host.to_owned(), attempt));
                    Turn::Now
                }
                Err(Some(unknown)) => Turn::Blocked(unknown),
                Err(None) => {
                    queue.waiting.push_front((number, saga));
                    service.queues.push_back(queue);
                    continue;
                }
            };
            if !queue.waiting.is_empty() {
                service.queues.push_back(queue);
            }
            return Some((number, saga, turn));
        }
        None
    }

    /// Checks that every waiting saga will be woken.
    pub(super) fn check_invariants(&self) {
        for (host, service) in &self.by_host {
            let is_called = self.calls.values().any(|(other, _)| other == host);
            assert!(is_called || service.queues.is_empty(), "sagas wait for {host} for ever");
        }
    }
}
