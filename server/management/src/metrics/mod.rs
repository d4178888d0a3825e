//! `/metrics` in Prometheus' text format, with etcd's names where etcd has the same metric.
//!
//! Where etcd has a single value and Quorate has one for each keyspace, etcd's name shows the
//! default keyspace. Another name shows all keyspaces, with a label.

mod findings;
mod process;
mod redis;
mod responses;

use crate::monitor;
use http::request::Parts;
use quorate_driver::PeerTraffic;
use quorate_front_end::counters::Method;
use quorate_front_end::gate::{Arrival, Caller, Right};
use quorate_front_end::grpc::Code;
use quorate_front_end::options::Port;
use quorate_front_end::options::{COMPATIBILITY_LEVEL, COMPATIBILITY_VERSION};
use quorate_front_end::page::Page;
use quorate_front_end::sagas::{SagaCounters, Sagas};
use quorate_front_end::server::{Served, Server};
use quorate_http::{MetricsText, Response};
use quorate_redis_server::Purpose;
use quorate_types::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The names, help texts and types of all metrics, as `/metrics` has them.
pub const METRICS: &str = include_str!("list.txt");

/// `GET /metrics`. The metrics describe all keyspaces, so tenants must not get them by leaving out
/// their token.
pub(super) async fn page(Caller { server, .. }: Caller, parts: Parts) -> Page {
    let users = server.default_keyspace().keyspace.local_view();
    let has_tenants = server.options.port != Port::Metrics
        && users.auth().users().any(|(_, user)| user.is_tenant());
    if has_tenants
        && let Err(refusal) = Arrival::of(&parts)
            .pass(&parts, Right::Observer)
            .await
            .and_then(|caller| caller.as_observer().check(Right::Operator))
    {
        return refusal;
    }
    Page(metrics(&server).await)
}

/// All metrics.
async fn metrics(server: &Arc<Server>) -> Response {
    let collected = monitor::collect(server).await;
    let mut text = MetricsText::default();
    findings::add(&mut text, &collected.health);
    versions(&mut text, server);
    raft(&mut text, server, server.default_keyspace());
    store(&mut text, server);
    log(&mut text, server);
    keyspaces(&mut text, server);
    redis::add(&mut text, &server.handle);
    sagas(&mut text, server);
    calls(&mut text, server);
    responses::add(&mut text, &server.handle, &collected.own);
    connections(&mut text, server);
    certificates(&mut text, server);
    scrub(&mut text, server);
    durations(&mut text, server);
    process::add(&mut text);
    text.into_response()
}

fn versions(text: &mut MetricsText, server: &Server) {
    let own = env!("CARGO_PKG_VERSION");
    let level =
        COMPATIBILITY_LEVEL.rsplit_once('.').map_or(COMPATIBILITY_LEVEL, |(level, _)| level);
    let id = server.handle.node_id().to_string();
    for (name, label, help, value) in [
        (
            "etcd_server_version",
            "server_version",
            "The etcd release whose API this member provides.",
            COMPATIBILITY_VERSION,
        ),
        ("etcd_cluster_version", "cluster_version", "The same for the whole cluster.", level),
        ("etcd_server_id", "server_id", "The ID of this member.", &id),
        ("quorate_version", "version", "The version of Quorate.", own),
    ] {
        text.family(name, "gauge", help);
        text.sample(name, &[(label, value)], 1);
    }
    let version = server.cluster_version();
    text.gauge(
        "quorate_cluster_version",
        "The version that all members of the cluster support.",
        version,
    );
}

fn raft(text: &mut MetricsText, server: &Server, served: &Served) {
    let status = served.status();
    let applied = served.keyspace.local_view().applied().0;
    let flag = u8::from;

    text.gauge(
        "etcd_server_has_leader",
        "Whether this member knows a leader.",
        flag(status.leader.is_some()),
    );
    text.gauge(
        "etcd_server_is_leader",
        "Whether this member is the leader.",
        flag(status.is_leader()),
    );
    text.gauge(
        "etcd_server_is_learner",
        "Whether this member is a learner.",
        flag(server.handle.is_learner()),
    );
    let changes = served.leadership.changes();
    text.counter(
        "etcd_server_leader_changes_seen_total",
        "Leader changes that this member has seen.",
        changes,
    );

    text.gauge(
        "etcd_server_proposals_committed_total",
        "The index of the last committed log entry.",
        status.commit.max(applied),
    );
    text.gauge(
        "etcd_server_proposals_applied_total",
        "The index of the last applied log entry.",
        applied,
    );
    text.gauge(
        "etcd_server_proposals_pending",
        "Requests that are waiting for their outcome.",
        status.pending_requests,
    );
}

fn store(text: &mut MetricsText, server: &Server) {
    let view = server.default_keyspace().keyspace.local_view();
    let (_, watchers) = server.counters.watching();
    let failed = server.counters.failed_writes();
    let size = view.len_bytes().max(view.live_len_bytes());
    text.counter("etcd_server_proposals_failed_total", "Writes without an outcome.", failed);
    text.gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the tables in bytes.", size);
    let live = view.live_len_bytes();
    text.gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Size of the keys and their current values in bytes.",
        live,
    );
    // Alert rules divide by it.
    let quota = Some(server.handle.quota().len_bytes).filter(|len_bytes| *len_bytes > 0);
    let quota = quota.map_or_else(|| "+Inf".to_owned(), |len_bytes| len_bytes.to_string());
    text.gauge("etcd_server_quota_backend_bytes", "Quota of a keyspace in bytes.", quota);
    text.gauge("etcd_debugging_mvcc_keys_total", "Keys.", view.key_count());
    text.gauge("etcd_debugging_mvcc_current_revision", "The current revision.", view.revision());
    text.gauge(
        "etcd_debugging_mvcc_compact_revision",
        "The oldest revision that can be read.",
        view.compacted(),
    );
    text.gauge("etcd_debugging_mvcc_watcher_total", "Watchers of this member's clients.", watchers);
    let slow = server.default_keyspace().keyspace.slow_watchers();
    text.gauge(
        "etcd_debugging_mvcc_slow_watcher_total",
        "Watchers that have not received all events yet.",
        slow,
    );
}

fn log(text: &mut MetricsText, server: &Server) {
    let log = server.handle.log_counters();
    text.counter("quorate_log_syncs_total", "Syncs of the write-ahead log.", log.syncs);
    text.counter(
        "quorate_log_appended_bytes_total",
        "Bytes written to the write-ahead log.",
        log.appended_len_bytes,
    );
    let failed = u8::from(server.handle.failure().borrow().is_some());
    text.gauge("quorate_node_failed", "Whether this member had to stop serving requests.", failed);
}

fn sagas(text: &mut MetricsText, server: &Server) {
    let Some(drivers) = server.options.sagas.as_ref().map(Sagas::all) else { return };
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let ended = "quorate_sagas_ended_total";
    text.family(ended, "counter", "Sagas that ended while this member drove them.");
    for (keyspace, driver) in &drivers {
        let SagaCounters { completed, compensated, .. } = driver.counters();
        text.sample(ended, &[("keyspace", keyspace), ("status", "completed")], read(completed));
        text.sample(ended, &[("keyspace", keyspace), ("status", "compensated")], read(compensated));
    }
    let mut family =
        |name: &str, kind: &str, help: &str, counter: fn(&SagaCounters) -> &AtomicU64| {
            text.family(name, kind, help);
            for (keyspace, driver) in &drivers {
                text.sample(name, &[("keyspace", keyspace)], read(counter(driver.counters())));
            }
        };
    let help = "Requests to the services of sagas, with repetitions.";
    family("quorate_sagas_calls_total", "counter", help, |counters| &counters.calls);
    family("quorate_sagas_driven", "gauge", "Sagas that this member drives.", |counters| {
        &counters.driven
    });
    let help = "This member's share of the sagas that make no progress by themselves.";
    family("quorate_sagas_needing_operator", "gauge", help, |counters| &counters.stuck);
    let help = "Replies that were deleted unread, or that their saga cannot use.";
    family("quorate_sagas_lost_replies_total", "counter", help, |counters| {
        &counters.lost_replies.total
    });
    let help = "Failed attempts to read replies from a topic or stream.";
    family("quorate_sagas_failed_reads_total", "counter", help, |counters| {
        &counters.failed_reads.total
    });
}

fn keyspaces(text: &mut MetricsText, server: &Server) {
    let mut family = |name: &str, help: &str, value: &dyn Fn(&Served) -> u64| {
        text.family(name, "gauge", help);
        for (keyspace, served) in server.keyspaces().iter() {
            text.sample(name, &[("keyspace", keyspace)], value(served));
        }
    };
    let view = |served: &Served| served.keyspace.local_view();
    family("quorate_keyspace_is_leader", "Whether this member is the leader.", &|served| {
        u64::from(served.status().is_leader())
    });
    family("quorate_keyspace_term", "The Raft term.", &|served| served.term().0);
    family(
        "quorate_keyspace_applied_index",
        "The index of the last applied log entry.",
        &|served| served.status().applied.0,
    );
    family("quorate_keyspace_keys", "Keys.", &|served| view(served).key_count());
    family("quorate_keyspace_alarms", "Active alarms.", &|served| {
        view(served).alarms().len() as u64
    });
    family(
        "quorate_keyspace_slow_watchers",
        "Watchers that have not received all events yet.",
        &|served| served.keyspace.slow_watchers(),
    );
    family(
        "quorate_keyspace_live_bytes",
        "Size of the keys and their current values in bytes.",
        &|served| view(served).live_len_bytes(),
    );
    family("quorate_keyspace_size_bytes", "Size of the tables in bytes.", &|served| {
        view(served).len_bytes()
    });
}

fn calls(text: &mut MetricsText, server: &Server) {
    let name = "grpc_server_started_total";
    text.family(name, "counter", "Calls that have started.");
    for method in Method::ALL {
        text.sample(name, &labels(*method), server.counters.calls(*method));
    }
    let name = "grpc_server_handled_total";
    text.family(name, "counter", "Calls that have ended, by status code.");
    for (method, code, count) in server.counters.all_handled() {
        text.sample(
            name,
            &[&[("grpc_code", &*code_name(code))], &labels(method)[..]].concat(),
            count,
        );
    }
    let name = "grpc_server_handling_seconds";
    text.family(
        name,
        "histogram",
        "Duration of calls, from the request to the status; only for methods that were called.",
    );
    for method in Method::ALL {
        let counted = server.counters.durations(*method).counted();
        if counted.count > 0 {
            text.histogram(name, &labels(*method), &counted);
        }
    }
    let (received, sent) = server.counters.traffic_len_bytes();
    text.counter(
        "etcd_network_client_grpc_received_bytes_total",
        "Bytes received from clients.",
        received,
    );
    text.counter("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients.", sent);
    let (streams, _) = server.counters.watching();
    text.gauge("quorate_watch_streams", "Open watch streams.", streams);
}

fn labels(method: Method) -> [(&'static str, &'static str); 3] {
    [
        ("grpc_method", method.name()),
        ("grpc_service", method.service()),
        ("grpc_type", method.kind()),
    ]
}

fn connections(text: &mut MetricsText, server: &Server) {
    let connections = &server.options.connections;
    let responses = server.default_keyspace().keyspace.responses();
    text.gauge("quorate_client_connections", "Open client connections.", connections.open());
    text.gauge(
        "quorate_client_connections_max",
        "Maximum number of open client connections.",
        connections.max(),
    );
    let help = "Connections of etcd, HTTP and Redis clients that were refused because the node or their user had too many.";
    text.counter("quorate_client_connections_refused_total", help, responses.refused_connections());
    let help = "Client connections that were closed because the clients did not read and others needed the memory.";
    text.counter("quorate_client_connections_stalled_total", help, connections.stalled());
    let help = "Logins with a wrong name or password, over all protocols.";
    text.counter("quorate_client_failed_logins_total", help, responses.failed_logins());

    let pool = server.options.memory.pool();
    let help = "The memory for everything but data. It shrinks as the data grows.";
    text.gauge("quorate_memory_pool_bytes", help, pool.len_bytes());
    let name = "quorate_memory_pool_used_bytes";
    text.family(name, "gauge", "The parts of that which are in use.");
    for purpose in Purpose::ALL {
        text.sample(name, &[("purpose", purpose.name())], pool.held_bytes(purpose));
    }
}

fn certificates(text: &mut MetricsText, server: &Server) {
    let name = "quorate_certificate_expiry_timestamp_seconds";
    text.family(name, "gauge", "When this member's certificate expires, in seconds since 1970.");
    for (port, acceptor) in &server.options.certificates {
        if let Some(expiry) = acceptor.expires_at() {
            text.sample(name, &[("port", port)], expiry.as_secs());
        }
    }
}

fn scrub(text: &mut MetricsText, server: &Server) {
    let report = server.handle.scrub_report();
    let (ended_s, read_bytes) = report.last.unwrap_or_default();
    let found_s = report.damage.last().map_or(0, |(unix_s, _)| *unix_s);
    for (name, help, value) in [
        (
            "quorate_scrub_last_timestamp_seconds",
            "When the last pass over all data ended; 0 if there was none.",
            ended_s,
        ),
        ("quorate_scrub_last_bytes", "How much that pass has read.", read_bytes),
        (
            "quorate_disk_damage_findings",
            "How often damage was found on this disk, up to 16.",
            report.damage.len() as u64,
        ),
        (
            "quorate_disk_damage_last_timestamp_seconds",
            "When damage was last found; 0 if never.",
            found_s,
        ),
    ] {
        text.family(name, "gauge", help);
        text.sample(name, &[], value);
    }
}

/// Durations of all keyspaces together.
fn durations(text: &mut MetricsText, server: &Server) {
    let meters = server.handle.meters();
    let name = "etcd_disk_wal_fsync_duration_seconds";
    text.family(
        name,
        "histogram",
        "Duration of writing and syncing a batch of the write-ahead log.",
    );
    text.histogram(name, &[], &meters.log_sync.counted());
    let name = "etcd_disk_backend_commit_duration_seconds";
    text.family(
        name,
        "histogram",
        "Duration of applying a batch of entries and committing it to the tables.",
    );
    text.histogram(name, &[], &meters.commit.counted());
    let name = "etcd_network_peer_round_trip_time_seconds";
    text.family(name, "histogram", "Time from a heartbeat to its response.");
    for (peer, histogram) in meters.round_trips() {
        text.histogram(name, &[("To", &peer.to_string())], &histogram.counted());
    }
    peers(text, &meters.traffic.by_peer());
    health(text, server);
    let slow = meters.slow_applies.load(Ordering::Relaxed);
    text.counter(
        "etcd_server_slow_apply_total",
        "Batches that took more than 100 ms to apply.",
        slow,
    );
    let slow = meters.slow_reads.load(Ordering::Relaxed);
    let help = "Linearizable reads that took more than 500 ms to confirm.";
    text.counter("etcd_server_slow_read_indexes_total", help, slow);
}

/// This member's view of the health of the others.
fn health(text: &mut MetricsText, server: &Server) {
    let health = server.handle.member_health();
    let members = server.handle.members();
    let sample = |text: &mut MetricsText, name: &str, id: NodeId, value: f64| {
        let member =
            members.iter().find(|member| member.id == id).map_or("", |member| &member.name);
        text.sample(name, &[("member", &id.to_string()), ("name", member)], value);
    };
    let name = "quorate_member_state";
    text.family(name, "gauge", "Whether another member responds: 0 alive, 1 suspect, 2 dead.");
    for (member, health) in &health {
        sample(text, name, *member, f64::from(health.state as u8));
    }
    let name = "quorate_member_phi";
    text.family(
        name,
        "gauge",
        "How unusual the silence of another member is; 2 means a probability of 1 %.",
    );
    for (member, health) in &health {
        sample(text, name, *member, health.phi_thousandths as f64 / 1e3);
    }
    let name = "quorate_member_clock_ahead_seconds";
    text.family(
        name,
        "gauge",
        "How far a member's wall clock is ahead of the median of all members.",
    );
    for (member, ahead_ms) in server.handle.clocks_ahead_ms() {
        sample(text, name, member, ahead_ms as f64 / 1e3);
    }
}

fn peers(text: &mut MetricsText, traffic: &BTreeMap<NodeId, Arc<PeerTraffic>>) {
    let mut family =
        |name: &str, label: &str, help: &str, value: &dyn Fn(&PeerTraffic) -> &AtomicU64| {
            text.family(name, "counter", help);
            for (peer, traffic) in traffic {
                text.sample(
                    name,
                    &[(label, &peer.to_string())],
                    value(traffic).load(Ordering::Relaxed),
                );
            }
        };
    family("etcd_network_peer_sent_bytes_total", "To", "Bytes sent to a peer.", &|traffic| {
        &traffic.sent_len_bytes
    });
    family(
        "etcd_network_peer_received_bytes_total",
        "From",
        "Bytes received from a peer.",
        &|traffic| &traffic.received_len_bytes,
    );
    family(
        "etcd_network_peer_sent_failures_total",
        "To",
        "Messages to a peer that were dropped.",
        &|traffic| &traffic.dropped,
    );
}

/// The code as Go's gRPC spells it, because dashboards select by it.
fn code_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        // tidy: allow(debug) this is the name of the code in gRPC
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::code_name;
    use quorate_front_end::grpc::Code;

    #[test]
    fn codes_are_spelled_as_in_go() {
        let names = [Code::Ok, Code::Cancelled, Code::InvalidArgument].map(code_name);
        assert_eq!(names, ["OK", "Canceled", "InvalidArgument"]);
    }
}
