//! The routes of this crate.

mod pages;

use crate::console::handlers as console;
use crate::{
    audit_log, backup, catalog, health, jobs, locks, metrics, recovery, scrub, status, vars,
};
use axum::routing::MethodRouter;
use http::StatusCode;
use http::request::Parts;
use pages::Action;
use quorate_front_end::gate::{Caller, Right, page, routes};
use quorate_front_end::options::{COMPATIBILITY_LEVEL, COMPATIBILITY_VERSION};
use quorate_front_end::page::Page;
use quorate_http::{JSON, Section, response};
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
    let pages = pages::ROUTES
        .table
        .iter()
        .map(|(action, operation)| (operation.path, page_of(*action, description)));
    let others = [
        (
            "/debug/vars",
            page(Right::Operator, async |Caller { server, .. }, _| json(vars::vars(&server))),
        ),
        ("/health", page(Right::Open, health::health)),
        ("/livez", page(Right::Open, health::live)),
        ("/livez/", page(Right::Open, health::live)),
        ("/livez/{*rest}", page(Right::Open, health::live)),
        ("/readyz", page(Right::Open, health::ready)),
        ("/readyz/", page(Right::Open, health::ready)),
        ("/readyz/{*rest}", page(Right::Open, health::ready)),
        ("/metrics", page(Right::Open, metrics::page)),
        ("/version", page(Right::Open, version)),
        ("/", page(Right::Open, console::root)),
        ("/console/", page(Right::Open, console::files)),
        ("/console/{*rest}", page(Right::Open, console::files)),
    ];
    let mut all: Vec<_> =
        pages.chain(others).map(|(path, methods)| (path.to_owned(), methods)).collect();
    all.extend(routes(&catalog::ROUTES, catalog::right, catalog::respond));
    all.extend(routes(&backup::ROUTES, backup::right, backup::respond));
    all.extend(routes(&jobs::ROUTES, jobs::right, jobs::respond));
    all.extend(routes(&scrub::ROUTES, |_| Right::Root, scrub::respond));
    all.extend(routes(&recovery::ROUTES, |_| Right::UnconfirmedRoot, recovery::respond));
    all
}

/// The route for unknown paths outside `/v1`.
pub fn not_found() -> MethodRouter {
    page(Right::Open, async |_, _| Page::not_found())
}

fn page_of(action: Action, description: fn() -> Bytes) -> MethodRouter {
    match action {
        Action::GetHealth => page(Right::Observer, status::health),
        Action::GetHealthHistory => page(Right::Observer, console::trend),
        Action::GetStatus => page(Right::Observer, status::own),
        Action::ListStatuses => page(Right::Observer, status::all),
        // `console::stream` takes the `GET` requests of authenticated clients before they get here.
        Action::GetOverview | Action::StreamOverview => page(Right::Observer, console::overview),
        Action::ListLocks => page(Right::User, locks::locks),
        Action::ListSlowRequests => page(Right::User, status::slow_requests),
        Action::ListAuditEvents => page(Right::LocalRoot, audit_log::recent),
        Action::GetDescription => page(Right::Open, move |_, _| async move { json(description()) }),
    }
}

fn json(text: impl Into<Bytes>) -> Page {
    Page(response(StatusCode::OK, JSON, text))
}

async fn version(Caller { server, .. }: Caller, _: Parts) -> Page {
    json(format!(
        r#"{{"etcdserver":"{COMPATIBILITY_VERSION}","etcdcluster":"{COMPATIBILITY_LEVEL}","storage":"{COMPATIBILITY_LEVEL}","quorate":"{}","cluster_version":{}}}"#,
        env!("CARGO_PKG_VERSION"),
        server.cluster_version()
    ))
}
