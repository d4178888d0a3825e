//! All registers of a replica. Only recent ones are in memory.
//!
//! **Problem:** a register needs many times the memory of its value. **Idea:** its row has all of
//! it anyway. So a register is either *cached* in the [`MergedState`], or *released*: then the
//! dataset has its value, and its row has the rest. A write that is newer than all released
//! registers replaces or deletes them whatever their stamps are. Only other deltas read rows:
//! increments, and writes that are concurrent with released ones (ADR 43).
//!
//! **Invariant:** a register is released if and only if the dataset shows it and the state lacks
//! it. Then its row is up to date, and no part of it is newer than `released_upto`.
//!
//! **Invariant:** the result of merging does not depend on which registers are released.

use crate::codec::{self, Encoder};
use crate::delta::{Deleted, Delta, DeltaId, Key, Kind, Part, RegisterId};
use crate::register::Register;
use crate::rows::{self, STATE, row_key};
use crate::show;
use crate::stamp::Stamp;
use crate::state::{Changed, MergedState, register_bytes};
use crate::value::Value;
use quorate_redis_data::{Change, Dataset, Effect, HashSeed, UnixMs};
use quorate_table::{Batch, Direction, Read, TableError};
use quorate_types::{Bytes, StateHash, VersionVector, bug};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

/// The default of [`Registers::set_cache_limit`].
pub const CACHE_MAX_BYTES: usize = 16 << 20;

/// A cached register whose row was up to date at one time.
#[derive(Clone, Debug)]
struct Saved {
    id: RegisterId,
    newest: Stamp,
    len_bytes: usize,
}

#[derive(Clone, Debug)]
pub struct Registers {
    dataset: Dataset,
    state: MergedState,
    /// A hash of the values of all registers.
    hash: StateHash,
    released: usize,
    released_upto: Stamp,
    /// Registers to release, the oldest first, and the sum of their sizes.
    saved: VecDeque<Saved>,
    saved_bytes: usize,
    cache_max_bytes: usize,
    /// The keys of rows to delete, besides those that the state knows.
    deleted_rows: Vec<Bytes>,
}

impl Registers {
    pub fn new(databases: u16, hash_seed: HashSeed) -> Registers {
        Registers {
            dataset: Dataset::with_seed(databases, hash_seed),
            state: MergedState::default(),
            hash: StateHash::default(),
            released: 0,
            released_upto: Stamp::NEVER,
            saved: VecDeque::new(),
            saved_bytes: 0,
            cache_max_bytes: CACHE_MAX_BYTES,
            deleted_rows: Vec::new(),
        }
    }

    /// No registers, but the same settings.
    pub fn emptied(&self) -> Registers {
        let mut registers = Registers::new(self.dataset.databases(), self.dataset.hash_seed());
        registers.dataset.set_interest(self.dataset.interest().cloned());
        registers.dataset.set_memory_meter(self.dataset.memory_meter().cloned());
        registers.dataset.set_eviction(self.dataset.eviction());
        registers.dataset.declare_notifications(self.dataset.declared_notifications());
        registers.cache_max_bytes = self.cache_max_bytes;
        registers
    }

    pub fn set_cache_limit(&mut self, len_bytes: usize) {
        self.cache_max_bytes = len_bytes;
    }

    pub fn dataset(&self) -> &Dataset {
        &self.dataset
    }

    /// The caller must undo all changes of keys.
    pub fn dataset_mut(&mut self) -> &mut Dataset {
        &mut self.dataset
    }

    pub fn state(&self) -> &MergedState {
        &self.state
    }

    pub fn hash(&self) -> StateHash {
        self.hash
    }

    /// The number of registers, including tombstones.
    pub fn len(&self) -> usize {
        self.state.len() + self.released
    }

    /// About how much memory is needed besides the dataset. This is cheap.
    pub fn merge_state_bytes(&self) -> usize {
        self.state.memory_bytes() + self.saved.capacity() * size_of::<Saved>()
    }

    /// The value of a register. This reads no row.
    pub fn value(&self, id: &RegisterId) -> Value {
        self.state
            .register(id)
            .map(Register::visible)
            .or_else(|| show::value(&self.dataset, id))
            .unwrap_or_default()
    }

    /// A register, which is cached from now on.
    pub fn get(
        &mut self,
        tables: &dyn Read,
        id: &RegisterId,
    ) -> Result<Option<&Register>, TableError> {
        self.load(tables, id)?;
        Ok(self.state.register(id))
    }

    /// Calls `each` with all registers of a key.
    pub fn for_each_of(
        &mut self,
        tables: &dyn Read,
        key: &Key,
        mut each: impl FnMut(&RegisterId, &Register),
    ) -> Result<(), TableError> {
        match show::kind(&self.dataset, key) {
            Some(Kind::String) => {
                self.load(tables, &RegisterId::string(key.clone()))?;
                self.load(tables, &RegisterId::expiry(key.clone(), Kind::String))?;
            }
            Some(kind) => {
                for row in rows::scan(tables, codec::key_prefix(key, kind)) {
                    let (id, register) = row?;
                    if id.key == *key && self.released_value(&id).is_some() {
                        each(&id, &register);
                    }
                }
            }
            None => {}
        }
        Kind::ALL
            .into_iter()
            .flat_map(|kind| self.state.registers(key, kind))
            .for_each(|(id, cached)| each(id, cached));
        Ok(())
    }

    /// A key with an expiry time before `before_ms`. It may have no value any more.
    pub fn expired(&self, before_ms: i64) -> Option<Key> {
        self.state.expired(before_ms).cloned().or_else(|| {
            let effect = self.dataset.due(UnixMs(before_ms), 1).pop()?;
            let Change::Expire { key } = &effect.change else {
                unreachable!("only whole keys expire here")
            };
            Some(Key::new(effect.database, key))
        })
    }

    /// Merges a delta, and returns how it has changed cached registers.
    pub fn merge(
        &mut self,
        tables: &dyn Read,
        mut delta: Delta,
    ) -> Result<Vec<Changed>, TableError> {
        match &mut delta {
            Delta::Flushed { database, upto } => self.flush_released(tables, *database, *upto)?,
            Delta::Deleted { key, upto } => {
                // Increments repeat tombstones. Those that are stable have nothing left to delete.
                *upto = upto
                    .map(|stamp| if self.state.is_stable(stamp) { Stamp::NEVER } else { stamp });
                self.delete_released(tables, key, upto)?;
            }
            Delta::Register { id, register } => self.prepare_write(tables, id, register)?,
        }
        let mut changed = Vec::new();
        self.state.merge(delta, &mut changed);
        changed.iter().for_each(|changed| self.show(&changed.id, &changed.before, &changed.after));
        Ok(changed)
    }

    /// Whether a write is newer than all released registers.
    fn is_newest(&self, stamp: Stamp) -> bool {
        bug!(RELEASED_IS_OLDER, return stamp != Stamp::NEVER);
        stamp > self.released_upto
    }

    /// Caches the registers that the result of a write depends on.
    fn prepare_write(
        &mut self,
        tables: &dyn Read,
        id: &RegisterId,
        write: &Register,
    ) -> Result<(), TableError> {
        if self.released == 0 {
            return Ok(());
        }
        // A string can imply a tombstone, which deletes older writes and must outlive the string.
        if !self.is_newest(write.written) || id.is_string() && !write.replaces_key {
            self.load(tables, &RegisterId::string(id.key.clone()))?;
            self.load(tables, id)?;
        } else if let Some(value) = self.released_value(id) {
            self.released -= 1;
            self.state.load(
                id.clone(),
                Register { written: Stamp::OLDEST, value, ..Register::default() },
            );
        }
        if write.is_tombstone() {
            // The dataset loses the expiry together with the last element.
            self.load(tables, &RegisterId::expiry(id.key.clone(), id.kind))?;
        }
        // Most writes replace a string without an expiry. Its only register is cached by now.
        let is_plain_string = || {
            show::kind(&self.dataset, &id.key) == Some(Kind::String)
                && show::value(&self.dataset, &RegisterId::expiry(id.key.clone(), Kind::String))
                    .is_none()
        };
        if write.replaces_key && !(id.is_string() && is_plain_string()) {
            self.delete_released(tables, &id.key, &[write.deletes_upto(); Kind::ALL.len()])?;
        }
        Ok(())
    }

    /// Applies the tombstone of a key to its released registers, or caches them.
    fn delete_released(
        &mut self,
        tables: &dyn Read,
        key: &Key,
        upto: &Deleted,
    ) -> Result<(), TableError> {
        let Some(kind) = show::kind(&self.dataset, key) else { return Ok(()) };
        let stamp = upto[kind as usize];
        if stamp == Stamp::NEVER || stamp <= self.state.deleted_upto(key, kind) {
            return Ok(());
        }
        if kind == Kind::String && !upto.iter().all(|stamp| self.is_newest(*stamp)) {
            self.for_each_of(tables, key, |_, _| {})
        } else if self.is_newest(stamp) {
            self.delete_all_released(key);
            Ok(())
        } else {
            self.delete_old_rows(tables, codec::key_prefix(key, kind), stamp, |id| id.key == *key)
        }
    }

    /// Applies the tombstone of a database to its released registers, or caches them.
    fn flush_released(
        &mut self,
        tables: &dyn Read,
        database: u16,
        upto: Stamp,
    ) -> Result<(), TableError> {
        if self.released == 0 || upto <= self.state.flushed_upto(database) {
            return Ok(());
        }
        if !self.is_newest(upto) {
            return self.delete_old_rows(tables, codec::database_prefix(database), upto, |_| true);
        }
        let keys =
            self.dataset.keys(database, UnixMs(i64::MIN)).map(|name| Key::new(database, name));
        keys.collect::<Vec<_>>().into_iter().for_each(|key| self.delete_all_released(&key));
        Ok(())
    }

    fn delete_all_released(&mut self, key: &Key) {
        let Some(held) = self.dataset.get(key.database, &key.name) else { return };
        let mut released = show::registers(key.database, held);
        let count = released.len();
        released.retain(|(id, _)| self.state.register(id).is_none());
        let is_whole = released.len() == count;
        if is_whole {
            let change = Change::Delete { key: Bytes::copy_from_slice(&key.name) };
            self.dataset.apply(&Effect { database: key.database, change });
        }
        released.into_iter().for_each(|(id, value)| self.delete_one(id, &value));
    }

    /// Reads the released registers with this prefix. Deletes those that were written at `upto` or
    /// before, and caches those that were so in part.
    fn delete_old_rows(
        &mut self,
        tables: &dyn Read,
        prefix: Vec<u8>,
        upto: Stamp,
        is_meant: impl Fn(&RegisterId) -> bool,
    ) -> Result<(), TableError> {
        for row in rows::scan(tables, prefix) {
            let (id, register) = row?;
            if !is_meant(&id) || !register.has(upto) {
                continue;
            }
            let Some(value) = self.released_value(&id) else { continue };
            if id.part != Part::Expiry {
                self.load(tables, &RegisterId::expiry(id.key.clone(), id.kind))?;
            }
            if register.newest() <= upto {
                self.delete_one(id, &value);
            } else {
                self.cache(id, register);
            }
        }
        Ok(())
    }

    /// Deletes a released register, and its row.
    fn delete_one(&mut self, id: RegisterId, value: &Value) {
        self.released -= 1;
        self.show(&id, value, &Value::Absent);
        self.deleted_rows.push(row_key(&DeltaId::Register(id), &mut Vec::new()));
    }

    /// `None` unless the register is released.
    fn released_value(&self, id: &RegisterId) -> Option<Value> {
        show::value(&self.dataset, id).filter(|_| self.state.register(id).is_none())
    }

    /// Caches a register, if it is released.
    fn load(&mut self, tables: &dyn Read, id: &RegisterId) -> Result<(), TableError> {
        if self.released > 0
            && self.state.register(id).is_none()
            && show::value(&self.dataset, id).is_some()
        {
            self.cache(id.clone(), rows::read(tables, id)?);
        }
        Ok(())
    }

    fn cache(&mut self, id: RegisterId, register: Register) {
        self.released -= 1;
        self.note_saved(id.clone(), &register);
        self.state.load(id, register);
    }

    fn note_saved(&mut self, id: RegisterId, register: &Register) {
        if !register.is_tombstone() {
            let len_bytes = size_of::<Saved>() + register_bytes(&id, register);
            self.saved_bytes += len_bytes;
            self.saved.push_back(Saved { id, newest: register.newest(), len_bytes });
        }
    }

    /// Makes the change of a register in the hash and in the dataset.
    fn show(&mut self, id: &RegisterId, before: &Value, after: &Value) {
        if *before != Value::Absent {
            self.hash.remove_item(&codec::visible(id, before));
        }
        if *after != Value::Absent {
            self.hash.add_item(&codec::visible(id, after));
        }
        show::apply(&mut self.dataset, id, after);
        if id.part == Part::Expiry || *before != Value::Absent {
            return;
        }
        // The key may be new in the dataset, which could not show its expiry so far.
        let id = RegisterId::expiry(id.key.clone(), id.kind);
        let expiry = self.state.register(&id).filter(|expiry| expiry.value != Value::Absent);
        if let Some(expiry) = expiry.filter(|_| show::value(&self.dataset, &id).is_none()).cloned()
        {
            show::apply(&mut self.dataset, &id, &expiry.value);
            self.note_saved(id, &expiry);
        }
    }

    /// Adds a row of the state that these registers come from.
    pub fn restore(&mut self, delta: Delta) {
        match delta {
            Delta::Register { id, register } if !register.is_tombstone() => {
                self.show(&id, &Value::Absent, &register.visible());
                if id.part == Part::Expiry {
                    // It stays cached until its key has an element.
                    self.note_saved(id.clone(), &register);
                    self.state.load(id, register);
                } else {
                    self.released += 1;
                    self.released_upto = self.released_upto.max(register.newest());
                }
            }
            tombstone => {
                let mut changed = Vec::new();
                self.state.merge(tombstone, &mut changed);
                changed
                    .iter()
                    .for_each(|changed| self.show(&changed.id, &changed.before, &changed.after));
                drop(self.state.take_unsaved());
            }
        }
        self.release_above(0);
    }

    /// These registers replace `before`, whose rows are in the tables. They get its writes that are
    /// not in `version`.
    pub fn take_place_of(
        &mut self,
        before: &Registers,
        tables: &dyn Read,
        version: &VersionVector,
    ) -> Result<(), TableError> {
        for delta in before.state.names().filter_map(|id| before.state.get(&id)?.without(version)) {
            self.merge(tables, delta)?;
        }
        for row in tables.range(STATE, (Bound::Unbounded, Bound::Unbounded), Direction::Forward) {
            let (key, row) = row?;
            self.deleted_rows.push(Bytes::copy_from_slice(&key));
            let released =
                rows::register(&row)?.filter(|(id, _)| before.released_value(id).is_some());
            if let Some(delta) = released
                .and_then(|(id, register)| Delta::Register { id, register }.without(version))
            {
                self.merge(tables, delta)?;
            }
        }
        Ok(())
    }

    pub fn changed_rows(&self) -> usize {
        self.state.unsaved() + self.deleted_rows.len()
    }

    pub fn stage(&mut self, batch: &mut Batch) {
        // These come first, because their registers can exist again.
        std::mem::take(&mut self.deleted_rows).into_iter().for_each(|key| batch.delete(STATE, key));
        let mut key = Vec::new();
        let mut row = Encoder::new(Stamp::NEVER);
        for id in self.state.take_unsaved() {
            let key = row_key(&id, &mut key);
            let Some(delta) = self.state.get(&id) else {
                batch.delete(STATE, key);
                continue;
            };
            row.put(&delta);
            batch.put(STATE, key, row.finish());
            if let Delta::Register { id, register } = delta {
                self.note_saved(id, &register);
            }
        }
    }

    pub fn forget(&mut self, stable: &VersionVector) {
        self.state.forget(stable);
        self.release();
    }

    pub fn release(&mut self) {
        self.release_above(self.cache_max_bytes);
        if self.saved.len() <= self.saved.capacity() / 4 {
            self.saved.shrink_to(2 * self.saved.len());
        }
    }

    /// Releases the oldest saved registers, as long as they are stable or all of them need more
    /// than `max_bytes`.
    fn release_above(&mut self, max_bytes: usize) {
        while self
            .saved
            .front()
            .is_some_and(|first| self.saved_bytes > max_bytes || self.state.is_stable(first.newest))
        {
            let Saved { id, newest, len_bytes } = self.saved.pop_front().expect("it was there");
            self.saved_bytes -= len_bytes;
            let is_same =
                |register: &Register| register.newest() == newest && !register.is_tombstone();
            let is_shown = || id.part != Part::Expiry || show::value(&self.dataset, &id).is_some();
            let mut is_saved = self.state.is_saved(&id);
            bug!(RELEASED_BEFORE_SAVED, is_saved = true);
            if is_saved && self.state.register(&id).is_some_and(is_same) && is_shown() {
                self.state.unload(&id);
                self.released += 1;
                self.released_upto = self.released_upto.max(newest);
            }
        }
    }

    /// Panics if an invariant is broken. It skips rows that the disk fails to read.
    pub fn check_invariants(&self, tables: &dyn Read) {
        self.state.check_invariants();
        let shown = (0..self.dataset.databases()).flat_map(|database| {
            self.dataset
                .entries(database, UnixMs(i64::MIN))
                .flat_map(move |held| show::registers(database, held))
        });
        let mut released: BTreeMap<RegisterId, Value> = shown.collect();
        let mut hash = StateHash::default();
        for (id, value) in self.state.visible() {
            hash.add_item(&codec::visible(&id, &value));
            if id.part != Part::Expiry || show::kind(&self.dataset, &id.key) == Some(id.kind) {
                assert_eq!(released.remove(&id), Some(value), "the dataset shows {id:?}");
            }
        }
        assert_eq!(released.len(), self.released, "released registers are counted");
        for (id, value) in &released {
            hash.add_item(&codec::visible(id, value));
            assert!(
                self.state.register(id).is_none(),
                "the dataset shows {id:?}, which is deleted"
            );
            let row = match rows::read(tables, id) {
                Err(TableError::Io { .. }) => continue,
                row => row.expect("a released register has a row"),
            };
            assert!(
                row.visible() == *value && row.newest() <= self.released_upto,
                "the row of {id:?} is {row:?}"
            );
            assert!(
                !row.is_tombstone() && !row.has(self.state.deleted_upto(&id.key, id.kind)),
                "{id:?} is deleted"
            );
        }
        assert_eq!(hash, self.hash, "the hash is up to date");
    }
}
