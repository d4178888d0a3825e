//! The shared state of the clients of one cell.

use super::network::REDIS_PORT;
use quorate_check::history::{Pending, Recorder, Value};
use quorate_client::{Client, Config, Error};
use quorate_types::Lock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Timeout of a request. After it, the outcome is unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(400);
/// More than any cell needs.
const MAX_OPS: usize = 500_000;
/// Pause between two requests of one client, and after a failed one.
const PACE: Duration = Duration::from_millis(8);
const PAUSE: Duration = Duration::from_millis(40);
/// How long to retry what must succeed after the fault.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The shared state of the clients.
pub struct Scene {
    endpoints: Vec<String>,
    recorder: Recorder,
    gaps: Mutex<Gaps>,
    is_over: AtomicBool,
    healed: OnceLock<Instant>,
    findings: Mutex<Vec<String>>,
    /// How much earlier than its TTL a lease may expire, because a clock was moved.
    pub lease_slack: Duration,
    /// Whether every member can continue alone, because only messages between members are lost.
    pub serves_everywhere: bool,
}

/// When writes succeeded.
struct Gaps {
    last: Instant,
    longest: Duration,
    count: u64,
}

impl Scene {
    /// Creates the state for clients of these endpoints.
    pub fn new(endpoints: Vec<String>, lease_slack: Duration, serves_everywhere: bool) -> Scene {
        Scene {
            endpoints,
            recorder: Recorder::new(MAX_OPS),
            gaps: Mutex::new(Gaps { last: Instant::now(), longest: Duration::ZERO, count: 0 }),
            is_over: AtomicBool::new(false),
            healed: OnceLock::new(),
            findings: Mutex::default(),
            lease_slack,
            serves_everywhere,
        }
    }

    /// Records the requests.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// The number of members.
    pub fn member_count(&self) -> usize {
        self.endpoints.len()
    }

    /// A client that starts with the member `at`, modulo their number, and switches to the others when it fails. It
    /// does not number its writes, so that both systems get the same requests.
    pub fn client(&self, at: usize) -> Client {
        let mut endpoints = self.endpoints.clone();
        endpoints.rotate_left(at % self.endpoints.len());
        connect(endpoints)
    }

    /// A client that uses only the member `at`.
    pub fn client_of(&self, at: usize) -> Client {
        connect(vec![self.endpoints[at % self.endpoints.len()].clone()])
    }

    /// The Redis address of the member `at`.
    pub fn redis_address(&self, at: usize) -> String {
        let (host, _) = self.endpoints[at].split_once(':').expect("an address has a port");
        format!("{host}:{REDIS_PORT}")
    }

    /// Records a successful write.
    pub fn wrote(&self) {
        let mut gaps = self.gaps.hold();
        let now = Instant::now();
        gaps.longest = gaps.longest.max(now - gaps.last);
        gaps.last = now;
        gaps.count += 1;
    }

    /// Starts measuring time.
    pub fn begin(&self) {
        *self.gaps.hold() = Gaps { last: Instant::now(), longest: Duration::ZERO, count: 0 };
    }

    /// The longest time without a successful write.
    pub fn longest_gap(&self) -> Duration {
        let gaps = self.gaps.hold();
        gaps.longest.max(gaps.last.elapsed())
    }

    /// The number of successful writes.
    pub fn write_count(&self) -> u64 {
        self.gaps.hold().count
    }

    /// Records the end of the fault.
    pub fn heal(&self) {
        // Only the first end counts.
        let _ = self.healed.set(Instant::now());
    }

    /// When the fault ended, if it has.
    pub fn healed(&self) -> Option<Instant> {
        self.healed.get().copied()
    }

    /// Whether a write succeeded after the fault.
    pub fn has_recovered(&self) -> bool {
        self.healed().is_some_and(|healed| self.gaps.hold().last > healed)
    }

    /// Stops the clients, except for the final requests of a workload.
    pub fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    /// Whether clients should stop.
    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    /// Records a violation that the checker cannot detect.
    pub fn find(&self, what: String) {
        self.findings.hold().push(what);
    }

    /// The recorded violations.
    pub fn findings(&self) -> Vec<String> {
        self.findings.hold().clone()
    }

    /// Pauses: longer if the last request failed.
    pub async fn pace(&self, is_well: bool) {
        sleep(if is_well { PACE } else { PAUSE }).await;
    }

    /// Retries a request that must succeed after the fault.
    ///
    /// # Errors
    /// The last error, after the timeout.
    pub async fn insist<T>(&self, what: &str, call: impl AsyncFn() -> Result<T, Error>) -> Result<T, String> {
        let begun = Instant::now();
        loop {
            match call().await {
                Ok(response) => return Ok(response),
                Err(error) if begun.elapsed() > TIMEOUT => {
                    return Err(format!("{what} did not succeed within {TIMEOUT:?}: {error}"));
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}

/// Records a failed write: rejected, or with an unknown outcome.
pub fn failed(call: Pending<'_>, error: &Error) {
    match certainly_did_nothing(error) {
        true => call.fail(Value::Nil),
        false => call.info(),
    }
}

/// Whether a write with this error certainly did not happen, and never will. If a server was too slow or has lost its
/// leader, it may have proposed the write already: the client returns an unknown outcome then.
pub fn certainly_did_nothing(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. } | Error::Refused { .. })
}

fn connect(endpoints: Vec<String>) -> Client {
    let mut config = Config::new(endpoints);
    config.timeout = CALL_TIMEOUT;
    config.connect_timeout = CONNECT_TIMEOUT;
    config.exactly_once = false;
    Client::connect(config).expect("the endpoints are addresses that this program has made")
}
