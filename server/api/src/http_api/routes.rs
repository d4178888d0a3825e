//! The routes of the HTTP API, except for etcd's calls.
//!
//! **Invariant.** The router knows only paths that are the same on every node. An API with data gets all paths below
//! its prefix, and authenticates the client before it says whether a path exists. Then its table selects the handler.
//! The OpenAPI description is generated from these tables.

use super::{keys, leaderboards, services};
use axum::Router;
use axum::extract::Request;
use axum::routing::{MethodRouter, any};
use http::StatusCode;
use quorate_front_end::extract::{Node, Page};
use quorate_front_end::http_request::routed;
use quorate_http::{ErrorCode, Section, openapi, path_not_found};
use quorate_management::routes as management;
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
    let data = [
        keys::ROUTES.section(),
        leaderboards::ROUTES.section(),
        quorate_saga::driver::api::ROUTES.section(),
        quorate_idempotency::api::ROUTES.section(),
        quorate_limits::driver::api::ROUTES.section(),
    ];
    data.into_iter().chain(management::sections()).collect()
}

/// All routes. A path that ends with `*` is a prefix. The search for amplification reads this list, too.
pub(crate) fn all() -> Vec<(&'static str, MethodRouter)> {
    let data = [
        ("/v1/keyspaces", any(keyspace)),
        ("/v1/keyspaces/*", any(keyspace)),
        ("/v1/leaderboards/*", any(leaderboards::respond)),
        ("/v1/sagas", any(services::saga)),
        ("/v1/sagas/*", any(services::saga)),
        ("/v1/idempotency/*", any(services::idempotency_key)),
        ("/v1/limits/*", any(services::limit)),
        ("/v1/*", any(async || Page(path_not_found()))),
    ];
    management::all(|| DESCRIPTION.clone()).into_iter().chain(data).collect()
}

/// A path below `/v1/keyspaces` is about a keyspace itself, or about its data.
async fn keyspace(node: Node, request: Request) -> Result<Page, Page> {
    let found = management::CATALOG.find(routed(request.method()), request.uri());
    if found.is_err_and(|refusal| refusal.status() == StatusCode::NOT_FOUND) {
        keys::respond(node, request).await
    } else {
        management::catalog(node, request).await
    }
}

pub(super) fn router() -> Router {
    let router = Router::new().fallback_service(management::not_found());
    all().into_iter().fold(router, |router, (path, methods)| match path.strip_suffix('*') {
        // axum's wildcard does not match an empty rest.
        Some(prefix) => router.route(prefix, methods.clone()).route(&format!("{prefix}{{*rest}}"), methods),
        None => router.route(path, methods),
    })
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
