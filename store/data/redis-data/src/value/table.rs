//! Large hashes and sets: an allocation and a row for each element. A member of a set is a field
//! without a value.
//!
//! **Invariant:** `expiries` contains exactly the fields with an expiry. `digest` and `items_bytes`
//! are sums over all fields.

use super::digest;
use super::field::Expiry;
use super::field::{Field, Fields};
use super::packed::{Element, PACKED_LEN_MAX_BYTES, allocated_bytes};
use super::parts::{Parts, PutRow};
use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::Incarnation;
use crate::collections::name_table::{NameTable, Named};
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader};
use std::collections::BTreeSet;

/// The memory of an element of `expiries`, without its name.
const EXPIRY_BYTES: usize = 48;

/// A field.
#[derive(Clone, Debug)]
pub(crate) enum Item {
    /// As in a small hash.
    Packed(Box<[u8]>),
    Shared(Box<(Bytes, Bytes, Option<i64>)>),
}

impl Item {
    fn new(name: &[u8], value: &[u8], expires_at_ms: Option<i64>) -> Item {
        if name.len() + value.len() > PACKED_LEN_MAX_BYTES {
            return Item::Shared(Box::new((
                Bytes::copy_from_slice(name),
                Bytes::copy_from_slice(value),
                expires_at_ms,
            )));
        }
        Item::Packed(Field::new(name, value, expires_at_ms).encode(|parts| parts.concat().into()))
    }

    #[inline]
    fn field(&self) -> Field<'_> {
        match self {
            Item::Packed(bytes) => Fields(bytes).next().expect("an item is a field"),
            Item::Shared(shared) => {
                let (name, value, expires_at_ms) = &**shared;
                Field {
                    name: Element::Shared(name),
                    value: Element::Shared(value),
                    expires_at_ms: *expires_at_ms,
                }
            }
        }
    }

    /// The same field with another expiry. A long value is not copied.
    fn with_expiry(&self, at_ms: Option<i64>) -> Item {
        match (self, self.field()) {
            (Item::Shared(shared), _) => {
                Item::Shared(Box::new((shared.0.clone(), shared.1.clone(), at_ms)))
            }
            (Item::Packed(_), Field { name, value, .. }) => Item::new(&name, &value, at_ms),
        }
    }

    /// Its shares of the digest and of the memory.
    fn shares(&self) -> (u64, usize) {
        let Field { name, value, expires_at_ms } = self.field();
        let own_bytes = match self {
            Item::Packed(bytes) => allocated_bytes(bytes.len()),
            Item::Shared(shared) => {
                [size_of_val(&**shared), name.len(), value.len()].map(allocated_bytes).iter().sum()
            }
        };
        let index_bytes = expires_at_ms.map_or(0, |_| EXPIRY_BYTES + allocated_bytes(name.len()));
        let seed = expires_at_ms
            .map_or_else(|| digest::of(&name), |at_ms| !digest::under(at_ms as u64, &name));
        (digest::under(seed, &value), NameTable::<Item>::PLACE_BYTES + own_bytes + index_bytes)
    }

    fn expiry(&self) -> Option<(i64, Box<[u8]>)> {
        let field = self.field();
        field.expires_at_ms.map(|at_ms| (at_ms, field.name.as_slice().into()))
    }
}

impl Named for Item {
    #[inline]
    fn name(&self) -> &[u8] {
        self.field().name.as_slice()
    }
}

/// Fields by name.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    incarnation: Incarnation,
    all: NameTable<Item>,
    /// Names, not places, so that the order is the same on every replica.
    expiries: BTreeSet<(i64, Box<[u8]>)>,
    digest: u64,
    items_bytes: usize,
}

/// The data that a change of a [`Table`] replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// The last field is new.
    Absent,
    /// The old field at this place.
    Replaced(usize, Item),
    /// The removed field at this place.
    Present(usize, Item),
}

impl Before {
    pub(super) fn was_absent(&self) -> bool {
        matches!(self, Before::Absent)
    }
}

impl Table {
    pub(super) fn new(incarnation: Incarnation, seed: HashSeed) -> Table {
        Table {
            incarnation,
            all: NameTable::new(seed),
            expiries: BTreeSet::new(),
            digest: 0,
            items_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        allocated_bytes(size_of::<Table>()) + NameTable::<Item>::BASE_BYTES + self.items_bytes
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Field<'_>> {
        self.all.find(name).ok().map(|position| self.at(position))
    }

    /// The field at a place below the length.
    pub(super) fn at(&self, position: usize) -> Field<'_> {
        self.all.at(position).field()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.all.iter().map(Item::field)
    }

    /// As [`NameTable::walk`].
    pub(super) fn walk<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut each: impl FnMut(Field<'a>),
    ) -> u64 {
        self.all.walk(cursor as u32, count, |item| each(item.field())).into()
    }

    /// The expiries with the names of their fields, the earliest first.
    pub(super) fn expiries(
        &self,
    ) -> impl DoubleEndedIterator<Item = (i64, &[u8])> + ExactSizeIterator {
        self.expiries.iter().map(|(at_ms, name)| (*at_ms, &**name))
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// The digest, computed from all fields. Panics if another sum is wrong.
    pub(super) fn count_digest(&self) -> u64 {
        assert_eq!(self.expiries, self.all.iter().filter_map(Item::expiry).collect());
        assert_eq!(self.items_bytes, self.all.iter().map(|item| item.shares().1).sum::<usize>());
        self.all.iter().map(|item| item.shares().0).fold(0, u64::wrapping_add)
    }

    fn count_in(&mut self, item: &Item) {
        let (digest, bytes) = item.shares();
        self.digest = self.digest.wrapping_add(digest);
        self.items_bytes += bytes;
        self.expiries.extend(item.expiry());
    }

    fn count_out(&mut self, item: &Item) {
        let (digest, bytes) = item.shares();
        self.digest = self.digest.wrapping_sub(digest);
        self.items_bytes -= bytes;
        item.expiry().map(|expiry| self.expiries.remove(&expiry));
    }

    /// Adds or replaces a field. A new one is the last.
    pub(super) fn put(&mut self, name: &[u8], value: &[u8], expiry: Expiry) -> Before {
        match self.all.find(name) {
            Ok(position) => self.replace(
                position,
                Item::new(name, value, expiry.after(self.at(position).expires_at_ms)),
            ),
            Err(absent) => {
                let item = Item::new(name, value, expiry.after(None));
                self.count_in(&item);
                self.all.push(absent, item);
                Before::Absent
            }
        }
    }

    fn replace(&mut self, position: usize, item: Item) -> Before {
        let old = std::mem::replace(self.all.at_mut(position), Item::Packed(Box::default()));
        self.count_out(&old);
        self.count_in(&item);
        *self.all.at_mut(position) = item;
        Before::Replaced(position, old)
    }

    /// Sets or removes the expiry of a field. `None` if nothing changes.
    pub(super) fn set_expiry(&mut self, name: &[u8], at_ms: Option<i64>) -> Option<Before> {
        let position = self.all.find(name).ok().filter(|at| self.at(*at).expires_at_ms != at_ms)?;
        Some(self.replace(position, self.all.at(position).with_expiry(at_ms)))
    }

    /// Removes a field. The last one moves to its place.
    pub(super) fn remove(&mut self, name: &[u8]) -> Option<Before> {
        let position = self.all.find(name).ok()?;
        Some(Before::Present(position, self.take(position)))
    }

    fn take(&mut self, position: usize) -> Item {
        let item = self.all.take(position);
        self.count_out(&item);
        item
    }

    /// Undoes the last change.
    pub(super) fn restore(&mut self, before: Before) {
        match before {
            Before::Absent => drop(self.take(self.len() - 1)),
            Before::Replaced(position, item) => drop(self.replace(position, item)),
            Before::Present(position, item) => {
                self.count_in(&item);
                self.all.put_back(position, item);
            }
        }
    }
}

impl Parts for Table {
    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn renew(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        self.all.forget_rows();
    }

    fn left(&self) -> usize {
        self.all.left()
    }

    fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.all.carry(generation, capacity, |item, capacity| {
            *capacity = capacity.saturating_sub(super::weight(item.field().value.len()));
            // As in `Body::reallocate`.
            let Field { name, value, expires_at_ms } = item.field();
            *item = Item::new(&name, &value, expires_at_ms);
        });
    }

    fn save(&mut self, generation: u64, row: &mut PutRow<'_>) {
        self.all.take_gone().iter().for_each(|name| row(name, None));
        let mut out = Vec::new();
        self.all.save(generation, |item| {
            let Field { name, value, expires_at_ms } = item.field();
            out.clear();
            expires_at_ms.encode(&mut out);
            out.extend_from_slice(&value);
            row(&name, Some(&out));
            true
        });
    }

    fn has(&self, name: &[u8]) -> bool {
        self.all.find(name).is_ok()
    }

    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError> {
        for (name, row) in rows {
            let Err(absent) = self.all.find(name) else { continue };
            let mut input = Reader::new(Bytes::clone(row));
            let expires_at_ms = input.read()?;
            let item = Item::new(name, &input.rest(), expires_at_ms);
            self.count_in(&item);
            self.all.push(absent, item);
        }
        Ok(())
    }

    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError> {
        self.all.settle(generation, are_old);
        Ok(())
    }
}
