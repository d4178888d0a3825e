//! Reads the JSON messages of a request.
//!
//! The messages of a stream follow each other, with or without white space. The end of a message is
//! found by counting braces outside of strings. So each byte is read only once, however the text is
//! split during transfer.

use super::json::{self, CONVERTED_AT_ONCE_LEN_BYTES};
use super::routes::Route;
use bytes::BytesMut;
use http_body::{Body, Frame, SizeHint};
use prost_reflect::MessageDescriptor;
use quorate_front_end::budget::SHORT_LEN_BYTES;
use quorate_front_end::grpc::{CallError, Code};
use quorate_front_end::request_body::RequestBody;
use quorate_types::Bytes;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::{Sleep, sleep};

/// How long a client may take to send the message of a call without a request stream.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A message has at most this many objects. Each needs up to a kilobyte during the conversion.
const OBJECTS_MAX: usize = 1 << 15;
/// Limits how many long messages are converted at once.
static CONVERSIONS: Semaphore = Semaphore::const_new(2);

/// A conversion on another thread.
type Converting = Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send + Sync>>;

/// The source of the text.
pub(super) enum Chunks {
    /// A request's body.
    Connection(RequestBody),
    /// Messages of a WebSocket.
    Messages(mpsc::Receiver<Bytes>),
}

impl Chunks {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, CallError>>> {
        let body = match self {
            Chunks::Connection(body) => body,
            Chunks::Messages(messages) => {
                return messages.poll_recv(context).map(|message| message.map(Ok));
            }
        };
        loop {
            let frame = ready!(Pin::new(&mut *body).poll_frame(context));
            return Poll::Ready(match frame.map(|frame| frame.map(Frame::into_data)) {
                None => None,
                Some(Ok(Ok(data))) => Some(Ok(data)),
                Some(Ok(Err(_))) => continue,
                Some(Err(_)) => Some(Err(CallError::cancelled("context canceled"))),
            });
        }
    }
}

/// Converts text as it arrives. After each chunk without the end of a message, it returns an empty
/// frame, so that the reader can reserve memory for the rest.
pub(super) struct Input {
    chunks: Chunks,
    kind: MessageDescriptor,
    limit_len_bytes: usize,
    /// Text that is not converted yet.
    text: BytesMut,
    splitter: Splitter,
    has_ended: bool,
    /// Whether the only message of a call is still expected. Streams have any number.
    is_due: bool,
    /// Until when it must arrive. The time begins when the reader waits again, because first it may
    /// wait for memory.
    deadline: Option<Pin<Box<Sleep>>>,
    has_waited: bool,
    /// A long message, which is converted on another thread.
    converting: Option<Converting>,
}

impl Input {
    /// Reads the messages for a call, with at most this number of bytes of JSON each.
    pub(super) fn new(chunks: Chunks, route: &Route, limit_len_bytes: usize) -> Self {
        Input {
            chunks,
            kind: route.input.clone(),
            limit_len_bytes,
            text: BytesMut::new(),
            splitter: Splitter::default(),
            has_ended: false,
            is_due: !route.takes_stream,
            deadline: None,
            has_waited: false,
            converting: None,
        }
    }

    /// The text of the next message, if it is complete. The only message can be empty.
    fn whole(&mut self) -> Option<BytesMut> {
        let text = match self.splitter.next(&self.text) {
            Some(len_bytes) => {
                let text = self.text.split_to(len_bytes);
                self.discard_blank();
                text
            }
            None if self.has_ended => self.discard(),
            None => return None,
        };
        if std::mem::take(&mut self.is_due) {
            self.has_ended = true;
            self.discard();
            return Some(text);
        }
        (!text.iter().all(u8::is_ascii_whitespace)).then_some(text)
    }

    /// Removes the text that is not converted yet.
    fn discard(&mut self) -> BytesMut {
        self.splitter = Splitter::default();
        std::mem::take(&mut self.text)
    }

    fn discard_blank(&mut self) {
        if self.text.iter().all(u8::is_ascii_whitespace) {
            self.discard();
        }
    }

    /// Adds text, unless the message is too long.
    fn take(&mut self, chunk: &[u8]) -> Result<(), CallError> {
        let len_bytes = self.text.len() + chunk.len();
        let limit = self.limit_len_bytes;
        if len_bytes > limit {
            let text = format!("the request is too large ({len_bytes} bytes of JSON vs. {limit})");
            return Err(CallError::new(Code::ResourceExhausted, text));
        }
        self.text.extend_from_slice(chunk);
        self.discard_blank();
        Ok(())
    }

    /// The next message as a frame, or an empty frame.
    fn poll_message(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, CallError>>> {
        if let Some(converting) = &mut self.converting {
            let converted = ready!(converting.as_mut().poll(context));
            self.converting = None;
            return Poll::Ready(Some(converted));
        }

        if let Some(text) = self.whole() {
            let kind = self.kind.clone();
            if text.len() <= CONVERTED_AT_ONCE_LEN_BYTES {
                return Poll::Ready(Some(json::read(&kind, &text)));
            }
            self.converting = Some(Box::pin(convert_long(kind, text)));
            return self.poll_message(context);
        }
        if self.has_ended {
            return Poll::Ready(None);
        }

        let chunk = match self.chunks.poll_next(context) {
            Poll::Ready(chunk) => chunk,
            Poll::Pending if !self.is_due || !std::mem::replace(&mut self.has_waited, true) => {
                return Poll::Pending;
            }
            Poll::Pending => {
                let deadline =
                    self.deadline.get_or_insert_with(|| Box::pin(sleep(MESSAGE_TIMEOUT)));
                ready!(deadline.as_mut().poll(context));
                let late = CallError::deadline_exceeded("the request did not arrive in time");
                return Poll::Ready(Some(Err(late)));
            }
        };

        let taken = match chunk {
            Some(chunk) => chunk.and_then(|chunk| self.take(&chunk)),
            None => {
                self.has_ended = true;
                Ok(())
            }
        };
        Poll::Ready(Some(taken.map(|()| Bytes::new())))
    }
}

async fn convert_long(kind: MessageDescriptor, text: BytesMut) -> Result<Bytes, CallError> {
    let turn = CONVERSIONS.acquire().await;
    let converting = spawn_blocking(move || {
        let _turn = turn;
        // Keys and values are in base64, so they contain no braces.
        let objects = text.iter().fold(0, |count, byte| count + usize::from(*byte == b'{'));
        if objects > OBJECTS_MAX {
            let text =
                format!("the request is too large ({objects} objects of JSON vs. {OBJECTS_MAX})");
            return Err(CallError::new(Code::ResourceExhausted, text));
        }
        json::read(&kind, &text)
    });
    converting.await.map_err(|_| CallError::internal("the request cannot be converted"))?
}

impl Body for Input {
    type Data = Bytes;
    type Error = CallError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, CallError>>> {
        self.get_mut().poll_message(context).map_ok(Frame::data)
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended && self.text.is_empty() && !self.is_due && self.converting.is_none()
    }

    /// The memory of the message that has begun. If its length is unknown, it is short at first.
    fn size_hint(&self) -> SizeHint {
        let received_len_bytes = self.text.len() as u64;
        let unknown =
            if self.text.len() < SHORT_LEN_BYTES { SHORT_LEN_BYTES as u64 } else { u64::MAX };
        let len_bytes = match &self.chunks {
            Chunks::Connection(body) if self.is_due => {
                body.size_hint().upper().map_or(unknown, |rest| rest + received_len_bytes)
            }
            _ if self.text.is_empty() => 0,
            _ => unknown,
        };
        let mut hint = SizeHint::default();
        hint.set_lower(len_bytes.min(self.limit_len_bytes as u64));
        hint
    }
}

/// Finds the end of a message.
#[derive(Default, Debug)]
struct Splitter {
    seen_len_bytes: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    /// The length of the first message in `text`, if it is complete. `text` must be the text of the
    /// previous call with more appended, without a message that was found.
    fn next(&mut self, text: &[u8]) -> Option<usize> {
        for byte in &text[self.seen_len_bytes..] {
            self.seen_len_bytes += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_string => self.is_escaped = true,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 0 {
                        return Some(std::mem::take(self).seen_len_bytes);
                    }
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::{Chunks, Input, Splitter};
    use crate::json_api::routes;
    use quorate_front_end::budget::{Budget, SHORT_LEN_BYTES};
    use quorate_front_end::client::ClientId;
    use quorate_front_end::connections::Connection;
    use quorate_front_end::grpc::{Code, Incoming, Messages};
    use quorate_types::Bytes;
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Context, Waker};
    use std::time::Duration;
    use tokio::sync::mpsc;
    use tokio::time::sleep;

    const LIMIT_LEN_BYTES: usize = 100_000;

    /// The messages of a call, and where to send its text.
    fn messages(path: &str, budget: &Budget) -> (mpsc::Sender<Bytes>, Messages<Incoming>) {
        let (text, input) = input(path);
        let inbox = budget.inbox(ClientId::at(1, 1), Arc::new(Connection::none()));
        (text, Messages::new(Incoming::Converted(Box::pin(input)), LIMIT_LEN_BYTES).within(inbox))
    }

    fn input(path: &str) -> (mpsc::Sender<Bytes>, Input) {
        let (text, chunks) = mpsc::channel(4);
        let route = routes::find(path).expect("a route");
        (text, Input::new(Chunks::Messages(chunks), route, LIMIT_LEN_BYTES))
    }

    #[tokio::test]
    async fn unfinished_text_has_its_memory() {
        let budget = Budget::new(10 * LIMIT_LEN_BYTES);
        let (text, mut messages) = messages("watch", &budget);
        let mut context = Context::from_waker(Waker::noop());
        assert!(pin!(messages.next()).poll(&mut context).is_pending());
        assert_eq!(budget.held_len_bytes(), 0, "a stream can be silent");
        text.try_send(Bytes::from_static(br#"{"create_request":{"key":""#)).unwrap();
        assert!(pin!(messages.next()).poll(&mut context).is_pending());
        assert_eq!(budget.held_len_bytes(), SHORT_LEN_BYTES as u64);
        // Long enough to be converted on another thread.
        text.try_send("YWFh".repeat(10_000).into()).unwrap();
        text.try_send(Bytes::from_static(br#""}}  "#)).unwrap();
        assert!(messages.next().await.unwrap().is_some_and(|message| message.len() > 30_000));
        assert!(pin!(messages.next()).poll(&mut context).is_pending());
        assert_eq!(budget.held_len_bytes(), 0);
        drop(text);
        assert_eq!(messages.next().await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_call_has_one_message_which_can_be_empty() {
        let budget = Budget::new(10 * LIMIT_LEN_BYTES);
        let check = async |text: &'static str, expect: Result<&[u8], Code>| {
            let (sender, mut messages) = messages("kv/range", &budget);
            sender.try_send(Bytes::from_static(text.as_bytes())).unwrap();
            drop(sender);
            let message = messages.only().await.map_err(|status| status.code());
            assert_eq!(message.as_deref().map_err(|code| *code), expect, "{text}");
        };
        check("", Ok(&[])).await;
        check(r#" {"key":"YQ=="} {"key":"Yg=="}"#, Ok(&[10, 1, 97])).await;
        check(r#"{"key":"#, Err(Code::InvalidArgument)).await;
        check(" ".repeat(LIMIT_LEN_BYTES + 1).leak(), Err(Code::ResourceExhausted)).await;
    }

    #[tokio::test]
    async fn a_call_whose_message_is_late_is_refused() {
        let (_text, mut input) = input("kv/range");
        let mut context = Context::from_waker(Waker::noop());
        assert!(input.poll_message(&mut context).is_pending());
        assert!(input.deadline.is_none(), "the reader may have to wait for memory");
        assert!(input.poll_message(&mut context).is_pending() && input.deadline.is_some());
        input.deadline = Some(Box::pin(sleep(Duration::ZERO)));
        let late =
            Messages::new(Incoming::Converted(Box::pin(input)), LIMIT_LEN_BYTES).only().await;
        assert_eq!(late.unwrap_err().code(), Code::DeadlineExceeded);
    }

    fn split(text: &str, len_bytes: usize) -> (Vec<String>, String) {
        let mut splitter = Splitter::default();
        let mut rest = String::new();
        let mut found = Vec::new();
        for chunk in text.as_bytes().chunks(len_bytes) {
            rest += std::str::from_utf8(chunk).expect("ASCII");
            while let Some(len) = splitter.next(rest.as_bytes()) {
                found.push(rest.drain(..len).collect::<String>().trim().to_owned());
            }
        }
        (found, rest)
    }

    #[test]
    fn messages_are_found_however_their_text_is_split() {
        let messages = [r#"{}"#, r#"{"a":{"b":[{}]}}"#, r#"{"a":"}{\"\\"}"#, r#"{"b":"]"}"#];
        let text = messages.join(" \n") + r#"{"half""#;
        for len_bytes in 1..=text.len() {
            let (found, rest) = split(&text, len_bytes);
            assert_eq!(found, messages, "in chunks of {len_bytes}");
            assert_eq!(rest, r#"{"half""#);
        }
    }

    #[test]
    fn what_closes_too_often_is_for_the_reader_to_refuse() {
        assert_eq!(split("}{}", 3).0, ["}", "{}"]);
    }
}
