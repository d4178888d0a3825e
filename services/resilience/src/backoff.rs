//! Pauses between attempts: exponential backoff, of which half is random ("equal jitter").

use quorate_types::Rng;
use std::time::Duration;

/// Beyond this, doubling would overflow before it is limited.
const DOUBLINGS_MAX: u32 = 31;

/// How long to wait before the next attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    /// The longest pause after the first failure. It doubles with each further one.
    pub first: Duration,
    /// The longest pause of all.
    pub max: Duration,
}

impl Backoff {
    /// The pause after this number of failures in a row: at least half of what the policy allows
    /// then.
    #[must_use]
    pub fn pause(&self, failures: u32, rng: &mut Rng) -> Duration {
        let doublings = failures.saturating_sub(1).min(DOUBLINGS_MAX);
        let half = self.first.saturating_mul(1 << doublings).min(self.max) / 2;
        let random =
            rng.below(u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).saturating_add(1).max(1));
        half + Duration::from_nanos(random)
    }
}

#[cfg(test)]
mod tests {
    use super::Backoff;
    use quorate_types::Rng;
    use std::time::Duration;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(1) };
        let mut rng = Rng::new(1);
        let mut check = |failures, longest_ms| {
            let longest = Duration::from_millis(longest_ms);
            for _ in 0..100 {
                let pause = backoff.pause(failures, &mut rng);
                assert!(pause >= longest / 2 && pause <= longest, "{failures}: {pause:?}");
            }
        };
        check(0, 100);
        check(1, 100);
        check(2, 200);
        check(4, 800);
        check(5, 1000);
        check(u32::MAX, 1000);
    }
}
