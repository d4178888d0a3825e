//! The common base of hashes and sets: names with optional values.
//!
//! Few elements are an indexed table in their order, and share a row. Many elements are a [`NameTable`] table, which
//! supports scans, with a row for each element. Redis shows the order of small hashes, so a table can be set to keep
//! its order. It then has the small form, whatever its size.
//!
//! **Invariant:** elements that keep their order have the small form.

use super::digest;
use super::parts::{Parts, PutRow};
use crate::incarnation::Incarnation;
use crate::name_table::NameTable;
use bytes::Bytes;
use indexmap::IndexMap;
use quorate_types::codec::DecodeError;
use rustc_hash::FxBuildHasher;

/// With more elements, a table without a fixed order gets the large form.
const FEW_MAX: usize = 64;
/// A longer name or value also leads to the large form, so that it is not written again when other elements change.
const FEW_LEN_MAX_BYTES: usize = 1024;
/// The memory that an element needs in the index.
const INDEX_LEN_BYTES: usize = 8;

/// Names with values.
#[derive(Clone, Debug)]
pub struct Elements<V> {
    table: Table<V>,
    keeps_order: bool,
    /// The sum over all elements, and over all neighbors if the order is kept.
    digest: u64,
    /// The total size of all names and values.
    len_bytes: usize,
}

#[derive(Clone, Debug)]
enum Table<V> {
    /// Boxed, because otherwise every string value would be as large.
    Few(Box<IndexMap<Bytes, V, FxBuildHasher>>),
    Many(Box<Many<V>>),
}

#[derive(Clone, Debug)]
struct Many<V> {
    incarnation: Incarnation,
    all: NameTable<V>,
}

/// The data that a change of [`Elements`] replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before<V> {
    /// The last element is new.
    Absent,
    /// The old value at this place.
    Value(usize, V),
    /// The removed element at this place.
    Present(usize, Bytes, V),
    /// The order was kept before.
    Order,
    /// The table had the small form.
    Few,
}

impl<V: ElementValue> Elements<V> {
    pub(crate) fn new(keeps_order: bool) -> Elements<V> {
        Elements { table: Table::Few(Box::default()), keeps_order, digest: 0, len_bytes: 0 }
    }

    /// An empty table in the large form.
    pub(crate) fn many(incarnation: Incarnation) -> Elements<V> {
        let many = Many { incarnation, all: NameTable::default() };
        Elements { table: Table::Many(Box::new(many)), keeps_order: false, digest: 0, len_bytes: 0 }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        match &self.table {
            Table::Few(few) => few.len(),
            Table::Many(many) => many.all.len(),
        }
    }

    /// Whether it is empty. This never happens to the value of a key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// About how much memory the elements need.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.len_bytes + self.len() * (size_of::<(u64, Bytes, V)>() + INDEX_LEN_BYTES)
    }

    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&V> {
        match &self.table {
            Table::Few(few) => few.get(name),
            Table::Many(many) => many.all.get(name),
        }
    }

    /// The element at `index`; in arbitrary order, unless the order is kept.
    #[must_use]
    pub fn at(&self, index: usize) -> Option<(&Bytes, &V)> {
        match &self.table {
            Table::Few(few) => few.get_index(index),
            Table::Many(many) => many.all.at(index),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &V)> {
        (0..self.len()).map(|index| self.at(index).expect("an index below the length"))
    }

    /// The same as [`NameTable::walk`]. Few elements are returned in one step.
    pub fn walk<'a>(&'a self, cursor: u64, count: usize, mut each: impl FnMut(&'a Bytes, &'a V)) -> u64 {
        match &self.table {
            Table::Few(few) => {
                few.iter().for_each(|(name, value)| each(name, value));
                0
            }
            Table::Many(many) => many.all.walk(cursor, count, each),
        }
    }

    pub fn keeps_order(&self) -> bool {
        self.keeps_order
    }

    /// The digest of the content.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// The digest, computed from all elements.
    pub(crate) fn count_digest(&self) -> u64 {
        let len_bytes: usize = self.iter().map(|(name, value)| name.len() + value.row().len()).sum();
        assert_eq!(self.len_bytes, len_bytes, "the size is that of the elements");
        let elements = (0..self.len()).map(|position| self.element(position).1);
        elements.fold(self.links(), u64::wrapping_add)
    }

    /// The digests of the name at `position` and of the element.
    fn element(&self, position: usize) -> (u64, u64) {
        let (name, value) = match &self.table {
            Table::Few(few) => {
                let (name, value) = few.get_index(position).expect("there is an element at this position");
                (digest::of(name), value)
            }
            Table::Many(many) => many.all.hashed(position),
        };
        (name, value.digest(name))
    }

    /// The digest of the order of the elements before and at `position`, if the order is kept.
    fn link(&self, position: usize) -> u64 {
        if !self.keeps_order || position == 0 || position >= self.len() {
            return 0;
        }
        let name = |position| self.at(position).map_or(0, |(name, _)| digest::of(name));
        digest::link(name(position - 1), name(position))
    }

    /// The sum of these digests.
    fn links(&self) -> u64 {
        if self.keeps_order {
            (1..self.len()).map(|position| self.link(position)).fold(0, u64::wrapping_add)
        } else {
            0
        }
    }

    /// The share of the element at `position` in the digest, including the order of its neighbors.
    fn element_digest(&self, position: usize) -> u64 {
        self.element(position).1.wrapping_add(self.link(position)).wrapping_add(self.link(position + 1))
    }

    /// Adds or replaces an element. A new one is the last.
    pub(crate) fn put(&mut self, name: &Bytes, value: V) -> Before<V> {
        let len_bytes = value.row().len();
        let (position, old) = match &mut self.table {
            Table::Few(few) => match few.get_full_mut(name) {
                Some((position, _, old)) => (position, Some(std::mem::replace(old, value))),
                None => (few.insert_full(Bytes::copy_from_slice(name), value).0, None),
            },
            Table::Many(many) => match many.all.find(name) {
                Ok(position) => (position, Some(std::mem::replace(many.all.at_mut(position), value))),
                Err(absent) => (many.all.push(absent, Bytes::copy_from_slice(name), value), None),
            },
        };
        self.len_bytes += len_bytes;
        let Some(old) = old else {
            self.len_bytes += name.len();
            self.digest = self.digest.wrapping_add(self.element_digest(position));
            return Before::Absent;
        };
        self.len_bytes -= old.row().len();
        let (name, now) = self.element(position);
        self.digest = self.digest.wrapping_add(now).wrapping_sub(old.digest(name));
        Before::Value(position, old)
    }

    /// Removes an element. If the order is not kept, the last one moves to its place.
    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<Before<V>> {
        let position = match &self.table {
            Table::Few(few) => few.get_index_of(name)?,
            Table::Many(many) => many.all.find(name).ok()?,
        };
        let (name, value) = self.take(position);
        Some(Before::Present(position, name, value))
    }

    fn take(&mut self, position: usize) -> (Bytes, V) {
        self.digest = self.digest.wrapping_sub(self.element_digest(position));
        let element = match &mut self.table {
            Table::Few(few) if self.keeps_order => few.shift_remove_index(position),
            Table::Few(few) => few.swap_remove_index(position),
            Table::Many(many) => Some(many.all.take(position)),
        };
        self.digest = self.digest.wrapping_add(self.link(position));
        let (name, value) = element.expect("there is an element at this position");
        self.len_bytes -= name.len() + value.row().len();
        (name, value)
    }

    fn put_back(&mut self, position: usize, name: Bytes, value: V) {
        self.len_bytes += name.len() + value.row().len();
        self.digest = self.digest.wrapping_sub(self.link(position));
        match &mut self.table {
            Table::Few(few) if self.keeps_order => drop(few.shift_insert(position, name, value)),
            Table::Few(few) => {
                let (last, _) = few.insert_full(name, value);
                few.swap_indices(position, last);
            }
            Table::Many(many) => many.all.put_back(position, name, value),
        }
        self.digest = self.digest.wrapping_add(self.element_digest(position));
    }

    /// Stops keeping the order.
    pub(crate) fn loosen(&mut self) -> Option<Before<V>> {
        self.digest = self.digest.wrapping_sub(self.links());
        std::mem::take(&mut self.keeps_order).then_some(Before::Order)
    }

    /// Whether the table needs the large form, after an element of this size was added.
    pub(crate) fn overflows(&self, len_bytes: usize) -> bool {
        let is_few = matches!(self.table, Table::Few(_)) && !self.keeps_order;
        is_few && (self.len() > FEW_MAX || len_bytes > FEW_LEN_MAX_BYTES)
    }

    /// Changes to the large form.
    pub(crate) fn spread(&mut self, incarnation: Incarnation) -> Before<V> {
        let Table::Few(few) = &mut self.table else { unreachable!("they have the form of many") };
        let mut all = NameTable::default();
        for (name, value) in std::mem::take(&mut **few) {
            let absent = all.find(&name).expect_err("names differ");
            all.push(absent, name, value);
        }
        self.table = Table::Many(Box::new(Many { incarnation, all }));
        Before::Few
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before<V>) {
        match before {
            Before::Absent => drop(self.take(self.len() - 1)),
            Before::Value(position, value) => {
                let name = self.at(position).expect("there is an element at this position").0.clone();
                self.put(&name, value);
            }
            Before::Present(position, name, value) => self.put_back(position, name, value),
            Before::Order => {
                self.keeps_order = true;
                self.digest = self.digest.wrapping_add(self.links());
            }
            Before::Few => {
                let Table::Many(many) = &mut self.table else { unreachable!("they have the form of many") };
                self.table = Table::Few(Box::new(std::mem::take(&mut many.all).into_iter().collect()));
            }
        }
    }

    /// The elements, if they have their own rows.
    pub(crate) fn parts(&self) -> Option<&dyn Parts> {
        if matches!(self.table, Table::Many(_)) { Some(self) } else { None }
    }

    /// As [`Elements::parts`].
    pub(crate) fn parts_mut(&mut self) -> Option<&mut dyn Parts> {
        if matches!(self.table, Table::Many(_)) { Some(self) } else { None }
    }

    fn many_mut(&mut self) -> &mut Many<V> {
        let Table::Many(many) = &mut self.table else {
            unreachable!("few elements have no rows of their own")
        };
        many
    }
}

/// The values in such a table.
pub trait ElementValue: Sized + 'static {
    /// The digest of both.
    fn digest(&self, name: u64) -> u64;
    fn row(&self) -> &[u8];
    fn of_row(row: &[u8]) -> Result<Self, DecodeError>;
}

impl ElementValue for Bytes {
    fn digest(&self, name: u64) -> u64 {
        digest::under(name, self)
    }

    fn row(&self) -> &[u8] {
        self
    }

    fn of_row(row: &[u8]) -> Result<Bytes, DecodeError> {
        // Not a shared value, which would need more memory.
        Ok(Bytes::copy_from_slice(row))
    }
}

impl ElementValue for () {
    fn digest(&self, name: u64) -> u64 {
        name
    }

    fn row(&self) -> &[u8] {
        &[]
    }

    fn of_row(row: &[u8]) -> Result<(), DecodeError> {
        if row.is_empty() { Ok(()) } else { Err(DecodeError::Trailing { len_bytes: row.len() }) }
    }
}

impl<V: ElementValue> Parts for Elements<V> {
    fn incarnation(&self) -> Incarnation {
        let Table::Many(many) = &self.table else { unreachable!("few elements have no rows of their own") };
        many.incarnation
    }

    fn renew(&mut self, incarnation: Incarnation) {
        let many = self.many_mut();
        many.incarnation = incarnation;
        many.all.forget_rows();
    }

    fn left(&self) -> usize {
        if let Table::Many(many) = &self.table { many.all.left() } else { 0 }
    }

    fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.many_mut().all.carry(generation, capacity, |value, capacity| {
            *capacity = capacity.saturating_sub(super::weight(value.row().len()));
        });
    }

    fn save(&mut self, generation: u64, row: &mut PutRow<'_>) {
        self.many_mut().all.save(generation, |name, value| {
            row(name, value.map(|value| value.row()));
            true
        });
    }

    fn has(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError> {
        for (name, row) in rows {
            let all = &mut self.many_mut().all;
            let Err(absent) = all.find(name) else { continue };
            let position = all.push(absent, Bytes::copy_from_slice(name), V::of_row(row)?);
            self.len_bytes += name.len() + row.len();
            self.digest = self.digest.wrapping_add(self.element(position).1);
        }
        Ok(())
    }

    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError> {
        self.many_mut().all.settle(generation, are_old);
        Ok(())
    }
}
