//! Tracks which members differ from their rows on disk.
//!
//! A ranking on disk has one row for each member, and changes are written from time to time. Rows
//! are written in generations: while a new generation starts, rows of the previous one are
//! gradually written again, until it is no longer needed. Two flag bits (*marks*) in a member's
//! entry, which a change reads anyway, describe the state of its row. A list contains the members
//! to write, so that the cost of writing depends only on what changed. Before rows are written for
//! the first time, nothing is tracked: then all members are written.
//!
//! **Invariant:** once there are rows, a member whose row is missing or differs is marked and in
//! the list, a row without a member is in `gone`, and `left` members have their row in the
//! generation before the newest.

use super::Ranking;
use crate::score::Score;
use crate::slab::Slot;

/// The row is missing or differs.
const CHANGED: u8 = 1 << 7;
/// In addition to [`CHANGED`]: there may be a row.
const SAVED: u8 = 1 << 6;
/// The list is cleaned up when it is longer than this plus twice the number of members.
const LIST_SLACK: usize = 1024;

/// The marks of a member with a correct row in this generation. They alternate between generations.
fn kept(generation: u64) -> u8 {
    if generation.is_multiple_of(2) { SAVED } else { 0 }
}

/// The state of the rows.
#[derive(Clone, Default, Debug)]
pub(super) struct Rows {
    /// Whether there are any rows, so that changes are tracked.
    exist: bool,
    /// The newest generation with a row.
    generation: u64,
    /// Members whose row is in the previous generation.
    left: usize,
    /// The chunk of the slab where the search for these members continues.
    next_chunk: usize,
    /// Slots of members to write; some may be empty now.
    changed: Vec<u32>,
    gone: Vec<Vec<u8>>,
}

impl Rows {
    pub(super) fn memory_bytes(&self) -> usize {
        self.changed.capacity() * size_of::<u32>()
            + self.gone.capacity() * size_of::<Vec<u8>>()
            + self.gone.iter().map(Vec::capacity).sum::<usize>()
    }
}

impl Ranking {
    /// Whether rows were ever written, and must follow the members.
    #[must_use]
    pub fn has_rows(&self) -> bool {
        self.rows.exist
    }

    /// How many members [`Ranking::carry`] has yet to write again.
    #[must_use]
    pub fn left(&self) -> usize {
        self.rows.left
    }

    /// Tracks a new member.
    #[inline]
    pub(super) fn note_start(&mut self, slot: Slot) {
        if self.rows.exist {
            self.list(slot, CHANGED);
        }
    }

    /// Tracks a new score.
    #[inline]
    pub(super) fn note_change(&mut self, slot: Slot) {
        if self.rows.exist {
            self.rewrite(slot);
        }
    }

    /// Marks the row of a member to be written again.
    fn rewrite(&mut self, slot: Slot) {
        let marks = self.slab.marks(slot).expect("a member that changes is there");
        if marks & CHANGED == 0 {
            self.rows.left -= usize::from(marks != kept(self.rows.generation));
            self.list(slot, CHANGED | SAVED);
        }
    }

    fn list(&mut self, slot: Slot, marks: u8) {
        self.slab.set_marks(slot, marks);
        self.rows.changed.push(slot.0);
        if self.rows.changed.len() > 2 * self.len() + LIST_SLACK {
            self.clear_list();
        }
    }

    /// Tracks a removal.
    pub(super) fn note_end(&mut self, slot: Slot) {
        if !self.rows.exist {
            return;
        }
        let marks = self.slab.marks(slot).expect("a member that goes is there");
        if marks != CHANGED {
            self.rows.gone.push(self.slab.member(slot).to_vec());
        }
        if marks & CHANGED == 0 {
            self.rows.left -= usize::from(marks != kept(self.rows.generation));
        }
    }

    /// Tracks that a member moves to a new slot.
    pub(super) fn note_move(&mut self, old: Slot, new: Slot) {
        if !self.rows.exist {
            return;
        }
        let marks = self.slab.marks(old).expect("a member that moves is there");
        self.slab.set_marks(new, marks);
        if marks & CHANGED != 0 {
            self.rows.changed.push(new.0);
        } else if marks != kept(self.rows.generation) {
            // It may have moved to where the search has already passed.
            self.rewrite(new);
        }
    }

    /// Removes slots from the list that are duplicates or have no member to write.
    fn clear_list(&mut self) {
        let slab = &mut self.slab;
        self.rows.changed.retain(|slot| {
            let marks = slab.marks_of_old(Slot(*slot)).filter(|marks| marks & CHANGED != 0);
            marks.map(|marks| slab.set_marks(Slot(*slot), marks & !CHANGED)).is_some()
        });
        for slot in self.rows.changed.iter().copied().map(Slot) {
            let marks = slab.marks(slot).unwrap_or(0);
            slab.set_marks(slot, marks | CHANGED);
        }
    }

    /// Moves all members into a new ranking. This one is empty then, and knows that there may be
    /// rows; [`Ranking::save`] no longer returns them.
    #[must_use]
    pub fn take_all(&mut self) -> Ranking {
        let rows =
            Rows { exist: self.rows.exist, generation: self.rows.generation, ..Rows::default() };
        std::mem::replace(self, Ranking { rows, ..Ranking::with_seed(self.seed) })
    }

    /// Starts a generation of rows, if it is a new one.
    fn turn(&mut self, generation: u64) {
        if self.rows.generation != generation {
            assert_eq!(
                self.rows.left, 0,
                "a generation begins when nothing before the last one is needed"
            );
            self.clear_list();
            self.rows.left = self.len() - self.rows.changed.len();
            self.rows.generation = generation;
            self.rows.next_chunk = 0;
        }
    }

    /// Lets [`Ranking::save`] also write about `capacity` members whose row is in the previous
    /// generation. Reduces `capacity` by their number.
    pub fn carry(&mut self, generation: u64, capacity: &mut usize) {
        if !self.rows.exist {
            return;
        }
        self.turn(generation);
        while self.rows.left > 0 && *capacity > 0 {
            let slots = self.slab.slots_in(self.rows.next_chunk);
            *capacity = capacity.saturating_sub(slots.len().max(1));
            slots.into_iter().for_each(|slot| {
                let marks = self.slab.marks(slot).expect("there is a member");
                if marks & CHANGED == 0 && marks != kept(generation) {
                    self.rewrite(slot);
                }
            });
            self.rows.next_chunk += 1;
        }
    }

    /// Calls `each` for all differences from the rows: first the members whose rows must be
    /// deleted, without a score, then what must be written. Then everything counts as written in
    /// this generation, which is the last one or the next.
    pub fn save(&mut self, generation: u64, mut each: impl FnMut(&[u8], Option<Score>)) {
        std::mem::take(&mut self.rows.gone).iter().for_each(|member| each(member, None));
        if !std::mem::replace(&mut self.rows.exist, true) {
            self.rows.generation = generation;
            self.slab.mark_all(kept(generation));
            self.slab
                .slots()
                .for_each(|slot| each(self.slab.member(slot), Some(self.slab.score(slot))));
            return;
        }
        self.turn(generation);
        for slot in std::mem::take(&mut self.rows.changed).into_iter().map(Slot) {
            if self.slab.marks_of_old(slot).is_some_and(|marks| marks & CHANGED != 0) {
                self.slab.set_marks(slot, kept(generation));
                each(self.slab.member(slot), Some(self.slab.score(slot)));
            }
        }
    }

    /// All members were just read from their rows. These are in this generation, or if `are_old`,
    /// some are in the previous one.
    pub fn settle(&mut self, generation: u64, are_old: bool) {
        let left = if are_old { self.len() } else { 0 };
        self.rows = Rows { exist: true, generation, left, ..Rows::default() };
        self.slab.mark_all(kept(generation + u64::from(are_old)));
    }

    /// This is a copy, and has no rows.
    pub fn forget_rows(&mut self) {
        self.rows = Rows::default();
        self.slab.mark_all(0);
    }

    /// Panics if a member to write is not in the list, or the count of members in the previous
    /// generation is wrong.
    pub(super) fn check_rows(&self) {
        let mut listed = self.rows.changed.clone();
        listed.sort_unstable();
        let mut left = 0;
        for slot in self.slab.slots() {
            let marks = self.slab.marks(slot).expect("there is a member");
            let is_listed = listed.binary_search(&slot.0).is_ok();
            assert!(marks & CHANGED == 0 || is_listed, "a changed member is in the list");
            assert!(self.rows.exist || marks == 0, "without rows nothing is noted");
            left += usize::from(marks & CHANGED == 0 && marks != kept(self.rows.generation));
        }
        assert!(
            !self.rows.exist || left == self.rows.left,
            "{left} rows are old, {} are counted",
            self.rows.left
        );
    }
}
