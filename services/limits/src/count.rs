//! The generic cell rate algorithm (GCRA).
//!
//! A counter is a single number: the time at which the next request would be due if all came at
//! even intervals. A request is admitted if it comes no earlier than the burst allows.

use crate::rules::Limit;
use quorate_types::Time;
use std::time::Duration;

/// Machines whose clocks differ by up to this time can share a counter.
const CLOCK_SKEW_MAX_NS: u64 = 10_000_000_000;

/// The result of counting a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Count {
    pub is_admitted: bool,
    /// How many more requests would be admitted now.
    pub left: u32,
    /// When all of the limit is available again.
    pub reset: Duration,
    /// For a refused request, when it is admitted at the earliest. `None` if it costs more than the
    /// limit ever has.
    pub retry: Option<Duration>,
}

impl Limit {
    /// Counts a request that costs `tokens`, if the next one is due at `due`. Returns when the one
    /// after it is due. A counter that is too far ahead is reset to a limit that is used up: the
    /// limit was raised, or a clock was set back.
    #[must_use]
    pub fn count(&self, now: Time, due: Time, tokens: u32) -> (Count, Time) {
        self.count_share(now, due, tokens, 1)
    }

    /// Counts a request on one of `nodes` that share the limit evenly.
    pub(crate) fn count_share(
        &self,
        now: Time,
        due: Time,
        tokens: u32,
        nodes: u32,
    ) -> (Count, Time) {
        let unit_ns = u64::try_from(self.unit.duration().as_nanos()).unwrap_or(u64::MAX);
        let even_ns = (unit_ns / u64::from(self.requests_per_unit)).max(1);
        let interval_ns = even_ns.saturating_mul(nodes.max(1).into());
        // Each node can admit at least one.
        let tolerance_ns = even_ns.saturating_mul(self.burst().into()).max(interval_ns);
        let cost_ns = interval_ns.saturating_mul(tokens.into());
        let queued_ns = due.0.saturating_sub(now.0);
        let is_too_far = queued_ns > tolerance_ns.saturating_add(CLOCK_SKEW_MAX_NS);
        let queued_ns = if is_too_far { tolerance_ns } else { queued_ns };
        let early_ns = queued_ns.saturating_add(cost_ns).saturating_sub(tolerance_ns);
        let is_admitted = early_ns == 0;
        let queued_ns = if is_admitted { queued_ns + cost_ns } else { queued_ns };
        let left = tolerance_ns.saturating_sub(queued_ns) / interval_ns;
        let count = Count {
            is_admitted,
            left: u32::try_from(left).unwrap_or(u32::MAX),
            reset: Duration::from_nanos(queued_ns),
            retry: (!is_admitted && cost_ns <= tolerance_ns)
                .then_some(Duration::from_nanos(early_ns)),
        };
        let is_changed = (is_admitted && tokens > 0) || is_too_far;
        (count, if is_changed { Time(now.0.saturating_add(queued_ns)) } else { due })
    }
}

#[cfg(test)]
mod tests {
    use super::Count;
    use crate::rules::Limit;
    use quorate_types::Time;
    use std::time::Duration;

    #[test]
    fn a_burst_and_then_even_intervals() {
        let limit = r#"{"unit": "second", "requests_per_unit": 10, "burst": 2}"#;
        let limit: Limit = serde_json::from_str(limit).expect("valid");
        let mut due = Time::default();
        let start = Time::from_millis(5_000);
        let mut check = |after_ms, tokens, expect: Result<u32, Option<u64>>| {
            let now = start + Duration::from_millis(after_ms);
            let (count, next) = limit.count(now, due, tokens);
            due = next;
            let Count { is_admitted, left, retry, .. } = count;
            let retry_ms = retry.map(|retry| retry.as_millis() as u64);
            assert_eq!(
                if is_admitted { Ok(left) } else { Err(retry_ms) },
                expect,
                "after {after_ms} ms"
            );
        };
        check(0, 1, Ok(1));
        check(0, 1, Ok(0));
        check(0, 1, Err(Some(100)));
        check(99, 1, Err(Some(1)));
        check(100, 1, Ok(0));
        check(1_000, 3, Err(None));
        check(1_000, 2, Ok(0));
    }

    #[test]
    fn a_raised_limit_applies_at_once() {
        let limit = |unit: &str, requests: u32| -> Limit {
            let limit = format!(r#"{{"unit": "{unit}", "requests_per_unit": {requests}}}"#);
            serde_json::from_str(&limit).expect("valid")
        };
        let now = Time::from_millis(1);
        let raised = limit("minute", 1000);
        let (_, due) = limit("day", 2).count(now, Time::default(), 2);
        let (count, due) = raised.count(now, due, 1);
        assert_eq!(count.retry, Some(Duration::from_millis(60)), "a minute's requests are used up");
        let (count, due) = raised.count(now + Duration::from_millis(60), due, 1);
        assert!(count.is_admitted);
        // Another machine, whose clock is ten seconds ahead, has counted. It keeps its requests.
        let (_, ahead) = raised.count(now + Duration::from_secs(10), due, 1000);
        assert_eq!(raised.count(now, ahead, 1).1, ahead);
    }
}
