//! What members exchange for operators: their history, their status, that they shut down, and
//! forced recoveries.
//!
//! **Problem:** an operator reaches one node and wants to know the state of all, most of all when
//! there is no leader.
//!
//! **Idea:** a front end publishes the status of its node, as bytes that this crate does not read.
//! A node requests the statuses of the others only while somebody wants to see them.
//!
//! **Invariant:** each of these messages may be lost.

use crate::observe::history::Resolution;
use crate::observe::recovery_report::RecoveryReport;
use quorate_node::PeerMessage;
use quorate_node::forced_recovery::Order;
use quorate_types::codec::Codec;
use quorate_types::{Bytes, Lock, NodeId, Time, layout};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// An older status is neither sent nor used.
pub const STATUS_LIFETIME: Duration = Duration::from_secs(3);
/// A shutdown is reported for this long after the member is back, because the failure detector
/// needs a moment.
const SHUTDOWN_KEPT_FOR: Duration = Duration::from_secs(3);

/// The body of [`PeerMessage::Monitoring`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Requests the samples after this Unix time, in seconds.
    HistoryRequest {
        resolution: Resolution,
        after_s: u64,
    },
    History {
        resolution: Resolution,
        samples: Bytes,
    },
    StatusRequest,
    /// Empty if the sender has no recent status.
    Status {
        status: Bytes,
    },
    ShuttingDown,
    ShutdownNoted,
    /// The sender has just connected, and is not shutting down.
    Running,
    /// Requests a [`Message::RecoveryReport`] with the same random number.
    RecoverySurvey {
        survey: u64,
        lists_prepared: bool,
    },
    RecoveryReport {
        survey: u64,
        report: RecoveryReport,
    },
    Recover {
        order: Order,
    },
    /// Requests a pass over all data.
    Scrub {
        request: u64,
    },
}

layout! {
    enum Message: "monitoring message kind" {
        1 = HistoryRequest { resolution, after_s },
        2 = History { resolution, samples },
        3 = StatusRequest,
        4 = Status { status },
        5 = ShuttingDown,
        6 = ShutdownNoted,
        7 = Running,
        16 = RecoverySurvey { survey, lists_prepared },
        17 = RecoveryReport { survey, report },
        18 = Recover { order },
        19 = Scrub { request },
    }
}

impl From<Message> for PeerMessage {
    fn from(message: Message) -> PeerMessage {
        let mut body = Vec::new();
        message.encode(&mut body);
        PeerMessage::Monitoring { body: body.into() }
    }
}

/// Returns an encoded status. It is called only if another member requests it.
pub type StatusSource = Arc<dyn Fn() -> Bytes + Send + Sync>;

#[derive(Default)]
pub struct Monitoring {
    pub state: Mutex<Exchanged>,
    /// Held during a survey, in which this node collects a [`RecoveryReport`] from each member.
    pub surveying: tokio::sync::Mutex<()>,
    /// Wakes [`Monitoring::wait`] after a message has changed `state`.
    changed: watch::Sender<()>,
}

/// What this node has published, requested and received.
#[derive(Default)]
pub struct Exchanged {
    /// The status of this node, and when it was published.
    pub own: Option<(Time, StatusSource)>,
    /// The last status of each other member, and when it arrived.
    pub received: BTreeMap<NodeId, (Time, Bytes)>,
    /// The members that have not responded to the last request for their status.
    pub requested: BTreeSet<NodeId>,
    pub shutdowns: BTreeMap<NodeId, Shutdown>,
    pub is_shutting_down: bool,
    /// The members that know that this node shuts down.
    pub informed: BTreeSet<NodeId>,
    /// The number of the current survey, and its reports so far.
    pub survey: Option<(u64, BTreeMap<NodeId, RecoveryReport>)>,
}

/// The announced shutdown of another member.
pub struct Shutdown {
    pub at: Time,
    /// When the member has reported that it runs again.
    back_at: Option<Time>,
}

impl Monitoring {
    /// Handles a message that needs no other part of the node. Returns the response.
    pub fn on_message(&self, now: Time, from: NodeId, message: Message) -> Option<Message> {
        let mut state = self.state.hold();

        match message {
            Message::StatusRequest => {
                let own = state.own.clone().filter(|(at, _)| now.since(*at) < STATUS_LIFETIME);
                // The source is code of a front end, so it must not run under this lock.
                drop(state);
                return Some(Message::Status {
                    status: own.map(|(_, source)| source()).unwrap_or_default(),
                });
            }
            Message::ShuttingDown => {
                state.shutdowns.insert(from, Shutdown { at: now, back_at: None });
                return Some(Message::ShutdownNoted);
            }
            Message::Status { status } => {
                state.requested.remove(&from);
                state.received.insert(from, (now, status));
            }
            Message::ShutdownNoted => {
                state.informed.insert(from);
            }
            Message::Running => {
                state.requested.remove(&from);
                if let Some(shutdown) = state.shutdowns.get_mut(&from) {
                    shutdown.back_at.get_or_insert(now);
                }
            }
            Message::RecoveryReport { survey, report } => {
                // A late report for an earlier survey is dropped.
                if let Some((_, reports)) =
                    state.survey.as_mut().filter(|(current, _)| *current == survey)
                {
                    reports.insert(from, report);
                }
            }
            // These need other parts of the node, so the executor handles them.
            Message::RecoverySurvey { .. }
            | Message::Recover { .. }
            | Message::Scrub { .. }
            | Message::HistoryRequest { .. }
            | Message::History { .. } => {}
        }

        drop(state);
        self.changed.send_replace(());
        None
    }

    /// Drops what is too old, or about nodes that are not `members`.
    pub fn forget(&self, now: Time, members: &[NodeId]) {
        let mut state = self.state.hold();
        state.received.retain(|_, (at, _)| now.since(*at) < STATUS_LIFETIME);
        state.requested.retain(|id| members.contains(id));
        state.shutdowns.retain(|id, shutdown| {
            members.contains(id)
                && shutdown.back_at.is_none_or(|at| now.since(at) < SHUTDOWN_KEPT_FOR)
        });
    }

    pub fn is_shutting_down(&self) -> bool {
        self.state.hold().is_shutting_down
    }

    /// Waits until `is_done`, but no longer than `timeout`.
    pub async fn wait(&self, timeout: Duration, is_done: impl Fn(&Exchanged) -> bool) {
        let mut changed = self.changed.subscribe();
        if is_done(&self.state.hold()) {
            return;
        }
        let done =
            async { while changed.changed().await.is_ok() && !is_done(&self.state.hold()) {} };
        let _ = tokio::time::timeout(timeout, done).await;
    }
}

#[cfg(test)]
mod tests {
    use super::{Message, Monitoring, SHUTDOWN_KEPT_FOR, STATUS_LIFETIME};
    use quorate_types::{Bytes, Lock, NodeId, Time};
    use std::sync::Arc;

    const PEER: NodeId = NodeId(2);

    #[test]
    fn an_old_status_is_not_sent() {
        let monitoring = Monitoring::default();
        let check = |now, expect: &'static str| {
            let response = monitoring.on_message(now, PEER, Message::StatusRequest);
            assert_eq!(response, Some(Message::Status { status: expect.into() }));
        };
        check(Time(1), "");
        monitoring.state.hold().own = Some((Time(1), Arc::new(|| Bytes::from("fine"))));
        check(Time(2), "fine");
        check(Time(1) + STATUS_LIFETIME, "");
    }

    #[test]
    fn a_shutdown_is_remembered_until_the_member_is_back_or_removed() {
        let monitoring = Monitoring::default();
        let later = Time(1) + 100 * SHUTDOWN_KEPT_FOR;
        let is_known = |now, members: &[NodeId]| {
            monitoring.forget(now, members);
            monitoring.state.hold().shutdowns.contains_key(&PEER)
        };
        assert_eq!(
            monitoring.on_message(Time(1), PEER, Message::ShuttingDown),
            Some(Message::ShutdownNoted)
        );
        assert!(is_known(later, &[PEER]));
        monitoring.on_message(later, PEER, Message::Running);
        assert!(is_known(later, &[PEER]) && !is_known(later + SHUTDOWN_KEPT_FOR, &[PEER]));
        monitoring.on_message(later, PEER, Message::ShuttingDown);
        assert!(!is_known(later, &[]));
    }
}
