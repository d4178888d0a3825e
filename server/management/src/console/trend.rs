//! The requests, errors, latency and memory of a cluster in the last hour or day.

use quorate_driver::{Handle, OutcomeCounts, Resolution, Sample};
use quorate_health::Reader;
use quorate_types::NodeId;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// A length of time, and that of its steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period {
    len_s: u64,
    step_s: u64,
}

impl Period {
    pub const HOUR: Period = Period { len_s: 3600, step_s: 60 };
    pub const DAY: Period = Period { len_s: 86_400, step_s: 600 };
}

/// What the clients of all nodes have got. A node knows nothing from before its last start.
#[derive(Serialize, Debug, JsonSchema)]
pub(crate) struct Trend {
    step_s: u64,
    /// The number of nodes whose requests it has. Those of other nodes arrive a few seconds after
    /// the first call.
    nodes: usize,
    /// Oldest first. Steps without data are missing.
    points: Vec<Point>,
}

#[derive(Serialize, PartialEq, Eq, Debug, JsonSchema)]
#[schemars(inline)]
struct Point {
    /// When the step began.
    unix_s: u64,
    /// The part of the step that the counts cover. Only the first and the last one are shorter.
    period_s: u64,
    /// Including the failures.
    requests: u64,
    failures: u64,
    p50_us: Option<u64>,
    p99_us: Option<u64>,
    /// The peak of the fullest node. `null` for a tenant.
    memory_bytes: Option<u64>,
}

impl Trend {
    /// A tenant gets only its keyspaces.
    pub fn of(node: &Handle, period: Period, reader: &Reader) -> Trend {
        let now_s = node.unix_s();
        let start_s = now_s.saturating_sub(period.len_s).next_multiple_of(period.step_s);
        let [seconds, minutes] =
            Resolution::ALL.map(|resolution| node.history(resolution, start_s.saturating_sub(1)));
        let nodes = seconds.len().min(minutes.len());
        let samples = joined(minutes, seconds);
        Trend { step_s: period.step_s, nodes, points: points(&samples, period, now_s, reader) }
    }
}

/// The minutes of each node, and the seconds after its last one.
fn joined(
    minutes: BTreeMap<NodeId, Vec<Sample>>,
    seconds: BTreeMap<NodeId, Vec<Sample>>,
) -> Vec<Sample> {
    let mut all = Vec::new();
    for (id, seconds) in seconds {
        let last = minutes.get(&id).and_then(|minutes| minutes.last());
        let covered_s = last.map_or(0, |last| last.unix_s + Resolution::Minute.period_s());
        all.extend(seconds.into_iter().filter(|second| second.unix_s >= covered_s));
    }
    all.extend(minutes.into_values().flatten());
    all
}

fn points(samples: &[Sample], period: Period, now_s: u64, reader: &Reader) -> Vec<Point> {
    let is_visible = |name: &[u8]| match reader {
        Reader::Tenant { keyspaces, .. } => {
            str::from_utf8(name).is_ok_and(|name| keyspaces.contains(name))
        }
        Reader::Root | Reader::Operator => true,
    };

    let mut steps: BTreeMap<u64, (OutcomeCounts, u64)> = BTreeMap::new();
    for sample in samples {
        let start_s = sample.unix_s - sample.unix_s % period.step_s;
        let (outcomes, memory_bytes) = steps.entry(start_s).or_default();
        *memory_bytes = sample.memory_bytes.max(*memory_bytes);
        for keyspace in sample.keyspaces.iter().filter(|keyspace| is_visible(&keyspace.name)) {
            outcomes.merge(&keyspace.outcomes);
        }
    }

    let first_s = samples.iter().map(|sample| sample.unix_s).min().unwrap_or(now_s);
    let is_tenant = matches!(reader, Reader::Tenant { .. });
    let point = |(unix_s, (outcomes, memory_bytes)): (u64, (OutcomeCounts, u64))| Point {
        unix_s,
        period_s: (unix_s + period.step_s)
            .min(now_s + 1)
            .saturating_sub(unix_s.max(first_s))
            .max(1),
        requests: outcomes.requests(),
        failures: outcomes.failed,
        p50_us: outcomes.latencies.percentile_us(50),
        p99_us: outcomes.latencies.percentile_us(99),
        memory_bytes: (!is_tenant).then_some(memory_bytes),
    };
    steps.into_iter().map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::{Period, joined, points};
    use crate::console::info::tests::{keyspace, sample};
    use quorate_driver::{KeyspaceSample, OutcomeCounts, Sample};
    use quorate_health::Reader;
    use quorate_types::NodeId;

    #[test]
    fn each_request_counts_once_and_a_tenant_sees_only_its_own() {
        let busy = |unix_s, succeeded| {
            let outcomes = OutcomeCounts { succeeded, failed: 1, ..OutcomeCounts::default() };
            let of = |name| KeyspaceSample { outcomes: outcomes.clone(), ..keyspace(name) };
            Sample { memory_bytes: unix_s, ..sample(unix_s, [of("orders"), of("other")]) }
        };
        let minutes = [(NodeId(1), vec![busy(60, 99)])].into();
        let seconds =
            [(NodeId(1), vec![busy(119, 9), busy(120, 9)]), (NodeId(2), vec![busy(119, 4)])];
        let samples = joined(minutes, seconds.into());
        let seen = |reader| {
            let all = points(&samples, Period::HOUR, 129, &reader);
            Vec::from_iter(
                all.iter().map(|at| (at.unix_s, at.period_s, at.requests, at.memory_bytes)),
            )
        };

        assert_eq!(seen(Reader::Root), [(60, 60, 210, Some(119)), (120, 10, 20, Some(120))]);
        let tenant = Reader::Tenant { user: None, keyspaces: ["orders".to_owned()].into() };
        assert_eq!(seen(tenant), [(60, 60, 105, None), (120, 10, 10, None)]);
    }
}
