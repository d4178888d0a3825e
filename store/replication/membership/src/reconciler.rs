//! Changing the Raft configuration of a group until it matches the list.
//!
//! Each group's leader compares its configuration with the list and requests the next step from its
//! Raft core, until both agree. The progress of a change need not be stored: a new leader simply
//! continues.
//!
//! A leader does this only once it has applied an entry of its own term. In the group of the list
//! itself it has then seen every earlier change. In other groups, a leader whose copy of the list
//! is old may take a step back. A newer list corrects that. A list that does not contain the group
//! yet gives it no target.

use crate::coverage_points;
use crate::list::ClusterMetadata;
use crate::member::Member;
use quorate_consensus::raft::Configuration;
use quorate_types::{GroupId, Time};
use std::time::Duration;

/// How often a step is tried while the configuration differs.
const INTERVAL: Duration = Duration::from_millis(50);

impl ClusterMetadata {
    /// The configuration that a group should have; `None` until the initial members are recorded.
    ///
    /// A new member gets its vote only after it has published its name. From then on, the others
    /// know that it has been started, and an empty data directory can no longer join in its place.
    /// So no vote can be forgotten with a lost disk.
    #[must_use]
    pub fn configuration(&self, group: GroupId) -> Option<Configuration> {
        let placement = self.placement(group);
        let keeps =
            |member: &&Member| placement.is_none_or(|placement| placement.contains(member.id));
        let is_chosen = |id| {
            placement.is_some() || self.chosen_voters.is_empty() || self.chosen_voters.contains(&id)
        };
        let may_vote =
            |member: &&Member| !member.is_learner && member.has_started() && is_chosen(member.id);
        let (voters, learners): (Vec<_>, Vec<_>) =
            self.present.values().filter(keeps).partition(may_vote);
        let ids = |members: Vec<&Member>| members.into_iter().map(|member| member.id).collect();
        (!voters.is_empty()).then(|| Configuration::new(ids(voters), Vec::new(), ids(learners)))
    }
}

/// Moves the Raft configuration of one group towards the member list. By default it has no target.
#[derive(Default)]
pub struct MembershipReconciler {
    target: Option<Configuration>,
    /// When to compare next; `None` while the configuration is known to be right.
    compare_at: Option<Time>,
}

impl MembershipReconciler {
    /// From now on the group should have this configuration.
    pub fn set_target(&mut self, now: Time, target: Configuration) {
        self.target = Some(target);
        self.wake(now);
    }

    /// This node may lead now, or have another configuration.
    pub fn wake(&mut self, now: Time) {
        self.compare_at = self.target.is_some().then_some(now);
    }

    /// When [`MembershipReconciler::step`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.compare_at
    }

    /// The configuration to request from the core now, if the group has another one. `leads`: this
    /// node leads and has applied an entry of its term.
    pub fn step(
        &mut self,
        now: Time,
        leads: bool,
        present: &Configuration,
    ) -> Option<Configuration> {
        if self.compare_at.is_none_or(|at| now < at) {
            return None;
        }
        let target = self.target.as_ref().filter(|target| leads && present != *target);
        self.compare_at = target.map(|_| now + INTERVAL);
        if target.is_some() {
            coverage_points::CONFIGURATION_CHANGED.reach();
        }
        target.cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::{INTERVAL, MembershipReconciler};
    use crate::{ClusterMetadata, Member, MemberCommand};
    use quorate_consensus::raft::Configuration;
    use quorate_types::{GroupId, NodeId, Time};

    fn of(voters: &[u64]) -> Configuration {
        Configuration::of_voters(voters.iter().copied().map(NodeId).collect())
    }

    #[test]
    fn a_new_member_has_no_vote_before_it_has_published_its_name() {
        let first = Member::new(NodeId(1), "a", "h:1");
        let add = MemberCommand::Add { member: Member::new(NodeId(2), "", "h:2") };
        let list = ClusterMetadata::of([first], 7).apply(&add).expect("allowed");
        let without_vote = Configuration::new(vec![NodeId(1)], Vec::new(), vec![NodeId(2)]);
        assert_eq!(list.configuration(GroupId(1)), Some(without_vote));
        let publish = MemberCommand::Publish { member: Member::new(NodeId(2), "b", "") };
        let list = list.apply(&publish).expect("allowed");
        assert_eq!(list.configuration(GroupId(1)), Some(of(&[1, 2])));
    }

    #[test]
    fn a_leader_retries_until_the_configuration_is_right() {
        let target = of(&[1, 2]);
        let mut reconciler = MembershipReconciler::default();
        let start = Time(100);
        assert_eq!(reconciler.step(start, true, &of(&[1])), None, "there is no target yet");
        reconciler.set_target(start, target.clone());
        assert_eq!(reconciler.step(start, true, &of(&[1])), Some(target.clone()));
        assert_eq!(reconciler.step(start, true, &of(&[1])), None, "one step at a time");
        let later = start + INTERVAL;
        assert_eq!(reconciler.next_deadline(), Some(later));
        assert_eq!(reconciler.step(later, true, &of(&[1])), Some(target.clone()));
        assert_eq!(reconciler.step(later + INTERVAL, true, &target), None);
        assert_eq!(reconciler.next_deadline(), None);
    }

    #[test]
    fn a_node_that_does_not_lead_sleeps_until_it_does() {
        let target = of(&[1, 2]);
        let mut reconciler = MembershipReconciler::default();
        reconciler.set_target(Time(100), target.clone());
        assert_eq!(reconciler.step(Time(100), false, &of(&[1])), None);
        assert_eq!(reconciler.next_deadline(), None);
        reconciler.wake(Time(500));
        assert_eq!(reconciler.step(Time(500), true, &of(&[1])), Some(target));
    }
}
