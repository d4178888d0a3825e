//! The overview of a cluster: its health, what clients got in the last minutes, and the resources
//! of its nodes.

use super::incidents::{self, Incident};
use super::info::Info;
use super::timeline::{self, Role, Served, Track};
use quorate_driver::Handle;
use quorate_front_end::monitor_state::Collected;
use quorate_health::status::{
    BackupStatus, ClientLoad, DiskStatus, KeyLoad, Latencies, MemoryStatus, SlowRequest,
};
use quorate_health::{Health, NodeHealth};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The length of the timeline.
const WINDOW_S: u64 = 600;
/// The timeline of a cluster that has just started is shorter, but not shorter than this.
const SHORTEST_S: u64 = 60;
/// The number of points of a chart.
const POINTS: u64 = 60;
/// Current latencies cover this period.
const RECENT_S: u64 = 5;

/// The state of the cluster, as one node knows it.
#[derive(Serialize, Debug, JsonSchema)]
pub(crate) struct Overview {
    /// The name of the node that knows it.
    node: String,
    health: Health,
    timeline: Timeline,
    /// The events of `health` that belong together, newest first.
    incidents: Vec<Incident>,
    /// In the order of those in `health`.
    keyspaces: Vec<KeyspaceRow>,
    /// In the order of those in `health`.
    nodes: Vec<NodeRow>,
}

#[derive(Serialize, Debug, JsonSchema)]
struct Timeline {
    from: u64,
    to: u64,
    nodes: Vec<Track<Role>>,
    keyspaces: Vec<Track<Served>>,
}

#[derive(Serialize, Debug, JsonSchema)]
struct KeyspaceRow {
    name: String,
    /// Requests per second in equal intervals of the last ten minutes, oldest first.
    rates: Vec<u64>,
    median_us: u64,
    p99_us: u64,
    /// How old a read can be. Only in sequential keyspaces.
    staleness_us: Option<u64>,
}

#[derive(Serialize, Debug, JsonSchema)]
struct NodeRow {
    name: String,
    /// These three are `None` if its status has not arrived.
    version: Option<String>,
    memory: Option<MemoryStatus>,
    disk: Option<DiskStatus>,
    /// From this node; `None` for this node itself.
    round_trip_us: Option<u64>,
    clock_ahead_ms: Option<i64>,
    slow_requests: Vec<SlowRequest>,
    busiest_clients: Vec<ClientLoad>,
    /// By keyspace.
    busiest_keys: BTreeMap<String, KeyLoad>,
    /// `None` without a continuous backup.
    backup: Option<BackupStatus>,
}

impl Overview {
    /// The overview of the last ten minutes. The samples of other nodes arrive a few seconds after
    /// the first call.
    pub(crate) fn of(node: &Handle, collected: &Collected) -> Overview {
        let health = collected.health.clone();
        let info = Info::of(node, &health, WINDOW_S);
        let timeline = Timeline::of(&info);
        let current = health.with_effects().map(|finding| finding.kind.name()).collect();
        Overview {
            incidents: incidents::of(&health.events, &current),
            node: collected.own.name.clone(),
            keyspaces: info.keyspaces.iter().map(|name| keyspace_row(&info, name)).collect(),
            nodes: health.nodes.iter().map(|node| node_row(collected, node)).collect(),
            health,
            timeline,
        }
    }
}

impl Timeline {
    fn of(info: &Info) -> Timeline {
        let oldest = info.history.values().filter_map(|samples| samples.first());
        let first_s = oldest.map(|sample| sample.unix_s).min().unwrap_or(info.now_s);
        Timeline {
            from: first_s
                .clamp(info.now_s.saturating_sub(WINDOW_S), info.now_s.saturating_sub(SHORTEST_S)),
            to: info.now_s,
            nodes: timeline::nodes(info),
            keyspaces: timeline::keyspaces(info),
        }
    }
}

fn keyspace_row(info: &Info, name: &str) -> KeyspaceRow {
    let start_s = info.now_s.saturating_sub(WINDOW_S) + 1;
    let step_s = WINDOW_S / POINTS;
    let mut rates = vec![0; POINTS as usize];
    let mut latencies = Latencies::default();
    let mut staleness = None;
    for (second, sample) in timeline::samples(info, name) {
        if let Some(point) =
            second.checked_sub(start_s).and_then(|at| rates.get_mut((at / step_s) as usize))
        {
            *point += sample.outcomes.requests();
        }
        // The newest samples of other nodes may not be here yet.
        if second + RECENT_S >= info.now_s && second < info.now_s {
            latencies.merge(&sample.outcomes.latencies);
            // An idle replica does not confirm how recent it is.
            staleness = staleness.max(sample.staleness.filter(|_| sample.outcomes.succeeded > 0));
        }
    }
    rates.iter_mut().for_each(|requests| *requests /= step_s);
    let us = |time: Duration| time.as_micros() as u64;
    KeyspaceRow {
        name: name.to_owned(),
        rates,
        median_us: latencies.percentile_us(50).unwrap_or(0),
        p99_us: latencies.percentile_us(99).unwrap_or(0),
        staleness_us: staleness.map(us),
    }
}

fn node_row(collected: &Collected, node: &NodeHealth) -> NodeRow {
    let status =
        collected.others.iter().chain([&collected.own]).find(|status| status.node_id == node.id);
    let seen =
        collected.own.members.iter().find(|member| member.id == node.id && !member.is_suspected);
    let keyspaces = status.iter().flat_map(|status| &status.keyspaces);
    NodeRow {
        name: node.name.clone(),
        slow_requests: status.map(|status| status.slow_requests.clone()).unwrap_or_default(),
        busiest_clients: status.map(|status| status.busiest_clients.clone()).unwrap_or_default(),
        busiest_keys: keyspaces
            .filter_map(|keyspace| Some((keyspace.name.clone(), keyspace.busiest_key.clone()?)))
            .collect(),
        backup: status.and_then(|status| status.backup.clone()),
        version: status.map(|status| status.version.clone()),
        memory: status.map(|status| status.memory.clone()),
        disk: status.map(|status| status.disk.clone()),
        round_trip_us: seen.and_then(|member| member.round_trip_us),
        clock_ahead_ms: seen.and_then(|member| member.clock_ahead_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::keyspace_row;
    use crate::console::info::tests::{info, keyspace, sample};
    use quorate_driver::{KeyspaceSample, OutcomeCounts};
    use std::time::Duration;

    #[test]
    fn rates_and_latencies_are_recent() {
        let busy = |succeeded, ms| {
            let mut outcomes = OutcomeCounts { succeeded, ..OutcomeCounts::default() };
            outcomes.latencies.add(1000 * ms, succeeded);
            let staleness = Some(Duration::from_millis(2 * ms));
            KeyspaceSample { outcomes, staleness, ..keyspace("orders") }
        };
        let of_node = |rate| {
            (1001..=1100).map(|second| sample(second, [busy(rate, 1 + second % 10)])).collect()
        };
        let row = keyspace_row(&info(&[(1, of_node(10)), (2, of_node(20))]), "orders");
        assert_eq!(
            (row.p99_us, row.staleness_us, row.rates[59], row.rates[0]),
            (10_000, Some(20_000), 30, 0)
        );
    }
}
