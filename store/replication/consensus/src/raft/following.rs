//! The log on a follower.
//!
//! Problem: messages arrive late, twice and out of order, but the log must become equal to that of
//! the leader.
//!
//! Idea: a follower accepts entries only after an entry that is known to be equal. It skips entries
//! that it has, so an old message never shortens the log. The response waits for the disk.
//!
//! **Invariant:** the commit index never exceeds the last entry that is known to be equal on the
//! current leader.
//!
//! Source: Raft §5.3 (with the hint of its last paragraphs), figure 2 "AppendEntries RPC".

use super::Raft;
use super::coverage_points;
use super::input::{Effect, WriteId};
use super::message::{Body, Entry, Message};
use quorate_types::{LogIndex, NodeId, Term, bug, reach};

#[derive(Default)]
pub(super) struct Following {
    /// The log is equal to that of the current leader up to here.
    verified: LogIndex,
    /// The leader gets a response when this write is durable.
    acknowledge_after: Option<WriteId>,
    /// The leader gets a response when the state machine has applied more.
    is_withholding: bool,
}

impl Following {
    /// Only committed entries are known to be equal in the log of a new leader.
    pub(super) fn reset(&mut self, commit: LogIndex) {
        *self = Following { verified: commit, ..Following::default() };
    }

    pub(super) fn verify(&mut self, index: LogIndex) {
        self.verified = self.verified.max(index);
    }

    pub(super) fn verified(&self) -> LogIndex {
        self.verified
    }
}

impl Raft {
    /// `previous` is the position before the first entry and the term of the entry there.
    pub(super) fn on_append(
        &mut self,
        leader: NodeId,
        previous_index: LogIndex,
        previous_term: Term,
        mut entries: Vec<Entry>,
        commit: LogIndex,
        out: &mut Vec<Effect>,
    ) {
        // A member without a disk cannot acknowledge anything, and a snapshot that is being
        // installed will replace the log.
        if self.disk.has_failed() || self.is_installing() {
            return;
        }
        if self.needs_snapshot() {
            return self.request_snapshot(leader, out);
        }
        if !self.reserve_backlog(&entries) {
            return;
        }

        // The entries are accepted only after an entry that is equal in both logs.
        let last = LogIndex(previous_index.0 + entries.len() as u64);
        let mut has_previous = self.log.term_at(previous_index) == Some(previous_term);
        bug!(SKIP_PREVIOUS_TERM_CHECK, has_previous = previous_index <= self.log.last_index());
        if previous_index < self.commit {
            // Committed entries are equal on all members, so the comparison can start after them.
            coverage_points::APPEND_BEHIND_COMMIT.reach();
            let known = (self.commit.0 - previous_index.0) as usize;
            entries.drain(..known.min(entries.len()));
        } else if !has_previous {
            return self.reject_append(leader, previous_index, previous_term, out);
        }

        self.take_entries(entries);
        self.following.verify(last.max(self.commit));

        // A leader's disk can send faster than the state machine applies, and the difference would
        // fill the memory.
        self.following.is_withholding = self.config.reads_log_from_disk
            && commit > last
            && self.has_backlog()
            && !self.is_damaged();
        if self.following.is_withholding {
            coverage_points::ACKNOWLEDGEMENT_WITHHELD.reach();
        } else {
            self.acknowledge(leader, out);
        }

        // The write to disk starts before the state machine applies entries.
        self.disk.flush(self.now, self.hard_state, &self.log, out);
        bug!(COMMIT_BEYOND_MATCHED, self.following.verify(commit.min(self.log.last_index())));
        // Entries after `verified` may be left over from an earlier leader.
        self.commit_to(commit.min(self.following.verified), out);
    }

    /// Appends entries that are missing and replaces different ones.
    fn take_entries(&mut self, entries: Vec<Entry>) {
        let is_held = |entry: &Entry| {
            bug!(TRUNCATE_WITHOUT_CONFLICT, return false);
            bug!(KEEP_CONFLICTING_TAIL, return entry.index <= self.log.last_index());
            self.log.term_at(entry.index) == Some(entry.term)
        };
        let held = entries.iter().take_while(|entry| is_held(entry)).count();

        let Some(first) = entries.get(held) else { return };
        let from = first.index;
        if from <= self.log.last_index() {
            assert!(from > self.commit, "entry {from} is committed and cannot conflict");
            coverage_points::CONFLICTING_TAIL_TRUNCATED.reach();
            self.log.truncate_from(from);
            // With this bug, the core believes that its log was never longer.
            bug!(TRUNCATE_WITHOUT_CONFLICT, self.following.reset(self.commit));
        }

        for entry in entries.into_iter().skip(held) {
            self.log.append(entry);
        }
        self.disk.stage_entries(from);
        // The entries may change whether this member is a voter or a learner.
        self.role = self.passive_role();
    }

    fn reject_append(
        &mut self,
        leader: NodeId,
        previous_index: LogIndex,
        previous_term: Term,
        out: &mut Vec<Effect>,
    ) {
        coverage_points::APPEND_REJECTED.reach();
        let (index, term) = self.log.last_not_above(previous_index, previous_term);
        // Committed entries are equal on all members, so the leader need not go further back.
        let hint_index = index.max(self.commit);
        let hint_term = self.log.term_at(hint_index).unwrap_or(term);
        let body = Body::AppendRejected { rejected: previous_index, hint_index, hint_term };
        self.send(leader, body, out);
    }

    /// Tells the leader up to where the logs are equal, when that is durable. After the disk has
    /// failed, this sends nothing: its last writes may be lost, although none is in progress.
    pub(super) fn acknowledge(&mut self, leader: NodeId, out: &mut Vec<Effect>) {
        let mut has_failed = self.disk.has_failed();
        reach!("raft: a follower with a failed disk withheld an acknowledgment", if has_failed);
        bug!(ACKNOWLEDGE_AFTER_FAILURE, has_failed = false);
        if has_failed {
            return;
        }

        let body = Body::AppendAccepted { matched: self.following.verified };
        bug!(ACKNOWLEDGE_BEFORE_SYNC, return self.send(leader, body, out));
        if self.disk.has_staged() {
            // The response is sent with the write that this step emits.
            let message = Message { term: self.hard_state.term, body };
            self.disk.stage_then(leader, message);
        } else if self.disk.is_idle() {
            self.send(leader, body, out);
        } else {
            // The entries are in an earlier write that is not durable yet.
            coverage_points::ACKNOWLEDGEMENT_OWED.reach();
            self.following.acknowledge_after = Some(self.disk.last_issued());
        }
    }

    /// Whether more committed entries wait for the state machine than it accepts at a time.
    fn has_backlog(&self) -> bool {
        self.log.exceeds_between(self.apply.emitted(), self.commit, self.config.max_unapplied_bytes)
    }

    /// Sends the response that waited for the state machine.
    pub(super) fn send_withheld_acknowledgment(&mut self, out: &mut Vec<Effect>) {
        let is_due =
            self.following.is_withholding && self.leadership.is_none() && !self.has_backlog();
        if is_due && let Some(leader) = self.leader {
            self.following.is_withholding = false;
            self.acknowledge(leader, out);
        }
    }

    /// Sends the response that waited for an earlier write.
    pub(super) fn send_delayed_acknowledgment(&mut self, out: &mut Vec<Effect>) {
        let is_due =
            self.following.acknowledge_after.is_some_and(|write| self.disk.is_persisted(write));
        if is_due
            && self.leadership.is_none()
            && let Some(leader) = self.leader
        {
            self.following.acknowledge_after = None;
            // Later entries may have been verified since, but are not durable yet.
            let matched = self.following.verified.min(self.disk.durable());
            self.send(leader, Body::AppendAccepted { matched }, out);
        }
    }

    pub(super) fn on_heartbeat(
        &mut self,
        leader: NodeId,
        mut commit: LogIndex,
        round: u64,
        out: &mut Vec<Effect>,
    ) {
        self.request_repair(out);
        // Round 0 only carries the commit index.
        if round > 0 {
            self.send(leader, Body::HeartbeatReply { round }, out);
        }
        self.remind_of_snapshot(leader, out);

        bug!(COMMIT_BEYOND_MATCHED, commit = commit.min(self.log.last_index()));
        // In this term, this member has acknowledged the entries up to `commit` from its disk. So
        // its log is equal up to there.
        if commit <= self.log.last_index() {
            self.following.verify(commit);
            self.commit_to(commit, out);
        } else {
            // The disk has lost entries without a trace. An idle leader would never notice that.
            self.reject_append(leader, commit, self.hard_state.term, out);
        }
    }
}
