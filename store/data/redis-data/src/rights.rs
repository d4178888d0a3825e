//! The keys that a user may access in one keyspace.

use bytes::Bytes;
use quorate_types::layout;

/// A first key, and the key after the last one if there is an end.
type Span = (Bytes, Option<Bytes>);

/// What a user may do in one keyspace. By default, nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rights {
    pub(crate) read: Spans,
    pub(crate) write: Spans,
}

/// Sorted. They neither overlap nor touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Spans(pub(crate) Vec<Span>);

layout! {
    struct Rights { read, write }
    struct Spans(spans)
}

impl Spans {
    /// The end of the span that contains `key`, if there is such a span.
    fn end_after(&self, key: &[u8]) -> Option<Option<&Bytes>> {
        // etcd has no empty key, so its permission for all keys begins after it.
        let key = key.max(b"\0");
        let (_, end) = self.0[..self.0.partition_point(|(first, _)| **first <= *key)].last()?;
        end.as_ref().is_none_or(|end| *key < **end).then_some(end.as_ref())
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.end_after(key).is_some()
    }

    /// Whether they contain all keys that start with `prefix`.
    pub(crate) fn contains_prefix(&self, prefix: &[u8]) -> bool {
        let is_beyond = |end: &Bytes| !end.starts_with(prefix);
        self.end_after(prefix).is_some_and(|end| end.is_none_or(is_beyond))
    }

    fn is_all(&self) -> bool {
        self.contains_prefix(b"")
    }
}

impl Rights {
    /// The rights to read and to write these keys. The spans of each list are sorted, and neither overlap nor touch.
    #[must_use]
    pub fn new([read, write]: [Vec<Span>; 2]) -> Rights {
        Rights { read: Spans(read), write: Spans(write) }
    }

    /// The rights for everything.
    #[must_use]
    pub fn all() -> Rights {
        Rights::new([0; 2].map(|_| vec![(Bytes::new(), None)]))
    }

    /// Whether the user may read all keys, and also write them if `writes`.
    #[must_use]
    pub fn has_all(&self, writes: bool) -> bool {
        self.read.is_all() && (!writes || self.write.is_all())
    }

    /// Whether the user may access no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.read.0.is_empty() && self.write.0.is_empty()
    }

    #[must_use]
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.read.contains(key)
    }

    /// Whether the user may write a key, or publish to a channel.
    #[must_use]
    pub fn may_write(&self, key: &[u8]) -> bool {
        self.write.contains(key)
    }
}
