//! How a group follows the list of members.

use super::Group;
use crate::declaration::DEFAULT_GROUP;
use crate::input::Effect;
use quorate_consensus::raft::{self, Configuration, Role};
use quorate_membership::{ClusterMetadata, InitialVoters};
use quorate_types::Time;
use std::sync::Arc;

impl Group {
    pub(super) fn on_members(
        &mut self,
        now: Time,
        list: &Arc<ClusterMetadata>,
        out: &mut Vec<Effect>,
    ) {
        self.lost.extend(&list.lost);
        self.backup_reach.set(now, &list.backup.cut_off);
        self.set_non_members(now, list);
        self.follow_splits(now, list, out);
        self.forwarding
            .iter_mut()
            .for_each(|forwarding| forwarding.nearby.set_members(list, self.id, self.me));
        if let Some(InitialVoters { first_candidate, voters, .. }) = list.groups.get(&self.id) {
            let members = Configuration::of_voters(voters.clone());
            let campaigns = *first_candidate == self.me;
            self.raft_step(now, raft::Input::InitialMembers { members, campaigns }, out);
        }
        if let Some(preferred) = &mut self.preferred_leader {
            preferred.set_members(list, self.id);
        }
        // The list does not contain a group that is being closed.
        let is_listed = self.id == DEFAULT_GROUP || list.groups.contains_key(&self.id);
        if is_listed && let Some(target) = list.configuration(self.id) {
            self.reconciler.set_target(now, target);
            self.reconcile_members(now, out);
        }
    }

    /// Does the next step of a membership change, if one is due.
    pub(super) fn reconcile_members(&mut self, now: Time, out: &mut Vec<Effect>) {
        let applies_own_term =
            self.raft.role() == Role::Leader && self.applied_term == self.raft.term();
        if let Some(target) = self.reconciler.step(now, applies_own_term, self.raft.configuration())
            && !self.splits.is_unsettled()
        {
            let next = self.step_towards(target);
            self.raft_step(now, next, out);
        }
    }
}
