//! What the metadata knows of the nodes that write the continuous backup.
//!
//! **Problem:** a copy of the disks has the settings of the backup, and writes to the same bucket.
//!
//! **Idea:** a node commits a random token before it writes, and its manifests name all recent
//! ones. A copy commits other tokens than its original, so their lists fork.

use quorate_types::{NodeId, layout};
use std::collections::BTreeSet;

/// How many tokens are kept. Each start of a node adds one.
const TOKENS_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct BackupWriters {
    pub tokens: Tokens,
    /// The members that cannot write to the bucket. They lead no shard if most of its other
    /// replicas can.
    pub cut_off: BTreeSet<NodeId>,
}

/// The end of the list of all tokens that a cluster has committed.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Tokens {
    forgotten: u64,
    recent: Vec<u64>,
}

/// A change of [`BackupWriters`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriterChange {
    Register { token: u64 },
    Mark { id: NodeId, is_cut_off: bool },
}

layout! {
    struct BackupWriters { tokens, cut_off }
    struct Tokens { forgotten, recent }
    enum WriterChange: "change of the writers of the backup" {
        1 = Register { token },
        2 = Mark { id, is_cut_off },
    }
}

impl BackupWriters {
    pub(crate) fn apply(&mut self, change: WriterChange) {
        match change {
            WriterChange::Register { token } => self.tokens.push(token),
            WriterChange::Mark { id, is_cut_off: true } => _ = self.cut_off.insert(id),
            WriterChange::Mark { id, is_cut_off: false } => _ = self.cut_off.remove(&id),
        }
    }
}

impl Tokens {
    pub fn push(&mut self, token: u64) {
        self.recent.push(token);
        if self.recent.len() > TOKENS_MAX {
            self.recent.remove(0);
            self.forgotten += 1;
        }
    }

    #[must_use]
    pub fn newest(&self) -> Option<u64> {
        self.recent.last().copied()
    }

    /// Whether `earlier` is the start of this list, as far as that is not forgotten.
    #[must_use]
    pub fn continues(&self, earlier: &Tokens) -> bool {
        let is_forgotten =
            earlier.forgotten.saturating_add(earlier.recent.len() as u64) <= self.forgotten;
        is_forgotten || earlier.newest().is_some_and(|token| self.recent.contains(&token))
    }
}
