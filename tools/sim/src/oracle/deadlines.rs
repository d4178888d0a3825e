//! **Liveness** during the run: every request ends by its deadline.
//!
//! Only a running node can end a request. A node that was paused gets some extra time after it
//! resumes.

use super::broken::{Check, broken};
use crate::client::RequestId;
use crate::violation::Invariant;
use quorate_types::{NodeId, Time};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

/// A node that has not handled any input for this time is paused. The timers of a running node
/// expire more often.
const STILL_AFTER: Duration = Duration::from_secs(1);
/// Extra time after a pause for requests that became due during it.
const WAKING: Duration = Duration::from_secs(1);

/// The start of the current period without a pause, and the last step.
struct ActivePeriod {
    since: Time,
    last: Time,
}

#[derive(Default)]
pub(super) struct Deadlines {
    open: BTreeMap<RequestId, (NodeId, Time)>,
    queue: BinaryHeap<Reverse<(Time, RequestId)>>,
    awake: BTreeMap<NodeId, ActivePeriod>,
}

impl Deadlines {
    pub(super) fn on_request(&mut self, node: NodeId, request: RequestId, due: Time) {
        self.open.insert(request, (node, due));
        self.queue.push(Reverse((due, request)));
    }

    pub(super) fn is_open(&self, request: RequestId) -> bool {
        self.open.contains_key(&request)
    }

    pub(super) fn on_ended(&mut self, request: RequestId) {
        self.open.remove(&request);
    }

    /// Forgets the requests at `node`, because it no longer ends them.
    pub(super) fn on_failed(&mut self, node: NodeId) {
        self.open.retain(|_, (target, _)| *target != node);
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.on_failed(node);
        self.awake.remove(&node);
    }

    /// `node` is paused. It gets some extra time when it resumes.
    pub(super) fn on_paused(&mut self, node: NodeId) {
        self.awake.remove(&node);
    }

    /// `node` has handled an input. Checks the requests that have become due.
    pub(super) fn on_stepped(&mut self, now: Time, node: NodeId) -> Check {
        let awake = self.awake.entry(node).or_insert(ActivePeriod { since: now, last: now });
        if now.since(awake.last) > STILL_AFTER {
            awake.since = now;
        }
        awake.last = now;
        while let Some(Reverse((at, request))) = self.queue.peek().copied()
            && at < now
        {
            self.queue.pop();
            let Some((node, due)) = self.open.get(&request).copied() else { continue };
            match self.awake.get(&node).filter(|awake| now.since(awake.last) <= STILL_AFTER) {
                Some(awake) if awake.since + WAKING < now => return late(now, request, node, due),
                Some(awake) => self.queue.push(Reverse((awake.since + WAKING, request))),
                None => self.queue.push(Reverse((now + WAKING, request))),
            }
        }
        Ok(())
    }

    /// Checks at the end of the run that no request at these nodes is overdue.
    pub(super) fn check_all(&self, now: Time, nodes: &[NodeId]) -> Check {
        let is_late =
            |(_, (node, due)): &(&RequestId, &(NodeId, Time))| *due < now && nodes.contains(node);
        match self.open.iter().find(is_late) {
            Some((request, (node, due))) => late(now, *request, *node, *due),
            None => Ok(()),
        }
    }
}

fn late(now: Time, request: RequestId, node: NodeId, due: Time) -> Check {
    let description =
        format!("Request {request} at node {node} was due by {due} and is still pending at {now}.");
    broken(Invariant::Liveness, description)
}
