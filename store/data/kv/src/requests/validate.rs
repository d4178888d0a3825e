//! Checks of requests that need no state. Front ends run them before they propose a command. The
//! state machine repeats them when it applies the entry, so no entry from any source can violate a
//! rule or stop a node.
//!
//! These rules are part of the log format. Members with different versions must agree on them, so a
//! release can change them only together with a new cluster version
//! (`docs/internals/compatibility.md`). Only front ends check other limits, such as
//! `--max-txn-ops`, and those can change freely.

use crate::auth::AuthCommand;
use crate::requests::request::{
    Command, DeleteRequest, KeyRange, Operation, PutRequest, RangeRequest, Refusal, TxnRequest,
};
use quorate_types::{Bytes, LeaseId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Maximum number of conditions, and of operations in a branch. A nested transaction can use what
/// the outer levels left. Front ends allow fewer ([`has_at_most`]).
pub const OPERATIONS_MAX: usize = 1 << 16;
/// Maximum depth of nested transactions.
pub(crate) const LEVELS_MAX: usize = 129;
/// Maximum time to live of a lease, in seconds.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;
/// Maximum length of a key. The tables on disk support keys of up to 64 KiB, and the key of an
/// index row can be twice as long as the user's key.
pub const KEY_LEN_MAX_BYTES: usize = 32_000;

/// Checks a write.
///
/// # Errors
/// The rejection for the client.
pub fn validate(command: &Command) -> Result<(), Refusal> {
    match command {
        Command::Put(put) => validate_put(put),
        Command::Delete(delete) => validate_delete(delete),
        Command::Txn(txn) => validate_txn(txn),
        Command::LeaseGrant { id: LeaseId(0), .. } => Err(Refusal::LeaseNotFound),
        Command::LeaseGrant { ttl_s, .. } if *ttl_s > LEASE_TTL_MAX_S => {
            Err(Refusal::LeaseTtlTooLarge)
        }
        Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseRenew { .. }
        | Command::LeaseExpire { .. }
        | Command::Compact { .. }
        | Command::Tick
        | Command::BackupSettings(_)
        | Command::Fence { .. }
        | Command::SessionOpen
        | Command::SessionClose { .. }
        | Command::Alarm(_) => Ok(()),
        Command::Copy(copied) => copied.validate(),
        Command::Merge { step, .. } => step.validate(),
        Command::Members(command) => command.validate().map_err(Refusal::Members),
        // A name is the key of a row.
        Command::Auth(AuthCommand::UserAdd { name, .. } | AuthCommand::RoleAdd { name })
            if name.len() > KEY_LEN_MAX_BYTES =>
        {
            Err(Refusal::TooLarge)
        }
        Command::Auth(change) => change.lacks_name().map_or(Ok(()), Err),
    }
}

/// Checks a range request.
///
/// # Errors
/// The rejection for the client.
pub fn validate_range(range: &RangeRequest) -> Result<(), Refusal> {
    if range.range.key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
}

/// Checks a transaction and all nested ones.
///
/// # Errors
/// The rejection for the client.
pub fn validate_txn(txn: &TxnRequest) -> Result<(), Refusal> {
    validate_level(txn, OPERATIONS_MAX, LEVELS_MAX)?;
    footprint(&txn.success)?;
    footprint(&txn.failure)?;
    Ok(())
}

/// Whether no branch contains a write, also in nested transactions. Such a transaction needs no log
/// entry.
#[must_use]
pub fn is_read_only(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match operation {
        Operation::Range(_) => true,
        Operation::Txn(nested) => is_read_only(nested),
        Operation::Put(_) | Operation::Delete(_) => false,
    })
}

fn validate_put(put: &PutRequest) -> Result<(), Refusal> {
    if put.key.is_empty() {
        Err(Refusal::EmptyKey)
    } else if put.ignore_value && !put.value.is_empty() {
        Err(Refusal::ValueProvided)
    } else if put.ignore_lease && put.lease.is_some() {
        Err(Refusal::LeaseProvided)
    } else if put.key.len() > KEY_LEN_MAX_BYTES {
        Err(Refusal::TooLarge)
    } else {
        Ok(())
    }
}

fn validate_delete(delete: &DeleteRequest) -> Result<(), Refusal> {
    if delete.range.key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
}

/// Whether the conditions and the operations of each branch are within the limit `operations`. A
/// nested transaction can use what the outer levels left.
#[must_use]
pub fn has_at_most(txn: &TxnRequest, operations: usize) -> bool {
    let Some(left) = operations.checked_sub(width(txn)) else { return false };
    txn.success.iter().chain(&txn.failure).all(|operation| match operation {
        Operation::Txn(nested) => has_at_most(nested, left),
        Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => true,
    })
}

fn width(txn: &TxnRequest) -> usize {
    txn.compare.len().max(txn.success.len()).max(txn.failure.len())
}

/// Checks the sizes and the single operations of each level.
fn validate_level(txn: &TxnRequest, allowed: usize, levels: usize) -> Result<(), Refusal> {
    let left = allowed.checked_sub(width(txn)).ok_or(Refusal::TooManyOperations)?;
    let levels = levels.checked_sub(1).ok_or(Refusal::TooManyOperations)?;
    if txn.compare.iter().any(|compare| compare.range.key.is_empty()) {
        return Err(Refusal::EmptyKey);
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(range) => validate_range(range)?,
            Operation::Put(put) => validate_put(put)?,
            Operation::Delete(delete) => validate_delete(delete)?,
            Operation::Txn(nested) => validate_level(nested, left, levels)?,
        }
    }
    Ok(())
}

/// The keys that some operations may write.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    /// The deleted ranges by first key. They neither overlap nor touch. `None` means that a range
    /// has no end.
    deletes: BTreeMap<&'a [u8], Option<Bytes>>,
}

impl<'a> WriteSet<'a> {
    fn deletes_contain(&self, key: &[u8]) -> bool {
        let below =
            self.deletes.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        below.is_some_and(|(_, end)| end.as_ref().is_none_or(|end| *key < **end))
    }

    fn puts_lie_in(&self, from: &[u8], end: Option<&Bytes>) -> bool {
        let next = self.puts.range::<[u8], _>((Bound::Included(from), Bound::Unbounded)).next();
        next.is_some_and(|key| end.is_none_or(|end| *key < &end[..]))
    }

    /// Whether both may write the same key, except if both delete it.
    fn conflicts_with(&self, other: &WriteSet<'_>) -> bool {
        other.puts.iter().any(|key| self.puts.contains(key) || self.deletes_contain(key))
            || other.deletes.iter().any(|(from, end)| self.puts_lie_in(from, end.as_ref()))
    }

    fn add(&mut self, other: WriteSet<'a>) {
        self.puts.extend(other.puts);
        for (from, end) in other.deletes {
            self.add_delete(from, end);
        }
    }

    /// Adds a deleted range, merged with those that it touches.
    fn add_delete(&mut self, mut from: &'a [u8], mut end: Option<Bytes>) {
        while let Some((other_from, other_end)) = self.last_not_after(end.as_ref())
            && other_end.as_ref().is_none_or(|other_end| &other_end[..] >= from)
        {
            from = from.min(other_from);
            end = end.zip(other_end).map(|(end, other_end)| end.max(other_end));
            self.deletes.remove(other_from);
        }
        self.deletes.insert(from, end);
    }

    /// The last deleted range that starts at or before `end`.
    fn last_not_after(&self, end: Option<&Bytes>) -> Option<(&'a [u8], Option<Bytes>)> {
        let upto = end.map_or(Bound::Unbounded, |end| Bound::Included(&end[..]));
        self.deletes
            .range::<[u8], _>((Bound::Unbounded, upto))
            .next_back()
            .map(|(from, end)| (*from, end.clone()))
    }
}

/// The end of a deleted range. For a single key, this is the next possible key.
fn end_of(range: &KeyRange) -> Option<Bytes> {
    if range.is_open() {
        None
    } else if range.is_one_key() {
        Some([&range.key[..], &[0]].concat().into())
    } else {
        Some(range.end.clone())
    }
}

/// The keys that all `operations` together may write.
///
/// # Errors
/// [`Refusal::DuplicateKey`] if two operations may write the same key and at least one of them is a
/// put. The two branches of a nested transaction never conflict, because only one of them runs.
fn footprint(operations: &[Operation]) -> Result<WriteSet<'_>, Refusal> {
    let mut all = WriteSet::default();
    for operation in operations {
        let mut one = WriteSet::default();
        match operation {
            Operation::Range(_) => {}
            Operation::Put(put) => {
                one.puts.insert(&put.key);
            }
            Operation::Delete(delete) if delete.range.is_empty() => {}
            Operation::Delete(delete) => one.add_delete(&delete.range.key, end_of(&delete.range)),
            Operation::Txn(nested) => {
                one = footprint(&nested.success)?;
                one.add(footprint(&nested.failure)?);
            }
        }
        if all.conflicts_with(&one) {
            return Err(Refusal::DuplicateKey);
        }
        all.add(one);
    }
    Ok(all)
}
