//! The list of members.

use crate::backup_writers::BackupWriters;
use crate::catalog::Catalog;
use crate::even_placement::{Candidate, Shard, keyspace, place_evenly};
use crate::job::{Job, JobId};
use crate::member::Member;
use crate::usage::Usage;
use crate::version::{ClusterVersion, TooOld};
use quorate_leaderless::Placement;
use quorate_types::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of voters of a group that does not declare it. It tolerates two failures.
pub const VOTERS_MAX: u8 = 5;

/// The list as of some log entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterMetadata {
    /// The members of the cluster; empty until a first leader has recorded the initial ones.
    pub present: BTreeMap<NodeId, Member>,
    /// Removed members as they were last: a group may still need their votes while it changes its
    /// configuration.
    pub removed: BTreeMap<NodeId, Member>,
    /// The members that [`crate::Repair`] has marked. Others get their replicas.
    pub dead: BTreeSet<NodeId>,
    /// The members that have no room. They keep their replicas, but a new one goes to them only if
    /// its shard would otherwise lack a replica or a region.
    pub full: BTreeSet<NodeId>,
    /// The removed members whose messages no node accepts, even if a group needs their votes. It
    /// only grows.
    pub lost: BTreeSet<NodeId>,
    /// The [voters of the default keyspace](ClusterMetadata::default_voters). Empty while all
    /// members can vote.
    pub chosen_voters: BTreeSet<NodeId>,
    /// Drawn at random when the initial members were recorded. It distinguishes this cluster from
    /// others that were started with the same names.
    pub bootstrap_id: u64,
    /// The secret from which keyspaces derive the seeds of their hashes. It never changes, and no
    /// API shows it.
    pub hash_secret: u64,
    /// The first voters of each group other than the default keyspace's, and where it is placed.
    pub groups: BTreeMap<GroupId, InitialVoters>,
    /// Which members hold each shard of the leaderless keyspaces.
    pub replicas: BTreeMap<GroupId, Placement>,
    /// What the placed groups need. Keyspaces that have always been small and idle are missing.
    pub usage: BTreeMap<GroupId, Usage>,
    pub catalog: Catalog,
    /// The running jobs, and the last ones that have ended.
    pub jobs: BTreeMap<JobId, Job>,
    pub backup: BackupWriters,
    /// The version in force: all members support it.
    pub version: ClusterVersion,
}

/// The voters that a new group starts with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitialVoters {
    /// It campaigns at once. The others wait for a leader as usual.
    pub first_candidate: NodeId,
    /// All initial voters.
    pub voters: Vec<NodeId>,
    /// Where the data belongs now, if not all members hold it.
    pub placement: Option<GroupPlacement>,
}

/// The members that should hold a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupPlacement {
    /// The declared number of replicas. There are fewer if the cluster is smaller.
    pub replication_factor: u8,
    /// The voters.
    pub nodes: BTreeSet<NodeId>,
    /// The read replicas. They have no vote, and do not count for `replication_factor`.
    pub learners: BTreeSet<NodeId>,
    /// The one that should lead, so that each member leads its share of the groups.
    pub leader: NodeId,
}

impl GroupPlacement {
    /// Whether this member should have a replica, with or without a vote.
    #[must_use]
    pub fn contains(&self, id: NodeId) -> bool {
        self.nodes.contains(&id) || self.learners.contains(&id)
    }
}

impl ClusterMetadata {
    /// A list of initial members.
    #[must_use]
    pub fn of(members: impl IntoIterator<Item = Member>, bootstrap_id: u64) -> ClusterMetadata {
        let present: BTreeMap<_, _> =
            members.into_iter().map(|member| (member.id, member)).collect();
        ClusterMetadata { present, bootstrap_id, ..ClusterMetadata::default() }
    }

    /// Whether the shards of a node need this list, if they have had `before`. The catalog concerns
    /// them only during a split.
    #[must_use]
    pub fn concerns_shards(&self, before: &ClusterMetadata) -> bool {
        let is_splitting = |list: &ClusterMetadata| {
            list.catalog.keyspaces.values().any(|entry| entry.splitting.is_some())
        };
        (&before.present, &before.removed, before.version)
            != (&self.present, &self.removed, self.version)
            || (&before.groups, &before.replicas) != (&self.groups, &self.replicas)
            || before.lost != self.lost
            || before.chosen_voters != self.chosen_voters
            || before.backup.cut_off != self.backup.cut_off
            || self
                .catalog
                .keyspaces
                .values()
                .any(|entry| !entry.has_leader && entry.awaited_version > before.catalog.version)
            || is_splitting(before)
            || is_splitting(self)
    }

    /// Whether no other member has all data of one of the leaderless keyspaces.
    #[must_use]
    pub fn is_last_replica(&self, id: NodeId) -> bool {
        let is_other = |node: &NodeId| *node != id && self.present.contains_key(node);
        let is_lost = |placement: &Placement| !placement.replicas.current.keys().any(is_other);
        self.replicas.values().any(is_lost)
    }

    /// Records the first replicas of `groups`. If they already have replicas, only their number
    /// changes.
    pub fn start_replicas(
        &mut self,
        groups: &[GroupId],
        nodes: &[NodeId],
        replication_factor: Option<u8>,
    ) {
        let candidates: Vec<Candidate> =
            nodes.iter().filter_map(|id| self.present.get(id)).map(Member::candidate).collect();
        if candidates.is_empty() {
            return;
        }
        let new = groups.iter().filter(|group| !self.replicas.contains_key(group));
        let new = new.map(|group| (*group, replication_factor, BTreeSet::new())).collect();
        for (group, nodes) in self.place(&candidates, new, &|_, _| true) {
            self.replicas.insert(group, Placement::new(nodes));
        }
        for group in groups {
            self.replicas
                .entry(*group)
                .and_modify(|placement| placement.replication_factor = replication_factor);
        }
    }

    /// Gives up all data that only `id` has. Returns false, and changes nothing, if no other member
    /// can store it.
    pub(crate) fn abandon(&mut self, id: NodeId) -> bool {
        let is_other = |node: &NodeId| *node != id && self.present.contains_key(node);
        let is_lost = |(_, placement): &(&GroupId, &Placement)| {
            !placement.replicas.current.keys().any(is_other)
        };
        let lost = self.replicas.iter().filter(is_lost);
        let lost = lost
            .map(|(group, placement)| (*group, placement.replication_factor, BTreeSet::new()))
            .collect();
        let can_hold = |_, node| node != id;
        let placed = self.place(&self.candidates(), lost, &can_hold);
        if placed.iter().any(|(_, nodes)| nodes.is_empty()) {
            return false;
        }
        for (group, nodes) in placed {
            self.replicas.get_mut(&group).expect("it was there").start_anew(nodes);
        }
        true
    }

    /// The members that can store data. A member that has never been started cannot.
    fn candidates(&self) -> Vec<Candidate> {
        self.present.values().filter(|member| member.has_started()).map(Member::candidate).collect()
    }

    /// Moves the data of leaderless keyspaces to the members that should store it, unless it is
    /// there or on its way.
    pub(crate) fn place_replicas(&mut self) {
        let target =
            |placement: &Placement| (placement.replication_factor, placement.target.clone());
        let all = self.replicas.iter().map(|(group, placement)| (*group, target(placement)));
        let all = all
            .map(|(group, (replication_factor, nodes))| (group, replication_factor, nodes))
            .collect();
        let placed = self.place(&self.candidates(), all, &|_, _| true);
        for (group, nodes) in placed.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
            let placement = self.replicas.get_mut(&group).expect("it was there");
            placement.move_to(&nodes, |node| self.removed.contains_key(&node));
        }
    }

    /// The `candidates` that should hold each group. `groups` contains the number of replicas, and
    /// where they should be now. Without a number, a group goes to all members for which `can_hold`
    /// is true.
    pub(crate) fn place(
        &self,
        candidates: &[Candidate],
        groups: Vec<(GroupId, Option<u8>, BTreeSet<NodeId>)>,
        can_hold: &dyn Fn(GroupId, NodeId) -> bool,
    ) -> Vec<(GroupId, BTreeSet<NodeId>)> {
        let shard = |(group, replication_factor, nodes): (GroupId, Option<u8>, _)| Shard {
            group,
            replication_factor: replication_factor.map_or(usize::MAX, usize::from),
            nodes,
            is_measured: self.is_measured(group),
            leader_regions: self
                .leader_regions(group)
                .filter(|_| replication_factor == Some(VOTERS_MAX)),
            is_new: (self.catalog.keyspaces.get(&group.keyspace()))
                .is_some_and(|entry| entry.splitting.map(usize::from) == Some(group.number())),
        };
        let mut shards: Vec<Shard> = groups.into_iter().map(shard).collect();
        let same_keyspace =
            |left: &Shard, right: &Shard| keyspace(left.group) == keyspace(right.group);
        for shards in shards.chunk_by_mut(same_keyspace) {
            let mut candidates = self.without_dead(candidates, shards, can_hold);
            for candidate in &mut candidates {
                candidate.is_full = self.full.contains(&candidate.node);
            }
            place_evenly(&candidates, shards, can_hold);
        }
        shards.into_iter().map(|shard| (shard.group, shard.nodes)).collect()
    }

    /// Puts the newest version in force that all members support.
    pub(crate) fn raise_version(&mut self) {
        let supported =
            self.present.values().map(|member| member.version).min().unwrap_or_default();
        self.version = self.version.max(supported);
    }

    /// Checks that this release supports the version in force.
    ///
    /// # Errors
    /// [`TooOld`]: the node must not serve.
    pub fn check_version(&self) -> Result<(), TooOld> {
        let in_force = self.version;
        if in_force > ClusterVersion::SUPPORTED { Err(TooOld { in_force }) } else { Ok(()) }
    }

    /// The name of a present or removed member, or else its id in hexadecimal.
    #[must_use]
    pub fn name_of(&self, id: NodeId) -> String {
        let member = self.present.get(&id).or_else(|| self.removed.get(&id));
        let name = member.map(|member| member.name.clone()).filter(|name| !name.is_empty());
        name.unwrap_or_else(|| format!("{:x}", id.0))
    }

    /// The ids of the members that can get votes, because they are not declared as learners.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.present.values().filter(|member| !member.is_learner).map(|member| member.id)
    }

    /// The ids of the members that should have no vote.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.present.values().filter(|member| member.is_learner).map(|member| member.id)
    }
}
