//! The *log time*: a clock that the leader writes into log entries, so that all replicas agree when
//! a lease expires. [`quorate_kv::Envelope`] carries it.

use crate::group::Group;
use quorate_consensus::raft::{self, Role};
use quorate_kv::envelope::stamp;
use quorate_types::Time;
use quorate_types::bug;

impl Group {
    /// The log time, if this node is the leader and knows it. Until then, entries contain 0, which
    /// does not change it. So the log time stands still until the new leader's state machine
    /// continues from the last entry of the previous leader.
    pub(crate) fn log_time_ns(&self, now: Time) -> Option<u64> {
        let (term, offset_ns) = self.clock_offset_ns?;
        let leads = self.raft.role() == Role::Leader && self.raft.term() == term;
        leads.then(|| now.0.saturating_add_signed(offset_ns))
    }

    /// Sets the log time in commands that a follower has forwarded to this leader, or 0 while it is
    /// unknown. Any time in them is from another leader.
    pub(crate) fn stamp_forwarded(&self, now: Time, message: &mut raft::Message) {
        let time_ns = self.log_time_ns(now);
        bug!(STALE_TIME, {
            if time_ns.is_none() {
                return;
            }
        });
        if let raft::Body::Forward { proposals, .. } = &mut message.body
            && self.raft.role() == Role::Leader
        {
            for proposal in proposals {
                proposal.command =
                    stamp(std::mem::take(&mut proposal.command), time_ns.unwrap_or(0));
            }
        }
    }
}
