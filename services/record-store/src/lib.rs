//! The store behind sagas, and behind everything else that must remember across a crash what it has
//! begun.
//!
//! **Idea.** A small interface that etcd, a node's own keyspace and a database can offer:
//! transactions that compare revisions, and leases. **Invariant.** A commit takes effect completely
//! or not at all, and only over the versions of the keys that its author has seen.

#![forbid(unsafe_code)]

mod faulty;

pub use faulty::FaultyRecordStore;

use quorate_types::{BoxFuture, Bytes, Lock};
use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Bound;
use std::sync::Mutex;
use std::time::Duration;

/// A key with its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub key: String,
    pub value: Bytes,
    /// The commit that last changed it.
    pub revision: i64,
}

/// The key must not have changed since this revision. With 0, it must not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Condition {
    pub key: String,
    pub revision: i64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Write {
    Put {
        key: String,
        value: Bytes,
        /// The key is deleted when this lease expires.
        lease: Option<i64>,
    },
    Delete {
        key: String,
    },
}

/// Writes that take effect together, if all conditions hold.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Commit {
    pub conditions: Vec<Condition>,
    pub writes: Vec<Write>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Committed {
    /// All writes took effect, at this revision.
    At(i64),
    /// Nothing was changed, because the conditions for these keys do not hold.
    Conflict(Vec<String>),
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordStoreError {
    /// Nothing was changed, and the same request will be refused again: it is too large, invalid or
    /// not allowed.
    #[error("the store refuses this: {0}")]
    Refused(String),
    /// Nothing was changed. The same request can succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The commit may or may not take effect, now or later.
    #[error("{0}")]
    Unknown(String),
}

/// How fresh a read must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// It includes everything that was committed before.
    Linearizable,
    /// It may be old, and costs little.
    Local,
}

/// A store for records. Services take it as a trait object, so that they are compiled once for all
/// stores.
pub trait RecordStore: Send + Sync + 'static {
    /// Reads up to `limit` keys that start with `prefix` and come after `after`. It can return
    /// fewer if they are large, so only an empty page is the end.
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        freshness: Freshness,
    ) -> BoxFuture<'a, Result<Vec<Entry>, RecordStoreError>>;

    /// Reads one key; linearizable.
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, RecordStoreError>>;

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<Committed, RecordStoreError>>;

    /// Creates a lease. The keys that use it are deleted when it is not renewed for this time.
    fn lease(&self, lifetime: Duration) -> BoxFuture<'_, Result<i64, RecordStoreError>>;

    /// Renews a lease. Returns false if it has expired.
    fn renew(&self, lease: i64) -> BoxFuture<'_, Result<bool, RecordStoreError>>;
}

/// A store in memory, for tests. Its leases expire only through [`MemoryRecordStore::expire`].
#[derive(Default, Debug)]
pub struct MemoryRecordStore {
    state: Mutex<Contents>,
}

#[derive(Default, Debug)]
struct Contents {
    entries: BTreeMap<String, (Bytes, i64, Option<i64>)>,
    revision: i64,
    leases: Vec<i64>,
}

impl MemoryRecordStore {
    /// As [`RecordStore::commit`].
    pub fn apply(&self, commit: Commit) -> Committed {
        let mut state = self.state.hold();
        let revision = |key: &str| state.entries.get(key).map_or(0, |(_, revision, _)| *revision);
        let fails = |condition: &Condition| revision(&condition.key) != condition.revision;
        let failed: Vec<String> =
            commit.conditions.into_iter().filter(fails).map(|condition| condition.key).collect();
        if !failed.is_empty() {
            return Committed::Conflict(failed);
        }
        state.revision += 1;
        let revision = state.revision;
        for write in commit.writes {
            match write {
                Write::Put { key, value, lease } => {
                    state.entries.insert(key, (value, revision, lease))
                }
                Write::Delete { key } => state.entries.remove(&key),
            };
        }
        Committed::At(revision)
    }

    /// As [`RecordStore::get`].
    #[must_use]
    pub fn entry(&self, key: &str) -> Option<Entry> {
        let state = self.state.hold();
        let (value, revision, _) = state.entries.get(key)?;
        Some(Entry { key: key.to_owned(), value: value.clone(), revision: *revision })
    }

    /// As [`RecordStore::scan`].
    #[must_use]
    pub fn entries(&self, prefix: &str, after: &str, limit: usize) -> Vec<Entry> {
        let state = self.state.hold();
        let first = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let later = state.entries.range::<str, _>((first, Bound::Unbounded));
        let found = later.take_while(|(key, _)| key.starts_with(prefix));
        let entry = |(key, (value, revision, _)): (&String, &(Bytes, i64, Option<i64>))| Entry {
            key: key.clone(),
            value: value.clone(),
            revision: *revision,
        };
        found.take(limit).map(entry).collect()
    }

    #[must_use]
    pub fn lease_of(&self, key: &str) -> Option<i64> {
        self.state.hold().entries.get(key)?.2
    }

    /// As [`RecordStore::lease`]; the lease lasts until [`MemoryRecordStore::expire`].
    pub fn grant(&self) -> i64 {
        let mut state = self.state.hold();
        state.revision += 1;
        let lease = state.revision;
        state.leases.push(lease);
        lease
    }

    /// As [`RecordStore::renew`].
    #[must_use]
    pub fn has_lease(&self, lease: i64) -> bool {
        self.state.hold().leases.contains(&lease)
    }

    /// Ends a lease and deletes its keys.
    pub fn expire(&self, lease: i64) {
        let mut state = self.state.hold();
        state.leases.retain(|known| *known != lease);
        state.entries.retain(|_, (_, _, held_by)| *held_by != Some(lease));
    }
}

impl RecordStore for MemoryRecordStore {
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        _: Freshness,
    ) -> BoxFuture<'a, Result<Vec<Entry>, RecordStoreError>> {
        Box::pin(ready(Ok(self.entries(prefix, after, limit))))
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, RecordStoreError>> {
        Box::pin(ready(Ok(self.entry(key))))
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<Committed, RecordStoreError>> {
        Box::pin(ready(Ok(self.apply(commit))))
    }

    fn lease(&self, _: Duration) -> BoxFuture<'_, Result<i64, RecordStoreError>> {
        Box::pin(ready(Ok(self.grant())))
    }

    fn renew(&self, lease: i64) -> BoxFuture<'_, Result<bool, RecordStoreError>> {
        Box::pin(ready(Ok(self.has_lease(lease))))
    }
}
