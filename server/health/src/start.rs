//! How far a node is that does not serve requests yet.

use crate::text::bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a node tells everybody who asks during its start. It knows no users yet, so this has no
/// names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "phase", rename_all = "kebab-case")]
pub enum StartPhase {
    /// It reads its log, and opens the default keyspace.
    Opening,
    /// It loads its Redis data. `total_bytes` is an estimate.
    Loading { loaded_shards: u64, shards: u64, loaded_bytes: u64, total_bytes: u64 },
    /// It gets the default keyspace from other members, because its own copy was damaged.
    Repairing,
    /// Its data does not fit into its machine or container.
    WaitingForMemory,
    /// Its disk has no space for what a start must write.
    WaitingForSpace,
    /// It has lost its data, and no majority has given it a new member id.
    WaitingToRejoin,
}

impl StartPhase {
    /// Whether the start does not continue until something else changes.
    #[must_use]
    pub fn is_waiting(self) -> bool {
        matches!(
            self,
            StartPhase::WaitingForMemory
                | StartPhase::WaitingForSpace
                | StartPhase::WaitingToRejoin
        )
    }

    /// The share of the data that is loaded. It is below 100, because the start has not ended.
    #[must_use]
    pub fn percent(self) -> u64 {
        let StartPhase::Loading { loaded_bytes, total_bytes, .. } = self else { return 0 };
        (loaded_bytes.saturating_mul(100) / total_bytes.max(1)).min(99)
    }

    /// A few words, for a table.
    #[must_use]
    pub fn brief(self) -> String {
        match self {
            StartPhase::Opening | StartPhase::Loading { .. } => {
                format!("starting: {} %", self.percent())
            }
            StartPhase::Repairing => "starting: repairs itself".to_owned(),
            StartPhase::WaitingForMemory => "waits for memory".to_owned(),
            StartPhase::WaitingForSpace => "waits for disk space".to_owned(),
            StartPhase::WaitingToRejoin => "waits to rejoin".to_owned(),
        }
    }
}

/// A sentence without its subject, which is the node. It has only ASCII characters.
impl fmt::Display for StartPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            StartPhase::Opening => f.write_str("is starting: it opens its data directory"),
            StartPhase::Loading { loaded_shards, shards, loaded_bytes, total_bytes } => write!(
                f,
                "is starting: it has loaded {} % of its data ({} of {}, {loaded_shards} of {shards} shards)",
                self.percent(),
                bytes(loaded_bytes),
                bytes(total_bytes)
            ),
            StartPhase::Repairing => {
                f.write_str("is starting: it gets damaged data from other members")
            }
            StartPhase::WaitingForMemory => {
                f.write_str("cannot start: its data does not fit into its memory")
            }
            StartPhase::WaitingForSpace => f.write_str("cannot start: its disk is full"),
            StartPhase::WaitingToRejoin => f.write_str(
                "cannot start: it has lost its data, and waits for a majority to rejoin",
            ),
        }
    }
}
