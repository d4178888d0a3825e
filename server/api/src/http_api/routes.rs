//! The routes of the HTTP API, except for etcd's calls.
//!
//! **Invariant.** The router knows only paths that are the same on every node. An API with data gets all paths below
//! its prefix, and authenticates the client before it says whether a path exists. Then its table selects the handler.
//! The OpenAPI description is generated from these tables.

mod pages;

use super::extract::{Authenticated, Node, Page};
use super::{
    audit_log, backup, catalog, console, health, keys, leaderboards, locks, metrics, recovery, services,
    status, vars,
};
use crate::options::{COMPATIBILITY_LEVEL, COMPATIBILITY_VERSION};
use crate::slow_log;
use axum::Router;
use axum::handler::Handler;
use axum::routing::{MethodRouter, any, get};
use http::StatusCode;
use pages::Action;
use quorate_http::{ErrorCode, JSON, Section, method_not_allowed, openapi, path_not_found, response};
use quorate_types::Bytes;
use serde_json::json;
use std::sync::LazyLock;

/// The errors that any request can get.
const ERRORS: &[ErrorCode] = &[
    ErrorCode::InvalidRequest,
    ErrorCode::Unauthenticated,
    ErrorCode::PermissionDenied,
    ErrorCode::WebPageRefused,
    ErrorCode::PathNotFound,
    ErrorCode::MethodNotAllowed,
    ErrorCode::TooLarge,
    ErrorCode::UnknownHost,
    ErrorCode::Unavailable,
    ErrorCode::Overloaded,
];

static DESCRIPTION: LazyLock<Bytes> = LazyLock::new(|| {
    let mut description = openapi("Quorate", ERRORS, &api_sections());
    let about = "The `token` in the response to `POST /v3/auth/authenticate`, if access control is on.";
    description["components"]["securitySchemes"] =
        json!({ "token": { "type": "http", "scheme": "bearer", "description": about } });
    description["security"] = json!([{ "token": [] }, {}]);
    description.to_string().into()
});

/// The tables that select the handlers of all requests below `/v1`.
#[must_use]
pub fn api_sections() -> Vec<Section> {
    vec![
        keys::ROUTES.section(),
        leaderboards::ROUTES.section(),
        quorate_saga::driver::api::ROUTES.section(),
        quorate_idempotency::api::ROUTES.section(),
        quorate_limits::driver::api::ROUTES.section(),
        catalog::ROUTES.section(),
        backup::ROUTES.section(),
        recovery::ROUTES.section(),
        pages::ROUTES.section(),
    ]
}

/// All routes. A path that ends with `*` is a prefix. The search for amplification reads this list, too.
pub(crate) fn all() -> Vec<(&'static str, MethodRouter)> {
    let pages = pages::ROUTES.table.iter().map(|(action, operation)| (operation.path, page_of(*action)));
    let others = [
        ("/v1/keyspaces", any(catalog::respond)),
        ("/v1/keyspaces/*", any(catalog::respond)),
        ("/v1/backup", any(backup::respond)),
        ("/v1/backup/*", any(backup::respond)),
        ("/v1/recovery", any(recovery::respond)),
        ("/v1/leaderboards/*", any(leaderboards::respond)),
        ("/v1/sagas", any(services::saga)),
        ("/v1/sagas/*", any(services::saga)),
        ("/v1/idempotency/*", any(services::idempotency_key)),
        ("/v1/limits/*", any(services::limit)),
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
    ];
    pages.chain(others).collect()
}

fn page_of(action: Action) -> MethodRouter {
    match action {
        Action::GetHealth => page(status::health),
        Action::GetStatus => page(status::own),
        Action::ListStatuses => page(status::all),
        // `console::stream` takes the `GET` requests of authenticated clients before they get here.
        Action::GetOverview | Action::StreamOverview => page(console::overview),
        Action::ListLocks => page(locks::locks),
        Action::ListSlowRequests => {
            page(async |Authenticated(server)| json(slow_log::recent_json(&server.handle)))
        }
        Action::ListAuditEvents => page(audit_log::recent),
        Action::GetDescription => page(async || json(DESCRIPTION.clone())),
    }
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

#[cfg(test)]
mod tests {
    use super::{all, api_sections};

    #[test]
    fn each_route_below_v1_is_described() {
        let operations = api_sections().into_iter().flat_map(|section| section.operations);
        let described: Vec<&str> = operations.map(|(_, operation)| operation.path).collect();
        for (route, _) in all().iter().filter(|(route, _)| route.starts_with("/v1/")) {
            let is_served = |path: &&str| {
                path == route || route.strip_suffix('*').is_some_and(|start| path.starts_with(start))
            };
            assert!(described.iter().any(is_served), "add {route} to a table of routes");
        }
    }
}
