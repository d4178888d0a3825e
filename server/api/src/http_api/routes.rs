//! The routes of the HTTP API, except for etcd's calls.
//!
//! **Invariant.** The router knows only paths that are the same on every node. Those below `/v1`
//! come from the tables that also generate the OpenAPI description.

use super::{keys, leaderboards, services};
use axum::Router;
use axum::routing::{MethodRouter, any};
use quorate_front_end::gate::{Right, routes};
use quorate_http::{ErrorCode, Section, openapi, unknown_path};
use quorate_management::routes as management;
use quorate_types::Bytes;
use serde_json::json;
use std::sync::LazyLock;

/// They match the paths below `/v1` that no table has.
const UNKNOWN: [&str; 2] = ["/v1/", "/v1/{*rest}"];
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
    let about =
        "The `token` in the response to `POST /v3/auth/authenticate`, if access control is on.";
    let password = json!({ "type": "http", "scheme": "basic" });
    description["components"]["securitySchemes"] = json!({ "token": { "type": "http", "scheme": "bearer", "description": about }, "password": password });
    description["security"] = json!([{ "token": [] }, { "password": [] }, {}]);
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

fn all() -> Vec<(String, MethodRouter)> {
    let mut all = management::all(|| DESCRIPTION.clone());
    // These handlers find the keys of a request, whose permissions are then checked.
    all.extend(routes(&keys::ROUTES, |_| Right::User, keys::respond));
    all.extend(routes(&leaderboards::ROUTES, |_| Right::User, leaderboards::respond));
    all.extend(routes(&quorate_saga::driver::api::ROUTES, |_| Right::User, services::saga));
    all.extend(routes(
        &quorate_idempotency::api::ROUTES,
        |_| Right::User,
        services::idempotency_key,
    ));
    all.extend(routes(&quorate_limits::driver::api::ROUTES, |_| Right::User, services::limit));
    all.extend(UNKNOWN.map(|path| (path.to_owned(), any(unknown_path))));
    all
}

pub(super) fn router() -> Router {
    quorate_http::router(all()).fallback_service(management::not_found())
}

/// The paths of all routes, for tests that try each one. Those with parameters are prefixes that
/// end with `*`.
#[cfg(test)]
pub(crate) fn prefixes() -> std::collections::BTreeSet<String> {
    let prefix = |path: String| match path.split_once('{') {
        Some((fixed, _)) => format!("{}*", fixed.split_inclusive('/').take(3).collect::<String>()),
        None => path,
    };
    all().into_iter().map(|(path, _)| prefix(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::{all, api_sections};

    #[test]
    fn each_route_below_v1_is_described() {
        let operations = api_sections().into_iter().flat_map(|section| section.operations);
        let described: Vec<&str> = operations.map(|(_, operation)| operation.path).collect();
        for (route, _) in all()
            .iter()
            .filter(|(route, _)| route.starts_with("/v1/") && !super::UNKNOWN.contains(&&**route))
        {
            let is_served = |path: &&str| {
                [path.replace('?', ""), path.replace("{player?}", "")].contains(route)
            };
            assert!(described.iter().any(is_served), "add {route} to a table of routes");
        }
    }
}
