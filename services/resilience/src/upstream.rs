//! All policies of one upstream together, in their order.
//!
//! **Problem.** Policies do harm in the wrong order (see [`Policy`]). **Idea.** The caller requests
//! admission before each attempt, reports how it ended, and checks whether to retry. **Invariant.**
//! Every admitted attempt is ended exactly once. An attempt that is refused costs the upstream
//! nothing.

use crate::backoff::Backoff;
use crate::breaker::{Breaker, BreakerState};
use crate::budget::{RESERVE, RetryBudget};
use crate::host::{Host, HostPermit};
use crate::limit::ConcurrencyLimit;
use crate::operations::Operation;
use crate::outcome::{Outcome, Refusal};
use crate::policy::{InvalidPolicy, Policy};
use crate::quantile::Quantile;
use crate::request::Request;
use crate::targets::Targets;
use quorate_types::{Rng, Time};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// An attempt that was admitted. Pass it to [`Upstream::on_end`].
#[derive(Debug)]
#[must_use = "an attempt that never ends takes a part of the limit for ever"]
pub struct Attempt {
    host_id: u64,
    started: Time,
    permit: HostPermit,
    is_repeated: bool,
    /// Where to send the request.
    pub host: Arc<str>,
    /// The attempt must be given up after this time.
    pub timeout: Duration,
}

/// What happened since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
pub struct Counts {
    pub requests: u64,
    pub attempts: u64,
    /// With the hedges.
    pub retries: u64,
    /// Attempts that were made because the first one was slow.
    pub hedges: u64,
    /// Attempts that were made because another host could not be reached. They are no retries.
    pub failovers: u64,
    pub succeeded: u64,
    pub failed: u64,
    pub unreached: u64,
    pub timed_out: u64,
    /// Responses that reported an overloaded upstream.
    pub rejected: u64,
    pub canceled: u64,
    /// Attempts that were refused because of their deadline.
    pub refused_by_deadline: u64,
    pub refused_by_breaker: u64,
    pub refused_by_limit: u64,
    /// Failed requests that were not sent again because the budget was used up.
    pub refused_by_budget: u64,
}

/// The state of a host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostState {
    pub host: Arc<str>,
    pub in_flight: u32,
    /// It fails its health check.
    pub is_down: bool,
    /// How many calls may be in flight. `None` if there is no limit.
    pub limit: Option<u32>,
    /// `None` if there is no breaker.
    pub breaker: Option<BreakerState>,
    /// How many operations and targets are blocked by their own breakers.
    pub blocked_operations: usize,
}

impl Attempt {
    /// Records that the request has arrived completely. The upstream can only respond from now on,
    /// so its latency starts here.
    pub fn on_sent(&mut self, now: Time) {
        self.started = now;
    }
}

/// The state of the policies for one upstream, which is a service on one or several hosts.
#[derive(Clone, Debug)]
pub struct Upstream {
    policy: Policy,
    budget: Option<RetryBudget>,
    /// What is slow, for hedges.
    slow: Option<Quantile>,
    hosts: Vec<Host>,
    next_host_id: u64,
    rng: Rng,
    counts: Counts,
}

impl Upstream {
    /// # Errors
    /// If the policy would do harm, or there is no host.
    pub fn new(policy: Policy, hosts: &[Arc<str>], rng: Rng) -> Result<Upstream, InvalidPolicy> {
        let mut upstream = Upstream {
            budget: budget(&policy),
            slow: slow(&policy),
            policy,
            hosts: Vec::new(),
            next_host_id: 0,
            rng,
            counts: Counts::default(),
        };
        upstream.set(upstream.policy.clone(), hosts)?;
        Ok(upstream)
    }

    /// Changes the policy and the hosts. Windows, limits and budgets that exist before and after
    /// keep their state.
    ///
    /// # Errors
    /// If the policy would do harm, or there is no host. Nothing has changed then.
    pub fn set(&mut self, policy: Policy, hosts: &[Arc<str>]) -> Result<(), InvalidPolicy> {
        policy.check()?;
        if hosts.is_empty() {
            return Err(InvalidPolicy::Zero("hosts"));
        }
        self.hosts.retain(|host| hosts.contains(&host.name));
        for name in hosts {
            if let Some(host) = self.hosts.iter_mut().find(|host| host.name == *name) {
                host.set_policy(&policy);
                continue;
            }
            self.hosts.push(Host::new(self.next_host_id, name.clone(), &policy));
            self.next_host_id += 1;
        }
        let percent = |policy: &Policy| policy.retry.as_ref().map(|retry| retry.budget_percent);
        if percent(&policy) != percent(&self.policy) {
            self.budget = budget(&policy);
        }
        if policy.hedge != self.policy.hedge {
            self.slow = slow(&policy);
        }
        self.policy = policy;
        Ok(())
    }

    /// Says whether a host passes its health check. Requests avoid hosts that fail it, unless most
    /// hosts do: then the check is more likely to be wrong than the hosts. Returns whether this is
    /// new.
    pub fn set_down(&mut self, host: &str, is_down: bool) -> bool {
        let host = self.hosts.iter_mut().find(|known| *known.name == *host);
        host.is_some_and(|host| std::mem::replace(&mut host.is_down, is_down) != is_down)
    }

    /// Begins a request. Returns its deadline: the caller's own, or an earlier one.
    pub fn on_request(&mut self, now: Time, deadline: Option<Time>) -> Time {
        self.counts.requests += 1;
        if let Some(budget) = &mut self.budget {
            budget.on_request();
        }
        let latest = now + Duration::from_millis(self.policy.timeout_ms);
        deadline.map_or(latest, |deadline| deadline.min(latest))
    }

    /// Whether the policies can lead to more than one attempt for a request.
    #[must_use]
    pub fn can_repeat(&self) -> bool {
        // Hedges need the budget of the retries.
        self.policy.retry.is_some() || self.hosts.len() > 1
    }

    /// Begins an attempt, if all policies allow it. After a failed one, `previous` is its host:
    /// another one is preferred.
    ///
    /// # Errors
    /// The first policy that does not.
    pub fn admit(
        &mut self,
        now: Time,
        deadline: Time,
        request: Request,
        previous: Option<&Arc<str>>,
    ) -> Result<Attempt, Refusal> {
        let attempt =
            self.choose(now, deadline, request, previous, &[]).expect("there is a host")?;
        self.counts.retries += u64::from(previous.is_some());
        Ok(attempt)
    }

    /// Begins an attempt on another host, after the request could not be sent to those in
    /// `unreached`. No host has worked for those attempts, so this needs no pause and no budget.
    /// Returns `None` if there is no other host.
    pub fn fail_over(
        &mut self,
        now: Time,
        deadline: Time,
        request: Request,
        unreached: &[Arc<str>],
    ) -> Option<Result<Attempt, Refusal>> {
        let attempt = self.choose(now, deadline, request, None, unreached)?;
        self.counts.failovers += u64::from(attempt.is_ok());
        Some(attempt)
    }

    /// Asks the hosts that are not `excluded` until one admits the request. Returns `None` if there
    /// is none to ask.
    fn choose(
        &mut self,
        now: Time,
        deadline: Time,
        request: Request,
        previous: Option<&Arc<str>>,
        excluded: &[Arc<str>],
    ) -> Option<Result<Attempt, Refusal>> {
        let left = deadline.since(now);
        if left.is_zero() {
            self.counts.refused_by_deadline += 1;
            return Some(Err(Refusal::DeadlineExceeded));
        }

        let count = self.hosts.len();
        let down = self.hosts.iter().filter(|host| host.is_down).count();
        let first = self.preferred(now, previous, excluded);
        let mut refusal = None;
        // The preferred host, and then all others in their order.
        for position in (0..count).map(|step| (first + step) % count) {
            let host = &mut self.hosts[position];
            // If most hosts fail their health check, the check is probably wrong, and is ignored.
            if (host.is_down && down * 2 <= count) || excluded.contains(&host.name) {
                continue;
            }
            match host.admit(now, request) {
                Ok(permit) => {
                    self.counts.attempts += 1;
                    return Some(Ok(Attempt {
                        host_id: host.id,
                        started: now,
                        permit,
                        is_repeated: previous == Some(&host.name),
                        host: host.name.clone(),
                        timeout: left.min(Duration::from_millis(self.policy.attempt_timeout_ms)),
                    }));
                }
                // A host that is only busy says more than one that fails.
                Err(Refusal::Overloaded) => refusal = Some(Refusal::Overloaded),
                Err(other) => refusal = refusal.or(Some(other)),
            }
        }

        let refusal = refusal?;
        match refusal {
            Refusal::BreakerOpen { .. } => self.counts.refused_by_breaker += 1,
            _ => self.counts.refused_by_limit += 1,
        }
        Some(Err(refusal))
    }

    /// Of two random hosts, the one with fewer calls in flight. That is almost as good as the best
    /// of all, and callers that decide at the same moment do not all choose the same. If both
    /// should be avoided, it is the best of all.
    fn preferred(
        &mut self,
        now: Time,
        previous: Option<&Arc<str>>,
        excluded: &[Arc<str>],
    ) -> usize {
        let count = self.hosts.len();
        if count == 1 {
            return 0;
        }
        let one = self.rng.below(count as u64) as usize;
        let other = (one + 1 + self.rng.below(count as u64 - 1) as usize) % count;
        let cost = |position: usize| {
            let host = &self.hosts[position];
            let is_silent = host.silence.is_avoided(now);
            let is_previous = previous == Some(&host.name);
            (excluded.contains(&host.name), host.is_down, is_silent, is_previous, host.in_flight)
        };
        let better = if cost(other) < cost(one) { other } else { one };
        if matches!(cost(better), (false, _, false, false, _)) {
            return better;
        }
        (0..count)
            .map(|step| (one + step) % count)
            .min_by_key(|position| cost(*position))
            .unwrap_or(better)
    }

    /// Ends an attempt.
    #[expect(clippy::needless_pass_by_value, reason = "an attempt ends once")]
    pub fn on_end(&mut self, now: Time, attempt: Attempt, outcome: Outcome) {
        let count = match outcome {
            Outcome::Succeeded => &mut self.counts.succeeded,
            Outcome::Failed | Outcome::Disconnected => &mut self.counts.failed,
            Outcome::Unreached => &mut self.counts.unreached,
            Outcome::TimedOut => &mut self.counts.timed_out,
            Outcome::Rejected => &mut self.counts.rejected,
            Outcome::Canceled => &mut self.counts.canceled,
        };
        *count += 1;
        if let Some(slow) = &mut self.slow {
            match outcome {
                Outcome::Succeeded => slow.add(now.since(attempt.started)),
                Outcome::Canceled | Outcome::TimedOut => {
                    slow.add_at_least(now.since(attempt.started));
                }
                _ => {}
            }
        }
        // The host may have been removed.
        if let Some(host) = self.hosts.iter_mut().find(|host| host.id == attempt.host_id) {
            host.on_end(
                now,
                attempt.started,
                attempt.permit,
                outcome,
                attempt.is_repeated,
                &mut self.rng,
            );
        }
    }

    /// Whether to send a request again after `attempts` of them, and how long to wait before. Takes
    /// from the budget. An operation that fails all the time leaves half of it to the others. The
    /// first retry after a lost connection is free while another host responds, so that the end of
    /// one host does not use up the budget.
    pub fn retry(
        &mut self,
        now: Time,
        deadline: Time,
        attempts: u32,
        outcome: Outcome,
        operation: Option<Operation>,
    ) -> Option<Duration> {
        let retry = self.policy.retry.as_ref()?;
        let is_failure =
            !matches!(outcome, Outcome::Succeeded | Outcome::Rejected | Outcome::Canceled);
        let may_help = is_failure && attempts < retry.attempts;
        let first = Duration::from_millis(retry.pause_ms);
        let max = Duration::from_millis(retry.pause_max_ms);
        let pause = Backoff { first, max }.pause(attempts, &mut self.rng);
        if !may_help || now + pause >= deadline {
            return None;
        }
        let responds = |host: &Host| !host.is_down && host.silence.responds();
        let has_other = self.hosts.len() > 1 && self.hosts.iter().any(responds);
        if outcome == Outcome::Disconnected && attempts == 1 && has_other {
            return Some(pause);
        }
        let mut hosts = self.hosts.iter_mut();
        let fails =
            operation.is_some_and(|it| hosts.all(|host| host.operations.is_failing(now, it)));
        let left = if fails { RESERVE / 2 } else { 0 };
        if self.budget.as_mut().is_some_and(|budget| !budget.spend_down_to(left)) {
            self.counts.refused_by_budget += 1;
            return None;
        }
        Some(pause)
    }

    /// After this time, an attempt is so slow that a second one may help: see [`Upstream::hedge`].
    #[must_use]
    pub fn hedge_after(&self) -> Option<Duration> {
        self.slow.as_ref()?.get()
    }

    /// Whether to make a second attempt now, beside the first one. Takes from the budget.
    pub fn hedge(&mut self) -> bool {
        let is_allowed = self.budget.as_mut().is_some_and(RetryBudget::spend);
        *if is_allowed { &mut self.counts.hedges } else { &mut self.counts.refused_by_budget } += 1;
        is_allowed
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        self.counts
    }

    #[must_use]
    pub fn hosts(&self) -> Vec<HostState> {
        let state = |host: &Host| HostState {
            host: host.name.clone(),
            in_flight: host.in_flight,
            is_down: host.is_down,
            limit: host.limit.as_ref().map(ConcurrencyLimit::limit),
            breaker: host.breaker.as_ref().map(Breaker::state),
            blocked_operations: host.operations.blocked()
                + host.targets.as_ref().map_or(0, Targets::blocked),
        };
        self.hosts.iter().map(state).collect()
    }

    /// How many retries are possible now. `None` if there is no budget.
    #[must_use]
    pub fn retries_left(&self) -> Option<u32> {
        self.budget.as_ref().map(RetryBudget::retries_left)
    }
}

fn budget(policy: &Policy) -> Option<RetryBudget> {
    let percent = policy.retry.as_ref()?.budget_percent;
    (percent > 0).then(|| RetryBudget::new(percent))
}

fn slow(policy: &Policy) -> Option<Quantile> {
    policy.hedge.as_ref().map(|hedge| Quantile::new(hedge.slower_than_percent))
}

#[cfg(test)]
mod tests {
    use super::{Attempt, BreakerState, Operation, Outcome, Refusal, Upstream};
    use crate::policy::{LimitPolicy, Policy};
    use crate::request::Request;
    use quorate_types::{Rng, Time};
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    const DEADLINE: Time = Time::from_millis(u64::MAX / 2_000_000);

    fn of(operation: Option<Operation>) -> Request {
        Request { operation, ..Request::default() }
    }

    fn names(names: &[&str]) -> Vec<Arc<str>> {
        names.iter().map(|name| Arc::from(*name)).collect()
    }

    fn upstream(hosts: &[&str]) -> Upstream {
        Upstream::new(Policy::default(), &names(hosts), Rng::new(1)).expect("valid")
    }

    fn begin(upstream: &mut Upstream, previous: Option<&Arc<str>>) -> Result<Attempt, Refusal> {
        upstream.admit(Time::from_millis(1), DEADLINE, Request::default(), previous)
    }

    #[test]
    fn hosts_get_equal_shares_and_a_stuck_one_gets_no_more() {
        let mut upstream = upstream(&["a", "b", "c"]);
        let mut counts: BTreeMap<Arc<str>, u32> = BTreeMap::new();
        for _ in 0..900 {
            let attempt = begin(&mut upstream, None).expect("there is capacity");
            *counts.entry(attempt.host.clone()).or_default() += 1;
            // Host `a` never responds.
            if &*attempt.host == "a" {
                drop(attempt);
            } else {
                upstream.on_end(Time::from_millis(1), attempt, Outcome::Succeeded);
            }
        }
        assert!(counts["a"] <= 18 && counts["b"].abs_diff(counts["c"]) < 150, "{counts:?}");
    }

    #[test]
    fn a_retry_goes_to_another_host_while_there_is_one() {
        let mut upstream = upstream(&["a", "b"]);
        for _ in 0..20 {
            let first = begin(&mut upstream, None).expect("there is capacity");
            let host = first.host.clone();
            upstream.on_end(Time::from_millis(1), first, Outcome::Canceled);
            let second = begin(&mut upstream, Some(&host)).expect("there is capacity");
            assert_ne!(second.host, host);
            upstream.on_end(Time::from_millis(1), second, Outcome::Canceled);
        }
    }

    #[test]
    fn a_host_that_fails_is_avoided() {
        let mut upstream = upstream(&["good", "bad"]);
        let mut failures = 0;
        for _ in 0..1_000 {
            let attempt = begin(&mut upstream, None).expect("one host works");
            let is_bad = &*attempt.host == "bad";
            failures += u32::from(is_bad);
            let outcome = if is_bad { Outcome::Failed } else { Outcome::Succeeded };
            upstream.on_end(Time::from_millis(1), attempt, outcome);
        }
        assert_eq!(failures, 20);
    }

    #[test]
    fn a_silent_host_keeps_few_callers_waiting() {
        let mut upstream = upstream(&["good", "silent"]);
        // One request every 100 ms, for ten seconds. Callers leave after two.
        let waited = (0..100).filter(|step| {
            let now = Time::from_millis(step * 100);
            let attempt =
                upstream.admit(now, DEADLINE, Request::default(), None).expect("there is capacity");
            let is_silent = &*attempt.host == "silent";
            let (took_ms, outcome) =
                if is_silent { (2_000, Outcome::Canceled) } else { (1, Outcome::Succeeded) };
            upstream.on_end(now + Duration::from_millis(took_ms), attempt, outcome);
            is_silent
        });
        assert!(waited.count() <= 6);
    }

    #[test]
    fn hosts_that_fail_their_check_are_avoided_unless_most_do() {
        let mut upstream = upstream(&["a", "b", "c"]);
        let mut used = |down: &[&str]| {
            let names = ["a", "b", "c"];
            for name in names {
                upstream.set_down(name, down.contains(&name));
            }
            let mut counts = names.map(|_| false);
            for _ in 0..100 {
                let attempt = begin(&mut upstream, None).expect("there is capacity");
                names
                    .iter()
                    .zip(&mut counts)
                    .for_each(|(name, used)| *used |= *attempt.host == **name);
                upstream.on_end(Time::from_millis(1), attempt, Outcome::Succeeded);
            }
            counts
        };
        assert_eq!(used(&["a"]), [false, true, true]);
        assert!(used(&["a", "b"])[2]);
        assert_eq!(used(&["a", "b", "c"]), [true; 3]);
        assert_eq!(used(&[]), [true; 3]);
    }

    #[test]
    fn a_reload_keeps_what_was_learned() {
        let mut upstream = upstream(&["a", "b"]);
        for _ in 0..200 {
            if let Ok(attempt) = begin(&mut upstream, None) {
                upstream.on_end(Time::from_millis(1), attempt, Outcome::Failed);
            }
        }
        let open = upstream.hosts();
        assert!(begin(&mut upstream, None).is_err());
        let limit = Some(LimitPolicy { max: 500, ..LimitPolicy::default() });
        upstream.set(Policy { limit, ..Policy::default() }, &names(&["b", "c"])).expect("valid");
        assert_eq!(upstream.hosts()[0], open[1]);
        assert_eq!(&*begin(&mut upstream, None).expect("c is new").host, "c");
        let harmful = Policy { timeout_ms: 1, ..Policy::default() };
        assert!(upstream.set(harmful, &names(&["b"])).is_err() && upstream.hosts().len() == 2);
    }

    /// A shop with a path that hangs, one that works, and one that is called rarely. Returns how
    /// many calls of each got a response, out of a hundred, a hundred and ten.
    fn shop() -> ([u32; 3], Upstream) {
        let mut upstream = upstream(&["a"]);
        let mut served = [0; 3];
        let mut hanging = Vec::new();
        for step in 0..1_000 {
            let now = Time::from_millis(step * 100);
            for (path, every) in [(0, 1), (1, 10), (2, 100)] {
                if step % every != 0 {
                    continue;
                }
                let operation = Some(Operation(path | path << 32));
                let Ok(attempt) = upstream.admit(now, DEADLINE, of(operation), None) else {
                    continue;
                };
                if path == 0 {
                    hanging.push((now + Duration::from_secs(5), attempt));
                } else {
                    served[path as usize] += 1;
                    upstream.on_end(now, attempt, Outcome::Succeeded);
                }
            }
            while hanging.first().is_some_and(|(end, _)| *end <= now) {
                let (end, attempt) = hanging.remove(0);
                upstream.on_end(end, attempt, Outcome::TimedOut);
            }
        }
        (served, upstream)
    }

    #[test]
    fn one_slow_path_does_not_take_down_the_others() {
        let (served, upstream) = shop();
        assert_eq!(served, [0, 100, 10]);
        let host = &upstream.hosts()[0];
        assert_eq!((host.breaker, host.blocked_operations), (Some(BreakerState::Closed), 1));
        assert!(host.limit >= Some(LimitPolicy::default().start), "{host:?}");
        assert!(upstream.counts().timed_out < 200, "{:?}", upstream.counts());
    }

    #[test]
    fn a_path_that_works_gets_calls_although_another_one_takes_the_whole_limit() {
        let mut upstream = upstream(&["a"]);
        let mut begin = |path: u64| {
            let operation = Some(Operation(path | path << 32));
            upstream.admit(Time::from_millis(1), DEADLINE, of(operation), None)
        };
        let hanging: Vec<_> = (0..200).map_while(|_| begin(0).ok()).collect();
        let working: Vec<_> = (0..200).map_while(|_| begin(1).ok()).collect();
        assert_eq!((hanging.len(), working.len()), (90, 25));
    }

    #[test]
    fn slow_uploads_leave_half_of_the_limit() {
        let mut upstream = upstream(&["a"]);
        let mut begin = |is_upload| {
            let request = Request { is_upload, ..Request::default() };
            upstream.admit(Time::from_millis(1), DEADLINE, request, None)
        };
        let uploads: Vec<_> = (0..200).map_while(|_| begin(true).ok()).collect();
        let others: Vec<_> = (0..200).map_while(|_| begin(false).ok()).collect();
        assert_eq!((uploads.len(), others.len()), (50, 40));
    }

    #[test]
    fn the_whole_host_is_blocked_if_most_paths_fail() {
        let mut upstream = upstream(&["a"]);
        let now = Time::from_millis(1);
        let mut call = |path: u64, outcome| {
            // Each path is called once.
            let operation = Some(Operation(path | path << 32));
            let attempt = upstream.admit(now, DEADLINE, of(operation), None);
            attempt.map(|attempt| upstream.on_end(now, attempt, outcome)).is_ok()
        };
        assert!(call(127, Outcome::Succeeded));
        let failed = (0..100).filter(|path| call(*path, Outcome::Failed)).count();
        assert_eq!(failed, 19);
        assert!(call(127, Outcome::Succeeded), "it works");
    }

    #[test]
    fn a_path_that_always_fails_leaves_retries_to_the_others() {
        let mut upstream = upstream(&["a"]);
        let now = Time::from_millis(1);
        let [fails, new] = [0, 1].map(|path| Some(Operation(path | path << 32)));
        for _ in 0..10 {
            let attempt =
                upstream.admit(now, DEADLINE, of(fails), None).expect("there is capacity");
            upstream.on_end(now, attempt, Outcome::Failed);
        }
        let mut retries = |operation| {
            (0..100)
                .filter(|_| upstream.retry(now, DEADLINE, 1, Outcome::Failed, operation).is_some())
                .count()
        };
        assert_eq!([retries(fails), retries(new)], [5, 5]);
    }

    #[test]
    fn the_budget_ends_retries_and_the_deadline_every_attempt() {
        let mut upstream = upstream(&["a"]);
        let now = Time::from_millis(1);
        let deadline = upstream.on_request(now, Some(Time::from_millis(5_000)));
        let retries = (0..100)
            .filter(|_| upstream.retry(now, deadline, 1, Outcome::Failed, None).is_some())
            .count();
        assert_eq!((retries, upstream.counts().refused_by_budget), (10, 90));
        assert_eq!(upstream.retry(now, deadline, 1, Outcome::Rejected, None), None);
        let refused = upstream.admit(deadline, deadline, Request::default(), None);
        assert_eq!(refused.err(), Some(Refusal::DeadlineExceeded));
    }
}
