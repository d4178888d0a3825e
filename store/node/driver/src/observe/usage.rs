//! Counts the requests and the connections of a keyspace, for its quotas.

use quorate_types::{OverQuota, Time};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

pub(crate) const NS_PER_S: u64 = 1_000_000_000;
/// Clients may send the quota of this much time in one burst.
const BURST_NS: u64 = NS_PER_S;

/// What the clients of a keyspace use on this node.
#[derive(Default)]
pub(crate) struct Usage {
    requests: Schedule,
    session_requests: Schedule,
    /// Paces the responses to refused requests.
    pub refusals: Schedule,
    pub connections: Arc<AtomicU32>,
}

/// A rate limiter. Each piece of work books a share of time. The value is the end of the booked
/// time, in ns.
#[derive(Default)]
pub(crate) struct Schedule(AtomicU64);

impl Schedule {
    /// Books `cost_ns`, and returns how far ahead of `now_ns` the time was booked before. If that
    /// is `ahead_max_ns` or more, it books nothing and returns `None`.
    pub fn add(&self, now_ns: u64, cost_ns: u64, ahead_max_ns: u64) -> Option<u64> {
        let add = |until: u64| (until < now_ns + ahead_max_ns).then(|| until.max(now_ns) + cost_ns);
        let before = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(before.saturating_sub(now_ns))
    }

    /// Forgets the work that was counted at another rate.
    fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl Usage {
    /// Counts requests for a quota of `rate` per second.
    pub fn add_requests(&self, now: Time, rate: u32, requests: usize) -> Result<(), OverQuota> {
        let cost_ns = (requests as u64).saturating_mul(NS_PER_S) / u64::from(rate);
        match self.requests.add(now.0, cost_ns, BURST_NS) {
            Some(_) => Ok(()),
            None => Err(OverQuota::Requests(rate)),
        }
    }

    /// Counts a request that opens or closes a session. The quota allows `rate` sessions per
    /// second.
    pub fn add_session_request(&self, now: Time, rate: u32, closes: bool) -> Result<(), OverQuota> {
        let cost_ns = NS_PER_S / u64::from(rate) / 2;
        // A client that could open a session can also close it.
        let burst_ns = if closes { 3 * BURST_NS } else { BURST_NS };
        match self.session_requests.add(now.0, cost_ns, burst_ns) {
            Some(_) => Ok(()),
            None => Err(OverQuota::Requests(rate)),
        }
    }

    /// The declaration has changed, and may have another quota.
    pub fn on_declared(&self) {
        self.requests.reset();
        self.session_requests.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::{BURST_NS, NS_PER_S, Schedule, Time, Usage};

    #[test]
    fn a_write_with_its_own_session_counts_as_one_request() {
        let usage = Usage::default();
        let now = Time::from_millis(5_000);
        let write = || {
            usage.add_session_request(now, 4, false)?;
            usage.add_requests(now, 4, 1)?;
            usage.add_session_request(now, 4, true)
        };
        assert_eq!([(); 5].map(|()| write().is_ok()), [true, true, true, true, false]);
    }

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
