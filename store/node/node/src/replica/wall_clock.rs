//! The wall clock of a replica, which the driver only sets from time to time.

use quorate_redis_data::UnixMs;
use quorate_types::Time;
use std::time::Duration;

/// How often a replica asks for the time until it has got one. Its clients wait meanwhile.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// If the given time is behind by more than this, a clock was corrected. Otherwise, this clock only
/// runs slower until it is right, so that expired keys stay expired.
const CORRECTED_MS: i64 = 1_000;

/// Runs with the node's own clock, and follows [`WallClocks::common`](crate::WallClocks::common).
#[derive(Clone, Copy, Default, Debug)]
pub struct WallClock {
    unix_ms: i64,
    /// When it was set. `None`: never.
    at: Option<Time>,
    /// Whether it is ahead, and runs at half speed.
    is_slow: bool,
    retry_at: Option<Time>,
}

impl WallClock {
    pub fn is_set(&self) -> bool {
        self.at.is_some()
    }

    /// When it needs a tick, because it was never set.
    pub fn next_deadline(&self) -> Option<Time> {
        self.retry_at
    }

    /// A tick had no time.
    pub fn on_unknown(&mut self, now: Time) {
        self.retry_at = (!self.is_set()).then(|| now + RETRY_INTERVAL);
    }

    /// Sets the clock. If this is a step back, returns the time before it.
    pub fn set(&mut self, now: Time, unix: UnixMs) -> Option<i64> {
        let before = self.unix_ms(now);
        let is_corrected = unix.0.saturating_add(CORRECTED_MS) < before;
        let unix_ms = if is_corrected { unix.0 } else { before.max(unix.0) };
        *self = WallClock { unix_ms, at: Some(now), is_slow: unix.0 < unix_ms, retry_at: None };
        is_corrected.then_some(before)
    }

    /// Milliseconds since 1970; 0 before the clock is set.
    pub fn unix_ms(&self, now: Time) -> i64 {
        let passed = self.at.map_or_else(Default::default, |at| now.since(at));
        let passed_ms = i64::try_from(passed.as_millis()).unwrap_or(i64::MAX);
        self.unix_ms.saturating_add(if self.is_slow { passed_ms / 2 } else { passed_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::WallClock;
    use quorate_redis_data::UnixMs;
    use quorate_types::Time;

    #[test]
    fn the_clock_makes_no_small_steps_back() {
        let mut clock = WallClock::default();
        clock.set(Time::from_millis(10), UnixMs(5_000));
        assert_eq!(clock.unix_ms(Time::from_millis(12)), 5_002);
        clock.set(Time::from_millis(20), UnixMs(5_006));
        assert_eq!(clock.unix_ms(Time::from_millis(20)), 5_010);
        assert_eq!(clock.unix_ms(Time::from_millis(24)), 5_012, "it runs slower until it is right");
        clock.set(Time::from_millis(28), UnixMs(5_014));
        assert_eq!(clock.unix_ms(Time::from_millis(30)), 5_016);
        clock.set(Time::from_millis(30), UnixMs(9_000));
        assert_eq!(clock.unix_ms(Time::from_millis(30)), 9_000);
        assert_eq!(clock.set(Time::from_millis(40), UnixMs(8_010)), None);
        assert_eq!(clock.set(Time::from_millis(40), UnixMs(8_009)), Some(9_010));
        assert_eq!(clock.unix_ms(Time::from_millis(50)), 8_019);
    }
}
