//! Lets many groups share their heartbeats.
//!
//! Problem: a node has thousands of groups, and most are idle. Their heartbeats say nothing but
//! that the node is alive.
//!
//! Idea: the caller can leave out the ticks of a *settled* member while it knows that the others
//! are settled at the same position. Before the next step, it reports when it has last heard from
//! them.
//!
//! **Invariant:** such a report only delays an election. It confirms no read, and extends no lease.

use super::Raft;
use super::progress::ProgressState;
use quorate_types::{LogIndex, NodeId, Term, Time};

impl Raft {
    /// Whether this member knows a leader, has applied its whole log, and needs ticks only to
    /// detect failures.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let members = self.log.configuration();
        let last = self.log.last_index();
        let has_all =
            self.commit == last && self.applied() == last && self.log.last_term() == self.term();
        let is_sound = self.disk.is_idle() && !self.disk.has_failed() && !self.needs_repair();
        let has_work = match &self.leadership {
            Some(led) => {
                led.is_transferring()
                    || led.read_count() > 0
                    || led.followers().any(|(id, _)| !members.contains(id))
            }
            None => self.reads_deadline().is_some(),
        };
        self.leader.is_some() && members.contains(self.id()) && has_all && is_sound && !has_work
    }

    /// Whether ticks change nothing, because this node is no member and waits for nothing.
    #[must_use]
    pub fn is_dormant(&self) -> bool {
        let has_no_data = self.last_index() == LogIndex(0) || self.lacks_data();
        has_no_data
            && self.leader.is_none()
            && !self.may_lead()
            && !self.is_damaged()
            && self.reads_deadline().is_none()
    }

    fn needs_repair(&self) -> bool {
        self.is_damaged() || self.needs_snapshot() || self.is_installing()
    }

    /// Whether this leader knows that `id` has its whole log.
    #[must_use]
    pub fn has_replicated_to(&self, id: NodeId) -> bool {
        let progress = self.leadership.as_ref().and_then(|leadership| leadership.progress(id));
        progress.is_some_and(|progress| {
            progress.state() == ProgressState::Replicate && progress.matched() == self.last_index()
        })
    }

    /// `from` has led or followed this member in `term` at the time `at`, which is not after `now`.
    pub fn on_heard(&mut self, now: Time, from: NodeId, term: Term, at: Time) {
        self.now = self.now.max(now);
        if term != self.term() {
            return;
        }
        if self.leader == Some(from) {
            self.on_leader_heard(at);
        } else if let Some(progress) = self.progress_mut(from) {
            progress.on_contact(progress.last_contact().max(at));
        }
    }

    /// Whether a heartbeat would have no effect except for its response and [`Raft::on_heard`].
    #[must_use]
    pub fn only_confirms(&self, from: NodeId, term: Term, commit: LogIndex) -> bool {
        self.term() == term
            && self.leader == Some(from)
            && commit <= self.commit
            && !self.needs_repair()
    }
}
