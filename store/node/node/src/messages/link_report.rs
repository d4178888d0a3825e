//! The message with which nodes find broken links.

use quorate_types::{NodeId, layout};
use std::collections::BTreeSet;

/// What a node tells a peer about its links.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// Differs from start to start of the sender.
    pub incarnation: u64,
    /// Whether the receiver's reports arrive directly.
    pub hears_receiver: bool,
    /// The peers to which the sender has no working link. Usually empty, whatever the size of the
    /// cluster.
    pub broken: BTreeSet<NodeId>,
    /// The removed members to which the sender has a working link. Usually empty.
    pub reached_removed: BTreeSet<NodeId>,
}

layout! {
    struct Report { incarnation, hears_receiver, broken, reached_removed }
}
