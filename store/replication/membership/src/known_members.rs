//! The members as one node knows them: which nodes it accepts messages from, and whether it was
//! removed itself.
//!
//! At first a node knows the members that it was started with, then its own copy of the list. A
//! removed member is accepted as long as a group here may need its vote. After that, this node
//! refuses it, with the reason. If it crashed before it learned of its removal, it may lead a group
//! here with an old list of members, or have the only data of one. So the leader sends it the new
//! list, as long as it is needed.
//!
//! While a group here knows no leader, every node of the cluster is accepted: this node may have
//! been away while members joined, and one of them may lead now.
//!
//! Two clusters can be started with the same names. Their bootstrap ids distinguish them. Until an
//! initial member of a new cluster knows its own id, it accepts nodes other than the initial
//! members only as leaders.

use crate::list::ClusterMetadata;
use crate::member::Member;
use crate::removal::{ELECTIONS, RemovalEvidence, RemovalTimer};
use quorate_types::{GroupId, NodeId, Time, bug, reach};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Which messages of a node are accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// All messages.
    Full,
    /// Only the messages of a leader. The node may belong to another cluster with the same names,
    /// and campaign there.
    AsLeader,
}

/// Why a node is not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessRefusal {
    /// It belongs to another cluster that was started with the same names.
    OtherCluster,
    /// It was removed, and no group here needs it any more.
    Removed,
    /// An operator has declared it [lost](ClusterMetadata::lost).
    Lost,
    /// It is not known here.
    Unknown,
}

/// The members that some groups of a node rely on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupNeeds {
    /// The members whose votes they may need. `None`: it may be anyone, because a group knows no
    /// leader.
    pub members: Option<BTreeSet<NodeId>>,
    /// The groups that `members` speaks for, in order. Any other group of the list may need any
    /// removed member.
    pub groups: Vec<GroupId>,
    /// Whether a leader contacts the group of the default keyspace, or this node leads other
    /// members there.
    pub is_led: bool,
    /// The same for any other group.
    pub is_in_shard: bool,
}

/// One node's view of the members. Decides which nodes it accepts messages from.
pub struct KnownMembers {
    me: NodeId,
    list: Arc<ClusterMetadata>,
    /// Whether the list is from the log.
    is_logged: bool,
    /// Whether this is the first start of an initial member.
    is_new: bool,
    /// By the number of their executor.
    needs: BTreeMap<usize, GroupNeeds>,
    removal: RemovalTimer,
    is_notified: bool,
    /// Whether another member has said that this node is lost.
    is_lost: bool,
    /// Since when a group here knows no leader.
    leaderless_since: Option<Time>,
    /// Whether that is so long ago that the group may have no leader that knows the present
    /// members.
    is_abandoned: bool,
}

impl KnownMembers {
    /// The members that `me` was started with. `is_new`: it is an initial member that starts for
    /// the first time.
    #[must_use]
    pub fn new(me: NodeId, members: Vec<Member>, is_new: bool) -> Self {
        KnownMembers {
            me,
            list: Arc::new(ClusterMetadata::of(members, 0)),
            is_logged: false,
            is_new,
            needs: BTreeMap::new(),
            removal: RemovalTimer::default(),
            is_notified: false,
            is_lost: false,
            leaderless_since: None,
            is_abandoned: false,
        }
    }

    /// The newest list that is known here.
    #[must_use]
    pub fn list(&self) -> &Arc<ClusterMetadata> {
        &self.list
    }

    /// The log contains this list.
    pub fn set_list(&mut self, list: Arc<ClusterMetadata>) {
        self.list = list;
        self.is_logged = true;
    }

    /// Sets the members that the groups of an executor rely on. Returns whether this changes which
    /// nodes are accepted.
    pub fn set_needs(&mut self, executor: usize, needs: GroupNeeds) -> bool {
        let is_other =
            |before: &GroupNeeds| before.members != needs.members || before.groups != needs.groups;
        let has_changed = self.needs.get(&executor).is_none_or(is_other);
        self.needs.insert(executor, needs);
        has_changed
    }

    /// Whether a group here may need the vote of `id`.
    #[must_use]
    pub fn needs(&self, id: NodeId) -> bool {
        self.needs
            .values()
            .any(|needs| needs.members.as_ref().is_none_or(|members| members.contains(&id)))
    }

    /// The removed members that a group here still needs. They must be reached, and learn of their
    /// removal.
    #[must_use]
    pub fn needed_removed(&self) -> Vec<NodeId> {
        let all = || self.needs.values().filter_map(|needs| needs.members.as_ref());
        let is_needed =
            |id: &NodeId| self.is_abandoned || all().any(|members| members.contains(id));
        self.list
            .removed
            .keys()
            .copied()
            .filter(|id| *id != self.me && !self.list.lost.contains(id) && is_needed(id))
            .collect()
    }

    /// Which messages of `from` are accepted. `bootstrap_id` is that of its cluster, or 0 if it
    /// does not know it.
    ///
    /// # Errors
    /// [`AccessRefusal`].
    pub fn access(&self, from: NodeId, bootstrap_id: u64) -> Result<Access, AccessRefusal> {
        let ours = self.list.bootstrap_id;
        if ours != 0 && bootstrap_id != 0 && ours != bootstrap_id {
            return Err(AccessRefusal::OtherCluster);
        }
        let mut is_lost = self.list.lost.contains(&from);
        bug!(LOST_NODE_ACCEPTED, is_lost = false);
        if is_lost {
            return Err(AccessRefusal::Lost);
        }
        let is_unproved = self.is_new && !self.is_logged;
        if is_unproved && self.list.present.len() == 1 {
            // The only initial member has no peers yet. Other nodes are addressing a former member
            // with its name.
            return Err(AccessRefusal::Unknown);
        }
        if self.list.present.contains_key(&from) {
            Ok(Access::Full)
        } else if self.needs(from) {
            Ok(if is_unproved { Access::AsLeader } else { Access::Full })
        } else if self.list.removed.contains_key(&from) {
            if self.knows_all_groups() { Err(AccessRefusal::Removed) } else { Ok(Access::Full) }
        } else {
            Err(AccessRefusal::Unknown)
        }
    }

    /// A node gets the list before it has opened its groups, and before their leaders have
    /// contacted it.
    fn knows_all_groups(&self) -> bool {
        bug!(REMOVAL_NOTICE_EARLY, return true);
        let is_known =
            |group| self.needs.values().any(|needs| needs.groups.binary_search(group).is_ok());
        let knows_all = self.list.groups.keys().chain(self.list.replicas.keys()).all(is_known);
        reach!("members: a removal notice waited for the members of a group", if !knows_all);
        knows_all
    }

    /// Another member says that this node was removed.
    pub fn on_removal_notice(&mut self) {
        self.is_notified = true;
    }

    /// Another member says that this node is lost. It stops at once, because it could form a
    /// majority with other lost nodes.
    pub fn on_loss_notice(&mut self) {
        self.is_lost = true;
    }

    /// Whether this node was removed and stops now. Call this about ten times a second.
    pub fn must_stop(&mut self, now: Time, election_max: Duration) -> bool {
        let is_leaderless = self.needs.values().any(|needs| needs.members.is_none());
        self.leaderless_since = is_leaderless.then(|| self.leaderless_since.unwrap_or(now));
        self.is_abandoned =
            self.leaderless_since.is_some_and(|since| since + ELECTIONS * election_max <= now);
        let evidence = RemovalEvidence {
            is_notified: std::mem::take(&mut self.is_notified),
            is_listed: self.list.removed.contains_key(&self.me),
            is_led: self.needs.values().any(|needs| needs.is_led),
            is_in_shard: self.needs.values().any(|needs| needs.is_in_shard),
        };
        self.removal.step(now, evidence, election_max) || self.is_lost
    }

    /// Whether this node seems to have been removed, and no leader contacts it any more.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.removal.is_running()
    }
}

#[cfg(test)]
mod tests {
    use super::{Access, AccessRefusal, GroupNeeds, KnownMembers};
    use crate::{ClusterMetadata, Member, MemberCommand};
    use quorate_types::{GroupId, NodeId, Time};
    use std::sync::Arc;
    use std::time::Duration;

    fn members(ids: &[u64]) -> Vec<Member> {
        ids.iter().map(|id| Member { id: NodeId(*id), ..Member::default() }).collect()
    }

    fn need(known: &mut KnownMembers, ids: Option<&[u64]>) {
        let members = ids.map(|ids| ids.iter().copied().map(NodeId).collect());
        let _ = known.set_needs(0, GroupNeeds { members, is_led: true, ..GroupNeeds::default() });
    }

    #[test]
    fn a_removed_member_is_accepted_until_nobody_needs_it() {
        let mut known = KnownMembers::new(NodeId(1), members(&[1, 2]), false);
        let check = |known: &KnownMembers, expect: [_; 2]| {
            assert_eq!([2, 3].map(|id| known.access(NodeId(id), 0)), expect);
        };
        check(&known, [Ok(Access::Full), Err(AccessRefusal::Unknown)]);
        need(&mut known, Some(&[1, 2]));
        let list = ClusterMetadata::of(members(&[1, 2]), 7)
            .apply(&MemberCommand::Remove { id: NodeId(2) });
        known.set_list(Arc::new(list.expect("there is another voter")));
        check(&known, [Ok(Access::Full), Err(AccessRefusal::Unknown)]);
        need(&mut known, None);
        check(&known, [Ok(Access::Full), Ok(Access::Full)]);
        need(&mut known, Some(&[1]));
        check(&known, [Err(AccessRefusal::Removed), Err(AccessRefusal::Unknown)]);
    }

    #[test]
    fn a_removed_member_is_accepted_while_a_group_is_unknown() {
        let mut known = KnownMembers::new(NodeId(1), Vec::new(), false);
        let list = ClusterMetadata::of(members(&[1, 2]), 7);
        let list = list
            .apply(&crate::rules::catalog_rules::tests::declare(&list, 256, 2, true, None))
            .unwrap();
        known.set_list(Arc::new(list.apply(&MemberCommand::Remove { id: NodeId(2) }).unwrap()));
        for (executor, group, expect) in
            [(0, 256, Ok(Access::Full)), (1, 384, Err(AccessRefusal::Removed))]
        {
            let members = Some([NodeId(1)].into());
            let groups = vec![GroupId(group)];
            assert!(
                known.set_needs(executor, GroupNeeds { members, groups, ..GroupNeeds::default() })
            );
            assert_eq!(known.access(NodeId(2), 0), expect);
        }
    }

    #[test]
    fn removed_members_are_reached_while_they_are_needed() {
        let mut known = KnownMembers::new(NodeId(1), members(&[1, 2, 3]), false);
        let remove = |list: &ClusterMetadata, id| {
            let removed = list.apply(&MemberCommand::Remove { id: NodeId(id) });
            removed.expect("there is another voter")
        };
        known.set_list(Arc::new(remove(
            &remove(&ClusterMetadata::of(members(&[1, 2, 3]), 7), 2),
            3,
        )));
        let mut check = |ids: Option<&[u64]>, now, expect: &[u64]| {
            need(&mut known, ids);
            assert!(!known.must_stop(Time(now), Duration::from_nanos(10)));
            assert_eq!(
                known.needed_removed(),
                expect.iter().copied().map(NodeId).collect::<Vec<_>>()
            );
        };
        check(Some(&[1]), 0, &[]);
        check(Some(&[1, 2]), 0, &[2]);
        check(None, 1000, &[]);
        check(None, 1099, &[]);
        check(None, 1100, &[2, 3]);
        check(Some(&[1]), 1100, &[]);
    }

    #[test]
    fn clusters_with_the_same_names_are_kept_apart() {
        let mut known = KnownMembers::new(NodeId(1), members(&[1, 2]), true);
        need(&mut known, None);
        assert_eq!(
            known.access(NodeId(2), 5),
            Ok(Access::Full),
            "its own bootstrap id is not known yet"
        );
        assert_eq!(known.access(NodeId(3), 0), Ok(Access::AsLeader));
        known.set_list(Arc::new(ClusterMetadata::of(members(&[1, 2]), 7)));
        let refused = Err(AccessRefusal::OtherCluster);
        assert_eq!(
            [5, 7, 0].map(|id| known.access(NodeId(2), id)),
            [refused, Ok(Access::Full), Ok(Access::Full)]
        );
        assert_eq!(known.access(NodeId(3), 7), Ok(Access::Full), "it may have joined");
        let mut alone = KnownMembers::new(NodeId(1), members(&[1]), true);
        need(&mut alone, None);
        assert_eq!(alone.access(NodeId(2), 0), Err(AccessRefusal::Unknown));
    }
}
