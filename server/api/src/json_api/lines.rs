//! Converts the responses of a stream to lines of JSON.
//!
//! Each message is `{"result":…}`. If the stream fails, its last line is `{"error":…}`, because the
//! HTTP status was already sent.

use super::{json, refusal};
use http_body::Frame;
use prost_reflect::MessageDescriptor;
use quorate_front_end::grpc::{Body, Code, Status};
use quorate_front_end::server::Server;
use quorate_types::Bytes;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

const OPEN: &[u8] = br#"{"result":"#;
const CLOSE: &[u8] = b"}\n";

/// The lines, created as they are read.
pub(super) struct Lines {
    server: Arc<Server>,
    /// The gRPC response; `None` after its end.
    body: Option<Body>,
    kind: MessageDescriptor,
    first: Option<Frame<Bytes>>,
    /// The source of the last lines. The stream creates no further message until the connection
    /// polls for more.
    source: Bytes,
}

impl Lines {
    /// Converts the rest of `body` after its first frame. Each frame contains complete messages.
    pub(super) fn new(
        server: Arc<Server>,
        body: Body,
        kind: MessageDescriptor,
        first: Option<Frame<Bytes>>,
    ) -> Self {
        Lines { server, body: Some(body), kind, first, source: Bytes::new() }
    }

    /// The next line or lines.
    fn poll_lines(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.source = Bytes::new();
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = match self.first.take() {
            Some(frame) => Some(frame),
            None => ready!(http_body::Body::poll_frame(Pin::new(body), context))
                .map(|frame: Result<_, Infallible>| frame.unwrap_or_else(|never| match never {})),
        };
        let lines = match frame.map(Frame::into_data) {
            Some(Ok(messages)) => {
                self.source = messages.clone();
                json::write(&self.server, &self.kind, &messages, OPEN, CLOSE)
            }
            Some(Err(end)) => {
                self.body = None;
                let status = end.trailers_ref().and_then(Status::from_header_map);
                return Poll::Ready(
                    status.filter(|status| status.code() != Code::Ok).map(|status| error(&status)),
                );
            }
            None => {
                self.body = None;
                return Poll::Ready(None);
            }
        };
        Poll::Ready(Some(lines.unwrap_or_else(|status| {
            self.body = None;
            error(&status)
        })))
    }
}

impl http_body::Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.get_mut().poll_lines(context).map(|lines| lines.map(|lines| Ok(Frame::data(lines))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_none()
    }
}

fn error(status: &Status) -> Bytes {
    format!("{{\"error\":{}}}\n", refusal::text(status)).into()
}
