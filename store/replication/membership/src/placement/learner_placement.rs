//! Places the read replicas of shards on the members without a vote (ADR 0048).
//!
//! **Problem:** a region wants a replica of each shard, but a keyspace can be too large for one
//! learner. **Idea:** a learner stores as many shards as an average voter of its weight. The
//! learners of a region first take the shards of which the region has the fewest replicas.
//!
//! **Invariant:** learners never change where the voters of a shard are.

use crate::even_placement::{Candidate, keyspace};
use crate::list::{ClusterMetadata, GroupPlacement};
use quorate_types::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

impl ClusterMetadata {
    pub(crate) fn place_learners(&mut self) {
        let mut regions: BTreeMap<&str, Vec<Candidate>> = BTreeMap::new();
        let alive = self.present.values().filter(|member| !self.dead.contains(&member.id));
        for member in alive.filter(|member| member.is_learner && member.has_started()) {
            regions.entry(&member.region).or_default().push(member.candidate());
        }
        let all: Vec<_> = self
            .groups
            .keys()
            .filter_map(|group| Some((*group, self.placement(*group)?)))
            .collect();
        let mut placed: BTreeMap<GroupId, BTreeSet<NodeId>> = BTreeMap::new();
        for learners in regions.values() {
            let keyspaces =
                all.chunk_by(|(left, _), (right, _)| keyspace(*left) == keyspace(*right));
            let counts = keyspaces.flat_map(|shards| self.read_replicas(learners, shards));
            let groups = all
                .iter()
                .zip(counts)
                .map(|((group, now), count)| (*group, Some(count), now.learners.clone()));
            for (group, nodes) in self.place(learners, groups.collect(), &|_, _| true) {
                placed.entry(group).or_default().extend(nodes);
            }
        }
        for (group, initial) in &mut self.groups {
            if let Some(placement) = &mut initial.placement {
                placement.learners = placed.remove(group).unwrap_or_default();
            }
        }
    }

    /// How many of the `learners` of one region get each shard of a keyspace.
    fn read_replicas(
        &self,
        learners: &[Candidate],
        shards: &[(GroupId, &GroupPlacement)],
    ) -> Vec<u8> {
        let weight = |id: NodeId| usize::from(self.present[&id].weight.max(1));
        let started = self.voters().filter(|id| self.present[id].has_started());
        let of_voters = started.map(weight).sum::<usize>().max(1);
        let replicas: usize = shards.iter().map(|(_, now)| now.nodes.len()).sum();
        let share = |learner: &Candidate| {
            (replicas * weight(learner.node)).div_ceil(of_voters).min(shards.len())
        };
        let is_here = |id: &&NodeId| {
            self.present.get(id).is_some_and(|member| member.region == learners[0].region)
        };
        // All possible read replicas, the most useful first. Existing ones win a tie.
        let mut possible = Vec::new();
        for (position, (_, now)) in shards.iter().enumerate() {
            let [voters, existing] =
                [&now.nodes, &now.learners].map(|nodes| nodes.iter().filter(is_here).count());
            possible.extend(
                (0..learners.len())
                    .map(|earlier| (voters + earlier, earlier >= existing, position)),
            );
        }
        possible.sort_unstable();
        let mut counts = vec![0; shards.len()];
        possible
            .into_iter()
            .take(learners.iter().map(share).sum())
            .for_each(|(.., position)| counts[position] += 1);
        counts
    }
}
