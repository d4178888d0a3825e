//! One host of an upstream: its breakers, its limit, and the calls that it is working on.
//!
//! The host has a breaker, and so has each [`crate::Operation`]. The host's breaker refuses
//! operations that do not succeed at the moment, if most others fail or the host cannot be reached.
//! A [`crate::Target`] that keeps failing counts once for both, and gets its own breaker.

use crate::breaker::{Breaker, Permit};
use crate::limit::ConcurrencyLimit;
use crate::operations::{HealthSignal, OperationPermit, Operations};
use crate::outcome::{Outcome, Refusal};
use crate::policy::Policy;
use crate::request::{Blame, Request};
use crate::targets::{TargetPermit, Targets};
use crate::unresponsive::SilenceState;
use quorate_types::{Rng, Time};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(crate) struct Host {
    /// Unique, also over changes of the list of hosts.
    pub(crate) id: u64,
    pub(crate) name: Arc<str>,
    pub(crate) in_flight: u32,
    /// The calls in flight whose clients are still sending, or were when the calls began.
    uploads: u32,
    /// It fails its health check.
    pub(crate) is_down: bool,
    pub(crate) silence: SilenceState,
    pub(crate) breaker: Option<Breaker>,
    pub(crate) operations: Operations,
    /// `None` if there is no breaker.
    pub(crate) targets: Option<Targets>,
    pub(crate) limit: Option<ConcurrencyLimit>,
}

/// The permission for a call.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct HostPermit {
    is_upload: bool,
    blame: Blame,
    /// From the breaker of the host.
    host: Option<Permit>,
    operation: Option<OperationPermit>,
    target: Option<TargetPermit>,
}

impl Host {
    pub(crate) fn new(id: u64, name: Arc<str>, policy: &Policy) -> Host {
        let breaker = policy.breaker.clone().map(Breaker::new);
        let limit = policy.limit.clone().map(ConcurrencyLimit::new);
        let operations = Operations::new(policy.breaker.clone());
        Host {
            id,
            name,
            in_flight: 0,
            uploads: 0,
            is_down: false,
            silence: SilenceState::default(),
            breaker,
            operations,
            targets: policy.breaker.clone().map(Targets::new),
            limit,
        }
    }

    /// Applies a new policy, and keeps the state.
    pub(crate) fn set_policy(&mut self, policy: &Policy) {
        match (&mut self.breaker, &policy.breaker) {
            (Some(breaker), Some(policy)) => breaker.set_policy(policy.clone()),
            (breaker, policy) => *breaker = policy.clone().map(Breaker::new),
        }
        self.operations.set_policy(policy.breaker.clone());
        match (&mut self.targets, &policy.breaker) {
            (Some(targets), Some(policy)) => targets.set_policy(policy.clone()),
            (targets, policy) => *targets = policy.clone().map(Targets::new),
        }
        match (&mut self.limit, &policy.limit) {
            (Some(limit), Some(policy)) => limit.set_policy(policy.clone()),
            (limit, policy) => *limit = policy.clone().map(ConcurrencyLimit::new),
        }
    }

    pub(crate) fn admit(&mut self, now: Time, request: Request) -> Result<HostPermit, Refusal> {
        let Request { priority, operation, is_upload, blame } = request;

        // The limit first: a breaker that tries a host again must not lose its trial to the limit.
        if let Some(limit) =
            self.limit.as_ref().filter(|limit| !limit.allows(self.in_flight, priority))
        {
            let limit = limit.limit();
            // If one operation fills the limit, the others may exceed it, up to twice the limit.
            let is_exempt = |operation| self.operations.is_crowded_out(operation, limit);
            if self.in_flight >= 2 * limit || !operation.is_some_and(is_exempt) {
                return Err(Refusal::Overloaded);
            }
        }
        // A slow client can make an upload last for long. Other requests keep half of the limit.
        let is_full = |limit: &ConcurrencyLimit| self.uploads * 2 >= limit.limit();
        if is_upload && self.limit.as_ref().is_some_and(is_full) {
            return Err(Refusal::Overloaded);
        }

        let target = if let Blame::Target(target) = blame { Some(target) } else { None };
        let own = target.and_then(|target| self.targets.as_ref()?.refusal(now, target));
        let own = own.or_else(|| self.operations.refusal(now, operation?));
        // An operation whose calls succeed is exempt from the breaker of the host.
        let refusal = own.or_else(|| {
            let refusal = self.breaker.as_ref()?.refusal(now)?;
            let works =
                operation.is_some_and(|operation| self.operations.is_healthy(now, operation));
            (!works).then_some(refusal)
        });
        if let Some(retry_after) = refusal {
            return Err(Refusal::BreakerOpen { retry_after });
        }

        let permit = HostPermit {
            is_upload,
            blame,
            host: self.breaker.as_mut().and_then(|breaker| breaker.admit(now).ok()),
            operation: operation.map(|operation| self.operations.admit(now, operation)),
            target: self
                .targets
                .as_mut()
                .zip(target)
                .map(|(targets, target)| targets.admit(now, target)),
        };

        self.in_flight += 1;
        self.uploads += u32::from(is_upload);
        self.silence.on_start(now);
        if let Some(limit) = &mut self.limit {
            limit.on_start(self.in_flight);
        }
        Ok(permit)
    }

    /// Ends a call that began at `started`. `is_repeated` if the same request has failed here
    /// before.
    pub(crate) fn on_end(
        &mut self,
        now: Time,
        started: Time,
        permit: HostPermit,
        outcome: Outcome,
        is_repeated: bool,
        rng: &mut Rng,
    ) {
        self.in_flight -= 1;
        self.uploads -= u32::from(permit.is_upload);
        self.silence.on_end(now, started, outcome);

        let has_failed = match outcome {
            Outcome::Succeeded => Some(false),
            // One bad request that is sent three times is one failure.
            Outcome::Failed | Outcome::Unreached | Outcome::Disconnected | Outcome::TimedOut => {
                (!is_repeated).then_some(true)
            }
            // A host that sheds some load still does the rest. The limit deals with that.
            Outcome::Rejected | Outcome::Canceled => None,
        };
        let has_failed = self.without_repetitions(now, permit, outcome, has_failed, rng);

        let is_target_blocked = self
            .targets
            .as_ref()
            .zip(permit.target)
            .is_some_and(|(targets, permit)| targets.is_blocked(permit));
        let is_rejected_alone = self
            .targets
            .as_mut()
            .zip(permit.target)
            .is_some_and(|(targets, permit)| targets.is_rejected_alone(now, permit, outcome));

        // Early errors are no sign of speed.
        let is_overloaded = match outcome {
            Outcome::Failed | Outcome::Unreached | Outcome::Disconnected | Outcome::Canceled => {
                None
            }
            // A target that hangs would lower the limit with every probe, until its probes fill it.
            Outcome::TimedOut if is_target_blocked => None,
            Outcome::Rejected if is_rejected_alone => None,
            Outcome::TimedOut | Outcome::Rejected => Some(true),
            Outcome::Succeeded => Some(false),
        };

        let evidence = permit
            .operation
            .map(|permit| self.operations.on_end(now, permit, has_failed, is_overloaded, rng));
        let HealthSignal { is_vote, is_overloaded_alone } =
            evidence.unwrap_or(HealthSignal { is_vote: true, is_overloaded_alone: false });

        // All operations share the limit, so the overload of a single one does not lower it.
        if let Some((limit, is_overloaded)) =
            self.limit.as_mut().zip(is_overloaded.filter(|_| !is_overloaded_alone))
        {
            limit.on_end(now, now.since(started), is_overloaded);
        }

        // A failure that is blamed on the operation does not count against the host.
        let is_vote =
            is_vote && (permit.blame != Blame::Operation || outcome == Outcome::Succeeded);
        if let (Some(breaker), Some(permit)) = (&mut self.breaker, permit.host) {
            // Whether a host can be reached does not depend on the operation.
            let counts = is_vote || outcome == Outcome::Unreached;
            breaker.on_end(now, permit, has_failed.filter(|_| counts), rng);
        }
    }

    /// Records the result of a call for its target. Returns what counts for the breakers of the
    /// operation and the host: `has_failed`, or `None` if the target has only failed once more.
    fn without_repetitions(
        &mut self,
        now: Time,
        permit: HostPermit,
        outcome: Outcome,
        has_failed: Option<bool>,
        rng: &mut Rng,
    ) -> Option<bool> {
        let operation = permit.operation.map(|permit| permit.operation);
        if let Some((operation, has_failed)) = operation.zip(has_failed) {
            self.operations.on_result(now, operation, has_failed);
        }
        let Some((targets, permit)) = self.targets.as_mut().zip(permit.target) else {
            return has_failed;
        };

        // Whether a host can be reached does not depend on the target.
        let has_target_failed = has_failed.filter(|_| outcome != Outcome::Unreached);
        let is_operation_failing = has_target_failed == Some(true)
            && operation.is_none_or(|operation| self.operations.fails_too_often(now, operation, 1));
        let is_repetition =
            targets.on_end(now, permit, has_target_failed, is_operation_failing, rng);
        has_failed.filter(|_| !is_repetition)
    }
}
