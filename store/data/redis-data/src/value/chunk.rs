//! A part of a list.

use super::End;
use super::digest::{ElementDigest, Sequence};
use bytes::Bytes;
use quorate_types::codec::{DecodeError, Reader, Write};
use std::collections::VecDeque;

/// The most elements of a chunk.
const LEN_MAX: usize = 128;
/// The most bytes of a chunk with more than one element.
const LEN_MAX_BYTES: usize = 16 * 1024;

/// Elements that share a row.
#[derive(Clone, Default, Debug)]
pub(crate) struct Chunk {
    elements: VecDeque<Bytes>,
    /// The total size of all elements.
    len_bytes: usize,
    sequence: Sequence,
}

impl Chunk {
    pub(crate) fn len(&self) -> usize {
        self.elements.len()
    }

    /// The total size of all elements.
    pub(crate) fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    pub(crate) fn at(&self, index: usize) -> Option<&Bytes> {
        self.elements.get(index)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Bytes> + ExactSizeIterator {
        self.elements.iter()
    }

    /// The elements from `start` on.
    pub(crate) fn from(&self, start: usize) -> impl Iterator<Item = &Bytes> {
        self.elements.range(start..)
    }

    /// Whether an element of this size fits.
    pub(crate) fn has_capacity(&self, len_bytes: usize) -> bool {
        self.len() < LEN_MAX && self.len_bytes + len_bytes <= LEN_MAX_BYTES
    }

    /// Whether it is too large.
    pub(crate) fn overflows(&self) -> bool {
        self.len() > LEN_MAX || (self.len_bytes > LEN_MAX_BYTES && self.len() > 1)
    }

    /// The digest of the elements.
    pub(crate) fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// The digest, computed from all elements.
    pub(crate) fn count_sequence(&self) -> Sequence {
        let mut sequence = Sequence::default();
        self.elements.iter().for_each(|element| sequence.push(End::Right, ElementDigest::of(element)));
        sequence
    }

    /// Pushes an element. Returns its share of the digest.
    pub(crate) fn push(&mut self, end: End, element: Bytes) -> ElementDigest {
        let element_digest = ElementDigest::of(&element);
        self.sequence.push(end, element_digest);
        self.len_bytes += element.len();
        match end {
            End::Left => self.elements.push_front(element),
            End::Right => self.elements.push_back(element),
        }
        element_digest
    }

    /// Removes an element. Also returns its share of the digest.
    pub(crate) fn pop(&mut self, end: End) -> Option<(Bytes, ElementDigest)> {
        let element = match end {
            End::Left => self.elements.pop_front(),
            End::Right => self.elements.pop_back(),
        }?;
        self.len_bytes -= element.len();
        let element_digest = ElementDigest::of(&element);
        self.sequence.pop(end, element_digest);
        Some((element, element_digest))
    }

    /// Replaces the element at `index`, which must exist. Returns the old one.
    pub(crate) fn replace(&mut self, index: usize, element: Bytes) -> Bytes {
        self.len_bytes += element.len();
        let old = std::mem::replace(&mut self.elements[index], element);
        self.len_bytes -= old.len();
        self.sequence.replace(index, ElementDigest::of(&old), ElementDigest::of(&self.elements[index]));
        old
    }

    pub(crate) fn insert(&mut self, index: usize, element: Bytes) {
        self.len_bytes += element.len();
        self.elements.insert(index, element);
        self.sequence = self.count_sequence();
    }

    /// Removes the elements for which `goes` returns true, and passes them to `each`.
    pub(crate) fn remove(&mut self, mut goes: impl FnMut(usize) -> bool, mut each: impl FnMut(usize, Bytes)) {
        let mut index = 0;
        self.elements.retain_mut(|element| {
            let stays = !goes(index);
            if !stays {
                self.len_bytes -= element.len();
                each(index, std::mem::take(element));
            }
            index += 1;
            stays
        });
        self.sequence = self.count_sequence();
    }

    /// Appends all elements.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        // No encoded length takes more than five bytes.
        out.reserve(self.len_bytes + 5 * self.len());
        self.elements.iter().for_each(|element| out.put_bytes(element));
    }

    /// Reads elements up to the end of `input`.
    pub(crate) fn read(input: &mut Reader) -> Result<Chunk, DecodeError> {
        let mut chunk = Chunk::default();
        while input.remaining() > 0 {
            chunk.push(End::Right, Bytes::copy_from_slice(&input.bytes()?));
        }
        Ok(chunk)
    }

    /// Splits off the upper half.
    pub(crate) fn split(&mut self) -> Chunk {
        let elements = self.elements.split_off(self.len() / 2);
        let len_bytes = elements.iter().map(Bytes::len).sum();
        self.len_bytes -= len_bytes;
        self.sequence = self.count_sequence();
        let mut upper = Chunk { elements, len_bytes, sequence: Sequence::default() };
        upper.sequence = upper.count_sequence();
        upper
    }
}
