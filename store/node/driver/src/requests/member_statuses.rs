//! Lets front ends exchange statuses with the other members, and announce a shutdown. The messages
//! are in [`monitoring`](crate::observe::monitoring).

use crate::observe::monitoring::{Message, STATUS_LIFETIME, StatusSource};
use crate::runtime::handle::Handle;
use crate::runtime::inbox::Event;
use quorate_node::PeerMessage;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_types::{Bytes, Lock, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a node waits for the statuses of the others.
const STATUS_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a node that shuts down waits until the others know it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(300);

impl Handle {
    /// Sets the status that other members get from this node in the next seconds.
    pub fn publish_status(&self, source: StatusSource) {
        self.inner.shared.monitoring.state.hold().own = Some((self.inner.clock.now(), source));
    }

    /// Requests the published statuses of the other members. It needs neither a leader nor a
    /// majority. It does not wait for members that the failure detector suspects, or that did not
    /// respond last time.
    pub async fn member_statuses(&self) -> Vec<Bytes> {
        let monitoring = &self.inner.shared.monitoring;
        let mut awaited = self.responding_members();
        let others: BTreeSet<NodeId> = self.member_health().into_keys().collect();
        let late = std::mem::replace(&mut monitoring.state.hold().requested, others.clone());
        awaited.retain(|id| !late.contains(id));

        self.send_to(&others, Message::StatusRequest);
        monitoring.wait(STATUS_TIMEOUT, |state| state.requested.is_disjoint(&awaited)).await;

        let now = self.inner.clock.now();
        let state = monitoring.state.hold();
        let is_usable =
            |(at, status): &&(Time, Bytes)| now.since(*at) < STATUS_LIFETIME && !status.is_empty();
        state.received.values().filter(is_usable).map(|(_, status)| status.clone()).collect()
    }

    /// Informs the other members that this node shuts down cleanly, so that they do not report it
    /// as a failure. Does nothing after a failure, or a second time.
    pub async fn announce_shutdown(&self) {
        let monitoring = &self.inner.shared.monitoring;
        let has_failed = self.inner.shared.failure.borrow().is_some();
        if has_failed || std::mem::replace(&mut monitoring.state.hold().is_shutting_down, true) {
            return;
        }

        self.send_to(&self.member_health().into_keys().collect(), Message::ShuttingDown);
        let awaited = self.responding_members();
        monitoring.wait(SHUTDOWN_TIMEOUT, |state| state.informed.is_superset(&awaited)).await;
    }

    /// The members that have announced a shutdown and are not back, with the time since then.
    #[must_use]
    pub fn member_shutdowns(&self) -> BTreeMap<NodeId, Duration> {
        let now = self.inner.clock.now();
        let state = self.inner.shared.monitoring.state.hold();
        state.shutdowns.iter().map(|(id, shutdown)| (*id, now.since(shutdown.at))).collect()
    }

    /// The other members that the failure detector does not suspect.
    pub(crate) fn responding_members(&self) -> BTreeSet<NodeId> {
        let liveness = self.liveness();
        self.member_health().into_keys().filter(|id| liveness.responds(*id)).collect()
    }

    /// Sends a message through the executor of the default keyspace. It may be lost.
    pub(crate) fn send_to(&self, members: &BTreeSet<NodeId>, message: Message) {
        let message = PeerMessage::from(message);
        let messages = members.iter().map(|to| (*to, DEFAULT_GROUP, message.clone())).collect();
        self.default_keyspace().first_shard().inbox.complete_while_busy(Event::Send(messages));
    }
}
