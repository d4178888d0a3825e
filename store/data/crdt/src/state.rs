//! The merge state in memory: tombstones, and the registers that are cached.
//!
//! The state has the newest [`Delta`] of each name. It does not keep registers that a tombstone has
//! deleted. So deltas do not depend on one another, and each can be sent by itself.
//!
//! It knows nothing of released registers and spilled rows. The caller loads or deletes those that
//! a delta concerns (`registers.rs`).
//!
//! **Invariant:** merging deltas is commutative, associative and idempotent.
//!
//! **Invariant:** every register is newer than the tombstones of its key and database. So at most
//! one type of value is visible under a key.

use crate::delta::{Deleted, Delta, DeltaId, Key, Kind, RegisterId};
use crate::register::{Register, ReplicaIncrements};
use crate::register_map::RegisterMap;
use crate::stamp::Stamp;
use crate::value::Value;
use indexmap::IndexMap;
use quorate_redis_data::HashSeed;
use quorate_types::{ReplicaId, VersionVector};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A register whose visible value has changed.
#[derive(Clone, Debug)]
pub struct Changed {
    pub id: RegisterId,
    pub before: Value,
    pub after: Value,
    /// Whether the value contains increments.
    pub is_combined: bool,
}

/// The memory of an entry in a B-tree or a hash table, which is about two thirds full.
pub const fn entry_bytes<T>() -> usize {
    size_of::<T>() * 3 / 2
}

/// About how much memory a cached register needs.
pub fn register_bytes(id: &RegisterId, register: &Register) -> usize {
    entry_bytes::<(RegisterId, Register)>() + id.heap_bytes() + register.heap_bytes()
}

fn deleted_bytes(key: &Key) -> usize {
    entry_bytes::<(Key, Deleted)>() + key.heap_bytes()
}

/// Tombstones of one replica's updates, by sequence.
#[derive(Clone, Default, Debug)]
struct Tombstones {
    queue: VecDeque<(u64, DeltaId)>,
    /// How many there were after the last [`Tombstones::deduplicate`].
    distinct: usize,
}

/// Fewer entries than this are not worth a search for duplicates.
const DEDUPLICATE_FROM: usize = 1_024;

impl Tombstones {
    fn push(&mut self, sequence: u64, id: &DeltaId) {
        if self.queue.back().is_none_or(|(known, last)| (*known, last) != (sequence, id)) {
            self.queue.push_back((sequence, id.clone()));
        }
        if self.queue.len() >= DEDUPLICATE_FROM.max(2 * self.distinct) {
            self.deduplicate();
        }
    }

    /// Keeps the newest entry of each delta. While a replica is away, nothing is forgotten; then
    /// memory must follow the cache, not the number of writes.
    fn deduplicate(&mut self) {
        let mut seen = BTreeSet::new();
        let newest: VecDeque<_> =
            self.queue.drain(..).rev().filter(|(_, id)| seen.insert(id.clone())).collect();
        self.queue = newest.into_iter().rev().collect();
        self.distinct = self.queue.len();
    }
}

#[derive(Clone, Default, Debug)]
pub struct MergedState {
    flushed: BTreeMap<u16, Stamp>,
    deleted: BTreeMap<Key, Deleted>,
    registers: RegisterMap,
    /// The expiry times among `registers`.
    expiring: BTreeSet<(i64, RegisterId)>,
    /// The memory of `deleted` and `registers`.
    len_bytes: usize,
    /// Tombstones that can be deleted once every replica has the update with this sequence.
    tombstones: BTreeMap<ReplicaId, Tombstones>,
    /// No tombstone of these updates is needed any more.
    stable: VersionVector,
    /// Deltas that changed since the last [`MergedState::take_unsaved`], each with whether it may
    /// have a row already.
    unsaved: IndexMap<DeltaId, bool, HashSeed>,
}

impl MergedState {
    pub fn new(hash_seed: HashSeed) -> MergedState {
        let registers = RegisterMap::new(hash_seed);
        MergedState { registers, unsaved: IndexMap::with_hasher(hash_seed), ..Default::default() }
    }

    /// Merges a delta. Appends what clients see of it to `changed`.
    pub fn merge(&mut self, delta: Delta, changed: &mut Vec<Changed>) {
        match delta {
            Delta::Flushed { database, upto } => self.merge_flushed(database, upto, changed),
            Delta::Deleted { key, upto } => self.merge_deleted(&key, &upto, changed),
            Delta::Register { id, register } => self.update(id, register, changed),
        }
    }

    /// Adds a register that has a row already.
    pub fn load(&mut self, id: RegisterId, register: Register) {
        self.len_bytes += register_bytes(&id, &register);
        self.index_expiry(&id, &Value::Absent, &register.value);
        if register.is_tombstone() {
            self.note_tombstones(register.tombstones(), &DeltaId::Register(id.clone()));
        }
        let before = std::mem::replace(self.registers.get_or_default(id), register);
        assert!(before == Register::default(), "it was not cached");
    }

    /// Adds a register whose row is not up to date.
    pub fn load_unsaved(&mut self, id: RegisterId, register: Register) {
        self.note_changed(&DeltaId::Register(id.clone()), false);
        self.load(id, register);
    }

    /// Adds the tombstone of a key that has a row already.
    pub fn load_deleted(&mut self, key: Key, upto: &Deleted) {
        self.len_bytes += deleted_bytes(&key);
        let stamps = upto.iter().copied().filter(|stamp| *stamp != Stamp::NEVER);
        self.note_tombstones(stamps, &DeltaId::Deleted(key.clone()));
        assert!(self.deleted.insert(key, *upto).is_none(), "it was not cached");
    }

    /// Removes everything but the tombstones of databases, and leaves the rows as they are. Returns
    /// the keys that have tombstones, and the registers.
    pub fn unload_all(
        &mut self,
    ) -> (Vec<Key>, impl Iterator<Item = (RegisterId, Register)> + use<>) {
        assert!(self.unsaved.is_empty(), "the rows are up to date");
        let empty = MergedState::new(*self.unsaved.hasher());
        let MergedState { flushed, deleted, registers, stable, .. } =
            std::mem::replace(self, empty);

        for (database, upto) in &flushed {
            self.note_tombstone(*upto, &DeltaId::Flushed(*database));
        }
        self.flushed = flushed;
        self.stable = stable;
        (deleted.into_keys().collect(), registers.into_all())
    }

    /// Removes a register, and leaves its row as it is.
    pub fn unload(&mut self, id: &RegisterId) {
        let register = self.registers.remove(id).expect("it is cached");
        self.len_bytes -= register_bytes(id, &register);
        self.index_expiry(id, &register.value, &Value::Absent);
    }

    fn index_expiry(&mut self, id: &RegisterId, before: &Value, after: &Value) {
        if let Value::ExpiresAt(at_ms) = before {
            self.expiring.remove(&(*at_ms, id.clone()));
        }
        if let Value::ExpiresAt(at_ms) = after {
            self.expiring.insert((*at_ms, id.clone()));
        }
    }

    fn merge_flushed(&mut self, database: u16, upto: Stamp, changed: &mut Vec<Changed>) {
        let flushed = self.flushed.entry(database).or_default();
        if upto <= *flushed {
            return;
        }
        *flushed = upto;
        self.note_changed(&DeltaId::Flushed(database), false);
        self.note_tombstone(upto, &DeltaId::Flushed(database));
        let keys = self.deleted.keys().filter(|key| key.database == database).cloned();
        for key in keys.collect::<Vec<_>>() {
            self.drop_tombstones(&key, |stamp| *stamp <= upto);
        }
        let there = self.registers.sorted().filter(|(id, _)| id.key.database == database);
        let old = there.filter(|(_, register)| register.has(upto)).map(|(id, _)| id.clone());
        self.delete(old.collect(), changed);
    }

    fn merge_deleted(&mut self, key: &Key, upto: &Deleted, changed: &mut Vec<Changed>) {
        let known = self.deleted.get(key).copied();
        let old = known.unwrap_or_default();
        let all = self.all_deleted_upto(key);
        let is_raised = |kind: Kind| upto[kind as usize] > old[kind as usize].max(all);
        let raised = Kind::ALL.into_iter().filter(|kind| is_raised(*kind));
        let mut raised: Vec<Stamp> = raised.map(|kind| upto[kind as usize]).collect();
        if raised.is_empty() {
            return;
        }
        let newest =
            |kind: Kind| if is_raised(kind) { upto[kind as usize] } else { old[kind as usize] };
        self.deleted.insert(key.clone(), Kind::ALL.map(newest));
        self.len_bytes += if known.is_none() { deleted_bytes(key) } else { 0 };
        let id = DeltaId::Deleted(key.clone());
        self.note_changed(&id, known.is_none());
        // Most commands give all types the same stamp.
        raised.dedup();
        raised.into_iter().for_each(|stamp| self.note_tombstone(stamp, &id));
        let old = self.written_before(key, upto, is_raised);
        self.delete(old, changed);
    }

    /// The registers of a key that a tombstone deletes, for these types of value. A scan that meets
    /// another type skips it: it can be a large collection.
    fn written_before(
        &self,
        key: &Key,
        upto: &Deleted,
        is_wanted: impl Fn(Kind) -> bool,
    ) -> Vec<RegisterId> {
        let string = self.registers.string(key).filter(|(_, register)| {
            is_wanted(Kind::String) && register.has(upto[Kind::String as usize])
        });
        let mut found = Vec::from_iter(string.map(|(id, _)| id.clone()));

        let mut from = Some(Kind::String);
        while let Some(kind) = from.take() {
            let there = self.registers.others_from(key, kind);
            for (id, register) in there.take_while(|(id, _)| id.key.may_be(key)) {
                if !is_wanted(id.kind) {
                    from = Kind::ALL.get(id.kind as usize + 1).copied();
                    break;
                }
                if id.key == *key && register.has(upto[id.kind as usize]) {
                    found.push(id.clone());
                }
            }
        }
        found.sort();
        found
    }

    /// Applies a new tombstone to registers.
    fn delete(&mut self, ids: Vec<RegisterId>, changed: &mut Vec<Changed>) {
        for id in ids {
            self.update(id, Register::default(), changed);
        }
    }

    fn update(&mut self, id: RegisterId, delta: Register, changed: &mut Vec<Changed>) {
        let deleted = self.deleted_upto(&id.key, id.kind);
        let name = DeltaId::Register(id.clone());
        let register = self.registers.get_or_default(id.clone());
        let is_new = *register == Register::default();
        self.len_bytes -= if is_new { 0 } else { register_bytes(&id, register) };
        let before = register.visible();
        let known = register.deletes_upto();
        let newest = known.max(delta.deletes_upto());
        register.merge(delta);
        register.delete(deleted);
        self.len_bytes += register_bytes(&id, register);
        let after = register.visible();
        let tombstones: Vec<Stamp> = register.tombstones().collect();
        let deletes_upto = register.deletes_upto();
        let is_combined = register.live_shares().next().is_some();
        let is_empty = *register == Register::default();
        self.note_changed(&name, is_new);
        if is_empty {
            self.unload(&id);
            self.note_removed(name);
        } else {
            tombstones.into_iter().for_each(|stamp| self.note_tombstone(stamp, &name));
        }
        let key = id.key.clone();
        if before != after {
            self.index_expiry(&id, &before, &after);
            changed.push(Changed { id, before, after, is_combined });
        }
        if deletes_upto > known {
            self.drop_tombstones(&key, |stamp| *stamp <= deletes_upto);
            let old = self.written_before(&key, &[deletes_upto; Kind::ALL.len()], |_| true);
            self.delete(old, changed);
        } else if deletes_upto < newest && !self.stable.contains(newest.dot()) {
            // The string is gone, and so is the tombstone that it implied.
            self.merge_deleted(&key, &[newest; Kind::ALL.len()], changed);
        }
    }

    fn note_tombstone(&mut self, stamp: Stamp, id: &DeltaId) {
        self.tombstones.entry(stamp.timestamp.replica).or_default().push(stamp.sequence, id);
    }

    fn note_tombstones(&mut self, stamps: impl Iterator<Item = Stamp>, id: &DeltaId) {
        // Of several entries for one delta, only the last one is sure to stay.
        let mut stamps: Vec<Stamp> = stamps.collect();
        stamps.sort_unstable_by_key(|stamp| stamp.sequence);
        stamps.into_iter().for_each(|stamp| self.note_tombstone(stamp, id));
    }

    /// The delta's row must be written. It has none yet if the delta is new.
    fn note_changed(&mut self, id: &DeltaId, is_new: bool) {
        self.unsaved.entry(id.clone()).or_insert(!is_new);
    }

    /// The delta's row must be deleted, if it has one. Most tombstones are gone before they get a
    /// row.
    fn note_removed(&mut self, id: DeltaId) {
        if self.unsaved.get(&id) == Some(&false) {
            self.unsaved.swap_remove(&id);
        } else {
            self.unsaved.insert(id, true);
        }
    }

    /// The newest tombstone that applies to one type of value under a key.
    pub fn deleted_upto(&self, key: &Key, kind: Kind) -> Stamp {
        let all = self.all_deleted_upto(key);
        self.deleted.get(key).map_or(all, |upto| upto[kind as usize].max(all))
    }

    /// The newest tombstone of all types under the key, besides its own one.
    fn all_deleted_upto(&self, key: &Key) -> Stamp {
        let flushed = self.flushed_upto(key.database);
        let string = self.registers.string(key);
        string.map_or(flushed, |(_, string)| string.deletes_upto().max(flushed))
    }

    pub fn flushed_upto(&self, database: u16) -> Stamp {
        self.flushed.get(&database).copied().unwrap_or_default()
    }

    /// Deletes the tombstones of a key that are no longer needed.
    fn drop_tombstones(&mut self, key: &Key, is_needless: impl Fn(&Stamp) -> bool) {
        let Some(upto) = self.deleted.get_mut(key) else { return };
        let before = *upto;
        upto.iter_mut().filter(|stamp| is_needless(stamp)).for_each(|stamp| *stamp = Stamp::NEVER);
        if *upto == Deleted::default() {
            self.deleted.remove(key);
            self.len_bytes -= deleted_bytes(key);
            self.note_removed(DeltaId::Deleted(key.clone()));
        } else if *upto != before {
            self.note_changed(&DeltaId::Deleted(key.clone()), false);
        }
    }

    /// Deletes tombstones of updates in `stable`, which every replica has. Updates that conflict
    /// with them were made before their replica had the tombstone. All of those are merged here, so
    /// the tombstone has nothing left to do.
    pub fn forget(&mut self, stable: &VersionVector) {
        self.stable.clone_from(stable);
        for (replica, stable_sequence) in stable.iter() {
            let Some(mut tombstones) = self.tombstones.remove(&replica) else { continue };
            // Tombstones that came out of order are deleted a little later than possible.
            while tombstones.queue.front().is_some_and(|(sequence, _)| *sequence <= stable_sequence)
            {
                tombstones
                    .queue
                    .pop_front()
                    .into_iter()
                    .for_each(|(_, id)| self.forget_one(id, stable));
            }
            if !tombstones.queue.is_empty() {
                if tombstones.queue.len() < tombstones.queue.capacity() / 4 {
                    tombstones.queue.shrink_to(2 * tombstones.queue.len());
                }
                self.tombstones.insert(replica, tombstones);
            }
        }
    }

    /// Deletes a tombstone, unless a newer one has replaced it.
    fn forget_one(&mut self, id: DeltaId, stable: &VersionVector) {
        let is_stable = |stamp: &Stamp| stable.contains(stamp.dot());
        match &id {
            DeltaId::Flushed(database) => {
                if self.flushed.get(database).is_some_and(is_stable) {
                    self.flushed.remove(database);
                    self.note_removed(id);
                }
            }
            DeltaId::Deleted(key) => self.drop_tombstones(key, is_stable),
            DeltaId::Register(name) => {
                let Some(register) = self.registers.get_mut(name) else { return };
                let heap_bytes = register.heap_bytes();
                if !register.forget(is_stable) {
                    return;
                }
                self.len_bytes -= heap_bytes - register.heap_bytes();
                if *register == Register::default() {
                    self.unload(name);
                    self.note_removed(id);
                } else {
                    self.note_changed(&id, false);
                }
            }
        }
    }

    /// Whether every replica has the update with this write.
    pub fn is_stable(&self, stamp: Stamp) -> bool {
        self.stable.contains(stamp.dot())
    }

    /// Whether the row of the register is up to date.
    pub fn is_saved(&self, id: &RegisterId) -> bool {
        !self.unsaved.contains_key(&DeltaId::Register(id.clone()))
    }

    /// Whether it has this delta, or has removed it since its row was written.
    pub fn knows(&self, id: &DeltaId) -> bool {
        self.unsaved.contains_key(id)
            || match id {
                DeltaId::Flushed(_) => true,
                DeltaId::Deleted(key) => self.deleted.contains_key(key),
                DeltaId::Register(id) => self.registers.get(id).is_some(),
            }
    }

    /// `false` if it has neither a register nor a tombstone of this key.
    pub fn may_have(&self, key: &Key) -> bool {
        let mut others = self.registers.others_from(key, Kind::String);
        self.registers.string(key).is_some()
            || self.deleted.contains_key(key)
            || others.next().is_some_and(|(id, _)| id.key.may_be(key))
    }

    /// A key with a cached expiry time before `before_ms`.
    pub fn expired(&self, before_ms: i64) -> Option<&Key> {
        self.expiring.first().filter(|(at_ms, _)| *at_ms < before_ms).map(|(_, id)| &id.key)
    }

    pub fn register(&self, id: &RegisterId) -> Option<&Register> {
        self.registers.get(id)
    }

    /// The registers of a key and type, including tombstones.
    pub fn registers<'a>(
        &'a self,
        key: &'a Key,
        kind: Kind,
    ) -> impl Iterator<Item = (&'a RegisterId, &'a Register)> {
        let there = self.registers.others_from(key, kind);
        there
            .take_while(move |(id, _)| id.may_be_of(key, kind))
            .filter(move |(id, _)| id.key == *key)
            .chain(self.registers.string(key).filter(|_| kind == Kind::String))
    }

    /// The tombstone of a key.
    pub fn deleted(&self, key: &Key) -> Option<&Deleted> {
        self.deleted.get(key)
    }

    pub fn get(&self, id: &DeltaId) -> Option<Delta> {
        Some(match id {
            DeltaId::Flushed(database) => {
                Delta::Flushed { database: *database, upto: *self.flushed.get(database)? }
            }
            DeltaId::Deleted(key) => {
                Delta::Deleted { key: key.clone(), upto: *self.deleted.get(key)? }
            }
            DeltaId::Register(id) => {
                let mut register = self.registers.get(id)?.clone();
                register.replaces_key &= !self.stable.contains(register.written.dot());
                Delta::Register { id: id.clone(), register }
            }
        })
    }

    /// The names of all deltas.
    pub fn names(&self) -> impl Iterator<Item = DeltaId> + '_ {
        let flushed = self.flushed.keys().map(|database| DeltaId::Flushed(*database));
        let deleted = self.deleted.keys().map(|key| DeltaId::Deleted(key.clone()));
        let registers = self.registers.sorted().map(|(id, _)| DeltaId::Register(id.clone()));
        flushed.chain(deleted).chain(registers)
    }

    /// The registers that have a value.
    pub fn visible(&self) -> impl Iterator<Item = (RegisterId, Value)> + '_ {
        let registers =
            self.registers.sorted().map(|(id, register)| (id.clone(), register.visible()));
        registers.filter(|(_, value)| *value != Value::Absent)
    }

    /// How many deltas [`MergedState::take_unsaved`] would return.
    pub fn unsaved(&self) -> usize {
        self.unsaved.len()
    }

    /// The deltas that changed since the last call, about in the order of their first changes.
    pub fn take_unsaved(&mut self) -> impl Iterator<Item = DeltaId> + use<> {
        let empty = IndexMap::with_hasher(*self.unsaved.hasher());
        std::mem::replace(&mut self.unsaved, empty).into_keys()
    }

    /// Panics if an invariant is broken.
    pub fn check_invariants(&self) {
        for (id, register) in self.registers.sorted() {
            let deleted = self.deleted_upto(&id.key, id.kind);
            let mut stamps =
                register.shares.iter().map(|share| share.since).chain([register.written]);
            assert!(
                stamps.all(|stamp| stamp == Stamp::NEVER || stamp > deleted),
                "{id:?} is deleted"
            );
            assert!(*register != Register::default(), "{id:?} contains nothing");
            assert!(
                register.shares.is_sorted_by_key(ReplicaIncrements::replica),
                "shares are ordered by replica"
            );
        }
        let expiring = self.visible().filter_map(|(id, value)| match value {
            Value::ExpiresAt(at_ms) => Some((at_ms, id)),
            _ => None,
        });
        assert_eq!(
            expiring.collect::<BTreeSet<_>>(),
            self.expiring,
            "the index of expiry times is up to date"
        );
        let registers = self.registers.sorted().map(|(id, register)| register_bytes(id, register));
        let len_bytes: usize = registers.chain(self.deleted.keys().map(deleted_bytes)).sum();
        assert_eq!(len_bytes, self.len_bytes, "the memory is counted");
    }

    /// About how much memory it needs. This is cheap.
    pub fn memory_bytes(&self) -> usize {
        let tombstones: usize =
            self.tombstones.values().map(|tombstones| tombstones.queue.capacity()).sum();
        self.len_bytes
            + tombstones * size_of::<(u64, DeltaId)>()
            + self.expiring.len() * entry_bytes::<(i64, RegisterId)>()
            + self.unsaved.len() * entry_bytes::<(DeltaId, bool)>()
    }

    /// The number of registers, including tombstones.
    pub fn len(&self) -> usize {
        self.registers.len()
    }

    /// The number of tombstones. Some can be counted twice.
    pub fn tombstones(&self) -> usize {
        self.tombstones.values().map(|tombstones| tombstones.queue.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::MergedState;
    use crate::delta::{Delta, Key, Kind, RegisterId};
    use crate::register::{Register, ReplicaIncrements};
    use crate::stamp::Stamp;
    use crate::value::{Combine, Value};
    use proptest::prelude::*;
    use quorate_types::{NodeId, ReplicaId, Timestamp};

    /// Few different ones, so that deltas conflict.
    fn stamp() -> impl Strategy<Value = Stamp> {
        (1..8u64, 1..4u64).prop_map(|(time, node)| {
            let replica = ReplicaId { node: NodeId(node), incarnation: 1 };
            Stamp { timestamp: Timestamp { time, replica }, sequence: time, position: 1 }
        })
    }

    /// A stamp belongs to one write, so all deltas agree on its value.
    fn number(stamp: Stamp) -> Value {
        let text = format!("{}{}", stamp.timestamp.time, stamp.timestamp.replica.node.0);
        Value::Bytes(text.as_bytes().into())
    }

    fn register() -> impl Strategy<Value = Register> {
        let share = (stamp(), 0..3u64).prop_map(|(since, later)| {
            let mut last = since;
            last.timestamp.time += later;
            last.sequence += later;
            ReplicaIncrements {
                removal: None,
                since,
                last,
                combine: Combine::Sum,
                amount: number(last),
            }
        });
        let written = proptest::option::of(stamp()).prop_map(Option::unwrap_or_default);
        (written, proptest::option::of(share)).prop_map(|(written, share)| {
            let value =
                if written.timestamp.time % 3 == 0 { Value::Absent } else { number(written) };
            let mut register = Register { written, value, ..Register::default() };
            register.merge(Register { shares: share.into_iter().collect(), ..Register::default() });
            register
        })
    }

    fn delta() -> impl Strategy<Value = Delta> {
        let key = |name: bool| Key::new(0, if name { b"a" } else { b"b" });
        let kind = prop_oneof![Just(Kind::String), Just(Kind::Hash)];
        prop_oneof![
            1 => stamp().prop_map(|upto| Delta::Flushed { database: 0, upto }),
            3 => (any::<bool>(), proptest::array::uniform4(stamp()))
                .prop_map(move |(name, upto)| Delta::Deleted { key: key(name), upto }),
            9 => (any::<bool>(), kind, any::<bool>(), register()).prop_map(move |(name, kind, part, mut register)| {
                let id = RegisterId::element(key(name), kind, if part { b"" } else { b"f" });
                let is_set = register.written.timestamp.time % 3 == 1;
                register.replaces_key = is_set && (kind, part) == (Kind::String, true);
                Delta::Register { id, register }
            }),
        ]
    }

    fn deltas(state: &MergedState) -> Vec<Delta> {
        let names: std::collections::BTreeSet<_> = state.names().collect();
        names.iter().filter_map(|id| state.get(id)).collect()
    }

    fn merged(deltas: impl IntoIterator<Item = Delta>) -> MergedState {
        let mut state = MergedState::default();
        deltas.into_iter().for_each(|delta| state.merge(delta, &mut Vec::new()));
        state
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(2000))]

        #[test]
        fn merging_is_commutative_associative_and_idempotent(
            (a, b, c) in {
                let some = || proptest::collection::vec(delta(), 0..5).prop_map(merged);
                (some(), some(), some())
            },
        ) {
            let join = |left: &MergedState, right: &MergedState| merged([deltas(left), deltas(right)].concat());
            prop_assert_eq!(deltas(&join(&a, &b)), deltas(&join(&b, &a)));
            prop_assert_eq!(deltas(&join(&join(&a, &b), &c)), deltas(&join(&a, &join(&b, &c))));
            prop_assert_eq!(deltas(&join(&a, &a)), deltas(&a));
        }

        #[test]
        fn changes_add_up_to_what_shows(deltas in proptest::collection::vec(delta(), 0..9)) {
            let mut state = MergedState::default();
            let mut shown = std::collections::BTreeMap::new();
            for delta in deltas {
                let mut changed = Vec::new();
                state.merge(delta, &mut changed);
                for change in changed {
                    let before = shown.insert(change.id, change.after);
                    prop_assert_eq!(before.unwrap_or_default(), change.before);
                }
            }
            shown.retain(|_, value| *value != Value::Absent);
            prop_assert_eq!(shown, state.visible().collect());
        }
    }

    #[test]
    fn memory_follows_the_data_while_a_replica_is_away() {
        let mut state = MergedState::default();
        for sequence in 1..10_000 {
            let replica = ReplicaId { node: NodeId(1), incarnation: 1 };
            let timestamp = Timestamp { time: sequence, replica };
            let key = Key::new(0, [b"a", b"b"][sequence as usize % 2]);
            let upto = [Stamp { timestamp, sequence, position: 0 }; 4];
            state.merge(Delta::Deleted { key, upto }, &mut Vec::new());
        }
        assert!(state.tombstones() < 1_100, "{}", state.tombstones());
    }
}
