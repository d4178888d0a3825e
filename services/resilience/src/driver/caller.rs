//! Makes attempts until one succeeds or the policies end it.

use crate::driver::timers::Timers;
use crate::driver::upload::Upload;
use crate::{
    Attempt, Blame, InvalidPolicy, Operation, Outcome, Policy, Priority, Refusal, Request, Target,
    Upstream,
};
use quorate_types::{Lock, Rng, Time};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Calls one upstream. All tasks that call the same upstream share one of these.
#[derive(Debug)]
pub struct Caller {
    upstream: Mutex<Upstream>,
    /// For the ends of attempts.
    timers: Timers,
    /// For the beginnings of second attempts, which come much earlier.
    hedge_timers: Timers,
    /// The start of its clock.
    started: Instant,
}

/// What the policies need to know about a request.
#[derive(Clone, Default, Debug)]
pub struct Options {
    /// After that, nobody waits for the response. If an attempt gets less time because of it, a
    /// timeout does not count against the upstream.
    pub deadline: Option<Instant>,
    pub priority: Priority,
    pub repeat: Repeat,
    /// Calls of one operation do not open the breaker for others. Without it, all calls fail
    /// together.
    pub operation: Option<Operation>,
    /// Repeated failures of one target do not open the breaker for the rest of its operation.
    pub target: Option<Target>,
    /// Set if the request's body is still arriving. Such a request has no time limit as a whole,
    /// except `deadline`.
    pub upload: Option<Arc<Upload>>,
}

impl Options {
    fn request(&self) -> Request {
        let is_upload = self.upload.is_some();
        let blame = self.target.map_or(Blame::Host, Blame::Target);
        Request { priority: self.priority, operation: self.operation, is_upload, blame }
    }
}

/// Whether a request may be sent again.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Repeat {
    /// It has the same effect however often it arrives.
    #[default]
    Always,
    /// It must not take effect twice.
    IfUnreached,
    /// It cannot be sent again, because a part of it is gone.
    Never,
}

/// One attempt of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Try {
    /// Where to send it.
    pub host: Arc<str>,
    /// From 1.
    pub number: u32,
    /// The attempt is given up then. Pass it on, so that the upstream stops working at the same
    /// time.
    pub deadline: Instant,
    /// How long that is from now.
    pub time_left: Duration,
    /// Whether there can be another attempt. Otherwise, this one needs no copy of the request.
    pub may_repeat: bool,
}

/// Why there is no response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoResponse {
    /// The request was not sent.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// It was sent. Whether it took effect is unknown.
    #[error("the upstream did not respond in time")]
    TimedOut,
}

impl Caller {
    /// `seed` decides the random part of pauses, and which hosts are chosen. Callers of the same
    /// upstream need different ones.
    ///
    /// # Errors
    /// If the policy would do harm, or there is no host.
    pub fn new(policy: Policy, hosts: &[Arc<str>], seed: u64) -> Result<Caller, InvalidPolicy> {
        let upstream = Mutex::new(Upstream::new(policy, hosts, Rng::new(seed))?);
        let timers = Timers::default();
        let hedge_timers = Timers::default();
        Ok(Caller { upstream, timers, hedge_timers, started: Instant::now() })
    }

    /// The state of the policies. Hold it only for a moment: calls wait for it.
    pub fn upstream(&self) -> MutexGuard<'_, Upstream> {
        self.upstream.hold()
    }

    /// Makes attempts until one succeeds, or no policy allows another one. Returns the last
    /// response.
    ///
    /// # Errors
    /// If there was no response at all.
    pub async fn call<T, F>(
        &self,
        options: Options,
        mut attempt: impl FnMut(Try) -> F,
    ) -> Result<T, NoResponse>
    where
        F: Future<Output = (T, Outcome)>,
    {
        let now = Instant::now();
        let mut call = {
            let mut upstream = self.upstream();
            let callers = options.deadline.map(|deadline| self.time(deadline));
            let deadline = upstream.on_request(self.time(now), callers);
            let may_repeat = options.repeat != Repeat::Never && upstream.can_repeat();
            let is_callers_deadline = callers == Some(deadline);
            Attempts {
                deadline,
                is_callers_deadline,
                options: &options,
                may_repeat,
                attempts: 0,
                counted: 0,
                unreached: Vec::new(),
            }
        };

        let first = self.admit(now, None, &mut call)?;
        let mut sent = self.send(&mut attempt, now, first, &mut call);
        loop {
            // A hedge runs while the first attempt may still take effect, so it needs a request
            // that can always be repeated.
            let slow = match options.repeat {
                Repeat::Always if call.may_repeat => self.upstream().hedge_after(),
                _ => None,
            };
            let Ended { response, outcome, host } = match slow {
                None => sent.end().await,
                Some(slow) => {
                    let host = sent.host();
                    let second = || {
                        let now = Instant::now();
                        let admitted = self.admit(now, Some(&host), &mut call)?;
                        Ok(self.send(&mut attempt, now, admitted, &mut call))
                    };
                    // Boxed, so that the future of a call without hedges is small.
                    Box::pin(self.hedged(sent, slow, second)).await
                }
            };

            let may_help = match options.repeat {
                _ if outcome == Outcome::Succeeded || !call.may_repeat => false,
                Repeat::IfUnreached => outcome == Outcome::Unreached,
                Repeat::Always | Repeat::Never => true,
            };
            if !may_help {
                return response;
            }

            let Some(admitted) = self.next(outcome, host, &mut call).await else { return response };
            sent = self.send(&mut attempt, Instant::now(), admitted?, &mut call);
        }
    }

    /// The failover or the retry after an attempt on `host`. Returns `None` if the request ends
    /// with that attempt.
    async fn next(
        &self,
        outcome: Outcome,
        host: Arc<str>,
        call: &mut Attempts<'_>,
    ) -> Option<Result<Attempt, Refusal>> {
        let now = self.now();
        let options = call.options;
        if outcome == Outcome::Unreached {
            call.unreached.push(host.clone());
            let other =
                self.upstream().fail_over(now, call.deadline, options.request(), &call.unreached);
            if other.is_some() {
                return other;
            }
        }
        let pause =
            self.upstream().retry(now, call.deadline, call.counted, outcome, options.operation)?;
        sleep(pause).await;
        // If it is refused, the reason why the first attempts failed says more.
        self.admit(Instant::now(), Some(&host), call).ok().map(Ok)
    }

    /// Asks the policies for an attempt. `previous` is the host of the one that failed.
    fn admit(
        &self,
        now: Instant,
        previous: Option<&Arc<str>>,
        call: &mut Attempts<'_>,
    ) -> Result<Attempt, Refusal> {
        let admitted = self.upstream().admit(
            self.time(now),
            call.deadline,
            call.options.request(),
            previous,
        )?;
        call.counted += 1;
        Ok(admitted)
    }

    /// Begins an attempt.
    fn send<F>(
        &self,
        attempt: &mut impl FnMut(Try) -> F,
        now: Instant,
        admitted: Attempt,
        call: &mut Attempts<'_>,
    ) -> Sent<'_, F> {
        let Options { deadline: latest, upload, .. } = call.options;
        call.attempts += 1;
        let host = admitted.host.clone();
        let time_left = admitted.timeout;
        let deadline = now + time_left;
        let in_flight = InFlight { caller: self, attempt: Some(admitted) };
        if let Some(upload) = upload {
            upload.on_start(time_left);
        }
        let number = call.attempts;
        let may_repeat = call.may_repeat;
        let response = attempt(Try { host, number, deadline, time_left, may_repeat });
        let is_cut_short = call.is_callers_deadline && self.time(deadline) >= call.deadline;
        let upload = upload.clone().map(|upload| (upload, *latest));
        Sent { deadline, is_cut_short, upload, in_flight, response }
    }

    /// Waits for an attempt. If that takes longer than `slow`, makes a second one, and returns the
    /// first success.
    async fn hedged<'a, T, F: Future<Output = (T, Outcome)>>(
        &self,
        first: Sent<'a, F>,
        slow: Duration,
        second: impl FnOnce() -> Result<Sent<'a, F>, Refusal>,
    ) -> Ended<T> {
        let mut first = pin!(first.end());
        let is_slow_at = Instant::now() + slow;
        if let Some(ended) = self.hedge_timers.wait_until(is_slow_at, first.as_mut()).await {
            return ended;
        }
        if !self.upstream().hedge() {
            return first.await;
        }
        let Ok(second) = second() else { return first.await };
        let mut second = pin!(second.end());
        // When this returns, the other attempt is canceled.
        tokio::select! {
            ended = first.as_mut() => if ended.outcome == Outcome::Succeeded { ended } else { second.await },
            ended = second.as_mut() => if ended.outcome == Outcome::Succeeded { ended } else { first.await },
        }
    }

    /// Waits for the response to a request while its body is sent. Returns `None` if the upload is
    /// stuck, or at the `latest` time.
    async fn response_to<T>(
        &self,
        upload: &Upload,
        latest: Option<Instant>,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let mut response = pin!(response);
        loop {
            let deadline = upload.deadline();
            let deadline = latest.map_or(deadline, |latest| deadline.min(latest));
            if deadline <= Instant::now() {
                return None;
            }
            if let Some(response) = self.timers.wait_until(deadline, response.as_mut()).await {
                return Some(response);
            }
        }
    }

    fn now(&self) -> Time {
        self.time(Instant::now())
    }

    fn time(&self, instant: Instant) -> Time {
        Time::default() + instant.saturating_duration_since(self.started)
    }
}

/// A request with all its attempts.
struct Attempts<'a> {
    deadline: Time,
    /// Whether the policy would have allowed more time.
    is_callers_deadline: bool,
    options: &'a Options,
    may_repeat: bool,
    attempts: u32,
    /// The attempts without the failovers. The retry policy limits these.
    counted: u32,
    /// The hosts to which there was no connection.
    unreached: Vec<Arc<str>>,
}

/// The result of an attempt.
struct Ended<T> {
    response: Result<T, NoResponse>,
    outcome: Outcome,
    host: Arc<str>,
}

/// An attempt that was begun.
struct Sent<'a, F> {
    deadline: Instant,
    /// It has less time than the policy gives, because the caller does not wait longer.
    is_cut_short: bool,
    /// The rest of the request, and how long the caller waits in any case.
    upload: Option<(Arc<Upload>, Option<Instant>)>,
    in_flight: InFlight<'a>,
    response: F,
}

impl<T, F: Future<Output = (T, Outcome)>> Sent<'_, F> {
    fn host(&self) -> Arc<str> {
        self.in_flight.attempt.as_ref().expect("it has not ended").host.clone()
    }

    async fn end(self) -> Ended<T> {
        let host = self.host();
        let Sent { deadline, mut is_cut_short, upload, mut in_flight, response } = self;
        let caller = in_flight.caller;
        let upload = upload.as_ref();
        let response = match upload {
            None => caller.timers.wait_until(deadline, response).await,
            Some((upload, latest)) => {
                // Boxed, so that the future of a call without an upload is small.
                let response = Box::pin(caller.response_to(upload, *latest, response)).await;
                is_cut_short = latest.is_some_and(|latest| Instant::now() >= latest);
                in_flight
                    .attempt
                    .as_mut()
                    .expect("it has not ended")
                    .on_sent(caller.time(upload.moved_at()));
                response
            }
        };
        let (response, outcome) = match response {
            Some((response, outcome)) => (Ok(response), outcome),
            None => (Err(NoResponse::TimedOut), Outcome::TimedOut),
        };
        let outcome = match outcome {
            Outcome::Succeeded => outcome,
            Outcome::TimedOut if is_cut_short => Outcome::Canceled,
            _ if upload.is_some_and(|(upload, _)| upload.is_owed()) => Outcome::Canceled,
            _ => outcome,
        };
        in_flight.end(outcome);
        Ended { response, outcome, host }
    }
}

/// Ends the attempt even if the caller leaves.
struct InFlight<'a> {
    caller: &'a Caller,
    attempt: Option<Attempt>,
}

impl InFlight<'_> {
    fn end(mut self, outcome: Outcome) {
        self.finish(outcome);
    }

    fn finish(&mut self, outcome: Outcome) {
        if let Some(attempt) = self.attempt.take() {
            self.caller.upstream().on_end(self.caller.now(), attempt, outcome);
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.finish(Outcome::Canceled);
    }
}

#[cfg(test)]
mod tests {
    use super::{Caller, NoResponse, Options, Repeat, Upload};
    use crate::{HedgePolicy, LimitPolicy, Outcome, Policy, Refusal};
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::time::{Instant, sleep};

    fn caller() -> Caller {
        Caller::new(Policy::default(), &["db".into()], 1).expect("valid")
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_request_is_sent_again() {
        let caller = caller();
        let response = caller.call(Options::default(), async |attempt| match attempt.number {
            1 => ("bad", Outcome::Failed),
            _ => ("good", Outcome::Succeeded),
        });
        assert_eq!(response.await, Ok("good"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_repeated_only_if_it_may_be() {
        for (repeat, outcome, expect) in [
            (Repeat::Always, Outcome::Failed, 3),
            (Repeat::Always, Outcome::Rejected, 1),
            (Repeat::IfUnreached, Outcome::Failed, 1),
            (Repeat::IfUnreached, Outcome::Unreached, 3),
            (Repeat::Never, Outcome::Unreached, 1),
        ] {
            let caller = caller();
            let options = Options { repeat, ..Options::default() };
            assert_eq!(
                caller.call(options, async |attempt| (attempt.number, outcome)).await,
                Ok(expect)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_is_sent_to_a_second_host() {
        let policy = Policy { hedge: Some(HedgePolicy::default()), ..Policy::default() };
        let caller = Caller::new(policy, &["a".into(), "b".into()], 1).expect("valid");
        let call = async |slow_ms, repeat| {
            let start = Instant::now();
            let options = Options { repeat, ..Options::default() };
            let response = caller.call(options, async |attempt| {
                sleep(Duration::from_millis(if attempt.number == 1 { slow_ms } else { 10 })).await;
                (attempt.host, Outcome::Succeeded)
            });
            response.await.expect("a response");
            start.elapsed()
        };
        for _ in 0..100 {
            call(10, Repeat::Always).await;
        }
        assert!(call(1_000, Repeat::Always).await < Duration::from_millis(50));
        assert_eq!(call(1_000, Repeat::IfUnreached).await, Duration::from_millis(1_000));
        let counts = caller.upstream().counts();
        assert_eq!((counts.hedges, counts.canceled), (1, 1), "{counts:?}");
        assert!(caller.upstream().hosts().iter().all(|host| host.in_flight == 0));
        // If everything is slow, the budget ends the hedges.
        for _ in 0..100 {
            call(1_000, Repeat::Always).await;
        }
        assert!(caller.upstream().counts().hedges <= 21);
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_beyond_the_deadline() {
        let caller = caller();
        let start = Instant::now();
        let options =
            Options { deadline: Some(start + Duration::from_millis(70)), ..Options::default() };
        let response = caller.call(options, async |_| {
            sleep(Duration::from_secs(60)).await;
            ((), Outcome::Succeeded)
        });
        assert_eq!(response.await, Err(NoResponse::TimedOut));
        assert_eq!(start.elapsed(), Duration::from_millis(70));
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_may_take_long_but_must_not_get_stuck() {
        let second = Duration::from_secs(1);
        // The body takes 60 s. Then the upstream responds after the given number of seconds.
        for (responses_after_s, deadline_s, expect) in [
            (4, None, Ok(64)),
            (6, None, Err((65, Outcome::TimedOut))),
            (4, Some(30), Err((30, Outcome::Canceled))),
        ] {
            let caller = caller();
            let start = Instant::now();
            let upload = Arc::new(Upload::default());
            let deadline = deadline_s.map(|s| start + second * s);
            let options = Options {
                repeat: Repeat::Never,
                deadline,
                upload: Some(upload.clone()),
                ..Options::default()
            };
            let response = caller.call(options, async |_| {
                // The client pauses for longer than an attempt may take.
                upload.on_owed();
                sleep(second * 20).await;
                for _ in 0..20 {
                    sleep(second * 2).await;
                    upload.on_chunk(0);
                }
                sleep(second * responses_after_s).await;
                ((), Outcome::Succeeded)
            });
            let response = response.await.map(|()| start.elapsed().as_secs());
            let counts = caller.upstream().counts();
            let outcome = if counts.timed_out > 0 { Outcome::TimedOut } else { Outcome::Canceled };
            assert_eq!(response.map_err(|_| (start.elapsed().as_secs(), outcome)), expect);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn faults_of_callers_do_not_open_the_breaker() {
        let caller = caller();
        for _ in 0..100 {
            let deadline = Some(Instant::now() + Duration::from_millis(5));
            let hurried = caller.call(Options { deadline, ..Options::default() }, async |_| {
                std::future::pending::<()>().await;
                ((), Outcome::Succeeded)
            });
            assert_eq!(hurried.await, Err(NoResponse::TimedOut));
            let upload = Upload::default();
            upload.on_owed();
            let options = Options {
                repeat: Repeat::Never,
                upload: Some(Arc::new(upload)),
                ..Options::default()
            };
            assert_eq!(caller.call(options, async |_| ((), Outcome::Failed)).await, Ok(()));
        }
        assert_eq!(caller.upstream().counts().canceled, 200);
        // The same timeout counts if the policy sets it.
        let options = Options {
            deadline: Some(Instant::now() + Duration::from_secs(60)),
            ..Options::default()
        };
        let stuck = caller.call(options, async |_| {
            std::future::pending::<()>().await;
            ((), Outcome::Succeeded)
        });
        assert_eq!(stuck.await, Err(NoResponse::TimedOut));
        assert!(caller.upstream().counts().timed_out > 0);
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_leave_are_not_in_flight() {
        let caller = caller();
        let call = caller.call(Options::default(), async |_| {
            std::future::pending::<()>().await;
            ((), Outcome::Succeeded)
        });
        assert!(tokio::time::timeout(Duration::from_millis(10), call).await.is_err());
        assert_eq!(caller.upstream().hosts()[0].in_flight, 0);
        assert_eq!(caller.upstream().counts().canceled, 1);
    }

    /// Only the host `0` works.
    async fn call_hosts(
        caller: &Caller,
        repeat: Repeat,
        others: Outcome,
    ) -> Result<bool, NoResponse> {
        let response = caller.call(Options { repeat, ..Options::default() }, async |attempt| {
            if &*attempt.host == "0" { (true, Outcome::Succeeded) } else { (false, others) }
        });
        response.await
    }

    fn with_hosts(count: u32, policy: Policy) -> Caller {
        let hosts: Vec<Arc<str>> = (0..count).map(|number| number.to_string().into()).collect();
        Caller::new(policy, &hosts, 1).expect("valid")
    }

    #[tokio::test(start_paused = true)]
    async fn dead_hosts_cost_no_request_at_any_rate() {
        let without_retries = Policy { retry: None, ..Policy::default() };
        for (hosts, policy, repeat, others) in [
            (2, Policy::default(), Repeat::IfUnreached, Outcome::Unreached),
            (9, Policy::default(), Repeat::IfUnreached, Outcome::Unreached),
            (9, without_retries, Repeat::Always, Outcome::Unreached),
            (2, Policy::default(), Repeat::Always, Outcome::Disconnected),
        ] {
            for pause_ms in [0, 100, 60_000] {
                let caller = with_hosts(hosts, policy.clone());
                for _ in 0..150 {
                    let response = call_hosts(&caller, repeat, others).await;
                    assert_eq!(
                        response,
                        Ok(true),
                        "{hosts} hosts, {others:?}, every {pause_ms} ms"
                    );
                    sleep(Duration::from_millis(pause_ms)).await;
                }
                let counts = caller.upstream().counts();
                assert_eq!((counts.succeeded, counts.refused_by_budget), (150, 0));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_budget_holds_if_all_hosts_are_dead() {
        for (outcome, expect_max) in
            [(Outcome::Unreached, 300 + 20), (Outcome::Disconnected, 100 + 21)]
        {
            let caller = with_hosts(3, Policy { breaker: None, ..Policy::default() });
            for _ in 0..100 {
                assert_eq!(caller.call(Options::default(), async |_| ((), outcome)).await, Ok(()));
            }
            let counts = caller.upstream().counts();
            assert!(counts.attempts <= expect_max && counts.refused_by_budget > 0, "{counts:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_refused_if_the_only_live_host_is_busy() {
        let limit = Some(LimitPolicy { start: 2, ..LimitPolicy::default() });
        let caller = with_hosts(2, Policy { limit, ..Policy::default() });
        let request = Options::default().request();
        let now = caller.now();
        let dead = ["1".into()];
        let deadline = now + Duration::from_secs(1);
        while let Some(Ok(busy)) = caller.upstream().fail_over(now, deadline, request, &dead) {
            drop(busy);
        }
        let response = call_hosts(&caller, Repeat::Always, Outcome::Unreached).await;
        assert_eq!(response, Err(Refusal::Overloaded.into()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_upstream_has_time_to_read_what_waits_in_buffers() {
        for (len_bytes, expect_s) in [(0, 5), (128 << 10, 15), (1 << 30, 65)] {
            let caller = caller();
            let start = Instant::now();
            let upload = Arc::new(Upload::default());
            let options = Options {
                repeat: Repeat::Never,
                upload: Some(upload.clone()),
                ..Options::default()
            };
            let response = caller.call(options, async |_| {
                upload.on_chunk(len_bytes);
                std::future::pending::<((), Outcome)>().await
            });
            assert_eq!(
                (response.await, start.elapsed().as_secs()),
                (Err(NoResponse::TimedOut), expect_s)
            );
        }
    }
}
