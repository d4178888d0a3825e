//! Decides when an initial member may participate in its new cluster.
//!
//! **Problem:** a member that has lost its disk and starts with its old options does not know that
//! it has voted before. Only the other members know that.
//!
//! **Idea:** before a new directory is used, the member sends its id to all other initial members.
//! Each of them records the id durably and then confirms it. A member with a different recorded
//! directory is rejected.
//!
//! **Invariant:** the participating members agree on each other's directories. A member that has
//! completed the bootstrap was recorded by all others, and has recorded them. So a second directory
//! of a member can only participate if no member is left that participated together with the first
//! one.
//!
//! Until then, the node neither accepts nor opens connections to its peers, so its vote reaches no
//! other member.

use quorate_storage::{BootstrapRecord, DataDir, DataDirError, Disk, History};
use quorate_types::{DirectoryId, NodeId, bug};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The response of an initial member to the directory id of another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Registration {
    /// The id is recorded, durably.
    Recorded,
    /// The member was started before, with a different directory.
    StartedBefore,
}

/// The bootstrap of this node. Keeps the data directory, and so its lock.
pub struct Bootstrap {
    record: BootstrapRecord,
    /// Initial members that have not confirmed yet that they recorded this directory.
    unconfirmed: BTreeSet<NodeId>,
    /// `None` for a node in memory.
    store: Option<(Arc<dyn Disk>, DataDir)>,
}

impl Bootstrap {
    /// Continues from the record in an existing directory.
    #[must_use]
    pub fn durable(disk: Arc<dyn Disk>, data_dir: DataDir) -> Self {
        let record =
            data_dir.identity().map(|identity| identity.bootstrap.clone()).unwrap_or_default();
        Bootstrap::new(record, Some((disk, data_dir)))
    }

    pub(crate) fn in_memory(record: BootstrapRecord) -> Self {
        Bootstrap::new(record, None)
    }

    fn new(record: BootstrapRecord, store: Option<(Arc<dyn Disk>, DataDir)>) -> Self {
        let unconfirmed = record.members.keys().copied().filter(|_| record.is_pending).collect();
        Bootstrap { record, unconfirmed, store }
    }

    #[must_use]
    pub fn directory(&self) -> DirectoryId {
        self.record.directory
    }

    /// What the directory remembers. Empty for a node in memory.
    #[must_use]
    pub fn history(&self) -> History {
        let identity = self.store.as_ref().and_then(|(_, data_dir)| data_dir.identity());
        identity.map(|identity| identity.history.clone()).unwrap_or_default()
    }

    /// Changes the history, durably.
    ///
    /// # Errors
    /// [`DataDirError`]; the call can be repeated.
    pub fn remember(&mut self, change: impl FnOnce(&mut History)) -> Result<(), DataDirError> {
        let Some((disk, data_dir)) = &mut self.store else { return Ok(()) };
        data_dir.update(disk.as_ref(), |identity| change(&mut identity.history))
    }

    /// Whether the node must not participate in the cluster yet.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        bug!(LOST_DIRECTORY_VOTES, return false);
        self.record.is_pending
    }

    /// The members to which this directory's id must be sent.
    #[must_use]
    pub fn unconfirmed(&self) -> &BTreeSet<NodeId> {
        &self.unconfirmed
    }

    /// Processes the directory id of `from`.
    ///
    /// # Errors
    /// [`DataDirError`]. Nothing was recorded, and the request must not be confirmed.
    pub fn on_request(
        &mut self,
        from: NodeId,
        directory: DirectoryId,
    ) -> Result<Registration, DataDirError> {
        match self.record.members.get(&from).copied() {
            Some(known) if known == directory => Ok(Registration::Recorded),
            Some(DirectoryId(0)) if self.record.is_pending => {
                let mut record = self.record.clone();
                record.members.insert(from, directory);
                self.replace(record)?;
                Ok(Registration::Recorded)
            }
            // After the bootstrap, all initial members are known.
            _ => Ok(Registration::StartedBefore),
        }
    }

    /// Member `by` has recorded this directory.
    ///
    /// # Errors
    /// [`DataDirError`]. The bootstrap is not complete, and the call can be repeated.
    pub fn on_recorded(&mut self, by: NodeId) -> Result<(), DataDirError> {
        self.unconfirmed.remove(&by);
        if self.record.is_pending { self.replace(self.record.clone()) } else { Ok(()) }
    }

    /// Stores `record` durably. The bootstrap is complete if no id or confirmation is missing.
    fn replace(&mut self, mut record: BootstrapRecord) -> Result<(), DataDirError> {
        let knows_all = record.members.values().all(|directory| *directory != DirectoryId(0));
        record.is_pending = !(knows_all && self.unconfirmed.is_empty());
        if record != self.record {
            if let Some((disk, data_dir)) = &mut self.store {
                data_dir.update(disk.as_ref(), |identity| identity.bootstrap = record.clone())?;
            }
            self.record = record;
        }
        Ok(())
    }
}
