//! The member that should lead.

use super::Group;
use crate::input::Effect;
use quorate_consensus::raft::{self, Role};
use quorate_types::{Time, bug, reach};

impl Group {
    /// Whether this leader will hand over when its turn comes.
    pub(super) fn has_better_leader(&self) -> bool {
        let mut better =
            self.preferred_leader.iter().flat_map(|preferred| preferred.better_than(self.me));
        self.backup_reach.avoids(self.me, self.raft.configuration().voters())
            || better.any(|id| self.raft.configuration().is_voter(*id) && self.raft.is_active(*id))
    }

    /// A leader gets here with each heartbeat.
    pub(super) fn move_leadership(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.raft.role() != Role::Leader {
            return;
        }
        let voters = self.raft.configuration().voters();
        if let Some(to) = self
            .backup_reach
            .successor(now, self.me, voters, |member| self.raft.has_caught_up(member))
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
            reach!(
                "node: the preferred leader had caught up, but had no vote",
                if self.raft.has_caught_up(member) && !self.raft.configuration().is_voter(member)
            );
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
