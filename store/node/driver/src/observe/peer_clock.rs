//! Determines the age of messages from peers.
//!
//! **Problem:** after a partition, a message can arrive that was in the buffers of TCP for seconds.
//! The receiver must know that, because clients no longer wait for the requests in it. But times of
//! different machines cannot be compared.
//!
//! **Idea:** each frame contains the time of both nodes. The sender knows the receiver's time from
//! the last frame that it got, and adds the time that has passed since. So the receiver compares
//! two times of its own clock.
//!
//! **Invariant:** a message never appears younger than it is, except for the drift of the clocks
//! since that frame.

use quorate_types::Time;
use std::sync::atomic::{AtomicI64, Ordering};

/// When a message was sent.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Sent {
    /// The time on the sender's clock.
    pub at: Time,
    /// The time on the receiver's clock, as estimated by the sender. 0 if it has received nothing
    /// from there.
    pub receiver_time: Time,
}

/// The difference between a peer's clock and the one of this node, in nanoseconds.
pub struct PeerClock(AtomicI64);

const UNKNOWN: i64 = i64::MIN;

impl Default for PeerClock {
    fn default() -> Self {
        PeerClock(AtomicI64::new(UNKNOWN))
    }
}

impl PeerClock {
    /// The timestamps for a message that is sent to the peer `now`.
    pub fn on_send(&self, now: Time) -> Sent {
        let receiver_time = match self.0.load(Ordering::Relaxed) {
            UNKNOWN => Time(0),
            ahead_ns => Time(now.0.saturating_add_signed(ahead_ns)),
        };
        Sent { at: now, receiver_time }
    }

    /// An urgent message has arrived from the peer. Other messages may have waited in its queue, so
    /// only these set the clock.
    pub fn on_urgent(&self, now: Time, sent: Sent) {
        self.0
            .store(sent.at.0.cast_signed().saturating_sub(now.0.cast_signed()), Ordering::Relaxed);
    }
}

impl Sent {
    /// The time when the message was sent, on the clock of the receiver, which shows `now`.
    pub fn on_receivers_clock(self, now: Time) -> Time {
        // A receiver that has restarted has a new clock, but it gets no messages from before.
        if self.receiver_time == Time(0) { now } else { self.receiver_time.min(now) }
    }

    /// The earliest time when the message can have been sent, on the clock of the receiver, which
    /// shows `now`.
    pub fn earliest(self, now: Time) -> Time {
        // A sender that estimates a later time means the clock of an earlier start of the receiver.
        if self.receiver_time > now { Time(0) } else { self.receiver_time }
    }
}

#[cfg(test)]
mod tests {
    use super::PeerClock;
    use quorate_types::Time;

    #[test]
    fn a_delayed_message_is_old_on_the_clock_of_its_receiver() {
        // Node a started 90 s before node b.
        let a = PeerClock::default();
        let b = PeerClock::default();
        let on_a = |s: u64| Time::from_millis(1000 * (s + 90));
        let on_b = |s: u64| Time::from_millis(1000 * s);
        let unknown = a.on_send(on_a(1));
        assert_eq!(unknown.on_receivers_clock(on_b(7)), on_b(7));
        b.on_urgent(on_b(1), unknown);
        a.on_urgent(on_a(2), b.on_send(on_b(2)));
        for (sent, arrives) in [(3, 3), (4, 10), (5, 10)] {
            assert_eq!(a.on_send(on_a(sent)).on_receivers_clock(on_b(arrives)), on_b(sent));
            assert_eq!(b.on_send(on_b(sent)).on_receivers_clock(on_a(arrives)), on_a(sent));
        }
        // After a restart, the clock of b starts again.
        assert_eq!(a.on_send(on_a(20)).on_receivers_clock(on_b(1)), on_b(1));
    }
}
