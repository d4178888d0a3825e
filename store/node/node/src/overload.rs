//! Refuses requests that have waited too long for the processor.
//!
//! **Problem:** a shard that gets more than it can execute serves each request after its client has
//! given up.
//!
//! **Idea:** a long wait is accepted during a burst. If it lasts, the requests that have waited too
//! long are refused. That costs nearly nothing, so the others get the whole capacity, in time.
//!
//! Each queue in which requests wait for the processor uses this rule, whatever their protocol
//! (ADR 76).
//!
//! Source: Nichols and Jacobson, *Controlling Queue Delay* (2012).

use quorate_types::Time;
use std::time::Duration;

/// The longest wait under overload. Many clients give up after a second.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// How long waits may exceed that.
const BURST: Duration = Duration::from_secs(1);

/// Decides about the requests of one queue.
#[derive(Default)]
pub struct Overload {
    /// When a request first waited too long, and when one last did.
    late: Option<(Time, Time)>,
}

impl Overload {
    /// Whether to refuse a request that has `waited` for the work of others.
    pub fn refuses(&mut self, now: Time, waited: Duration) -> bool {
        if waited <= WAIT_MAX {
            return false;
        }
        let since =
            self.late.filter(|(_, last)| now.since(*last) < BURST).map_or(now, |(since, _)| since);
        self.late = Some((since, now));
        // What has arrived before the first long wait belongs to the burst.
        now.since(since) >= BURST.max(waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests of 3 ms arrive at these times. Returns the arrival and the wait of each one that is
    /// executed.
    fn executed(arrivals_ms: impl Iterator<Item = u64>) -> Vec<(u64, u64)> {
        let mut overload = Overload::default();
        let mut now_ms = 0;
        let mut executed = Vec::new();
        for arrival_ms in arrivals_ms {
            now_ms = arrival_ms.max(now_ms);
            if !overload
                .refuses(Time(now_ms * 1_000_000), Duration::from_millis(now_ms - arrival_ms))
            {
                executed.push((arrival_ms, now_ms - arrival_ms));
                now_ms += 3;
            }
        }
        executed
    }

    #[test]
    fn three_times_the_capacity_gets_the_capacity_in_time() {
        let in_time = executed(0..12_000)
            .into_iter()
            .filter(|(at_ms, wait_ms)| *at_ms >= 3_000 && *wait_ms <= 400);
        assert_eq!(in_time.count(), 3_000);
    }

    #[test]
    fn bursts_are_served() {
        assert_eq!(executed([0, 5_000].into_iter().flat_map(|at_ms| [at_ms; 400])).len(), 800);
    }

    #[test]
    fn a_backlog_without_new_requests_is_executed() {
        assert_eq!(executed(std::iter::repeat_n(0, 1_500)).len(), 1_500);
    }
}
