//! Clusters with faults, as statuses.

mod findings;
mod fixes;
mod readers;
mod readiness;
mod refusals;
mod stopping;
mod symptoms;
mod tolerance;
mod tracker;

use crate::status::{
    ConnectionStatus, DiskStatus, FollowerStatus, HistoryStatus, KeyspaceStatus, MemberStatus,
    MemoryStatus, NodeStatus, RefusalCause, RefusalStatus, ReplicaStatus, ShardStatus,
};
use crate::{Finding, Health, Unreached, assess};
use quorate_node::declaration::{Data, Keyspace};

const NOW_S: u64 = 1_800_000_000;
const GB: u64 = 1_000_000_000;
const DEFAULT: &str = "default level = 'linearizable'";
const PLAYERS: &str = "players level = 'linearizable', data = 'redis', replicas = 3, shards = 6";

/// Nodes are numbered from 1. Shard `s` is led by node `s + 1`, and kept by that one and the next
/// ones.
#[derive(Clone)]
struct World {
    statuses: Vec<NodeStatus>,
    unreached: Vec<Unreached>,
}

fn name(node: usize) -> String {
    format!("n{node}")
}

fn shard(me: &str, voters: Vec<String>, has_leader: bool) -> ShardStatus {
    let leader = has_leader.then(|| voters[0].clone());
    let leads = leader.as_deref() == Some(me);
    let follower =
        |name: &String| FollowerStatus { name: name.clone(), index: 100, ..Default::default() };
    let replica = ReplicaStatus {
        role: if leads { "leader" } else { "follower" }.to_owned(),
        term: 2,
        commit_index: 100,
        applied_index: 100,
        earlier_index: 90,
        keys: 10,
        len_bytes: 1000,
        followers: voters[1..].iter().filter(|_| leads).map(follower).collect(),
        ..Default::default()
    };
    let replica = voters.iter().any(|voter| voter == me).then_some(replica);
    ShardStatus {
        leader,
        leader_for_s: 600,
        voters,
        requests_per_s: 300,
        replica,
        ..Default::default()
    }
}

fn keyspace(me: &str, nodes: usize, line: &str) -> KeyspaceStatus {
    let (name_of_keyspace, settings) = line.split_once(' ').unwrap();
    let file = format!("keyspace = [{{ name = {name_of_keyspace:?}, {settings} }}]");
    let declaration = Keyspace::parse_all(&file).unwrap().remove(0);
    let replicas = declaration.replicas.map_or(nodes, usize::from).min(nodes);
    let voters = |first: usize| (first..first + replicas).map(|at| name(at % nodes + 1)).collect();
    let shards = declaration.shards().into_iter().enumerate();
    KeyspaceStatus {
        shards: shards
            .map(|(at, group)| ShardStatus {
                number: group.0 - declaration.id.0,
                ..shard(me, voters(at), declaration.level.has_leader())
            })
            .collect(),
        history: (declaration.data == Data::Keys).then(|| HistoryStatus {
            revision: 50_000,
            is_compacted_automatically: true,
            quota_bytes: Some(GB),
            ..Default::default()
        }),
        ..KeyspaceStatus::new(declaration)
    }
}

impl World {
    /// A healthy cluster with these canonical declarations, and the default keyspace first.
    fn new(nodes: usize, lines: &[&str]) -> World {
        let member = |node| MemberStatus {
            id: format!("{node:x}"),
            name: name(node),
            has_started: true,
            peer_address: format!("10.0.0.{node}:2380"),
            client_urls: vec![format!("http://10.0.0.{node}:2379")],
            clock_ahead_ms: Some(3),
            ..Default::default()
        };
        let status = |node| NodeStatus {
            name: name(node),
            node_id: format!("{node:x}"),
            version: "1.0.0".to_owned(),
            unix_s: NOW_S,
            uptime_ms: 3_600_000,
            members: (1..=nodes).map(member).collect(),
            keyspaces: [DEFAULT]
                .iter()
                .chain(lines)
                .map(|line| keyspace(&name(node), nodes, line))
                .collect(),
            disk: DiskStatus {
                free_bytes: Some(50 * GB),
                reserve_bytes: GB,
                syncs: 900,
                ..Default::default()
            },
            memory: MemoryStatus {
                resident_bytes: Some(GB),
                limit_bytes: Some(8 * GB),
                max_bytes: Some(6 * GB),
                is_full: false,
                ..MemoryStatus::default()
            },
            connections: ConnectionStatus { open: 5, max: 1000, open_files_max: Some(65_536) },
            ..Default::default()
        };
        World { statuses: (1..=nodes).map(status).collect(), unreached: Vec::new() }
    }

    fn node(&mut self, node: usize) -> &mut NodeStatus {
        self.statuses.iter_mut().find(|status| status.name == name(node)).unwrap()
    }

    /// How the other nodes see a member.
    fn views(&mut self, node: usize) -> impl Iterator<Item = &mut MemberStatus> {
        let others = self.statuses.iter_mut().filter(move |status| status.name != name(node));
        others.map(move |status| &mut status.members[node - 1])
    }

    /// How all nodes see a shard.
    fn shards(&mut self, keyspace: usize, number: usize) -> impl Iterator<Item = &mut ShardStatus> {
        self.statuses.iter_mut().map(move |status| &mut status.keyspaces[keyspace].shards[number])
    }

    fn replica(&mut self, node: usize, keyspace: usize) -> &mut ReplicaStatus {
        self.node(node).keyspaces[keyspace].shards[0].replica.as_mut().unwrap()
    }

    fn history(&mut self, change: impl Fn(&mut HistoryStatus)) {
        self.statuses
            .iter_mut()
            .for_each(|status| change(status.keyspaces[0].history.as_mut().unwrap()));
    }

    /// Kills a node some time ago. Shards that still have a majority have elected other leaders.
    fn kill(&mut self, node: usize, ago_s: u64) {
        self.statuses.retain(|status| status.name != name(node));
        self.views(node)
            .for_each(|view| (view.is_suspected, view.silent_ms) = (true, ago_s * 1000));
        let alive: Vec<String> = self.statuses.iter().map(|status| status.name.clone()).collect();
        let keyspaces = self.statuses.iter_mut().flat_map(|status| &mut status.keyspaces);
        for shard in keyspaces
            .flat_map(|keyspace| &mut keyspace.shards)
            .filter(|shard| shard.leader.is_some())
        {
            let voters: Vec<&String> =
                shard.voters.iter().filter(|voter| alive.contains(voter)).collect();
            let leader = (2 * voters.len() > shard.voters.len()).then(|| voters[0].clone());
            if leader != shard.leader {
                shard.leader = leader;
                shard.leader_for_s = ago_s;
            }
        }
    }

    fn stop(&mut self, node: usize, ago_s: u64) {
        self.kill(node, ago_s);
        self.views(node).for_each(|view| view.shut_down_ms = Some(ago_s * 1000 + 500));
    }

    fn cut(&mut self, from: usize, to: usize) {
        self.node(to).members[from - 1].silent_ms = 30_000;
    }

    fn refuse(
        &mut self,
        node: usize,
        keyspace: usize,
        cause: RefusalCause,
        requests: u64,
        seconds: u64,
    ) {
        self.node(node).keyspaces[keyspace].refusals.push(RefusalStatus {
            cause,
            requests,
            seconds,
            error: "the error".to_owned(),
        });
    }

    fn set_regions(&mut self, regions: &[&str]) {
        let members =
            self.statuses.iter_mut().flat_map(|status| status.members.iter_mut().zip(regions));
        members.for_each(|(member, region)| member.region = Some((*region).to_owned()));
    }

    fn health(&self) -> Health {
        assess(&self.statuses, &self.unreached)
    }

    /// The severity, kind and subject of each finding.
    fn findings(&self) -> String {
        self.health().with_effects().map(brief).collect::<Vec<_>>().join("; ")
    }
}

fn brief(finding: &Finding) -> String {
    let subject = finding.subject.parts().into_iter().flatten().map(String::as_str);
    [finding.severity.name(), finding.kind.name()]
        .into_iter()
        .chain(subject)
        .collect::<Vec<_>>()
        .join(" ")
}
