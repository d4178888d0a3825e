//! Lets a job write loaded keys into a keyspace that serves clients: an undo, missing keys, or an
//! import.
//!
//! **Problem:** such a job takes many entries. Clients write between them, and its entries can be
//! late or repeated.
//!
//! **Idea:** the store knows which job is merging, and how far it is. It decides about each key
//! when it applies the entry. Until the end, it *holds* the keys of an undo: clients can read them,
//! but not write them.
//!
//! **Invariant:** an undo changes no lease, and no key that has one. After its end, a job changes
//! nothing.
//!
//! Source: ADR 51.

use crate::requests::request::{
    Command, KeyRange, MergeStep, Operation, Outcome, PutRequest, Refusal, TxnRequest,
};
use crate::requests::validate::KEY_LEN_MAX_BYTES;
use crate::tables::lease::{self, LeaseIndex};
use crate::tables::row;
use crate::tables::state::{ReadError, StoreState};
use crate::tables::store::Store;
use crate::view::View;
use quorate_membership::{KeyChanges, Merge, MergeMode, Selection};
use quorate_table::{Read, TableError};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, LeaseId, Revision, layout};

const MERGE_KEY: &[u8] = b"merge";
/// An imported lease lasts this much longer at first, so that its client has time to move.
const LEASE_GRACE_S: i64 = 60;

/// The last merge of a keyspace.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct MergeState {
    /// The id of its job; 0 if there was none.
    pub job: u64,
    /// `None` after its end.
    pub running: Option<Merge>,
    /// Whether it has ended without a change: by [`MergeStep::Refuse`], or because it is an import
    /// and the keyspace was not empty.
    pub is_refused: bool,
    /// Whether it has written some of its keys, but not all of them.
    pub is_partial: bool,
    /// The revision at its beginning.
    pub unchanged: Revision,
    /// The highest key of its writes, and the revision after that write.
    pub last_key: Bytes,
    pub revision: Revision,
    pub changes: KeyChanges,
}

layout! {
    struct MergeState {
        job, running, is_refused, is_partial, unchanged, last_key, revision, changes
    }
}

impl View {
    /// # Errors
    /// [`TableError`].
    pub fn merge_state(&self) -> Result<MergeState, TableError> {
        MergeState::open(&*self.rows)
    }
}

impl MergeStep {
    pub(crate) fn validate(&self) -> Result<(), Refusal> {
        match self {
            MergeStep::Begin(_) | MergeStep::End | MergeStep::Refuse => Ok(()),
            MergeStep::Copy(copied) => copied.validate(),
            MergeStep::Write { changes, .. } => {
                let are_keys =
                    changes.iter().all(|(key, _)| (1..=KEY_LEN_MAX_BYTES).contains(&key.len()));
                let is_ordered = changes.is_sorted_by(|(left, _), (right, _)| left < right);
                if are_keys && is_ordered { Ok(()) } else { Err(Refusal::EmptyKey) }
            }
        }
    }
}

impl MergeState {
    pub(crate) fn open(rows: &dyn Read) -> Result<MergeState, TableError> {
        let state = rows.get(row::META, MERGE_KEY)?.map(decode_whole).transpose();
        state.map(Option::unwrap_or_default).map_err(|_| row::corrupt("meta row", MERGE_KEY))
    }

    pub(crate) fn apply(
        &mut self,
        store: &mut Store,
        leases: &mut LeaseIndex,
        job: u64,
        step: &MergeStep,
    ) -> Result<Outcome, ReadError> {
        let mode = self.running.as_ref().filter(|_| job == self.job).map(|merge| merge.mode);
        match (step, mode) {
            (MergeStep::Begin(merge), _) if job > self.job => {
                let is_empty = store.counts().keys() == 0 && leases.len() == 0;
                let is_refused = merge.mode == MergeMode::Import && !is_empty;
                let running = (!is_refused).then(|| merge.clone());
                *self = MergeState {
                    job,
                    running,
                    is_refused,
                    unchanged: store.meta.revision,
                    ..MergeState::default()
                };
            }
            (MergeStep::Write { changes, is_last }, Some(mode)) => {
                let before = self.changes;
                self.write(store, mode, changes)?;
                // A late copy of an earlier write changes nothing.
                self.is_partial = !is_last && (self.is_partial || self.changes != before);
            }
            (MergeStep::Copy(copied), Some(MergeMode::Import)) => {
                copied.apply(store, leases)?;
                self.changes.created = store.counts().keys();
                self.is_partial = true;
            }
            (MergeStep::End, Some(mode)) => {
                if mode == MergeMode::Import {
                    start_leases(store, leases)?;
                }
                self.running = None;
                self.is_partial = false;
            }
            (MergeStep::Refuse, Some(_)) if self.changes == KeyChanges::default() => {
                self.running = None;
                self.is_refused = true;
            }
            _ => return Ok(Outcome::Done),
        }
        store.rows.put_unhashed(row::META, Bytes::from_static(MERGE_KEY), self.encoded().into());
        Ok(Outcome::Done)
    }

    fn write(
        &mut self,
        store: &mut Store,
        mode: MergeMode,
        changes: &[(Bytes, Option<Bytes>)],
    ) -> Result<(), TableError> {
        let mut writing = store.begin();
        for (key, wanted) in changes {
            let present = store.read(store.meta.revision, |state| state.get(key))?;
            let pair = present.as_ref().map(|stored| &stored.pair);
            let may_change = match mode {
                // A client may have consumed a key that an earlier copy of this entry has created.
                MergeMode::Missing => pair.is_none() && *key > self.last_key,
                MergeMode::Undo | MergeMode::Import => pair.is_none_or(|pair| pair.lease.is_none()),
            };
            if !may_change || pair.map(|pair| &pair.value) == wanted.as_ref() {
                continue;
            }
            self.changes.count(pair.is_some(), wanted.is_some());
            if let Some(value) = wanted {
                store.stage_put(&mut writing, key, value.clone(), None, present)?;
            } else if let Some(present) = &present {
                store.stage_delete(&mut writing, present);
            }
        }
        store.end(&writing);
        if let Some((last, _)) = changes.last().filter(|(last, _)| *last > self.last_key) {
            // A copy, because the key shares its memory with the whole entry.
            self.last_key = Bytes::copy_from_slice(last);
            self.revision = store.meta.revision;
        }
        Ok(())
    }

    /// Refuses the writes of clients to keys that are held.
    pub(crate) fn admit(&self, store: &Store, command: &Command) -> Result<(), ReadError> {
        let Some(Merge { mode, selection }) = &self.running else { return Ok(()) };
        let is_held = match mode {
            MergeMode::Missing => false,
            MergeMode::Import => command.changes_data(),
            MergeMode::Undo => {
                store.read(store.meta.revision, |state| Hold { selection, state }.stops(command))?
            }
        };
        if is_held { Err(Refusal::Held.into()) } else { Ok(()) }
    }
}

/// From now on, the imported leases expire unless they are renewed.
fn start_leases(store: &mut Store, leases: &mut LeaseIndex) -> Result<(), TableError> {
    let ids: Vec<LeaseId> = leases.iter().map(|(_, id, _)| id).collect();
    for id in ids {
        let ttl_s =
            lease::find(&store.rows.read(), id)?.expect("the index lists stored leases").ttl_s;
        leases.replace(store, id, ttl_s, ttl_s + LEASE_GRACE_S)?;
    }
    Ok(())
}

/// Decides which writes wait for an undo. Those of keys with a lease do not, so locks and elections
/// continue.
struct Hold<'a, 'b> {
    selection: &'a Selection,
    state: &'a StoreState<'b>,
}

impl Hold<'_, '_> {
    fn stops(&self, command: &Command) -> Result<bool, TableError> {
        match command {
            Command::Put(put) => self.stops_put(put),
            Command::Delete(delete) => self.stops_delete(&delete.range),
            Command::Txn(txn) => self.stops_txn(txn),
            _ => Ok(false),
        }
    }

    fn stops_txn(&self, txn: &TxnRequest) -> Result<bool, TableError> {
        for operation in txn.success.iter().chain(&txn.failure) {
            let is_stopped = match operation {
                Operation::Range(_) => false,
                Operation::Put(put) => self.stops_put(put)?,
                Operation::Delete(delete) => self.stops_delete(&delete.range)?,
                Operation::Txn(nested) => self.stops_txn(nested)?,
            };
            if is_stopped {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_lease(&self, key: &Bytes) -> Result<bool, TableError> {
        Ok(self.state.get(key)?.is_some_and(|stored| stored.pair.lease.is_some()))
    }

    fn stops_put(&self, put: &PutRequest) -> Result<bool, TableError> {
        let gets_lease = put.lease.is_some() || put.ignore_lease && self.has_lease(&put.key)?;
        Ok(self.selection.contains(&put.key) && !gets_lease)
    }

    fn stops_delete(&self, range: &KeyRange) -> Result<bool, TableError> {
        if range.is_one_key() {
            return Ok(self.selection.contains(&range.key) && !self.has_lease(&range.key)?);
        }
        let is_inside = |prefix: &Bytes| {
            let outer = KeyRange::prefix(prefix);
            outer.contains(&range.key)
                && (outer.is_open() || !range.is_open() && range.end <= outer.end)
        };
        let overlaps =
            self.selection.skip_to(range.key.clone()).is_some_and(|first| range.contains(&first));
        Ok(overlaps && !self.selection.excluded.iter().any(is_inside))
    }
}
