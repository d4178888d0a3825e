//! etcd's flags, and what Quorate does with each of them.

use Effect::{Nothing, Only, Own, Refused, Serve};
use std::sync::LazyLock;

/// The handling of a flag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    /// `translate` handles it.
    Own,
    /// `serve` has it, under the same name or this one.
    Serve(Option<&'static str>),
    /// It is accepted without effect, for this reason.
    Nothing(&'static str),
    /// Only this value is accepted, for this reason.
    Only(&'static str, &'static str),
    /// It is rejected, for this reason.
    Refused(&'static str),
}

/// One of etcd's flags.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Flag {
    /// Without the dashes.
    pub(super) name: &'static str,
    /// The value can be left out, which means true.
    pub(super) is_switch: bool,
    pub(super) effect: Effect,
}

/// All flags of etcd 3.4 to 3.6 by their effect, except experimental ones that changed later. The
/// value of those with `?` can be left out.
const GROUPS: &[(Effect, &str)] = &[
    (
        Own,
        "name data-dir listen-peer-urls listen-client-urls listen-client-http-urls \
         initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token \
         advertise-client-urls log-level log-outputs log-format listen-metrics-urls \
         enable-distributed-tracing? experimental-enable-distributed-tracing? distributed-tracing-address \
         experimental-distributed-tracing-address distributed-tracing-service-name \
         experimental-distributed-tracing-service-name distributed-tracing-sampling-rate \
         experimental-distributed-tracing-sampling-rate warning-unary-request-duration \
         experimental-warning-unary-request-duration config-file peer-client-cert-auth?",
    ),
    (Refused("log and tables are in one directory: use --data-dir"), "wal-dir"),
    (
        Nothing("the log is compacted automatically"),
        "snapshot-count max-snapshots max-wals snapshot-catchup-entries \
         experimental-snapshot-catchup-entries",
    ),
    (Nothing("it follows from --election-timeout"), "heartbeat-interval"),
    (Serve(None), "election-timeout"),
    (
        Nothing("always enabled"),
        "initial-election-tick-advance? socket-reuse-address? strict-reconfig-check? pre-vote? \
         enable-grpc-gateway? initial-corrupt-check? experimental-initial-corrupt-check? \
         corrupt-check-time experimental-corrupt-check-time compact-hash-check-enabled? \
         compact-hash-check-time experimental-compact-hash-check-enabled? \
         experimental-compact-hash-check-time experimental-enable-lease-checkpoint? \
         experimental-enable-lease-checkpoint-persist?",
    ),
    (Nothing("the operating system chooses the address of outgoing connections"), "local-address"),
    (
        Serve(None),
        "quota-backend-bytes max-txn-ops max-request-bytes auto-compaction-mode auto-compaction-retention \
         cert-file key-file client-cert-auth? client-crl-file client-cert-allowed-hostname \
         trusted-ca-file auto-tls? peer-cert-file peer-key-file peer-client-cert-file \
         peer-client-key-file peer-trusted-ca-file peer-cert-allowed-cn \
         peer-cert-allowed-hostname peer-crl-file peer-auto-tls? cipher-suites tls-min-version \
         tls-max-version cors host-whitelist auth-token auth-token-ttl bcrypt-cost \
         watch-progress-notify-interval",
    ),
    (
        Nothing("not needed: background work is limited automatically"),
        "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type v2-deprecation \
         self-signed-cert-validity compaction-batch-limit compaction-sleep-interval \
         experimental-compaction-batch-limit experimental-compaction-sleep-interval \
         warning-apply-duration experimental-warning-apply-duration downgrade-check-time \
         experimental-downgrade-check-time memory-mlock? experimental-memory-mlock? \
         experimental-txn-mode-write-with-shared-buffer? bootstrap-defrag-threshold-megabytes \
         experimental-bootstrap-defrag-threshold-megabytes max-learners experimental-max-learners \
         stop-grpc-service-on-defrag? experimental-stop-grpc-service-on-defrag? \
         experimental-wait-cluster-ready-timeout feature-gates",
    ),
    (
        Nothing("the limits of HTTP/2 connections are fixed"),
        "max-concurrent-streams grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout",
    ),
    (Only("false", "each node needs its own port"), "socket-reuse-port?"),
    (
        Refused("list all members in --initial-cluster"),
        "discovery discovery-fallback discovery-proxy discovery-srv discovery-srv-name discovery-token \
         discovery-endpoints",
    ),
    (Only("false", "Quorate has no v2 API"), "enable-v2?"),
    (
        Only("false", "restore a backup instead, with quorate snapshot restore"),
        "force-new-cluster?",
    ),
    (Only("false", "acknowledged writes are always on disk"), "unsafe-no-fsync?"),
    (
        Nothing("not needed: a node does not connect to itself as a client"),
        "client-cert-file client-key-file",
    ),
    (
        Refused(
            "a member's certificate must be valid for its host: use --peer-cert-allowed-cn, or a shared secret in QUORATE_PEER_SECRET_FILE",
        ),
        "peer-skip-client-san-verification? experimental-peer-skip-client-san-verification?",
    ),
    (
        Nothing("use --log-level, --log-format and --log-outputs"),
        "logger enable-log-rotation? log-rotation-config-json log-package-levels debug?",
    ),
    (Only("false", "use an external profiler such as perf"), "enable-pprof?"),
    (Nothing("/metrics always has all metrics"), "metrics"),
    (
        Nothing("the instance ID is the name of the member"),
        "distributed-tracing-instance-id experimental-distributed-tracing-instance-id",
    ),
    (Only("off", "a node is not a proxy: configure several endpoints in the clients"), "proxy"),
    (
        Refused("a node is not a proxy: configure several endpoints in the clients"),
        "proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout \
         proxy-read-timeout",
    ),
    (Serve(Some("watch-progress-notify-interval")), "experimental-watch-progress-notify-interval"),
];

pub(super) static FLAGS: LazyLock<Vec<Flag>> = LazyLock::new(|| {
    let flag = |effect, name: &'static str| {
        let switch = name.strip_suffix('?');
        Flag { name: switch.unwrap_or(name), is_switch: switch.is_some(), effect }
    };
    GROUPS
        .iter()
        .flat_map(|(effect, names)| names.split(' ').map(|name| flag(*effect, name)))
        .collect()
});

pub(super) fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// The environment variable that sets a flag.
pub(super) fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_ascii_uppercase().replace('-', "_"))
}
