//! Which clients are slow or busy. All ports of a node share this.

use crate::observe::connected_users::ConnectedUsers;
use crate::observe::wait_times::Cause;
use quorate_types::Lock;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// By default, a request that takes longer is slow.
pub const SLOW_CALL: Duration = Duration::from_millis(300);
/// The maximum length of each of the two lists of slow requests.
const SLOW_REQUESTS_MAX: usize = 50;
/// Further clients are not counted until the counts are taken.
const CLIENTS_MAX: usize = 1024;

/// A client in a keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Requester {
    pub address: String,
    pub user: Option<String>,
    pub keyspace: String,
}

/// A request that took long.
#[derive(Clone, Debug)]
pub struct SlowRequest {
    pub unix_ms: i64,
    pub requester: Requester,
    /// The gRPC method, the Redis command, or the HTTP service.
    pub command: &'static str,
    /// Its first key, shortened.
    pub key: Option<String>,
    pub took: Duration,
    /// The part of `took` in which shards have executed a Redis request.
    pub executed: Duration,
    pub cause: Cause,
    /// The length of request and response together.
    pub len_bytes: usize,
}

pub struct ClientMeters {
    slow_call_us: AtomicU64,
    /// The recent slow requests, newest first: at index 0 those that have waited, at index 1 those
    /// whose execution was slow. One slow execution makes many others wait, which would push it out
    /// of a common list.
    slow: Mutex<[VecDeque<SlowRequest>; 2]>,
    /// The number of requests of each client.
    requests: Mutex<BTreeMap<Requester, u64>>,
    pub(crate) connected: ConnectedUsers,
}

impl Default for ClientMeters {
    fn default() -> ClientMeters {
        ClientMeters {
            slow_call_us: AtomicU64::new(SLOW_CALL.as_micros() as u64),
            slow: Mutex::default(),
            requests: Mutex::default(),
            connected: ConnectedUsers::default(),
        }
    }
}

impl ClientMeters {
    /// Requests that take at least this long are slow.
    #[inline]
    pub fn slow_call(&self) -> Duration {
        Duration::from_micros(self.slow_call_us.load(Ordering::Relaxed))
    }

    pub fn set_slow_call(&self, limit: Duration) {
        self.slow_call_us
            .store(u64::try_from(limit.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Records a slow request. If its list is full, the oldest one there is dropped.
    pub fn add_slow(&self, request: SlowRequest) {
        let recent = &mut self.slow.hold()[usize::from(request.cause == Cause::Execution)];
        recent.truncate(SLOW_REQUESTS_MAX - 1);
        recent.push_front(request);
    }

    /// Up to `count` requests that have waited, and as many that were slow to execute, newest
    /// first.
    pub fn slow_requests(&self, count: usize) -> Vec<SlowRequest> {
        let mut all: Vec<_> =
            self.slow.hold().iter().flat_map(|recent| recent.iter().take(count)).cloned().collect();
        all.sort_by_key(|request| std::cmp::Reverse(request.unix_ms));
        all
    }

    pub fn add_requests(&self, requester: Requester, count: u64) {
        let mut requests = self.requests.hold();
        if requests.len() < CLIENTS_MAX || requests.contains_key(&requester) {
            *requests.entry(requester).or_default() += count;
        }
    }

    /// The requests of each client since the last call.
    pub fn take_requests(&self) -> BTreeMap<Requester, u64> {
        std::mem::take(&mut self.requests.hold())
    }
}
