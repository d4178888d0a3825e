//! The conversions that a session has seen.
//!
//! **Problem:** a conversion waits until all members have stopped serving the old keyspace. It does
//! not wait for a removed node, which may not know of its removal. A position in the new keyspace
//! means nothing to that node, so it would serve old data to a session that has written since.
//!
//! **Idea:** a session remembers which keyspace it has seen in place of an older one. A node that
//! serves an earlier one must first get the newest catalog.

use quorate_types::GroupId;
use std::collections::BTreeMap;

/// For each lineage, the id of the newest keyspace that a session has seen. Ids only grow.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SeenConversions(BTreeMap<GroupId, GroupId>);

impl SeenConversions {
    /// The session has seen the keyspace `id`. One that was never converted takes no space.
    pub fn note(&mut self, lineage: GroupId, id: GroupId) {
        if id > self.newest(lineage) {
            self.0.insert(lineage, id);
        }
    }

    /// The newest catalog has no later keyspace than the node that has just got it. An operator may
    /// have returned to an earlier one.
    pub fn forget(&mut self, lineage: GroupId) {
        self.0.remove(&lineage);
    }

    /// The id that the session has seen; `lineage` itself if it has seen no conversion.
    #[must_use]
    #[inline]
    pub fn newest(&self, lineage: GroupId) -> GroupId {
        self.0.get(&lineage).copied().unwrap_or(lineage)
    }

    /// Whether a node that serves the keyspace `id` has missed a conversion that the session saw.
    #[must_use]
    #[inline]
    pub fn has_replaced(&self, lineage: GroupId, id: GroupId) -> bool {
        self.newest(lineage) > id
    }

    /// The lineages, each with its newest id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (GroupId, GroupId)> {
        self.0.iter().map(|(lineage, id)| (*lineage, *id))
    }
}
