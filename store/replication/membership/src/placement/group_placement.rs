//! Groups that only a few members hold, so that a keyspace can have more data than one member.
//!
//! The groups of a keyspace are placed [evenly](crate::even_placement), and so are their leaders.
//! Each group's Raft configuration follows its placement ([`crate::MembershipReconciler`]).

use crate::even_placement::Candidate;
use crate::list::{ClusterMetadata, GroupPlacement, InitialVoters};
use crate::member::Member;
use crate::placement::balance::{Movable, Role};
use quorate_types::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

impl ClusterMetadata {
    /// Where a group belongs; `None` if all members hold it.
    #[must_use]
    pub fn placement(&self, group: GroupId) -> Option<&GroupPlacement> {
        self.groups.get(&group)?.placement.as_ref()
    }

    /// Records the first voters of new groups: `replication_factor` of the `voters` for each. If a
    /// group already has voters, only its number of replicas changes.
    /// [`ClusterMetadata::place_groups`] does the rest.
    pub(crate) fn start_placed_groups(
        &mut self,
        groups: &[GroupId],
        voters: &[NodeId],
        replication_factor: u8,
    ) {
        let candidates = voters.iter().map(|id| self.present[id].candidate()).collect::<Vec<_>>();
        let new = groups.iter().copied().filter(|group| !self.groups.contains_key(group));
        let placed = self.place_with_leaders(
            &candidates,
            new.map(|group| (group, replication_factor, None)).collect(),
            Movable::New,
        );
        for (group, placement) in placed {
            let first_candidate = placement.leader;
            let voters = placement.nodes.iter().copied().collect();
            let initial = InitialVoters { first_candidate, voters, placement: Some(placement) };
            self.groups.insert(group, initial);
        }
        for group in groups {
            let Some(initial) = self.groups.get_mut(group) else { continue };
            // Without a placement, all voters have had it so far.
            let nodes = voters.iter().copied().collect();
            let leader = initial.first_candidate;
            initial
                .placement
                .get_or_insert(GroupPlacement {
                    replication_factor,
                    nodes,
                    learners: BTreeSet::new(),
                    leader,
                })
                .replication_factor = replication_factor;
        }
    }

    /// Places a new shard where its parent is. It gets no initial voters: these would elect a
    /// leader without data.
    pub(crate) fn start_child(&mut self, parent: GroupId, child: GroupId) {
        let Some(mut initial) = self.groups.get(&parent).cloned() else { return };
        let voters = std::mem::take(&mut initial.voters);
        quorate_types::bug!(CHILD_WITH_INITIAL_VOTERS, initial.voters = voters);
        self.groups.entry(child).or_insert(initial);
    }

    pub(crate) fn voting_candidates(&self) -> Vec<Candidate> {
        self.present
            .values()
            .filter(|member| !member.is_learner && member.has_started())
            .map(Member::candidate)
            .collect()
    }

    /// Places all groups again after a change of the members.
    pub(crate) fn place_groups(&mut self) {
        self.move_groups(Movable::New);
    }

    pub(crate) fn move_groups(&mut self, movable: Movable<'_>) {
        let placed = self.groups.iter().filter_map(|(group, initial)| {
            let placement = initial.placement.clone()?;
            Some((*group, placement.replication_factor, Some(placement)))
        });
        let placed: Vec<_> = placed.collect();
        if placed.is_empty() {
            return;
        }
        let candidates = self.voting_candidates();
        for (group, placement) in self.place_with_leaders(&candidates, placed, movable) {
            self.groups.get_mut(&group).expect("it was there").placement = Some(placement);
        }
        self.place_learners();
    }

    /// The placement of each group, from the number of its replicas and where they are now. Leaves
    /// out groups that no member can hold.
    fn place_with_leaders(
        &self,
        candidates: &[Candidate],
        groups: Vec<(GroupId, u8, Option<GroupPlacement>)>,
        movable: Movable<'_>,
    ) -> Vec<(GroupId, GroupPlacement)> {
        let replication_factor: BTreeMap<GroupId, u8> = groups
            .iter()
            .map(|(group, replication_factor, _)| (*group, *replication_factor))
            .collect();
        let leaders =
            groups.iter().filter_map(|(group, _, now)| Some((*group, now.as_ref()?.leader)));
        let leaders: BTreeMap<GroupId, NodeId> = leaders.collect();

        let nodes = |now: Option<GroupPlacement>| now.map(|now| now.nodes).unwrap_or_default();
        let groups = groups
            .into_iter()
            .map(|(group, replication_factor, now)| (group, Some(replication_factor), nodes(now)))
            .collect();
        let mut placed = self.place(candidates, groups, &|_, _| true);
        self.balance(candidates, &mut placed, Role::Replica, movable, &|_, _| true);
        let placed: BTreeMap<GroupId, BTreeSet<NodeId>> =
            placed.into_iter().filter(|(_, nodes)| !nodes.is_empty()).collect();

        // The leaders are placed like groups of one replica, among the members that hold the group.
        let leader =
            |group: &GroupId| (*group, Some(1), leaders.get(group).copied().into_iter().collect());
        let can_lead = |group, node| placed[&group].contains(&node);
        let mut leaders = self.place(candidates, placed.keys().map(leader).collect(), &can_lead);
        self.balance(candidates, &mut leaders, Role::Leader, movable, &can_lead);

        let placement = |(group, leader): (GroupId, BTreeSet<NodeId>)| {
            let leader =
                leader.first().copied().expect("each group has members, and one of them can lead");
            (
                group,
                GroupPlacement {
                    replication_factor: replication_factor[&group],
                    nodes: placed[&group].clone(),
                    learners: self
                        .placement(group)
                        .map(|now| now.learners.clone())
                        .unwrap_or_default(),
                    leader,
                },
            )
        };
        leaders.into_iter().map(placement).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::rules::catalog_rules::tests::declare;
    use crate::{ClusterMetadata, Member, MemberCommand};
    use quorate_types::{GroupId, NodeId};

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            peer_urls: vec![format!("http://host{id}:2380")],
            ..Member::default()
        }
    }

    fn started(nodes: u64, replication_factor: u8) -> ClusterMetadata {
        start(&ClusterMetadata::of((1..=nodes).map(member), 7), replication_factor)
    }

    fn start(list: &ClusterMetadata, replication_factor: u8) -> ClusterMetadata {
        list.apply(&declare(list, 256, 128, true, Some(replication_factor))).expect("allowed")
    }

    /// How many groups each member should hold, and lead.
    fn loads(list: &ClusterMetadata) -> Vec<(usize, usize)> {
        let placements =
            || (256..512).step_by(2).filter_map(|group| list.placement(GroupId(group)));
        let load = |id: &NodeId| {
            let kept = placements().filter(|placement| placement.nodes.contains(id));
            (kept.count(), placements().filter(|placement| placement.leader == *id).count())
        };
        list.present.keys().map(load).collect()
    }

    fn assert_even(list: &ClusterMetadata, replication_factor: usize) {
        let nodes = list.present.len();
        let loads = loads(list);
        let is_even = |count: usize, all: usize, slack: usize| {
            (all / nodes).saturating_sub(slack) <= count && count <= all.div_ceil(nodes) + slack
        };
        assert!(
            loads.iter().all(|(kept, _)| is_even(*kept, 128 * replication_factor, 0)),
            "{loads:?}"
        );
        assert!(loads.iter().all(|(_, led)| is_even(*led, 128, 1)), "{loads:?}");
        for group in (256..512).step_by(2).map(GroupId) {
            let placement = list.placement(group).expect("it is placed");
            assert!(
                placement.nodes.len() == replication_factor
                    && placement.nodes.contains(&placement.leader)
            );
            let configuration = list.configuration(group).expect("there are members");
            assert!(
                configuration.voters().iter().eq(&placement.nodes)
                    && configuration.learners().is_empty()
            );
        }
    }

    #[test]
    fn the_learners_of_a_region_share_the_shards() {
        let mut list = started(6, 3);
        let voters = loads(&list);
        let of = |list: &ClusterMetadata, id| {
            let has = |group: &u32| {
                list.configuration(GroupId(*group)).unwrap().learners().contains(&NodeId(id))
            };
            (256..512).step_by(2).filter(has).collect::<Vec<u32>>()
        };
        for (id, region) in [(7, "us"), (8, "ap"), (9, "us")] {
            let member = Member { is_learner: true, region: region.into(), ..member(id) };
            let before = of(&list, 7);
            list = list.apply(&MemberCommand::Add { member }).unwrap();
            assert_eq!(of(&list, id).len(), 64, "as many as a voter");
            assert!(id == 7 || of(&list, 7) == before, "nothing moves");
        }
        let first = of(&list, 7);
        assert!(
            of(&list, 9).iter().all(|group| !first.contains(group)),
            "the region has all shards"
        );
        assert_eq!(loads(&list)[..6], voters);
        assert_eq!(
            ClusterMetadata::from_rows(list.rows_unlike(&ClusterMetadata::default())).as_ref(),
            Ok(&list)
        );
        for id in (7..=9).map(NodeId) {
            list = list.apply(&MemberCommand::Promote { id }).unwrap();
        }
        assert!(
            (256..512).step_by(2).all(|group| list
                .configuration(GroupId(group))
                .unwrap()
                .members()
                .count()
                == 3)
        );
    }

    #[test]
    fn members_hold_and_lead_their_share_of_the_groups() {
        let mut list = started(5, 3);
        assert_even(&list, 3);
        let first = list.groups.clone();
        for id in 6..=12 {
            let add = MemberCommand::Add { member: Member { name: String::new(), ..member(id) } };
            list = list.apply(&add).expect("allowed");
            assert_eq!(loads(&list).last(), Some(&(0, 0)), "it has not started yet");
            list = list.apply(&MemberCommand::Publish { member: member(id) }).expect("allowed");
            assert_even(&list, 3);
        }
        list = list.apply(&MemberCommand::Remove { id: NodeId(2) }).expect("allowed");
        assert_even(&list, 3);
        let voters = |groups: &std::collections::BTreeMap<_, crate::InitialVoters>| {
            groups.values().map(|initial| initial.voters.clone()).collect::<Vec<_>>()
        };
        assert_eq!(
            voters(&list.groups),
            voters(&first),
            "a member that begins late needs the first voters"
        );
        assert_eq!(
            ClusterMetadata::from_rows(list.rows_unlike(&ClusterMetadata::default())),
            Ok(list)
        );
    }

    #[test]
    fn a_full_member_keeps_its_replicas_and_gets_only_those_that_need_it() {
        let apply = |list: &ClusterMetadata, command| list.apply(&command).expect("allowed");
        let mark = |ids: &[u64]| MemberCommand::MarkFull {
            ids: ids.iter().copied().map(NodeId).collect(),
        };
        let remove = |id| MemberCommand::Remove { id: NodeId(id) };
        let kept = |list: &ClusterMetadata| loads(list)[0].0;

        let marked = apply(&started(5, 3), mark(&[1]));
        assert_eq!(marked.groups, started(5, 3).groups);
        let rows = marked.rows_unlike(&ClusterMetadata::default());
        assert_eq!(ClusterMetadata::from_rows(rows).as_ref(), Ok(&marked));

        let smaller = apply(&marked, remove(5));
        assert_eq!(kept(&smaller), kept(&marked));
        assert_eq!(kept(&apply(&smaller, remove(4))), 128);
        assert!(apply(&smaller, remove(1)).full.is_empty());
        assert_even(&apply(&smaller, mark(&[])), 3);

        let empty = apply(&ClusterMetadata::of((1..=4).map(member), 7), mark(&[1]));
        assert_eq!(kept(&start(&empty, 3)), 0);
    }

    #[test]
    fn the_number_of_replicas_can_change() {
        let list = started(5, 3);
        assert_even(&start(&list, 5), 5);
        assert_even(&start(&list, 1), 1);
        let small = started(2, 3);
        assert_eq!(loads(&small), [(128, 64); 2], "there are only two members");
    }
}
