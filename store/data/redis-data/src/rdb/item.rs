//! The contents of a file.

use bytes::Bytes;

/// The format's own type for scores.
pub type Double = f64; // tidy: allow(f64) carried, never decided by

/// The type of a key's value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// A string: one [`Part::String`].
    String,
    /// A list: a [`Part::Element`] for each, from the left.
    List,
    /// A set: a [`Part::Element`] for each.
    Set,
    /// A hash: a [`Part::Field`] for each.
    Hash,
    /// A sorted set: a [`Part::Scored`] for each, in any order.
    SortedSet,
    /// A stream: a [`Item::Command`] for each entry, and for everything else that it contains.
    Stream,
    /// Data of a Redis module. It is skipped.
    Module,
}

/// A key, before its parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    pub database: u64,
    pub name: Bytes,
    /// Its expiry, in milliseconds since 1970.
    pub expires_at_ms: Option<i64>,
    pub kind: Kind,
}

/// A part of a key's value, as owned or borrowed bytes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Part<B = Bytes> {
    /// A whole string.
    String(B),
    /// An element of a list, or a member of a set.
    Element(B),
    /// A field of a hash with its value.
    Field(B, B),
    /// A member of a sorted set with its score, never `NaN`.
    Scored(B, Double),
}

/// The next item of a file.
#[derive(Clone, PartialEq, Debug)]
pub enum Item {
    /// Another key.
    Key(Key),
    /// A part of the last key.
    Part(Part),
    /// The arguments of a Redis command that restores a part of the last key, which is a stream, or loads a library of
    /// functions.
    Command(Vec<Bytes>),
}
