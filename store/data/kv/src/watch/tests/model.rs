//! A simple model of the guarantees. Each watcher checks every message against the whole log.

use super::log::Log;
use crate::requests::event::{Event, EventKind, History};
use crate::watch::{EventRef, StreamId, WatchMessage, WatchSpec};
use quorate_types::Revision;
use std::collections::{BTreeMap, VecDeque};

/// Counts the kinds of messages, to show that the tests reach them.
#[derive(Default, Debug)]
pub(super) struct Seen {
    pub(super) events: usize,
    pub(super) fragments: usize,
    pub(super) compacted: usize,
    pub(super) progress: usize,
    pub(super) stream_progress: usize,
    pub(super) refused: usize,
    pub(super) lagged: usize,
}

/// A watcher from the view of its client.
struct Client {
    spec: WatchSpec,
    start: Revision,
    /// The first event that is still missing: its revision, and the position in that revision.
    next: (Revision, usize),
    /// Whether the last message was a fragment that is followed by others.
    in_fragment: bool,
}

impl Client {
    fn wants(&self, event: &Event) -> bool {
        let filtered = match event.kind {
            EventKind::Put => self.spec.no_put,
            EventKind::Delete => self.spec.no_delete,
        };
        !filtered && self.spec.range.contains(event.key())
    }

    /// The next event that the client must get, and its position.
    fn missing<'a>(&self, log: &'a Log) -> Option<(Revision, usize, &'a Event)> {
        for events in log.since(self.next.0) {
            let revision = events[0].revision();
            let skip = if revision == self.next.0 { self.next.1 } else { 0 };
            let found = events.iter().enumerate().skip(skip).find(|(_, event)| self.wants(event));
            if let Some((position, event)) = found {
                return Some((revision, position, event));
            }
        }
        None
    }

    fn on_event(&mut self, log: &Log, got: EventRef<'_>) {
        let (revision, position, expected) = self.missing(log).expect("the event is in the log");
        assert_eq!(
            (got.kind, got.kv),
            (expected.kind, &expected.kv),
            "the next event of the watcher"
        );
        assert_eq!(got.prev_kv, expected.prev_kv.as_ref().filter(|_| self.spec.prev_kv));
        self.next = (revision, position + 1);
    }

    /// Checks that all events up to `revision` were sent.
    fn check_sent_upto(&mut self, log: &Log, revision: Revision) {
        assert!(revision <= log.revision(), "the revision exists");
        if let Some((missing, ..)) = self.missing(log) {
            assert!(
                missing > revision,
                "revision {missing} was not sent before progress {revision}"
            );
        }
        self.next = self.next.max((revision.next(), 0));
    }
}

/// The clients of all streams, with their unread messages.
pub(super) struct Model {
    streams: BTreeMap<StreamId, Stream>,
    window_len_bytes: usize,
    pub(super) seen: Seen,
}

#[derive(Default)]
struct Stream {
    clients: BTreeMap<i64, Client>,
    unread: VecDeque<usize>,
    requested: VecDeque<WatchSpec>,
}

impl Model {
    pub(super) fn new(window_len_bytes: usize) -> Self {
        Model { streams: BTreeMap::new(), window_len_bytes, seen: Seen::default() }
    }

    pub(super) fn open(&mut self, stream: StreamId) {
        assert!(self.streams.insert(stream, Stream::default()).is_none());
    }

    pub(super) fn close(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    pub(super) fn send_request(&mut self, stream: StreamId, spec: WatchSpec) {
        self.stream(stream).requested.push_back(spec);
    }

    /// Reads the oldest messages and returns their size.
    pub(super) fn read(&mut self, stream: StreamId, messages: usize) -> usize {
        let unread = &mut self.stream(stream).unread;
        unread.drain(..messages.min(unread.len())).sum()
    }

    pub(super) fn open_streams(&self) -> Vec<StreamId> {
        self.streams.keys().copied().collect()
    }

    pub(super) fn watchers(&self) -> usize {
        self.streams.values().map(|stream| stream.clients.len()).sum()
    }

    fn stream(&mut self, stream: StreamId) -> &mut Stream {
        self.streams.get_mut(&stream).expect("only open streams get messages")
    }

    pub(super) fn on_message(&mut self, log: &Log, to: StreamId, message: &WatchMessage) {
        let window_len_bytes = self.window_len_bytes;
        let mut seen = std::mem::take(&mut self.seen);
        let stream = self.stream(to);
        let has_capacity = stream.unread.iter().sum::<usize>() < window_len_bytes;
        stream.unread.push_back(message.len_bytes());
        let mid_fragment =
            stream.clients.iter().find(|(_, client)| client.in_fragment).map(|(id, _)| *id);
        match message {
            WatchMessage::Created { id, revision } => stream.on_created(*id, *revision),
            WatchMessage::Refused { .. } => {
                assert!(stream.requested.pop_front().is_some(), "a rejection belongs to a request");
                seen.refused += 1;
            }
            WatchMessage::Events { id, revision, events, fragment } => {
                assert!(
                    mid_fragment.is_some() || has_capacity,
                    "events are sent only within the window"
                );
                assert!(
                    mid_fragment.is_none_or(|other| other == *id),
                    "fragments of two watchers are never mixed"
                );
                let client = stream.clients.get_mut(id).expect("the watcher exists");
                assert!(!events.is_empty() && (!fragment || client.spec.fragment));
                events.iter().for_each(|event| client.on_event(log, event));
                client.in_fragment = *fragment;
                if !fragment {
                    client.check_sent_upto(log, *revision);
                }
                seen.events += events.len();
                seen.fragments += usize::from(*fragment);
            }
            WatchMessage::Compacted { id, compact_revision } => {
                let client = stream.clients.remove(id).expect("the watcher exists");
                assert_eq!(*compact_revision, log.compacted);
                assert!(
                    client.next.0 < *compact_revision,
                    "a watcher ends only if its next revision was compacted"
                );
                seen.compacted += 1;
            }
            WatchMessage::Canceled { id, .. } => assert!(stream.clients.remove(id).is_some()),
            WatchMessage::Progress { id, revision } => {
                assert!(has_capacity, "progress is sent only within the window");
                for (_, client) in
                    stream.clients.iter_mut().filter(|(other, _)| id.is_none_or(|id| id == **other))
                {
                    assert!(
                        *revision >= client.start || client.spec.start_revision == 0,
                        "there is no progress before the start"
                    );
                    client.check_sent_upto(log, *revision);
                }
                seen.progress += usize::from(id.is_some());
                seen.stream_progress += usize::from(id.is_none());
            }
            WatchMessage::Ended { .. } => panic!("no stream should end"),
        }
        let only_fragments = matches!(message, WatchMessage::Events { .. });
        assert!(mid_fragment.is_none() || only_fragments, "no other message is between fragments");
        self.seen = seen;
    }

    /// Checks that all clients have received all events.
    pub(super) fn check_complete(&self, log: &Log) {
        for (id, stream) in &self.streams {
            assert!(stream.requested.is_empty(), "all requests got a response");
            for (watcher, client) in &stream.clients {
                let missing = client.missing(log).map(|(revision, ..)| revision);
                assert_eq!(
                    missing, None,
                    "stream {}, watcher {watcher} never gets its events",
                    id.0
                );
                assert!(!client.in_fragment);
            }
        }
    }
}

impl Stream {
    fn on_created(&mut self, id: i64, revision: Revision) {
        let spec = self.requested.pop_front().expect("a new watcher belongs to a request");
        let start =
            if spec.start_revision == 0 { revision.next() } else { Revision(spec.start_revision) };
        let client = Client { spec, start, next: (start, 0), in_fragment: false };
        assert!(self.clients.insert(id, client).is_none(), "ids are unique");
    }
}
