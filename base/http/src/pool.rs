//! Reusable connections to services: hyper-util's pool, with our limits and errors.
//!
//! **Invariant.** The pool sends a request again only if none of it was written, because the host
//! had closed an idle connection. A connection is used again only after its response was read
//! completely.

use crate::connect::Dial;
use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use quorate_tls::{TlsError, TlsOptions};
use std::error::Error;
use std::time::Duration;

/// Idle HTTP/1.1 connections are closed after this time, before most servers close them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// An HTTP/2 connection is closed if no request starts for this time. Open requests finish first.
const HTTP2_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of idle connections to a host.
const IDLE_MAX: usize = 256;
/// A silent HTTP/2 connection with open requests gets a ping after this time.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Why there is no response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HttpError {
    /// The service did not get the request.
    #[error("{0}")]
    Unreached(String),
    /// The service may have carried out the request.
    #[error("{0}")]
    Lost(String),
    /// The port uses another protocol, perhaps TLS.
    #[error("the response is not HTTP")]
    NotHttp,
}

/// Connections to any number of hosts. With HTTP/2, one connection carries all requests to a host.
pub struct Pool<B>(Client<Dial, B>);

impl<B> Pool<B>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
{
    /// Connects with TLS if there are options for it. A connection must be open within
    /// `connect_timeout`.
    ///
    /// # Errors
    /// If the certificates are invalid, or if this host trusts none.
    pub fn new(
        tls: Option<&TlsOptions>,
        http2: bool,
        connect_timeout: Duration,
    ) -> Result<Pool<B>, TlsError> {
        Ok(Pool::with(Dial::new(tls, http2, connect_timeout)?, http2))
    }

    pub(crate) fn with(dial: Dial, http2: bool) -> Pool<B> {
        let client = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(if http2 { HTTP2_IDLE_TIMEOUT } else { IDLE_TIMEOUT })
            .pool_max_idle_per_host(IDLE_MAX)
            // Most messages are short, and copying them into one buffer costs less than `writev`.
            .http1_writev(false)
            .http2_only(http2)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT)
            .build(dial);
        Pool(client)
    }

    /// Sends a request to the host in its URL, and returns the head of the response.
    ///
    /// # Errors
    /// [`HttpError`], which says whether the service may have carried out the request.
    pub fn request(
        &self,
        request: Request<B>,
    ) -> impl Future<Output = Result<Response<Incoming>, HttpError>> + use<B> {
        let response = self.0.request(request);
        async { response.await.map_err(|error| classify(&error)) }
    }
}

fn classify(error: &legacy::Error) -> HttpError {
    let cause = error.source().unwrap_or(error);
    match cause.downcast_ref::<hyper::Error>() {
        _ if error.is_connect() => {
            HttpError::Unreached(format!("cannot connect: {}", describe(cause)))
        }
        Some(cause) if cause.is_parse() => HttpError::NotHttp,
        _ => HttpError::Lost(describe(cause)),
    }
}

/// The error with its causes.
pub(crate) fn describe(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |error| (*error).source()) {
        // Some errors already include their cause.
        if !text.ends_with(&cause.to_string()) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
