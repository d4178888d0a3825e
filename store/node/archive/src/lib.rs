//! Continuous backups, and restores to a moment.
//!
//! **Problem:** replication copies mistakes, too. Undoing one needs the data as it was just before.
//!
//! **Idea:** the leader of each shard stores a snapshot from time to time, and the committed log
//! every few seconds. Each node also stores a [`Manifest`], which lists these objects. A restore
//! loads a snapshot, and applies the log up to the moment (ADR 45). A [`Follower`] continues
//! with each new moment.
//!
//! **Invariant:** a restore to a moment in a [`Window`] has every write that was acknowledged
//! before it, as far as most clocks are right. It never has half of a transaction, whatever the
//! clocks show.
//!
//! ```text
//! cluster, cluster-copy                   which cluster writes here
//! manifests/NODE-SLOT                     the newest manifests of a node
//! shards/GROUP/NUMBER-ID.log              a segment of the log
//! shards/GROUP/NUMBER-ID-PART.snapshot    a part of the snapshot that precedes the segment NUMBER
//! ```
//!
//! All times are milliseconds since 1970.

#![forbid(unsafe_code)]

mod archiver;
mod branch;
pub mod bugs;
mod cut;
pub mod driver;
mod followed_shard;
mod follower;
mod history;
mod interface;
mod key_log;
mod manifest;
mod merged_shards;
mod reader;
mod redis_shard;
mod replay;
mod restorer;
mod segment;
mod slices;
mod source;
#[cfg(test)]
mod tests;
mod upload;
mod writer;

pub use archiver::Archiver;
pub use branch::{Branch, Header, Listing};
pub use follower::{FollowError, Follower, Pause, Progress};
pub use history::{History, Position, Window, keyspace_of_object};
pub use interface::{
    Confirmed, Effect, Input, Job, JobId, LogRead, Outcome, Policy, Round, ShardState,
};
pub use key_log::KeyChange;
pub use manifest::{ArchivedKeyspace, Manifest};
pub use reader::Reader;
pub use redis_shard::RedisShard;
pub use replay::{Restored, unfinished_job};
pub use restorer::{Candidates, CatalogAt, Fallback, Found, Restorer, Unrestorable, replacements};
pub use segment::Part;
pub use slices::SliceSink;
pub use source::{MemoryLimits, ObjectError, ReadError, Source};
