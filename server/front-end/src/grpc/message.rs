//! Splits the body of a request into messages.
//!
//! A client can begin thousands of calls and finish none, before it is authenticated. So a message
//! that does not arrive at once is received only when there is memory for all of it, or if it is
//! short.

use super::frame::PREFIX_LEN_BYTES;
use super::{CallError, gzip};
use crate::budget::{Inbox, Permit, SHORT_LEN_BYTES};
use bytes::{Buf, BytesMut};
use http::{HeaderMap, HeaderValue};
use http_body::{Body, Frame};
use quorate_types::Bytes;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// The memory of a call without a message: its headers and its task.
const UNKNOWN_LEN_BYTES: usize = 32 << 10;
/// How a client compresses its messages.
const ENCODING: &str = "grpc-encoding";

/// A message within a single HTTP/2 frame shares the memory of the frame.
pub struct Messages<B> {
    body: B,
    /// The unread rest of the newest frame.
    chunk: Bytes,
    /// The start of a message that spans several frames. If it is not empty, `chunk` continues it.
    partial: BytesMut,
    /// A complete message that must be decompressed.
    compressed: Option<Bytes>,
    encoding: Option<HeaderValue>,
    limit_len_bytes: usize,
    received_len_bytes: u64,
    /// Where long messages get their memory; `None` if the whole body is already in memory.
    inbox: Option<Inbox>,
    /// The memory of `partial`, or of the message that was returned last.
    permit: Option<Permit>,
    /// The client must send a message. Otherwise, it is a stream, and can be silent.
    is_due: bool,
}

impl<B: Body<Data = Bytes, Error = CallError> + Unpin> Messages<B> {
    /// Messages of at most `limit_len_bytes` each.
    pub fn new(body: B, limit_len_bytes: usize) -> Self {
        Messages {
            body,
            chunk: Bytes::new(),
            partial: BytesMut::new(),
            compressed: None,
            encoding: None,
            limit_len_bytes,
            received_len_bytes: 0,
            inbox: None,
            permit: None,
            is_due: false,
        }
    }

    /// Takes the memory for long messages from this budget.
    pub fn within(self, inbox: Inbox) -> Self {
        Messages { inbox: Some(inbox), ..self }
    }

    /// Decompresses messages as the headers of their request say.
    pub fn encoded(self, headers: &HeaderMap) -> Self {
        Messages { encoding: headers.get(ENCODING).cloned(), ..self }
    }

    pub fn received_len_bytes(&self) -> u64 {
        self.received_len_bytes
    }

    /// The next message; `None` after the client's last one. This is cancel-safe. The memory of the
    /// message before it is free again.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        if self.begun_len_bytes()? == 0 {
            self.permit = None;
        }

        loop {
            if self.compressed.is_none()
                && let Some((is_compressed, message)) = self.take()?
            {
                if !is_compressed {
                    return Ok(Some(self.complete(message)));
                }
                self.compressed = Some(message);
            }

            if self.begun_len_bytes()? > SHORT_LEN_BYTES {
                self.reserve().await?;
            }
            if let Some(compressed) = self.compressed.take() {
                return Ok(Some(self.complete(self.charged(gzip::decompress(&compressed)?))));
            }

            let frame = match self.frame_at_once().await {
                Poll::Ready(frame) => frame,
                Poll::Pending => {
                    self.reserve().await?;
                    poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await
                }
            };
            match frame {
                None if self.partial.is_empty() => return Ok(None),
                None => return Err(CallError::internal("the request ends within a message")),
                Some(Err(status)) => return Err(status),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.received_len_bytes += data.len() as u64;
                        self.chunk = data;
                    }
                }
            }
        }
    }

    /// The single message of a unary call.
    pub async fn only(&mut self) -> Result<Bytes, CallError> {
        self.is_due = true;
        let message = self
            .next()
            .await?
            .ok_or_else(|| CallError::internal("the request contains no message"))?;
        self.is_due = false;

        // `next` frees the memory of the message before it, which this one still needs.
        let permit = self.permit.take();
        if !self.body.is_end_stream() && self.next().await?.is_some() {
            return Err(CallError::internal("the request contains more than one message"));
        }
        self.permit = permit;
        Ok(message)
    }

    /// Whether the last message had to wait for its memory or for its client.
    pub fn has_waited(&self) -> bool {
        self.permit.is_some()
    }

    /// Its client is not late anymore.
    fn complete(&mut self, message: Bytes) -> Bytes {
        if let Some(permit) = &mut self.permit {
            permit.complete();
        }
        message
    }

    /// Charges a message that is not a part of a frame.
    fn charged(&self, message: Bytes) -> Bytes {
        match &self.inbox {
            Some(inbox) => inbox.charged(message),
            None => message,
        }
    }

    /// The next frame, if it has arrived.
    async fn frame_at_once(&mut self) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        poll_fn(|context| Poll::Ready(Pin::new(&mut self.body).poll_frame(context))).await
    }

    /// Waits for the memory of a message that has not arrived completely.
    async fn reserve(&mut self) -> Result<(), CallError> {
        let len_bytes = match self.begun_len_bytes()? {
            0 if self.is_due => UNKNOWN_LEN_BYTES,
            0 => return Ok(()),
            len_bytes => len_bytes,
        };
        let Some(inbox) = &self.inbox else { return Ok(()) };

        if self.permit.as_ref().is_none_or(|permit| permit.len_bytes() < len_bytes as u64) {
            self.permit = None;
            self.permit = Some(inbox.receive(len_bytes).await);
        }
        Ok(())
    }

    /// The memory for the message that has begun, as far as it is known; 0 between messages.
    fn begun_len_bytes(&self) -> Result<usize, CallError> {
        if let Some(compressed) = &self.compressed {
            return self.allowed(gzip::declared_len_bytes(compressed));
        }
        let converted = usize::try_from(self.body.size_hint().lower()).unwrap_or(usize::MAX);
        let len_bytes = self.message_len_bytes(&self.partial)?.unwrap_or(converted);
        let is_compressed = self.partial.first().is_some_and(|compressed| *compressed != 0);
        // It keeps this memory when it is decompressed.
        Ok(if is_compressed && len_bytes > SHORT_LEN_BYTES {
            self.limit_len_bytes
        } else {
            len_bytes
        })
    }

    /// Takes a complete message from the received data, and whether it is compressed; otherwise
    /// leaves `chunk` empty.
    fn take(&mut self) -> Result<Option<(bool, Bytes)>, CallError> {
        if self.partial.is_empty()
            && let Some(len_bytes) = self.message_len_bytes(&self.chunk)?
            && self.chunk.len() >= PREFIX_LEN_BYTES + len_bytes
        {
            let is_compressed = self.chunk[0] != 0;
            self.chunk.advance(PREFIX_LEN_BYTES);
            return Ok(Some((is_compressed, self.chunk.split_to(len_bytes))));
        }

        // The message spans several frames, so it is copied together.
        self.fill(PREFIX_LEN_BYTES);
        let Some(len_bytes) = self.message_len_bytes(&self.partial)? else { return Ok(None) };
        self.fill(PREFIX_LEN_BYTES + len_bytes);
        if self.partial.len() < PREFIX_LEN_BYTES + len_bytes {
            return Ok(None);
        }

        let mut message = std::mem::take(&mut self.partial).freeze();
        let is_compressed = message[0] != 0;
        message.advance(PREFIX_LEN_BYTES);
        Ok(Some((is_compressed, self.charged(message))))
    }

    /// Moves bytes from `chunk` to `partial` until it has `len_bytes`.
    fn fill(&mut self, len_bytes: usize) {
        let wanted = len_bytes.saturating_sub(self.partial.len());
        if wanted > 0 && !self.chunk.is_empty() {
            self.partial.reserve(wanted);
            let taken = self.chunk.split_to(wanted.min(self.chunk.len()));
            self.partial.extend_from_slice(&taken);
        }
    }

    /// The length of the message at `start`, if its prefix is complete.
    fn message_len_bytes(&self, start: &[u8]) -> Result<Option<usize>, CallError> {
        let Some((prefix, _)) = start.split_first_chunk::<PREFIX_LEN_BYTES>() else {
            return Ok(None);
        };
        let [compressed, length @ ..] = *prefix;
        if compressed != 0 {
            gzip::check_encoding(self.encoding.as_ref())?;
        }
        self.allowed(u32::from_be_bytes(length) as usize).map(Some)
    }

    /// Rejects messages that are too long.
    fn allowed(&self, len_bytes: usize) -> Result<usize, CallError> {
        let limit = self.limit_len_bytes;
        if len_bytes > limit {
            let text = format!("grpc: received message larger than max ({len_bytes} vs. {limit})");
            return Err(CallError::resource_exhausted(text));
        }
        Ok(len_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::{ENCODING, Messages};
    use crate::budget::Budget;
    use crate::client::ClientId;
    use crate::connections::Connection;
    use crate::grpc::{CallError, Code};
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use http::{HeaderMap, HeaderValue};
    use http_body::Frame;
    use quorate_types::Bytes;
    use std::collections::VecDeque;
    use std::io::Write;
    use std::pin::{Pin, pin};
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    /// A body that arrives in the given chunks.
    struct Chunks(VecDeque<Bytes>);

    impl http_body::Body for Chunks {
        type Data = Bytes;
        type Error = CallError;
        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
            Poll::Ready(self.0.pop_front().map(|chunk| Ok(Frame::data(chunk))))
        }
    }

    fn in_chunks(body: &[u8], len_bytes: usize) -> Messages<Chunks> {
        Messages::new(Chunks(body.chunks(len_bytes).map(Bytes::copy_from_slice).collect()), 300)
    }

    #[tokio::test]
    async fn messages_come_out_whole_however_the_body_is_split() {
        let sent: Vec<Vec<u8>> = [0, 1, 4, 5, 6, 300].map(|len| vec![len as u8; len]).into();
        let mut body = Vec::new();
        for message in &sent {
            body.push(0);
            body.extend_from_slice(&(message.len() as u32).to_be_bytes());
            body.extend_from_slice(message);
        }
        for len_bytes in 1..=body.len() {
            let mut messages = in_chunks(&body, len_bytes);
            let mut found = Vec::new();
            while let Some(message) = messages.next().await.unwrap() {
                found.push(message.to_vec());
            }
            assert_eq!(found, sent, "in chunks of {len_bytes}");
            assert_eq!(messages.received_len_bytes(), body.len() as u64);
        }
    }

    /// A body whose client has sent this much and then nothing.
    struct Unfinished(Option<Bytes>);

    impl http_body::Body for Unfinished {
        type Data = Bytes;
        type Error = CallError;
        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
            self.0.take().map_or(Poll::Pending, |chunk| Poll::Ready(Some(Ok(Frame::data(chunk)))))
        }
    }

    #[tokio::test]
    async fn unfinished_messages_take_no_more_than_their_budget() {
        const LEN_BYTES: u32 = 100_000;
        let budget = Budget::new(150_000);
        let begin = |client| {
            let body = Unfinished(Some([&[0], &LEN_BYTES.to_be_bytes()[..], &[7]].concat().into()));
            Messages::new(body, LEN_BYTES as usize)
                .within(budget.inbox(ClientId::at(1, client), Arc::new(Connection::none())))
        };
        let mut first = begin(1);
        let mut second = begin(2);
        let mut context = Context::from_waker(Waker::noop());
        let mut is_waiting = |messages: &mut Messages<Unfinished>| {
            pin!(messages.next()).poll(&mut context).is_pending()
        };
        assert!(is_waiting(&mut first) && is_waiting(&mut second));
        assert_eq!(
            budget.held_len_bytes(),
            u64::from(LEN_BYTES),
            "the second one waits for memory"
        );
        drop(first);
        assert!(is_waiting(&mut second));
        assert_eq!(budget.held_len_bytes(), u64::from(LEN_BYTES));
        drop(second);
        assert_eq!(budget.held_len_bytes(), 0);
    }

    #[tokio::test]
    async fn a_long_message_has_its_memory_before_it_is_received() {
        const LEN_BYTES: usize = 100_000;
        let budget = Budget::new(LEN_BYTES);
        let begin = || {
            let mut chunks =
                vec![Bytes::from([&[0, 0][..], &(LEN_BYTES as u32).to_be_bytes()[1..]].concat())];
            chunks.extend(vec![Bytes::from(vec![7; LEN_BYTES / 10]); 10]);
            let inbox = budget.inbox(ClientId::at(1, 1), Arc::new(Connection::none()));
            Messages::new(Chunks(chunks.into()), LEN_BYTES).within(inbox)
        };
        let mut first = begin();
        let mut second = begin();
        assert!(first.next().await.unwrap().is_some() && first.has_waited());
        assert!(pin!(second.next()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(second.body.0.len(), 10, "only the prefix was received");
        drop(first);
        assert!(second.next().await.unwrap().is_some());
    }

    #[tokio::test]
    async fn compressed_messages_need_memory_for_what_they_expand_to() {
        const LEN_BYTES: usize = 1 << 20;
        let gzip = |message: &[u8]| {
            let mut out = GzEncoder::new(Vec::new(), Compression::default());
            out.write_all(message).unwrap();
            let message = out.finish().unwrap();
            [&[1], &(message.len() as u32).to_be_bytes()[..], &message].concat()
        };
        let budget = Budget::new(LEN_BYTES);
        let begin = |body: &[u8], encoding: &'static str| {
            let inbox = budget.inbox(ClientId::at(1, 1), Arc::new(Connection::none()));
            let headers = HeaderMap::from_iter([(
                ENCODING.parse().unwrap(),
                HeaderValue::from_static(encoding),
            )]);
            let chunks = body.chunks(400).map(Bytes::copy_from_slice).collect();
            Messages::new(Chunks(chunks), LEN_BYTES).within(inbox).encoded(&headers)
        };
        let largest = gzip(&vec![7; LEN_BYTES]);
        let mut first = begin(&[&largest[..], &gzip(b"short")].concat(), "gzip");
        assert_eq!(first.next().await.unwrap().unwrap(), vec![7; LEN_BYTES]);
        assert_eq!(budget.held_len_bytes(), LEN_BYTES as u64);
        let mut second = begin(&largest, "gzip");
        assert!(pin!(second.next()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(first.next().await.unwrap().unwrap(), b"short"[..]);
        assert_eq!(
            second.next().await.unwrap().unwrap().len(),
            LEN_BYTES,
            "although the wait was canceled"
        );
        drop((first, second));
        let refused =
            async |body: &[u8], encoding| begin(body, encoding).only().await.unwrap_err().code();
        assert_eq!(refused(&gzip(&vec![7; LEN_BYTES + 1]), "gzip").await, Code::ResourceExhausted);
        assert_eq!(refused(&largest, "identity").await, Code::Internal);
        assert_eq!(refused(&largest, "snappy").await, Code::Unimplemented);
        // The declared length is wrong.
        let mut bomb = largest;
        let end = bomb.len() - 4;
        bomb[end..].copy_from_slice(&5_u32.to_le_bytes());
        assert_eq!(refused(&bomb, "gzip").await, Code::Internal);
    }

    #[tokio::test]
    async fn what_is_no_message_is_refused() {
        let check = async |body: &[u8], expect| {
            let mut messages = in_chunks(body, 3);
            assert_eq!(messages.only().await.unwrap_err().code(), expect, "{body:?}");
        };
        check(&[], Code::Internal).await;
        check(&[0, 0, 0, 0], Code::Internal).await;
        check(&[0, 0, 0, 0, 2, 7], Code::Internal).await;
        check(&[0, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0], Code::Internal).await;
        check(&[1, 0, 0, 0, 1, 7], Code::Internal).await;
        check(&[0, 0, 0, 1, 45, 7], Code::ResourceExhausted).await;
    }
}
