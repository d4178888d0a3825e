//! A load generator for any etcd v3 endpoint.
//!
//! **Problem.** When two stores are compared, the generator and the servers share a machine, so the
//! generator's CPU time distorts the results. **Idea.** Speak gRPC directly on HTTP/2, without a
//! client library: one thread, one task for each connection, and a fixed number of calls in flight
//! on each (a closed loop). The latency is measured from before the request is encoded until the
//! status has arrived. **Invariant.** Each finished call counts once, as a success with its latency
//! or as an error with its kind. Calls that start during the warm-up do not count.
//!
//! A closed loop slows down with its server, so it hides delays that clients in an open system
//! would see. Compare latencies only with equal concurrency.

mod connection;
mod fanout;
mod load;
mod renew;
mod report;
mod request;
mod run;
mod tally;
mod target;
mod wire;

use std::io;
use std::time::Duration;

use quorate_tls::TlsOptions;

pub use report::{Latency, Report, ServerUse};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Writes.
    Put,
    /// Linearizable reads of one key.
    Get,
    /// Reads of one key, possibly stale.
    GetSerializable,
    /// Transactions with one comparison and one write.
    Txn,
    /// Reads and writes.
    Mixed {
        /// The percentage of linearizable reads, 0 to 100.
        read_percent: u8,
    },
    /// Writes to keys that many clients watch. The latency is the time from sending the write until
    /// a watcher has the event.
    Watch {
        /// The number of watchers. Each watches all keys. They are spread over the connections,
        /// with one stream on each.
        watchers: usize,
        /// The rate of writes; `None`: as many as possible.
        puts_per_second: Option<u32>,
    },
    /// Transactions with only writes, to fill a store fast. Each one writes the next keys in order.
    Fill {
        /// At least 1; etcd allows at most 128.
        puts_per_txn: u64,
    },
    /// Counts all keys with the prefix.
    Count,
    /// Reads of a page, starting at a random key.
    Page {
        /// The size of a page; 0 means all remaining keys.
        limit: i64,
    },
    /// Lease renewals. Each call in flight has a stream and renews its leases in turn.
    Lease {
        /// The number of leases, which are granted first and spread over the streams; 0 means one
        /// for each stream.
        leases: usize,
    },
}

/// How to choose the key of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distribution {
    /// 0, 1, 2, … over all connections, starting again after the last key.
    Sequential,
    /// A random key, all equally likely.
    Uniform,
}

/// When to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// After some time.
    After {
        /// Not counted.
        warmup: Duration,
        /// Counted.
        measured: Duration,
    },
    /// After this number of calls, all of which count.
    Count(u64),
}

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// `host:port`, `http://host:port` or `https://host:port` each. Connections are spread over
    /// them, and move to the next one if one fails.
    pub endpoints: Vec<String>,
    pub workload: Workload,
    /// Number of connections; at least 1.
    pub connections: usize,
    /// Number of calls in flight on each connection; at least 1.
    pub in_flight: usize,
    pub value_bytes: usize,
    /// Number of keys; at least 1.
    pub keys: u64,
    pub distribution: Distribution,
    /// The prefix of all keys.
    pub prefix: String,
    /// Whether to write every key once before a workload that reads.
    pub preload: bool,
    pub stop: Stop,
    /// The timeout of a call.
    pub timeout: Duration,
    /// Number of generator threads; more than one only helps if the generator is the bottleneck.
    pub threads: usize,
    /// TLS options. With them, endpoints without a scheme mean `https://`.
    pub tls: Option<TlsOptions>,
    /// The keyspace; `None` is the default one.
    pub keyspace: Option<String>,
    /// The token of a user, from [`Client::login_token`](crate::Client::login_token).
    pub token: Option<String>,
    /// Process ids of local servers, to report their CPU time and memory.
    pub server_pids: Vec<u32>,
    /// Seed of the random keys and values.
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            endpoints: vec!["127.0.0.1:2379".to_owned()],
            workload: Workload::Put,
            connections: 16,
            in_flight: 16,
            value_bytes: 256,
            keys: 10_000,
            distribution: Distribution::Sequential,
            prefix: "bench/".to_owned(),
            preload: true,
            stop: Stop::After { warmup: Duration::from_secs(1), measured: Duration::from_secs(10) },
            timeout: Duration::from_secs(10),
            threads: 1,
            tls: None,
            keyspace: None,
            token: None,
            server_pids: Vec::new(),
            seed: 1,
        }
    }
}

/// Why a run could not start. Later errors are counted in the report.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error(
        "'{endpoint}' is not an endpoint; use host:port, http://host:port or https://host:port"
    )]
    BadEndpoint { endpoint: String },
    #[error("cannot use TLS")]
    Tls(#[from] quorate_tls::TlsError),
    #[error("cannot connect to {address}")]
    Unreachable {
        address: String,
        #[source]
        source: io::Error,
    },
    /// Watchers or leases could not be created.
    #[error("the server rejected a request that prepares the workload ({reason})")]
    SetUp { reason: String },
    /// A thread could not start, or a process could not be measured.
    #[error("the operating system returned an error")]
    System(#[from] io::Error),
}

/// Generates load and returns the results. This blocks; call it on a separate thread.
///
/// # Errors
/// If the run cannot start. The store may contain some of the preloaded keys then.
pub fn run(options: &Options) -> Result<Report, BenchError> {
    assert!(
        options.connections > 0 && options.in_flight > 0 && options.keys > 0,
        "connections, requests in flight and keys \
         must not be 0"
    );
    let targets = target::resolve(options)?;
    let reads = matches!(
        options.workload,
        Workload::Get
            | Workload::GetSerializable
            | Workload::Mixed { .. }
            | Workload::Count
            | Workload::Page { .. }
    );
    if reads && options.preload {
        let fill = Options {
            workload: Workload::Put,
            distribution: Distribution::Sequential,
            stop: Stop::Count(options.keys),
            connections: PRELOAD_CONNECTIONS,
            in_flight: PRELOAD_IN_FLIGHT,
            ..options.clone()
        };
        load::run(&fill, &targets)?;
    }
    load::run(options, &targets)
}

const PRELOAD_CONNECTIONS: usize = 4;
const PRELOAD_IN_FLIGHT: usize = 64;
