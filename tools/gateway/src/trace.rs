//! The spans of a request: one for the request, and one for each attempt.
//!
//! **Invariant.** A request that is not traced keeps its `traceparent` as it is. No span contains a
//! path, a query or the value of a header, because these can contain secrets.

use crate::body::Body;
use crate::routes::Route;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use quorate_http::HttpError;
use quorate_resilience::Outcome;
use quorate_resilience::driver::Try;
use quorate_trace::{OpenSpan, SpanKind, TRACEPARENT, Tracer};
use quorate_types::TraceContext;
use tokio::time::Instant;

const STATUS: &str = "http.response.status_code";
/// Clients can invent methods of any length.
const METHOD_LEN_MAX_BYTES: usize = 16;

/// Opens the span of a request, if it is traced. The request gets the [`TraceContext`] as an
/// extension.
pub(crate) fn open_request(tracer: &Tracer, request: &mut Request<Body>) -> Option<Box<OpenSpan>> {
    let given = request.headers().get(TRACEPARENT).map(HeaderValue::as_bytes);
    let mut span = tracer.open("gateway request", SpanKind::Server, given)?;
    if given.and_then(TraceContext::parse).is_none() {
        // It does not belong to the new trace.
        request.headers_mut().remove("tracestate");
    }
    let method =
        Some(request.method().as_str()).filter(|method| method.len() <= METHOD_LEN_MAX_BYTES);
    span.set_text("http.request.method", method.unwrap_or("_OTHER"));
    request.extensions_mut().insert(span.context());
    Some(Box::new(span))
}

/// Records the response to a request.
pub(crate) fn set_status(span: &mut OpenSpan, status: StatusCode) {
    span.set_number(STATUS, status.as_u16().into());
    if status.is_server_error() {
        span.fail(status.to_string());
    }
}

/// The value of `traceparent`.
pub(crate) fn header(context: TraceContext) -> HeaderValue {
    HeaderValue::try_from(context.to_string()).expect("digits and dashes are valid")
}

/// The span of an attempt. It ends with the head of the response, or when the attempt is given up.
pub(crate) struct AttemptSpan {
    span: OpenSpan,
    /// When the attempt is given up, unless it has a result.
    deadline: Option<Instant>,
}

impl AttemptSpan {
    /// Opens it below the span of the request, and names it in `headers`.
    pub(crate) fn open(
        tracer: &Tracer,
        request: TraceContext,
        route: &Route,
        attempt: &Try,
        headers: &mut HeaderMap,
    ) -> Option<Box<AttemptSpan>> {
        let parent = header(request);
        let mut span = tracer.open("gateway attempt", SpanKind::Client, Some(parent.as_bytes()))?;
        // The route may have removed or replaced it.
        if headers.get(TRACEPARENT) == Some(&parent) {
            headers.insert(TRACEPARENT, header(span.context()));
        }
        span.set_text("peer.service", &route.config.upstream);
        span.set_text("server.address", &*attempt.host);
        span.set_number("http.request.resend_count", (attempt.number - 1).into());
        Some(Box::new(AttemptSpan { span, deadline: Some(attempt.deadline) }))
    }

    pub(crate) fn set_result(
        &mut self,
        response: &Result<Response<Body>, HttpError>,
        outcome: Outcome,
    ) {
        self.deadline = None;
        match response {
            Ok(response) => {
                self.span.set_number(STATUS, response.status().as_u16().into());
                if outcome != Outcome::Succeeded {
                    self.span.fail("the service failed, or is overloaded");
                }
            }
            Err(error) => self.span.fail(error.to_string()),
        }
    }
}

impl Drop for AttemptSpan {
    fn drop(&mut self) {
        // An earlier end is no error: the client has left, or a hedge was faster.
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            self.span.fail("no response in time");
        }
    }
}
