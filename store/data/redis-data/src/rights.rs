//! The keys that a user may access in one keyspace.

use bytes::Bytes;
use quorate_types::layout;

/// A first key, and the key after the last one if there is an end.
pub type Span = (Bytes, Option<Bytes>);

/// What a user may do in one keyspace. By default, nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rights {
    pub(crate) read: Spans,
    pub(crate) write: Spans,
    /// `None`: channels have the rights of keys with the same names.
    pub(crate) channels: Option<Spans>,
    /// The commands that the user may not run, each between two spaces. A subcommand is written as
    /// `script|flush`.
    pub(crate) denied: Bytes,
    /// The name of the user and the address of its client, for the audit log.
    pub user: Bytes,
    pub address: Bytes,
}

/// Sorted. They neither overlap nor touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Spans(pub(crate) Vec<Span>);

layout! {
    struct Rights { read, write, channels, denied, user, address }
    struct Spans(spans)
}

impl Spans {
    fn of(mut spans: Vec<Span>) -> Spans {
        spans.sort_unstable();
        let mut merged: Vec<Span> = Vec::new();
        for (first, end) in spans {
            match merged.last_mut() {
                Some((_, last)) if last.as_ref().is_none_or(|last| first <= *last) => {
                    *last = last.take().zip(end).map(|(last, end)| last.max(end));
                }
                _ => merged.push((first, end)),
            }
        }
        Spans(merged)
    }

    /// The end of the span that contains `key`, if there is such a span.
    fn end_after(&self, key: &[u8]) -> Option<Option<&Bytes>> {
        // etcd has no empty key, so its permission for all keys begins after it.
        let key = key.max(b"\0");
        let (_, end) = self.0[..self.0.partition_point(|(first, _)| **first <= *key)].last()?;
        end.as_ref().is_none_or(|end| *key < **end).then_some(end.as_ref())
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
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
    /// The rights to read and to write these keys. The spans of each list are sorted, and neither
    /// overlap nor touch.
    #[must_use]
    pub fn new([read, write]: [Vec<Span>; 2]) -> Rights {
        Rights { read: Spans(read), write: Spans(write), ..Rights::default() }
    }

    /// Adds keys to read and keys to write, in any order.
    pub fn grant(&mut self, read: &[Span], write: &[Span]) {
        self.read = Spans::of([&self.read.0, read].concat());
        self.write = Spans::of([&self.write.0, write].concat());
    }

    /// Permits only these channels.
    pub fn set_channels(&mut self, channels: Vec<Span>) {
        self.channels = Some(Spans::of(channels));
    }

    /// Forbids these commands and subcommands, such as `script|flush`. Their names are in
    /// lowercase.
    pub fn deny(&mut self, names: &[&str]) {
        self.denied =
            if names.is_empty() { Bytes::new() } else { format!(" {} ", names.join(" ")).into() };
    }

    /// Whether the user may run the command or subcommand with this name, in lowercase.
    #[must_use]
    pub fn may_run(&self, name: &[u8]) -> bool {
        self.denied.is_empty()
            || memchr::memmem::find(&self.denied, &[b" ", name, b" "].concat()).is_none()
    }

    #[must_use]
    pub fn may_publish(&self, channel: &[u8]) -> bool {
        self.channels.as_ref().unwrap_or(&self.write).contains(channel)
    }

    /// The rights for everything.
    #[must_use]
    pub fn all() -> Rights {
        Rights::new([0; 2].map(|_| vec![(Bytes::new(), None)]))
    }

    #[must_use]
    pub fn can_read_all(&self) -> bool {
        self.read.is_all()
    }

    /// Whether the user may read and write all keys.
    #[must_use]
    pub fn can_write_all(&self) -> bool {
        self.read.is_all() && self.write.is_all()
    }

    /// Whether the user may access no key and no channel.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.read.0.is_empty()
            && self.write.0.is_empty()
            && self.channels.as_ref().is_none_or(|channels| channels.0.is_empty())
    }

    #[must_use]
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.read.contains(key)
    }

    /// Whether the user may write a key.
    #[must_use]
    pub fn may_write(&self, key: &[u8]) -> bool {
        self.write.contains(key)
    }
}
