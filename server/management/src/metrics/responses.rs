//! Rate, errors, latency and saturation, for keyspaces of any kind.

use quorate_driver::Handle;
use quorate_health::NodeStatus;
use quorate_health::status::KeyspaceStatus;
use quorate_http::MetricsText;

pub(super) fn add(text: &mut MetricsText, handle: &Handle, status: &NodeStatus) {
    let name = "quorate_responses_total";
    text.family(
        name,
        "counter",
        "Responses by keyspace, command and outcome: ok, client_error, timeout or server_error.",
    );
    for keyspace in handle.keyspaces() {
        for ((command, outcome), count) in keyspace.responses().counts() {
            text.sample(
                name,
                &[("keyspace", keyspace.name()), ("command", command), ("outcome", outcome.name())],
                count,
            );
        }
    }

    let name = "quorate_request_duration_seconds";
    text.family(
        name,
        "histogram",
        "Duration of successful requests, without those that wait on purpose.",
    );
    for keyspace in handle.keyspaces() {
        let counted = keyspace.responses().durations.counted();
        if counted.count > 0 {
            text.histogram(name, &[("keyspace", keyspace.name())], &counted);
        }
    }

    let mut family = |name: &str, help: &str, value: fn(&KeyspaceStatus) -> Option<f64>| {
        text.family(name, "gauge", help);
        for keyspace in &status.keyspaces {
            if let Some(value) = value(keyspace) {
                text.sample(name, &[("keyspace", &keyspace.name)], value);
            }
        }
    };
    family(
        "quorate_keyspace_quota_used_ratio",
        "The share of its quota or maxmemory that a keyspace uses on this member.",
        quota_used,
    );
    family(
        "quorate_keyspace_recent_elections",
        "The most elections in one shard in the last minute, without restarts.",
        |keyspace| Some(keyspace.elections as f64),
    );

    let or_infinite =
        |bytes: Option<u64>| bytes.map_or("+Inf".to_owned(), |bytes| bytes.to_string());
    text.gauge(
        "quorate_memory_max_bytes",
        "The maxmemory of this member.",
        or_infinite(status.memory.max_bytes),
    );
    text.gauge(
        "quorate_disk_free_bytes",
        "Free space on the disk of this member.",
        or_infinite(status.disk.free_bytes),
    );
}

fn quota_used(keyspace: &KeyspaceStatus) -> Option<f64> {
    let (history_bytes, max_bytes) = match &keyspace.history {
        Some(history) => (history.len_bytes, history.quota_bytes?),
        None => (0, keyspace.declaration.quota_bytes?.0),
    };
    Some((keyspace.live_len_bytes + history_bytes) as f64 / max_bytes.max(1) as f64)
}
