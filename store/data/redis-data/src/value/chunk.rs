//! A part of a long list: entries in one allocation, which is also their row.

use super::End;
use super::digest::{ElementDigest, Sequence};
use super::packed::{Entries, Varint, splice};
use quorate_types::codec::{DecodeError, Write};
use std::ops::Range;

/// The most elements of a chunk.
pub(super) const LEN_MAX: usize = 128;
/// The most bytes of a chunk with more than one element.
pub(super) const LEN_MAX_BYTES: usize = 8 * 1024;

/// Elements that share a row.
#[derive(Clone, Default, Debug)]
pub(crate) struct Chunk {
    entries: Box<[u8]>,
    len: usize,
    sequence: Sequence,
}

impl Chunk {
    /// A chunk with these entries.
    pub(super) fn of(entries: &[u8]) -> Result<Chunk, DecodeError> {
        let len = Entries(entries).count_whole().ok_or(DecodeError::Truncated)?;
        Ok(Chunk { entries: entries.into(), len, sequence: Sequence::of(Entries(entries)) })
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The row.
    pub(super) fn entries(&self) -> &[u8] {
        &self.entries
    }

    pub(super) fn len_bytes(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn iter(&self) -> Entries<'_> {
        Entries(&self.entries)
    }

    /// Whether an element of this size fits.
    pub(super) fn has_capacity(&self, len_bytes: usize) -> bool {
        self.len < LEN_MAX && self.len_bytes() + len_bytes <= LEN_MAX_BYTES
    }

    /// Whether it is too large.
    pub(super) fn overflows(&self) -> bool {
        self.len > LEN_MAX || (self.len_bytes() > LEN_MAX_BYTES && self.len > 1)
    }

    /// The digest of the elements.
    pub(super) fn sequence(&self) -> Sequence {
        self.sequence
    }

    fn put(&mut self, range: Range<usize>, element: &[u8]) {
        splice(&mut self.entries, range, &[&Varint::len_of(element), element]);
    }

    /// Pushes an element. Returns its share of the digest.
    pub(super) fn push(&mut self, end: End, element: &[u8]) -> ElementDigest {
        let at = if end == End::Left { 0 } else { self.len_bytes() };
        let digest = ElementDigest::of(element);
        self.sequence.push(end, digest);
        self.put(at..at, element);
        self.len += 1;
        digest
    }

    /// Removes `count` elements, which must exist. `each` gets them with their digests, the
    /// outermost first.
    pub(super) fn pop(
        &mut self,
        end: End,
        count: usize,
        mut each: impl FnMut(&[u8], ElementDigest),
    ) {
        let start = if end == End::Left { 0 } else { self.len - count };
        let range = self.iter().offsets(start..start + count);
        let gone = Entries(&self.entries[range.clone()]);
        let pop = |element| {
            let digest = ElementDigest::of(element);
            self.sequence.pop(end, digest);
            each(element, digest);
        };
        if end == End::Left {
            gone.for_each(pop);
        } else {
            gone.reversed().take(count).for_each(pop);
        }
        splice(&mut self.entries, range, &[]);
        self.len -= count;
    }

    /// Replaces the element at `index`, which must exist. Returns the old one.
    pub(super) fn replace(&mut self, index: usize, element: &[u8]) -> Box<[u8]> {
        let old: Box<[u8]> =
            self.iter().nth(index).expect("there is an element at this position").into();
        self.put(self.iter().offsets(index..index + 1), element);
        self.sequence.replace(index, ElementDigest::of(&old), ElementDigest::of(element));
        old
    }

    pub(super) fn insert(&mut self, index: usize, element: &[u8]) {
        self.put(self.iter().offsets(index..index), element);
        (self.len, self.sequence) = (self.len + 1, Sequence::of(self.iter()));
    }

    /// Keeps the elements for which `stays` returns true, given their position and content.
    pub(super) fn retain(&mut self, mut stays: impl FnMut(usize, &[u8]) -> bool) {
        let mut entries = Vec::with_capacity(self.len_bytes());
        let kept = self.iter().enumerate().filter(|(index, element)| stays(*index, element));
        kept.for_each(|(_, element)| entries.put_bytes(element));
        *self = Chunk::of(&entries).expect("the entries are whole");
    }

    /// Splits off the upper half.
    pub(super) fn split(&mut self) -> Chunk {
        let (lower, upper) = self.entries.split_at(self.iter().offsets(0..self.len / 2).end);
        let [lower, upper] =
            [lower, upper].map(|half| Chunk::of(half).expect("the entries are whole"));
        *self = lower;
        upper
    }
}
