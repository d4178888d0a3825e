//! Clients that run in the background, and the service that sagas call.

use super::api::{Api, BODY_LEN_MAX_BYTES, client, pipeline};
use crate::soak::values::value;
use http::StatusCode;
use quorate_http::Request;
use quorate_types::Lock as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// The address of the service, on the clients' side of the bridge.
pub const SERVICE: &str = "10.77.0.1:8080";
/// Each client sends its requests once in this time.
const PERIOD: Duration = Duration::from_millis(100);
/// The number of keys that a client uses in turn.
pub const KEYS: u64 = 1000;

/// The requests of all clients.
#[derive(Default)]
struct Counts {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl Counts {
    fn add(&self, has_succeeded: bool, requests: u64) {
        let count = if has_succeeded { &self.succeeded } else { &self.failed };
        count.fetch_add(requests, Ordering::Relaxed);
    }
}

pub struct Load {
    runtime: Handle,
    tasks: JoinSet<()>,
    counts: Arc<Counts>,
    /// The response of the service, once it runs.
    service: Option<Arc<Mutex<StatusCode>>>,
}

fn ticks() -> Interval {
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

impl Load {
    pub fn new(runtime: Handle) -> Load {
        Load { runtime, tasks: JoinSet::new(), counts: Arc::default(), service: None }
    }

    /// The numbers of requests that have succeeded, and that have failed.
    pub fn counts(&self) -> (u64, u64) {
        (self.counts.succeeded.load(Ordering::Relaxed), self.counts.failed.load(Ordering::Relaxed))
    }

    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_on(task, &self.runtime);
    }

    /// Stops all clients.
    pub fn stop(&mut self) {
        self.tasks.abort_all();
    }

    /// Starts a client of one node that writes etcd keys, and reads a missing one after each write.
    pub fn etcd(&mut self, at: usize, len_bytes: usize) {
        let counts = Arc::clone(&self.counts);
        self.spawn(async move {
            let client = client(at);
            let mut ticks = ticks();
            for step in (0..KEYS).cycle() {
                ticks.tick().await;
                counts.add(client.put(format!("key/{at}/{step}"), value(step, len_bytes)).await.is_ok(), 1);
                counts.add(client.get(format!("missing/{step}")).await.is_ok(), 1);
            }
        });
    }

    /// Starts a client of one node that sends `batch` Redis commands at once. `command` gets a growing number.
    pub fn redis(&mut self, api: &Api, at: usize, database: u8, batch: u64, command: fn(u64) -> String) {
        let api = api.clone();
        let counts = Arc::clone(&self.counts);
        self.spawn(async move {
            let mut kept = None;
            let mut ticks = ticks();
            for step in 0..u64::MAX {
                ticks.tick().await;
                let mut lines: Vec<String> = (step * batch..(step + 1) * batch).map(command).collect();
                if kept.is_none() {
                    kept = api.redis(at).await.ok();
                    lines.insert(0, format!("SELECT {database}"));
                }
                if let Some(mut link) = kept.take() {
                    kept = pipeline(&mut link, &lines).await.is_ok().then_some(link);
                }
                counts.add(kept.is_some(), batch);
            }
        });
    }

    /// Starts a client that opens two Redis connections at a time, again and again.
    pub fn connections(&mut self, api: &Api, at: usize) {
        let api = api.clone();
        self.spawn(async move {
            let mut ticks = ticks();
            loop {
                let _open = (api.redis(at).await, api.redis(at).await);
                ticks.tick().await;
            }
        });
    }

    /// Makes the service respond to all calls with `status`.
    pub fn respond_with(&mut self, status: StatusCode) -> Result<(), String> {
        if let Some(current) = &self.service {
            *current.hold() = status;
            return Ok(());
        }
        let listener = self.runtime.block_on(TcpListener::bind(SERVICE));
        let listener = listener.map_err(|source| format!("cannot listen on {SERVICE}: {source}"))?;
        let current = Arc::clone(self.service.insert(Arc::new(Mutex::new(status))));
        self.runtime.spawn(quorate_http::serve(listener, BODY_LEN_MAX_BYTES, move |_: Request| {
            let mut response = http::Response::new("{}".to_owned());
            *response.status_mut() = *current.hold();
            async { response }
        }));
        Ok(())
    }
}
