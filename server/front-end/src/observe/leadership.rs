//! Observes the leaders of a group: how often they change, and whether there has been none for too
//! long.

use crate::flag::Flag;
use quorate_driver::Timing;
use quorate_node::ShardStatus;
use quorate_types::NodeId;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::watch;

/// Streams that require a leader end after this number of failed elections.
const TIMEOUT_ELECTIONS: u32 = 3;

/// A task updates it with [`Leadership::follow`].
pub struct Leadership {
    since: Instant,
    changes: AtomicU64,
    /// In microseconds since `since`; 0 without a change.
    last_change_us: AtomicU64,
    leaderless: watch::Sender<bool>,
}

impl Leadership {
    pub fn new() -> Self {
        Leadership {
            since: Instant::now(),
            changes: AtomicU64::new(0),
            last_change_us: AtomicU64::new(0),
            leaderless: watch::Sender::new(false),
        }
    }

    /// How many leader changes were seen.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Whether the leader changed since `moment`.
    pub(crate) fn changed_since(&self, moment: Instant) -> bool {
        let moment = moment.saturating_duration_since(self.since);
        let last = self.last_change_us.load(Ordering::Relaxed);
        last > 0 && u128::from(last) >= moment.as_micros()
    }

    /// True when there has been no leader for three election timeouts; false when there is one
    /// again. After a start, the first leader has as much time as a request.
    pub(crate) fn leaderless(&self) -> Flag {
        Flag::of(&self.leaderless)
    }

    /// Observes a group until its node stops.
    pub(crate) async fn follow(&self, mut status: watch::Receiver<ShardStatus>, timing: &Timing) {
        let mut leader = status.borrow_and_update().leader;
        let mut timeout = timing.request_timeout();
        loop {
            if leader.is_some() {
                timeout = TIMEOUT_ELECTIONS * timing.election_max;
            }
            let changed = if leader.is_none() && !*self.leaderless.borrow() {
                tokio::time::timeout(timeout, next_leader(&mut status, leader)).await
            } else {
                Ok(next_leader(&mut status, leader).await)
            };
            match changed {
                Ok(Some(next)) => {
                    self.note(next);
                    leader = next;
                }
                Ok(None) => return,
                Err(_) => {
                    self.leaderless.send_replace(true);
                }
            }
        }
    }

    fn note(&self, leader: Option<NodeId>) {
        let since_us = u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last_change_us.store(since_us.max(1), Ordering::Relaxed);
        if leader.is_some() {
            self.changes.fetch_add(1, Ordering::Relaxed);
            self.leaderless.send_replace(false);
        }
    }
}

/// Waits until the leader differs from `leader`; `None` if the node stops.
async fn next_leader(
    status: &mut watch::Receiver<ShardStatus>,
    leader: Option<NodeId>,
) -> Option<Option<NodeId>> {
    let status = status.wait_for(|status| status.leader != leader).await.ok()?;
    Some(status.leader)
}

#[cfg(test)]
mod tests {
    use super::{Leadership, Timing};
    use quorate_consensus::raft::{Configuration, Role};
    use quorate_node::ShardStatus;
    use quorate_types::{GroupId, LogIndex, NodeId, Term};
    use std::sync::Arc;
    use std::time::{Duration, Instant};
    use tokio::sync::watch;

    fn led_by(leader: Option<NodeId>) -> ShardStatus {
        ShardStatus {
            group: GroupId(1),
            role: Some(Role::Follower),
            term: Term(1),
            leader,
            last_index: LogIndex(0),
            commit: LogIndex(0),
            applied: LogIndex(0),
            pending_requests: 0,
            agreed: LogIndex(0),
            members: Configuration::default(),
            caught_up: Vec::new(),
            followers: Vec::new(),
            resigned: Vec::new(),
            damage: None,
            is_paused: false,
            refuses_copy: false,
            catching_up: Vec::new(),
            recovery: None,
        }
    }

    #[tokio::test]
    async fn a_missing_leader_is_noticed_and_so_is_a_new_one() {
        let status = watch::Sender::new(led_by(Some(NodeId(1))));
        let leadership = Arc::new(Leadership::new());
        let following = leadership.clone();
        let receiver = status.subscribe();
        let timing = Timing { election_max: Duration::from_millis(5), ..Timing::default() };
        let task = tokio::spawn(async move { following.follow(receiver, &timing).await });
        let start = Instant::now();
        assert!(!leadership.changed_since(start));
        let mut leaderless = leadership.leaderless();
        tokio::task::yield_now().await;
        status.send_replace(led_by(None));
        leaderless.raised().await;
        assert!(start.elapsed() >= Duration::from_millis(15));
        assert!(leadership.changed_since(start) && leadership.changes() == 0);
        status.send_replace(led_by(Some(NodeId(2))));
        leaderless.lowered().await;
        assert_eq!(leadership.changes(), 1);
        drop(status);
        task.await.unwrap();
    }
}
