//! Finds sagas whose driver has stopped.

use crate::driver::choreographies::now_ms;
use crate::keys::running_key;
use crate::record::Driver;
use crate::{DEFINITIONS, DRIVERS, Definition, RUNNING, Saga};
use quorate_http::{parsed_document_len_bytes, parsed_len_bytes};
use quorate_record_store::{Entry, Freshness, RecordStore, RecordStoreError};
use std::collections::BTreeSet;
use tokio::task::yield_now;

const PAGE_LEN: usize = 500;
/// The memory for all definitions, with all their versions.
const DEFINITIONS_LEN_MAX_BYTES: usize = 64 << 20;
/// The memory for the sagas that one sweep takes over.
const ORPHANS_LEN_MAX_BYTES: usize = 128 << 20;
/// The memory for one record.
const RECORD_LEN_MAX_BYTES: usize = 96 << 20;

/// Whether any saga is running. This only reads the node's own data.
pub(crate) async fn is_needed(record_store: &impl RecordStore) -> bool {
    record_store.scan(RUNNING, "", 1, Freshness::Local).await.is_ok_and(|found| !found.is_empty())
}

/// The epochs of all drivers whose lease has not expired.
pub(crate) async fn drivers(record_store: &impl RecordStore) -> Result<Vec<i64>, RecordStoreError> {
    let entries = record_store.scan(DRIVERS, "", PAGE_LEN, Freshness::Local).await?;
    Ok(entries.iter().map(|entry| entry.revision).collect())
}

/// What a driver finds among the running sagas.
pub(crate) struct Found {
    /// Its share of the sagas without a driver. All drivers see the same ones, and each takes different ones.
    pub(crate) orphans: Vec<(Saga, i64)>,
    /// The sagas that it drives.
    pub(crate) driven: BTreeSet<String>,
    /// How many sagas of its share are parked. It does not take them over.
    pub(crate) parked: usize,
}

pub(crate) async fn running(record_store: &impl RecordStore, epoch: i64) -> Result<Found, RecordStoreError> {
    let mut running: Vec<Running> = Vec::new();
    let mut after = String::new();
    loop {
        let page = record_store.scan(RUNNING, &after, PAGE_LEN, Freshness::Local).await?;
        let Some(last) = page.last() else { break };
        after.clone_from(&last.key);
        running.extend(page.iter().filter_map(Running::of));
        yield_now().await;
    }
    // Read the drivers last: the driver of every saga that was read has registered before.
    let drivers = drivers(record_store).await?;
    let is_driven = |saga: &Running| saga.driver.as_ref().is_some_and(|driver| driver.epoch == epoch);
    let driven = running.iter().filter(|saga| is_driven(saga)).map(|saga| saga.id.clone()).collect();
    let Some(rank) = drivers.iter().position(|driver| *driver == epoch) else {
        return Ok(Found { orphans: Vec::new(), driven, parked: 0 });
    };
    running.retain(|saga| {
        let is_mine = is_driven(saga) || share(&saga.id, drivers.len()) == rank;
        is_mine && saga.driver.as_ref().is_none_or(|driver| driver.may_be_gone(&drivers, epoch, now_ms()))
    });
    let parked = running.extract_if(.., |saga| saga.is_parked).count();
    Ok(Found { orphans: records(record_store, running).await?, driven, parked })
}

/// What is kept of a running saga during a sweep. All records together can be larger than the memory.
struct Running {
    id: String,
    revision: i64,
    driver: Option<Driver>,
    is_parked: bool,
}

impl Running {
    fn of(entry: &Entry) -> Option<Running> {
        let Some(saga) = record_of(entry).filter(|saga| running_key(&saga.id) == entry.key) else {
            tracing::warn!(key = entry.key, "cannot read the record of a saga");
            return None;
        };
        let driver = saga.driver().map(|driver| Driver { node: String::new(), ..*driver });
        Some(Running { is_parked: saga.is_parked(), id: saga.id, revision: entry.revision, driver })
    }
}

/// The records of these sagas, unless they have changed. Later sweeps get those that do not fit.
async fn records(
    record_store: &impl RecordStore,
    sagas: Vec<Running>,
) -> Result<Vec<(Saga, i64)>, RecordStoreError> {
    let mut wanted: BTreeSet<(String, i64)> =
        sagas.iter().map(|saga| (running_key(&saga.id), saga.revision)).collect();
    let (mut records, mut after, mut len_bytes) = (Vec::new(), String::new(), 0);
    while !wanted.is_empty() {
        let page = record_store.scan(RUNNING, &after, PAGE_LEN, Freshness::Local).await?;
        let Some(last) = page.last() else { break };
        after.clone_from(&last.key);
        for entry in page.iter().filter(|entry| wanted.remove(&(entry.key.clone(), entry.revision))) {
            let Some(saga) = record_of(entry) else { continue };
            let needed = saga.memory_len_bytes() + entry.value.len();
            if len_bytes + needed <= ORPHANS_LEN_MAX_BYTES {
                len_bytes += needed;
                records.push((saga, entry.revision));
            }
        }
    }
    Ok(records)
}

/// The saga in an entry. Anybody who may write its key can store any text there.
pub(crate) fn record_of(entry: &Entry) -> Option<Saga> {
    let fits = parsed_len_bytes(&entry.value) <= RECORD_LEN_MAX_BYTES;
    fits.then(|| serde_json::from_slice(&entry.value).ok())?
}

/// Which of the drivers takes a saga. All versions of this program must agree.
fn share(id: &str, drivers: usize) -> usize {
    let hash = id.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    (hash % drivers as u64) as usize
}

/// All versions of all definitions.
pub(crate) async fn definitions(
    record_store: &impl RecordStore,
    freshness: Freshness,
) -> Result<Vec<(Definition, u32)>, RecordStoreError> {
    let read = |entry: &Entry| {
        let version = entry.key.rsplit('/').next()?.parse().ok()?;
        let text = str::from_utf8(&entry.value).ok()?;
        let definition = Definition::parse(text);
        let definition = definition
            .inspect_err(|error| tracing::warn!(key = entry.key, %error, "cannot read a definition"));
        Some((definition.ok()?, version))
    };
    let mut definitions = Vec::new();
    each_definition(record_store, freshness, |entry| definitions.extend(read(entry))).await?;
    Ok(definitions)
}

/// Visits the stored definitions, as far as a node has memory for them. Returns how much of it is left.
pub(crate) async fn each_definition(
    record_store: &impl RecordStore,
    freshness: Freshness,
    mut visit: impl FnMut(&Entry),
) -> Result<usize, RecordStoreError> {
    let (mut after, mut left_len_bytes) = (String::new(), DEFINITIONS_LEN_MAX_BYTES);
    loop {
        let page = record_store.scan(DEFINITIONS, &after, PAGE_LEN, freshness).await?;
        let Some(last) = page.last() else { return Ok(left_len_bytes) };
        after.clone_from(&last.key);
        for entry in &page {
            if let Some(left) = left_len_bytes.checked_sub(parsed_document_len_bytes(&entry.value)) {
                left_len_bytes = left;
                visit(entry);
            } else {
                tracing::warn!(key = entry.key, "cannot read a definition: all together are too large");
            }
        }
    }
}
