//! Sends the requests of sagas to their services.

use crate::{CallResult, ServiceCall};
use http::{HeaderName, Request, Uri, header};
use quorate_http::{HttpClient, HttpError, retry_after};
use quorate_types::Bytes;
use serde_json::Value;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const SAGA_ID: HeaderName = HeaderName::from_static("saga-id");
const SAGA_STEP: HeaderName = HeaderName::from_static("saga-step");
const SAGA_OPERATION: HeaderName = HeaderName::from_static("saga-operation");
const SAGA_ATTEMPT: HeaderName = HeaderName::from_static("saga-attempt");
const SAGA_EPOCH: HeaderName = HeaderName::from_static("saga-epoch");

pub(crate) struct Caller {
    client: HttpClient,
    /// The host names that it may call; `*` means all.
    allowed: Vec<String>,
}

impl Caller {
    pub(crate) fn new(allowed: Vec<String>) -> Caller {
        Caller { client: HttpClient::default(), allowed }
    }

    pub(crate) async fn call(&self, call: ServiceCall) -> CallResult {
        let uri: Uri = match call.url.parse() {
            Ok(uri) => uri,
            Err(error) => return CallResult::Unreached(format!("{}: {error}", call.url)),
        };
        let name = uri.host().unwrap_or_default();
        if !self.allowed.iter().any(|allowed| allowed == "*" || allowed == name) {
            return CallResult::Unreached(format!(
                "this node may not call {name}: add it to its --saga-hosts"
            ));
        }
        let request = match request(&call, uri) {
            Ok(request) => request,
            Err(error) => return CallResult::Unreached(error.to_string()),
        };
        match self.client.send(request, call.timeout, call.result_len_max_bytes).await {
            Ok(response) => CallResult::Response {
                status: response.status().as_u16(),
                retry_after: retry_after(response.headers()),
                body: serde_json::from_slice(response.body()).unwrap_or(Value::Null),
            },
            Err(HttpError::Unreached(reason)) => CallResult::Unreached(reason),
            Err(error) => CallResult::Lost(error.to_string()),
        }
    }
}

fn request(call: &ServiceCall, uri: Uri) -> http::Result<Request<Bytes>> {
    Request::post(uri)
        .header(header::CONTENT_TYPE, "application/json")
        .header(IDEMPOTENCY_KEY, format!("\"{}\"", call.idempotency_key))
        .header(SAGA_ID, &call.saga)
        .header(SAGA_STEP, &call.step)
        .header(SAGA_OPERATION, call.operation.name())
        .header(SAGA_ATTEMPT, call.attempt)
        .header(SAGA_EPOCH, call.epoch)
        .body(call.body.to_string().into())
}
