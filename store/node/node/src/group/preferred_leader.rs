//! The member that should lead.

use super::Group;
use crate::input::Effect;
use quorate_consensus::raft::{self, Role};
use quorate_types::Time;

impl Group {
    /// A leader gets here with each heartbeat.
    pub(super) fn move_leadership(&mut self, now: Time, out: &mut Vec<Effect>) {
        let leads = self.raft.role() == Role::Leader;
        let Some(preferred) = self.preferred_leader.as_mut().filter(|_| leads) else { return };
        if let Some(to) = preferred.successor(now, self.me, |member| self.raft.has_caught_up(member)) {
            self.raft_step(now, raft::Input::TransferLeadership { to }, out);
        }
    }
}
