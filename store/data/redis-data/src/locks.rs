//! A shard's prepared transactions, their locks, and its commit decisions.
//!
//! **Problem:** a shard must be able to commit a transaction that it has prepared, whatever fails. **Idea:** a
//! *prepared transaction* is a string in the database of the libraries, which clients cannot select. So is a commit
//! *decision* that other shards have not carried out yet. Both are replicated, stored, compared and undone like all
//! data. **Invariant:** the locked keys are those of the prepared transactions. One without keys belongs to `FLUSHALL`
//! or `FLUSHDB`, and locks all keys.
//!
//! ```text
//! name      =  1 promise, 2 decision | deciding shard | term | number
//! promise   =  count, (key | is written u8)* | effects | count, (channel | payload)*
//! decision  =  count, shard*
//! ```

use crate::database::Database;
use crate::effect::Change;
use crate::value::Value;
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader, decode_whole};
use quorate_types::{Term, bug, layout};
use std::collections::BTreeMap;

pub(crate) const PREPARED: u8 = 1;
pub(crate) const DECISION: u8 = 2;
/// Decoding cannot fail, because the leader of this shard has encoded these records.
pub(crate) const VALID: &str = "prepared transactions and decisions can be decoded";

/// Identifies an attempt at a cross-shard transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TransactionId {
    /// The shard that decides.
    pub decider: u16,
    /// The term of its leader. No later leader can decide to commit.
    pub term: Term,
    /// A sequence number within this term.
    pub number: u64,
}

impl TransactionId {
    /// The key under which its prepared transaction or decision is stored.
    pub(crate) fn name(self, kind: u8) -> Bytes {
        (kind, self).encoded().into()
    }
}

layout! { struct TransactionId { decider, term, number } }

/// Whether this is the name of a prepared transaction or a decision. Names of libraries consist of letters and digits.
pub(crate) fn is_record(name: &[u8]) -> bool {
    matches!(name.first(), Some(&(PREPARED | DECISION)))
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
    /// The keys of each prepared transaction, and whether it writes them.
    prepared_transactions: BTreeMap<TransactionId, Vec<(Bytes, bool)>>,
    /// The other shards of each decision.
    decisions: BTreeMap<TransactionId, Vec<u16>>,
    locks: BTreeMap<Bytes, Lock>,
    /// The prepared transaction that locks all keys. If there is one, there is no other.
    of_all: Option<TransactionId>,
    /// Whether a script has accessed a locked key.
    has_met_lock: bool,
}

impl PreparedTransactions {
    /// Loads the prepared transactions and decisions from the database of the libraries.
    pub(crate) fn of(database: &Database) -> PreparedTransactions {
        let mut prepared_transactions = PreparedTransactions::default();
        bug!(LocksNotLoaded, return prepared_transactions);
        for (name, entry) in database.iter() {
            if let Value::String(text) = &entry.value {
                prepared_transactions.add(name, text.bytes());
            }
        }
        bug!(DecisionsNotLoaded, prepared_transactions.decisions.clear());
        prepared_transactions
    }

    /// The number of prepared transactions and decisions.
    pub(crate) fn len(&self) -> usize {
        self.prepared_transactions.len() + self.decisions.len()
    }

    /// Updates the index after a change to the database of the libraries.
    pub(crate) fn follow(&mut self, change: &Change) {
        match change {
            Change::PutString { key, value, .. } => self.add(key, value),
            Change::Delete { key } => self.remove(key),
            _ => {}
        }
    }

    fn add(&mut self, name: &Bytes, value: &Bytes) {
        if !is_record(name) {
            return;
        }
        let (id, mut value) = (id(name), Reader::new(value.clone()));
        if name[0] == DECISION {
            self.decisions.insert(id, value.read().expect(VALID));
            return;
        }
        let keys = locked_keys(&mut value).expect(VALID);
        if keys.is_empty() {
            self.of_all = Some(id);
            bug!(FlushUnlocked, self.of_all = None);
        }
        for (key, is_written) in &keys {
            let lock = self.locks.entry(key.clone()).or_default();
            lock.prepared_transactions += 1;
            lock.is_written |= is_written;
        }
        self.prepared_transactions.insert(id, keys);
    }

    fn remove(&mut self, name: &Bytes) {
        if !is_record(name) {
            return;
        }
        let id = id(name);
        if name[0] == DECISION {
            self.decisions.remove(&id);
            return;
        }
        self.of_all.take_if(|other| *other == id);
        for (key, _) in self.prepared_transactions.remove(&id).unwrap_or_default() {
            let lock = self.locks.get_mut(&key).expect("a prepared transaction locks its keys");
            lock.prepared_transactions -= 1;
            if lock.prepared_transactions == 0 {
                self.locks.remove(&key);
            }
        }
    }

    /// Whether no key is locked.
    pub(crate) fn lock_nothing(&self) -> bool {
        self.locks.is_empty() && !self.lock_all()
    }

    /// Whether all keys are locked, even those that do not exist.
    pub(crate) fn lock_all(&self) -> bool {
        self.of_all.is_some()
    }

    /// Whether any prepared transaction writes a key.
    pub(crate) fn write_any(&self) -> bool {
        self.lock_all() || self.locks.values().any(|lock| lock.is_written)
    }

    /// How prepared transactions use this key.
    pub(crate) fn lock(&self, key: &Bytes) -> Option<Lock> {
        let of_all = self.lock_all().then_some(Lock { prepared_transactions: 1, is_written: true });
        of_all.or_else(|| self.locks.get(key).copied())
    }

    pub(crate) fn prepared_transactions(&self) -> impl Iterator<Item = TransactionId> {
        self.prepared_transactions.keys().copied()
    }

    pub(crate) fn decisions(&self) -> &BTreeMap<TransactionId, Vec<u16>> {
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

fn id(name: &Bytes) -> TransactionId {
    decode_whole(name.slice(1..)).expect(VALID)
}

pub(crate) fn locked_keys(input: &mut Reader) -> Result<Vec<(Bytes, bool)>, DecodeError> {
    input.list(|input| Ok((Bytes::copy_from_slice(&input.bytes()?), input.bool()?)))
}
