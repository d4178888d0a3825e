//! Continues a group from one member, after a majority is lost for good.
//!
//! Problem: the lost members may have committed entries that no survivor has. Others must never
//! confuse these with new entries.
//!
//! Idea: the member applies its whole log. The result becomes a snapshot at a much later position,
//! in which it is the only voter. All others then need that snapshot, whatever their logs contain.
//!
//! Source: ADR 0047. This is not part of Raft, and gives up its guarantees for the entries that the
//! member lacks.

use super::log::Budget;
use super::{Effect, Raft, Role, SnapshotMeta};

impl Raft {
    /// Whether its log can only change after an election that has not begun.
    #[must_use]
    pub fn is_stranded(&self) -> bool {
        let is_writing = self.is_installing() || !self.disk.is_idle() || self.disk.has_failed();
        self.leader.is_none() && self.role != Role::Candidate && !is_writing
    }

    /// Whether it starts elections, if its disk works.
    #[must_use]
    pub fn can_campaign(&self) -> bool {
        self.may_lead() && !self.is_damaged()
    }

    pub(super) fn may_lead(&self) -> bool {
        (self.log.configuration().is_voter(self.config.id) || self.may_be_needed_to_leave())
            && !self.needs_snapshot()
    }

    pub(super) fn on_continue_alone(&mut self, meta: &SnapshotMeta, out: &mut Vec<Effect>) {
        let last = self.log.last_index();
        assert!(
            self.is_stranded() && meta.term > self.term() && meta.index > last,
            "the caller has checked this"
        );
        self.become_follower(meta.term);
        self.commit = last;
        if !self.needs_snapshot() && !self.is_damaged() && self.apply.emitted() < last {
            let whole = Budget { len_bytes: usize::MAX, entries: usize::MAX };
            let (entries, len_bytes) = self.log.slice(self.apply.emitted().next(), last, whole);
            self.apply.on_emitted(last, len_bytes);
            out.push(Effect::Apply { entries });
        }
        self.expect_own_snapshot(meta);
    }
}
