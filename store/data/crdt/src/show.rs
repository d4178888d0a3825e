//! Shows registers in the dataset, where clients read, and reads them back.

use crate::delta::{Key, Kind, Part, RegisterId};
use crate::value::Value;
use quorate_redis_data::value::{self, StringEncoding};
use quorate_redis_data::{Change, Dataset, Effect, Expiry, Held};
use quorate_types::Bytes;

/// The type of the value under a key, even if it has expired.
pub fn kind(dataset: &Dataset, key: &Key) -> Option<Kind> {
    Kind::of(dataset.get(key.database, &key.name)?.value)
}

/// The value of a register in the dataset, even if its key has expired.
pub fn value(dataset: &Dataset, id: &RegisterId) -> Option<Value> {
    let held = dataset
        .get(id.key.database, &id.key.name)
        .filter(|held| Kind::of(held.value) == Some(id.kind))?;
    let Part::Element(name) = &id.part else { return held.expires_at_ms.map(Value::ExpiresAt) };
    match held.value {
        value::Value::String(text) => {
            name.is_empty().then(|| Value::Bytes(text.bytes()[..].into()))
        }
        value::Value::Hash(hash) => hash.get(name).map(|value| Value::Bytes(value[..].into())),
        value::Value::Set(set) => set.contains(name).then_some(Value::Member),
        value::Value::SortedSet(set) => set.score(name).map(Value::Score),
        value::Value::List(_) | value::Value::Stream(_) => None,
    }
}

/// The string under a key, which can be absent. `None` if the key has another type, or an expiry.
pub fn plain_string(dataset: &Dataset, key: &Key) -> Option<Value> {
    match dataset.get(key.database, &key.name) {
        None => Some(Value::Absent),
        Some(Held { value: value::Value::String(text), expires_at_ms: None, .. }) => {
            Some(Value::Bytes(text.bytes()[..].into()))
        }
        Some(_) => None,
    }
}

/// Gives a register of the dataset this value.
pub fn apply(dataset: &mut Dataset, id: &RegisterId, value: &Value) {
    let is_put = id.part != Part::Expiry && *value != Value::Absent;
    let is_shown = || kind(dataset, &id.key) == Some(id.kind);
    let expiry =
        if is_put && id.kind == Kind::String && is_shown() { Expiry::Kept } else { Expiry::Never };
    // A value of another type has already replaced the element that is to be removed.
    if is_put || is_shown() {
        dataset.apply(&effect(id, value, expiry));
    }
}

/// The effect that gives a register this value. `expiry` is for strings.
pub fn effect(id: &RegisterId, value: &Value, expiry: Expiry) -> Effect {
    let bytes = |name: &[u8]| Bytes::copy_from_slice(name);
    let key = bytes(&id.key.name);
    let change = match (&id.part, id.kind, value) {
        (Part::Expiry, _, Value::ExpiresAt(at_ms)) => Change::ExpireAt { key, at_ms: *at_ms },
        (Part::Expiry, ..) => Change::Persist { key },
        (_, Kind::String, Value::Bytes(value)) => {
            Change::PutString { key, value: bytes(value), encoding: StringEncoding::Auto, expiry }
        }
        (_, Kind::String, _) => Change::Delete { key },
        (Part::Element(name), Kind::Hash, Value::Bytes(value)) => {
            Change::PutFields { key, pairs: vec![(bytes(name), bytes(value))] }
        }
        (Part::Element(name), Kind::Hash, _) => {
            Change::RemoveFields { key, fields: vec![bytes(name)] }
        }
        (Part::Element(name), Kind::Set, Value::Member) => {
            Change::AddMembers { key, members: vec![bytes(name)] }
        }
        (Part::Element(name), Kind::Set, _) => {
            Change::RemoveMembers { key, members: vec![bytes(name)] }
        }
        (Part::Element(name), Kind::SortedSet, Value::Score(score)) => {
            Change::PutScore { key, member: bytes(name), score: *score }
        }
        (Part::Element(name), Kind::SortedSet, _) => {
            Change::RemoveScores { key, members: vec![bytes(name)] }
        }
    };
    Effect { database: id.key.database, change }
}

/// The registers that are visible under a key of the dataset.
pub fn registers(database: u16, held: Held<'_>) -> Vec<(RegisterId, Value)> {
    let key = Key::new(database, held.key);
    let key = || key.clone();
    let element = |kind, name: &[u8], value| (RegisterId::element(key(), kind, name), value);
    let mut registers: Vec<_> = match held.value {
        value::Value::String(text) => {
            vec![element(Kind::String, b"", Value::Bytes(text.bytes()[..].into()))]
        }
        value::Value::Hash(hash) => {
            let fields = hash.iter();
            fields
                .map(|(name, value)| element(Kind::Hash, &name, Value::Bytes(value[..].into())))
                .collect()
        }
        value::Value::Set(set) => {
            set.iter().map(|name| element(Kind::Set, &name, Value::Member)).collect()
        }
        value::Value::SortedSet(set) => set
            .iter()
            .map(|(name, score)| element(Kind::SortedSet, name, Value::Score(score)))
            .collect(),
        value::Value::List(_) | value::Value::Stream(_) => {
            panic!("lists and streams cannot be merged")
        }
    };
    let kind = Kind::of(held.value).expect("it is no list");
    let expiry =
        held.expires_at_ms.map(|at_ms| (RegisterId::expiry(key(), kind), Value::ExpiresAt(at_ms)));
    registers.extend(expiry);
    registers
}
