//! Records slow requests with their likely cause, and warns about them at a bounded rate.

use quorate_driver::{Cause, Evidence, Handle, Requester, SlowRequest, audit_name};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A client that takes longer to read a message of its watch stream is slow.
pub(crate) const SLOW_READER: Duration = Duration::from_secs(1);
/// Minimum time between two warnings of the same kind. The next one contains the number of
/// suppressed ones.
const INTERVAL: Duration = Duration::from_secs(1);

/// For requests that have waited, requests that were slow themselves, and readers. A process has
/// one log.
static WAITS: LazyLock<Limit> = LazyLock::new(|| Limit::new(Instant::now()));
static EXECUTIONS: LazyLock<Limit> = LazyLock::new(|| Limit::new(Instant::now()));
static READERS: LazyLock<Limit> = LazyLock::new(|| Limit::new(Instant::now()));

/// The fields are those of [`SlowRequest`].
pub(crate) struct Ended<'a> {
    pub command: &'static str,
    pub key: Option<&'a [u8]>,
    pub took: Duration,
    pub executed: Duration,
    pub len_bytes: usize,
}

#[cold]
pub(crate) fn record(handle: &Handle, requester: Requester, ended: &Ended<'_>) {
    let Ended { command, key, took, executed, len_bytes } = *ended;
    let meters = handle.meters();
    let evidence = meters.pressure.evidence();
    let Evidence { log_sync, executor_queue, apply_queue, apply, run_queue, round_trip } = evidence;

    let is_late = took >= meters.clients.slow_call();
    let is_own = !is_late || executed > took / 4;
    let cause = if is_own { Cause::Execution } else { evidence.cause(took, len_bytes) };
    let limit = if is_own { &EXECUTIONS } else { &WAITS };

    // The log has no keys, because more people read it.
    if is_late && let Some(suppressed) = limit.take() {
        tracing::warn!(
            method = command,
            keyspace = requester.keyspace,
            user = requester.user,
            client = requester.address,
            took_ms = millis(took),
            executed_ms = millis(executed),
            cause = cause.name(),
            log_sync_ms = millis(log_sync),
            round_trip_ms = millis(round_trip),
            executor_queue_ms = millis(executor_queue),
            apply_queue_ms = millis(apply_queue),
            apply_ms = millis(apply),
            run_queue_ms = millis(run_queue),
            len_bytes,
            suppressed,
            "slow call; the other fields are the longest waits of the last seconds"
        );
    }

    let key = key.map(audit_name);
    meters.clients.add_slow(SlowRequest {
        unix_ms: handle.unix_ms(),
        requester,
        command,
        key,
        took,
        executed,
        cause,
        len_bytes,
    });
}

/// Logs a warning if the client was slow to read a stream's message.
pub(crate) fn message_taken(took: Duration, len_bytes: usize) {
    if took >= SLOW_READER
        && let Some(suppressed) = READERS.take()
    {
        tracing::warn!(
            took_ms = millis(took),
            cause = "client",
            len_bytes,
            suppressed,
            "a watch client reads slowly"
        );
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Lets one event through in each interval.
#[derive(Debug)]
pub(crate) struct Limit {
    start: Instant,
    /// In ms since the start.
    next_at_ms: AtomicU64,
    suppressed: AtomicU64,
}

impl Limit {
    pub fn new(start: Instant) -> Self {
        Limit { start, next_at_ms: AtomicU64::new(0), suppressed: AtomicU64::new(0) }
    }

    /// The number of suppressed events since the last one, if this one may be logged.
    pub fn take(&self) -> Option<u64> {
        self.take_at(millis(self.start.elapsed()))
    }

    fn take_at(&self, now_ms: u64) -> Option<u64> {
        let due = |next_at_ms| (now_ms >= next_at_ms).then_some(now_ms + millis(INTERVAL));
        if self.next_at_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, due).is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::Limit;
    use std::time::Instant;

    #[test]
    fn one_warning_in_a_while_says_how_many_there_were() {
        let limit = Limit::new(Instant::now());
        let results = [0, 1, 999, 1000, 1001, 5000].map(|at| limit.take_at(at));
        assert_eq!(results, [Some(0), None, None, Some(2), None, Some(1)]);
    }
}
