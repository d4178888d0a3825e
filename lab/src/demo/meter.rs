//! Measurements of the clients, second by second.

use hdrhistogram::Histogram;
use quorate_types::Lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Longer times are counted as this.
const LONGEST_US: u64 = 60_000_000;
const SIGNIFICANT_DIGITS: u8 = 2;

/// Measurements of some period.
#[derive(Clone)]
pub(super) struct Window {
    /// Microseconds from the time when an update was due until it was acknowledged.
    pub(super) updates: Histogram<u64>,
    /// Microseconds of each read.
    pub(super) reads: Histogram<u64>,
    /// Batches that were sent again.
    pub(super) repeated: u64,
}

impl Window {
    pub(super) fn new() -> Window {
        let histogram = || {
            Histogram::new_with_bounds(1, LONGEST_US, SIGNIFICANT_DIGITS).expect("the bounds are constants")
        };
        Window { updates: histogram(), reads: histogram(), repeated: 0 }
    }

    pub(super) fn add(&mut self, other: &Window) {
        self.updates.add(&other.updates).expect("all have the same bounds");
        self.reads.add(&other.reads).expect("all have the same bounds");
        self.repeated += other.repeated;
    }
}

pub(super) struct Meter {
    now: Mutex<Window>,
    /// When an update was last acknowledged, and the longest time between two.
    gap: Mutex<(Instant, Duration)>,
}

impl Meter {
    pub(super) fn new() -> Meter {
        Meter { now: Mutex::new(Window::new()), gap: Mutex::new((Instant::now(), Duration::ZERO)) }
    }

    /// Clients start to raise scores now.
    pub(super) fn begin(&self) {
        *self.gap.hold() = (Instant::now(), Duration::ZERO);
        self.take();
    }

    pub(super) fn updated(&self, count: usize, took: Duration) {
        self.now.hold().updates.saturating_record_n(us(took), count as u64);
        let mut gap = self.gap.hold();
        let now = Instant::now();
        gap.1 = gap.1.max(now.saturating_duration_since(gap.0));
        gap.0 = now;
    }

    pub(super) fn read(&self, took: Duration) {
        self.now.hold().reads.saturating_record(us(took));
    }

    pub(super) fn repeated(&self) {
        self.now.hold().repeated += 1;
    }

    /// The measurements since the last call.
    pub(super) fn take(&self) -> Window {
        std::mem::replace(&mut self.now.hold(), Window::new())
    }

    /// The longest time without an acknowledged update.
    pub(super) fn longest_gap(&self) -> Duration {
        self.gap.hold().1
    }
}

fn us(took: Duration) -> u64 {
    u64::try_from(took.as_micros()).unwrap_or(LONGEST_US).max(1)
}
