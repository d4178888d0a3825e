//! A table of values by name, for the keys of a database and for large hashes and sets.
//!
//! Such a table must find a name quickly, return random items, and support scans while it changes. Cursors must be
//! valid on every replica, also on one that was loaded from rows. So the items are in a vector, where each has a
//! *place* that can be chosen at random. An index in the order of the names' hashes finds them, and defines the order
//! of scans.
//!
//! **Invariant:** the places are `0..len()`, and the index contains each of them once.

use crate::dirty_set::DirtySet;
use crate::read_counter::note_read;
use bytes::Bytes;
use quorate_ranking::{Index, Slot};
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Debug)]
struct Item<V> {
    /// The hash of the name.
    hash: u64,
    name: Bytes,
    value: V,
}

/// The table.
#[derive(Clone, Debug)]
pub(crate) struct NameTable<V> {
    items: Vec<Item<V>>,
    index: Index,
    dirty_set: DirtySet,
}

/// The hash of a missing name, which [`NameTable::push`] needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Absent(u64);

impl<V> Default for NameTable<V> {
    fn default() -> NameTable<V> {
        NameTable { items: Vec::new(), index: Index::default(), dirty_set: DirtySet::default() }
    }
}

impl<V> NameTable<V> {
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// The place of `name`.
    pub(crate) fn find(&self, name: &[u8]) -> Result<usize, Absent> {
        let hash = xxh3_64(name);
        let is_it = |slot: Slot| {
            let item = &self.items[position_of(slot)];
            item.hash == hash && item.name == name
        };
        self.index.find(hash, is_it).map(position_of).ok_or(Absent(hash))
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&V> {
        note_read();
        self.find(name).ok().map(|position| &self.items[position].value)
    }

    /// The item at `position`.
    pub(crate) fn at(&self, position: usize) -> Option<(&Bytes, &V)> {
        note_read();
        self.items.get(position).map(|item| (&item.name, &item.value))
    }

    /// The hash of the name and the value at `position`, which must exist.
    pub(crate) fn hashed(&self, position: usize) -> (u64, &V) {
        let item = &self.items[position];
        (item.hash, &item.value)
    }

    /// As [`DirtySet::is_changed`].
    pub(crate) fn is_changed(&self, position: usize) -> bool {
        self.dirty_set.is_changed(position)
    }

    /// As [`DirtySet::has_left`].
    pub(crate) fn is_left(&self, position: usize) -> bool {
        self.dirty_set.has_left(position)
    }

    /// The value at `position`, which must exist.
    pub(crate) fn at_mut(&mut self, position: usize) -> &mut V {
        self.dirty_set.touch(position);
        &mut self.items[position].value
    }

    /// All items, in the order of their places.
    pub(crate) fn into_iter(self) -> impl Iterator<Item = (Bytes, V)> {
        self.items.into_iter().map(|item| (item.name, item.value))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, &V)> {
        self.items.iter().inspect(|_| note_read()).map(|item| (&item.name, &item.value))
    }

    /// Adds a name that [`NameTable::find`] did not find. Returns its place, which is the last one.
    ///
    /// # Panics
    /// If there are 2^32 names already.
    pub(crate) fn push(&mut self, Absent(hash): Absent, name: Bytes, value: V) -> usize {
        let last = self.items.len();
        self.items.push(Item { hash, name, value });
        self.dirty_set.push(last);
        self.index.insert(hash, slot(last), |slot| self.items[position_of(slot)].hash);
        last
    }

    /// Removes the item at a place. The last item moves there.
    pub(crate) fn take(&mut self, at: usize) -> (Bytes, V) {
        let last = self.items.len() - 1;
        self.index.remove(self.items[at].hash, slot(at), |slot| self.items[position_of(slot)].hash);
        if at != last {
            self.index.replace(self.items[last].hash, slot(last), slot(at));
        }
        let item = self.items.swap_remove(at);
        self.dirty_set.take(at, last, &item.name);
        (item.name, item.value)
    }

    /// Undoes a [`NameTable::take`] from that place.
    pub(crate) fn put_back(&mut self, at: usize, name: Bytes, value: V) {
        let (hash, last) = (xxh3_64(&name), self.items.len());
        self.items.push(Item { hash, name, value });
        self.dirty_set.put_back(at, last);
        if at != last {
            self.items.swap(at, last);
            self.index.replace(self.items[last].hash, slot(at), slot(last));
        }
        self.index.insert(hash, slot(at), |slot| self.items[position_of(slot)].hash);
    }

    /// The same as [`Index::scan`], for names with their values.
    pub(crate) fn walk<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut each: impl FnMut(&'a Bytes, &'a V),
    ) -> u64 {
        let item = |slot| &self.items[position_of(slot)];
        let name_of = |slot| (item(slot).hash, &item(slot).name[..]);
        self.index.scan(cursor, count, name_of, |slot| each(&item(slot).name, &item(slot).value))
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

    /// Includes items whose row is in the previous generation in the next [`NameTable::save`], as long as `capacity`
    /// lasts. Each item reduces it. `each` can do the same for the parts of an item.
    pub(crate) fn carry(
        &mut self,
        generation: u64,
        capacity: &mut usize,
        mut each: impl FnMut(&mut V, &mut usize),
    ) {
        self.dirty_set.turn(self.items.len(), generation);
        while *capacity > 0
            && let Some(position) = self.dirty_set.first_left()
        {
            *capacity -= 1;
            each(&mut self.items[position].value, capacity);
            self.dirty_set.touch(position);
        }
    }

    /// Calls `each` for everything that differs from its row: first the names whose rows must be deleted, then the
    /// items to write. They count as written in this generation, which is the last or the next one, unless `each`
    /// returns that parts are left.
    pub(crate) fn save(&mut self, generation: u64, mut each: impl FnMut(&Bytes, Option<&mut V>) -> bool) {
        let NameTable { items, dirty_set, .. } = self;
        dirty_set.turn(items.len(), generation);
        for name in dirty_set.take_gone() {
            let _ = each(&name, None);
        }
        dirty_set.save(|position| {
            let item = &mut items[position];
            each(&item.name, Some(&mut item.value))
        });
    }

    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(&self) {
        assert_eq!(self.index.len(), self.len(), "every item is indexed");
        self.dirty_set.check_invariants(self.len());
        self.index.check_invariants(|slot| self.items[position_of(slot)].hash);
        for (at, item) in self.items.iter().enumerate() {
            assert_eq!(self.find(&item.name).ok(), Some(at), "an item is found where it stands");
        }
    }
}

fn position_of(slot: Slot) -> usize {
    slot.0 as usize
}

fn slot(position: usize) -> Slot {
    Slot(u32::try_from(position).expect("a table has at most 2^32 names"))
}

#[cfg(test)]
mod tests {
    use super::NameTable;
    use bytes::Bytes;
    use proptest::prelude::*;

    fn name(number: u16) -> Bytes {
        Bytes::from(number.to_string())
    }

    proptest! {
        /// Compares with a vector whose last element fills gaps, and then undoes everything.
        #[test]
        fn places_are_those_of_a_vector_and_come_back(steps in prop::collection::vec((0..400u16, any::<bool>()), 0..600)) {
            let (mut named, mut model) = (NameTable::default(), Vec::new());
            let mut taken = Vec::new();
            for (number, adds) in steps {
                let position = model.iter().position(|other| *other == number);
                let found = named.find(&name(number));
                prop_assert_eq!(found.ok(), position);
                match (found, adds) {
                    (Err(absent), true) => {
                        prop_assert_eq!(named.push(absent, name(number), number), model.len());
                        model.push(number);
                        taken.push(None);
                    }
                    (Ok(position), false) => {
                        prop_assert_eq!(named.take(position), (name(number), number));
                        model.swap_remove(position);
                        taken.push(Some((position, number)));
                    }
                    _ => {}
                }
                prop_assert!(named.iter().map(|(_, number)| number).eq(&model));
            }
            named.check_invariants();
            for step in taken.into_iter().rev() {
                match step {
                    None => drop(named.take(named.len() - 1)),
                    Some((position, number)) => {
                        named.put_back(position, name(number), number);
                        prop_assert_eq!(named.at(position), Some((&name(number), &number)));
                    }
                }
            }
            named.check_invariants();
            prop_assert_eq!(named.len(), 0);
        }
    }
}
