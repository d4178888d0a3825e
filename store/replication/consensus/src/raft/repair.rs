//! Members whose disk has damaged commands of the log, or has lost the state machine.
//!
//! Problem: such a member cannot apply its log. If it left the group, two of them would cost the
//! majority, although every entry has a good copy.
//!
//! Idea: it still knows the index and term of each entry. So it votes and accepts entries as usual.
//! Any member can send it the command of an entry, because equal indexes and terms mean equal
//! entries. For anything else, the leader sends a snapshot. If all undamaged members have a shorter
//! log, the member leads until one of them has caught up.
//!
//! **Invariant:** a [`Payload::Damaged`] is never applied or sent, and only a leader's entry
//! removes it.
//!
//! Source: Alagappan et al.: "Protocol-Aware Recovery for Consensus-Based Storage" (2018), §3.4;
//! ADR 52.

use super::log::Budget;
use super::{Body, Effect, Entry, Loss, Payload, Progress, ProgressState, Raft, coverage_points};
use quorate_types::{LogIndex, NodeId, Term, Time, bug};

/// A damaged member campaigns after it has refused this many candidates for their shorter logs.
const REFUSALS: u32 = 3;
/// It then leads for at most this many of the longest election timeouts.
const LEADING_TIMEOUTS: u32 = 3;
/// It accepts entries until they have this many times the size of the usual tail of a log in
/// memory.
const BACKLOG_TAILS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Repair {
    pub(super) loss: Loss,
    /// This member has acknowledged the lost entries in earlier terms, if at all.
    pub(super) first_term: Term,
    /// The candidates that this member has refused for their shorter logs since it last knew a
    /// leader.
    pub(super) refusals: u32,
    pub(super) elected_at: Time,
    /// The size of the entries that it has accepted without being able to apply them.
    pub(super) backlog_bytes: usize,
    request_at: Time,
}

impl Repair {
    pub(super) fn new(loss: Loss, first_term: Term) -> Repair {
        Repair { loss, first_term, ..Repair::default() }
    }
}

impl Raft {
    /// Whether this member needs entries or a snapshot from others before it can apply its whole
    /// log.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.needed_index().is_some()
    }

    /// Whether the log starts after the position of the state machine.
    #[must_use]
    pub fn has_lost_state(&self) -> bool {
        self.apply.emitted() < self.log.snapshot().index
    }

    /// What the end of the log may still lack.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        Some(self.repair.loss).filter(|loss| loss.concerns(self.log.last()))
    }

    /// A snapshot at this index or a later one lets the state machine continue.
    pub(super) fn needed_index(&self) -> Option<LogIndex> {
        if self.has_lost_state() {
            Some(self.log.snapshot().index)
        } else {
            self.log.damaged_after(self.apply.emitted())
        }
    }

    /// Whether no undamaged member seems able to win an election.
    pub(super) fn must_pass_log_on(&self) -> bool {
        bug!(DAMAGED_NEVER_LEADS, return false);
        self.repair.refusals >= REFUSALS
    }

    /// Whether memory has room for these entries. A damaged member cannot compact its log.
    pub(super) fn reserve_backlog(&mut self, entries: &[Entry]) -> bool {
        if !self.is_damaged() {
            return true;
        }

        let max_bytes =
            BACKLOG_TAILS * self.config.max_log_tail_bytes / self.config.log_tail_groups;
        // Only the leader's entries can replace a damaged one that is not committed.
        let is_stuck = self.needed_index() <= Some(self.commit);
        if is_stuck
            && self.repair.backlog_bytes > max_bytes
            && entries.iter().any(Entry::has_command)
        {
            return false;
        }

        self.repair.backlog_bytes += entries.iter().map(Entry::len_bytes).sum::<usize>();
        true
    }

    /// Tells the other members what is missing here, if it is time.
    pub(super) fn request_repair(&mut self, out: &mut Vec<Effect>) {
        if !self.is_damaged() || self.now < self.repair.request_at || self.is_installing() {
            return;
        }

        self.repair.request_at = self.now + self.config.heartbeat_interval / 2;
        let (first, last) = self.log.damaged_run_after(self.apply.emitted()).unwrap_or_default();
        let body = Body::RepairRequest { first, last, has_lost_state: self.has_lost_state() };

        let members = self.log.configuration();
        // A former member repairs its copy only if a leader wants it.
        let others = members
            .members()
            .filter(|id| *id != self.config.id && members.contains(self.config.id));
        for to in others.filter(|id| Some(*id) != self.leader).chain(self.leader) {
            self.send(to, body.clone(), out);
        }
    }

    /// `from` needs the commands from `first` to `last`, or a whole state.
    pub(super) fn on_repair_request(
        &mut self,
        from: NodeId,
        (first, last): (LogIndex, LogIndex),
        has_lost_state: bool,
        out: &mut Vec<Effect>,
    ) {
        // Send the requested commands that are in memory and undamaged here. Any member does this,
        // whatever its term.
        let held = first.max(self.log.first_index())..=last.min(self.log.last_index());
        let budget = Budget { len_bytes: self.config.max_append_bytes, entries: usize::MAX };
        let mut entries = if held.is_empty() {
            Vec::new()
        } else {
            self.log.slice(*held.start(), *held.end(), budget).0
        };
        entries.retain(Entry::has_command);
        let has_first = entries.first().is_some_and(|entry| entry.index == first);
        if !entries.is_empty() {
            self.send(from, Body::RepairResponse { entries }, out);
        }

        // The log cannot help if the member has lost its state, or if it needs an entry that is
        // applied here and cannot be sent. A damaged member has no complete state to send.
        let needs_snapshot = has_lost_state || !has_first && first <= self.applied();
        let starts_snapshot = needs_snapshot && !self.is_damaged() && self.can_spare(from);

        // Only a leader tracks damaged members and sends snapshots.
        let now = self.now;
        let until = now + self.config.election_timeout_max;
        let Some(progress) = self.progress_mut(from) else { return };
        progress.on_damaged(until);
        // The member repeats its request, which must not restart a running transfer.
        if starts_snapshot && progress.state() != ProgressState::Snapshot {
            coverage_points::REPAIRED_BY_SNAPSHOT.reach();
            progress.become_snapshot(now);
            out.push(Effect::ReadSnapshot { to: from, index: None, sequence: 0 });
        }
    }

    /// A member gets no entries during a snapshot. So damaged members take turns, and the others
    /// form the quorum.
    fn can_spare(&self, member: NodeId) -> bool {
        let is_in_turn = |progress: &Progress| {
            progress.state() == ProgressState::Snapshot && progress.is_damaged(self.now)
        };
        !self.progress().any(|(id, progress)| id != member && is_in_turn(progress))
    }

    pub(super) fn on_repair_response(&mut self, entries: Vec<Entry>, out: &mut Vec<Effect>) {
        // A leader counts the size of its entries. A damaged one soon follows again.
        if self.leadership.is_some() || self.disk.has_failed() || self.is_installing() {
            return;
        }

        for entry in entries.into_iter().filter(Entry::has_command) {
            let index = entry.index;
            // `Log::repair` ignores a copy of another term, which is a different entry.
            if index > self.apply.emitted() && self.log.repair(entry) {
                coverage_points::ENTRY_REPAIRED.reach();
                self.disk.stage_entries(index);
            }
        }

        self.disk.flush(self.now, self.hard_state, &self.log, out);
        self.emit_committed(out);
    }

    /// Whether this leader has recently heard that the member is damaged.
    pub(super) fn is_damaged_member(&self, id: NodeId) -> bool {
        self.progress().any(|(member, progress)| member == id && progress.is_damaged(self.now))
    }

    /// Ends the leadership of a damaged member, which cannot serve clients.
    pub(super) fn hand_over_if_damaged(&mut self, out: &mut Vec<Effect>) {
        if !self.is_damaged() {
            return;
        }

        // No successor has caught up in time.
        if self.now >= self.repair.elected_at + LEADING_TIMEOUTS * self.config.election_timeout_max
        {
            return self.become_follower(self.hard_state.term);
        }

        // A member reports its damage in response to a heartbeat.
        let has_log = |progress: &Progress| {
            progress.matched() == self.log.last_index() && progress.confirmed_round() > 0
        };
        let is_ready = |id: &NodeId| {
            self.progress().any(|(member, progress)| member == *id && has_log(progress))
        };
        if let Some(successor) = self.best_successor().filter(is_ready) {
            coverage_points::DAMAGED_LEADER_HANDED_OVER.reach();
            self.on_transfer_leadership(successor, out);
        }
    }
}

impl Entry {
    fn has_command(&self) -> bool {
        matches!(self.payload, Payload::Command(_))
    }
}
