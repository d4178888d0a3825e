//! Deltas: the units of state that updates, table rows and the state itself consist of.

use crate::register::Register;
use crate::stamp::Stamp;
use crate::value::{Value, heap_bytes};
use quorate_redis_data::value;
use quorate_types::{StateHash, VersionVector};
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The name of a key, field or member. It is a copy, so that it does not keep the message in memory
/// that it came in.
pub type Name = Arc<[u8]>;

/// A key in one of the databases.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Key {
    /// Compared before the name, which costs a cache miss.
    hash: u64,
    pub database: u16,
    pub name: Name,
}

impl Key {
    pub fn new(database: u16, name: &[u8]) -> Key {
        Key { hash: hash(name), database, name: name.into() }
    }

    pub fn heap_bytes(&self) -> usize {
        heap_bytes(&self.name)
    }

    /// Whether `other` can be the same key. Different keys rarely have the same hash.
    pub fn may_be(&self, other: &Key) -> bool {
        self.hash == other.hash
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

fn hash(name: &[u8]) -> u64 {
    let mut hash = StateHash::default();
    hash.add_item(name);
    hash.0 as u64
}

/// The type of a value. Clients see one type at a time under a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    String,
    Hash,
    Set,
    SortedSet,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::String, Kind::Hash, Kind::Set, Kind::SortedSet];

    /// `None` for lists and streams, which cannot be merged.
    pub fn of(value: value::Value<'_>) -> Option<Kind> {
        match value {
            value::Value::String(_) => Some(Kind::String),
            value::Value::Hash(_) => Some(Kind::Hash),
            value::Value::Set(_) => Some(Kind::Set),
            value::Value::SortedSet(_) => Some(Kind::SortedSet),
            value::Value::List(_) | value::Value::Stream(_) => None,
        }
    }
}

/// The part of a key that a register holds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    /// When it expires.
    Expiry,
    /// A field or member. A string has a single element with an empty name.
    Element(Name),
}

/// Names a register.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegisterId {
    pub key: Key,
    pub kind: Kind,
    /// A hash of the element's name.
    hash: u64,
    pub part: Part,
}

/// The registers of a collection are next to each other. Names are compared last.
impl Ord for RegisterId {
    fn cmp(&self, other: &RegisterId) -> Ordering {
        let hashes = |id: &RegisterId| (id.key.hash, id.kind, id.hash);
        hashes(self)
            .cmp(&hashes(other))
            .then_with(|| (&self.key, &self.part).cmp(&(&other.key, &other.part)))
    }
}

/// The register of a string has the hash of its key.
impl Hash for RegisterId {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key.hash(hasher);
        if !self.is_string() {
            hasher.write_u64(self.hash);
        }
    }
}

impl PartialOrd for RegisterId {
    fn partial_cmp(&self, other: &RegisterId) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl RegisterId {
    /// The register for the time at which the key expires while it has this type.
    pub fn expiry(key: Key, kind: Kind) -> RegisterId {
        RegisterId { key, kind, hash: 0, part: Part::Expiry }
    }

    pub fn element(key: Key, kind: Kind, name: &[u8]) -> RegisterId {
        // The empty name of a string takes no memory.
        let part = Part::Element(if name.is_empty() { Name::default() } else { name.into() });
        RegisterId { key, kind, hash: hash(name), part }
    }

    /// The only register of a string, besides its expiry.
    pub fn string(key: Key) -> RegisterId {
        RegisterId::element(key, Kind::String, b"")
    }

    /// Whether it is the one of [`RegisterId::string`].
    pub fn is_string(&self) -> bool {
        self.kind == Kind::String && matches!(&self.part, Part::Element(name) if name.is_empty())
    }

    pub fn heap_bytes(&self) -> usize {
        self.key.heap_bytes()
            + if let Part::Element(name) = &self.part { heap_bytes(name) } else { 0 }
    }

    /// The start of a scan over one type of a key.
    pub fn first(key: &Key, kind: Kind) -> RegisterId {
        let key = Key { hash: key.hash, database: 0, name: Arc::default() };
        RegisterId { key, kind, hash: 0, part: Part::Expiry }
    }

    /// Whether a scan that began at [`RegisterId::first`] must continue. It can also meet other
    /// keys with the same hash.
    pub fn may_be_of(&self, key: &Key, kind: Kind) -> bool {
        (self.key.hash, self.kind) == (key.hash, kind)
    }

    /// Whether a register with this name can hold `value`.
    pub fn takes(&self, value: &Value) -> bool {
        match (&self.part, self.kind) {
            _ if *value == Value::Absent => true,
            (Part::Expiry, _) => matches!(value, Value::ExpiresAt(_)),
            (Part::Element(_), Kind::String | Kind::Hash) => matches!(value, Value::Bytes(_)),
            (Part::Element(_), Kind::Set) => matches!(value, Value::Member),
            (Part::Element(_), Kind::SortedSet) => matches!(value, Value::Score(_)),
        }
    }
}

/// For each of [`Kind::ALL`]: the registers of a key that were written at this stamp or before are
/// deleted.
pub type Deleted = [Stamp; Kind::ALL.len()];

/// A unit of state. Merging it into a [`MergedState`](crate::state::MergedState) keeps what is
/// newer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Delta {
    /// The tombstone of a whole database.
    Flushed { database: u16, upto: Stamp },
    /// The tombstone of a key. `DEL` deletes all types of value, and a write deletes the other
    /// types.
    Deleted { key: Key, upto: Deleted },
    /// One element.
    Register { id: RegisterId, register: Register },
}

/// Names a delta. A state has one delta of each name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DeltaId {
    Flushed(u16),
    Deleted(Key),
    Register(RegisterId),
}

impl Delta {
    pub fn id(&self) -> DeltaId {
        match self {
            Delta::Flushed { database, .. } => DeltaId::Flushed(*database),
            Delta::Deleted { key, .. } => DeltaId::Deleted(key.clone()),
            Delta::Register { id, .. } => DeltaId::Register(id.clone()),
        }
    }

    /// `None` if it concerns a whole database.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Delta::Flushed { .. } => None,
            Delta::Deleted { key, .. } | Delta::Register { id: RegisterId { key, .. }, .. } => {
                Some(key)
            }
        }
    }

    pub fn database(&self) -> u16 {
        match self {
            Delta::Flushed { database, .. } => *database,
            Delta::Deleted { key, .. } | Delta::Register { id: RegisterId { key, .. }, .. } => {
                key.database
            }
        }
    }

    /// The parts that were not written by the updates in `version`. `None` if there are none.
    pub fn without(self, version: &VersionVector) -> Option<Delta> {
        let is_other = |stamp: Stamp| stamp != Stamp::NEVER && !version.contains(stamp.dot());
        let other = |stamp: Stamp| if is_other(stamp) { stamp } else { Stamp::NEVER };
        Some(match self {
            Delta::Flushed { database, upto } if is_other(upto) => {
                Delta::Flushed { database, upto }
            }
            Delta::Deleted { key, upto } if upto.into_iter().any(is_other) => {
                Delta::Deleted { key, upto: upto.map(other) }
            }
            Delta::Register { id, mut register } => {
                if !is_other(register.written) && !is_other(register.removed) {
                    register = Register { shares: register.shares, ..Register::default() };
                }
                register.shares.retain(|share| share.stamps().any(is_other));
                if register == Register::default() {
                    return None;
                }
                Delta::Register { id, register }
            }
            Delta::Flushed { .. } | Delta::Deleted { .. } => return None,
        })
    }

    /// When its parts were written.
    pub fn stamps(&self) -> impl Iterator<Item = Stamp> + '_ {
        let (upto, register): (&[Stamp], _) = match self {
            Delta::Flushed { upto, .. } => (std::slice::from_ref(upto), None),
            Delta::Deleted { upto, .. } => (upto, None),
            Delta::Register { register, .. } => {
                (std::slice::from_ref(&register.written), Some(register))
            }
        };
        let shares = register.into_iter().flat_map(|register| &register.shares);
        let all = upto
            .iter()
            .copied()
            .chain(shares.flat_map(|share| share.stamps()))
            .chain(register.map(|register| register.removed));
        all.filter(|stamp| *stamp != Stamp::NEVER)
    }
}
