//! All time of this crate comes from here.

use quorate_redis_data::UnixMs;
use quorate_types::Time;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// The injected skew of this process's wall clock.
static FAULT_MS: AtomicI64 = AtomicI64::new(0);

/// Skews the wall clock of all nodes in this process, for fault injection. The monotonic clock is
/// not affected.
pub fn set_clock_ahead(ahead_ms: i64) {
    FAULT_MS.store(ahead_ms, Ordering::Relaxed);
}

/// A monotonic clock. It starts when it is created.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// The clock starts at one second, so that slightly earlier times can be represented.
    #[must_use]
    pub fn start() -> Self {
        Clock { start: Instant::now() }
    }

    #[must_use]
    pub fn now(&self) -> Time {
        Time::from_millis(1000) + self.start.elapsed()
    }

    /// Converts a time of the operating system.
    #[must_use]
    #[inline]
    pub fn at(&self, instant: Instant) -> Time {
        Time::from_millis(1000) + instant.duration_since(self.start)
    }

    /// The time since the clock was created.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// The wall-clock time of this machine.
    #[must_use]
    pub fn unix(&self) -> UnixMs {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let unix_ms = i64::try_from(since.as_millis()).unwrap_or(i64::MAX);
        UnixMs(unix_ms.saturating_add(FAULT_MS.load(Ordering::Relaxed)))
    }

    /// Converts `time` for timers of the operating system.
    #[must_use]
    pub fn instant(&self, time: Time) -> Instant {
        self.start + Duration::from_nanos(time.0.saturating_sub(Time::from_millis(1000).0))
    }

    /// The time until `time`; zero if it has passed.
    #[must_use]
    pub fn until(&self, time: Time) -> Duration {
        time.since(self.now())
    }
}
