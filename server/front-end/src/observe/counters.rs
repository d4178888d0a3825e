//! The served methods, with counters of their results.
//!
//! Counting is a relaxed addition, without locks or lookups. The ports of a node share their
//! counters, so all of them show the same metrics.

use quorate_types::Histogram;
use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tonic::Code;

macro_rules! methods {
    ($($variant:ident = $service:literal / $name:literal,)*) => {
        /// A gRPC method. Frequent ones come first.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Method {
            $(#[doc = concat!($service, "/", $name)] $variant,)*
        }

        impl Method {
            pub const ALL: &[Method] = &[$(Method::$variant),*];

            /// The method in a request's path.
            pub fn of(path: &str) -> Option<Method> {
                $(if path == concat!("/", $service, "/", $name) {
                    return Some(Method::$variant);
                })*
                None
            }

            /// The name with the service.
            pub fn path(self) -> &'static str {
                match self { $(Method::$variant => concat!($service, "/", $name),)* }
            }

            /// The full name of the service.
            pub fn service(self) -> &'static str {
                match self { $(Method::$variant => $service,)* }
            }

            /// The name without the service.
            pub fn name(self) -> &'static str {
                match self { $(Method::$variant => $name,)* }
            }
        }
    };
}

impl Method {
    /// Whether the call is about members or users, which the default keyspace holds. Clients log in
    /// with the metadata of their other calls, so it can name any keyspace.
    pub fn is_about_cluster(self) -> bool {
        ["etcdserverpb.Cluster", "etcdserverpb.Auth"].contains(&self.service())
    }

    /// The type of the call, as in Go's metrics.
    pub fn kind(self) -> &'static str {
        match self {
            Method::Watch | Method::LeaseKeepAlive => "bidi_stream",
            Method::RangeStream | Method::Snapshot | Method::Observe | Method::HealthWatch => {
                "server_stream"
            }
            _ => "unary",
        }
    }
}

methods! {
    Put = "etcdserverpb.KV" / "Put",
    Range = "etcdserverpb.KV" / "Range",
    Txn = "etcdserverpb.KV" / "Txn",
    DeleteRange = "etcdserverpb.KV" / "DeleteRange",
    Compact = "etcdserverpb.KV" / "Compact",
    RangeStream = "etcdserverpb.KV" / "RangeStream",
    Watch = "etcdserverpb.Watch" / "Watch",
    LeaseGrant = "etcdserverpb.Lease" / "LeaseGrant",
    LeaseRevoke = "etcdserverpb.Lease" / "LeaseRevoke",
    LeaseKeepAlive = "etcdserverpb.Lease" / "LeaseKeepAlive",
    LeaseTimeToLive = "etcdserverpb.Lease" / "LeaseTimeToLive",
    LeaseLeases = "etcdserverpb.Lease" / "LeaseLeases",
    MemberList = "etcdserverpb.Cluster" / "MemberList",
    MemberAdd = "etcdserverpb.Cluster" / "MemberAdd",
    MemberRemove = "etcdserverpb.Cluster" / "MemberRemove",
    MemberUpdate = "etcdserverpb.Cluster" / "MemberUpdate",
    MemberPromote = "etcdserverpb.Cluster" / "MemberPromote",
    Status = "etcdserverpb.Maintenance" / "Status",
    Alarm = "etcdserverpb.Maintenance" / "Alarm",
    Defragment = "etcdserverpb.Maintenance" / "Defragment",
    MoveLeader = "etcdserverpb.Maintenance" / "MoveLeader",
    Hash = "etcdserverpb.Maintenance" / "Hash",
    HashKv = "etcdserverpb.Maintenance" / "HashKV",
    Snapshot = "etcdserverpb.Maintenance" / "Snapshot",
    Downgrade = "etcdserverpb.Maintenance" / "Downgrade",
    AuthStatus = "etcdserverpb.Auth" / "AuthStatus",
    Authenticate = "etcdserverpb.Auth" / "Authenticate",
    AuthEnable = "etcdserverpb.Auth" / "AuthEnable",
    AuthDisable = "etcdserverpb.Auth" / "AuthDisable",
    UserAdd = "etcdserverpb.Auth" / "UserAdd",
    UserGet = "etcdserverpb.Auth" / "UserGet",
    UserList = "etcdserverpb.Auth" / "UserList",
    UserDelete = "etcdserverpb.Auth" / "UserDelete",
    UserChangePassword = "etcdserverpb.Auth" / "UserChangePassword",
    UserGrantRole = "etcdserverpb.Auth" / "UserGrantRole",
    UserRevokeRole = "etcdserverpb.Auth" / "UserRevokeRole",
    RoleAdd = "etcdserverpb.Auth" / "RoleAdd",
    RoleGet = "etcdserverpb.Auth" / "RoleGet",
    RoleList = "etcdserverpb.Auth" / "RoleList",
    RoleDelete = "etcdserverpb.Auth" / "RoleDelete",
    RoleGrantPermission = "etcdserverpb.Auth" / "RoleGrantPermission",
    RoleRevokePermission = "etcdserverpb.Auth" / "RoleRevokePermission",
    UserSetHomes = "etcdserverpb.Auth" / "UserSetHomes",
    UserAddPassword = "etcdserverpb.Auth" / "UserAddPassword",
    UserRemoveOldPassword = "etcdserverpb.Auth" / "UserRemoveOldPassword",
    RoleGrantKeyspace = "etcdserverpb.Auth" / "RoleGrantKeyspace",
    RoleRevokeKeyspace = "etcdserverpb.Auth" / "RoleRevokeKeyspace",
    Lock = "v3lockpb.Lock" / "Lock",
    Unlock = "v3lockpb.Lock" / "Unlock",
    Campaign = "v3electionpb.Election" / "Campaign",
    Proclaim = "v3electionpb.Election" / "Proclaim",
    Leader = "v3electionpb.Election" / "Leader",
    Observe = "v3electionpb.Election" / "Observe",
    Resign = "v3electionpb.Election" / "Resign",
    HealthCheck = "grpc.health.v1.Health" / "Check",
    HealthWatch = "grpc.health.v1.Health" / "Watch",
    ShouldRateLimit = "envoy.service.ratelimit.v3.RateLimitService" / "ShouldRateLimit",
}

const METHODS: usize = Method::ALL.len();
/// gRPC's codes are 0 to 16.
const CODES: usize = 17;

/// From 1 ms to 16 s.
const DURATION_BOUNDS: usize = 15;

/// Counters of a node's front ends since their start.
pub struct Counters {
    started: [AtomicU64; METHODS],
    handled: [[AtomicU64; CODES]; METHODS],
    /// From the request to the status.
    durations: [Histogram; METHODS],
    received_len_bytes: AtomicU64,
    sent_len_bytes: AtomicU64,
    watch_streams: AtomicI64,
    watchers: AtomicI64,
    failed_writes: AtomicU64,
}

impl Default for Counters {
    fn default() -> Self {
        Counters {
            started: std::array::from_fn(|_| AtomicU64::new(0)),
            durations: std::array::from_fn(|_| {
                Histogram::new(Duration::from_millis(1), DURATION_BOUNDS)
            }),
            handled: std::array::from_fn(|_| std::array::from_fn(|_| AtomicU64::new(0))),
            received_len_bytes: AtomicU64::new(0),
            sent_len_bytes: AtomicU64::new(0),
            watch_streams: AtomicI64::new(0),
            watchers: AtomicI64::new(0),
            failed_writes: AtomicU64::new(0),
        }
    }
}

impl fmt::Debug for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Counters").finish_non_exhaustive()
    }
}

impl Counters {
    pub(crate) fn started(&self, method: Method) {
        self.started[method as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn handled(&self, method: Method, code: Code, took: Duration) {
        self.handled[method as usize][code as usize].fetch_add(1, Ordering::Relaxed);
        self.durations[method as usize].note(took);
    }

    pub fn calls(&self, method: Method) -> u64 {
        self.started[method as usize].load(Ordering::Relaxed)
    }

    pub fn durations(&self, method: Method) -> &Histogram {
        &self.durations[method as usize]
    }

    pub fn received(&self, len_bytes: u64) {
        self.received_len_bytes.fetch_add(len_bytes, Ordering::Relaxed);
    }

    pub fn sent(&self, len_bytes: usize) {
        self.sent_len_bytes.fetch_add(len_bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn write_failed(&self) {
        self.failed_writes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add_watch_streams(&self, change: i64) {
        self.watch_streams.fetch_add(change, Ordering::Relaxed);
    }

    pub(crate) fn add_watchers(&self, change: i64) {
        self.watchers.fetch_add(change, Ordering::Relaxed);
    }

    /// The number of calls for each method and code. Zeros are left out, except for success:
    /// dashboards subtract it from the started calls.
    pub fn all_handled(&self) -> impl Iterator<Item = (Method, Code, u64)> + '_ {
        Method::ALL.iter().zip(&self.handled).flat_map(|(method, codes)| {
            codes.iter().enumerate().filter_map(|(code, count)| {
                let count = count.load(Ordering::Relaxed);
                (count > 0 || code == 0).then(|| (*method, Code::from_i32(code as i32), count))
            })
        })
    }

    /// Bytes received and sent.
    pub fn traffic_len_bytes(&self) -> (u64, u64) {
        (
            self.received_len_bytes.load(Ordering::Relaxed),
            self.sent_len_bytes.load(Ordering::Relaxed),
        )
    }

    /// The number of open watch streams and of watchers.
    pub fn watching(&self) -> (i64, i64) {
        (self.watch_streams.load(Ordering::Relaxed), self.watchers.load(Ordering::Relaxed))
    }

    pub fn failed_writes(&self) -> u64 {
        self.failed_writes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Counters, Method};
    use std::time::Duration;
    use tonic::Code;

    #[test]
    fn every_method_is_found_by_its_path() {
        for method in Method::ALL {
            assert_eq!(
                Method::of(&format!("/{}/{}", method.service(), method.name())),
                Some(*method)
            );
        }
        assert_eq!(Method::of("/etcdserverpb.KV/Get"), None);
        assert_eq!(Method::of(""), None);
    }

    #[test]
    fn calls_are_counted_by_method_and_code() {
        let counters = Counters::default();
        let took = Duration::from_millis(3);
        counters.started(Method::Put);
        counters.handled(Method::Put, Code::Ok, took);
        counters.handled(Method::Put, Code::Ok, took);
        counters.handled(Method::HealthWatch, Code::Unauthenticated, took);
        let all: Vec<_> = counters.all_handled().filter(|(_, _, count)| *count > 0).collect();
        assert_eq!(
            all,
            [(Method::Put, Code::Ok, 2), (Method::HealthWatch, Code::Unauthenticated, 1)]
        );
        assert_eq!(
            counters.all_handled().count(),
            Method::ALL.len() + 1,
            "with the successes of all"
        );
        assert_eq!(
            (counters.calls(Method::Put), counters.durations(Method::Put).counted().count),
            (1, 2)
        );
    }
}
