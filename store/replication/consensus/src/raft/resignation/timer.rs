//! Measures how long a leader waits for a commit, and how long the fastest disk takes.

use quorate_types::{LogIndex, Time, bug};
use std::time::Duration;

/// A member may take this many times as long as the fastest one. On equal disks, a write can wait
/// for one sync before its own, and a new file needs further syncs.
const SLOWER_MAX: u32 = 4;
/// The fastest disk counts with at most this many commit timeouts. If no member stores an entry,
/// the leader may have two faults, so it does not wait forever.
const FASTEST_TIMEOUTS_MAX: u32 = 4;

pub(in crate::raft) struct CommitTimer {
    /// Only valid while an entry is not committed.
    waiting_since: Time,
    /// The entry that is being measured, and when it was appended. No member has it on disk yet.
    sample: Option<(LogIndex, Time)>,
    /// How long the last such entry took to reach the first disk.
    fastest: Duration,
}

impl CommitTimer {
    pub fn new(now: Time) -> CommitTimer {
        CommitTimer { waiting_since: now, sample: None, fastest: Duration::ZERO }
    }

    /// The time before `at` does not count.
    pub fn restart(&mut self, at: Time) {
        self.waiting_since = self.waiting_since.max(at);
    }

    /// Takes `duration` out of the wait.
    pub fn postpone(&mut self, now: Time, duration: Duration) {
        self.waiting_since = now.min(self.waiting_since + duration);
    }

    pub fn waited(&self, now: Time) -> Duration {
        now.since(self.waiting_since)
    }

    pub fn on_appended(&mut self, now: Time, last: LogIndex) {
        self.sample.get_or_insert((last, now));
    }

    /// Some member has the log on its disk up to `durable`.
    pub fn on_stored(&mut self, now: Time, durable: LogIndex) {
        if let Some((_, appended_at)) = self.sample.take_if(|(index, _)| *index <= durable) {
            self.fastest = now.since(appended_at);
        }
    }

    /// The delay that no other leader would avoid, because even the fastest disk is slow.
    pub fn disk_allowance(&self, now: Time, commit_timeout: Duration) -> Duration {
        bug!(SLOW_DISKS_UNCOMPARED, return Duration::ZERO);
        // All disks may have become slow since the last measurement.
        let pending = self.sample.map_or(Duration::ZERO, |(_, appended_at)| now.since(appended_at));
        self.fastest.max(pending).min(commit_timeout * FASTEST_TIMEOUTS_MAX) * SLOWER_MAX
    }
}
