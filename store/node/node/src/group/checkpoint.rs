//! Replicas compare their states while they are running.
//!
//! **Problem:** a bug or a damaged disk can change the state of one replica, and nobody notices
//! until it becomes the leader.
//!
//! **Idea:** all replicas record their state hashes at the same log indexes. The leader sends its
//! own. A replica with a different hash at the same index stops serving requests.
//!
//! **Invariant:** two replicas that applied the same log up to an index have the same hash there.

use crate::coverage_points;
use quorate_membership::ClusterVersion;
use quorate_types::{LogIndex, StateHash};
use std::collections::BTreeMap;

/// Maximum number of stored hashes, for this replica and for the leader each.
const MAX_NOTES: usize = 64;

#[derive(Default)]
pub struct Checkpoints {
    ours: BTreeMap<LogIndex, StateHash>,
    theirs: BTreeMap<LogIndex, StateHash>,
    agreed: LogIndex,
    has_diverged: bool,
}

/// This replica and the leader have different states.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Diverged {
    /// The states after this entry differ.
    pub index: LogIndex,
}

impl Checkpoints {
    /// Whether this replica differs from its leader. Then it serves no more requests.
    #[must_use]
    pub fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// Records that this replica differs from its leader. Returns whether that is new.
    pub fn diverge(&mut self) -> bool {
        !std::mem::replace(&mut self.has_diverged, true)
    }

    /// The newest index at which both hashes were equal.
    #[must_use]
    pub fn agreed(&self) -> LogIndex {
        self.agreed
    }

    /// Records the hash of this replica at `index`.
    ///
    /// # Errors
    /// [`Diverged`] if the leader had another hash there.
    pub fn record_own(&mut self, index: LogIndex, hash: StateHash) -> Result<(), Diverged> {
        note(&mut self.ours, index, hash);
        self.compare(index)
    }

    /// Records the hash of the leader at `index`. Ignored if the leader's release supports another
    /// `version`, because it may hash the same data differently.
    ///
    /// # Errors
    /// [`Diverged`] if this replica had another hash there.
    pub fn record_of_leader(
        &mut self,
        index: LogIndex,
        hash: StateHash,
        version: ClusterVersion,
    ) -> Result<(), Diverged> {
        if version != ClusterVersion::SUPPORTED {
            return Ok(());
        }
        note(&mut self.theirs, index, hash);
        self.compare(index)
    }

    fn compare(&mut self, index: LogIndex) -> Result<(), Diverged> {
        match (self.ours.get(&index), self.theirs.get(&index)) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(Diverged { index }),
            (Some(_), Some(_)) => {
                coverage_points::CHECKPOINT_EQUAL.reach();
                self.agreed = self.agreed.max(index);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn note(notes: &mut BTreeMap<LogIndex, StateHash>, index: LogIndex, hash: StateHash) {
    notes.insert(index, hash);
    while notes.len() > MAX_NOTES {
        let _ = notes.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use super::{Checkpoints, ClusterVersion, Diverged, MAX_NOTES};
    use quorate_types::{LogIndex, StateHash};

    #[test]
    fn a_difference_is_found_whichever_hash_comes_first() {
        let mut checkpoints = Checkpoints::default();
        let version = ClusterVersion::SUPPORTED;
        assert_eq!(checkpoints.record_own(LogIndex(1), StateHash(1)), Ok(()));
        assert_eq!(
            checkpoints.record_of_leader(LogIndex(1), StateHash(7), ClusterVersion(version.0 + 1)),
            Ok(())
        );
        assert_eq!(checkpoints.record_of_leader(LogIndex(1), StateHash(1), version), Ok(()));
        assert_eq!(checkpoints.agreed(), LogIndex(1));
        assert_eq!(checkpoints.record_of_leader(LogIndex(2), StateHash(2), version), Ok(()));
        assert_eq!(
            checkpoints.record_own(LogIndex(2), StateHash(3)),
            Err(Diverged { index: LogIndex(2) })
        );
    }

    #[test]
    fn the_number_of_hashes_is_limited() {
        let mut checkpoints = Checkpoints::default();
        for index in 0..10 * MAX_NOTES as u64 {
            assert_eq!(checkpoints.record_own(LogIndex(index), StateHash(0)), Ok(()));
        }
        assert_eq!(checkpoints.ours.len(), MAX_NOTES);
    }
}
