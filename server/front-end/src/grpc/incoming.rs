//! Request bodies.

use super::CallError;
use http_body::{Body, Frame, SizeHint};
use quorate_types::Bytes;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A request body.
pub enum Incoming {
    /// From the client's connection.
    Connection(crate::unread_input::ClientBody),
    /// A converted body. Its `size_hint` is at least the memory of the message that it has begun.
    Converted(Pin<Box<dyn Body<Data = Bytes, Error = CallError> + Send + Sync>>),
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = CallError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        match self.get_mut() {
            Incoming::Connection(body) => {
                let frame = Pin::new(body).poll_frame(context);
                frame.map_err(|_| CallError::cancelled("context canceled"))
            }
            Incoming::Converted(body) => body.as_mut().poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Incoming::Connection(body) => body.is_end_stream(),
            Incoming::Converted(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Incoming::Connection(_) => SizeHint::default(),
            Incoming::Converted(body) => body.size_hint(),
        }
    }
}
