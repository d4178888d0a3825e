//! A long list in chunks, so that a change only touches nearby elements, in memory and in rows.
//!
//! Each chunk has a number. Numbers increase from left to right, with large gaps. A chunk keeps its
//! number when other chunks change, so its row does not move. If a chunk is split, the new half
//! gets a number from the gap.
//!
//! **Invariant:** no chunk is empty.

use super::End;
use super::chunk::Chunk;
use super::digest::{ElementDigest, Sequence};
use super::parts::{Parts, PutRow};
use crate::collections::incarnation::Incarnation;
use bytes::Bytes;
use quorate_types::codec::DecodeError;
use std::collections::VecDeque;

/// The number of the first chunk, in the middle of the range.
const FIRST: u64 = 1 << 63;
/// The distance between chunks that are added at an end. This allows 2^43 of them.
const STEP: u64 = 1 << 20;

#[derive(Clone, Debug)]
struct Numbered {
    number: u64,
    chunk: Chunk,
    /// Whether it must be written.
    is_changed: bool,
    /// Whether it may have a row.
    is_stored: bool,
    /// Whether its row is in the generation before the newest.
    is_left: bool,
}

impl Numbered {
    fn new(number: u64, chunk: Chunk) -> Numbered {
        Numbered { number, chunk, is_changed: true, is_stored: false, is_left: false }
    }
}

/// The chunks of a list, left to right.
#[derive(Clone, Debug)]
pub(crate) struct Chunks {
    incarnation: Incarnation,
    all: VecDeque<Numbered>,
    len: usize,
    /// The total size of all chunks.
    len_bytes: usize,
    /// The digest of all elements.
    sequence: Sequence,
    /// Numbers of deleted chunks that may have rows.
    gone: Vec<u64>,
    /// The newest generation with a row.
    generation: u64,
}

impl Chunks {
    pub(crate) fn new(incarnation: Incarnation) -> Chunks {
        Chunks {
            incarnation,
            all: VecDeque::new(),
            len: 0,
            len_bytes: 0,
            sequence: Sequence::default(),
            gone: Vec::new(),
            generation: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The memory of the list. The allocator rounds each chunk up by an eighth, on average.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Chunks>()
            + (self.all.len() + 2) * size_of::<Numbered>() * 3 / 2
            + self.len_bytes * 9 / 8
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Chunk> {
        self.all.iter().map(|numbered| &numbered.chunk)
    }

    /// Finds the chunk with the element at `index`, which must exist, and the position within the
    /// chunk.
    fn find(&self, index: usize) -> (usize, usize) {
        let (mut at, mut start) =
            if index < self.len / 2 { (0, 0) } else { (self.all.len(), self.len) };
        while index < start {
            at -= 1;
            start -= self.all[at].chunk.len();
        }
        while index >= start + self.all[at].chunk.len() {
            start += self.all[at].chunk.len();
            at += 1;
        }
        (at, index - start)
    }

    /// The elements from `start` on.
    pub(crate) fn from(&self, start: usize) -> impl Iterator<Item = &[u8]> {
        let (at, offset) = if start < self.len { self.find(start) } else { (self.all.len(), 0) };
        self.all.range(at..).flat_map(|numbered| numbered.chunk.iter()).skip(offset)
    }

    /// The position of the chunk at an end.
    fn outermost(&self, end: End) -> Option<usize> {
        self.all.len().checked_sub(1).map(|last| if end == End::Left { 0 } else { last })
    }

    pub(crate) fn push(&mut self, end: End, element: &[u8]) {
        let outermost = self.outermost(end).map(|at| &self.all[at]);
        if !outermost.is_some_and(|numbered| numbered.chunk.has_capacity(element.len())) {
            self.push_chunk(end, Chunk::default());
        }
        let at = self.outermost(end).expect("there is a chunk");
        let Numbered { chunk, is_changed, .. } = &mut self.all[at];
        self.len_bytes -= chunk.len_bytes();
        self.sequence.push(end, chunk.push(end, element));
        self.len += 1;
        self.len_bytes += chunk.len_bytes();
        *is_changed = true;
    }

    pub(super) fn push_chunk(&mut self, end: End, chunk: Chunk) {
        let next = |at: usize| {
            if end == End::Left { self.all[at].number - STEP } else { self.all[at].number + STEP }
        };
        let number = self.outermost(end).map_or(FIRST, next);
        self.len += chunk.len();
        self.len_bytes += chunk.len_bytes();
        if end == End::Left {
            let rest = std::mem::replace(&mut self.sequence, chunk.sequence());
            self.sequence.append(rest);
            self.all.push_front(Numbered::new(number, chunk));
        } else {
            self.sequence.append(chunk.sequence());
            self.all.push_back(Numbered::new(number, chunk));
        }
    }

    /// Removes the chunks that lie within `count` elements of an end, without reading them. Returns
    /// the outermost first.
    pub(super) fn pop_chunks(&mut self, end: End, mut count: usize) -> Vec<Chunk> {
        let mut gone = Vec::new();
        // The new digest takes a step for each chunk that stays.
        if count < self.all.len() {
            return gone;
        }
        while let Some(at) = self.outermost(end).filter(|at| self.all[*at].chunk.len() <= count) {
            let chunk = std::mem::take(&mut self.all[at].chunk);
            count -= chunk.len();
            self.len -= chunk.len();
            gone.push(chunk);
            self.drop_empty(at);
        }
        self.put_together();
        gone
    }

    /// Removes up to `count` elements. `each` gets them, the outermost first.
    pub(crate) fn pop(&mut self, end: End, mut count: usize, mut each: impl FnMut(&[u8])) {
        while let Some(at) = self.outermost(end).filter(|_| count > 0) {
            let Numbered { chunk, is_changed, .. } = &mut self.all[at];
            let taken = count.min(chunk.len());
            self.len_bytes -= chunk.len_bytes();
            chunk.pop(end, taken, |element, digest| {
                self.sequence.pop(end, digest);
                each(element);
            });
            self.len_bytes += chunk.len_bytes();
            self.len -= taken;
            count -= taken;
            *is_changed = true;
            if chunk.len() == 0 {
                self.drop_empty(at);
            }
        }
    }

    fn drop_empty(&mut self, at: usize) {
        let empty = self.all.remove(at).expect("there is a chunk at this position");
        self.gone.extend(empty.is_stored.then_some(empty.number));
        if self.all.len() < self.all.capacity() / 4 {
            self.all.shrink_to(2 * self.all.len());
        }
    }

    /// Replaces the element at `index`, which must exist. Returns the old one.
    pub(crate) fn replace(&mut self, index: usize, element: &[u8]) -> Box<[u8]> {
        let (at, offset) = self.find(index);
        let Numbered { chunk, is_changed, .. } = &mut self.all[at];
        self.len_bytes -= chunk.len_bytes();
        let old = chunk.replace(offset, element);
        self.len_bytes += chunk.len_bytes();
        *is_changed = true;
        self.sequence.replace(index, ElementDigest::of(&old), ElementDigest::of(element));
        self.split(at);
        old
    }

    /// Inserts elements at their final positions, in ascending order.
    pub(crate) fn insert(&mut self, elements: impl IntoIterator<Item = (usize, Bytes)>) {
        let mut at = 0;
        let mut start = 0;
        for (index, element) in elements {
            if self.all.is_empty() {
                self.all.push_back(Numbered::new(FIRST, Chunk::default()));
            }
            while index > start + self.all[at].chunk.len() {
                start += self.all[at].chunk.len();
                at += 1;
            }
            let into = &mut self.all[at];
            into.chunk.insert(index - start, &element);
            into.is_changed = true;
            self.len += 1;
            self.split(at);
        }
        self.put_together();
    }

    /// Computes digest and size of all elements from those of the chunks.
    fn put_together(&mut self) {
        self.len_bytes = self.all.iter().map(|numbered| numbered.chunk.len_bytes()).sum();
        self.sequence = Sequence::default();
        self.all.iter().for_each(|numbered| self.sequence.append(numbered.chunk.sequence()));
    }

    pub(crate) fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// The digest, computed from all elements.
    pub(crate) fn count_sequence(&self) -> Sequence {
        assert_eq!(self.len_bytes, self.iter().map(Chunk::len_bytes).sum::<usize>());
        Sequence::of(self.from(0))
    }

    /// Splits a chunk until no part is too large.
    fn split(&mut self, at: usize) {
        if !self.all[at].chunk.overflows() {
            return;
        }
        let number = self.all[at].number;
        let next = self.all.get(at + 1).map_or(number + 2 * STEP, |next| next.number);
        let upper = self.all[at].chunk.split();
        self.all.insert(at + 1, Numbered::new(number + (next - number) / 2, upper));
        if next - number < 2 {
            self.renumber();
        }
        self.split(at + 1);
        self.split(at);
    }

    /// Creates new gaps when one is used up.
    fn renumber(&mut self) {
        let start = FIRST - self.all.len() as u64 / 2 * STEP;
        for (numbered, number) in self.all.iter_mut().zip((start..).step_by(STEP as usize)) {
            self.gone.extend(numbered.is_stored.then_some(numbered.number));
            numbered.number = number;
            numbered.is_changed = true;
            numbered.is_stored = false;
        }
    }

    /// Removes the elements at `indices`, in ascending order. Returns them with their positions.
    pub(crate) fn remove(&mut self, indices: &[usize]) -> Vec<(usize, Bytes)> {
        let mut gone = Vec::with_capacity(indices.len());
        let mut next = indices.iter().copied().peekable();
        let mut at = 0;
        let mut start = 0;
        while let (Some(index), Some(numbered)) = (next.peek(), self.all.get_mut(at)) {
            let end = start + numbered.chunk.len();
            if *index < end {
                numbered.is_changed = true;
                numbered.chunk.retain(|offset, element| {
                    let index = next.next_if_eq(&(start + offset));
                    gone.extend(index.map(|index| (index, Bytes::copy_from_slice(element))));
                    index.is_none()
                });
            }
            start = end;
            if numbered.chunk.len() == 0 { self.drop_empty(at) } else { at += 1 }
        }
        self.len -= gone.len();
        self.put_together();
        gone
    }
}

fn number(name: &[u8]) -> Option<u64> {
    name.try_into().ok().map(u64::from_be_bytes)
}

impl Chunks {
    /// Starts a generation, if it is new.
    fn turn(&mut self, generation: u64) {
        if self.generation != generation {
            self.generation = generation;
            self.all
                .iter_mut()
                .for_each(|numbered| numbered.is_left = numbered.is_stored && !numbered.is_changed);
        }
    }
}

impl Parts for Chunks {
    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn renew(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        self.gone.clear();
        for one in &mut self.all {
            one.is_changed = true;
            one.is_stored = false;
            one.is_left = false;
        }
    }

    fn left(&self) -> usize {
        self.all.iter().filter(|numbered| numbered.is_left).count()
    }

    fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.turn(generation);
        for one in self.all.iter_mut().filter(|numbered| numbered.is_left) {
            if *capacity == 0 {
                return;
            }
            *capacity =
                capacity.saturating_sub(one.chunk.len() + super::weight(one.chunk.len_bytes()));
            one.is_changed = true;
            one.is_left = false;
        }
    }

    fn save(&mut self, generation: u64, row: &mut PutRow<'_>) {
        self.turn(generation);
        self.gone.drain(..).for_each(|number| row(&number.to_be_bytes(), None));
        for one in self.all.iter_mut().filter(|numbered| numbered.is_changed) {
            row(&one.number.to_be_bytes(), Some(one.chunk.entries()));
            one.is_changed = false;
            one.is_stored = true;
            one.is_left = false;
        }
    }

    fn has(&self, name: &[u8]) -> bool {
        number(name).is_some_and(|number| {
            self.all.binary_search_by_key(&number, |numbered| numbered.number).is_ok()
        })
    }

    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError> {
        for (name, row) in rows {
            // No list has so many pushes that the numbers reach an end.
            let number = number(name).filter(|number| number.abs_diff(FIRST) < FIRST / 2);
            let number = number.ok_or(DecodeError::Invalid { field: "number" })?;
            let Err(at) = self.all.binary_search_by_key(&number, |numbered| numbered.number) else {
                continue;
            };
            let chunk = Chunk::of(row)?;
            if chunk.len() == 0 {
                return Err(DecodeError::Truncated);
            }
            self.len += chunk.len();
            self.all.insert(at, Numbered::new(number, chunk));
        }
        Ok(())
    }

    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError> {
        self.generation = generation;
        for one in &mut self.all {
            one.is_changed = false;
            one.is_stored = true;
            one.is_left = are_old;
        }
        self.put_together();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Chunks, ElementDigest, End, Incarnation, Parts, Sequence};
    use bytes::Bytes;
    use proptest::prelude::*;

    fn element(number: usize) -> Bytes {
        // Some are so long that a chunk holds few of them.
        Bytes::from(vec![
            b'0' + (number % 10) as u8;
            if number.is_multiple_of(50) { 6000 } else { number }
        ])
    }

    /// Saves the rows as a table would.
    fn save(chunks: &mut Chunks, rows: &mut std::collections::BTreeMap<Vec<u8>, Bytes>) {
        chunks.save(0, &mut |name, row| match row {
            Some(row) => drop(rows.insert(name.to_vec(), Bytes::copy_from_slice(row))),
            None => drop(rows.remove(name)),
        });
    }

    fn check(chunks: &Chunks, model: &[Bytes]) {
        assert_eq!(chunks.len(), model.len());
        let mut sequence = Sequence::default();
        model.iter().for_each(|element| sequence.push(End::Right, ElementDigest::of(element)));
        assert_eq!(chunks.sequence(), sequence);
        assert_eq!(chunks.count_sequence(), sequence);
        assert!(chunks.iter().flat_map(|chunk| chunk.iter()).eq(model));
        assert!(chunks.all.iter().all(|numbered| (1..=128).contains(&numbered.chunk.len())));
        assert!(chunks.all.iter().is_sorted_by(|previous, next| previous.number < next.number));
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(60))]
        #[test]
        fn chunks_are_a_vector(steps in prop::collection::vec((0..8u8, 0..200usize), 1..60)) {
            let mut chunks = Chunks::new(Incarnation(0));
            let mut model = Vec::new();
            let mut rows = std::collections::BTreeMap::new();
            for (kind, number) in steps {
                let index = number % model.len().max(1);
                match kind {
                    0 | 1 => for number in 0..number {
                        chunks.push(End::Right, &element(number));
                        model.push(element(number));
                    },
                    2 => {
                        chunks.push(End::Left, &element(number));
                        model.insert(0, element(number));
                    }
                    3 => chunks.pop(End::Left, number, |element| assert_eq!(element, model.remove(0))),
                    4 => chunks.pop(End::Right, number % 3, |element| assert_eq!(element, model.pop().unwrap())),
                    5 if !model.is_empty() => {
                        chunks.insert([(index, element(number))]);
                        model.insert(index, element(number));
                    }
                    6 if !model.is_empty() => {
                        prop_assert_eq!(&*chunks.replace(index, &element(number)), &model[index][..]);
                        model[index] = element(number);
                    }
                    7 => {
                        let indices: Vec<usize> = (0..model.len()).skip(index).step_by(3).collect();
                        let gone = chunks.remove(&indices);
                        prop_assert!(gone.iter().eq(&indices.iter().map(|at| (*at, model[*at].clone())).collect::<Vec<_>>()));
                        if number % 2 == 0 {
                            chunks.insert(gone);
                        } else {
                            indices.iter().rev().for_each(|at| drop(model.remove(*at)));
                        }
                    }
                    _ => save(&mut chunks, &mut rows),
                }
                check(&chunks, &model);
                prop_assert_eq!(chunks.from(index).next(), model.get(index).map(|element| &element[..]));
                prop_assert!(chunks.from(index).eq(model.iter().skip(index)));
            }
            save(&mut chunks, &mut rows);
            let mut loaded = Chunks::new(Incarnation(0));
            let rows: Vec<(Bytes, Bytes)> = rows.into_iter().rev().map(|(name, row)| (name.into(), row)).collect();
            loaded.load(&rows.iter().map(|(name, row)| (name, row)).collect::<Vec<_>>()).unwrap();
            loaded.end_load(0, false).unwrap();
            check(&loaded, &model);
        }
    }

    #[test]
    fn a_gap_that_is_used_up_is_made_again() {
        let mut chunks = Chunks::new(Incarnation(0));
        let mut rows = std::collections::BTreeMap::new();
        (0..500).for_each(|number| chunks.push(End::Right, &Bytes::from(number.to_string())));
        let mut model: Vec<Bytes> = chunks.from(0).map(Bytes::copy_from_slice).collect();
        for number in 0..4000 {
            chunks.insert([(200, Bytes::from(number.to_string()))]);
            model.insert(200, Bytes::from(number.to_string()));
            if number % 500 == 0 {
                save(&mut chunks, &mut rows);
            }
        }
        check(&chunks, &model);
        save(&mut chunks, &mut rows);
        assert_eq!(rows.len(), chunks.all.len(), "rows under old numbers are gone");
    }
}
