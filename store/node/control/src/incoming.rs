//! Which shards may move to this node now.
//!
//! **Problem:** the placement says where shards belong in the end. Until then, a node also holds
//! the replicas that it is about to drop, and several shards can arrive at once.
//!
//! **Idea:** the receiver decides, because only it knows what it holds. It admits a shard if the
//! reported size fits into its free memory, and reserves that size until the data has arrived. It
//! refuses the others: it ignores their leaders, which keep the old replicas.
//!
//! **Invariant:** a shard is admitted only if it fits beside all that are on their way. It then
//! stays admitted, so that no copy is interrupted.
//!
//! Source: ADR 79.

use quorate_membership::ClusterMetadata;
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;

/// A shard has arrived if it lacks at most this fraction (1/n) of its reported size, which is not
/// exact.
const MISSING_SHARE: u64 = 8;

/// The shards whose data one node lacks.
#[derive(Default)]
pub(crate) struct IncomingShards {
    admitted: BTreeSet<GroupId>,
    refused: BTreeSet<GroupId>,
}

impl IncomingShards {
    pub fn refused(&self) -> &BTreeSet<GroupId> {
        &self.refused
    }

    /// Decides again. `held_bytes` returns the size of a shard on this node.
    pub fn update(
        &mut self,
        me: NodeId,
        metadata: &ClusterMetadata,
        held_bytes: &dyn Fn(GroupId) -> u64,
        mut free_bytes: u64,
    ) {
        let missing = metadata.usage.iter().filter_map(|(shard, usage)| {
            let missing_bytes = usage.len_bytes.saturating_sub(held_bytes(*shard));
            (missing_bytes > usage.len_bytes / MISSING_SHARE).then_some((*shard, missing_bytes))
        });
        let belongs_here = |shard| metadata.placement(shard).is_some_and(|at| at.contains(me));
        let (incoming, elsewhere): (Vec<_>, Vec<_>) =
            missing.partition(|(shard, _)| belongs_here(*shard));
        let (admitted, new): (Vec<_>, Vec<_>) =
            incoming.into_iter().partition(|(shard, _)| self.admitted.contains(shard));

        *self = IncomingShards::default();
        for (shard, missing_bytes) in admitted {
            free_bytes = free_bytes.saturating_sub(missing_bytes);
            self.admitted.insert(shard);
        }
        for (shard, missing_bytes) in new {
            if missing_bytes <= free_bytes {
                free_bytes -= missing_bytes;
                self.admitted.insert(shard);
            } else {
                self.refused.insert(shard);
            }
        }

        // A leader can learn of a move before this node does.
        let too_large = elsewhere.iter().filter(|(_, missing_bytes)| *missing_bytes > free_bytes);
        self.refused.extend(too_large.map(|(shard, _)| *shard));
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterMetadata, GroupId, IncomingShards, NodeId};
    use quorate_membership::{GroupPlacement, InitialVoters, Usage};

    const ME: NodeId = NodeId(1);

    /// Four shards of 100 bytes each, on a node with room for 250. Returns the refused ones.
    fn update(incoming: &mut IncomingShards, placed: &[u32], held: &[u32]) -> Vec<u32> {
        let mut metadata = ClusterMetadata::default();
        for shard in 1..=4 {
            let leader = if placed.contains(&shard) { ME } else { NodeId(2) };
            let placement = Some(GroupPlacement {
                replication_factor: 1,
                nodes: [leader].into(),
                learners: [].into(),
                leader,
            });
            let initial = InitialVoters { first_candidate: leader, voters: Vec::new(), placement };
            metadata.groups.insert(GroupId(shard), initial);
            metadata.usage.insert(GroupId(shard), Usage { len_bytes: 100, ..Usage::default() });
        }

        let held_bytes = |shard: GroupId| if held.contains(&shard.0) { 95 } else { 0 };
        incoming.update(ME, &metadata, &held_bytes, 250 - 95 * held.len() as u64);
        incoming.refused().iter().map(|shard| shard.0).collect()
    }

    #[test]
    fn a_shard_waits_until_an_old_replica_is_dropped() {
        let mut incoming = IncomingShards::default();
        assert_eq!(update(&mut incoming, &[1, 3], &[1, 2]), [3, 4]);
        assert_eq!(update(&mut incoming, &[1, 3], &[1]), [2, 4]);
    }

    #[test]
    fn a_shard_that_would_not_fit_is_refused_before_it_is_placed_here() {
        assert_eq!(update(&mut IncomingShards::default(), &[1], &[1]), [0; 0]);
        assert_eq!(update(&mut IncomingShards::default(), &[1, 2], &[1, 2]), [3, 4]);
    }

    #[test]
    fn shards_on_their_way_keep_their_memory() {
        let mut incoming = IncomingShards::default();
        assert_eq!(update(&mut incoming, &[2, 3, 4], &[]), [1, 4]);
        assert_eq!(update(&mut incoming, &[1, 2, 3, 4], &[]), [1, 4]);
        assert_eq!(update(&mut incoming, &[1, 2, 3, 4], &[2]), [1, 4]);
        assert_eq!(update(&mut incoming, &[1, 2, 4], &[2]), [3, 4], "shard 3 goes elsewhere");
    }
}
