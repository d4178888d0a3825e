//! The state machine: how it is opened, how it applies each command, and how it is committed.
//!
//! Each handler first does all checks that can reject the command, and then makes its changes. A
//! handler returns [`ReadError`] only from these checks or if the tables failed. A failure of the
//! tables stops the machine, so no command is ever half done.

use crate::auth::Auth;
use crate::maintenance::merge::MergeState;
use crate::maintenance::quota::{gross_len_bytes, growth_len_bytes};
use crate::maintenance::revision_floor;
use crate::operations::auth_apply::{AuthChange, authorize};
use crate::operations::envelope::Envelope;
use crate::operations::fence::Fence;
use crate::operations::meter::{Cost, Meter};
use crate::operations::session::{self, Admission};
use crate::operations::txn_apply::Execution;
use crate::requests::event::Event;
use crate::requests::request::{Command, Outcome, Refusal};
use crate::requests::validate::validate;
use crate::tables::alarm_rows::Alarms;
use crate::tables::count_cache::CountCache;
use crate::tables::lease::LeaseIndex;
use crate::tables::members;
use crate::tables::meta::BACKUP_KEY;
use crate::tables::meta::{self, FORMAT, MetaError};
use crate::tables::revision_times::{REVISION_TIMES_KEY, RevisionTimes};
use crate::tables::row;
use crate::tables::session_rows::{SESSIONS_MAX, SessionIndex};
use crate::tables::state::ReadError;
use crate::tables::store::Store;
use crate::view::{Indexes, View};
use quorate_table::{Persist, Read, TableError, Tables};
use quorate_types::{Bytes, LeaseId, LogIndex, Revision, StateHash, Term, bug};
use std::fmt;
use std::sync::Arc;

/// Settings that must be equal on all replicas of a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KvOptions {
    /// Minimum time to live of a lease, in seconds. A shorter grant is raised to it.
    pub lease_ttl_min_s: i64,
    /// Maximum number of write sessions, at least 1. A new session replaces the one that was idle
    /// for the longest time.
    pub sessions_max: usize,
}

impl Default for KvOptions {
    fn default() -> Self {
        KvOptions { lease_ttl_min_s: 2, sessions_max: SESSIONS_MAX }
    }
}

/// Why tables cannot be opened as a machine.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another version wrote the tables in a format that this one cannot read.
    #[error(
        "the key-value tables have format {found}, but this version reads only format {FORMAT}"
    )]
    UnknownFormat { found: u8 },
    /// The tables failed or are damaged.
    #[error("{0}")]
    Tables(#[from] TableError),
}

impl From<MetaError> for OpenError {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::Format(found) => OpenError::UnknownFormat { found },
            MetaError::Tables(source) => OpenError::Tables(source),
        }
    }
}

/// The result of one entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// The response to the client.
    pub outcome: Result<Outcome, Refusal>,
    /// The revision of the store after the entry.
    pub revision: Revision,
}

#[derive(Clone, Debug)]
pub struct Committed {
    pub view: Arc<View>,
    /// The changes since the last commit, in order.
    pub events: Vec<Event>,
    /// About the number of rows that the entries since the last commit have read.
    pub steps: u64,
}

/// The key-value state machine. After any [`TableError`], it must be dropped. Everything that it
/// committed before is consistent.
pub struct Kv {
    pub(crate) store: Store,
    options: KvOptions,
    indexes: Indexes,
    sessions: SessionIndex,
    fence: Fence,
    merge: MergeState,
    configuration: Bytes,
    view: Arc<View>,
    /// The [steps](Cost::steps) of the entries since the last commit.
    pending_steps: u64,
}

impl fmt::Debug for Kv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kv").field("meta", &self.store.meta).finish_non_exhaustive()
    }
}

impl Kv {
    /// Opens the machine in `tables`, or an empty one.
    ///
    /// # Errors
    /// [`OpenError`]; nothing was changed.
    pub fn open(tables: Box<dyn Tables>) -> Result<Self, OpenError> {
        Kv::open_with(tables, KvOptions::default())
    }

    /// Like [`Kv::open`], with options.
    ///
    /// # Errors
    /// [`OpenError`]; nothing was changed.
    pub fn open_with(tables: Box<dyn Tables>, options: KvOptions) -> Result<Self, OpenError> {
        let store = Store::open(tables)?;
        let rows = store.rows.committed();
        let leases = LeaseIndex::open(rows)?;
        let sessions = SessionIndex::open(rows)?;
        let fence = Fence::open(rows)?;
        let merge = MergeState::open(rows)?;
        let awaits_floor = revision_floor::is_awaited(rows)?;
        let alarms = Alarms::open(rows)?;
        let members = members::open(rows)?;
        let auth = Auth::open(rows)?;
        let revision_times = RevisionTimes::open(rows)?;

        let count_cache = CountCache::default();
        let indexes =
            Indexes { leases, alarms, members, auth, revision_times, count_cache, awaits_floor };
        let configuration = meta::configuration(rows)?;
        let view = Arc::new(View::new(&store, indexes.clone(), configuration.clone()));
        let pending_steps = 0;
        Ok(Kv {
            store,
            options,
            indexes,
            sessions,
            fence,
            merge,
            configuration,
            view,
            pending_steps,
        })
    }

    /// Applies the log entry at `index`. Later entries see its changes at once, readers after
    /// [`Kv::commit`]. Without an envelope (the first entry of a leader, or a configuration), only
    /// the applied index changes. A rejected command changes only the applied index and the log
    /// time.
    ///
    /// # Errors
    /// [`TableError`]; the machine must be dropped.
    ///
    /// # Panics
    /// If `index` does not follow the last applied one, or `term` is lower than the last one.
    pub fn apply(
        &mut self,
        index: LogIndex,
        term: Term,
        envelope: Option<&Envelope>,
    ) -> Result<Applied, TableError> {
        self.apply_for(true, index, term, envelope)
    }

    /// Like [`Kv::apply`]. Unless a client of this node waits for the entry, its ranges are not
    /// read, and its outcome can be [`Outcome::Done`]. The state is the same in both cases.
    ///
    /// # Errors
    /// [`TableError`]; the machine must be dropped.
    ///
    /// # Panics
    /// Like [`Kv::apply`].
    pub fn apply_for(
        &mut self,
        is_awaited: bool,
        index: LogIndex,
        term: Term,
        envelope: Option<&Envelope>,
    ) -> Result<Applied, TableError> {
        let meta = &mut self.store.meta;
        bug!(APPLY_TWICE_AFTER_RESTART, (meta.applied, meta.term) = (index.previous(), term));
        assert_eq!(index, meta.applied.next(), "entries are applied one after the other");
        assert!(term >= meta.term, "terms never decrease along a log");

        meta.applied = index;
        meta.term = term;
        let Some(envelope) = envelope else {
            return Ok(Applied { outcome: Ok(Outcome::Done), revision: meta.revision });
        };

        let before_ns = meta.log_time_ns;
        let revision_before = meta.revision;
        // Log time never decreases, even if the entry carries an earlier time.
        meta.log_time_ns = meta.log_time_ns.max(envelope.log_time_ns);
        if let Some(revision_times) =
            self.indexes.revision_times.advance(before_ns, revision_before, meta.log_time_ns)
        {
            self.store.rows.put_unhashed(
                row::META,
                Bytes::from_static(REVISION_TIMES_KEY),
                revision_times,
            );
        }

        // The first write to a restored store raises its revision to the wall clock.
        if self.indexes.awaits_floor
            && let Some(unix_ms) = envelope.unix_ms
        {
            self.indexes.awaits_floor = false;
            revision_floor::set(&mut self.store, unix_ms);
        }

        let meter = Meter::of_entry(envelope.budget.unwrap_or(Cost::ANY));
        let execution = Execution { meter, is_awaited, is_in_session: envelope.session.is_some() };
        let applied = self.apply_envelope(envelope, &execution);
        self.pending_steps += execution.meter.used().steps;
        match applied {
            Ok((outcome, revision)) => Ok(Applied { outcome: Ok(outcome), revision }),
            // A refusal is the same on all replicas, so it is the result of the entry.
            Err(ReadError::Refused(refusal)) => {
                Ok(Applied { outcome: Err(refusal), revision: self.revision() })
            }
            Err(ReadError::Tables(error)) => Err(error),
        }
    }

    /// Checks permissions and executes the command. Also returns the revision for the response.
    fn apply_envelope(
        &mut self,
        envelope: &Envelope,
        execution: &Execution,
    ) -> Result<(Outcome, Revision), ReadError> {
        let user = authorize(&self.indexes.auth, &self.store.rows, envelope)?;

        let Some(write) = envelope.session else {
            return Ok((self.apply_command(envelope, user, execution)?, self.revision()));
        };

        // A session executes each write once, and responds to a repetition from its record.
        match session::admit(&self.store, write, &envelope.command, user)? {
            Admission::Repeated(outcome, revision) => Ok((outcome, revision)),
            Admission::New(session) => {
                let outcome = self.apply_command(envelope, user, execution)?;
                // Of a large response, the session remembers only that the write was done.
                let kept = if execution.may_be_kept() { &outcome } else { &Outcome::DoneBefore };
                self.sessions.record(&mut self.store, write, &session, kept)?;
                Ok((outcome, self.revision()))
            }
        }
    }

    fn apply_command(
        &mut self,
        envelope: &Envelope,
        user: &str,
        execution: &Execution,
    ) -> Result<Outcome, ReadError> {
        let Kv {
            store,
            options,
            sessions,
            fence,
            merge,
            indexes: Indexes { leases, alarms, members, .. },
            ..
        } = self;

        let command = &envelope.command;
        validate(command)?;
        fence.admit(envelope)?;
        merge.admit(store, command)?;
        alarms.admit(command)?;
        if let Some(ceiling) = envelope.ceiling
            && growth_len_bytes(command)
                > ceiling.saturating_sub(gross_len_bytes(&store.meta, leases.len()))
        {
            return Err(Refusal::NoSpace.into());
        }

        match command {
            Command::Put(request) => store.apply_put(request, execution),
            Command::Delete(request) => store.apply_delete(request, execution),
            Command::Txn(request) => store.apply_txn(request, execution),
            Command::Compact { revision } => store.compact(*revision),
            Command::LeaseGrant { id, ttl_s } => {
                leases.grant(store, *id, options.lease_ttl_min_s.max(*ttl_s).max(1))
            }
            Command::LeaseRevoke { id } => leases.revoke(store, *id, &execution.meter),
            Command::LeaseRenew { ids } => leases.renew(store, ids),
            Command::LeaseExpire { leases: due, term } => leases.expire(store, due, *term),
            Command::Copy(copied) => copied.apply(store, leases),
            Command::Fence { version } => Ok(fence.raise(&mut store.rows, *version)),
            Command::Merge { job, step } => merge.apply(store, leases, *job, step),
            Command::Tick => Ok(Outcome::Done),
            Command::BackupSettings(settings) => {
                store.rows.put_unhashed(
                    row::META,
                    Bytes::from_static(BACKUP_KEY),
                    settings.clone(),
                );
                Ok(Outcome::Done)
            }
            Command::SessionOpen => sessions.begin(store, user, options.sessions_max),
            Command::SessionClose { id } => sessions.close(store, *id, user),
            Command::Alarm(command) => Ok(alarms.apply(&mut store.rows, *command)?),
            Command::Members(command) => Ok(members::apply(members, &mut store.rows, command)?),
            Command::Auth(change) => Ok(self.change_auth().apply(change)?),
        }
    }

    pub(crate) fn change_auth(&mut self) -> AuthChange<'_> {
        AuthChange { auth: &mut self.indexes.auth, rows: &mut self.store.rows }
    }

    /// Sets the list of a store that is restored or recovered. The next [`Kv::commit`] stores it.
    pub fn import_members(&mut self, list: quorate_membership::ClusterMetadata) {
        members::replace(&mut self.indexes.members, &mut self.store.rows, list);
    }

    /// Marks a restored store: its first write raises its revision to the wall clock. The next
    /// [`Kv::commit`] stores that.
    pub fn await_revision_floor(&mut self) {
        self.indexes.awaits_floor = true;
        revision_floor::mark(&mut self.store);
    }

    /// Continues at a later position, after a forced recovery. The next [`Kv::commit`] stores that.
    ///
    /// Up to `lost_entries` entries may have been applied elsewhere, and each can have made a
    /// revision. So the revisions jump past those, and no fencing token is handed out twice. As
    /// after a restore, earlier revisions are compacted: watchers learn that they must read again.
    ///
    /// # Panics
    /// If the position is before the last applied one.
    pub fn skip_to(&mut self, index: LogIndex, term: Term, lost_entries: u64) {
        let meta = &mut self.store.meta;
        assert!(index >= meta.applied && term >= meta.term, "the position never decreases");

        meta.applied = index;
        meta.term = term;
        meta.revision = Revision(meta.revision.0.saturating_add_unsigned(lost_entries));
        meta.compacted = meta.revision;
        self.change_auth().skip_revisions(lost_entries);
    }

    pub(crate) fn import_lease(&mut self, id: LeaseId, granted_ttl_s: i64, remaining_ttl_s: i64) {
        self.indexes.leases.add(&mut self.store, id, granted_ttl_s, remaining_ttl_s);
    }

    /// Whether [`Kv::compact_slice`] still has rows to delete.
    #[must_use]
    pub fn has_garbage(&self) -> bool {
        self.store.has_garbage()
    }

    /// Stages the deletion of up to `rows_max` history rows that compaction has freed. The next
    /// commit executes it. Returns whether there are more. Call this between entries. One slice
    /// costs about as much as `rows_max` puts. After a restart, it continues from the last commit.
    ///
    /// # Errors
    /// [`TableError`]; the machine must be dropped.
    ///
    /// # Panics
    /// If `rows_max` is 0.
    pub fn compact_slice(&mut self, rows_max: usize) -> Result<bool, TableError> {
        self.store.compact_slice(rows_max)
    }

    #[must_use]
    pub fn options(&self) -> KvOptions {
        self.options
    }

    /// The last applied entry and its term, committed or not.
    #[must_use]
    pub fn applied(&self) -> (LogIndex, Term) {
        (self.store.meta.applied, self.store.meta.term)
    }

    /// The revision of the store, including uncommitted changes.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.store.meta.revision
    }

    /// The hash of all replicated data, including uncommitted changes. Equal on all replicas that
    /// applied the same entries.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        self.store.rows.hash()
    }

    /// The log time of the last applied entry, in nanoseconds.
    #[must_use]
    pub fn log_time_ns(&self) -> u64 {
        self.store.meta.log_time_ns
    }

    #[must_use]
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view)
    }

    /// Blocks the calling thread until everything that is committed now is durable. Invalid after
    /// the installation of a snapshot: then get a new one.
    #[must_use]
    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        self.store.rows.persist_handle()
    }

    /// How many bytes a cleanup may write now ([`Tables::spare_len_bytes`]).
    #[must_use]
    pub fn spare_len_bytes(&self) -> u64 {
        self.store.rows.spare_len_bytes()
    }

    /// The size of the rows and events of the next commit, with which the caller can limit a batch.
    #[must_use]
    pub fn pending_len_bytes(&self) -> usize {
        self.store.pending_len_bytes()
    }

    /// The last value of [`Kv::set_configuration`]; empty if there is none.
    #[must_use]
    pub fn configuration(&self) -> &Bytes {
        &self.configuration
    }

    /// Stores the configuration of the group with the state. The machine does not interpret it.
    /// Durable with the next commit.
    pub fn set_configuration(&mut self, configuration: Bytes) {
        let (key, value) = meta::configuration_row(&configuration);
        self.store.rows.put_unhashed(row::META, key, value);
        self.configuration = configuration;
    }

    /// The rows as of the last commit, including those of other machines in the same tables.
    #[must_use]
    pub fn rows(&self) -> &dyn Read {
        self.store.rows.committed()
    }

    /// Makes all applied entries visible, atomically.
    ///
    /// # Errors
    /// [`TableError`]; nothing of the batch is visible, and the machine must be dropped.
    pub fn commit(&mut self) -> Result<Committed, TableError> {
        let steps = std::mem::take(&mut self.pending_steps);
        let Some(events) = self.store.commit(self.view.meta())? else {
            return Ok(Committed { view: self.view(), events: Vec::new(), steps });
        };

        self.view =
            Arc::new(View::new(&self.store, self.indexes.clone(), self.configuration.clone()));
        Ok(Committed { view: self.view(), events, steps })
    }
}
