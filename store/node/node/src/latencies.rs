//! A distribution of latencies that can be added to others, so that the percentiles of many seconds
//! and nodes are as exact as those of one.

use quorate_types::layout;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Pairs of an upper bound in microseconds, and the number of requests between the previous bound
/// and this one. They are sorted by their bounds.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Latencies {
    ranges: Vec<[u64; 2]>,
}

layout! {
    struct Latencies { ranges }
}

impl Latencies {
    /// Counts requests that took at most `bound_us`. The size grows with each new bound, so callers
    /// round their latencies.
    pub fn add(&mut self, bound_us: u64, count: u64) {
        match self.ranges.binary_search_by_key(&bound_us, |[bound_us, _]| *bound_us) {
            Ok(at) => self.ranges[at][1] += count,
            Err(_) if count == 0 => {}
            Err(at) => self.ranges.insert(at, [bound_us, count]),
        }
    }

    pub fn merge(&mut self, other: &Latencies) {
        for &[bound_us, count] in &other.ranges {
            self.add(bound_us, count);
        }
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.ranges.iter().map(|[_, count]| count).sum()
    }

    /// The latency that `percent` of the requests do not exceed. `None` without requests.
    #[must_use]
    pub fn percentile_us(&self, percent: u64) -> Option<u64> {
        let wanted = (self.count() * percent).div_ceil(100);
        let mut reached = 0;
        self.ranges.iter().find_map(|&[bound_us, count]| {
            reached += count;
            (reached >= wanted).then_some(bound_us)
        })
    }

    /// The latency up to which requests account for half of all waiting time. `None` without
    /// requests.
    #[must_use]
    pub fn median_by_time_us(&self) -> Option<u64> {
        let time_us = |&[bound_us, count]: &[u64; 2]| u128::from(bound_us) * u128::from(count);
        let wanted_us = self.ranges.iter().map(time_us).sum::<u128>().div_ceil(2);
        let mut reached_us = 0;
        self.ranges.iter().find_map(|range| {
            reached_us += time_us(range);
            (reached_us >= wanted_us).then_some(range[0])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Latencies;

    #[test]
    fn percentiles_of_a_sum_weigh_each_request() {
        let mut busy = Latencies::default();
        busy.add(100, 980);
        busy.add(50, 0);
        let mut idle = Latencies::default();
        idle.add(9_000, 9);
        idle.add(700, 11);

        busy.merge(&idle);
        assert_eq!(
            [0, 50, 99, 100].map(|at| busy.percentile_us(at)),
            [100, 100, 700, 9_000].map(Some)
        );
        assert_eq!((busy.count(), Latencies::default().percentile_us(50)), (1000, None));
    }
}
