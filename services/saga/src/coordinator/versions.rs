//! The definitions that a node knows, with all their versions.

use crate::definition::Definition;
use crate::keys::{VERSION_MAX, definition_key};
use crate::record::Saga;
use quorate_record_store::Condition;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A version of a definition that the record store contains.
#[derive(Clone, PartialEq, Debug)]
pub struct StoredDefinition {
    pub definition: Arc<Definition>,
    pub version: u32,
    /// The revision of its key.
    pub revision: i64,
    /// No further saga may use it.
    pub is_deleted: bool,
}

impl StoredDefinition {
    /// For a store that does not contain its key.
    #[must_use]
    pub fn new(definition: Definition, version: u32) -> StoredDefinition {
        StoredDefinition {
            definition: Arc::new(definition),
            version,
            revision: 0,
            is_deleted: false,
        }
    }

    /// Holds until somebody deletes it. A saga begins to use it only under this condition.
    pub(super) fn condition(&self) -> Condition {
        Condition {
            key: definition_key(self.definition.name(), self.version),
            revision: self.revision,
        }
    }
}

/// By their keys.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<String, StoredDefinition>);

impl Versions {
    pub(super) fn add(&mut self, stored: StoredDefinition) {
        self.0.insert(stored.condition().key, stored);
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Definition> {
        self.0.values().map(|stored| &*stored.definition)
    }

    pub(super) fn newest(&self, name: &str) -> Option<&StoredDefinition> {
        let versions = self.0.range(definition_key(name, 0)..=definition_key(name, VERSION_MAX));
        versions
            .map(|(_, stored)| stored)
            .rfind(|stored| !stored.is_deleted && stored.definition.name() == name)
    }

    pub(super) fn of(&self, saga: &Saga) -> Option<Arc<Definition>> {
        let definition = &self.0.get(&definition_key(&saga.definition, saga.version))?.definition;
        // Any user with write access to its key can store a record with other steps.
        let names = definition.steps.iter().map(|step| &step.name);
        names.eq(saga.steps.iter().map(|step| &step.name)).then(|| definition.clone())
    }
}
