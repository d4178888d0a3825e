//! Records which entries of other shards a shard's data depends on, so that a restore can stop all
//! shards consistently.
//!
//! **Problem:** a restore stops the log of each shard at a time. Clocks differ, so it could include
//! the decision of a transaction without its prepared part.
//!
//! **Idea:** a vector clock. The messages of two-phase commit carry the sender's log index, and the
//! receiver writes it into its next entry (Mattern, "Virtual time and global states of distributed
//! systems", 1989).
//!
//! **Invariant:** the entry with a step of a transaction, or an earlier entry, names the previous
//! step as a cause.

use quorate_types::{LogIndex, layout};
use std::collections::BTreeMap;

/// For each other shard, by its number: the newest of its entries that something depends on.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Causes(pub BTreeMap<usize, LogIndex>);

layout! { struct Causes(indexes) }

impl Causes {
    pub fn merge(&mut self, other: &Causes) {
        other.0.iter().for_each(|(shard, index)| self.raise(*shard, *index));
    }

    fn raise(&mut self, shard: usize, index: LogIndex) {
        let known = self.0.entry(shard).or_default();
        *known = index.max(*known);
    }
}

/// The causes of one replica.
pub(super) struct CauseTracker {
    /// Those in the applied entries.
    pub logged: Causes,
    /// Newer ones. Each entry contains them until one is applied, because entries can get lost.
    pub heard: Causes,
    /// The index for messages to other shards: the last applied entry that survives any power
    /// failure.
    pub synced: LogIndex,
}

impl CauseTracker {
    pub fn new(logged: Causes, applied: LogIndex) -> CauseTracker {
        CauseTracker { logged, heard: Causes::default(), synced: applied }
    }

    pub fn on_message(&mut self, shard: usize, index: LogIndex) {
        if self.logged.0.get(&shard).copied().unwrap_or_default() < index {
            self.heard.raise(shard, index);
        }
    }

    pub fn on_entry(&mut self, causes: &Causes) {
        if !causes.0.is_empty() {
            self.logged.merge(causes);
            self.heard
                .0
                .retain(|shard, index| causes.0.get(shard).is_none_or(|logged| logged < index));
        }
    }
}
