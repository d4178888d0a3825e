//! Passes requests on to their upstream, under its policies.

use crate::access_log::AccessLog;
use crate::body::Body;
use crate::config::{Config, ConfigError};
use crate::headers::{self, GRPC_STATUS, KnownHeader, Origin, PRIORITY, Present};
use crate::routes::{Route, Table};
use crate::trace::{self, AttemptSpan};
use crate::tunnel::Tunnel;
use arc_swap::ArcSwap;
use http::header::{CONNECTION, CONTENT_TYPE, RETRY_AFTER, TRAILER, UPGRADE};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Version};
use quorate_http::HttpError;
use quorate_resilience::driver::{NoResponse, Options, Repeat};
use quorate_resilience::{Outcome, Refusal};
use quorate_trace::{TRACEPARENT, Tracer};
use quorate_types::TraceContext;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What a client gets instead of a response of the service: a status, a text, and when to try
/// again.
type Explanation = (StatusCode, String, Option<Duration>);

const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

pub(crate) struct Proxy {
    table: ArcSwap<Table>,
    pub(crate) tracer: Option<Tracer>,
}

impl Proxy {
    pub(crate) fn new(config: &Config, tracer: Option<Tracer>) -> Result<Proxy, ConfigError> {
        Ok(Proxy { table: ArcSwap::from_pointee(Table::new(config, None)?), tracer })
    }

    /// Uses another configuration for new requests.
    pub(crate) fn reload(&self, config: &Config) -> Result<(), ConfigError> {
        let table = Table::new(config, Some(&self.table.load()))?;
        self.table.store(Arc::new(table));
        Ok(())
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        self.table.load_full()
    }

    /// The route for a request.
    pub(crate) fn route<B>(&self, request: &Request<B>) -> Option<Arc<Route>> {
        self.table.load().route(request).cloned()
    }

    /// Where to log requests, if they are logged.
    pub(crate) fn access_log(&self) -> Option<Arc<AccessLog>> {
        self.table.load().access_log.clone()
    }

    /// Sends a request to its upstream.
    pub(crate) async fn forward(
        &self,
        route: &Route,
        mut request: Box<Request<Body>>,
        client: &Origin,
    ) -> Response<Body> {
        let present = Present::of(request.headers());
        let is_grpc = present.has(KnownHeader::ContentType) && headers::is_grpc(request.headers());
        let upload = request.body_mut().share();
        let options = Options { upload, ..options(&request, present, route) };

        let upgrade = present.has(KnownHeader::Upgrade) && request.version() == Version::HTTP_11;
        // With another protocol, such as h2c, a client could send requests past the routes and
        // their limits.
        let is_websocket =
            |protocol: &&HeaderValue| protocol.as_bytes().eq_ignore_ascii_case(b"websocket");
        let upgrade =
            upgrade.then(|| request.headers().get(UPGRADE).filter(is_websocket).cloned()).flatten();
        let client_side = upgrade.is_some().then(|| hyper::upgrade::on(&mut *request));

        let context = request.extensions().get::<TraceContext>().copied();
        request.extensions_mut().clear();
        headers::forward(&mut request, present, client);
        if let Some(context) = context {
            request.headers_mut().insert(TRACEPARENT, trace::header(context));
        }
        route.request_headers.apply(request.headers_mut());
        // These headers apply to one hop only, so they were removed above.
        if let Some(upgrade) = upgrade {
            request.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
            request.headers_mut().insert(UPGRADE, upgrade);
        }

        let mut response = match self.send(route, options, request, is_grpc, context).await {
            Ok(response) => response,
            Err((status, text, retry_after)) => {
                return refused(is_grpc, status, &text, retry_after);
            }
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return response;
        }

        let Some(client) = client_side else {
            let text = "the service changed the protocol, but the client did not ask for it";
            return refused(is_grpc, StatusCode::BAD_GATEWAY, text, None);
        };
        let upstream = hyper::upgrade::on(&mut response);
        let idle_timeout = self.table.load().tunnel_timeout;
        response.extensions_mut().insert(Tunnel { client, upstream, idle_timeout });
        response.map(|_| Body::Whole(None))
    }

    /// Makes attempts. The error is for the client: status, text, and when to try again.
    async fn send(
        &self,
        route: &Route,
        options: Options,
        request: Box<Request<Body>>,
        is_grpc: bool,
        context: Option<TraceContext>,
    ) -> Result<Response<Body>, Explanation> {
        let mut request = Some(request);
        let is_upload = options.upload.is_some();
        let reply = route.upstream.caller.call(options, |attempt| {
            let copy = request.as_deref().filter(|_| attempt.may_repeat).and_then(copy);
            let mut request =
                copy.or_else(|| request.take()).expect("only this attempt uses the request");
            // An upload has as much time as it needs, unless the client says otherwise.
            if !is_upload {
                headers::set_time_left(request.headers_mut(), attempt.time_left, is_grpc);
            }
            let span = self.tracer.as_ref().zip(context).and_then(|(tracer, context)| {
                AttemptSpan::open(tracer, context, route, &attempt, request.headers_mut())
            });
            let response = route.upstream.request(&attempt.host, *request);
            async move {
                let mut response = response.await;
                let outcome = receive(&mut response);
                if let Some(mut span) = span {
                    span.set_result(&response, outcome);
                }
                (response, outcome)
            }
        });
        explain(route, reply.await)
    }
}

/// A copy for another attempt.
fn copy(request: &Request<Body>) -> Option<Box<Request<Body>>> {
    let mut copy = Box::new(Request::new(request.body().copy()?));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}

fn options(request: &Request<Body>, present: Present, route: &Route) -> Options {
    let is_safe = route.config.idempotent
        || request.method().is_idempotent()
        || present.has(KnownHeader::IdempotencyKey);
    let repeat = match request.body() {
        Body::Whole(_) if is_safe => Repeat::Always,
        _ => Repeat::IfUnreached,
    };
    let time_left =
        present.has(KnownHeader::Timeout).then(|| headers::time_left(request.headers())).flatten();
    let priority = match present.has(KnownHeader::Priority) {
        true => {
            let value = request.headers().get(PRIORITY).and_then(|value| value.to_str().ok());
            headers::priority(value, route.config.priority)
        }
        false => route.config.priority,
    };
    let deadline = time_left.map(|left| Instant::now() + left);
    let operation = Some(route.upstream.operation(request.method(), request.uri().path()));
    let target = Some(route.upstream.target(request));
    Options { deadline, priority, repeat, operation, target, upload: None }
}

/// Removes what belongs to the connection to the upstream. Returns what the response says about the
/// upstream.
fn receive(response: &mut Result<Response<Body>, HttpError>) -> Outcome {
    match response {
        Ok(response) => {
            // With the version of an HTTP/1.0 upstream, the client would get no chunks, and miss a
            // truncated body.
            *response.version_mut() = Version::HTTP_11;
            let present = Present::of(response.headers());
            if !headers::end(response, present) {
                let text = "the service sent an invalid response";
                *response = refused(false, StatusCode::BAD_GATEWAY, text, None);
                return Outcome::Failed;
            }
            let status = response.status();
            let has_retry_after = present.has(KnownHeader::RetryAfter);
            let grpc_status = present
                .has(KnownHeader::GrpcStatus)
                .then(|| response.headers().get(GRPC_STATUS))
                .flatten();
            let outcome =
                headers::outcome(status, grpc_status.map(HeaderValue::as_bytes), has_retry_after);
            if status != StatusCode::SWITCHING_PROTOCOLS {
                // Over HTTP/1.1, hyper sends only the trailers that the response declares.
                let declared =
                    present.has(KnownHeader::Trailer).then(|| response.headers().get_all(TRAILER));
                let declared: Vec<HeaderValue> = declared.into_iter().flatten().cloned().collect();
                headers::remove_hop_by_hop(response.headers_mut(), present);
                response.headers_mut().extend(declared.into_iter().map(|names| (TRAILER, names)));
            }
            outcome
        }
        Err(HttpError::Unreached(_)) => Outcome::Unreached,
        Err(HttpError::Lost(_)) => Outcome::Disconnected,
        Err(HttpError::NotHttp) => Outcome::Failed,
    }
}

/// Returns the response of an upstream.
///
/// # Errors
/// If there is none.
fn explain(
    route: &Route,
    response: Result<Result<Response<Body>, HttpError>, NoResponse>,
) -> Result<Response<Body>, Explanation> {
    let no_response = match response {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => {
            tracing::debug!(
                upstream = route.config.upstream,
                ?error,
                "an upstream did not respond"
            );
            let text = "the service cannot be reached, or closed the connection";
            return Err((StatusCode::BAD_GATEWAY, text.to_owned(), None));
        }
        Err(no_response) => no_response,
    };
    let (status, retry_after) = match no_response {
        NoResponse::TimedOut | NoResponse::Refused(Refusal::DeadlineExceeded) => {
            (StatusCode::GATEWAY_TIMEOUT, None)
        }
        NoResponse::Refused(Refusal::Overloaded) => {
            (StatusCode::SERVICE_UNAVAILABLE, Some(Duration::ZERO))
        }
        NoResponse::Refused(Refusal::BreakerOpen { retry_after }) => {
            (StatusCode::SERVICE_UNAVAILABLE, Some(retry_after))
        }
    };
    Err((status, no_response.to_string(), retry_after))
}

/// A response of the gateway itself. gRPC clients get a status of gRPC.
pub(crate) fn refused(
    is_grpc: bool,
    status: StatusCode,
    text: &str,
    retry_after: Option<Duration>,
) -> Response<Body> {
    if is_grpc {
        let code = match status {
            StatusCode::GATEWAY_TIMEOUT => "4",
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => "12",
            StatusCode::BAD_REQUEST => "13",
            StatusCode::TOO_MANY_REQUESTS => "8",
            _ => "14",
        };
        let mut response = Response::new(Body::Whole(None));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response.headers_mut().insert("grpc-status", HeaderValue::from_static(code));
        if let Ok(text) = HeaderValue::from_str(text) {
            response.headers_mut().insert(GRPC_MESSAGE, text);
        }
        return response;
    }
    let mut response = Response::new(Body::text(format!("{text}\n")));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if let Some(retry_after) = retry_after {
        // Whole seconds, and at least one: it also tells proxies before this one not to repeat the
        // request.
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(retry_after.as_secs() + 1));
    }
    response
}
