//! How much time the connections of a user take on the threads that all clients share.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A user is busy after working this long without a pause, or if it keeps using a third of one
/// thread.
const BURST_US: u64 = 10_000;
const THREAD_SHARE: u64 = 3;
/// A user counts as active for this time after its last request.
const ACTIVE_US: u64 = 60_000_000;
/// How long a busy user stays apart from the others, and how often that is renewed.
const APART_US: u64 = 30_000_000;
const SECOND_US: u64 = 1_000_000;

/// Microseconds since the first call.
pub(crate) fn now_us() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_micros() as u64
}

/// All fields are values of [`now_us`].
#[derive(Default)]
pub(crate) struct BusyTime {
    /// Until when its work so far has used up its share.
    used_until: AtomicU64,
    decided_until: AtomicU64,
    apart_until: AtomicU64,
    warned_until: AtomicU64,
}

/// Whether `until` has passed. Then it moves a second ahead.
fn once_per_second(until: &AtomicU64, now_us: u64) -> bool {
    until
        .try_update(Relaxed, Relaxed, |until| (until <= now_us).then_some(now_us + SECOND_US))
        .is_ok()
}

impl BusyTime {
    /// Counts work that has just ended. A user without active neighbors delays nobody.
    pub fn add(&self, now_us: u64, took: Duration, has_neighbors: impl FnOnce() -> bool) {
        let took_us = took.as_micros() as u64;
        // Threads can overwrite each other here. A busy user is found nevertheless.
        let used_until = self.used_until.load(Relaxed).max(now_us.saturating_sub(took_us))
            + THREAD_SHARE * took_us;
        self.used_until.store(used_until.min(now_us + SECOND_US), Relaxed);
        if used_until > now_us + (THREAD_SHARE - 1) * BURST_US
            && once_per_second(&self.decided_until, now_us)
            && has_neighbors()
        {
            self.apart_until.store(now_us + APART_US, Relaxed);
        }
    }

    pub fn is_apart(&self, now_us: u64) -> bool {
        now_us < self.apart_until.load(Relaxed)
    }

    pub fn is_active(&self) -> bool {
        now_us() < self.used_until.load(Relaxed) + ACTIVE_US
    }

    /// Limits the rate of warnings about this user.
    pub fn may_warn(&self) -> bool {
        once_per_second(&self.warned_until, now_us())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_apart(count: u64, every_us: u64, took_us: u64, has_neighbors: bool) -> bool {
        let time = BusyTime::default();
        (1..=count).for_each(|number| {
            time.add(number * every_us, Duration::from_micros(took_us), || has_neighbors);
        });
        time.is_apart(count * every_us)
    }

    #[test]
    fn one_long_request_counts_like_many_short_ones() {
        assert!(is_apart(1, 11_000, 11_000, true));
        assert!(is_apart(1_100, 10, 10, true));
        assert!(!is_apart(100_000, 100, 30, true));
        assert!(!is_apart(100, 11_000, 11_000, false));
    }
}
