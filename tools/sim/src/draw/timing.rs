//! Times and durations of faults.

use super::choice::{Range, banded, weighted, within};
use quorate_types::Rng;

/// When a fault occurs.
#[derive(Clone, Copy, Debug)]
pub struct Occurrence {
    pub at_us: u64,
    pub for_us: u64,
}

/// How a class of faults occurs.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The duration in microseconds.
    pub duration_us: &'static [(u64, Range)],
    /// The duration in a rapid series of faults. `None` if the class has no such series.
    pub series_us: Option<Range>,
}

/// From a few milliseconds to far beyond the end of the run.
const TEMPORARY_US: [(u64, Range); 4] = [
    (3, (5_000, 80_000)),
    (4, (80_000, 600_000)),
    (2, (600_000, 2_500_000)),
    (1, (2_500_000, 20_000_000)),
];
/// How long a process is down.
const DOWN_US: [(u64, Range); 4] =
    [(1, (0, 0)), (3, (1_000, 100_000)), (3, (100_000, 800_000)), (1, (800_000, 2_000_000))];
/// How long an operator needs to notice that a node has stopped, and to restart it.
const OPERATOR_US: [(u64, Range); 1] = [(1, (100_000, 1_500_000))];
const INSTANT_US: [(u64, Range); 1] = [(1, (0, 0))];

/// Faults that end by themselves.
pub const TEMPORARY: Timing =
    Timing { duration_us: &TEMPORARY_US, series_us: Some((2_000, 60_000)) };
/// Faults that stop a process.
pub const DOWN: Timing = Timing { duration_us: &DOWN_US, series_us: Some((0, 50_000)) };
/// Faults that last until an operator acts.
pub const OPERATOR: Timing = Timing { duration_us: &OPERATOR_US, series_us: None };
/// Instantaneous faults.
pub const INSTANT: Timing = Timing { duration_us: &INSTANT_US, series_us: Some((0, 0)) };

/// How often a class of faults occurs in a run.
const OCCURRENCES: [(u64, Range); 3] = [(3, (1, 2)), (4, (2, 5)), (1, (5, 10))];
/// In 20 % of runs, the faults of a class come in a rapid series.
const SERIES: [(u64, bool); 2] = [(80, false), (20, true)];
const SERIES_OCCURRENCES: Range = (3, MAX_OCCURRENCES);
const SERIES_GAP_US: Range = (5_000, 200_000);

/// Maximum number of faults of one class in a run.
pub const MAX_OCCURRENCES: u64 = 12;

/// The faults of one class, at least one. All begin before `faulty_us`, but can end later.
pub fn occurrences(rng: &mut Rng, timing: Timing, faulty_us: u64) -> Vec<Occurrence> {
    if let (true, Some(duration_us)) = (weighted(rng, &SERIES), timing.series_us) {
        return series(rng, duration_us, faulty_us);
    }
    let count = banded(rng, &OCCURRENCES);
    let occurrence = |rng: &mut Rng| Occurrence {
        at_us: rng.below(faulty_us),
        for_us: banded(rng, timing.duration_us),
    };
    (0..count).map(|_| occurrence(rng)).collect()
}

fn series(rng: &mut Rng, duration_us: Range, faulty_us: u64) -> Vec<Occurrence> {
    let mut occurrences = Vec::new();
    let mut at_us = rng.below(faulty_us);
    for _ in 0..within(rng, SERIES_OCCURRENCES) {
        let for_us = within(rng, duration_us);
        if at_us < faulty_us {
            occurrences.push(Occurrence { at_us, for_us });
        }
        at_us += for_us + within(rng, SERIES_GAP_US);
    }
    occurrences
}
