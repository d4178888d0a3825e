//! Passes a file from the thread that writes it to the task that sends it.
//!
//! **Invariant:** only a few chunks are in memory. The writer waits for the client, and fails when
//! that has left.

use quorate_types::Bytes;
use std::io::{self, Write};
use tokio::sync::mpsc;

const CHUNK_LEN_BYTES: usize = 256 << 10;
const CHUNKS_MAX: usize = 4;

/// It blocks, so it belongs on a thread of its own.
pub(crate) struct PipeWriter {
    chunks: mpsc::Sender<Bytes>,
    buffer: Vec<u8>,
}

pub(crate) fn pipe() -> (PipeWriter, mpsc::Receiver<Bytes>) {
    let (chunks, receiver) = mpsc::channel(CHUNKS_MAX);
    (PipeWriter { chunks, buffer: Vec::new() }, receiver)
}

impl Write for PipeWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == CHUNK_LEN_BYTES {
            self.flush()?;
        }
        self.buffer.write(&bytes[..bytes.len().min(CHUNK_LEN_BYTES - self.buffer.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        let chunk = std::mem::take(&mut self.buffer);
        self.chunks.blocking_send(chunk.into()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}
