//! A window over a text that may be larger than memory.
//!
//! **Idea.** The parser reads a form from the available bytes. If the form continues after them,
//! the parser asks for more and starts the form again, so it never has to save its state. The
//! window doubles if one form fills it.
//!
//! **Invariant:** all text before the window has been consumed, and `line` is the line on which the
//! window begins.

use std::io::{self, BufRead};

/// Number of bytes requested at a time.
const CHUNK_BYTES: usize = 1 << 18;

/// The part of a text that has been read but not consumed.
#[derive(Debug)]
pub struct Source<R> {
    reader: R,
    buffer: Vec<u8>,
    start: usize,
    line: u32,
    ended: bool,
}

impl<R: BufRead> Source<R> {
    pub fn new(reader: R) -> Self {
        Source { reader, buffer: Vec::new(), start: 0, line: 1, ended: false }
    }

    /// The available bytes.
    pub fn window(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// Whether the text ends with the window.
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// The line on which the window begins, starting at 1.
    pub fn line(&self) -> u32 {
        self.line
    }

    /// The line of byte `at` of the window.
    pub fn line_at(&self, at: usize) -> u32 {
        self.line.saturating_add(newlines(&self.window()[..at]))
    }

    /// Enlarges the window, or detects the end of the text.
    ///
    /// # Errors
    /// If the reader fails; the window stays unchanged.
    pub fn more(&mut self) -> io::Result<()> {
        if self.start > 0 {
            self.buffer.drain(..self.start);
            self.start = 0;
        }
        let wanted = CHUNK_BYTES.max(self.buffer.len());
        let before = self.buffer.len();
        while self.buffer.len() - before < wanted {
            let bytes = match self.reader.fill_buf() {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            let count = bytes.len().min(wanted);
            self.buffer.extend_from_slice(&bytes[..count]);
            self.reader.consume(count);
            if count == 0 {
                self.ended = true;
                break;
            }
        }
        Ok(())
    }

    /// Moves the start of the window forward.
    ///
    /// # Panics
    /// If `count` is larger than the window.
    pub fn consume(&mut self, count: usize) {
        self.line = self.line_at(count);
        self.start += count;
    }
}

fn newlines(bytes: &[u8]) -> u32 {
    // Each block's count fits into a byte, so that the compiler can vectorize the sum.
    let blocks = bytes.chunks(255);
    blocks
        .map(|block| u32::from(block.iter().map(|byte| u8::from(*byte == b'\n')).sum::<u8>()))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::Source;

    #[test]
    fn lines_are_counted_over_any_window() {
        let text = "a\n".repeat(300_000);
        let mut source = Source::new(text.as_bytes());
        source.more().unwrap();
        source.consume(2_001);
        assert_eq!((source.line(), source.line_at(1)), (1001, 1002));
        while !source.ended() {
            source.more().unwrap();
        }
        assert_eq!(source.window().len(), 600_000 - 2_001);
        source.consume(1);
        assert_eq!(source.line(), 1002);
    }
}
