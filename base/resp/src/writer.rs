//! Encodes replies for both protocol versions.
//!
//! ```text
//! +OK\r\n  -ERR text\r\n  :1\r\n  $3\r\nabc\r\n  *2\r\n…      both versions
//! $-1\r\n  *-1\r\n                                            version 2: null, null array
//! _\r\n  ,1.5\r\n  #t\r\n  (123\r\n  =7\r\ntxt:abc\r\n  %1\r\n…  ~1\r\n…  >1\r\n…      version 3
//! ```

use crate::double::{Double, put_double};
use crate::number::put_integer;
use crate::reply::{Protocol, Reply};
use std::slice::Iter;

/// The elements of a reply after its header.
pub(crate) enum Parts<'a> {
    /// Single elements.
    Items(Iter<'a, Reply>),
    /// Pairs, written as consecutive elements.
    Flat(Iter<'a, (Reply, Reply)>),
    /// Pairs, written as arrays of two elements.
    KeyValues(Iter<'a, (Reply, Reply)>),
}

impl Reply {
    /// Appends the encoded reply for a client that uses `protocol`.
    pub fn write(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let is_3 = protocol == Protocol::Resp3;

        match self {
            Reply::Status(text) => put_line(out, b'+', text),
            Reply::Error(text) => put_line(out, b'-', text),
            Reply::Integer(value) => put_header(out, b':', *value),
            Reply::Double(value) if is_3 => {
                out.push(b',');
                put_double(out, *value);
                out.extend_from_slice(b"\r\n");
            }
            Reply::Double(value) => put_double_bulk(out, *value),
            Reply::Bulk(bytes) => put_bulk(out, bytes),
            Reply::Null | Reply::NullArray if is_3 => out.extend_from_slice(b"_\r\n"),
            Reply::Null => out.extend_from_slice(b"$-1\r\n"),
            Reply::NullArray => out.extend_from_slice(b"*-1\r\n"),
            Reply::Verbatim { kind, text } if is_3 => {
                put_len(out, b'=', kind.len() + 1 + text.len());
                out.extend_from_slice(kind);
                out.push(b':');
                out.extend_from_slice(text);
                out.extend_from_slice(b"\r\n");
            }
            Reply::Verbatim { text, .. } => put_bulk(out, text),
            Reply::Bool(flag) if is_3 => {
                out.extend_from_slice(if *flag { b"#t\r\n" } else { b"#f\r\n" });
            }
            Reply::Bool(flag) => put_header(out, b':', i64::from(*flag)),
            Reply::BigNumber(digits) if is_3 => put_line(out, b'(', digits),
            Reply::BigNumber(digits) => put_bulk(out, digits),
            Reply::Memoized(memoized) => out.extend_from_slice(memoized.written(protocol)),

            Reply::Array(_)
            | Reply::Set(_)
            | Reply::Push(_)
            | Reply::Map(_)
            | Reply::Pairs(_)
            | Reply::Table(_) => match self.open(protocol, out) {
                None => {}
                Some(Parts::Items(items)) => {
                    for item in items {
                        item.write(protocol, out);
                    }
                }
                Some(Parts::Flat(pairs)) => {
                    for pair in pairs {
                        put_both(out, pair, protocol);
                    }
                }
                Some(Parts::KeyValues(pairs)) => {
                    for pair in pairs {
                        put_len(out, b'*', 2);
                        put_both(out, pair, protocol);
                    }
                }
            },
        }
    }

    /// Appends the header of an aggregate reply, and returns its elements. Does nothing for other
    /// replies.
    pub(crate) fn open(&self, protocol: Protocol, out: &mut Vec<u8>) -> Option<Parts<'_>> {
        let is_3 = protocol == Protocol::Resp3;
        let (kind, len, parts) = match self {
            Reply::Array(items) => (b'*', items.len(), Parts::Items(items.iter())),
            Reply::Set(items) => {
                (if is_3 { b'~' } else { b'*' }, items.len(), Parts::Items(items.iter()))
            }
            Reply::Push(items) => {
                (if is_3 { b'>' } else { b'*' }, items.len(), Parts::Items(items.iter()))
            }
            Reply::Map(pairs) | Reply::Table(pairs) if is_3 => {
                (b'%', pairs.len(), Parts::Flat(pairs.iter()))
            }
            Reply::Pairs(pairs) if is_3 => (b'*', pairs.len(), Parts::KeyValues(pairs.iter())),
            Reply::Table(pairs) => (b'*', pairs.len(), Parts::KeyValues(pairs.iter())),
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                (b'*', pairs.len() * 2, Parts::Flat(pairs.iter()))
            }
            _ => return None,
        };
        put_len(out, kind, len);
        Some(parts)
    }
}

/// Writes a request as clients do: an array of strings, the command's name first.
pub fn put_request(out: &mut Vec<u8>, arguments: &[impl AsRef<[u8]>]) {
    put_len(out, b'*', arguments.len());
    arguments.iter().for_each(|argument| put_bulk(out, argument.as_ref()));
}

/// A line break would end the line early, so it is replaced by a space.
fn put_line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend(text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }));
    out.extend_from_slice(b"\r\n");
}

fn put_header(out: &mut Vec<u8>, kind: u8, number: i64) {
    out.push(kind);
    put_integer(out, number);
    out.extend_from_slice(b"\r\n");
}

pub(crate) fn put_len(out: &mut Vec<u8>, kind: u8, len: usize) {
    put_header(out, kind, i64::try_from(len).expect("nothing has 2^63 parts"));
}

fn put_bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Writes a score, because replies can have thousands of them: the text is written in place, and
/// its length is inserted before it.
fn put_double_bulk(out: &mut Vec<u8>, value: Double) {
    let start = out.len();
    put_double(out, value);
    let end = out.len();
    put_len(out, b'$', end - start);
    let len_bytes = out.len() - end;
    out[start..].rotate_right(len_bytes);
    out.extend_from_slice(b"\r\n");
}

fn put_both(out: &mut Vec<u8>, (first, second): &(Reply, Reply), protocol: Protocol) {
    first.write(protocol, out);
    second.write(protocol, out);
}

#[cfg(test)]
mod tests {
    use super::{Protocol, Reply};
    use bytes::Bytes;

    #[test]
    fn both_versions() {
        let check = |reply: Reply, two: &str, three: &str| {
            for (protocol, expect) in [(Protocol::Resp2, two), (Protocol::Resp3, three)] {
                let mut out = Vec::new();
                reply.write(protocol, &mut out);
                assert_eq!(String::from_utf8(out).unwrap(), expect, "{reply:?} {protocol:?}");
            }
        };
        let bulk = |text: &'static str| Reply::text(text);
        check(Reply::OK, "+OK\r\n", "+OK\r\n");
        check(Reply::error("ERR a\r\nb"), "-ERR a  b\r\n", "-ERR a  b\r\n");
        check(Reply::Integer(-12), ":-12\r\n", ":-12\r\n");
        check(Reply::Double(1.5), "$3\r\n1.5\r\n", ",1.5\r\n");
        check(Reply::Double(f64::INFINITY), "$3\r\ninf\r\n", ",inf\r\n");
        check(bulk("a\r\nb"), "$4\r\na\r\nb\r\n", "$4\r\na\r\nb\r\n");
        check(bulk(""), "$0\r\n\r\n", "$0\r\n\r\n");
        check(Reply::Null, "$-1\r\n", "_\r\n");
        check(Reply::NullArray, "*-1\r\n", "_\r\n");
        check(
            Reply::Array(vec![Reply::Integer(1), Reply::Null]),
            "*2\r\n:1\r\n$-1\r\n",
            "*2\r\n:1\r\n_\r\n",
        );
        check(Reply::Set(vec![bulk("a")]), "*1\r\n$1\r\na\r\n", "~1\r\n$1\r\na\r\n");
        check(Reply::Push(vec![bulk("a")]), "*1\r\n$1\r\na\r\n", ">1\r\n$1\r\na\r\n");
        let pair = || vec![(bulk("a"), Reply::Double(2.0))];
        check(Reply::Map(pair()), "*2\r\n$1\r\na\r\n$1\r\n2\r\n", "%1\r\n$1\r\na\r\n,2\r\n");
        check(
            Reply::Table(pair()),
            "*1\r\n*2\r\n$1\r\na\r\n$1\r\n2\r\n",
            "%1\r\n$1\r\na\r\n,2\r\n",
        );
        check(
            Reply::Pairs(pair()),
            "*2\r\n$1\r\na\r\n$1\r\n2\r\n",
            "*1\r\n*2\r\n$1\r\na\r\n,2\r\n",
        );
        let text = Bytes::from_static(b"hi");
        check(Reply::Verbatim { kind: *b"txt", text }, "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n");
        check(Reply::Bool(true), ":1\r\n", "#t\r\n");
        check(Reply::BigNumber(Bytes::from_static(b"123")), "$3\r\n123\r\n", "(123\r\n");
    }
}
