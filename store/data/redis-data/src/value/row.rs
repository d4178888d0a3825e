//! The encoding of a value in its key's row. The module `rows` describes the format.

use super::{Hash, List, Parts, Set, SortedSet, Stream, StringValue, Value};
use crate::incarnation::Incarnation;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};

const STRING: u8 = 1;
const PACKED_HASH: u8 = 10;
const HASH: u8 = 11;
const HASH_IN_PARTS: u8 = 12;
const INTEGERS: u8 = 20;
const SET: u8 = 21;
const SET_IN_PARTS: u8 = 22;
const LIST: u8 = 30;
const LIST_IN_PARTS: u8 = 31;
const SORTED_SET: u8 = 40;
const SORTED_SET_IN_PARTS: u8 = 41;
const STREAM_IN_PARTS: u8 = 50;

impl Value {
    /// Appends the value. For a value in parts, only their location.
    pub(crate) fn put_row(&self, out: &mut Vec<u8>) {
        let incarnation = self.parts().map(Parts::incarnation);
        match self {
            Value::String(text) => {
                out.reserve(2 + text.bytes().len());
                out.extend([STRING, text.string_encoding().number()]);
                out.extend_from_slice(text.bytes());
            }
            Value::Hash(_) if incarnation.is_some() => out.put_u8(HASH_IN_PARTS),
            Value::Hash(hash) => {
                out.put_u8(if hash.keeps_order() { PACKED_HASH } else { HASH });
                for (field, value) in hash.iter() {
                    out.put_bytes(field);
                    out.put_bytes(value);
                }
            }
            Value::Set(_) if incarnation.is_some() => out.put_u8(SET_IN_PARTS),
            Value::Set(set) => match set.integers() {
                Some(integers) => {
                    out.put_u8(INTEGERS);
                    integers.iter().for_each(|integer| out.put_signed(*integer));
                }
                None => {
                    out.put_u8(SET);
                    set.iter().for_each(|member| out.put_bytes(&member));
                }
            },
            Value::List(_) if incarnation.is_some() => out.put_u8(LIST_IN_PARTS),
            Value::List(list) => {
                out.put_u8(LIST);
                list.iter().for_each(|element| out.put_bytes(element));
            }
            Value::SortedSet(_) if incarnation.is_some() => out.put_u8(SORTED_SET_IN_PARTS),
            Value::SortedSet(set) => {
                out.put_u8(SORTED_SET);
                for (member, score) in set.iter() {
                    out.put_bytes(member);
                    score.encode(out);
                }
            }
            Value::Stream(_) => out.put_u8(STREAM_IN_PARTS),
        }
        if let Some(Incarnation(incarnation)) = incarnation {
            out.put_varint(incarnation);
        }
    }

    /// Reads a value up to the end of `input`. A value in parts does not contain them yet.
    pub(crate) fn read_row(mut input: Reader) -> Result<Value, DecodeError> {
        let kind = input.u8()?;
        let value = match kind {
            STRING => {
                let encoding = input.read()?;
                return Ok(Value::String(StringValue::new(&input.rest(), encoding)));
            }
            HASH_IN_PARTS => Value::Hash(Hash::many(Incarnation(input.varint()?))),
            SET_IN_PARTS => Value::Set(Set::in_parts(Incarnation(input.varint()?))),
            LIST_IN_PARTS => Value::List(List::in_parts(Incarnation(input.varint()?))),
            SORTED_SET_IN_PARTS => Value::SortedSet(SortedSet::in_parts(Incarnation(input.varint()?))),
            STREAM_IN_PARTS => Value::Stream(Box::new(Stream::in_parts(Incarnation(input.varint()?)))),
            PACKED_HASH | HASH => Value::Hash(Hash::read(&mut input, kind == PACKED_HASH)?),
            INTEGERS => Value::Set(Set::read_integers(&mut input)?),
            SET => Value::Set(Set::read(&mut input)?),
            LIST => Value::List(List::read(&mut input)?),
            SORTED_SET => Value::SortedSet(SortedSet::read(&mut input)?),
            _ => return Err(DecodeError::Invalid { field: "kind" }),
        };
        input.finish()?;
        if value.is_empty() && value.parts().is_none() { Err(DecodeError::Truncated) } else { Ok(value) }
    }
}
