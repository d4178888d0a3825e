//! Progress reports for watchers without events.
//!
//! A client resumes after the last revision that it knows. Without progress reports, that revision
//! of a quiet watcher would soon be compacted. A report is sent in the stream itself, after all
//! events up to its revision.

use super::WatchHub;
use crate::coverage_points;
use crate::watch::message::{StreamId, WatchMessage};
use crate::watch::slab::WatcherSlot;
use crate::watch::watcher::{Phase, ProgressTimer};
use quorate_types::Time;
use quorate_types::bug;

const TICK_TIMERS: usize = 4096;

impl WatchHub {
    /// Starts the progress timer of a watcher that has had no events since `quiet_since`.
    pub(super) fn set_timer(&mut self, slot: WatcherSlot, quiet_since: Time) {
        let interval = self.options.progress_interval;
        let tenth_ns = u64::try_from(interval.as_nanos() / 10).unwrap_or(u64::MAX - 1);
        let jitter = std::time::Duration::from_nanos(self.rng.below(tenth_ns + 1));
        let deadline = quiet_since + interval + jitter;
        self.watchers[slot].progress = Some(ProgressTimer { deadline, quiet_since });
        self.timers.insert((deadline, slot));
    }

    /// Sends progress to the watchers that requested it, are synced and got no message for an
    /// interval.
    pub(super) fn notify_progress(&mut self, out: &mut Vec<(StreamId, WatchMessage)>) {
        for _ in 0..TICK_TIMERS {
            let Some((deadline, slot)) =
                self.timers.first().copied().filter(|(at, _)| *at <= self.now)
            else {
                break;
            };
            self.timers.remove(&(deadline, slot));
            let watcher = &self.watchers[slot];
            let timer = watcher.progress.expect("only watchers with progress reports have timers");
            if self.now.since(timer.quiet_since) < self.options.progress_interval {
                self.set_timer(slot, timer.quiet_since);
                continue;
            }
            if matches!(watcher.phase, Phase::Synced(_))
                && self.streams[watcher.stream].window.is_open()
            {
                let message =
                    WatchMessage::Progress { id: Some(watcher.id), revision: self.revision };
                self.send(watcher.stream, message, None, out);
            }
            self.set_timer(slot, self.now);
        }
    }

    /// Answers the waiting progress requests of streams that may have become synced in this step.
    pub(super) fn report_progress(&mut self, out: &mut Vec<(StreamId, WatchMessage)>) {
        for slot in std::mem::take(&mut self.settled) {
            let stream = &mut self.streams[slot];
            if !stream.progress_wanted {
                continue;
            }
            let mut has_all_events = stream.is_synced() && stream.window.is_open();
            bug!(WATCH_PROGRESS_EARLY, has_all_events = true);
            if has_all_events {
                stream.progress_wanted = false;
                self.send(
                    slot,
                    WatchMessage::Progress { id: None, revision: self.revision },
                    None,
                    out,
                );
            } else {
                coverage_points::WATCH_PROGRESS_WAITS.reach();
            }
        }
    }
}
