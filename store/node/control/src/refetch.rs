//! Decides when a node gives up tables in which it has found damage.
//!
//! **Problem:** the node restarts for that, and loses what it has in memory. Its copy may be the
//! best one that is left.
//!
//! **Invariant:** a node restarts only if each of these shards has a copy that its member has just
//! read in full, and if no shard needs this node for its majority because another one is away.

use quorate_membership::ClusterMetadata;
use quorate_types::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// What a member reports of its disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Copies {
    /// The shards of which it has all data.
    pub shards: BTreeSet<GroupId>,
    /// The keyspaces in whose tables it has found damage.
    pub damaged: BTreeSet<GroupId>,
}

impl Copies {
    /// Its shards of this keyspace.
    pub fn shards_of(&self, keyspace: GroupId) -> impl Iterator<Item = &GroupId> {
        self.shards.iter().filter(move |shard| shard.keyspace() == keyspace.keyspace())
    }

    fn has_undamaged(&self, shard: &GroupId) -> bool {
        self.shards.contains(shard)
            && self
                .damaged
                .iter()
                .flat_map(|id| self.shards_of(*id))
                .all(|damaged| damaged != shard)
    }
}

quorate_types::layout! { struct Copies { shards, damaged } }

/// The member that restarts next, and the keyspaces that it fetches again. `reports` are those of
/// the members that respond. The `checked` ones have read all their data since the damage was
/// found.
#[must_use]
pub fn next_refetch(
    metadata: &ClusterMetadata,
    reports: &BTreeMap<NodeId, Copies>,
    checked: &BTreeSet<NodeId>,
) -> Option<(NodeId, Vec<GroupId>)> {
    let has_good_copy = |shard: &GroupId| {
        checked.iter().filter_map(|id| reports.get(id)).any(|other| other.has_undamaged(shard))
    };
    let survives_restart = |shard: &GroupId| {
        let Some(members) = metadata.configuration(*shard) else { return false };
        let voters = members.voters().len();
        let responding = members.voters().iter().filter(|id| reports.contains_key(id)).count();
        responding == voters || 2 * responding.saturating_sub(1) > voters
    };
    for (id, own) in reports.iter().filter(|(_, own)| !own.damaged.is_empty()) {
        let is_fetchable = |keyspace: &GroupId| own.shards_of(*keyspace).all(has_good_copy);
        let keyspaces: Vec<GroupId> = own.damaged.iter().copied().filter(is_fetchable).collect();
        if !keyspaces.is_empty() && own.shards.iter().all(survives_restart) {
            return Some((*id, keyspaces));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_membership::Member;

    #[test]
    fn a_node_restarts_only_if_others_have_the_data_and_a_majority() {
        check(quorate_node::declaration::DEFAULT_GROUP);
        check(GroupId(GroupId::PER_KEYSPACE));
    }

    fn check(shard: GroupId) {
        let next = |members: u64, damaged: &[bool]| {
            let metadata =
                ClusterMetadata::of((1..=members).map(|id| Member::new(NodeId(id), "n", "")), 1);
            let copies = |is_damaged: &bool| Copies {
                shards: [shard].into(),
                damaged: is_damaged.then_some(shard).into_iter().collect(),
            };
            let reports = (1..).map(NodeId).zip(damaged.iter().map(copies)).collect();
            assert_eq!(
                next_refetch(&metadata, &reports, &BTreeSet::new()),
                None,
                "other damage may be unnoticed"
            );
            next_refetch(&metadata, &reports, &reports.keys().copied().collect())
                .map(|(id, _)| id.0)
        };
        assert_eq!(next(3, &[false, false, false]), None);
        assert_eq!(next(3, &[false, true, true]), Some(2), "one at a time");
        assert_eq!(next(3, &[true, true, true]), None, "memory has the last good copies");
        assert_eq!(next(1, &[true]), None);
        assert_eq!(next(3, &[true, false]), None, "the third node is down");
        assert_eq!(next(5, &[true, false, false, false]), Some(1));
        assert_eq!(next(2, &[true, false]), Some(1), "waiting would not help");
    }
}
