//! A circuit breaker: it stops calls to a service that fails, and lets them return slowly.
//!
//! **Problem.** Calls to a service that fails cost time on both sides, and a service that recovers
//! is overloaded if all callers return at the same moment. **Idea.** If too many of the last calls
//! failed, the breaker *opens* and refuses all calls for a while. Then it is *half open*: it allows
//! one call, and after each round of successful calls twice as many at once. If a round fails, it
//! opens again, for longer. **Invariant.** Only calls that began in the current state change it: a
//! late response from before the failure proves nothing.

use crate::backoff::Backoff;
use crate::policy::BreakerPolicy;
use crate::window::{CallCounts, Window};
use quorate_types::{Rng, Time};
use std::time::Duration;

/// The breaker closes after a successful round with this many concurrent calls.
const LAST_ROUND: u32 = 32;

/// What the breaker does with calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BreakerState {
    /// Allows all.
    Closed,
    /// Refuses all until then.
    Open { until: Time },
    /// Allows `calls_max` concurrent calls.
    HalfOpen { calls_max: u32 },
}

/// The permission for one call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Permit {
    /// The number of the state in which the call began.
    generation: u64,
}

/// The breaker of one callee.
#[derive(Clone, Debug)]
pub(crate) struct Breaker {
    policy: BreakerPolicy,
    state: BreakerState,
    /// Changes with the state.
    generation: u64,
    /// How often it opened since it was last closed.
    openings: u32,
    /// Of the current round, while half open.
    round: CallCounts,
    in_flight: u32,
    window: Window,
}

impl Breaker {
    pub(crate) fn new(policy: BreakerPolicy) -> Breaker {
        Breaker {
            window: Window::new(policy.window_ms),
            policy,
            state: BreakerState::Closed,
            generation: 0,
            openings: 0,
            round: CallCounts::default(),
            in_flight: 0,
        }
    }

    /// A breaker that begins open, because the failures were counted elsewhere.
    pub(crate) fn opened(policy: BreakerPolicy, now: Time, rng: &mut Rng) -> Breaker {
        let mut breaker = Breaker::new(policy);
        breaker.open(now, rng);
        breaker
    }

    /// Applies a new policy, and keeps the state.
    pub(crate) fn set_policy(&mut self, policy: BreakerPolicy) {
        self.window.set_length(policy.window_ms);
        self.policy = policy;
    }

    pub(crate) fn state(&self) -> BreakerState {
        self.state
    }

    pub(crate) fn is_blocking(&self) -> bool {
        self.state != BreakerState::Closed
    }

    /// The calls of the window.
    pub(crate) fn recent(&mut self, now: Time) -> CallCounts {
        self.window.sum(now)
    }

    /// Whether calls succeed at the moment.
    pub(crate) fn is_healthy(&mut self, now: Time) -> bool {
        self.state == BreakerState::Closed
            && !self.window.sum(now).fails(self.policy.failures_percent)
    }

    /// How long it will refuse calls for certain. `None` if it allows one.
    pub(crate) fn refusal(&self, now: Time) -> Option<Duration> {
        match self.state {
            BreakerState::Open { until } => (now < until).then(|| until.since(now)),
            BreakerState::HalfOpen { calls_max } => {
                (self.in_flight + self.round.calls >= calls_max).then_some(Duration::ZERO)
            }
            BreakerState::Closed => None,
        }
    }

    /// Allows a call, or says how long it will refuse calls for certain.
    pub(crate) fn admit(&mut self, now: Time) -> Result<Permit, Duration> {
        if let Some(retry_after) = self.refusal(now) {
            return Err(retry_after);
        }
        if let BreakerState::Open { .. } = self.state {
            self.enter(BreakerState::HalfOpen { calls_max: 1 });
        }
        self.in_flight += u32::from(self.state != BreakerState::Closed);
        Ok(Permit { generation: self.generation })
    }

    /// Ends a call. `has_failed` is `None` if its result says nothing about the callee.
    pub(crate) fn on_end(
        &mut self,
        now: Time,
        permit: Permit,
        has_failed: Option<bool>,
        rng: &mut Rng,
    ) {
        // A call that began in an earlier state says nothing about this one.
        if permit.generation != self.generation {
            return;
        }

        match self.state {
            BreakerState::Open { .. } => {}
            BreakerState::Closed => {
                let Some(has_failed) = has_failed else { return };
                self.window.add(now, has_failed);
                let sum = self.window.sum(now);
                if has_failed
                    && sum.calls >= self.policy.calls_min
                    && sum.fails(self.policy.failures_percent)
                {
                    self.open(now, rng);
                }
            }
            BreakerState::HalfOpen { calls_max } => {
                self.in_flight -= 1;
                let Some(has_failed) = has_failed else { return };
                self.round.add(has_failed);
                if self.round.calls < calls_max {
                    return;
                }

                if self.round.fails(self.policy.failures_percent) {
                    self.open(now, rng);
                } else if calls_max >= LAST_ROUND {
                    self.openings = 0;
                    self.window.clear();
                    self.enter(BreakerState::Closed);
                } else {
                    self.enter(BreakerState::HalfOpen { calls_max: calls_max * 2 });
                }
            }
        }
    }

    fn open(&mut self, now: Time, rng: &mut Rng) {
        self.openings = self.openings.saturating_add(1);
        let first = self.policy.open_ms;
        let max = self.policy.open_max_ms;
        let pauses =
            Backoff { first: Duration::from_millis(first), max: Duration::from_millis(max) };
        self.enter(BreakerState::Open { until: now + pauses.pause(self.openings, rng) });
    }

    fn enter(&mut self, state: BreakerState) {
        self.state = state;
        self.generation += 1;
        self.round = CallCounts::default();
        self.in_flight = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::{Breaker, BreakerState, LAST_ROUND};
    use crate::policy::BreakerPolicy;
    use quorate_types::{Rng, Time};

    struct Bench {
        breaker: Breaker,
        rng: Rng,
        now_ms: u64,
    }

    impl Bench {
        fn new() -> Bench {
            Bench {
                breaker: Breaker::new(BreakerPolicy::default()),
                rng: Rng::new(1),
                now_ms: 5000,
            }
        }

        /// Makes calls one after another, of which these fail. Returns how many were allowed.
        fn calls(&mut self, count: u32, has_failed: impl Fn(u32) -> bool) -> u32 {
            let mut allowed = 0;
            for number in 0..count {
                let now = Time::from_millis(self.now_ms);
                if let Ok(permit) = self.breaker.admit(now) {
                    self.breaker.on_end(now, permit, Some(has_failed(number)), &mut self.rng);
                    allowed += 1;
                }
            }
            allowed
        }

        fn is_open(&self) -> bool {
            matches!(self.breaker.state(), BreakerState::Open { .. })
        }
    }

    #[test]
    fn it_opens_when_half_of_enough_calls_fail() {
        let check = |count, every, expect| {
            let mut bench = Bench::new();
            bench.calls(count, |number| number % every == 0);
            assert_eq!(bench.is_open(), expect, "{count} calls, each {every}th fails");
        };
        check(19, 1, false);
        check(20, 1, true);
        check(100, 2, true);
        check(100, 3, false);
    }

    #[test]
    fn old_failures_are_forgotten() {
        let mut bench = Bench::new();
        bench.calls(19, |_| true);
        bench.now_ms += BreakerPolicy::default().window_ms;
        bench.calls(19, |_| true);
        assert!(!bench.is_open());
        bench.calls(1, |_| true);
        assert!(bench.is_open());
    }

    #[test]
    fn calls_return_in_rounds_that_double() {
        let mut bench = Bench::new();
        assert_eq!(bench.calls(1000, |_| true), 20);
        bench.now_ms += BreakerPolicy::default().open_ms;
        // 1 + 2 + 4 + … + 32, and then it is closed.
        assert_eq!(bench.calls(2 * LAST_ROUND - 1, |_| false), 2 * LAST_ROUND - 1);
        assert_eq!(bench.breaker.state(), BreakerState::Closed);
    }

    #[test]
    fn no_more_calls_at_once_than_the_round_has() {
        let mut bench = Bench::new();
        bench.calls(20, |_| true);
        bench.now_ms += BreakerPolicy::default().open_ms;
        let now = Time::from_millis(bench.now_ms);
        let first = bench.breaker.admit(now).expect("half open");
        assert!(bench.breaker.admit(now).is_err());
        // A canceled call frees its slot, and proves nothing.
        bench.breaker.on_end(now, first, None, &mut bench.rng);
        let first = bench.breaker.admit(now).expect("there is capacity");
        bench.breaker.on_end(now, first, Some(false), &mut bench.rng);
        assert!(bench.breaker.admit(now).is_ok() && bench.breaker.admit(now).is_ok());
        assert!(bench.breaker.admit(now).is_err());
    }

    #[test]
    fn it_stays_open_longer_each_time() {
        let mut bench = Bench::new();
        bench.calls(20, |_| true);
        let mut pauses_ms = Vec::new();
        for _ in 0..8 {
            let BreakerState::Open { until } = bench.breaker.state() else { panic!("open") };
            pauses_ms.push(until.0 / 1_000_000 - bench.now_ms);
            bench.now_ms = until.0 / 1_000_000 + 1;
            assert_eq!(bench.calls(100, |_| true), 1);
        }
        assert!(pauses_ms[0] <= 1000 && pauses_ms[3] > 4 * pauses_ms[0] / 2, "{pauses_ms:?}");
        assert!(pauses_ms.iter().all(|pause| *pause <= BreakerPolicy::default().open_max_ms));
    }

    #[test]
    fn late_responses_from_before_the_failure_change_nothing() {
        let mut bench = Bench::new();
        let now = Time::from_millis(bench.now_ms);
        let late = bench.breaker.admit(now).expect("closed");
        bench.calls(20, |_| true);
        let state = bench.breaker.state();
        bench.breaker.on_end(now, late, Some(false), &mut bench.rng);
        assert_eq!(bench.breaker.state(), state);
    }
}
