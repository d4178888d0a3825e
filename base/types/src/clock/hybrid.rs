//! Hybrid logical clocks: wall-clock time that never runs behind what its owner has seen.

use super::ReplicaId;
use crate::codec::{Codec, DecodeError, Reader};

/// The low bits that count within a millisecond.
const COUNTER_BITS: u32 = 16;
/// The year 4199. No clock issues this time or a later one, so a time beyond it is corrupt.
const END: u64 = 1 << 62;

/// 100 years. Only a broken clock is that far ahead.
const AHEAD_MAX_MS: u64 = 100 * 365 * 24 * 60 * 60 * 1000;

/// When an update was made. Unique, and later than every timestamp that its writer had seen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Timestamp {
    /// 48 bits of milliseconds since 1970, then a 16-bit counter.
    pub time: u64,
    /// The writer; breaks ties between equal times.
    pub replica: ReplicaId,
}

impl Timestamp {
    /// Milliseconds since 1970.
    #[must_use]
    pub fn unix_ms(self) -> i64 {
        (self.time >> COUNTER_BITS) as i64
    }
}

impl Codec for Timestamp {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.time, self.replica).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Timestamp { time: HybridClock::decode_time(input)?, replica: input.read()? })
    }
}

/// Issues the times of timestamps. Source: Kulkarni et al., "Logical physical clocks", with time
/// and counter in one number.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct HybridClock {
    last: u64,
}

impl HybridClock {
    /// A clock that has seen `last`; 0 if nothing.
    #[must_use]
    pub fn new(last: u64) -> Self {
        HybridClock { last }
    }

    /// The newest time that was issued or observed.
    #[must_use]
    pub fn last(self) -> u64 {
        self.last
    }

    /// The time of the next update: `unix_ms`, unless the clock is ahead of that, or `unix_ms` is
    /// beyond the year 4199.
    ///
    /// # Panics
    /// If all times are used up.
    pub fn next(&mut self, unix_ms: i64) -> u64 {
        let wall = u64::try_from(unix_ms).ok().filter(|wall_ms| *wall_ms < END >> COUNTER_BITS);
        self.last = (self.last + 1).max(wall.unwrap_or(0) << COUNTER_BITS);
        assert!(self.last < END, "times last until the year 4199");
        self.last
    }

    /// Reads a time that a clock issued.
    ///
    /// # Errors
    /// [`DecodeError`] if no clock issues such a time. A clock that accepted it could never
    /// advance.
    pub fn decode_time(reader: &mut Reader) -> Result<u64, DecodeError> {
        let time = reader.varint()?;
        if time < END { Ok(time) } else { Err(DecodeError::Invalid { field: "time" }) }
    }

    /// The latest time that other clocks can have issued, if it is `unix_ms` now. A clock that
    /// observed later ones could run out of times.
    #[must_use]
    pub fn latest(unix_ms: i64) -> u64 {
        (u64::try_from(unix_ms).unwrap_or(0).saturating_add(AHEAD_MAX_MS))
            .min(END >> (COUNTER_BITS + 1))
            << COUNTER_BITS
    }

    /// Records that another clock has used `time`, so that later times exceed it.
    pub fn observe(&mut self, time: u64) {
        self.last = self.last.max(time);
    }
}

#[cfg(test)]
mod tests {
    use super::{END, HybridClock, Timestamp};
    use crate::ReplicaId;
    use crate::codec::{Codec, Reader};

    #[test]
    fn time_follows_the_wall_clock_and_never_goes_back() {
        let mut clock = HybridClock::default();
        let first = clock.next(1000);
        assert_eq!(Timestamp { time: first, replica: ReplicaId::default() }.unix_ms(), 1000);
        assert_eq!(clock.next(1000), first + 1, "two updates in one millisecond");
        assert_eq!(clock.next(900), first + 2, "the wall clock was set back");
        clock.observe(5000 << 16);
        assert_eq!(clock.next(1001), (5000 << 16) + 1, "someone else's clock is ahead");
        assert_eq!(clock.next(5001), 5001 << 16);
        assert_eq!(HybridClock::default().next(-5), 1, "before 1970");
        assert_eq!(clock.next(i64::MAX), (5001 << 16) + 1, "the wall clock is damaged");
    }

    #[test]
    fn a_time_that_no_clock_issues_is_refused() {
        let is_read = |time| {
            let mut bytes = Vec::new();
            Timestamp { time, replica: ReplicaId::default() }.encode(&mut bytes);
            Timestamp::decode(&mut Reader::new(bytes.into())).is_ok()
        };
        assert!(is_read(0) && is_read(END - 1));
        assert!(!is_read(END) && !is_read(u64::MAX));
        let mut clock = HybridClock::new(HybridClock::latest(i64::MAX));
        assert!(clock.next(0) < END, "there are times after the latest one");
    }
}
