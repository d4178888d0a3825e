//! Lists: ordered elements, with fast access to both ends.
//!
//! A short list is packed as entries. A long one has many such runs, its [`Chunks`]. Replies do not
//! depend on the form.

use super::chunk::{Chunk, LEN_MAX_BYTES};
use super::chunks::Chunks;
use super::compact::{compact, expand};
use super::packed::{Element, Entries, Varint, Walk};
use super::{Editor, Form, Large, Recorder, Value};
use bytes::Bytes;
use quorate_types::codec::Write;
use std::ops::Range;

/// The most elements of a short list.
const SHORT_MAX: usize = 256;
/// Redis packs a list of up to this size,
const LISTPACK_LEN_MAX_BYTES: usize = 8192;
/// and needs this much beside each element.
const LISTPACK_FRAME_BYTES: usize = 2;

/// An end of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

/// Elements in order.
#[derive(Clone, Copy, Debug)]
pub struct List<'a>(Layout<'a>);

#[derive(Clone, Copy, Debug)]
enum Layout<'a> {
    Short(&'a [u8]),
    Long(&'a Chunks),
}

/// The data that a change of a long list replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// This number of elements was added at this end.
    Shorter(End, usize),
    /// These entries were removed from this end, the outermost first.
    Longer(End, Vec<u8>),
    /// The same for whole chunks.
    Chunks(End, Vec<Chunk>),
    /// The old element at this position.
    Element(usize, Box<[u8]>),
    /// An element was inserted at this position.
    Without(usize),
    /// These elements were removed from these positions, in ascending order.
    With(Vec<(usize, Bytes)>),
}

pub(super) fn is_valid(content: &[u8]) -> bool {
    Entries(content).count_whole().is_some_and(|count| count <= SHORT_MAX)
}

impl<'a> List<'a> {
    pub(super) fn short(content: &'a [u8]) -> List<'a> {
        List(Layout::Short(content))
    }

    pub(super) fn long(chunks: &'a Chunks) -> List<'a> {
        List(Layout::Long(chunks))
    }

    /// How many elements.
    #[must_use]
    pub fn len(self) -> usize {
        match self.0 {
            Layout::Short(content) => Entries(content).count(),
            Layout::Long(chunks) => chunks.len(),
        }
    }

    pub(super) fn memory_bytes(self) -> usize {
        match self.0 {
            Layout::Short(content) => content.len(),
            Layout::Long(chunks) => chunks.memory_bytes(),
        }
    }

    /// Whether it is empty. This never happens to the value of a key.
    #[must_use]
    pub fn is_empty(self) -> bool {
        if let Layout::Short(content) = self.0 { content.is_empty() } else { self.len() == 0 }
    }

    /// The element at `index`.
    #[must_use]
    pub fn at(self, index: usize) -> Option<Element<'a>> {
        self.range(index, 1).next()
    }

    /// All elements, left to right.
    pub fn iter(self) -> impl Iterator<Item = Element<'a>> + use<'a> {
        self.range(0, usize::MAX)
    }

    /// All elements, the one at `end` first.
    pub fn iter_from(self, end: End) -> Box<dyn Iterator<Item = Element<'a>> + 'a> {
        if end == End::Left {
            return Box::new(self.iter());
        }
        let stored = match self.0 {
            Layout::Short(content) => Walk::Packed(Entries(content).reversed()),
            Layout::Long(chunks) => {
                Walk::Large(chunks.iter().rev().flat_map(|chunk| chunk.iter().reversed()))
            }
        };
        Box::new(stored.map(expand))
    }

    /// Up to `len` elements from `start` on.
    pub fn range(self, start: usize, len: usize) -> impl Iterator<Item = Element<'a>> + use<'a> {
        let all = match self.0 {
            Layout::Short(content) => Walk::Packed(Entries(content).skip(start)),
            Layout::Long(chunks) => Walk::Large(chunks.from(start)),
        };
        all.take(len).map(expand)
    }

    /// The most elements that are read to find the encoding.
    pub(crate) const MEASURED_MAX: usize = LISTPACK_LEN_MAX_BYTES / LISTPACK_FRAME_BYTES + 1;

    pub(super) fn encoding(self) -> &'static str {
        let mut sizes = self.iter().scan(0, |sum, element| {
            *sum += LISTPACK_FRAME_BYTES + element.len();
            Some(*sum)
        });
        if sizes.all(|sum| sum <= LISTPACK_LEN_MAX_BYTES) { "listpack" } else { "quicklist" }
    }
}

fn chunks<'a>(editor: &'a mut Editor<'_>) -> (&'a mut Chunks, &'a mut dyn Recorder) {
    let (Large::List(chunks), recorder) = editor.large() else {
        unreachable!("the value is a list")
    };
    (chunks, recorder)
}

/// Changes a short list to the long form, unless `count` more elements with these bytes fit.
/// Returns whether it is still short.
fn stays_short(editor: &mut Editor<'_>, count: usize, values: &[Bytes]) -> bool {
    let Some((_, content)) = editor.packed() else { return false };
    let len_bytes = content.len() + values.iter().map(Bytes::len).sum::<usize>();
    let fits = Entries(content).count() + count <= SHORT_MAX && len_bytes <= LEN_MAX_BYTES;
    if !fits {
        editor.spread(|old, recorder| {
            let Value::List(list) = old else { unreachable!("the value is a list") };
            let mut chunks = Chunks::new(recorder.new_incarnation());
            list.iter()
                .for_each(|element| compact(&element, |stored| chunks.push(End::Right, stored)));
            Large::List(Box::new(chunks))
        });
    }
    fits
}

/// Replaces the elements of a short list at these positions with `value`, or with nothing.
fn splice(editor: &mut Editor<'_>, positions: Range<usize>, value: Option<&[u8]>) {
    let (_, content) = editor.packed().expect("the list is short");
    let range = if positions.start >= SHORT_MAX {
        content.len()..content.len()
    } else {
        Entries(content).offsets(positions)
    };
    match value {
        Some(value) => {
            compact(value, |stored| {
                editor.splice(Form::List, range, &[&Varint::len_of(stored), stored]);
            });
        }
        None => editor.splice(Form::List, range, &[]),
    }
}

/// Pushes `values`, one after the other.
pub(crate) fn push(editor: &mut Editor<'_>, end: End, values: &[Bytes]) {
    if stays_short(editor, values.len(), values) {
        let at = if end == End::Left { 0 } else { SHORT_MAX };
        return values.iter().for_each(|value| splice(editor, at..at, Some(value)));
    }
    let (chunks, recorder) = chunks(editor);
    values.iter().for_each(|value| compact(value, |stored| chunks.push(end, stored)));
    recorder.record(super::Before::List(Before::Shorter(end, values.len())));
}

/// Removes up to `count` elements from an end.
pub(crate) fn pop(editor: &mut Editor<'_>, end: End, count: usize) {
    if count == 0 {
        return;
    }
    if let Some((_, content)) = editor.packed() {
        let start =
            if end == End::Left { 0 } else { Entries(content).count().saturating_sub(count) };
        return splice(editor, start..start.saturating_add(count), None);
    }
    let (chunks, recorder) = chunks(editor);
    let whole = chunks.pop_chunks(end, count);
    let count = count - whole.iter().map(Chunk::len).sum::<usize>();
    if !whole.is_empty() {
        recorder.record(super::Before::List(Before::Chunks(end, whole)));
    }
    let mut gone = Vec::new();
    let is_recorded = recorder.is_recorded();
    chunks.pop(end, count, |element| {
        if is_recorded {
            gone.put_bytes(element);
        }
    });
    recorder.record(super::Before::List(Before::Longer(end, gone)));
}

/// Replaces the element at `index`, which must exist.
pub(crate) fn set(editor: &mut Editor<'_>, index: usize, value: &Bytes) {
    if stays_short(editor, 0, std::slice::from_ref(value)) {
        return splice(editor, index..index + 1, Some(value));
    }
    let (chunks, recorder) = chunks(editor);
    recorder.record(super::Before::List(Before::Element(
        index,
        compact(value, |stored| chunks.replace(index, stored)),
    )));
}

/// Inserts `value` before the element at `index`, or at the end.
pub(crate) fn insert(editor: &mut Editor<'_>, index: usize, value: &Bytes) {
    if stays_short(editor, 1, std::slice::from_ref(value)) {
        return splice(editor, index..index, Some(value));
    }
    let (chunks, recorder) = chunks(editor);
    let index = index.min(chunks.len());
    chunks.insert([(index, compact(value, Bytes::copy_from_slice))]);
    recorder.record(super::Before::List(Before::Without(index)));
}

/// Removes the elements at `indices`, in ascending order.
pub(crate) fn remove(editor: &mut Editor<'_>, indices: &[usize]) {
    if editor.packed().is_some() {
        return indices
            .iter()
            .rev()
            .for_each(|index| splice(editor, *index..index.saturating_add(1), None));
    }
    let (chunks, recorder) = chunks(editor);
    recorder.record(super::Before::List(Before::With(chunks.remove(indices))));
}

/// Undoes the last change of a long list.
pub(super) fn restore(chunks: &mut Chunks, before: Before) {
    match before {
        Before::Shorter(end, count) => chunks.pop(end, count, |_| ()),
        Before::Longer(end, gone) => {
            Entries(&gone).reversed().for_each(|element| chunks.push(end, element));
        }
        Before::Chunks(end, gone) => {
            gone.into_iter().rev().for_each(|chunk| chunks.push_chunk(end, chunk));
        }
        Before::Element(index, element) => drop(chunks.replace(index, &element)),
        Before::Without(index) => drop(chunks.remove(&[index])),
        Before::With(gone) => chunks.insert(gone),
    }
}
