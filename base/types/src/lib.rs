//! Basic types that all other crates use.
//!
//! Ids are newtypes, so that a log index is never added to a term. [`Time`] is a number that the
//! driver passes in, so that a core never reads a clock. [`Rng`] is the only source of randomness,
//! seeded by the driver. [`codec`] defines the encoding of everything that is logged or sent
//! between nodes.
//!
//! **Invariant:** this crate uses no sockets, files, threads or clocks.

#![forbid(unsafe_code)]

pub mod bug;
mod clock;
pub mod codec;
pub mod coverage_point;
mod failure;
mod fence;
mod group_id;
mod hash;
mod histogram;
mod id;
pub mod layout;
mod lock;
mod named_enum;
mod rng;
mod shard_set;
mod time;
mod trace;
pub mod units;

pub use bug::Bug;
pub use bytes::Bytes;
pub use clock::{Dot, HybridClock, ReplicaId, Timestamp, VersionVector};
pub use coverage_point::CoveragePoint;
pub use failure::{OverQuota, RequestFailure};
pub use fence::FenceToken;
pub use hash::{RowHash, StateHash};
pub use histogram::{Counted, Histogram};
pub use id::{
    ClusterId, DirectoryId, GroupId, LeaseId, LogIndex, NO_WAITER, NodeId, ProposalId, Revision,
    SessionId, Term,
};
pub use lock::Lock;
pub use rng::Rng;
pub use shard_set::{BUCKETS, ShardSet};
pub use time::Time;
pub use trace::{SpanId, TraceContext, TraceId};

/// A future that is compiled once. An `async fn` is compiled in each crate that awaits it, together
/// with all that it awaits. So a function with much behind it, such as the client of a protocol,
/// returns this to other crates.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

// The macro `bug!` looks for a module with this name.
#[cfg(test)]
use bug::tests as bugs;
