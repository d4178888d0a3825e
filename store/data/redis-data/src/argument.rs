//! Parses arguments. The errors are the same as in Redis.

use crate::failure::Failure;
use bytes::Bytes;
use quorate_resp::parse_integer;
use std::ops::Range;

/// An integer of 64 bits.
pub(crate) fn integer(text: &[u8]) -> Result<i64, Failure> {
    parse_integer(text).ok_or(Failure::NOT_INTEGER)
}

/// A 64-bit integer except the lowest, so that it can be negated.
pub(crate) fn negatable(text: &[u8]) -> Result<i64, Failure> {
    match integer(text)? {
        i64::MIN => Err(Failure::LONG_MIN),
        value => Ok(value),
    }
}

/// A non-negative count.
pub(crate) fn count(text: &[u8]) -> Result<usize, Failure> {
    at_least(text, 0, Failure::NOT_POSITIVE)
}

/// A count of at least `least`; otherwise `failure`.
pub(crate) fn at_least(text: &[u8], least: i64, failure: Failure) -> Result<usize, Failure> {
    let value = parse_integer(text).filter(|value| *value >= least);
    value.and_then(|value| usize::try_from(value).ok()).ok_or(failure)
}

/// Converts an index, which counts from the end if negative, to a position among `len` elements.
/// The result can be out of range.
pub(crate) fn resolve_index(index: i64, len: usize) -> i64 {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    if index < 0 { index.saturating_add(len) } else { index }
}

/// Converts the range from `start` to `end` to its first position and length.
pub(crate) fn range(start: i64, end: i64, len: usize) -> (usize, usize) {
    let start = resolve_index(start, len).max(0);
    let end = resolve_index(end, len);
    let last = i64::try_from(len).unwrap_or(i64::MAX) - 1;
    let end = end.min(last);
    if start > end { (0, 0) } else { (start as usize, (end - start + 1) as usize) }
}

/// The part of `text` that C would print: up to the first zero byte, at most `len_max` bytes.
/// Errors repeat arguments in this way.
pub(crate) fn printed(text: &[u8], len_max: usize) -> &[u8] {
    let end = text.iter().position(|byte| *byte == 0).unwrap_or(text.len());
    &text[..end.min(len_max)]
}

/// Compares without regard to case.
pub(crate) fn is(text: &Bytes, arg: &str) -> bool {
    text.eq_ignore_ascii_case(arg.as_bytes())
}

/// The position after the name of an option of `XREAD`, which is not another option's value.
pub(crate) fn behind_option(arguments: &[Bytes], name: &str) -> Option<usize> {
    let mut at = 1;
    while let Some(arg) = arguments.get(at) {
        at += match () {
            () if is(arg, name) => return Some(at + 1),
            () if is(arg, "block") || is(arg, "count") => 2,
            () if is(arg, "group") => 3,
            () if is(arg, "noack") => 1,
            () => return None,
        };
    }
    None
}

/// The positions of the keys of `XREAD`; none if the arguments are invalid.
pub(crate) fn stream_keys(arguments: &[Bytes]) -> Range<usize> {
    let start = behind_option(arguments, "streams").unwrap_or(arguments.len());
    let count = arguments.len().saturating_sub(start);
    start..start + if count.is_multiple_of(2) { count / 2 } else { 0 }
}
