//! A table of values by name, for the keys of a database and for large hashes and sets.
//!
//! Such a table must find a name quickly, return random items, and support scans while it changes.
//! Cursors must be valid on every replica, also on one that was loaded from rows. So the items are
//! in a vector, where each has a *place* that can be chosen at random. An index in the order of the
//! names' hashes finds them, and defines the order of scans.
//!
//! **Invariant:** the places are `0..len()`, and the index contains each of them once.

use crate::collections::dirty_set::DirtySet;
use crate::collections::hash_seed::HashSeed;
use crate::collections::read_counter::note_read;
use quorate_ranking::{Index, Slot};

/// The cursors of an [`Index`] have this many more bits than the hash of a name.
const CURSOR_SHIFT: u32 = 13;

/// An item that contains its name.
pub(crate) trait Named {
    fn name(&self) -> &[u8];

    /// The same as [`Absent::hash`] for its name.
    #[inline]
    fn hash(&self, seed: HashSeed) -> u32 {
        Absent::of(seed, self.name()).0
    }
}

/// The table.
#[derive(Clone, Debug)]
pub(crate) struct NameTable<T> {
    seed: HashSeed,
    items: Vec<T>,
    index: Index,
    dirty_set: DirtySet,
}

/// The hash of a missing name, which [`NameTable::push`] needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Absent(u32);

impl Absent {
    #[inline]
    pub(crate) fn of(seed: HashSeed, name: &[u8]) -> Absent {
        Absent((seed.hash(name) >> 32) as u32)
    }

    pub(crate) fn hash(self) -> u32 {
        self.0
    }
}

/// The hash for the index, which uses its first and its last bits.
fn wide(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash as u8)
}

impl<T: Named> NameTable<T> {
    /// The memory of a place: the item, spare capacity, and its share of the index.
    pub(crate) const PLACE_BYTES: usize = size_of::<T>() * 9 / 8 + 8;
    /// The memory that a table allocates with its first item.
    pub(crate) const BASE_BYTES: usize = 256;

    pub(crate) fn new(seed: HashSeed) -> NameTable<T> {
        NameTable {
            seed,
            items: Vec::new(),
            index: Index::default(),
            dirty_set: DirtySet::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// The place of `name`.
    #[inline]
    pub(crate) fn find(&self, name: &[u8]) -> Result<usize, Absent> {
        let absent = Absent::of(self.seed, name);
        let is_it = |slot: Slot| self.items[position_of(slot)].name() == name;
        self.index.find(wide(absent.0), is_it).map(position_of).ok_or(absent)
    }

    /// Reads the part of the index that has this name, to get it into the cache.
    #[inline]
    pub(crate) fn touch(&self, name: Absent) -> u8 {
        self.index.touch(wide(name.0))
    }

    /// The item that most likely has this name. It is not read.
    #[inline]
    pub(crate) fn guess(&self, name: Absent) -> Option<&T> {
        self.items.get(position_of(self.index.find(wide(name.0), |_| true)?))
    }

    /// The items that differ from their rows. They are not read.
    pub(crate) fn for_each_changed(&self, mut each: impl FnMut(&T)) {
        self.dirty_set.for_each_changed(|position| each(&self.items[position]));
    }

    /// The item at `position`, which must exist.
    #[inline]
    pub(crate) fn at(&self, position: usize) -> &T {
        note_read();
        &self.items[position]
    }

    /// As [`DirtySet::is_changed`].
    pub(crate) fn is_changed(&self, position: usize) -> bool {
        self.dirty_set.is_changed(position)
    }

    /// As [`DirtySet::has_left`].
    pub(crate) fn is_left(&self, position: usize) -> bool {
        self.dirty_set.has_left(position)
    }

    /// The item at `position`, which must exist, and must keep its name.
    pub(crate) fn at_mut(&mut self, position: usize) -> &mut T {
        self.dirty_set.touch(position);
        &mut self.items[position]
    }

    /// All items, in the order of their places.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.iter().inspect(|_| note_read())
    }

    /// Appends an item to the vector, which grows by up to a quarter. Doubling would leave up to
    /// half of it unused.
    fn append(&mut self, item: T) -> usize {
        let last = self.items.len();
        if last == self.items.capacity() {
            self.items.reserve_exact(capacity_for(last + 1) - last);
        }
        self.items.push(item);
        last
    }

    /// Adds an item whose name [`NameTable::find`] did not find. Returns its place, which is the
    /// last one.
    ///
    /// # Panics
    /// If there are 2^32 names already.
    pub(crate) fn push(&mut self, Absent(hash): Absent, item: T) -> usize {
        let last = self.append(item);
        self.dirty_set.push(last);
        self.index.insert(wide(hash), slot(last), hashes(self.seed, &self.items));
        last
    }

    /// Removes the item at a place. The last item moves there.
    pub(crate) fn take(&mut self, at: usize) -> T {
        let last = self.items.len() - 1;
        self.index.remove(
            wide(self.items[at].hash(self.seed)),
            slot(at),
            hashes(self.seed, &self.items),
        );
        if at != last {
            self.index.replace(wide(self.items[last].hash(self.seed)), slot(last), slot(at));
        }
        let item = self.items.swap_remove(at);
        if last < self.items.capacity() / 2 {
            // A new allocation, because the allocator does not shrink one by less than half.
            let mut items = Vec::with_capacity(capacity_for(last + last / 8));
            items.append(&mut self.items);
            self.items = items;
        }
        self.dirty_set.take(at, last, item.name());
        item
    }

    /// Undoes a [`NameTable::take`] from that place.
    pub(crate) fn put_back(&mut self, at: usize, item: T) {
        let hash = item.hash(self.seed);
        let last = self.append(item);
        self.dirty_set.put_back(at, last);
        if at != last {
            self.items.swap(at, last);
            self.index.replace(wide(self.items[last].hash(self.seed)), slot(at), slot(last));
        }
        self.index.insert(wide(hash), slot(at), hashes(self.seed, &self.items));
    }

    /// The same as [`Index::scan`], for items. A cursor is the hash of a name.
    pub(crate) fn walk<'a>(
        &'a self,
        cursor: u32,
        count: usize,
        mut each: impl FnMut(&'a T),
    ) -> u32 {
        let item = |slot| &self.items[position_of(slot)];
        let name_of = |slot| (wide(item(slot).hash(self.seed)), item(slot).name());
        let cursor = u64::from(cursor) << CURSOR_SHIFT;
        (self.index.scan(cursor, count, name_of, |slot| each(item(slot))) >> CURSOR_SHIFT) as u32
    }

    /// This is a copy without rows.
    pub(crate) fn forget_rows(&mut self) {
        self.dirty_set.forget_rows(self.items.len());
    }

    /// As [`DirtySet::settle`].
    pub(crate) fn settle(&mut self, generation: u64, are_old: bool) {
        self.dirty_set.settle(self.items.len(), generation, are_old);
    }

    /// How many items [`NameTable::carry`] still has to include.
    pub(crate) fn left(&self) -> usize {
        self.dirty_set.left()
    }

    /// Includes items whose row is in the previous generation in the next [`NameTable::save`], as
    /// long as `capacity` lasts. Each item reduces it. `each` can do the same for the parts of an
    /// item.
    pub(crate) fn carry(
        &mut self,
        generation: u64,
        capacity: &mut usize,
        mut each: impl FnMut(&mut T, &mut usize),
    ) {
        self.dirty_set.turn(self.items.len(), generation);
        while *capacity > 0
            && let Some(position) = self.dirty_set.first_left()
        {
            *capacity -= 1;
            each(&mut self.items[position], capacity);
            self.dirty_set.touch(position);
        }
    }

    pub(crate) fn has_gone(&self) -> bool {
        self.dirty_set.has_gone()
    }

    /// Takes the names whose rows must be deleted, before [`NameTable::save`] writes the others.
    pub(crate) fn take_gone(&mut self) -> Vec<Box<[u8]>> {
        self.dirty_set.take_gone()
    }

    /// Calls `each` for the items that differ from their rows. They count as written in this
    /// generation, which is the last or the next one, unless `each` returns that parts are left.
    pub(crate) fn save(&mut self, generation: u64, mut each: impl FnMut(&mut T) -> bool) {
        self.dirty_set.turn(self.items.len(), generation);
        self.dirty_set.save(|position| each(&mut self.items[position]));
    }

    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(&self) {
        assert_eq!(self.index.len(), self.len(), "every item is indexed");
        self.dirty_set.check_invariants(self.len());
        self.index.check_invariants(hashes(self.seed, &self.items));
        for (at, item) in self.items.iter().enumerate() {
            assert_eq!(self.find(item.name()).ok(), Some(at), "an item is found where it stands");
        }
    }
}

/// A capacity that leaves nothing of its allocation unused: the allocator has four sizes between
/// two powers of two.
fn capacity_for(len: usize) -> usize {
    len.next_multiple_of(len.next_power_of_two().div_ceil(8))
}

fn hashes<T: Named>(seed: HashSeed, items: &[T]) -> impl Fn(Slot) -> u64 {
    move |slot| wide(items[position_of(slot)].hash(seed))
}

fn position_of(slot: Slot) -> usize {
    slot.0 as usize
}

fn slot(position: usize) -> Slot {
    Slot(u32::try_from(position).expect("a table has at most 2^32 names"))
}

#[cfg(test)]
mod tests {
    use super::{NameTable, Named};
    use proptest::prelude::*;

    impl Named for [u8; 2] {
        fn name(&self) -> &[u8] {
            self
        }
    }

    fn name(number: u16) -> [u8; 2] {
        number.to_le_bytes()
    }

    #[test]
    fn capacities_are_sizes_of_the_allocator() {
        let mut named = NameTable::new(crate::HashSeed(7));
        for number in 0..2000 {
            named.push(named.find(&name(number)).unwrap_err(), name(number));
            let len_bytes = 16 * named.items.capacity();
            assert_eq!(crate::value::allocated_bytes(len_bytes), len_bytes);
        }
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        /// Compares with a vector whose last element fills gaps, and then undoes everything.
        #[test]
        fn places_are_those_of_a_vector_and_come_back(steps in prop::collection::vec((0..400u16, any::<bool>()), 0..600)) {
            let mut named = NameTable::new(crate::HashSeed(7));
            let mut model = Vec::new();
            let mut taken = Vec::new();
            for (number, adds) in steps {
                let position = model.iter().position(|other| *other == number);
                let found = named.find(&name(number));
                prop_assert_eq!(found.ok(), position);
                match (found, adds) {
                    (Err(absent), true) => {
                        prop_assert_eq!(named.push(absent, name(number)), model.len());
                        model.push(number);
                        taken.push(None);
                    }
                    (Ok(position), false) => {
                        prop_assert_eq!(named.take(position), name(number));
                        model.swap_remove(position);
                        taken.push(Some((position, number)));
                    }
                    _ => {}
                }
                prop_assert!(named.iter().copied().eq(model.iter().copied().map(name)));
            }
            named.check_invariants();
            for step in taken.into_iter().rev() {
                match step {
                    None => _ = named.take(named.len() - 1),
                    Some((position, number)) => {
                        named.put_back(position, name(number));
                        prop_assert_eq!(named.at(position), &name(number));
                    }
                }
            }
            named.check_invariants();
            prop_assert_eq!(named.len(), 0);
        }
    }
}
