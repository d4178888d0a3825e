//! The progress of the continuous backup on this node.

use quorate_archive::Window;
use quorate_types::GroupId;
use std::collections::BTreeMap;

#[derive(Clone, Default, Debug)]
pub struct BackupProgress {
    /// The current error, if the backup fails.
    pub error: Option<String>,
    /// A message for operators, if a copy of this cluster writes to the same bucket.
    pub fork: Option<String>,
    /// The keyspaces that this node backs up shards of, by name.
    pub keyspaces: BTreeMap<String, KeyspaceProgress>,
    /// The shards that this node backs up and that can already be restored, each with its newest
    /// moment in milliseconds since 1970.
    pub archived: BTreeMap<GroupId, i64>,
}

/// The progress of those shards of a keyspace that this node backs up.
#[derive(Clone, Debug)]
pub struct KeyspaceProgress {
    /// The number of these shards.
    pub shards: usize,
    /// The periods to which all of them can be restored.
    pub windows: Vec<Window>,
    /// The time from which the backup of the slowest shard counts as behind, in milliseconds
    /// since 1970.
    pub due_ms: i64,
}
