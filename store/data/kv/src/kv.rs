//! The state machine: its state, and how it is opened and committed. `apply` executes the entries.

use crate::alarm_rows::Alarms;
use crate::auth::Auth;
use crate::count::Counts;
use crate::event::Event;
use crate::lease::LeaseIndex;
use crate::members;
use crate::meta::{self, FORMAT, Meta, MetaError};
use crate::request::{Outcome, Refusal};
use crate::row;
use crate::session_rows::{SESSIONS_MAX, SessionIndex};
use crate::staged_rows::StagedRows;
use crate::state::StoreState;
use crate::view::{Indexes, View};
use quorate_membership::Members;
use quorate_table::{Persist, Read, TableError, Tables};
use quorate_types::{Bytes, LogIndex, Revision, StateHash, Term};
use std::fmt;
use std::sync::Arc;

/// Settings that must be equal on all replicas of a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KvOptions {
    /// Minimum time to live of a lease, in seconds. A shorter grant is raised to it.
    pub lease_ttl_min_s: i64,
    /// Maximum number of write sessions, at least 1. A new session replaces the one that was idle for the longest time.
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
    #[error("the key-value tables have format {found}, but this version reads only format {FORMAT}")]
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
}

/// The state machine; see the crate. After any [`TableError`], it must be dropped. Everything that it committed before
/// is consistent.
pub struct Kv {
    pub(crate) rows: StagedRows,
    pub(crate) options: KvOptions,
    pub(crate) meta: Meta,
    pub(crate) counts: Counts,
    pub(crate) leases: LeaseIndex,
    pub(crate) sessions: SessionIndex,
    pub(crate) alarms: Alarms,
    pub(crate) members: Arc<Members>,
    pub(crate) auth: Auth,
    pub(crate) events: Vec<Event>,
    configuration: Bytes,
    view: Arc<View>,
}

impl fmt::Debug for Kv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kv").field("meta", &self.meta).finish_non_exhaustive()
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
        let (meta, hash) = Meta::open(&*tables)?;
        let counts = Counts::open(&*tables)?;
        let leases = LeaseIndex::open(&*tables)?;
        let sessions = SessionIndex::open(&*tables)?;
        let alarms = Alarms::open(&*tables)?;
        let members = members::open(&*tables)?;
        let auth = Auth::open(&*tables)?;
        let configuration = meta::configuration(&*tables)?;
        let indexes = Indexes {
            counts: counts.tree().clone(),
            leases: leases.clone(),
            alarms: alarms.clone(),
            members: members.clone(),
            auth: auth.clone(),
        };
        let rows = StagedRows::new(tables, hash);
        let view = Arc::new(View::new(&rows, meta, indexes, configuration.clone()));
        let events = Vec::new();
        Ok(Kv {
            rows,
            options,
            meta,
            counts,
            leases,
            sessions,
            alarms,
            members,
            auth,
            events,
            configuration,
            view,
        })
    }

    #[must_use]
    pub fn options(&self) -> KvOptions {
        self.options
    }

    /// The last applied entry and its term, committed or not.
    #[must_use]
    pub fn applied(&self) -> (LogIndex, Term) {
        (self.meta.applied, self.meta.term)
    }

    /// The revision of the store, including uncommitted changes.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.meta.revision
    }

    /// The hash of all replicated data, including uncommitted changes. Equal on all replicas that applied the same
    /// entries.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        self.rows.hash()
    }

    /// The cluster time of the last applied entry, in nanoseconds.
    #[must_use]
    pub fn cluster_time_ns(&self) -> u64 {
        self.meta.cluster_time_ns
    }

    #[must_use]
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view)
    }

    /// Blocks the calling thread until everything that is committed now is durable. Invalid after the installation of a
    /// snapshot: then get a new one.
    #[must_use]
    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        self.rows.persist_handle()
    }

    /// The size of the rows that the next commit will write, with which the caller can limit a batch.
    #[must_use]
    pub fn pending_len_bytes(&self) -> usize {
        self.rows.changes_len_bytes()
    }

    /// The last value of [`Kv::set_configuration`]; empty if there is none.
    #[must_use]
    pub fn configuration(&self) -> &Bytes {
        &self.configuration
    }

    /// Stores the configuration of the group with the state. The machine does not interpret it. Durable with the next
    /// commit.
    pub fn set_configuration(&mut self, configuration: Bytes) {
        let (key, value) = meta::configuration_row(&configuration);
        self.rows.put_unhashed(row::META, key, value);
        self.configuration = configuration;
    }

    /// The rows as of the last commit, including those of other machines in the same tables.
    #[must_use]
    pub fn rows(&self) -> &dyn Read {
        self.rows.committed()
    }

    /// Makes all applied entries visible, atomically.
    ///
    /// # Errors
    /// [`TableError`]; nothing of the batch is visible, and the machine must be dropped.
    pub fn commit(&mut self) -> Result<Committed, TableError> {
        if !self.rows.has_changes() && self.meta == *self.view.meta() {
            assert!(self.events.is_empty(), "each event changes a row");
            return Ok(Committed { view: self.view(), events: Vec::new() });
        }
        self.counts.stage(&mut self.rows);
        let (key, value) = self.meta.row(self.rows.hash());
        self.rows.put_unhashed(row::META, key, value);
        self.rows.commit()?;
        let indexes = Indexes {
            counts: self.counts.tree().clone(),
            leases: self.leases.clone(),
            alarms: self.alarms.clone(),
            members: self.members.clone(),
            auth: self.auth.clone(),
        };
        self.view = Arc::new(View::new(&self.rows, self.meta, indexes, self.configuration.clone()));
        Ok(Committed { view: self.view(), events: std::mem::take(&mut self.events) })
    }

    /// Reads the state including uncommitted changes. `revision` is the newest one that a request may name.
    pub(crate) fn read<T>(&self, revision: Revision, read: impl FnOnce(&StoreState<'_>) -> T) -> T {
        let rows = self.rows.read();
        read(&StoreState {
            rows: &rows,
            counts: self.counts.tree(),
            revision,
            compacted: self.meta.compacted,
        })
    }
}
