//! Version vectors and the updates they cover.

use crate::NodeId;
use crate::codec::{Codec, DecodeError, Reader};
use std::fmt;

/// A replica that writes. A node that may have lost the end of its log continues as a new
/// incarnation, so that no [`Dot`] is ever used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ReplicaId {
    /// The node that hosts it.
    pub node: NodeId,
    /// Counts from 1.
    pub incarnation: u32,
}

/// Names one update: the replica that made it, and its position among that replica's updates (1, 2,
/// 3, …).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Dot {
    pub replica: ReplicaId,
    pub sequence: u64,
}

/// A set of updates: from each replica, all up to a number. An entry with 0 records that an
/// incarnation exists.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct VersionVector {
    /// Sorted by replica, each once.
    entries: Vec<(ReplicaId, u64)>,
}

impl VersionVector {
    /// The empty set.
    #[must_use]
    pub fn new() -> Self {
        VersionVector::default()
    }

    /// The number up to which `replica`'s updates are in the set; `None` if this incarnation is not
    /// known.
    #[must_use]
    pub fn get(&self, replica: ReplicaId) -> Option<u64> {
        self.position(replica).ok().map(|at| self.entries[at].1)
    }

    /// Whether the update is in the set.
    #[must_use]
    pub fn contains(&self, dot: Dot) -> bool {
        self.get(dot.replica).is_some_and(|sequence| dot.sequence <= sequence)
    }

    /// Whether every update of `other` is in this set. Incarnations that are known and have no
    /// updates do not count.
    #[must_use]
    pub fn includes(&self, other: &VersionVector) -> bool {
        other.entries.iter().all(|(replica, sequence)| *sequence <= self.get(*replica).unwrap_or(0))
    }

    /// Adds `replica`'s updates up to `sequence`. Whether the vector changed.
    pub fn raise(&mut self, replica: ReplicaId, sequence: u64) -> bool {
        match self.position(replica) {
            Ok(at) if self.entries[at].1 >= sequence => false,
            Ok(at) => {
                self.entries[at].1 = sequence;
                true
            }
            Err(at) => {
                self.entries.insert(at, (replica, sequence));
                true
            }
        }
    }

    /// Adds everything in `other`. Whether the vector changed.
    pub fn merge(&mut self, other: &VersionVector) -> bool {
        other
            .entries
            .iter()
            .fold(false, |changed, (replica, sequence)| self.raise(*replica, *sequence) || changed)
    }

    /// Keeps what is in both sets.
    pub fn intersect(&mut self, other: &VersionVector) {
        self.entries.retain_mut(|(replica, sequence)| {
            let in_other = other.get(*replica);
            *sequence = (*sequence).min(in_other.unwrap_or(0));
            in_other.is_some()
        });
    }

    /// The newest incarnation of a node that is known.
    #[must_use]
    pub fn newest_incarnation(&self, node: NodeId) -> Option<u32> {
        let after = self.entries.partition_point(|(replica, _)| replica.node <= node);
        let (newest, _) = self.entries[..after].last()?;
        (newest.node == node).then_some(newest.incarnation)
    }

    /// All entries, by replica.
    pub fn iter(&self) -> impl Iterator<Item = (ReplicaId, u64)> + '_ {
        self.entries.iter().copied()
    }

    /// How many incarnations are known.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no incarnation is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn position(&self, replica: ReplicaId) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&replica, |(replica, _)| *replica)
    }
}

impl Codec for VersionVector {
    fn encode(&self, out: &mut Vec<u8>) {
        self.entries.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let entries: Vec<(ReplicaId, u64)> = input.read()?;
        if entries.windows(2).all(|pair| pair[0].0 < pair[1].0) {
            Ok(VersionVector { entries })
        } else {
            Err(DecodeError::Invalid { field: "version vector" })
        }
    }
}

crate::layout! { struct ReplicaId { node, incarnation } }

impl FromIterator<(ReplicaId, u64)> for VersionVector {
    fn from_iter<I: IntoIterator<Item = (ReplicaId, u64)>>(entries: I) -> Self {
        let mut vector = VersionVector::new();
        for (replica, sequence) in entries {
            vector.raise(replica, sequence);
        }
        vector
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.incarnation)
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.replica, self.sequence)
    }
}

impl fmt::Display for VersionVector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (position, (replica, sequence)) in self.entries.iter().enumerate() {
            let comma = if position == 0 { "" } else { ", " };
            write!(f, "{comma}{replica}:{sequence}")?;
        }
        f.write_str("}")
    }
}

#[cfg(test)]
mod tests {
    use super::{Dot, ReplicaId, VersionVector};
    use crate::codec::{Codec, decode_whole};
    use crate::{Bytes, NodeId};
    use proptest::prelude::*;

    fn replica(node: u64, incarnation: u32) -> ReplicaId {
        ReplicaId { node: NodeId(node), incarnation }
    }

    fn vectors() -> impl Strategy<Value = VersionVector> {
        let entry = (0..4u64, 1..3u32, 0..5u64)
            .prop_map(|(node, run, number)| (replica(node, run), number));
        proptest::collection::vec(entry, 0..8).prop_map(|entries| entries.into_iter().collect())
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn merging_and_intersecting_bound_both_sets(a in vectors(), b in vectors()) {
            let mut all = a.clone();
            let mut common = a.clone();
            prop_assert_eq!(all.merge(&b), all != a);
            common.intersect(&b);
            prop_assert!(all.includes(&a) && all.includes(&b));
            prop_assert!(a.includes(&common) && b.includes(&common));
            for (replica, sequence) in all.iter().filter(|(_, sequence)| *sequence > 0) {
                let dot = Dot { replica, sequence };
                prop_assert!(a.contains(dot) || b.contains(dot));
                prop_assert_eq!(common.contains(dot), a.contains(dot) && b.contains(dot));
            }
        }

        #[test]
        fn vectors_round_trip(vector in vectors()) {
            let mut bytes = Vec::new();
            vector.encode(&mut bytes);
            prop_assert_eq!(decode_whole(Bytes::from(bytes)), Ok(vector));
        }
    }

    #[test]
    fn an_incarnation_without_updates_is_known_and_covers_nothing() {
        let vector: VersionVector =
            [(replica(1, 1), 3), (replica(1, 2), 0), (replica(2, 1), 1)].into_iter().collect();
        assert_eq!(vector.newest_incarnation(NodeId(1)), Some(2));
        assert_eq!(vector.newest_incarnation(NodeId(3)), None);
        assert!(!vector.contains(Dot { replica: replica(1, 2), sequence: 1 }));
        assert!(VersionVector::new().includes(&[(replica(9, 1), 0)].into_iter().collect()));
        assert_eq!(vector.to_string(), "{1.1:3, 1.2:0, 2.1:1}");
    }
}
