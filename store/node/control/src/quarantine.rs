//! Decides when a node gives up an old disk, and when it deletes the files that it has set aside.
//!
//! **Problem:** a node *quarantines* damaged tables, and the data of an earlier member id. These
//! files can have the only copy of a write, so an operator may still need them.
//!
//! **Invariant:** they stay until the node is completely repaired, and every member responds.

use crate::interface::Cluster;
use quorate_membership::{ClusterMetadata, Member};
use quorate_types::{NodeId, bug};

/// What a node knows about its own data.
#[derive(Clone, Copy, Default, Debug)]
pub struct OwnData {
    /// Whether a shard still needs entries or tables from other members.
    pub has_damaged_shard: bool,
    /// Whether a Raft group knows no leader.
    pub lacks_leader: bool,
    /// Whether the node still uses tables in which it has found damage.
    pub has_damaged_tables: bool,
    /// Whether a replica without a leader has lost writes that no other replica has sent again.
    pub lacks_writes: bool,
}

/// Whether all shards work without anything that this node has set aside.
#[must_use]
pub fn can_delete_quarantined_files(cluster: &Cluster<'_>, data: OwnData) -> bool {
    let metadata = &cluster.metadata;
    let members = || metadata.present.keys().copied();

    let mut lacks_writes = data.lacks_writes;
    bug!(LOST_WRITES_DELETED, lacks_writes = false);
    let is_repaired =
        !(data.has_damaged_shard || data.lacks_leader || data.has_damaged_tables || lacks_writes);

    // With an older catalog, `data` may not cover all shards.
    let is_current = cluster.declarations.version() == metadata.catalog.version
        && metadata.present.get(&cluster.me).is_some_and(Member::has_started);

    // A replaced member stays in the list while its removal could give up a write.
    let is_replacing = members().any(|id| metadata.is_replaced(id));

    // A single node has nothing to repair from.
    let has_peers = metadata.present.len() > 1;
    let all_respond = members().all(|id| cluster.liveness.responds(id));

    is_repaired && is_current && !is_replacing && has_peers && all_respond
}

/// Whether `me` is a disk that has returned after it was replaced, and that has passed on its
/// writes. The node then quarantines its data, and rejoins. `has_lone_writes` returns whether one
/// of its replicas has writes that no other one has.
#[must_use]
pub fn has_handed_over(
    metadata: &ClusterMetadata,
    me: NodeId,
    has_lone_writes: impl FnOnce() -> bool,
) -> bool {
    let is_replaced = metadata.removed.contains_key(&me) && metadata.is_replaced(me);
    bug!(LONE_WRITES_QUARANTINED, return is_replaced);
    is_replaced && !has_lone_writes()
}

#[cfg(test)]
mod tests {
    use super::{OwnData, can_delete_quarantined_files, has_handed_over};
    use crate::{Cluster, Liveness, bugs};
    use quorate_consensus::raft::Configuration;
    use quorate_membership::{ClusterMetadata, Member};
    use quorate_types::NodeId;
    use std::collections::BTreeSet;
    use std::sync::Arc;

    const ME: NodeId = NodeId(1);

    struct Case {
        metadata: ClusterMetadata,
        suspected: BTreeSet<NodeId>,
        data: OwnData,
    }

    impl Case {
        /// Three members without a fault, after `change`.
        fn new(change: Change) -> Case {
            let members = (1..=3).map(|id| Member::new(NodeId(id), "n", ""));
            let metadata = ClusterMetadata::of(members, 1);
            let mut case = Case { metadata, suspected: BTreeSet::new(), data: OwnData::default() };
            change(&mut case);
            case
        }

        fn member(&mut self, id: u64) -> &mut Member {
            self.metadata.present.get_mut(&NodeId(id)).unwrap()
        }

        fn replace(&mut self, old: NodeId) {
            self.member(3).replaces = Some(old);
        }

        fn remove(&mut self, id: NodeId) {
            let member = self.metadata.present.remove(&id).unwrap();
            self.metadata.removed.insert(id, member);
        }

        fn replace_and_remove(&mut self, old: NodeId) {
            self.replace(old);
            self.remove(old);
        }
    }

    type Change = fn(&mut Case);

    fn can_delete(change: Change) -> bool {
        let Case { metadata, suspected, data } = Case::new(change);
        let connected = metadata.present.keys().copied().collect();
        let cluster = Cluster {
            me: ME,
            metadata: Arc::new(metadata),
            declarations: Arc::default(),
            in_force: 0,
            leads: false,
            liveness: Liveness::new(ME, &connected, &suspected),
            unix_ms: 0,
            is_disk_low: false,
            has_backup: false,
            configuration: &|_| Configuration::default(),
        };
        can_delete_quarantined_files(&cluster, data)
    }

    #[test]
    fn quarantined_files_stay_until_nothing_can_need_them() {
        let cases: [(&str, Change, bool); 12] = [
            ("no fault", |_| {}, true),
            ("a finished replacement", |case| case.replace_and_remove(NodeId(2)), true),
            ("an open replacement", |case| case.replace(NodeId(2)), false),
            ("a damaged shard", |case| case.data.has_damaged_shard = true, false),
            ("no leader", |case| case.data.lacks_leader = true, false),
            ("damaged tables", |case| case.data.has_damaged_tables = true, false),
            ("missing writes", |case| case.data.lacks_writes = true, false),
            ("an old catalog", |case| case.metadata.catalog.version += 1, false),
            ("this node has not started", |case| case.member(1).name.clear(), false),
            ("this node is removed", |case| case.remove(ME), false),
            ("no peers", |case| case.metadata.present.retain(|id, _| *id == ME), false),
            ("a silent member", |case| case.suspected = [NodeId(3)].into(), false),
        ];
        for (name, change, expect) in cases {
            assert_eq!(can_delete(change), expect, "{name}");
        }
    }

    #[test]
    fn an_injected_bug_deletes_the_only_copy_of_a_write() {
        let run = || can_delete(|case| case.data.lacks_writes = true);
        assert_eq!((run(), bugs::LOST_WRITES_DELETED.inject_into(run).unwrap()), (false, true));
    }

    fn rejoins(change: Change, has_lone_writes: bool) -> bool {
        has_handed_over(&Case::new(change).metadata, ME, || has_lone_writes)
    }

    #[test]
    fn a_replaced_disk_rejoins_after_it_has_passed_on_its_writes() {
        assert!(!rejoins(|_| {}, false));
        assert!(!rejoins(|case| case.remove(ME), false), "an operator has removed it");
        assert!(!rejoins(|case| case.replace(ME), false), "it is still a member");
        assert!(rejoins(|case| case.replace_and_remove(ME), false));
    }

    #[test]
    fn an_injected_bug_quarantines_the_only_copy_of_a_write() {
        let run = || rejoins(|case| case.replace_and_remove(ME), true);
        assert_eq!((run(), bugs::LONE_WRITES_QUARANTINED.inject_into(run).unwrap()), (false, true));
    }
}
