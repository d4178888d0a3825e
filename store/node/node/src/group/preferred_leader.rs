//! The member that should lead.

use super::Group;
use crate::input::Effect;
use quorate_consensus::raft::{self, Role};
use quorate_membership::PreferredLeader;
use quorate_types::Time;

impl Group {
    /// Moves the leadership if possible, as [`PreferredLeader::new`] describes.
    pub fn prefer_leader(&mut self, region: Option<String>, shard: Option<usize>) {
        self.preferred_leader = Some(PreferredLeader::new(region, shard));
    }

    pub(super) fn move_leadership(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(preferred) = &mut self.preferred_leader else { return };
        let leads = self.raft.role() == Role::Leader;
        if let Some(to) = preferred.step(now, self.me, leads, |member| self.raft.has_caught_up(member)) {
            self.raft_step(now, raft::Input::TransferLeadership { to }, out);
        }
    }
}
