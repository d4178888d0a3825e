//! Sends what a connection writes with as few system calls as possible.
//!
//! **Problem.** The HTTP/2 library writes each response as soon as it is complete, and one of 256
//! bytes or more in two parts. When a sync or a heartbeat completes many calls at once, these
//! writes take a third of the CPU time. **Idea.** While the library runs, its output is only
//! collected. Then everything is sent at once. If other calls of the connection are open, the
//! library runs only after all tasks that are ready now, because they may respond, too.
//!
//! **Invariants.** The order of the bytes stays the same. At most [`GATHERED_LEN_BYTES`] are held
//! back; more go directly to the stream, which slows down the library if the client does not read.
//! After an upgrade (WebSocket), the stream belongs to somebody else, and nothing is held back.

use quorate_types::Lock;
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const GATHERED_LEN_BYTES: usize = 32 << 10;

thread_local! {
    /// An empty buffer. A connection has it only until its output is sent, so an idle one has none.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A stream whose output can be collected. Clones share it.
pub(crate) struct Gathered<S>(Arc<Mutex<Output<S>>>);

struct Output<S> {
    stream: S,
    /// Written, but not sent.
    held: Vec<u8>,
    /// How much of `held` was sent.
    sent: usize,
    /// Whether a flush does nothing.
    is_gathering: bool,
}

impl<S> Clone for Gathered<S> {
    fn clone(&self) -> Self {
        Gathered(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> Gathered<S> {
    pub(crate) fn new(stream: S) -> Self {
        Gathered(Arc::new(Mutex::new(Output {
            stream,
            held: Vec::new(),
            sent: 0,
            is_gathering: false,
        })))
    }

    /// Runs a connection that uses this stream. `has_calls` says whether more responses may follow
    /// soon.
    ///
    /// # Errors
    /// If its output could not be sent.
    pub(crate) async fn run<C: Future>(
        &self,
        connection: C,
        has_calls: impl Fn() -> bool,
    ) -> io::Result<C::Output> {
        let mut connection = pin!(connection);
        loop {
            let step =
                |context: &mut Context<'_>| Poll::Ready(self.step(connection.as_mut(), context));
            if let Poll::Ready(ended) = std::future::poll_fn(step).await? {
                // After an upgrade, the new owner of the stream may first wait for the other side.
                std::future::poll_fn(|context| self.0.hold().poll_send(context)).await?;
                return Ok(ended);
            }
            woken().await;
            if has_calls() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Polls the connection, and sends its output.
    fn step<C: Future>(
        &self,
        connection: Pin<&mut C>,
        context: &mut Context<'_>,
    ) -> io::Result<Poll<C::Output>> {
        self.0.hold().is_gathering = true;
        let ended = connection.poll(context);
        let mut output = self.0.hold();
        output.is_gathering = false;
        match output.poll_send(context) {
            Poll::Ready(Err(error)) => Err(error),
            _ => Ok(ended),
        }
    }
}

/// Waits until the task is woken by what it polled before.
async fn woken() {
    let mut was_polled = false;
    std::future::poll_fn(|_| {
        if std::mem::replace(&mut was_polled, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl<S: AsyncWrite + Unpin> Output<S> {
    /// Sends everything that is held.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.held.len() {
            let sent =
                ready!(Pin::new(&mut self.stream).poll_write(context, &self.held[self.sent..]))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += sent;
        }
        self.sent = 0;
        if self.held.capacity() > 0 {
            self.held.clear();
            SPARE.set(std::mem::take(&mut self.held));
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut output = self.0.hold();
        Pin::new(&mut output.stream).poll_read(context, out)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathered<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut output = self.0.hold();
        let len_bytes = slices.iter().map(|slice| slice.len()).sum::<usize>();
        if output.is_gathering && output.held.len() + len_bytes <= GATHERED_LEN_BYTES {
            if output.held.capacity() == 0 {
                output.held = SPARE.take();
            }
            slices.iter().for_each(|slice| output.held.extend_from_slice(slice));
            return Poll::Ready(Ok(len_bytes));
        }
        if !output.held.is_empty() {
            ready!(output.poll_send(context))?;
        }
        Pin::new(&mut output.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.0.hold();
        if output.is_gathering { Poll::Ready(Ok(())) } else { output.poll_send(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.0.hold();
        ready!(output.poll_send(context))?;
        Pin::new(&mut output.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::{GATHERED_LEN_BYTES, Gathered};
    use std::pin::Pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, Mutex};
    use std::task::{Context, Poll};
    use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

    /// A stream that keeps what each call sent.
    #[derive(Clone, Default)]
    struct Sent(Arc<Mutex<Vec<Vec<u8>>>>);

    impl AsyncWrite for Sent {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<std::io::Result<usize>> {
            self.0.lock().unwrap().push(bytes.to_vec());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn what_is_written_between_two_pauses_is_sent_at_once() {
        let sent = Sent::default();
        let stream = Gathered::new(sent.clone());
        let mut writer = stream.clone();
        let connection = async {
            for part in [&b"a"[..], b"b", b"c"] {
                writer.write_all(part).await.unwrap();
                writer.flush().await.unwrap();
            }
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            writer.write_all(&vec![b'd'; GATHERED_LEN_BYTES - 1]).await.unwrap();
            writer.write_all(b"ef").await.unwrap();
        };
        stream.run(connection, || false).await.unwrap();
        let parts = sent.0.lock().unwrap().clone();
        assert_eq!(parts.iter().map(Vec::len).collect::<Vec<_>>(), [3, GATHERED_LEN_BYTES - 1, 2]);
        assert_eq!((&parts[0][..], &parts[2][..]), (&b"abc"[..], &b"ef"[..]));
    }

    #[tokio::test]
    async fn with_open_calls_a_connection_runs_after_other_tasks() {
        let stream = Gathered::new(Sent::default());
        let (wake, mut woken) = tokio::sync::mpsc::unbounded_channel();
        let others = Arc::new(AtomicUsize::new(0));
        for _ in 0..3 {
            let wake = wake.clone();
            let others = others.clone();
            tokio::spawn(async move {
                others.fetch_add(1, Ordering::Relaxed);
                wake.send(()).unwrap();
            });
        }
        let seen = async {
            woken.recv().await;
            others.load(Ordering::Relaxed)
        };
        assert_eq!(stream.run(seen, || true).await.unwrap(), 3);
    }

    #[tokio::test]
    async fn after_the_connection_nothing_is_held_back() {
        let (near, mut far) = tokio::io::duplex(2);
        let stream = Gathered::new(near);
        let mut writer = stream.clone();
        let reader = tokio::spawn(async move {
            let mut got = [0; 6];
            far.read_exact(&mut got).await.unwrap();
            got
        });
        let mut first = stream.clone();
        stream.run(async { first.write_all(b"head").await.unwrap() }, || false).await.unwrap();
        writer.write_all(b"er").await.unwrap();
        writer.flush().await.unwrap();
        assert_eq!(&reader.await.unwrap(), b"header");
    }
}
