//! Delivers new events to synced watchers. This is the hot path.
//!
//! For each event, the matcher finds the groups of watchers for its key. The events of a group are
//! selected once for each kind of filter, and its members get references. An event for m watchers
//! costs O(log groups + m), and is copied only once, however many watchers get it.

use super::WatchHub;
use crate::coverage_points;
use crate::requests::event::Event;
use crate::watch::batch::{EventBatch, Filter, Selector, event_len_bytes};
use crate::watch::message::{StreamId, WatchMessage};
use crate::watch::slab::{GroupSlot, WatcherSlot};
use crate::watch::unread::RunSlot;
use quorate_types::Revision;
use std::sync::Arc;

/// Maximum number of revisions with events in one message.
pub(super) const MESSAGE_REVISIONS_MAX: usize = 1000;
/// No further revision is added to a message when its events have this size.
pub(super) const MESSAGE_EVENTS_LEN_BYTES: usize = 1 << 20;

/// Maximum number of pairs of a group and an event in a run. With more, watchers read the run from
/// the history, a limited number of them at a time.
const MATCHES_MAX: usize = 1 << 21;

impl WatchHub {
    /// Delivers the revisions that directly follow the hub's revision. Watchers read the others
    /// from the history.
    pub(super) fn on_applied(&mut self, events: &[Event], out: &mut Vec<(StreamId, WatchMessage)>) {
        assert!(events.is_sorted_by_key(Event::revision), "events are sorted by revision");
        let seen = events.partition_point(|event| event.revision() <= self.revision);
        let mut rest = &events[seen..];
        while let Some(len) = run_len(rest, self.revision.next()) {
            let (run, after) = rest.split_at(len);
            if !self.deliver_run(run, out) {
                break;
            }
            rest = after;
        }
    }

    /// Delivers complete revisions that directly follow the hub's revision. Returns false if they
    /// have too many matches; then nothing was delivered.
    fn deliver_run(&mut self, run: &[Event], out: &mut Vec<(StreamId, WatchMessage)>) -> bool {
        let covered = run.last().map(Event::revision).expect("a run has an event");
        self.unpark(covered);
        let mut matches: Vec<(GroupSlot, u32)> = Vec::new();
        for (position, event) in (0..).zip(run) {
            self.matcher.search(event.key(), |group| matches.push((group, position)));
            if matches.len() > MATCHES_MAX {
                return false;
            }
        }
        matches.sort_unstable();
        self.revision = covered;
        let mut selector = Selector::new(run);
        let mut stalled: Vec<(WatcherSlot, Revision)> = Vec::new();
        let shared = self.unread.begin(run);
        for hits in matches.chunk_by(|(a, _), (b, _)| a == b) {
            self.deliver_to_group(hits, run, shared, &mut selector, &mut stalled, out);
        }
        self.unread.end(shared);
        for (slot, next) in stalled {
            coverage_points::WATCH_WINDOW_FULL.reach();
            self.leave(slot);
            self.lag(slot, next);
        }
        true
    }

    /// Delivers the events at `hits` to one group. Adds members whose streams have no capacity to
    /// `stalled`.
    fn deliver_to_group(
        &mut self,
        hits: &[(GroupSlot, u32)],
        run: &[Event],
        shared: RunSlot,
        selector: &mut Selector<'_>,
        stalled: &mut Vec<(WatcherSlot, Revision)>,
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) {
        let (group, first) = hits[0];
        let first_revision = run[first as usize].revision();
        let mut batches: [Option<Arc<EventBatch>>; Filter::VARIANTS] = Default::default();
        for member in 0..self.matcher.members(group).len() {
            let slot = self.matcher.members(group)[member];
            let watcher = &self.watchers[slot];
            if !self.has_capacity(watcher.stream) {
                stalled.push((slot, watcher.next.max(first_revision)));
                continue;
            }
            let filter = watcher.filter;
            let batch = batches[filter.variant()].get_or_insert_with(|| {
                selector.select(hits.iter().map(|(_, position)| *position), filter)
            });
            self.unread.add_copies(shared, selector.take_copies());
            self.deliver(slot, batch, shared, self.revision, out);
        }
    }
}

/// The number of `events` in the next run. A run has at least one complete revision, starts at
/// `next`, has no gaps, and fits into a message. `None` if the first revision is not `next`.
fn run_len(events: &[Event], next: Revision) -> Option<usize> {
    let mut len = 0;
    let mut len_bytes = 0;
    let mut expected = next;
    for revision in events.chunk_by(|a, b| a.revision() == b.revision()).take(MESSAGE_REVISIONS_MAX)
    {
        if revision[0].revision() != expected || len_bytes >= MESSAGE_EVENTS_LEN_BYTES {
            break;
        }
        len += revision.len();
        len_bytes += revision.iter().map(event_len_bytes).sum::<usize>();
        expected = expected.next();
    }
    (len > 0).then_some(len)
}
