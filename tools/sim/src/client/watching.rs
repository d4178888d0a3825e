//! A client's watch on all registers.
//!
//! **Problem:** a watch stream ends when its node stops, but the client must neither miss an event
//! nor get one twice.
//! **Idea:** like real clients, the client remembers its last revision and continues from there at
//! another node.
//! **Invariant:** `next` never decreases. It skips revisions only if they have been compacted.

use super::command::REGISTERS;
use super::request::{ClientRequest, RequestKind, StreamEvent};
use quorate_kv::KeyRange;
use quorate_kv::watch::{WatchMessage, WatchRequest, WatchSpec};
use quorate_types::{NodeId, Revision, Rng, Time};
use std::time::Duration;

/// Delay before a client opens a new stream, minimum and maximum.
const REOPEN_MS: (u64, u64) = (20, 120);

#[derive(Debug)]
pub(super) struct Watching {
    client: u64,
    /// The node of the current or last stream.
    pub(super) node: u64,
    /// The first revision that the client has not received; 0: start with the next change.
    pub(super) next: i64,
    /// When the client opens a new stream, if it has none.
    pub(super) reopen_at: Option<Time>,
    /// Seed of the random delays.
    lot: u64,
    /// Number of streams so far.
    tries: u64,
}

/// What a watch call waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WatchUpdate {
    Created,
    Refused,
    /// The response to [`WatchRequest::Progress`].
    Progress,
    /// The stream has ended.
    Gone,
    Other,
}

impl Watching {
    pub(super) fn open(
        client: u64,
        node: u64,
        next: i64,
        lot: u64,
        out: &mut Vec<ClientRequest>,
    ) -> Self {
        let mut watching = Watching { client, node, next, reopen_at: None, lot, tries: 0 };
        watching.request_stream(out);
        watching
    }

    fn request_stream(&mut self, out: &mut Vec<ClientRequest>) {
        self.reopen_at = None;
        self.tries += 1;
        out.push(ClientRequest {
            node: NodeId(self.node),
            what: RequestKind::OpenStream { client: self.client },
        });
        self.request_watcher(out);
    }

    fn request_watcher(&self, out: &mut Vec<ClientRequest>) {
        let range = KeyRange::prefix(REGISTERS.as_bytes());
        // Every second client permits the node to split large messages.
        let fragment = self.client.is_multiple_of(2);
        let spec = WatchSpec { range, start_revision: self.next, fragment, ..WatchSpec::default() };
        self.send(WatchRequest::Create(spec), out);
    }

    fn send(&self, request: WatchRequest, out: &mut Vec<ClientRequest>) {
        out.push(ClientRequest {
            node: NodeId(self.node),
            what: RequestKind::Watch { client: self.client, request },
        });
    }

    /// Requests the progress of the watch. Returns false if there is no stream.
    pub(super) fn request_progress(&self, out: &mut Vec<ClientRequest>) -> bool {
        if self.reopen_at.is_none() {
            self.send(WatchRequest::Progress, out);
        }
        self.reopen_at.is_none()
    }

    /// Closes the stream, if there is one.
    pub(super) fn close(self, out: &mut Vec<ClientRequest>) {
        if self.reopen_at.is_none() {
            out.push(ClientRequest {
                node: NodeId(self.node),
                what: RequestKind::CloseStream { client: self.client },
            });
        }
    }

    /// Opens a new stream at the next node.
    pub(super) fn reopen(&mut self, nodes: u64, out: &mut Vec<ClientRequest>) {
        self.node = self.node % nodes.max(1) + 1;
        self.request_stream(out);
    }

    fn lose(&mut self, now: Time) -> WatchUpdate {
        let wait_ms = Rng::new(self.lot ^ self.tries).between(REOPEN_MS.0, REOPEN_MS.1);
        self.reopen_at = Some(now + Duration::from_millis(wait_ms));
        WatchUpdate::Gone
    }

    fn have(&mut self, revision: Revision) {
        self.next = self.next.max(revision.0 + 1);
    }

    /// Handles an event on the stream. Returns the newest revision that the client knows now.
    pub(super) fn on_response(
        &mut self,
        now: Time,
        response: StreamEvent,
        out: &mut Vec<ClientRequest>,
    ) -> (WatchUpdate, Option<Revision>) {
        let StreamEvent::Message(message) = response else { return (self.lose(now), None) };
        match message {
            WatchMessage::Created { revision, .. } => {
                if self.next == 0 {
                    self.have(revision);
                }
                (WatchUpdate::Created, Some(revision))
            }
            WatchMessage::Refused { revision, .. } => (WatchUpdate::Refused, Some(revision)),
            WatchMessage::Events { revision, fragment, events, .. } => {
                // If more fragments of a message follow, the events of its last revision may be
                // incomplete.
                let last = events.iter().last().map_or(revision, |event| event.kv.mod_revision);
                self.have(if fragment { Revision(last.0 - 1) } else { revision });
                (WatchUpdate::Other, Some(revision))
            }
            WatchMessage::Compacted { compact_revision, .. } => {
                self.next = self.next.max(compact_revision.0);
                self.request_watcher(out);
                (WatchUpdate::Other, Some(compact_revision))
            }
            WatchMessage::Canceled { revision, .. } => (WatchUpdate::Other, Some(revision)),
            WatchMessage::Progress { revision, .. } => {
                self.have(revision);
                (WatchUpdate::Progress, Some(revision))
            }
            WatchMessage::Ended { .. } => (self.lose(now), None),
        }
    }
}
