//! A keyspace and its shards, merged from the statuses of all nodes.

use crate::cluster::Cluster;
use crate::health::NodeState;
use crate::status::{
    CatchUp, FollowerStatus, KeyspaceStatus, ReplicaDamage, ReplicaStatus, ShardStatus, SplitStatus,
};
use quorate_node::declaration::{self, DEFAULT_WRITE_QUORUM, Data, Level};
use std::collections::BTreeMap;

/// An election takes less time.
const NO_LEADER_S: u64 = 3;
/// After this time, a leader knows the logs of its followers.
const FOLLOWERS_KNOWN_S: u64 = 5;

pub struct Keyspace<'a> {
    pub name: &'a str,
    pub declaration: &'a declaration::Keyspace,
    /// By the nodes that declare it.
    pub reports: Vec<(&'a str, &'a KeyspaceStatus)>,
    pub shards: Vec<Shard<'a>>,
    pub split: Option<SplitStatus>,
}

pub struct Shard<'a> {
    pub number: u32,
    /// The report of the leader, or else of the newest replica.
    pub newest: &'a ShardStatus,
    /// Only if it runs, and is not cut off.
    pub leader: Option<&'a str>,
    /// How long it has had no leader, if that is longer than an election.
    pub leaderless_s: Option<u64>,
    /// A request needs enough nodes of each of these sets.
    pub quorums: Vec<Quorum<'a>>,
    /// The members that are up, but lack data.
    pub behind: BTreeMap<&'a str, Behind<'a>>,
    /// By node.
    pub damage: BTreeMap<&'a str, ReplicaDamage>,
    pub requests_per_s: u64,
}

pub struct Quorum<'a> {
    pub nodes: &'a [String],
    pub needed: usize,
}

pub struct Behind<'a> {
    /// The number of log entries or updates that it lacks.
    pub lag: u64,
    pub catching_up: Option<&'a CatchUp>,
    /// Whether it is a learner, or the shard is moving to it.
    pub is_new: bool,
}

/// The reports about a shard, with the names of their nodes.
type Reports<'a> = [(&'a str, &'a ShardStatus)];

impl<'a> Keyspace<'a> {
    /// All keyspaces that any node declares, sorted by name.
    pub fn all(cluster: &Cluster<'a>) -> Vec<Keyspace<'a>> {
        let mut by_name: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (node, status) in &cluster.statuses {
            for keyspace in &status.keyspaces {
                by_name.entry(&keyspace.name).or_default().push((*node, keyspace));
            }
        }
        by_name.into_values().map(|reports| Keyspace::new(cluster, reports)).collect()
    }

    fn new(cluster: &Cluster<'a>, reports: Vec<(&'a str, &'a KeyspaceStatus)>) -> Keyspace<'a> {
        let (_, first) = reports[0];
        // During a job, a name stands for two keyspaces. During a split, only some nodes know the
        // new shard.
        let layout = |keyspace: &KeyspaceStatus| {
            (
                keyspace.declaration.shards,
                keyspace.level.has_leader(),
                keyspace.declaration.is_sharded(),
            )
        };
        let mut by_number: BTreeMap<u32, Vec<_>> = BTreeMap::new();
        for (node, report) in reports.iter().filter(|(_, report)| layout(report) == layout(first)) {
            report
                .shards
                .iter()
                .for_each(|shard| by_number.entry(shard.number).or_default().push((*node, shard)));
        }
        // A node that is cut off may not know that it is complete.
        let splits =
            reports.iter().filter(|(node, _)| cluster.is_up(node)).map(|(_, report)| report.split);
        let split = splits.min_by_key(|split| split.map(|split| split.lasted_s)).flatten();
        let shard = |(number, reports): (u32, Vec<_>)| {
            Shard::new(cluster, &first.declaration, number, &reports)
        };
        let shards = by_number.into_iter().map(shard).collect();
        Keyspace { name: &first.name, declaration: &first.declaration, reports, shards, split }
    }

    /// Whether only some nodes hold each of its shards, so that others can take their place.
    pub fn is_placed(&self, cluster: &Cluster<'_>) -> bool {
        let started = cluster.members.values().filter(|member| member.listed.has_started).count();
        self.declaration.replicas.is_some()
            || self.declaration.is_placeable()
                && self.shards.iter().any(|shard| shard.nodes().count() < started)
    }

    /// Whether the memory limit of a node stops its writes.
    pub fn needs_memory(&self) -> bool {
        let evicts = self.declaration.eviction().is_some_and(|eviction| eviction.policy.evicts());
        self.declaration.data == Data::Redis && !evicts
    }

    pub fn requests_per_s(&self) -> u64 {
        self.shards.iter().map(|shard| shard.requests_per_s).sum()
    }

    /// How many buckets one of its shards has.
    pub fn buckets_of(&self, shard: &Shard<'_>) -> u64 {
        let next = self.shards.iter().map(|other| other.number).find(|other| *other > shard.number);
        next.unwrap_or(quorate_types::BUCKETS.into()).saturating_sub(shard.number).into()
    }

    /// The numbers of the shards with a property.
    pub fn numbers(&self, has: impl Fn(&Shard<'a>) -> bool) -> Vec<u32> {
        self.shards.iter().filter(|shard| has(shard)).map(|shard| shard.number).collect()
    }

    /// Names some of its shards, as the subject of a sentence in the singular.
    pub fn part(&self, shards: &[u32]) -> String {
        match (shards, self.shards.len()) {
            (_, 1) => format!("The keyspace {}", self.name),
            ([one], _) => format!("Shard {one} of {}", self.name),
            (_, all) => {
                format!("In {} of its {all} shards, the keyspace {}", shards.len(), self.name)
            }
        }
    }
}

impl<'a> Shard<'a> {
    fn new(
        cluster: &Cluster<'a>,
        declaration: &declaration::Keyspace,
        number: u32,
        reports: &Reports<'a>,
    ) -> Shard<'a> {
        // A report with a replica is preferred, then one of a node that is up, then the newest.
        let rank = |(node, report): &&(&str, &ShardStatus)| {
            let position = |replica: &ReplicaStatus| {
                (replica.term, replica.is_leader(), replica.applied_index)
            };
            (
                report.replica.as_ref().map(|replica| (cluster.is_up(node), position(replica))),
                cluster.is_up(node),
            )
        };
        let (_, newest) = *reports.iter().max_by_key(rank).expect("a node has reported it");

        // A node that has failed in one keyspace can still lead others. A removed one leads until
        // it has handed over.
        let can_lead = |name: &&str| {
            cluster
                .members
                .get(name)
                .is_none_or(|member| matches!(member.state, NodeState::Up | NodeState::Failed))
        };
        let named = std::iter::once(newest).chain(witnesses(cluster, reports));
        let leader = named.filter_map(|report| report.leader.as_deref()).find(can_lead);
        let lacks_leader = declaration.level.has_leader() && leader.is_none();
        let leaderless_s =
            lacks_leader.then(|| leaderless_s(cluster, reports)).filter(|s| *s >= NO_LEADER_S);

        let sets =
            [&newest.voters, &newest.outgoing_voters].into_iter().filter(|nodes| !nodes.is_empty());
        let quorums =
            sets.map(|nodes| Quorum { nodes, needed: needed(declaration, nodes.len()) }).collect();
        let requests_per_s = reports.iter().map(|(_, report)| report.requests_per_s).sum();
        let mut shard = Shard {
            damage: reports
                .iter()
                .filter_map(|(node, shard)| Some((*node, shard.replica.as_ref()?.damage?)))
                .collect(),
            number,
            newest,
            leader,
            leaderless_s,
            quorums,
            behind: BTreeMap::new(),
            requests_per_s,
        };

        let replicas = reports.iter().filter_map(|(_, report)| report.replica.as_ref());
        let due_index = replicas.map(|replica| replica.earlier_index).max().unwrap_or(0);
        let up = shard.nodes().filter(|node| !lacks_leader && cluster.is_up(node));
        shard.behind = up
            .filter_map(|node| Some((node, shard.lag_of(cluster, node, due_index, reports)?)))
            .collect();
        shard
    }

    fn lag_of(
        &self,
        cluster: &Cluster<'_>,
        node: &str,
        due_index: u64,
        reports: &Reports<'a>,
    ) -> Option<Behind<'a>> {
        let own = reports
            .iter()
            .find(|(name, _)| *name == node)
            .and_then(|(_, report)| report.replica.as_ref());
        let follower = self.followers().iter().find(|follower| follower.name == node);
        let known = follower.filter(|_| self.newest.leader_for_s >= FOLLOWERS_KNOWN_S);
        let index =
            own.map(|replica| replica.applied_index).or(known.map(|follower| follower.index));
        let lag = index.map_or(0, |index| due_index.saturating_sub(index));
        let from_leader = follower.and_then(|follower| follower.catching_up.as_ref());
        let catching_up = from_leader.or(own.and_then(|replica| replica.catching_up.as_ref()));
        // In a large cluster, most members have no vote, and that says nothing about them.
        let is_learner = cluster
            .members
            .get(node)
            .is_some_and(|member| member.listed.is_learner || !member.listed.has_started);
        let is_new = is_learner || self.newest.moving_to.iter().any(|name| name == node);
        let is_paused = own.is_some_and(|replica| replica.is_paused);
        (lag > 0 || catching_up.is_some() || is_paused).then_some(Behind {
            lag,
            catching_up,
            is_new,
        })
    }

    /// The nodes that keep it, each once.
    pub fn nodes(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let ShardStatus { voters, outgoing_voters, learners, .. } = self.newest;
        let leaving = outgoing_voters
            .iter()
            .filter(|node| !voters.contains(node) && !learners.contains(node));
        voters.iter().chain(leaving).chain(learners).map(String::as_str)
    }

    /// Whether this node counts toward a quorum.
    pub fn has_voter(&self, node: &str) -> bool {
        self.quorums.iter().flat_map(|quorum| quorum.nodes).any(|voter| voter == node)
    }

    pub fn followers(&self) -> &'a [FollowerStatus] {
        self.newest.replica.as_ref().map_or(&[], |replica| &replica.followers)
    }

    /// How many of the nodes that `count` it can lose. `None` if they are too few already.
    pub fn spare(&self, counts: impl Fn(&str) -> bool) -> Option<usize> {
        let spare = |quorum: &Quorum<'_>| {
            quorum.nodes.iter().filter(|node| counts(node)).count().checked_sub(quorum.needed)
        };
        self.quorums.iter().map(spare).min().unwrap_or(Some(0))
    }

    pub fn has_quorum(&self, cluster: &Cluster<'_>) -> bool {
        self.spare(|node| cluster.is_up(node)).is_some()
    }

    pub fn accepts_writes(&self, cluster: &Cluster<'_>) -> bool {
        self.leaderless_s.is_none() && self.has_quorum(cluster)
    }
}

/// The reports whose leader counts. A node without a replica may remember an old one, and a paused
/// replica hears none.
fn witnesses<'a>(cluster: &Cluster<'_>, reports: &Reports<'a>) -> Vec<&'a ShardStatus> {
    let is_connected = |node: &str| cluster.state(node) != NodeState::CutOff;
    let connected =
        || reports.iter().filter(|(node, _)| is_connected(node)).map(|(_, report)| *report);
    let has_replica = connected().any(|report| report.replica.is_some());
    let counts = |report: &&ShardStatus| {
        report.replica.as_ref().map_or(!has_replica, |replica| !replica.is_paused)
    };
    connected().filter(counts).collect()
}

/// How long no node has known a leader that is up.
fn leaderless_s(cluster: &Cluster<'_>, reports: &Reports<'_>) -> u64 {
    let of_report = |report: &ShardStatus| {
        let leader = report.leader.as_deref().and_then(|name| cluster.members.get(name));
        leader.map_or(report.leader_for_s, |leader| leader.silent_ms / 1000)
    };
    witnesses(cluster, reports).into_iter().map(of_report).max().unwrap_or(0)
}

/// How many of this many voters are enough for both reads and writes.
fn needed(declaration: &declaration::Keyspace, voters: usize) -> usize {
    match declaration.level {
        Level::Linearizable | Level::Sequential => voters / 2 + 1,
        Level::Causal => 1,
        Level::Eventual => {
            let writes = declaration.writes.unwrap_or(DEFAULT_WRITE_QUORUM);
            usize::from(writes.max(declaration.reads.unwrap_or(1))).min(voters)
        }
    }
}
