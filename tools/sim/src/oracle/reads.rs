//! **Fresh reads:** a linearizable read returns everything that was known before the read started
//! (Raft §8; dissertation §6.4). A read with bounded staleness misses only changes that are newer
//! than its limit.
//!
//! An entry that any node has applied is committed, so the index of a later read must include it.
//! This is stricter than what clients can observe, and detects stale reads even if no client could
//! notice.

use super::broken::{Check, broken};
use crate::client::RequestId;
use crate::violation::Invariant;
use quorate_types::{LogIndex, NodeId};
use std::collections::BTreeMap;

struct OpenRequest {
    node: NodeId,
    floor: LogIndex,
}

#[derive(Default)]
pub(super) struct Reads {
    open: BTreeMap<RequestId, OpenRequest>,
}

impl Reads {
    /// A client sends a read that must include everything up to `floor`.
    pub(super) fn on_request(&mut self, node: NodeId, request: RequestId, floor: LogIndex) {
        self.open.insert(request, OpenRequest { node, floor });
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.open.retain(|_, open| open.node != node);
    }

    pub(super) fn on_failed(&mut self, request: RequestId) {
        self.open.remove(&request);
    }

    /// A read is served from a view at `index`.
    pub(super) fn on_read(&mut self, request: RequestId, index: LogIndex) -> Check {
        let Some(OpenRequest { node, floor }) = self.open.remove(&request) else {
            let description = format!(
                "Read {request} is served at log index {index}, but it has already ended or never existed."
            );
            return broken(Invariant::TrueResponses, description);
        };
        if index < floor {
            let description = format!(
                "Read {request} at node {node} is served at log index {index}, but a node had already applied {floor} when the read started."
            );
            return broken(Invariant::FreshReads, description);
        }
        Ok(())
    }
}
