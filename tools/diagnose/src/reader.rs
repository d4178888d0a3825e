//! Reads files on all processors.
//!
//! **Idea.** Collectors write one document on each line. So a file is cut into blocks of whole
//! lines, which threads parse at the same time. A file with a single document is parsed by one.

use crate::formats::ReadError;
use crate::span::Spans;
use serde_json::de::{IoRead, SliceRead};
use std::io::{self, BufRead, Read};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;

const BLOCK_LEN_BYTES: u64 = 1 << 20;
/// Longer lines are parsed as they are read.
const LINE_LEN_MAX_BYTES: u64 = 16 << 20;
const THREADS_MAX: usize = 8;
/// The first byte of a file that gzip has compressed.
const GZIP: u8 = 0x1f;

impl Spans {
    /// Adds the spans of a file. It may contain one document, or one on each line.
    ///
    /// # Errors
    /// [`ReadError`]. Some of the spans were added.
    pub fn read(&mut self, mut reader: impl BufRead) -> Result<(), ReadError> {
        let first = loop {
            let bytes = reader.fill_buf().map_err(ReadError::File)?;
            let Some(byte) = bytes.first().copied() else { return Ok(()) };
            if !byte.is_ascii_whitespace() {
                break byte;
            }
            reader.consume(1);
        };
        if first == GZIP {
            return Err(ReadError::Compressed);
        }
        let is_zipkin = first == b'[';
        let mut line = Vec::new();
        reader
            .by_ref()
            .take(LINE_LEN_MAX_BYTES)
            .read_until(b'\n', &mut line)
            .map_err(ReadError::File)?;
        let is_document = serde_json::from_slice::<serde::de::IgnoredAny>(&line).is_ok();
        if !is_document {
            return self.read_documents(IoRead::new(line.chain(reader)), is_zipkin);
        }
        self.read_lines(line, reader, is_zipkin)
    }

    fn read_lines(
        &mut self,
        first: Vec<u8>,
        mut reader: impl BufRead,
        is_zipkin: bool,
    ) -> Result<(), ReadError> {
        let threads = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
        let kept_max = self.kept_max() / threads;
        let (blocks, receiver) = sync_channel(threads);
        let receiver = Arc::new(Mutex::new(receiver));
        thread::scope(|scope| {
            let worker = |_| {
                let receiver = receiver.clone();
                scope.spawn(move || parse(&receiver, Spans::with_limit(kept_max), is_zipkin))
            };
            let workers: Vec<_> = (0..threads).map(worker).collect();
            // Only the workers keep the receiver, so that sending fails once they have all ended.
            drop(receiver);
            let mut next = first;
            let end = loop {
                // An error means that all workers have found a mistake.
                if next.is_empty() || blocks.send(next).is_err() {
                    break Ok(());
                }
                next = match block(&mut reader) {
                    Ok(block) => block,
                    Err(error) => break Err(ReadError::File(error)),
                };
            };
            drop(blocks);
            let parsed =
                workers.into_iter().map(|worker| worker.join().expect("parsing does not panic"));
            parsed.fold(end, |result, (spans, parsed)| {
                self.append(spans);
                result.and(parsed)
            })
        })
    }
}

/// Reads whole lines; nothing at the end.
fn block(reader: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut block = Vec::with_capacity(BLOCK_LEN_BYTES as usize * 2);
    reader.take(BLOCK_LEN_BYTES).read_to_end(&mut block)?;
    reader.read_until(b'\n', &mut block)?;
    Ok(block)
}

/// Parses blocks until there are no more, or one contains a mistake.
fn parse(
    blocks: &Mutex<Receiver<Vec<u8>>>,
    mut spans: Spans,
    is_zipkin: bool,
) -> (Spans, Result<(), ReadError>) {
    loop {
        let next = blocks.lock().expect("parsing does not panic").recv();
        let Ok(block) = next else { return (spans, Ok(())) };
        if let Err(error) = spans.read_documents(SliceRead::new(&block), is_zipkin) {
            return (spans, Err(error));
        }
    }
}
