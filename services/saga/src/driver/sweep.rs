//! Reads the index, and the records of the sagas that need a driver.

use crate::coordinator::{LATE_AFTER, Room};
use crate::driver::choreographies::now_ms;
use crate::driver::definitions;
use crate::index::{IndexEntry, RESTORED, Turns, Verdict, changes, id_of, queue_of};
use crate::keys::{CALLS, EXPECTED, STUCK};
use crate::{DRIVEN, DRIVERS, DUE, Saga, running_key};
use quorate_http::parsed_len_bytes;
use quorate_record_store::{Commit, Condition, Entry, Freshness, RecordStore, RecordStoreError};
use std::ops::ControlFlow;
use tokio::task::yield_now;

const PAGE_LEN: usize = 500;
/// The first page is short, because mostly the first entry is not due.
const FIRST_PAGE_LEN: usize = 8;
/// How many sagas one search finds in a queue. The driver takes them within its turn.
const FOUND_MAX: usize = 512;
/// How many entries of a queue it reads.
const READ_MAX: usize = 50_000;
/// A node registers as a driver this long before a saga is due.
const AHEAD_MS: u64 = 2_000;
/// The memory for one record.
const RECORD_LEN_MAX_BYTES: usize = 96 << 20;

/// Gives the entries below `prefix` to `visit` in their order, until it breaks. This only reads the
/// node's own data.
pub(crate) async fn walk(
    record_store: &dyn RecordStore,
    prefix: &str,
    visit: &mut (dyn FnMut(Entry) -> ControlFlow<()> + Send),
) -> Result<(), RecordStoreError> {
    let mut after = String::new();
    loop {
        let page_len = if after.is_empty() { FIRST_PAGE_LEN } else { PAGE_LEN };
        let page = record_store.scan(prefix, &after, page_len, Freshness::Local).await?;
        let Some(last) = page.last() else { return Ok(()) };
        after = last.key.clone();

        if page.into_iter().try_for_each(&mut *visit).is_break() {
            return Ok(());
        }
        yield_now().await;
    }
}

/// The queues below `prefix` that have entries, each with the Unix time of its first one.
async fn queues(
    record_store: &dyn RecordStore,
    prefix: &str,
) -> Result<Vec<(String, u64)>, RecordStoreError> {
    let mut queues = Vec::new();
    let mut after = String::new();
    while let Some(first) = record_store.scan(prefix, &after, 1, Freshness::Local).await?.pop() {
        let Some((queue, due_ms)) = queue_of(&first.key) else {
            after = first.key;
            continue;
        };

        // The character comes after all digits, so the next read skips the rest of this queue.
        after = format!("{queue}~");
        queues.push((queue.to_owned(), due_ms));
    }
    Ok(queues)
}

/// Whether a driver may have something to do, or to report. This only reads the node's own data.
pub(crate) async fn is_needed(record_store: &dyn RecordStore) -> bool {
    for prefix in [DRIVEN, CALLS, STUCK] {
        if record_store
            .scan(prefix, "", 1, Freshness::Local)
            .await
            .is_ok_and(|page| !page.is_empty())
        {
            return true;
        }
    }

    for prefix in [DUE, EXPECTED] {
        let queues = queues(record_store, prefix).await.unwrap_or_default();
        if queues.iter().any(|(_, due_ms)| *due_ms <= now_ms() + AHEAD_MS) {
            return true;
        }
    }
    definitions::have_replies(record_store).await
}

/// The epochs of all drivers whose lease has not expired.
pub(crate) async fn drivers(record_store: &dyn RecordStore) -> Result<Vec<i64>, RecordStoreError> {
    let entries = record_store.scan(DRIVERS, "", PAGE_LEN, Freshness::Local).await?;
    Ok(entries.iter().map(|entry| entry.revision).collect())
}

/// The entries of all sagas that do not wait. Their number is limited by what the nodes can drive.
pub(crate) async fn driven(record_store: &dyn RecordStore) -> Result<Vec<Entry>, RecordStoreError> {
    let mut entries = Vec::new();
    let mut add = |entry| {
        entries.push(entry);
        ControlFlow::Continue(())
    };
    walk(record_store, DRIVEN, &mut add).await?;
    Ok(entries)
}

/// What a driver finds among the sagas that wait.
#[derive(Default)]
pub(crate) struct Due {
    /// For each queue, those that it should take now, the earliest first.
    pub(crate) queues: Vec<Vec<Entry>>,
    /// How many of them are timers that have been due for long.
    pub(crate) late: usize,
    /// Whether any is due, also for other drivers.
    pub(crate) is_any: bool,
    /// Whether there are more than it has found.
    pub(crate) has_more: bool,
    /// When the next one is due.
    pub(crate) next_ms: Option<u64>,
}

impl Due {
    fn on_not_due(&mut self, due_ms: u64) {
        self.next_ms = Some(self.next_ms.map_or(due_ms, |next_ms| next_ms.min(due_ms)));
    }

    /// Adds up to `wanted` sagas of a queue.
    async fn search(
        &mut self,
        record_store: &dyn RecordStore,
        queue: &str,
        wanted: usize,
        turns: &Turns,
    ) -> Result<(), RecordStoreError> {
        let mut found = Vec::new();
        let mut read = 0;
        let mut visit = |entry: Entry| {
            match turns.verdict(&entry) {
                Verdict::NotDue(due_ms) => {
                    self.on_not_due(due_ms);
                    return ControlFlow::Break(());
                }
                Verdict::Take => found.push(entry),
                _ => {}
            }

            read += 1;
            if found.len() < wanted && read < READ_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        walk(record_store, queue, &mut visit).await?;

        // The census counts the calls that are late.
        if queue.starts_with(DUE) {
            let times = found.iter().filter_map(|entry| queue_of(&entry.key));
            self.late += times.filter(|(_, due_ms)| is_late(*due_ms, turns)).count();
        }
        self.has_more |= found.len() == wanted;
        self.queues.push(found);
        Ok(())
    }
}

fn is_late(since_ms: u64, turns: &Turns) -> bool {
    turns.now_ms.saturating_sub(since_ms) >= LATE_AFTER.as_millis() as u64
}

/// Searches the start of each queue in which the driver has room.
pub(crate) async fn due(
    record_store: &dyn RecordStore,
    turns: &Turns,
    room: &Room,
) -> Result<Due, RecordStoreError> {
    let mut due = Due::default();
    for prefix in [DUE, CALLS] {
        for (queue, due_ms) in queues(record_store, prefix).await? {
            if due_ms > turns.now_ms {
                due.on_not_due(due_ms);
                continue;
            }

            due.is_any = true;
            let wanted = room.of(&queue).min(FOUND_MAX);
            if wanted > 0 {
                due.search(record_store, &queue, wanted, turns).await?;
            }
        }
    }
    Ok(due)
}

/// The trouble that the index shows. Each driver counts its share, so the sum of all drivers is the
/// total.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Census {
    /// Sagas that need an operator.
    pub(crate) stuck: usize,
    /// Those of them that a restore has parked.
    pub(crate) restored: usize,
    /// Other sagas in the store whose call has been failing or waiting for long.
    pub(crate) late: usize,
    /// Instances of choreographies with an event that is late.
    pub(crate) late_instances: usize,
    /// The entries that were read, also those in the shares of other drivers.
    pub(crate) read: usize,
}

pub(crate) async fn census(
    record_store: &dyn RecordStore,
    turns: &Turns,
) -> Result<Census, RecordStoreError> {
    let mut census = Census::default();
    let is_own = |entry: &Entry| turns.is_own(id_of(entry), 0);

    let mut count_stuck = |entry: Entry| {
        census.read += 1;
        census.stuck += usize::from(is_own(&entry));
        census.restored += usize::from(is_own(&entry) && entry.value == RESTORED);
        ControlFlow::Continue(())
    };
    walk(record_store, STUCK, &mut count_stuck).await?;

    let mut count_call = |entry: Entry| {
        let since_ms = str::from_utf8(&entry.value).ok().and_then(|text| text.parse().ok());
        census.read += 1;
        census.late += usize::from(
            is_own(&entry) && since_ms.is_some_and(|since_ms| is_late(since_ms, turns)),
        );
        ControlFlow::Continue(())
    };
    walk(record_store, CALLS, &mut count_call).await?;

    let mut count_instance = |entry: Entry| {
        if matches!(turns.verdict(&entry), Verdict::NotDue(_)) {
            return ControlFlow::Break(());
        }
        census.read += 1;
        census.late_instances += usize::from(is_own(&entry));
        ControlFlow::Continue(())
    };
    for (queue, _) in queues(record_store, EXPECTED).await? {
        walk(record_store, &queue, &mut count_instance).await?;
    }
    Ok(census)
}

/// The record that an entry of the index lists, with its revision. `None` if the saga has changed
/// meanwhile.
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
        Some(None) => {
            return Err(RecordStoreError::Refused(format!("{key} is not the record of a saga")));
        }
        _ => {}
    }

    // Somebody has changed the record by hand, if the entry is still there. Then the index follows.
    if record_store.get(&entry.key).await?.as_ref() == Some(entry) {
        let own = saga.flatten().filter(|saga| saga.id == id_of(entry));
        let expected = own.map(|saga| saga.index_entries()).unwrap_or_default();
        // The earlier record may have needed an operator. No true entry has this value, so it is
        // deleted or replaced.
        let stuck = IndexEntry { key: format!("{STUCK}{}", id_of(entry)), value: "unknown".into() };
        let old = [IndexEntry { key: entry.key.clone(), value: entry.value.clone() }, stuck];

        let conditions = vec![
            Condition { key, revision },
            Condition { key: entry.key.clone(), revision: entry.revision },
        ];
        record_store.commit(Commit { conditions, writes: changes(&old, &expected) }).await?;
    }
    Ok(None)
}

/// The saga in an entry. Anybody who may write its key can store any text there.
pub(crate) fn record_of(entry: &Entry) -> Option<Saga> {
    let fits = parsed_len_bytes(&entry.value) <= RECORD_LEN_MAX_BYTES;
    fits.then(|| serde_json::from_slice(&entry.value).ok())?
}
