//! Tells a busy node from a dead one.
//!
//! **Problem:** on a busy machine, a thread can wait for a processor for longer than an election
//! timeout. Meanwhile it sends no heartbeats, and reads none. So its followers elect other leaders,
//! and it believes that its own leaders are dead. These elections add to the load.
//!
//! **Idea:** a thread that runs groups or reads their messages runs at a short interval. If it is
//! late, it is *stalled*. Then another thread, which does nothing else, sends
//! [keepalives](crate::ShardWorker::keepalives). Afterwards,
//! [`Input::Stalled`](crate::Input::Stalled) takes the stall out of the timeouts. A node that has
//! crashed sends nothing, so it is replaced as fast as ever.
//!
//! **Invariant:** the start of each wait counts as time, and so does everything beyond a limit. So
//! a node that is always late still notices failures, and one that hangs loses its leaderships.

use quorate_types::Time;
use std::time::Duration;

/// A stall lasts at most this many of the longest election timeouts.
const ELECTION_TIMEOUTS_MAX: u32 = 5;

/// Decides when a thread is stalled.
#[derive(Clone, Copy, Debug)]
pub struct StallDetector {
    interval: Duration,
    longest: Duration,
}

impl StallDetector {
    #[must_use]
    pub fn new(heartbeat_interval: Duration, election_timeout_max: Duration) -> StallDetector {
        StallDetector {
            interval: heartbeat_interval / 2,
            longest: election_timeout_max * ELECTION_TIMEOUTS_MAX,
        }
    }

    /// A thread must run at least this often. Keepalives are sent at the same interval.
    #[must_use]
    pub fn interval(&self) -> Duration {
        self.interval
    }

    /// Whether a thread that last ran at `ran_at` is stalled now, but does not hang yet.
    #[must_use]
    pub fn is_stalled(&self, now: Time, ran_at: Time) -> bool {
        (self.begins_at(ran_at)..ran_at + self.longest).contains(&now)
    }

    /// For how long between `since` and `now` such a thread was stalled.
    #[must_use]
    pub fn stalled_for(&self, now: Time, since: Time, ran_at: Time) -> Duration {
        now.min(ran_at + self.longest).since(since.max(self.begins_at(ran_at)))
    }

    /// Timers are always a little late.
    fn begins_at(&self, ran_at: Time) -> Time {
        ran_at + (self.interval + self.interval / 5)
    }
}

#[cfg(test)]
mod tests {
    use super::StallDetector;
    use quorate_types::Time;
    use std::time::Duration;

    #[test]
    fn a_stall_begins_when_a_thread_is_late_and_ends_when_it_hangs() {
        let ms = Duration::from_millis;
        let at = Time::from_millis;
        let detector = StallDetector::new(ms(50), ms(300));
        let ran_at = at(1_000);
        let is_stalled =
            [999, 1_029, 1_030, 2_499, 2_500].map(|now| detector.is_stalled(at(now), ran_at));
        assert_eq!(is_stalled, [false, false, true, true, false]);
        let check = |since, now, expect| {
            assert_eq!(detector.stalled_for(at(now), at(since), ran_at), ms(expect));
        };
        check(1_000, 1_025, 0);
        check(1_000, 1_400, 370);
        check(1_300, 1_400, 100);
        check(1_000, 9_000, 1_470);
        check(2_500, 9_000, 0);
    }
}
