//! Tracks the updates that a client's session has seen, and checks whether a replica has them.
//!
//! Problem: a client that changes replicas must not see less than before. Idea: it remembers the
//! version that it was shown, and another replica serves it only after it has these updates.
//! Updates that are on every replica's disk need not be remembered, so a session remembers little
//! while all is well.
//!
//! "Every replica" means those of one epoch. A node that has left may lack the updates that were
//! not remembered. So a session also remembers the epoch, and a replica serves it only if it still
//! belongs to the replicas then.
//!
//! Source: Terry et al.: "Session guarantees for weakly consistent replicated data" (1994).

use crate::Leaderless;
use crate::acknowledgments::Peer;
use quorate_types::{NodeId, ReplicaId, VersionVector};

/// The entry of a session's version that holds the epoch. No node has the id 0.
const EPOCH: ReplicaId = ReplicaId { node: NodeId(0), incarnation: 0 };

impl Leaderless {
    /// What a session must remember: the delivered updates that another replica may lack, and the
    /// epoch.
    #[must_use]
    pub fn spreading_version(&self) -> VersionVector {
        let is_everywhere = |(replica, sequence): &(ReplicaId, u64)| {
            self.peers.values().all(|peer| peer.durable.get(*replica).unwrap_or(0) >= *sequence)
        };
        let mut version: VersionVector =
            self.log.version().iter().filter(|entry| !is_everywhere(entry)).collect();
        // Before the first change, no node has left.
        if self.replicas.epoch.0 > 0 {
            version.raise(EPOCH, self.replicas.epoch.0);
        }
        version
    }

    /// Whether this replica has everything that a session has seen, as far as it still exists. An
    /// update is gone if its replica is gone and no other replica has it.
    #[must_use]
    pub fn covers(&self, seen: &VersionVector) -> bool {
        let covers = |(replica, sequence): (ReplicaId, u64)| {
            if replica == EPOCH {
                let is_replica = self.replicas.since(self.replica.node).is_some();
                return is_replica && self.replicas.epoch.0 >= sequence;
            }
            let here = self.log.version().get(replica).unwrap_or(0);
            sequence <= here || self.is_gone(replica, here)
        };
        seen.iter().all(covers)
    }

    /// Whether a session has seen updates that this replica lacks. If the replica
    /// [covers](Self::covers) the session, they are lost.
    #[must_use]
    pub fn lacks(&self, seen: &VersionVector) -> bool {
        let here = |replica| self.log.version().get(replica).unwrap_or(0);
        seen.iter().any(|(replica, sequence)| replica != EPOCH && here(replica) < sequence)
    }

    /// Whether no replica has or will make updates of `replica` after this one. A version that a
    /// peer announced before it knew that the incarnation is over does not count: it could still
    /// receive more.
    fn is_gone(&self, replica: ReplicaId, sequence: u64) -> bool {
        let ReplicaId { node, incarnation } = replica;
        let has_left = self.replicas.since(node).is_none();
        let is_over = |version: &VersionVector| {
            has_left || version.newest_incarnation(node).is_some_and(|newest| newest > incarnation)
        };
        let lacks_more = |peer: &Peer| {
            peer.announced_in(self.replicas.epoch)
                && is_over(&peer.version)
                && peer.version.get(replica).unwrap_or(0) <= sequence
        };
        is_over(self.log.version())
            && !self.replicas.is_moving()
            && self.peers.values().all(lacks_more)
    }
}
