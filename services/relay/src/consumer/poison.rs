//! Decides when a message on which a service fails becomes a dead letter.
//!
//! **Problem.** A service responds with 500 to a message that it can never handle, and to all
//! messages while its database is down. **Idea.** A message is given up if it fails for a minute,
//! unless others fail, too, and none is accepted.

use http::StatusCode;
use quorate_types::Time;
use std::time::Duration;

/// A message is repeated for this long by default.
const PATIENCE: Duration = Duration::from_secs(60);

/// What to do with a message that a service does not accept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Policy {
    /// There are no dead letters.
    Repeat,
    /// Give it up unless the service is down.
    UnlessDown,
    /// Give it up after this time, whatever the reason.
    After(Duration),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// Send it again, within this time.
    Repeat(Duration),
    Dead,
    /// The service fails for all messages that it gets. Later ones may show whether it is down.
    FailsForAll,
}

/// Whether the message may be the cause of a failure. Without a status, the service got it and did
/// not respond.
pub(super) fn may_be_to_blame(status: Option<StatusCode>) -> bool {
    let is_down =
        |status| [StatusCode::BAD_GATEWAY, StatusCode::SERVICE_UNAVAILABLE].contains(&status);
    status.is_none_or(|status| status.is_server_error() && !is_down(status))
}

/// The failed attempts of one message.
pub(super) struct Attempts {
    policy: Policy,
    /// Since when all attempts count.
    since: Option<Time>,
}

impl Attempts {
    pub fn new(policy: Policy) -> Attempts {
        Attempts { policy, since: None }
    }

    /// `fails_for_all`: the service got several messages, and has accepted none.
    pub fn on_failure(&mut self, now: Time, may_be_to_blame: bool, fails_for_all: bool) -> Verdict {
        let (limit, at_limit) = match self.policy {
            Policy::After(limit) => (limit, Verdict::Dead),
            Policy::UnlessDown if may_be_to_blame && fails_for_all => {
                (PATIENCE, Verdict::FailsForAll)
            }
            Policy::UnlessDown if may_be_to_blame => (PATIENCE, Verdict::Dead),
            Policy::UnlessDown | Policy::Repeat => {
                self.since = None;
                return Verdict::Repeat(Duration::MAX);
            }
        };
        match limit.saturating_sub(now.since(*self.since.get_or_insert(now))) {
            Duration::ZERO => at_limit,
            left => Verdict::Repeat(left),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Attempts, Duration, Policy, StatusCode, Time, Verdict, may_be_to_blame};

    /// Each attempt is a second and a status. Checks the verdict after the last one.
    fn check(policy: Policy, failures: &[(u64, u16)], fails_for_all: bool, expect: Verdict) {
        let mut attempts = Attempts::new(policy);
        let mut verdict = None;
        for (second, status) in failures {
            let now = Time::default() + Duration::from_secs(*second);
            let may_be_to_blame = may_be_to_blame(StatusCode::from_u16(*status).ok());
            verdict = Some(attempts.on_failure(now, may_be_to_blame, fails_for_all));
        }
        assert_eq!(verdict, Some(expect), "{policy:?} {failures:?}");
    }

    #[test]
    fn a_poison_message_is_given_up_and_an_outage_is_waited_for() {
        let within = |seconds| Verdict::Repeat(Duration::from_secs(seconds));
        let forever = Verdict::Repeat(Duration::MAX);
        check(Policy::UnlessDown, &[(0, 500), (59, 500)], false, within(1));
        check(Policy::UnlessDown, &[(0, 500), (60, 500)], false, Verdict::Dead);
        check(Policy::UnlessDown, &[(0, 0), (60, 504)], false, Verdict::Dead);
        check(Policy::UnlessDown, &[(0, 500), (60, 500)], true, Verdict::FailsForAll);
        check(Policy::UnlessDown, &[(0, 500), (30, 503), (60, 500)], false, within(60));
        for status in [409, 429, 502, 503] {
            check(Policy::UnlessDown, &[(0, status), (3600, status)], false, forever);
        }
        check(Policy::After(Duration::from_secs(5)), &[(0, 503), (5, 503)], true, Verdict::Dead);
        check(Policy::Repeat, &[(0, 500), (3600, 500)], false, forever);
    }
}
