//! Applies changes of the [catalog](crate::Catalog) to the list.

use crate::catalog::{Catalog, CatalogChange, CatalogEntry, KeyspaceState};
use crate::command::MemberRefusal;
use crate::list::{ClusterMetadata, InitialVoters};
use quorate_types::{GroupId, NodeId, bug};

/// Maximum length of an encoded declaration.
const DECLARATION_LEN_MAX_BYTES: usize = 4 << 10;

impl Catalog {
    pub(crate) fn complete_split(&mut self, child: GroupId) {
        let Some(entry) = self.keyspaces.get_mut(&child.keyspace()) else { return };
        if entry.splitting.take_if(|number| usize::from(*number) == child.number()).is_some() {
            self.version += 1;
        }
    }

    /// Stores the entries of a change.
    pub(crate) fn change(&mut self, change: &CatalogChange) -> Result<(), MemberRefusal> {
        let is_reused = |id: &GroupId| match self.keyspaces.get(id) {
            Some(entry) => entry.state == KeyspaceState::Purged,
            None => *id <= self.last_id,
        };
        let mut is_late = change.version != self.version || change.keyspaces.keys().any(is_reused);
        bug!(LATE_CATALOG_CHANGE, is_late = false);
        if is_late {
            return Err(MemberRefusal::CatalogChanged);
        }
        self.version += 1;
        for (id, entry) in &change.keyspaces {
            self.last_id = self.last_id.max(*id);
            self.keyspaces.insert(*id, entry.clone());
        }
        Ok(())
    }
}

impl CatalogChange {
    pub(crate) fn validate(&self) -> Result<(), MemberRefusal> {
        let is_valid = |(id, entry): (&GroupId, &CatalogEntry)| {
            let room = if *id == id.keyspace() { GroupId::PER_KEYSPACE } else { 1 };
            (1..=room).contains(&entry.shards.into())
                && entry.declaration.len() <= DECLARATION_LEN_MAX_BYTES
                && entry.replication_factor != Some(0)
                && id.0 < u32::MAX - GroupId::PER_KEYSPACE
        };
        if self.keyspaces.iter().all(is_valid) { Ok(()) } else { Err(MemberRefusal::TooLarge) }
    }
}

impl ClusterMetadata {
    /// The members that may still act on a catalog before `version`. A member that has never been
    /// started does not: see [`ClusterMetadata::is_followed_by`].
    pub fn unconfirmed(&self, version: u64) -> impl Iterator<Item = NodeId> + '_ {
        let started =
            self.present.values().filter(|member| member.has_started()).map(|member| member.id);
        started.filter(move |id| self.catalog.confirmed.get(id).copied().unwrap_or(0) < version)
    }

    /// Whether node `id` may act on this catalog. A new member replays the log, with catalogs whose
    /// replacement has not waited for it. So it ignores those before its first start. A catalog
    /// without members comes from a backup.
    #[must_use]
    pub fn is_followed_by(&self, id: NodeId) -> bool {
        bug!(OLD_CATALOG_FOLLOWED, return true);
        let member = self.present.get(&id).or_else(|| self.removed.get(&id));
        self.present.is_empty() || member.is_some_and(crate::Member::has_started)
    }

    /// Records the first voters or replicas of these keyspaces, changes their number, or forgets
    /// them.
    pub(crate) fn start_keyspaces(
        &mut self,
        ids: impl Iterator<Item = GroupId>,
        first_candidate: NodeId,
        silent: &[NodeId],
    ) {
        let voters: Vec<NodeId> =
            self.voting_candidates().iter().map(|candidate| candidate.node).collect();
        let responding: Vec<NodeId> =
            voters.iter().copied().filter(|id| !silent.contains(id)).collect();
        // The default keyspace, which has the first ids, starts with the members themselves.
        for id in ids.filter(|id| id.0 >= GroupId::PER_KEYSPACE) {
            let entry = &self.catalog.keyspaces[&id];
            let groups: Vec<GroupId> = entry.groups(id).collect();
            let factor = self.replication_factor(id);
            let is_purged = entry.state == KeyspaceState::Purged;
            let has_leader = entry.has_leader;
            if let Some((parent, child)) = entry.pending_split(id) {
                self.start_child(parent, child);
            }
            if is_purged {
                self.groups.retain(|group, _| !groups.contains(group));
                self.replicas.retain(|group, _| !groups.contains(group));
            } else if !has_leader {
                self.start_replicas(&groups, &voters, factor);
            } else if let Some(factor) = factor {
                let is_new = !self.groups.contains_key(&id);
                let nodes =
                    if is_new && responding.len() >= factor.into() { &responding } else { &voters };
                self.start_placed_groups(&groups, nodes, factor);
            } else {
                let voters = self.configuration(GroupId(0)).unwrap_or_default().voters().to_vec();
                let initial = InitialVoters { first_candidate, voters, placement: None };
                for group in groups {
                    self.groups.entry(group).or_insert_with(|| initial.clone());
                }
            }
        }
    }

    /// Forgets purged keyspaces that no member serves any more, and the confirmations of removed
    /// members.
    pub(crate) fn clean_catalog(&mut self) {
        let mut keyspaces = std::mem::take(&mut self.catalog.keyspaces);
        keyspaces.retain(|id, entry| {
            if entry.state != KeyspaceState::Purged {
                return true;
            }
            assert!(*id <= self.catalog.last_id, "the id of a purged keyspace is never used again");
            self.unconfirmed(entry.awaited_version).next().is_some()
        });
        bug!(
            KEYSPACE_ID_REUSED,
            self.catalog.last_id = keyspaces.keys().copied().max().unwrap_or_default()
        );
        self.catalog.keyspaces = keyspaces;
        self.catalog.confirmed.retain(|id, _| self.present.contains_key(id));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{CatalogChange, CatalogEntry, KeyspaceState};
    use crate::{ClusterMetadata, Member, MemberCommand, MemberRefusal};
    use quorate_types::{GroupId, NodeId};

    pub(crate) fn declare(
        list: &ClusterMetadata,
        id: u32,
        shards: u16,
        has_leader: bool,
        replication_factor: Option<u8>,
    ) -> MemberCommand {
        let declaration = String::new();
        let state = KeyspaceState::Serving;
        let entry = CatalogEntry {
            declaration,
            state,
            shards,
            splits: Default::default(),
            splitting: None,
            has_leader,
            is_placeable: false,
            leader_region: None,
            replication_factor,
            awaited_version: 0,
            restrictions: crate::Restrictions::default(),
        };
        put(list, GroupId(id), entry)
    }

    fn put(list: &ClusterMetadata, id: GroupId, entry: CatalogEntry) -> MemberCommand {
        let version = list.catalog.version;
        let first_candidate = NodeId(1);
        MemberCommand::from(CatalogChange {
            silent: Vec::new(),
            version,
            keyspaces: [(id, entry)].into(),
            first_candidate,
            job: None,
            members: None,
        })
    }

    fn of_two() -> ClusterMetadata {
        ClusterMetadata::of(
            [1, 2].map(|id| Member::new(NodeId(id), "n", &format!("host{id}:1"))),
            7,
        )
    }

    #[test]
    fn a_split_moves_only_the_new_shard() {
        let id = GroupId(256);
        for (nodes, is_measured) in (3..=9).flat_map(|nodes| [(nodes, false), (nodes, true)]) {
            let member = |id| Member::new(NodeId(id), "n", &format!("host{id}:1"));
            let list = ClusterMetadata::of((1..=nodes).map(member), 7);
            let mut list = list.apply(&declare(&list, id.0, 1, true, Some(3))).unwrap();
            if is_measured {
                let usage = crate::Usage { len_bytes: 1 << 30, ..Default::default() };
                list = list.apply(&MemberCommand::Report { shards: [(id, usage)].into() }).unwrap();
            }
            for at in [128, 64, 192] {
                let before = list.clone();
                let entry = list.catalog.keyspaces[&id].clone();
                let splits = entry.splits.iter().chain([at]).collect();
                let child = id.shard(at);
                let entry = CatalogEntry { splits, splitting: Some(at as u8), ..entry };
                let (parent, _) = entry.pending_split(id).unwrap();
                list = list.apply(&put(&list, id, entry)).unwrap();
                list = list.apply(&MemberCommand::SplitCompleted { child }).unwrap();
                list = list.apply(&MemberCommand::Rebalance { silent: [].into() }).unwrap();
                let leader = |list: &ClusterMetadata, group| list.placement(group).unwrap().leader;
                let case = format!("{nodes} nodes, shard {at}, measured: {is_measured}");
                assert_eq!(leader(&list, parent), leader(&before, parent), "{case}");
                assert!(at != 128 || leader(&list, child) != leader(&list, parent), "{case}");
            }
        }
    }

    #[test]
    fn a_change_needs_the_version_that_it_was_checked_against() {
        let list = of_two();
        let first = declare(&list, 256, 1, true, None);
        let second = declare(&list, 512, 1, true, None);
        assert_eq!(ClusterMetadata::default().apply(&first), Err(MemberRefusal::NotBootstrapped));
        let list = list.apply(&first).unwrap();
        assert_eq!(list.groups[&GroupId(256)].voters, [NodeId(1), NodeId(2)]);
        assert_eq!(list.apply(&second), Err(MemberRefusal::CatalogChanged));
        assert_eq!(declare(&list, 512, 257, true, None).validate(), Err(MemberRefusal::TooLarge));
    }

    #[test]
    fn a_purged_keyspace_is_listed_until_all_have_confirmed_and_its_id_never_returns() {
        let id = GroupId(256);
        let list = of_two();
        let list = list.apply(&declare(&list, id.0, 2, false, None)).unwrap();
        assert!(!list.catalog.is_purged(GroupId(257)) && !list.catalog.is_purged(GroupId(512)));
        let entry = list.catalog.keyspaces[&id].clone();
        let purged = CatalogEntry { state: KeyspaceState::Purged, awaited_version: 2, ..entry };
        let mut list = list.apply(&put(&list, id, purged)).unwrap();
        for member in [1, 2] {
            assert!(list.catalog.keyspaces.contains_key(&id) && list.replicas.is_empty());
            assert_eq!(
                ClusterMetadata::from_rows(list.rows_unlike(&ClusterMetadata::default())).as_ref(),
                Ok(&list)
            );
            assert_eq!(list.unconfirmed(2).next(), Some(NodeId(member)));
            list = list.apply(&MemberCommand::Confirm { id: NodeId(member), version: 2 }).unwrap();
            assert!(list.catalog.is_purged(GroupId(257)));
            assert_eq!(
                list.apply(&declare(&list, id.0, 1, true, None)),
                Err(MemberRefusal::CatalogChanged)
            );
        }
        assert!(list.catalog.keyspaces.is_empty());
    }

    #[test]
    fn a_new_member_follows_the_catalog_once_changes_wait_for_it() {
        let id = NodeId(3);
        let list = of_two();
        let added =
            list.apply(&MemberCommand::Add { member: Member::new(id, "", "host3:1") }).unwrap();
        let started =
            added.apply(&MemberCommand::Publish { member: Member::new(id, "n3", "") }).unwrap();
        let check = |list: &ClusterMetadata| {
            (list.is_followed_by(id), list.unconfirmed(1).any(|other| other == id))
        };
        assert_eq!(
            [&list, &added, &started].map(check),
            [(false, false), (false, false), (true, true)]
        );
    }
}
