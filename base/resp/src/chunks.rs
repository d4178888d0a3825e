//! Writes a long reply in chunks.
//!
//! **Problem.** A reply can contain one long string thousands of times, or a million short ones.
//! Completely encoded, it would use gigabytes until its client reads it. **Idea.** Encode only as
//! much as fits into the output buffer, and continue when that was sent.

use crate::reply::{Protocol, Reply};
use crate::writer::{Parts, put_len};

/// Longer strings can be split.
const WHOLE_LEN_MAX_BYTES: usize = 4096;

enum Rest<'a> {
    One(&'a Reply),
    Parts(Parts<'a>),
    Bytes(&'a [u8]),
}

/// The rest of a reply.
pub struct Chunks<'a> {
    protocol: Protocol,
    /// The next element is last.
    rest: Vec<Rest<'a>>,
}

impl Reply {
    /// Splits the reply into chunks for a client with this protocol.
    #[must_use]
    pub fn chunks(&self, protocol: Protocol) -> Chunks<'_> {
        Chunks { protocol, rest: vec![Rest::One(self)] }
    }
}

impl<'a> Chunks<'a> {
    /// Appends to `out` until it has `len_max_bytes` or a little more. Returns whether something is
    /// left.
    pub fn write(&mut self, out: &mut Vec<u8>, len_max_bytes: usize) -> bool {
        while out.len() < len_max_bytes
            && let Some(next) = self.rest.pop()
        {
            match next {
                Rest::One(reply) => self.write_one(reply, out),
                Rest::Parts(parts) => self.write_parts(parts, out, len_max_bytes),
                Rest::Bytes(bytes) => {
                    let (now, later) = bytes.split_at(bytes.len().min(len_max_bytes - out.len()));
                    out.extend_from_slice(now);
                    if !later.is_empty() {
                        self.rest.push(Rest::Bytes(later));
                    }
                }
            }
        }
        !self.rest.is_empty()
    }

    fn write_one(&mut self, reply: &'a Reply, out: &mut Vec<u8>) {
        if let Reply::Memoized(memoized) = reply {
            self.rest.push(Rest::Bytes(memoized.written(self.protocol)));
        } else if let Reply::Bulk(bytes) = reply
            && bytes.len() > WHOLE_LEN_MAX_BYTES
        {
            put_len(out, b'$', bytes.len());
            self.rest.extend([Rest::Bytes(b"\r\n"), Rest::Bytes(bytes)]);
        } else if let Some(parts) = reply.open(self.protocol, out) {
            self.rest.push(Rest::Parts(parts));
        } else {
            reply.write(self.protocol, out);
        }
    }

    fn write_parts(&mut self, mut parts: Parts<'a>, out: &mut Vec<u8>, len_max_bytes: usize) {
        while out.len() < len_max_bytes {
            let (first, second) = match &mut parts {
                Parts::Items(items) => (items.next(), None),
                Parts::Flat(pairs) => pairs.next().map(|pair| (&pair.0, &pair.1)).unzip(),
                Parts::KeyValues(pairs) => {
                    let pair = pairs.next();
                    if pair.is_some() {
                        put_len(out, b'*', 2);
                    }
                    pair.map(|pair| (&pair.0, &pair.1)).unzip()
                }
            };
            let Some(first) = first else { return };
            if is_short(first) && second.is_none_or(is_short) {
                first.write(self.protocol, out);
                second.into_iter().for_each(|second| second.write(self.protocol, out));
            } else {
                self.rest.push(Rest::Parts(parts));
                self.rest.extend(second.map(Rest::One));
                self.rest.push(Rest::One(first));
                return;
            }
        }
        self.rest.push(Rest::Parts(parts));
    }
}

/// Whether it is written as a whole.
fn is_short(reply: &Reply) -> bool {
    match reply {
        Reply::Bulk(bytes) => bytes.len() <= WHOLE_LEN_MAX_BYTES,
        Reply::Integer(_) | Reply::Double(_) | Reply::Bool(_) | Reply::Null | Reply::NullArray => {
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{Protocol, Reply};

    #[test]
    fn chunks_add_up_to_the_whole_reply() {
        let bulk = |len: usize| Reply::Bulk(vec![b'x'; len].into());
        let pairs = || {
            vec![(bulk(1), Reply::Double(0.5)), (bulk(5000), bulk(9000)), (bulk(3), Reply::Null)]
        };
        let reply = Reply::Array(vec![
            Reply::OK,
            Reply::Map(pairs()),
            Reply::Array(vec![Reply::Pairs(pairs()), Reply::Set(Vec::new())]),
            Reply::Set(vec![bulk(4097), Reply::Integer(7)]).memoized(),
            Reply::error("ERR no"),
            bulk(0),
        ]);
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let mut whole = Vec::new();
            reply.write(protocol, &mut whole);
            for len_max in [1, 100, 4096, 1 << 20] {
                let mut all = Vec::new();
                let mut out = Vec::new();
                let mut chunks = reply.chunks(protocol);
                let mut has_more = true;
                while has_more {
                    has_more = chunks.write(&mut out, len_max);
                    assert!(out.len() < len_max + 10_000, "{len_max}: {}", out.len());
                    all.append(&mut out);
                }
                assert!(all == whole, "{protocol:?} {len_max}");
            }
        }
    }
}
