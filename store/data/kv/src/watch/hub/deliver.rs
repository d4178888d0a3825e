//! Sends messages: events only while the window is open, responses always.

use super::WatchHub;
use crate::coverage_points;
use crate::watch::batch::{EventBatch, EventList};
use crate::watch::message::{StreamId, WatchMessage};
use crate::watch::slab::{StreamSlot, WatcherSlot};
use crate::watch::unread::{Admission, RunSlot};
use crate::watch::watcher::Phase;
use quorate_types::Revision;
use quorate_types::bug;
use std::collections::BTreeSet;
use std::sync::Arc;

impl WatchHub {
    /// Sends the events in `batch` to a watcher, if there are any. The batch contains all its
    /// events from the first unsent one up to `covered`. This can fill the window of the stream.
    pub(super) fn deliver(
        &mut self,
        slot: WatcherSlot,
        batch: &Arc<EventBatch>,
        run: RunSlot,
        covered: Revision,
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) {
        let watcher = &mut self.watchers[slot];
        let mut from = watcher.next;
        bug!(WATCH_SKIPS_AT_CATCH_UP, {
            // After a watcher has caught up, `next` still contains the position that it has
            // reached.
            if matches!(watcher.phase, Phase::Synced(_)) {
                from = from.next();
            }
        });

        let mut events = EventList::new(batch, from, watcher.prev_kv);
        if events.is_empty() {
            return;
        }

        if let Some(timer) = &mut watcher.progress {
            timer.quiet_since = self.now;
        }

        let limit = if watcher.fragment { self.options.fragment_len_bytes } else { usize::MAX };
        let stream_slot = watcher.stream;
        let id = watcher.id;
        assert!(
            self.streams[stream_slot].window.is_open(),
            "events are sent only if the window is open"
        );

        // A single event is never split, even if it exceeds the limit.
        while events.len_bytes() > limit && events.len() > 1 {
            coverage_points::WATCH_FRAGMENT.reach();
            let events = events.split_front(limit);
            self.send(
                stream_slot,
                WatchMessage::Events { id, revision: covered, events, fragment: true },
                Some(run),
                out,
            );
        }
        let last = WatchMessage::Events { id, revision: covered, events, fragment: false };
        self.send(stream_slot, last, Some(run), out);
    }

    /// Sends a message after the caller has checked the capacity. `run` contains its events, if it
    /// has any.
    pub(super) fn send(
        &mut self,
        slot: StreamSlot,
        message: WatchMessage,
        run: Option<RunSlot>,
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) {
        let stream = &mut self.streams[slot];
        stream.window.take(message.len_bytes());
        stream.held.send(message.len_bytes(), run, &mut self.unread);
        out.push((stream.id, message));
        self.requeue(slot);
    }

    /// Sends a message that does not wait for capacity: a response to a request, or the last
    /// message to a watcher.
    pub(super) fn respond(
        &mut self,
        slot: StreamSlot,
        message: WatchMessage,
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) {
        let stream = &mut self.streams[slot];
        stream.window.take_response(message.len_bytes());
        stream.held.send(message.len_bytes(), None, &mut self.unread);
        out.push((stream.id, message));
        self.requeue(slot);
    }

    /// Whether a stream gets events now.
    pub(super) fn has_capacity(&self, slot: StreamSlot) -> bool {
        let stream = &self.streams[slot];
        stream.window.is_open()
            && match self.unread.admission() {
                Admission::Everyone => true,
                Admission::Readers => stream.held.is_empty(),
                Admission::Nobody => false,
            }
    }

    /// The ready streams that get events now.
    pub(super) fn admitted(&self) -> Option<&BTreeSet<StreamSlot>> {
        match self.unread.admission() {
            Admission::Everyone => Some(&self.ready),
            Admission::Readers => Some(&self.hungry),
            Admission::Nobody => None,
        }
    }

    /// Updates whether a stream is ready, after a change.
    pub(super) fn requeue(&mut self, slot: StreamSlot) {
        let stream = &self.streams[slot];
        let is_ready = stream.is_ready();
        for (streams, belongs) in
            [(&mut self.ready, is_ready), (&mut self.hungry, is_ready && stream.held.is_empty())]
        {
            if belongs {
                streams.insert(slot);
            } else if !streams.is_empty() {
                streams.remove(&slot);
            }
        }
    }
}
