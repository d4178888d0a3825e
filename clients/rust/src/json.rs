//! Calls with JSON responses, on the same port and connections.

use crate::call::{Core, Rpc, SESSION_HEADER, locked};
use crate::reason::named;
use crate::{CallFuture, Error};
use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use serde::de::DeserializeOwned;
use std::sync::{Arc, Mutex};
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tower_service::Service;

/// Limit for the length of a response.
const RESPONSE_LEN_MAX_BYTES: usize = 64 << 20;

/// The method, the path with its query, and the body.
#[derive(Clone)]
pub(crate) struct Message {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) body: Bytes,
    /// The token of a session of its own, which the response renews.
    pub(crate) session: Option<Session>,
}

/// A session's newest token; empty at first.
pub(crate) type Session = Arc<Mutex<HeaderValue>>;

/// The error of the node.
#[derive(serde::Deserialize)]
struct Refusal {
    detail: String,
    #[serde(default)]
    code: String,
}

/// Makes a call and parses its response.
pub(crate) async fn call<R: DeserializeOwned>(
    core: &Core,
    call: Rpc,
    message: Message,
) -> Result<R, Error> {
    let response = exchange(core, call, message).await?;
    serde_json::from_slice(&response).map_err(|wrong| {
        let source = Status::data_loss(format!("the response is invalid: {wrong}"));
        if call.writes {
            Error::OutcomeUnknown { call: call.name, source }
        } else {
            Error::Unavailable { call: call.name, source }
        }
    })
}

fn exchange(core: &Core, call: Rpc, message: Message) -> CallFuture<'_, Bytes> {
    Box::pin(core.call(call, message, move |channel, request| send(channel, request, call.writes)))
}

async fn send(
    mut channel: Channel,
    request: Request<Message>,
    writes: bool,
) -> Result<Response<Bytes>, Status> {
    let (metadata, _, message) = request.into_parts();
    let mut request = http::Request::new(Body::new(Full::new(message.body)));
    *request.method_mut() = message.method;
    *request.uri_mut() = message
        .path
        .parse()
        .map_err(|_| Status::invalid_argument("the name is not valid in a path"))?;
    *request.headers_mut() = metadata.into_headers();
    request
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));

    // The session of other calls belongs to another keyspace.
    request.headers_mut().remove(SESSION_HEADER);
    if let Some(session) = &message.session {
        request.headers_mut().insert(SESSION_HEADER, locked(session).clone());
    }

    std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(broken)?;
    let response = channel.call(request).await.map_err(broken)?;
    let status = response.status();
    if let Some((session, token)) =
        message.session.as_ref().zip(response.headers().get(SESSION_HEADER))
    {
        locked(session).clone_from(token);
    }

    let body = Limited::new(response.into_body(), RESPONSE_LEN_MAX_BYTES).collect().await;
    let body = body.map_err(Status::from_error)?.to_bytes();
    // Over a rate limit, which is a result like others.
    if status.is_success() || status == StatusCode::TOO_MANY_REQUESTS {
        return Ok(Response::new(body));
    }

    let Refusal { detail: reason, code } = serde_json::from_slice(&body)
        .unwrap_or_else(|_| Refusal { detail: status.to_string(), code: String::new() });
    let error = match status.as_u16() {
        401 => Status::unauthenticated(reason),
        403 => Status::permission_denied(reason),
        404 => Status::not_found(reason),
        // Nothing was done, so a read is repeated on another endpoint. The caller decides about
        // writes.
        503 if writes => Status::failed_precondition(reason),
        503 => Status::unavailable(reason),
        500.. => Status::deadline_exceeded(reason),
        _ => Status::invalid_argument(reason),
    };
    Err(named(error, &code))
}

fn broken(error: tonic::transport::Error) -> Status {
    Status::from_error(error.into())
}
