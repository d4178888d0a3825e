//! How a group follows the list of members.

use super::Group;
use crate::declaration::DEFAULT_GROUP;
use crate::input::Effect;
use quorate_consensus::raft::{self, Configuration, Role};
use quorate_kv::Command;
use quorate_membership::{InitialVoters, MemberCommand, Members};
use quorate_types::{GroupId, RequestFailure, Time, bug};

impl Group {
    /// Notifies the group of the default keyspace of the other groups that have data on this node. It adds no member
    /// until the list contains their first voters. Otherwise, a new member could be one of them, and start a restored
    /// group again, empty.
    pub fn await_first_voters(&mut self, groups: Vec<GroupId>) {
        self.reconciler.await_recorded(groups);
    }

    /// Why this command must be repeated later.
    pub(super) fn refuse_member(&self, command: &Command) -> Option<RequestFailure> {
        bug!(AddedBeforeRecorded, return None);
        let adds = matches!(command, Command::Members(MemberCommand::Add { .. }));
        (adds && !self.reconciler.are_all_recorded()).then_some(RequestFailure::NoLeader)
    }

    pub(super) fn on_members(&mut self, now: Time, list: &Members, out: &mut Vec<Effect>) {
        self.set_non_members(now, list);
        self.reconciler.note_recorded(list);
        if let Some(InitialVoters { first_candidate, voters, .. }) = list.groups.get(&self.id) {
            let (members, campaigns) =
                (Configuration::of_voters(voters.clone()), *first_candidate == self.me);
            self.raft_step(now, raft::Input::InitialMembers { members, campaigns }, out);
        }
        if let Some(preferred) = &mut self.preferred_leader {
            preferred.set_members(list, self.id);
        }
        // After a crash, the list can be older than the group. It does not say yet which nodes keep the group then.
        let mut is_listed = self.id == DEFAULT_GROUP || list.groups.contains_key(&self.id);
        bug!(UnlistedGroupSpread, is_listed = true);
        if is_listed && let Some(target) = list.configuration(self.id) {
            self.reconciler.set_target(now, target);
            self.reconcile_members(now, out);
        }
    }

    /// Does the next step of a membership change, if one is due.
    pub(super) fn reconcile_members(&mut self, now: Time, out: &mut Vec<Effect>) {
        let applies_own_term = self.raft.role() == Role::Leader && self.applied_term == self.raft.term();
        if let Some(target) = self.reconciler.step(now, applies_own_term, self.raft.configuration()) {
            let next = self.step_towards(target);
            self.raft_step(now, next, out);
        }
    }
}
