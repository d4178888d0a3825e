//! The newest updates, kept in memory until every replica has them.

use crate::message::Update;
use quorate_types::VersionVector;
use std::collections::VecDeque;

/// The buffer never shrinks below this many updates.
const KEPT_LEN: usize = 512;
/// Updates that only absent replicas lack may use this fraction (1/n) of the limit.
const ABSENT_SHARE: usize = 8;

/// **Invariant:** this contains every delivered update that is not in `before`, in the order of
/// delivery.
pub(crate) struct Recent {
    updates: VecDeque<Update>,
    len_bytes: usize,
    max_bytes: usize,
    before: VersionVector,
}

impl Recent {
    /// Empty, on a replica that has `before`.
    pub(crate) fn new(max_bytes: usize, before: VersionVector) -> Self {
        Recent { updates: VecDeque::new(), len_bytes: 0, max_bytes, before }
    }

    pub(crate) fn push(&mut self, update: Update) {
        self.len_bytes += update.len_bytes();
        self.updates.push_back(update);
        while self.len_bytes > self.max_bytes {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let oldest = self.updates.pop_front().expect("what takes memory is here");
        self.len_bytes -= oldest.len_bytes();
        self.before.raise(oldest.dot.replica, oldest.dot.sequence);
    }

    /// Every replica has the updates in `stable`.
    pub(crate) fn forget(&mut self, stable: &VersionVector) {
        self.drop_above(0, stable);
    }

    /// Only absent replicas with these versions lack the updates in `spread`. They get rows if
    /// there are many, and then need none of them.
    pub(crate) fn limit_for_absent(&mut self, spread: &VersionVector, absent: &[&VersionVector]) {
        self.drop_above(self.max_bytes / ABSENT_SHARE, spread);

        if !absent.iter().any(|version| version.includes(&self.before)) {
            self.drop_above(0, spread);
        }
    }

    /// Drops the oldest updates, as long as they are in `version` and all need more than
    /// `max_bytes`.
    fn drop_above(&mut self, max_bytes: usize, version: &VersionVector) {
        while self.len_bytes > max_bytes
            && self.updates.front().is_some_and(|oldest| version.contains(oldest.dot))
        {
            self.drop_oldest();
        }
        // Frees the memory that a long network partition used.
        let needed = 2 * self.updates.len().max(KEPT_LEN);
        if needed < self.updates.capacity() / 2 {
            self.updates.shrink_to(needed);
        }
    }

    /// The replica now also has `version`, but not as updates.
    pub(crate) fn on_rows_merged(&mut self, version: &VersionVector) {
        self.before.merge(version);
    }

    /// The first updates that a replica with `version` lacks: at least one, then up to `max_bytes`.
    /// `None` if it lacks older ones, or has no data at all.
    pub(crate) fn missing_in(
        &self,
        version: &VersionVector,
        max_bytes: usize,
    ) -> Option<Vec<Update>> {
        if version.is_empty() || !version.includes(&self.before) {
            return None;
        }
        let mut len_bytes = 0;
        let missing = self.updates.iter().filter(|update| !version.contains(update.dot));
        let fits = missing.take_while(|update| {
            let is_first = len_bytes == 0;
            len_bytes += update.len_bytes();
            is_first || len_bytes <= max_bytes
        });
        Some(fits.cloned().collect())
    }

    pub(crate) fn check_invariants(&self, version: &VersionVector) {
        assert!(self.len_bytes <= self.max_bytes, "memory is bounded");
        let mut all = self.before.clone();
        all.merge(
            &self.updates.iter().map(|update| (update.dot.replica, update.dot.sequence)).collect(),
        );
        assert!(
            all.includes(version) && version.includes(&all),
            "each update is here or known to be missing"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::Recent;
    use crate::message::Update;
    use quorate_types::{Bytes, Dot, NodeId, ReplicaId, VersionVector};

    #[test]
    fn old_updates_leave_memory_and_are_known_to_be_missing() {
        let replica = ReplicaId { node: NodeId(1), incarnation: 1 };
        let update = |sequence| Update {
            dot: Dot { replica, sequence },
            time: sequence,
            dependencies: VersionVector::new(),
            body: Bytes::from_static(&[0; 100]),
        };
        let len_bytes = update(1).len_bytes();
        let mut recent = Recent::new(3 * len_bytes, VersionVector::new());
        (1..=5).for_each(|sequence| recent.push(update(sequence)));
        let missing = |after, max_bytes| {
            let version = [(replica, after)].into_iter().collect();
            let updates = recent.missing_in(&version, max_bytes)?;
            Some(updates.iter().map(|update| update.dot.sequence).collect::<Vec<_>>())
        };
        assert_eq!(missing(1, usize::MAX), None, "2 is gone");
        assert_eq!(missing(2, usize::MAX), Some(vec![3, 4, 5]));
        assert_eq!(missing(2, 2 * len_bytes), Some(vec![3, 4]));
        assert_eq!(missing(2, 1), Some(vec![3]), "one update is always sent");
        assert_eq!(missing(5, 1), Some(vec![]));
        recent.forget(&[(replica, 4)].into_iter().collect());
        assert_eq!(recent.len_bytes, len_bytes, "every replica has the others");

        let mut recent = Recent::new(16 * len_bytes, VersionVector::new());
        (1..=9).for_each(|sequence| recent.push(update(sequence)));
        let mut kept = |spread, absent| {
            let [spread, absent]: [VersionVector; 2] =
                [spread, absent].map(|upto| [(replica, upto)].into_iter().collect());
            recent.limit_for_absent(&spread, &[&absent]);
            recent.updates.len()
        };
        assert_eq!(kept(4, 0), 5, "a replica that responds lacks these");
        assert_eq!(kept(9, 7), 2);
        assert_eq!(kept(9, 6), 0, "the absent replica needs rows");
    }
}
