//! Reads the stored versions of definitions.

use crate::{DEFINITIONS, Definition, StoredDefinition, definition_key};
use quorate_http::parsed_document_len_bytes;
use quorate_record_store::{Entry, Freshness, RecordStore, RecordStoreError};
use std::sync::Arc;

pub(crate) const PAGE_LEN: usize = 500;
/// The memory for all definitions, with all their versions.
const DEFINITIONS_LEN_MAX_BYTES: usize = 64 << 20;
/// The start of the value of a deleted version. The definition follows, as long as sagas may use
/// it.
pub(crate) const DELETED: &[u8] = b"deleted ";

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
    let definition = definition.ok().filter(|definition| {
        definition.name() == name && definition_key(name, version) == entry.key
    })?;
    Some(StoredDefinition {
        definition: Arc::new(definition),
        version,
        revision: entry.revision,
        is_deleted: is_deleted(entry),
    })
}

/// The stored versions, as far as a node has memory for them, and how much of it is left.
pub(crate) async fn read(
    record_store: &dyn RecordStore,
    freshness: Freshness,
) -> Result<(Vec<Entry>, usize), RecordStoreError> {
    let mut entries = Vec::new();
    let mut after = String::new();
    let mut left_len_bytes = DEFINITIONS_LEN_MAX_BYTES;
    loop {
        let page = record_store.scan(DEFINITIONS, &after, PAGE_LEN, freshness).await?;
        let Some(last) = page.last() else { return Ok((entries, left_len_bytes)) };
        after.clone_from(&last.key);
        for entry in page {
            if let Some(left) = left_len_bytes.checked_sub(parsed_document_len_bytes(&entry.value))
            {
                left_len_bytes = left;
                entries.push(entry);
            } else {
                tracing::warn!(
                    key = entry.key,
                    "cannot read a definition: all together are too large"
                );
            }
        }
    }
}

/// Whether a step may wait for events. An idle node asks this every second, so it parses nothing.
pub(crate) async fn have_replies(record_store: &dyn RecordStore) -> bool {
    let has_field = |entry: &Entry| {
        str::from_utf8(&entry.value).is_ok_and(|text| text.contains("\"replies\":"))
    };
    read(record_store, Freshness::Local)
        .await
        .is_ok_and(|(entries, _)| entries.iter().any(has_field))
}
