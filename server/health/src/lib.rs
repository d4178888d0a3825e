//! The health model: what is wrong in a cluster, since when, which clients notice it, and what
//! fixes it.
//!
//! **Problem:** tools that each draw their own conclusions contradict each other, and each misses
//! other faults.
//!
//! **Idea:** each node reports facts in a [`NodeStatus`]. One pure function, [`assess`], turns the
//! statuses of any number of nodes into [`Health`]. The console, `quorate status`,
//! `quorate status --check`, the metrics and the alert rules only show it. A [`Tracker`] on each
//! node adds the facts that need a memory: rates, what is usual for each user, and when findings
//! began.
//!
//! **Invariant:** while a node refuses requests of clients, health has a finding above a note. The
//! only exception is a short interruption by a restart or an election.

#![forbid(unsafe_code)]

mod advice;
mod assess;
mod cluster;
mod events;
mod finding;
mod growth;
mod health;
mod keyspace;
mod last_minute;
mod reader;
mod readiness;
mod rules;
mod spanning_scripts;
mod start;
pub mod status;
mod stopping;
#[cfg(test)]
mod tests;
pub mod text;
mod tolerance;
mod tracker;
mod user;
mod user_history;

pub use assess::assess;
pub use cluster::Unreached;
pub use events::EVENTS_KEPT_S;
pub use finding::{Finding, Kind, Severity, Subject};
pub use health::{
    Health, KeyspaceHealth, NodeHealth, NodeState, ShardHealth, Tolerance, TrafficSummary,
    UserHealth,
};
pub use reader::Reader;
pub use readiness::lagging_shards;
pub use spanning_scripts::SpanningScripts;
pub use start::StartPhase;
pub use status::NodeStatus;
pub use stopping::{StopObstacle, stop_obstacle};
pub use tracker::{Change, Counters, KeyspaceCounters, Tracker};
pub use user_history::UserCounters;
