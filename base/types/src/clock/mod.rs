//! Logical clocks for keyspaces that every replica can write: which updates a replica has, and
//! which of two concurrent ones is newer.
//!
//! A [`VersionVector`] records exactly which updates were seen, but does not order concurrent ones.
//! A [`Timestamp`] gives all updates one order that never contradicts causality, because a
//! replica's [`HybridClock`] is always ahead of what it has seen.
//!
//! Sources: Parker et al., "Detection of mutual inconsistency in distributed systems" (1983);
//! Kulkarni et al., "Logical physical clocks" (2014).

mod hybrid;
mod version;

pub use hybrid::{HybridClock, Timestamp};
pub use version::{Dot, ReplicaId, VersionVector};
