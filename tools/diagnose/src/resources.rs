//! The metrics that show whether a resource is saturated, under the names that the usual exporters give them.

use Measure::{Busy, Growth, Idle, Share};
use ResourceKind::{Cpu, Pool, Queue};
use serde::Serialize;

/// What can be saturated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ResourceKind {
    Cpu,
    Pool,
    Queue,
}

/// How the value of a metric shows saturation. The value of a counter is its increase per second.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Measure {
    /// It is the busy part, from 0 to 1.
    Busy,
    /// It is the idle part of each processor.
    Idle,
    /// It reaches the part `full` of another metric.
    Share { of: &'static str, full: f64 },
    /// The capacity is unknown. The value is far above the usual one, and at least `least`.
    Growth { least: f64 },
}

/// The part of a capacity from which requests begin to wait.
pub(crate) const FULL: f64 = 0.9;
/// Labels that tell the parts of one resource apart. The values of the parts are added.
pub(crate) const PARTS: [&str; 5] = ["cpu", "mode", "datid", "datname", "partition"];
const WAITING: Measure = Growth { least: 5.0 };
/// A backlog of messages is never quite empty.
const BACKLOG: Measure = Growth { least: 100.0 };

const fn of(capacity: &'static str) -> Measure {
    Share { of: capacity, full: FULL }
}

pub(crate) const RESOURCES: [(ResourceKind, &str, Measure); 23] = [
    (Cpu, "node_cpu_seconds_total", Idle),
    (
        Cpu,
        "container_cpu_cfs_throttled_periods_total",
        Share { of: "container_cpu_cfs_periods_total", full: 0.25 },
    ),
    (Cpu, "process_cpu_usage", Busy),
    (Cpu, "process_cpu_seconds_total", Growth { least: FULL }),
    (Pool, "hikaricp_connections_active", of("hikaricp_connections_max")),
    (Pool, "go_sql_in_use_connections", of("go_sql_max_open_connections")),
    (Pool, "tomcat_threads_busy_threads", of("tomcat_threads_config_max_threads")),
    (Pool, "pg_stat_database_numbackends", of("pg_settings_max_connections")),
    (Pool, "mysql_global_status_threads_connected", of("mysql_global_variables_max_connections")),
    (Pool, "redis_connected_clients", of("redis_config_maxclients")),
    (Pool, "process_open_fds", of("process_max_fds")),
    (Pool, "quorate_client_connections", of("quorate_client_connections_max")),
    // Requests of normal priority get 90 % of the limit, rounded down.
    (Pool, "quorate_gateway_in_flight", Share { of: "quorate_gateway_limit", full: 0.8 }),
    (Queue, "hikaricp_connections_pending", WAITING),
    (Queue, "executor_queued_tasks", WAITING),
    (Queue, "pgbouncer_pools_client_waiting_connections", WAITING),
    (Queue, "envoy_cluster_upstream_rq_pending_active", WAITING),
    (Queue, "node_disk_io_now", WAITING),
    (Queue, "kafka_consumergroup_lag", BACKLOG),
    (Queue, "rabbitmq_queue_messages_ready", BACKLOG),
    (Queue, "etcd_server_proposals_pending", WAITING),
    (Queue, "quorate_redis_queued_requests", WAITING),
    (Queue, "quorate_relay_waiting_events", BACKLOG),
];

/// The names of all metrics that a diagnosis uses.
pub fn metric_names() -> impl Iterator<Item = &'static str> {
    RESOURCES.iter().flat_map(|(_, name, measure)| {
        let capacity = if let Share { of, .. } = measure { Some(*of) } else { None };
        [Some(*name), capacity].into_iter().flatten()
    })
}

#[cfg(test)]
mod tests {
    use super::metric_names;

    #[test]
    fn the_manual_names_every_metric_and_those_of_quorate_exist() {
        let manual = include_str!("../../../docs/reference/diagnosis.md");
        let reference = include_str!("../../../docs/reference/metrics.md");
        for name in metric_names() {
            let is_ours = name.starts_with("quorate_") || name.starts_with("etcd_");
            let name = format!("`{name}`");
            assert!(manual.contains(&name) && (!is_ours || reference.contains(&name)), "{name}");
        }
    }
}
