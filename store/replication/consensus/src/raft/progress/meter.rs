//! Measures how fast a member catches up.

use quorate_types::Time;
use std::time::Duration;

/// Exists from the first snapshot or read from disk until the member has all committed entries.
#[derive(Clone, Default, Debug)]
pub(super) struct Meter {
    pub(super) received_bytes: u64,
    /// The start of the current measurement: its time, `received_bytes`, and what the leader had
    /// appended.
    start: Option<(Time, u64, u64)>,
    /// The bytes per second that were received and appended in the last measurement.
    pub(super) rates: Option<(u64, u64)>,
}

impl Meter {
    /// Ends the current measurement if it has lasted for `interval`.
    pub(super) fn measure(&mut self, now: Time, interval: Duration, appended_bytes: u64) {
        let present = (now, self.received_bytes, appended_bytes);
        let (since, received, appended) = *self.start.get_or_insert(present);
        if now.since(since) >= interval {
            let elapsed_ms = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX).max(1);
            let rate = |bytes: u64| bytes * 1_000 / elapsed_ms;
            self.rates =
                Some((rate(self.received_bytes - received), rate(appended_bytes - appended)));
            self.start = Some(present);
        }
    }
}
