//! **Exactly once:** a request is applied at most once, and never if the response said that it
//! failed. **Correct responses:** a response contains the log index, revision and result of its
//! request. The Raft paper requires both from clients and servers together (Raft §8; dissertation
//! §6.3).
//!
//! A request that starts after an entry was applied gets a later log index. This is one half of
//! linearizability; `reads` checks the other half.

use super::broken::{Check, broken};
use super::machine::AppliedEntry;
use crate::client::RequestId;
use crate::violation::Invariant;
use quorate_kv::Envelope;
use quorate_node::WriteResult;
use quorate_types::{LogIndex, NO_WAITER, NodeId, RequestFailure, Time};
use std::collections::BTreeMap;

/// The result of a request for its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Responded,
    /// The response said that the request had no effect.
    Undone(RequestFailure),
    /// The response said that the request may have had an effect, or the node crashed.
    Unknown,
}

struct OpenRequest {
    at: Time,
    envelope: Envelope,
    /// The last log index that any node had applied when the request started.
    floor: LogIndex,
    end: Option<End>,
}

#[derive(Default)]
pub(super) struct Requests {
    open: BTreeMap<RequestId, OpenRequest>,
    placed: BTreeMap<RequestId, LogIndex>,
    /// The last log index in any response.
    known: LogIndex,
}

impl Requests {
    pub(super) fn known(&self) -> LogIndex {
        self.known
    }

    /// When the client sent the request. `None` for commands that no client sent.
    pub(super) fn requested_at(&self, request: RequestId) -> Option<Time> {
        self.open.get(&request).map(|open| open.at)
    }

    pub(super) fn on_request(&mut self, now: Time, envelope: &Envelope, floor: LogIndex) {
        let open = OpenRequest { at: now, envelope: envelope.clone(), floor, end: None };
        self.open.insert(envelope.id.sequence, open);
    }

    /// A node is the first to apply this entry.
    pub(super) fn on_placed(&mut self, index: LogIndex, envelope: &Envelope) -> Check {
        let request = envelope.id.sequence;
        if request == NO_WAITER {
            return Ok(());
        }
        let Some(open) = self.open.get(&request) else {
            let description =
                format!("Entry {index} contains request {request}, which no client sent.");
            return broken(Invariant::ExactlyOnce, description);
        };
        if let Some(before) = self.placed.insert(request, index) {
            let description = format!(
                "Request {request} was applied twice: at log index {before} and at log index {index}."
            );
            return broken(Invariant::ExactlyOnce, description);
        }
        if let Some(End::Undone(failure)) = open.end {
            let description = format!(
                "Request {request} is applied at log index {index}, but its client got the response {failure:?}."
            );
            return broken(Invariant::ExactlyOnce, description);
        }
        let as_sent = Envelope { log_time_ns: 0, unix_ms: None, ..envelope.clone() };
        if as_sent != open.envelope {
            let description = format!(
                "Request {request} was sent as {:?}, but entry {index} contains {as_sent:?}.",
                open.envelope
            );
            return broken(Invariant::ExactlyOnce, description);
        }
        if index <= open.floor {
            let description = format!(
                "Request {request} is applied at log index {index}, but entry {} had already been applied when the request started.",
                open.floor
            );
            return broken(Invariant::TrueResponses, description);
        }
        Ok(())
    }

    /// `node` responds to a request. `placed` is the entry at the log index in the response. A
    /// state machine that applies an entry again after a crash responds again.
    pub(super) fn on_write_response(
        &mut self,
        node: NodeId,
        request: RequestId,
        response: &WriteResult,
        placed: Option<&AppliedEntry>,
    ) -> Check {
        let index = response.index;
        let wrong = |description: String| broken(Invariant::TrueResponses, description);

        let Some(open) = self.open.get_mut(&request) else {
            return wrong(format!(
                "Node {node} responds to request {request}, which no client sent."
            ));
        };
        let origin = open.envelope.id.origin;
        if origin != node {
            return wrong(format!(
                "Node {node} responds to request {request}, which was sent to node {origin}."
            ));
        }
        if let Some(End::Undone(failure)) = open.end {
            return wrong(format!(
                "Request {request} succeeds after its client got the response {failure:?}."
            ));
        }

        let at = self.placed.get(&request);
        let Some(placed) = placed.filter(|_| at == Some(&index)) else {
            return wrong(format!(
                "The response to request {request} contains log index {index}, but the entry is at {at:?}."
            ));
        };

        let newest = (response.term, response.revision);
        let was = (placed.entry().term, placed.revision);
        if newest != was {
            return wrong(format!(
                "The response to request {request} at log index {index} contains term {} and revision {}, but they are {} and {}.",
                newest.0, newest.1, was.0, was.1
            ));
        }
        if response.outcome != placed.outcome {
            return wrong(format!(
                "The response to request {request} at log index {index} is {:?}, but the result was {:?}.",
                response.outcome, placed.outcome
            ));
        }

        if open.end.is_none() {
            open.end = Some(End::Responded);
            self.known = self.known.max(index);
        }
        Ok(())
    }

    /// A request has failed.
    pub(super) fn on_failed(&mut self, request: RequestId, failure: RequestFailure) -> Check {
        let Some(open) = self.open.get_mut(&request) else { return Ok(()) };
        let is_undone = !failure.may_be_done();
        if let Some(index) = self.placed.get(&request).filter(|_| is_undone) {
            let description = format!(
                "Request {request} was applied at log index {index}, but its client gets the response {failure:?}."
            );
            return broken(Invariant::ExactlyOnce, description);
        }
        match open.end {
            None => open.end = Some(if is_undone { End::Undone(failure) } else { End::Unknown }),
            // The node timed out before it received the response of its state machine, or it is
            // down.
            Some(End::Responded | End::Unknown) if !is_undone => {}
            Some(end) => {
                let description = format!(
                    "Request {request} already ended as {end:?}, but then fails with {failure:?}."
                );
                return broken(Invariant::TrueResponses, description);
            }
        }
        Ok(())
    }

    /// `node` has crashed. Its clients get no more responses.
    pub(super) fn on_crashed(&mut self, node: NodeId) {
        let of_node =
            |open: &&mut OpenRequest| open.envelope.id.origin == node && open.end.is_none();
        for open in self.open.values_mut().filter(of_node) {
            open.end = Some(End::Unknown);
        }
    }
}
