//! Counts the calls of the last seconds, and how many of them failed.

use quorate_types::Time;

/// Number of slices in the window. They expire one by one.
const SLICES: usize = 10;

/// A number of calls.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct CallCounts {
    pub(crate) calls: u32,
    pub(crate) failures: u32,
}

impl CallCounts {
    pub(crate) fn add(&mut self, has_failed: bool) {
        self.calls += 1;
        self.failures += u32::from(has_failed);
    }

    /// Whether at least `percent` percent of the calls failed. Also true without any call.
    pub(crate) fn fails(self, percent: u32) -> bool {
        u64::from(self.failures) * 100 >= u64::from(percent) * u64::from(self.calls)
    }
}

/// The calls of the last `length_ms`.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    length_ms: u64,
    slices: [CallCounts; SLICES],
    /// The number of the newest slice since the start of the clock.
    newest: u64,
}

impl Window {
    pub(crate) fn new(length_ms: u64) -> Window {
        Window { length_ms, slices: [CallCounts::default(); SLICES], newest: 0 }
    }

    pub(crate) fn set_length(&mut self, length_ms: u64) {
        self.length_ms = length_ms;
    }

    pub(crate) fn clear(&mut self) {
        self.slices = [CallCounts::default(); SLICES];
    }

    pub(crate) fn add(&mut self, now: Time, has_failed: bool) {
        self.forget(now);
        self.slices[(self.newest % SLICES as u64) as usize].add(has_failed);
    }

    pub(crate) fn sum(&mut self, now: Time) -> CallCounts {
        self.forget(now);
        self.slices.iter().fold(CallCounts::default(), |sum, slice| CallCounts {
            calls: sum.calls + slice.calls,
            failures: sum.failures + slice.failures,
        })
    }

    fn forget(&mut self, now: Time) {
        let length_ns = (self.length_ms * 1_000_000 / SLICES as u64).max(1);
        let newest = now.0 / length_ns;
        let passed = newest.saturating_sub(self.newest).min(SLICES as u64);
        for number in 0..passed {
            self.slices[((newest - number) % SLICES as u64) as usize] = CallCounts::default();
        }
        self.newest = newest;
    }
}
