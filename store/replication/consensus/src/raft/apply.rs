//! Passes committed entries to the state machine and compacts the log behind it.
//!
//! Problem: the state machine must get each entry exactly once and in order. A slow one must not
//! make a queue grow.
//!
//! Idea: three positions in the log, `applied ≤ emitted ≤ commit`. The bytes between the first two
//! are limited.
//!
//! **Invariant:** `emitted` never decreases, and never exceeds the commit index.
//!
//! Deviation: entries can be applied before they are durable on this member. So after a crash,
//! `applied` can be beyond the commit index, and even beyond the end of the log. Then nothing is
//! emitted until the commit index has passed it again.

use super::Raft;
use super::catch_up::Retention;
use super::coverage_points;
use super::input::Effect;
use super::log::Budget;
use super::progress::Progress;
use quorate_types::LogIndex;
use std::collections::VecDeque;

/// Without a disk to read from, memory keeps up to this many times its usual tail for connected
/// followers.
const LONGEST_TAIL: usize = 8;
/// With a log on disk, only this part of the tail stays in memory unless a connected member needs
/// it. A node has hundreds of groups, and an idle one would keep its tail for ever.
const IDLE_TAIL_SHARE: usize = 256;

pub(super) struct ApplyQueue {
    emitted: LogIndex,
    applied: LogIndex,
    /// Emitted batches that are not applied yet: the last entry and the size of each one.
    in_flight: VecDeque<(LogIndex, usize)>,
    in_flight_bytes: usize,
    /// Whether the state machine needs a snapshot ([`super::Restored::lacks_data`]).
    pub(super) lacks_data: bool,
    /// Computed by the leader.
    pub(super) retention: Retention,
    /// The argument of [`super::Raft::set_archived`].
    pub(super) archived: Option<LogIndex>,
}

impl ApplyQueue {
    pub(super) fn new(applied: LogIndex, lacks_data: bool) -> Self {
        ApplyQueue {
            emitted: applied,
            applied,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            archived: None,
            lacks_data,
            retention: Retention::default(),
        }
    }

    pub(super) fn applied(&self) -> LogIndex {
        self.applied
    }

    pub(super) fn emitted(&self) -> LogIndex {
        self.emitted
    }

    /// The entries up to `last` were passed to the state machine.
    pub(super) fn on_emitted(&mut self, last: LogIndex, len_bytes: usize) {
        assert!(last > self.emitted, "each entry is emitted once");
        self.emitted = last;
        self.in_flight.push_back((last, len_bytes));
        self.in_flight_bytes += len_bytes;
    }

    fn on_applied(&mut self, index: LogIndex) {
        assert!(index <= self.emitted, "only emitted entries can be applied");
        self.applied = self.applied.max(index);
        while self.in_flight.front().is_some_and(|(last, _)| *last <= index) {
            let (_, len_bytes) = self.in_flight.pop_front().expect("the front was checked above");
            self.in_flight_bytes -= len_bytes;
        }
    }

    /// A snapshot has replaced the state machine.
    pub(super) fn reset(&mut self, index: LogIndex) {
        assert!(index >= self.emitted, "a snapshot is never older than the state machine");
        *self = ApplyQueue {
            retention: std::mem::take(&mut self.retention),
            archived: self.archived,
            ..ApplyQueue::new(index, false)
        };
    }
}

impl Raft {
    pub(super) fn commit_to(&mut self, index: LogIndex, out: &mut Vec<Effect>) {
        if index <= self.commit {
            return;
        }
        assert!(index <= self.log.last_index(), "only entries in the log can be committed");

        if let Some(leadership) = &mut self.leadership {
            leadership.on_committed(self.now, self.log.len_bytes_between(self.commit, index));
        }
        self.commit = index;
        self.emit_committed(out);
    }

    /// Emits committed entries to the state machine, up to the limit of unapplied bytes.
    pub(super) fn emit_committed(&mut self, out: &mut Vec<Effect>) {
        // A snapshot replaces the state machine, or will do that.
        if self.is_installing() || self.needs_snapshot() {
            return;
        }

        let budget = Budget {
            len_bytes: self.config.max_apply_bytes,
            entries: self.config.max_apply_entries,
        };
        let end = self.last_applicable();
        // Each batch has at least one entry, so this loop ends.
        while self.apply.emitted < end
            && self.apply.in_flight_bytes < self.config.max_unapplied_bytes
        {
            let (entries, len_bytes) = self.log.slice(self.apply.emitted.next(), end, budget);
            let last = LogIndex(self.apply.emitted.0 + entries.len() as u64);
            self.apply.on_emitted(last, len_bytes);
            out.push(Effect::Apply { entries });

            if last < self.commit {
                coverage_points::APPLY_BOUND_MET.reach();
                if self.apply.in_flight_bytes >= self.config.max_unapplied_bytes {
                    coverage_points::UNAPPLIED_WINDOW_FULL.reach();
                }
            }
        }
    }

    /// The last committed entry that the state machine can reach.
    fn last_applicable(&self) -> LogIndex {
        if self.has_lost_state() {
            // The entries that follow its position are no longer in the log.
            return self.apply.emitted;
        }
        // A damaged entry is never applied.
        self.commit.min(self.log.readable_from(self.apply.emitted.next()))
    }

    /// Whether the state machine is idle, although it lacks committed entries. That is so only
    /// after a restart.
    pub(super) fn must_replay(&self) -> bool {
        let is_behind =
            self.apply.emitted < self.last_applicable() && self.apply.in_flight.is_empty();
        is_behind && !self.is_installing() && !self.needs_snapshot()
    }

    pub(super) fn on_applied(&mut self, index: LogIndex, out: &mut Vec<Effect>) {
        self.apply.on_applied(index);
        self.emit_committed(out);
        self.serve_applied_reads(out);
        self.send_withheld_acknowledgment(out);
    }

    /// The last entry that no connected follower needs. A follower that receives a large snapshot
    /// must find the entries after it in the log. Otherwise, it would need the next snapshot, and
    /// so on forever.
    fn unneeded_up_to(&self) -> LogIndex {
        let progress = self.progress().map(|(_, progress)| progress);
        let active = progress
            .filter(|follower| follower.is_active(self.now, self.config.election_timeout_max));
        active.filter_map(Progress::unneeded_up_to).min().unwrap_or(LogIndex(u64::MAX))
    }

    pub(super) fn on_compactable(&mut self, index: LogIndex, out: &mut Vec<Effect>) {
        self.update_retention(out);

        // The tail is for members that are behind.
        let has_others = self.log.configuration().members().any(|id| id != self.config.id);
        let config = &self.config;
        let share = |total: usize| if has_others { total / config.log_tail_groups } else { 0 };
        let tail = Budget {
            len_bytes: share(config.max_log_tail_bytes)
                / if config.reads_log_from_disk { IDLE_TAIL_SHARE } else { 1 },
            entries: share(config.max_log_tail_entries),
        };

        // Two kinds of entries must stay. After a crash, an applied entry may not be known to be
        // committed again; then the entry at its index in this log can be a different one. And a
        // write of entries that are not durable here may be in progress while the driver drops the
        // front of the log on disk.
        let allowed = index.min(self.apply.applied).min(self.commit).min(self.disk.durable());
        let tails = if config.reads_log_from_disk { 1 } else { LONGEST_TAIL };
        let longest = Budget {
            len_bytes: tails * config.max_log_tail_bytes,
            entries: tails * config.max_log_tail_entries,
        };
        self.log.compact(allowed, tail, self.unneeded_up_to(), longest);

        if allowed < index {
            coverage_points::COMPACTION_WAITED.reach();
        }
        if self.log.first_index() <= allowed {
            coverage_points::COMPACTION_KEPT_TAIL.reach();
        }
    }
}
