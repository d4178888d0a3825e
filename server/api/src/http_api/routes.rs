//! The routes of the HTTP API, except for etcd's calls.
//!
//! **Invariant.** The router knows only paths that are the same on every node. An API with data gets all paths below
//! its prefix, and authenticates the client before it says whether a path exists.

use super::extract::{Authenticated, Node, Page};
use super::{audit_log, catalog, console, health, leaderboards, locks, metrics, services, status, vars};
use crate::options::{COMPATIBILITY_LEVEL, COMPATIBILITY_VERSION};
use crate::slow_log;
use axum::Router;
use axum::handler::Handler;
use axum::routing::{MethodRouter, any, get};
use http::StatusCode;
use quorate_http::{JSON, method_not_allowed, path_not_found, response};
use quorate_types::Bytes;

/// All routes. A path that ends with `*` is a prefix. The search for amplification reads this list, too.
pub(crate) fn all() -> Vec<(&'static str, MethodRouter)> {
    vec![
        ("/v1/keyspaces", page(catalog::list).post(catalog::create)),
        ("/v1/keyspaces/*", any(catalog::respond)),
        ("/v1/leaderboards/*", any(leaderboards::respond)),
        ("/v1/sagas", any(services::saga)),
        ("/v1/sagas/*", any(services::saga)),
        ("/v1/idempotency/*", any(services::idempotency_key)),
        ("/v1/limits/*", any(services::limit)),
        ("/v1/audit", page(audit_log::recent)),
        ("/v1/locks", page(locks::locks)),
        ("/v1/status", page(status::own)),
        ("/v1/statuses", page(status::all)),
        ("/v1/health", page(status::health)),
        (
            "/v1/slow-requests",
            page(async |Authenticated(server)| json(slow_log::recent_json(&server.handle))),
        ),
        ("/v1/overview", page(console::overview)),
        // `console::stream` takes the `GET` requests of authenticated clients before they get here.
        (console::STREAM, page(console::overview)),
        ("/v1/*", any(async || Page(path_not_found()))),
        ("/debug/vars", page(async |Authenticated(server)| json(vars::vars(&server)))),
        ("/health", page(health::health)),
        ("/livez", page(health::live)),
        ("/livez/*", page(health::live)),
        ("/readyz", page(health::ready)),
        ("/readyz/*", page(health::ready)),
        ("/metrics", page(metrics::page)),
        ("/version", page(version)),
        ("/", page(console::root)),
        ("/console/*", page(console::files)),
    ]
}

pub(super) fn router() -> Router {
    let router = Router::new().fallback_service(page(async || Page::not_found()));
    all().into_iter().fold(router, |router, (path, methods)| match path.strip_suffix('*') {
        // axum's wildcard does not match an empty rest.
        Some(prefix) => router.route(prefix, methods.clone()).route(&format!("{prefix}{{*rest}}"), methods),
        None => router.route(path, methods),
    })
}

/// A route for `GET` and `HEAD`.
fn page<T: 'static>(handler: impl Handler<T, ()>) -> MethodRouter {
    get(handler).fallback(async || Page(method_not_allowed(&["GET", "HEAD"])))
}

fn json(text: impl Into<Bytes>) -> Page {
    Page(response(StatusCode::OK, JSON, text))
}

async fn version(Node(server): Node) -> Page {
    json(format!(
        r#"{{"etcdserver":"{COMPATIBILITY_VERSION}","etcdcluster":"{COMPATIBILITY_LEVEL}","storage":"{COMPATIBILITY_LEVEL}","quorate":"{}","cluster_version":{}}}"#,
        env!("CARGO_PKG_VERSION"),
        server.cluster_version()
    ))
}
