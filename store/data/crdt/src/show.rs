//! Shows registers in the dataset, where clients read, and reads them back.

use crate::delta::{Key, Kind, Part, RegisterId};
use crate::state::Changed;
use crate::value::Value;
use quorate_redis_data::value::{self, StringEncoding};
use quorate_redis_data::{Change, Effect, Expiry, Held};
use quorate_types::Bytes;

/// The effect that makes the same change in the dataset.
pub fn effect(changed: &Changed) -> Effect {
    let bytes = |name: &[u8]| Bytes::copy_from_slice(name);
    let key = bytes(&changed.id.key.name);
    let change = match (&changed.id.part, changed.id.kind, &changed.after) {
        (Part::Expiry, _, Value::ExpiresAt(at_ms)) => Change::ExpireAt { key, at_ms: *at_ms },
        (Part::Expiry, ..) => Change::Persist { key },
        (_, Kind::String, Value::Bytes(value)) => Change::PutString {
            key,
            value: bytes(value),
            encoding: StringEncoding::Auto,
            expiry: Expiry::Never,
        },
        (_, Kind::String, _) => Change::Delete { key },
        (Part::Element(name), Kind::Hash, Value::Bytes(value)) => {
            Change::PutFields { key, pairs: vec![(bytes(name), bytes(value))] }
        }
        (Part::Element(name), Kind::Hash, _) => Change::RemoveFields { key, fields: vec![bytes(name)] },
        (Part::Element(name), Kind::Set, Value::Member) => {
            Change::AddMembers { key, members: vec![bytes(name)] }
        }
        (Part::Element(name), Kind::Set, _) => Change::RemoveMembers { key, members: vec![bytes(name)] },
        (Part::Element(name), Kind::SortedSet, Value::Score(score)) => {
            Change::PutScore { key, member: bytes(name), score: *score }
        }
        (Part::Element(name), Kind::SortedSet, _) => Change::RemoveScores { key, members: vec![bytes(name)] },
    };
    Effect { database: changed.id.key.database, change }
}

/// The registers that are visible under a key of the dataset.
pub fn registers(database: u16, held: Held<'_>) -> Vec<(RegisterId, Value)> {
    let key = || Key::new(database, held.key);
    let element = |kind, name: &[u8], value| (RegisterId::element(key(), kind, name), value);
    let mut registers: Vec<_> = match held.value {
        value::Value::String(text) => vec![element(Kind::String, b"", Value::Bytes(text.bytes()[..].into()))],
        value::Value::Hash(hash) => {
            let fields = hash.iter();
            fields.map(|(name, value)| element(Kind::Hash, &name, Value::Bytes(value[..].into()))).collect()
        }
        value::Value::Set(set) => set.iter().map(|name| element(Kind::Set, &name, Value::Member)).collect(),
        value::Value::SortedSet(set) => {
            set.iter().map(|(name, score)| element(Kind::SortedSet, name, Value::Score(score))).collect()
        }
        value::Value::List(_) | value::Value::Stream(_) => panic!("lists and streams cannot be merged"),
    };
    let kind = Kind::of(held.value).expect("it is no list");
    let expiry = held.expires_at_ms.map(|at_ms| (RegisterId::expiry(key(), kind), Value::ExpiresAt(at_ms)));
    registers.extend(expiry);
    registers
}
