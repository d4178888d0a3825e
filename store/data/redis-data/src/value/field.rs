//! A field of a hash, its packed form, and its expiry.

use super::packed::{Element, Entries, Varint};

/// The expiry of a key or field whose value is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expiry {
    /// Keep the expiry.
    Kept,
    /// Remove the expiry.
    Never,
    /// Milliseconds since 1970.
    At(i64),
}

impl Expiry {
    /// This time, or no expiry.
    pub(crate) fn of(at_ms: Option<i64>) -> Expiry {
        at_ms.map_or(Expiry::Never, Expiry::At)
    }

    /// The new expiry of something that had `old_ms`.
    pub(crate) fn after(self, old_ms: Option<i64>) -> Option<i64> {
        match self {
            Expiry::Kept => old_ms,
            Expiry::Never => None,
            Expiry::At(at_ms) => Some(at_ms),
        }
    }
}

/// A field of a hash.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    pub name: Element<'a>,
    pub value: Element<'a>,
    /// In milliseconds since 1970.
    pub expires_at_ms: Option<i64>,
}

impl<'a> Field<'a> {
    pub(super) fn new(name: &'a [u8], value: &'a [u8], expires_at_ms: Option<i64>) -> Field<'a> {
        Field { name: Element::Packed(name), value: Element::Packed(value), expires_at_ms }
    }

    /// Calls `work` with the parts of its packed form.
    pub(super) fn encode<T>(self, work: impl FnOnce(&[&[u8]]) -> T) -> T {
        let head = Varint::of(2 * self.name.len() as u64 + u64::from(self.expires_at_ms.is_some()));
        let expiry = self.expires_at_ms.map(i64::to_le_bytes);
        let expiry = expiry.as_ref().map_or(&[][..], |bytes| bytes);
        work(&[&head, &self.name, &Varint::len_of(&self.value), &self.value, expiry])
    }

    pub(super) fn is_expired(self, now_ms: i64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| now_ms > at_ms)
    }
}

/// The remaining packed fields. The iterator ends before an incomplete one.
#[derive(Clone)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for Fields<'a> {
    type Item = Field<'a>;

    #[inline]
    fn next(&mut self) -> Option<Field<'a>> {
        let mut input = self.0;
        let head = Varint::take(&mut input)?;
        let name = input.split_off(..usize::try_from(head / 2).ok()?)?;
        let mut entries = Entries(input);
        let value = entries.next()?;
        let (expires_at_ms, rest) = if head % 2 == 1 {
            entries
                .0
                .split_first_chunk()
                .map(|(at_ms, rest)| (Some(i64::from_le_bytes(*at_ms)), rest))?
        } else {
            (None, entries.0)
        };
        self.0 = rest;
        Some(Field::new(name, value, expires_at_ms))
    }
}
