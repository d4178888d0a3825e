//! A stream of one client: its watchers, and the window that limits its unread messages.
//!
//! Every message takes up space in the window until the front end has written it. Events are sent
//! only while the window is open. It closes when it is full, and opens again when half of it is
//! free. So a slow reader gets a few large messages and not many small ones.

use super::message::StreamId;
use super::slab::WatcherSlot;
use super::unread::Held;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of the unread messages in a stream, before its watchers start lagging. It can be
/// exceeded by one message, because a revision is never split to fit.
pub const STREAM_WINDOW_LEN_BYTES: usize = 4 << 20;
/// Maximum size of unread responses beyond the window. A client that sends more requests without
/// reading is disconnected.
pub const STREAM_RESPONSES_LEN_BYTES: usize = 16 << 20;

/// Counts the bytes that were sent but not consumed.
#[derive(Debug)]
pub(super) struct Window {
    limit_len_bytes: usize,
    unread_len_bytes: usize,
    /// Upper limit for the size of the responses that were sent while the window was full.
    responses_len_bytes: usize,
    full: bool,
}

impl Window {
    pub(super) fn new(limit_len_bytes: usize) -> Self {
        Window { limit_len_bytes, unread_len_bytes: 0, responses_len_bytes: 0, full: false }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.full
    }

    pub(super) fn is_overrun(&self) -> bool {
        self.responses_len_bytes >= STREAM_RESPONSES_LEN_BYTES
    }

    /// Takes up space for a message that is sent only while the window is open.
    pub(super) fn take(&mut self, len_bytes: usize) {
        self.unread_len_bytes += len_bytes;
        self.full |= self.unread_len_bytes >= self.limit_len_bytes;
    }

    /// Takes up space for a response, which does not wait.
    pub(super) fn take_response(&mut self, len_bytes: usize) {
        if self.full {
            self.responses_len_bytes += len_bytes;
        }
        self.take(len_bytes);
    }

    pub(super) fn give_back(&mut self, len_bytes: usize) {
        assert!(
            len_bytes <= self.unread_len_bytes,
            "a stream consumes only messages that were sent"
        );
        self.unread_len_bytes -= len_bytes;
        self.responses_len_bytes = self.responses_len_bytes.min(self.unread_len_bytes);
        self.full &= self.unread_len_bytes > self.limit_len_bytes / 2;
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.full || self.unread_len_bytes < self.limit_len_bytes);
        assert!(!self.full || self.unread_len_bytes > self.limit_len_bytes / 2);
    }
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: StreamId,
    /// By the ids that the client knows.
    pub(super) watchers: BTreeMap<i64, WatcherSlot>,
    /// The next id that the hub assigns, unless the client uses it.
    pub(super) next_id: i64,
    pub(super) window: Window,
    /// The unread events.
    pub(super) held: Held,
    pub(super) lagging: BTreeSet<WatcherSlot>,
    pub(super) parked: usize,
    /// The last lagging watcher that was served.
    pub(super) served: WatcherSlot,
    /// Whether a progress request waits for its response.
    pub(super) progress_wanted: bool,
}

impl Stream {
    pub(super) fn new(id: StreamId, window_len_bytes: usize) -> Self {
        Stream {
            id,
            watchers: BTreeMap::new(),
            next_id: 0,
            window: Window::new(window_len_bytes),
            held: Held::default(),
            lagging: BTreeSet::new(),
            parked: 0,
            served: WatcherSlot::default(),
            progress_wanted: false,
        }
    }

    /// Whether all watchers have received all past events.
    pub(super) fn is_synced(&self) -> bool {
        self.lagging.is_empty() && self.parked == 0
    }

    /// Whether a pass over the history can deliver events.
    pub(super) fn is_ready(&self) -> bool {
        self.window.is_open() && !self.lagging.is_empty()
    }

    /// Reserves the id that the client wants, or a free one for 0. `None` if the id is in use.
    pub(super) fn take_id(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.watchers.contains_key(&wanted)).then_some(wanted);
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(self.next_id - 1)
    }
}
