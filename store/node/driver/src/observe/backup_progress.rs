//! How far the continuous backup of this node has come.

use quorate_archive::Window;
use quorate_types::GroupId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default, Debug)]
pub struct BackupProgress {
    /// What fails at the moment.
    pub error: Option<String>,
    /// Says that a copy of the cluster writes to the bucket, if one does.
    pub fork: Option<String>,
    /// The keyspaces that this node backs up shards of, by name.
    pub keyspaces: BTreeMap<String, KeyspaceProgress>,
    /// Those of these shards of which a moment can be restored.
    pub archived: BTreeSet<GroupId>,
}

#[derive(Clone, Debug)]
pub struct KeyspaceProgress {
    /// The number of these shards.
    pub shards: usize,
    /// The moments that all of them have.
    pub windows: Vec<Window>,
    /// Since when they should have had later moments, in milliseconds since 1970.
    pub due_ms: i64,
}
