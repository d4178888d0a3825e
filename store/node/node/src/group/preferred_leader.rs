//! The member that should lead.

use super::Group;
use crate::input::Effect;
use quorate_consensus::raft::{self, Role};
use quorate_types::{Time, bug};

impl Group {
    /// A leader gets here with each heartbeat.
    pub(super) fn move_leadership(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.raft.role() != Role::Leader {
            return;
        }
        let voters = self.raft.configuration().voters();
        if let Some(to) =
            self.backup_reach.successor(now, self.me, voters, |member| self.raft.has_caught_up(member))
        {
            return self.raft_step(now, raft::Input::TransferLeadership { to }, out);
        }
        let Some(preferred) = &mut self.preferred_leader else { return };
        // A declared region is more important than a steady leader.
        if preferred.region().is_none() && self.votes.is_slow(now) {
            return;
        }
        // The new replicas of a move have no vote until all of them have caught up.
        let can_lead = |member| {
            bug!(HANDOVER_TO_LEARNER, return self.raft.has_caught_up(member));
            self.raft.configuration().is_voter(member)
                && self.raft.has_caught_up(member)
                && !self.backup_reach.avoids(member, voters)
        };
        if let Some(to) = preferred.successor(now, self.me, can_lead) {
            self.raft_step(now, raft::Input::TransferLeadership { to }, out);
        }
    }
}
