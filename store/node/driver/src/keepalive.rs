//! Sends keepalives for executors that are stalled, as [`StallDetector`] describes.
//!
//! This has a thread that does nothing else. It nearly always sleeps, so the system runs it soon even under load.

use crate::clock::Clock;
use crate::peers::PeerSenders;
use quorate_node::{Node, PeerMessage, StallDetector};
use quorate_types::{GroupId, Lock, NodeId, Time};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Duration;

type Keepalives = BTreeMap<NodeId, Vec<(GroupId, PeerMessage)>>;

/// What other threads know about the progress of an executor.
#[derive(Default)]
pub struct Activity {
    /// When its own thread last began a round.
    ran_at: AtomicU64,
    keepalives: Mutex<Arc<Keepalives>>,
}

/// Watches one executor with Raft groups.
#[derive(Clone)]
pub struct StallMonitor {
    detector: StallDetector,
    own: Arc<Activity>,
    /// The executor whose thread reads the messages for all groups. If it is stalled, so are the others.
    reader: Arc<Activity>,
    /// Stalls up to this time were reported.
    reported_until: Time,
}

impl StallMonitor {
    pub fn new(
        now: Time,
        detector: StallDetector,
        own: Arc<Activity>,
        reader: Arc<Activity>,
    ) -> StallMonitor {
        let monitor = StallMonitor { detector, own, reader, reported_until: now };
        monitor.on_own_round();
        monitor
    }

    /// A round begins, on any thread. Returns for how long the executor was stalled since the last one.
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
        Time(self.own.ran_at.load(Ordering::Relaxed)) + self.detector.interval()
    }

    /// Keeps the keepalives of the executor's groups for the next stall.
    pub fn set_keepalives(&self, core: &Node) {
        let mut keepalives = Keepalives::new();
        core.keepalives()
            .for_each(|(to, group, message)| keepalives.entry(to).or_default().push((group, message)));
        let keepalives = Arc::new(keepalives);
        *self.own.keepalives.hold() = keepalives;
    }

    fn ran_at(&self) -> Time {
        Time(self.own.ran_at.load(Ordering::Relaxed).min(self.reader.ran_at.load(Ordering::Relaxed)))
    }

    fn due_keepalives(&self, now: Time) -> Option<Arc<Keepalives>> {
        self.detector.is_stalled(now, self.ran_at()).then(|| self.own.keepalives.hold().clone())
    }
}

/// The executors with Raft groups, and their connections.
pub type Monitors = Arc<Mutex<Vec<(StallMonitor, PeerSenders)>>>;

/// Sends the keepalives of stalled executors through their connections, until it gets `stop`.
pub fn send_keepalives(executors: &Monitors, clock: Clock, stop: &Receiver<()>) {
    let Some(interval) = executors.hold().first().map(|(monitor, _)| monitor.detector.interval()) else {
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
    use super::{Activity, StallDetector, StallMonitor};
    use quorate_types::Time;
    use std::sync::Arc;
    use std::time::Duration;

    #[test]
    fn an_executor_is_stalled_while_the_reader_of_its_messages_is() {
        let ms = Duration::from_millis;
        let at = Time::from_millis;
        let detector = StallDetector::new(ms(50), ms(300));
        let activity = Arc::<Activity>::default();
        let mut reader = StallMonitor::new(at(0), detector, activity.clone(), activity.clone());
        let mut other = StallMonitor::new(at(0), detector, Arc::default(), activity);
        let run = |monitor: &mut StallMonitor, now| {
            let stalled = monitor.begin_round(at(now));
            monitor.on_own_round();
            stalled
        };
        assert_eq!([25, 50, 75].map(|now| run(&mut other, now)), [0, 20, 25].map(ms));
        assert!(other.due_keepalives(at(76)).is_some() && reader.due_keepalives(at(76)).is_some());
        assert_eq!(run(&mut reader, 80), ms(50));
        assert!(other.due_keepalives(at(81)).is_none() && reader.due_keepalives(at(81)).is_none());
        assert_eq!((run(&mut other, 100), other.next_deadline()), (ms(0), at(125)));
    }
}
