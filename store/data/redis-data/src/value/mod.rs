//! The types of values. Besides its content, each value knows Redis' internal encoding, because
//! replies show it: in the order of small hashes and sets, and in `OBJECT ENCODING`.
//!
//! A [`Value`] is a view of the memory that `body` describes. The module of each type has the
//! layout of its packed form, and the functions that change it through an `Editor`. Values that are
//! too large for their key's row implement `Parts`. No other module accesses the inside of a value.

mod body;
mod chunk;
mod chunks;
mod compact;
pub(crate) mod digest;
mod field;
pub(crate) mod hash;
pub(crate) mod list;
mod packed;
mod parts;
mod row;
pub(crate) mod set;
pub(crate) mod sorted_set;
mod stream;
pub(crate) mod string;
mod string_rows;
mod table;

pub(crate) use body::{Before, Body, Content, Editor, Form, Large, Opened, Recorder};
pub use field::{Expiry, Field};
pub use hash::Hash;
pub use list::{End, List};
pub(crate) use packed::PACKED_LEN_MAX_BYTES;
pub use packed::{Element, allocated_bytes};
pub(crate) use parts::{Parts, PutRow};
pub use set::Set;
pub use sorted_set::SortedSet;
pub(crate) use sorted_set::{LexBound, RankQuery};
pub(crate) use stream::counted_on;
pub use stream::{
    GroupChange, GroupPosition, PendingEntry, Receipt, Stream, StreamChange, StreamConsumer,
    StreamCounters, StreamEntry, StreamGroup, StreamId,
};
pub(crate) use stream::{Trim, TrimTo};
pub use string::{StringEncoding, StringValue};

/// The value of a key. Collections are never empty: the key is deleted with its last element. Only
/// a stream can be empty.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// A string.
    String(StringValue<'a>),
    /// Fields with values.
    Hash(Hash<'a>),
    /// Members without order.
    Set(Set<'a>),
    /// Elements in order.
    List(List<'a>),
    /// Members in the order of their scores.
    SortedSet(SortedSet<'a>),
    /// Entries with increasing ids.
    Stream(&'a Stream),
}

/// A long row counts as this number of additional short rows.
pub(crate) fn weight(len_bytes: usize) -> usize {
    len_bytes / 64
}

impl<'a> Content<'a> {
    #[inline]
    pub(crate) fn value(self) -> Value<'a> {
        match self {
            Content::Packed(form, content) => match form {
                Form::AutoString | Form::TextString | Form::RawString => {
                    Value::String(StringValue::packed(form, content))
                }
                Form::Hash | Form::LooseHash | Form::ExpiringHash | Form::LooseExpiringHash => {
                    Value::Hash(Hash::packed(form, content))
                }
                Form::Integers | Form::Set | Form::LooseSet => {
                    Value::Set(Set::packed(form, content))
                }
                Form::List => Value::List(List::short(content)),
                Form::SortedSet => Value::SortedSet(SortedSet::packed(content)),
            },
            Content::Large(Large::String(text)) => Value::String(text.view()),
            Content::Large(Large::Hash(table)) => Value::Hash(Hash::large(table)),
            Content::Large(Large::Set(table)) => Value::Set(Set::large(table)),
            Content::Large(Large::List(chunks)) => Value::List(List::long(chunks)),
            Content::Large(Large::SortedSet(ranked)) => Value::SortedSet(SortedSet::ranked(ranked)),
            Content::Large(Large::Stream(stream)) => Value::Stream(stream),
        }
    }

    /// The bytes of a string that are copied when the row of its key is written.
    #[inline]
    pub(crate) fn copied_len_bytes(self) -> usize {
        match self {
            Content::Packed(Form::AutoString | Form::TextString | Form::RawString, content) => {
                content.len()
            }
            Content::Large(Large::String(text)) => text.copied_len_bytes(),
            _ => 0,
        }
    }

    /// The number of short rows that its row counts as.
    pub(crate) fn weight(self) -> usize {
        match self {
            Content::Packed(_, content) => weight(content.len()),
            Content::Large(Large::String(text)) if !text.has_parts() => {
                weight(text.view().bytes().len())
            }
            Content::Large(_) => 0,
        }
    }
}

impl Value<'_> {
    /// The result of `TYPE`.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::Hash(_) => "hash",
            Value::Set(_) => "set",
            Value::List(_) => "list",
            Value::SortedSet(_) => "zset",
            Value::Stream(_) => "stream",
        }
    }

    /// Whether it is an empty collection that must be deleted. This never happens to the value of a
    /// key.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            Value::String(_) | Value::Stream(_) => false,
            Value::Hash(hash) => hash.is_empty(),
            Value::Set(set) => set.is_empty(),
            Value::List(list) => list.is_empty(),
            Value::SortedSet(set) => set.is_empty(),
        }
    }

    /// About how much memory it needs, without its key. This is cheap.
    #[must_use]
    pub fn memory_bytes(self) -> usize {
        match self {
            Value::String(text) => text.memory_bytes(),
            Value::Hash(hash) => hash.memory_bytes(),
            Value::Set(set) => set.memory_bytes(),
            Value::List(list) => list.memory_bytes(),
            Value::SortedSet(set) => set.memory_bytes(),
            Value::Stream(stream) => stream.memory_bytes(),
        }
    }

    /// The result of `OBJECT ENCODING`: how Redis 7.4 would store it.
    #[must_use]
    pub fn encoding(self) -> &'static str {
        match self {
            Value::String(text) => text.encoding(),
            Value::Hash(hash) => hash.encoding(),
            Value::Set(set) => set.encoding(),
            Value::List(list) => list.encoding(),
            Value::SortedSet(set) => set.encoding(),
            Value::Stream(_) => "stream",
        }
    }
}
