//! Input and output buffers of a connection.
//!
//! **Problem.** A request costs little more than the system calls that receive it and send the
//! reply. **Idea.** One read receives all waiting requests, and one write sends all their replies.
//! Buffers grow with the traffic, and an [idle](crate::activity) connection has none.
//!
//! A client may send many requests before it reads any reply. If the replies then fill the
//! network's buffers, both sides would wait for each other. So input is read even while output
//! waits.
//!
//! **Invariant:** at most [`BufferLimits::ahead_len_bytes`] are read ahead, plus one incomplete
//! request.

use crate::activity::Activity;
use crate::client_memory::MemoryGuard;
use quorate_resp::RequestParser;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The initial and minimum size of a read.
const READ_LEN_MIN_BYTES: usize = 2 << 10;
/// The maximum size of a read, unless a request is known to be longer.
const READ_LEN_MAX_BYTES: usize = 64 << 10;
/// A long argument gets a buffer of this size first, and more only as it arrives.
const ARGUMENT_BUFFER_LEN_BYTES: usize = 1 << 20;
/// Even a busy connection frees a larger buffer when it is empty.
const KEPT_LEN_MAX_BYTES: usize = 8 << 10;

/// The memory limits of a client.
#[derive(Clone, Copy)]
pub(crate) struct BufferLimits {
    /// For requests that are read while the client does not read its replies, or waits for one.
    ahead_len_bytes: usize,
    /// Replies that are collected before they are sent. The last one can exceed it.
    pub(crate) output_len_bytes: usize,
}

impl BufferLimits {
    /// After authentication. Some clients send a whole pipeline before they read a reply. All
    /// clients share a smaller limit (see [`MemoryGuard`]).
    pub(crate) const AUTHENTICATED: BufferLimits =
        BufferLimits { ahead_len_bytes: 1 << 30, output_len_bytes: 256 << 10 };
    /// Before authentication.
    pub(crate) const UNAUTHENTICATED: BufferLimits =
        BufferLimits { ahead_len_bytes: 16 << 10, output_len_bytes: 16 << 10 };
}

/// How a wait for input has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Filled {
    Input,
    /// There is no input now, and the connection is not busy.
    Idle,
    /// There will be no more input.
    End,
}

/// What a wait for input does when the connection is not busy. It frees the buffers in any case.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WhenIdle {
    Wait,
    Return,
}

/// A connection with buffers for both directions.
pub(crate) struct Wire<T> {
    stream: T,
    pub(crate) input: RequestParser,
    /// The output of the next [`Wire::flush`].
    pub(crate) output: Vec<u8>,
    /// How much of the output was sent.
    written: usize,
    read_len_bytes: usize,
    activity: Activity,
    /// Whether the client has closed its side.
    has_ended: bool,
    pub(crate) buffer_limits: BufferLimits,
    /// Other memory that the connection uses.
    beside_len_bytes: usize,
    /// The same for its watched keys, and for its subscriptions.
    pub(crate) watched_len_bytes: usize,
    pub(crate) topics_len_bytes: usize,
    held: MemoryGuard,
    /// The value of `received_len_bytes` when the input got a new buffer.
    renewed_at_bytes: u64,
    pub(crate) received_len_bytes: u64,
    pub(crate) sent_len_bytes: u64,
}

impl<T: AsyncRead + AsyncWrite + Unpin> Wire<T> {
    pub(crate) fn new(stream: T, input: RequestParser, held: MemoryGuard) -> Self {
        Wire {
            stream,
            input,
            output: Vec::new(),
            written: 0,
            read_len_bytes: READ_LEN_MIN_BYTES,
            activity: Activity::new(),
            has_ended: false,
            buffer_limits: BufferLimits::UNAUTHENTICATED,
            beside_len_bytes: 0,
            watched_len_bytes: 0,
            topics_len_bytes: 0,
            held,
            received_len_bytes: 0,
            renewed_at_bytes: 0,
            sent_len_bytes: 0,
        }
    }

    /// Updates the connection's other memory.
    pub(crate) fn keep_beside(&mut self, len_bytes: usize) {
        self.beside_len_bytes = len_bytes;
        self.count();
    }

    /// False if it is too much, and the connection is closed.
    fn count(&mut self) -> bool {
        let beside = self.beside_len_bytes + self.watched_len_bytes + self.topics_len_bytes;
        self.held.set(beside + self.input.memory_bytes() + self.output.len())
    }

    /// Waits for more input.
    pub(crate) async fn fill(&mut self, when_idle: WhenIdle) -> io::Result<Filled> {
        poll_fn(|context| {
            if let Poll::Ready(has_input) = self.poll_fill_growing(context)? {
                return Poll::Ready(Ok(if has_input { Filled::Input } else { Filled::End }));
            }

            self.give_back();
            if self.activity.is_busy(context) {
                return Poll::Pending;
            }
            self.free_buffers();
            match when_idle {
                WhenIdle::Wait => Poll::Pending,
                WhenIdle::Return => Poll::Ready(Ok(Filled::Idle)),
            }
        })
        .await
    }

    /// Sends all output.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        poll_fn(|context| self.poll_flush(context)).await
    }

    /// Sends all output and closes the connection properly: otherwise, a TLS client reports a
    /// truncation attack.
    pub(crate) async fn close(&mut self) -> io::Result<()> {
        self.flush().await?;
        self.stream.shutdown().await
    }

    /// Returns when the client closes the connection. This detects clients that disconnect while
    /// their command is blocked. Input that arrives in the meantime is kept.
    pub(crate) async fn ended(&mut self) {
        poll_fn(|context| self.poll_ended(context)).await;
    }

    /// Whether the client has closed the connection. The event loop runs first, so that everything
    /// before this call is known.
    pub(crate) async fn has_ended(&mut self) -> bool {
        tokio::task::yield_now().await;
        poll_fn(|context| Poll::Ready(self.poll_ended(context).is_ready())).await
    }

    /// Receives as much as a read of the maximum size would, although the buffer begins small.
    /// Otherwise, a pipeline after a pause would need one commit for each size of the buffer.
    fn poll_fill_growing(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut tried_len_bytes = self.read_len_bytes;
        let has_input = ready!(self.poll_fill(context))?;

        // The size doubles after each read that has filled the buffer.
        while self.read_len_bytes > tried_len_bytes && self.has_room_for_read() {
            tried_len_bytes = self.read_len_bytes;
            // The requests so far are executed although the client has ended. The next call reports
            // that. Only the memory guard aborts a connection, and its requests are dropped.
            match self.poll_fill(context) {
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::ConnectionAborted => {
                    return Poll::Ready(Err(error));
                }
                Poll::Ready(Err(_)) => self.has_ended = true,
                Poll::Ready(Ok(_)) | Poll::Pending => {}
            }
        }
        Poll::Ready(Ok(has_input))
    }

    fn has_room_for_read(&mut self) -> bool {
        let max_bytes = READ_LEN_MAX_BYTES.min(self.buffer_limits.ahead_len_bytes);
        self.input.buffer().len() + self.read_len_bytes <= max_bytes
    }

    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.has_ended {
            return Poll::Ready(Ok(false));
        }

        let missing = self.input.missing_len_bytes().min(ARGUMENT_BUFFER_LEN_BYTES);
        let buffer = self.input.buffer();
        buffer.reserve(missing.max(self.read_len_bytes));
        let free_len_bytes = buffer.capacity() - buffer.len();
        let read = ready!(pin!(self.stream.read_buf(buffer)).poll(context))?;

        self.has_ended = read == 0;
        self.received_len_bytes += read as u64;
        if !self.count() {
            // The next poll happens only after the event loop has run.
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }

        // The read has filled the buffer, so the client probably has more to send.
        if read == free_len_bytes {
            self.read_len_bytes = (self.read_len_bytes * 2).min(READ_LEN_MAX_BYTES);
        }
        Poll::Ready(Ok(!self.has_ended))
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.output.len() {
            match Pin::new(&mut self.stream).poll_write(context, &self.output[self.written..])? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(written) => self.written += written,
                Poll::Pending => {
                    self.count();
                    // This only registers for the next wakeup; missing input is handled when it is
                    // needed.
                    let _ = self.poll_ended(context);
                    return Poll::Pending;
                }
            }
        }

        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.sent_len_bytes += self.written as u64;
        self.output.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_ended(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.input.buffer().len() < self.buffer_limits.ahead_len_bytes {
            match ready!(self.poll_fill(context)) {
                Ok(true) => {}
                Ok(false) => return Poll::Ready(()),
                Err(_) => {
                    self.has_ended = true;
                    return Poll::Ready(());
                }
            }
        }
        Poll::Pending
    }

    /// Frees all buffers, except for an incomplete request.
    fn free_buffers(&mut self) {
        self.input.shrink();
        self.output.shrink_to_fit();
        self.read_len_bytes = READ_LEN_MIN_BYTES;
    }

    /// Frees large buffers while the connection waits for input.
    fn give_back(&mut self) {
        let input = self.input.buffer();
        // The rest of a buffer keeps all of it alive, however little capacity it shows.
        if input.len() < KEPT_LEN_MAX_BYTES
            && (input.capacity() > KEPT_LEN_MAX_BYTES
                || self.received_len_bytes - self.renewed_at_bytes > READ_LEN_MAX_BYTES as u64)
        {
            *input = input[..].into();
            self.renewed_at_bytes = self.received_len_bytes;
        }

        if self.output.capacity() > KEPT_LEN_MAX_BYTES {
            self.output = Vec::new();
        }
    }
}
