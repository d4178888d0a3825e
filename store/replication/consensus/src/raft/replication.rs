//! The log on the leader: sends entries, counts acknowledgments and commits.
//!
//! Problem: all members should get the leader's log, but the leader must not wait for any single
//! one.
//!
//! Idea: each member has a [`Progress`]. When the log grows or a window opens again, the leader
//! sends as much as the window allows. A timer repeats unacknowledged messages. A silent member
//! gets an empty `Append` after the last entry that was sent. It accepts that or responds where the
//! logs differ, so no entry is sent twice without need.
//!
//! **Invariant:** an entry is committed only if a quorum has it on disk and it is of the leader's
//! own term, or if such an entry follows it.
//!
//! Source: Raft §5.3, §5.4.2, §8; dissertation §6.2 (check-quorum), §10.2.1.

use super::Raft;
use super::config::next_multiple;
use super::coverage_points;
use super::input::{Effect, Role};
use super::leadership::Leadership;
use super::log::Budget;
use super::message::{Body, Entry, Payload};
use super::progress::{Progress, ProgressState};
use quorate_types::{LogIndex, NodeId, Term, Time, bug};

impl Raft {
    pub(super) fn start_leadership(&mut self, out: &mut Vec<Effect>) {
        let next = self.log.last_index().next();
        let uncommitted_bytes = self.log.len_bytes_between(self.commit, self.log.last_index());
        let heartbeat_due = self.now + self.config.heartbeat_interval;
        let mut leadership = Leadership::new(self.now, next, heartbeat_due, uncommitted_bytes);
        for id in self.log.configuration().members().filter(|id| *id != self.config.id) {
            leadership.add_follower(id, next, self.now);
        }
        self.leadership = Some(leadership);
        self.incoming.abort();

        // The first entry of a log contains the members. Any other leader begins with an empty
        // entry: by committing it, it learns what is committed (Raft §8).
        let members = (next == LogIndex(1)).then(|| self.log.configuration().clone());
        let first = members.map_or(Payload::NoOp, Payload::Configuration);
        self.append_as_leader(std::iter::once(first), out);
        self.take_over_reads(out);
    }

    /// Ends this leadership, if there is one. Reads of this node's clients wait for the next
    /// leader.
    pub(super) fn step_down(&mut self) {
        if let Some(leadership) = self.leadership.take() {
            self.requeue_reads(leadership.into_reads());
            self.role = self.passive_role();
            self.restart_election_timer();
        }
    }

    /// Appends entries to the log of the leader and sends them to all members.
    pub(super) fn append_as_leader(
        &mut self,
        payloads: impl Iterator<Item = Payload>,
        out: &mut Vec<Effect>,
    ) {
        let leadership = self.leadership.as_mut().expect("only a leader appends without a message");
        if self.commit == self.log.last_index() {
            leadership.timer.restart(self.now);
        }

        let term = self.hard_state.term;
        self.disk.stage_entries(self.log.last_index().next());
        for payload in payloads {
            let entry = Entry { term, index: self.log.last_index().next(), payload };
            leadership.on_appended(entry.len_bytes());
            self.log.append(entry);
        }
        leadership.timer.on_appended(self.now, self.log.last_index());

        // The write to disk starts before the messages are sent, so that both run in parallel.
        self.disk.flush(self.now, self.hard_state, &self.log, out);
        self.replicate_to_all(out);
    }

    pub(super) fn replicate_to_all(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        let term = self.hard_state.term;
        let commit = self.commit;
        let mut sender =
            Sender { config: &self.config, log: &self.log, now: self.now, term, commit };
        for (to, progress) in leadership.followers_mut() {
            sender.replicate(to, progress, out);
        }
    }

    pub(super) fn replicate_to(&mut self, to: NodeId, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        let Some(progress) = leadership.progress_mut(to) else { return };
        let term = self.hard_state.term;
        let commit = self.commit;
        let mut sender =
            Sender { config: &self.config, log: &self.log, now: self.now, term, commit };
        sender.replicate(to, progress, out);
    }

    pub(super) fn on_append_accepted(
        &mut self,
        from: NodeId,
        matched: LogIndex,
        out: &mut Vec<Effect>,
    ) {
        let now = self.now;
        let is_in_memory = matched.next() >= self.log.first_index();
        let is_continued = self.continues_after(matched);
        let Some(progress) = self.progress_mut(from) else { return };

        progress.on_contact(now);
        progress.on_accepted(matched, now);
        if is_in_memory {
            progress.on_caught_up();
        }

        if progress.state() == ProgressState::Snapshot && !progress.awaits_repair(now) {
            // A late response from before the snapshot must not end it.
            if is_in_memory || (is_continued && progress.has_outgrown_snapshot()) {
                progress.become_replicate();
            } else if progress.has_outgrown_snapshot() {
                // This took so long that the log after the snapshot is gone. The member needs a
                // newer snapshot.
                coverage_points::SNAPSHOT_OUTRUN.reach();
                progress.become_snapshot(now);
                out.push(Effect::ReadSnapshot { to: from, index: None, sequence: 0 });
            }
        }

        if let Some(leadership) = &mut self.leadership {
            leadership.timer.on_stored(now, matched);
        }
        self.advance_commit(out);
        self.replicate_to(from, out);
        self.notify_commit(out);
        self.continue_transfer(from, out);
    }

    pub(super) fn on_append_rejected(
        &mut self,
        from: NodeId,
        rejected: LogIndex,
        hint_index: LogIndex,
        hint_term: Term,
        out: &mut Vec<Effect>,
    ) {
        let now = self.now;
        // Skip all entries whose term is later than that of the hint: the member cannot have them.
        let (mut found, term) = self.log.last_not_above(hint_index, hint_term);
        if self.config.reads_log_from_disk && term > hint_term {
            found = self.log.last_compacted_not_above(hint_term);
        }
        // If the hint is before the compaction point, so is the entry that the member needs.
        let next = found.min(hint_index).next().min(rejected);
        if next < rejected && self.log.term_at(next.previous()) != self.log.term_at(next) {
            coverage_points::HINT_SKIPPED_TERM.reach();
        }

        let Some(progress) = self.progress_mut(from) else { return };
        progress.on_contact(now);
        // The member denies an entry that it has acknowledged.
        if rejected == progress.matched() {
            progress.on_denied();
            if progress.has_lost_log() {
                // The sooner the member has the entries again, the shorter is the time in which its
                // vote is wrong.
                coverage_points::LOST_LOG_NOTICED.reach();
                *progress = Progress::new(next.max(LogIndex(1)), now);
                return self.replicate_to(from, out);
            }
        }

        bug!(IGNORE_REJECTION_HINT, return);
        if progress.accepts_rejection(rejected) {
            progress.become_probe(next);
            self.replicate_to(from, out);
        }
    }

    /// Moves the commit index as far as the disks of a quorum allow.
    pub(super) fn advance_commit(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &self.leadership else { return };
        let own = self.config.id;
        let durable = self.disk.durable();
        let matched = |id: NodeId| {
            if id == own {
                durable
            } else {
                leadership.progress(id).map_or(LogIndex(0), Progress::matched)
            }
        };
        let Some(agreed) = self.log.configuration().agreed(matched) else { return };

        // An entry of an earlier term can be on a quorum and still be replaced. Only entries of
        // this term count (Raft §5.4.2).
        let mut is_own = self.log.term_at(agreed) == Some(self.hard_state.term);
        bug!(COMMIT_OLD_TERM_BY_COUNTING, is_own = true);
        if agreed <= self.commit {
            return;
        }
        if !is_own {
            coverage_points::OLD_TERM_HELD_BACK.reach();
            return;
        }
        if self.log.term_at(self.commit.next()) != Some(self.hard_state.term) {
            coverage_points::OLD_TERM_COMMITTED.reach();
        }

        let had_read_index = leadership.knows_commit(self.commit);
        self.commit_to(agreed, out);
        self.replicate_to_all(out);

        if self.config.defers_appends
            && agreed == self.log.last_index()
            && let Some(leadership) = &mut self.leadership
        {
            for (_, progress) in leadership.followers_mut() {
                progress.on_all_committed(self.now, agreed, self.config.batching_delay);
            }
        }

        self.notify_commit(out);
        // Reads have waited for the first commit of this term.
        if !had_read_index {
            self.start_read_round_if_needed(out);
        }
        self.continue_change(out);
    }

    /// Sends each member the new commit index, unless an `Append` just did or may soon do that.
    fn notify_commit(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        let delay = self.config.batching_delay;
        // A new configuration can end this leadership.
        let may_delay = !delay.is_zero() && self.log.configuration_index() < self.commit;
        let is_delayed = may_delay
            && leadership.delay_commit_notice(self.commit, next_multiple(self.now + delay, delay));
        self.send_commit_notices(!is_delayed, out);
    }

    /// Sends the commit index to the members that lack it: to all, or to those that read.
    pub(super) fn send_commit_notices(&mut self, to_all: bool, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        for (to, progress) in leadership
            .followers_mut()
            .filter(|(_, progress)| to_all || progress.is_reading(self.now))
        {
            // A member may commit only the entries that it is known to share with this leader.
            let commit = self.commit.min(progress.matched());
            if progress.state() == ProgressState::Replicate && progress.on_commit_sent(commit) {
                let body = Body::Heartbeat { commit, round: 0 };
                out.push(Effect::Send {
                    to,
                    message: super::Message { term: self.hard_state.term, body },
                });
            }
        }
    }

    pub(super) fn deferral_deadline(&self) -> Option<Time> {
        self.progress()
            .filter_map(|(_, progress)| progress.deferred_until(self.log.last_index()))
            .min()
    }

    pub(super) fn progress_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        self.leadership.as_mut()?.progress_mut(id)
    }

    /// Sends heartbeats, checks that a quorum still responds, and repeats lost messages.
    pub(super) fn on_leader_tick(&mut self, out: &mut Vec<Effect>) {
        self.check_transfer(out);
        self.resign_if_slow(out);
        self.hand_over_if_damaged(out);

        if self.deferral_deadline().is_some_and(|due| due <= self.now) {
            self.replicate_to_all(out);
        }
        if self.hedge_deadline().is_some_and(|due| due <= self.now) {
            coverage_points::READ_HEDGED.reach();
            self.start_round(None, out);
        }
        if let Some(leadership) = &mut self.leadership
            && leadership.take_commit_notice(self.now)
        {
            self.send_commit_notices(true, out);
        }

        // A step above may have ended this leadership.
        let Some(leadership) = &mut self.leadership else { return };
        if !leadership.take_heartbeat(self.now, self.config.until_next_heartbeat(self.now)) {
            return;
        }
        if !self.is_quorum_active() {
            coverage_points::QUORUM_LOST.reach();
            let term = self.hard_state.term;
            return self.become_follower(term);
        }

        self.forget_former_members();
        self.start_round(None, out);
        if self.leadership.as_ref().is_some_and(|leadership| leadership.is_retention_due(self.now))
        {
            self.update_retention(out);
        }
        self.repeat_unanswered(out);
    }

    /// Whether a quorum has responded within the longest election timeout. Otherwise, there may be
    /// another leader.
    fn is_quorum_active(&self) -> bool {
        self.leadership.is_some() && self.log.configuration().has_quorum(|id| self.is_active(id))
    }

    /// Whether `id` is this leader, or has responded within the longest election timeout.
    #[must_use]
    pub fn is_active(&self, id: NodeId) -> bool {
        let timeout = self.config.election_timeout_max;
        let progress = self.leadership.as_ref().and_then(|leadership| leadership.progress(id));
        id == self.config.id || progress.is_some_and(|member| member.is_active(self.now, timeout))
    }

    fn repeat_unanswered(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        let term = self.hard_state.term;
        let commit = self.commit;
        let mut sender =
            Sender { config: &self.config, log: &self.log, now: self.now, term, commit };
        for (to, progress) in leadership.followers_mut() {
            let is_overdue = progress.is_overdue(self.now, self.config.heartbeat_interval);
            match progress.state() {
                ProgressState::Snapshot => sender.repeat_snapshot(to, progress, out),
                // Not even a probe repeats its entries. A member whose disk hangs would get more
                // of them each time, and the new ones would keep each whole message in its memory.
                _ if is_overdue && progress.is_waiting() => {
                    sender.request_position(to, progress, out);
                }
                ProgressState::Probe if is_overdue => sender.replicate(to, progress, out),
                ProgressState::Probe | ProgressState::Replicate => {}
            }
        }
    }

    /// The other undamaged voter with the longest log. Among equals, one that has not resigned.
    pub(super) fn best_successor(&self) -> Option<NodeId> {
        let voters = self.progress().filter(|(id, progress)| {
            self.log.configuration().is_voter(*id) && !progress.is_damaged(self.now)
        });
        voters
            .max_by_key(|(id, progress)| {
                (progress.matched(), !self.has_resigned(*id), progress.last_contact())
            })
            .map(|(id, _)| id)
    }

    pub(super) fn on_disk_failed(&mut self, out: &mut Vec<Effect>) {
        self.disk.on_failed();
        if self.role == Role::Leader {
            coverage_points::FAILED_DISK_STEPPED_DOWN.reach();
            // The successor need not wait for its election timeout.
            if let Some(successor) = self.best_successor() {
                self.send(successor, Body::TimeoutNow, out);
            }
        }

        if self.role != self.passive_role() {
            let term = self.hard_state.term;
            self.become_follower(term);
        }
        self.reject_all_reads(super::message::Rejection::DiskFailed, out);
    }
}

/// The parts of the core that are needed to send entries, besides the progress of the member.
pub(super) struct Sender<'a> {
    pub(super) config: &'a super::Config,
    pub(super) log: &'a super::log::Log,
    pub(super) now: Time,
    pub(super) term: Term,
    pub(super) commit: LogIndex,
}

impl Sender<'_> {
    /// Sends as many entries as the window of the member allows.
    fn replicate(&mut self, to: NodeId, progress: &mut Progress, out: &mut Vec<Effect>) {
        if progress.check_deferral(self.now) {
            return coverage_points::APPEND_DEFERRED.reach();
        }

        // Each iteration adds a message to the window or returns. So there are at most
        // `max_inflight_appends`.
        while progress.may_send(self.config) {
            let is_probe = progress.state() == ProgressState::Probe;
            // A probe is sent even without entries, because its response shows where the logs
            // match.
            if progress.next() > self.log.last_index() && !is_probe {
                return;
            }

            let Some(previous_term) = self.previous_term(progress) else {
                return self.start_snapshot(to, progress, out);
            };
            let budget = Budget { len_bytes: self.config.max_append_bytes, entries: usize::MAX };
            let end = self.log.readable_from(progress.next());
            let entries = match progress.next() >= self.log.first_index() {
                // The next entry is damaged here, and a damaged entry is never sent.
                true if end < progress.next() && !is_probe => {
                    return self.start_snapshot(to, progress, out);
                }
                true => self.log.slice(progress.next(), end, budget).0,
                // The member may be down, or may have other entries. Only a match is worth a read.
                false if is_probe => Vec::new(),
                false => return self.read_from_disk(to, progress, out),
            };

            let last = self.append(to, progress, previous_term, entries, out);
            if last < self.log.last_index() && !is_probe && !progress.may_send(self.config) {
                coverage_points::INFLIGHT_WINDOW_FULL.reach();
            }
        }
    }

    /// The term of the entry before the next one for this member. `None`: it needs a snapshot.
    fn previous_term(&self, progress: &Progress) -> Option<Term> {
        let index = progress.next().previous();
        let compacted =
            || self.log.compacted_term_at(index).filter(|_| self.config.reads_log_from_disk);
        self.log.term_at(index).or_else(compacted)
    }

    /// Sends the next entries of a member, and returns the last one.
    pub(super) fn append(
        &mut self,
        to: NodeId,
        progress: &mut Progress,
        previous_term: Term,
        entries: Vec<Entry>,
        out: &mut Vec<Effect>,
    ) -> LogIndex {
        let previous_index = progress.next().previous();
        let commit = self.commit;
        let last = LogIndex(previous_index.0 + entries.len() as u64);

        progress.on_sent(last, entries.iter().map(Entry::len_bytes).sum(), self.now);
        progress.on_commit_sent(commit.min(last));
        let body = Body::Append { previous_index, previous_term, entries, commit };
        out.push(Effect::Send { to, message: super::Message { term: self.term, body } });
        last
    }

    /// Asks a silent member whether everything that was sent has arrived.
    fn request_position(&mut self, to: NodeId, progress: &mut Progress, out: &mut Vec<Effect>) {
        let previous_index = progress.next().previous();
        let Some(previous_term) = self.previous_term(progress) else {
            return self.start_snapshot(to, progress, out);
        };

        coverage_points::SILENT_FOLLOWER_QUERIED.reach();
        progress.wait_again(self.now);
        let body = Body::Append {
            previous_index,
            previous_term,
            entries: Vec::new(),
            commit: self.commit,
        };
        out.push(Effect::Send { to, message: super::Message { term: self.term, body } });
    }
}
