//! The wall-clock time, which clients use for absolute times. It is not part of the state.

use crate::databases::entry::UnixMs;

/// How far the time that scripts read can be ahead of the clock.
const TIME_LEAD_MAX_US: i64 = 1_000_000;

#[derive(Clone, Default, Debug)]
pub(crate) struct WallClock {
    /// How far it is ahead of the time that commands are evaluated with.
    ahead_ms: i64,
    /// The earliest time that no script has read yet, in microseconds since 1970.
    unread_us: i64,
}

/// The time of all dry runs of one attempt. Otherwise, a script that writes the time would never
/// repeat its commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FrozenClock {
    pub(crate) now_ms: i64,
    /// What `TIME` returns first.
    pub(crate) time_us: i64,
}

impl WallClock {
    /// Reserves a few readings, which no other script gets.
    pub(crate) fn freeze(&mut self, now: UnixMs) -> FrozenClock {
        const READINGS: i64 = 16;
        let time_us = self.read_us(now);
        self.unread_us = time_us.saturating_add(READINGS);
        FrozenClock { now_ms: now.0, time_us }
    }

    /// Sets the next reading, and returns the previous one.
    pub(crate) fn replace_next(&mut self, time_us: i64) -> i64 {
        std::mem::replace(&mut self.unread_us, time_us)
    }

    pub(crate) fn set_ahead(&mut self, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
    }

    pub(crate) fn ahead_ms(&self) -> i64 {
        self.ahead_ms
    }

    /// The time for a script, in microseconds. Scripts that are executed together would all read
    /// the same one. But they use it to make ids, and members of sorted sets. So each of them reads
    /// a later one.
    pub(crate) fn read_us(&mut self, now: UnixMs) -> i64 {
        let now_us = now.0.saturating_add(self.ahead_ms).saturating_mul(1000);
        // If the clock was set back, the time for scripts is set back, too.
        let is_near = (0..TIME_LEAD_MAX_US).contains(&self.unread_us.saturating_sub(now_us));
        let time_us = if is_near { self.unread_us } else { now_us };
        self.unread_us = time_us.saturating_add(1);
        time_us
    }
}

#[cfg(test)]
mod tests {
    use super::{TIME_LEAD_MAX_US, UnixMs, WallClock};

    #[test]
    fn no_script_reads_the_time_of_another_one() {
        let mut clock = WallClock::default();
        let now = UnixMs(1_700_000_000_000);
        let now_us = 1_700_000_000_000_000;
        assert_eq!([now; 3].map(|now| clock.read_us(now)), [now_us, now_us + 1, now_us + 2]);
        clock.set_ahead(-TIME_LEAD_MAX_US / 1000);
        assert_eq!(
            clock.read_us(now),
            now_us - TIME_LEAD_MAX_US,
            "a clock that was set back is followed"
        );
    }
}
