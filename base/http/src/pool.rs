//! Connections to services over HTTP/1.1, which requests use again and again.

use crate::connect::Dial;
use crate::connection::{Connection, RequestBody};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use hyper::body::{Frame, Incoming};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;

/// Unused connections are closed after this time, before most servers close them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// More unused connections to a host are closed immediately.
const IDLE_MAX: usize = 256;

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// Nothing was sent.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

/// Connections over HTTP/1.1, which carry one request at a time.
pub struct Pool<B> {
    dial: Dial,
    unused: Arc<Unused<Box<Connection<B>>>>,
}

/// The unused connections to each host, with the one that was used last at the end.
pub struct Unused<C>(Mutex<BTreeMap<Arc<str>, Kept<C>>>);

/// Connections, and when each one was last used.
type Kept<C> = Vec<(Instant, C)>;

impl<C> Default for Unused<C> {
    fn default() -> Unused<C> {
        Unused(Mutex::default())
    }
}

impl<C> Unused<C> {
    /// Takes the connection that was used last.
    pub fn take(&self, host: &str) -> Option<C> {
        let mut hosts = self.0.hold();
        let all = hosts.get_mut(host)?;
        let (since, connection) = all.pop()?;
        if since.elapsed() < IDLE_TIMEOUT {
            return Some(connection);
        }
        // The others are older.
        all.clear();
        None
    }

    /// Keeps a connection for a while.
    pub fn put(&self, host: &Arc<str>, connection: C) {
        let mut hosts = self.0.hold();
        let all = match hosts.get_mut(host) {
            Some(all) => all,
            None => hosts.entry(host.clone()).or_default(),
        };
        if all.len() < IDLE_MAX {
            all.push((Instant::now(), connection));
        }
    }

    /// Closes connections that nobody has used for a while, or that are not open.
    pub fn close(&self, is_open: impl Fn(&mut C) -> bool) {
        self.0.hold().retain(|_, connections| {
            connections
                .retain_mut(|(since, connection)| since.elapsed() < IDLE_TIMEOUT && is_open(connection));
            !connections.is_empty()
        });
    }
}

impl<B: RequestBody> Pool<B> {
    #[must_use]
    pub fn new(dial: Dial) -> Pool<B> {
        Pool { dial, unused: Arc::default() }
    }

    /// Sends a request to `host:port`. Returns the response, and the connection on which its body arrives.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn request(
        &self,
        host: Arc<str>,
        mut request: Box<Request<B>>,
    ) -> Result<(Response<Incoming>, Lease<B>), RequestError> {
        loop {
            let unused = self.unused.take(&host);
            let is_new = unused.is_none();
            let mut connection = match unused {
                Some(connection) => connection,
                // Boxed, because each request moves this future, and most need no new connection.
                None => Box::pin(self.open(&host)).await?,
            };
            match connection.send(request).await {
                Ok(response) => {
                    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                        connection.upgrade().await;
                    }
                    return Ok((response, Lease { connection, host, unused: self.unused.clone() }));
                }
                // The host closed the connection while nobody used it.
                Err(mut error) => match error.take_message().filter(|_| !is_new) {
                    Some(unsent) => request = Box::new(unsent),
                    None => return Err(error.into_error().into()),
                },
            }
        }
    }

    async fn open(&self, host: &str) -> Result<Box<Connection<B>>, RequestError> {
        let stream = self.dial.connect(host).await.map_err(RequestError::Connect)?;
        Ok(Box::new(Connection::new(stream).await?))
    }

    /// Closes connections that nobody has used for a while.
    pub fn close_unused(&self) {
        self.unused.close(|connection| connection.is_open());
    }
}

/// A connection that returns to the unused ones after the response.
pub struct Lease<B> {
    connection: Box<Connection<B>>,
    host: Arc<str>,
    unused: Arc<Unused<Box<Connection<B>>>>,
}

impl<B: RequestBody> Lease<B> {
    /// Receives the next part of the body of the response.
    pub fn poll_frame(
        &mut self,
        body: &mut Incoming,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.connection.poll_frame(body, context)
    }

    /// The response is complete.
    pub fn end(mut self) {
        if self.connection.is_reusable() {
            self.unused.put(&self.host, self.connection);
        }
    }
}
