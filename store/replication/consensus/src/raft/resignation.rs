//! Replaces a leader that responds, but delays all writes.
//!
//! Problem: heartbeats are small and need no disk. So a leader stays although its disk hangs, or
//! its network loses the entries. But if all disks are slow, each election only adds an outage.
//!
//! Idea: a leader *resigns* if its entries do not reach its own disk or a quorum in time. It
//! compares with the fastest disk of the group, so equally slow disks end no leadership. All
//! members learn of a resignation, and give the next leader more time.
//!
//! **Invariant:** a resignation only transfers a leadership or ends it, and delays an election. So
//! its message may be lost. After a torn batch, it also shows that a longer log cannot lead.
//!
//! Source: ADR 71.

mod history;
mod timer;

pub(super) use history::Resignations;
pub(super) use timer::CommitTimer;

use super::{Body, Effect, Progress, ProgressState, Raft, coverage_points};
use quorate_types::{NodeId, Term, Time, bug};
use std::time::Duration;

/// A leader that has stepped down leaves this many of the longest election timeouts to the others.
const ABSTAINING_TIMEOUTS: u32 = 3;
/// A link that carries less than this per second is broken.
const SLOWEST_LINK_LEN_BYTES: u64 = 4 << 20;

impl Raft {
    /// Whether `id` has resigned so recently that no preference should make it the leader.
    #[must_use]
    pub fn has_resigned(&self, id: NodeId) -> bool {
        bug!(RESIGNED_LEADER_PREFERRED, return false);
        self.resignations.avoids(self.now, id)
    }

    /// Begins or completes a resignation, if it is time. A leader calls this with each tick.
    pub(super) fn resign_if_slow(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &self.leadership else { return };
        if let Some(steps_down_at) = leadership.steps_down_at {
            if self.now >= steps_down_at {
                self.abstain(out);
            }
            return;
        }

        self.excuse_waiting();
        let timeout = self.config.commit_timeout();
        if !self.is_overdue(timeout) {
            return;
        }

        // Otherwise, a group that stays slow would forget its backoff, and repeat the elections.
        self.resignations.keep_backoff(self.now, timeout);
        if self.is_overdue(timeout * self.resignations.backoff(self.now))
            && let Some(successor) = self.best_successor()
        {
            self.resign(successor, out);
        }
    }

    /// Takes the time out of the wait for a commit in which this leader is not to blame.
    fn excuse_waiting(&mut self) {
        if self.commit == self.log.last_index() {
            return;
        }

        let until = if self.is_replaceable() { self.quorum_progressed_at() } else { self.now };
        let leadership = self.leadership.as_mut().expect("only a leader waits for commits");
        leadership.timer.restart(until);
    }

    /// Whether the other voters could elect a leader and commit without this one.
    fn is_replaceable(&self) -> bool {
        let progress = |id| self.leadership.as_ref()?.progress(id);
        // Keepalives do not count: a member whose machine is busy is no better under a new leader.
        let timeout = self.config.election_timeout_max;
        let responds = |id| progress(id).is_some_and(|member| member.confirms(self.now, timeout));
        let has_log = |member: &Progress| member.state() != ProgressState::Snapshot;

        self.log.configuration().has_quorum(responds)
            && self.best_successor().and_then(progress).is_some_and(has_log)
    }

    /// When a quorum last came closer to the next commit. Members may have to catch up first.
    fn quorum_progressed_at(&self) -> Time {
        let leadership = self.leadership.as_ref().expect("only a leader waits for commits");
        let needed = leadership.next_to_commit(self.commit);
        let progressed_at = |id| match leadership.progress(id) {
            Some(member) if member.matched() < needed => member.progressed_at(),
            // The disk of this leader has a timer of its own.
            _ => self.now,
        };
        self.log.configuration().agreed(progressed_at).unwrap_or(self.now)
    }

    /// Whether the disk of this leader or the next commit is late by `timeout`.
    fn is_overdue(&self, timeout: Duration) -> bool {
        let leadership = self.leadership.as_ref().expect("only a leader waits for commits");
        let limit =
            timeout + leadership.timer.disk_allowance(self.now, self.config.commit_timeout());
        if self.disk.is_stalled(self.now, limit) {
            return true;
        }
        if self.commit == self.log.last_index() {
            return false;
        }

        // Nothing shows progress until one whole `Append` has arrived.
        let first_bytes = self.log.len_bytes_between(self.commit, self.commit.next());
        let batch_bytes = leadership.uncommitted_bytes().min(self.config.max_append_bytes);
        let len_bytes = first_bytes.max(batch_bytes) as u64;
        let sending = Duration::from_millis(len_bytes * 1000 / SLOWEST_LINK_LEN_BYTES);

        bug!(STUCK_LEADER_STAYS, return false);
        leadership.timer.waited(self.now) >= limit + sending
    }

    /// Tries a transfer first, because it leaves the group without a leader for the shortest time.
    fn resign(&mut self, successor: NodeId, out: &mut Vec<Effect>) {
        coverage_points::RESIGNED.reach();
        let leadership = self.leadership.as_mut().expect("only a leader resigns");
        assert_eq!(leadership.steps_down_at, None, "a leader resigns once");
        leadership.steps_down_at = Some(self.now + self.config.election_timeout_max);

        self.resignations.on_own(self.now, self.config.commit_timeout());
        self.announce_resignation(out);
        self.on_transfer_leadership(successor, out);
    }

    /// Ends a resignation whose transfer has failed, for example because no member can get the last
    /// entries. The others elect a leader by timeout.
    fn abstain(&mut self, out: &mut Vec<Effect>) {
        coverage_points::RESIGNED_WITHOUT_SUCCESSOR.reach();
        // The first message may be lost.
        self.announce_resignation(out);
        self.become_follower(self.hard_state.term);

        // With the longest log, this member would win if it came first. But it may be the only one
        // that can win, so it does not wait for long.
        bug!(RESIGNED_LEADER_CAMPAIGNS, return);
        self.election.delay(self.config.election_timeout_max * ABSTAINING_TIMEOUTS);
    }

    fn announce_resignation(&self, out: &mut Vec<Effect>) {
        let in_a_row = self.resignations.in_a_row(self.now);
        for (to, _) in self.progress() {
            self.send(to, Body::Resign { in_a_row }, out);
        }
    }

    /// The leader of `term` has resigned.
    pub(super) fn on_resign(&mut self, from: NodeId, term: Term, in_a_row: u64) {
        let timeout = self.config.commit_timeout();
        self.resignations.on_other(self.now, timeout, from, term, in_a_row);
    }
}
