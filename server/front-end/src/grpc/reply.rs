//! The result of a handler: a message, or the source of a stream's messages.

use super::body::{Handled, Revoked};
use super::frame::encode;
use super::{Body, CallError};
use crate::budget::{Outbox, Permit};
use http::HeaderValue;
use prost::Message;
use quorate_types::Bytes;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// A message and the status can wait between a stream's task and the connection.
const STREAM_QUEUE_LEN: usize = 2;

/// The encoded response of a unary call.
pub struct Reply {
    /// The message with its prefix.
    pub(crate) frame: Bytes,
    /// The new token of the client's session, if there is one.
    pub session: Option<HeaderValue>,
    /// The session for numbered writes, if the client requested one.
    pub(crate) write_session: Option<HeaderValue>,
    /// The memory budget that was reserved before the read.
    pub permit: Option<Permit>,
}

impl Reply {
    /// A response without session tokens.
    ///
    /// # Errors
    /// As [`encode`].
    pub fn new(message: &impl Message) -> Result<Self, CallError> {
        Ok(Reply { frame: encode(message)?, session: None, write_session: None, permit: None })
    }
}

/// Where a stream's task sends its messages, and finally a status if it is not `Ok`. Clones share
/// the stream.
///
/// The next message is created only when the previous one was written to the client's socket. So a
/// client that does not read keeps only one message in memory, and events that are shared with
/// other streams are copied late.
#[derive(Clone)]
pub(crate) struct Responses {
    frames: mpsc::Sender<Result<Bytes, CallError>>,
    turn: Arc<Semaphore>,
    outbox: Outbox,
}

/// The client has disconnected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Gone;

impl Responses {
    /// Waits until the client has read all earlier messages, and there is memory for a message of
    /// about `len_bytes`.
    pub async fn capacity(&self, len_bytes: usize) -> Result<Permit, Gone> {
        let permit = async {
            let turn = self.turn.clone().acquire_owned().await.expect("nobody closes it");
            self.outbox.take(len_bytes, turn).await
        };
        tokio::select! {
            permit = permit => Ok(permit),
            () = self.frames.closed() => Err(Gone),
        }
    }

    /// Sends a message with reserved memory.
    pub(crate) async fn send_in(&self, permit: Permit, frame: Bytes) -> Result<(), Gone> {
        self.frames.send(Ok(self.outbox.hold(permit, frame))).await.map_err(|_| Gone)
    }

    /// Reserves memory and sends a message, or ends the stream with a status.
    pub async fn send(&self, message: Result<Bytes, CallError>) -> Result<(), Gone> {
        match message {
            Ok(frame) => self.send_in(self.capacity(frame.len()).await?, frame).await,
            Err(status) => self.frames.send(Err(status)).await.map_err(|_| Gone),
        }
    }

    /// Returns when the client has disconnected.
    pub(crate) async fn closed(&self) {
        self.frames.closed().await;
    }

    pub fn is_closed(&self) -> bool {
        self.frames.is_closed()
    }
}

/// An accepted stream.
pub(crate) struct Streamed {
    revoked: Revoked,
    frames: mpsc::Receiver<Result<Bytes, CallError>>,
}

impl Streamed {
    /// Both ends of a stream's responses. It ends when its right is `revoked`.
    pub fn channel(
        outbox: Outbox,
        revoked: impl Future<Output = CallError> + Send + 'static,
    ) -> (Responses, Streamed) {
        let (frames, received) = mpsc::channel(STREAM_QUEUE_LEN);
        (
            Responses { frames, turn: Arc::new(Semaphore::new(1)), outbox },
            Streamed { frames: received, revoked: Box::pin(revoked) },
        )
    }

    /// The body that sends them to the client.
    pub fn into_body(self, handled: Handled) -> Body {
        Body::Stream { frames: self.frames, revoked: self.revoked, handled: Some(handled) }
    }
}
