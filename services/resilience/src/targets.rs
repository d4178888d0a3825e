//! The targets that fail on a host, such as the URL of one broken record.
//!
//! **Problem.** A client that repeats one broken URL can cause most calls of an operation. If each
//! of them counted, the operation's breaker would refuse all healthy URLs, too. **Idea.** Only the
//! first failure of a target counts for its operation and its host, so their breakers open only if
//! many different targets fail. If the repeated failures are enough for a breaker, each target that
//! keeps failing gets an open breaker of its own. So a service with one URL, or with a few, is
//! protected like any other. **Invariant.** The breaker of a target refuses no other target.

use crate::breaker::{Breaker, Permit};
use crate::outcome::Outcome;
use crate::policy::BreakerPolicy;
use crate::window::Window;
use quorate_types::{Rng, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// Clients choose the targets, so their number needs a bound. The next failure of a forgotten
/// target counts as a first one. That is right: with so many failing targets, the fault is not
/// theirs.
const FAILING_MAX: usize = 256;

/// What exactly a call asks for, for example a hash of its method and its whole URL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Target(pub u64);

/// The permission for a call of a target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TargetPermit {
    target: Target,
    /// If the target's breaker allowed the call: the id of its entry, and the permit.
    probe: Option<(u64, Permit)>,
}

/// A target whose last call failed, or whose breaker has not closed yet.
#[derive(Clone, Debug)]
struct FailingTarget {
    target: Target,
    /// Changes with `breaker`. A call can outlive the breaker that allowed it, and must not end in
    /// a later one.
    id: u64,
    failed_at: Time,
    /// Open or half open. Boxed, so that a search reads little memory.
    breaker: Option<Box<Breaker>>,
}

/// The failing targets of a host, in bounded memory.
#[derive(Clone, Debug)]
pub(crate) struct Targets {
    policy: BreakerPolicy,
    /// Ordered by their last failure, the oldest first.
    failing: VecDeque<FailingTarget>,
    /// The calls of all targets, with the repeated failures.
    calls: Window,
    next_id: u64,
    /// The targets whose last call was rejected, the oldest first.
    rejected: VecDeque<Target>,
    last_success: Option<(Target, Time)>,
}

impl Targets {
    pub(crate) fn new(policy: BreakerPolicy) -> Targets {
        Targets {
            calls: Window::new(policy.window_ms),
            policy,
            failing: VecDeque::new(),
            next_id: 0,
            rejected: VecDeque::new(),
            last_success: None,
        }
    }

    /// Applies a new policy, and keeps the state.
    pub(crate) fn set_policy(&mut self, policy: BreakerPolicy) {
        for breaker in self.failing.iter_mut().filter_map(|failing| failing.breaker.as_mut()) {
            breaker.set_policy(policy.clone());
        }
        self.calls.set_length(policy.window_ms);
        self.policy = policy;
    }

    /// How many targets are blocked by their own breakers.
    pub(crate) fn blocked(&self) -> usize {
        self.failing.iter().filter(|failing| failing.breaker.is_some()).count()
    }

    /// Whether the target of this call is blocked by its own breaker.
    pub(crate) fn is_blocked(&self, permit: TargetPermit) -> bool {
        self.position(permit.target)
            .is_some_and(|position| self.failing[position].breaker.is_some())
    }

    /// How long calls of this target will be refused for certain. `None` if one is allowed.
    pub(crate) fn refusal(&self, now: Time, target: Target) -> Option<Duration> {
        self.failing[self.position(target)?].breaker.as_ref()?.refusal(now)
    }

    pub(crate) fn admit(&mut self, now: Time, target: Target) -> TargetPermit {
        self.forget_old(now);

        let probe = self.position(target).and_then(|position| {
            let failing = &mut self.failing[position];
            Some((failing.id, failing.breaker.as_mut()?.admit(now).ok()?))
        });
        TargetPermit { target, probe }
    }

    /// Ends a call, and returns whether it is a repeated failure. `has_failed` is `None` if the
    /// call says nothing about its target. `is_operation_failing` is true if too many calls of the
    /// operation fail, counting every repetition.
    pub(crate) fn on_end(
        &mut self,
        now: Time,
        TargetPermit { target, probe }: TargetPermit,
        has_failed: Option<bool>,
        is_operation_failing: bool,
        rng: &mut Rng,
    ) -> bool {
        if let Some(has_failed) = has_failed {
            self.calls.add(now, has_failed);
        }
        let Some(position) = self.position(target) else {
            if has_failed == Some(true) {
                self.remember(now, target);
            }
            return false;
        };

        let failing = &mut self.failing[position];
        if let (Some(breaker), Some((id, permit))) = (&mut failing.breaker, probe)
            && id == failing.id
        {
            breaker.on_end(now, permit, has_failed, rng);
        }

        let is_blocked = failing.breaker.as_deref().is_some_and(Breaker::is_blocking);
        match has_failed {
            Some(true) => self.on_repeated_failure(now, position, is_operation_failing, rng),
            Some(false) if !is_blocked => drop(self.failing.remove(position)),
            Some(false) | None => {}
        }
        has_failed == Some(true)
    }

    /// Records the outcome of a call. Returns whether the host keeps rejecting this target while it
    /// serves others, as a rate limit for one customer does. Such a rejection is no sign of
    /// overload.
    pub(crate) fn is_rejected_alone(
        &mut self,
        now: Time,
        permit: TargetPermit,
        outcome: Outcome,
    ) -> bool {
        let target = permit.target;
        let earlier = self.rejected.iter().rposition(|rejected| *rejected == target);
        match outcome {
            Outcome::Succeeded => {
                earlier.and_then(|position| self.rejected.remove(position));
                self.last_success = Some((target, now));
                false
            }
            Outcome::Rejected if earlier.is_some() => {
                let window = Duration::from_millis(self.policy.window_ms);
                self.last_success
                    .is_some_and(|(served, at)| served != target && now.since(at) <= window)
            }
            Outcome::Rejected => {
                if self.rejected.len() == FAILING_MAX {
                    self.rejected.pop_front();
                }
                self.rejected.push_back(target);
                false
            }
            _ => false,
        }
    }

    fn on_repeated_failure(
        &mut self,
        now: Time,
        position: usize,
        is_operation_failing: bool,
        rng: &mut Rng,
    ) {
        let mut failing = self.failing.remove(position).expect("the position was just found");
        failing.failed_at = now;

        // The failures of all targets add up. Otherwise, a dead service would get `calls_min` calls
        // for each URL.
        let has_enough_failures = self.calls.sum(now).failures >= self.policy.calls_min;
        let is_blocked = failing.breaker.as_deref().is_some_and(Breaker::is_blocking);
        if !is_blocked {
            let open = || Box::new(Breaker::opened(self.policy.clone(), now, rng));
            failing.breaker = (has_enough_failures && is_operation_failing).then(open);
            failing.id = self.new_id();
        }
        self.failing.push_back(failing);
    }

    fn remember(&mut self, now: Time, target: Target) {
        if self.failing.len() == FAILING_MAX {
            self.failing.pop_front();
        }
        let id = self.new_id();
        self.failing.push_back(FailingTarget { target, id, failed_at: now, breaker: None });
    }

    /// Forgets the targets that have not failed for a whole window after their longest possible
    /// pause.
    fn forget_old(&mut self, now: Time) {
        let age_max =
            Duration::from_millis(self.policy.open_max_ms.saturating_add(self.policy.window_ms));
        while self.failing.front().is_some_and(|oldest| now.since(oldest.failed_at) > age_max) {
            self.failing.pop_front();
        }
    }

    fn position(&self, target: Target) -> Option<usize> {
        self.failing.iter().rposition(|failing| failing.target == target)
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}

#[cfg(test)]
mod tests {
    use super::{FAILING_MAX, Target, Targets};
    use crate::{
        Attempt, Blame, BreakerPolicy, Operation, Outcome, Policy, Refusal, Request, Upstream,
    };
    use quorate_types::{Rng, Time};
    use std::collections::VecDeque;
    use std::ops::Range;

    /// A call: its operation, its target, and what the service would do with it.
    type Call = (u64, u64, Outcome);

    /// One host that gets a call every 50 ms.
    struct Bench {
        upstream: Upstream,
        now_ms: u64,
        /// The calls that will time out, and when.
        hanging: VecDeque<(u64, Attempt)>,
    }

    /// What became of some calls.
    #[derive(Default, Debug)]
    struct Tally {
        bad_admitted: u32,
        good_refused: u32,
    }

    impl Bench {
        /// Without a limit, so that only breakers refuse calls.
        fn new() -> Bench {
            Bench::with(Policy { limit: None, ..Policy::default() })
        }

        fn with(policy: Policy) -> Bench {
            let upstream = Upstream::new(policy, &["a".into()], Rng::new(1)).expect("valid");
            Bench { upstream, now_ms: 0, hanging: VecDeque::new() }
        }

        fn admit(&mut self, operation: u64, target: u64) -> Result<Attempt, Refusal> {
            let operation = Some(Operation(operation | operation << 32));
            let request =
                Request { operation, blame: Blame::Target(Target(target)), ..Request::default() };
            let deadline = Time::from_millis(self.now_ms + 10_000);
            self.upstream.admit(Time::from_millis(self.now_ms), deadline, request, None)
        }

        fn run(&mut self, numbers: Range<u64>, call: impl Fn(u64) -> Call) -> Tally {
            let mut tally = Tally::default();
            for (operation, target, outcome) in numbers.map(call) {
                self.now_ms += 50;
                let now = Time::from_millis(self.now_ms);
                while self.hanging.front().is_some_and(|(end_ms, _)| *end_ms <= self.now_ms) {
                    let (_, attempt) = self.hanging.pop_front().expect("there is one");
                    self.upstream.on_end(now, attempt, Outcome::TimedOut);
                }

                let is_good = outcome == Outcome::Succeeded;
                let Ok(attempt) = self.admit(operation, target) else {
                    tally.good_refused += u32::from(is_good);
                    continue;
                };
                tally.bad_admitted += u32::from(!is_good);
                match outcome {
                    Outcome::TimedOut => self.hanging.push_back((self.now_ms + 5_000, attempt)),
                    _ => self.upstream.on_end(now, attempt, outcome),
                }
            }
            tally
        }
    }

    /// One of `every` calls is for a new, healthy target. The others repeat `bad_count` broken
    /// ones.
    fn mixed(number: u64, every: u64, bad_count: u64, outcome: Outcome) -> Call {
        match number % every {
            0 => (0, 1_000 + number, Outcome::Succeeded),
            _ => (0, number % bad_count, outcome),
        }
    }

    #[test]
    fn broken_targets_do_not_block_their_neighbors() {
        for outcome in [Outcome::Failed, Outcome::Disconnected, Outcome::TimedOut] {
            for (every, bad_count) in [(4, 1), (4, 5), (500, 1), (50, 13)] {
                let tally =
                    Bench::new().run(1..3_000, |number| mixed(number, every, bad_count, outcome));
                let case = format!("{outcome:?} {every} {bad_count}: {tally:?}");
                assert!(tally.good_refused == 0 && tally.bad_admitted < 400, "{case}");
            }
        }
    }

    #[test]
    fn blocked_targets_that_hang_leave_the_limit_to_their_neighbors() {
        let call = |number| mixed(number, 4, 5, Outcome::TimedOut);
        let mut bench = Bench::with(Policy::default());
        // Until their first timeouts, they look healthy and fill the limit.
        bench.run(1..400, call);
        assert_eq!(bench.run(400..3_000, call).good_refused, 0);
    }

    #[test]
    fn only_a_host_that_rejects_more_than_a_few_targets_gets_a_lower_limit() {
        let limit_after = |call: &dyn Fn(u64) -> Call| {
            let mut bench = Bench::with(Policy::default());
            bench.run(1..1_000, call);
            bench.upstream.hosts()[0].limit.expect("the default policy has a limit")
        };
        // The first rejections count, and halve the limit of 100 once.
        assert_eq!(limit_after(&|number| mixed(number, 3, 1, Outcome::Rejected)), 50);
        assert!(limit_after(&|number| mixed(number, 3, 900, Outcome::Rejected)) < 10);
        assert!(limit_after(&|_| (0, 0, Outcome::Rejected)) < 10);
    }

    #[test]
    fn broken_targets_of_several_operations_do_not_block_the_host() {
        let tally =
            Bench::new().run(1..1_000, |number| match mixed(number, 20, 7, Outcome::Failed) {
                (_, target, Outcome::Succeeded) => (10 + number / 20, target, Outcome::Succeeded),
                (_, target, outcome) => (target, target, outcome),
            });
        assert_eq!(tally.good_refused, 0);
    }

    #[test]
    fn a_dead_service_gets_few_calls_with_any_number_of_targets() {
        for (operations, targets) in
            [(1, 1), (1, 3), (1, 12), (12, 12), (1, 40), (1, 10_000), (100, 10_000)]
        {
            let call = |outcome| move |number| (number % operations, number % targets, outcome);
            let mut bench = Bench::new();
            bench.run(0..400, call(Outcome::Succeeded));

            // The successes leave the window in the first ten seconds.
            bench.run(400..800, call(Outcome::Failed));
            let tally = bench.run(800..1_800, call(Outcome::Failed));
            assert!(tally.bad_admitted < 200, "{operations} {targets}: {tally:?}");

            bench.run(1_800..2_600, call(Outcome::Succeeded));
            let tally = bench.run(2_600..2_800, call(Outcome::Succeeded));
            assert_eq!(tally.good_refused, 0, "{operations} {targets}");
        }
    }

    #[test]
    fn a_single_target_is_blocked_after_enough_calls_and_returns_gradually() {
        let mut bench = Bench::new();
        assert_eq!(bench.run(0..21, |_| (0, 0, Outcome::Failed)).bad_admitted, 20);
        assert_eq!(bench.upstream.hosts()[0].blocked_operations, 1);

        bench.now_ms += BreakerPolicy::default().open_ms;
        assert_eq!(bench.run(0..1, |_| (0, 0, Outcome::Succeeded)).good_refused, 0);
        assert_eq!((0..10).map_while(|_| bench.admit(0, 0).ok()).count(), 2);
    }

    #[test]
    fn a_short_failure_does_not_block_a_busy_target() {
        let outcome = |number| {
            if (200..240).contains(&number) { Outcome::Failed } else { Outcome::Succeeded }
        };
        let tally = Bench::new().run(0..400, |number| (0, 0, outcome(number)));
        assert_eq!((tally.bad_admitted, tally.good_refused), (40, 0));
    }

    #[test]
    fn a_broken_target_does_not_prolong_an_outage() {
        let mut bench = Bench::new();
        bench.run(0..200, |number| (0, number, Outcome::Failed));
        bench.run(1..800, |number| mixed(number, 10, 1, Outcome::Failed));
        let tally = bench.run(800..2_000, |number| mixed(number, 10, 1, Outcome::Failed));
        assert_eq!(tally.good_refused, 0);
    }

    #[test]
    fn failing_targets_are_limited_in_number_and_age() {
        let mut targets = Targets::new(BreakerPolicy::default());
        let now = Time::from_millis(1);
        for number in 0..1_000 {
            let permit = targets.admit(now, Target(number));
            targets.on_end(now, permit, Some(true), true, &mut Rng::new(1));
        }
        assert_eq!(targets.failing.len(), FAILING_MAX);

        targets.admit(Time::from_millis(60_000), Target(0));
        assert!(targets.failing.is_empty());
    }
}
