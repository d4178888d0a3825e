//! Limits the size of a store.
//!
//! **Problem:** if a quota limits the size of the files, an operator must compact and defragment a
//! full store before it accepts writes again.
//!
//! **Idea:** this quota counts the keys, their history and the leases, so a compaction is enough. A
//! write that would exceed the quota is rejected. An alarm then makes all members reject such
//! writes. The leader ends the alarm when the store is smaller than 95 % of the quota.
//!
//! The quota can be a setting of a member, and each replica deletes old history at its own pace. So
//! a write carries a [ceiling](Quota::ceiling) for a size that all replicas agree on, and
//! concurrent writes cannot exceed it together.
//!
//! **Source:** etcd defines which commands count as growth, and their sizes.

use crate::requests::alarm::{Alarm, AlarmCommand, AlarmKind, RaisedBy};
use crate::requests::request::{Command, KeyRange, Operation, PutRequest, Refusal, TxnRequest};
use crate::tables::meta::Meta;
use crate::tables::state::ReadRevision;
use crate::view::View;
use quorate_table::TableError;
use quorate_types::NodeId;

/// The size of a pair without its key and value.
const PAIR_LEN_BYTES: u64 = 256;
const LEASE_LEN_BYTES: u64 = 64;

/// The maximum growth of the store by `command`, in bytes; 0 if it cannot grow. For a transaction,
/// the larger branch counts.
#[must_use]
pub fn growth_len_bytes(command: &Command) -> u64 {
    match command {
        Command::Put(put) => put_len_bytes(put),
        Command::Txn(txn) => txn_len_bytes(txn),
        Command::Copy(copied) => copied
            .pairs
            .iter()
            .map(|pair| PAIR_LEN_BYTES + (pair.key.len() + pair.value.len()) as u64)
            .sum(),
        Command::LeaseGrant { .. } => LEASE_LEN_BYTES,
        _ => 0,
    }
}

fn put_len_bytes(put: &PutRequest) -> u64 {
    PAIR_LEN_BYTES + (put.key.len() + put.value.len()) as u64
}

fn txn_len_bytes(txn: &TxnRequest) -> u64 {
    let of_branch = |operations: &[Operation]| {
        operations.iter().fold(0, |sum: u64, operation| {
            sum.saturating_add(match operation {
                Operation::Put(put) => put_len_bytes(put),
                Operation::Txn(nested) => txn_len_bytes(nested),
                Operation::Range(_) | Operation::Delete(_) => 0,
            })
        })
    };
    of_branch(&txn.success).max(of_branch(&txn.failure))
}

/// The size of the keys and values that `command` deletes from the state in `view`. `None` if it is
/// more than `limit_len_bytes`. Reads only until that limit.
///
/// # Errors
/// The tables failed.
pub fn deleted_len_bytes(
    view: &View,
    command: &Command,
    limit_len_bytes: u64,
) -> Result<Option<u64>, TableError> {
    let state = view.state();
    let mut len_bytes = 0;
    for range in deleted_ranges(view, command)? {
        for pair in state.pairs(&range, ReadRevision::Now)? {
            let pair = pair?;
            len_bytes += (pair.key.len() + pair.value.len()) as u64;
            if len_bytes > limit_len_bytes {
                return Ok(None);
            }
        }
    }
    Ok(Some(len_bytes))
}

/// The ranges that `command` may delete, in both branches.
fn deleted_ranges(view: &View, command: &Command) -> Result<Vec<KeyRange>, TableError> {
    fn of_txn(txn: &TxnRequest, ranges: &mut Vec<KeyRange>) {
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                Operation::Delete(delete) => ranges.push(delete.range.clone()),
                Operation::Txn(nested) => of_txn(nested, ranges),
                Operation::Put(_) | Operation::Range(_) => {}
            }
        }
    }
    let mut ranges = Vec::new();
    match command {
        Command::Delete(delete) => ranges.push(delete.range.clone()),
        Command::Txn(txn) => of_txn(txn, &mut ranges),
        Command::LeaseRevoke { id } => {
            let keys = view.lease(*id, true, 0)?.map(|lease| lease.keys).unwrap_or_default();
            ranges.extend(keys.into_iter().map(KeyRange::one));
        }
        _ => {}
    }
    Ok(ranges)
}

/// What the quota would count if no history had ever been deleted.
pub(crate) fn gross_len_bytes(meta: &Meta, leases: usize) -> u64 {
    meta.live_len_bytes + meta.recorded_len_bytes + LEASE_LEN_BYTES * leases as u64
}

impl View {
    /// The size that the quota counts: keys, history and leases.
    #[must_use]
    pub fn used_len_bytes(&self) -> u64 {
        gross_len_bytes(&self.meta, self.indexes.leases.len())
            .saturating_sub(self.meta.purged_len_bytes)
    }
}

/// The maximum size of [a store](View::used_len_bytes); 0 means no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Quota {
    pub len_bytes: u64,
}

impl Quota {
    /// Whether the store is smaller than 95 % of the quota.
    fn has_capacity(self, view: &View) -> bool {
        self.len_bytes == 0 || view.used_len_bytes() < self.len_bytes - self.len_bytes / 20
    }

    /// The value for [`Envelope::ceiling`](crate::Envelope::ceiling). An older `view` gives a lower
    /// one.
    #[must_use]
    pub fn ceiling(self, view: &View) -> Option<u64> {
        (self.len_bytes > 0).then(|| self.len_bytes.saturating_add(view.meta.purged_len_bytes))
    }

    /// Checks `command` against the alarms and the quota in `view` before it is proposed.
    ///
    /// # Errors
    /// [`Refusal::NoSpace`] or [`Refusal::Corrupt`].
    pub fn admit(self, view: &View, command: &Command) -> Result<(), Refusal> {
        view.indexes.alarms.admit(command)?;
        if self.len_bytes == 0 {
            return Ok(());
        }
        let growth = growth_len_bytes(command);
        if growth > 0 && view.used_len_bytes().saturating_add(growth) >= self.len_bytes {
            return Err(Refusal::NoSpace);
        }
        Ok(())
    }

    /// The alarm that `member` must raise after it rejected a write for lack of space. `None` if
    /// there is one already, or if the store is still below 95 % of the quota, because then the
    /// alarm would end at once.
    #[must_use]
    pub fn alarm_after_refusal(self, view: &View, member: NodeId) -> Option<Command> {
        let is_full = !self.has_capacity(view) && !view.has_alarm(AlarmKind::NoSpace);
        is_full.then(|| raise(member))
    }

    /// The command that the leader `member` must propose for the state in `view`. This is an alarm
    /// if writes in progress have filled the store, or the end of an alarm.
    #[must_use]
    pub fn due_command(self, view: &View, member: NodeId) -> Option<Command> {
        if view.indexes.alarms.has_system_no_space() && self.has_capacity(view) {
            return Some(Command::Alarm(AlarmCommand::Clear));
        }
        let is_full = self.len_bytes > 0 && view.used_len_bytes() >= self.len_bytes;
        (is_full && !view.has_alarm(AlarmKind::NoSpace)).then(|| raise(member))
    }
}

fn raise(member: NodeId) -> Command {
    let alarm = Alarm { kind: AlarmKind::NoSpace, member };
    Command::Alarm(AlarmCommand::Raise { alarm, by: RaisedBy::System })
}
