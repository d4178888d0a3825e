//! Counts the outcomes and latencies of this node's client requests in a keyspace.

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
    succeeded: [AtomicU32; RANGES],
    refused: AtomicU32,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct OutcomeSummary {
    pub succeeded: u64,
    pub refused: u64,
    pub median_us: u64,
    pub p99_us: u64,
}

impl Outcomes {
    pub fn new() -> Outcomes {
        Outcomes {
            succeeded: std::array::from_fn(|_| AtomicU32::new(0)),
            refused: AtomicU32::new(0),
        }
    }

    /// `count` requests succeeded together.
    pub fn succeeded(&self, took: Duration, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.succeeded[range_of(took)].fetch_add(count, Ordering::Relaxed);
    }

    /// `count` requests got an error, because this node could not execute them.
    pub fn refused(&self, count: usize) {
        self.refused.fetch_add(u32::try_from(count).unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// The counts since the last call.
    pub fn take(&self) -> OutcomeSummary {
        let counts: [u64; RANGES] =
            std::array::from_fn(|range| self.succeeded[range].swap(0, Ordering::Relaxed).into());
        let succeeded = counts.iter().sum();
        // The upper end of the range with the latency that `percent` of the requests do not exceed.
        let percentile_us = |percent: u64| {
            let mut before = 0;
            let range = counts.iter().position(|count| {
                before += count;
                before > 0 && before * 100 >= succeeded * percent
            });
            range.map_or(0, end_us)
        };
        OutcomeSummary {
            succeeded,
            refused: self.refused.swap(0, Ordering::Relaxed).into(),
            median_us: percentile_us(50),
            p99_us: percentile_us(99),
        }
    }
}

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
    use super::{OutcomeSummary, Outcomes, RANGES, end_us, range_of};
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
        (0..98).for_each(|_| outcomes.succeeded(Duration::from_micros(100), 1));
        outcomes.succeeded(Duration::from_millis(3), 2);
        outcomes.refused(1);
        let expect = OutcomeSummary { succeeded: 100, refused: 1, median_us: 111, p99_us: 3071 };
        assert_eq!(outcomes.take(), expect);
        assert_eq!(outcomes.take(), OutcomeSummary::default());
    }
}
