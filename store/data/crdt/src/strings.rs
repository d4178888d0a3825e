//! Strings whose keys have nothing else: no time to live, increments or tombstones.
//!
//! **Problem:** most keys are such strings, but a [`Register`] with its names has fields for everything that a key can
//! have. **Idea:** these strings are in a table of their own, which takes a third of that memory.
//!
//! **Invariant:** `index` contains each position in `items` once.

use crate::delta::{Key, RegisterId, hash};
use crate::register::Register;
use crate::stamp::Stamp;
use crate::value::Value;
use quorate_ranking::{Index, Slot};
use quorate_types::{ReplicaId, Timestamp};

#[derive(Clone, Debug)]
struct Item {
    /// The name, and then the value.
    text: Box<[u8]>,
    name_len: u32,
    database: u16,
    replaces_key: bool,
    /// The writer's position in [`Strings::writers`], and the rest of the [`Stamp`].
    writer: u16,
    position: u32,
    time: u64,
    sequence: u64,
}

#[derive(Clone, Default, Debug)]
pub struct Strings {
    items: Vec<Item>,
    index: Index,
    /// There are few.
    writers: Vec<ReplicaId>,
}

/// The position of a string. It is valid until the next change.
#[derive(Clone, Copy)]
pub struct StringSlot(Slot);

impl Strings {
    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn find(&self, key: &Key) -> Option<StringSlot> {
        let is_it = |slot: Slot| {
            let item = &self.items[slot.0 as usize];
            item.database == key.database && item.name() == &key.name[..]
        };
        self.index.find(key.hash(), is_it).map(StringSlot)
    }

    pub fn written(&self, string_slot: StringSlot) -> Stamp {
        let Item { writer, position, time, sequence, .. } = *self.item(string_slot);
        Stamp {
            timestamp: Timestamp { time, replica: self.writers[usize::from(writer)] },
            sequence,
            position,
        }
    }

    /// Whether the string also deleted everything older under its key ([`Register::replaces_key`]).
    pub fn replaces_key(&self, string_slot: StringSlot) -> bool {
        self.item(string_slot).replaces_key
    }

    pub fn value(&self, string_slot: StringSlot) -> Value {
        Value::Bytes(self.item(string_slot).value().into())
    }

    pub fn register(&self, string_slot: StringSlot) -> Register {
        let (written, replaces_key) = (self.written(string_slot), self.replaces_key(string_slot));
        Register { written, value: self.value(string_slot), replaces_key, shares: Vec::new() }
    }

    /// All strings, in the order of their positions.
    pub fn iter(&self) -> impl Iterator<Item = (RegisterId, StringSlot)> + '_ {
        (0..)
            .zip(&self.items)
            .map(|(string_slot, item)| (RegisterId::string(item.key()), StringSlot(Slot(string_slot))))
    }

    /// Sets the string of a key, which is at `string_slot` or missing. Returns false and changes nothing if there are
    /// too many writers.
    pub fn put(&mut self, key: &Key, string_slot: Option<StringSlot>, register: &Register) -> bool {
        let Value::Bytes(value) = &register.value else { unreachable!("a string has bytes") };
        let Stamp { timestamp: Timestamp { time, replica }, sequence, position } = register.written;
        let (Some(writer), Ok(name_len)) = (self.writer(replica), u32::try_from(key.name.len())) else {
            return false;
        };
        let (database, replaces_key) = (key.database, register.replaces_key);
        let text = [&key.name[..], &value[..]].concat().into();
        let item = Item { text, name_len, database, replaces_key, writer, position, time, sequence };
        if let Some(StringSlot(slot)) = string_slot {
            self.items[slot.0 as usize] = item;
        } else {
            let slot = Slot(u32::try_from(self.items.len()).expect("memory ends before 2^32 strings"));
            self.items.push(item);
            self.index.insert(key.hash(), slot, |slot| hash(self.items[slot.0 as usize].name()));
        }
        true
    }

    fn writer(&mut self, replica: ReplicaId) -> Option<u16> {
        let known = self.writers.iter().rposition(|writer| *writer == replica);
        let writer = u16::try_from(known.unwrap_or(self.writers.len())).ok()?;
        if known.is_none() {
            self.writers.push(replica);
        }
        Some(writer)
    }

    /// Removes a string. The last one moves to its place.
    pub fn take(&mut self, key: &Key) -> Option<Register> {
        let StringSlot(slot) = self.find(key)?;
        let (register, last) = (self.register(StringSlot(slot)), Slot(self.items.len() as u32 - 1));
        let hash_of = |slot: Slot| hash(self.items[slot.0 as usize].name());
        self.index.remove(key.hash(), slot, hash_of);
        if slot != last {
            self.index.replace(hash_of(last), last, slot);
        }
        self.items.swap_remove(slot.0 as usize);
        if self.items.len() < self.items.capacity() / 4 {
            self.items.shrink_to(2 * self.items.len());
        }
        Some(register)
    }

    /// Removes the strings of a database that were written at `upto` or before. Returns their values.
    pub fn take_old(&mut self, database: u16, upto: Stamp) -> Vec<(RegisterId, Value)> {
        let is_old = |(item, string_slot): &(&Item, u32)| {
            item.database == database && self.written(StringSlot(Slot(*string_slot))) <= upto
        };
        let old: Vec<Key> = self.items.iter().zip(0..).filter(is_old).map(|(item, _)| item.key()).collect();
        let take = |key: Key| {
            let string = self.take(&key).expect("it was there");
            (RegisterId::string(key), string.value)
        };
        old.into_iter().map(take).collect()
    }

    fn item(&self, StringSlot(slot): StringSlot) -> &Item {
        &self.items[slot.0 as usize]
    }

    /// Panics if an invariant is broken.
    pub fn check_invariants(&self) {
        self.index.check_invariants(|slot| hash(self.items[slot.0 as usize].name()));
        assert_eq!(self.index.len(), self.items.len(), "every string is in the index");
    }
}

impl Item {
    fn name(&self) -> &[u8] {
        &self.text[..self.name_len as usize]
    }

    fn value(&self) -> &[u8] {
        &self.text[self.name_len as usize..]
    }

    fn key(&self) -> Key {
        Key::new(self.database, self.name())
    }
}
