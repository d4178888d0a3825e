//! Charges what HTTP/2 has received for the requests of a user, and no handler has read yet.
//!
//! **Problem:** the library buffers up to a window for each connection, and does not say how much.
//! Any handler that waits leaves it there.
//!
//! **Idea:** count the data frames that arrive, and what the bodies return. Data that arrives for
//! an ended request is discarded unseen. It counts until the connection has no request.

use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use quorate_redis_server::{Charge, Holder};
use quorate_types::{Bytes, Lock};
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// How much of all calls of a connection a client may send before the server reads it.
pub const CONNECTION_WINDOW_LEN_BYTES: u32 = 4 << 20;
/// Smaller changes are not charged.
const STEP_LEN_BYTES: usize = 32 << 10;

/// Of one connection.
pub struct UnreadInput {
    holder: Arc<Holder>,
    counts: Mutex<Counts>,
}

struct Counts {
    len_bytes: usize,
    bodies: usize,
    charge: Charge,
}

/// The body of a request on that connection.
pub struct ClientBody {
    body: Incoming,
    unread: Arc<UnreadInput>,
}

impl UnreadInput {
    pub(crate) fn new(holder: Arc<Holder>) -> Arc<UnreadInput> {
        Arc::new(UnreadInput {
            counts: Mutex::new(Counts { len_bytes: 0, bodies: 0, charge: holder.charge(0) }),
            holder,
        })
    }

    /// Data frames with this size have arrived.
    pub fn received(&self, len_bytes: usize) {
        self.change(|counts| counts.len_bytes = counts.len_bytes.saturating_add(len_bytes));
    }

    pub fn body(self: &Arc<Self>, body: Incoming) -> ClientBody {
        self.counts.hold().bodies += 1;
        ClientBody { body, unread: self.clone() }
    }

    fn change(&self, change: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts.hold();
        change(&mut counts);
        let len_bytes = counts.len_bytes.min(CONNECTION_WINDOW_LEN_BYTES as usize);
        // No handler waits for an anonymous client.
        if len_bytes.abs_diff(counts.charge.len_bytes()) >= STEP_LEN_BYTES
            && self.holder.user_id().is_some()
        {
            counts.charge.set(len_bytes);
        }
    }
}

impl fmt::Debug for UnreadInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnreadInput").finish_non_exhaustive()
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            self.unread
                .change(|counts| counts.len_bytes = counts.len_bytes.saturating_sub(data.len()));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ClientBody {
    fn drop(&mut self) {
        // What is buffered for this request is freed with it.
        let mut context = Context::from_waker(Waker::noop());
        while self.unread.counts.hold().len_bytes > 0
            && matches!(Pin::new(&mut *self).poll_frame(&mut context), Poll::Ready(Some(Ok(_))))
        {
        }
        self.unread.change(|counts| {
            counts.bodies -= 1;
            if counts.bodies == 0 {
                counts.len_bytes = 0;
            }
        });
    }
}
