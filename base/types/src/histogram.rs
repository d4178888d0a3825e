//! Counts durations, for operators.
//!
//! **Idea:** a histogram has a few counters. Each one is for a range of durations that ends at
//! twice the previous limit. Recording a duration needs two relaxed additions. Reading takes no
//! lock either, so it can miss the newest durations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper limit for the number of ranges in a histogram.
const RANGES_MAX: usize = 17;

pub struct Histogram {
    first_bound_ns: u64,
    /// One counter per range. The last range has no upper limit.
    counts: [AtomicU64; RANGES_MAX],
    ranges: usize,
    sum_ns: AtomicU64,
}

/// The content of a histogram.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Counted {
    /// For each limit in increasing order: the number of durations up to it.
    pub upto: Vec<(Duration, u64)>,
    pub count: u64,
    pub sum: Duration,
}

impl Histogram {
    /// An empty histogram with this number of limits. Each one is twice the previous one.
    ///
    /// # Panics
    /// If there are more than 16.
    #[must_use]
    pub fn new(first_bound: Duration, bounds: usize) -> Self {
        assert!(bounds < RANGES_MAX, "a histogram has few ranges");
        let counts = std::array::from_fn(|_| AtomicU64::new(0));
        let first_bound_ns = as_ns(first_bound);
        Histogram { first_bound_ns, counts, ranges: bounds + 1, sum_ns: AtomicU64::new(0) }
    }

    pub fn note(&self, duration: Duration) {
        self.note_many(duration, 1);
    }

    /// Counts the same duration several times.
    #[inline]
    pub fn note_many(&self, duration: Duration, count: u64) {
        let ns = as_ns(duration);
        let within = |range: &usize| ns <= self.first_bound_ns << range;
        let range = (0..self.ranges - 1).find(within).unwrap_or(self.ranges - 1);
        self.counts[range].fetch_add(count, Ordering::Relaxed);
        self.sum_ns.fetch_add(ns.saturating_mul(count), Ordering::Relaxed);
    }

    /// The durations that were recorded so far.
    #[must_use]
    pub fn counted(&self) -> Counted {
        let mut count = 0;
        let mut upto = Vec::with_capacity(self.ranges);
        for (range, of_range) in self.counts[..self.ranges].iter().enumerate() {
            count += of_range.load(Ordering::Relaxed);
            upto.push((self.bound(range), count));
        }
        upto.pop();
        Counted { upto, count, sum: Duration::from_nanos(self.sum_ns.load(Ordering::Relaxed)) }
    }

    fn bound(&self, range: usize) -> Duration {
        Duration::from_nanos(self.first_bound_ns << range)
    }
}

fn as_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Counted, Histogram};
    use std::time::Duration;

    #[test]
    fn durations_are_counted_up_to_each_bound() {
        let ms = Duration::from_millis;
        let histogram = Histogram::new(ms(1), 3);
        for duration in [0, 1, 2, 3, 4, 5, 1000] {
            histogram.note(ms(duration));
        }
        let upto = vec![(ms(1), 2), (ms(2), 3), (ms(4), 5)];
        assert_eq!(histogram.counted(), Counted { upto, count: 7, sum: ms(1015) });
        let empty = Histogram::new(Duration::from_micros(100), 16).counted();
        assert_eq!(empty.upto.last(), Some(&(Duration::from_micros(3_276_800), 0)));
    }
}
