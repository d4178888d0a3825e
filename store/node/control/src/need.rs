//! Decides whether any shard still needs a disk.
//!
//! **Problem:** a disk that was replaced can return, for example after a failed mount. It can have
//! the only copy of a write, and so can the files that a node has *quarantined*.
//!
//! **Idea:** [`need_for`] looks in a survey for proof that each shard does without the disk. The
//! cluster asks it before it retires an id, and a node before it sets files aside or deletes them.
//!
//! **Invariant:** a report that is missing proves nothing, so the disk is needed.
//!
//! Source: ADR 69.

use crate::interface::{Cluster, Report, Survey};
use quorate_membership::{ClusterMetadata, Member};
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Keyspace, Level};
use quorate_types::{GroupId, NodeId, bug};
use std::fmt;

/// Data that the cluster wants to give up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disk {
    /// The data directory of a member that was replaced.
    Of(NodeId),
    /// The files that this node has set aside: damaged ones, and those of its earlier ids.
    Quarantined,
}

/// Why a disk must stay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// This node does not know all shards yet, or lacks the reports to tell.
    Unknown,
    /// This Raft group has not shown that it works without the disk.
    Entries(GroupId),
    /// This shard without a leader may have acknowledged a write that only the disk has. No Raft
    /// group needs the disk.
    Writes(GroupId),
    /// This node has damage that is not repaired yet.
    Repair,
    /// A forced recovery has given up an earlier id of this node. Only a person deletes its files.
    Recovery,
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Need::Unknown => "this node does not know the state of all shards yet",
            Need::Entries(_) => "a shard has not shown that it works without it",
            Need::Writes(_) => "it may have the only copy of a causal or eventual write",
            Need::Repair => "this node is not repaired yet",
            Need::Recovery => "a forced recovery has given it up",
        })
    }
}

/// The first reason to keep `disk`. `None` if all shards have everything that is on it.
#[must_use]
pub fn need_for(cluster: &Cluster<'_>, survey: &Survey, disk: Disk) -> Option<Need> {
    let metadata = &cluster.metadata;
    if cluster.declarations.version() != metadata.catalog.version {
        return Some(Need::Unknown);
    }

    // A deleted keyspace counts, because it can be restored.
    let shards = |has_leader: bool| {
        let hosted = cluster.declarations.hosted();
        let keyspaces = hosted.filter(move |keyspace| keyspace.level.has_leader() == has_leader);
        keyspaces.flat_map(|keyspace| keyspace.shards().into_iter().map(move |id| (keyspace, id)))
    };

    let is_on_disk = |voter: NodeId| match disk {
        Disk::Of(id) => voter == id,
        Disk::Quarantined => metadata.is_replaced(voter),
    };
    let needs_entries = |shard: &GroupId| {
        bug!(NEEDED_MEMBER_RETIRED, return false);
        !works_without(metadata, survey, *shard, &is_on_disk)
    };
    if let Some(shard) = shards(true).map(|(_, shard)| shard).find(needs_entries) {
        return Some(Need::Entries(shard));
    }

    let Disk::Of(id) = disk else { return need_for_quarantined(cluster, survey) };
    let needs_writes = |(keyspace, shard): &(&Keyspace, GroupId)| match survey.get(&id) {
        // Its retirement has settled its earlier writes, but it may have accepted new ones.
        Some(own) if metadata.is_retired(id) => {
            bug!(LONE_WRITES_QUARANTINED, return false);
            own.lone_writes.contains(shard)
        }
        _ => {
            let is_intact = |other| intact(metadata, survey, other, *shard).is_some();
            may_have_only_copy(metadata, keyspace, *shard, id, &is_intact)
        }
    };
    shards(false).find(needs_writes).map(|(_, shard)| Need::Writes(shard))
}

/// The report of a member that stays in the cluster, and knows of no damage in `shard`.
fn intact<'a>(
    metadata: &ClusterMetadata,
    survey: &'a Survey,
    id: NodeId,
    shard: GroupId,
) -> Option<&'a Report> {
    let stays = metadata.present.contains_key(&id) && !metadata.is_replaced(id);
    survey.get(&id).filter(|report| stays && !report.damaged.contains(&shard.keyspace()))
}

/// Whether a Raft group has committed members among which no voter `is_on_disk`. That entry follows
/// all entries that such a voter has acknowledged, so each majority of these members has them.
fn works_without(
    metadata: &ClusterMetadata,
    survey: &Survey,
    group: GroupId,
    is_on_disk: &dyn Fn(NodeId) -> bool,
) -> bool {
    let replicas = survey.values().filter_map(|report| report.groups.get(&group));
    let leaders = replicas.filter(|replica| replica.leads);
    let Some(leader) = leaders.max_by_key(|leader| leader.term) else { return false };

    // A majority in its term also proves that no later leader has changed the members again.
    let confirms = |voter| {
        let report = intact(metadata, survey, voter, group);
        let replica = report.and_then(|report| report.groups.get(&group));
        replica.is_some_and(|replica| replica.has_copy && replica.term == leader.term)
    };
    leader.has_committed_members
        && !leader.members.all_voters().any(is_on_disk)
        && leader.members.has_quorum(confirms)
}

/// Whether `id` can have acknowledged a write to a shard without a leader, together with only such
/// replicas as are not intact.
pub(crate) fn may_have_only_copy(
    metadata: &ClusterMetadata,
    keyspace: &Keyspace,
    shard: GroupId,
    id: NodeId,
    is_intact: &dyn Fn(NodeId) -> bool,
) -> bool {
    let Some(placement) = metadata.replicas.get(&shard) else { return false };
    let replicas = &placement.replicas;
    let declared = match keyspace.level {
        Level::Causal => 1,
        _ => keyspace.writes.unwrap_or(DEFAULT_WRITE_QUORUM),
    };
    let copies = replicas.current.len().min(declared.into());

    // A new replica accepts writes as soon as it has copied the data, which is before the move
    // ends. So all nodes of a move count.
    let missing = replicas.nodes().filter(|node| *node == id || !is_intact(*node));
    replicas.since(id).is_some() && missing.count() >= copies
}

/// What keeps the quarantined files of this node, if no Raft group does.
fn need_for_quarantined(cluster: &Cluster<'_>, survey: &Survey) -> Option<Need> {
    let metadata = &cluster.metadata;
    if metadata.lost.iter().any(|lost| metadata.successors(*lost).any(|id| id == cluster.me)) {
        return Some(Need::Recovery);
    }

    let mut is_damaged = survey.get(&cluster.me).is_some_and(|report| !report.damaged.is_empty());
    bug!(LOST_WRITES_DELETED, is_damaged = false);
    if is_damaged {
        return Some(Need::Repair);
    }

    // A replaced member stays in the list while a shard needs it, and these files may be its disk.
    let is_settled = |id: &NodeId| survey.contains_key(id) && !metadata.is_replaced(*id);
    let is_member = metadata.present.get(&cluster.me).is_some_and(Member::has_started);
    // A single node has nothing to repair from.
    let has_peers = metadata.present.len() > 1;
    let is_known = is_member && has_peers && metadata.present.keys().all(is_settled);
    (!is_known).then_some(Need::Unknown)
}

#[cfg(test)]
mod tests {
    use super::{Disk, Need, need_for};
    use crate::{Cluster, Liveness, Removal, Report, Survey, bugs};
    use quorate_consensus::raft::Configuration;
    use quorate_membership::{ClusterMetadata, Member};
    use quorate_node::declaration::{DEFAULT_GROUP, Declarations, Keyspace};
    use quorate_node::forced_recovery::GroupReport;
    use quorate_types::{GroupId, NodeId, Term};
    use std::collections::BTreeSet;
    use std::sync::Arc;

    /// This node is the successor of `OLD`. Node 1 leads.
    const ME: NodeId = NodeId(3);
    const OLD: NodeId = NodeId(4);
    const ENTRIES: Option<Need> = Some(Need::Entries(DEFAULT_GROUP));
    const CAUSAL: &str = "level = 'causal'";
    const EVENTUAL: &str = "level = 'eventual', writes = 2";

    struct Case {
        metadata: ClusterMetadata,
        declarations: Declarations,
        survey: Survey,
    }

    type Change = fn(&mut Case);

    fn voters(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    impl Case {
        /// All Raft groups have left `OLD`, which is silent. The keyspace `carts` has `settings`,
        /// and a replica on each member.
        fn new(settings: &str, change: Change) -> Case {
            let file = format!("keyspace = [{{ name = 'carts', data = 'redis', {settings} }}]");
            let declarations = Declarations::parse(&file).unwrap();
            let members = (1..=4).map(|id| Member::new(NodeId(id), "n", ""));
            let mut metadata = ClusterMetadata::of(members, 1);
            metadata.catalog.version = declarations.version();

            let report = |id: u64| {
                let replica = GroupReport {
                    term: Term(2),
                    members: Configuration::of_voters(voters(&[1, 2, 3])),
                    has_committed_members: true,
                    has_copy: true,
                    leads: id == 1,
                    ..GroupReport::default()
                };
                let shards = declarations.hosted().flat_map(Keyspace::shards);
                let groups = shards.map(|shard| (shard, replica.clone())).collect();
                (NodeId(id), Report { groups, ..Report::default() })
            };
            let survey = (1..=3).map(report).collect();

            let mut case = Case { metadata, declarations, survey };
            let carts = case.carts();
            case.metadata.start_replicas(&[carts], &voters(&[1, 2, 3, 4]), None);
            case.member(3).replaces = Some(OLD);
            case.member(4).is_learner = true;
            change(&mut case);
            case
        }

        fn carts(&self) -> GroupId {
            self.declarations.get("carts").unwrap().id.shard(0)
        }

        fn member(&mut self, id: u64) -> &mut Member {
            self.metadata.present.get_mut(&NodeId(id)).unwrap()
        }

        fn report(&mut self, id: u64) -> &mut Report {
            self.survey.entry(NodeId(id)).or_default()
        }

        fn replica(&mut self, id: u64) -> &mut GroupReport {
            self.report(id).groups.get_mut(&DEFAULT_GROUP).unwrap()
        }

        fn silence(&mut self, id: u64) {
            self.survey.remove(&NodeId(id));
        }

        fn damage(&mut self, id: u64, shard: GroupId) {
            self.report(id).damaged.insert(shard.keyspace());
        }

        fn remove(&mut self, id: NodeId) {
            let member = self.metadata.present.remove(&id).unwrap();
            self.metadata.removed.insert(id, member);
        }

        fn with_cluster<T>(&self, decide: impl FnOnce(&Cluster<'_>) -> T) -> T {
            let connected = self.survey.keys().copied().collect();
            decide(&Cluster {
                me: ME,
                metadata: Arc::new(self.metadata.clone()),
                declarations: Arc::new(self.declarations.clone()),
                in_force: 0,
                leads: false,
                liveness: Liveness::new(ME, &connected, &BTreeSet::new()),
                unix_ms: 0,
                rooms: Default::default(),
                has_backup: false,
                configuration: &|_| Configuration::default(),
            })
        }

        fn need(&self, disk: Disk) -> Option<Need> {
            self.with_cluster(|cluster| need_for(cluster, &self.survey, disk))
        }
    }

    #[test]
    fn a_raft_group_needs_a_disk_until_it_has_proved_otherwise() {
        let cases: [(&str, Change); 8] = [
            ("no leader", |case| case.replica(1).leads = false),
            ("a silent leader", |case| case.silence(1)),
            ("an uncommitted change", |case| case.replica(1).has_committed_members = false),
            ("a joint configuration", |case| {
                case.replica(1).members =
                    Configuration::new(voters(&[1, 2, 3]), voters(&[1, 2, 4]), Vec::new());
            }),
            ("a deposed leader", |case| (2..=3).for_each(|id| case.replica(id).term = Term(3))),
            ("no copies", |case| (2..=3).for_each(|id| case.replica(id).has_copy = false)),
            ("damaged tables", |case| (1..=2).for_each(|id| case.damage(id, DEFAULT_GROUP))),
            ("a majority with another replaced disk", |case| {
                case.member(1).replaces = Some(NodeId(2));
                case.replica(3).has_copy = false;
            }),
        ];
        assert_eq!(Case::new(EVENTUAL, |_| {}).need(Disk::Of(OLD)), None);
        for (name, change) in cases {
            let case = Case::new(EVENTUAL, change);
            assert_eq!(case.need(Disk::Of(OLD)), ENTRIES, "{name}");
            assert_eq!(case.need(Disk::Quarantined), ENTRIES, "{name}");
        }
    }

    #[test]
    fn an_operator_must_force_the_removal_of_a_needed_member() {
        let check = |change: Change, is_forced| {
            let case = Case::new(EVENTUAL, change);
            case.with_cluster(|cluster| Removal::new(cluster, OLD).check(&case.survey, is_forced))
        };
        let lose_leader: Change = |case| case.replica(1).leads = false;
        assert_eq!(check(|_| {}, false), Ok(()));
        assert!(check(lose_leader, false).is_err());
        assert_eq!(check(lose_leader, true), Ok(()));
    }

    #[test]
    fn a_shard_without_a_leader_needs_a_disk_if_no_intact_replica_must_have_its_writes() {
        let cases: [(&str, &str, Change, bool); 6] = [
            ("one copy is enough", CAUSAL, |_| {}, true),
            ("it responds, and is not retired", CAUSAL, |case| _ = case.report(4), true),
            ("each write has a second copy", EVENTUAL, |_| {}, false),
            ("that may be on a silent disk", EVENTUAL, |case| case.silence(2), true),
            ("or a damaged one", EVENTUAL, |case| case.damage(2, case.carts()), true),
            ("or a replaced one", EVENTUAL, |case| case.member(1).replaces = Some(NodeId(2)), true),
        ];
        for (name, settings, change, is_needed) in cases {
            let case = Case::new(settings, change);
            let expect = is_needed.then_some(Need::Writes(case.carts()));
            assert_eq!(case.need(Disk::Of(OLD)), expect, "{name}");
        }
    }

    #[test]
    fn a_retired_disk_that_returns_first_passes_on_its_writes() {
        let mut case = Case::new(CAUSAL, |case| case.remove(OLD));
        let carts = case.carts();
        case.report(4);
        assert_eq!(case.need(Disk::Of(OLD)), None);

        case.report(4).lone_writes.insert(carts);
        let run = || case.need(Disk::Of(OLD));
        assert_eq!(run(), Some(Need::Writes(carts)));
        assert_eq!(bugs::LONE_WRITES_QUARANTINED.inject_into(run).unwrap(), None);
    }

    #[test]
    fn quarantined_files_stay_until_nothing_can_need_them() {
        let unknown = Some(Need::Unknown);
        let cases: [(&str, Change, Option<Need>); 7] = [
            ("no fault", |_| {}, None),
            ("damage", |case| case.damage(3, case.carts()), Some(Need::Repair)),
            ("a recovery", |case| _ = case.metadata.lost.insert(OLD), Some(Need::Recovery)),
            ("an old catalog", |case| case.metadata.catalog.version += 1, unknown),
            ("this node has not started", |case| case.member(3).name.clear(), unknown),
            ("this node is removed", |case| case.remove(ME), unknown),
            ("a silent member", |case| case.silence(2), unknown),
        ];
        for (name, change, expect) in cases {
            let mut case = Case::new(CAUSAL, |case| case.remove(OLD));
            change(&mut case);
            assert_eq!(case.need(Disk::Quarantined), expect, "{name}");
        }

        let replacing = Case::new(CAUSAL, |case| _ = case.report(4));
        assert_eq!(replacing.need(Disk::Quarantined), unknown);

        let alone = Case::new(CAUSAL, |case| {
            case.metadata.present.retain(|id, _| *id == ME);
            case.survey.retain(|id, _| *id == ME);
            for replica in case.report(3).groups.values_mut() {
                replica.leads = true;
                replica.members = Configuration::of_voters(vec![ME]);
            }
        });
        assert_eq!(alone.need(Disk::Quarantined), unknown);
    }

    #[test]
    fn an_injected_bug_deletes_the_only_copy_of_a_write() {
        let mut case = Case::new(CAUSAL, |case| case.remove(OLD));
        case.damage(3, case.carts());
        let run = || case.need(Disk::Quarantined);
        assert_eq!(bugs::LOST_WRITES_DELETED.inject_into(run).unwrap(), None);
    }
}
