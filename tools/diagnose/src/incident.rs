//! Finds the incident: the time in which a place was slow, or more requests failed than usual.

use crate::places::{Places, Role, Trouble};
use crate::span::Span;
use std::ops::Range;

/// Minimum number of requests before the incident and during it.
pub(crate) const REQUESTS_MIN: usize = 20;
/// The healthy time is not known. So the first half of the requests is tried as it, the first
/// quarter, and so on.
const HEALTHY_DIVISORS: [usize; 4] = [2, 4, 8, 16];
/// The evidence for an incident. It is more than an origin needs, because all times are searched.
const EVIDENCE_MIN: f64 = 16.0;
/// A short pause delays many spans at once, but it is no incident.
const LENGTH_MIN_NS: u64 = 3_000_000_000;

/// The time of the clearest trouble, and of all that overlap it. `None` if there is none.
pub(crate) fn find(places: &Places<'_>, roots: &[&Span], roles: &[Role]) -> Option<Range<u64>> {
    let mut starts: Vec<u64> = roots.iter().map(|root| root.start_ns).collect();
    starts.sort_unstable();
    let is_incident = |trouble: &Trouble| {
        trouble.evidence >= EVIDENCE_MIN && trouble.time.end - trouble.time.start >= LENGTH_MIN_NS
    };
    let with_healthy_part = |divisor: &usize| {
        let healthy_end = *starts.get((starts.len() / divisor).max(REQUESTS_MIN))?;
        let mut troubles = places.troubles(healthy_end, &(0..u64::MAX), roles);
        troubles.retain(is_incident);
        let clearest =
            troubles.iter().max_by(|left, right| left.evidence.total_cmp(&right.evidence))?;
        let overlaps =
            |time: &&Range<u64>| time.start < clearest.time.end && clearest.time.start < time.end;
        let times = troubles.iter().map(|trouble| &trouble.time).filter(overlaps);
        let from = times.clone().map(|time| time.start).min()?;
        let to = times.map(|time| time.end).max()?;
        Some((clearest.evidence, from..to))
    };
    let found = HEALTHY_DIVISORS.iter().filter_map(with_healthy_part);
    found.max_by(|left, right| left.0.total_cmp(&right.0)).map(|(_, time)| time)
}
