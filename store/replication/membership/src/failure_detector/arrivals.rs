//! The φ of each member: how unusual its present silence is.
//!
//! φ = −log₁₀ P(silence this long). Messages of one member arrive at random, so their gaps are
//! close to exponentially distributed, and φ = silence ÷ (mean gap · ln 10). Deviation from the
//! paper: a moving average replaces the window of samples.

use quorate_types::{NodeId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// 1000 ÷ ln 10.
const PHI_THOUSANDTHS_PER_MEAN_GAP: u128 = 434;
/// The last gap's share of the new mean is 1 ÷ this.
const SMOOTHING: u32 = 8;
/// A longer gap is an outage and counts as this many mean gaps.
const MAX_GAP_IN_MEANS: u32 = 8;

#[derive(Default)]
pub struct Arrivals {
    /// The values for members that were never heard from.
    initial: Arrival,
    by_member: BTreeMap<NodeId, Arrival>,
}

#[derive(Clone, Copy, Default)]
struct Arrival {
    last: Time,
    /// Never 0 once members are known.
    mean_gap: Duration,
}

impl Arrivals {
    /// Starts again with an assumed mean gap.
    pub fn reset(&mut self, now: Time, mean_gap: Duration) {
        *self = Arrivals { initial: Arrival { last: now, mean_gap }, by_member: BTreeMap::new() };
    }

    pub fn record(&mut self, now: Time, from: NodeId) {
        let arrival = self.by_member.entry(from).or_insert(self.initial);
        let gap = now.since(arrival.last).min(arrival.mean_gap * MAX_GAP_IN_MEANS);
        let mean_gap = (arrival.mean_gap * (SMOOTHING - 1) + gap) / SMOOTHING;
        *arrival = Arrival { last: now, mean_gap: mean_gap.max(Duration::from_millis(1)) };
    }

    /// How long ago the last message of this member arrived.
    pub fn silence(&self, now: Time, id: NodeId) -> Duration {
        now.since(self.by_member.get(&id).unwrap_or(&self.initial).last)
    }

    /// Thousandths of φ: 1,000 stands for a probability of 10 %, 2,000 for 1 %.
    pub fn phi_thousandths(&self, now: Time, id: NodeId) -> u64 {
        let arrival = self.by_member.get(&id).unwrap_or(&self.initial);
        let silence = now.since(arrival.last).as_nanos();
        let phi = PHI_THOUSANDTHS_PER_MEAN_GAP * silence / arrival.mean_gap.as_nanos().max(1);
        u64::try_from(phi).unwrap_or(u64::MAX)
    }

    /// The shortest silence at which φ is above this value.
    pub fn silence_above(&self, id: NodeId, phi_thousandths: u32) -> Duration {
        // A backlog of messages arrives at once, and shrinks the mean. The usual gaps after it are
        // not suspicious.
        let mean_gap =
            self.by_member.get(&id).unwrap_or(&self.initial).mean_gap.max(self.initial.mean_gap);
        let nanos = mean_gap.as_nanos() * (u128::from(phi_thousandths) + 1);
        Duration::from_nanos(
            u64::try_from(nanos.div_ceil(PHI_THOUSANDTHS_PER_MEAN_GAP)).unwrap_or(u64::MAX),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::Arrivals;
    use quorate_types::{NodeId, Time};
    use std::time::Duration;

    #[test]
    fn phi_grows_with_the_silence_in_mean_gaps() {
        let id = NodeId(1);
        let mut arrivals = Arrivals::default();
        arrivals.reset(Time(0), Duration::from_secs(1));
        assert_eq!(arrivals.phi_thousandths(Time::from_millis(2_000), id), 868);
        for second in 1..=10 {
            arrivals.record(Time::from_millis(second * 1_000), id);
        }
        assert_eq!(arrivals.phi_thousandths(Time::from_millis(10_000), id), 0);
        assert_eq!(arrivals.phi_thousandths(Time::from_millis(15_000), id), 2_170);
        assert_eq!(arrivals.silence(Time::from_millis(15_000), id), Duration::from_secs(5));
    }

    #[test]
    fn the_silence_for_a_threshold_is_exact_and_a_backlog_does_not_shorten_it() {
        let id = NodeId(1);
        let mut arrivals = Arrivals::default();
        arrivals.reset(Time(0), Duration::from_secs(1));
        let silence = arrivals.silence_above(id, 2_000);
        assert_eq!(arrivals.phi_thousandths(Time(0) + silence, id), 2_001);
        assert_eq!(
            arrivals.phi_thousandths(Time(0) + silence - Duration::from_nanos(1), id),
            2_000
        );
        (0..50).for_each(|_| arrivals.record(Time(0), id));
        assert_eq!(arrivals.silence_above(id, 2_000), silence);
    }

    #[test]
    fn an_outage_at_most_doubles_the_mean_gap() {
        let id = NodeId(1);
        let mut arrivals = Arrivals::default();
        arrivals.reset(Time(0), Duration::from_secs(1));
        arrivals.record(Time::from_millis(3_600_000), id);
        assert!(arrivals.phi_thousandths(Time::from_millis(3_602_000), id) >= 434);
    }
}
