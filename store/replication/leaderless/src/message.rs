//! The messages between replicas, and the records in their logs.

use crate::replicas::{Epoch, Replicas};
use quorate_types::{Bytes, Dot, ReplicaId, VersionVector};

/// One replicated change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    pub dot: Dot,
    /// When it was made: see [`quorate_types::HybridClock`].
    pub time: u64,
    /// What its writer had delivered since its previous update. The update also depends on that
    /// previous one, and so on everything before.
    pub dependencies: VersionVector,
    /// Opaque to this crate.
    pub body: Bytes,
}

impl Update {
    /// Its approximate size in memory.
    pub(crate) fn len_bytes(&self) -> usize {
        const FIXED_LEN_BYTES: usize = 96;
        const DEPENDENCY_LEN_BYTES: usize = 24;
        FIXED_LEN_BYTES + self.dependencies.len() * DEPENDENCY_LEN_BYTES + self.body.len()
    }
}

/// One entry of a replica's own log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// This update was delivered, after its causes.
    Update(Update),
    /// This incarnation exists. Messages of earlier ones are rejected from here on, even after a
    /// restart.
    Incarnation(ReplicaId),
    /// This replica knows these replicas. From here on it uses no older set, even after a restart.
    Replicas(Replicas),
    /// The rows on this disk contain these updates, which came as another replica's rows. The log
    /// does not have them.
    RowsMerged(VersionVector),
}

impl Record {
    /// Its approximate size in memory.
    pub(crate) fn len_bytes(&self) -> usize {
        match self {
            Record::Update(update) => update.len_bytes(),
            Record::Incarnation(_) | Record::Replicas(_) | Record::RowsMerged(_) => 0,
        }
    }
}

/// Identifies a request among all that a replica ever sends. So a late response never counts for a
/// newer request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct RequestId(pub u64);

/// A message between two replicas of the same data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender's incarnation.
    pub incarnation: u32,
    /// The epoch of the newest set of replicas that the sender knows.
    pub epoch: Epoch,
    pub body: Body,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// New updates, or the response to a [`Fetch`]. Each update comes after its causes.
    Updates { request: Option<RequestId>, updates: Vec<Update> },
    /// The sender's version.
    Acknowledge(Acknowledgment),
    /// Requests the receiver's version. The response is [`Body::Acknowledge`].
    Query { request: RequestId },
    /// Requests the updates that the sender lacks. The response is [`Body::Updates`] or
    /// [`Body::Rows`].
    Fetch(Fetch),
    /// A chunk of the sender's state, for a replica that lacks updates that are no longer in the
    /// sender's memory.
    Rows(Rows),
    /// The sender has no room for more data that is not stable. It repeats this while that lasts.
    Backpressure,
}

/// The version of a replica. It is sent when updates of others are durable, in response to a
/// [`Body::Query`], and regularly.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledgment {
    pub request: Option<RequestId>,
    /// The updates that have a copy on the sender.
    pub version: VersionVector,
    /// The updates that are on the sender's disk. Different from `version` only if the keyspace
    /// acknowledges from memory.
    pub durable: VersionVector,
    /// `durable` contains every update that the sender has made, or will make, with an earlier
    /// time.
    pub unix_ms: i64,
}

/// A request for what the sender lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetch {
    pub request: RequestId,
    /// The sender's version. It is empty if the sender has no data at all, and then the response
    /// must be rows.
    pub version: VersionVector,
    /// The next chunk of [`Rows`] that the sender wants; 0 in the first request.
    pub sequence: u64,
}

/// A chunk of a replica's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rows {
    /// The [`Fetch`] that this responds to.
    pub request: RequestId,
    /// The position of this chunk: 0, 1, 2, …
    pub sequence: u64,
    /// A random number for each state that is sent. Chunks with different numbers do not belong
    /// together.
    pub state: u64,
    /// The version of the state.
    pub version: VersionVector,
    /// Opaque to this crate.
    pub data: Bytes,
    pub is_last: bool,
}
