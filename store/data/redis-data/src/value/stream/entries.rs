//! Consecutive entries of a stream in one buffer.
//!
//! Entries usually have the same fields, so the names of the first entry's fields are stored once.
//!
//! ```text
//! entry   length of the rest | ms above the first id | number | count of pairs, or 0 | (name | value)* or value*
//! ```
//!
//! The number is that above the first id's if the time is the same. A count of 0 means that the
//! entry has the fields of the first one. **Invariant:** there is at least one entry.

use super::StreamId;
use super::blocks::Block;
use super::packed_len::{self, TOGETHER_MAX_BYTES};
use crate::collections::read_counter::note_read;
use crate::value::digest;
use bytes::Bytes;
use quorate_types::codec::{DecodeError, Reader, Write};
use std::ops::{Range, RangeInclusive};

/// How many entries a block can have, including removed ones; as in Redis.
pub(super) const ENTRIES_MAX: u32 = 100;

/// The maximum length of a block in Redis: one long entry can follow others.
const PACKED_LEN_MAX_BYTES: usize = 1 << 40;

/// A block of consecutive entries.
#[derive(Clone, Debug)]
pub(super) struct Entries {
    first: StreamId,
    /// The id of the last entry, even if that was removed.
    pub last: StreamId,
    /// The names of the first entry's fields.
    names: Vec<Bytes>,
    bytes: Vec<u8>,
    pub len: u32,
    removed: u32,
    /// The length that Redis would need, including removed entries.
    packed_len_bytes: usize,
}

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    pub id: StreamId,
    /// The names, if they are not in `rest`.
    names: Option<&'a [Bytes]>,
    rest: &'a [u8],
}

impl<'a> StreamEntry<'a> {
    /// The fields with their values.
    pub fn pairs(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let mut names = self.names.map(<[Bytes]>::iter);
        let mut rest = self.rest;
        std::iter::from_fn(move || {
            let name = match &mut names {
                Some(names) => &names.next()?[..],
                None => take_bytes(&mut rest)?,
            };
            Some((name, take_bytes(&mut rest)?))
        })
    }

    /// The total size of all names and values.
    pub(super) fn len_bytes(&self) -> usize {
        self.pairs().map(|(name, value)| name.len() + value.len()).sum()
    }

    pub(super) fn digest(&self) -> u64 {
        digest_of(self.id, self.pairs())
    }
}

fn digest_of<'a>(id: StreamId, pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> u64 {
    pairs.fold(digest::of(&id.to_bytes()), |all, (name, value)| {
        digest::link(all, digest::link(digest::of(name), digest::of(value)))
    })
}

/// The digest of an entry with these names and values in turn.
pub(super) fn digest(id: StreamId, pairs: &[Bytes]) -> u64 {
    digest_of(id, pairs.as_chunks().0.iter().map(|[field, value]| (&field[..], &value[..])))
}

/// Takes a number off the start of `rest`.
fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (byte, more) = rest.split_first()?;
        *rest = more;
        value |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Takes bytes with their length in front.
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_number(rest)?).ok()?;
    let (bytes, more) = rest.split_at_checked(len)?;
    *rest = more;
    Some(bytes)
}

/// The information that is needed to undo an addition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    last: StreamId,
    len_bytes: usize,
    packed_len_bytes: usize,
}

/// Entries that were removed from a block.
#[derive(Clone, Debug)]
pub(super) struct Drained {
    offset: usize,
    bytes: Vec<u8>,
    count: u32,
}

impl Drained {
    pub fn count(&self) -> usize {
        self.count as usize
    }
}

impl Entries {
    /// A block with one entry. `pairs` are names and values in turn.
    pub fn new(id: StreamId, pairs: &[Bytes]) -> Entries {
        let names: Vec<Bytes> =
            pairs.iter().step_by(2).map(|name| Bytes::copy_from_slice(name)).collect();
        let packed_len_bytes = packed_len::of_shared(names.iter().map(|name| &name[..]));
        let mut entries = Entries {
            first: id,
            last: id,
            names,
            bytes: Vec::new(),
            len: 0,
            removed: 0,
            packed_len_bytes,
        };
        entries.add(id, pairs);
        entries
    }

    /// Whether another entry belongs here. Redis would decide the same.
    pub fn has_capacity(&self, pairs: &[Bytes]) -> bool {
        let len_bytes: usize = pairs.iter().map(Bytes::len).sum();
        self.len + self.removed < ENTRIES_MAX
            && self.packed_len_bytes + len_bytes < TOGETHER_MAX_BYTES
    }

    pub fn size(&self) -> Size {
        Size {
            last: self.last,
            len_bytes: self.bytes.len(),
            packed_len_bytes: self.packed_len_bytes,
        }
    }

    /// Adds an entry at the end.
    pub fn add(&mut self, id: StreamId, pairs: &[Bytes]) {
        let ms = id.ms - self.first.ms;
        let number = if ms == 0 { id.number - self.first.number } else { id.number };
        let shares = pairs.len() == 2 * self.names.len() && pairs.iter().step_by(2).eq(&self.names);
        let mut entry =
            Vec::with_capacity(16 + pairs.iter().map(|text| text.len() + 2).sum::<usize>());
        entry.put_varint(ms);
        entry.put_varint(number);
        entry.put_varint(if shares { 0 } else { pairs.len() as u64 / 2 });
        let (start, step) = if shares { (1, 2) } else { (0, 1) };
        pairs.iter().skip(start).step_by(step).for_each(|text| entry.put_bytes(text));
        self.bytes.put_bytes(&entry);
        let number_delta = id.number.wrapping_sub(self.first.number);
        self.packed_len_bytes += packed_len::of_entry(ms, number_delta, pairs, shares);
        self.last = id;
        self.len += 1;
    }

    /// Undoes an addition to a block of this size.
    pub fn take_back(&mut self, size: Size) {
        self.bytes.truncate(size.len_bytes);
        self.last = size.last;
        self.packed_len_bytes = size.packed_len_bytes;
        self.len -= 1;
    }

    /// The entries with the positions of their bytes.
    fn located(&self) -> impl Iterator<Item = (Range<usize>, StreamEntry<'_>)> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let start = self.bytes.len() - rest.len();
            let entry = self
                .parse(take_bytes(&mut rest)?)
                .expect("entries were checked when they were read");
            Some((start..self.bytes.len() - rest.len(), entry))
        })
    }

    fn parse<'a>(&'a self, mut rest: &'a [u8]) -> Option<StreamEntry<'a>> {
        note_read();
        let ms = take_number(&mut rest)?;
        let number = take_number(&mut rest)?;
        let count = take_number(&mut rest)?;
        let number = if ms == 0 { self.first.number.checked_add(number)? } else { number };
        let id = StreamId { ms: self.first.ms.checked_add(ms)?, number };
        Some(StreamEntry { id, names: (count == 0).then_some(&self.names), rest })
    }

    pub fn iter(&self) -> impl Iterator<Item = StreamEntry<'_>> {
        self.located().map(|(_, entry)| entry)
    }

    /// Removes the entries in a range of ids. The caller must remove the block if it is empty then.
    pub fn drain(&mut self, ids: &RangeInclusive<StreamId>) -> Option<Drained> {
        let inside = self.located().filter(|(_, entry)| ids.contains(&entry.id));
        let (range, count) =
            inside.fold((None, 0), |(range, count): (Option<Range<usize>>, u32), (at, _)| {
                (Some(range.map_or(at.start, |range| range.start)..at.end), count + 1)
            });
        let range = range?;
        self.len -= count;
        self.removed += count;
        Some(Drained { offset: range.start, bytes: self.bytes.drain(range).collect(), count })
    }

    /// Undoes a removal.
    pub fn put_back(&mut self, Drained { offset, bytes, count }: Drained) {
        self.bytes.splice(offset..offset, bytes);
        self.len += count;
        self.removed -= count;
    }
}

impl Block for Entries {
    fn weight(&self) -> usize {
        self.len as usize + crate::value::weight(self.bytes.len())
    }

    /// ```text
    /// last id, 16 bytes | removed | length in Redis | count, name* | entry to the end
    /// ```
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.last.to_bytes());
        out.put_varint(self.removed.into());
        out.put_varint(self.packed_len_bytes as u64);
        out.put_varint(self.names.len() as u64);
        self.names.iter().for_each(|name| out.put_bytes(name));
        out.extend_from_slice(&self.bytes);
    }

    fn read(first: StreamId, input: &mut Reader) -> Result<Entries, DecodeError> {
        let invalid = DecodeError::Invalid { field: "entries" };
        let mut last = [0; 16];
        for byte in &mut last {
            *byte = input.u8()?;
        }
        let last = StreamId::from_bytes(&last).ok_or(invalid)?;
        let removed = u32::try_from(input.varint()?).map_err(|_| invalid)?;
        let packed_len_bytes = usize::try_from(input.varint()?).map_err(|_| invalid)?;
        let names = input.list(|input| Ok(Bytes::copy_from_slice(&input.bytes()?)))?;
        let mut bytes = Vec::with_capacity(input.remaining());
        while input.remaining() > 0 {
            bytes.put_bytes(&input.bytes()?);
        }
        let mut entries = Entries { first, last, names, bytes, len: 0, removed, packed_len_bytes };
        let mut rest = &entries.bytes[..];
        let mut before = None;
        let mut len = 0;
        while !rest.is_empty() {
            let entry = take_bytes(&mut rest).and_then(|entry| entries.parse(entry));
            let entry = entry.filter(|entry| before < Some(entry.id) && entry.id <= last);
            before = Some(entry.ok_or(invalid)?.id);
            len += 1;
        }
        entries.len = len;
        if len == 0
            || len > ENTRIES_MAX
            || removed > ENTRIES_MAX
            || packed_len_bytes > PACKED_LEN_MAX_BYTES
        {
            Err(invalid)
        } else {
            Ok(entries)
        }
    }
}
