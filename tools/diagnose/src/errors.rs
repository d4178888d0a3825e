//! Tells unusual errors from those that an operation always has.
//!
//! **Problem.** Real traces have errors at all times: a page that is always broken, or a call that
//! fails now and then. As evidence, they look like an incident that began with the first span.
//! **Idea.** Compare each operation with itself. Its errors are unusual where they are clearly more
//! frequent than in its other spans, or if it had none before. **Invariant.** A steady error rate
//! is no evidence, however high it is.
//!
//! **Source.** The likelihood ratio is that of Kulldorff's scan statistic for Bernoulli trials
//! (1997).

use crate::places::best_run;
use crate::span::{ServiceOperation, Span};
use std::collections::HashMap;
use std::ops::Range;

/// The natural logarithm of how much better a change must explain the errors than chance does. It
/// is high, because every operation and every time is searched.
const SIGNIFICANCE_MIN: f64 = 12.0;
/// The bursts of errors that are found in one operation. An error rate that rises in steps has one
/// for each step.
const BURSTS_MAX: usize = 4;

/// For each span, whether it has an unusual error. Only `time` is searched for them. `healthy_end`
/// is the beginning of the incident, if that is known.
pub(crate) fn unusual(spans: &[Span], time: &Range<u64>, healthy_end: Option<u64>) -> Vec<bool> {
    let first_ns = spans.iter().map(|span| span.start_ns).min().unwrap_or_default();
    let mut operations: HashMap<ServiceOperation, Vec<usize>> = HashMap::new();
    for (at, span) in spans.iter().enumerate().filter(|(_, span)| span.start_ns < time.end) {
        operations.entry(span.place).or_default().push(at);
    }

    let mut is_unusual = vec![false; spans.len()];
    for mut positions in operations.into_values() {
        positions.sort_unstable_by_key(|at| spans[*at].start_ns);
        let errors: Vec<&Span> =
            positions.iter().map(|at| &spans[*at]).filter(|span| span.is_error).collect();

        let are_new = match healthy_end {
            Some(end) => errors.iter().all(|error| error.end_ns() >= end),
            None => begin_late(&errors, first_ns),
        };
        let suspects = if are_new { positions } else { bursts(spans, positions, time.start) };
        for at in suspects {
            is_unusual[at] = spans[at].is_error;
        }
    }
    is_unusual
}

/// Whether the time between `first_ns` and the first error is much longer than any pause between
/// errors. This also finds an operation that only appears during the incident, and so has no other
/// spans to compare with.
fn begin_late(errors: &[&Span], first_ns: u64) -> bool {
    // The mean pause would mistake a page that is visited in bursts for a new one.
    let longest_ns = errors.windows(2).map(|pair| pair[1].start_ns - pair[0].start_ns).max();
    longest_ns.is_some_and(|pause_ns| {
        (errors[0].start_ns - first_ns) as f64 > pause_ns as f64 * SIGNIFICANCE_MIN
    })
}

/// The spans in the runs from `from_ns` on that have clearly more errors than the rest. `positions`
/// are the spans of one operation, in the order of their start.
fn bursts(spans: &[Span], mut positions: Vec<usize>, from_ns: u64) -> Vec<usize> {
    let skipped = positions.partition_point(|at| spans[*at].start_ns < from_ns);
    let mut found = Vec::new();
    for _ in 0..BURSTS_MAX {
        let all = Trials::of(spans, &positions);
        let excess = |at: &usize| f64::from(spans[*at].is_error) - all.errors / all.count;
        let Some((run, _)) = best_run(positions[skipped..].iter().map(excess)) else { break };

        // Without this burst, a weaker one can stand out in the next round.
        let burst: Vec<usize> = positions.drain(skipped + run.start..skipped + run.end).collect();
        let apart = Trials::of(spans, &burst).log_likelihood()
            + Trials::of(spans, &positions).log_likelihood();
        if apart - all.log_likelihood() < SIGNIFICANCE_MIN {
            break;
        }
        found.extend(burst);
    }
    found
}

/// A number of spans, and how many of them have an error.
struct Trials {
    count: f64,
    errors: f64,
}

impl Trials {
    fn of(spans: &[Span], positions: &[usize]) -> Trials {
        let errors = positions.iter().filter(|at| spans[**at].is_error).count();
        Trials { count: positions.len() as f64, errors: errors as f64 }
    }

    /// How well one steady error rate explains them.
    fn log_likelihood(&self) -> f64 {
        let term = |part: f64| if part > 0.0 { part * (part / self.count).ln() } else { 0.0 };
        term(self.errors) + term(self.count - self.errors)
    }
}
