//! The transitions of a watcher between parked, synced and lagging.
//!
//! **Invariant:** each watcher is in exactly the containers of its phase. Parked watchers are in
//! the hub's queue of starts. Synced ones are in the matcher. Lagging ones are in the hub's index
//! of positions and in a set of their stream.

use super::WatchHub;
use crate::coverage_points;
use crate::watch::slab::WatcherSlot;
use crate::watch::watcher::{Phase, Watcher};
use quorate_types::Revision;

impl WatchHub {
    /// Parks a watcher that has no phase.
    pub(super) fn park(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        assert!(watcher.next > self.revision, "a parked watcher waits for a future revision");
        watcher.phase = Phase::Parked;
        self.streams[watcher.stream].parked += 1;
        self.parked.insert((watcher.next, slot));
    }

    /// Lets a watcher that has no phase receive new events.
    pub(super) fn sync(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        watcher.phase = Phase::Synced(self.matcher.insert(&watcher.range, slot));
    }

    /// Lets a watcher that has no phase read the history from `next` on.
    pub(super) fn lag(&mut self, slot: WatcherSlot, next: Revision) {
        let watcher = &mut self.watchers[slot];
        assert!(next <= self.revision, "a lagging watcher waits for past events");
        assert!(next >= watcher.next, "the position of a watcher never decreases");
        watcher.next = next;
        watcher.phase = Phase::Lagging;
        self.lagging.insert((next, slot));
        let stream_slot = watcher.stream;
        let stream = &mut self.streams[stream_slot];
        stream.lagging.insert(slot);
        self.requeue(stream_slot);
    }

    /// Removes a watcher from the containers of its phase.
    pub(super) fn leave(&mut self, slot: WatcherSlot) {
        let watcher = &self.watchers[slot];
        let stream_slot = watcher.stream;
        let stream = &mut self.streams[stream_slot];
        match watcher.phase {
            Phase::Parked => {
                assert!(
                    self.parked.remove(&(watcher.next, slot)),
                    "a parked watcher is in the queue"
                );
                stream.parked -= 1;
            }
            Phase::Synced(position) => {
                if let Some(moved) = self.matcher.remove(position) {
                    self.watchers[moved].phase = Phase::Synced(position);
                }
            }
            Phase::Lagging => {
                assert!(
                    self.lagging.remove(&(watcher.next, slot)),
                    "a lagging watcher is in the index"
                );
                stream.lagging.remove(&slot);
                self.requeue(stream_slot);
            }
        }
        if self.streams[stream_slot].progress_wanted {
            self.settled.push(stream_slot);
        }
    }

    /// Advances a lagging watcher after all its events before `next` were sent.
    pub(super) fn advance(&mut self, slot: WatcherSlot, next: Revision) {
        if next <= self.revision {
            let watcher = &mut self.watchers[slot];
            assert!(
                watcher.phase == Phase::Lagging && next > watcher.next,
                "a pass moves a lagging watcher forward"
            );
            self.lagging.remove(&(watcher.next, slot));
            watcher.next = next;
            self.lagging.insert((next, slot));
        } else {
            coverage_points::WATCH_CAUGHT_UP.reach();
            self.leave(slot);
            self.watchers[slot].next = next;
            self.sync(slot);
        }
    }

    /// Ends a watcher. The caller sends its last message.
    pub(super) fn end(&mut self, slot: WatcherSlot) -> Watcher {
        self.leave(slot);
        let watcher = self.watchers.remove(slot);
        self.ranges_len_bytes -= watcher.range.len_bytes();
        self.streams[watcher.stream].watchers.remove(&watcher.id);
        if let Some(timer) = watcher.progress {
            self.timers.remove(&(timer.deadline, slot));
        }
        watcher
    }

    /// Starts the parked watchers with a start up to `upto`, whose events will be delivered next.
    pub(super) fn unpark(&mut self, upto: Revision) {
        while let Some((_, slot)) = self.parked.first().copied().filter(|(start, _)| *start <= upto)
        {
            self.leave(slot);
            self.sync(slot);
        }
    }
}
