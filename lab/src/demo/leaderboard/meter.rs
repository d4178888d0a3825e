//! Measurements of the clients, second by second.

use hdrhistogram::Histogram;
use quorate_command::output::grouped;
use quorate_types::Lock;
use std::fmt;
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
            Histogram::new_with_bounds(1, LONGEST_US, SIGNIFICANT_DIGITS)
                .expect("the bounds are constants")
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

/// The latency in one second, in microseconds: median and 99th percentile.
#[derive(Clone, Default, Debug)]
pub(super) struct Second {
    pub(super) updates: u64,
    pub(super) updates_us: [u64; 2],
    pub(super) reads: u64,
    pub(super) reads_us: [u64; 2],
}

impl Second {
    pub(super) fn of(window: &Window) -> Second {
        let times = |all: &hdrhistogram::Histogram<u64>| {
            [50.0, 99.0].map(|percent| all.value_at_percentile(percent))
        };
        Second {
            updates: window.updates.len(),
            updates_us: times(&window.updates),
            reads: window.reads.len(),
            reads_us: times(&window.reads),
        }
    }
}

impl fmt::Display for Second {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |us: u64| us as f64 / 1000.0;
        write!(
            f,
            "{:>9} updates, p50 {:.1} ms, p99 {:.1} ms; {:>7} reads, p50 {:.1} ms, p99 {:.1} ms",
            grouped(self.updates),
            ms(self.updates_us[0]),
            ms(self.updates_us[1]),
            grouped(self.reads),
            ms(self.reads_us[0]),
            ms(self.reads_us[1]),
        )
    }
}
