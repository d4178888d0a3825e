//! The body of an HTTP request, which is received even if nobody reads it.
//!
//! **Problem.** Many clients send a whole request over HTTP/1 before they read the response. If the
//! node refuses the request and closes the connection, they do not see why. **Idea.** The response
//! is sent at once, and the rest of the body is received and discarded meanwhile, within limits.

use crate::budget::{Inbox, Permit, SHORT_LEN_BYTES};
use crate::unread_input::ClientBody;
use bytes::BytesMut;
use http::request::Parts;
use http::{Request, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use quorate_types::Bytes;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

const DISCARDED_LEN_MAX_BYTES: usize = 16 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// A body whose rest is discarded when it is dropped.
pub struct RequestBody {
    /// `None` after its end.
    body: Option<ClientBody>,
    /// Whether the client sends all of it before it reads the response.
    is_sent: bool,
    /// Whether the client waits until the node wants the body.
    is_held_back: bool,
}

impl RequestBody {
    /// Gives a request this type of body.
    pub fn of(request: Request<ClientBody>) -> Request<RequestBody> {
        let is_sent = request.version() < Version::HTTP_2;
        let is_held_back = request.headers().contains_key(header::EXPECT);
        request.map(|body| RequestBody { body: Some(body), is_sent, is_held_back })
    }
}

/// The memory for a request's body, and where to get more. It is an extension of the request,
/// because axum hides the type of the body.
pub struct Reservation {
    inbox: Inbox,
    permit: Permit,
}

impl Reservation {
    /// Waits for the memory of a body with at most this length. If its length is unknown, it is
    /// short at first.
    pub async fn make(request: &mut Request<RequestBody>, inbox: Inbox, len_max_bytes: usize) {
        if !request.is_end_stream() {
            let known = request
                .size_hint()
                .upper()
                .map(|len_bytes| usize::try_from(len_bytes).unwrap_or(usize::MAX));
            let permit = inbox.receive(known.unwrap_or(SHORT_LEN_BYTES).min(len_max_bytes)).await;
            request.extensions_mut().insert(Arc::new(Reservation { inbox, permit }));
        }
    }

    /// Receives the body, if it has at most this length. The returned bytes keep its memory.
    pub(crate) async fn receive(
        parts: &mut Parts,
        mut body: axum::body::Body,
        len_max_bytes: usize,
    ) -> Option<Bytes> {
        let mut memory = parts.extensions.remove::<Arc<Reservation>>().map(|memory| {
            Arc::into_inner(memory).expect("extensions are not cloned before the body is received")
        });
        let mut bytes = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.ok()?.into_data() else { continue };
            let len_bytes = bytes.len() + data.len();
            if len_bytes > len_max_bytes {
                return None;
            }
            if let Some(Reservation { inbox, permit }) =
                memory.take_if(|memory| memory.permit.len_bytes() < len_bytes as u64)
            {
                drop(permit);
                memory = Some(Reservation { permit: inbox.receive(len_max_bytes).await, inbox });
            }
            bytes.extend_from_slice(&data);
        }
        Some(match memory {
            Some(memory) => memory.permit.keep(bytes.freeze()),
            None => bytes.freeze(),
        })
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.is_held_back = false;
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let rest = self
            .body
            .take()
            .filter(|body| self.is_sent && !self.is_held_back && !body.is_end_stream());
        if let (Some(mut body), Ok(runtime)) = (rest, Handle::try_current()) {
            runtime.spawn(timeout(DISCARD_TIMEOUT, async move {
                let mut len_bytes = 0;
                while let Some(Ok(frame)) = body.frame().await
                    && len_bytes < DISCARDED_LEN_MAX_BYTES
                {
                    len_bytes += frame.data_ref().map_or(0, Bytes::len);
                }
            }));
        }
    }
}
