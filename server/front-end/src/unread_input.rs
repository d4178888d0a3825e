//! Charges the bodies of requests, from the socket until their last byte is freed.
//!
//! **Problem:** the HTTP/2 library buffers frames for a handler that waits, and does not say how
//! many. Each frame is a slice that keeps a whole read buffer alive, however short it is.
//!
//! **Idea:** count the data frames that arrive, and those that bodies return. The rest is charged
//! with everything that arrived beside it, up to a read buffer for each frame. A body returns a
//! copy of each frame, which has a charge of its own.
//!
//! The library discards the frames of an ended request unseen. So the count begins again whenever
//! no body can have a frame.

use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use quorate_redis_server::{Charge, Holder};
use quorate_types::{Bytes, Lock};
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

/// The longest frame that a client may send. This is the least that HTTP/2 allows.
pub const FRAME_LEN_MAX_BYTES: u32 = 16 << 10;
/// The largest read buffer of the library.
const BUFFER_LEN_BYTES: usize = 2 * FRAME_LEN_MAX_BYTES as usize;
/// The memory of a buffered frame besides its bytes.
const FRAME_OVERHEAD_BYTES: usize = 256;
/// Smaller changes are not charged.
const STEP_LEN_BYTES: usize = 32 << 10;
/// The charge for a request, and that for a watcher, includes a message of this length.
pub(crate) const INCLUDED_LEN_BYTES: usize = 512;

/// Of one connection.
pub struct UnreadInput {
    holder: Arc<Holder>,
    counts: Mutex<Counts>,
}

struct Counts {
    frames: usize,
    len_bytes: usize,
    /// The bodies that may have a frame.
    bodies: usize,
    charge: Charge,
}

/// The body of a request on that connection.
pub struct ClientBody {
    body: Incoming,
    state: Arc<BodyState>,
}

/// The library wakes this when a frame arrives. The reader may be busy with something else.
struct BodyState {
    unread: Arc<UnreadInput>,
    may_have_frame: AtomicBool,
    reader: Mutex<Option<Waker>>,
}

impl UnreadInput {
    pub(crate) fn new(holder: Arc<Holder>) -> Arc<UnreadInput> {
        let counts = Counts { frames: 0, len_bytes: 0, bodies: 0, charge: holder.charge(0) };
        Arc::new(UnreadInput { counts: Mutex::new(counts), holder })
    }

    /// This many bytes have arrived, in which this many data frames begin.
    pub fn received(&self, len_bytes: usize, frames: usize) {
        let counts = &mut *self.counts.hold();
        counts.frames += frames;
        counts.len_bytes += len_bytes + frames * FRAME_OVERHEAD_BYTES;
        counts.update_charge();
    }

    /// Whether the connection was closed to free memory. Nothing more may be read then.
    pub fn is_closed(&self) -> bool {
        self.holder.is_closed()
    }

    pub fn body(self: &Arc<Self>, body: Incoming) -> ClientBody {
        let may_have_frame = AtomicBool::new(false);
        let state = BodyState { unread: self.clone(), may_have_frame, reader: Mutex::default() };
        if !body.is_end_stream() {
            state.update(true, 0);
        }
        ClientBody { body, state: Arc::new(state) }
    }
}

impl Counts {
    fn update_charge(&mut self) {
        self.len_bytes = self.len_bytes.min(self.frames * BUFFER_LEN_BYTES);
        if self.len_bytes.abs_diff(self.charge.len_bytes()) >= STEP_LEN_BYTES {
            self.charge.set(self.len_bytes);
        }
    }
}

impl BodyState {
    /// Records that the body has returned this many frames, and whether it may have more now.
    fn update(&self, may_have_frame: bool, returned: usize) {
        let counts = &mut *self.unread.counts.hold();
        let could_have_frame = self.may_have_frame.swap(may_have_frame, Ordering::Relaxed);
        counts.bodies = counts.bodies + usize::from(may_have_frame) - usize::from(could_have_frame);

        counts.frames = if counts.bodies == 0 { 0 } else { counts.frames.saturating_sub(returned) };
        counts.update_charge();
    }
}

impl Wake for BodyState {
    fn wake(self: Arc<Self>) {
        self.update(true, 0);
        let reader = self.reader.hold().take();
        reader.into_iter().for_each(Waker::wake);
    }
}

impl Drop for BodyState {
    fn drop(&mut self) {
        if *self.may_have_frame.get_mut() {
            self.update(false, 0);
        }
    }
}

impl fmt::Debug for UnreadInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnreadInput").finish_non_exhaustive()
    }
}

type Polled = Poll<Option<hyper::Result<Frame<Bytes>>>>;

impl ClientBody {
    /// The next frame, if the library has one.
    fn buffered_frame(&mut self) -> Polled {
        Pin::new(&mut self.body).poll_frame(&mut Context::from_waker(Waker::noop()))
    }

    /// Lets the library wake `reader` through the state of this body.
    fn wait_for_frame(&mut self, reader: &Waker) -> Polled {
        *self.state.reader.hold() = Some(reader.clone());
        self.state.update(false, 0);

        let waker = Waker::from(self.state.clone());
        Pin::new(&mut self.body).poll_frame(&mut Context::from_waker(&waker))
    }

    fn charged_copy(&self, data: &[u8]) -> Bytes {
        let copy = Bytes::copy_from_slice(data);
        if copy.len() <= INCLUDED_LEN_BYTES {
            return copy;
        }
        self.state.unread.holder.charge(copy.len()).attach(copy)
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let frame = match self.buffered_frame() {
            Poll::Ready(frame) => frame,
            Poll::Pending => std::task::ready!(self.wait_for_frame(context.waker())),
        };

        let is_data = matches!(&frame, Some(Ok(frame)) if frame.is_data());
        self.state.update(is_data && !self.body.is_end_stream(), is_data.into());
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(|data| self.charged_copy(&data)))))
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
        if !self.state.may_have_frame.load(Ordering::Relaxed) {
            return;
        }

        // What is buffered for this request is freed with it.
        let buffered = self.state.unread.counts.hold().frames;
        let has_frame = |_: &usize| matches!(self.buffered_frame(), Poll::Ready(Some(Ok(_))));
        let returned = (0..buffered).take_while(has_frame).count();
        self.state.update(false, returned);
    }
}
