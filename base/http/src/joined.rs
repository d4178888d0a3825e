//! Sends short messages as one piece.
//!
//! **Problem.** hyper passes on the head and the body of a message as two buffers, and the system call for that,
//! `writev`, costs a proxy more CPU time than all its policies. **Idea.** To copy a short message into one buffer is
//! much cheaper.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Longer messages are not copied.
const JOINED_LEN_MAX_BYTES: usize = 4 << 10;

/// A stream that gets short messages in one piece.
pub struct JoinedStream<S> {
    stream: S,
    buffer: Vec<u8>,
    /// What was read before, and comes first.
    read: VecDeque<u8>,
}

impl<S> JoinedStream<S> {
    #[must_use]
    pub fn new(stream: S) -> JoinedStream<S> {
        JoinedStream::with_read(stream, Vec::new())
    }

    /// `read` was already read from the stream, and is read again.
    #[must_use]
    pub fn with_read(stream: S, read: Vec<u8>) -> JoinedStream<S> {
        JoinedStream { stream, buffer: Vec::new(), read: read.into() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for JoinedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, into);
        }
        let (first, _) = self.read.as_slices();
        let len = first.len().min(into.remaining());
        into.put_slice(&first[..len]);
        self.read.drain(..len);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for JoinedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let JoinedStream { stream, buffer, .. } = &mut *self;
        if let [all] = parts {
            return Pin::new(stream).poll_write(context, all);
        }
        if parts.iter().map(|part| part.len()).sum::<usize>() > JOINED_LEN_MAX_BYTES {
            return Pin::new(stream).poll_write_vectored(context, parts);
        }
        buffer.clear();
        parts.iter().for_each(|part| buffer.extend_from_slice(part));
        Pin::new(stream).poll_write(context, buffer)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::{JOINED_LEN_MAX_BYTES, JoinedStream};
    use std::io::IoSlice;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn bytes_that_were_read_come_first() {
        let (near, mut far) = duplex(1_000);
        far.write_all(b"third").await.expect("open");
        drop(far);
        let mut near = JoinedStream::with_read(near, b"first second ".to_vec());
        let (mut start, mut rest) = ([0; 6], String::new());
        near.read_exact(&mut start).await.expect("open");
        near.read_to_string(&mut rest).await.expect("open");
        assert_eq!((&start, &*rest), (b"first ", "second third"));
    }

    #[tokio::test]
    async fn all_bytes_arrive_in_their_order() {
        for len in [0, 5, JOINED_LEN_MAX_BYTES, 3 * JOINED_LEN_MAX_BYTES] {
            let (near, mut far) = duplex(1_000);
            let body = vec![b'b'; len];
            let expect = [b"head".as_slice(), &body].concat();
            let write = async {
                let (mut near, mut sent) = (JoinedStream::new(near), 0);
                while sent < expect.len() {
                    let (head, body) = (&b"head"[sent.min(4)..], &body[sent.saturating_sub(4)..]);
                    let parts = [IoSlice::new(head), IoSlice::new(body)];
                    sent += near.write_vectored(&parts).await.expect("open");
                }
            };
            let mut received = Vec::new();
            let (_, read) = tokio::join!(write, far.read_to_end(&mut received));
            read.expect("open");
            assert!(received == expect, "{len}");
        }
    }
}
