//! The routes and upstreams in use. A reload replaces the routes, and changes the upstreams.

use crate::access_log::{AccessLog, Entry};
use crate::config::{AccessLogConfig, Config, ConfigError, HeaderConfig, RouteConfig, StoreConfig};
use crate::header_rules::HeaderRules;
use crate::path::plain;
use crate::store;
use crate::upstream::Upstream;
use http::header::HOST;
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use quorate_client::Client;
use quorate_idempotency::{IdempotencyLayer, Keys};
use quorate_resilience::driver::Coalescer;
use quorate_types::Bytes;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) struct Route {
    pub(crate) config: RouteConfig,
    /// The path in its [`plain`] form, without a slash at its end.
    prefix: Vec<u8>,
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) store: Option<Client>,
    /// Recognizes repeated requests, if the route says so.
    pub(crate) once: Option<Arc<IdempotencyLayer>>,
    /// The requests that others can wait for. Long responses are `None`.
    pub(crate) running: Coalescer<Vec<u8>, Option<Response<Bytes>>>,
    pub(crate) request_headers: HeaderRules,
    pub(crate) response_headers: HeaderRules,
    /// The number of responses by the first digit of their status, from 1.
    pub(crate) responses: [AtomicU64; 5],
}

impl Route {
    fn new(
        config: &RouteConfig,
        upstream: Arc<Upstream>,
        store: Option<Client>,
    ) -> Result<Route, ConfigError> {
        let rules = |config: &HeaderConfig, path: &str| {
            let named = |name| ConfigError::Header { path: path.to_owned(), name };
            HeaderRules::new(config).map_err(named)
        };
        let request_headers = rules(&config.request_headers, &config.path)?;
        let response_headers = rules(&config.response_headers, &config.path)?;

        let once = config.idempotency.as_ref().zip(store.clone()).map(|(config, store)| {
            let header = config.caller.clone();
            let caller = move |parts: &Parts| {
                let value =
                    parts.headers.get(&header).map(HeaderValue::as_bytes).unwrap_or_default();
                String::from_utf8_lossy(value).into_owned()
            };
            let layer = IdempotencyLayer::new(
                Keys::new(Arc::new(store)).with_prefix(crate::store::RECORDS),
                caller,
            );
            // A token can change between a request and its repetition.
            let has_tokens = config.caller.eq_ignore_ascii_case("authorization");
            Arc::new(if has_tokens { layer.with_changing_callers() } else { layer })
        });

        let mut prefix = plain(&config.path).unwrap_or_default().into_owned();
        prefix.pop_if(|last| *last == b'/');
        let config = config.clone();
        let running = Coalescer::default();
        Ok(Route {
            config,
            prefix,
            upstream,
            store,
            once,
            running,
            request_headers,
            response_headers,
            responses: Default::default(),
        })
    }

    /// Counts a response. `entry` is the request in the access log.
    pub(crate) fn record(&self, status: StatusCode, started: Instant, entry: Option<&mut Entry>) {
        self.upstream.latency.note(started.elapsed());
        let class = usize::from(status.as_u16() / 100).clamp(1, 5) - 1;
        self.responses[class].fetch_add(1, Ordering::Relaxed);
        if let Some(entry) = entry {
            entry.status = status;
            self.config.upstream.clone_into(&mut entry.upstream);
        }
    }

    /// Whether this client may use the route. An admitted client stays admitted while the share
    /// grows, at all gateways.
    pub(crate) fn admits(&self, client: &[u8]) -> bool {
        let mut hasher = DefaultHasher::new();
        hasher.write(client);
        hasher.finish() % 100 < self.config.admit_percent.into()
    }

    /// Whether something is done with requests before they are sent.
    pub(crate) fn has_guards(&self) -> bool {
        self.once.is_some()
            || self.config.rate_limit.is_some()
            || self.config.coalesce
            || self.config.admit_percent < 100
    }
}

/// Does not change. Requests in progress keep their table when it is replaced.
#[derive(Default)]
pub(crate) struct Table {
    pub(crate) upstreams: BTreeMap<String, Arc<Upstream>>,
    /// The paths for health checks, by upstream.
    pub(crate) health: BTreeMap<String, String>,
    store: Option<(StoreConfig, Client)>,
    /// The most specific ones first.
    pub(crate) routes: Vec<Arc<Route>>,
    pub(crate) access_log: Option<Arc<AccessLog>>,
    /// WebSocket connections without a message for this time are closed.
    pub(crate) tunnel_timeout: Duration,
}

impl Table {
    /// Builds the table of a configuration. Upstreams and routes that are in `old` keep their
    /// state.
    ///
    /// # Errors
    /// If the policy of an upstream would do harm, or a certificate cannot be read.
    pub(crate) fn new(config: &Config, old: Option<&Table>) -> Result<Table, ConfigError> {
        let mut upstreams = BTreeMap::new();
        for (name, new) in &config.upstreams {
            let kept = old.and_then(|old| old.upstreams.get(name));
            upstreams.insert(name.clone(), Upstream::new(name, new, kept)?);
        }
        let health: BTreeMap<_, _> = config
            .upstreams
            .iter()
            .filter_map(|(name, new)| Some((name.clone(), new.health.clone()?)))
            .collect();

        let kept = old
            .and_then(|old| old.store.as_ref())
            .filter(|(old, _)| Some(old) == config.store.as_ref());
        let is_same_store = kept.is_some() || config.store.is_none();
        let store = match (kept, &config.store) {
            (Some(kept), _) => Some(kept.clone()),
            (None, Some(new)) => Some((new.clone(), store::connect(new)?)),
            (None, None) => None,
        };

        let mut routes: Vec<Arc<Route>> = Vec::new();
        for config in &config.routes {
            let upstream = upstreams[&config.upstream].clone();
            let is_kept = |route: &&Arc<Route>| {
                route.config == *config && Arc::ptr_eq(&route.upstream, &upstream) && is_same_store
            };
            let kept = old.and_then(|old| old.routes.iter().find(is_kept).cloned());
            let client = store.as_ref().map(|(_, client)| client.clone());
            routes.push(match kept {
                Some(kept) => kept,
                None => Arc::new(Route::new(config, upstream, client)?),
            });
        }
        // The most specific routes come first: those with a host, then those with longer prefixes.
        routes.sort_by_key(|route| {
            (route.config.host.is_none(), std::cmp::Reverse(route.prefix.len()))
        });

        let access_log = match &config.access_log {
            AccessLogConfig::Off => None,
            AccessLogConfig::Events => Some(AccessLog::Events),
            AccessLogConfig::Combined(path) => {
                let failed = |source| ConfigError::AccessLog { path: path.clone(), source };
                Some(AccessLog::combined(path).map_err(failed)?)
            }
        };
        let access_log = access_log.map(Arc::new);

        let tunnel_timeout = Duration::from_secs(config.websocket_idle_s.get().into());
        Ok(Table { upstreams, health, store, routes, access_log, tunnel_timeout })
    }

    /// Finds the most specific route for a request.
    pub(crate) fn route<B>(&self, request: &Request<B>) -> Option<&Arc<Route>> {
        // Routes with a host are the first ones.
        let needs_host = self.routes.first().is_some_and(|route| route.config.host.is_some());
        let host = if needs_host { without_port(host(request)) } else { "" };
        let host = host.strip_suffix('.').unwrap_or(host);
        let path = plain(request.uri().path())?;
        self.routes.iter().find(|route| {
            let name = route.config.host.as_ref();
            name.is_none_or(|name| name.eq_ignore_ascii_case(host))
                && is_below(&path, &route.prefix)
        })
    }
}

/// The name that the client used.
fn host<B>(request: &Request<B>) -> &str {
    let header = || request.headers().get(HOST).and_then(|host| host.to_str().ok());
    request.uri().host().or_else(header).unwrap_or_default()
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    }
}

/// `/a/b` is below `/a` and the empty prefix, and `/ab` is not below `/a`.
fn is_below(path: &[u8], prefix: &[u8]) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
}

#[cfg(test)]
mod tests {
    use super::Table;
    use crate::config::Config;
    use http::Request;
    use std::sync::Arc;

    fn config(timeout_ms: u32) -> Config {
        let text = format!(
            r#"
            listen = "127.0.0.1:0"
            upstream.a = {{ hosts = ["127.0.0.1:1"], policy.timeout_ms = {timeout_ms} }}
            upstream.b = {{ hosts = ["127.0.0.1:2"] }}
            [[route]]
            upstream = "a"
            [[route]]
            upstream = "b"
            path = "/b/"
            [[route]]
            upstream = "b"
            path = "/b/c"
            [[route]]
            upstream = "b"
            host = "b.example"
            "#
        );
        Config::parse(&text).expect("valid")
    }

    #[test]
    fn the_most_specific_route_counts() {
        let table = Table::new(&config(10_000), None).expect("valid");
        let check = |host, path, expect: (Option<&str>, &str)| {
            let request = Request::get(path).header("host", host).body(()).expect("valid");
            let route = table.route(&request).expect("there is a route for everything");
            assert_eq!(
                (route.config.host.as_deref(), route.config.path.as_str()),
                expect,
                "{host}{path}"
            );
        };
        check("x", "/", (None, "/"));
        check("x", "/b", (None, "/b/"));
        check("x", "/bc", (None, "/"));
        check("x", "/b/c/d", (None, "/b/c"));
        check("B.example:80", "/b/c", (Some("b.example"), "/"));
        check("b.example.", "/b/c", (Some("b.example"), "/"));
        check("x", "http://me@b.example:80/b/c", (Some("b.example"), "/"));
        check("b.example", "http://x/b/c", (None, "/b/c"));
        for path in ["/%62/c", "//b/c", "/b%2Fc", "/b;x=1/c", "/b/c;x", "/b\\c", "/b/%63/.d"] {
            check("x", path, (None, "/b/c"));
        }
        for path in
            ["/a/../b", "/a/%2e%2E/b", "/a/..;/b", "/a%2f..%2fb", "/a\\..\\b", "/./b", "/b/.."]
        {
            let request = Request::get(path).body(()).expect("valid");
            assert!(table.route(&request).is_none(), "{path}");
        }
    }

    #[test]
    fn a_reload_keeps_upstreams_and_routes() {
        let old = Table::new(&config(10_000), None).expect("valid");
        let new = Table::new(&config(20_000), Some(&old)).expect("valid");
        assert!(
            old.upstreams
                .iter()
                .all(|(name, upstream)| Arc::ptr_eq(upstream, &new.upstreams[name]))
        );
        assert!(old.routes.iter().zip(&new.routes).all(|(old, new)| Arc::ptr_eq(old, new)));
    }
}
