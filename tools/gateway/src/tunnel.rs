//! Connections that have changed their protocol to WebSocket. The gateway passes their bytes on.

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::time::{Instant, sleep};

/// When the gateway stops, silent tunnels are closed after this time.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(500);

/// Both sides of a connection. It belongs to the response that changes the protocol.
#[derive(Clone)]
pub(crate) struct Tunnel {
    pub(crate) client: OnUpgrade,
    pub(crate) upstream: OnUpgrade,
    /// After this time without a message, it is closed.
    pub(crate) idle_timeout: Duration,
}

impl Tunnel {
    /// Joins both sides until one of them closes, or none has sent anything for a while. When
    /// `stop` completes, the tunnel is closed as soon as it is silent.
    pub(crate) async fn join(&self, stop: impl Future<Output = ()>) {
        let (client, upstream) = match tokio::try_join!(self.client.clone(), self.upstream.clone())
        {
            Ok((client, upstream)) => (TokioIo::new(client), TokioIo::new(upstream)),
            Err(error) => return tracing::debug!(%error, "a connection did not become a tunnel"),
        };
        let mut client = client;
        let mut upstream = upstream;
        let mut copied = pin!(copy_bidirectional(&mut client, &mut upstream));
        let mut stop = pin!(stop);
        let mut is_stopping = false;
        let mut timeout = self.idle_timeout;
        let mut idle = pin!(sleep(timeout));
        let ended = poll_fn(|context| {
            if let Poll::Ready(ended) = copied.as_mut().poll(context) {
                return Poll::Ready(Some(ended));
            }
            if !is_stopping && stop.as_mut().poll(context).is_ready() {
                is_stopping = true;
                timeout = LAST_MESSAGE_TIMEOUT;
            } else if idle.is_elapsed() {
                return Poll::Ready(None);
            }
            // Something has woken this task before its time, so bytes have passed.
            idle.as_mut().reset(Instant::now() + timeout);
            idle.as_mut().poll(context).map(|()| None)
        });
        match ended.await {
            Some(Ok(_)) => {}
            Some(Err(error)) => tracing::debug!(%error, "a tunnel ended"),
            None => tracing::debug!("closed a silent tunnel"),
        }
    }
}
