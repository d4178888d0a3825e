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
    /// A hash: a [`Part::Field`] for each. If some expire, an [`Item::Command`] says so after them.
    Hash,
    /// A sorted set: a [`Part::Scored`] for each, in any order.
    SortedSet,
    /// A stream: a [`Item::Command`] for each entry, and for everything else that it contains.
    Stream,
    /// An array of Redis 8.8. Its content is skipped.
    Array,
    /// A value of a module. Its content is skipped.
    Module(ModuleType),
}

impl Kind {
    /// Whether Quorate has values of this kind.
    #[must_use]
    pub fn is_supported(self) -> bool {
        !matches!(self, Kind::Array | Kind::Module(_))
    }
}

/// The name that a module has given to one of its types, such as `ReJSON-RL`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ModuleType([u8; 9]);

impl ModuleType {
    /// The id has six bits for each character, and then ten for a version.
    pub(super) fn of_id(id: u64) -> ModuleType {
        let characters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        ModuleType(std::array::from_fn(|at| characters[(id >> (58 - 6 * at)) as usize % 64]))
    }

    #[must_use]
    pub fn name(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default()
    }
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
    /// The arguments of a Redis command that restores a part of the last key, or loads functions or
    /// a script. It must be executed after the items before it.
    Command(Vec<Bytes>),
}
