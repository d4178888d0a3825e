//! The definitions that a node knows, with all their versions.

use crate::definition::Definition;
use crate::record::Saga;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Versions(BTreeMap<String, BTreeMap<u32, Arc<Definition>>>);

impl Versions {
    pub(super) fn add(&mut self, definition: Definition, version: u32) {
        let versions = self.0.entry(definition.name().to_owned()).or_default();
        versions.insert(version, Arc::new(definition));
    }

    pub(super) fn contains(&self, name: &str, version: u32) -> bool {
        self.0.get(name).is_some_and(|versions| versions.contains_key(&version))
    }

    pub(super) fn newest(&self, name: &str) -> Option<(u32, Arc<Definition>)> {
        let (version, definition) = self.0.get(name)?.last_key_value()?;
        Some((*version, definition.clone()))
    }

    pub(super) fn of(&self, saga: &Saga) -> Option<Arc<Definition>> {
        let definition = self.0.get(&saga.definition)?.get(&saga.version)?;
        // Any user with write access to its key can store a record with other steps.
        let names = definition.steps.iter().map(|step| &step.name);
        names.eq(saga.steps.iter().map(|step| &step.name)).then(|| definition.clone())
    }

    /// How long the records of ended sagas are kept.
    pub(super) fn retention(&self) -> BTreeSet<Duration> {
        self.0.values().flat_map(BTreeMap::values).map(|definition| definition.retention()).collect()
    }
}
