//! Reads the index, and the records of the sagas that need a driver.

use crate::coordinator::LATE_AFTER;
use crate::driver::choreographies::now_ms;
use crate::driver::definitions;
use crate::index::{Turns, Verdict, due_at_ms, id_of};
use crate::{DRIVEN, DRIVERS, DUE, Saga, running_key};
use quorate_http::parsed_len_bytes;
use quorate_record_store::{Commit, Condition, Entry, Freshness, RecordStore, RecordStoreError, Write};
use tokio::task::yield_now;

const PAGE_LEN: usize = 500;
/// The first page of the due sagas is short, because mostly none is due.
const FIRST_PAGE_LEN: usize = 8;
/// How many sagas one search for due ones finds. The driver takes them within its turn.
const FOUND_MAX: usize = 1_000;
/// How many entries it reads.
const READ_MAX: usize = 50_000;
/// A node registers as a driver this long before a saga is due.
const AHEAD_MS: u64 = 2_000;
/// The memory for one record.
const RECORD_LEN_MAX_BYTES: usize = 96 << 20;

/// Whether a driver may have something to do. This only reads the node's own data.
pub(crate) async fn is_needed(record_store: &dyn RecordStore) -> bool {
    let first = async |prefix| record_store.scan(prefix, "", 1, Freshness::Local).await.ok()?.pop();
    let is_soon = |entry: Entry| due_at_ms(&entry).is_none_or(|due_ms| due_ms <= now_ms() + AHEAD_MS);
    first(DRIVEN).await.is_some()
        || first(DUE).await.is_some_and(is_soon)
        || definitions::have_replies(record_store).await
}

/// The epochs of all drivers whose lease has not expired.
pub(crate) async fn drivers(record_store: &dyn RecordStore) -> Result<Vec<i64>, RecordStoreError> {
    let entries = record_store.scan(DRIVERS, "", PAGE_LEN, Freshness::Local).await?;
    Ok(entries.iter().map(|entry| entry.revision).collect())
}

/// The entries of all sagas that do not wait. Their number is limited by what the nodes can drive.
pub(crate) async fn driven(record_store: &dyn RecordStore) -> Result<Vec<Entry>, RecordStoreError> {
    let mut entries: Vec<Entry> = Vec::new();
    loop {
        let after = entries.last().map_or("", |last| &last.key);
        let page = record_store.scan(DRIVEN, after, PAGE_LEN, Freshness::Local).await?;
        if page.is_empty() {
            return Ok(entries);
        }
        entries.extend(page);
        yield_now().await;
    }
}

/// What a driver finds among the sagas that wait.
#[derive(Default)]
pub(crate) struct Due {
    /// Those that it should take now, the earliest first.
    pub(crate) entries: Vec<Entry>,
    /// How many of them have been due for long.
    pub(crate) late: usize,
    /// Whether any is due, also for other drivers.
    pub(crate) is_any: bool,
    /// Whether there are more than it has found.
    pub(crate) has_more: bool,
    /// When the next one is due.
    pub(crate) next_ms: Option<u64>,
}

pub(crate) async fn due(record_store: &dyn RecordStore, turns: &Turns) -> Result<Due, RecordStoreError> {
    let mut due = Due::default();
    let mut after = String::new();
    let mut read = 0;
    while read < READ_MAX && !due.has_more {
        let page = record_store
            .scan(DUE, &after, if read == 0 { FIRST_PAGE_LEN } else { PAGE_LEN }, Freshness::Local)
            .await?;
        let Some(last) = page.last() else { break };
        after = last.key.clone();
        read += page.len();
        for entry in page {
            match turns.verdict(&entry) {
                Verdict::NotDue(due_ms) => return Ok(Due { next_ms: Some(due_ms), ..due }),
                Verdict::Take => {
                    let since_ms = due_at_ms(&entry).unwrap_or_default();
                    due.late += usize::from(since_ms + LATE_AFTER.as_millis() as u64 <= turns.now_ms);
                    due.entries.push(entry);
                }
                _ => {}
            }
            due.is_any = true;
        }
        due.has_more = due.entries.len() >= FOUND_MAX;
        yield_now().await;
    }
    Ok(due)
}

/// The record that an entry of the index lists, with its revision. `None` if the saga has changed meanwhile.
pub(crate) async fn listed(
    record_store: &dyn RecordStore,
    entry: &Entry,
) -> Result<Option<(Saga, i64)>, RecordStoreError> {
    let key = running_key(id_of(entry));
    let found = record_store.get(&key).await?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let saga = found.as_ref().map(record_of);
    match saga {
        Some(Some(saga)) if saga.is_listed_as(entry) => return Ok(Some((saga, revision))),
        // The entry stays, so the saga counts as late.
        Some(None) => return Err(RecordStoreError::Refused(format!("{key} is not the record of a saga"))),
        _ => {}
    }
    // Somebody has changed the record by hand, if the entry is still there. Then the index follows.
    if record_store.get(&entry.key).await?.as_ref() == Some(entry) {
        let own = saga.flatten().filter(|saga| saga.id == id_of(entry)).and_then(|saga| saga.index_entry());
        let is_replaced = own.as_ref().is_some_and(|expected| expected.key == entry.key);
        let delete = (!is_replaced).then(|| Write::Delete { key: entry.key.clone() });
        let put = own.map(|expected| Write::Put { key: expected.key, value: expected.value, lease: None });
        let conditions =
            vec![Condition { key, revision }, Condition { key: entry.key.clone(), revision: entry.revision }];
        record_store.commit(Commit { conditions, writes: delete.into_iter().chain(put).collect() }).await?;
    }
    Ok(None)
}

/// The saga in an entry. Anybody who may write its key can store any text there.
pub(crate) fn record_of(entry: &Entry) -> Option<Saga> {
    let fits = parsed_len_bytes(&entry.value) <= RECORD_LEN_MAX_BYTES;
    fits.then(|| serde_json::from_slice(&entry.value).ok())?
}
