//! Limits how many connections are open.
//!
//! **Problem.** If a server only limited the number of its connections, anybody could open that
//! many, send nothing, and keep all others out. **Idea.** A connection takes a slot with its first
//! request, and loses it when no others follow. If too many connections have no slot, the oldest of
//! them is closed.

use crate::access_log::Entry;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Buf;
use quorate_http::IDLE_TIMEOUT;
use quorate_tls::Incomplete;
use quorate_trace::OpenSpan;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::sync::{Notify, OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// A connection's share of the maximum.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    all: Arc<Semaphore>,
    taken: OnceCell<Option<OwnedSemaphorePermit>>,
    is_taken: Notify,
    /// The requests without a response.
    waiting: AtomicUsize,
    /// Whether anything has happened since [`ConnectionSlot::idle`] last checked.
    is_used: AtomicBool,
}

/// A request that waits for its response.
pub(crate) struct Waiting<'a>(&'a ConnectionSlot);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.is_used.store(true, Ordering::Relaxed);
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ConnectionSlot {
    /// A connection that gets its slot from `all`.
    pub(crate) fn new(all: Arc<Semaphore>) -> ConnectionSlot {
        let taken = OnceCell::new();
        let is_taken = Notify::new();
        ConnectionSlot {
            all,
            taken,
            is_taken,
            waiting: AtomicUsize::new(0),
            is_used: AtomicBool::new(false),
        }
    }

    /// A request begins. The first one waits for a free slot for its connection.
    pub(crate) async fn enter(&self) -> Waiting<'_> {
        if !self.taken.initialized() {
            self.taken.get_or_init(async || self.all.clone().acquire_owned().await.ok()).await;
            self.is_taken.notify_one();
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Waiting(self)
    }

    /// Records that the client has read a chunk of a response.
    pub(crate) fn touch(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Waits until the connection should be closed: for a while, no request has waited for its
    /// response, and the client has read no chunk of a response.
    pub(crate) async fn idle(&self) {
        loop {
            sleep(IDLE_TIMEOUT).await;
            if !self.is_used.swap(false, Ordering::Relaxed)
                && self.waiting.load(Ordering::Relaxed) == 0
            {
                return;
            }
        }
    }
}

/// The body of a response. Its connection is in use while the client reads it.
pub(crate) struct SlotBody<B> {
    pub(crate) body: B,
    pub(crate) slot: Arc<ConnectionSlot>,
    /// The request in the access log.
    pub(crate) entry: Option<Box<Entry>>,
    /// The span of the request, which ends with this body.
    pub(crate) _span: Option<Box<OpenSpan>>,
}

impl<B: Body + Unpin> Body for SlotBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        self.slot.touch();
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if let (Some(entry), Poll::Ready(Some(Ok(frame)))) = (&mut self.entry, &frame)
            && let Some(data) = frame.data_ref()
        {
            entry.sent_len_bytes += data.remaining() as u64;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The slots of all connections.
pub(crate) struct Slots {
    all: Arc<Semaphore>,
    /// The connections without a slot.
    waiting: Arc<Incomplete>,
}

impl Slots {
    /// `max` connections may have requests, and as many again may be open without one.
    pub(crate) fn new(max: usize) -> Slots {
        Slots { all: Arc::new(Semaphore::new(max)), waiting: Arc::new(Incomplete::new(max)) }
    }

    /// The slot of a new connection.
    pub(crate) fn slot(&self) -> Arc<ConnectionSlot> {
        Arc::new(ConnectionSlot::new(self.all.clone()))
    }

    /// Serves a connection. It is closed if it has not taken its slot when too many others are
    /// open.
    pub(crate) fn serve<F: Future<Output = ()>>(
        &self,
        slot: Arc<ConnectionSlot>,
        served: F,
    ) -> impl Future<Output = ()> + use<F> {
        let waiting = self.waiting.clone();
        async move {
            tokio::select! {
                biased;
                () = served => {}
                None = waiting.run(slot.is_taken.notified()) => {
                    tracing::debug!("closed a waiting connection to make room");
                }
            }
        }
    }
}
