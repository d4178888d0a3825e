//! Parses replies, for clients and tests.
//!
//! One parser reads both versions, because their first bytes never conflict. Nested arrays are on
//! an explicit stack, so that no input can overflow the thread's stack. Attributes (`|`), which
//! describe the next reply, are skipped.

use crate::double::parse_double;
use crate::number::parse_integer;
use crate::reply::Reply;
use bytes::{Bytes, BytesMut};
use std::fmt;

/// Limits for the size of a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplyLimits {
    /// Items of one array, map or set; a map's key and value count as two.
    pub items_max: usize,
    /// Bytes of one string.
    pub bulk_len_max_bytes: usize,
    pub line_len_max_bytes: usize,
    /// The nesting depth of arrays.
    pub depth_max: usize,
}

impl Default for ReplyLimits {
    fn default() -> Self {
        ReplyLimits {
            items_max: 16 * 1024 * 1024,
            bulk_len_max_bytes: 512 * 1024 * 1024,
            line_len_max_bytes: 64 * 1024,
            depth_max: 32,
        }
    }
}

/// Why a reply is invalid. The parser cannot continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Malformed {
    /// No reply starts with this byte.
    UnknownKind(u8),
    /// A number is invalid, or a length or count is too large.
    BadNumber,
    /// A line or string does not end where it should.
    BadEnd,
    /// Arrays are nested too deeply.
    TooDeep,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Malformed::UnknownKind(byte) => {
                write!(f, "a reply cannot start with byte {byte:#04x}: is this a Redis port?")
            }
            Malformed::BadNumber => write!(f, "a number, length or count is not valid"),
            Malformed::BadEnd => write!(f, "a line or string does not end where it should"),
            Malformed::TooDeep => write!(f, "arrays are nested too deep"),
        }
    }
}

impl std::error::Error for Malformed {}

/// The type of an aggregate on the stack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Array,
    Map,
    Set,
    Push,
    Attribute,
}

/// An incomplete array.
#[derive(Debug)]
struct Open {
    kind: Kind,
    left: usize,
    items: Vec<Reply>,
}

/// An incomplete string.
#[derive(Clone, Copy, Debug)]
struct Pending {
    kind: u8,
    len: usize,
}

/// Parses a connection's bytes into complete replies.
#[derive(Debug)]
pub struct ReplyParser {
    limits: ReplyLimits,
    buffer: BytesMut,
    /// How many bytes of `buffer` are known to contain no line end.
    searched: usize,
    pending: Option<Pending>,
    open: Vec<Open>,
}

impl ReplyParser {
    /// A parser for a new connection.
    #[must_use]
    pub fn new(limits: ReplyLimits) -> Self {
        ReplyParser {
            limits,
            buffer: BytesMut::new(),
            searched: 0,
            pending: None,
            open: Vec::new(),
        }
    }

    /// The buffer for new input. Only append to it.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Copies bytes into the buffer.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next whole reply; `None` if more bytes are needed. Pairs of version 3 come as arrays of
    /// arrays.
    ///
    /// # Errors
    /// [`Malformed`]. Nothing can be parsed after it.
    pub fn next_reply(&mut self) -> Result<Option<Reply>, Malformed> {
        loop {
            let Some(item) = self.item()? else { return Ok(None) };
            let Some(item) = item else { continue };
            if let Some(whole) = self.close(item) {
                return Ok(Some(whole));
            }
        }
    }

    /// Adds `item` to the innermost open array. Returns the item if no array is open, or the
    /// outermost array if it is complete now.
    fn close(&mut self, mut item: Reply) -> Option<Reply> {
        loop {
            let Some(open) = self.open.last_mut() else { return Some(item) };
            open.items.push(item);
            open.left -= 1;
            if open.left > 0 {
                return None;
            }
            let open = self.open.pop().expect("the innermost open array was just looked at");
            item = gathered(open)?;
        }
    }

    /// Reads one string, number or array header. The outer `None` means that more bytes are needed,
    /// and the inner one that an array was opened.
    fn item(&mut self) -> Result<Option<Option<Reply>>, Malformed> {
        if let Some(pending) = self.pending {
            return Ok(self.bulk(pending)?.map(Some));
        }
        let Some(line) = self.line()? else { return Ok(None) };
        let kind = *line.first().ok_or(Malformed::BadEnd)?;
        let text = line.slice(1..);
        let reply = match kind {
            b'+' => Reply::Status(text),
            b'-' => Reply::Error(text),
            b':' => Reply::Integer(parse_integer(&text).ok_or(Malformed::BadNumber)?),
            b',' => Reply::Double(parse_double(&text).ok_or(Malformed::BadNumber)?),
            b'(' => Reply::BigNumber(text),
            b'_' => Reply::Null,
            b'#' => match &text[..] {
                b"t" => Reply::Bool(true),
                b"f" => Reply::Bool(false),
                _ => return Err(Malformed::BadNumber),
            },
            b'$' if &text[..] == b"-1" => Reply::Null,
            b'*' if &text[..] == b"-1" => Reply::NullArray,
            b'$' | b'=' | b'!' => {
                let len = number(&text, self.limits.bulk_len_max_bytes)?;
                self.pending = Some(Pending { kind, len });
                return self.item();
            }
            b'*' => return self.open(Kind::Array, &text),
            b'%' => return self.open(Kind::Map, &text),
            b'~' => return self.open(Kind::Set, &text),
            b'>' => return self.open(Kind::Push, &text),
            b'|' => return self.open(Kind::Attribute, &text),
            other => return Err(Malformed::UnknownKind(other)),
        };
        Ok(Some(Some(reply)))
    }

    fn open(&mut self, kind: Kind, count: &[u8]) -> Result<Option<Option<Reply>>, Malformed> {
        let per_item = if matches!(kind, Kind::Map | Kind::Attribute) { 2 } else { 1 };
        let left = number(count, self.limits.items_max / per_item)? * per_item;
        let open = Open { kind, left, items: Vec::new() };
        if left == 0 {
            return Ok(Some(gathered(open)));
        }
        if self.open.len() == self.limits.depth_max {
            return Err(Malformed::TooDeep);
        }
        self.open.push(open);
        Ok(Some(None))
    }

    /// Takes a string with its line ending.
    fn bulk(&mut self, Pending { kind, len }: Pending) -> Result<Option<Reply>, Malformed> {
        if self.buffer.len() < len + 2 {
            return Ok(None);
        }
        let whole = self.buffer.split_to(len + 2).freeze();
        self.pending = None;
        if &whole[len..] != b"\r\n" {
            return Err(Malformed::BadEnd);
        }
        let text = whole.slice(..len);
        Ok(Some(match kind {
            b'$' => Reply::Bulk(text),
            b'!' => Reply::Error(text),
            _ => {
                let (kind, rest) = text.split_first_chunk::<3>().ok_or(Malformed::BadEnd)?;
                if rest.first() != Some(&b':') {
                    return Err(Malformed::BadEnd);
                }
                Reply::Verbatim { kind: *kind, text: text.slice(4..) }
            }
        }))
    }

    /// Takes a line without its end.
    fn line(&mut self) -> Result<Option<Bytes>, Malformed> {
        let Some(len) = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n') else {
            self.searched = self.buffer.len();
            let is_long = self.searched > self.limits.line_len_max_bytes;
            return if is_long { Err(Malformed::BadEnd) } else { Ok(None) };
        };
        let line = self.buffer.split_to(self.searched + len + 1).freeze();
        self.searched = 0;
        if !line.ends_with(b"\r\n") {
            return Err(Malformed::BadEnd);
        }
        Ok(Some(line.slice(..line.len() - 2)))
    }
}

fn number(text: &[u8], max: usize) -> Result<usize, Malformed> {
    let number = parse_integer(text).and_then(|number| usize::try_from(number).ok());
    number.filter(|number| *number <= max).ok_or(Malformed::BadNumber)
}

/// Builds the reply from an array's items; `None` for an attribute.
fn gathered(open: Open) -> Option<Reply> {
    Some(match open.kind {
        Kind::Array => Reply::Array(open.items),
        Kind::Set => Reply::Set(open.items),
        Kind::Push => Reply::Push(open.items),
        Kind::Map => {
            let mut items = open.items.into_iter();
            let pairs = std::iter::from_fn(|| Some((items.next()?, items.next()?)));
            Reply::Map(pairs.collect())
        }
        Kind::Attribute => return None,
    })
}
