//! Applies commands to the list.
//!
//! This file has the rules for members. `bootstrap` records the first list, and `successor`
//! replaces a member that has lost its disk. `catalog_rules`, `job_rules` and `usage_rules` have
//! the rules for keyspaces, for jobs, and for the reported usage of shards.
//!
//! **Invariant:** no two members share an id or a peer address, a removed id never comes back, and
//! one voter remains. Only a [successor](Member::replaces) that has not started shares its address.
//!
//! Only running nodes know which members are alive. So the proposer must refuse a change that would
//! cost the cluster its quorum.

pub(crate) mod bootstrap;
pub(crate) mod catalog_rules;
pub(crate) mod job_rules;
pub(crate) mod successor;
pub(crate) mod usage_rules;

use crate::command::{LEARNERS_MAX, MEMBERS_MAX, MemberCommand, MemberRefusal};
use crate::coverage_points;
use crate::list::ClusterMetadata;
use crate::member::Member;
use crate::placement::balance::Movable;
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;

impl ClusterMetadata {
    /// The list after `command`.
    ///
    /// # Errors
    /// [`MemberRefusal`].
    pub fn apply(&self, command: &MemberCommand) -> Result<ClusterMetadata, MemberRefusal> {
        let mut list = self.clone();
        match command {
            MemberCommand::Bootstrap { members, bootstrap_id, hash_secret, keyspaces }
                if self.present.is_empty() =>
            {
                let first = ClusterMetadata::of(members.iter().cloned(), *bootstrap_id);
                list = self.bootstrapped(first, *hash_secret, keyspaces)?;
            }
            // Only the first bootstrap counts.
            MemberCommand::Bootstrap { .. } => {}
            MemberCommand::Keyspaces(_) if self.present.is_empty() => {
                return Err(MemberRefusal::NotBootstrapped);
            }
            MemberCommand::Keyspaces(change) => {
                list = self.changed(change)?;
                // Nothing moves before the split is complete, because the halves are cheaper to
                // move.
                let is_serving =
                    |entry: &&crate::CatalogEntry| entry.state == crate::KeyspaceState::Serving;
                if change
                    .keyspaces
                    .values()
                    .filter(is_serving)
                    .any(|entry| entry.splitting.is_some())
                {
                    return Ok(list);
                }
            }
            MemberCommand::Confirm { id, version } => {
                let confirmed = list.catalog.confirmed.entry(*id).or_default();
                *confirmed = self.catalog.version.min(*version).max(*confirmed);
                list.clean_catalog();
                return Ok(list);
            }
            MemberCommand::Arrived { group, id, epoch } => {
                if let Some(placement) = list.replicas.get_mut(group) {
                    placement.on_arrived(*id, *epoch);
                }
                // The data belongs where it did before. There is such a command for each shard that
                // moves.
                return Ok(list);
            }
            MemberCommand::JobProgress { id, epoch, progress, advanced_s } => {
                list.record_progress(*id, *epoch, progress, *advanced_s);
                return Ok(list);
            }
            MemberCommand::Backup(change) => {
                list.backup.apply(*change);
                list.backup.cut_off.retain(|id| self.present.contains_key(id));
                return Ok(list);
            }
            MemberCommand::SplitCompleted { child } => list.complete_split(*child),
            MemberCommand::Report { shards } => {
                list.record_usage(shards);
                return Ok(list);
            }
            MemberCommand::Rebalance { silent } => list.move_groups(Movable::Except { silent }),
            MemberCommand::Add { member } => list.add(member)?,
            MemberCommand::Remove { id } => list.remove(*id)?,
            MemberCommand::Retire { id } => list.retire(*id)?,
            MemberCommand::Reinstate { id } => list.reinstate(*id),
            MemberCommand::Abandon { id } => {
                list.member(*id)?;
                return if list.abandon(*id) { Ok(list) } else { Err(MemberRefusal::LastReplica) };
            }
            MemberCommand::Mark { id, is_dead } => {
                list.member(*id)?;
                list.mark(*id, *is_dead);
            }
            MemberCommand::MarkFull { ids } => list.full.clone_from(ids),
            MemberCommand::Lose { ids, abandons } => list.lose(ids, *abandons)?,
            MemberCommand::Update { id, peer_urls } => {
                list.member(*id)?.peer_urls.clone_from(peer_urls);
                self.check_urls(*id, peer_urls)?;
            }
            MemberCommand::Promote { id } => list.promote(*id)?,
            MemberCommand::Publish { member } => list.publish(member)?,
        }

        // The commands that return early above leave the placement as it is.
        list.settle(self);
        Ok(list)
    }

    fn add(&mut self, member: &Member) -> Result<(), MemberRefusal> {
        if let Some(old) = member.replaces {
            return self.add_successor(old, member);
        }
        self.check_new(member)?;
        self.present.insert(member.id, member.clone());
        Ok(())
    }

    /// Derives the version and the placement from the members and keyspaces.
    fn settle(&mut self, before: &ClusterMetadata) {
        self.raise_version();
        self.clean_catalog();
        self.full.retain(|id| self.present.contains_key(id));
        let voters = before.default_voters().filter(|id| before.present[id].has_started());
        self.choose_voters(&voters.collect());
        self.place_replicas();
        self.place_groups();
    }

    fn promote(&mut self, id: NodeId) -> Result<(), MemberRefusal> {
        if !std::mem::take(&mut self.member(id)?.is_learner) {
            return Err(MemberRefusal::NotALearner);
        }
        coverage_points::LEARNER_PROMOTED.reach();
        Ok(())
    }

    /// The first list, with the keyspaces of a backup that this one may have.
    fn bootstrapped(
        &self,
        members: ClusterMetadata,
        hash_secret: u64,
        keyspaces: &crate::CatalogChange,
    ) -> Result<ClusterMetadata, MemberRefusal> {
        // The keyspaces of a restored cluster are open already.
        let hash_secret = if self.catalog.version > 0 { self.hash_secret } else { hash_secret };
        let mut list = ClusterMetadata {
            catalog: self.catalog.clone(),
            hash_secret,
            // Only the members that a restore has chosen have the data of these shards.
            groups: self.groups.clone(),
            replicas: self.replicas.clone(),
            ..members
        };
        list.catalog.change(keyspaces)?;
        list.catalog.confirmed =
            list.present.keys().map(|id| (*id, list.catalog.version)).collect();
        list.choose_voters(&BTreeSet::new());
        let ids: Vec<_> = list.catalog.keyspaces.keys().copied().collect();
        list.start_keyspaces(ids.into_iter(), keyspaces.first_candidate, &[]);
        Ok(list)
    }

    /// A list without members, with the keyspaces of a backup.
    ///
    /// # Errors
    /// [`MemberRefusal`] unless `keyspaces` is the first change of a catalog.
    pub fn of_backup(keyspaces: &crate::CatalogChange) -> Result<ClusterMetadata, MemberRefusal> {
        let mut list = ClusterMetadata::default();
        list.catalog.change(keyspaces).map(|()| list)
    }

    /// Places the shards of a backup that not all `members` hold. The result depends only on the
    /// catalog and on these ids, so each member calculates it alone. The bootstrap keeps it.
    ///
    /// # Panics
    /// If the list has members already.
    pub fn place_restored(&mut self, members: &[NodeId]) {
        assert!(self.present.is_empty(), "a restored cluster has not started yet");
        // Only a member with a name gets shards.
        let members = members.iter().map(|id| Member::new(*id, "restored", ""));
        let mut list =
            ClusterMetadata { catalog: self.catalog.clone(), ..ClusterMetadata::of(members, 0) };
        list.choose_voters(&BTreeSet::new());
        list.start_keyspaces(self.catalog.keyspaces.keys().copied(), NodeId::default(), &[]);

        list.groups.retain(|_, initial| initial.placement.is_some());
        list.replicas.retain(|_, placement| placement.replication_factor.is_some());
        self.groups = list.groups;
        self.replicas = list.replicas;
    }

    /// The members that should hold a shard, with a leader or without one. `None` if all do.
    #[must_use]
    pub fn placed_on(&self, shard: GroupId) -> Option<&BTreeSet<NodeId>> {
        let without_leader =
            self.replicas.get(&shard).filter(|placement| placement.replication_factor.is_some());
        let with_leader = self.placement(shard).map(|placement| &placement.nodes);
        with_leader.or(without_leader.map(|placement| &placement.target))
    }

    fn complete_split(&mut self, child: GroupId) {
        // Placement moves the new half rather than the old one, and only a pending split tells them
        // apart.
        self.place_groups();
        self.catalog.complete_split(child);
    }

    fn remove(&mut self, id: NodeId) -> Result<(), MemberRefusal> {
        let member = self.present.get(&id).ok_or(MemberRefusal::NotFound)?.clone();
        if self.voters().all(|voter| voter == id) {
            return Err(MemberRefusal::LastVoter);
        }
        if self.is_last_replica(id) {
            return Err(MemberRefusal::LastReplica);
        }
        if member.is_learner {
            coverage_points::LEARNER_REMOVED.reach();
        }
        self.present.remove(&id);
        self.dead.remove(&id);
        self.removed.insert(id, member);
        Ok(())
    }

    fn lose(&mut self, ids: &BTreeSet<NodeId>, abandons: bool) -> Result<(), MemberRefusal> {
        for id in ids {
            let member = self.present.remove(id).or_else(|| self.removed.remove(id));
            self.removed.insert(*id, member.ok_or(MemberRefusal::NotFound)?);
            self.dead.remove(id);
            self.catalog.version += u64::from(self.lost.insert(*id));
        }
        self.voters().next().ok_or(MemberRefusal::LastVoter)?;
        let is_refused =
            |id: &NodeId| self.is_last_replica(*id) && !(abandons && self.abandon(*id));
        if ids.iter().any(is_refused) { Err(MemberRefusal::LastReplica) } else { Ok(()) }
    }

    pub(crate) fn member(&mut self, id: NodeId) -> Result<&mut Member, MemberRefusal> {
        self.present.get_mut(&id).ok_or(MemberRefusal::NotFound)
    }

    fn check_new(&self, member: &Member) -> Result<(), MemberRefusal> {
        // Otherwise a list of one new member would count as the whole cluster, without the initial
        // members.
        if self.present.is_empty() {
            return Err(MemberRefusal::NotBootstrapped);
        }
        if self.present.contains_key(&member.id) || self.removed.contains_key(&member.id) {
            return Err(MemberRefusal::IdExists);
        }
        self.check_urls(member.id, &member.peer_urls)?;
        let unstarted = self.learners().filter(|id| !self.present[id].has_started());
        if member.is_learner && unstarted.count() >= LEARNERS_MAX {
            return Err(MemberRefusal::TooManyLearners);
        }
        if self.present.len() >= MEMBERS_MAX {
            return Err(MemberRefusal::TooManyMembers);
        }
        Ok(())
    }

    /// Checks that no other member than `id` has the address of one of these URLs.
    fn check_urls(&self, id: NodeId, urls: &[String]) -> Result<(), MemberRefusal> {
        let mut others = self.present.values().filter(|other| other.id != id);
        if others.any(|other| urls.iter().any(|url| other.is_at(url))) {
            return Err(MemberRefusal::PeerUrlExists);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::rules::catalog_rules::tests::declare;
    use crate::{ClusterMetadata, ClusterVersion, Member, MemberCommand, MemberRefusal};
    use quorate_types::{GroupId, NodeId};
    use std::collections::BTreeMap;

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            peer_urls: vec![format!("http://host{id}:2380")],
            ..Member::default()
        }
    }

    fn learner(id: u64) -> Member {
        Member { is_learner: true, ..member(id) }
    }

    fn change(
        list: &mut ClusterMetadata,
        command: &MemberCommand,
    ) -> Result<Vec<u64>, MemberRefusal> {
        *list = list.apply(command)?;
        Ok(list.present.keys().map(|id| id.0).collect())
    }

    fn add(list: &mut ClusterMetadata, member: Member) -> Result<Vec<u64>, MemberRefusal> {
        change(list, &MemberCommand::Add { member })
    }

    fn remove(list: &mut ClusterMetadata, id: u64) -> Result<Vec<u64>, MemberRefusal> {
        change(list, &MemberCommand::Remove { id: NodeId(id) })
    }

    /// The list of a cluster that 1, 2 and 3 started.
    fn of_three() -> ClusterMetadata {
        let mut list = ClusterMetadata::default();
        let members = vec![member(2), member(1), member(3)];
        let command = MemberCommand::Bootstrap {
            members,
            bootstrap_id: 7,
            hash_secret: 9,
            keyspaces: Box::default(),
        };
        assert_eq!(change(&mut list, &command), Ok(vec![1, 2, 3]));
        list
    }

    fn start(
        list: &mut ClusterMetadata,
        groups: &[GroupId],
        nodes: &[u64],
        replication_factor: Option<u8>,
    ) {
        let nodes: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
        list.start_replicas(groups, &nodes, replication_factor);
        list.place_replicas();
    }

    #[test]
    fn initial_members_are_recorded_once() {
        let mut list = of_three();
        let again = MemberCommand::Bootstrap {
            members: vec![member(9)],
            bootstrap_id: 8,
            hash_secret: 9,
            keyspaces: Box::default(),
        };
        assert_eq!(change(&mut list, &again), Ok(vec![1, 2, 3]));
        assert_eq!(list.bootstrap_id, 7);
    }

    #[test]
    fn the_bootstrap_keeps_the_placement_of_a_restore() {
        let ids = [4, 2, 5, 1, 3].map(NodeId);
        for has_leader in [true, false] {
            let empty = ClusterMetadata::default();
            let MemberCommand::Keyspaces(first) = declare(&empty, 256, 8, has_leader, Some(3))
            else {
                unreachable!("it changes the catalog")
            };
            let mut list = ClusterMetadata::of_backup(&first).expect("it is the first change");
            list.place_restored(&ids);
            let places = |list: &ClusterMetadata| -> Vec<_> {
                (256..512).filter_map(|shard| list.placed_on(GroupId(shard)).cloned()).collect()
            };
            let restored = places(&list);
            assert!(restored.len() == 8 && restored.iter().all(|nodes| nodes.len() == 3));

            // With these weights, a new cluster would get another placement.
            let heavy = |id: NodeId| Member { weight: id.0.pow(3) as u16, ..member(id.0) };
            let bootstrap = MemberCommand::Bootstrap {
                members: ids.map(heavy).into(),
                bootstrap_id: 7,
                hash_secret: 9,
                keyspaces: Box::new(crate::CatalogChange { version: 1, ..Default::default() }),
            };
            let list = list.apply(&bootstrap).expect("allowed");
            let holders = |shard| match list.groups.get(&shard) {
                Some(initial) => Some(initial.voters.iter().copied().collect()),
                None => Some(list.replicas.get(&shard)?.replicas.current.keys().copied().collect()),
            };
            let first: Vec<std::collections::BTreeSet<NodeId>> =
                (256..512).map(GroupId).filter_map(holders).collect();
            assert_eq!(first, restored);
        }
    }

    #[test]
    fn nobody_is_added_before_the_initial_members_are_recorded() {
        let mut list = ClusterMetadata::default();
        for new in [member(4), learner(4)] {
            assert_eq!(add(&mut list, new), Err(MemberRefusal::NotBootstrapped));
        }
        assert_eq!(add(&mut of_three(), member(4)), Ok(vec![1, 2, 3, 4]));
    }

    #[test]
    fn ids_and_peer_urls_are_unique_and_removed_ids_stay_out() {
        let mut list = of_three();
        let same_url = Member { peer_urls: member(1).peer_urls, ..member(4) };
        assert_eq!(add(&mut list, same_url), Err(MemberRefusal::PeerUrlExists));
        let same_address =
            Member { peer_urls: vec!["https://HOST1:2380/".to_owned()], ..member(4) };
        assert_eq!(add(&mut list, same_address), Err(MemberRefusal::PeerUrlExists));
        assert_eq!(add(&mut list, member(3)), Err(MemberRefusal::IdExists));
        assert_eq!(add(&mut list, member(4)), Ok(vec![1, 2, 3, 4]));
        assert_eq!(remove(&mut list, 4), Ok(vec![1, 2, 3]));
        assert_eq!(add(&mut list, member(4)), Err(MemberRefusal::IdExists));
        assert_eq!(list.removed, BTreeMap::from([(NodeId(4), member(4))]));
        assert_eq!(remove(&mut list, 4), Err(MemberRefusal::NotFound));
    }

    #[test]
    fn a_learner_is_promoted_once_and_only_one_waits_for_its_start() {
        let mut list = of_three();
        let promote = |list: &mut ClusterMetadata, id| {
            change(list, &MemberCommand::Promote { id: NodeId(id) })
        };
        assert_eq!(
            add(&mut list, Member { name: String::new(), ..learner(4) }),
            Ok(vec![1, 2, 3, 4])
        );
        assert_eq!(add(&mut list, learner(5)), Err(MemberRefusal::TooManyLearners));
        assert_eq!(list.learners().collect::<Vec<_>>(), [NodeId(4)]);
        assert_eq!(promote(&mut list, 9), Err(MemberRefusal::NotFound));
        assert_eq!(promote(&mut list, 4), Ok(vec![1, 2, 3, 4]));
        assert_eq!(promote(&mut list, 4), Err(MemberRefusal::NotALearner));
        assert_eq!(list.voters().count(), 4);
        assert_eq!(add(&mut list, learner(5)), Ok(vec![1, 2, 3, 4, 5]));
        assert_eq!(add(&mut list, learner(6)), Ok(vec![1, 2, 3, 4, 5, 6]));
    }

    #[test]
    fn the_last_voter_stays() {
        let mut list = of_three();
        assert!(remove(&mut list, 1).is_ok() && add(&mut list, learner(4)).is_ok());
        assert_eq!(remove(&mut list, 2), Ok(vec![3, 4]));
        assert_eq!(remove(&mut list, 3), Err(MemberRefusal::LastVoter));
        assert_eq!(remove(&mut list, 4), Ok(vec![3]));
    }

    #[test]
    fn data_without_a_leader_moves_to_all_members() {
        let mut list = of_three();
        let group = GroupId(5);
        start(&mut list, &[group], &[9], None);
        assert!(list.replicas.is_empty(), "9 is no member");
        start(&mut list, &[group], &[1], None);
        start(&mut list, &[group], &[2], None);
        assert_eq!(remove(&mut list, 1), Err(MemberRefusal::LastReplica));
        let arrived = |list: &mut ClusterMetadata, id| {
            let epoch = list.replicas[&group].replicas.epoch;
            change(list, &MemberCommand::Arrived { group, id: NodeId(id), epoch })
                .expect("never refused");
            list.replicas[&group].replicas.is_moving()
        };
        assert!(arrived(&mut list, 2) && !arrived(&mut list, 3));
        assert_eq!(remove(&mut list, 1), Ok(vec![2, 3]));
        assert_eq!(add(&mut list, learner(4)), Ok(vec![2, 3, 4]));
        let placement = &list.replicas[&group];
        assert_eq!(placement.replicas.removed.iter().collect::<Vec<_>>(), [&NodeId(1)]);
        assert!(placement.target.iter().eq(list.present.keys()), "learners too");
        assert!(arrived(&mut list, 3) && arrived(&mut list, 4) && !arrived(&mut list, 4));
    }

    #[test]
    fn a_few_members_hold_a_shard_and_their_number_can_change() {
        let mut list = of_three();
        let groups: Vec<GroupId> = (1..=32).map(GroupId).collect();
        let kept = |list: &ClusterMetadata, id: u64| {
            let placements = list.replicas.values();
            placements.filter(|placement| placement.target.contains(&NodeId(id))).count()
        };
        start(&mut list, &groups, &[1, 2, 3], Some(2));
        assert_eq!((1..=3).map(|id| kept(&list, id)).sum::<usize>(), 64);
        assert!(
            list.replicas.values().all(|placement| !placement.replicas.is_moving()),
            "nothing is there yet"
        );
        assert!(add(&mut list, member(4)).is_ok());
        let moving =
            list.replicas.values().filter(|placement| placement.replicas.is_moving()).count();
        assert!(
            moving == kept(&list, 4) && (8..=24).contains(&moving),
            "a quarter of 64: {moving}"
        );
        start(&mut list, &groups, &[1, 2, 3], Some(3));
        assert_eq!((1..=4).map(|id| kept(&list, id)).sum::<usize>(), 96);
    }

    #[test]
    fn shards_are_placed_evenly() {
        let mut list = ClusterMetadata::of((1..=8).map(member), 7);
        list = list.apply(&declare(&list, 256, 32, false, Some(3))).expect("allowed");
        let loads = |list: &ClusterMetadata| {
            let keeps = |id| {
                list.replicas
                    .values()
                    .filter(move |placement| placement.target.contains(&NodeId(id)))
            };
            (1..=8).map(|id| keeps(id).count()).collect::<Vec<_>>()
        };
        assert_eq!(loads(&list), [12; 8]);
    }

    fn holders(list: &ClusterMetadata, group: u32) -> Vec<u64> {
        list.replicas[&GroupId(group)].target.iter().map(|id| id.0).collect()
    }

    #[test]
    fn only_members_that_can_store_data_get_some() {
        let mut list = of_three();
        start(&mut list, &[GroupId(5)], &[1, 2, 3], None);
        assert!(add(&mut list, Member { name: String::new(), ..member(4) }).is_ok());
        assert_eq!(holders(&list, 5), [1, 2, 3], "4 has not started");
        assert!(change(&mut list, &MemberCommand::Publish { member: member(4) }).is_ok());
        assert_eq!(holders(&list, 5), [1, 2, 3, 4]);
        assert_eq!(remove(&mut list, 1), Ok(vec![2, 3, 4]));
    }

    #[test]
    fn lost_data_starts_again_once_it_is_given_up() {
        let mut list = of_three();
        assert!(add(&mut list, member(4)).is_ok() && add(&mut list, member(5)).is_ok());
        for (group, node) in [(5, 4), (6, 1)] {
            start(&mut list, &[GroupId(group)], &[node], Some(2));
        }
        let other = list.replicas[&GroupId(6)].clone();
        assert_eq!(remove(&mut list, 4), Err(MemberRefusal::LastReplica));
        assert!(change(&mut list, &MemberCommand::Abandon { id: NodeId(4) }).is_ok());
        assert_eq!(list.replicas[&GroupId(6)], other, "1 has its data");
        let anew = &list.replicas[&GroupId(5)].replicas;
        assert!(
            !anew.is_moving() && anew.current.len() == 2 && !anew.current.contains_key(&NodeId(4))
        );
        assert!(remove(&mut list, 4).is_ok());
        let mut alone = ClusterMetadata::of([member(1)], 7);
        start(&mut alone, &[GroupId(5)], &[1], None);
        let refused = change(&mut alone, &MemberCommand::Abandon { id: NodeId(1) });
        assert_eq!(refused, Err(MemberRefusal::LastReplica), "no other member can hold it");
    }

    /// If each arrival placed all shards anew, this test would take minutes.
    #[test]
    fn many_shards_move_between_heavy_members() {
        let heavy = |id| Member { weight: 100, ..member(id) };
        let mut list = ClusterMetadata::of((1..=3).map(heavy), 7);
        let groups: Vec<GroupId> = (1..=512).map(GroupId).collect();
        start(&mut list, &groups, &[1, 2, 3], Some(2));
        assert!(add(&mut list, heavy(4)).is_ok());
        let moving = |list: &ClusterMetadata| {
            let placements =
                list.replicas.iter().filter(|(_, placement)| placement.replicas.is_moving());
            placements
                .map(|(group, placement)| (*group, placement.replicas.epoch))
                .collect::<Vec<_>>()
        };
        assert!(moving(&list).len() > 100);
        // First it has copied the data, and then it replaces another member.
        for _ in 0..2 {
            for (group, epoch) in moving(&list) {
                let arrived = MemberCommand::Arrived { group, id: NodeId(4), epoch };
                assert!(change(&mut list, &arrived).is_ok());
            }
        }
        assert_eq!(moving(&list), []);
    }

    #[test]
    fn a_member_changes_its_urls() {
        let mut list = of_three();
        let to = |urls: &[&str]| MemberCommand::Update {
            id: NodeId(2),
            peer_urls: urls.iter().map(|url| (*url).to_owned()).collect(),
        };
        assert_eq!(
            change(&mut list, &to(&["http://host1:2380"])),
            Err(MemberRefusal::PeerUrlExists)
        );
        assert!(change(&mut list, &to(&["http://elsewhere:2380"])).is_ok());
        let client_urls = vec!["http://c:2379".to_owned()];
        let publish = |id| {
            let id = NodeId(id);
            let name = "two".to_owned();
            let client_urls = client_urls.clone();
            MemberCommand::Publish { member: Member { id, name, client_urls, ..Member::default() } }
        };
        assert!(change(&mut list, &publish(2)).is_ok());
        let two = &list.present[&NodeId(2)];
        assert_eq!(
            (two.name.as_str(), &two.peer_urls[0][..], &two.client_urls),
            ("two", "http://elsewhere:2380", &client_urls)
        );
        assert_eq!(change(&mut list, &publish(9)), Err(MemberRefusal::NotFound));
    }

    #[test]
    fn the_version_in_force_is_one_that_all_members_support_and_never_falls() {
        let mut list = of_three();
        let mut check = |command: MemberCommand, expect| {
            assert!(change(&mut list, &command).is_ok());
            assert_eq!(list.version, ClusterVersion(expect));
        };
        let publish = |id, version| {
            let member = Member { version: ClusterVersion(version), ..member(id) };
            MemberCommand::Publish { member }
        };
        check(publish(1, 2), 0);
        check(publish(2, 1), 0);
        check(publish(3, 1), 1);
        check(publish(2, 2), 1);
        // Until all members are upgraded, one can go back.
        check(publish(2, 1), 1);
        check(publish(3, 2), 1);
        check(MemberCommand::Remove { id: NodeId(2) }, 2);
        check(MemberCommand::Add { member: member(4) }, 2);
        check(publish(4, 1), 2);
    }

    #[test]
    fn malformed_changes_are_refused_without_a_list() {
        let check = |command: MemberCommand, expect| assert_eq!(command.validate(), expect);
        let bootstrap = |members| MemberCommand::Bootstrap {
            members,
            bootstrap_id: 1,
            hash_secret: 9,
            keyspaces: Box::default(),
        };
        check(bootstrap(vec![member(1); crate::MEMBERS_MAX]), Ok(()));
        check(
            bootstrap(vec![member(1); crate::MEMBERS_MAX + 1]),
            Err(MemberRefusal::TooManyMembers),
        );
        let nowhere = Member { peer_urls: Vec::new(), ..member(4) };
        check(MemberCommand::Add { member: nowhere }, Err(MemberRefusal::InvalidPeerUrls));
        let long = Member { name: "n".repeat(crate::MEMBER_LEN_MAX_BYTES), ..member(4) };
        check(MemberCommand::Add { member: long }, Err(MemberRefusal::TooLarge));
    }
}
