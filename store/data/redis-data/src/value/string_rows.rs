//! The rows of a long string. Each holds one segment, so that `SETBIT` does not write the whole
//! string.
//!
//! **Invariant:** there is a state for each segment of the string. Rows beyond its end are ignored.

use crate::collections::dirty_set::DirtySet;
use crate::collections::incarnation::Incarnation;
use std::ops::Range;

pub(super) const SEGMENT_BYTES: usize = 16 << 10;
/// A shorter string is in the row of its key.
pub(super) const SEGMENTED_MIN_BYTES: usize = 8 * SEGMENT_BYTES;

#[derive(Clone, Debug)]
pub(super) struct StringRows {
    pub incarnation: Incarnation,
    dirty_set: DirtySet,
    count: usize,
    /// How many segments differ from their rows.
    changed: usize,
}

impl StringRows {
    /// For a string of this length that has no rows yet.
    pub fn new(incarnation: Incarnation, len_bytes: usize) -> StringRows {
        let mut rows =
            StringRows { incarnation, dirty_set: DirtySet::default(), count: 0, changed: 0 };
        rows.on_changed(0..len_bytes, len_bytes);
        rows
    }

    pub fn unwritten_len_bytes(&self) -> usize {
        self.changed * SEGMENT_BYTES
    }

    pub fn left(&self) -> usize {
        self.dirty_set.left()
    }

    pub fn is_changed(&self, segment: usize) -> bool {
        segment < self.count && self.dirty_set.is_changed(segment)
    }

    /// These bytes have changed, and the string has this length now.
    pub fn on_changed(&mut self, bytes: Range<usize>, len_bytes: usize) {
        let count = len_bytes.div_ceil(SEGMENT_BYTES);
        for new in self.count..count {
            self.dirty_set.push(new);
            self.changed += 1;
        }
        for last in (count..self.count).rev() {
            self.changed -= usize::from(self.dirty_set.is_changed(last));
            self.dirty_set.take(last, last, &[]);
        }
        drop(self.dirty_set.take_gone());
        self.count = count;
        for segment in bytes.start / SEGMENT_BYTES..bytes.end.div_ceil(SEGMENT_BYTES).min(count) {
            self.touch(segment);
        }
    }

    fn touch(&mut self, segment: usize) {
        self.changed += usize::from(!self.dirty_set.is_changed(segment));
        self.dirty_set.touch(segment);
    }

    pub fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.dirty_set.turn(self.count, generation);
        while *capacity > 0
            && let Some(segment) = self.dirty_set.first_left()
        {
            *capacity = capacity.saturating_sub(super::weight(SEGMENT_BYTES));
            self.touch(segment);
        }
    }

    pub fn save(&mut self, generation: u64, mut write: impl FnMut(usize)) {
        self.dirty_set.turn(self.count, generation);
        self.dirty_set.save(|segment| {
            write(segment);
            true
        });
        self.changed = 0;
    }

    /// As [`DirtySet::settle`]. Returns whether all segments had changed.
    pub fn settle(&mut self, generation: u64, are_old: bool) -> bool {
        self.dirty_set.settle(self.count, generation, are_old);
        std::mem::take(&mut self.changed) == self.count
    }
}
