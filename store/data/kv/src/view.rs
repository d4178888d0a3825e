//! Committed states that any thread can read for any length of time.

use crate::auth::{Auth, By, Scope};
use crate::operations::envelope::SessionWrite;
use crate::operations::measure::Measure;
use crate::operations::meter::{Cost, Meter, PAIR_LEN_BYTES};
use crate::operations::range;
use crate::operations::txn;
use crate::requests::alarm::{Alarm, AlarmKind};
use crate::requests::request::{
    Command, KeyRange, KeyValue, LeaseStatus, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use crate::requests::validate::{is_read_only, validate_range, validate_txn};
use crate::rights::Need;
use crate::tables::alarm_rows::Alarms;
use crate::tables::count_cache::CountCache;
use crate::tables::count_tree::CountTree;
use crate::tables::lease::{self, LeaseIndex};
use crate::tables::meta::Meta;
use crate::tables::revision_times::RevisionTimes;
use crate::tables::row;
use crate::tables::session_rows;
use crate::tables::state::{ReadError, StoreState};
use crate::tables::store::Store;
use quorate_membership::ClusterMetadata;
use quorate_table::{Snapshot, TableError};
use quorate_types::{Bytes, LeaseId, LogIndex, Revision, StateHash, Term};
use std::fmt;
use std::sync::Arc;

/// A committed state. Immutable; creating one costs O(1).
pub struct View {
    pub(crate) rows: Arc<dyn Snapshot>,
    pub(crate) counts: CountTree,
    pub(crate) indexes: Indexes,
    pub(crate) meta: Meta,
    state_hash: StateHash,
    configuration: Bytes,
    len_bytes: u64,
}

/// The replicated state that is kept in memory as well as in rows. A copy costs O(1).
#[derive(Clone)]
pub(crate) struct Indexes {
    pub(crate) leases: LeaseIndex,
    pub(crate) alarms: Alarms,
    pub(crate) members: Arc<ClusterMetadata>,
    pub(crate) auth: Auth,
    pub(crate) revision_times: RevisionTimes,
    /// Not replicated, and not in rows.
    pub(crate) count_cache: CountCache,
    pub(crate) awaits_floor: bool,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("meta", &self.meta).finish_non_exhaustive()
    }
}

impl View {
    /// The state of `store` directly after a commit, with what is kept in memory beside it.
    pub(crate) fn new(store: &Store, indexes: Indexes, configuration: Bytes) -> Self {
        let rows = &store.rows;
        let meta = store.meta;
        let counts = store.counts().clone();
        let state_hash = rows.hash();
        let len_bytes = rows.len_bytes();
        let rows = rows.snapshot();
        View { rows, counts, indexes, meta, state_hash, configuration, len_bytes }
    }

    #[must_use]
    pub fn rows(&self) -> &Arc<dyn Snapshot> {
        &self.rows
    }

    pub(crate) fn meta(&self) -> &Meta {
        &self.meta
    }

    pub(crate) fn state(&self) -> StoreState<'_> {
        StoreState {
            rows: &*self.rows,
            counts: &self.counts,
            revision: self.meta.revision,
            compacted: self.meta.compacted,
            count_cache: Some(&self.indexes.count_cache),
            charge: None,
        }
    }

    /// Whether the response to this numbered write is stored. Then no later state executes the
    /// write.
    ///
    /// # Errors
    /// If the tables failed.
    pub fn has_response(&self, write: SessionWrite) -> Result<bool, TableError> {
        let key = session_rows::response_key(write.session, write.sequence);
        Ok(self.rows.get(row::SESSIONS, &key)?.is_some())
    }

    /// Executes a range request.
    ///
    /// # Errors
    /// [`ReadError`] if the key is empty, if the revision is in the future or compacted, or if the
    /// tables failed.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, ReadError> {
        self.range_within(request, Cost::ANY)
    }

    /// Like [`View::range`], but stops as soon as it needs more than `budget`.
    ///
    /// # Errors
    /// Also [`crate::Refusal::NeedsLargerBudget`].
    pub fn range_within(
        &self,
        request: &RangeRequest,
        budget: Cost,
    ) -> Result<RangeResponse, ReadError> {
        validate_range(request)?;
        let meter = Meter::new(budget);
        meter.read(&self.state(), |state| {
            Ok(range::range(state, request, state.at(request.revision, false)?, &meter)?)
        })
    }

    /// The maximum cost of [`View::range`]. Keeps no pairs, and stops above `limit`.
    ///
    /// # Errors
    /// Like [`View::range_within`].
    pub fn range_cost(&self, request: &RangeRequest, limit: Cost) -> Result<Cost, ReadError> {
        validate_range(request)?;
        let meter = Meter::new(limit);
        meter.read(&self.state(), |state| {
            Ok(Measure::new(state, &meter).range(request, state.at(request.revision, false)?)?)
        })?;
        Ok(meter.used())
    }

    /// The maximum cost of a valid command in this state. A transaction can also be read-only.
    /// Keeps no pairs, and stops above `limit`.
    ///
    /// # Errors
    /// [`ReadError`] if it would be rejected, also for its cost, or if the tables failed.
    pub fn cost(&self, command: &Command, limit: Cost) -> Result<Cost, ReadError> {
        let is_read = matches!(command, Command::Txn(txn) if is_read_only(txn));
        let meter = if is_read { Meter::new(limit) } else { Meter::of_entry(limit) };
        meter.read(&self.state(), |state| {
            let mut measure = Measure::new(state, &meter);
            match command {
                Command::Put(put) => drop(measure.put(put)?),
                Command::Delete(delete) => measure.delete(delete)?,
                Command::Txn(txn) => {
                    txn::plan(state, txn, &meter)?.measure(state, &mut measure, false)?;
                }
                Command::LeaseRevoke { id } => measure.revoke(*id)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(meter.used())
    }

    /// All pairs at `revision`, sorted by key. Needs limited memory.
    ///
    /// # Errors
    /// [`ReadError`] if the revision is in the future or compacted, or if the tables failed.
    pub fn pairs_at(
        &self,
        revision: Revision,
    ) -> Result<impl Iterator<Item = Result<KeyValue, TableError>> + '_, ReadError> {
        let state = self.state();
        let at = state.at(revision.0, false)?;
        let all = KeyRange { key: Bytes::from_static(&[0]), end: Bytes::from_static(&[0]) };
        Ok(state.pairs(&all, at)?)
    }

    /// Executes a read-only transaction, if it needs no more than `budget`.
    ///
    /// # Errors
    /// [`ReadError`] if [`crate::validate_txn`] rejects it, if a revision is in the future or
    /// compacted, if it costs too much, or if the tables failed.
    ///
    /// # Panics
    /// If `request` is not [`is_read_only`].
    pub fn read_txn(&self, request: &TxnRequest, budget: Cost) -> Result<TxnResponse, ReadError> {
        assert!(is_read_only(request), "a transaction that writes goes through the log");
        validate_txn(request)?;
        let meter = Meter::new(budget);
        meter.read(&self.state(), |state| {
            Ok(txn::read(state, &txn::plan(state, request, &meter)?, &meter)?)
        })
    }

    /// The list of members. Empty until the initial members are recorded, and always empty outside
    /// the default keyspace.
    #[must_use]
    pub fn members(&self) -> &Arc<ClusterMetadata> {
        &self.indexes.members
    }

    #[must_use]
    pub fn revision(&self) -> Revision {
        self.meta.revision
    }

    /// The oldest readable revision; 0 if there was no compaction.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        self.meta.compacted
    }

    /// This replica has deleted the history before this revision. It follows [`View::compacted`] in
    /// the background.
    #[must_use]
    pub fn purged(&self) -> Revision {
        self.meta.purged
    }

    /// The last applied entry, and its term.
    #[must_use]
    pub fn applied(&self) -> (LogIndex, Term) {
        (self.meta.applied, self.meta.term)
    }

    /// The hash of all replicated data. Equal on all replicas with the same applied index.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        self.state_hash
    }

    /// The log time of the last applied entry, in nanoseconds.
    #[must_use]
    pub fn log_time_ns(&self) -> u64 {
        self.meta.log_time_ns
    }

    /// A revision that the store had reached at this log time, if one is known. It can be older
    /// than the time by a second, or by a quarter of its age.
    #[must_use]
    pub fn revision_at(&self, log_time_ns: u64) -> Option<Revision> {
        self.indexes.revision_times.revision_at(log_time_ns)
    }

    /// The stored configuration of the group; empty if there is none.
    #[must_use]
    pub fn configuration(&self) -> &Bytes {
        &self.configuration
    }

    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.counts.keys()
    }

    /// The size of the tables in their storage, as of a recent commit. Never 0.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// The size of all keys and their current values, without history.
    #[must_use]
    pub fn live_len_bytes(&self) -> u64 {
        self.meta.live_len_bytes
    }

    /// The size of the history. It decreases shortly after a compaction.
    #[must_use]
    pub fn history_len_bytes(&self) -> u64 {
        self.meta.recorded_len_bytes.saturating_sub(self.meta.purged_len_bytes)
    }

    /// The active alarms, sorted by kind and member.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        self.indexes.alarms.iter().map(|(alarm, _)| alarm).collect()
    }

    /// Whether any member has an active alarm of this kind.
    #[must_use]
    pub fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.indexes.alarms.has(kind)
    }

    /// Users and roles, and whether access control is enabled.
    #[must_use]
    pub fn auth(&self) -> &Auth {
        &self.indexes.auth
    }

    /// Checks whether `by` has all permissions in `needs`.
    ///
    /// # Errors
    /// [`ReadError`] if a permission is missing or if the tables failed.
    pub fn permit(&self, by: Option<&By>, needs: &[Need<'_>]) -> Result<(), ReadError> {
        self.permit_with(self.auth(), by, Scope::DEFAULT, needs)
    }

    /// Like [`View::permit`], for a keyspace whose users are in another one. This view has its
    /// leases.
    ///
    /// # Errors
    /// Like [`View::permit`].
    pub fn permit_with(
        &self,
        auth: &Auth,
        by: Option<&By>,
        scope: Scope<'_>,
        needs: &[Need<'_>],
    ) -> Result<(), ReadError> {
        auth.decide(by, scope, needs, &|id, check| Ok(lease::all_keys(&*self.rows, id, check)?))
    }

    /// The lease `id` at the log time `now_ns`; `None` if it does not exist. `with_keys` includes
    /// its keys.
    ///
    /// # Errors
    /// [`TableError`] if the tables failed.
    pub fn lease(
        &self,
        id: LeaseId,
        with_keys: bool,
        now_ns: u64,
    ) -> Result<Option<LeaseStatus>, TableError> {
        let Some(lease) = lease::find(&*self.rows, id)? else { return Ok(None) };
        let keys = if with_keys {
            lease::keys(&*self.rows, id).collect::<Result<_, _>>()?
        } else {
            Vec::new()
        };
        let remaining_ttl_s = lease::remaining_s(lease.expiry_ns, now_ns);
        Ok(Some(LeaseStatus { id, granted_ttl_s: lease.ttl_s, remaining_ttl_s, keys }))
    }

    /// The cost of the keys of the lease `id` in a response. Stops above `limit`.
    ///
    /// # Errors
    /// [`crate::Refusal::NeedsLargerBudget`], or if the tables failed.
    pub fn lease_keys_cost(&self, id: LeaseId, limit: Cost) -> Result<Cost, ReadError> {
        let meter = Meter::new(limit);
        meter.read(&self.state(), |state| {
            Ok(lease::keys(state.rows, id)
                .try_for_each(|key| meter.respond(PAIR_LEN_BYTES + key?.len() as u64))?)
        })?;
        Ok(meter.used())
    }

    /// The first `limit` keys of the lease `id`, in order.
    ///
    /// # Errors
    /// [`TableError`] if the tables failed.
    pub fn lease_keys(&self, id: LeaseId, limit: usize) -> Result<Vec<Bytes>, TableError> {
        lease::keys(&*self.rows, id).take(limit).collect()
    }

    #[must_use]
    pub fn lease_count(&self) -> usize {
        self.indexes.leases.len()
    }

    /// All leases, sorted by expiry.
    #[must_use]
    pub fn leases(&self) -> Vec<LeaseId> {
        self.indexes.leases.iter().map(|(_, id, _)| id).collect()
    }

    /// Up to `limit` leases that have expired at the log time `now_ns`, each with its renewal
    /// number. This is the content of [`crate::Command::LeaseExpire`].
    #[must_use]
    pub fn due_leases(&self, now_ns: u64, limit: usize) -> Vec<(LeaseId, u64)> {
        let due = self.indexes.leases.iter().take_while(|(expiry_ns, ..)| *expiry_ns <= now_ns);
        due.take(limit).map(|(_, id, renewal)| (id, renewal)).collect()
    }

    /// The log time at which the next lease expires; `None` if there are no leases.
    #[must_use]
    pub fn next_lease_expiry(&self) -> Option<u64> {
        self.indexes.leases.iter().next().map(|(expiry_ns, ..)| expiry_ns)
    }
}
