//! What a node remembers of the requests of each user: the last minute, and what is usual.
//!
//! **Problem:** no fixed limit says whether 40 ms or a silent minute is normal for an application.
//!
//! **Idea:** each user is compared with its own last hour. Seconds in which it is slow or
//! failing do not become a part of that hour, so these count until the hour has nothing else.
//!
//! **Invariant:** it keeps at most [`USERS_MAX`] users, each with a minute of seconds and an hour
//! of steps.

use crate::status::{
    ErrorSeries, RefusalCause, Silence, Slowdown, Traffic, USUAL_REQUESTS_MIN, UserStatus,
};
use quorate_node::Latencies;
use std::collections::{BTreeMap, VecDeque};

const USERS_MAX: usize = 1000;
const MINUTE_S: u64 = 60;
/// The period of "recent". A series of errors ends after such a pause, if a request has succeeded
/// since its start. Otherwise, its client may only wait longer between its attempts.
pub const RECENT_S: u64 = 10;
const BACKOFF_S: u64 = MINUTE_S;
/// The usual requests are those of this period. They are forgotten step by step.
const USUAL_S: u64 = 3600;
const STEP_S: u64 = 300;

/// The present latency is this percentile of this period. A client that waits for each response
/// sends few requests while they are slow, so the median would hide them.
const PRESENT_PERCENTILE: u64 = 90;
const PRESENT_S: u64 = 5;
/// A user is slow with this many times its usual latency, plus this much.
const SLOW_FACTOR: u64 = 5;
const SLOW_INCREASE_US: u64 = 50_000;
/// A user that sends this many times its usual rate waits for its own requests. That is harmless
/// below this latency.
const BURST_FACTOR: u64 = 3;
const BURST_LATENCY_US: u64 = 1_000_000;
/// A user is stalled if half of its waiting time is in requests that take this much longer.
const STALL_US: u64 = 500_000;
/// A slowdown ends if no request confirms it for this long.
const SLOWDOWN_KEPT_S: u64 = 15;

/// The responses to one user since the last observation.
#[derive(Clone, Default, Debug)]
pub struct UserCounters {
    /// `None` for the clients without a login.
    pub name: Option<String>,
    pub succeeded: u64,
    pub latencies: Latencies,
    /// For each cause: the number of errors, and one of them.
    pub errors: BTreeMap<RefusalCause, (u64, String)>,
    /// Whether it has received a message of a stream or a subscription.
    pub has_messages: bool,
}

#[derive(Default)]
pub struct UserHistories(BTreeMap<Option<String>, UserHistory>);

/// All times are uptimes in seconds, and all lists have their oldest item first.
#[derive(Default)]
struct UserHistory {
    /// The observations of the last minute that had requests.
    seconds: VecDeque<Second>,
    steps: VecDeque<Step>,
    /// The seconds up to this one have been added to `steps`, or left out.
    judged_s: u64,
    last_request_s: u64,
    last_success_s: Option<u64>,
    errors: BTreeMap<RefusalCause, Errors>,
    slow: Option<Slow>,
}

struct Second {
    at_s: u64,
    traffic: Traffic,
    errors: BTreeMap<RefusalCause, u64>,
}

/// A part of the usual requests.
struct Step {
    from_s: u64,
    traffic: Traffic,
    /// The longest time between two successes.
    longest_pause_s: u64,
}

struct Errors {
    first_s: u64,
    last_s: u64,
    requests: u64,
    text: String,
}

struct Slow {
    first_s: u64,
    last_s: u64,
    requests: u64,
    latency_us: u64,
    usual_us: u64,
}

impl UserHistories {
    /// `now_s` is the uptime.
    pub fn observe(&mut self, now_s: u64, all: Vec<UserCounters>) {
        for counters in all {
            if self.0.len() < USERS_MAX || self.0.contains_key(&counters.name) {
                let new =
                    || UserHistory { judged_s: now_s.saturating_sub(1), ..Default::default() };
                self.0.entry(counters.name.clone()).or_insert_with(new).add(now_s, counters);
            }
        }

        self.0.retain(|_, user| user.last_request_s + USUAL_S > now_s);
        for user in self.0.values_mut() {
            user.forget(now_s);
            user.judge_latency(now_s);
            user.learn(now_s);
        }
    }

    /// Sorted by name.
    pub fn statuses(&self, now_s: u64) -> Vec<UserStatus> {
        let status = |(name, user): (&Option<String>, &UserHistory)| UserStatus {
            name: name.clone(),
            ..user.status(now_s)
        };
        self.0.iter().map(status).collect()
    }
}

impl UserHistory {
    fn add(&mut self, now_s: u64, counters: UserCounters) {
        let UserCounters { succeeded, latencies, errors, has_messages, .. } = counters;
        self.last_request_s = now_s;
        if succeeded > 0 || has_messages {
            let pause_s = self.last_success_s.replace(now_s).map_or(0, |last_s| now_s - last_s);
            let step = self.step(now_s);
            step.longest_pause_s = step.longest_pause_s.max(pause_s);
        }

        let mut counts = BTreeMap::new();
        for (cause, (requests, text)) in errors {
            let new = Errors { first_s: now_s, last_s: now_s, requests: 0, text: String::new() };
            let series = self.errors.entry(cause).or_insert(new);
            *series =
                Errors { last_s: now_s, requests: series.requests + requests, text, ..*series };
            counts.insert(cause, requests);
        }

        let failures = counts.values().sum();
        let traffic = Traffic { period_s: 0, requests: succeeded + failures, failures, latencies };
        self.seconds.push_back(Second { at_s: now_s, traffic, errors: counts });
    }

    fn forget(&mut self, now_s: u64) {
        self.seconds.retain(|second| second.at_s + MINUTE_S > now_s);
        self.steps.retain(|step| step.from_s + USUAL_S > now_s);
        self.errors.retain(|_, errors| {
            let has_recovered = self.last_success_s.is_some_and(|at_s| at_s >= errors.first_s);
            errors.last_s + if has_recovered { RECENT_S } else { BACKOFF_S } > now_s
        });
        self.slow.take_if(|slow| slow.last_s + SLOWDOWN_KEPT_S < now_s);
    }

    /// Begins, continues or ends a slowdown. Only new requests can do that.
    fn judge_latency(&mut self, now_s: u64) {
        let newest = self.seconds.back().filter(|second| second.at_s == now_s);
        let new_requests = newest.map_or(0, |second| second.traffic.latencies.count());
        if new_requests == 0 {
            return;
        }

        let present = self.last(PRESENT_S, now_s);
        let Some((latency_us, usual_us)) = slowdown(&present, &self.usual()) else {
            self.slow = None;
            return;
        };
        let (first_s, requests) =
            self.slow.as_ref().map_or((now_s, 0), |slow| (slow.first_s, slow.requests));
        let requests = requests + new_requests;
        self.slow = Some(Slow { first_s, last_s: now_s, requests, latency_us, usual_us });
    }

    /// Adds the seconds that are no longer present to the usual ones, unless the user is slow or
    /// failing.
    fn learn(&mut self, now_s: u64) {
        let from_s = self.judged_s;
        self.judged_s = from_s.max(now_s.saturating_sub(PRESENT_S));
        if self.slow.is_none() && !self.is_failing(now_s) {
            let judged = self.between(from_s, self.judged_s);
            self.step(now_s).traffic.append(&judged);
        }
    }

    fn is_failing(&self, now_s: u64) -> bool {
        let present = || self.last(PRESENT_S, now_s);
        !self.errors.is_empty() && present().fails_more_than(&self.usual())
    }

    /// The step that is being filled.
    fn step(&mut self, now_s: u64) -> &mut Step {
        if self.steps.back().is_none_or(|step| step.from_s + STEP_S <= now_s) {
            let traffic = Traffic::default();
            self.steps.push_back(Step { from_s: now_s, traffic, longest_pause_s: 0 });
        }
        self.steps.back_mut().expect("there is a step")
    }

    /// The requests after one second, up to another one.
    fn between(&self, after_s: u64, until_s: u64) -> Traffic {
        let mut sum = Traffic { period_s: until_s - after_s, ..Traffic::default() };
        let is_within = |second: &&Second| after_s < second.at_s && second.at_s <= until_s;
        self.seconds.iter().filter(is_within).for_each(|second| sum.append(&second.traffic));
        sum
    }

    fn last(&self, period_s: u64, now_s: u64) -> Traffic {
        // A request in the first second of the node counts, too.
        let mut sum = Traffic { period_s: period_s.min(now_s).max(1), ..Traffic::default() };
        self.within(period_s, now_s).for_each(|second| sum.append(&second.traffic));
        sum
    }

    fn within(&self, period_s: u64, now_s: u64) -> impl Iterator<Item = &Second> {
        self.seconds.iter().filter(move |second| second.at_s + period_s > now_s)
    }

    fn usual(&self) -> Traffic {
        let mut sum = Traffic::default();
        self.steps.iter().for_each(|step| sum.append(&step.traffic));
        sum
    }

    fn status(&self, now_s: u64) -> UserStatus {
        let since = |uptime_s: u64| now_s.saturating_sub(uptime_s);
        let series = |(&cause, errors): (&RefusalCause, &Errors)| ErrorSeries {
            cause,
            error: errors.text.clone(),
            requests: errors.requests,
            // The period grows until it includes the last error.
            recent: self
                .within(RECENT_S + since(errors.last_s) / RECENT_S * RECENT_S, now_s)
                .filter_map(|second| second.errors.get(&cause))
                .sum(),
            began_s_ago: since(errors.first_s),
            lasted_s: errors.last_s - errors.first_s,
        };
        let slowdown = |slow: &Slow| Slowdown {
            began_s_ago: since(slow.first_s),
            lasted_s: slow.last_s - slow.first_s,
            requests: slow.requests,
            latency_us: slow.latency_us,
            usual_us: slow.usual_us,
        };
        let silence = |last_s: u64| Silence {
            lasted_s: since(last_s),
            longest_pause_s: self.steps.iter().map(|step| step.longest_pause_s).max().unwrap_or(0),
        };

        let recent = self.last(RECENT_S, now_s);
        UserStatus {
            name: None,
            last_minute: self.last(MINUTE_S, now_s),
            usual: self.usual(),
            succeeded: recent.requests - recent.failures,
            errors: self.errors.iter().map(series).collect(),
            slowdown: self.slow.as_ref().map(slowdown),
            silence: self.last_success_s.map(silence),
        }
    }
}

/// The present and the usual latency, if the first one is much higher.
fn slowdown(present: &Traffic, usual: &Traffic) -> Option<(u64, u64)> {
    if usual.latencies.count() < USUAL_REQUESTS_MIN {
        return None;
    }

    // Failures do not count, because a stranger can cause them.
    let is_burst = present.latencies.count() * usual.period_s
        > BURST_FACTOR * usual.latencies.count() * present.period_s;
    let increase_us = if is_burst { BURST_LATENCY_US } else { SLOW_INCREASE_US };
    let compare = |measure: fn(&Latencies) -> Option<u64>, increase_us: u64| {
        let latency_us = measure(&present.latencies)?;
        let usual_us = measure(&usual.latencies)?;
        let is_slow = latency_us >= SLOW_FACTOR * usual_us + increase_us;
        is_slow.then_some((latency_us, usual_us))
    };

    // A stall delays only one request of a client that waits for it, so no percentile shows it.
    compare(|latencies| latencies.percentile_us(PRESENT_PERCENTILE), increase_us)
        .or_else(|| compare(Latencies::median_by_time_us, increase_us.max(STALL_US)))
}
