//! Counts the outcomes and latencies of this node's client requests, for a keyspace or a user.

use quorate_node::{Latencies, RefusalCause};
use quorate_types::layout;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The number of latency ranges per power of two. So a latency is exact to 25%.
const RANGES_PER_POWER: u32 = 4;
/// The last range holds all latencies of 33 s or more.
const POWERS: u32 = 25;
const RANGES: usize = (RANGES_PER_POWER * POWERS) as usize;

/// The requests since the last call of [`Outcomes::take`].
pub struct Outcomes {
    /// The number of successful requests by latency.
    timed: [AtomicU32; RANGES],
    untimed: AtomicU32,
    failed: AtomicU32,
    refused: AtomicU32,
}

/// The requests of some period.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct OutcomeCounts {
    pub succeeded: u64,
    /// With any error.
    pub failed: u64,
    /// The part of those that the node could not execute. The others are errors of their clients.
    pub refused: u64,
    /// Of the successful requests, except those that wait on purpose.
    pub latencies: Latencies,
}

layout! {
    struct OutcomeCounts { succeeded, failed, refused, latencies }
}

impl OutcomeCounts {
    pub fn merge(&mut self, other: &OutcomeCounts) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.refused += other.refused;
        self.latencies.merge(&other.latencies);
    }

    #[must_use]
    pub fn requests(&self) -> u64 {
        self.succeeded + self.failed
    }
}

fn add(counter: &AtomicU32, count: usize) {
    counter.fetch_add(u32::try_from(count).unwrap_or(u32::MAX), Ordering::Relaxed);
}

fn take(counter: &AtomicU32) -> u64 {
    counter.swap(0, Ordering::Relaxed).into()
}

impl Outcomes {
    pub fn new() -> Outcomes {
        Outcomes {
            timed: std::array::from_fn(|_| AtomicU32::new(0)),
            untimed: AtomicU32::new(0),
            failed: AtomicU32::new(0),
            refused: AtomicU32::new(0),
        }
    }

    /// `count` requests succeeded together. `took` is `None` if they have waited on purpose.
    #[inline]
    pub fn succeeded(&self, took: Option<Duration>, count: usize) {
        add(took.map_or(&self.untimed, |took| &self.timed[range_of(took)]), count);
    }

    pub fn failed(&self, cause: RefusalCause, count: usize) {
        add(&self.failed, count);
        if !cause.is_of_client() {
            add(&self.refused, count);
        }
    }

    /// The counts since the last call.
    pub fn take(&self) -> OutcomeCounts {
        let mut latencies = Latencies::default();
        for (range, counter) in self.timed.iter().enumerate() {
            latencies.add(end_us(range), take(counter));
        }
        OutcomeCounts {
            succeeded: latencies.count() + take(&self.untimed),
            failed: take(&self.failed),
            refused: take(&self.refused),
            latencies,
        }
    }
}

#[inline]
fn range_of(took: Duration) -> usize {
    let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    if us < RANGES_PER_POWER.into() {
        return us as usize;
    }
    let power = us.ilog2();
    let range = (power - 1) * RANGES_PER_POWER + ((us >> (power - 2)) & 3) as u32;
    (range as usize).min(RANGES - 1)
}

/// The longest latency in a range, in microseconds.
fn end_us(range: usize) -> u64 {
    let power = range as u32 / RANGES_PER_POWER;
    let part = u64::from(range as u32 % RANGES_PER_POWER);
    if power == 0 { part } else { ((RANGES_PER_POWER as u64 + part + 1) << (power - 1)) - 1 }
}

#[cfg(test)]
mod tests {
    use super::{OutcomeCounts, Outcomes, RANGES, end_us, range_of};
    use quorate_node::RefusalCause;
    use std::time::Duration;

    #[test]
    fn each_latency_is_in_the_range_that_ends_after_it() {
        for us in (0..20_000).chain([1 << 20, (1 << 25) - 1]) {
            let range = range_of(Duration::from_micros(us));
            assert!(end_us(range) >= us && end_us(range) <= us + us / 4, "{us}: {range}");
            assert!(range == 0 || end_us(range - 1) < us, "{us}: {range}");
        }
        assert_eq!(range_of(Duration::MAX), RANGES - 1);
    }

    #[test]
    fn counts_are_taken_once() {
        let outcomes = Outcomes::new();
        outcomes.succeeded(Some(Duration::from_micros(100)), 98);
        outcomes.succeeded(Some(Duration::from_millis(3)), 2);
        outcomes.succeeded(None, 5);
        outcomes.failed(RefusalCause::Timeout, 1);
        outcomes.failed(RefusalCause::Client, 2);

        let taken = outcomes.take();
        assert_eq!((taken.succeeded, taken.failed, taken.refused), (105, 3, 1));
        assert_eq!([50, 99].map(|at| taken.latencies.percentile_us(at)), [Some(111), Some(3071)]);
        assert_eq!(outcomes.take(), OutcomeCounts::default());
    }
}
