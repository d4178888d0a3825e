//! Options of a front end.

use crate::access::AuthOptions;
use crate::connections::Connections;
use crate::observe::counters::Counters;
use crate::observe::monitor_state::Monitor;
use crate::services::sagas::Sagas;
use quorate_driver::SLOW_CALL;
use quorate_redis_server::Memory;
use quorate_tls::Acceptor;
use std::sync::Arc;
use std::time::Duration;

/// The etcd release whose behavior the front end provides, in `Status` and at `/version`. Clients
/// enable features depending on it: Kubernetes requests progress on watch streams only from 3.5.13
/// on.
pub const COMPATIBILITY_VERSION: &str = "3.6.14";
/// The etcd release for the cluster and the storage, which have no patch version.
pub const COMPATIBILITY_LEVEL: &str = "3.6.0";

/// How much larger a request may be than the largest write.
const RECEIVE_SLACK_LEN_BYTES: usize = 512 << 10;
/// The maximum memory of a client's JSON or TOML when it is parsed.
pub(crate) const PARSED_LEN_MAX_BYTES: usize = 64 << 20;
/// No client accepts a response above 2 GiB, which needs twice that.
const REQUEST_MEMORY_MAX_BYTES: u64 = 4 << 30;
/// A metrics port has its own limit, so that monitoring works even if clients use all other
/// connections.
const METRICS_CONNECTIONS_MAX: usize = 64;

/// The cost of a write besides its own bytes, mostly time. So small writes count as well.
pub const WRITE_OVERHEAD_LEN_BYTES: usize = 8 << 10;

/// The purpose of a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Port {
    /// gRPC and HTTP.
    #[default]
    Clients,
    /// Only gRPC; HTTP has its own port.
    Grpc,
    /// Only HTTP: the JSON API and all pages.
    Http,
    /// Only pages for monitoring: `/metrics` and health checks, but no stored data.
    Metrics,
    /// The socket in the data directory: only snapshots, and the status that says what they lack.
    /// Its clients count as `root`, because they can read the node's files anyway (ADR 89).
    Snapshots,
}

impl Port {
    /// Whether this port serves all gRPC calls.
    #[must_use]
    pub fn takes_calls(self) -> bool {
        matches!(self, Port::Clients | Port::Grpc)
    }

    /// Whether this port serves the page at `path`.
    pub fn shows(self, path: &str) -> bool {
        match self {
            Port::Clients | Port::Http => true,
            Port::Grpc => false,
            Port::Metrics => quorate_http::is_for_monitoring(path),
            Port::Snapshots => matches!(path, "/v1/status" | "/v1/statuses" | "/v1/health"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The client URLs of this node for `MemberList`. If empty, the member list has them.
    pub advertise_client_urls: Vec<String>,
    /// The maximum size of a write, as the client encoded it.
    pub max_request_len_bytes: usize,
    /// The maximum number of comparisons, and of operations in each branch of a transaction.
    pub txn_operations_max: usize,
    /// The size of the writes in progress, with [`WRITE_OVERHEAD_LEN_BYTES`] added to each. Further
    /// writes take turns, so that a client waits for few writes of others.
    pub write_budget_len_bytes: usize,
    /// The limit on client connections, which the ports of a process share, except for metrics
    /// ports.
    pub connections: Connections,
    /// The limit for ports that only serve metrics, so that they stay reachable.
    pub metrics_connections: Connections,
    /// The counters, which the ports of a node share.
    pub counters: Arc<Counters>,
    /// Observes the health of the node. Its ports share it, and no other node may use it.
    pub monitor: Arc<Monitor>,
    /// A watch stream ends if its client does not read for this time while events wait.
    pub watch_read_timeout: Duration,
    /// The maximum number of open calls of a client. Further ones are rejected with "too many
    /// requests".
    pub client_calls_max: usize,
    /// The maximum number of open streams of a client.
    pub client_streams_max: usize,
    /// The maximum number of watchers of a client.
    pub client_watchers_max: usize,
    /// The memory limit of the process, and its pool. The ports of a node share them.
    pub memory: Memory,
    /// Drives the sagas of the node. Its ports share it; without it, the HTTP API has none.
    pub sagas: Option<Sagas>,
    /// The setting `saga-hosts`, so that members can compare it.
    pub saga_hosts: std::collections::BTreeSet<String>,
    pub port: Port,
    /// Calls that take longer are logged.
    pub slow_call: Duration,
    /// With it, the port only accepts TLS; without it, plain text.
    pub tls: Option<Acceptor>,
    /// The acceptors with the node's certificates, each with the name of its port: `clients` or
    /// `peers`.
    pub certificates: Vec<(&'static str, Acceptor)>,
    /// The origins of web pages that may use the HTTP API; `*` means all. By default, none.
    pub cors: Option<Vec<String>>,
    /// Whether this port serves the console.
    pub console: bool,
    /// The host names that HTTP clients without TLS may use for this node; `*` means all. By
    /// default, all, but clients on the same machine can read data only with `localhost` or an
    /// address.
    pub host_whitelist: Option<Vec<String>>,
    /// How users are authenticated, if access control is enabled.
    pub auth: AuthOptions,
    /// Holds back clients until the node has turned on access control.
    pub barrier: Option<Arc<crate::StartBarrier>>,
    /// How long open calls may continue after a shutdown has started.
    pub shutdown_grace: Duration,
}

impl Default for ServerOptions {
    fn default() -> Self {
        ServerOptions {
            advertise_client_urls: Vec::new(),
            max_request_len_bytes: 3 << 19,
            txn_operations_max: 128,
            write_budget_len_bytes: 32 << 20,
            connections: Connections::default(),
            metrics_connections: Connections::new(METRICS_CONNECTIONS_MAX),
            counters: Arc::default(),
            monitor: Arc::default(),
            watch_read_timeout: Duration::from_secs(30),
            client_calls_max: 1 << 12,
            client_streams_max: 1 << 14,
            client_watchers_max: 1 << 17,
            memory: Memory::default(),
            sagas: None,
            saga_hosts: [].into(),
            port: Port::default(),
            slow_call: SLOW_CALL,
            tls: None,
            certificates: Vec::new(),
            cors: None,
            console: true,
            host_whitelist: None,
            auth: AuthOptions::default(),
            barrier: None,
            shutdown_grace: Duration::from_secs(2),
        }
    }
}

impl ServerOptions {
    /// The limit on connections to this port.
    pub fn port_connections(&self) -> Connections {
        match self.port {
            Port::Metrics => self.metrics_connections.clone(),
            _ => self.connections.clone(),
        }
    }

    /// The most memory that one etcd request may need on this node.
    pub(crate) fn request_memory_max_bytes(&self) -> u64 {
        (self.memory.pool().request_max_bytes() as u64).min(REQUEST_MEMORY_MAX_BYTES)
    }

    /// The maximum size of a message.
    pub fn receive_limit_len_bytes(&self) -> usize {
        self.max_request_len_bytes + RECEIVE_SLACK_LEN_BYTES
    }
}
