//! Sends keepalives for executors that are stalled, as [`StallDetector`] describes.
//!
//! This has a thread that does nothing else. It nearly always sleeps, so the system runs it soon
//! even under load.

use crate::clock::Clock;
use crate::replication::peers::PeerSenders;
use quorate_node::{PeerMessage, ShardWorker, StallDetector};
use quorate_types::{GroupId, Lock, NodeId, Time};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Duration;

type Keepalives = BTreeMap<NodeId, Vec<(GroupId, PeerMessage)>>;

/// What other threads know about the progress of an executor.
#[derive(Default)]
struct Activity {
    /// When its own thread last began a round.
    ran_at: AtomicU64,
    keepalives: Mutex<Arc<Keepalives>>,
}

/// Watches one executor with Raft groups.
#[derive(Clone)]
pub struct StallMonitor {
    detector: StallDetector,
    own: Arc<Activity>,
    /// Stalls up to this time were reported.
    reported_until: Time,
}

impl StallMonitor {
    pub fn new(now: Time, detector: StallDetector) -> StallMonitor {
        let monitor = StallMonitor { detector, own: Arc::default(), reported_until: now };
        monitor.on_own_round();
        monitor
    }

    /// A round begins, on any thread. Returns for how long the executor was stalled since the last
    /// one.
    pub fn begin_round(&mut self, now: Time) -> Duration {
        let since = std::mem::replace(&mut self.reported_until, now);
        self.detector.stalled_for(now, since, self.ran_at())
    }

    /// The last round was on the executor's own thread.
    pub fn on_own_round(&self) {
        self.own.ran_at.store(self.reported_until.0, Ordering::Relaxed);
    }

    /// When the executor's own thread must run again.
    pub fn next_deadline(&self) -> Time {
        self.ran_at() + self.detector.interval()
    }

    /// Keeps the keepalives of the executor's groups for the next stall.
    pub fn set_keepalives(&self, core: &ShardWorker) {
        let mut keepalives = Keepalives::new();
        core.keepalives().for_each(|(to, group, message)| {
            keepalives.entry(to).or_default().push((group, message));
        });
        let keepalives = Arc::new(keepalives);
        *self.own.keepalives.hold() = keepalives;
    }

    fn ran_at(&self) -> Time {
        Time(self.own.ran_at.load(Ordering::Relaxed))
    }

    fn due_keepalives(&self, now: Time) -> Option<Arc<Keepalives>> {
        self.detector.is_stalled(now, self.ran_at()).then(|| self.own.keepalives.hold().clone())
    }
}

/// The executors with Raft groups, and their connections.
pub type Monitors = Arc<Mutex<Vec<(StallMonitor, PeerSenders)>>>;

/// Sends the keepalives of stalled executors through their connections, until it gets `stop`.
pub fn send_keepalives(executors: &Monitors, clock: Clock, stop: &Receiver<()>) {
    let Some(interval) = executors.hold().first().map(|(monitor, _)| monitor.detector.interval())
    else {
        return;
    };
    while stop.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        for (monitor, senders) in executors.hold().iter() {
            let Some(keepalives) = monitor.due_keepalives(clock.now()) else { continue };
            keepalives.iter().for_each(|(to, messages)| senders.send_all_now(*to, messages));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{StallDetector, StallMonitor};
    use quorate_types::Time;
    use std::time::Duration;

    #[test]
    fn an_executor_is_stalled_until_its_own_thread_reads_its_messages() {
        let ms = Duration::from_millis;
        let at = Time::from_millis;
        let mut monitor = StallMonitor::new(at(0), StallDetector::new(ms(50), ms(300)));
        assert_eq!([25, 50, 75].map(|now| monitor.begin_round(at(now))), [0, 20, 25].map(ms));
        assert!(monitor.due_keepalives(at(76)).is_some());
        monitor.on_own_round();
        assert!(monitor.due_keepalives(at(76)).is_none());
        assert_eq!(monitor.next_deadline(), at(100));
    }
}
