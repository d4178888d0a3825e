//! The routes of this crate.

mod pages;

use crate::console::handlers as console;
use crate::{audit_log, backup, catalog, health, jobs, locks, metrics, recovery, scrub, status, vars};
use axum::handler::Handler;
use axum::routing::{MethodRouter, get};
use http::StatusCode;
use pages::Action;
use quorate_front_end::extract::{Authenticated, Node, Page};
use quorate_front_end::options::{COMPATIBILITY_LEVEL, COMPATIBILITY_VERSION};
use quorate_front_end::slow_log;
use quorate_http::{JSON, Section, method_not_allowed, response};
use quorate_types::Bytes;

/// The tables that select the handlers below `/v1`.
#[must_use]
pub fn sections() -> Vec<Section> {
    vec![
        catalog::ROUTES.section(),
        backup::ROUTES.section(),
        jobs::ROUTES.section(),
        recovery::ROUTES.section(),
        scrub::ROUTES.section(),
        pages::ROUTES.section(),
    ]
}

/// All routes. `description` returns the OpenAPI description of the node.
pub fn all(description: fn() -> Bytes) -> Vec<(String, MethodRouter)> {
    let pages =
        pages::ROUTES.table.iter().map(|(action, operation)| (operation.path, page_of(*action, description)));
    let others = [
        ("/debug/vars", page(async |Authenticated(server)| json(vars::vars(&server)))),
        ("/health", page(health::health)),
        ("/livez", page(health::live)),
        ("/livez/", page(health::live)),
        ("/livez/{*rest}", page(health::live)),
        ("/readyz", page(health::ready)),
        ("/readyz/", page(health::ready)),
        ("/readyz/{*rest}", page(health::ready)),
        ("/metrics", page(metrics::page)),
        ("/version", page(version)),
        ("/", page(console::root)),
        ("/console/", page(console::files)),
        ("/console/{*rest}", page(console::files)),
    ];
    let mut all: Vec<_> = pages.chain(others).map(|(path, methods)| (path.to_owned(), methods)).collect();
    all.extend(catalog::ROUTES.paths(catalog::respond));
    all.extend(backup::ROUTES.paths(backup::respond));
    all.extend(jobs::ROUTES.paths(jobs::respond));
    all.extend(scrub::ROUTES.paths(scrub::respond));
    all.extend(recovery::ROUTES.paths(recovery::respond));
    all
}

/// The route for unknown paths outside `/v1`.
pub fn not_found() -> MethodRouter {
    page(async || Page::not_found())
}

fn page_of(action: Action, description: fn() -> Bytes) -> MethodRouter {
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
        Action::GetDescription => page(move || async move { json(description()) }),
    }
}

/// A route for `GET` and `HEAD`.
fn page<T: 'static>(handler: impl Handler<T, ()>) -> MethodRouter {
    get(handler).fallback(other_method)
}

/// A closure in [`page`] would be compiled once for each handler.
async fn other_method() -> Page {
    Page(method_not_allowed(&["GET", "HEAD"]))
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
