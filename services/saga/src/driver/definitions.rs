//! Saves, reads and deletes definitions.
//!
//! **Problem.** A version can only be deleted if no saga uses it, and another node can start one at any moment. **Idea.**
//! The version is marked first. That changes its revision, on which each start depends. Then no further saga can use it,
//! and the records say whether one still does.
//!
//! **Invariant.** The key of the highest version stays, so a name and a number never stand for two definitions.

use crate::driver::sagas::{SagaError, Sagas};
use crate::keys::VERSION_MAX;
use crate::{DEFINITIONS, Definition, RUNNING, Refusal, StoredDefinition, definition_key};
use quorate_http::{parsed_document_len_bytes, parsed_len_bytes};
use quorate_record_store::{
    Commit, Committed, Condition, Entry, Freshness, RecordStore, RecordStoreError, Write,
};
use quorate_types::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

const PAGE_LEN: usize = 500;
/// The memory for all definitions, with all their versions.
const DEFINITIONS_LEN_MAX_BYTES: usize = 64 << 20;
/// How often to try again when several clients define a saga at once.
const DEFINE_ATTEMPTS: u32 = 8;
/// The start of the value of a deleted version. The definition follows, as long as sagas may use it.
const DELETED: &[u8] = b"deleted ";

/// What has become of the versions that were to be deleted.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize)]
pub struct Deleted {
    /// They are gone.
    pub removed: Vec<u32>,
    /// No further saga can start with them, but some that have not ended use them.
    pub in_use: Vec<u32>,
}

/// The name and the version in the key of a definition.
pub(crate) fn name_of(key: &str) -> Option<(&str, u32)> {
    let (name, version) = key.strip_prefix(DEFINITIONS)?.split_once('/')?;
    Some((name, version.parse().ok()?))
}

pub(crate) fn is_deleted(entry: &Entry) -> bool {
    entry.value.starts_with(DELETED)
}

/// Whether only its number is left.
pub(crate) fn is_removed(entry: &Entry) -> bool {
    entry.value == DELETED
}

pub(crate) fn parse(entry: &Entry) -> Option<StoredDefinition> {
    let (name, version) = name_of(&entry.key).filter(|_| !is_removed(entry))?;
    let text = str::from_utf8(entry.value.strip_prefix(DELETED).unwrap_or(&entry.value)).ok()?;
    let definition = Definition::parse(text)
        .inspect_err(|error| tracing::warn!(key = entry.key, %error, "cannot read a definition"));
    // The right to define one name must not be enough to replace another one.
    let definition = definition
        .ok()
        .filter(|definition| definition.name() == name && definition_key(name, version) == entry.key)?;
    Some(StoredDefinition {
        definition: Arc::new(definition),
        version,
        revision: entry.revision,
        is_deleted: is_deleted(entry),
    })
}

/// The stored versions, as far as a node has memory for them, and how much of it is left.
pub(crate) async fn read(
    record_store: &impl RecordStore,
    freshness: Freshness,
) -> Result<(Vec<Entry>, usize), RecordStoreError> {
    let (mut entries, mut after, mut left_len_bytes) = (Vec::new(), String::new(), DEFINITIONS_LEN_MAX_BYTES);
    loop {
        let page = record_store.scan(DEFINITIONS, &after, PAGE_LEN, freshness).await?;
        let Some(last) = page.last() else { return Ok((entries, left_len_bytes)) };
        after.clone_from(&last.key);
        for entry in page {
            if let Some(left) = left_len_bytes.checked_sub(parsed_document_len_bytes(&entry.value)) {
                left_len_bytes = left;
                entries.push(entry);
            } else {
                tracing::warn!(key = entry.key, "cannot read a definition: all together are too large");
            }
        }
    }
}

/// Whether a step may wait for events. An idle node asks this every second, so it parses nothing.
pub(crate) async fn have_replies(record_store: &impl RecordStore) -> bool {
    let has_field =
        |entry: &Entry| str::from_utf8(&entry.value).is_ok_and(|text| text.contains("\"replies\":"));
    read(record_store, Freshness::Local).await.is_ok_and(|(entries, _)| entries.iter().any(has_field))
}

/// The entries of one name with their versions, the oldest first.
fn versions_of(entries: Vec<Entry>, name: &str) -> Vec<(u32, Entry)> {
    let own = |entry: Entry| Some((name_of(&entry.key).filter(|(other, _)| *other == name)?.1, entry));
    entries.into_iter().filter_map(own).collect()
}

impl<L: RecordStore> Sagas<L> {
    /// Saves a definition, and returns its version. If the newest version is the same, nothing changes. Running sagas
    /// keep the version that they were started with.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn define(&self, definition: &Definition) -> Result<u32, SagaError> {
        let value = Bytes::from(serde_json::to_vec(definition).expect("a definition is plain data"));
        for _ in 0..DEFINE_ATTEMPTS {
            let (entries, left_len_bytes) = read(&*self.record_store, Freshness::Linearizable).await?;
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
            if let Committed::At(_) = self.record_store.commit(Commit { conditions, writes }).await? {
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

    /// Deletes one version of a definition, or all. No further saga starts with them, and running ones continue. It reads
    /// the records of all sagas that have not ended.
    ///
    /// # Errors
    /// [`SagaError`]. Some versions may be deleted then; the request can be repeated.
    pub async fn delete(&self, name: &str, only: Option<u32>) -> Result<Deleted, SagaError> {
        let mut versions = versions_of(read(&*self.record_store, Freshness::Linearizable).await?.0, name);
        let highest = versions.last().map(|(version, _)| *version);
        versions.retain(|(version, entry)| only.is_none_or(|only| only == *version) && !is_removed(entry));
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
        let (used, mut deleted) = (self.used_versions(name).await?, Deleted::default());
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
        let (mut used, mut after) = (BTreeSet::new(), String::new());
        loop {
            let page = self.record_store.scan(RUNNING, &after, PAGE_LEN, Freshness::Linearizable).await?;
            let Some(last) = page.last() else { return Ok(used) };
            after.clone_from(&last.key);
            let heads = page.iter().filter_map(|entry| serde_json::from_slice::<Head<'_>>(&entry.value).ok());
            used.extend(heads.filter(|head| head.definition == name).map(|head| head.version));
            tokio::task::yield_now().await;
        }
    }
}
