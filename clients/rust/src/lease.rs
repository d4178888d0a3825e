//! Keeping a lease alive.
//!
//! **Problem.** A holder must notice that its lease has expired before other clients do. **Idea.**
//! Renew it three times within each TTL, and count the TTL from *before* the renewal was sent, so
//! that it ends here first. **Invariant.** [`KeepAlive::run`] continues only while the lease is
//! certainly alive. **Source.** Gray and Cheriton, "Leases" (1989): the holder's clock starts
//! before the grantor's.

use std::sync::Arc;
use std::time::Duration;

use quorate_resilience::Backoff;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming};

use crate::call::{Core, pause};
use crate::pb::lease_client::LeaseClient;
use crate::{Error, pb};

/// The next renewal is sent only after the response to the previous one.
const MAX_UNSENT_RENEWALS: usize = 1;
const RENEWALS_PER_LIFETIME: u32 = 3;
/// The pauses before a renewal without a response is repeated.
const PAUSES: Backoff =
    Backoff { first: Duration::from_millis(50), max: Duration::from_millis(200) };

/// Renews one lease, on one stream as long as that works.
pub struct KeepAlive {
    core: Arc<Core>,
    id: i64,
    stream: Option<Stream>,
}

struct Stream {
    endpoint: usize,
    requests: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    responses: Streaming<pb::LeaseKeepAliveResponse>,
}

impl KeepAlive {
    pub(crate) fn new(core: Arc<Core>, id: i64) -> Self {
        KeepAlive { core, id, stream: None }
    }

    /// Renews the lease once, and returns its new TTL in seconds.
    ///
    /// # Errors
    /// [`Error::LeaseGone`] if it is too late; [`Error::Unavailable`] if there was no response. It
    /// may or may not have been renewed then.
    pub async fn renew(&mut self) -> Result<i64, Error> {
        let limit = self.core.timeout();
        // The stream is kept only after a complete exchange. An abandoned renewal drops it.
        let (stream, outcome) = match self.stream.take() {
            Some(mut stream) => {
                let outcome = timeout(limit, exchange(&mut stream, self.id)).await;
                (stream, outcome)
            }
            None => {
                let mut stream = self.open().await?;
                let outcome = timeout(limit, respond(&mut stream)).await;
                (stream, outcome)
            }
        };
        let status = match outcome {
            Ok(Ok(response)) if response.ttl <= 0 => return Err(Error::LeaseGone { id: self.id }),
            Ok(Ok(response)) => {
                self.stream = Some(stream);
                return Ok(response.ttl);
            }
            Ok(Err(status)) => status,
            Err(_) => Status::deadline_exceeded("no response in time"),
        };
        self.core.leave(stream.endpoint);
        if status.code() == Code::NotFound {
            return Err(Error::LeaseGone { id: self.id });
        }
        Err(Error::Unavailable { call: "lease keep-alive", source: status })
    }

    /// Renews the lease until it is lost. Calls `renewed` with the TTL after each renewal.
    ///
    /// # Errors
    /// Always returns [`Error::LeaseGone`], when the lease has expired or may have expired.
    pub async fn run(
        &mut self,
        mut renewed: impl FnMut(i64),
    ) -> Result<std::convert::Infallible, Error> {
        let mut alive_until: Option<Instant> = None;
        let mut failures: u32 = 0;
        loop {
            let begun = Instant::now();
            let max_wait = alive_until
                .map_or(self.core.timeout(), |until| until.saturating_duration_since(begun));
            match timeout(max_wait, self.renew()).await {
                Ok(Ok(ttl_s)) => {
                    renewed(ttl_s);
                    let lifetime = Duration::from_secs(ttl_s.unsigned_abs());
                    alive_until = Some(begun + lifetime);
                    failures = 0;
                    sleep(lifetime / RENEWALS_PER_LIFETIME).await;
                }
                Ok(Err(error @ Error::Unavailable { .. })) if alive_until.is_none() => {
                    return Err(error);
                }
                Ok(Err(Error::Unavailable { .. })) => {
                    failures += 1;
                    sleep(pause(PAUSES, failures)).await;
                }
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(Error::LeaseGone { id: self.id }),
            }
        }
    }

    /// Opens a stream together with the first renewal, because a server may accept a stream only
    /// with its first message.
    async fn open(&self) -> Result<Stream, Error> {
        let (endpoint, channel) = self.core.stream_channel().await?;
        let (requests, receiver) = mpsc::channel(MAX_UNSENT_RENEWALS);
        requests
            .try_send(pb::LeaseKeepAliveRequest { id: self.id })
            .expect("the channel is new and has capacity");
        let mut request = Request::new(ReceiverStream::new(receiver));
        self.core.add_headers(request.metadata_mut());
        let opened =
            timeout(self.core.timeout(), LeaseClient::new(channel).lease_keep_alive(request)).await;
        let status = match opened {
            Ok(Ok(response)) => {
                return Ok(Stream { endpoint, requests, responses: response.into_inner() });
            }
            Ok(Err(status)) => status,
            Err(_) => Status::deadline_exceeded("no response in time"),
        };
        self.core.leave(endpoint);
        Err(Error::Unavailable { call: "lease keep-alive", source: status })
    }
}

/// Sends a renewal and waits for the response.
async fn exchange(stream: &mut Stream, id: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
    stream.requests.send(pb::LeaseKeepAliveRequest { id }).await.map_err(|_| closed())?;
    respond(stream).await
}

/// Waits for the response to the pending renewal.
async fn respond(stream: &mut Stream) -> Result<pb::LeaseKeepAliveResponse, Status> {
    stream.responses.message().await?.ok_or_else(closed)
}

fn closed() -> Status {
    Status::unavailable("the stream was closed")
}
