//! Handles one call, from its HTTP request to its HTTP response.

use crate::error;
use crate::grpc::{
    Body, CallError, Code, Handled, Incoming, Messages, OPERATION_LEN_BYTES, Reply, Status,
    Streamed, decode, ok_trailers, operation_count, write_status,
};
use crate::metadata::numbered;
use crate::metadata::session;
use crate::observe::counters::Method;
use crate::observe::request_trace::RequestTrace;
use crate::requests::admission::authorize;
use crate::requests::call::Rpc;
use crate::requests::exchange::Exchange;
use crate::server::Server;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use prost::Message;
use quorate_kv::{OPERATIONS_MAX, Refusal};
use quorate_types::Bytes;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
/// Decoding many operations of a longer transaction would delay the other connections of the
/// thread.
const TXN_DECODED_AT_ONCE_LEN_BYTES: usize = 64 << 10;
/// A transaction with up to this number of operations needs no budget.
const FREE_OPERATIONS: usize = 16;

/// A response in progress.
pub type PendingResponse = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// Handles a call with one request and one response message.
pub(crate) fn unary<Q, F, R>(
    server: Arc<Server>,
    method: Method,
    request: Request<Incoming>,
    handler: F,
) -> PendingResponse
where
    Q: Message + Default,
    F: FnOnce(Rpc, Q) -> R + Send + 'static,
    R: Future<Output = Result<Reply, CallError>> + Send + 'static,
{
    let handle = |call, bytes| -> Handling {
        match decode(bytes) {
            Ok(request) => Box::pin(handler(call, request)),
            Err(status) => Box::pin(std::future::ready(Err(status))),
        }
    };
    Box::pin(exchange(server, method, request, Box::new(handle)))
}

/// A request that is being handled.
type Handling = Pin<Box<dyn Future<Output = Result<Reply, CallError>> + Send>>;

/// Decodes a request, and starts handling it.
type Handler = Box<dyn FnOnce(Rpc, Bytes) -> Handling + Send>;

/// The part of [`unary`] that is the same for all methods, so that it is compiled once.
async fn exchange(
    server: Arc<Server>,
    method: Method,
    request: Request<Incoming>,
    handle: Handler,
) -> Response<Body> {
    let Some(open) = server.client.open_call() else {
        return too_many(&server, method);
    };

    let started = Instant::now();
    let (parts, body) = request.into_parts();
    let trace = RequestTrace::begin(&server.handle, method, &parts.headers);
    let steps = trace.as_ref().map(RequestTrace::steps);
    let handled = Handled::new(server.counters.clone(), method, open).traced(trace);
    let mut messages = Messages::new(body, server.message_len_max_bytes(method))
        .within(server.inbox())
        .encoded(&parts.headers);

    let mut len_bytes = 0;
    let mut exchange = Exchange::new(server.clone(), method, started);
    let outcome = {
        // Pinned in place, because moving it is expensive.
        let outcome = pin!(async {
            let begun = steps.as_ref().map(|steps| (steps, Instant::now()));
            // This comes first, so that unauthorized requests use no memory or time.
            let mut call = authorize(server.clone(), method, &parts, &mut exchange).await?;

            exchange.waits_since = None;
            let bytes = messages.only().await?;
            if messages.has_waited() {
                // The permissions may have changed.
                call.check_right()?;
            }

            len_bytes = bytes.len();
            exchange.waits_since =
                Some(if messages.has_waited() { Instant::now() } else { started });
            call.request_len_bytes = len_bytes;
            server.counters.received(messages.received_len_bytes());
            if let Some((steps, start)) = begun {
                steps.end("receive", start);
            }

            let call = call.traced(steps.clone());
            if method == Method::Txn && is_long_txn(&bytes) {
                return Box::pin(handle_long_txn(call, bytes, handle)).await;
            }
            handle(call, bytes).await
        });
        outcome.await
    };

    match outcome {
        Ok(Reply { frame, session, write_session, permit }) => {
            exchange.succeeded(len_bytes + frame.len());
            handled.sent(frame.len());
            handled.with(Code::Ok);
            let permit =
                permit.unwrap_or_else(|| server.stages.responses.charge(server.client_id(), 1));
            let frame = permit.hold(frame, &server.connection);
            let body = Body::Unary { frame: Some(frame), trailers: Some(ok_trailers()) };
            with_write_session(respond(body, session), write_session)
        }
        Err(error) => fail(&mut exchange, handled, &parts, error),
    }
}

fn with_write_session(
    mut response: Response<Body>,
    id: Option<http::HeaderValue>,
) -> Response<Body> {
    if let Some(id) = id {
        response.headers_mut().insert(numbered::HEADER, id);
    }
    response
}

fn is_long_txn(request: &Bytes) -> bool {
    request.len() > TXN_DECODED_AT_ONCE_LEN_BYTES || operation_count(request) > FREE_OPERATIONS
}

/// Records a failed call, and only then converts its error to a status.
fn fail(
    exchange: &mut Exchange,
    handled: Handled,
    request: &Parts,
    error: CallError,
) -> Response<Body> {
    exchange.failed(&error, &request.headers);
    handled.with(error.code());
    refuse(&error.into())
}

/// Decodes a transaction when there is memory for its operations, and handles it.
async fn handle_long_txn(call: Rpc, bytes: Bytes, handle: Handler) -> Result<Reply, CallError> {
    let is_long = bytes.len() > TXN_DECODED_AT_ONCE_LEN_BYTES;
    let counted = bytes.clone();
    let operations = run(is_long, move || operation_count(&counted)).await?;
    if operations > OPERATIONS_MAX {
        return Err(error::refusal(Refusal::TooManyOperations));
    }

    let permit = call
        .memory_waiter()
        .capacity(&call.server.stages.decoded, operations as u64 * OPERATION_LEN_BYTES)
        .await?;
    let (handling, _permit) = run(is_long, move || (handle(call, bytes), permit)).await?;
    handling.await
}

/// Works on a separate thread if that takes long.
async fn run<T: Send + 'static>(
    is_long: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CallError> {
    if !is_long {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| CallError::internal("the request cannot be decoded"))
}

/// Handles a call with a stream of responses, and possibly of requests. `handler` starts a task for
/// it.
pub(crate) async fn streaming<F, R>(
    server: Arc<Server>,
    method: Method,
    request: Request<Incoming>,
    handler: F,
) -> Response<Body>
where
    F: FnOnce(Rpc, Messages<Incoming>) -> R,
    R: Future<Output = Result<Streamed, CallError>>,
{
    let Some(open) = server.client.open_stream() else {
        return too_many(&server, method);
    };
    let handled = Handled::new(server.counters.clone(), method, open);
    let (parts, body) = request.into_parts();
    let messages = Messages::new(body, server.message_len_max_bytes(method))
        .within(server.inbox())
        .encoded(&parts.headers);

    let mut exchange = Exchange::new(server.clone(), method, Instant::now());
    let response = async {
        let call = authorize(server.clone(), method, &parts, &mut exchange).await?;
        // The handler may wait for the first message. A stream has no duration.
        exchange.waits_since = None;
        handler(call, messages).await
    };

    match response.await {
        Ok(streamed) => {
            let handled = handled.within(
                &server.handle,
                exchange.keyspace.clone(),
                exchange.principal.name(),
            );
            exchange.succeeded(0);
            respond(streamed.into_body(handled), None)
        }
        Err(error) => fail(&mut exchange, handled, &parts, error),
    }
}

/// Rejects a call of a client that has too many open calls.
pub fn too_many(server: &Server, method: Method) -> Response<Body> {
    let status = Status::from(error::overloaded());
    server.counters.started(method);
    server.counters.handled(method, status.code(), Duration::ZERO);
    refuse(&status)
}

/// A response without messages: only a status.
pub fn refuse(status: &Status) -> Response<Body> {
    let mut response = respond(Body::Whole(None), None);
    write_status(status, response.headers_mut());
    response
}

fn respond(body: Body, session: Option<HeaderValue>) -> Response<Body> {
    let mut headers = HeaderMap::with_capacity(2);
    headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
    if let Some(session) = session {
        headers.insert(session::HEADER, session);
    }
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    response
}
