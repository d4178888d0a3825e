//! The part of one node in a [forced recovery](crate::forced_recovery).

use super::Group;
use crate::forced_recovery::{GroupReport, Order};
use crate::input::Effect;
use crate::messages::redis_messages::ToMachine;
use crate::status::Damage;
use quorate_consensus::raft::{self, Role};
use quorate_types::{LogIndex, Time, bug};

impl Group {
    /// What this replica still needs from others. A node that has left the group needs nothing.
    #[must_use]
    pub fn damage(&self) -> Option<Damage> {
        let damage = match self.raft.loss() {
            _ if self.raft.has_lost_state() => Damage::Tables,
            _ if self.raft.is_damaged() => Damage::Entries,
            Some(loss) if loss.is_certain => Damage::Entries,
            Some(_) => Damage::LastBatch,
            None => return None,
        };
        (!self.is_elsewhere()).then_some(damage)
    }

    pub(super) fn report(&self) -> GroupReport {
        let raft = &self.raft;
        let last_index = self.raft.last_index();
        GroupReport {
            term: raft.term().max(self.leader().0),
            last: (raft.term_at(last_index).unwrap_or_default(), last_index),
            members: raft.configuration().clone(),
            is_redis: self.forwarding.is_some(),
            has_copy: last_index > LogIndex(0) && !raft.lacks_data() && !raft.is_damaged(),
            range_end: self.splits.range_end.get(),
            leads: raft.role() == Role::Leader && self.applied_term == raft.term(),
            has_gap: raft.has_gap(),
            can_campaign: raft.can_campaign(),
            is_stranded: raft.is_stranded(),
            rejected: self.lost.len(),
        }
    }

    pub(super) fn on_recover(&mut self, now: Time, order: Order, out: &mut Vec<Effect>) {
        let own = self.report();
        let (term, index) = order.start;
        let mut is_valid =
            own.is_stranded && own.last == order.last && own.term < term && own.last.1 < index;
        bug!(LATE_RECOVERY_ORDER, is_valid = true);
        let Some(forwarding) =
            self.forwarding.as_mut().filter(|_| is_valid && order.node == self.me)
        else {
            return;
        };
        forwarding.on_snapshot();
        self.raft_step(now, raft::Input::ContinueAlone { meta: order.meta() }, out);
        out.push(Effect::Redis { group: self.id, message: ToMachine::Recover(Box::new(order)) });
    }
}
