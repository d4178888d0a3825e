//! Fills an empty state machine with the records of another store, revision by revision.
//!
//! **Problem:** a new cluster that starts from a backup needs all revisions, not only the current
//! pairs, because clients continue from the revisions that they know.
//!
//! **Idea:** the records arrive in the order in which the changes were made. Records from before
//! the compacted revision only create the pairs of that time, without history. Later records are
//! normal changes, but each one contains the new pair.
//!
//! **Invariant:** the same records give the same rows and the same state hash on every replica.

use crate::kv::{Kv, KvOptions, OpenError};
use crate::operations::auth_apply::ImportedAuth;
use crate::requests::request::KeyValue;
use crate::tables::lease;
use crate::tables::row::{Position, Stored};
use quorate_table::{TableError, Tables};
use quorate_types::{Bytes, LeaseId, LogIndex, Revision, Term};

/// Rows are committed when this many bytes are waiting.
const BATCH_LEN_BYTES: usize = 4 << 20;
/// Maximum number of changes in one revision. A file with more is invalid.
const CHANGES_PER_REVISION_MAX: u32 = u32::MAX - 1;

/// One change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// The key was set to this pair, at the mod revision of the pair.
    Put(KeyValue),
    /// The key was deleted.
    Delete { key: Bytes, revision: Revision },
}

impl Record {
    #[must_use]
    pub fn revision(&self) -> Revision {
        match self {
            Record::Put(pair) => pair.mod_revision,
            Record::Delete { revision, .. } => *revision,
        }
    }

    #[must_use]
    pub fn key(&self) -> &Bytes {
        match self {
            Record::Put(pair) => &pair.key,
            Record::Delete { key, .. } => key,
        }
    }
}

/// A lease with its state at the start of the new store. The clock of that store starts at 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ImportedLease {
    pub id: LeaseId,
    /// The time to live that was granted and that a renewal sets, in seconds.
    pub granted_ttl_s: i64,
    /// The remaining time to live, in seconds.
    pub remaining_ttl_s: i64,
}

/// Why records cannot be imported. The caller must delete the tables.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A record does not follow the previous one, changes a key twice in one revision, or is
    /// inconsistent with the pair that it replaces.
    #[error("revision {revision} of key `{}`: {what}", .key.escape_ascii())]
    Record { revision: Revision, key: Bytes, what: &'static str },
    /// A lease occurs twice, or its time to live is invalid.
    #[error("lease {:x} occurs twice, or its time to live is invalid", .id.0)]
    Lease { id: LeaseId },
    /// The users and roles are inconsistent.
    #[error("users or roles occur twice, or access control is enabled without a root user")]
    Auth,
    /// The tables are not empty, or have another format.
    #[error("{0}")]
    Open(#[source] OpenError),
    /// The tables failed.
    #[error("{0}")]
    Tables(#[from] TableError),
}

#[derive(Debug)]
pub struct Import {
    kv: Kv,
    /// The position of the next change in the newest revision.
    next: Position,
}

impl Import {
    /// Starts an import into empty `tables`. Revisions before `compacted` will not be readable;
    /// with 0, all will be.
    ///
    /// # Errors
    /// [`ImportError::Open`].
    ///
    /// # Panics
    /// If the tables already have the state of a machine.
    pub fn new(tables: Box<dyn Tables>, compacted: Revision) -> Result<Self, ImportError> {
        let mut kv = Kv::open_with(tables, KvOptions::default()).map_err(ImportError::Open)?;
        assert!(
            kv.applied().0 == LogIndex(0) && kv.revision() == Revision(1),
            "the tables are empty"
        );
        kv.store.meta.compacted = compacted;
        kv.store.meta.purged = compacted;
        kv.store.meta.revision = compacted.max(Revision(1));
        Ok(Import { kv, next: Position::start_of(Revision(0)) })
    }

    /// Adds the next record. Its revision must be equal to that of the previous one or higher.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn add(&mut self, record: Record) -> Result<(), ImportError> {
        let revision = record.revision();
        let key = record.key().clone();
        let refuse = |what| Err(ImportError::Record { revision, key: key.clone(), what });

        if revision < self.next.revision {
            return refuse("it comes after a later revision");
        }
        if revision.0 < 1 || key.is_empty() || key.len() > crate::KEY_LEN_MAX_BYTES {
            return refuse("the revision or the key is invalid");
        }

        if revision > self.next.revision {
            self.next = Position::start_of(revision);
        }
        if self.next.sub > CHANGES_PER_REVISION_MAX {
            return refuse("its revision has too many changes");
        }
        let position = self.next;
        self.next.sub += 1;

        let previous = self.kv.store.read(revision, |state| state.get(&key))?;
        let is_past = revision < self.kv.store.meta.compacted;
        let changed_before =
            previous.as_ref().is_some_and(|stored| stored.pair.mod_revision == revision);
        if changed_before && !is_past {
            return refuse("its key already changed at this revision");
        }

        match record {
            Record::Put(pair) => {
                if let Some(what) =
                    contradiction(&pair, previous.as_ref(), self.kv.store.meta.compacted)
                {
                    return refuse(what);
                }
                self.kv.store.import(position, &key, Some(&pair), previous.as_ref())?;
            }
            Record::Delete { .. }
                if previous.is_none() && revision > self.kv.store.meta.compacted =>
            {
                return refuse("it deletes a key that does not exist");
            }
            Record::Delete { .. } => {
                self.kv.store.import(position, &key, None, previous.as_ref())?;
            }
        }

        if self.kv.pending_len_bytes() >= BATCH_LEN_BYTES {
            self.kv.commit()?;
        }
        Ok(())
    }

    /// Adds a lease.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn add_lease(&mut self, lease: ImportedLease) -> Result<(), ImportError> {
        let ImportedLease { id, granted_ttl_s, remaining_ttl_s } = lease;
        let in_range = |ttl_s: i64| (1..=crate::LEASE_TTL_MAX_S).contains(&ttl_s);
        let is_new = id.0 != 0 && lease::find(&self.kv.store.rows.read(), id)?.is_none();
        if !is_new || !in_range(granted_ttl_s) || !in_range(remaining_ttl_s) {
            return Err(ImportError::Lease { id });
        }
        self.kv.import_lease(id, granted_ttl_s, remaining_ttl_s);
        if self.kv.pending_len_bytes() >= BATCH_LEN_BYTES {
            self.kv.commit()?;
        }
        Ok(())
    }

    /// Grants all leases that keys refer to but that were not imported, for `ttl_s` seconds each.
    /// Their holders can renew them. Otherwise, the keys are deleted with the lease, as they would
    /// have been before. Returns the number of leases. Call this after all records.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn grant_missing_leases(&mut self, ttl_s: i64) -> Result<u64, ImportError> {
        let missing = lease::missing(&self.kv.store.rows.read())?;
        for id in &missing {
            self.add_lease(ImportedLease {
                id: *id,
                granted_ttl_s: ttl_s,
                remaining_ttl_s: ttl_s,
            })?;
        }
        Ok(missing.len() as u64)
    }

    /// Adds the users and roles, whether or not access control is enabled. There is no secret for
    /// tokens until the first login.
    ///
    /// # Errors
    /// [`ImportError::Auth`] if a user or role occurs twice or has no name, or if access control is
    /// enabled without a root user.
    pub fn add_auth(&mut self, auth: ImportedAuth) -> Result<(), ImportError> {
        self.kv.change_auth().import(auth).ok_or(ImportError::Auth)
    }

    /// Commits everything and returns the machine. Its last applied entry is the one at `index`
    /// with `term`. The state is not durable yet.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn finish(mut self, index: LogIndex, term: Term) -> Result<Kv, ImportError> {
        self.kv.store.meta.applied = index;
        self.kv.store.meta.term = term;
        self.kv.commit()?;
        Ok(self.kv)
    }
}

/// Why `pair` cannot follow `previous`.
fn contradiction(
    pair: &KeyValue,
    previous: Option<&Stored>,
    compacted: Revision,
) -> Option<&'static str> {
    let created = pair.create_revision;
    let changed = pair.mod_revision;
    if pair.version < 1
        || created.0 < 1
        || created > changed
        || changed.0 - created.0 < pair.version - 1
    {
        return Some("its versions are inconsistent");
    }
    if changed <= compacted {
        return None;
    }
    let fits = match previous {
        Some(Stored { pair: before, .. }) => {
            (created, pair.version) == (before.create_revision, before.version.saturating_add(1))
        }
        None => (created, pair.version) == (changed, 1),
    };
    (!fits).then_some("it does not follow the key's previous version")
}
