//! HTTP besides gRPC: the JSON API, health checks, version, metrics, status, keys, leaderboards,
//! sagas, idempotency keys and rate limits.

mod access;
mod commands;
mod keys;
mod leaderboards;
mod redis_command;
pub(crate) mod routes;
mod services;
mod siblings;

pub use routes::api_sections;

use crate::json_api;
use http::{Method, Request, Response};
use quorate_driver::counted_if;
use quorate_front_end::gate::{Arrival, RequestHead, Right};
use quorate_front_end::grpc::Body;
use quorate_front_end::http_request::{CAPACITY_TIMEOUT, PAGE_LEN_BYTES};
use quorate_front_end::page::Page;
use quorate_front_end::request_body::{RequestBody, Reservation};
use quorate_front_end::server::Server;
use quorate_front_end::unread_input::ClientBody;
use quorate_http::{ErrorCode, Unrouted, json_error};
use quorate_management::console;
use quorate_types::Bytes;
use std::sync::{Arc, LazyLock};
use tower_service::Service;

/// The name in metrics for requests that belong to no service.
const PAGE: &str = "http";

static ROUTER: LazyLock<axum::Router> = LazyLock::new(routes::router);

/// Handles a request that is not gRPC.
pub(crate) async fn respond(server: Arc<Server>, request: Request<ClientBody>) -> Response<Body> {
    let request = RequestBody::of(request);
    let is_advertised = |host: &str| access::is_advertised(&server, host);
    if let Err((code, refusal)) =
        access::check(&server.options, server.address, &request, is_advertised)
    {
        return whole(json_error(code, &refusal), request.method() == Method::HEAD);
    }
    if !server.options.port.shows(request.uri().path()) {
        let text = "this page is on another port of this node";
        return whole(json_error(ErrorCode::PathNotFound, text), request.method() == Method::HEAD);
    }

    let allowed = access::allowed_origin(&server.options, request.headers());
    let is_load =
        !request.headers().contains_key(console::MARKER) && !is_health_check(request.uri().path());
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::Whole(None))
    } else if json_api::call_of(request.uri().path()).is_some() {
        counted_if(is_load, json_api::respond(server, request)).await
    } else {
        counted_if(is_load, respond_at_gate(&server, request)).await
    };

    if let Some(origin) = allowed {
        access::allow(origin, response.headers_mut());
    }
    response
}

async fn respond_at_gate(server: &Arc<Server>, request: Request<RequestBody>) -> Response<Body> {
    quorate_driver::help_if_overdue(std::time::Instant::now());
    let arrival = Arrival::new(server.clone());
    let (parts, body) = request.into_parts();

    if parts.uri.path() == console::STREAM
        && parts.method == Method::GET
        && let Ok(caller) = arrival.pass(&parts, Right::Observer).await
    {
        return console::stream(caller);
    }

    // The budgets must know the user. Its route checks the right.
    let is_user =
        !is_health_check(parts.uri.path()) && arrival.pass(&parts, Right::User).await.is_ok();
    respond_within_budget(server, arrival, is_user, Request::from_parts(parts, body)).await
}

/// Responds with a page when there is memory for the request and the page. The page keeps its
/// memory until the client has read it.
async fn respond_within_budget(
    server: &Arc<Server>,
    arrival: Arrival,
    is_user: bool,
    mut request: Request<RequestBody>,
) -> Response<Body> {
    let is_head = request.method() == Method::HEAD;
    let client = server.client_id();
    let permit = if is_health_check(request.uri().path()) {
        // A busy node must not look like a broken one.
        server.stages.responses.charge(client, 1)
    } else {
        let permit = async {
            // A gRPC call reserves in the same order. Otherwise, the two could wait for each other.
            // No route reads the body of an anonymous client.
            if is_user {
                Reservation::make(
                    &mut request,
                    server.inbox(),
                    server.options.receive_limit_len_bytes(),
                )
                .await;
            }
            server.stages.responses.take(client, PAGE_LEN_BYTES).await.paid_by(&server.connection)
        };
        let Ok(permit) = tokio::time::timeout(CAPACITY_TIMEOUT, permit).await else {
            arrival.record_overload(&RequestHead::of(&request, is_user.then_some(PAGE)));
            return too_many(&request);
        };
        permit
    };

    let service =
        services::PREFIXES.into_iter().find(|prefix| request.uri().path().starts_with(prefix));
    let page = route(&arrival, service.or(Some(PAGE)).filter(|_| is_user), request).await;
    let (parts, body) = page.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.expect("pages are in memory");
    let page = Response::from_parts(parts, body);

    whole(page, is_head).map(|body| match body {
        Body::Whole(Some(bytes)) => Body::Whole(Some(permit.hold(bytes, &server.connection))),
        other => other,
    })
}

/// Runs the handler, and records its response. `command` is its name in metrics; the response to an
/// anonymous client has none.
async fn route(
    arrival: &Arrival,
    command: Option<&'static str>,
    mut request: Request<RequestBody>,
) -> axum::response::Response {
    let head = RequestHead::of(&request, command);
    request.extensions_mut().insert(arrival.clone());
    let Ok(mut page) = ROUTER.clone().call(request).await;

    // An anonymous client gets the same response to all requests of an API.
    if let Some(Unrouted(request)) = page.extensions_mut().remove()
        && let Err(Page(refusal)) = arrival.pass(&request, Right::User).await
    {
        page = refusal.map(Into::into);
    }

    arrival.record(&head, &page);
    page
}

/// Refuses a request for which its client has no memory.
pub(crate) fn too_many<B>(request: &Request<B>) -> Response<Body> {
    if json_api::call_of(request.uri().path()).is_some() {
        return json_api::too_many();
    }
    whole(json_error(ErrorCode::Overloaded, "too many requests"), request.method() == Method::HEAD)
}

fn is_health_check(path: &str) -> bool {
    ["/health", "/livez", "/readyz"].iter().any(|check| path.starts_with(check))
}

fn whole(response: Response<Bytes>, is_head: bool) -> Response<Body> {
    response.map(|body| Body::Whole((!is_head).then_some(body)))
}
