//! Computes a cached value again before it expires.
//!
//! **Problem.** When a popular value expires, all callers wait for the new one. **Idea.** Each
//! reader of the old value decides at random whether to compute a new one, more likely shortly
//! before the end, and earlier if that takes long. So usually one of them does it in time, and
//! nobody waits.
//!
//! **Source.** Vattani, Chierichetti and Lowenstein: Optimal Probabilistic Cache Stampede
//! Prevention (XFetch).

use quorate_types::{Rng, Time};
use std::time::Duration;

/// Whether the caller should compute a cached value again. `cost` is how long that took the last
/// time.
#[must_use]
pub fn should_refresh(now: Time, expires_at: Time, cost: Duration, rng: &mut Rng) -> bool {
    let cost_ns = u64::try_from(cost.as_nanos()).unwrap_or(u64::MAX);
    now + Duration::from_nanos(rng.exponential(cost_ns)) >= expires_at
}

#[cfg(test)]
mod tests {
    use super::should_refresh;
    use quorate_types::{Rng, Time};
    use std::time::Duration;

    #[test]
    fn a_refresh_becomes_likely_when_the_end_is_near() {
        let mut rng = Rng::new(1);
        let mut count = |left_ms, cost_ms| {
            let now = Time::from_millis(1_000);
            let cost = Duration::from_millis(cost_ms);
            let expires_at = now + Duration::from_millis(left_ms);
            (0..10_000).filter(|_| should_refresh(now, expires_at, cost, &mut rng)).count()
        };
        assert_eq!((count(0, 100), count(10_000, 100)), (10_000, 0));
        // With as much time left as the work takes, the share is 1/e, and with twice as much, the
        // square of it.
        assert!((3_300..4_200).contains(&count(100, 100)), "{}", count(100, 100));
        assert!((1_100..1_600).contains(&count(200, 100)), "{}", count(200, 100));
    }
}
