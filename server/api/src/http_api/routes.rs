//! The paths of the HTTP API, except for those of etcd's calls.

use super::{console, keys, leaderboards, services};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    Leaderboards,
    Sagas,
    Idempotency,
    Limits,
    Keyspaces,
    Health,
    Live,
    Ready,
    Version,
    Metrics,
    Root,
    Console,
    Vars,
    Status,
    Overview,
    SlowRequests,
    Locks,
}

/// Routes with one path.
pub(crate) const PATHS: [(&str, Route); 12] = [
    ("/health", Route::Health),
    ("/livez", Route::Live),
    ("/readyz", Route::Ready),
    ("/version", Route::Version),
    ("/metrics", Route::Metrics),
    ("/", Route::Root),
    ("/debug/vars", Route::Vars),
    ("/v1/status", Route::Status),
    (console::OVERVIEW, Route::Overview),
    (console::STREAM, Route::Overview),
    ("/v1/slow-requests", Route::SlowRequests),
    ("/v1/locks", Route::Locks),
];

/// Routes for all paths with a prefix.
pub(crate) const PREFIXES: [(&str, Route); 8] = [
    (leaderboards::PREFIX, Route::Leaderboards),
    (services::SAGAS, Route::Sagas),
    (services::IDEMPOTENCY, Route::Idempotency),
    (services::LIMITS, Route::Limits),
    (keys::PREFIX, Route::Keyspaces),
    ("/livez/", Route::Live),
    ("/readyz/", Route::Ready),
    (console::PREFIX, Route::Console),
];

impl Route {
    pub(super) fn of(path: &str) -> Option<Route> {
        let exact = PATHS.iter().find(|(known, _)| path == *known);
        exact
            .or_else(|| PREFIXES.iter().find(|(prefix, _)| path.starts_with(prefix)))
            .map(|(_, route)| *route)
    }
}
