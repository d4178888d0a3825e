//! Why the state machine of a group has failed.

use quorate_kv::OpenError;
use quorate_table::{SnapshotError, TableError};

/// The reason why a machine has stopped. The node must not serve requests from it any more.
#[derive(Debug, thiserror::Error)]
pub enum MachineFailure {
    #[error("{0}")]
    Tables(TableError),
    /// The chunks of the leader's snapshot do not match.
    #[error("cannot use the leader's snapshot: {0}")]
    Snapshot(SnapshotError),
    /// The tables of a new snapshot cannot be opened.
    #[error("cannot open the leader's snapshot: {0}")]
    Reopen(OpenError),
}

impl MachineFailure {
    /// Whether the cause is a lack of disk space.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(
            self,
            MachineFailure::Tables(TableError::Full)
                | MachineFailure::Snapshot(SnapshotError::Tables(TableError::Full))
                | MachineFailure::Reopen(OpenError::Tables(TableError::Full))
        )
    }
}

impl From<TableError> for MachineFailure {
    fn from(source: TableError) -> Self {
        MachineFailure::Tables(source)
    }
}
