//! The reply to a command, independent of the protocol version.

use crate::double::Double;
use bytes::Bytes;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// The allowance for the parts of an element that are not text.
const NUMBERS_LEN_BYTES: usize = 16;
/// The memory of an element without its content.
const ELEMENT_MEMORY_BYTES: usize = 64;

/// The protocol version of a connection; clients change it with `HELLO`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Protocol {
    /// Version 2, in which every connection starts.
    #[default]
    Resp2,
    /// Version 3: typed nulls, doubles, maps and sets.
    Resp3,
}

/// Types that version 2 does not have are written as in Redis.
#[derive(Clone, Debug)]
pub enum Reply {
    /// A short text without line breaks, such as `OK`.
    Status(Bytes),
    /// An error: its code, such as `ERR` or `WRONGTYPE`, then its text. Line breaks are written as
    /// spaces.
    Error(Bytes),
    /// A signed number.
    Integer(i64),
    /// A floating-point number; a string in version 2.
    Double(Double),

    Bulk(Bytes),
    /// A null in place of a string.
    Null,
    /// A null in place of an array; version 3 has only one null.
    NullArray,
    /// Ordered elements.
    Array(Vec<Reply>),
    /// Keys and values; a flat array of both in version 2.
    Map(Vec<(Reply, Reply)>),
    /// Unordered elements; an array in version 2.
    Set(Vec<Reply>),
    /// Members with scores, or fields with values: a flat array in version 2, and an array of pairs
    /// in version 3.
    Pairs(Vec<(Reply, Reply)>),
    /// Values by key: an array of pairs in version 2, a map in version 3.
    Table(Vec<(Reply, Reply)>),
    /// A message that is not the reply to a command; an array in version 2.
    Push(Vec<Reply>),
    /// Text with a format, such as `txt`; a string in version 2.
    Verbatim {
        /// Three letters.
        kind: [u8; 3],
        text: Bytes,
    },
    /// True or false; 1 or 0 in version 2.
    Bool(bool),
    /// An integer of any length, in decimal; a string in version 2.
    BigNumber(Bytes),
    /// A reply for many clients ([`Reply::memoized`]).
    Memoized(Arc<Memoized>),
}

impl Reply {
    /// `OK`.
    pub const OK: Reply = Reply::Status(Bytes::from_static(b"OK"));

    #[must_use]
    pub fn error(text: impl Into<Bytes>) -> Reply {
        Reply::Error(text.into())
    }

    /// A string that copies nothing.
    #[must_use]
    pub fn text(text: &'static str) -> Reply {
        Reply::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// 1 or 0.
    #[must_use]
    pub fn flag(flag: bool) -> Reply {
        Reply::Integer(i64::from(flag))
    }

    #[must_use]
    pub fn count(count: usize) -> Reply {
        Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Its approximate encoded length.
    #[must_use]
    #[inline]
    pub fn len_bytes(&self) -> usize {
        self.size(NUMBERS_LEN_BYTES)
    }

    /// About how much memory it keeps in use, including content that it shares.
    #[must_use]
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.size(ELEMENT_MEMORY_BYTES)
    }

    #[inline]
    fn size(&self, element_bytes: usize) -> usize {
        match self {
            Reply::Bulk(text) | Reply::Status(text) => element_bytes + text.len(),
            other => other.size_of_any(element_bytes),
        }
    }

    fn size_of_any(&self, element_bytes: usize) -> usize {
        let size = |reply: &Reply| reply.size(element_bytes);
        let content = match self {
            Reply::Status(text)
            | Reply::Error(text)
            | Reply::Bulk(text)
            | Reply::BigNumber(text) => text.len(),
            Reply::Verbatim { text, .. } => text.len(),
            Reply::Array(all) | Reply::Set(all) | Reply::Push(all) => all.iter().map(size).sum(),
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
                pairs.iter().map(|(key, value)| size(key) + size(value)).sum()
            }
            Reply::Integer(_)
            | Reply::Double(_)
            | Reply::Bool(_)
            | Reply::Null
            | Reply::NullArray => 0,
            Reply::Memoized(memoized) => return memoized.len_bytes,
        };
        element_bytes + content
    }

    /// Whether it is an error.
    #[must_use]
    pub fn is_error(&self) -> bool {
        matches!(self, Reply::Error(_))
    }
}

impl From<Bytes> for Reply {
    fn from(bytes: Bytes) -> Reply {
        Reply::Bulk(bytes)
    }
}

/// A string, or null.
impl From<Option<Bytes>> for Reply {
    fn from(bytes: Option<Bytes>) -> Reply {
        bytes.map_or(Reply::Null, Reply::Bulk)
    }
}

/// Compares the replies that clients get, so a shared reply equals its content.
impl PartialEq for Reply {
    fn eq(&self, other: &Reply) -> bool {
        match (self, other) {
            (Reply::Memoized(memoized), other) | (other, Reply::Memoized(memoized)) => {
                memoized.reply == *other
            }
            (Reply::Status(one), Reply::Status(other))
            | (Reply::Error(one), Reply::Error(other))
            | (Reply::Bulk(one), Reply::Bulk(other))
            | (Reply::BigNumber(one), Reply::BigNumber(other)) => one == other,
            (Reply::Integer(one), Reply::Integer(other)) => one == other,
            (Reply::Double(one), Reply::Double(other)) => one == other,
            (Reply::Bool(one), Reply::Bool(other)) => one == other,
            (Reply::Null, Reply::Null) | (Reply::NullArray, Reply::NullArray) => true,
            (Reply::Array(one), Reply::Array(other))
            | (Reply::Set(one), Reply::Set(other))
            | (Reply::Push(one), Reply::Push(other)) => one == other,
            (Reply::Map(one), Reply::Map(other))
            | (Reply::Pairs(one), Reply::Pairs(other))
            | (Reply::Table(one), Reply::Table(other)) => one == other,
            (Reply::Verbatim { kind, text }, Reply::Verbatim { kind: other_kind, text: other }) => {
                (kind, text) == (other_kind, other)
            }
            _ => false,
        }
    }
}

/// A shared reply, which is encoded only once for each protocol version.
pub struct Memoized {
    reply: Reply,
    /// [`Reply::len_bytes`].
    len_bytes: usize,
    written: [OnceLock<Vec<u8>>; 2],
}

impl fmt::Debug for Memoized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reply.fmt(f)
    }
}

impl Memoized {
    /// The shared reply.
    #[must_use]
    pub fn reply(&self) -> &Reply {
        &self.reply
    }

    /// The encoded reply for a client that uses `protocol`.
    pub(crate) fn written(&self, protocol: Protocol) -> &[u8] {
        let written = &self.written[usize::from(protocol == Protocol::Resp3)];
        written.get_or_init(|| {
            let mut out = Vec::new();
            self.reply.write(protocol, &mut out);
            out
        })
    }
}

impl Reply {
    /// Shares the reply among many clients. Copies cost nothing.
    #[must_use]
    pub fn memoized(self) -> Reply {
        let len_bytes = self.len_bytes();
        Reply::Memoized(Arc::new(Memoized {
            reply: self,
            len_bytes,
            written: [OnceLock::new(), OnceLock::new()],
        }))
    }

    /// The reply without sharing.
    #[must_use]
    pub fn plain(self) -> Reply {
        match self {
            Reply::Memoized(memoized) => Arc::try_unwrap(memoized)
                .map_or_else(|memoized| memoized.reply.clone(), |memoized| memoized.reply),
            other => other,
        }
    }
}
