//! The Redis serialization protocol (RESP), versions 2 and 3.
//!
//! A connection delivers bytes in arbitrary chunks. [`RequestParser`] and [`ReplyParser`] accept
//! these chunks and return complete messages as soon as possible. Each byte is read only once, and
//! long strings are slices of the input, not copies. [`Reply`] does not depend on the protocol
//! version; it is encoded when it is written.
//!
//! Limits and error texts are the same as in Redis 7.0, because clients compare them. If a request
//! violates the protocol, send [`ProtocolError::reply`] and close the connection.
//!
//! **Invariant:** it does not matter how the input is split. No input causes a panic, or an
//! allocation beyond a small multiple of its size.

#![forbid(unsafe_code)]

mod chunks;
mod double;
mod glob;
mod inline;
mod number;
mod reader;
mod reply;
mod request;
mod writer;

pub use chunks::Chunks;
pub use double::{Double, double_text, parse_double};
pub use glob::{
    Matcher as GlobMatcher, matches as glob_matches, matches_within as glob_matches_within,
};
pub use inline::split_inline;
pub use number::{parse_integer, put_integer};
pub use reader::{Malformed, ReplyLimits, ReplyParser};
pub use reply::{Memoized, Protocol, Reply};
pub use request::{ProtocolError, RequestLimits, RequestParser};
pub use writer::put_request;

/// Keys with this prefix hold the state of services, such as the position of a consumer. Quorate
/// neither flushes nor evicts them.
pub const SERVICE_KEY_PREFIX: &str = "quorate:";
