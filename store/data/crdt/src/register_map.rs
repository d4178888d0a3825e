//! The cached registers by name.
//!
//! Most writes replace a string, so its register is in a hash table. The registers of a collection
//! must be found together, so all others are in a tree.

use crate::delta::{Key, Kind, RegisterId};
use crate::register::Register;
use indexmap::{Equivalent, IndexMap};
use quorate_redis_data::HashSeed;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

/// A smaller hash table does not shrink.
const CAPACITY_KEPT: usize = 16;

#[derive(Clone, Default, Debug)]
pub struct RegisterMap {
    strings: IndexMap<RegisterId, Register, HashSeed>,
    others: BTreeMap<RegisterId, Register>,
}

/// Stands for [`RegisterId::string`], without a copy of the key.
struct StringOf<'a>(&'a Key);

impl Hash for StringOf<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}

impl Equivalent<RegisterId> for StringOf<'_> {
    fn equivalent(&self, id: &RegisterId) -> bool {
        *self.0 == id.key
    }
}

impl RegisterMap {
    pub fn new(hash_seed: HashSeed) -> RegisterMap {
        RegisterMap { strings: IndexMap::with_hasher(hash_seed), others: BTreeMap::new() }
    }

    pub fn len(&self) -> usize {
        self.strings.len() + self.others.len()
    }

    pub fn get(&self, id: &RegisterId) -> Option<&Register> {
        if id.is_string() { self.strings.get(id) } else { self.others.get(id) }
    }

    pub fn get_mut(&mut self, id: &RegisterId) -> Option<&mut Register> {
        if id.is_string() { self.strings.get_mut(id) } else { self.others.get_mut(id) }
    }

    /// The register of the string under this key.
    pub fn string(&self, key: &Key) -> Option<(&RegisterId, &Register)> {
        self.strings.get_key_value(&StringOf(key))
    }

    /// A missing register is added without any write. A cached one always has some.
    pub fn get_or_default(&mut self, id: RegisterId) -> &mut Register {
        if id.is_string() {
            self.strings.entry(id).or_default()
        } else {
            self.others.entry(id).or_default()
        }
    }

    pub fn remove(&mut self, id: &RegisterId) -> Option<Register> {
        if !id.is_string() {
            return self.others.remove(id);
        }

        let register = self.strings.swap_remove(id);
        if self.strings.capacity() > CAPACITY_KEPT.max(8 * self.strings.len()) {
            self.strings.shrink_to(2 * self.strings.len());
        }
        register
    }

    /// In order, from [`RegisterId::first`] on. It skips the registers of strings, but not their
    /// expiries.
    pub fn others_from(
        &self,
        key: &Key,
        kind: Kind,
    ) -> impl Iterator<Item = (&RegisterId, &Register)> + use<'_> {
        let start = (!self.others.is_empty()).then(|| RegisterId::first(key, kind));
        start.into_iter().flat_map(|start| self.others.range(start..))
    }

    /// All registers in order. O(n log n).
    pub fn sorted(&self) -> impl Iterator<Item = (&RegisterId, &Register)> {
        let mut all: Vec<_> = self.others.iter().chain(&self.strings).collect();
        all.sort_by_key(|(id, _)| *id);
        all.into_iter()
    }

    /// All registers, in an order that follows from the earlier calls.
    pub fn into_all(self) -> impl Iterator<Item = (RegisterId, Register)> {
        self.others.into_iter().chain(self.strings)
    }
}
