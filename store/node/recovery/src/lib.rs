//! Opens the data directory of a node, and creates the cores and state machines that continue from
//! it.
//!
//! **Problem:** most losses after a crash happen when a node starts again: with the directory of
//! another node, without its log, with tables that are older than the log, or before its data is
//! durable. Production and the simulator must start nodes in the same way.
//!
//! **Idea:** [`open`] takes a [`Disk`](quorate_storage::Disk), a function that opens tables, and a
//! [`Plan`]. It rejects directories that cannot be continued, and returns the shards of a node. The
//! caller runs them on threads or in a simulation.
//!
//! **Invariants:**
//! - The opened state contains everything that this node has promised. Otherwise, [`OpenError`]
//!   names what is missing.
//! - A keyspace runs only while the catalog in the tables of the default keyspace lists it. So a
//!   node starts with all keyspaces that it has voted in, and with no older declaration than it has
//!   confirmed.
//!
//! This crate reads no clock, generates no random numbers and starts no threads. The caller
//! provides times and seeds, and runs the tasks that load the shards.

#![forbid(unsafe_code)]

mod batch;
mod bootstrap;
pub mod bugs;
mod catalog;
mod copies;
mod error;
mod load_limit;
mod load_progress;
mod log;
mod open;
mod opened;
mod opener;
mod plan;
mod restored;
mod runs;
mod shard_tables;
mod skipped;

pub use batch::{BatchObserver, Durable, LogChange};
pub use bootstrap::{Bootstrap, Registration};
pub use catalog::{AwaitedCatalog, CatalogFollower, CatalogUpdate};
pub use copies::{allow_move, fork};
pub use error::OpenError;
pub use load_limit::LoadLimit;
pub use load_progress::{LoadCounts, LoadProgress};
pub use log::Log;
pub use open::{Opened, open, open_ephemeral};
pub use opened::{OpenedGroup, OpenedReplica};
pub use plan::{LoadTask, Plan, load_in_turn};
pub use restored::{RESTORED, RestoreError, RestoredData, restore};
pub use runs::{PeerRuns, RUNS_MAX, RunRefusal, SILENCE};
