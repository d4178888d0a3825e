//! Runs of bytes that hold several elements, each after its length.
//!
//! ```text
//! entry   length (varint) | bytes
//! ```

use bytes::Bytes;
use std::ops::{Deref, Range};

/// A longer string, or field with its value, has an allocation of its own, which replies share.
pub(crate) const PACKED_LEN_MAX_BYTES: usize = 1024;

/// The memory that the allocator uses for this many bytes: it has four sizes between two powers of
/// two.
#[must_use]
pub fn allocated_bytes(len_bytes: usize) -> usize {
    const STEP_MIN_BYTES: usize = 16;
    const STEP_MAX_BYTES: usize = 4096;
    len_bytes
        .next_multiple_of((len_bytes.next_power_of_two() / 8).clamp(STEP_MIN_BYTES, STEP_MAX_BYTES))
}

/// A string, a field or the value of a field.
#[derive(Clone, Copy, Debug)]
pub enum Element<'a> {
    /// At most 1 KiB, among other data.
    Packed(&'a [u8]),
    /// Any length.
    Shared(&'a Bytes),
    /// It is stored in binary.
    Number(Digits),
}

/// The decimal digits of a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Digits {
    bytes: [u8; 20],
    start: u8,
}

impl Digits {
    pub(super) fn of(mut number: u64) -> Digits {
        let mut digits = Digits { bytes: [0; 20], start: 20 };
        while number > 0 {
            digits.start -= 1;
            digits.bytes[usize::from(digits.start)] = b'0' + (number % 10) as u8;
            number /= 10;
        }
        digits
    }
}

impl<'a> Element<'a> {
    /// The bytes of a string or of a name. These are never stored as numbers.
    ///
    /// # Panics
    /// For a number.
    #[inline]
    #[must_use]
    pub fn as_slice(self) -> &'a [u8] {
        match self {
            Element::Packed(bytes) => bytes,
            Element::Shared(bytes) => bytes,
            Element::Number(_) => unreachable!("only values are numbers"),
        }
    }

    /// The content. Only a short one is copied.
    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        match self {
            Element::Packed(_) | Element::Number(_) => Bytes::copy_from_slice(&self),
            Element::Shared(bytes) => bytes.clone(),
        }
    }
}

impl Deref for Element<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Element::Packed(bytes) => bytes,
            Element::Shared(bytes) => bytes,
            Element::Number(Digits { bytes, start }) => &bytes[usize::from(*start)..],
        }
    }
}

/// An encoded number: seven bits in each byte, the lowest first.
pub(super) struct Varint {
    bytes: [u8; 10],
    len: usize,
}

impl Varint {
    #[inline]
    pub(super) fn of(mut number: u64) -> Varint {
        let mut bytes = [0; 10];
        let mut len = 0;
        while number >= 0x80 {
            bytes[len] = number as u8 | 0x80;
            number >>= 7;
            len += 1;
        }
        bytes[len] = number as u8;
        Varint { bytes, len: len + 1 }
    }

    /// The length of `bytes`.
    #[inline]
    pub(super) fn len_of(bytes: &[u8]) -> Varint {
        Varint::of(bytes.len() as u64)
    }

    /// Reads a number from the start of `input`. `None` if there is no complete one.
    #[inline]
    pub(super) fn take(input: &mut &[u8]) -> Option<u64> {
        // Nearly all lengths have one byte.
        if let [first @ ..0x80, rest @ ..] = *input {
            *input = rest;
            return Some(*first as u64);
        }
        let (&first, mut rest) = input.split_first()?;
        let mut number = u64::from(first & 0x7f);
        let mut byte = first;
        let mut shift = 0;
        while byte >= 0x80 {
            byte = *rest.split_off_first()?;
            shift += 7;
            number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        }
        *input = rest;
        Some(number)
    }
}

impl Deref for Varint {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// The remaining entries. The iterator ends before an incomplete one.
#[derive(Clone, Debug)]
pub(super) struct Entries<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for Entries<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let mut input = self.0;
        let len = usize::try_from(Varint::take(&mut input)?).ok()?;
        let (entry, rest) = input.split_at_checked(len)?;
        self.0 = rest;
        Some(entry)
    }
}

impl<'a> Entries<'a> {
    /// The entries from the last to the first. Only the second one needs an allocation.
    pub(super) fn reversed(self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let last = self.clone().last();
        let others =
            std::iter::once_with(move || self.collect::<Vec<_>>().into_iter().rev().skip(1));
        last.into_iter().chain(others.flatten())
    }

    /// The bytes of the entries at these positions, as far as they exist.
    pub(super) fn offsets(mut self, positions: Range<usize>) -> Range<usize> {
        let len_bytes = self.0.len();
        let mut pass = |count| {
            self.by_ref().take(count).for_each(drop);
            len_bytes - self.0.len()
        };
        pass(positions.start)..pass(positions.len())
    }

    /// The bytes of the entry that equals `element`, or else the number of entries.
    pub(super) fn locate(mut self, element: &[u8]) -> Result<Range<usize>, usize> {
        let len_bytes = self.0.len();
        let mut count = 0usize;
        loop {
            let start = len_bytes - self.0.len();
            if is_same(self.next().ok_or(count)?, element) {
                return Ok(start..len_bytes - self.0.len());
            }
            count += 1;
        }
    }

    /// The number of entries, if all are complete.
    pub(super) fn count_whole(mut self) -> Option<usize> {
        let count = self.by_ref().count();
        self.0.is_empty().then_some(count)
    }
}

/// Compares two names. Those in one collection often differ only at their end.
#[inline]
pub(super) fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.last() == other.last() && one == other
}

/// Whether no name occurs twice.
pub(super) fn are_distinct<'a>(names: impl Iterator<Item = &'a [u8]>) -> bool {
    let mut names: Vec<_> = names.collect();
    names.sort_unstable();
    names.is_sorted_by(|previous, next| previous < next)
}

/// Replaces a range of `bytes` with the concatenation of `parts`, and keeps no spare capacity.
pub(super) fn splice(bytes: &mut Box<[u8]>, range: Range<usize>, parts: &[&[u8]]) {
    let old_len = bytes.len();
    let added = parts.iter().map(|part| part.len()).sum::<usize>();
    if added != range.len() {
        let mut edited = std::mem::take(bytes).into_vec();
        let len = old_len - range.len() + added;
        edited.reserve_exact(len.saturating_sub(old_len));
        edited.resize(len.max(old_len), 0);
        edited.copy_within(range.end..old_len, range.start + added);
        edited.truncate(len);
        *bytes = edited.into_boxed_slice();
    }
    let mut at = range.start;
    for part in parts {
        bytes[at..at + part.len()].copy_from_slice(part);
        at += part.len();
    }
}

/// Iterates over either form of a collection.
#[derive(Clone)]
pub(super) enum Walk<P, L> {
    Packed(P),
    Large(L),
}

impl<P: Iterator, L: Iterator<Item = P::Item>> Iterator for Walk<P, L> {
    type Item = P::Item;

    #[inline]
    fn next(&mut self) -> Option<P::Item> {
        crate::collections::read_counter::note_read();
        match self {
            Walk::Packed(packed) => packed.next(),
            Walk::Large(large) => large.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Walk::Packed(packed) => packed.size_hint(),
            Walk::Large(large) => large.size_hint(),
        }
    }
}

impl<P: DoubleEndedIterator, L: DoubleEndedIterator<Item = P::Item>> DoubleEndedIterator
    for Walk<P, L>
{
    #[inline]
    fn next_back(&mut self) -> Option<P::Item> {
        crate::collections::read_counter::note_read();
        match self {
            Walk::Packed(packed) => packed.next_back(),
            Walk::Large(large) => large.next_back(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Entries, Varint, allocated_bytes, splice};
    use proptest::prelude::*;

    #[test]
    fn sizes_are_those_of_the_allocator() {
        let sizes = [0, 1, 30, 36, 128, 129, 204, 1040, 1 << 20 | 1].map(allocated_bytes);
        assert_eq!(sizes, [0, 16, 32, 48, 128, 160, 224, 1280, (1 << 20) + 4096]);
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn entries_are_a_vector(steps in prop::collection::vec((0..9usize, 0..3usize, 0..300usize), 0..40)) {
            let mut bytes = Box::<[u8]>::default();
            let mut model = Vec::<Vec<u8>>::new();
            for (start, count, len) in steps {
                let element = vec![len as u8; len];
                let range = Entries(&bytes).offsets(start..start + count);
                splice(&mut bytes, range, &[&Varint::len_of(&element), &element]);
                model.splice(start.min(model.len())..(start + count).min(model.len()), [element]);
                prop_assert!(Entries(&bytes).eq(&model));
                prop_assert!(Entries(&bytes).reversed().eq(model.iter().rev()));
                prop_assert_eq!(Entries(&bytes).count_whole(), Some(model.len()));
                prop_assert_eq!(Entries(&bytes[..bytes.len() - 1]).count_whole().is_some(), model.last().is_some_and(Vec::is_empty));
            }
        }
    }
}
