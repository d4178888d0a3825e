//! All registers of a replica. Only recent ones are in memory.
//!
//! **Problem:** a register needs many times the memory of its value. **Idea:** its row has all of
//! it anyway. So a register is either *cached* in the [`MergedState`], or *released*: then the
//! dataset has its value, and its row has the rest. A write that is newer than all released
//! registers replaces or deletes them whatever their stamps are. Only other deltas read rows:
//! increments, and writes that are concurrent with released ones (ADR 43). A plain `SET` skips the
//! cache: it is released at once ([`DirectWrites`]).
//!
//! Tombstones and expired values must stay until every replica has responded, which can take days.
//! So they can be *spilled*: then only their rows have them. While any row is spilled, a delta
//! first loads the rows of its key that it depends on. A sweep finds the others (ADR 70).
//!
//! **Invariant:** a register is released if and only if the dataset shows it and the state lacks
//! it. Then its row or `direct` has all of it, and `released_upto` or `direct` covers its stamps.
//!
//! **Invariant:** a row is spilled if and only if neither the dataset nor the state has its delta,
//! and it is not about to be deleted. A value is spilled as a whole, with its expiry. A spilled
//! tombstone can be older than that of its key or database, but no other spilled row can.
//!
//! **Invariant:** the result of merging does not depend on what is released or spilled.

use crate::codec::{self, Encoder};
use crate::delta::{Deleted, Delta, DeltaId, Key, Kind, Part, RegisterId};
use crate::direct_writes::DirectWrites;
use crate::register::Register;
use crate::rows::{self, STATE, row_key};
use crate::show;
use crate::stamp::Stamp;
use crate::state::{Changed, MergedState, register_bytes};
use crate::value::Value;
use quorate_redis_data::{Change, Dataset, Effect, Expiry, HashSeed, UnixMs};
use quorate_table::{Batch, Direction, Read, TableError};
use quorate_types::{Bytes, StateHash, VersionVector, bug};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

/// The default of [`Registers::set_cache_limit`].
pub const CACHE_MAX_BYTES: usize = 16 << 20;
/// The maximum number of expired keys that are spilled at a time, because clients wait meanwhile.
const SPILLED_KEYS_MAX: usize = 50_000;
/// One step of a sweep ends after this many rows, or at this size.
const SWEPT_ROWS_MAX: usize = 2_500;
const SWEPT_LEN_MAX_BYTES: usize = 2 << 20;
/// Up to this many tombstones are cached at a start. So most starts are not followed by a sweep.
const OPENED_TOMBSTONES_MAX: usize = 10_000;

/// Spilled data that only an update can remove, because all replicas show it.
#[derive(Default, Debug)]
pub struct Obsolete {
    pub expired: Vec<Key>,
    /// Times to live whose elements are gone on all replicas.
    pub unused: Vec<RegisterId>,
}

/// A cached register whose row was up to date at one time.
#[derive(Clone, Debug)]
struct Saved {
    id: RegisterId,
    newest: Stamp,
    len_bytes: usize,
}

/// The number of spilled rows, and the estimate of their size.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Spilled {
    rows: usize,
    len_bytes: u64,
}

impl Spilled {
    fn add(&mut self, len_bytes: usize) {
        self.rows += 1;
        self.len_bytes += len_bytes as u64;
    }

    fn remove(&mut self, len_bytes: usize) {
        self.rows -= 1;
        self.len_bytes -= len_bytes as u64;
    }
}

#[derive(Clone, Debug)]
pub struct Registers {
    dataset: Dataset,
    state: MergedState,
    /// A hash of the values of all registers.
    hash: StateHash,
    released: usize,
    released_upto: Stamp,
    /// Invariant: it has unstaged writes only while nothing is spilled.
    direct: DirectWrites,
    /// Registers to release, the oldest first, and the sum of their sizes.
    saved: VecDeque<Saved>,
    saved_bytes: usize,
    cache_max_bytes: usize,
    /// The keys of rows to delete, besides those that the state knows.
    deleted_rows: BTreeSet<Bytes>,
    spilled: Spilled,
    /// Each spilled value has expired before this time.
    expired_before_ms: i64,
    /// That time, as the tables have it.
    staged_before_ms: i64,
    /// The key of the last [`Registers::load_key`], unless rows were spilled since.
    loaded: Option<Key>,
    /// The row at which the sweep continues.
    sweep_from: Option<Bytes>,
    /// The expiry of the value whose rows are being restored.
    restored_expiry: Option<RegisterId>,
}

impl Registers {
    pub fn new(databases: u16, hash_seed: HashSeed) -> Registers {
        Registers {
            dataset: Dataset::with_seed(databases, hash_seed),
            state: MergedState::new(hash_seed),
            hash: StateHash::default(),
            released: 0,
            released_upto: Stamp::NEVER,
            direct: DirectWrites::new(hash_seed),
            saved: VecDeque::new(),
            saved_bytes: 0,
            cache_max_bytes: CACHE_MAX_BYTES,
            deleted_rows: BTreeSet::new(),
            spilled: Spilled::default(),
            expired_before_ms: i64::MIN,
            staged_before_ms: i64::MIN,
            loaded: None,
            sweep_from: None,
            restored_expiry: None,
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
        // The table of times was sized for the earlier limit, and could fill a small quota.
        if len_bytes < self.cache_max_bytes {
            self.forget_direct_writes();
        }
        self.cache_max_bytes = len_bytes;
    }

    pub fn cache_limit(&self) -> usize {
        self.cache_max_bytes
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

    /// The number of registers, including tombstones and spilled rows.
    pub fn len(&self) -> usize {
        self.state.len() + self.released + self.spilled.rows
    }

    /// The number of spilled rows.
    pub fn spilled(&self) -> usize {
        self.spilled.rows
    }

    /// About how much disk space they need.
    pub fn spilled_bytes(&self) -> u64 {
        self.spilled.len_bytes
    }

    /// About how much memory is needed besides the dataset. This is cheap.
    pub fn merge_state_bytes(&self) -> usize {
        let saved_bytes = self.saved.capacity() * size_of::<Saved>();
        self.state.memory_bytes() + self.direct.memory_bytes() + saved_bytes
    }

    /// The value of a register whose key is not spilled. This reads no row.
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
        self.load_spilled(tables, id)?;
        self.load(tables, id)?;
        Ok(self.state.register(id))
    }

    /// Calls `each` with all registers of a key. It can leave out tombstones.
    pub fn for_each_of(
        &mut self,
        tables: &dyn Read,
        key: &Key,
        mut each: impl FnMut(&RegisterId, &Register),
    ) -> Result<(), TableError> {
        self.load_key(tables, key)?;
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
        if let Delta::Register { id, register } = &delta
            && let Some(replaced) = self.directly_replaced(id, register)
        {
            self.write_directly(id, &replaced, register);
            return Ok(Vec::new());
        }

        let mut flushed = None;
        match &mut delta {
            Delta::Flushed { database, upto } => {
                flushed = (*upto > self.state.flushed_upto(*database)).then_some(*database);
                self.flush_released(tables, *database, *upto)?;
            }
            Delta::Deleted { key, upto } => {
                self.load_key(tables, key)?;
                // Increments repeat tombstones. Those that are stable have nothing left to delete.
                *upto = upto
                    .map(|stamp| if self.state.is_stable(stamp) { Stamp::NEVER } else { stamp });
                self.delete_released(tables, key, upto)?;
            }
            Delta::Register { id, register } => {
                self.load_spilled(tables, id)?;
                self.prepare_write(tables, id, register)?;
            }
        }

        let changed = self.merge_cached(delta);
        if let Some(database) = flushed {
            self.flush_spilled(tables, database)?;
        }
        Ok(changed)
    }

    /// The value that a write replaces, if it is a plain `SET` that leaves nothing to merge.
    fn directly_replaced(&self, id: &RegisterId, write: &Register) -> Option<Value> {
        let is_plain = write.replaces_key && write.shares.is_empty();
        let may_release = self.cache_max_bytes != usize::MAX && self.spilled.rows == 0;
        let is_flushed = write.written <= self.state.flushed_upto(id.key.database);
        if !is_plain || !may_release || is_flushed || self.state.may_have(&id.key) {
            return None;
        }

        let replaced = show::plain_string(&self.dataset, &id.key)?;
        (replaced == Value::Absent || self.is_newest(&id.key, write.written)).then_some(replaced)
    }

    fn write_directly(&mut self, id: &RegisterId, replaced: &Value, write: &Register) {
        self.released += usize::from(*replaced == Value::Absent);
        if *replaced != write.value {
            self.rehash(id, replaced, &write.value);
            self.dataset.apply(&show::effect(id, &write.value, Expiry::Never));
        }
        self.direct.add(id.key.clone(), write.written, write.value.clone());
    }

    /// Merges a delta into the state, and shows the result.
    fn merge_cached(&mut self, delta: Delta) -> Vec<Changed> {
        let mut changed = Vec::new();
        self.state.merge(delta, &mut changed);
        changed.iter().for_each(|changed| self.show(&changed.id, &changed.before, &changed.after));
        changed
    }

    /// Whether a write is known to be newer than all released registers of its key.
    fn is_newest(&self, key: &Key, stamp: Stamp) -> bool {
        bug!(RELEASED_IS_OLDER, return stamp != Stamp::NEVER);
        bug!(DIRECT_WRITE_IS_OLDER, return stamp > self.released_upto);
        !self.may_have_released(key, stamp)
    }

    /// Whether a released register of this key can be from `stamp` or later.
    fn may_have_released(&self, key: &Key, stamp: Stamp) -> bool {
        stamp <= self.released_upto || !self.direct.are_before(key, stamp)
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
        if !self.is_newest(&id.key, write.written) || id.is_string() && !write.replaces_key {
            self.load(tables, &RegisterId::string(id.key.clone()))?;
            self.load(tables, id)?;
        } else if let Some(value) = self.released_value(id) {
            self.released -= 1;
            self.direct.take(id);
            self.state.load(
                id.clone(),
                Register { written: Stamp::OLDEST, value, ..Register::default() },
            );
        }
        if write.is_tombstone() {
            // The dataset loses the expiry together with the last element.
            self.load(tables, &RegisterId::expiry(id.key.clone(), id.kind))?;
        }
        // The only register of a plain string is cached by now.
        if write.replaces_key && show::plain_string(&self.dataset, &id.key).is_none() {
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
        if kind == Kind::String && !upto.iter().all(|stamp| self.is_newest(key, *stamp)) {
            self.for_each_of(tables, key, |_, _| {})
        } else if self.is_newest(key, stamp) {
            self.delete_all_released(key);
            Ok(())
        } else {
            // The dataset loses the expiry together with the last element, which can be cached.
            self.load(tables, &RegisterId::expiry(key.clone(), kind))?;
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
        if upto <= self.released_upto.max(self.direct.newest()) {
            // The scan below finds only what has an up-to-date row.
            for delta in self.direct.unstaged().collect::<Vec<_>>() {
                let key = delta.key().expect("it is a string");
                self.load(tables, &RegisterId::string(key.clone()))?;
            }
            // The dataset loses an expiry together with the last element, which can be cached.
            for (id, _) in self.state.visible().collect::<Vec<_>>() {
                self.load(tables, &RegisterId::expiry(id.key, id.kind))?;
            }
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
        self.direct.take(&id);
        self.show(&id, value, &Value::Absent);
        self.deleted_rows.insert(row_key(&DeltaId::Register(id), &mut Vec::new()));
    }

    /// `None` unless the register is released.
    fn released_value(&self, id: &RegisterId) -> Option<Value> {
        show::value(&self.dataset, id).filter(|_| self.state.register(id).is_none())
    }

    /// Caches a register, if it is released.
    fn load(&mut self, tables: &dyn Read, id: &RegisterId) -> Result<(), TableError> {
        if let Some(register) = self.direct.take(id) {
            self.released -= 1;
            self.state.load_unsaved(id.clone(), register);
        } else if self.released > 0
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

    /// Whether the row with this name is spilled, if it exists.
    fn is_spilled(&self, id: &DeltaId) -> bool {
        let is_shown =
            || matches!(id, DeltaId::Register(id) if show::value(&self.dataset, id).is_some());
        let is_deleted = || {
            !self.deleted_rows.is_empty()
                && self.deleted_rows.contains(&row_key(id, &mut Vec::new()))
        };
        self.spilled.rows > 0 && !self.state.knows(id) && !is_shown() && !is_deleted()
    }

    /// The delta with this name, if it is spilled.
    fn read_spilled(&self, tables: &dyn Read, id: &DeltaId) -> Result<Option<Delta>, TableError> {
        if self.is_spilled(id) { rows::get(tables, id) } else { Ok(None) }
    }

    /// Puts the spilled value of a key back into the dataset. Returns whether there was one.
    pub fn load_expired(&mut self, tables: &dyn Read, key: &Key) -> Result<bool, TableError> {
        if self.spilled.rows == 0 || show::kind(&self.dataset, key).is_some() {
            return Ok(false);
        }
        self.load_key(tables, key)?;
        Ok(show::kind(&self.dataset, key).is_some())
    }

    /// Loads the spilled rows that a write to this register depends on.
    fn load_spilled(&mut self, tables: &dyn Read, id: &RegisterId) -> Result<(), TableError> {
        if self.spilled.rows == 0 {
            return Ok(());
        }
        self.load_key(tables, &id.key)?;
        bug!(SPILLED_TOMBSTONE_UNREAD, return Ok(()));
        self.load_row(tables, id)
    }

    /// Loads the spilled rows of a key, except the tombstones of its elements. A collection can
    /// have any number of these.
    fn load_key(&mut self, tables: &dyn Read, key: &Key) -> Result<(), TableError> {
        if self.spilled.rows == 0 || self.loaded.as_ref() == Some(key) {
            return Ok(());
        }
        self.loaded = Some(key.clone());

        if let Some(Delta::Deleted { key, upto }) =
            self.read_spilled(tables, &DeltaId::Deleted(key.clone()))?
        {
            self.spilled.remove(rows::key_len_bytes(&key));
            self.state.load_deleted(key, &upto);
        }

        // A string comes first, because it can imply a tombstone for the other types.
        for kind in Kind::ALL {
            let id = DeltaId::Register(RegisterId::expiry(key.clone(), kind));
            let Some(Delta::Register { id, register }) = self.read_spilled(tables, &id)? else {
                continue;
            };
            let may_have_value = self.may_have_spilled_value(&register);
            self.unspill(tables, id, register)?;
            if may_have_value {
                self.load_value(tables, key, kind)?;
            }
        }
        Ok(())
    }

    /// Whether elements can be spilled together with this expiry.
    fn may_have_spilled_value(&self, expiry: &Register) -> bool {
        matches!(expiry.value, Value::ExpiresAt(at_ms) if at_ms < self.expired_before_ms)
    }

    /// Loads the elements of a spilled value.
    fn load_value(&mut self, tables: &dyn Read, key: &Key, kind: Kind) -> Result<(), TableError> {
        if kind == Kind::String {
            return self.load_row(tables, &RegisterId::string(key.clone()));
        }
        for row in rows::scan(tables, codec::key_prefix(key, kind)) {
            let (id, register) = row?;
            let is_element = id.key == *key && id.kind == kind && register.is_visible();
            if is_element && self.is_spilled(&DeltaId::Register(id.clone())) {
                self.unspill(tables, id, register)?;
            }
        }
        Ok(())
    }

    /// Loads a register, if it is spilled.
    fn load_row(&mut self, tables: &dyn Read, id: &RegisterId) -> Result<(), TableError> {
        match self.read_spilled(tables, &DeltaId::Register(id.clone()))? {
            Some(Delta::Register { id, register }) => self.unspill(tables, id, register),
            _ => Ok(()),
        }
    }

    /// Makes a spilled register released or cached, and applies newer tombstones to it. The
    /// tombstone of its key must not be spilled.
    fn unspill(
        &mut self,
        tables: &dyn Read,
        id: RegisterId,
        register: Register,
    ) -> Result<(), TableError> {
        let value = register.visible();
        self.spilled.remove(rows::register_len_bytes(&id, &value));
        if register.is_visible() {
            // The hash has contained the value all the time.
            self.hash.remove_item(&codec::visible(&id, &value));
            self.show(&id, &Value::Absent, &value);
        } else {
            // A string can imply a newer tombstone.
            self.load(tables, &RegisterId::string(id.key.clone()))?;
        }

        let is_deleted = register.has(self.state.deleted_upto(&id.key, id.kind));
        if is_deleted {
            self.state.load(id.clone(), register);
            self.merge_cached(Delta::Register { id, register: Register::default() });
        } else if register.is_visible() && id.part != Part::Expiry {
            self.count_released(register.newest());
        } else {
            self.state.load(id, register);
        }
        Ok(())
    }

    fn count_released(&mut self, newest: Stamp) {
        self.released += 1;
        self.released_upto = self.released_upto.max(newest);
    }

    /// Applies the new tombstone of a database to the spilled rows that the hash contains.
    fn flush_spilled(&mut self, tables: &dyn Read, database: u16) -> Result<(), TableError> {
        bug!(FLUSH_SKIPS_SPILLED, return Ok(()));
        let upto = self.state.flushed_upto(database);
        self.load_keys(tables, codec::database_prefix(database), |register| {
            register.is_visible() && register.has(upto)
        })
    }

    /// Loads the spilled values that have not expired at this time, because the clock was set back.
    pub fn load_unexpired(&mut self, tables: &dyn Read, now_ms: i64) -> Result<(), TableError> {
        if now_ms >= self.expired_before_ms {
            return Ok(());
        }
        let unexpired = now_ms..self.expired_before_ms;
        self.load_keys(tables, vec![codec::REGISTER], |register| {
            matches!(register.value, Value::ExpiresAt(at_ms) if unexpired.contains(&at_ms))
        })?;
        self.expired_before_ms = now_ms;
        Ok(())
    }

    /// Loads the keys that have a wanted register among the spilled ones with this prefix.
    fn load_keys(
        &mut self,
        tables: &dyn Read,
        prefix: Vec<u8>,
        is_wanted: impl Fn(&Register) -> bool,
    ) -> Result<(), TableError> {
        if self.spilled.rows == 0 {
            return Ok(());
        }
        for row in rows::scan(tables, prefix) {
            let (id, register) = row?;
            if is_wanted(&register) && self.is_spilled(&DeltaId::Register(id.clone())) {
                self.load_key(tables, &id.key)?;
            }
        }
        Ok(())
    }

    /// Spills values that have expired, except that of `spared`.
    pub fn spill_expired(&mut self, now_ms: i64, spared: Option<&Key>) {
        assert_eq!(self.changed_rows(), 0, "the rows are up to date");
        for effect in self.dataset.due(UnixMs(now_ms), SPILLED_KEYS_MAX) {
            let name = effect.change.key().expect("only keys expire");
            let key = Key::new(effect.database, name);
            if spared != Some(&key) {
                self.spill_value(&key);
            }
        }
    }

    /// Removes a value that has an expiry from the dataset. The hash keeps it, because other
    /// replicas do.
    fn spill_value(&mut self, key: &Key) {
        let held = self.dataset.get(key.database, &key.name).expect("the dataset has it");
        let at_ms = held.expires_at_ms.expect("it has expired");
        for (id, value) in show::registers(key.database, held) {
            if self.state.register(&id).is_some() {
                self.state.unload(&id);
            } else {
                self.released -= 1;
            }
            self.spilled.add(rows::register_len_bytes(&id, &value));
        }

        let change = Change::Delete { key: Bytes::copy_from_slice(&key.name) };
        self.dataset.apply(&Effect { database: key.database, change });
        self.expired_before_ms = self.expired_before_ms.max(at_ms + 1);
        self.loaded = None;
    }

    /// Empties the cache: releases what the dataset shows, and spills the rest.
    pub fn spill_cache(&mut self) {
        let (deleted, registers) = self.state.unload_all();
        for key in &deleted {
            self.spilled.add(rows::key_len_bytes(key));
        }
        for (id, register) in registers {
            if show::value(&self.dataset, &id).is_some() {
                self.count_released(register.newest());
            } else {
                self.spilled.add(rows::register_len_bytes(&id, &register.visible()));
            }
        }

        self.forget_direct_writes();
        self.saved = VecDeque::new();
        self.saved_bytes = 0;
        self.loaded = None;
    }

    /// Whether the last step of the sweep has ended before the last row.
    pub fn is_sweeping(&self) -> bool {
        self.sweep_from.is_some()
    }

    /// Reads the next rows, and deletes the spilled tombstones among them that are stable. Returns
    /// the spilled keys that have expired before `before_ms`, and unused times to live.
    pub fn sweep(&mut self, tables: &dyn Read, before_ms: i64) -> Result<Obsolete, TableError> {
        let from = self.sweep_from.take();
        let mut obsolete = Obsolete::default();
        if self.spilled.rows == 0 {
            return Ok(obsolete);
        }

        let from = from.as_deref().map_or(Bound::Unbounded, Bound::Included);
        let rows = tables.range(STATE, (from, Bound::Unbounded), Direction::Forward);
        let mut len_bytes = 0;
        for (count, row) in rows.enumerate() {
            let (row_key, row) = row?;
            if count == SWEPT_ROWS_MAX || len_bytes >= SWEPT_LEN_MAX_BYTES {
                self.sweep_from = Some(Bytes::copy_from_slice(&row_key));
                break;
            }
            len_bytes += row.len();

            let delta = rows::delta(&row)?;
            if !self.is_spilled(&delta.id()) {
                continue;
            }
            match delta {
                Delta::Register { id, register } if register.is_visible() => {
                    let Value::ExpiresAt(at_ms) = register.value else { continue };
                    if at_ms < before_ms {
                        obsolete.expired.push(id.key);
                    } else if !self.may_have_spilled_value(&register)
                        && self.is_unused(tables, &id)?
                    {
                        obsolete.unused.push(id);
                    }
                }
                tombstone if tombstone.stamps().all(|stamp| self.state.is_stable(stamp)) => {
                    self.spilled.remove(rows::len_bytes(&tombstone));
                    self.deleted_rows.insert(Bytes::copy_from_slice(&row_key));
                }
                _ => {}
            }
        }

        obsolete.expired.dedup();
        Ok(obsolete)
    }

    /// Whether a spilled expiry has neither elements nor tombstones of them. Then no element can
    /// arrive any more that was written with this time to live.
    fn is_unused(&self, tables: &dyn Read, expiry: &RegisterId) -> Result<bool, TableError> {
        let key = &expiry.key;
        for row in rows::scan(tables, codec::key_prefix(key, expiry.kind)) {
            let (id, _) = row?;
            if id.key == *key && id.kind == expiry.kind && id.part != Part::Expiry {
                return Ok(false);
            }
        }

        let is_flushed = self.state.flushed_upto(key.database) != Stamp::NEVER;
        let deleted = rows::get(tables, &DeltaId::Deleted(key.clone()))?;
        let deletes_elements = matches!(
            deleted,
            Some(Delta::Deleted { upto, .. }) if upto[expiry.kind as usize] != Stamp::NEVER
        );
        Ok(!is_flushed && !deletes_elements)
    }

    fn rehash(&mut self, id: &RegisterId, before: &Value, after: &Value) {
        if *before != Value::Absent {
            self.hash.remove_item(&codec::visible(id, before));
        }
        if *after != Value::Absent {
            self.hash.add_item(&codec::visible(id, after));
        }
    }

    /// Makes the change of a register in the hash and in the dataset.
    fn show(&mut self, id: &RegisterId, before: &Value, after: &Value) {
        self.rehash(id, before, after);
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

    /// Reads the rows into empty registers, and returns the newest time in them. Values that were
    /// spilled stay so.
    pub fn open(&mut self, tables: &dyn Read) -> Result<u64, TableError> {
        let before_ms = rows::expired_before(tables)?;
        self.staged_before_ms = before_ms;
        let mut from: Bound<&[u8]> = Bound::Unbounded;
        bug!(LATE_WRITE_UNREAD, from = Bound::Included(&[codec::REGISTER]));

        let mut newest = 0;
        // The names of the first spilled rows, besides those of values.
        let mut names = Vec::new();
        for row in tables.range(STATE, (from, Bound::Unbounded), Direction::Forward) {
            let delta = rows::delta_within(&row?.1, self.dataset.databases())?;
            newest = delta.stamps().map(|stamp| stamp.timestamp.time).fold(newest, u64::max);

            names.extend(self.spill_previous(&delta, before_ms));
            names.extend(self.restore(delta));
            names.truncate(OPENED_TOMBSTONES_MAX);
        }
        let expiry = self.restored_expiry.take();
        names.extend(expiry.and_then(|last| self.spill_restored(last, before_ms)));

        if names.len() == self.spilled.rows {
            for name in names {
                match name {
                    DeltaId::Flushed(_) => {
                        unreachable!("the state has the tombstones of databases")
                    }
                    DeltaId::Deleted(key) => self.load_key(tables, &key)?,
                    DeltaId::Register(id) => self.load_spilled(tables, &id)?,
                }
            }
        }
        Ok(newest)
    }

    /// Call this before each row is restored, in the order of the rows. If `next` belongs to
    /// another value, it does [`Registers::spill_restored`] for the previous one.
    pub fn spill_previous(&mut self, next: &Delta, before_ms: i64) -> Option<DeltaId> {
        let Delta::Register { id, .. } = next else { return None };
        let complete =
            self.restored_expiry.take_if(|last| last.key != id.key || last.kind != id.kind);
        if id.part == Part::Expiry && rows::are_adjacent(&id.key) {
            self.restored_expiry = Some(id.clone());
        }
        self.spill_restored(complete?, before_ms)
    }

    /// Spills a restored value if it has expired before `before_ms`. Spills an expiry without a
    /// value, and returns its name.
    fn spill_restored(&mut self, expiry: RegisterId, before_ms: i64) -> Option<DeltaId> {
        if let Some(Value::ExpiresAt(at_ms)) = show::value(&self.dataset, &expiry) {
            if at_ms < before_ms {
                self.spill_value(&expiry.key);
            }
            return None;
        }

        let value = self.state.register(&expiry)?.visible();
        self.state.unload(&expiry);
        self.spilled.add(rows::register_len_bytes(&expiry, &value));
        Some(DeltaId::Register(expiry))
    }

    /// Adds a row of the state that these registers come from. Returns its name if it is spilled.
    pub fn restore(&mut self, delta: Delta) -> Option<DeltaId> {
        match delta {
            Delta::Register { id, register } if register.is_visible() => {
                self.show(&id, &Value::Absent, &register.visible());
                if id.part == Part::Expiry {
                    // It stays cached until its key has an element.
                    self.note_saved(id.clone(), &register);
                    self.state.load(id, register);
                } else {
                    self.count_released(register.newest());
                }
                self.release_above(0);
                None
            }
            Delta::Flushed { .. } => {
                self.merge_cached(delta);
                drop(self.state.take_unsaved());
                None
            }
            tombstone => {
                self.spilled.add(rows::len_bytes(&tombstone));
                Some(tombstone.id())
            }
        }
    }

    /// All deltas, without the writes that are in `version`.
    pub fn deltas_without<'a>(
        &'a self,
        tables: &'a dyn Read,
        version: &'a VersionVector,
    ) -> impl Iterator<Item = Result<Delta, TableError>> {
        let cached = self.state.names().filter_map(|id| self.state.get(&id));
        let cached = cached.chain(self.direct.unstaged()).map(Ok);

        let is_only_stored = |delta: &Delta| match delta {
            Delta::Register { id, .. } if self.released_value(id).is_some() => {
                self.direct.get(id).is_none()
            }
            _ => self.is_spilled(&delta.id()),
        };
        let stored = tables
            .range(STATE, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
            .map(|row| rows::delta(&row?.1))
            .filter(move |delta| delta.as_ref().map_or(true, is_only_stored));

        cached
            .chain(stored)
            .filter_map(|delta| delta.map(|delta| delta.without(version)).transpose())
    }

    pub fn changed_rows(&self) -> usize {
        self.state.unsaved() + self.direct.unstaged().len() + self.deleted_rows.len()
    }

    pub fn stage(&mut self, batch: &mut Batch) {
        // These come first, because their registers can exist again.
        std::mem::take(&mut self.deleted_rows).into_iter().for_each(|key| batch.delete(STATE, key));
        if self.staged_before_ms != self.expired_before_ms {
            self.staged_before_ms = self.expired_before_ms;
            rows::put_expired_before(batch, self.expired_before_ms);
        }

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

        // These come last, because the state may have removed an earlier register of the key.
        self.direct.stage(self.cache_max_bytes, |delta| {
            row.put(delta);
            batch.put(STATE, row_key(&delta.id(), &mut key), row.finish());
        });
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

        // What arrives after a stable write is later than it.
        if self.state.is_stable(self.direct.newest()) {
            self.forget_direct_writes();
        }
    }

    /// One stamp takes the place of their times.
    fn forget_direct_writes(&mut self) {
        self.released_upto = self.released_upto.max(self.direct.forget_staged());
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
                self.count_released(newest);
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
            let row = match self.direct.get(id).map_or_else(|| rows::read(tables, id), Ok) {
                Err(TableError::Io { .. }) => continue,
                row => row.expect("a released register has a row"),
            };
            assert!(
                row.visible() == *value && self.may_have_released(&id.key, row.newest()),
                "the row of {id:?} is {row:?}"
            );
            assert!(!row.has(self.state.deleted_upto(&id.key, id.kind)), "{id:?} is deleted");
        }
        for delta in self.direct.unstaged() {
            let is_released =
                matches!(&delta, Delta::Register { id, .. } if released.contains_key(id));
            assert!(is_released && self.spilled.rows == 0, "{delta:?} is a direct write");
        }
        match self.check_spilled(tables, &mut hash) {
            Err(TableError::Io { .. }) => return,
            checked => checked.expect("the rows can be decoded"),
        }
        assert_eq!(hash, self.hash, "the hash is up to date");
    }

    /// Checks the spilled rows, and adds their values to `hash`.
    fn check_spilled(&self, tables: &dyn Read, hash: &mut StateHash) -> Result<(), TableError> {
        if self.spilled == Spilled::default() {
            return Ok(());
        }

        let mut found = Spilled::default();
        for row in tables.range(STATE, (Bound::Unbounded, Bound::Unbounded), Direction::Forward) {
            let delta = rows::delta(&row?.1)?;
            if !self.is_spilled(&delta.id()) {
                continue;
            }
            found.add(rows::len_bytes(&delta));

            let Delta::Register { id, register } = delta else { continue };
            if !register.is_visible() {
                continue;
            }
            hash.add_item(&codec::visible(&id, &register.visible()));
            assert!(!register.has(self.state.deleted_upto(&id.key, id.kind)), "{id:?} is deleted");

            let expiry = DeltaId::Register(RegisterId::expiry(id.key.clone(), id.kind));
            let has_expired = matches!(
                self.read_spilled(tables, &expiry)?,
                Some(Delta::Register { register, .. }) if self.may_have_spilled_value(&register)
            );
            assert!(id.part == Part::Expiry || has_expired, "{id:?} is spilled with its expiry");
        }
        assert_eq!(found, self.spilled, "spilled rows are counted");
        Ok(())
    }
}
