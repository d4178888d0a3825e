//! HTTP requests to services, over connections that are used again.

use crate::connect::Dial;
use crate::pool::{Lease, Pool, RequestError};
use crate::response::{Request, Response};
use bytes::{Bytes, BytesMut};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Uri, header};
use http_body::Body;
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_tls::{TlsError, TlsOptions};
use std::borrow::Cow;
use std::error::Error;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often to look for connections that nobody uses.
const CLEANING_INTERVAL: Duration = Duration::from_secs(2);

/// Why there is no response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HttpError {
    /// The service did not get the request.
    #[error("{0}")]
    Unreached(String),
    /// The service may have carried out the request.
    #[error("{0}")]
    Lost(String),
    /// The port is for something else, perhaps for TLS.
    #[error("the response is not HTTP")]
    NotHttp,
}

/// Sends requests. Clones share their connections.
#[derive(Clone)]
pub struct HttpClient(Arc<Pools>);

struct Pools {
    plain: Pool<Full<Bytes>>,
    /// Made for the first URL with `https`. Many hosts have no trusted certificates, and need none.
    secure: OnceLock<Pool<Full<Bytes>>>,
    tls: TlsOptions,
    connect_timeout: Duration,
    /// Whether a task closes unused connections.
    is_cleaned: AtomicBool,
}

impl Default for HttpClient {
    /// Trusts the authorities that the system trusts, and waits two seconds for a connection.
    fn default() -> HttpClient {
        HttpClient::new(TlsOptions::default(), CONNECT_TIMEOUT)
    }
}

impl HttpClient {
    /// `tls` applies to URLs with `https`. A connection must be open within `connect_timeout`.
    #[must_use]
    pub fn new(tls: TlsOptions, connect_timeout: Duration) -> HttpClient {
        let plain = Dial::new(None, false, connect_timeout).expect("there are no certificates");
        HttpClient(Arc::new(Pools {
            plain: Pool::new(plain),
            secure: OnceLock::new(),
            tls,
            connect_timeout,
            is_cleaned: AtomicBool::new(false),
        }))
    }

    /// Sends a request and reads the whole response, of at most `body_len_max_bytes`.
    ///
    /// # Errors
    /// [`HttpError`]. After the timeout, the service may have carried out the request.
    pub async fn send(
        &self,
        request: Request,
        timeout: Duration,
        body_len_max_bytes: usize,
    ) -> Result<Response, HttpError> {
        if !self.0.is_cleaned.load(Ordering::Relaxed) && !self.0.is_cleaned.swap(true, Ordering::Relaxed) {
            tokio::spawn(close_unused(Arc::downgrade(&self.0)));
        }
        let late = |_| HttpError::Lost(format!("no response within {timeout:?}"));
        tokio::time::timeout(timeout, self.exchange(request, body_len_max_bytes)).await.map_err(late)?
    }

    async fn exchange(&self, mut request: Request, body_len_max_bytes: usize) -> Result<Response, HttpError> {
        let uri = std::mem::take(request.uri_mut()).into_parts();
        let unreached = |reason: &str| HttpError::Unreached(reason.to_owned());
        let (pool, port) = match uri.scheme {
            Some(scheme) if scheme == Scheme::HTTP => (&self.0.plain, 80),
            Some(scheme) if scheme == Scheme::HTTPS => {
                (self.0.secure().map_err(|error| HttpError::Unreached(describe(&error)))?, 443)
            }
            _ => return Err(unreached("the URL begins neither with http:// nor with https://")),
        };
        let authority = uri.authority.ok_or_else(|| unreached("the URL has no host"))?;
        let (name, address) = addresses(&authority, port);
        let name = HeaderValue::from_str(name).map_err(|error| unreached(&error.to_string()))?;
        request.headers_mut().entry(header::HOST).or_insert(name);
        *request.uri_mut() = Uri::from(uri.path_and_query.unwrap_or(PathAndQuery::from_static("/")));
        let (response, lease) = pool
            .request(Arc::from(&*address), Box::new(request.map(Full::new)))
            .await
            .map_err(|error| match error {
                RequestError::Connect(_) => HttpError::Unreached(describe(&error)),
                RequestError::Http(error) if error.is_parse() => HttpError::NotHttp,
                RequestError::Http(_) => HttpError::Lost(describe(&error)),
            })?;
        let (head, body) = response.into_parts();
        Ok(Response::from_parts(head, whole(body, lease, body_len_max_bytes).await?))
    }
}

impl Pools {
    fn secure(&self) -> Result<&Pool<Full<Bytes>>, TlsError> {
        if let Some(pool) = self.secure.get() {
            return Ok(pool);
        }
        let dial = Dial::new(Some(&self.tls), false, self.connect_timeout)?;
        Ok(self.secure.get_or_init(|| Pool::new(dial)))
    }
}

/// What a URL names: the host as it stands there, and `host:port`.
fn addresses(authority: &Authority, default_port: u16) -> (&str, Cow<'_, str>) {
    // The rest is a user's name and password.
    let host = authority.as_str().rsplit('@').next().unwrap_or_default();
    match authority.port_u16() {
        Some(_) => (host, Cow::Borrowed(host)),
        None => (host, Cow::Owned(format!("{}:{default_port}", authority.host()))),
    }
}

/// Reads a body, and returns its connection for the next request.
async fn whole(
    mut body: Incoming,
    mut lease: Lease<Full<Bytes>>,
    len_max_bytes: usize,
) -> Result<Bytes, HttpError> {
    let mut bytes = BytesMut::new();
    while !body.is_end_stream() {
        let Some(frame) = poll_fn(|context| lease.poll_frame(&mut body, context)).await else { break };
        let frame = frame.map_err(|error| HttpError::Lost(format!("the response is incomplete: {error}")))?;
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > len_max_bytes {
            return Err(HttpError::Lost(format!("the response is longer than {len_max_bytes} bytes")));
        }
        bytes.extend_from_slice(&data);
    }
    lease.end();
    Ok(bytes.freeze())
}

async fn close_unused(pools: Weak<Pools>) {
    loop {
        tokio::time::sleep(CLEANING_INTERVAL).await;
        let Some(pools) = pools.upgrade() else { return };
        pools.plain.close_unused();
        pools.secure.get().into_iter().for_each(Pool::close_unused);
    }
}

/// The error with its cause.
fn describe(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text = format!("{text}: {next}");
        cause = next.source();
    }
    text
}

/// `Retry-After` in seconds. The form with a date is ignored.
#[must_use]
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok().map(Duration::from_secs)
}
