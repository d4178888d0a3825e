//! HTTP requests to services, over reused connections.

use crate::connect::Dial;
use crate::pool::{HttpError, Pool, describe};
use crate::response::{Request, Response};
use bytes::Bytes;
use http::{HeaderMap, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use quorate_tls::{TlsError, TlsOptions, socket_path};
use quorate_types::BoxFuture;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends requests. Clones share their connections.
#[derive(Clone)]
pub struct HttpClient(Arc<Pools>);

struct Pools {
    plain: Pool<Full<Bytes>>,
    /// Created for the first URL with `https`. Many hosts have no trusted certificates, and need
    /// none.
    secure: OnceLock<Pool<Full<Bytes>>>,
    tls: TlsOptions,
    connect_timeout: Duration,
    /// A Unix socket that replaces all hosts.
    socket: Option<Arc<Path>>,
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
        HttpClient::through(None, tls, connect_timeout)
    }

    fn through(
        socket: Option<Arc<Path>>,
        tls: TlsOptions,
        connect_timeout: Duration,
    ) -> HttpClient {
        let dial = Dial::new(None, false, connect_timeout).expect("there are no certificates");
        let plain = Pool::with(dial.through(socket.clone()), false);
        HttpClient(Arc::new(Pools { plain, secure: OnceLock::new(), tls, connect_timeout, socket }))
    }

    /// The client for an endpoint that an operator has named. For a Unix socket, it sends all
    /// requests to that socket. The URL of a request can never name one.
    #[must_use]
    pub fn for_endpoint(&self, endpoint: &str) -> HttpClient {
        let Some(socket) = socket_path(endpoint) else { return self.clone() };
        HttpClient::through(Some(socket.into()), self.0.tls.clone(), self.0.connect_timeout)
    }

    /// Sends a request and reads the whole response, of at most `body_len_max_bytes`.
    ///
    /// # Errors
    /// [`HttpError`]. After the timeout, the service may have carried out the request.
    pub fn send(
        &self,
        request: Request,
        timeout: Duration,
        body_len_max_bytes: usize,
    ) -> BoxFuture<'_, Result<Response, HttpError>> {
        Box::pin(async move {
            let late = |_| HttpError::Lost(format!("no response within {timeout:?}"));
            tokio::time::timeout(timeout, self.exchange(request, body_len_max_bytes))
                .await
                .map_err(late)?
        })
    }

    async fn exchange(
        &self,
        request: Request,
        body_len_max_bytes: usize,
    ) -> Result<Response, HttpError> {
        let pool = match request.uri().scheme_str() {
            Some("http") => &self.0.plain,
            Some("https") => {
                self.0.secure().map_err(|error| HttpError::Unreached(describe(&error)))?
            }
            _ => {
                let text = "the URL begins neither with http:// nor with https://";
                return Err(HttpError::Unreached(text.to_owned()));
            }
        };
        let (head, body) = pool.request(request.map(Full::new)).await?.into_parts();
        let body = Limited::new(body, body_len_max_bytes).collect().await.map_err(|error| {
            HttpError::Lost(match error.is::<LengthLimitError>() {
                true => format!("the response is longer than {body_len_max_bytes} bytes"),
                false => format!("the response is incomplete: {error}"),
            })
        })?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

impl Pools {
    fn secure(&self) -> Result<&Pool<Full<Bytes>>, TlsError> {
        if let Some(pool) = self.secure.get() {
            return Ok(pool);
        }
        let dial = Dial::new(Some(&self.tls), false, self.connect_timeout)?;
        let pool = Pool::with(dial.through(self.socket.clone()), false);
        Ok(self.secure.get_or_init(|| pool))
    }
}

/// `Retry-After` in seconds. The form with a date is ignored.
#[must_use]
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok().map(Duration::from_secs)
}
