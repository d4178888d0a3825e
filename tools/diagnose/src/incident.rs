//! Finds the incident: the time in which many requests failed or were slow.

use crate::span::{ServiceOperation, Span};
use std::collections::HashMap;
use std::ops::Range;

/// Maximum number of intervals into which the time is split.
const INTERVALS: u64 = 200;
/// Minimum length of an interval.
const INTERVAL_MIN_NS: u64 = 500_000_000;
/// A request is slow if it takes this many times as long as a fast one of the same kind.
const SLOW_FACTOR: u64 = 4;
/// A slow request must also take at least this much longer.
const SLOW_MIN_NS: u64 = 5_000_000;
/// The fast requests of a kind: this share, in percent.
const FAST_PERCENT: usize = 10;
/// An interval belongs to an incident if at least this percentage of its requests is bad.
const BAD_PERCENT: u64 = 10;
/// An interval with fewer requests says nothing.
const REQUESTS_MIN: u64 = 5;

/// How long fast requests of each kind take.
fn fast_ns(roots: &[&Span]) -> HashMap<ServiceOperation, u64> {
    let mut by_operation: HashMap<ServiceOperation, Vec<u64>> = HashMap::new();
    for root in roots.iter().filter(|root| !root.is_error) {
        by_operation.entry(root.place).or_default().push(root.duration_ns);
    }
    let fast = |(place, mut all): (ServiceOperation, Vec<u64>)| {
        let rank = all.len() * FAST_PERCENT / 100;
        (place, *all.select_nth_unstable(rank).1)
    };
    by_operation.into_iter().map(fast).collect()
}

/// Whether a request failed, or took much longer than the fast ones.
fn is_bad(root: &Span, fast_ns: &HashMap<ServiceOperation, u64>) -> bool {
    let slow = |fast: &u64| root.duration_ns > (fast * SLOW_FACTOR).max(fast + SLOW_MIN_NS);
    root.is_error || fast_ns.get(&root.place).is_some_and(slow)
}

/// The time from the first to the last interval with many bad requests. `None` if there is none.
pub(crate) fn find(roots: &[&Span]) -> Option<Range<u64>> {
    let start = roots.iter().map(|root| root.start_ns).min()?;
    let end = roots.iter().map(|root| root.start_ns).max()?;
    let length = ((end - start) / INTERVALS).max(INTERVAL_MIN_NS);
    let mut intervals = vec![(0_u64, 0_u64); ((end - start) / length) as usize + 1];
    let fast_ns = fast_ns(roots);
    for root in roots {
        let (requests, bad) = &mut intervals[((root.start_ns - start) / length) as usize];
        *requests += 1;
        *bad += u64::from(is_bad(root, &fast_ns));
    }
    let is_in_incident =
        |(requests, bad): &(u64, u64)| *requests >= REQUESTS_MIN && bad * 100 >= requests * BAD_PERCENT;
    // One interval can be a coincidence. Two in a row are not.
    let first = intervals.windows(2).position(|two| two.iter().all(is_in_incident))?;
    let last = intervals.iter().rposition(is_in_incident)?;
    Some(start + first as u64 * length..start + (last as u64 + 1) * length)
}
