//! Fills a store from a backup.

use crate::bolt::Value;
use crate::layout::{self, Lease};
use crate::{Backup, BackupError};
use prost::Message;
use quorate_kv::{Import, ImportError, ImportedLease, Kv};
use quorate_table::Tables;
use quorate_types::{LeaseId, LogIndex, Revision, Term};
use std::path::PathBuf;

/// The TTL in seconds of a lease that has keys, but is missing in the backup. It expired between
/// the restored revision and the end of the backup. A client that still uses it can renew it.
pub const LEASE_OF_UNKNOWN_TTL_S: i64 = 60;

/// Why a store could not be filled. Discard the tables.
#[derive(Debug, thiserror::Error)]
pub enum FillError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The revision has been compacted, or does not exist yet.
    #[error("revision {requested} is not in the backup: it holds revisions {oldest} to {newest}")]
    NoSuchRevision {
        requested: Revision,
        /// The oldest available revision.
        oldest: Revision,
        newest: Revision,
    },
    /// The records are invalid, or the tables failed.
    #[error("{path}: {source}", path = .path.display())]
    Import { path: PathBuf, source: ImportError },
}

/// The contents of a filled store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Filled {
    pub revision: Revision,
    /// Its oldest readable revision; 0 if it was never compacted.
    pub compacted: Revision,
    pub keys: u64,
    pub leases: usize,
    /// How many of the leases were missing in the backup; see [`LEASE_OF_UNKNOWN_TTL_S`].
    pub unknown_leases: u64,
}

impl Backup {
    /// [`Backup::fill`] gives this key an empty value, if the backup has it. So its readers can
    /// notice the restore.
    #[must_use]
    pub fn emptying(mut self, key: &'static str) -> Backup {
        self.emptied = Some(key);
        self
    }

    /// Checks whether [`Backup::fill`] accepts a revision.
    ///
    /// # Errors
    /// [`FillError`].
    pub fn check_revision(&self, upto: Option<Revision>) -> Result<(), FillError> {
        let oldest = self.compacted()?.max(Revision(1));
        let newest = self.revision()?;
        match upto {
            Some(requested) if !(oldest..=newest).contains(&requested) => {
                Err(FillError::NoSuchRevision { requested, oldest, newest })
            }
            _ => Ok(()),
        }
    }

    /// Fills empty `tables` with everything up to the revision `upto`, or with everything. The
    /// store then is as if `last` was the last log entry that it applied.
    ///
    /// `bump` raises the store's revision by that amount, and compacts all earlier ones. So clients
    /// of the old cluster never see a lower revision, and a watch from an old one reports that it
    /// has missed changes.
    ///
    /// # Errors
    /// [`FillError`].
    ///
    /// # Panics
    /// If the tables are not empty.
    pub fn fill(
        &self,
        tables: Box<dyn Tables>,
        upto: Option<Revision>,
        bump: Option<i64>,
        index: LogIndex,
        term: Term,
    ) -> Result<(Kv, Filled), FillError> {
        self.check_revision(upto)?;
        let failed = |source| FillError::Import { path: self.path.clone(), source };
        let in_backup = self.compacted()?;
        let compacted = match bump {
            Some(bump) => Revision(upto.unwrap_or(self.revision()?).0.saturating_add(bump)),
            None => in_backup,
        };

        let mut import = Import::new(tables, compacted).map_err(failed)?;
        for entry in self.bucket(layout::KEY)?.entries() {
            let entry = entry.map_err(|source| self.damaged(source))?;
            let Value::Bytes(value) = entry.value else { return Err(self.no_record()) };
            // `etcdutl snapshot restore --bump-revision` puts this at the new revision, which it
            // also compacts.
            let is_bump = |(revision, _)| value.is_empty() && revision <= in_backup;
            if layout::revision(&entry.key).is_some_and(is_bump) {
                continue;
            }

            let mut record = layout::decode(&entry.key, value).ok_or_else(|| self.no_record())?;
            if upto.is_some_and(|upto| record.revision() > upto) {
                break;
            }
            if let quorate_kv::Record::Put(pair) = &mut record
                && self.emptied.is_some_and(|key| pair.key == key)
            {
                pair.value.clear();
            }
            import.add(record).map_err(failed)?;
        }

        for lease in self.leases()? {
            import.add_lease(lease).map_err(failed)?;
        }
        import.add_auth(self.auth()?).map_err(failed)?;
        let unknown_leases = import.grant_missing_leases(LEASE_OF_UNKNOWN_TTL_S).map_err(failed)?;

        let kv = import.finish(index, term).map_err(failed)?;
        let view = kv.view();
        let keys = view.key_count();
        let leases = view.leases().len();
        let filled = Filled { revision: view.revision(), compacted, keys, leases, unknown_leases };
        Ok((kv, filled))
    }

    fn leases(&self) -> Result<Vec<ImportedLease>, FillError> {
        let no_lease = || FillError::Backup(self.foreign("a lease"));
        let mut leases = Vec::new();
        for entry in self.bucket(layout::LEASE)?.entries() {
            let entry = entry.map_err(|source| self.damaged(source))?;
            let Value::Bytes(value) = entry.value else { return Err(no_lease()) };
            let lease = Lease::decode(&value[..]).map_err(|_| no_lease())?;
            let id = LeaseId(lease.id);
            if entry.key != layout::lease_key(id) {
                return Err(no_lease());
            }
            let granted_ttl_s = lease.granted_ttl_s;
            let remaining_ttl_s =
                if lease.remaining_ttl_s > 0 { lease.remaining_ttl_s } else { granted_ttl_s };
            leases.push(ImportedLease { id, granted_ttl_s, remaining_ttl_s });
        }
        Ok(leases)
    }

    fn no_record(&self) -> FillError {
        self.foreign("a record of a key").into()
    }
}
