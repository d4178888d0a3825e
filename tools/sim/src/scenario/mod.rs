//! The input of one run: the cluster, the faults and the operations of clients.
//!
//! A seed determines a scenario ([`draw`](crate::draw)), and a scenario determines its run
//! completely. Faults and operations are lists, so omitting some of them minimizes a failing run.
//! Small random decisions, such as the delay of a message, depend on `timing_seed` and on their
//! subject, but not on earlier decisions. So a shortened scenario still behaves much like the
//! original.

mod catalog;
mod check;
mod cluster;
mod defaults;
mod fault;
pub mod file;
mod keyspace;
mod operation;
mod protocol;
mod redis;
mod settings;

pub use catalog::{Alteration, ChangeKind, KeyspaceChange, Layout};
pub use check::{Flaw, FlawLocation, MAX_NODES, Mistake};
pub use fault::{Direction, Fault, FaultKind, Link, Shape, Target, Wiped};
pub use file::BadScenario;
pub use keyspace::{Keyspace, LeaderlessSettings};
pub use operation::{ApiCall, Operation};
pub use redis::RedisSettings;
pub use settings::{Bounds, ClockSettings, DiskSettings, NetworkSettings, Settings};

use crate::protocols::Protocol;
use serde::{Deserialize, Serialize};
use settings::is_zero;

/// The format that this build writes.
pub const FORMAT: u32 = 1;

/// The input of one run. All times are simulated and start with the run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    pub format: u32,
    /// A comment for people, for example the origin.
    #[serde(default)]
    pub note: String,
    /// The coverage point that a saved scenario is about. With some `timing_seed`, a run must reach
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reaches: Option<String>,
    /// The name of the injected bug. Such a scenario needs a build with bug injection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bug: Option<String>,
    /// Only this protocol runs, without the rest of the product. Its clients use registers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    /// The Byzantine members. Only with PBFT.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub liars: Vec<u64>,
    /// The initial number of voters. Their ids are 1 to `nodes`.
    pub nodes: u64,
    /// Number of additional hosts. Their ids follow those of the initial voters. They join the
    /// cluster only when a client adds them. If 0, members never change.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub new_members: u64,
    /// The clients that number their writes and retry those with an unknown result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub numbered: Vec<u64>,
    /// Determines delays, losses and other small random decisions. Below 2^63.
    pub timing_seed: u64,
    /// Phase one, safety: how long faults begin and clients send requests.
    pub faulty_ms: u64,
    /// Phase two, liveness: how long the healed core may take to respond to all requests.
    pub healing_ms: u64,
    /// The nodes that are healed for phase two, at least a quorum. The others stay broken.
    pub core: Vec<u64>,
    #[serde(default)]
    pub settings: Settings,
    /// The Redis keyspace, if there is one beside the default keyspace. Clients then use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis: Option<RedisSettings>,
    /// The clients that use the default keyspace although there is a Redis keyspace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub etcd_clients: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaderless: Vec<LeaderlessSettings>,
    /// The changes of keyspaces, in order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catalog: Vec<KeyspaceChange>,
    /// In order of time.
    #[serde(default)]
    pub faults: Vec<Fault>,
    /// In order of time.
    #[serde(default)]
    pub operations: Vec<Operation>,
}

impl Scenario {
    /// The same scenario with other delays and losses. Variant 0 is this one.
    #[must_use]
    pub fn variant(&self, number: u64) -> Scenario {
        Scenario {
            timing_seed: self.timing_seed.wrapping_add(number) & i64::MAX.cast_unsigned(),
            ..self.clone()
        }
    }

    /// Whether nodes may join or be removed.
    #[must_use]
    pub fn members_change(&self) -> bool {
        self.new_members > 0
            || self.settings.repair_after_ms > 0
            || !self.settings.lost_nodes.is_empty()
    }

    #[must_use]
    pub fn keyspace_of(&self, client: u64) -> Keyspace {
        if let Some(used) =
            self.leaderless.iter().find(|settings| settings.clients.contains(&client))
        {
            return used.keyspace();
        }
        if self.redis.is_none() || self.etcd_clients.contains(&client) {
            return Keyspace::Default;
        }
        Keyspace::Redis
    }

    /// Number of hosts, including those that are not members.
    #[must_use]
    pub fn hosts(&self) -> u64 {
        self.nodes + self.new_members
    }
}
