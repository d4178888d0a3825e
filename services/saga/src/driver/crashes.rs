//! Parks sagas that crash this node.
//!
//! **Problem.** Other nodes take over the sagas of a node that has died. If a saga was the cause,
//! it kills them all, again and again. **Idea.** A node writes the id of a saga that it has taken
//! over to a file before it works on it. The file is not synced: the operating system keeps it,
//! however the process dies. A saga that the node finds there after two crashes is parked. One
//! crash proves nothing, because the node may have been killed at that moment. A panic does.
//!
//! ```text
//! first line     the saga that the node is working on, padded with spaces
//! other lines    the sagas of earlier crashes, once for each crash
//! ```

use crate::coordinator::SagaRecorder;
use crate::driver::choreographies::now_ms;
use crate::{Saga, is_valid_id, running_key};
use quorate_record_store::{Commit, Committed, RecordStore, RecordStoreError};
use quorate_types::Lock;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;

/// The width of the first line. No id is longer.
const WIDTH: usize = 128;
/// How many crashes the node remembers.
const CRASHES_MAX: usize = 64;
/// A saga is parked after this many crashes.
const PARKED_AFTER: usize = 2;

/// Records which saga the node was working on when it crashed. File errors are ignored, because
/// sagas must also run on a full disk.
pub(crate) struct Crashes {
    file: Option<File>,
    current: Mutex<String>,
    /// The sagas of earlier crashes, the newest last.
    earlier: Mutex<Vec<String>>,
}

impl Crashes {
    /// Continues from this file.
    pub(crate) fn open(path: Option<&Path>) -> Crashes {
        let text = path.and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
        let mut lines = text.lines().map(|line| line.trim().to_owned());
        let last = lines.next().unwrap_or_default();
        let earlier = lines.collect();
        let file = path.and_then(|path| {
            File::options().write(true).create(true).truncate(false).open(path).ok()
        });
        let crashes = Crashes { file, current: Mutex::default(), earlier: Mutex::new(earlier) };
        if is_valid_id(&last) {
            crashes.add(&last, 1);
            tracing::warn!(
                saga = last,
                "this node has died while it continued a saga of an earlier driver. The second time, it parks the saga. \
                 `quorate saga show` says who started it"
            );
        }
        crashes
    }

    /// The thread of the sagas has panicked.
    pub(crate) fn on_panic(&self) {
        let id = std::mem::take(&mut *self.current.hold());
        tracing::error!(
            saga = id,
            "the thread of the sagas has panicked, which is a bug; it starts again"
        );
        if !id.is_empty() {
            self.add(&id, PARKED_AFTER);
        }
    }

    /// Parks the sagas at which this `node` has crashed often enough.
    ///
    /// # Errors
    /// [`RecordStoreError`]; some of them may not be parked yet.
    pub(crate) async fn park(
        &self,
        record_store: &dyn RecordStore,
        node: &str,
    ) -> Result<(), RecordStoreError> {
        let earlier = self.earlier.hold().clone();
        let is_due =
            |id: &&String| earlier.iter().filter(|other| other == id).count() >= PARKED_AFTER;
        for id in earlier.iter().filter(is_due).collect::<BTreeSet<_>>() {
            match park(record_store, node, id).await {
                // Waiting would not help, and would stop all other sagas.
                Err(RecordStoreError::Refused(why)) => {
                    tracing::error!(saga = id, why, "cannot park a saga");
                }
                parked => parked?,
            }
            self.earlier.hold().retain(|other| other != id);
            self.save();
        }
        Ok(())
    }

    fn add(&self, id: &str, count: usize) {
        let mut earlier = self.earlier.hold();
        earlier.extend(std::iter::repeat_n(id.to_owned(), count));
        let excess = earlier.len().saturating_sub(CRASHES_MAX);
        earlier.drain(..excess);
        drop(earlier);
        self.save();
    }

    /// Writes the whole file, while the node works on no saga.
    fn save(&self) {
        let Some(file) = &self.file else { return };
        let text = format!("{:WIDTH$}\n{}", "", self.earlier.hold().join("\n"));
        drop(file.write_all_at(text.as_bytes(), 0).and_then(|()| file.set_len(text.len() as u64)));
    }
}

impl SagaRecorder for Crashes {
    fn record(&self, id: &str) {
        id.clone_into(&mut self.current.hold());
        if let Some(file) = &self.file {
            drop(file.write_all_at(format!("{id:WIDTH$.WIDTH$}\n").as_bytes(), 0));
        }
    }
}

/// Changes the record without the coordinator, which may have the bug.
async fn park(
    record_store: &dyn RecordStore,
    node: &str,
    id: &str,
) -> Result<(), RecordStoreError> {
    let key = running_key(id);
    let Some(entry) = record_store.get(&key).await? else { return Ok(()) };
    let Ok(mut saga) = serde_json::from_slice::<Saga>(&entry.value) else { return Ok(()) };
    let why = format!("parked, because node {node} has crashed at this saga again and again");
    let through = saga.drivers.first().map(|driver| driver.node.clone());
    let mut commit = Commit::default();
    saga.park_in(&mut commit, entry.revision, node, now_ms(), why);
    if let Committed::Conflict(_) = record_store.commit(commit).await? {
        return Err(RecordStoreError::Unavailable(format!(
            "saga {id} has changed before it was parked"
        )));
    }
    tracing::error!(
        saga = id,
        definition = saga.definition,
        user = saga.user(),
        started_on = through,
        "parked a saga at which this node crashes. Look at it with `quorate saga show`. Then change its input, cancel \
         it, or resume it with a fixed release. See docs/operating/crash-loops.md"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::{Client, Options, Sagas};
    use crate::json::{Json, json};
    use crate::{Definition, Filter, Order};
    use quorate_record_store::MemoryRecordStore;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    /// No host may be called, so a saga stays at its step, and its record says why.
    const DEFINITION: &str =
        "[saga]\nname = \"o\"\n[[step]]\nname = \"a\"\nkind = \"pivot\"\ncall = \"http://a/\"";

    async fn start(record_store: &Arc<MemoryRecordStore>, inputs: [(&str, Json); 2]) -> Sagas {
        let sagas =
            Sagas::start("n1".to_owned(), record_store.clone(), Options::default()).unwrap();
        sagas.define(&Definition::parse(DEFINITION).unwrap()).await.unwrap();
        let sagas = sagas.for_client(Client::new(Some("ann".to_owned()), |_, _| true));
        for (id, input) in inputs {
            // After a panic, the outcome is unknown.
            drop(sagas.begin("o", Some(id.to_owned()), input, None, None).await);
        }
        sagas
    }

    async fn until(mut condition: impl AsyncFnMut() -> bool) {
        let holds = async {
            while !condition().await {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), holds).await.unwrap();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn a_saga_with_an_injected_bug_is_parked_until_an_operator_repairs_it() {
        let inputs = [("good", json!({})), ("bad", json!({ "injected bug": true }))];
        let sagas = start(&Arc::default(), inputs).await;
        let get = async |id| sagas.get(id).await.unwrap().unwrap();
        until(async || get("bad").await.is_parked()).await;
        let bad = get("bad").await;
        assert!(
            bad.user() == Some("ann")
                && bad.needs_operator.unwrap().contains("node n1 has crashed")
        );
        until(async || sagas.counters().stuck.load(Ordering::Relaxed) >= 1).await;
        assert!(!get("good").await.paused);

        let order = Order::Edit { reason: "a bug".to_owned(), input: json!({}) };
        assert!(sagas.operate("bad", &Filter::default(), &order).await.unwrap());
        until(async || get("bad").await.repeated_because.is_some()).await;
        assert!(!get("bad").await.is_parked());
    }

    #[tokio::test]
    async fn only_the_second_kill_at_the_same_saga_parks_it() {
        let dir = tempfile::tempdir().unwrap();
        let record_store = Arc::default();
        let sagas = start(&record_store, [("a", json!({})), ("b", json!({}))]).await;
        let get = async |id| sagas.get(id).await.unwrap().unwrap();
        // Then their records do not change for a long time.
        until(async || {
            get("a").await.repeated_because.is_some() && get("b").await.repeated_because.is_some()
        })
        .await;
        for (killed_at, expect) in [("a", false), ("", false), ("b", false), ("a", true)] {
            Crashes::open(Some(&dir.path().join("crashes"))).record(killed_at);
            Crashes::open(Some(&dir.path().join("crashes")))
                .park(&*record_store, "n2")
                .await
                .unwrap();
            assert_eq!(
                (get("a").await.is_parked(), get("b").await.is_parked()),
                (expect, false),
                "{killed_at}"
            );
        }
        assert_eq!(*Crashes::open(Some(&dir.path().join("crashes"))).earlier.hold(), ["b"]);
    }
}
