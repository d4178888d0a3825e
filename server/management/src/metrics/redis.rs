//! Metrics of keyspaces with Redis data.

use quorate_driver::{Handle, Keyspace};
use quorate_http::MetricsText;
use quorate_node::declaration::Data;
use quorate_node::{RedisStatus, ShardStatus};

/// A metric: name, type, help text and value.
type Family = (&'static str, &'static str, &'static str, fn(&RedisStatus) -> u64);

const FAMILIES: [Family; 13] = [
    (
        "quorate_redis_queued_requests",
        "gauge",
        "Requests that are waiting for their execution.",
        |status| status.queued as u64,
    ),
    (
        "quorate_redis_held_responses",
        "gauge",
        "Responses that wait for a commit, and reads that wait until this member has caught up.",
        |status| status.held as u64,
    ),
    (
        "quorate_redis_blocked_clients",
        "gauge",
        "Clients that wait for elements of lists or sorted sets.",
        |status| status.waiting as u64,
    ),
    (
        "quorate_redis_requests_waiting_for_locks",
        "gauge",
        "Requests whose keys are locked by a cross-shard transaction.",
        |status| status.locked_out as u64,
    ),
    (
        "quorate_redis_cross_shard_transactions_total",
        "counter",
        "Cross-shard transactions that this member has committed as their coordinator.",
        |status| status.transactions,
    ),
    (
        "quorate_redis_transaction_conflicts_total",
        "counter",
        "Cross-shard transactions that began again because a key was locked.",
        |status| status.conflicts,
    ),
    ("quorate_redis_changes_total", "counter", "Changes to the data.", |status| status.effects),
    (
        "quorate_redis_keyspace_hits_total",
        "counter",
        "Keys that reads on this member have found.",
        |status| status.lookups.hits,
    ),
    (
        "quorate_redis_keyspace_misses_total",
        "counter",
        "Keys that were missing for reads on this member.",
        |status| status.lookups.misses,
    ),
    (
        "quorate_redis_evicted_keys_total",
        "counter",
        "Keys that this member has evicted.",
        |status| status.evicted,
    ),
    (
        "quorate_redis_data_memory_bytes",
        "gauge",
        "About how much memory the data needs.",
        |status| status.memory_bytes,
    ),
    (
        "quorate_redis_follower_reads_total",
        "counter",
        "Reads that this member served as a follower.",
        |status| status.local_reads,
    ),
    (
        "quorate_redis_forwarded_requests_total",
        "counter",
        "Requests that this member forwarded to the leader.",
        |status| status.passed_on,
    ),
];

/// The shards of keyspaces with a leader. An unsharded keyspace has one shard.
fn shards(text: &mut MetricsText, keyspaces: &[Keyspace]) {
    let mut family = |name: &str, help: &str, counts: fn(&ShardStatus) -> bool| {
        text.family(name, "gauge", help);
        for keyspace in keyspaces.iter().filter(|keyspace| keyspace.level().has_leader()) {
            let count = keyspace.shards().filter(|shard| counts(&shard.status().borrow())).count();
            text.sample(name, &[("keyspace", keyspace.name())], count);
        }
    };
    family("quorate_redis_shards", "Shards of the keyspace, on any members.", |_| true);
    family("quorate_redis_led_shards", "Shards that this member leads.", ShardStatus::is_leader);
    family(
        "quorate_redis_shards_without_leader",
        "Shards without a known leader, which accept no writes.",
        |shard| shard.leader.is_none(),
    );
}

/// Adds all metrics.
pub(super) fn add(text: &mut MetricsText, handle: &Handle) {
    let keyspaces: Vec<Keyspace> =
        handle.keyspaces().filter(|keyspace| keyspace.data() == Data::Redis).collect();
    for (name, kind, help, value) in FAMILIES {
        text.family(name, kind, help);
        for keyspace in &keyspaces {
            text.sample(name, &[("keyspace", keyspace.name())], value(&keyspace.redis_status()));
        }
    }
    let name = "quorate_redis_keys";
    text.family(name, "gauge", "Keys.");
    for keyspace in &keyspaces {
        let keys: usize = keyspace.database_sizes().iter().map(|size| size.keys).sum();
        text.sample(name, &[("keyspace", keyspace.name())], keys);
    }
    shards(text, &keyspaces);
    let name = "quorate_redis_reachable_replicas";
    text.family(
        name,
        "gauge",
        "Members with the data of a keyspace without a leader that respond, with this one.",
    );
    for keyspace in &keyspaces {
        if let Some(replica) = keyspace.replica_status() {
            text.sample(name, &[("keyspace", keyspace.name())], replica.reachable);
        }
    }
    let name = "quorate_redis_staleness_seconds";
    text.family(
        name,
        "gauge",
        "How stale the reads of this member can be; no value if that is unknown.",
    );
    for keyspace in &keyspaces {
        if let Some(staleness) = keyspace.redis_staleness() {
            text.sample(name, &[("keyspace", keyspace.name())], staleness.as_secs_f64());
        }
    }
}
