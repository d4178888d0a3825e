//! What the mark of a dead member means for the placement.
//!
//! **Invariant:** a mark never costs a shard a replica or a region. This also holds if members are
//! removed later, or if a keyspace gets more replicas. So a dead member stays in each keyspace that
//! cannot do without it.

use crate::even_placement::{Candidate, Shard};
use crate::list::ClusterMetadata;
use quorate_types::{GroupId, NodeId, bug};
use std::collections::BTreeSet;

impl ClusterMetadata {
    pub(crate) fn mark(&mut self, id: NodeId, is_dead: bool) {
        if !is_dead {
            self.dead.remove(&id);
        } else if !self.is_outage(|other| other == id) {
            self.dead.insert(id);
        }
    }

    /// Whether a third or more of the voters are dead or silent. The cause is then rather the
    /// network or the power.
    pub(crate) fn is_outage(&self, is_silent: impl Fn(NodeId) -> bool) -> bool {
        bug!(MARKED_IN_OUTAGE, return false);
        let started = || self.voters().filter(|id| self.present[id].has_started());
        3 * started().filter(|id| is_silent(*id) || self.dead.contains(id)).count()
            >= started().count()
    }

    /// The shards that belong on `id`, in keyspaces that declare a number of replicas.
    pub fn shards_placed_on(&self, id: NodeId) -> impl Iterator<Item = GroupId> + '_ {
        let with_leader =
            self.groups.keys().filter_map(|group| Some((group, &self.placement(*group)?.nodes)));
        let without =
            self.replicas.iter().filter(|(_, placement)| placement.replication_factor.is_some());
        let all = with_leader.chain(without.map(|(group, placement)| (group, &placement.target)));
        all.filter(move |(_, nodes)| nodes.contains(&id)).map(|(group, _)| *group)
    }

    /// The `candidates`, without the dead ones that the `shards` of a keyspace do not need.
    pub(crate) fn without_dead(
        &self,
        candidates: &[Candidate],
        shards: &[Shard],
        can_hold: &dyn Fn(GroupId, NodeId) -> bool,
    ) -> Vec<Candidate> {
        let spread = |shard: &Shard, candidates: &[Candidate]| {
            let holders =
                || candidates.iter().filter(|candidate| can_hold(shard.group, candidate.node));
            let regions: BTreeSet<&str> = holders().map(|candidate| &*candidate.region).collect();
            [holders().count(), regions.len()].map(|count| count.min(shard.replication_factor))
        };
        // If one of them must stay, it is the one that has the data.
        let mut dead: Vec<NodeId> = self.dead.iter().copied().collect();
        dead.sort_by_key(|id| shards.iter().filter(|shard| shard.nodes.contains(id)).count());
        let mut kept = candidates.to_vec();
        for id in dead {
            let others: Vec<Candidate> =
                kept.iter().filter(|other| other.node != id).cloned().collect();
            let mut are_enough =
                shards.iter().all(|shard| spread(shard, &others) == spread(shard, &kept));
            bug!(SHARDS_SHRINK, are_enough = true);
            if are_enough {
                kept = others;
            }
        }
        kept
    }
}
