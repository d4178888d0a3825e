//! The types of values. Besides its content, each value knows Redis' internal encoding, because replies show it: in the
//! order of small hashes, and in `OBJECT ENCODING`.
//!
//! To add a type, add a module here and an arm in each method of [`Value`]. Changes return what they replaced
//! (`Before`), the digest is updated with each change, and values that are too large for their key's row implement
//! `Parts`. `change.rs` applies effects step by step; no other module accesses the inside of a value.

mod chunk;
mod chunks;
pub(crate) mod digest;
mod elements;
mod hash;
mod list;
mod parts;
mod row;
mod set;
mod sorted_set;
mod stream;
mod string;

pub use hash::Hash;
pub use list::{End, List};
pub(crate) use parts::{Parts, PutRow};
pub use set::Set;
pub use sorted_set::SortedSet;
pub(crate) use sorted_set::{Before as SortedSetBefore, LexBound, RankQuery};
pub use stream::{
    GroupChange, GroupPosition, PendingEntry, Stream, StreamChange, StreamConsumer, StreamCounters,
    StreamEntry, StreamGroup, StreamId,
};
pub(crate) use stream::{Trim, TrimTo};
pub use string::{StringEncoding, StringValue};

use bytes::Bytes;

/// The value of a key. Collections are never empty: the key is deleted with its last element. Only a stream can be
/// empty.
#[derive(Clone, Debug)]
pub enum Value {
    /// A string.
    String(StringValue),
    /// Fields with values.
    Hash(Hash),
    /// Members without order.
    Set(Set),
    /// Elements in order.
    List(List),
    /// Members in the order of their scores.
    SortedSet(SortedSet),
    /// Entries with increasing ids.
    Stream(Box<Stream>),
}

/// A long row counts as this number of additional short rows.
pub(crate) fn weight(len_bytes: usize) -> usize {
    len_bytes / 64
}

/// The data that a change of a part replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    String(string::Before),
    Hash(elements::Before<Bytes>),
    Set(set::Before),
    List(list::Before),
    SortedSet(sorted_set::Before),
    Stream(Box<stream::Before>),
}

impl Value {
    /// The result of `TYPE`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::Hash(_) => "hash",
            Value::Set(_) => "set",
            Value::List(_) => "list",
            Value::SortedSet(_) => "zset",
            Value::Stream(_) => "stream",
        }
    }

    /// Whether it is an empty collection that must be deleted. This never happens to the value of a key.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Value::String(_) | Value::Stream(_) => false,
            Value::Hash(hash) => hash.is_empty(),
            Value::Set(set) => set.is_empty(),
            Value::List(list) => list.is_empty(),
            Value::SortedSet(set) => set.is_empty(),
        }
    }

    /// About how much memory it needs. This is cheap.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        match self {
            Value::String(text) => text.bytes().len(),
            Value::Hash(hash) => hash.memory_bytes(),
            Value::Set(set) => set.memory_bytes(),
            Value::List(list) => list.memory_bytes(),
            Value::SortedSet(set) => set.memory_bytes(),
            Value::Stream(stream) => stream.memory_bytes(),
        }
    }

    /// About how much memory it needs beside [`Value::memory_bytes`]: that of the groups of a stream.
    pub(crate) fn other_bytes(&self) -> usize {
        const ITEM_LEN_BYTES: usize = 96;
        let Value::Stream(stream) = self else { return 0 };
        let of_group = |(name, group): (&Bytes, &StreamGroup)| {
            let consumers = group.consumers().map(|(name, _)| ITEM_LEN_BYTES + name.len()).sum::<usize>();
            size_of::<StreamGroup>() + name.len() + consumers + ITEM_LEN_BYTES * group.pending_len()
        };
        stream.groups().map(of_group).sum()
    }

    /// The result of `OBJECT ENCODING`: how Redis 7.0 would store it.
    #[must_use]
    pub fn encoding(&self) -> &'static str {
        match self {
            Value::String(text) => text.encoding(),
            Value::Hash(hash) => hash.encoding(),
            Value::Set(set) => set.encoding(),
            Value::List(_) => "quicklist",
            Value::SortedSet(set) => set.encoding(),
            Value::Stream(_) => "stream",
        }
    }

    /// Its parts, if they have their own rows.
    pub(crate) fn parts(&self) -> Option<&dyn Parts> {
        match self {
            Value::String(_) => None,
            Value::Hash(hash) => hash.parts(),
            Value::Set(set) => set.parts(),
            Value::List(list) => list.parts(),
            Value::SortedSet(set) => set.parts(),
            Value::Stream(stream) => Some(&**stream),
        }
    }

    /// As [`Value::parts`].
    pub(crate) fn parts_mut(&mut self) -> Option<&mut dyn Parts> {
        match self {
            Value::String(_) => None,
            Value::Hash(hash) => hash.parts_mut(),
            Value::Set(set) => set.parts_mut(),
            Value::List(list) => list.parts_mut(),
            Value::SortedSet(set) => set.parts_mut(),
            Value::Stream(stream) => Some(&mut **stream),
        }
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before) {
        match (self, before) {
            (Value::String(text), Before::String(before)) => text.restore(before),
            (Value::Hash(hash), Before::Hash(before)) => hash.restore(before),
            (Value::Set(set), Before::Set(before)) => set.restore(before),
            (Value::List(list), Before::List(before)) => list.restore(before),
            (Value::SortedSet(set), Before::SortedSet(before)) => set.restore(before),
            (Value::Stream(stream), Before::Stream(before)) => stream.restore(*before),
            (value, before) => unreachable!("{before:?} was no {}", value.kind()),
        }
    }

    /// The number of short rows that its row counts as.
    pub(crate) fn weight(&self) -> usize {
        match self {
            Value::String(text) => weight(text.bytes().len()),
            _ if self.parts().is_some() => 0,
            Value::Hash(hash) => hash.len(),
            Value::Set(set) => set.len(),
            Value::List(list) => list.len(),
            Value::SortedSet(set) => set.len(),
            Value::Stream(_) => 0,
        }
    }

    /// The visible part of its encoding.
    pub(crate) fn shape(&self) -> u8 {
        match self {
            Value::String(text) => text.string_encoding().number(),
            Value::Hash(hash) => 10 + u8::from(hash.keeps_order()),
            Value::Set(set) => 20 + u8::from(set.integers().is_some()),
            Value::List(_) => 30,
            Value::SortedSet(set) => 40 + u8::from(set.is_packed()),
            Value::Stream(_) => 50,
        }
    }

    /// The digest of its content. It is updated with each change, so reading it is cheap.
    pub(crate) fn digest(&self) -> u64 {
        match self {
            Value::String(text) => text.digest(),
            Value::Hash(hash) => hash.digest(),
            Value::Set(set) => set.digest(),
            Value::List(list) => list.digest(),
            Value::SortedSet(set) => set.digest(),
            Value::Stream(stream) => stream.digest(),
        }
    }

    /// The digest, computed from the whole content.
    pub(crate) fn count_digest(&self) -> u64 {
        match self {
            Value::String(text) => StringValue::new(text.bytes(), text.string_encoding()).digest(),
            Value::Hash(hash) => hash.count_digest(),
            Value::Set(set) => set.count_digest(),
            Value::List(list) => list.count_digest(),
            Value::SortedSet(set) => set.count_digest(),
            Value::Stream(stream) => stream.count_digest(),
        }
    }
}
