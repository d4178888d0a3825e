//! Bodies of requests and responses on their way through the gateway.

use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use quorate_resilience::driver::Upload;
use quorate_types::{Bytes, Lock};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep, timeout};

/// Bodies up to this size are read before they are sent, so that a request can be repeated and a
/// slow client does not keep an upstream waiting.
const BUFFERED_LEN_BYTES: u64 = 64 << 10;
/// A body must continue within this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A body that was read, or that is passed on as it arrives.
pub(crate) enum Body {
    Whole(Option<Bytes>),
    Streamed(Streamed),
    /// A stream that the attempts of a request share. The first one that reads takes it, so one
    /// without a connection leaves it to the next.
    Shared(Arc<Mutex<Option<Streamed>>>),
}

pub(crate) struct Streamed {
    incoming: Incoming,
    /// The timeout for the next frame.
    idle: Option<Pin<Box<Sleep>>>,
    /// Whether that timeout is running.
    is_waiting: bool,
    /// The progress of a streamed request body; see [`Body::share`].
    upload: Option<Arc<Upload>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    #[error("the body did not continue within {IDLE_TIMEOUT:?}")]
    Idle,
    #[error("another attempt has sent the body")]
    Taken,
    #[error(transparent)]
    Incomplete(Box<dyn std::error::Error + Send + Sync>),
}

impl Body {
    pub(crate) fn text(text: impl Into<Bytes>) -> Body {
        Body::Whole(Some(text.into()))
    }

    pub(crate) fn streamed(incoming: Incoming) -> Body {
        if incoming.is_end_stream() {
            return Body::Whole(None);
        }
        Body::Streamed(Streamed { incoming, idle: None, is_waiting: false, upload: None })
    }

    /// Whether the body is known to be small, so that it should be read before it is sent.
    pub(crate) fn is_small_stream(&self) -> bool {
        let is_small = |body: &Streamed| {
            body.incoming.size_hint().upper().is_some_and(|len| len <= BUFFERED_LEN_BYTES)
        };
        matches!(self, Body::Streamed(body) if is_small(body))
    }

    /// Reads a small body.
    ///
    /// # Errors
    /// If the client does not send all of it.
    pub(crate) async fn read(self) -> Result<Body, BodyError> {
        let whole =
            timeout(IDLE_TIMEOUT, Limited::new(self, BUFFERED_LEN_BYTES as usize).collect()).await;
        Ok(Body::Whole(Some(
            whole.map_err(|_| BodyError::Idle)?.map_err(BodyError::Incomplete)?.to_bytes(),
        )))
    }

    /// Prepares the body of a request for several attempts. Returns its progress, if it is
    /// streamed.
    pub(crate) fn share(&mut self) -> Option<Arc<Upload>> {
        let Body::Streamed(body) = self else { return None };
        let upload = body.upload.insert(Arc::default()).clone();
        if let Body::Streamed(body) = std::mem::replace(self, Body::Whole(None)) {
            *self = Body::Shared(Arc::new(Mutex::new(Some(body))));
        }
        Some(upload)
    }

    /// A copy for another attempt, if the body was read or is shared.
    pub(crate) fn copy(&self) -> Option<Body> {
        match self {
            Body::Whole(bytes) => Some(Body::Whole(bytes.clone())),
            Body::Shared(shared) => Some(Body::Shared(shared.clone())),
            Body::Streamed(_) => None,
        }
    }
}

impl Streamed {
    /// The next frame, or an error if it does not come in time.
    fn poll_in_time(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = Pin::new(&mut self.incoming).poll_frame(context).map_err(BodyError::Connection);
        if frame.is_ready() {
            self.is_waiting = false;
            return frame;
        }
        let idle = self.idle.get_or_insert_with(|| Box::pin(sleep(IDLE_TIMEOUT)));
        // A slow reader is no reason to give the sender less time.
        if !std::mem::replace(&mut self.is_waiting, true) {
            idle.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
        }
        idle.as_mut().poll(context).map(|()| Some(Err(BodyError::Idle)))
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        match this {
            Body::Shared(shared) => {
                let Some(body) = shared.hold().take() else {
                    return Poll::Ready(Some(Err(BodyError::Taken)));
                };
                *this = Body::Streamed(body);
                Pin::new(this).poll_frame(context)
            }
            Body::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Body::Streamed(body) => {
                let frame = body.poll_in_time(context);
                match (&frame, &body.upload) {
                    (Poll::Pending | Poll::Ready(Some(Err(_))), Some(upload)) => upload.on_owed(),
                    (Poll::Ready(Some(Ok(frame))), Some(upload)) => {
                        upload.on_chunk(frame.data_ref().map_or(0, Bytes::len));
                    }
                    (Poll::Ready(None), Some(upload)) => upload.on_chunk(0),
                    (_, None) => {}
                }
                frame
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Body::Whole(bytes) => bytes.is_none(),
            Body::Shared(_) => false,
            Body::Streamed(body) => body.incoming.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            Body::Shared(shared) => {
                shared.hold().as_ref().map(|body| body.incoming.size_hint()).unwrap_or_default()
            }
            Body::Streamed(body) => body.incoming.size_hint(),
        }
    }
}
