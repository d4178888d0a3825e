//! Keeps the leadership away from members that cannot write the continuous backup, because only
//! leaders do that.
//!
//! **Invariant:** no leadership moves while the bucket is gone for most members.

use quorate_types::{NodeId, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// By then, all members have tried the bucket, too. It is also the pause between two handovers.
const PATIENCE: Duration = Duration::from_secs(12);

#[derive(Default)]
pub(super) struct BackupReach {
    cut_off: BTreeSet<NodeId>,
    /// No handover begins before this time.
    next_at: Time,
}

impl BackupReach {
    pub fn set(&mut self, now: Time, cut_off: &BTreeSet<NodeId>) {
        if self.cut_off != *cut_off {
            *self = BackupReach { cut_off: cut_off.clone(), next_at: now + PATIENCE };
        }
    }

    /// Whether a leadership should not be with this one of the `voters`.
    pub fn avoids(&self, member: NodeId, voters: &[NodeId]) -> bool {
        self.cut_off.contains(&member)
            && 2 * voters.iter().filter(|id| self.cut_off.contains(id)).count() <= voters.len()
    }

    /// The member that the leader `me` should hand over to now.
    pub fn successor(
        &mut self,
        now: Time,
        me: NodeId,
        voters: &[NodeId],
        can_lead: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        if !self.avoids(me, voters) || now < self.next_at {
            return None;
        }
        let successor =
            voters.iter().copied().find(|id| !self.cut_off.contains(id) && can_lead(*id))?;
        self.next_at = now + PATIENCE;
        Some(successor)
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupReach, NodeId, PATIENCE, Time};

    #[test]
    fn a_leader_hands_over_only_if_most_others_reach_the_bucket() {
        let voters = [1, 2, 3].map(NodeId);
        for (cut_off, expect) in [(0..0, None), (0..1, Some(NodeId(2))), (1..2, None), (0..2, None)]
        {
            let mut reach = BackupReach::default();
            reach.set(Time(0), &voters[cut_off].iter().copied().collect());
            let later = Time(0) + PATIENCE;
            let found = [Time(0), later, later]
                .map(|now| reach.successor(now, voters[0], &voters, |_| true));
            assert_eq!(found, [None, expect, None]);
        }
    }
}
