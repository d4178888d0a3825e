//! What happens to a request before it is sent: it may be repeated, over a limit, or equal to one
//! in flight.

use crate::access_log::Entry;
use crate::body::Body;
use crate::client::Client;
use crate::headers::{self, Origin, Present, is_grpc};
use crate::proxy::{Proxy, refused};
use crate::routes::Route;
use crate::{store, trace};
use http::header::UPGRADE;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::{BodyExt, Either, Full};
use quorate_idempotency::key_of;
use quorate_trace::OpenSpan;
use quorate_types::Bytes;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tower_layer::Layer;
use tower_service::Service;

/// Longer responses are not shared.
const SHARED_LEN_MAX_BYTES: u64 = 1 << 20;
/// When a client may try a closed route again.
const CLOSED_RETRY: Duration = Duration::from_secs(29);
/// These differ between equal requests. They are not sent, so that no client decides what others
/// get.
const NOT_SHARED: [&str; 6] = [
    "traceparent",
    "tracestate",
    "x-request-id",
    "x-forwarded-for",
    "request-timeout-ms",
    "grpc-timeout",
];

/// Handles a request from `client`. Errors are responses, too. Also returns the entry in the access
/// log and the span, which end with the response.
pub(crate) async fn respond(
    client: &Client,
    mut request: Box<Request<Body>>,
) -> (Response<Body>, Option<Box<Entry>>, Option<Box<OpenSpan>>) {
    let mut span =
        client.proxy.tracer.as_ref().and_then(|tracer| trace::open_request(tracer, &mut request));
    let log = client.proxy.access_log();
    let mut entry = log.map(|log| Box::new(Entry::new(log, &*request, &client.origin)));
    let response = choose(client, request, entry.as_deref_mut(), span.as_deref_mut()).await;
    if let Some(entry) = &mut entry {
        entry.status = response.status();
    }
    if let Some(span) = &mut span {
        trace::set_status(span, response.status());
    }
    (response, entry, span)
}

/// Finds the route, and follows it.
async fn choose(
    client: &Client,
    mut request: Box<Request<Body>>,
    entry: Option<&mut Entry>,
    span: Option<&mut OpenSpan>,
) -> Response<Body> {
    let started = Instant::now();
    if !headers::has_host(&request) {
        let text = "the header `host` must be there once, with a host name";
        return refused(is_grpc(request.headers()), StatusCode::BAD_REQUEST, text, None);
    }
    client.origin.check(request.headers_mut());
    let Some(route) = client.proxy.route(&request) else {
        let is_grpc = is_grpc(request.headers());
        let text = "no route for this request (a path with the segment `.` or `..` has none)";
        return refused(is_grpc, StatusCode::NOT_FOUND, text, None);
    };
    if let Some(span) = span {
        span.set_text("http.route", &route.config.path);
    }
    let mut response = receive(client, &route, request).await;
    route.response_headers.apply(response.headers_mut());
    route.record(response.status(), started, entry);
    response
}

async fn receive(
    client: &Client,
    route: &Arc<Route>,
    mut request: Box<Request<Body>>,
) -> Response<Body> {
    if !route.admits(client.origin.client(request.headers())) {
        let text = "this service is closed for a while, or for a part of its clients";
        let status = StatusCode::SERVICE_UNAVAILABLE;
        return refused(is_grpc(request.headers()), status, text, Some(CLOSED_RETRY));
    }
    if request.method() == Method::CONNECT {
        let text = "this is no proxy for CONNECT";
        return refused(is_grpc(request.headers()), StatusCode::METHOD_NOT_ALLOWED, text, None);
    }
    // The rare parts are boxed, because each request moves its future.
    if request.body().is_small_stream() {
        let body = std::mem::replace(request.body_mut(), Body::Whole(None));
        match Box::pin(body.read()).await {
            Ok(body) => *request.body_mut() = body,
            Err(error) => {
                let text = format!("the request body is incomplete: {error}");
                return refused(is_grpc(request.headers()), StatusCode::BAD_REQUEST, &text, None);
            }
        }
    }
    // A client that does not finish its request must not take the slot of another one.
    let _waiting = client.slot.enter().await;
    let Client { proxy, origin, .. } = client;
    if !route.has_guards() {
        return proxy.forward(route, request, origin).await;
    }
    let guarded = Guarded { proxy: proxy.clone(), route: route.clone(), client: origin.clone() };
    Box::pin(guarded.respond(*request)).await
}

/// A request's way through the gateway, as a service behind the layer for idempotency keys.
#[derive(Clone)]
struct Guarded {
    proxy: Arc<Proxy>,
    route: Arc<Route>,
    client: Origin,
}

impl Guarded {
    /// Handles a request.
    async fn respond(self, request: Request<Body>) -> Response<Body> {
        let is_once = [Method::POST, Method::PATCH].contains(request.method());
        let once = self.route.once.clone().filter(|_| is_once);
        let is_required =
            self.route.config.idempotency.as_ref().is_some_and(|config| config.required);
        let caller = self.route.config.idempotency.as_ref().map_or("", |config| &config.caller);
        match once.filter(|_| is_required || key_of(request.headers()).is_some()) {
            Some(_) if !request.headers().contains_key(caller) => {
                let text = format!(
                    "the header `{caller}` is missing: it tells callers with equal idempotency keys apart"
                );
                refused(is_grpc(request.headers()), StatusCode::BAD_REQUEST, &text, None)
            }
            Some(once) => {
                let Ok(response) = once.layer(self).call(request).await;
                let (parts, body) = response.into_parts();
                Response::from_parts(parts, whole(body).await)
            }
            None => self.limit(request).await,
        }
    }

    /// Refuses a request that is over a rate limit.
    async fn limit(&self, request: Request<Body>) -> Response<Body> {
        let Some((limit, store)) =
            self.route.config.rate_limit.as_ref().zip(self.route.store.as_ref())
        else {
            return self.share(request).await;
        };
        let counted = store::count(store, limit, request.headers(), &self.client.address).await;
        let state = counted.as_ref().and_then(|counted| store::header(limit, counted));
        let mut response = match counted {
            Some(counted) if !counted.admitted => {
                // The refusal adds a second, so that nobody comes too early.
                let retry_after =
                    Duration::from_secs(counted.retry_s.unwrap_or(1).saturating_sub(1));
                let status = StatusCode::TOO_MANY_REQUESTS;
                refused(is_grpc(request.headers()), status, "too many requests", Some(retry_after))
            }
            _ => self.share(request).await,
        };
        state.map(|state| response.headers_mut().insert(store::RATE_LIMIT, state));
        response
    }

    /// Sends equal requests once, if the route says so.
    async fn share(&self, request: Request<Body>) -> Response<Body> {
        let is_plain = request.method() == Method::GET
            && matches!(request.body(), Body::Whole(None))
            && !request.headers().contains_key(UPGRADE);
        if !self.route.config.coalesce || !is_plain {
            return self.proxy.forward(&self.route, Box::new(request), &self.client).await;
        }
        let (mut parts, _) = request.into_parts();
        let time_left = headers::time_left(&parts.headers);
        let present = Present::of(&parts.headers);
        headers::remove_hop_by_hop(&mut parts.headers, present);
        NOT_SHARED.iter().for_each(|name| drop(parts.headers.remove(*name)));
        let shared = self.send_once(&parts);
        let Some(time_left) = time_left else { return shared.await };
        // Others may wait longer for the same response.
        timeout(time_left, shared).await.unwrap_or_else(|_| {
            let text = "the service did not respond within the time of the request";
            refused(false, StatusCode::GATEWAY_TIMEOUT, text, None)
        })
    }

    /// Sends a request without a body, or waits for the response to an equal one.
    async fn send_once(&self, parts: &Parts) -> Response<Body> {
        let copy = || {
            let mut copy = Box::new(Request::new(Body::Whole(None)));
            (*copy.uri_mut(), *copy.headers_mut()) = (parts.uri.clone(), parts.headers.clone());
            // The attempts belong to the trace of the request that makes them.
            copy.extensions_mut().clone_from(&parts.extensions);
            copy
        };
        let mut too_long = None;
        let send = || self.proxy.forward(&self.route, copy(), &self.client);
        let long = &mut too_long;
        let first = send();
        let work = move || async move {
            let response = first.await;
            if response.body().size_hint().upper().is_none_or(|len| len > SHARED_LEN_MAX_BYTES) {
                *long = Some(response);
                return None;
            }
            let (parts, body) = response.into_parts();
            let body = body.collect().await.ok()?.to_bytes();
            Some(Response::from_parts(parts, body))
        };
        let shared = self.route.running.call(key(parts), work).await;
        match (shared, too_long) {
            (Some(response), _) => response.map(Body::text),
            (None, Some(response)) => response,
            (None, None) => send().await,
        }
    }
}

/// Everything that the response may depend on.
fn key(request: &Parts) -> Vec<u8> {
    let mut key = request.uri.to_string().into_bytes();
    for (name, value) in &request.headers {
        for part in [name.as_str().as_bytes(), value.as_bytes()] {
            key.extend((part.len() as u32).to_be_bytes());
            key.extend(part);
        }
    }
    key
}

async fn whole(body: Either<Full<Bytes>, Body>) -> Body {
    match body {
        Either::Left(whole) => {
            let Ok(whole) = whole.collect().await;
            Body::text(whole.to_bytes())
        }
        Either::Right(body) => body,
    }
}

impl Service<Request<Either<Full<Bytes>, Body>>> for Guarded {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Either<Full<Bytes>, Body>>) -> Self::Future {
        let guarded = self.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            Ok(guarded.limit(Request::from_parts(parts, whole(body).await)).await)
        })
    }
}
