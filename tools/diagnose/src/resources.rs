//! The metrics that show whether a resource is saturated, under the names that the usual exporters
//! give them.

use Measure::{Busy, Free, Growth, Idle, Share, TimeSpent};
use ResourceKind::{Cpu, Gc, Memory, Pool, Queue};
use serde::Serialize;
use std::collections::BTreeMap;

pub(crate) type Labels = BTreeMap<String, String>;

/// What can be saturated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ResourceKind {
    Cpu,
    Pool,
    Queue,
    Memory,
    /// Garbage collection.
    Gc,
}

impl ResourceKind {
    /// Labels that tell the parts of one resource apart. The values of the parts are added.
    pub(crate) fn part_labels(self) -> &'static [&'static str] {
        match self {
            Cpu | Pool | Queue => &["cpu", "mode", "datid", "datname", "partition"],
            Memory => &["go_memory_type", "v8js_heap_space_name", "gc_heap_generation"],
            Gc => &[
                "gc",
                "action",
                "cause",
                "kind",
                "generation",
                "jvm_gc_name",
                "jvm_gc_action",
                "v8js_gc_type",
                "gc_heap_generation",
            ],
        }
    }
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
    /// It is the part of another metric that is still free.
    Free { of: &'static str },
    /// It is the part of the time that goes to overhead. It is far above the usual one, and at
    /// least `least`.
    TimeSpent { least: f64 },
    /// The capacity is unknown. The value is far above the usual one, and at least `least`.
    Growth { least: f64 },
}

impl Measure {
    /// The metric that has the capacity.
    pub(crate) fn capacity(self) -> Option<&'static str> {
        match self {
            Share { of, .. } | Free { of } => Some(of),
            Busy | Idle | TimeSpent { .. } | Growth { .. } => None,
        }
    }
}

/// The part of a capacity from which requests begin to wait.
pub(crate) const FULL: f64 = 0.9;
const WAITING: Measure = Growth { least: 5.0 };
/// A backlog of messages is never quite empty.
const BACKLOG: Measure = Growth { least: 100.0 };
/// A small heap triples between two collections.
const BYTES: Measure = Growth { least: 100e6 };
const COLLECTING: Measure = TimeSpent { least: 0.1 };
/// Collections per second, for runtimes that do not report their duration.
const COLLECTIONS: Measure = Growth { least: 5.0 };

const fn of(capacity: &'static str) -> Measure {
    Share { of: capacity, full: FULL }
}

/// If a metric has several entries, the first one whose capacity is known applies.
pub(crate) const RESOURCES: &[(ResourceKind, &str, Measure)] = &[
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
    (Memory, "node_memory_MemAvailable_bytes", Free { of: "node_memory_MemTotal_bytes" }),
    (Memory, "container_memory_working_set_bytes", of("container_spec_memory_limit_bytes")),
    (Memory, "container_memory_working_set_bytes", BYTES),
    (Memory, "process_resident_memory_bytes", BYTES),
    (Memory, "process_memory_usage_bytes", BYTES),
    (Memory, "jvm_memory_used_bytes", of("jvm_memory_max_bytes")),
    (Memory, "jvm_memory_used_bytes", of("jvm_memory_limit_bytes")),
    (Memory, "jvm_memory_used_bytes", BYTES),
    (Memory, "jvm_memory_bytes_used", of("jvm_memory_bytes_max")),
    (Memory, "jvm_memory_bytes_used", BYTES),
    (Memory, "go_memstats_heap_alloc_bytes", BYTES),
    (Memory, "go_memstats_heap_inuse_bytes", BYTES),
    (Memory, "go_memory_used_bytes", BYTES),
    // The total size of this heap grows with it, so it is no capacity.
    (Memory, "nodejs_heap_size_used_bytes", BYTES),
    (Memory, "v8js_memory_heap_used_bytes", BYTES),
    (Memory, "dotnet_total_memory_bytes", BYTES),
    (Memory, "dotnet_process_memory_working_set_bytes", BYTES),
    (Memory, "dotnet_gc_last_collection_heap_size_bytes", BYTES),
    (Gc, "jvm_gc_pause_seconds_sum", COLLECTING),
    (Gc, "jvm_gc_collection_seconds_sum", COLLECTING),
    (Gc, "jvm_gc_duration_seconds_sum", COLLECTING),
    (Gc, "go_gc_duration_seconds_sum", COLLECTING),
    // Go collects concurrently, so its pauses stay short even if it collects all the time.
    (Gc, "go_gc_duration_seconds_count", COLLECTIONS),
    (Gc, "nodejs_gc_duration_seconds_sum", COLLECTING),
    (Gc, "v8js_gc_duration_seconds_sum", COLLECTING),
    (Gc, "dotnet_gc_pause_time_seconds_total", COLLECTING),
    (Gc, "dotnet_collection_count_total", COLLECTIONS),
    (Gc, "dotnet_gc_collections_total", COLLECTIONS),
    (Gc, "python_gc_collections_total", COLLECTIONS),
    (Gc, "cpython_gc_collections_total", COLLECTIONS),
];

/// Whether a series says nothing about saturation, although its metric does.
pub(crate) fn is_irrelevant(name: &str, labels: &Labels) -> bool {
    match name {
        // The other modes of a processor say nothing more.
        "node_cpu_seconds_total" => labels.get("mode").is_some_and(|mode| mode != "idle"),
        // The pools for young objects fill up before every collection.
        _ if name.starts_with("jvm_memory_") => {
            let is_young = |pool: &String| {
                ["Eden", "Survivor", "Young"].iter().any(|word| pool.contains(word))
            };
            ["id", "jvm_memory_pool_name"]
                .iter()
                .filter_map(|label| labels.get(*label))
                .any(is_young)
        }
        _ => false,
    }
}

/// Whether the value of a metric only ever rises, so that its rate matters.
pub(crate) fn is_counter(name: &str) -> bool {
    ["_total", "_sum", "_count"].iter().any(|suffix| name.ends_with(suffix))
}

/// The names of all metrics that a diagnosis uses.
pub fn metric_names() -> impl Iterator<Item = &'static str> {
    RESOURCES.iter().flat_map(|(_, name, measure)| [Some(*name), measure.capacity()]).flatten()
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
