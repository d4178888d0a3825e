//! Saves and deletes definitions.
//!
//! **Problem.** A version can only be deleted if no saga uses it, and another node can start one at
//! any moment.
//! **Idea.** The version is marked first. That changes its revision, on which each start depends.
//! Then no further saga can use it, and the records say whether one still does.
//!
//! **Invariant.** The key of the highest version stays, so a name and a number never stand for two
//! definitions.

use super::{SagaError, Sagas};
use crate::driver::definitions::{DELETED, PAGE_LEN, is_deleted, is_removed, name_of, parse, read};
use crate::keys::VERSION_MAX;
use crate::{Definition, RUNNING, Refusal, StoredDefinition, definition_key};
use quorate_http::parsed_len_bytes;
use quorate_record_store::{
    Commit, Committed, Condition, Entry, Freshness, RecordStoreError, Write,
};
use quorate_types::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How often to try again when several clients define a saga at once.
const DEFINE_ATTEMPTS: u32 = 8;

/// What has become of the versions that were to be deleted.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Deleted {
    /// They are gone.
    pub removed: Vec<u32>,
    /// No further saga can start with them, but some that have not ended use them.
    pub in_use: Vec<u32>,
}

/// The entries of one name with their versions, the oldest first.
fn versions_of(entries: Vec<Entry>, name: &str) -> Vec<(u32, Entry)> {
    let own =
        |entry: Entry| Some((name_of(&entry.key).filter(|(other, _)| *other == name)?.1, entry));
    entries.into_iter().filter_map(own).collect()
}

impl Sagas {
    /// Saves a definition, and returns its version. If the newest version is the same, nothing
    /// changes. Running sagas keep the version that they were started with.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn define(&self, definition: &Definition) -> Result<u32, SagaError> {
        let value =
            Bytes::from(serde_json::to_vec(definition).expect("a definition is plain data"));
        for _ in 0..DEFINE_ATTEMPTS {
            let (entries, left_len_bytes) =
                read(&*self.record_store, Freshness::Linearizable).await?;
            let version = match versions_of(entries, definition.name()).pop() {
                Some((newest, entry)) if entry.value == value => return Ok(newest),
                newest => newest.map_or(1, |(newest, _)| newest.saturating_add(1)),
            };
            if parsed_len_bytes(&value) > left_len_bytes || version > VERSION_MAX {
                return Err(Refusal::TooManyDefinitions.into());
            }
            let key = definition_key(definition.name(), version);
            let conditions = vec![Condition { key: key.clone(), revision: 0 }];
            let writes = vec![Write::Put { key, value: value.clone(), lease: None }];
            if let Committed::At(_) =
                self.record_store.commit(Commit { conditions, writes }).await?
            {
                self.refresh().await;
                return Ok(version);
            }
        }
        Err(SagaError::Contended)
    }

    /// The versions of a definition that sagas can still use, the oldest first; linearizable.
    ///
    /// # Errors
    /// [`SagaError::RecordStore`].
    pub async fn versions(&self, name: &str) -> Result<Vec<StoredDefinition>, SagaError> {
        let (entries, _) = read(&*self.record_store, Freshness::Linearizable).await?;
        Ok(versions_of(entries, name).iter().filter_map(|(_, entry)| parse(entry)).collect())
    }

    /// Deletes one version of a definition, or all. No further saga starts with them, and running
    /// ones continue. It reads the records of all sagas that have not ended.
    ///
    /// # Errors
    /// [`SagaError`]. Some versions may be deleted then; the request can be repeated.
    pub async fn delete(&self, name: &str, only: Option<u32>) -> Result<Deleted, SagaError> {
        let mut versions =
            versions_of(read(&*self.record_store, Freshness::Linearizable).await?.0, name);
        let highest = versions.last().map(|(version, _)| *version);
        versions.retain(|(version, entry)| {
            only.is_none_or(|only| only == *version) && !is_removed(entry)
        });
        if versions.is_empty() {
            return Err(Refusal::UnknownDefinition.into());
        }
        let change = async |write| {
            self.record_store.commit(Commit { conditions: Vec::new(), writes: vec![write] }).await
        };
        for (_, entry) in versions.iter().filter(|(_, entry)| !is_deleted(entry)) {
            change(Write::Put {
                key: entry.key.clone(),
                value: [DELETED, &entry.value].concat().into(),
                lease: None,
            })
            .await?;
        }
        let used = self.used_versions(name).await?;
        let mut deleted = Deleted::default();
        for (version, Entry { key, .. }) in versions {
            if used.contains(&version) {
                deleted.in_use.push(version);
                continue;
            }
            let is_highest = Some(version) == highest;
            change(if is_highest {
                Write::Put { key, value: DELETED.into(), lease: None }
            } else {
                Write::Delete { key }
            })
            .await?;
            deleted.removed.push(version);
        }
        self.refresh().await;
        Ok(deleted)
    }

    /// The versions that sagas use which have not ended.
    async fn used_versions(&self, name: &str) -> Result<BTreeSet<u32>, RecordStoreError> {
        #[derive(Deserialize)]
        struct Head<'a> {
            definition: &'a str,
            version: u32,
        }
        let mut used = BTreeSet::new();
        let mut after = String::new();
        loop {
            let page =
                self.record_store.scan(RUNNING, &after, PAGE_LEN, Freshness::Linearizable).await?;
            let Some(last) = page.last() else { return Ok(used) };
            after.clone_from(&last.key);
            let heads = page
                .iter()
                .filter_map(|entry| serde_json::from_slice::<Head<'_>>(&entry.value).ok());
            used.extend(heads.filter(|head| head.definition == name).map(|head| head.version));
            tokio::task::yield_now().await;
        }
    }
}
