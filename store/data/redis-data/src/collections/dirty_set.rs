//! Tracks which items of a table differ from their stored rows, and which rows are obsolete.
//!
//! Rows are written from time to time, and only if something has changed. They are written in
//! generations: while a new one begins, rows of the previous one are gradually written again, until
//! it is no longer needed. For each item, two bits contain the state of its row. Names of deleted
//! rows are in a separate list. Tracking costs almost nothing, and its memory is bounded: an item
//! that is added and removed between two writes leaves nothing.
//!
//! **Invariant:** an item without a row or with an outdated one is marked as changed. A row without
//! an item is in `gone`. `left` items have their row in the generation before the newest, and are
//! at `next` or after it.

/// Items in each 64-bit word.
const PLACES: usize = 32;
/// The lower bit of every item: its row must be written.
const CHANGED: u64 = 0x5555_5555_5555_5555;
/// An item without a row.
const NEW: u64 = 0b01;
/// An item that differs from its row, or may differ.
const OTHER: u64 = 0b11;

/// The state of an item with a current row in this generation. It differs between consecutive
/// generations.
fn kept(generation: u64) -> u64 {
    if generation.is_multiple_of(2) { 0b10 } else { 0b00 }
}

#[derive(Clone, Default, Debug)]
pub(crate) struct DirtySet {
    words: Vec<u64>,
    gone: Vec<Box<[u8]>>,
    /// The newest generation with a row.
    generation: u64,
    left: usize,
    next: usize,
}

impl DirtySet {
    /// The number of items with their row in the generation before the newest.
    pub(crate) fn left(&self) -> usize {
        self.left
    }

    fn get(&self, position: usize) -> u64 {
        self.words[position / PLACES] >> (position % PLACES * 2) & 3
    }

    /// Whether the item at `position` differs from its row, or may differ.
    pub(crate) fn is_changed(&self, position: usize) -> bool {
        self.get(position) & 1 != 0
    }

    /// Whether the item at `position` has its row in the generation before the newest.
    pub(crate) fn has_left(&self, position: usize) -> bool {
        self.is_left(self.get(position))
    }

    fn set(&mut self, position: usize, bits: u64) {
        let word = &mut self.words[position / PLACES];
        let shift = position % PLACES * 2;
        *word = *word & !(3 << shift) | bits << shift;
    }

    fn is_left(&self, bits: u64) -> bool {
        bits & 1 == 0 && bits != kept(self.generation)
    }

    /// An item was added at `position`, at the end.
    pub(crate) fn push(&mut self, position: usize) {
        if position / PLACES == self.words.len() {
            self.words.push(0);
        }
        self.set(position, NEW);
    }

    /// The item at `position` has changed, or must be written again.
    pub(crate) fn touch(&mut self, position: usize) {
        let bits = self.get(position);
        if bits & 1 == 0 {
            self.left -= usize::from(self.is_left(bits));
            self.set(position, OTHER);
        }
    }

    /// The item at `position` is removed, and the last one takes its position.
    pub(crate) fn take(&mut self, position: usize, last: usize, name: &[u8]) {
        let bits = self.get(position);
        self.left -= usize::from(self.is_left(bits));
        if bits != NEW {
            self.gone.push(name.into());
        }
        if position != last {
            if self.is_left(self.get(last)) {
                // Its old position is no longer checked.
                self.touch(last);
            }
            self.set(position, self.get(last));
        }
        self.set(last, 0);
        self.words.truncate(last.div_ceil(PLACES));
        if self.words.len() < self.words.capacity() / 4 {
            self.words.shrink_to(2 * self.words.len());
        }
    }

    /// The item that was removed from `position` is restored, and the item there returns to `last`.
    pub(crate) fn put_back(&mut self, position: usize, last: usize) {
        self.push(last);
        self.set(last, self.get(position));
        // If it had a row, that is deleted or in `gone`.
        self.set(position, NEW);
    }

    /// All `len` items must be written, because there are no rows yet.
    pub(crate) fn forget_rows(&mut self, len: usize) {
        *self = DirtySet::default();
        self.fill(len, NEW);
    }

    /// All `len` items were just read from rows, in this generation or partly in the previous one.
    pub(crate) fn settle(&mut self, len: usize, generation: u64, are_old: bool) {
        *self = DirtySet { generation, left: if are_old { len } else { 0 }, ..DirtySet::default() };
        self.fill(len, kept(generation + u64::from(are_old)));
    }

    fn fill(&mut self, len: usize, bits: u64) {
        self.words = vec![CHANGED * bits; len.div_ceil(PLACES)];
        if let Some(last) = self.words.last_mut().filter(|_| !len.is_multiple_of(PLACES)) {
            *last &= (1 << (len % PLACES * 2)) - 1;
        }
    }

    pub(crate) fn has_gone(&self) -> bool {
        !self.gone.is_empty()
    }

    /// Returns the names of rows to delete, and clears them.
    pub(crate) fn take_gone(&mut self) -> Vec<Box<[u8]>> {
        std::mem::take(&mut self.gone)
    }

    /// Starts a generation, if it is new, for a table of `len` items.
    pub(crate) fn turn(&mut self, len: usize, generation: u64) {
        if self.generation != generation {
            assert_eq!(
                self.left, 0,
                "a generation begins when nothing before the last one is needed"
            );
            let changed: usize =
                self.words.iter().map(|word| (word & CHANGED).count_ones() as usize).sum();
            self.generation = generation;
            self.left = len - changed;
            self.next = 0;
        }
    }

    /// The first item with its row in the generation before the newest.
    pub(crate) fn first_left(&mut self) -> Option<usize> {
        if self.left == 0 {
            return None;
        }
        loop {
            // The lower bits of items in this word that are left.
            let word = self.words[self.next / PLACES];
            let is_old = if self.generation.is_multiple_of(2) { !(word >> 1) } else { word >> 1 };
            let left = !word & is_old & CHANGED & u64::MAX << (self.next % PLACES * 2);
            if left != 0 {
                self.next = self.next / PLACES * PLACES + left.trailing_zeros() as usize / 2;
                return Some(self.next);
            }
            self.next = (self.next / PLACES + 1) * PLACES;
        }
    }

    pub(crate) fn for_each_changed(&self, mut each: impl FnMut(usize)) {
        for (at, word) in self.words.iter().enumerate() {
            let mut changed = word & CHANGED;
            while changed != 0 {
                each(at * PLACES + changed.trailing_zeros() as usize / 2);
                changed &= changed - 1;
            }
        }
    }

    /// Calls `each` with the positions of rows to write in this generation. They count as written,
    /// unless it returns that the item has parts that are left.
    pub(crate) fn save(&mut self, mut each: impl FnMut(usize) -> bool) {
        let old = kept(self.generation + 1);
        let kept = kept(self.generation);
        for (at, word) in self.words.iter_mut().enumerate() {
            let mut changed = *word & CHANGED;
            while changed != 0 {
                let bit = changed.trailing_zeros();
                let position = at * PLACES + bit as usize / 2;
                let is_whole = each(position);
                *word = *word & !(3 << bit) | if is_whole { kept } else { old } << bit;
                if !is_whole {
                    self.left += 1;
                    self.next = self.next.min(position);
                }
                changed &= changed - 1;
            }
        }
    }

    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(&self, len: usize) {
        let left: Vec<usize> =
            (0..len).filter(|position| self.is_left(self.get(*position))).collect();
        assert_eq!(left.len(), self.left, "what is left is counted");
        assert!(left.first().is_none_or(|first| *first >= self.next), "and will be found");
    }
}
