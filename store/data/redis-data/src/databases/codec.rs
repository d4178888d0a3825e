//! The encoding of effects in the log. The layout never changes after its release. New layouts get
//! a new number or version, and numbers are never reused.
//!
//! ```text
//! entry       =  version u8 = 1 | count | effect*
//! effect      =  number u8 | database | fields
//! ```

use crate::VALUE_LEN_MAX_BYTES;
use crate::databases::effect::{Change, Effect, Expiry};
use crate::value::{End, StringEncoding};
use quorate_types::codec::{Codec, DecodeError, Reader, Tagged, Write};
use quorate_types::layout;

const VERSION: u8 = 1;

layout! {
    enum Change: "effect" {
        1 = Delete { key },
        2 = Expire { key },
        3 = ExpireAt { key, at_ms },
        4 = Persist { key },
        5 = Rename { key, to },
        6 = Copy { key, to_database, to },
        7 = Move { key, to_database },
        8 = Flush,
        10 = PutString { key, value, encoding, expiry },
        11 = Overwrite { key, offset, bytes },
        20 = PutFields { key, pairs },
        21 = RemoveFields { key, fields },
        22 = WriteFields { key, pairs, expiry },
        23 = SetFieldExpiry { key, fields, at_ms },
        24 = ExpireFields { key, now_ms, count_max },
        30 = AddMembers { key, members },
        31 = RemoveMembers { key, members },
        32 = PutSet { key, members },
        40 = Push { key, end, values },
        41 = Pop { key, end, count },
        42 = SetAt { key, index, value },
        43 = Insert { key, index, value },
        44 = RemoveAt { key, indices },
        45 = Keep { key, start, len },
        50 = PutScore { key, member, score },
        51 = PutScores { key, scores },
        52 = RemoveScores { key, members },
        53 = RemoveBetween { key, ends },
        54 = PutSortedSet { key, scores },
        60 = Stream { key, change },
    }
    enum Expiry: "expiry" {
        0 = Kept,
        1 = Never,
        2 = At(at_ms),
    }
    enum StringEncoding: "encoding" {
        0 = Auto,
        1 = Text,
        2 = Raw,
    }
    enum End: "end" {
        0 = Left,
        1 = Right,
    }
}

pub fn encode_effects(effects: &[Effect], out: &mut Vec<u8>) {
    EncodedEffects::default().encode_with(effects, out);
}

/// The first effects of an entry. Once they are encoded, they no longer keep the buffers of their
/// requests.
#[derive(Default, Debug)]
pub struct EncodedEffects {
    bytes: Vec<u8>,
    count: usize,
}

impl EncodedEffects {
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Moves effects to the end.
    pub fn append(&mut self, effects: &mut Vec<Effect>) {
        self.bytes.reserve(64 * effects.len());
        self.count += effects.len();
        effects.iter().for_each(|effect| effect.encode(&mut self.bytes));
        effects.clear();
    }

    /// As [`encode_effects`], for these effects and some `more`.
    pub fn encode_with(&self, more: &[Effect], out: &mut Vec<u8>) {
        out.put_u8(VERSION);
        out.put_varint((self.count + more.len()) as u64);
        out.extend_from_slice(&self.bytes);
        more.iter().for_each(|effect| effect.encode(out));
    }
}

/// Decodes what [`encode_effects`] wrote.
///
/// # Errors
/// [`DecodeError`] for anything else.
pub fn decode_effects(input: &mut Reader) -> Result<Vec<Effect>, DecodeError> {
    if input.u8()? == VERSION {
        input.read()
    } else {
        Err(DecodeError::Invalid { field: "version" })
    }
}

impl Codec for Effect {
    fn encode(&self, out: &mut Vec<u8>) {
        self.change.encode_with(out, |out| self.database.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let number = input.u8()?;
        let database = input.read()?;
        let change = Change::decode_as(number, input)?;
        match invalid_field(&change) {
            None => Ok(Effect { database, change }),
            Some(field) => Err(DecodeError::Invalid { field }),
        }
    }
}

/// The field that breaks a rule on which the data relies.
fn invalid_field(change: &Change) -> Option<&'static str> {
    let (is_valid, field) = match change {
        Change::Overwrite { offset, bytes, .. } => {
            let end = offset.checked_add(bytes.len());
            (end.is_some_and(|end| end <= VALUE_LEN_MAX_BYTES), "offset")
        }
        Change::PutSet { members, .. } => (!members.is_empty(), "members"),
        Change::RemoveAt { indices, .. } => {
            (indices.is_sorted_by(|previous, next| previous < next), "indices")
        }
        Change::PutSortedSet { scores, .. } => {
            let are_sorted = scores
                .is_sorted_by(|(member, score), (next, higher)| (score, member) < (higher, next));
            (are_sorted && !scores.is_empty(), "scores")
        }
        _ => (true, ""),
    };
    (!is_valid).then_some(field)
}
