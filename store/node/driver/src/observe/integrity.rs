//! What the threads of a node know about the state of its disk.

use quorate_storage::{DiskEngine, History};
use quorate_types::{GroupId, Lock, VersionVector, layout};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};

/// The progress and the findings of scrubbing. In one *pass*, a node reads all its data to find
/// damage.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubReport {
    /// As [`History::scrubbed`].
    pub last: Option<(u64, u64)>,
    /// How many bytes the current pass has read, if there is one.
    pub read_bytes: Option<u64>,
    /// The number of the newest request for a pass. 0 if there was none.
    pub requested: u64,
    /// The number of the newest request whose pass has ended. 0 if there is none.
    pub finished: u64,
    /// As [`History::damage`].
    pub damage: Vec<(u64, String)>,
    /// As [`History::missing`].
    pub missing: BTreeMap<GroupId, VersionVector>,
    /// Why the last pass could not read everything, if it is not because of damage.
    pub error: Option<String>,
}

layout! { struct ScrubReport { last, read_bytes, requested, finished, damage, missing, error } }

/// The known damage of the log and the tables of this node.
#[derive(Default, Debug)]
pub struct Integrity {
    /// Empty for a node in memory.
    pub engine: OnceLock<Arc<DiskEngine>>,
    pub report: Mutex<ScrubReport>,
    /// [`quorate_storage::Wal::next_batch`], for peers.
    pub next_batch: Arc<AtomicU64>,
    /// [`quorate_storage::Wal::has_damaged_segments`].
    pub has_damaged_segments: AtomicBool,
    /// The descriptions of table damage that were added to `report` since the start, so that each
    /// is added only once.
    pub noted: Mutex<BTreeSet<Arc<str>>>,
}

impl Integrity {
    /// The keyspaces in whose tables a read has met damage, each with a description.
    pub fn damaged_tables(&self) -> BTreeMap<GroupId, Arc<str>> {
        let spaces = self.engine.get().into_iter().flat_map(|engine| engine.damaged_spaces());
        spaces.filter_map(|(space, detail)| Some((GroupId(space.parse().ok()?), detail))).collect()
    }

    /// Marks the damaged tables of a keyspace, so that the next start of the node moves them away.
    /// Returns false if they have no known damage, or the mark cannot be written.
    pub fn give_up(&self, keyspace: GroupId) -> bool {
        let Some((engine, detail)) = self.engine.get().zip(self.damaged_tables().remove(&keyspace))
        else {
            return false;
        };
        let marked = engine.mark_damaged(&keyspace.0.to_string(), &detail);
        marked.inspect_err(|error| tracing::error!(%error, "cannot mark damaged tables")).is_ok()
    }

    /// Logs a finding, and adds it to the report.
    pub fn on_damage(&self, unix_s: u64, damage: &str) {
        tracing::error!(damage, "the disk has damaged data: see docs/operating/disks.md");
        History::add_damage(&mut self.report.hold().damage, unix_s, damage);
    }
}
