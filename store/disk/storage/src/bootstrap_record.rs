//! A data directory's record of the cluster's first start.
//!
//! **Problem:** a member that lost its disk and starts with its old flags looks like a new one. If
//! it voted, it could elect a leader that lacks acknowledged writes. **Idea:** each new directory
//! gets a random ID, and the initial members of a cluster record the IDs of one another's
//! directories before any of them votes. If a member comes back with another directory, the others
//! recognize that.

use quorate_types::{DirectoryId, NodeId, layout};
use std::collections::BTreeMap;

/// The default is for members that joined later or started alone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BootstrapRecord {
    pub directory: DirectoryId,
    /// Whether this member must still wait for others before it participates.
    pub is_pending: bool,
    /// The directories of the other initial members; 0 while one is unknown.
    pub members: BTreeMap<NodeId, DirectoryId>,
}

impl BootstrapRecord {
    /// A record for a new directory of an initial member, which waits for `others`. Without others,
    /// it does not wait.
    #[must_use]
    pub fn new(directory: DirectoryId, others: impl IntoIterator<Item = NodeId>) -> Self {
        let members: BTreeMap<_, _> = others.into_iter().map(|id| (id, DirectoryId(0))).collect();
        if members.is_empty() {
            return BootstrapRecord::default();
        }
        assert!(directory != DirectoryId(0), "0 is no directory");
        BootstrapRecord { directory, is_pending: true, members }
    }
}

layout! { struct BootstrapRecord { directory, is_pending, members } }
