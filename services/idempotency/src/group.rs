//! Group commit: many requests share one commit.
//!
//! **Problem.** A commit makes every node write, sync and send, whether it changes one key or a
//! hundred. **Idea.** Requests that arrive during commits share the next one. **Invariant.** Each
//! request gets its own result, as if it had been committed alone: if its conditions do not hold,
//! or the record store refuses it, the others are committed without it.

use quorate_record_store::{Commit, Committed, Condition, RecordStore, RecordStoreError, Write};
use quorate_types::Lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// Maximum number of queued requests. Further ones wait for a free slot.
const WAITING_MAX: usize = 1024;
/// How many commits are under way at most. While the disks sync one, the network can carry the
/// other.
const COMMITS_MAX: usize = 2;
/// A commit takes no further requests beyond this many conditions or writes. etcd allows 128 by
/// default.
const OPERATIONS_MAX: usize = 100;
/// A commit takes no further requests beyond this size. etcd allows 1.5 MiB.
const LEN_MAX_BYTES: usize = 256 << 10;

struct Waiting {
    commit: Commit,
    /// The record store has refused it together with others, so it gets a commit of its own.
    is_alone: bool,
    reply: oneshot::Sender<Result<Committed, RecordStoreError>>,
}

/// Batches concurrent requests into shared commits.
pub(crate) struct Group {
    record_store: Arc<dyn RecordStore>,
    /// The queue of the task that commits. The first request starts the task; a later one restarts
    /// it if its runtime has ended.
    waiting: Mutex<Option<mpsc::Sender<Waiting>>>,
}

fn unknown() -> RecordStoreError {
    RecordStoreError::Unknown("the process shuts down".to_owned())
}

impl Group {
    pub(crate) fn new(record_store: Arc<dyn RecordStore>) -> Group {
        Group { record_store, waiting: Mutex::default() }
    }

    /// As [`RecordStore::commit`]. It continues even if the caller stops waiting.
    pub(crate) async fn commit(&self, commit: Commit) -> Result<Committed, RecordStoreError> {
        let (reply, result) = oneshot::channel();
        let sent = self.task().send(Waiting { commit, is_alone: false, reply }).await;
        sent.map_err(|_| RecordStoreError::Unavailable("the process shuts down".to_owned()))?;
        result.await.map_err(|_| unknown())?
    }

    fn task(&self) -> mpsc::Sender<Waiting> {
        let mut waiting = self.waiting.hold();
        match &*waiting {
            Some(sender) if !sender.is_closed() => sender.clone(),
            _ => {
                let (sender, receiver) = mpsc::channel(WAITING_MAX);
                tokio::spawn(run(self.record_store.clone(), receiver));
                waiting.insert(sender).clone()
            }
        }
    }
}

async fn run(record_store: Arc<dyn RecordStore>, mut waiting: mpsc::Receiver<Waiting>) {
    let mut next = Vec::new();
    let mut commits = JoinSet::new();
    // How many requests the newest commit contains, and whether further ones can come.
    let mut len = 0;
    let mut is_open = true;
    loop {
        while next.len() < WAITING_MAX
            && let Ok(request) = waiting.try_recv()
        {
            next.push(request);
        }
        // With fewer requests, a further commit would cost more than it saves.
        while !next.is_empty()
            && (commits.is_empty() || commits.len() < COMMITS_MAX && next.len() >= len)
        {
            let (commit, group, later) = merge(std::mem::take(&mut next));
            next = later;
            len = group.len();
            let record_store = record_store.clone();
            commits.spawn(async move { (record_store.commit(commit).await, group) });
        }
        tokio::select! {
            Some(done) = commits.join_next() => {
                // If it panicked, its requests have an unknown outcome.
                if let Ok((result, group)) = done {
                    next.splice(..0, respond(result, group));
                }
            }
            request = waiting.recv(), if is_open && next.len() < WAITING_MAX => match request {
                Some(request) => next.push(request),
                None => is_open = false,
            },
            else => return,
        }
    }
}

/// Sends the result of a commit to its requests. Returns those that can be committed without the
/// others.
fn respond(result: Result<Committed, RecordStoreError>, mut group: Vec<Waiting>) -> Vec<Waiting> {
    if matches!(result, Err(RecordStoreError::Refused(_))) && group.len() > 1 {
        group.iter_mut().for_each(|request| request.is_alone = true);
        return group;
    }
    let Ok(Committed::Conflict(keys)) = result else {
        // The caller may be gone, so send errors are ignored, here and below.
        group.into_iter().for_each(|request| drop(request.reply.send(result.clone())));
        return Vec::new();
    };
    let mut again = Vec::new();
    for Waiting { commit, is_alone, reply } in group {
        let conditions = commit.conditions.iter().map(|condition| &condition.key);
        let own: Vec<String> = conditions.filter(|key| keys.contains(key)).cloned().collect();
        if own.is_empty() {
            again.push(Waiting { commit, is_alone, reply });
        } else {
            let _ = reply.send(Ok(Committed::Conflict(own)));
        }
    }
    again
}

/// One commit, the requests that it contains, and those that have to wait for the next one.
fn merge(requests: Vec<Waiting>) -> (Commit, Vec<Waiting>, Vec<Waiting>) {
    let mut all_writes = Vec::new();
    let mut len_bytes = 0;
    let mut all_conditions = BTreeMap::new();
    let mut written = BTreeSet::new();
    let mut group = Vec::new();
    let mut later = Vec::new();
    for request in requests {
        let Commit { conditions, writes } = &request.commit;
        let len = writes
            .iter()
            .map(|write| if let Write::Put { value, .. } = write { value.len() } else { 0 });
        let len = len.sum::<usize>();
        let is_full = request.is_alone
            || group.first().is_some_and(|first: &Waiting| first.is_alone)
            || all_conditions.len() + conditions.len() > OPERATIONS_MAX
            || all_writes.len() + writes.len() > OPERATIONS_MAX
            || len_bytes + len > LEN_MAX_BYTES;
        // All conditions are decided before the first write, and each key can be written once.
        let mut keys =
            conditions.iter().map(|condition| &condition.key).chain(writes.iter().map(key_of));
        let mut differs = conditions.iter().map(|Condition { key, revision }| {
            all_conditions.get(key).is_some_and(|other| other != revision)
        });
        if !group.is_empty()
            && (is_full || differs.any(|differs| differs) || keys.any(|key| written.contains(key)))
        {
            later.push(request);
            continue;
        }
        len_bytes += len;
        written.extend(writes.iter().map(|write| key_of(write).clone()));
        all_conditions
            .extend(conditions.iter().map(|condition| (condition.key.clone(), condition.revision)));
        all_writes.extend(writes.iter().cloned());
        group.push(request);
    }
    let conditions = all_conditions.into_iter().map(|(key, revision)| Condition { key, revision });
    (Commit { conditions: conditions.collect(), writes: all_writes }, group, later)
}

fn key_of(write: &Write) -> &String {
    match write {
        Write::Put { key, .. } | Write::Delete { key } => key,
    }
}

#[cfg(test)]
mod tests {
    use super::{Group, Waiting, merge, respond};
    use quorate_record_store::{
        Commit, Committed, Condition, MemoryRecordStore, RecordStoreError, Write,
    };
    use quorate_types::Bytes;
    use std::sync::Arc;
    use tokio::sync::oneshot;

    fn waiting(commit: Commit) -> Waiting {
        Waiting { commit, is_alone: false, reply: oneshot::channel().0 }
    }

    /// Creates a key.
    fn create(key: &str) -> Commit {
        let key = key.to_owned();
        let conditions = vec![Condition { key: key.clone(), revision: 0 }];
        Commit { conditions, writes: vec![Write::Put { key, value: Bytes::new(), lease: None }] }
    }

    #[tokio::test]
    async fn a_conflict_concerns_only_its_own_request() {
        let record_store = Arc::new(MemoryRecordStore::default());
        let group = Arc::new(Group::new(record_store.clone()));
        assert_eq!(group.commit(create("a")).await, Ok(Committed::At(1)));
        // The first one is committed at once, and the others together.
        let commits = ["b", "a", "c", "c", "d"].map(|key| {
            let group = group.clone();
            tokio::spawn(async move { group.commit(create(key)).await })
        });
        let mut created = Vec::new();
        for commit in commits {
            created.push(matches!(commit.await.expect("no panic"), Ok(Committed::At(_))));
        }
        assert_eq!(created, [true, false, true, false, true]);
        assert!(record_store.entry("d").is_some());
    }

    #[test]
    fn a_refusal_concerns_only_its_own_request() {
        let group: Vec<Waiting> = ["a", "b", "c"].map(create).map(waiting).into();
        let refused = || Err(RecordStoreError::Refused("too large".to_owned()));
        let mut again = respond(refused(), group);
        for left in (0..3).rev() {
            let (_, alone, later) = merge(again);
            assert_eq!((alone.len(), later.len()), (1, left));
            assert!(respond(refused(), alone).is_empty(), "its client gets the reason");
            again = later;
        }
    }

    #[test]
    fn another_runtime_can_continue() {
        let group = Group::new(Arc::new(MemoryRecordStore::default()));
        for key in ["a", "b"] {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            assert!(matches!(runtime.block_on(group.commit(create(key))), Ok(Committed::At(_))));
        }
    }

    #[test]
    fn a_commit_has_a_limited_size() {
        let requests = |count: usize| {
            let request = |number: usize| waiting(create(&number.to_string()));
            (0..count).map(request).collect()
        };
        let (commit, group, later) = merge(requests(250));
        assert_eq!((commit.writes.len(), group.len(), later.len()), (100, 100, 150));
    }
}
