//! A shard's prepared transactions, their locks, and its commit decisions.
//!
//! **Problem:** a shard must be able to commit a transaction that it has prepared, whatever fails.
//! **Idea:** each prepared transaction is a record in a database that clients cannot select. So is
//! each decision that other shards have not carried out yet. Both are replicated, stored, compared
//! and undone like all data, and so are the record and the locks of a merge. **Invariant:** the
//! locked keys are those of these records.
//!
//! ```text
//! key                   =  1 prepared transaction, 2 decision | coordinating shard | term | number
//! prepared transaction  =  `Locks` | effects | messages
//! decision              =  count, shard*
//! key 3                 =  `MergeRecord`
//! key 4                 =  count, key*
//! ```

use crate::databases::database::Database;
use crate::databases::effect::Change;
use crate::databases::merge_record::MergeRecord;
use crate::value::Value;
use bytes::Bytes;
use quorate_types::codec::{Codec, Reader, decode_whole};
use quorate_types::{Term, bug, layout};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Decoding cannot fail, because the leader of this shard has encoded these records.
pub(crate) const VALID: &str = "prepared transactions and decisions can be decoded";

/// Identifies an attempt at a cross-shard transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TransactionId {
    /// The shard that decides.
    pub coordinator: usize,
    /// The term of its leader. No later leader can decide to commit.
    pub term: Term,
    /// A sequence number within this term.
    pub number: u64,
}

/// The key of a record.
#[derive(Clone, Copy)]
pub(crate) enum Record {
    Prepared(TransactionId),
    Decision(TransactionId),
    Merge,
    /// The keys that a merge is about to change.
    MergeLocks,
}

/// What a prepared transaction locks.
#[derive(Clone, Debug)]
pub(crate) struct Locks {
    /// Whether it locks the whole shard: all keys, even those that do not exist, and the functions.
    pub(crate) has_all: bool,
    /// Its keys, and whether it writes them.
    pub(crate) keys: Vec<(Bytes, bool)>,
}

layout! {
    struct TransactionId { coordinator, term, number }
    struct Locks { has_all, keys }
    enum Record: "record of a transaction" {
        1 = Prepared(id),
        2 = Decision(id),
        3 = Merge,
        4 = MergeLocks,
    }
}

impl Record {
    pub(crate) fn key(self) -> Bytes {
        self.encoded().into()
    }
}

/// How prepared transactions use a key.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Lock {
    prepared_transactions: usize,
    /// Whether one of them writes it. Then it is the only one.
    pub(crate) is_written: bool,
}

/// The index of the prepared transactions and decisions.
#[derive(Clone, Default, Debug)]
pub(crate) struct PreparedTransactions {
    /// The keys of each prepared transaction.
    prepared_transactions: BTreeMap<TransactionId, Vec<Bytes>>,
    /// The other shards of each decision.
    decisions: BTreeMap<TransactionId, Vec<usize>>,
    locks: BTreeMap<Bytes, Lock>,
    /// The prepared transaction that locks all keys. If there is one, there is no other.
    of_all: Option<TransactionId>,
    /// Whether a script has accessed a locked key.
    has_met_lock: bool,
    merge: Option<Box<MergeRecord>>,
    /// In order. Unlike the keys of a transaction, these can expire, because they can be many.
    merge_locks: Option<Arc<[Bytes]>>,
}

impl PreparedTransactions {
    /// Loads the prepared transactions and decisions from their database.
    pub(crate) fn of(database: &Database) -> PreparedTransactions {
        let mut prepared_transactions = PreparedTransactions::default();
        bug!(LOCKS_NOT_LOADED, return prepared_transactions);
        for entry in database.iter() {
            if let Value::String(text) = entry.value {
                prepared_transactions.add(&Bytes::copy_from_slice(entry.name), &text.to_bytes());
            }
        }
        bug!(DECISIONS_NOT_LOADED, prepared_transactions.decisions.clear());
        prepared_transactions
    }

    /// The number of prepared transactions and decisions.
    pub(crate) fn len(&self) -> usize {
        self.prepared_transactions.len() + self.decisions.len()
    }

    /// Updates the index after a change to their database.
    pub(crate) fn follow(&mut self, change: &Change) {
        match change {
            Change::PutString { key, value, .. } => self.add(key, value),
            Change::Delete { key } => self.remove(key),
            _ => {}
        }
    }

    fn add(&mut self, key: &Bytes, value: &Bytes) {
        let mut value = Reader::new(value.clone());
        let id = match decode_whole(key.clone()).expect(VALID) {
            Record::Decision(id) => {
                return drop(self.decisions.insert(id, value.read().expect(VALID)));
            }
            Record::Merge => return self.merge = Some(Box::new(value.read().expect(VALID))),
            Record::MergeLocks => {
                let mut keys: Vec<Bytes> = value.read().expect(VALID);
                keys.sort_unstable();
                return self.merge_locks = Some(keys.into());
            }
            Record::Prepared(id) => id,
        };
        let Locks { mut has_all, keys } = value.read().expect(VALID);
        bug!(FLUSH_UNLOCKED, has_all = false);
        if has_all {
            self.of_all = Some(id);
        }
        let lock = |(key, is_written): (Bytes, bool)| {
            // A copy, because a lock can outlive this record.
            let key = Bytes::copy_from_slice(&key);
            let lock = self.locks.entry(key.clone()).or_default();
            lock.prepared_transactions += 1;
            lock.is_written |= is_written;
            key
        };
        let keys = keys.into_iter().map(lock).collect();
        self.prepared_transactions.insert(id, keys);
    }

    fn remove(&mut self, key: &Bytes) {
        let id = match decode_whole(key.clone()).expect(VALID) {
            Record::Decision(id) => return drop(self.decisions.remove(&id)),
            Record::Merge => return self.merge = None,
            Record::MergeLocks => return self.merge_locks = None,
            Record::Prepared(id) => id,
        };
        self.of_all.take_if(|other| *other == id);
        for key in self.prepared_transactions.remove(&id).unwrap_or_default() {
            let lock = self.locks.get_mut(&key).expect("a prepared transaction locks its keys");
            lock.prepared_transactions -= 1;
            if lock.prepared_transactions == 0 {
                self.locks.remove(&key);
            }
        }
    }

    /// Whether no key is locked.
    pub(crate) fn lock_nothing(&self) -> bool {
        self.locks.is_empty() && !self.lock_all() && !self.has_merge_locks()
    }

    pub(crate) fn merge(&self) -> Option<&MergeRecord> {
        self.merge.as_deref()
    }

    /// The key of which a merge has written a part.
    pub(crate) fn unfinished(&self) -> Option<&[u8]> {
        Some(&self.merge()?.unfinished.as_ref()?.key)
    }

    pub(crate) fn has_merge_locks(&self) -> bool {
        self.merge_locks.is_some() || self.unfinished().is_some()
    }

    /// Whether readers and writers of this key wait for a merge.
    pub(crate) fn is_locked_by_merge(&self, key: &Bytes) -> bool {
        self.unfinished() == Some(key)
            || self.merge_locks.as_ref().is_some_and(|keys| keys.binary_search(key).is_ok())
    }

    /// Whether all keys are locked, even those that do not exist.
    pub(crate) fn lock_all(&self) -> bool {
        self.of_all.is_some()
    }

    /// Whether a key in a bucket from `at` on is locked.
    pub(crate) fn lock_from(&self, at: u8) -> bool {
        self.lock_all() || self.locks.keys().any(|key| crate::bucket(key) >= at)
    }

    /// Whether any locked key is about to be written.
    pub(crate) fn write_any(&self) -> bool {
        self.lock_all() || self.has_merge_locks() || self.locks.values().any(|lock| lock.is_written)
    }

    /// How prepared transactions use this key.
    pub(crate) fn lock(&self, key: &[u8]) -> Option<Lock> {
        let of_all = self.lock_all().then_some(Lock { prepared_transactions: 1, is_written: true });
        of_all.or_else(|| self.locks.get(key).copied())
    }

    pub(crate) fn prepared_transactions(&self) -> impl Iterator<Item = TransactionId> {
        self.prepared_transactions.keys().copied()
    }

    pub(crate) fn with_keys(&self) -> impl Iterator<Item = (TransactionId, &[Bytes])> {
        self.prepared_transactions.iter().map(|(id, keys)| (*id, &keys[..]))
    }

    pub(crate) fn decisions(&self) -> &BTreeMap<TransactionId, Vec<usize>> {
        &self.decisions
    }

    /// Whether a script has accessed a locked key since the last call.
    pub(crate) fn take_met_lock(&mut self) -> bool {
        std::mem::take(&mut self.has_met_lock)
    }

    /// Notes that a script has accessed a locked key.
    pub(crate) fn meet_lock(&mut self) {
        self.has_met_lock = true;
    }
}
