//! An adaptive limit for calls in flight, and shedding by priority.
//!
//! **Problem.** Calls to a slow service pile up, and take memory, connections and threads from
//! everything else. The right limit changes with the service, so no fixed number is right for long.
//! **Idea.** The limit grows while it is in use. If calls take longer than usual, they probably
//! wait in a queue, and the limit is halved. If that does not help, there was no queue: the work
//! itself takes longer, and that is the usual latency from now on. Latency varies in a healthy
//! service, too, so it never pushes the limit below its first value. Timeouts and rejections do,
//! down to the minimum. Less important calls may only use a part of it, so they are shed first.
//! **Invariant.** The limit stays between the configured bounds.
//!
//! **Source.** The idea of Netflix' concurrency-limits ("gradient2"). Its average latency drifts
//! upwards with a standing queue. Halving empties the queue in each cycle, so the usual latency is
//! measured without one.

use crate::policy::{LimitPolicy, Priority};
use quorate_types::Time;
use std::time::Duration;

/// Minimum time between two changes of the limit.
const PERIOD: Duration = Duration::from_millis(100);
/// Minimum number of calls between two changes of the limit.
const PERIOD_CALLS: u64 = 10;
/// After this time, the limit is adapted however few calls there were.
const PERIOD_MAX: Duration = Duration::from_secs(1);
/// In percent of the usual latency: up to this, there is no queue. Halving the limit must change
/// the latency by more.
const TOLERANCE_PERCENT: u64 = 150;
/// In percent of the latency before the limit was halved: below this, it has helped.
const HELPED_PERCENT: u64 = 80;
/// The limit is halved if more than a tenth of the calls in a period were overloaded.
const OVERLOADED_SHARE: u64 = 10;
/// In each period, the limit grows by itself divided by this, plus [`GROWTH_MIN`].
const GROWTH_SHARE: u64 = 25;
const GROWTH_MIN: u64 = UNIT / 2;
/// The smoothing divisor for a falling usual latency: it falls quickly.
const FALL_SHARE: u64 = 4;
/// The smoothing divisor for a rising usual latency: it rises slowly.
const RISE_SHARE: u64 = 600;
/// The limit is calculated in thousandths of a call.
const UNIT: u64 = 1_000;

/// What was measured since the limit was last adapted.
#[derive(Clone, Copy, Default, Debug)]
struct Period {
    start: Time,
    calls: u64,
    latency_us: u64,
    overloaded: u64,
    /// The highest number of calls in flight.
    peak: u32,
}

/// The limit for one callee.
#[derive(Clone, Debug)]
pub(crate) struct ConcurrencyLimit {
    policy: LimitPolicy,
    limit: u64,
    period: Period,
    /// The latency without a queue. 0 until it is known.
    usual_us: u64,
    /// The latency that was taken for a queue, until it is known whether halving the limit has
    /// helped.
    suspected_us: Option<u64>,
    /// Calls from before the last change are still ending.
    is_settling: bool,
}

impl ConcurrencyLimit {
    pub(crate) fn new(policy: LimitPolicy) -> ConcurrencyLimit {
        let limit = u64::from(policy.start) * UNIT;
        ConcurrencyLimit {
            policy,
            limit,
            period: Period::default(),
            usual_us: 0,
            suspected_us: None,
            is_settling: false,
        }
    }

    /// Applies a new policy, and keeps what was learned.
    pub(crate) fn set_policy(&mut self, policy: LimitPolicy) {
        self.policy = policy;
        self.limit = self.bounded(self.limit);
    }

    /// The number of calls that may be in flight.
    pub(crate) fn limit(&self) -> u32 {
        (self.limit / UNIT) as u32
    }

    /// Whether one more call of this priority may begin.
    pub(crate) fn allows(&self, in_flight: u32, priority: Priority) -> bool {
        // Rounds the share up, so that every call may use an idle service.
        let share = u64::from(self.limit()) * u64::from(priority.share_percent());
        u64::from(in_flight) * 100 < share
    }

    /// A call has begun.
    pub(crate) fn on_start(&mut self, in_flight: u32) {
        self.period.peak = self.period.peak.max(in_flight);
    }

    /// A call has ended. Leave out those that say nothing about the load, such as canceled ones.
    pub(crate) fn on_end(&mut self, now: Time, latency: Duration, is_overloaded: bool) {
        self.period.calls += 1;
        self.period.latency_us += latency.as_micros() as u64;
        self.period.overloaded += u64::from(is_overloaded);
        let age = now.since(self.period.start);
        if (age >= PERIOD && self.period.calls >= PERIOD_CALLS) || age >= PERIOD_MAX {
            let period = std::mem::take(&mut self.period);
            self.period.start = now;
            self.adapt(period);
        }
    }

    fn adapt(&mut self, period: Period) {
        let mean_us = (period.latency_us / period.calls).max(1);
        if period.overloaded * OVERLOADED_SHARE > period.calls {
            return self.halve(None);
        }
        if std::mem::take(&mut self.is_settling) {
            return;
        }
        let has_helped = |suspected_us| mean_us * 100 < suspected_us * HELPED_PERCENT;
        let is_known = self.usual_us > 0 && self.suspected_us.take().is_none_or(has_helped);
        self.usual_us = match self.usual_us {
            _ if !is_known => mean_us,
            usual_us if mean_us < usual_us => usual_us - (usual_us - mean_us) / FALL_SHARE,
            usual_us => (usual_us + usual_us / RISE_SHARE).min(mean_us),
        };
        if mean_us * 100 > self.usual_us * TOLERANCE_PERCENT {
            if self.limit > u64::from(self.policy.start) * UNIT {
                self.halve(Some(mean_us));
            } else {
                self.usual_us = mean_us;
            }
        } else if u64::from(period.peak) * 2 * UNIT >= self.limit {
            // An unused limit says nothing about what the service can take.
            self.limit = self.bounded(self.limit + self.limit / GROWTH_SHARE + GROWTH_MIN);
        }
    }

    /// Without `suspected_us`, calls were timed out or rejected.
    fn halve(&mut self, suspected_us: Option<u64>) {
        let lowest = suspected_us.map_or(0, |_| u64::from(self.policy.start) * UNIT);
        self.limit = self.bounded((self.limit / 2).max(lowest));
        self.suspected_us = suspected_us;
        self.is_settling = true;
    }

    fn bounded(&self, limit: u64) -> u64 {
        limit.clamp(u64::from(self.policy.min) * UNIT, u64::from(self.policy.max) * UNIT)
    }
}

#[cfg(test)]
mod tests {
    use super::ConcurrencyLimit;
    use crate::policy::{LimitPolicy, Priority};
    use quorate_types::Time;
    use std::time::Duration;

    /// Simulates a service that works on `workers` calls at once, each for `service_ms`, and always
    /// gets as many as the limit allows. Returns the limit after `rounds` of calls.
    fn settled(limit: &mut ConcurrencyLimit, workers: u64, service_ms: u64, rounds: u64) -> u32 {
        let mut now_ms = limit.period.start.0 / 1_000_000;
        for _ in 0..rounds {
            let calls = u64::from(limit.limit());
            limit.on_start(calls as u32);
            for position in 0..calls {
                // Calls that find no free worker wait for one.
                let latency_ms = service_ms * (position / workers + 1);
                let now = Time::from_millis(now_ms + latency_ms);
                limit.on_end(now, Duration::from_millis(latency_ms), false);
            }
            now_ms += service_ms * calls.div_ceil(workers);
        }
        limit.limit()
    }

    #[test]
    fn the_limit_follows_what_the_service_can_take() {
        let mut limit = ConcurrencyLimit::new(LimitPolicy { start: 2, ..LimitPolicy::default() });
        for (workers, range) in [(100, 60..=300), (4, 2..=12), (100, 60..=300)] {
            for rounds in [1_000, 3_000] {
                let limit = settled(&mut limit, workers, 20, rounds);
                assert!(range.contains(&limit), "{limit} for {workers} workers");
            }
        }
    }

    #[test]
    fn slower_work_is_not_taken_for_a_queue() {
        let mut limit = ConcurrencyLimit::new(LimitPolicy::default());
        settled(&mut limit, 1_000, 1, 20_000);
        let slower = settled(&mut limit, 1_000, 200, 50);
        assert!(slower > 100, "{slower}");
    }

    #[test]
    fn varying_latency_keeps_the_first_limit() {
        let mut limit = ConcurrencyLimit::new(LimitPolicy::default());
        for number in 0..5_000_u64 {
            let latency_ms = if number / 50 % 2 == 0 { 1 } else { 50 };
            limit.on_end(Time::from_millis(number * 10), Duration::from_millis(latency_ms), false);
            assert!(limit.limit() >= LimitPolicy::default().start);
        }
    }

    #[test]
    fn timeouts_cut_the_limit_down_to_its_minimum() {
        let mut limit = ConcurrencyLimit::new(LimitPolicy::default());
        for number in 0..2_000 {
            limit.on_end(Time::from_millis(number * 10), Duration::from_millis(20), true);
        }
        assert_eq!(limit.limit(), LimitPolicy::default().min);
    }

    #[test]
    fn less_important_calls_are_shed_first() {
        let check = |start, priority, expect| {
            let limit = ConcurrencyLimit::new(LimitPolicy { start, ..LimitPolicy::default() });
            let admitted =
                (0..100).take_while(|in_flight| limit.allows(*in_flight, priority)).count();
            assert_eq!(admitted, expect, "{priority:?} of {start}");
        };
        check(10, Priority::Critical, 10);
        check(10, Priority::Normal, 9);
        check(10, Priority::Background, 5);
        check(1, Priority::Background, 1);
    }
}
