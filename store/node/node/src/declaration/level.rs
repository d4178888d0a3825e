//! Consistency levels.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

quorate_types::named! {
    /// The guarantee for the reads and writes of a keyspace, strongest first.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum Level (name, named) {
        /// Each operation takes effect at one point between its request and its response.
        Linearizable = "linearizable",
        /// All clients see the same order of writes, which preserves the order of each session.
        /// Reads may be stale.
        Sequential = "sequential",
        /// A write becomes visible only after the writes that it may depend on. Concurrent writes
        /// are merged.
        Causal = "causal",
        /// Replicas that have received the same writes have the same state.
        Eventual = "eventual",
    }
}

impl Level {
    /// Whether a leader orders all writes. Otherwise, every replica accepts writes, and they are
    /// merged.
    #[must_use]
    pub fn has_leader(self) -> bool {
        matches!(self, Level::Linearizable | Level::Sequential)
    }

    /// Whether writes can be conditional: compare-and-set, locks, uniqueness.
    #[must_use]
    pub fn allows_conditional_writes(self) -> bool {
        self == Level::Linearizable
    }

    /// Whether a read in this keyspace can request the level `requested`. A request can weaken the
    /// level of its keyspace, but not strengthen it.
    #[must_use]
    pub fn allows_read_at(self, requested: Level) -> bool {
        self <= requested
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
