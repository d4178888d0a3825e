//! How many calls each service gets.
//!
//! **Problem.** Thousands of sagas can need the same service. If all of them call it at once, it
//! serves few of them in time, and the others call again. **Idea.** Each service has a limit for
//! calls in flight, which adapts to its latency, and a circuit breaker. The other sagas wait for
//! their turn. **Invariant.** While a saga waits for its turn, a call to this service is in flight,
//! and its end lets the next saga call.
//!
//! **Problem.** A service can fail for certain sagas, and work for all others. Their retries soon
//! outnumber the other calls, and would keep the breaker open. **Idea.** Each call has an
//! [`AttemptKind`], and each kind its own breaker and queue.
//! **Invariant.** Only first attempts open the breaker for first attempts, unless the host cannot
//! be reached. A service that is down gets at most one call of each saga, besides the probes of the
//! breakers.
//!
//! **Problem.** A service can also hang for certain sagas. Their timeouts look like overload, and
//! their retries would fill the limit. **Idea.** A call that a later one has overtaken did not wait
//! in a queue, so its timeout counts as a failure. Retries have a limit of their own.
//!
//! There is no budget for retries. Each saga must learn the outcome of its call, so it would only
//! delay them.

use crate::response::{CallResult, Unknown, failure};
use quorate_resilience::{
    Attempt, Blame, LimitPolicy, Operation, Outcome, Policy, Priority, Refusal, Request, Upstream,
};
use quorate_types::{Rng, Time, bug};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// How many calls a service gets from a node at first, and at most.
const CALLS_START: u32 = 32;
const CALLS_MAX: u32 = 256;
/// How many sagas wait in memory for their turn at a URL. Further ones wait in the store.
pub(super) const WAITING_MAX: usize = 1_000;
/// Each call has a timeout of its own, so the deadline of the policies is never reached.
const DEADLINE: Duration = Duration::from_secs(3600);

/// What a saga has to do before its call.
pub(super) enum Turn {
    /// The call has begun.
    Now,
    /// Wait for its turn.
    Later,
    /// Too many wait already, so wait in the store.
    Full,
    /// Most calls fail, so this one was not made.
    Blocked(Unknown),
}

/// A saga that wants to call a service.
pub(super) struct Caller<'a> {
    pub(super) saga: &'a str,
    /// The number of its call.
    pub(super) number: u64,
    /// The template from the definition.
    pub(super) url: &'a str,
    /// When this call last had no outcome. `None` for a first attempt.
    pub(super) failed_at: Option<Time>,
    /// Whether it has waited in the store for this call. The number of such sagas is limited when
    /// they are taken.
    pub(super) was_queued: bool,
}

/// What the failure of a call would say about the service.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum AttemptKind {
    /// A first attempt. The service is down if most of these fail.
    First,
    /// A retry, after the URL has worked for another saga. It needs no breaker, and has its own
    /// limit.
    Retry,
    /// A retry without such a sign. It needs the permission of a breaker.
    Probe,
}

/// All services that this node calls. Definitions name the hosts and the URLs, so there are few.
pub(super) struct Services {
    seed: u64,
    by_host: BTreeMap<String, Service>,
    /// The calls in flight, by their numbers.
    calls: BTreeMap<u64, CallInFlight>,
}

struct CallInFlight {
    host: String,
    url_hash: u64,
    kind: AttemptKind,
    started_at: Time,
    attempt: Attempt,
}

struct Service {
    /// For first attempts and probes.
    upstream: Upstream,
    /// For [`AttemptKind::Retry`].
    retries: Upstream,
    /// The sagas that wait, by what they want to call. The first queue has the next turn.
    queues: VecDeque<Queue>,
    /// When the newest successful call of each URL began, by its hash. A late response to a call
    /// from before an outage does not show that the service works.
    succeeded_at: BTreeMap<u64, Time>,
    /// How the last call failed.
    failure: String,
}

struct Queue {
    url_hash: u64,
    /// The kind of its calls when they began to wait.
    kind: AttemptKind,
    waiting: VecDeque<WaitingCall>,
}

/// Its saga may have stopped waiting.
struct WaitingCall {
    number: u64,
    saga: String,
    failed_at: Option<Time>,
}

/// The host in a URL, which has no placeholders.
fn host_of(url: &str) -> &str {
    url.split(['/', '?']).nth(2).unwrap_or_default()
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Service {
    fn new(host: &str, seed: u64) -> Service {
        let limit = LimitPolicy { start: CALLS_START, min: 1, max: CALLS_MAX };
        // Sagas repeat their calls themselves.
        let policy = Policy { retry: None, limit: Some(limit), ..Policy::default() };
        let upstream = |policy| {
            let upstream =
                Upstream::new(policy, &[Arc::from(host)], Rng::new(hash_of(host) ^ seed));
            upstream.expect("this policy does no harm")
        };
        Service {
            retries: upstream(Policy { breaker: None, ..policy.clone() }),
            upstream: upstream(policy),
            queues: VecDeque::new(),
            succeeded_at: BTreeMap::new(),
            failure: String::new(),
        }
    }

    fn upstream_of(&mut self, kind: AttemptKind) -> &mut Upstream {
        if kind == AttemptKind::Retry { &mut self.retries } else { &mut self.upstream }
    }

    fn attempt_kind(&self, url_hash: u64, failed_at: Option<Time>) -> AttemptKind {
        bug!(RETRY_IS_FIRST_ATTEMPT, return AttemptKind::First);
        let Some(failed_at) = failed_at else { return AttemptKind::First };
        let has_worked = self.succeeded_at.get(&url_hash).is_some_and(|at| *at >= failed_at);
        if has_worked { AttemptKind::Retry } else { AttemptKind::Probe }
    }

    /// The error is `None` if the call has to wait for its turn.
    fn admit(
        &mut self,
        now: Time,
        url_hash: u64,
        kind: AttemptKind,
    ) -> Result<Attempt, Option<Unknown>> {
        let blame = if kind == AttemptKind::Probe { Blame::Operation } else { Blame::Host };
        let operation = (kind != AttemptKind::Retry).then(|| Operation(hash_of((url_hash, kind))));
        let request = Request { priority: Priority::Critical, operation, is_upload: false, blame };
        self.upstream_of(kind).admit(now, now + DEADLINE, request, None).map_err(|refusal| {
            match refusal {
                // Without a pause, others are trying whether the service works again.
                Refusal::BreakerOpen { retry_after } if !retry_after.is_zero() => {
                    let why = format!(
                        "most calls to this service fail, so it gets few: {}",
                        self.failure
                    );
                    Some(Unknown::blocked(why, retry_after))
                }
                _ => None,
            }
        })
    }
}

impl Services {
    /// `seed` should differ between nodes.
    pub(super) fn new(seed: u64) -> Services {
        Services { seed, by_host: BTreeMap::new(), calls: BTreeMap::new() }
    }

    /// Begins a call, if the service can take it.
    pub(super) fn begin(&mut self, now: Time, caller: &Caller<'_>) -> Turn {
        let host = host_of(caller.url);
        let url_hash = hash_of(caller.url);
        let seed = self.seed;
        let service =
            self.by_host.entry(host.to_owned()).or_insert_with(|| Service::new(host, seed));
        let kind = service.attempt_kind(url_hash, caller.failed_at);
        let call = || WaitingCall {
            number: caller.number,
            saga: caller.saga.to_owned(),
            failed_at: caller.failed_at,
        };

        let queue = service
            .queues
            .iter_mut()
            .find(|queue| queue.url_hash == url_hash && queue.kind == kind);
        // A new call must not overtake the queue.
        if let Some(queue) = queue {
            if queue.waiting.len() >= WAITING_MAX && !caller.was_queued {
                return Turn::Full;
            }
            queue.waiting.push_back(call());
            return Turn::Later;
        }

        match service.admit(now, url_hash, kind) {
            Ok(attempt) => {
                let in_flight = CallInFlight {
                    host: host.to_owned(),
                    url_hash,
                    kind,
                    started_at: now,
                    attempt,
                };
                self.calls.insert(caller.number, in_flight);
                Turn::Now
            }
            Err(Some(unknown)) => Turn::Blocked(unknown),
            Err(None) => {
                service.queues.push_back(Queue {
                    url_hash,
                    kind,
                    waiting: VecDeque::from([call()]),
                });
                Turn::Later
            }
        }
    }

    /// Ends the call with this number; without a response, it was never made. Returns the host.
    pub(super) fn end(
        &mut self,
        now: Time,
        number: u64,
        response: Option<&CallResult>,
    ) -> Option<String> {
        let CallInFlight { host, url_hash, kind, started_at, attempt } =
            self.calls.remove(&number)?;
        let service = self.by_host.get_mut(&host)?;
        if let Some(why) = response.and_then(failure) {
            service.failure = why;
        }
        let was_overtaken = service.succeeded_at.get(&url_hash).is_some_and(|at| *at > started_at);
        let outcome = match response.map_or(Outcome::Canceled, CallResult::outcome) {
            Outcome::TimedOut if was_overtaken => Outcome::Failed,
            outcome => outcome,
        };
        if outcome == Outcome::Succeeded {
            let succeeded_at = service.succeeded_at.entry(url_hash).or_default();
            *succeeded_at = started_at.max(*succeeded_at);
        }
        service.upstream_of(kind).on_end(now, attempt, outcome);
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
        // The queues take turns: each one moves to the back after it was tried.
        for _ in 0..service.queues.len() {
            let mut queue = service.queues.pop_front()?;
            while queue.waiting.front().is_some_and(|call| !is_waiting(call.number, &call.saga)) {
                queue.waiting.pop_front();
            }
            let Some(call) = queue.waiting.pop_front() else { continue };

            let url_hash = queue.url_hash;
            // The URL may have worked since the call began to wait.
            let kind = service.attempt_kind(url_hash, call.failed_at);
            let turn = match service.admit(now, url_hash, kind) {
                Ok(attempt) => {
                    let in_flight = CallInFlight {
                        host: host.to_owned(),
                        url_hash,
                        kind,
                        started_at: now,
                        attempt,
                    };
                    self.calls.insert(call.number, in_flight);
                    Turn::Now
                }
                Err(Some(unknown)) => Turn::Blocked(unknown),
                Err(None) => {
                    queue.waiting.push_front(call);
                    service.queues.push_back(queue);
                    continue;
                }
            };

            if !queue.waiting.is_empty() {
                service.queues.push_back(queue);
            }
            return Some((call.number, call.saga, turn));
        }
        None
    }

    /// Checks that every waiting saga will be woken.
    pub(super) fn check_invariants(&self) {
        for (host, service) in &self.by_host {
            let is_called = self.calls.values().any(|call| call.host == *host);
            assert!(is_called || service.queues.is_empty(), "sagas wait for {host} for ever");
        }
    }
}
