//! Delivers old events to lagging watchers, a limited amount with each tick.
//!
//! The ready streams take turns, and within a stream its lagging watchers. Each turn is one pass:
//! it reads the history from the position of the watcher on. It also serves lagging watchers of all
//! streams whose positions are in that part, because thousands of watchers can have the same
//! position after a reconnect. The events of a pass are sorted by key once, so another watcher only
//! costs a binary search and its events.
//!
//! **Invariant:** a tick reads at most [`TICK_LEN_BYTES`] plus one revision, and serves at most
//! [`TICK_PASSES`] times [`PASS_WATCHERS`] watchers. Each pass moves its watcher forward. So every
//! ready watcher is synced after some ticks, if it reads faster than the machine writes.

use super::WatchHub;
use super::applied::{MESSAGE_EVENTS_LEN_BYTES, MESSAGE_REVISIONS_MAX};
use crate::requests::event::{Event, History, HistoryError};
use crate::requests::request::KeyRange;
use crate::watch::batch::{EventBatch, Filter, Selector, event_len_bytes};
use crate::watch::message::{StreamId, WatchMessage};
use crate::watch::slab::{Slot, WatcherSlot};
use quorate_types::Revision;
use std::collections::BTreeMap;
use std::sync::Arc;

const TICK_PASSES: usize = 4;
/// A tick ends after it has read this much.
const TICK_LEN_BYTES: usize = 1 << 20;
const PASS_WATCHERS: usize = 512;

/// The events that one pass has read.
struct Pass<'a> {
    events: &'a [Event],
    /// Positions in `events`, sorted by key and then by revision.
    by_key: Vec<u32>,
    selector: Selector<'a>,
    /// The selected events, for further watchers with the same range and filter.
    picked: BTreeMap<(KeyRange, Filter), Arc<EventBatch>>,
}

impl<'a> Pass<'a> {
    fn new(events: &'a [Event]) -> Self {
        let mut by_key: Vec<u32> = (0..).zip(events).map(|(position, _)| position).collect();
        by_key.sort_by(|a, b| events[*a as usize].key().cmp(events[*b as usize].key()));
        Pass { events, by_key, selector: Selector::new(events), picked: BTreeMap::new() }
    }

    fn select(&mut self, range: &KeyRange, filter: Filter) -> Arc<EventBatch> {
        let wanted = (range.clone(), filter);
        if let Some(batch) = self.picked.get(&wanted) {
            return Arc::clone(batch);
        }
        let key = |position: &u32| self.events[*position as usize].key();
        let from = self.by_key.partition_point(|position| key(position) < &range.key);
        let inside = self.by_key[from..].partition_point(|position| range.contains(key(position)));
        let mut positions = self.by_key[from..from + inside].to_vec();
        positions.sort_unstable();
        let batch = self.selector.select(positions.into_iter(), filter);
        self.picked.insert(wanted, Arc::clone(&batch));
        batch
    }
}

impl WatchHub {
    /// Does the work of one tick for the lagging watchers.
    pub(super) fn catch_up(
        &mut self,
        view: &dyn History,
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) -> Result<(), HistoryError> {
        let mut budget = TICK_LEN_BYTES;
        for _ in 0..TICK_PASSES {
            let Some(target) = self.next_in_turn().filter(|_| budget > 0) else { break };
            let from = self.watchers[target].next;
            let mut events = Vec::new();
            let limit = budget.min(MESSAGE_EVENTS_LEN_BYTES);
            match view.events(from, MESSAGE_REVISIONS_MAX, limit, &mut events) {
                Ok(next) => self.serve(target, next, &events, out),
                Err(HistoryError::Compacted { at }) => {
                    assert!(at > from, "only earlier revisions are compacted");
                    self.end_compacted(target, at, out);
                }
                Err(error) => return Err(error),
            }
            budget = budget.saturating_sub(events.iter().map(event_len_bytes).sum());
        }
        Ok(())
    }

    /// The next watcher: the next lagging one of the next ready stream.
    fn next_in_turn(&mut self) -> Option<WatcherSlot> {
        let streams = self.admitted()?;
        let after = streams.range(self.served.successor()..).next();
        self.served = *after.or(streams.first())?;
        let stream = &mut self.streams[self.served];
        let after = stream.lagging.range(stream.served.successor()..).next();
        stream.served =
            *after.or(stream.lagging.first()).expect("a ready stream has a lagging watcher");
        Some(stream.served)
    }

    /// Delivers the events from the position of `target` up to `next`: to `target`, and then to
    /// other watchers with a position in between.
    fn serve(
        &mut self,
        target: WatcherSlot,
        next: Revision,
        events: &[Event],
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) {
        let from = self.watchers[target].next;
        assert!(next > from, "the history returns at least one revision");
        let near = self
            .lagging
            .range((from, WatcherSlot::MIN)..(next, WatcherSlot::MIN))
            .map(|(_, slot)| *slot);
        let riders: Vec<WatcherSlot> =
            near.take(PASS_WATCHERS).filter(|slot| *slot != target).collect();
        let covered = Revision(next.0 - 1).min(self.revision);
        let mut pass = Pass::new(events);
        let run = self.unread.begin(events);
        for slot in std::iter::once(target).chain(riders) {
            let watcher = &self.watchers[slot];
            if !self.has_capacity(watcher.stream) {
                continue;
            }
            let batch = pass.select(&watcher.range, watcher.filter);
            self.unread.add_copies(run, pass.selector.take_copies());
            self.deliver(slot, &batch, run, covered, out);
            self.advance(slot, covered.next());
        }
        self.unread.end(run);
    }
}
