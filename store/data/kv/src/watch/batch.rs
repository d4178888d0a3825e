//! Events that many messages share.
//!
//! One event can go to thousands of watchers. So the events are stored once, in an immutable
//! [`EventBatch`]. A message has a counted reference to a part of it. Another watcher then needs no
//! copy and no allocation.

use crate::requests::event::{Event, EventKind};
use crate::requests::request::KeyValue;
use quorate_types::Revision;
use std::fmt;
use std::sync::Arc;

/// Maximum size of an event in protobuf, without its key and value.
const EVENT_LEN_BYTES: usize = 72;
/// Maximum size of the pair before the change in protobuf, without its key and value.
const PREV_KV_LEN_BYTES: usize = 64;

/// Events in order, with their total sizes.
#[derive(PartialEq, Eq)]
pub struct EventBatch {
    events: Box<[Event]>,
    len_bytes: usize,
    prev_len_bytes: usize,
}

impl EventBatch {
    pub(super) fn new(events: Box<[Event]>) -> Self {
        let len_bytes = events.iter().map(event_len_bytes).sum();
        let prev_len_bytes = events.iter().map(prev_len_bytes).sum();
        EventBatch { events, len_bytes, prev_len_bytes }
    }
}

/// An upper limit for the encoded size of an event, without the pair before the change.
pub(super) fn event_len_bytes(event: &Event) -> usize {
    EVENT_LEN_BYTES + event.kv.key.len() + event.kv.value.len()
}

pub(super) fn prev_len_bytes(event: &Event) -> usize {
    event.prev_kv.as_ref().map_or(0, |prev| PREV_KV_LEN_BYTES + prev.key.len() + prev.value.len())
}

/// The events of one message, which are a part of a shared batch.
#[derive(Clone)]
pub struct EventList {
    batch: Arc<EventBatch>,
    start: u32,
    end: u32,
    with_prev_kv: bool,
}

/// An event with the fields that the watcher requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EventRef<'a> {
    pub kind: EventKind,
    /// The pair after the change. For a deletion, only the key and `mod_revision` are set.
    pub kv: &'a KeyValue,
    /// The pair before the change, if it is requested and known.
    pub prev_kv: Option<&'a KeyValue>,
}

impl EventList {
    pub(super) fn new(batch: &Arc<EventBatch>, from: Revision, with_prev_kv: bool) -> Self {
        let start = match batch.events.first() {
            Some(first) if first.revision() < from => {
                batch.events.partition_point(|event| event.revision() < from)
            }
            _ => 0,
        };
        let position = |n: usize| u32::try_from(n).expect("a batch has far fewer than 2^32 events");
        EventList {
            batch: Arc::clone(batch),
            start: position(start),
            end: position(batch.events.len()),
            with_prev_kv,
        }
    }

    fn events(&self) -> &[Event] {
        &self.batch.events[self.start as usize..self.end as usize]
    }

    /// The events, sorted by revision, and within a revision in the order of execution.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = EventRef<'_>> {
        self.events().iter().map(|event| EventRef {
            kind: event.kind,
            kv: &event.kv,
            prev_kv: event.prev_kv.as_ref().filter(|_| self.with_prev_kv),
        })
    }

    #[must_use]
    pub fn len(&self) -> usize {
        (self.end - self.start) as usize
    }

    /// Whether there are no events. Never true in a message.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// An upper limit for the size of all events in protobuf.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        if self.len() == self.batch.events.len() {
            return self.batch.len_bytes
                + if self.with_prev_kv { self.batch.prev_len_bytes } else { 0 };
        }
        self.events().iter().map(|event| self.one_len_bytes(event)).sum()
    }

    fn one_len_bytes(&self, event: &Event) -> usize {
        event_len_bytes(event) + if self.with_prev_kv { prev_len_bytes(event) } else { 0 }
    }

    /// Removes the first events: as many as fit into `limit_len_bytes`, but at least one.
    pub(super) fn split_front(&mut self, limit_len_bytes: usize) -> EventList {
        assert!(!self.is_empty(), "only a list with events can be split");
        let mut len_bytes = 0;
        let taken = self.events().iter().take_while(|event| {
            len_bytes += self.one_len_bytes(event);
            len_bytes <= limit_len_bytes
        });
        let taken =
            u32::try_from(taken.count()).expect("the list has fewer than 2^32 events").max(1);
        let front = EventList { end: self.start + taken, ..self.clone() };
        self.start = front.end;
        front
    }
}

impl PartialEq for EventList {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for EventList {}

impl fmt::Debug for EventList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl fmt::Debug for EventBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.events.iter()).finish()
    }
}

/// The kinds of events that a watcher does not want.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Filter {
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

impl Filter {
    /// The number of different filters.
    pub(super) const VARIANTS: usize = 4;

    pub(super) fn variant(self) -> usize {
        usize::from(self.no_put) * 2 + usize::from(self.no_delete)
    }

    pub(super) fn passes(self, event: &Event) -> bool {
        match event.kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}

/// Creates batches from a sequence of events. Selections that contain all events share one batch.
pub(super) struct Selector<'a> {
    events: &'a [Event],
    whole: Option<Arc<EventBatch>>,
    picks: Vec<u32>,
    /// How many events were copied into batches of a part of the events.
    copies: usize,
}

impl<'a> Selector<'a> {
    pub(super) fn new(events: &'a [Event]) -> Self {
        Selector { events, whole: None, picks: Vec::new(), copies: 0 }
    }

    /// How many events were copied since the last call.
    pub(super) fn take_copies(&mut self) -> usize {
        std::mem::take(&mut self.copies)
    }

    /// The events at `positions` (ascending) that pass `filter`.
    pub(super) fn select(
        &mut self,
        positions: impl Iterator<Item = u32>,
        filter: Filter,
    ) -> Arc<EventBatch> {
        let events = self.events;
        self.picks.clear();
        self.picks.extend(positions.filter(|p| filter.passes(&events[*p as usize])));
        debug_assert!(self.picks.is_sorted());
        if self.picks.len() == events.len() {
            let whole = self.whole.get_or_insert_with(|| Arc::new(EventBatch::new(events.into())));
            return Arc::clone(whole);
        }
        self.copies += self.picks.len();
        Arc::new(EventBatch::new(self.picks.iter().map(|p| events[*p as usize].clone()).collect()))
    }
}
