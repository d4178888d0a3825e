//! Tracks the writes to the log of this member.
//!
//! Problem: the responses of Raft promise that something is durable, but no step may wait for the
//! disk.
//!
//! Idea: one step collects all its changes in a single numbered write, together with the messages
//! that depend on it. Writes become durable in order, so one number describes the progress.
//!
//! **Invariant:** the entries up to `durable` are on disk with their current content. Replacing an
//! entry decreases `durable`.
//!
//! Source: Raft figure 2 ("updated on stable storage before responding"), dissertation §10.2.1
//! (leader writes in parallel).

use super::input::{Effect, LogWrite, WriteId};
use super::log::{Budget, Log};
use super::message::{HardState, Message, SnapshotMeta};
use quorate_types::{LogIndex, NodeId, Time, bug};
use std::collections::VecDeque;
use std::time::Duration;

/// No limit: one write contains all entries that a step appended.
const WHOLE: Budget = Budget { len_bytes: usize::MAX, entries: usize::MAX };

/// A disk that writes less than this per second is stalled.
const SLOWEST_LEN_BYTES: u64 = 16 << 20;

struct InFlight {
    write: WriteId,
    /// When this write is durable, so are the entries up to here.
    last: LogIndex,
    len_bytes: u64,
}

pub(super) struct Disk {
    /// The last write that was emitted.
    issued: WriteId,
    /// The last write that is durable.
    persisted: WriteId,
    /// The last write that contained a term and vote.
    hard_state_write: WriteId,
    in_flight: VecDeque<InFlight>,
    /// When the oldest of them started: when it was emitted, or when the previous one was durable.
    started: Time,
    durable: LogIndex,
    failed: bool,
    staged_reset: Option<SnapshotMeta>,
    staged_hard_state: bool,
    staged_from: Option<LogIndex>,
    staged_then: Vec<(NodeId, Message)>,
}

impl Disk {
    /// The log is on disk up to `durable`.
    pub(super) fn new(durable: LogIndex) -> Self {
        Disk {
            issued: WriteId(0),
            persisted: WriteId(0),
            hard_state_write: WriteId(0),
            in_flight: VecDeque::new(),
            started: Time(0),
            durable,
            failed: false,
            staged_reset: None,
            staged_hard_state: false,
            staged_from: None,
            staged_then: Vec::new(),
        }
    }

    pub(super) fn durable(&self) -> LogIndex {
        self.durable
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed
    }

    pub(super) fn last_issued(&self) -> WriteId {
        self.issued
    }

    /// The id of the write that will contain what is staged now.
    pub(super) fn next_write(&self) -> WriteId {
        WriteId(self.issued.0 + 1)
    }

    pub(super) fn is_persisted(&self, write: WriteId) -> bool {
        write <= self.persisted
    }

    /// Whether this step will emit a write.
    pub(super) fn has_staged(&self) -> bool {
        self.staged_hard_state || self.staged_from.is_some() || self.staged_reset.is_some()
    }

    /// Whether all changes are durable.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && !self.has_staged()
    }

    /// Whether the current term and vote are durable.
    pub(super) fn has_hard_state(&self) -> bool {
        !self.staged_hard_state && self.is_persisted(self.hard_state_write)
    }

    /// When the oldest unfinished write takes too long. This is after `timeout` plus the time in
    /// which the slowest allowed disk writes everything in progress, because the writes may be done
    /// together.
    pub(super) fn stalls_at(&self, timeout: Duration) -> Option<Time> {
        let len_bytes: u64 = self.in_flight.iter().map(|write| write.len_bytes).sum();
        let writing = Duration::from_millis(len_bytes * 1000 / SLOWEST_LEN_BYTES);
        (!self.in_flight.is_empty()).then(|| self.started + timeout + writing)
    }

    pub(super) fn is_stalled(&self, now: Time, timeout: Duration) -> bool {
        self.stalls_at(timeout).is_some_and(|at| now >= at)
    }

    /// Takes `duration` out of the time of the oldest unfinished write.
    pub(super) fn postpone(&mut self, now: Time, duration: Duration) {
        self.started = now.min(self.started + duration);
    }

    pub(super) fn stage_hard_state(&mut self) {
        self.staged_hard_state = true;
    }

    /// The log has new content from position `from` on.
    pub(super) fn stage_entries(&mut self, from: LogIndex) {
        self.staged_from = Some(self.staged_from.map_or(from, |staged| staged.min(from)));
        self.lower_durable(from);
    }

    /// `snapshot` has replaced the log.
    pub(super) fn stage_reset(&mut self, snapshot: SnapshotMeta) {
        // No entry of the old log counts, and the snapshot counts only when its write is durable.
        self.lower_durable(LogIndex(0));
        self.staged_from = None;
        self.staged_reset = Some(snapshot);
    }

    /// Sends `message` when everything staged so far is durable.
    pub(super) fn stage_then(&mut self, to: NodeId, message: Message) {
        assert!(self.has_staged(), "a message can only wait for a write");
        self.staged_then.push((to, message));
    }

    /// The log has new content from position `from` on, so finished and unfinished writes no longer
    /// count for these positions.
    fn lower_durable(&mut self, from: LogIndex) {
        let last = from.previous();
        self.durable = self.durable.min(last);
        for write in self.in_flight.iter_mut().rev().take_while(|write| write.last > last) {
            write.last = last;
        }
    }

    /// Emits the staged changes as one write.
    pub(super) fn flush(
        &mut self,
        now: Time,
        hard_state: HardState,
        log: &Log,
        out: &mut Vec<Effect>,
    ) {
        if !self.has_staged() {
            debug_assert!(self.staged_then.is_empty(), "a message can only wait for a write");
            return;
        }
        bug!(VOTE_WITHOUT_PERSISTING, {
            // No write contains only a term and vote: they wait in memory for the next entries.
            if self.staged_from.is_none()
                && self.staged_reset.is_none()
                && self.staged_then.is_empty()
            {
                return;
            }
        });

        let then = std::mem::take(&mut self.staged_then);
        let reset = self.staged_reset.take();
        let hard_state = std::mem::take(&mut self.staged_hard_state).then_some(hard_state);
        let entries = match self.staged_from.take() {
            Some(from) => log.slice(from, log.last_index(), WHOLE).0,
            None => Vec::new(),
        };
        // After a failure, the changes are dropped, and so are the messages that would promise
        // them.
        if self.failed {
            return;
        }

        let write = self.next_write();
        self.issued = write;
        if hard_state.is_some() {
            self.hard_state_write = write;
        }
        // Behind an unfinished write, the time of this one starts when that one is durable.
        if self.in_flight.is_empty() {
            self.started = now;
        }

        let last = log.last_index();
        let log = LogWrite { loss: None, reset, hard_state, entries };
        self.in_flight.push_back(InFlight {
            write,
            last,
            len_bytes: log.commands_len_bytes() as u64,
        });
        out.push(Effect::Append { write, log, then });
    }

    pub(super) fn on_persisted(&mut self, now: Time, write: WriteId) {
        assert!(write <= self.issued, "only emitted writes can become durable");

        self.started = now;
        while self.in_flight.front().is_some_and(|oldest| oldest.write <= write) {
            let done = self.in_flight.pop_front().expect("the front was checked above");
            self.durable = self.durable.max(done.last);
        }
        self.persisted = self.persisted.max(write);
    }

    pub(super) fn on_failed(&mut self) {
        self.failed = true;
        self.in_flight.clear();
    }

    pub(super) fn check_invariants(&self, last_index: LogIndex) {
        assert!(self.durable <= last_index, "no entry beyond the end of the log is durable");
        let mut previous = self.persisted;
        for write in &self.in_flight {
            assert!(write.write > previous && write.last <= last_index, "writes finish in order");
            previous = write.write;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Disk;
    use crate::raft::input::WriteId;
    use crate::raft::log::Log;
    use crate::raft::{Entry, HardState, Payload, SnapshotMeta};
    use quorate_types::{LogIndex, Term, Time};
    use std::time::Duration;

    #[test]
    fn an_older_write_does_not_make_replaced_entries_durable() {
        let mut log = Log::new(SnapshotMeta::default());
        let mut disk = Disk::new(LogIndex(0));
        let mut out = Vec::new();
        let mut append = |disk: &mut Disk, log: &mut Log, term| {
            let index = log.last_index().next();
            log.append(Entry { term: Term(term), index, payload: Payload::NoOp });
            disk.stage_entries(index);
            disk.flush(Time(0), HardState::default(), log, &mut out);
        };
        append(&mut disk, &mut log, 1);
        append(&mut disk, &mut log, 1);
        log.truncate_from(LogIndex(2));
        append(&mut disk, &mut log, 2);
        disk.on_persisted(Time(0), WriteId(2));
        assert_eq!(disk.durable(), LogIndex(1), "the second write contained a replaced entry");
        disk.on_persisted(Time(0), WriteId(3));
        assert_eq!(disk.durable(), LogIndex(2));
        disk.check_invariants(log.last_index());
    }

    #[test]
    fn large_writes_may_take_longer_and_each_starts_after_the_previous_one() {
        let timeout = Duration::from_millis(600);
        let mut log = Log::new(SnapshotMeta::default());
        let mut disk = Disk::new(LogIndex(0));
        let mut out = Vec::new();
        for len_bytes in [32 << 20, 8 << 20] {
            let index = log.last_index().next();
            let payload = Payload::Command(vec![0; len_bytes].into());
            log.append(Entry { term: Term(1), index, payload });
            disk.stage_entries(index);
            disk.flush(Time(0), HardState::default(), &log, &mut out);
        }
        assert_eq!(disk.stalls_at(timeout), Some(Time::from_millis(600 + 2_500)));
        disk.on_persisted(Time::from_millis(3_000), WriteId(1));
        assert_eq!(disk.stalls_at(timeout), Some(Time::from_millis(3_000 + 600 + 500)));
    }
}
