//! Counts the memory for events that clients have not read.
//!
//! **Problem:** each stream has a window, but thousands of streams whose clients do not read can
//! still fill the memory.
//!
//! **Idea:** streams with the same events share them. All events that were read or applied together
//! are a *run*. It counts once, until its last stream has consumed it. If too much is unread, only
//! streams without unread events get more, so clients that read are not affected. At twice the
//! limit, no stream gets more.
//!
//! **Invariant:** a run counts exactly as long as a stream uses it.

use super::batch::{event_len_bytes, prev_len_bytes};
use super::slab::{Slab, Slot, slot};
use crate::requests::event::Event;
use std::collections::VecDeque;

slot!(RunSlot);

/// Events that were read from the history or applied together.
#[derive(Debug)]
struct Run {
    /// The size of all events.
    len_bytes: usize,
    /// The size of all messages with events of this run.
    sent_len_bytes: usize,
    /// How many more events can be copied for watchers with different ranges before the copies
    /// count.
    free_copies: usize,
    /// The size of the further copies. They share their keys and values.
    copied_len_bytes: usize,
    holders: usize,
}

impl Run {
    /// A watcher that gets only a few of the events does not keep the others in memory.
    fn counted_len_bytes(&self) -> usize {
        self.len_bytes.min(self.sent_len_bytes) + self.copied_len_bytes
    }
}

/// The streams that get events, depending on the amount of unread data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    Everyone,
    /// Only streams without unread events.
    Readers,
    Nobody,
}

/// The unread events of all streams.
#[derive(Debug)]
pub(super) struct Unread {
    limit_len_bytes: usize,
    len_bytes: usize,
    runs: Slab<RunSlot, Run>,
}

impl Unread {
    pub(super) fn new(limit_len_bytes: usize) -> Self {
        Unread { limit_len_bytes, len_bytes: 0, runs: Slab::new() }
    }

    pub(super) fn admission(&self) -> Admission {
        match self.len_bytes / self.limit_len_bytes {
            0 => Admission::Everyone,
            1 => Admission::Readers,
            _ => Admission::Nobody,
        }
    }

    /// Starts a run. [`Unread::end`] must follow.
    pub(super) fn begin(&mut self, events: &[Event]) -> RunSlot {
        let len_bytes =
            events.iter().map(|event| event_len_bytes(event) + prev_len_bytes(event)).sum();
        let free_copies = events.len();
        self.runs.insert(Run {
            len_bytes,
            sent_len_bytes: 0,
            free_copies,
            copied_len_bytes: 0,
            holders: 1,
        })
    }

    /// Counts events of a run that were copied for a watcher.
    pub(super) fn add_copies(&mut self, slot: RunSlot, copies: usize) {
        let run = &mut self.runs[slot];
        let len_bytes = copies.saturating_sub(run.free_copies) * size_of::<Event>();
        run.free_copies = run.free_copies.saturating_sub(copies);
        run.copied_len_bytes += len_bytes;
        self.len_bytes += len_bytes;
    }

    /// All messages of the run were sent.
    pub(super) fn end(&mut self, run: RunSlot) {
        self.release(run);
    }

    fn release(&mut self, slot: RunSlot) {
        let run = &mut self.runs[slot];
        run.holders -= 1;
        if run.holders == 0 {
            self.len_bytes -= self.runs.remove(slot).counted_len_bytes();
        }
    }

    /// Checks the sums against the runs in the streams.
    pub(super) fn check_invariants<'a>(&self, held: impl Iterator<Item = &'a Held>) {
        let holders: usize = held.map(|held| held.runs.len()).sum();
        assert_eq!(
            holders,
            self.runs.iter().map(|(_, run)| run.holders).sum(),
            "a run counts while a stream uses it"
        );
        let len_bytes: usize = self.runs.iter().map(|(_, run)| run.counted_len_bytes()).sum();
        assert_eq!(len_bytes, self.len_bytes);
    }
}

/// The runs with unread events of one stream.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// The sizes of all messages that were sent to the stream, and consumed, since it was opened.
    sent_len_bytes: u64,
    consumed_len_bytes: u64,
    /// In the order of sending. The number is the position after the last message of the run.
    runs: VecDeque<(u64, RunSlot)>,
}

impl Held {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Counts a sent message. `run` contains its events, if it has any.
    pub(super) fn send(&mut self, len_bytes: usize, run: Option<RunSlot>, unread: &mut Unread) {
        self.sent_len_bytes += len_bytes as u64;
        let Some(slot) = run else { return };
        let run = &mut unread.runs[slot];
        let before = run.counted_len_bytes();
        run.sent_len_bytes += len_bytes;
        unread.len_bytes += run.counted_len_bytes() - before;
        match self.runs.back_mut().filter(|(_, last)| *last == slot) {
            Some((end, _)) => *end = self.sent_len_bytes,
            None => {
                run.holders += 1;
                self.runs.push_back((self.sent_len_bytes, slot));
            }
        }
    }

    /// The client has read messages of this size.
    pub(super) fn consume(&mut self, len_bytes: usize, unread: &mut Unread) {
        self.consumed_len_bytes += len_bytes as u64;
        while let Some((_, run)) =
            self.runs.front().copied().filter(|(end, _)| *end <= self.consumed_len_bytes)
        {
            self.runs.pop_front();
            unread.release(run);
        }
    }

    /// Releases all runs when the stream is closed.
    pub(super) fn drop_all(self, unread: &mut Unread) {
        self.runs.into_iter().for_each(|(_, run)| unread.release(run));
    }
}
