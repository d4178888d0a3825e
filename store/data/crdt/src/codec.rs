//! The encoding of deltas: in updates, in tables, and for replicas that are far behind.
//!
//! ```text
//! body      =  version u8 = 1 | delta*
//! delta     =  1 | database | stamp                                        flushed
//!              2 | key | stamp for each type                               deleted
//!              3 | key | type u8 | part | stamp | value | removed | count, share*   register
//!              4 | the same as after 3                                      string that replaces its key
//! key       =  0: same as in the last delta         database + 1 | name
//! part      =  0: expiry                            1 | name of the element
//! stamp     =  0: never     1 | position, in this update      2 | time | node | incarnation | sequence | position
//! value     =  0: absent    1 | bytes    2: member    3 | score    4 | ms since 1970
//! share     =  first stamp | last stamp | 0: sum  1: max  2: min  3: union  4: bits | value | removal
//! removed   =  a stamp, only if the value is absent
//! removal   =  0: none      stamp | last stamp that it has seen | value
//! ```
//!
//! Numbers are varints. A score is a float whose eight bytes are read as one number, the last byte
//! first: the zeros at the end of whole numbers then take no space.

use crate::delta::{Delta, DeltaId, Key, Kind, Part, RegisterId};
use crate::register::{Register, Removal, ReplicaIncrements};
use crate::stamp::Stamp;
use crate::value::{Combine, Value};
use quorate_types::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};

const VERSION: u8 = 1;
/// The body of an update that changes nothing.
pub const EMPTY_UPDATE: Bytes = Bytes::from_static(&[VERSION]);
/// Most updates and rows are shorter.
const LIKELY_LEN_BYTES: usize = 128;
const FLUSHED: u8 = 1;
const DELETED: u8 = 2;
pub const REGISTER: u8 = 3;
/// A register that [replaces its key](Register::replaces_key). Its name begins with [`REGISTER`].
const REPLACING: u8 = 4;

/// Encodes a list of deltas.
#[derive(Debug)]
pub struct Encoder {
    out: Vec<u8>,
    /// Stamps of this update are short. [`Stamp::NEVER`] for rows, which belong to no update.
    update: Stamp,
    key: Option<Key>,
}

impl Encoder {
    pub fn new(update: Stamp) -> Encoder {
        let mut out = Vec::with_capacity(LIKELY_LEN_BYTES);
        out.put_u8(VERSION);
        Encoder { out, update, key: None }
    }

    pub fn put(&mut self, delta: &Delta) {
        match delta {
            Delta::Flushed { database, upto } => {
                self.out.put_u8(FLUSHED);
                self.out.put_varint(u64::from(*database));
                self.put_stamp(*upto);
            }
            Delta::Deleted { key, upto } => {
                self.out.put_u8(DELETED);
                self.put_key(key);
                for stamp in upto {
                    self.put_stamp(*stamp);
                }
            }
            Delta::Register { id, register } => {
                self.out.put_u8(if register.replaces_key { REPLACING } else { REGISTER });
                self.put_key(&id.key);
                put_part(&mut self.out, id);
                self.put_stamp(register.written);
                put_value(&mut self.out, &register.value);
                if register.value == Value::Absent {
                    self.put_stamp(register.removed);
                }

                self.out.put_varint(register.shares.len() as u64);
                for share in &register.shares {
                    self.put_stamp(share.since);
                    self.put_stamp(share.last);
                    self.out.put_u8(share.combine as u8);
                    put_value(&mut self.out, &share.amount);
                    self.put_stamp(
                        share.removal.as_ref().map_or(Stamp::NEVER, |removal| removal.at),
                    );
                    if let Some(removal) = &share.removal {
                        self.put_stamp(removal.upto);
                        put_value(&mut self.out, &removal.amount);
                    }
                }
            }
        }
    }

    fn put_key(&mut self, key: &Key) {
        if self.key.as_ref() == Some(key) {
            self.out.put_u8(0);
        } else {
            put_key(&mut self.out, key);
            self.key = Some(key.clone());
        }
    }

    fn put_stamp(&mut self, stamp: Stamp) {
        if stamp == Stamp::NEVER {
            self.out.put_u8(0);
        } else if (stamp.timestamp, stamp.sequence) == (self.update.timestamp, self.update.sequence)
        {
            self.out.put_u8(1);
            self.out.put_varint(u64::from(stamp.position));
        } else {
            self.out.put_u8(2);
            stamp.timestamp.encode(&mut self.out);
            self.out.put_varint(stamp.sequence);
            self.out.put_varint(u64::from(stamp.position));
        }
    }

    pub fn len_bytes(&self) -> usize {
        self.out.len()
    }

    /// Returns the encoded deltas, and starts again without any.
    pub fn finish(&mut self) -> Bytes {
        // Updates stay in memory for a while. The copy has no unused capacity.
        let body = Bytes::copy_from_slice(&self.out);
        self.out.truncate(size_of_val(&VERSION));
        self.key = None;
        body
    }
}

fn put_key(out: &mut Vec<u8>, key: &Key) {
    out.put_varint(u64::from(key.database) + 1);
    out.put_bytes(&key.name);
}

fn put_part(out: &mut Vec<u8>, id: &RegisterId) {
    out.put_u8(id.kind as u8);
    match &id.part {
        Part::Expiry => out.put_u8(0),
        Part::Element(name) => {
            out.put_u8(1);
            out.put_bytes(name);
        }
    }
}

fn put_value(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Absent => out.put_u8(0),
        Value::Bytes(bytes) => {
            out.put_u8(1);
            out.put_bytes(bytes);
        }
        Value::Member => out.put_u8(2),
        Value::Score(score) => {
            out.put_u8(3);
            score.encode(out);
        }
        Value::ExpiresAt(at_ms) => {
            out.put_u8(4);
            out.put_signed(*at_ms);
        }
    }
}

/// Appends the name of a delta. Tombstones of databases and keys sort before registers.
pub fn put_name(out: &mut Vec<u8>, id: &DeltaId) {
    match id {
        DeltaId::Flushed(database) => {
            out.put_u8(FLUSHED);
            out.put_varint(u64::from(*database));
        }
        DeltaId::Deleted(key) => {
            out.put_u8(DELETED);
            put_key(out, key);
        }
        DeltaId::Register(id) => {
            out.put_u8(REGISTER);
            put_key(out, &id.key);
            put_part(out, id);
        }
    }
}

/// The start of the names of all registers in a database.
pub fn database_prefix(database: u16) -> Vec<u8> {
    let mut out = vec![REGISTER];
    out.put_varint(u64::from(database) + 1);
    out
}

/// The start of the names of all registers of a key and type.
pub fn key_prefix(key: &Key, kind: Kind) -> Vec<u8> {
    let mut out = vec![REGISTER];
    put_key(&mut out, key);
    out.put_u8(kind as u8);
    out
}

/// Encodes what clients see of a register.
pub fn visible(id: &RegisterId, value: &Value) -> Vec<u8> {
    let mut out = Vec::with_capacity(LIKELY_LEN_BYTES + value.text().len());
    put_key(&mut out, &id.key);
    put_part(&mut out, id);
    put_value(&mut out, value);
    out
}

/// Decodes an update, or rows if `update` is [`Stamp::NEVER`].
///
/// # Errors
/// [`DecodeError`] if `body` is damaged, or needs more than `databases` databases.
pub fn decode(body: &Bytes, update: Stamp, databases: u16) -> Result<Vec<Delta>, DecodeError> {
    let mut decoder = Decoder { input: Reader::new(body.clone()), update, key: None };
    if decoder.input.u8()? != VERSION {
        return Err(DecodeError::Invalid { field: "version" });
    }
    let mut deltas = Vec::new();
    while decoder.input.remaining() > 0 {
        let delta = decoder.delta()?;
        if delta.database() >= databases {
            return Err(DecodeError::Invalid { field: "database" });
        }
        deltas.push(delta);
    }
    Ok(deltas)
}

struct Decoder {
    input: Reader,
    update: Stamp,
    key: Option<Key>,
}

impl Decoder {
    fn delta(&mut self) -> Result<Delta, DecodeError> {
        Ok(match self.input.u8()? {
            FLUSHED => {
                Delta::Flushed { database: small(self.input.varint()?)?, upto: self.stamp()? }
            }
            DELETED => {
                let key = self.key()?;
                Delta::Deleted {
                    key,
                    upto: [self.stamp()?, self.stamp()?, self.stamp()?, self.stamp()?],
                }
            }
            tag @ (REGISTER | REPLACING) => self.register(tag == REPLACING)?,
            _ => return Err(DecodeError::Invalid { field: "delta" }),
        })
    }

    fn register(&mut self, replaces_key: bool) -> Result<Delta, DecodeError> {
        let id = self.register_id()?;
        let written = self.stamp()?;
        let value = self.value(&id)?;
        let removed = if value == Value::Absent { self.stamp()? } else { Stamp::NEVER };

        // The tombstone of the key has the stamp before that of the string.
        let can_replace = id.is_string() && value != Value::Absent && written.position > 0;
        if replaces_key && !can_replace {
            return Err(DecodeError::Invalid { field: "replacing string" });
        }

        let mut shares = Vec::new();
        for _ in 0..self.input.count()? {
            shares.push(self.share(&id)?);
        }
        if !shares.is_sorted_by(|previous, next| previous.replica() < next.replica()) {
            return Err(DecodeError::Invalid { field: "shares" });
        }

        let register = Register { written, value, removed, replaces_key, shares };
        Ok(Delta::Register { id, register })
    }

    fn share(&mut self, id: &RegisterId) -> Result<ReplicaIncrements, DecodeError> {
        let since = self.stamp()?;
        let last = self.stamp()?;
        let combine = match self.input.u8()? {
            0 => Combine::Sum,
            1 => Combine::Max,
            2 => Combine::Min,
            3 if id.is_string() => Combine::Union,
            4 if id.is_string() => Combine::Bits,
            _ => return Err(DecodeError::Invalid { field: "share" }),
        };
        let amount = self.value(id)?;
        let at = self.stamp()?;
        let removal = if at == Stamp::NEVER {
            None
        } else {
            Some(Box::new(Removal { at, upto: self.stamp()?, amount: self.value(id)? }))
        };
        Ok(ReplicaIncrements { since, last, combine, amount, removal })
    }

    fn key(&mut self) -> Result<Key, DecodeError> {
        let database = self.input.varint()?;
        if database > 0 {
            self.key = Some(Key::new(small(database - 1)?, &self.input.bytes()?));
        }
        self.key.clone().ok_or(DecodeError::Invalid { field: "key" })
    }

    fn register_id(&mut self) -> Result<RegisterId, DecodeError> {
        let key = self.key()?;
        let kind = Kind::ALL.get(usize::from(self.input.u8()?));
        let kind = *kind.ok_or(DecodeError::Invalid { field: "kind" })?;
        Ok(if self.input.bool()? {
            RegisterId::element(key, kind, &self.input.bytes()?)
        } else {
            RegisterId::expiry(key, kind)
        })
    }

    fn stamp(&mut self) -> Result<Stamp, DecodeError> {
        let tag = self.input.u8()?;
        let (timestamp, sequence) = match tag {
            0 => return Ok(Stamp::NEVER),
            1 => (self.update.timestamp, self.update.sequence),
            2 => (self.input.read()?, self.input.varint()?),
            _ => return Err(DecodeError::Invalid { field: "stamp" }),
        };
        Ok(Stamp { timestamp, sequence, position: small(self.input.varint()?)? })
    }

    fn value(&mut self, id: &RegisterId) -> Result<Value, DecodeError> {
        let value = match self.input.u8()? {
            0 => Value::Absent,
            1 => Value::Bytes(self.input.bytes()?[..].into()),
            2 => Value::Member,
            3 => Value::Score(self.input.read()?),
            4 => Value::ExpiresAt(self.input.signed()?),
            _ => return Err(DecodeError::Invalid { field: "value" }),
        };
        if id.takes(&value) { Ok(value) } else { Err(DecodeError::Invalid { field: "value" }) }
    }
}

fn small<T: TryFrom<u64>>(number: u64) -> Result<T, DecodeError> {
    T::try_from(number).map_err(|_| DecodeError::Invalid { field: "number" })
}

#[cfg(test)]
mod tests {
    use super::{Encoder, decode};
    use crate::delta::{Delta, Key, Kind, RegisterId};
    use crate::register::{Register, ReplicaIncrements};
    use crate::stamp::Stamp;
    use crate::value::{Combine, Value};
    use proptest::prelude::*;
    use quorate_ranking::Score;
    use quorate_types::{Bytes, NodeId, ReplicaId, Timestamp};

    fn stamp(node: u64, time: u64, position: u32) -> Stamp {
        let replica = ReplicaId { node: NodeId(node), incarnation: 2 };
        Stamp { timestamp: Timestamp { time, replica }, sequence: time + 1, position }
    }

    fn deltas() -> Vec<Delta> {
        let key = |name: &str| Key::new(3, name.as_bytes());
        let now = stamp(1, 9 << 40, 1);
        let earlier = stamp(2, 7 << 40, 4);
        let write = |id, value| Delta::Register {
            id,
            register: Register { written: now.next(), value, ..Register::default() },
        };
        let share = ReplicaIncrements {
            removal: None,
            since: earlier,
            last: now,
            combine: Combine::Max,
            amount: Value::Bytes(b"12"[..].into()),
        };
        let score = Value::Score(Score::new(-0.5).unwrap());
        vec![
            Delta::Flushed { database: 0, upto: now },
            Delta::Deleted { key: key("a"), upto: [now, Stamp::NEVER, earlier, now.next()] },
            write(RegisterId::expiry(key("a"), Kind::Set), Value::ExpiresAt(1_700_000_000_000)),
            write(RegisterId::element(key("a"), Kind::Set, b"m"), Value::Member),
            write(RegisterId::element(key("b"), Kind::SortedSet, b"m"), score),
            write(RegisterId::element(key("b"), Kind::Hash, b""), Value::Absent),
            Delta::Register {
                id: RegisterId::element(key("c"), Kind::String, b""),
                register: Register { shares: vec![share], ..Register::default() },
            },
            Delta::Register {
                id: RegisterId::element(key("d"), Kind::String, b""),
                register: Register {
                    removed: Stamp::NEVER,
                    written: now.next(),
                    value: Value::Bytes(b"1"[..].into()),
                    replaces_key: true,
                    shares: Vec::new(),
                },
            },
        ]
    }

    fn encoded(update: Stamp) -> Bytes {
        let mut encoder = Encoder::new(update);
        deltas().iter().for_each(|delta| encoder.put(delta));
        encoder.finish()
    }

    #[test]
    fn deltas_round_trip() {
        for update in [Stamp::NEVER, stamp(1, 9 << 40, 0)] {
            assert_eq!(decode(&encoded(update), update, 4), Ok(deltas()));
        }
        assert!(encoded(stamp(1, 9 << 40, 0)).len() < encoded(Stamp::NEVER).len());
        assert!(decode(&encoded(Stamp::NEVER), Stamp::NEVER, 3).is_err(), "there is no database 3");
    }

    /// No recorded data directory has one: a single node has no write that others lack.
    #[test]
    fn a_replacing_string_keeps_its_format() {
        let body = Bytes::from_static(b"\x01\x04\x04\x01d\x00\x01\x00\x01\x02\x01\x011\x00");
        let update = stamp(1, 9 << 40, 0);
        assert_eq!(decode(&body, update, 4), Ok(deltas().split_off(7)));
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn damaged_bodies_never_panic(at: prop::sample::Index, byte: u8, len: prop::sample::Index) {
            let mut body = encoded(Stamp::NEVER).to_vec();
            let at = at.index(body.len());
            body[at] = byte;
            body.truncate(len.index(body.len()) + 1);
            let _ = decode(&body.into(), Stamp::NEVER, 16);
        }
    }
}
