//! Requests: arrays of strings, or inline commands.
//!
//! ```text
//! *2\r\n$3\r\nGET\r\n$1\r\na\r\n        an array
//! GET a\r\n                             an inline command
//! ```
//!
//! The parser remembers how far it has searched, so that each byte is read only once, however small
//! the chunks are. Arguments are slices of the input buffer: copy an argument if you keep it for
//! long, because it keeps the whole buffer alive.
//!
//! Like Redis, it only looks for the carriage return and accepts any byte as line feed. Empty lines
//! and arrays are skipped.

use crate::inline::split_inline;
use crate::number::parse_integer;
use crate::reply::Reply;
use bytes::{Buf, Bytes, BytesMut};
use std::fmt;
use std::ops::Range;

/// A longer argument ends the connection, as in Redis.
const ARGUMENT_LEN_MAX_BYTES: usize = 512 << 20;
/// The maximum capacity for arguments that is reused for the next request.
const ARGUMENTS_KEPT_MAX: usize = 1024;

/// Limits for the size of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestLimits {
    /// Arguments of one request, including its name.
    pub arguments_max: usize,
    /// A longer one is skipped, and the request is refused.
    pub argument_len_max_bytes: usize,
    /// Bytes of a whole request, as it comes over the wire. A longer one is skipped and refused.
    pub request_len_max_bytes: usize,
    /// Bytes of an inline command, and of the line that holds a count or a length.
    pub line_len_max_bytes: usize,
    /// Whether the client has not authenticated yet; this changes the error texts.
    pub is_unauthenticated: bool,
}

impl Default for RequestLimits {
    /// Redis' limits: 512 MiB for an argument, 1 GiB for a request, 64 KiB for a line. The number
    /// of arguments is limited as in Redis up to 6.2; later releases accept 2^31.
    fn default() -> Self {
        RequestLimits {
            arguments_max: 1024 * 1024,
            argument_len_max_bytes: ARGUMENT_LEN_MAX_BYTES,
            request_len_max_bytes: 1024 * 1024 * 1024,
            line_len_max_bytes: 64 * 1024,
            is_unauthenticated: false,
        }
    }
}

impl RequestLimits {
    /// The limits before authentication: enough for `AUTH` and `HELLO`.
    #[must_use]
    pub fn unauthenticated() -> Self {
        RequestLimits {
            arguments_max: 10,
            argument_len_max_bytes: 16 * 1024,
            is_unauthenticated: true,
            ..RequestLimits::default()
        }
    }
}

/// A request that cannot be read. After most of them, the parser cannot continue: send the error
/// and close the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProtocolError {
    /// The count of arguments is not a number, or too large.
    InvalidArgumentCount,
    /// The count is too large before authentication.
    UnauthenticatedArgumentCount,
    /// The length of an argument is not a number, negative or too large.
    InvalidArgumentLength,
    /// The length is too large before authentication.
    UnauthenticatedArgumentLength,
    /// Another byte is in the place of `$`.
    ExpectedLength { found: u8 },
    /// An argument, or all together, are longer than this. The request was skipped, and the parser
    /// continues with the next one.
    LongRequest { max_len_bytes: usize },
    /// The line of a count does not end.
    LongCountLine,
    /// The line of a length does not end.
    LongLengthLine,
    /// An inline command does not end.
    LongInline,
    /// An inline command's quotes do not match.
    UnbalancedQuotes,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ProtocolError::InvalidArgumentCount => "invalid multibulk length",
            ProtocolError::UnauthenticatedArgumentCount => "unauthenticated multibulk length",
            ProtocolError::InvalidArgumentLength => "invalid bulk length",
            ProtocolError::UnauthenticatedArgumentLength => "unauthenticated bulk length",
            ProtocolError::ExpectedLength { found } => {
                return write!(f, "expected '$', got '{}'", char::from(*found));
            }
            ProtocolError::LongRequest { max_len_bytes } => {
                return write!(
                    f,
                    "nothing was done: the request is longer than {} MiB",
                    max_len_bytes >> 20
                );
            }
            ProtocolError::LongCountLine => "too big mbulk count string",
            ProtocolError::LongLengthLine => "too big bulk count string",
            ProtocolError::LongInline => "too big inline request",
            ProtocolError::UnbalancedQuotes => "unbalanced quotes in request",
        })
    }
}

impl std::error::Error for ProtocolError {}

impl ProtocolError {
    /// Whether the parser continues with the next request.
    #[must_use]
    pub fn is_skipped(&self) -> bool {
        matches!(self, ProtocolError::LongRequest { .. })
    }

    /// The error to send, before closing the connection unless the request was
    /// [skipped](ProtocolError::is_skipped).
    #[must_use]
    pub fn reply(&self) -> Reply {
        if self.is_skipped() {
            return Reply::error(format!("ERR {self}"));
        }
        let ProtocolError::ExpectedLength { found } = self else {
            return Reply::error(format!("ERR Protocol error: {self}"));
        };
        Reply::error([b"ERR Protocol error: expected '$', got '", &[*found][..], b"'"].concat())
    }
}

/// What comes next in the buffer.
#[derive(Clone, Copy, Debug)]
enum Next {
    /// A request's first byte.
    Request,
    /// The line with the length of an argument; `left` arguments remain.
    Length { left: usize },
    /// The argument itself.
    Argument { left: usize, len: usize },
    /// `len` bytes of an argument that is skipped, because its request is too long.
    Skipped { left: usize, len: usize },
}

/// Parses a connection's bytes into complete requests.
#[derive(Debug)]
pub struct RequestParser {
    limits: RequestLimits,
    buffer: BytesMut,
    next: Next,
    /// The position of the next element in `buffer`.
    at: usize,
    /// How many bytes from `at` on are known to contain no line end.
    searched: usize,
    /// The positions of the complete arguments in `buffer`.
    arguments: Vec<Range<usize>>,
    /// The limit that the current request exceeds, if it does.
    exceeded: Option<usize>,
}

impl RequestParser {
    /// A parser for a new connection.
    #[must_use]
    pub fn new(limits: RequestLimits) -> Self {
        RequestParser {
            limits,
            buffer: BytesMut::new(),
            next: Next::Request,
            at: 0,
            searched: 0,
            arguments: Vec::new(),
            exceeded: None,
        }
    }

    /// Changes the limits from the next count or length on.
    pub fn set_limits(&mut self, limits: RequestLimits) {
        self.limits = limits;
    }

    /// The buffer for new input. Only append to it.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The memory of the input, and of the positions of the arguments in it.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.buffer.len() + self.arguments.capacity() * size_of::<Range<usize>>()
    }

    /// Frees all memory that no incomplete request needs.
    pub fn shrink(&mut self) {
        self.arguments.shrink_to_fit();
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    /// Copies bytes into the buffer.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The known minimum of missing bytes for the next request. Use it to reserve a buffer for a
    /// long argument.
    #[must_use]
    pub fn missing_len_bytes(&self) -> usize {
        match self.next {
            Next::Argument { len, .. } => (self.at + len + 2).saturating_sub(self.buffer.len()),
            _ => 0,
        }
    }

    /// The next whole request: at least one argument. `None` if more bytes are needed.
    ///
    /// # Errors
    /// [`ProtocolError`]. Nothing can be parsed after it, unless it [says
    /// so](ProtocolError::is_skipped).
    pub fn next_request(&mut self) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        loop {
            match self.next {
                Next::Request => match self.buffer.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        // Most requests arrive whole, and need no state.
                        if let Some(request) = self.short_request() {
                            return Ok(Some(request));
                        }
                        if !self.count()? {
                            return Ok(None);
                        }
                    }
                    Some(_) => match self.inline()? {
                        None => return Ok(None),
                        // An empty line is skipped.
                        Some(args) if args.is_empty() => {}
                        Some(args) => return Ok(Some(args)),
                    },
                },

                Next::Length { left: 0 } => {
                    let exceeded = self.exceeded.take();
                    // This also resets the parser after a request that was skipped.
                    let request = self.complete();
                    return match exceeded {
                        Some(max_len_bytes) => Err(ProtocolError::LongRequest { max_len_bytes }),
                        None => Ok(Some(request)),
                    };
                }
                Next::Length { left } => {
                    if !self.length(left)? {
                        return Ok(None);
                    }
                }
                Next::Argument { left, len } => {
                    // The line ending after the argument has two bytes.
                    if self.buffer.len() < self.at + len + 2 {
                        return Ok(None);
                    }
                    self.arguments.push(self.at..self.at + len);
                    self.at += len + 2;
                    self.next = Next::Length { left: left - 1 };
                }

                Next::Skipped { left, len: 0 } => self.next = Next::Length { left: left - 1 },
                Next::Skipped { left, len } => {
                    let here = len.min(self.buffer.len());
                    if here == 0 {
                        return Ok(None);
                    }
                    self.buffer.advance(here);
                    self.next = Next::Skipped { left, len: len - here };
                }
            }
        }
    }

    /// Takes an array in one pass, if it is complete, valid and short. Otherwise, it changes
    /// nothing.
    #[inline]
    fn short_request(&mut self) -> Option<Vec<Bytes>> {
        let RequestLimits { arguments_max, argument_len_max_bytes, request_len_max_bytes, .. } =
            self.limits;
        let input = &self.buffer
            [..self.buffer.len().min(argument_len_max_bytes).min(request_len_max_bytes)];
        let (count, mut at) = short_number(input, 0, b'*')
            .filter(|(count, _)| (1..=arguments_max).contains(count))?;

        for _ in 0..count {
            let Some((len, start)) =
                short_number(input, at, b'$').filter(|(len, start)| start + len + 2 <= input.len())
            else {
                self.arguments.clear();
                return None;
            };
            self.arguments.push(start..start + len);
            at = start + len + 2;
        }

        self.at = at;
        self.searched = 0;
        Some(self.complete())
    }

    /// Reads the line with the count of arguments; false if it is incomplete.
    fn count(&mut self) -> Result<bool, ProtocolError> {
        let Some(line) = self.line(ProtocolError::LongCountLine)? else { return Ok(false) };
        let count = parse_integer(&self.buffer[line.start + 1..line.end]);
        let count = count.ok_or(ProtocolError::InvalidArgumentCount)?;
        let Ok(count) = usize::try_from(count) else {
            // A negative count is skipped like an empty array.
            self.skip();
            return Ok(true);
        };

        if count > self.limits.arguments_max {
            return Err(if self.limits.is_unauthenticated {
                ProtocolError::UnauthenticatedArgumentCount
            } else {
                ProtocolError::InvalidArgumentCount
            });
        }

        if count == 0 {
            self.skip();
        } else {
            self.next = Next::Length { left: count };
        }
        Ok(true)
    }

    /// Reads the line with the length of an argument; false if it is incomplete.
    fn length(&mut self, left: usize) -> Result<bool, ProtocolError> {
        // Redis waits for the whole line before it looks at its first byte.
        let Some(line) = self.line(ProtocolError::LongLengthLine)? else { return Ok(false) };
        let first = self.buffer[line.start];
        if first != b'$' {
            return Err(ProtocolError::ExpectedLength { found: first });
        }

        let len = parse_integer(&self.buffer[line.start + 1..line.end]);
        let len = len.and_then(|len| usize::try_from(len).ok());
        let len = len.ok_or(ProtocolError::InvalidArgumentLength)?;

        let RequestLimits { argument_len_max_bytes, request_len_max_bytes, .. } = self.limits;
        if len > argument_len_max_bytes && self.limits.is_unauthenticated {
            return Err(ProtocolError::UnauthenticatedArgumentLength);
        }
        if len > ARGUMENT_LEN_MAX_BYTES {
            return Err(ProtocolError::InvalidArgumentLength);
        }
        // Each remaining argument also needs some bytes, which are checked later.
        if len > argument_len_max_bytes {
            self.exceeded.get_or_insert(argument_len_max_bytes);
        } else if self.at + len > request_len_max_bytes {
            self.exceeded.get_or_insert(request_len_max_bytes);
        }

        self.next = if self.exceeded.is_some() {
            // The request will be refused, so its bytes are dropped as they arrive.
            self.arguments.clear();
            self.skip();
            Next::Skipped { left, len: len + 2 }
        } else {
            Next::Argument { left, len }
        };
        Ok(true)
    }

    /// Takes the line at `at`, without its line ending, and moves past it. `None` if it is
    /// incomplete.
    fn line(&mut self, too_long: ProtocolError) -> Result<Option<Range<usize>>, ProtocolError> {
        let from = self.at + self.searched;
        let Some(len) = self.buffer[from..].iter().position(|byte| *byte == b'\r') else {
            self.searched = self.buffer.len() - self.at;
            return if self.searched > self.limits.line_len_max_bytes {
                Err(too_long)
            } else {
                Ok(None)
            };
        };

        let line = self.at..from + len;
        if self.buffer.len() < line.end + 2 {
            // The byte after the carriage return is still missing.
            self.searched = line.len();
            return Ok(None);
        }

        self.at = line.end + 2;
        self.searched = 0;
        Ok(Some(line))
    }

    /// Takes an inline command, which has no arguments if the line is empty. `None` if it is
    /// incomplete.
    fn inline(&mut self) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        let Some(len) = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n') else {
            self.searched = self.buffer.len();
            let is_long = self.searched > self.limits.line_len_max_bytes;
            return if is_long { Err(ProtocolError::LongInline) } else { Ok(None) };
        };

        let line = self.buffer.split_to(self.searched + len + 1);
        self.searched = 0;
        let line = &line[..line.len() - 1];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        split_inline(line).map(Some).ok_or(ProtocolError::UnbalancedQuotes)
    }

    /// Drops everything before the next element.
    fn skip(&mut self) {
        let _ = self.buffer.split_to(self.at);
        self.at = 0;
    }

    /// Takes the request once all its arguments have arrived.
    fn complete(&mut self) -> Vec<Bytes> {
        let mut whole = self.buffer.split_to(self.at).freeze();
        self.at = 0;
        self.next = Next::Request;

        let mut arguments = Vec::with_capacity(self.arguments.len());
        if let Some((last, others)) = self.arguments.split_last() {
            arguments.extend(others.iter().map(|range| whole.slice(range.clone())));
            // Another slice would cost two atomic operations.
            whole.truncate(last.end);
            whole.advance(last.start);
            arguments.push(whole);
        }

        self.arguments.clear();
        // One large request must not leave its memory with the connection.
        if self.arguments.capacity() > ARGUMENTS_KEPT_MAX {
            self.arguments = Vec::new();
        }
        arguments
    }
}

/// The number below 1,000 in the line at `at` that begins with `kind`, and the position after that
/// line.
#[inline(always)]
fn short_number(input: &[u8], at: usize, kind: u8) -> Option<(usize, usize)> {
    let digit = |byte: u8| usize::from(byte - b'0');
    let (_, rest) = input.get(at..)?.split_first().filter(|(first, _)| **first == kind)?;
    match *rest {
        [ones @ b'0'..=b'9', b'\r', _, ..] => Some((digit(ones), at + 4)),
        [tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', _, ..] => {
            Some((10 * digit(tens) + digit(ones), at + 5))
        }
        [hundreds @ b'1'..=b'9', tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'\r', _, ..] => {
            Some((100 * digit(hundreds) + 10 * digit(tens) + digit(ones), at + 6))
        }
        _ => None,
    }
}
