//! Limits the voters of groups that declare no number of replicas (ADR 58).
//!
//! **Problem:** if all members vote, each further one slows down every write and every linearizable
//! read.
//!
//! **Idea:** in a large cluster, such a group has [`VOTERS_MAX`] voters. If nodes without a copy
//! can serve its clients, it is placed like a group that declares this number. The other groups
//! share their voters with the default keyspace, and all remaining members are their learners.
//!
//! **Invariant:** a voter stays one until it is removed or marked as dead, or another member has a
//! better region or a higher weight.

use crate::list::{ClusterMetadata, GroupPlacement, VOTERS_MAX};
use quorate_consensus::raft::Configuration;
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;

/// Stands for all groups that share the voters of the default keyspace.
const SHARED: GroupId = GroupId(0);

impl ClusterMetadata {
    /// The members that should vote in the default keyspace, and in other groups that all members
    /// hold.
    pub fn default_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters().filter(|id| self.chosen_voters.is_empty() || self.chosen_voters.contains(id))
    }

    /// Whether a node has completed its joining, if the default keyspace has these `members`. It
    /// has a vote, or lacks one only because the cluster has enough voters.
    #[must_use]
    pub fn has_joined(&self, id: NodeId, members: &Configuration) -> bool {
        let is_spare = self.voters().any(|voter| voter == id)
            && self.default_voters().all(|voter| voter != id);
        members.is_voter(id) || is_spare && members.contains(id)
    }

    /// The number of voters of the groups of a keyspace, if not all members hold them.
    pub(crate) fn replication_factor(&self, keyspace: GroupId) -> Option<u8> {
        let entry = self.catalog.keyspaces.get(&keyspace)?;
        let is_limited = !self.chosen_voters.is_empty() || self.placement(keyspace).is_some();
        entry.replication_factor.or((entry.is_placeable && is_limited).then_some(VOTERS_MAX))
    }

    /// The regions that the voters of a group must include, unless it declares its replicas.
    pub(crate) fn leader_regions(&self, group: GroupId) -> Option<BTreeSet<String>> {
        let keyspaces = &self.catalog.keyspaces;
        if group == SHARED {
            return Some(
                keyspaces
                    .values()
                    .filter(|entry| !entry.is_placeable)
                    .filter_map(|entry| entry.leader_region.clone())
                    .collect(),
            );
        }
        let entry =
            keyspaces.get(&group.keyspace()).filter(|entry| entry.replication_factor.is_none())?;
        Some(entry.leader_region.iter().cloned().collect())
    }

    /// Chooses the voters after a change of the members. `before` are the last
    /// [`ClusterMetadata::default_voters`].
    pub(crate) fn choose_voters(&mut self, before: &BTreeSet<NodeId>) {
        let candidates = self.voting_candidates();
        self.chosen_voters.clear();
        if candidates.len() > VOTERS_MAX.into() {
            let group = (SHARED, Some(VOTERS_MAX), before.clone());
            (_, self.chosen_voters) = self.place(&candidates, vec![group], &|_, _| true).remove(0);
        }
        let undeclared =
            self.catalog.keyspaces.iter().filter(|(_, entry)| entry.replication_factor.is_none());
        for (id, entry) in undeclared {
            let factor = self.replication_factor(*id);
            for group in entry.groups(*id) {
                let Some(initial) = self.groups.get_mut(&group) else { continue };
                let first = |replication_factor| GroupPlacement {
                    replication_factor,
                    nodes: before.clone(),
                    learners: BTreeSet::new(),
                    leader: initial.first_candidate,
                };
                initial.placement =
                    factor.map(|factor| initial.placement.take().unwrap_or_else(|| first(factor)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::rules::catalog_rules::tests::declare;
    use crate::{ClusterMetadata, Member, MemberCommand};
    use quorate_types::{GroupId, NodeId};

    const DEFAULT: GroupId = GroupId(1);
    const PLACEABLE: GroupId = GroupId(256);

    fn member(id: u64, regions: u64) -> Member {
        Member {
            region: format!("r{}", id % regions),
            ..Member::new(NodeId(id), "n", &format!("host{id}:1"))
        }
    }

    fn grown(nodes: u64, regions: u64) -> ClusterMetadata {
        let list = ClusterMetadata::of([member(1, regions)], 7);
        let mut list = list.apply(&declare(&list, PLACEABLE.0, 1, true, None)).unwrap();
        list.catalog.keyspaces.get_mut(&PLACEABLE).unwrap().is_placeable = true;
        (2..=nodes).fold(list, |list, id| {
            list.apply(&MemberCommand::Add { member: member(id, regions) }).unwrap()
        })
    }

    #[test]
    fn further_members_get_no_vote_and_only_the_data_that_they_need() {
        let list = grown(27, 1);
        for (group, learners) in [(DEFAULT, 22), (PLACEABLE, 0)] {
            let members = list.configuration(group).unwrap();
            assert_eq!(
                (members.voters(), members.learners().len()),
                (&[1, 2, 3, 4, 5].map(NodeId)[..], learners)
            );
        }
        assert_eq!(
            ClusterMetadata::from_rows(list.rows_unlike(&ClusterMetadata::default())),
            Ok(list)
        );
        assert_eq!(grown(5, 1).placement(PLACEABLE), None);
    }

    #[test]
    fn lost_voters_are_replaced_and_no_region_gets_a_majority() {
        let mut list = grown(27, 3);
        for step in 0..8 {
            let id = list.default_voters().next().unwrap();
            let command = if step % 2 == 0 {
                MemberCommand::Remove { id }
            } else {
                MemberCommand::Mark { id, is_dead: true }
            };
            list = list.apply(&command).unwrap();
            for members in [DEFAULT, PLACEABLE].map(|group| list.configuration(group).unwrap()) {
                assert!(members.voters().len() == 5 && !members.is_voter(id));
                assert!(
                    (0..3).all(|lost| members.has_quorum(|voter| voter.0 % 3 != lost)),
                    "{members:?}"
                );
            }
        }
    }

    #[test]
    fn the_larger_of_two_regions_has_the_majority() {
        for small in 0..2 {
            let list = grown(10, 2);
            let list = [2, 4].into_iter().fold(list, |list, id| {
                list.apply(&MemberCommand::Remove { id: NodeId(id + small) }).unwrap()
            });
            assert!([DEFAULT, PLACEABLE].iter().all(|group| {
                list.configuration(*group).unwrap().has_quorum(|id| id.0 % 2 != small)
            }));
        }
    }

    #[test]
    fn the_region_of_the_leader_has_a_voter() {
        for is_placeable in [true, false] {
            let mut list = grown(7, 9);
            let entry = list.catalog.keyspaces.get_mut(&PLACEABLE).unwrap();
            entry.is_placeable = is_placeable;
            entry.leader_region = Some("r7".to_owned());
            assert!(
                list.apply(&MemberCommand::Rebalance { silent: [].into() })
                    .unwrap()
                    .configuration(PLACEABLE)
                    .unwrap()
                    .is_voter(NodeId(7))
            );
        }
    }
}
