//! The hub contains all streams and watchers of one state machine.

mod applied;
mod catch_up;
mod deliver;
mod invariants;
mod phases;
mod progress;
mod request;

pub use request::{STREAM_WATCHERS_MAX, STREAMS_MAX};

use super::matcher::Matcher;
use super::message::{StreamEnd, StreamId, WatchMessage, WatchRequest};
use super::slab::{Slab, Slot, StreamSlot, WatcherSlot};
use super::stream::{STREAM_WINDOW_LEN_BYTES, Stream};
use super::unread::Unread;
use super::watcher::{Phase, Watcher};
use crate::coverage_points;
use crate::requests::event::{Event, History, HistoryError};
use quorate_types::{Revision, Rng, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HubOptions {
    /// Time without events after which a watcher gets a progress report, if it requested them. A
    /// random delay of up to a tenth is added. Not zero.
    pub progress_interval: Duration,
    /// Larger messages are split for watchers that allow it. A single event is never split.
    pub fragment_len_bytes: usize,
    /// Maximum size of the unread messages in one stream. Not zero.
    pub window_len_bytes: usize,
    /// If the unread events of all streams reach this size, only streams without unread events get
    /// more. At twice this size, no stream does. Events that several streams share count once. Not
    /// zero.
    pub unread_len_bytes: usize,
    pub watchers_max: usize,
}

impl Default for HubOptions {
    fn default() -> Self {
        HubOptions {
            progress_interval: Duration::from_secs(600),
            fragment_len_bytes: 2 << 20,
            window_len_bytes: STREAM_WINDOW_LEN_BYTES,
            unread_len_bytes: 128 << 20,
            watchers_max: 1 << 20,
        }
    }
}

#[derive(Debug)]
pub enum HubInput<'a> {
    /// A client opened a stream. An id is used only once.
    Open { stream: StreamId },
    /// A client sent a request. Ignored if the stream is closed.
    Request { stream: StreamId, request: WatchRequest },
    /// The front end has written messages with this total [`WatchMessage::len_bytes`]. Ignored if
    /// the stream is closed.
    Consumed { stream: StreamId, len_bytes: usize },
    /// The client has disconnected and gets no more messages.
    Close { stream: StreamId },
    /// The machine has committed, and the view includes the new state.
    Applied {
        /// All events since the previous input of this kind, in order.
        events: &'a [Event],
    },
    /// The deadline has passed. Only this input reads the history, a limited amount of it.
    Tick,
}

/// Distributes the events of a machine to the watchers. The module describes the guarantees.
#[derive(Debug)]
pub struct WatchHub {
    options: HubOptions,
    rng: Rng,
    /// The latest time that was passed to a step. Never decreases.
    now: Time,
    /// The events up to here were delivered, or their watchers are lagging. Never decreases.
    revision: Revision,
    streams: Slab<StreamSlot, Stream>,
    stream_slots: BTreeMap<StreamId, StreamSlot>,
    watchers: Slab<WatcherSlot, Watcher>,
    /// The size of the ranges of all watchers.
    ranges_len_bytes: usize,
    matcher: Matcher,
    /// The parked watchers by start. All starts are in the future.
    parked: BTreeSet<(Revision, WatcherSlot)>,
    /// The lagging watchers by the next revision that they must read.
    lagging: BTreeSet<(Revision, WatcherSlot)>,
    /// The streams that have lagging watchers and an open window.
    ready: BTreeSet<StreamSlot>,
    /// The streams in `ready` without unread events.
    hungry: BTreeSet<StreamSlot>,
    /// The last stream in `ready` that was served.
    served: StreamSlot,
    /// The watchers that want progress reports.
    timers: BTreeSet<(Time, WatcherSlot)>,
    unread: Unread,
    /// Streams whose progress request can perhaps be answered in this step. Empty between steps.
    settled: Vec<StreamSlot>,
}

impl WatchHub {
    /// A hub without streams. `rng` only spreads timers and balances trees.
    ///
    /// # Panics
    /// If an option is zero that must not be.
    #[must_use]
    pub fn new(options: HubOptions, mut rng: Rng) -> Self {
        assert!(!options.progress_interval.is_zero(), "the progress interval is not zero");
        assert!(options.window_len_bytes > 0, "the window is not zero");
        assert!(options.unread_len_bytes > 0, "the limit of unread events is not zero");
        WatchHub {
            unread: Unread::new(options.unread_len_bytes),
            options,
            matcher: Matcher::new(rng.fork()),
            rng,
            now: Time::default(),
            revision: Revision::default(),
            streams: Slab::new(),
            stream_slots: BTreeMap::new(),
            watchers: Slab::new(),
            ranges_len_bytes: 0,
            parked: BTreeSet::new(),
            lagging: BTreeSet::new(),
            ready: BTreeSet::new(),
            hungry: BTreeSet::new(),
            served: StreamSlot::default(),
            timers: BTreeSet::new(),
            settled: Vec::new(),
        }
    }

    /// Processes one input and appends the messages to `out`. `view` is the newest one, and never
    /// older than in an earlier step. The messages to a stream must be written in the order of
    /// `out`.
    ///
    /// # Errors
    /// [`HistoryError`] if a tick could not read the history. The messages in `out` are still
    /// valid. The affected watchers keep their positions, and a later tick tries again.
    ///
    /// # Panics
    /// If the driver breaks the rules above, or consumes more than was sent.
    pub fn step(
        &mut self,
        now: Time,
        view: &dyn History,
        input: HubInput<'_>,
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) -> Result<(), HistoryError> {
        assert!(view.revision() >= self.revision, "a view is never older than the previous one");
        self.now = self.now.max(now);
        match input {
            HubInput::Applied { events } => {
                let newest = events.last().map_or(self.revision, Event::revision);
                assert!(newest <= view.revision(), "the view includes the applied events");
                self.on_applied(events, out);
            }
            HubInput::Close { stream } => self.on_close(stream),
            _ => {}
        }
        self.follow(view, out);
        let mut result = Ok(());
        match input {
            HubInput::Applied { .. } | HubInput::Close { .. } => {}
            HubInput::Open { stream } => self.on_open(stream, out),
            HubInput::Request { stream, request } => self.on_request(view, stream, request, out),
            HubInput::Consumed { stream, len_bytes } => self.on_consumed(stream, len_bytes),
            HubInput::Tick => {
                result = self.catch_up(view, out);
                self.notify_progress(out);
            }
        }
        self.report_progress(out);
        result
    }

    /// When to send the next [`HubInput::Tick`]. A time in the past means as soon as possible.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        if self.admitted().is_some_and(|streams| !streams.is_empty()) {
            return Some(self.now);
        }
        self.timers.first().map(|(deadline, _)| *deadline)
    }

    #[must_use]
    pub fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// The number of watchers that have not received all past events.
    #[must_use]
    pub fn slow_watchers(&self) -> usize {
        self.lagging.len()
    }

    #[must_use]
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Handles revisions in the view that no input reported. Ends the watchers whose next revision
    /// was compacted.
    fn follow(&mut self, view: &dyn History, out: &mut Vec<(StreamId, WatchMessage)>) {
        if view.revision() > self.revision {
            self.fall_behind(view.revision());
        }
        while let Some((_, slot)) =
            self.lagging.first().copied().filter(|(next, _)| *next < view.compacted())
        {
            self.end_compacted(slot, view.compacted(), out);
        }
    }

    /// Makes all synced watchers lag, because the hub has not seen the events up to `revision`.
    fn fall_behind(&mut self, revision: Revision) {
        let unseen = self.revision.next();
        self.revision = revision;
        let synced: Vec<WatcherSlot> = self.matcher.iter().map(|(slot, ..)| slot).collect();
        let started = self.parked.range(..=(revision, WatcherSlot::MAX)).map(|(_, slot)| *slot);
        for slot in synced.into_iter().chain(started.collect::<Vec<_>>()) {
            coverage_points::WATCH_FELL_BEHIND.reach();
            self.leave(slot);
            self.lag(slot, self.watchers[slot].next.max(unseen));
        }
    }

    /// Ends a watcher whose next revision was compacted, and informs the client.
    fn end_compacted(
        &mut self,
        slot: WatcherSlot,
        compact_revision: Revision,
        out: &mut Vec<(StreamId, WatchMessage)>,
    ) {
        assert_eq!(
            self.watchers[slot].phase,
            Phase::Lagging,
            "a synced watcher does not need the history"
        );
        coverage_points::WATCH_COMPACTED.reach();
        let ended = self.end(slot);
        self.respond(ended.stream, WatchMessage::Compacted { id: ended.id, compact_revision }, out);
    }

    fn on_open(&mut self, id: StreamId, out: &mut Vec<(StreamId, WatchMessage)>) {
        assert!(!self.stream_slots.contains_key(&id), "the id of a stream is used once");
        if self.streams.len() == STREAMS_MAX {
            out.push((id, WatchMessage::Ended { reason: StreamEnd::TooManyStreams }));
            return;
        }
        let slot = self.streams.insert(Stream::new(id, self.options.window_len_bytes));
        self.stream_slots.insert(id, slot);
    }

    fn on_consumed(&mut self, id: StreamId, len_bytes: usize) {
        let Some(slot) = self.stream_slots.get(&id).copied() else { return };
        let stream = &mut self.streams[slot];
        stream.window.give_back(len_bytes);
        stream.held.consume(len_bytes, &mut self.unread);
        if stream.progress_wanted {
            self.settled.push(slot);
        }
        self.requeue(slot);
    }

    fn on_close(&mut self, id: StreamId) {
        let Some(slot) = self.stream_slots.remove(&id) else { return };
        let watchers: Vec<WatcherSlot> = self.streams[slot].watchers.values().copied().collect();
        for watcher in watchers {
            self.end(watcher);
        }
        self.streams.remove(slot).held.drop_all(&mut self.unread);
        self.settled.retain(|settled| *settled != slot);
    }
}
