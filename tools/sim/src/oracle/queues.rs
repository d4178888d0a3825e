//! **Exactly once** and **correct responses** for elements that are removed from Redis lists.
//!
//! Each element is added only once. So the log shows where it was removed, and at most one client
//! can get it. If no client got a removed element, it must belong to a client that does not know
//! the result of its call. If there are more such elements than such clients, some were removed
//! twice or for no client.

use super::broken::{Check, broken};
use crate::client::RequestId;
use crate::violation::Invariant;
use quorate_types::{Bytes, LogIndex};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Queues {
    /// Where each element was removed, and the request that returned it.
    taken: BTreeMap<(Bytes, Bytes), (LogIndex, Option<RequestId>)>,
    in_doubt: usize,
    /// Those that no client had received when a split created this shard. They can return here.
    inherited: BTreeSet<(Bytes, Bytes)>,
}

impl Queues {
    /// The state for a shard that is split off now.
    pub(super) fn of_child(&self) -> Queues {
        let unreceived = self
            .taken
            .iter()
            .filter(|(_, (_, receiver))| receiver.is_none())
            .map(|(place, _)| place);
        Queues {
            inherited: unreceived.chain(&self.inherited).cloned().collect(),
            ..Queues::default()
        }
    }

    /// The entry at `index` removes `element` from `queue`.
    pub(super) fn on_taken(&mut self, index: LogIndex, queue: &Bytes, element: Bytes) {
        self.taken.insert((queue.clone(), element), (index, None));
    }

    /// Returns an element to its queue. Fails if a client has already received it or if it was not
    /// removed.
    pub(super) fn on_requeue(&mut self, queue: &Bytes, element: &Bytes) -> bool {
        let place = (queue.clone(), element.clone());
        let is_taken = matches!(self.taken.get(&place), Some((_, None)));
        if is_taken {
            self.taken.remove(&place);
        }
        is_taken || self.inherited.remove(&place)
    }

    /// A transaction has given an element to a router whose client had disconnected.
    pub(super) fn on_undelivered(&mut self, queue: &Bytes, element: &Bytes) {
        let receiver = self
            .taken
            .get_mut(&(queue.clone(), element.clone()))
            .and_then(|(_, receiver)| receiver.take());
        self.in_doubt += usize::from(receiver.is_some());
    }

    /// The result of a call that may have removed an element is unknown.
    pub(super) fn on_doubt(&mut self) {
        self.in_doubt += 1;
    }

    /// A client receives `element`. Its session knew `floor` before and knows `seen` now.
    pub(super) fn on_response(
        &mut self,
        request: RequestId,
        queue: &Bytes,
        element: &Bytes,
        floor: LogIndex,
        seen: LogIndex,
    ) -> Check {
        let description = || {
            format!("{} of {}", String::from_utf8_lossy(element), String::from_utf8_lossy(queue))
        };
        let Some((index, receiver)) = self.taken.get_mut(&(queue.clone(), element.clone())) else {
            let description = format!(
                "Request {request} returned {}, but the log does not contain its removal.",
                description()
            );
            return broken(Invariant::TrueResponses, description);
        };
        if let Some(before) = receiver.replace(request) {
            let description =
                format!("Request {before} and request {request} both returned {}.", description());
            return broken(Invariant::ExactlyOnce, description);
        }
        if *index <= floor || *index > seen {
            let description = format!(
                "Request {request} returned {} between log index {floor} and {seen}, but it was removed at {index}.",
                description()
            );
            return broken(Invariant::TrueResponses, description);
        }
        Ok(())
    }

    /// Checks the final state. `open` clients have not received a response.
    pub(super) fn check_end(&self, open: usize) -> Check {
        let unreceived = || self.taken.iter().filter(|(_, (_, receiver))| receiver.is_none());
        if unreceived().count() <= self.in_doubt + open {
            return Ok(());
        }
        let named = unreceived().map(|((queue, element), (index, _))| {
            format!(
                "{} of {} at {index}",
                String::from_utf8_lossy(element),
                String::from_utf8_lossy(queue)
            )
        });
        let description = format!(
            "No client received {}, but the results of only {} clients are unknown.",
            named.collect::<Vec<_>>().join(", "),
            self.in_doubt + open
        );
        broken(Invariant::ExactlyOnce, description)
    }
}
