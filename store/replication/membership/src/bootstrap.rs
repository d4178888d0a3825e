//! Recording the initial members, and the first voters of new groups.
//!
//! The initial members of a cluster know each other from their start options, which are in no log. So the first leader
//! of the default keyspace proposes the member list. From then on, the list replaces the start options. The groups of
//! other keyspaces have no voters until a leader of the default keyspace has recorded some, once for each group.
//! Otherwise, nodes that were started at different times, with different options, could not agree. The same holds for
//! the replicas of leaderless keyspaces.

use crate::command::MemberCommand;
use crate::list::Members;
use crate::member::Member;
use quorate_types::{GroupId, NodeId, Time};
use std::time::Duration;

/// After this time without a result, a command is proposed again.
const RETRY: Duration = Duration::from_millis(500);

/// Proposes the initial members, and the first voters and replicas of keyspaces. By default there is nothing to record.
#[derive(Clone, Default)]
pub struct Bootstrapper {
    me: NodeId,
    /// Empty once there is a list.
    members: Vec<Member>,
    bootstrap_id: u64,
    /// Groups on this node whose first voters may not be recorded, each with its number of replicas.
    groups: Vec<(GroupId, Option<u8>)>,
    /// Leaderless keyspaces, or shards of them, whose first replicas may not be recorded, each with its number of
    /// replicas.
    replicas: Vec<(GroupId, Option<u8>)>,
    retry_at: Option<Time>,
}

impl Bootstrapper {
    /// Node `me` was started with `members`, none if it joined a running cluster. It proposes the list with
    /// `bootstrap_id`, a random number, and the first voters of `groups`. Each group has its number of replicas, or
    /// none if all members hold it.
    #[must_use]
    pub fn new(
        me: NodeId,
        members: Vec<Member>,
        bootstrap_id: u64,
        groups: Vec<(GroupId, Option<u8>)>,
    ) -> Self {
        Bootstrapper { me, members, bootstrap_id, groups, ..Bootstrapper::default() }
    }

    /// Also proposes the first replicas of these leaderless keyspaces or their shards, and their number. Without a
    /// number, all members store the data.
    #[must_use]
    pub fn with_replicas(self, replicas: Vec<(GroupId, Option<u8>)>) -> Self {
        Bootstrapper { replicas, ..self }
    }

    /// When the next [`Bootstrapper::step`] is due even if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.retry_at
    }

    /// The command to propose now, if this node `leads` the default keyspace's group. `voters` returns that group's
    /// voters.
    pub fn step(
        &mut self,
        now: Time,
        leads: bool,
        list: &Members,
        voters: impl FnOnce() -> Vec<NodeId>,
    ) -> Option<MemberCommand> {
        let before = self.missing();
        if !list.present.is_empty() {
            self.members.clear();
            self.groups.retain(|(group, replication_factor)| {
                list.groups.get(group).is_none_or(|initial| {
                    initial.placement.as_ref().map(|placement| placement.replication_factor)
                        != *replication_factor
                })
            });
            let is_as_declared = |(group, replication_factor): &(GroupId, Option<u8>)| {
                list.replicas
                    .get(group)
                    .is_some_and(|placement| placement.replication_factor == *replication_factor)
            };
            self.replicas.retain(|replicas| !is_as_declared(replicas));
        }
        if !leads || self.missing() != before || before == 0 {
            self.retry_at = None;
        }
        if !leads || self.missing() == 0 || self.retry_at.is_some_and(|retry_at| now < retry_at) {
            return None;
        }
        if !self.members.is_empty() {
            self.retry_at = Some(now + RETRY);
            let (members, bootstrap_id) = (self.members.clone(), self.bootstrap_id);
            return Some(MemberCommand::Bootstrap { members, bootstrap_id });
        }
        self.retry_at = None;
        // Members that do not declare a keyspace cannot hold its groups. Until they have started with the declaration,
        // all members are voters. The first voters are recorded at once: later, new members could be among them.
        let can_place = |group: GroupId| list.voters().all(|id| !list.present[&id].lacks(group));
        let next = |(group, replication_factor): &(GroupId, Option<u8>)| match list.groups.contains_key(group)
        {
            true if replication_factor.is_some() && !can_place(*group) => None,
            true => Some(*replication_factor),
            false => Some(replication_factor.filter(|_| can_place(*group))),
        };
        let command = if let Some(replication_factor) = self.groups.iter().find_map(next) {
            let alike = self.groups.iter().filter(|group| next(group) == Some(replication_factor));
            let (groups, first_candidate) = (alike.map(|(group, _)| *group).collect(), self.me);
            MemberCommand::StartGroups { groups, voters: voters(), first_candidate, replication_factor }
        } else {
            let replication_factor = self.replicas.first()?.1;
            let alike = self.replicas.iter().filter(|replicas| replicas.1 == replication_factor);
            let groups = alike.map(|(group, _)| *group).collect();
            MemberCommand::StartReplicas { groups, nodes: voters(), replication_factor }
        };
        self.retry_at = Some(now + RETRY);
        Some(command)
    }

    /// How much is not recorded yet.
    fn missing(&self) -> usize {
        self.members.len() + self.groups.len() + self.replicas.len()
    }
}

#[cfg(test)]
mod tests {
    use super::{Bootstrapper, RETRY};
    use crate::{Member, MemberCommand, Members};
    use quorate_types::{GroupId, NodeId, Time};

    #[test]
    fn a_leader_records_members_and_then_groups() {
        let groups = [5, 6].map(GroupId).into_iter().collect();
        let member = Member { id: NodeId(1), name: "n1".to_owned(), groups, ..Member::default() };
        let mut bootstrapper =
            Bootstrapper::new(NodeId(1), vec![member], 7, vec![(GroupId(5), None), (GroupId(7), Some(3))])
                .with_replicas(vec![(GroupId(6), None)]);
        let mut list = Members::default();
        let mut step = |now: Time, leads, list: &mut Members| {
            let command = bootstrapper.step(now, leads, list, || vec![NodeId(1)]);
            if let Some(command) = &command {
                *list = list.apply(command).expect("allowed");
            }
            command.is_some()
        };
        assert!(!step(Time(1), false, &mut list));
        let mut lost = list.clone();
        assert!(step(Time(1), true, &mut lost));
        assert!(!step(Time(2), true, &mut list), "it waits for the result");
        assert!(step(Time(1) + RETRY, true, &mut list));
        assert_eq!((list.bootstrap_id, list.groups.len()), (7, 0));
        assert!(step(Time(2) + RETRY, true, &mut list));
        assert_eq!(list.groups[&GroupId(5)].voters, [NodeId(1)]);
        assert!(step(Time(2) + RETRY, true, &mut list), "what is next need not wait");
        assert!(list.replicas[&GroupId(6)].replicas.current.contains_key(&NodeId(1)));
        assert!(!step(Time(3) + 5 * RETRY, true, &mut list), "a member does not declare the next group");
        assert_eq!(list.groups[&GroupId(7)].placement, None, "all members hold it until then");
        let member = Member {
            groups: [5, 6, 7].map(GroupId).into_iter().collect(),
            ..list.present[&NodeId(1)].clone()
        };
        list = list.apply(&MemberCommand::Publish { member }).expect("allowed");
        assert!(step(Time(3) + 5 * RETRY, true, &mut list));
        assert_eq!(list.placement(GroupId(7)).expect("it is placed").leader, NodeId(1));
        assert!(!step(Time(4) + 9 * RETRY, true, &mut list));
        assert_eq!(bootstrapper.next_deadline(), None);
    }
}
