//! Decides whether a shard may grow, from the room of its replicas.
//!
//! **Problem:** each replica must store what its shard accepts. But a node that is full must not
//! stop shards that it does not keep.
//!
//! **Idea:** every node learns which members are full, and [`Rooms::decide`] compares them with the
//! replicas of one shard. The rule knows no sizes, so it does not depend on the kind of resource.
//!
//! **Invariant:** a node without a replica has no say, not even the one that got the request.
//!
//! Source: ADR 68.

use quorate_consensus::raft::Configuration;
use quorate_types::{NodeId, bug};
use std::collections::BTreeSet;

/// The room of the members, as one node knows it. It is advice: no guarantee depends on it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Rooms {
    /// The members that have only their reserve left.
    pub full: BTreeSet<NodeId>,
}

/// Whether a shard accepts writes that add data. It always accepts the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Growth {
    Admitted,
    /// This replica is full.
    Refused(NodeId),
}

impl Rooms {
    /// Any member that is full.
    #[must_use]
    pub fn full_member(&self) -> Option<NodeId> {
        self.full.first().copied()
    }

    /// Decides for a shard with these replicas. Learners count, because they store all data.
    #[must_use]
    pub fn decide(&self, replicas: &Configuration) -> Growth {
        let mut full = self.full.iter().copied().find(|id| replicas.contains(*id));
        bug!(ANY_FULL_NODE_COUNTS, full = self.full_member());
        bug!(FULL_REPLICA_IGNORED, full = None);
        full.map_or(Growth::Admitted, Growth::Refused)
    }
}

#[cfg(test)]
mod tests {
    use super::{Configuration, Growth, NodeId, Rooms};

    #[test]
    fn only_replicas_stop_a_shard() {
        let replicas = Configuration::new(vec![NodeId(2)], Vec::new(), vec![NodeId(3)]);
        let check = |full: &[u64], expect| {
            let rooms = Rooms { full: full.iter().copied().map(NodeId).collect() };
            assert_eq!(rooms.decide(&replicas), expect, "{full:?}");
        };
        check(&[], Growth::Admitted);
        check(&[1, 4], Growth::Admitted);
        check(&[1, 2], Growth::Refused(NodeId(2)));
        check(&[3], Growth::Refused(NodeId(3)));
    }
}
