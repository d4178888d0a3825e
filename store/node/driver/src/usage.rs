//! Counts the requests and the connections of a keyspace, for its quotas.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// What the clients of a keyspace use on this node.
#[derive(Default)]
pub(crate) struct Usage {
    pub requests: Schedule,
    pub session_requests: Schedule,
    pub refusals: Schedule,
    pub connections: Arc<AtomicU32>,
}

/// The time until which earlier work has used up a rate, in ns.
#[derive(Default)]
pub(crate) struct Schedule(AtomicU64);

impl Schedule {
    /// Adds work that takes `cost_ns`, unless more than `ahead_max_ns` are used up already. Returns how much that is.
    pub fn add(&self, now_ns: u64, cost_ns: u64, ahead_max_ns: u64) -> Option<u64> {
        let add = |until: u64| (until < now_ns + ahead_max_ns).then(|| until.max(now_ns) + cost_ns);
        let before = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(before.saturating_sub(now_ns))
    }

    /// Forgets the work that was counted at another rate.
    fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl Usage {
    pub fn on_declared(&self) {
        self.requests.reset();
        self.session_requests.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::Schedule;

    const NS_PER_S: u64 = 1_000_000_000;
    const BURST_NS: u64 = NS_PER_S;

    #[test]
    fn a_rate_admits_one_burst_and_then_what_time_frees() {
        let schedule = Schedule::default();
        let admitted =
            |now_ns| (0..100).filter_map(|_| schedule.add(now_ns, NS_PER_S / 10, BURST_NS)).count();
        assert_eq!([5, 5, 6, 60].map(|now_s| admitted(now_s * NS_PER_S)), [10, 0, 10, 10]);
        assert_eq!(admitted(60 * NS_PER_S + NS_PER_S / 2), 5);
    }

    #[test]
    fn a_batch_above_the_burst_is_paid_afterwards() {
        let schedule = Schedule::default();
        let is_admitted = |now_s| schedule.add(now_s * NS_PER_S, 5 * NS_PER_S, BURST_NS).is_some();
        assert_eq!([1, 2, 5, 6].map(is_admitted), [true, false, false, true]);
    }
}
