//! The shared state of the clients of one workload.

use quorate_check::history::{Pending, Recorder, Value};
use quorate_client::{Client, Config, Error};
use quorate_types::Lock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Timeout of a request. After it, the outcome is unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// More than any run needs.
const MAX_OPS: usize = 500_000;
/// All clients send a request at each multiple of this time. So their requests overlap, although
/// the load is light.
const ROUND: Duration = Duration::from_secs(1);
/// The same for the first seconds of a fault, and those after it.
const HURRIED_ROUND: Duration = Duration::from_millis(100);
const HURRY: Duration = Duration::from_secs(3);
/// The pause after a failed request.
const PAUSE: Duration = Duration::from_millis(40);
/// How long to retry what must succeed after the fault.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The shared state of the clients.
pub struct Scene {
    /// With the endpoints of all members.
    config: Config,
    recorder: Recorder,
    began_at: Instant,
    hurries_until: Mutex<Instant>,
    on_hurry: Notify,
    ended_at: OnceLock<Instant>,
    write_count: AtomicU64,
    findings: Mutex<Vec<String>>,
    /// How much earlier than its TTL a lease may expire, because a clock was moved.
    pub lease_slack: Duration,
}

impl Scene {
    /// Creates the state for clients with this login and these endpoints.
    pub fn new(mut config: Config, lease_slack: Duration) -> Scene {
        config.timeout = CALL_TIMEOUT;
        config.connect_timeout = CONNECT_TIMEOUT;
        // As with etcd's own clients, a write without a response has an unknown outcome.
        config.exactly_once = false;

        Scene {
            config,
            recorder: Recorder::new(MAX_OPS),
            began_at: Instant::now(),
            hurries_until: Mutex::new(Instant::now()),
            on_hurry: Notify::new(),
            ended_at: OnceLock::new(),
            write_count: AtomicU64::new(0),
            findings: Mutex::default(),
            lease_slack,
        }
    }

    /// Records the requests.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// The number of members.
    pub fn member_count(&self) -> usize {
        self.config.endpoints.len()
    }

    /// A client that starts with the member `at`, modulo their number, and switches to the others
    /// when it fails.
    pub fn client(&self, at: usize) -> Client {
        let mut endpoints = self.config.endpoints.clone();
        endpoints.rotate_left(at % self.member_count());
        self.connect(endpoints)
    }

    /// A client that uses only the member `at`.
    pub fn client_of(&self, at: usize) -> Client {
        self.connect(vec![self.config.endpoints[at].clone()])
    }

    fn connect(&self, endpoints: Vec<String>) -> Client {
        Client::connect(Config { endpoints, ..self.config.clone() })
            .expect("the game day has made this configuration")
    }

    /// Counts a successful write.
    pub fn wrote(&self) {
        self.write_count.fetch_add(1, Ordering::Relaxed);
    }

    pub fn write_count(&self) -> u64 {
        self.write_count.load(Ordering::Relaxed)
    }

    /// Makes the clients send more requests for some seconds.
    pub fn hurry(&self) {
        *self.hurries_until.hold() = Instant::now() + HURRY;
        self.on_hurry.notify_waiters();
    }

    /// Stops the clients, except for the final requests of a workload. All faults have ended.
    pub fn end(&self) {
        self.ended_at.get_or_init(Instant::now);
    }

    pub fn ended_at(&self) -> Option<Instant> {
        self.ended_at.get().copied()
    }

    /// Whether clients should stop.
    pub fn is_over(&self) -> bool {
        self.ended_at().is_some()
    }

    /// Records a violation that the checker cannot detect.
    pub fn find(&self, what: String) {
        self.findings.hold().push(what);
    }

    /// The recorded violations.
    pub fn findings(&self) -> Vec<String> {
        self.findings.hold().clone()
    }

    /// Waits for the next round, and a little longer if the last request has failed.
    pub async fn pace(&self, is_well: bool) {
        if !is_well {
            sleep(PAUSE).await;
        }

        let round = if Instant::now() < *self.hurries_until.hold() { HURRIED_ROUND } else { ROUND };
        let passed_ns = self.began_at.elapsed().as_nanos() % round.as_nanos();
        let rest = round.saturating_sub(Duration::from_nanos(passed_ns as u64));
        // Both outcomes end the wait.
        let _ = timeout(rest, self.on_hurry.notified()).await;
    }

    /// Retries a request that must succeed after the fault.
    ///
    /// # Errors
    /// The last error, after the timeout.
    pub async fn insist<T>(
        &self,
        what: &str,
        call: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, String> {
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

/// Whether a write with this error certainly did not happen, and never will. If a server was too
/// slow or has lost its leader, it may have proposed the write already: the client returns an
/// unknown outcome then.
pub fn certainly_did_nothing(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. } | Error::Refused { .. })
}
