//! The state that all threads of a run share, and how to make and count a call.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Barrier, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Request};
use tokio::time::timeout;

use super::connection::Connection;
use super::request::{Kind, RequestGenerator};
use super::tally::{Gap, Tally};
use super::target::Target;
use super::wire::{self, Failure};
use super::{Options, Stop};
use crate::call::{KEYSPACE_HEADER, TOKEN_HEADER};

/// The pause after a failure, so that a server that rejects requests is not flooded.
pub(super) const FAILURE_PAUSE: Duration = Duration::from_millis(5);

/// What all threads of a run share.
pub(super) struct Run {
    pub(super) options: Options,
    pub(super) targets: Vec<Target>,
    /// The start of the timestamps in values.
    pub(super) epoch: Instant,
    pub(super) generator: RequestGenerator,
    pub(super) methods: Methods,
    /// The number of calls so far.
    taken: AtomicU64,
    /// Set when all connections are open.
    window: OnceLock<Window>,
    /// All threads wait here twice: until all are ready, and until the window is set.
    together: Barrier,
}

/// A prepared request for each method.
pub(super) struct Methods {
    range: Request<()>,
    pub(super) put: Request<()>,
    txn: Request<()>,
    pub(super) watch: Request<()>,
    pub(super) grant: Request<()>,
    pub(super) keep_alive: Request<()>,
}

/// The time in which calls are made and counted.
pub(super) struct Window {
    /// Calls that start earlier do not count.
    pub(super) counted_from: Instant,
    /// No call starts later.
    ends: Option<Instant>,
    pub(super) gap: Gap,
}

impl Run {
    pub(super) fn new(options: &Options, targets: &[Target]) -> Self {
        let header = |text: Option<&str>| text.and_then(|text| HeaderValue::from_str(text).ok());
        let headers = [
            (KEYSPACE_HEADER, header(options.keyspace.as_deref())),
            (TOKEN_HEADER, header(options.token.as_deref())),
        ];
        let method = |path: &str| wire::method(path, &targets[0], &headers);
        Run {
            options: options.clone(),
            targets: targets.to_vec(),
            epoch: Instant::now(),
            generator: RequestGenerator::new(options),
            methods: Methods {
                range: method("/etcdserverpb.KV/Range"),
                put: method("/etcdserverpb.KV/Put"),
                txn: method("/etcdserverpb.KV/Txn"),
                watch: method("/etcdserverpb.Watch/Watch"),
                grant: method("/etcdserverpb.Lease/LeaseGrant"),
                keep_alive: method("/etcdserverpb.Lease/LeaseKeepAlive"),
            },
            taken: AtomicU64::new(0),
            window: OnceLock::new(),
            together: Barrier::new(options.threads + 1),
        }
    }

    /// The window; available after [`Run::line_up`].
    pub(super) fn window(&self) -> &Window {
        self.window.get().expect("threads pass the second barrier after the window is set")
    }

    /// The next call's number, unless the run has ended at `now`.
    pub(super) fn take(&self, now: Instant) -> Option<u64> {
        if self.is_over(now) {
            return None;
        }
        let number = self.taken.fetch_add(1, Ordering::Relaxed);
        match self.options.stop {
            Stop::Count(count) if number >= count => None,
            _ => Some(number),
        }
    }

    /// Whether the run has ended.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        match self.options.stop {
            Stop::After { .. } => self.window().ends.is_some_and(|ends| now >= ends),
            Stop::Count(count) => self.taken.load(Ordering::Relaxed) >= count,
        }
    }

    /// A load thread waits here until all are ready and the window is set.
    pub(super) fn line_up(&self) {
        self.together.wait();
        self.together.wait();
    }

    /// Waits until all load threads are ready, sets the window, and starts them.
    pub(super) fn start(&self) -> &Window {
        self.together.wait();
        let now = Instant::now();
        let (counted_from, ends) = match self.options.stop {
            Stop::After { warmup, measured } => (now + warmup, Some(now + warmup + measured)),
            Stop::Count(_) => (now, None),
        };
        let window = Window { counted_from, ends, gap: Gap::begin(counted_from) };
        assert!(self.window.set(window).is_ok(), "a run starts once");
        self.together.wait();
        self.window()
    }

    pub(super) fn method(&self, kind: Kind) -> &Request<()> {
        match kind {
            Kind::Range => &self.methods.range,
            Kind::Put => &self.methods.put,
            Kind::Txn => &self.methods.txn,
        }
    }
}

/// Makes a call. If it fails, its connection is dropped.
pub(super) async fn call(
    run: &Run,
    connection: &Connection,
    method: &Request<()>,
    body: Bytes,
) -> Result<Bytes, Failure> {
    let (mut sender, generation) = connection.sender().await?;
    let outcome = timeout(run.options.timeout, wire::unary(&mut sender, method, body)).await;
    let outcome = outcome.unwrap_or(Err(Failure::Timeout));
    if matches!(outcome, Err(Failure::Transport | Failure::Timeout)) {
        connection.disconnect(generation);
    }
    outcome
}

/// Counts a finished call.
pub(super) fn settle(
    run: &Run,
    tally: &RefCell<Tally>,
    begun: Instant,
    ended: Instant,
    outcome: Result<(), Failure>,
) {
    let window = run.window();
    if begun < window.counted_from {
        return;
    }
    match outcome {
        Ok(()) => {
            window.gap.mark(ended);
            tally.borrow_mut().success(ended - begun);
        }
        Err(kind) => tally.borrow_mut().failure(kind),
    }
}
