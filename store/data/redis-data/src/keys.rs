//! Keys with their values, their order of expiry, and a hash over everything.
//!
//! Every change of a key goes through this type, even when it is undone. So the hash is updated at the cost of two
//! rows.
//!
//! **Invariant:** `deadlines` contains exactly the keys with an expiry. `hash` is equal to the hash of all rows, and
//! `memory_bytes` to the sum over all keys.

use crate::entry::{Entry, UnixMs};
use crate::incarnation::Incarnation;
use crate::name_table::{Absent, NameTable};
use crate::value::Value;
use bytes::Bytes;
use quorate_types::StateHash;
use std::collections::BTreeSet;

/// The keys of a database.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    incarnation: Incarnation,
    all: NameTable<Entry>,
    deadlines: BTreeSet<(i64, Bytes)>,
    hash: StateHash,
    /// About how much memory all keys need.
    memory_bytes: usize,
    /// The size of the strings whose rows must be written. Replaced ones may count, too.
    unwritten_len_bytes: usize,
}

/// About how much memory a key needs besides its name and value: its slot in the table, and its share of the index.
const KEY_LEN_BYTES: usize = size_of::<(u64, Bytes, Entry)>() + 8;

/// About how much memory a key needs.
pub(crate) fn memory_bytes(name: &[u8], entry: &Entry) -> usize {
    KEY_LEN_BYTES + name.len() + entry.value.memory_bytes()
}

/// The size of a string, which is one row. A change of a large collection only writes the changed elements.
fn text_len_bytes(entry: &Entry) -> usize {
    if let Value::String(text) = &entry.value { text.bytes().len() } else { 0 }
}

/// The data of a key that replicas compare: the hash of its name, its value's form and digest, and its expiry.
fn row((name, entry): (u64, &Entry)) -> [u8; 32] {
    let expires = u64::from(entry.expires_at_ms.is_some());
    let at_ms = entry.expires_at_ms.unwrap_or(0) as u64;
    let args = [name, entry.value.digest(), u64::from(entry.value.shape()) << 1 | expires, at_ms];
    let mut row = [0; 32];
    row.chunks_exact_mut(8)
        .zip(args)
        .for_each(|(position, arg)| position.copy_from_slice(&arg.to_le_bytes()));
    row
}

impl Keys {
    pub(crate) fn new(incarnation: Incarnation) -> Keys {
        Keys {
            incarnation,
            all: NameTable::default(),
            deadlines: BTreeSet::new(),
            hash: StateHash::default(),
            memory_bytes: 0,
            unwritten_len_bytes: 0,
        }
    }

    /// The incarnation of the database.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(crate) fn all(&self) -> &NameTable<Entry> {
        &self.all
    }

    /// The hash of all keys.
    pub(crate) fn hash(&self) -> StateHash {
        self.hash
    }

    /// About how much memory all keys need.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(crate) fn unwritten_len_bytes(&self) -> usize {
        self.unwritten_len_bytes
    }

    /// Changes the entry at `position` with `work`, which must not change its expiry.
    pub(crate) fn change<T>(&mut self, position: usize, work: impl FnOnce(&mut Entry) -> T) -> T {
        self.hash.remove_item(&row(self.all.hashed(position)));
        let was_changed = self.all.is_changed(position);
        let entry = self.all.at_mut(position);
        let before_bytes = entry.value.memory_bytes();
        let counted_len_bytes = if was_changed { text_len_bytes(entry) } else { 0 };
        let done = work(entry);
        self.unwritten_len_bytes += text_len_bytes(entry).saturating_sub(counted_len_bytes);
        self.memory_bytes = self.memory_bytes + entry.value.memory_bytes() - before_bytes;
        self.hash.add_item(&row(self.all.hashed(position)));
        done
    }

    /// Sets the number of the last change of the key at `position`.
    pub(crate) fn set_version(&mut self, position: usize, version: u64) -> u64 {
        std::mem::replace(&mut self.all.at_mut(position).version, version)
    }

    /// Adds a key at the end. Returns its position.
    pub(crate) fn push(&mut self, absent: Absent, key: &Bytes, entry: Entry) -> usize {
        let position = self.all.push(absent, Bytes::copy_from_slice(key), entry);
        self.begin(position);
        position
    }

    /// As [`NameTable::put_back`].
    pub(crate) fn put_back(&mut self, position: usize, name: Bytes, entry: Entry) {
        self.all.put_back(position, name, entry);
        self.begin(position);
    }

    /// A key was added at `position`.
    fn begin(&mut self, position: usize) {
        self.hash.add_item(&row(self.all.hashed(position)));
        let (name, entry) = self.all.at(position).expect("there is a key at this place");
        self.memory_bytes += memory_bytes(name, entry);
        self.unwritten_len_bytes += text_len_bytes(entry);
        entry.expires_at_ms.map(|at_ms| self.deadlines.insert((at_ms, name.clone())));
    }

    /// As [`NameTable::take`].
    pub(crate) fn take(&mut self, position: usize) -> (Bytes, Entry) {
        self.hash.remove_item(&row(self.all.hashed(position)));
        let (name, entry) = self.all.take(position);
        self.memory_bytes -= memory_bytes(&name, &entry);
        entry.expires_at_ms.map(|at_ms| self.deadlines.remove(&(at_ms, name.clone())));
        (name, entry)
    }

    /// Sets or removes the expiry of the key at `position`. Returns the old one.
    pub(crate) fn set_expiry(&mut self, position: usize, at_ms: Option<i64>) -> Option<i64> {
        let old_ms = self.change(position, |entry| std::mem::replace(&mut entry.expires_at_ms, at_ms));
        if old_ms != at_ms {
            let name = self.all.at(position).expect("there is a key at this place").0;
            old_ms.map(|at_ms| self.deadlines.remove(&(at_ms, name.clone())));
            at_ms.map(|at_ms| self.deadlines.insert((at_ms, name.clone())));
        }
        old_ms
    }

    /// The same as [`NameTable::carry`], including the parts of values.
    pub(crate) fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.all.carry(generation, capacity, |entry, capacity| {
            *capacity = capacity.saturating_sub(entry.value.weight());
            entry.value.parts_mut().into_iter().for_each(|parts| parts.carry(generation, capacity));
        });
    }

    /// Includes the key at `position` in the next [`Keys::save`], if its row is in the previous generation.
    pub(crate) fn carry_key(&mut self, position: usize) {
        if self.all.is_left(position) {
            self.all.at_mut(position);
        }
    }

    /// Includes parts of the value at `position` in the next [`Keys::save`], as long as `capacity` lasts. Returns how
    /// many are left in the previous generation.
    pub(crate) fn carry_parts(&mut self, position: usize, generation: u64, capacity: &mut usize) -> usize {
        if !self.all.is_left(position) && !self.all.is_changed(position) {
            return 0;
        }
        self.all.at_mut(position).value.parts_mut().map_or(0, |parts| {
            parts.carry(generation, capacity);
            parts.left()
        })
    }

    /// As [`NameTable::save`].
    pub(crate) fn save(&mut self, generation: u64, each: impl FnMut(&Bytes, Option<&mut Entry>) -> bool) {
        self.unwritten_len_bytes = 0;
        self.all.save(generation, each);
    }

    /// As [`NameTable::settle`].
    pub(crate) fn settle(&mut self, generation: u64, are_old: bool) {
        self.all.settle(generation, are_old);
        self.unwritten_len_bytes = 0;
    }

    /// Expired keys, the oldest first.
    pub(crate) fn due(&self, now: UnixMs) -> impl Iterator<Item = &Bytes> {
        self.deadlines.iter().take_while(move |(at_ms, _)| now.0 > *at_ms).map(|(_, key)| key)
    }

    /// When the next key expires.
    pub(crate) fn next_deadline_ms(&self) -> Option<i64> {
        self.deadlines.first().map(|(at_ms, _)| *at_ms)
    }

    /// The key that expires next and when, except those that are kept.
    pub(crate) fn next_to_expire(&self, is_kept: impl Fn(&Bytes) -> bool) -> Option<(i64, &Bytes)> {
        self.deadlines.iter().find(|(_, key)| !is_kept(key)).map(|(at_ms, key)| (*at_ms, key))
    }

    /// The number of keys with an expiry.
    pub(crate) fn expiring(&self) -> usize {
        self.deadlines.len()
    }

    /// The incarnations of the database and of the values in it.
    pub(crate) fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        let parts = self.all.iter().filter_map(|(_, entry)| entry.value.parts());
        std::iter::once(self.incarnation).chain(parts.map(|parts| parts.incarnation()))
    }

    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(&self) {
        self.all.check_invariants();
        let expiring = self.all.iter().filter_map(|(key, entry)| Some((entry.expires_at_ms?, key.clone())));
        assert_eq!(expiring.collect::<BTreeSet<_>>(), self.deadlines, "deadlines are those of the keys");
        let mut hash = StateHash::default();
        (0..self.all.len()).for_each(|position| hash.add_item(&row(self.all.hashed(position))));
        assert_eq!(hash, self.hash, "the hash is that of the keys");
        let memory: usize = self.all.iter().map(|(name, entry)| memory_bytes(name, entry)).sum();
        assert_eq!(memory, self.memory_bytes, "the size is that of the keys");
        for (name, entry) in self.all.iter() {
            assert!(!entry.value.is_empty(), "an empty collection goes with its key");
            assert_eq!(entry.value.count_digest(), entry.value.digest(), "the digest is that of {name:?}");
        }
    }
}
