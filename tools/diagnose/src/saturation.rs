//! Finds the resources that became saturated during an incident.
//!
//! **Problem.** Traces show where requests wait, but not for what. Metrics show many full
//! resources, and most of them are consequences. **Idea.** Compare the time when a resource became
//! saturated with the time when the trouble began.
//! **Invariant.** A resource that was also saturated in healthy times is no evidence. The order of
//! two events is stated only if a sample lies between them.

use crate::metrics::{Metrics, Series};
use crate::resources::Labels;
use crate::resources::{FULL, Measure, RESOURCES, ResourceKind, is_counter};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Without a known capacity, a value must grow by this factor.
const GROWTH_FACTOR: f64 = 3.0;
/// Labels whose value can be the name of a service in the traces.
const SERVICE_LABELS: [&str; 7] =
    ["service", "service_name", "application", "app", "container", "upstream", "job"];

/// When a resource became saturated, compared with the first trouble in the traces.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Onset {
    Before,
    /// The samples are too far apart to tell.
    Together,
    After,
}

/// A resource that was saturated during the incident, and not before.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Saturation {
    pub kind: ResourceKind,
    /// The metric with its labels.
    pub resource: String,
    /// The service in the traces that its labels name.
    pub service: Option<String>,
    /// The first sample that shows it, in seconds since the first span.
    pub since_s: f64,
    pub onset: Onset,
    /// Whether the values are parts of a capacity or of the time, from 0 to 1. Otherwise, they are
    /// cores, lengths, bytes, or collections per second.
    pub is_share: bool,
    /// The median before the incident, and the highest value while it was saturated.
    pub usual: f64,
    pub peak: f64,
}

impl Saturation {
    /// More memory and more collections often do no harm. Only a known limit, or lost time, shows
    /// that they do.
    fn is_weak_evidence(&self) -> bool {
        matches!(self.kind, ResourceKind::Memory | ResourceKind::Gc) && !self.is_share
    }
}

/// The times of an incident, in milliseconds since 1970.
pub(crate) struct Times {
    pub(crate) first_span: u64,
    pub(crate) incident: Range<u64>,
    /// When the first trouble began.
    pub(crate) trouble: u64,
}

/// The saturated resources, the earliest first. Also returns how many resources have samples before
/// the incident and in it.
pub(crate) fn find(
    metrics: &Metrics,
    times: &Times,
    services: &[String],
) -> (Vec<Saturation>, usize) {
    let mut found = Vec::new();
    let mut compared = BTreeSet::new();
    for &(kind, name, measure) in RESOURCES {
        for (labels, series) in levels(metrics, kind, name, measure) {
            let mut before: Vec<f64> =
                series.range(..times.incident.start).map(|(_, value)| *value).collect();
            if before.is_empty() || series.range(times.incident.clone()).next().is_none() {
                continue;
            }
            // An earlier entry for this metric knows its capacity.
            if !compared.insert((name, labels.clone())) {
                continue;
            }

            before.sort_by(f64::total_cmp);
            let usual = before[(before.len() - 1) / 2];
            let full = match measure {
                Measure::Busy | Measure::Idle | Measure::Free { .. } => FULL,
                Measure::Share { full, .. } => full,
                Measure::Growth { least } | Measure::TimeSpent { least } => {
                    least.max(usual * GROWTH_FACTOR)
                }
            };
            // A resource that is usually full does not explain an incident.
            let Some((began, peak)) =
                saturated(&series, full, times, is_counter(name)).filter(|_| usual < full)
            else {
                continue;
            };

            let shown: Vec<String> =
                labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
            let mut named = SERVICE_LABELS.iter().filter_map(|name| labels.get(*name));
            found.push(Saturation {
                kind,
                resource: format!("{name}{{{}}}", shown.join(",")),
                service: named.find(|name| services.contains(name)).cloned(),
                since_s: (began.end as f64 - times.first_span as f64) / 1e3,
                onset: match times.trouble {
                    trouble if began.end <= trouble => Onset::Before,
                    trouble if began.start > trouble => Onset::After,
                    _ => Onset::Together,
                },
                is_share: !matches!(measure, Measure::Growth { .. }),
                usual,
                peak,
            });
        }
    }

    found.sort_by(|left, right| {
        left.onset.cmp(&right.onset).then(left.since_s.total_cmp(&right.since_s))
    });
    (found, compared.len())
}

/// The resource that explains the trouble in the service `origin`, if one does. Its own resources
/// come first, then those that no service has for itself, such as a machine or a database. Weak
/// evidence counts only if there is no other.
pub(crate) fn bottleneck<'a>(
    all: &'a [Saturation],
    origin: Option<&str>,
) -> Option<&'a Saturation> {
    let is_own = |found: &Saturation| origin.is_none() || found.service.as_deref() == origin;
    let early = all.iter().filter(|found| found.onset != Onset::After);
    let candidates = early.filter(|found| is_own(found) || found.service.is_none());
    candidates.min_by_key(|found| (found.is_weak_evidence(), !is_own(found)))
}

/// The first run of values from `full` on that reaches into the incident: between which times it
/// began, and its highest value.
fn saturated(
    series: &Series,
    full: f64,
    times: &Times,
    is_rate: bool,
) -> Option<(Range<u64>, f64)> {
    let samples: Vec<(u64, f64)> = series.iter().map(|(at, value)| (*at, *value)).collect();
    // One sample can be a coincidence, but a short incident has no more.
    let len_min = series.range(times.incident.clone()).count().min(2);
    let mut first: usize = 0;
    for run in samples.chunk_by(|left, right| (left.1 >= full) == (right.1 >= full)) {
        let overlaps =
            run[0].0 < times.incident.end && run[run.len() - 1].0 >= times.incident.start;
        if run[0].1 >= full && run.len() >= len_min && overlaps {
            // A rate is a mean, so the last low one may already contain the beginning.
            let earliest =
                first.checked_sub(1 + usize::from(is_rate)).map_or(0, |at| samples[at].0);
            return Some((
                earliest..run[0].0,
                run.iter().map(|(_, value)| *value).fold(0.0, f64::max),
            ));
        }
        first += run.len();
    }
    None
}

/// How much of each resource of this metric is in use.
fn levels(
    metrics: &Metrics,
    kind: ResourceKind,
    name: &str,
    measure: Measure,
) -> BTreeMap<Labels, Series> {
    let mut all = totals(metrics, kind, name, matches!(measure, Measure::Idle));
    if let Some(of) = measure.capacity() {
        let capacities = totals(metrics, kind, of, false);
        for (labels, series) in &mut all {
            // A capacity can lack labels, if several resources have the same one.
            let is_shared = |(fewer, _): &(&Labels, &Series)| {
                fewer.iter().all(|(name, value)| labels.get(name) == Some(value))
            };
            let capacity =
                capacities.get_key_value(labels).or_else(|| capacities.iter().find(is_shared));
            series.retain(|at, value| {
                let latest = capacity.and_then(|(_, capacity)| capacity.range(..=*at).next_back());
                // 0 and -1 mean that there is no limit.
                let Some((_, capacity)) = latest.filter(|(_, capacity)| **capacity > 0.0) else {
                    return false;
                };
                let share = *value / capacity;
                *value = if matches!(measure, Measure::Free { .. }) { 1.0 - share } else { share };
                true
            });
        }
    }
    all
}

/// The values of a metric, or the rates of a counter, with the parts of each resource added. With
/// `is_idle`, it is the mean time in which the parts are not idle.
fn totals(
    metrics: &Metrics,
    kind: ResourceKind,
    name: &str,
    is_idle: bool,
) -> BTreeMap<Labels, Series> {
    let mut sums: BTreeMap<Labels, BTreeMap<u64, (f64, f64)>> = BTreeMap::new();
    for (labels, series) in metrics.all.get(name).into_iter().flatten() {
        let mut labels = labels.clone();
        labels.retain(|name, _| !kind.part_labels().contains(&name.as_str()));
        let sums = sums.entry(labels).or_default();
        let mut add = |at: u64, value: f64| {
            let (sum, count) = sums.entry(at).or_default();
            *sum += value;
            *count += 1.0;
        };
        if !is_counter(name) {
            series.iter().for_each(|(at, value)| add(*at, *value));
            continue;
        }
        // A counter that falls belongs to a process that was started again.
        for ((from, old), (to, new)) in
            series.iter().zip(series.iter().skip(1)).filter(|(old, new)| new.1 >= old.1)
        {
            add(*to, (new - old) * 1e3 / (to - from) as f64);
        }
    }
    let total =
        |(at, (sum, count)): (u64, (f64, f64))| (at, if is_idle { 1.0 - sum / count } else { sum });
    sums.into_iter().map(|(labels, sums)| (labels, sums.into_iter().map(total).collect())).collect()
}

#[cfg(test)]
mod tests {
    use super::{Times, saturated};

    #[test]
    fn a_run_counts_if_it_overlaps_the_incident() {
        let times = Times { first_span: 0, incident: 3..5, trouble: 3 };
        for (values, expect) in [
            ("0011000", Some(1..2)),
            ("0000110", Some(3..4)),
            ("0110000", None),
            ("0000011", None),
            ("0001000", None),
        ] {
            let series = (0..).zip(values.bytes().map(|digit| f64::from(digit - b'0'))).collect();
            assert_eq!(
                saturated(&series, 1.0, &times, false).map(|(began, _)| began),
                expect,
                "{values}"
            );
        }
    }
}
