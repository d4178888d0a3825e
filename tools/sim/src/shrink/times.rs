//! Makes runs shorter and times rounder.
//!
//! The duration of the healing phase does not change. With less time to recover than required, a
//! cluster would violate liveness for a different reason. If the violation happens earlier, this
//! phase never starts, so it costs nothing.

use super::search::Search;
use crate::scenario::Scenario;
use quorate_types::Time;

const MS_US: u64 = 1_000;
/// Numerators; [`PARTS`] is the denominator. The shortest run comes first.
const FRACTIONS: [u64; 6] = [1, 2, 4, 8, 12, 14];
const PARTS: u64 = 16;
/// Gaps are closed one by one only if there are at most this many different times, because each
/// takes at least one run.
const MAX_MOMENTS: usize = 60;
/// Gaps of at most this length do not change.
const SHORT_GAP_US: u64 = 2 * MS_US;

/// Ends the phase with faults earlier, first immediately after the violation. Later faults and
/// calls are removed.
pub(super) fn end_earlier(search: &mut Search<'_>) {
    let end_ms = search.violation().at.since(Time(0)).as_millis() as u64 + 1;
    if end_ms < search.best().faulty_ms {
        search.attempt_with(|scenario| end_at(scenario, end_ms));
    }
    let last_us = moments(search.best()).last().copied().unwrap_or_default();
    if last_us.div_ceil(MS_US) < search.best().faulty_ms {
        search.attempt_with(|scenario| scenario.faulty_ms = last_us.div_ceil(MS_US));
    }
    // This terminates, because each success reduces the duration.
    while FRACTIONS.iter().any(|numerator| {
        let shorter_ms = search.best().faulty_ms * numerator / PARTS;
        shorter_ms < search.best().faulty_ms
            && search.attempt_with(|scenario| end_at(scenario, shorter_ms))
    }) {}
}

fn end_at(scenario: &mut Scenario, ms: u64) {
    scenario.faulty_ms = ms;
    scenario.faults.retain(|fault| fault.at_us <= ms * MS_US);
    scenario.catalog.retain(|change| change.at_us <= ms * MS_US);
    scenario.operations.retain(|operation| operation.at_us <= ms * MS_US);
}

/// Rounds times and shortens the gaps between them.
pub(super) fn shorten(search: &mut Search<'_>) {
    for unit_us in [100 * MS_US, 10 * MS_US, MS_US] {
        if search.attempt_with(|scenario| map(scenario, |at_us| at_us / unit_us * unit_us)) {
            break;
        }
    }
    while search.best().faulty_ms > 1
        && search.attempt_with(|scenario| {
            map(scenario, |at_us| at_us / 2);
            scenario.faults.iter_mut().for_each(|fault| fault.for_us /= 2);
            scenario.faulty_ms = scenario.faulty_ms.div_ceil(2);
        })
    {}
    close_gaps(search);
    round_each(search);
}

/// Shortens each gap by moving everything after it to an earlier time.
fn close_gaps(search: &mut Search<'_>) {
    if moments(search.best()).len() > MAX_MOMENTS {
        return;
    }
    let mut from_us = 0;
    while let Some(to_us) = moments(search.best()).into_iter().find(|at_us| *at_us > from_us) {
        let gap_us = to_us - from_us;
        let shorter = [0, gap_us / 4, gap_us / 2, gap_us / 4 * 3].map(|us| us / MS_US * MS_US);
        if gap_us > SHORT_GAP_US {
            shorter
                .into_iter()
                .any(|us| search.attempt_with(|scenario| pull(scenario, to_us, gap_us - us)));
        }
        // Times that have moved to the start of the gap count as one time.
        let next = moments(search.best()).into_iter().find(|at_us| *at_us > from_us);
        from_us = next.map_or(to_us, |next| next.min(to_us));
    }
}

/// Moves everything from `from_us` on to an earlier time.
fn pull(scenario: &mut Scenario, from_us: u64, by_us: u64) {
    map(scenario, |at_us| if at_us >= from_us { at_us - by_us } else { at_us });
    scenario.faulty_ms -= (by_us / MS_US).min(scenario.faulty_ms);
}

/// Rounds times one by one, for scenarios in which not all times can be rounded together.
fn round_each(search: &mut Search<'_>) {
    for moment in moments(search.best()).into_iter().filter(|moment| moment % MS_US != 0) {
        let round = moment / MS_US * MS_US;
        // Events between the rounded and the original time move as well, so that the order stays
        // the same.
        search.attempt_with(|scenario| {
            map(scenario, |at_us| if (round..=moment).contains(&at_us) { round } else { at_us });
        });
    }
}

/// Changes every time. `change` must preserve their order.
fn map(scenario: &mut Scenario, change: impl Fn(u64) -> u64) {
    scenario.faults.iter_mut().for_each(|fault| fault.at_us = change(fault.at_us));
    scenario.catalog.iter_mut().for_each(|planned| planned.at_us = change(planned.at_us));
    scenario.operations.iter_mut().for_each(|operation| operation.at_us = change(operation.at_us));
}

/// The start times of all faults, calls and changes of keyspaces, sorted and without duplicates.
fn moments(scenario: &Scenario) -> Vec<u64> {
    let faults = scenario.faults.iter().map(|fault| fault.at_us);
    let operations = scenario.operations.iter().map(|operation| operation.at_us);
    let changes = scenario.catalog.iter().map(|change| change.at_us);
    let mut moments: Vec<u64> = faults.chain(operations).chain(changes).collect();
    moments.sort_unstable();
    moments.dedup();
    moments
}
