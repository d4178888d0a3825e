//! Lists: ordered elements, with fast access to both ends.
//!
//! A short list is a single [`Chunk`], a long one has many. Replies do not depend on the form.

use super::chunk::Chunk;
use super::chunks::Chunks;
use super::digest::{ElementDigest, Sequence};
use super::parts::Parts;
use crate::incarnation::Incarnation;
use crate::read_counter::note_read;
use bytes::Bytes;
use quorate_types::codec::{DecodeError, Reader};

/// An end of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

/// Elements in order.
#[derive(Clone, Debug)]
pub struct List {
    form: Form,
}

#[derive(Clone, Debug)]
enum Form {
    Short(Chunk),
    Long(Box<Chunks>),
}

/// The data that a change of a [`List`] replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// This number of elements was added at this end.
    Shorter(End, usize),
    /// This element was removed from this end, if there was one.
    One(End, Option<Bytes>),
    /// These elements were removed from this end, the outermost first.
    Longer(End, Vec<Bytes>),
    /// The old element at this position.
    Element(usize, Bytes),
    /// An element was inserted at this position.
    Without(usize),
    /// These elements were removed from these positions, in ascending order.
    With(Vec<(usize, Bytes)>),
    /// The list had the short form.
    Short,
}

impl Default for List {
    fn default() -> List {
        List { form: Form::Short(Chunk::default()) }
    }
}

impl List {
    /// How many elements.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.form {
            Form::Short(chunk) => chunk.len(),
            Form::Long(chunks) => chunks.len(),
        }
    }

    /// About how much memory the elements need.
    pub(crate) fn memory_bytes(&self) -> usize {
        let len_bytes = match &self.form {
            Form::Short(chunk) => chunk.len_bytes(),
            Form::Long(chunks) => chunks.len_bytes(),
        };
        len_bytes + self.len() * size_of::<Bytes>()
    }

    /// Whether it is empty. This never happens to the value of a key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The element at `index`.
    #[must_use]
    pub fn at(&self, index: usize) -> Option<&Bytes> {
        match &self.form {
            Form::Short(chunk) => chunk.at(index),
            Form::Long(chunks) => chunks.at(index),
        }
    }

    /// All elements, left to right.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Bytes> {
        let (short, long) = match &self.form {
            Form::Short(chunk) => (Some(chunk), None),
            Form::Long(chunks) => (None, Some(chunks.iter())),
        };
        short.into_iter().chain(long.into_iter().flatten()).flat_map(Chunk::iter).inspect(|_| note_read())
    }

    /// All elements, the one at `end` first.
    pub fn iter_from(&self, end: End) -> impl Iterator<Item = &Bytes> {
        let mut all = self.iter();
        std::iter::from_fn(move || if end == End::Left { all.next() } else { all.next_back() })
    }

    /// Up to `len` elements from `start` on.
    pub fn range(&self, start: usize, len: usize) -> impl Iterator<Item = &Bytes> {
        let (short, long) = match &self.form {
            Form::Short(chunk) => (Some(chunk.from(start.min(chunk.len()))), None),
            Form::Long(chunks) => (None, Some(chunks.from(start))),
        };
        short.into_iter().flatten().chain(long.into_iter().flatten()).take(len).inspect(|_| note_read())
    }

    /// An empty list whose elements will be loaded from their own rows.
    pub(crate) fn in_parts(incarnation: Incarnation) -> List {
        List { form: Form::Long(Box::new(Chunks::new(incarnation))) }
    }

    /// Reads elements up to the end of `input`.
    pub(crate) fn read(input: &mut Reader) -> Result<List, DecodeError> {
        Ok(List { form: Form::Short(Chunk::read(input)?) })
    }

    fn push_one(&mut self, end: End, element: Bytes) {
        match &mut self.form {
            Form::Short(chunk) => {
                chunk.push(end, element);
            }
            Form::Long(chunks) => chunks.push(end, element),
        }
    }

    fn pop_one(&mut self, end: End) -> Option<Bytes> {
        match &mut self.form {
            Form::Short(chunk) => chunk.pop(end).map(|(element, _)| element),
            Form::Long(chunks) => chunks.pop(end),
        }
    }

    /// Pushes `values`, one after the other.
    pub(crate) fn push(&mut self, end: End, values: &[Bytes]) -> Before {
        values.iter().for_each(|value| self.push_one(end, Bytes::copy_from_slice(value)));
        Before::Shorter(end, values.len())
    }

    /// Removes up to `count` elements from an end.
    pub(crate) fn pop(&mut self, end: End, count: usize) -> Before {
        // The usual case needs no separate list.
        if count == 1 {
            return Before::One(end, self.pop_one(end));
        }
        Before::Longer(end, (0..count.min(self.len())).map_while(|_| self.pop_one(end)).collect())
    }

    /// Replaces the element at `index`, if there is one.
    pub(crate) fn set(&mut self, index: usize, value: &Bytes) -> Option<Before> {
        (index < self.len())
            .then(|| Before::Element(index, self.replace(index, Bytes::copy_from_slice(value))))
    }

    fn replace(&mut self, index: usize, element: Bytes) -> Bytes {
        match &mut self.form {
            Form::Short(chunk) => chunk.replace(index, element),
            Form::Long(chunks) => chunks.replace(index, element),
        }
    }

    /// Inserts `value` before the element at `index`, or at the end.
    pub(crate) fn insert(&mut self, index: usize, value: &Bytes) -> Before {
        let index = index.min(self.len());
        self.insert_all(vec![(index, Bytes::copy_from_slice(value))]);
        Before::Without(index)
    }

    /// Inserts elements at their final positions, in ascending order.
    fn insert_all(&mut self, elements: Vec<(usize, Bytes)>) {
        match &mut self.form {
            Form::Short(chunk) => {
                elements.into_iter().for_each(|(index, element)| chunk.insert(index, element));
            }
            Form::Long(chunks) => chunks.insert(elements),
        }
    }

    /// Removes the elements at `indices`, in ascending order.
    pub(crate) fn remove(&mut self, indices: &[usize]) -> Before {
        Before::With(match &mut self.form {
            Form::Short(chunk) => {
                let (mut gone, mut next) = (Vec::new(), indices.iter().peekable());
                let goes = |index| next.next_if_eq(&&index).is_some();
                chunk.remove(goes, |index, element| gone.push((index, element)));
                gone
            }
            Form::Long(chunks) => chunks.remove(indices),
        })
    }

    /// Whether the list needs the long form.
    pub(crate) fn overflows(&self) -> bool {
        matches!(&self.form, Form::Short(chunk) if chunk.overflows())
    }

    /// Changes to the long form.
    pub(crate) fn spread(&mut self, incarnation: Incarnation) -> Before {
        let mut chunks = Chunks::new(incarnation);
        while let Some(element) = self.pop_one(End::Left) {
            chunks.push(End::Right, element);
        }
        self.form = Form::Long(Box::new(chunks));
        Before::Short
    }

    /// The chunks, if they have their own rows.
    pub(crate) fn parts(&self) -> Option<&dyn Parts> {
        let Form::Long(chunks) = &self.form else { return None };
        Some(&**chunks)
    }

    /// As [`List::parts`].
    pub(crate) fn parts_mut(&mut self) -> Option<&mut dyn Parts> {
        let Form::Long(chunks) = &mut self.form else { return None };
        Some(&mut **chunks)
    }

    /// The digest of the content.
    pub(crate) fn digest(&self) -> u64 {
        match &self.form {
            Form::Short(chunk) => chunk.sequence().digest(),
            Form::Long(chunks) => chunks.sequence().digest(),
        }
    }

    /// The digest, computed from all elements.
    pub(crate) fn count_digest(&self) -> u64 {
        let mut sequence = Sequence::default();
        self.iter().for_each(|element| sequence.push(End::Right, ElementDigest::of(element)));
        sequence.digest()
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before) {
        match before {
            Before::Shorter(end, count) => (0..count).for_each(|_| drop(self.pop_one(end))),
            Before::One(end, gone) => gone.into_iter().for_each(|element| self.push_one(end, element)),
            Before::Longer(end, gone) => {
                gone.into_iter().rev().for_each(|element| self.push_one(end, element));
            }
            Before::Element(index, element) => drop(self.replace(index, element)),
            Before::Without(index) => drop(self.remove(&[index])),
            Before::With(gone) => self.insert_all(gone),
            Before::Short => {
                let mut chunk = Chunk::default();
                while let Some(element) = self.pop_one(End::Left) {
                    chunk.push(End::Right, element);
                }
                self.form = Form::Short(chunk);
            }
        }
    }
}
