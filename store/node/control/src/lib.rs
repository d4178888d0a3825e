//! The control plane: what a cluster does by itself, and on the order of an operator.
//!
//! **Problem:** an operation with several steps must end well, although its command or its node can
//! stop at any point, or wake up much later.
//!
//! **Idea:** every node runs a [`Controller`]. It reads the metadata of the cluster, and proposes
//! the next change. On the leader of the default keyspace, it also marks dead members, moves
//! shards, purges deleted keyspaces and runs the [`jobs`].
//!
//! **Invariant:** each change of the catalog names the version that it was planned against. So a
//! controller that was replaced, or that sees old metadata, changes no keyspace and no job.
//!
//! Source: ADR 50.

#![forbid(unsafe_code)]

pub mod bugs;
mod controller;
mod coverage_points;
pub mod disk;
mod incoming;
mod interface;
pub mod jobs;
mod liveness;
mod memory;
pub mod monitor;
mod need;
mod purge;
mod refetch;
mod rejoin;
mod removal;
mod room;

pub use controller::{Controller, Options};
pub use coverage_points::COVERAGE_POINTS;
pub use interface::{CallId, Cluster, Effect, Input, Notice, Outcome, Report, Survey, Work};
pub use liveness::Liveness;
pub use memory::Measurement;
pub use need::{Disk, Need, need_for};
pub use refetch::{Copies, next_refetch};
pub use rejoin::Admission;
pub use removal::{Removal, RemovalRefusal};
pub use room::{NoRoom, room_bytes};
