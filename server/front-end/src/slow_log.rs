//! Rate-limited warnings about slow calls and clients, with the likely cause.

use quorate_driver::{Evidence, Handle, SlowRequest};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// By default, a call that takes longer is slow.
pub(crate) const SLOW_CALL: Duration = Duration::from_millis(300);
/// A client that takes longer to read a message of its watch stream is slow.
pub(crate) const SLOW_READER: Duration = Duration::from_secs(1);
/// Minimum time between two warnings of the same kind. The next one contains the number of suppressed ones.
const INTERVAL: Duration = Duration::from_secs(1);

/// All warnings of a port.
pub(crate) struct SlowLog {
    /// Calls that take longer are slow.
    slow_call: Duration,
    calls: Limit,
    readers: Limit,
}

impl SlowLog {
    pub fn new(slow_call: Duration) -> Self {
        let start = Instant::now();
        SlowLog { slow_call, calls: Limit::new(start), readers: Limit::new(start) }
    }

    /// Logs a warning if a call of this gRPC method or Redis command was slow. `len_bytes` is the length of request and
    /// response together.
    pub(crate) fn call_ended(&self, handle: &Handle, method: &'static str, took: Duration, len_bytes: usize) {
        if took < self.slow_call {
            return;
        }
        let Some(suppressed) = self.calls.take() else { return };
        let evidence = handle.meters().pressure.evidence();
        let Evidence { log_sync, executor_queue, apply_queue, apply, run_queue, round_trip } = evidence;
        let cause = evidence.cause(took, len_bytes);
        let at = SystemTime::now();
        handle.meters().slow_requests.add(SlowRequest { at, method, took, cause, len_bytes });
        tracing::warn!(
            method,
            took_ms = millis(took),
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

    /// Logs a warning if the client was slow to read a stream's message.
    pub(crate) fn message_taken(&self, took: Duration, len_bytes: usize) {
        if took < SLOW_READER {
            return;
        }
        if let Some(suppressed) = self.readers.take() {
            let took_ms = millis(took);
            tracing::warn!(took_ms, cause = "client", len_bytes, suppressed, "a watch client reads slowly");
        }
    }
}

/// The newest first.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct SlowRequests {
    requests: Vec<SlowRequestInfo>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "SlowRequest")]
struct SlowRequestInfo {
    /// A Unix time in seconds.
    at: u64,
    method: &'static str,
    took_ms: u64,
    cause: &'static str,
    len_bytes: usize,
}

/// The last slow requests of all ports as JSON, the newest first.
pub fn recent_json(handle: &Handle) -> String {
    let request = |request: SlowRequest| SlowRequestInfo {
        at: request.at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
        method: request.method,
        took_ms: millis(request.took),
        cause: request.cause.name(),
        len_bytes: request.len_bytes,
    };
    let requests = handle.meters().slow_requests.recent().into_iter().map(request).collect();
    json!(SlowRequests { requests }).to_string()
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
        if self.next_at_ms.fetch_update(Ordering::Relaxed, Ordering::Relaxed, due).is_err() {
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
