//! The two times that a group writes into log entries. [`quorate_kv::Envelope`] carries both.
//!
//! The *log time* comes from the leader, so that all replicas agree when a lease expires. The wall
//! clock lets a continuous backup find the entries of a moment.
//!
//! **Invariant:** a log time is used only in the term in which this leader has learned it.

use quorate_consensus::raft::{self, Raft, Role};
use quorate_kv::envelope::stamp;
use quorate_types::{Term, Time, bug};

#[derive(Default)]
pub(super) struct Clock {
    /// Log time minus this node's time, in ns. The leader of this term knows it after its machine
    /// has applied an entry of the term.
    offset_ns: Option<(Term, i64)>,
    /// A time of this node and the wall clock then, while there is a continuous backup.
    wall_clock: Option<(Time, i64)>,
}

impl Clock {
    /// The machine has applied an entry of `term`, and reports its offset of the log time.
    pub fn on_applied(&mut self, raft: &Raft, term: Term, offset_ns: i64) {
        if raft.role() == Role::Leader && raft.term() == term {
            self.offset_ns = Some((term, offset_ns));
        }
    }

    /// `None` if there is no continuous backup.
    pub fn set_wall_clock(&mut self, now: Time, unix_ms: Option<i64>) {
        self.wall_clock = unix_ms.map(|unix_ms| (now, unix_ms));
    }

    pub fn unix_ms(&self, now: Time) -> Option<i64> {
        self.wall_clock.map(|(at, unix_ms)| unix_ms + now.since(at).as_millis() as i64)
    }

    /// The log time, if this node is the leader and knows it. Until then, entries contain 0, which
    /// does not change it. So the log time stands still until the new leader's state machine
    /// continues from the last entry of the previous leader.
    pub fn log_time_ns(&self, now: Time, raft: &Raft) -> Option<u64> {
        let (term, offset_ns) = self.offset_ns?;
        let leads = raft.role() == Role::Leader && raft.term() == term;
        leads.then(|| now.0.saturating_add_signed(offset_ns))
    }

    /// Sets the log time in commands that a follower has forwarded to this leader, or 0 while it is
    /// unknown. Any time in them is from another leader.
    pub fn stamp_forwarded(&self, now: Time, raft: &Raft, message: &mut raft::Message) {
        let time_ns = self.log_time_ns(now, raft);
        bug!(STALE_TIME, {
            if time_ns.is_none() {
                return;
            }
        });
        if let raft::Body::Forward { proposals, .. } = &mut message.body
            && raft.role() == Role::Leader
        {
            for proposal in proposals {
                proposal.command =
                    stamp(std::mem::take(&mut proposal.command), time_ns.unwrap_or(0));
            }
        }
    }
}
