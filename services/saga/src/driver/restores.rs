//! Parks the sagas that a restore has brought back.
//!
//! **Problem.** A restored record is older than what its services have done. The saga may have been
//! canceled after the backup, and would now charge its customer. A restore for practice could call
//! the services of production. **Idea.** One key names the store in which the sagas ran. A restore
//! or a copy gives the store another name, or empties that key. So the first driver parks all
//! sagas, and operators can list them. A record that arrives later names its store itself, and the
//! coordinator parks it.
//!
//! **Invariant.** No driver registers until the key names its store. By then, each restored saga is
//! paused.

use crate::driver::choreographies::now_ms;
use crate::driver::sweep::record_of;
use crate::keys::{RUNNING, STORE};
use quorate_record_store::{
    Commit, Committed, Condition, Entry, Freshness, RecordStore, RecordStoreError, Write,
};

/// Each saga needs up to four writes, and a commit can have 128.
const PAGE_LEN: usize = 32;
/// A commit has no further records once it has this size. So it fits if its last record fits alone.
const COMMIT_LEN_BYTES: usize = 128 << 10;

/// Whether the sagas ran in another store. This only reads the node's own data.
pub(crate) async fn is_pending(record_store: &dyn RecordStore, store: &str) -> bool {
    let found = record_store.scan(STORE, "", 1, Freshness::Local).await.unwrap_or_default();
    found.iter().any(|entry| entry.key == STORE && entry.value != store)
}

/// Makes the sagas those of `store`. If they ran in another one, it first parks all that have not
/// ended.
///
/// # Errors
/// If the store fails, or another node does the same. Some sagas may be parked; the next call
/// continues.
pub(crate) async fn adopt(
    record_store: &dyn RecordStore,
    store: &str,
    node: &str,
) -> Result<(), RecordStoreError> {
    let found = record_store.get(STORE).await?;
    if found.as_ref().is_some_and(|entry| entry.value == store) {
        return Ok(());
    }
    // Once another node has finished, operators resume sagas. This node must not park them again.
    let unfinished = Condition {
        key: STORE.to_owned(),
        revision: found.as_ref().map_or(0, |entry| entry.revision),
    };
    if found.is_some() {
        park_all(record_store, store, node, &unfinished).await?;
    }
    let write = Write::Put { key: STORE.to_owned(), value: store.to_owned().into(), lease: None };
    let commit = Commit { conditions: vec![unfinished], writes: vec![write] };
    // After a conflict, another node of this cluster has written the same.
    record_store.commit(commit).await.map(drop)
}

async fn park_all(
    record_store: &dyn RecordStore,
    store: &str,
    node: &str,
    unfinished: &Condition,
) -> Result<(), RecordStoreError> {
    let mut after = String::new();
    let mut parked = 0;
    loop {
        let page = record_store.scan(RUNNING, &after, PAGE_LEN, Freshness::Linearizable).await?;
        if page.is_empty() {
            tracing::warn!(
                parked,
                "the records were restored or copied; unfinished sagas wait for an operator"
            );
            return Ok(());
        }
        let mut commit = Commit { conditions: vec![unfinished.clone()], writes: Vec::new() };
        let mut len_bytes = 0;
        for entry in page {
            if len_bytes >= COMMIT_LEN_BYTES {
                break;
            }
            if park(&entry, store, node, &mut commit) {
                parked += 1;
                len_bytes += entry.value.len();
            }
            after = entry.key;
        }
        if !commit.writes.is_empty()
            && let Committed::Conflict(_) = record_store.commit(commit).await?
        {
            return Err(RecordStoreError::Unavailable(
                "another node pauses the restored sagas".to_owned(),
            ));
        }
    }
}

/// Returns false if there is nothing to change.
fn park(entry: &Entry, store: &str, node: &str, commit: &mut Commit) -> bool {
    let Some(mut saga) = record_of(entry) else { return false };
    // The commit for a record under a wrong key could never succeed.
    let is_misplaced = entry.key.strip_prefix(RUNNING) != Some(&saga.id);
    if (saga.restored && saga.store == store) || saga.has_ended() || is_misplaced {
        return false;
    }
    let reason = saga.on_restored(store);
    saga.park_in(commit, entry.revision, node, now_ms(), reason);
    true
}

#[cfg(test)]
mod tests {
    use super::{PAGE_LEN, RUNNING, STORE, adopt, is_pending, park_all, record_of};
    use crate::record::{Driver, Saga, Waiting};
    use crate::{DRIVEN, DUE, Definition, Json, running_key};
    use quorate_record_store::{Commit, Condition, MemoryRecordStore, Write};

    const SAGAS: usize = 2 * PAGE_LEN + 1;

    /// The store of the cluster `old`. Every second saga waits for a time, one is paused, and some
    /// are large.
    async fn backup() -> MemoryRecordStore {
        let record_store = MemoryRecordStore::default();
        adopt(&record_store, "old", "n1").await.unwrap();
        let text = "[saga]\nname = 'a'\n[[step]]\nname = 'a'\nkind = 'pivot'\ncall = 'http://a/'";
        let definition = Definition::parse(text).unwrap();
        for number in 0..SAGAS {
            let driver = Driver { node: "n1".to_owned(), epoch: 1, since_ms: 5, after_wait: false };
            let input = Json::String("x".repeat(if number % 20 == 0 { 200_000 } else { 1 }));
            let mut saga = Saga::new(number.to_string(), &definition, 1, input, driver);
            saga.waiting = (number % 2 == 0).then_some(Waiting { until_ms: Some(9) });
            saga.paused = number == 1;
            let listed = saga.index_entries().remove(0);
            let value = serde_json::to_vec(&saga).unwrap().into();
            let record = Write::Put { key: running_key(&saga.id), value, lease: None };
            let writes =
                vec![record, Write::Put { key: listed.key, value: listed.value, lease: None }];
            record_store.apply(Commit { conditions: Vec::new(), writes });
        }
        record_store
    }

    fn parked(record_store: &MemoryRecordStore) -> usize {
        let entries = record_store.entries(RUNNING, "", usize::MAX);
        entries.iter().filter_map(record_of).filter(Saga::is_parked).count()
    }

    #[tokio::test]
    async fn only_another_store_parks_the_sagas() {
        let record_store = backup().await;
        assert!(!is_pending(&record_store, "old").await);
        adopt(&record_store, "old", "n2").await.unwrap();
        assert_eq!(parked(&record_store), 0);

        assert!(is_pending(&record_store, "new").await);
        adopt(&record_store, "new", "n1").await.unwrap();
        assert!(!is_pending(&record_store, "new").await);
        assert_eq!(parked(&record_store), SAGAS);
        assert_eq!(record_store.entries(DUE, "", usize::MAX), []);
        assert_eq!(record_store.entries(DRIVEN, "", usize::MAX), []);
        let index = record_store.entries(crate::keys::STUCK, "", usize::MAX);
        assert_eq!(index.iter().filter(|entry| entry.value == "restored").count(), SAGAS);
    }

    #[tokio::test]
    async fn a_late_node_parks_nothing_after_another_one_has_finished() {
        let record_store = backup().await;
        let unfinished = Condition {
            key: STORE.to_owned(),
            revision: record_store.entry(STORE).unwrap().revision,
        };
        let finish = Write::Put { key: STORE.to_owned(), value: "new".into(), lease: None };
        record_store.apply(Commit { conditions: Vec::new(), writes: vec![finish] });
        assert!(park_all(&record_store, "new", "n2", &unfinished).await.is_err());
        assert_eq!(parked(&record_store), 0);
    }
}
