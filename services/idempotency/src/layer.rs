//! A `tower` layer that gives an HTTP service idempotency keys.
//!
//! ```
//! # use quorate_idempotency::{IdempotencyLayer, Keys};
//! # use quorate_record_store::MemoryRecordStore;
//! use http::request::Parts;
//! use std::sync::Arc;
//!
//! // Callers must not see each other's responses.
//! let caller = |request: &Parts| match request.headers.get("api-key").and_then(|key| key.to_str().ok()) {
//!     Some(key) => key.to_owned(),
//!     None => "anonymous".to_owned(),
//! };
//! let layer = IdempotencyLayer::new(Keys::new(Arc::new(MemoryRecordStore::default())), caller);
//! ```

use crate::fingerprint;
use crate::keys::{Attempt, Begun, Completed, KEY_LEN_MAX_BYTES, Keys};
use crate::response::{Response as Saved, is_kept};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, header, response};
use http_body::Body;
use http_body_util::{BodyExt, Either, Full, Limited};
use quorate_http::{ErrorCode, json_error};
use quorate_record_store::RecordStoreError;
use quorate_types::Bytes;
use std::collections::BTreeMap;
use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tower_layer::Layer;
use tower_service::Service;

const HEADER: &str = "idempotency-key";
/// Marks responses that were sent before.
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
const REQUEST_LEN_MAX_BYTES: usize = 1 << 20;
/// A longer response is not saved. A repetition gets an error that says so.
const KEPT_LEN_MAX_BYTES: usize = 512 << 10;
/// The headers that belong to a response's content.
const KEPT_HEADERS: [HeaderName; 5] =
    [header::CONTENT_TYPE, header::CONTENT_ENCODING, header::ETAG, header::LINK, header::LOCATION];
/// How often to try to save a response.
const SAVES_MAX: u32 = 5;
const SAVE_PAUSE: Duration = Duration::from_millis(200);

/// Why a request is not carried out now.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Problem {
    #[error(
        "the header Idempotency-Key is missing, empty, or longer than {KEY_LEN_MAX_BYTES} bytes"
    )]
    NoKey,
    #[error("a request with this idempotency key is still in progress")]
    InProgress,
    #[error("this idempotency key belongs to another request")]
    Mismatch,
    #[error(
        "the same request was sent with this idempotency key and other credentials, and is not carried out again. Only \
         those credentials get its response"
    )]
    OtherCredentials,
    #[error("the request is incomplete, or longer than {REQUEST_LEN_MAX_BYTES} bytes")]
    TooLong,
    #[error("idempotency keys cannot be checked at the moment; send the request again")]
    Unavailable,
    #[error("the service failed; send the request again")]
    Failed,
}

impl Problem {
    /// A response with the reason in the format of RFC 9457.
    #[must_use]
    pub fn response(self) -> Response<Full<Bytes>> {
        self.buffered().map(Full::new)
    }

    /// Like [`Problem::response`], with the body as bytes.
    #[must_use]
    pub fn buffered(self) -> Response<Bytes> {
        let code = match self {
            Problem::NoKey => ErrorCode::InvalidRequest,
            Problem::InProgress => ErrorCode::InProgress,
            Problem::Mismatch | Problem::OtherCredentials => ErrorCode::KeyReused,
            Problem::TooLong => ErrorCode::TooLarge,
            Problem::Unavailable => ErrorCode::Unavailable,
            Problem::Failed => ErrorCode::Internal,
        };
        let mut response = json_error(code, &self.to_string());
        if self == Problem::InProgress {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// The key in the headers of a request. The draft puts it in quotes, and many clients do not.
#[must_use]
pub fn key_of(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(HEADER)?.to_str().ok()?.trim();
    let key = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value);
    (!key.is_empty() && key.len() <= KEY_LEN_MAX_BYTES).then(|| key.to_owned())
}

/// The key of a request that can have one.
///
/// # Errors
/// [`Problem::NoKey`] if the header is invalid.
pub fn optional_key_of(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    if headers.contains_key(HEADER) {
        key_of(headers).map(Some).ok_or(Problem::NoKey)
    } else {
        Ok(None)
    }
}

/// Identifies the sender of a request.
type Caller = dyn Fn(&Parts) -> String + Send + Sync;

/// Requires an `Idempotency-Key` for POST and PATCH requests, and carries out each of them once.
/// Other requests pass.
///
/// The service finds the [`Attempt`] in the extensions of the request. If `is_recovering` is set,
/// an earlier attempt was interrupted, and it must find out how far that one came.
#[derive(Clone)]
pub struct IdempotencyLayer {
    keys: Arc<Keys>,
    caller: Arc<Caller>,
    may_caller_change: bool,
}

impl IdempotencyLayer {
    /// `caller` identifies the sender of a request. Different callers can use equal keys.
    pub fn new(keys: Keys, caller: impl Fn(&Parts) -> String + Send + Sync + 'static) -> Self {
        IdempotencyLayer {
            keys: Arc::new(keys),
            caller: Arc::new(caller),
            may_caller_change: false,
        }
    }

    /// For callers that are identified by tokens, which change. A repetition with a new token looks
    /// like the request of another caller. So an equal request with an equal key is refused, and
    /// gets no saved response. This costs two more writes.
    #[must_use]
    pub fn with_changing_callers(self) -> Self {
        IdempotencyLayer { may_caller_change: true, ..self }
    }
}

impl<S> Layer<S> for IdempotencyLayer {
    type Service = Idempotent<S>;

    fn layer(&self, service: S) -> Idempotent<S> {
        Idempotent { layer: self.clone(), service }
    }
}

/// A service with idempotency keys: see [`IdempotencyLayer`].
#[derive(Clone)]
pub struct Idempotent<S> {
    layer: IdempotencyLayer,
    service: S,
}

/// A body that was read completely, or one that passes.
type MaybeBuffered<B> = Either<Full<Bytes>, B>;
type AnyError = Box<dyn Error + Send + Sync>;

impl<S, B, R> Service<Request<B>> for Idempotent<S>
where
    S: Service<Request<MaybeBuffered<B>>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<AnyError>,
    R: Body + Send + 'static,
    R::Data: Send,
{
    type Response = Response<MaybeBuffered<R>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // The clone is not ready yet, this service is.
        let clone = self.clone();
        let mut ready = std::mem::replace(self, clone);
        if [Method::POST, Method::PATCH].contains(request.method()) {
            return Box::pin(async move { Ok(ready.once(request).await?.map(Either::Left)) });
        }
        let passed = ready.service.call(request.map(Either::Right));
        Box::pin(async move { Ok(passed.await?.map(Either::Right)) })
    }
}

impl<S> Idempotent<S> {
    /// Carries out a request, unless that was done before.
    async fn once<B, R>(mut self, request: Request<B>) -> Result<Response<Full<Bytes>>, S::Error>
    where
        S: Service<Request<MaybeBuffered<B>>, Response = Response<R>> + Send + 'static,
        S::Future: Send,
        S::Error: Send,
        B: Body + Send + 'static,
        B::Error: Into<AnyError>,
        R: Body + Send,
        R::Data: Send,
    {
        let (mut parts, body) = request.into_parts();
        let Some(key) = key_of(&parts.headers) else { return Ok(Problem::NoKey.response()) };
        let Ok(body) = Limited::new(body, REQUEST_LEN_MAX_BYTES).collect().await else {
            return Ok(Problem::TooLong.response());
        };
        let body = body.to_bytes();

        let target = parts.uri.path_and_query().map_or("", |target| target.as_str());
        let request = fingerprint(&[parts.method.as_str(), target], &body);
        // Callers may be identified by secrets, which must not be readable in the record store.
        let scope = fingerprint(&[&(self.layer.caller)(&parts)], b"");
        let keys = self.layer.keys.clone();
        let attempt = match keys.begin(&scope, &key, &request).await {
            Ok(Begun::Run(attempt)) => attempt,
            Ok(begun) => return Ok(repeated(begun)),
            Err(_) => return Ok(Problem::Unavailable.response()),
        };

        let claim = if self.layer.may_caller_change {
            claim_request(&keys, &attempt).await
        } else {
            Ok(None)
        };
        let claim = match claim {
            Ok(claim) => claim,
            Err(problem) => return Ok(problem.response()),
        };

        parts.extensions.insert(attempt.clone());
        // In a task of its own, it is completed even if the client closes the connection.
        let run = async move {
            let request = Request::from_parts(parts, Either::Left(Full::new(body)));
            let (parts, body) = self.service.call(request).await?.into_parts();
            // Without the whole response, it is unknown how far the request got. The next attempt
            // has to find out.
            let Ok(body) = body.collect().await else { return Ok(Problem::Failed.response()) };

            if let Some(claim) = claim {
                // After status 401, this frees the request for the next token. An error only keeps
                // it claimed.
                let _ = keys
                    .complete(&claim, Saved::new(parts.status.as_u16(), BTreeMap::new(), b""))
                    .await;
            }
            Ok(finish(&keys, &attempt, parts, body.to_bytes()).await)
        };

        // The task fails if the service panics.
        tokio::spawn(run).await.unwrap_or_else(|_| Ok(Problem::Failed.response()))
    }
}

/// Claims the request of an attempt for its caller, with a second record in which they change
/// places. Returns `None` if the caller has claimed it before.
///
/// # Errors
/// The response, if the request must not run. Then the attempt has ended.
async fn claim_request(keys: &Keys, attempt: &Attempt) -> Result<Option<Attempt>, Problem> {
    let problem = match keys.begin(&attempt.fingerprint, &attempt.key, &attempt.scope).await {
        Ok(Begun::Run(claim)) => return Ok(Some(claim)),
        Ok(Begun::InProgress | Begun::Repeated(_)) => return Ok(None),
        Ok(Begun::Mismatch) => Problem::OtherCredentials,
        Err(_) => Problem::Unavailable,
    };
    // After an error, the attempt times out.
    let _ = keys.release(attempt).await;
    Err(problem)
}

/// What a repetition gets instead of a response that cannot be saved. Without its body, it would
/// look complete.
fn lost(status: u16) -> Saved {
    let text = format!(
        "the first request with this idempotency key was carried out with status {status}, but its response was too \
         long to keep. Nothing was done now"
    );
    let error = json_error(ErrorCode::ResponseLost, &text);
    let content_type =
        error.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let headers = content_type.map(|value| (header::CONTENT_TYPE.to_string(), value.to_owned()));
    Saved::new(error.status().as_u16(), headers.into_iter().collect(), error.body())
}

/// Saves a response. Returns what the client gets.
async fn finish(
    keys: &Keys,
    attempt: &Attempt,
    parts: response::Parts,
    body: Bytes,
) -> Response<Full<Bytes>> {
    let text = |name: &HeaderName| {
        Some((name.to_string(), parts.headers.get(name)?.to_str().ok()?.to_owned()))
    };
    let headers = KEPT_HEADERS.iter().filter_map(text).collect();
    let status = parts.status.as_u16();
    let is_too_long = body.len() > KEPT_LEN_MAX_BYTES && is_kept(status);
    let mut saved = if is_too_long { lost(status) } else { Saved::new(status, headers, &body) };
    for _ in 0..SAVES_MAX {
        match keys.complete(attempt, saved.clone()).await {
            Ok(Completed::Saved | Completed::Released) => break,
            Ok(Completed::Superseded) => return superseded(keys, attempt).await,
            Err(error @ RecordStoreError::Refused(_)) => {
                tracing::warn!(%error, key = attempt.key, "cannot save a response with its body");
                if is_kept(status) {
                    saved = lost(status);
                }
            }
            Err(error) => tracing::warn!(%error, key = attempt.key, "cannot save a response yet"),
        }
        tokio::time::sleep(SAVE_PAUSE).await;
    }
    Response::from_parts(parts, Full::new(body))
}

/// The response of the attempt that has taken the place of this one.
async fn superseded(keys: &Keys, attempt: &Attempt) -> Response<Full<Bytes>> {
    match keys.saved(&attempt.scope, &attempt.key).await {
        Ok(Some(response)) => repeated(Begun::Repeated(response)),
        Ok(None) => Problem::InProgress.response(),
        Err(_) => Problem::Unavailable.response(),
    }
}

/// What the client gets if its request is not carried out now.
fn repeated(begun: Begun) -> Response<Full<Bytes>> {
    let saved = match begun {
        Begun::Repeated(saved) => saved,
        Begun::Mismatch => return Problem::Mismatch.response(),
        Begun::InProgress | Begun::Run(_) => return Problem::InProgress.response(),
    };
    let mut response = saved.to_http();
    response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    response
}

#[cfg(test)]
mod tests;
