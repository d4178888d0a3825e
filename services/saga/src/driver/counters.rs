//! What a node has done for sagas.

use crate::{Saga, Status};
use quorate_types::Lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Counters since the start of the process, and the state at the last round of maintenance.
#[derive(Default, Debug)]
pub struct Counters {
    pub completed: AtomicU64,
    pub compensated: AtomicU64,
    /// Requests to services, with repetitions.
    pub calls: AtomicU64,
    /// Sagas that this node drives now.
    pub driven: AtomicU64,
    /// This node's share of the sagas that make no progress by themselves.
    pub stuck: AtomicU64,
    /// Those of the stuck sagas that are parked because of a restore.
    pub restored: AtomicU64,
    /// Other sagas whose current call has been failing or waiting for several seconds, or that have
    /// needed a driver for so long.
    pub late: AtomicU64,
    /// This node's share of the instances of choreographies with an event that is late.
    pub late_instances: AtomicU64,
    /// Replies that were deleted before they were read, or that their saga cannot use.
    pub lost_replies: Failures<LOST_QUIET_S>,
    /// Attempts to read the replies in a topic or stream.
    pub failed_reads: Failures<READS_QUIET_S>,
}

const LOST_QUIET_S: u64 = 3_600;
/// Longer than an attempt to reach a silent broker.
const READS_QUIET_S: u64 = 60;

/// Counts failures. A series of them ends after `QUIET_S` seconds without one.
#[derive(Default, Debug)]
pub struct Failures<const QUIET_S: u64> {
    pub total: AtomicU64,
    /// The length of the last series, and when it ends.
    series: Mutex<Option<(u64, Instant)>>,
}

impl<const QUIET_S: u64> Failures<QUIET_S> {
    /// Only the thread of the sagas calls this.
    pub(crate) fn add(&self, count: u64) {
        self.total.fetch_add(count, Ordering::Relaxed);
        let series =
            (self.recent().saturating_add(count), Instant::now() + Duration::from_secs(QUIET_S));
        *self.series.hold() = Some(series);
    }

    /// The length of the current series.
    pub fn recent(&self) -> u64 {
        self.series.hold().filter(|(_, end)| Instant::now() < *end).map_or(0, |(len, _)| len)
    }
}

impl Counters {
    pub(crate) fn on_end(&self, saga: &Saga) {
        let counter =
            if saga.status == Status::Completed { &self.completed } else { &self.compensated };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::Failures;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_series_of_failures_ends_after_a_quiet_time() {
        let failures = Failures::<60>::default();
        for (quiet_s, expect) in [(59, 2), (59, 4), (60, 0), (1, 2)] {
            failures.add(2);
            tokio::time::advance(Duration::from_secs(quiet_s)).await;
            assert_eq!(failures.recent(), expect);
        }
        assert_eq!(failures.total.into_inner(), 8);
    }
}
