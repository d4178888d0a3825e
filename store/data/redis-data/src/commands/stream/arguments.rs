//! Ids of streams in arguments.

use crate::argument::printed;
use crate::failure::Failure;
use crate::value::StreamId;
use bytes::Bytes;

const INVALID: Failure =
    Failure::fixed("ERR Invalid stream ID specified as stream command argument");
/// The longest text of an id.
const LEN_MAX_BYTES: usize = 127;

/// An id whose number may be left to the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NewId {
    /// `*`
    Auto,
    /// `MS-*`
    At(u64),
    Given(StreamId),
}

/// Redis uses the C library's parser for what is not a canonical integer.
fn number(text: &[u8]) -> Option<u64> {
    let text = str::from_utf8(text).ok()?;
    text.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']).parse().ok()
}

fn parts(text: &[u8]) -> Result<(u64, Option<&[u8]>), Failure> {
    if text.len() > LEN_MAX_BYTES {
        return Err(INVALID);
    }
    let text = printed(text, LEN_MAX_BYTES);
    let dash = text.iter().position(|byte| *byte == b'-');
    let (ms, rest) = dash.map_or((text, None), |dash| (&text[..dash], Some(&text[dash + 1..])));
    Ok((number(ms).ok_or(INVALID)?, rest))
}

/// An id `MS-NUMBER`, or `MS` with the default number.
pub(super) fn id(text: &[u8], default: u64) -> Result<StreamId, Failure> {
    let (ms, rest) = parts(text)?;
    let number = rest.map_or(Some(default), number).ok_or(INVALID)?;
    Ok(StreamId { ms, number })
}

/// The id for a new entry.
pub(super) fn new_id(text: &Bytes) -> Result<NewId, Failure> {
    if text == "*" {
        return Ok(NewId::Auto);
    }
    match parts(text)? {
        (ms, Some(b"*")) => Ok(NewId::At(ms)),
        _ => id(text, 0).map(NewId::Given),
    }
}

/// The same as [`id`], or `-` or `+` for the lowest or highest one.
pub(super) fn any_id(text: &[u8], default: u64) -> Result<StreamId, Failure> {
    match text {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        text => id(text, default),
    }
}

/// The first id of a range, which `(` excludes.
pub(super) fn start(text: &[u8]) -> Result<StreamId, Failure> {
    match text {
        [b'(', text @ ..] if !text.is_empty() => {
            id(text, 0)?.next().ok_or(Failure::fixed("ERR invalid start ID for the interval"))
        }
        text => any_id(text, 0),
    }
}

/// The last id of a range, which `(` excludes.
pub(super) fn end(text: &[u8]) -> Result<StreamId, Failure> {
    match text {
        [b'(', text @ ..] if !text.is_empty() => id(text, u64::MAX)?
            .previous()
            .ok_or(Failure::fixed("ERR invalid end ID for the interval")),
        text => any_id(text, u64::MAX),
    }
}

/// All ids; none is used if one is invalid.
pub(super) fn ids(texts: &[Bytes]) -> Result<Vec<StreamId>, Failure> {
    texts.iter().map(|text| id(text, 0)).collect()
}
