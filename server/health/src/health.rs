//! The state of a whole cluster, as every tool shows it.

use crate::finding::{Finding, Severity};
use crate::status::{Event, Restorable, Traffic};
use quorate_node::declaration::Level;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The body of `GET /v1/health`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// The time of the newest status, in seconds.
    pub unix_s: u64,
    /// The highest severity of a finding. `None` if there is no finding above a note.
    pub severity: Option<Severity>,
    /// The heading: the nodes that are up, the requests of the last minute, and the first problem.
    pub summary: String,
    /// The users that have sent requests in the last hour, sorted by name.
    pub users: Vec<UserHealth>,
    /// Most severe first, and causes before their consequences.
    pub findings: Vec<Finding>,
    /// All members, sorted by name.
    pub nodes: Vec<NodeHealth>,
    /// Sorted by name.
    pub keyspaces: Vec<KeyspaceHealth>,
    /// The starts, elections, findings and jobs of the last day, newest first.
    pub events: Vec<Event>,
}

impl Health {
    /// The findings, each followed by its effects.
    pub fn with_effects(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().flat_map(|finding| std::iter::once(finding).chain(&finding.effects))
    }
}

/// What the clients of one user get from all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserHealth {
    /// `None` for the clients without a login.
    pub name: Option<String>,
    /// The last minute.
    pub recent: TrafficSummary,
    /// The last hour, without the seconds in which it was slow. `None` for a new user.
    pub usual: Option<TrafficSummary>,
    /// Since when most of its requests fail.
    pub failing_since_unix_s: Option<u64>,
    /// Since when they take much longer than usual.
    pub slow_since_unix_s: Option<u64>,
    /// Since when it sends none, after a steady load.
    pub silent_since_unix_s: Option<u64>,
}

/// The requests of some period. Refused connections, handshakes and logins count as failures.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrafficSummary {
    pub period_s: u64,
    /// Including the failures.
    pub requests: u64,
    pub failures: u64,
    /// Of the successful requests, except those that wait on purpose. Up to 25 % too high.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
}

impl TrafficSummary {
    pub(crate) fn of(traffic: &Traffic) -> TrafficSummary {
        TrafficSummary {
            period_s: traffic.period_s,
            requests: traffic.requests,
            failures: traffic.failures,
            p50_us: traffic.latencies.percentile_us(50),
            p99_us: traffic.latencies.percentile_us(99),
        }
    }
}

quorate_types::named! {
    /// Whether a member takes part in the cluster.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "kebab-case")]
    pub enum NodeState (name) {
        Up = "up",
        /// It has shut down cleanly a short while ago.
        Restarting = "restarting",
        Down = "down",
        /// It runs, but has stopped serving requests.
        Failed = "failed",
        /// It runs, but reaches no majority, while other members do.
        CutOff = "cut-off",
        NeverStarted = "never-started",
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeHealth {
    pub name: String,
    pub id: String,
    pub region: Option<String>,
    pub client_urls: Vec<String>,
    pub state: NodeState,
    /// The highest severity of a finding about it, notes included.
    pub severity: Option<Severity>,
    /// Whether its status has arrived.
    pub responds: bool,
    /// Whether it reports that it has not caught up since its start. It is not ready until then.
    pub is_starting: bool,
    /// Whether one of its replicas pauses, because its disk or its memory is full.
    pub is_paused: bool,
    /// The log entries or updates that it lacks, over the shards that it keeps. Those of the last
    /// seconds do not count. `None` if it is not up.
    pub lag: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceHealth {
    pub name: String,
    pub level: Level,
    /// The highest severity of a finding that its clients notice, notes included.
    pub severity: Option<Severity>,
    /// What its clients get at the moment, in one sentence.
    pub summary: String,
    pub tolerance: Tolerance,
    /// `None` without a continuous backup, or if not all leaders have reported it.
    pub restorable: Option<Restorable>,
    /// Each key counts once, however many replicas it has.
    pub keys: u64,
    pub len_bytes: u64,
    /// The shards that are missing in `keys` and `len_bytes`, because no node that keeps them has
    /// sent its status.
    pub uncounted_shards: Vec<u32>,
    pub requests_per_s: u64,
    /// One entry if the keyspace is not sharded.
    pub shards: Vec<ShardHealth>,
    pub may_split: bool,
    /// The number of the shard that a split is creating.
    pub splitting: Option<u32>,
}

/// What a keyspace can still lose while all of its shards serve reads and writes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Tolerance {
    /// The number of further nodes, whichever they are. `None` if a shard accepts no writes
    /// already.
    pub nodes: Option<u32>,
    /// The regions of which it can lose any one.
    pub regions: Vec<String>,
    /// The same in one sentence.
    pub summary: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShardHealth {
    pub number: u32,
    pub leader: Option<String>,
    /// The nodes that keep it now, whether they respond or not.
    pub replicas: Vec<String>,
    /// Those of them that lack log entries or updates, with their number.
    pub lags: BTreeMap<String, u64>,
    /// The nodes that will keep it after a move. Empty if it is not moving.
    pub moving_to: Vec<String>,
    /// Whether it has a quorum, and a leader if it needs one. A full disk does not change this.
    pub accepts_writes: bool,
    pub keys: u64,
    pub len_bytes: u64,
    pub requests_per_s: u64,
}
