//! Estimates how long slow calls take, without keeping any latencies.
//!
//! **Idea.** The estimate moves up a lot with each slower call, and down a little with each faster
//! one. It comes to rest where so few calls are slower that both balance. **Source.** Ma,
//! Muthukrishnan and Sandler, "Frugal streaming for estimating quantiles" (2013), with steps that
//! are relative to the estimate.

use std::time::Duration;

/// Minimum number of calls for an estimate.
const CALLS_MIN: u32 = 50;
/// A step is the estimate divided by this, times up to 100.
const STEPS: u64 = 2_048;

/// The time within which `percent` of the calls end.
#[derive(Clone, Debug)]
pub(crate) struct Quantile {
    percent: u64,
    estimate_ns: u64,
    calls: u32,
}

impl Quantile {
    pub(crate) fn new(percent: u32) -> Quantile {
        Quantile { percent: percent.into(), estimate_ns: 0, calls: 0 }
    }

    pub(crate) fn add(&mut self, latency: Duration) {
        let latency_ns = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        if self.calls == 0 {
            self.estimate_ns = latency_ns;
        }
        self.calls = self.calls.saturating_add(1);
        let step = self.estimate_ns / STEPS + 1;
        self.estimate_ns = if latency_ns > self.estimate_ns {
            self.estimate_ns.saturating_add(step * self.percent)
        } else {
            self.estimate_ns.saturating_sub(step * (100 - self.percent))
        };
    }

    /// A call took at least as long, and was then given up.
    pub(crate) fn add_at_least(&mut self, latency: Duration) {
        if latency.as_nanos() > u128::from(self.estimate_ns) {
            self.add(latency);
        }
    }

    pub(crate) fn get(&self) -> Option<Duration> {
        (self.calls >= CALLS_MIN).then_some(Duration::from_nanos(self.estimate_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::Quantile;
    use quorate_types::Rng;
    use std::time::Duration;

    #[test]
    fn the_estimate_finds_the_slow_calls() {
        for percent in [50, 90, 95, 99] {
            let mut rng = Rng::new(1);
            let mut quantile = Quantile::new(percent);
            let mut slower = 0;
            for call in 0..20_000 {
                let latency = Duration::from_micros(rng.between(1_000, 100_000));
                if call >= 10_000 {
                    slower += u32::from(Some(latency) > quantile.get());
                }
                quantile.add(latency);
            }
            let expect = (100 - percent) * 100;
            assert!(
                slower.abs_diff(expect) < 20 + expect / 4,
                "{percent} %: {slower} instead of {expect}"
            );
        }
    }
}
