//! **Watches:** a watcher receives every change of its range once and in order, or learns where the
//! gap starts. These are the guarantees of etcd's watch API: ordered, unique, reliable, atomic,
//! resumable, bookmarkable; see `quorate_kv::watch`.
//!
//! The oracle has a list of all changes, and each watcher has a position in it. The next event of a
//! watcher must be the next matching change after its position. If a message guarantees that all
//! events up to a revision were sent, no matching change may be left before this revision.

use super::broken::{Check, broken};
use super::machine::Machines;
use crate::violation::Invariant;
use quorate_kv::watch::{EventList, EventRef, WatchMessage, WatchRefusal, WatchRequest, WatchSpec};
use quorate_kv::{Event, EventKind};
use quorate_types::{NodeId, Revision};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

struct Watcher {
    spec: WatchSpec,
    /// The first revision that is not covered by a guarantee yet.
    next: Revision,
    /// The position in the list of all changes. All earlier ones were sent or do not match.
    position: usize,
}

/// The watch stream of a client.
struct Stream {
    node: NodeId,
    /// Requested watchers without a response, oldest first.
    creating: VecDeque<WatchSpec>,
    canceling: BTreeSet<i64>,
    /// The maximum number of outstanding responses to progress requests.
    progress_requests: u64,
    watchers: BTreeMap<i64, Watcher>,
    /// The watcher that received a fragment. It must receive the next one.
    fragmented: Option<i64>,
}

#[derive(Default)]
pub(super) struct Watches {
    streams: BTreeMap<u64, Stream>,
}

fn wrong<T>(client: u64, description: &str) -> Check<T> {
    broken(Invariant::Watches, format!("Client {client}'s stream: {description}"))
}

impl Watches {
    pub(super) fn on_request(&mut self, node: NodeId, client: u64, request: &WatchRequest) {
        let fresh = || Stream {
            node,
            creating: VecDeque::new(),
            canceling: BTreeSet::new(),
            progress_requests: 0,
            watchers: BTreeMap::new(),
            fragmented: None,
        };
        let stream = self.streams.entry(client).or_insert_with(fresh);
        if stream.node != node {
            *stream = fresh();
        }
        match request {
            WatchRequest::Create(spec) => stream.creating.push_back(spec.clone()),
            WatchRequest::Cancel { id } => {
                stream.canceling.insert(*id);
            }
            WatchRequest::Refuse(_) => {}
            WatchRequest::Progress => stream.progress_requests += 1,
        }
    }

    pub(super) fn on_gone(&mut self, client: u64) {
        self.streams.remove(&client);
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.streams.retain(|_, stream| stream.node != node);
    }

    /// Handles a message. Messages of closed streams, or without any request, are ignored.
    pub(super) fn on_response(
        &mut self,
        client: u64,
        message: &WatchMessage,
        truth: &Machines,
    ) -> Check {
        if matches!(message, WatchMessage::Ended { .. }) {
            self.streams.remove(&client);
            return Ok(());
        }
        let Some(stream) = self.streams.get_mut(&client) else { return Ok(()) };
        if let Err(description) = stream.on_response(message, truth) {
            return wrong(client, &description);
        }
        Ok(())
    }

    /// Checks at the end of the run that the watchers on these nodes have received everything.
    pub(super) fn check_all(&self, nodes: &[NodeId], truth: &Machines) -> Check {
        for (client, stream) in
            self.streams.iter().filter(|(_, stream)| nodes.contains(&stream.node))
        {
            if let Some(spec) = stream.creating.front() {
                return wrong(
                    *client,
                    &format!("the request for a watcher got no response: {spec:?}."),
                );
            }
            if let Some(id) = stream.fragmented {
                return wrong(
                    *client,
                    &format!("watcher {id} received only a part of a fragmented message."),
                );
            }
            for (id, watcher) in &stream.watchers {
                if let Some(event) = watcher.missed(truth.revision(), truth.events()) {
                    let description = format!(
                        "watcher {id} at node {} never received the change of {:?} at revision {}.",
                        stream.node,
                        event.key(),
                        event.revision()
                    );
                    return wrong(*client, &description);
                }
            }
        }
        Ok(())
    }
}

impl Stream {
    fn on_response(&mut self, message: &WatchMessage, truth: &Machines) -> Result<(), String> {
        if let Some(fragmented) = self.fragmented.take()
            && !matches!(message, WatchMessage::Events { id, .. } if *id == fragmented)
        {
            return Err(format!("a fragment for watcher {fragmented} is followed by {message:?}."));
        }
        let newest = truth.revision();
        let revision = header(message);
        if let Some(revision) = revision.filter(|revision| *revision > newest) {
            return Err(format!(
                "a message contains revision {revision}, but the newest is {newest}: {message:?}."
            ));
        }
        match message {
            WatchMessage::Created { id, revision } => self.on_created(*id, *revision, truth),
            WatchMessage::Refused { reason, .. } => self.on_refused(*reason),
            WatchMessage::Events { id, revision, events, fragment } => {
                self.on_events(*id, *revision, events, *fragment, truth)
            }
            WatchMessage::Compacted { id, compact_revision } => {
                self.on_compacted(*id, *compact_revision, truth)
            }
            WatchMessage::Canceled { id, .. } => {
                let was_requested = self.canceling.remove(id);
                match self.watchers.remove(id) {
                    Some(_) if was_requested => Ok(()),
                    _ => Err(format!(
                        "watcher {id} is canceled without a request, or had already ended."
                    )),
                }
            }
            WatchMessage::Progress { id: Some(id), revision } => {
                self.on_progress(*id, *revision, truth)
            }
            WatchMessage::Progress { id: None, revision } => {
                self.on_stream_progress(*revision, truth)
            }
            WatchMessage::Ended { .. } => Ok(()),
        }
    }

    fn watcher(&mut self, id: i64) -> Result<&mut Watcher, String> {
        self.watchers
            .get_mut(&id)
            .ok_or_else(|| format!("there is a message for watcher {id}, which does not exist."))
    }

    fn on_created(&mut self, id: i64, revision: Revision, truth: &Machines) -> Result<(), String> {
        let Some(spec) = self.creating.pop_front() else {
            return Err(format!("watcher {id} is created without a request."));
        };
        let wanted = spec.id.filter(|wanted| *wanted != 0);
        if wanted.is_some_and(|wanted| wanted != id) || self.watchers.contains_key(&id) {
            return Err(format!(
                "a watcher is created with the id {id}, which is in use or differs from the requested id {wanted:?}."
            ));
        }
        let start =
            if spec.start_revision == 0 { revision.next() } else { Revision(spec.start_revision) };
        let position = truth.events().partition_point(|event| event.revision() < start);
        self.watchers.insert(id, Watcher { spec, next: start, position });
        Ok(())
    }

    fn on_refused(&mut self, reason: WatchRefusal) -> Result<(), String> {
        let Some(spec) = self.creating.pop_front() else {
            return Err(format!(
                "there is an error for a new watcher ({reason:?}) without a request."
            ));
        };
        let is_true = match reason {
            WatchRefusal::Denied(_) | WatchRefusal::InvalidToken => false,
            WatchRefusal::DuplicateId => spec.id.is_some_and(|id| self.watchers.contains_key(&id)),
            WatchRefusal::EmptyRange => spec.range.is_empty(),
            WatchRefusal::Compacted => spec.start_revision < 0,
            WatchRefusal::StreamFull | WatchRefusal::HubFull => true,
            // Simulated clients never exceed their limit.
            WatchRefusal::ClientFull => false,
        };
        if is_true {
            Ok(())
        } else {
            Err(format!(
                "a request for a watcher failed with {reason:?}, which is not true: {spec:?}."
            ))
        }
    }

    fn on_events(
        &mut self,
        id: i64,
        revision: Revision,
        events: &EventList,
        fragment: bool,
        truth: &Machines,
    ) -> Result<(), String> {
        let compacted = truth.view().compacted();
        let watcher = self.watcher(id)?;
        if fragment && !watcher.spec.fragment {
            return Err(format!("watcher {id} receives a fragment, which it did not permit."));
        }
        for event in events.iter() {
            let at = event.kv.mod_revision;
            let Some(expected) = watcher.advance(revision, truth.events()) else {
                return Err(format!(
                    "watcher {id} receives the change of {:?} at revision {at}, but has already received all changes of its range up to {revision}.",
                    event.kv.key
                ));
            };
            if !watcher.wants(expected, event, compacted) {
                return Err(format!(
                    "watcher {id} receives {:?} of {:?} at revision {at}, but next should be {:?} of {:?} at revision {}: {event:?} instead of \
                     {expected:?}.",
                    event.kind,
                    event.kv.key,
                    expected.kind,
                    expected.key(),
                    expected.revision()
                ));
            }
        }
        if fragment {
            self.fragmented = Some(id);
            return Ok(());
        }
        watcher.guarantee(id, revision, truth.events())
    }

    fn on_compacted(&mut self, id: i64, at: Revision, truth: &Machines) -> Result<(), String> {
        let watcher = self.watchers.remove(&id).ok_or_else(|| {
            format!("there is a compaction message for watcher {id}, which does not exist.")
        })?;
        if !truth.was_compacted_at(at) {
            return Err(format!(
                "watcher {id} receives a compaction at revision {at}, which never happened."
            ));
        }
        if watcher.next >= at {
            return Err(format!(
                "watcher {id} ends because of a compaction at {at}, but needs only revision {} and later.",
                watcher.next
            ));
        }
        Ok(())
    }

    fn on_progress(&mut self, id: i64, revision: Revision, truth: &Machines) -> Result<(), String> {
        let watcher = self.watcher(id)?;
        if !watcher.spec.progress_notify {
            return Err(format!(
                "watcher {id} receives a progress message that it did not request."
            ));
        }
        if revision.next() < watcher.next {
            return Err(format!(
                "watcher {id} receives progress {revision}, but it already knows {} or starts there.",
                watcher.next
            ));
        }
        watcher.guarantee(id, revision, truth.events())
    }

    fn on_stream_progress(&mut self, revision: Revision, truth: &Machines) -> Result<(), String> {
        if self.progress_requests == 0 {
            return Err(format!(
                "there is a progress message for revision {revision} without a request."
            ));
        }
        self.progress_requests -= 1;
        self.watchers
            .iter_mut()
            .try_for_each(|(id, watcher)| watcher.guarantee(*id, revision, truth.events()))
    }
}

impl Watcher {
    fn cares(&self, event: &Event) -> bool {
        let is_filtered = match event.kind {
            EventKind::Put => self.spec.no_put,
            EventKind::Delete => self.spec.no_delete,
        };
        !is_filtered && self.range_holds(event.key())
    }

    /// An empty first key means the lowest key.
    fn range_holds(&self, key: &[u8]) -> bool {
        let range = &self.spec.range;
        if !range.key.is_empty() {
            return range.contains(key);
        }
        range.is_open() || if range.is_one_key() { *key == [0] } else { *key < *range.end }
    }

    /// The next matching change up to `upto` that the watcher has not received.
    fn missed<'a>(&self, upto: Revision, events: &'a [Event]) -> Option<&'a Event> {
        let rest = events.get(self.position..).unwrap_or_default();
        rest.iter().take_while(|event| event.revision() <= upto).find(|event| self.is_due(event))
    }

    fn is_due(&self, event: &Event) -> bool {
        event.revision() >= self.next && self.cares(event)
    }

    /// Like [`Watcher::missed`], and moves the position after it.
    fn advance<'a>(&mut self, upto: Revision, events: &'a [Event]) -> Option<&'a Event> {
        while let Some(event) = events.get(self.position).filter(|event| event.revision() <= upto) {
            self.position += 1;
            if self.is_due(event) {
                return Some(event);
            }
        }
        None
    }

    /// Handles the guarantee that the watcher has received everything up to `upto`.
    fn guarantee(&mut self, id: i64, upto: Revision, events: &[Event]) -> Result<(), String> {
        if let Some(event) = self.advance(upto, events) {
            return Err(format!(
                "watcher {id} receives the guarantee that it has everything up to revision {upto}, but it lacks the change of {:?} at revision {}.",
                event.key(),
                event.revision()
            ));
        }
        self.next = self.next.max(upto.next());
        Ok(())
    }

    /// Whether `sent` is a correct message for `event`. The previous value may be missing if it has
    /// been compacted.
    fn wants(&self, event: &Event, sent: EventRef<'_>, compacted: Revision) -> bool {
        let previous_is_right = match sent.prev_kv {
            Some(previous) => self.spec.prev_kv && event.prev_kv.as_ref() == Some(previous),
            None => !self.spec.prev_kv || event.prev_kv.is_none() || event.revision() <= compacted,
        };
        event.kind == sent.kind && event.kv == *sent.kv && previous_is_right
    }
}

/// The revision in a message, if it must exist.
fn header(message: &WatchMessage) -> Option<Revision> {
    match message {
        WatchMessage::Created { revision, .. }
        | WatchMessage::Refused { revision, .. }
        | WatchMessage::Events { revision, .. }
        | WatchMessage::Canceled { revision, .. }
        | WatchMessage::Progress { revision, .. } => Some(*revision),
        WatchMessage::Compacted { .. } | WatchMessage::Ended { .. } => None,
    }
}
