//! The simulated cluster with its faults and checks.

use super::member::{GROUP, Member};
use quorate_membership::{ClusterMetadata, ClusterVersion, Member as Listed, MemberCommand};
use quorate_node::{Effect, Input, Origin, PeerMessage, Quorum, RedisRequest};
use quorate_redis_data::{Command, ShardRequest, ShardResponse, UnixMs};
use quorate_resp::Reply;
use quorate_types::{Bytes, LogIndex, NodeId, Rng, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const REQUEST_TIMEOUT_NS: u64 = 3_000_000_000;
const NS_PER_MS: u64 = 1_000_000;
const REVERT_MS: u64 = 2_000;
const UNIX_MS: u64 = 1_700_000_000_000;
/// The total number of nodes, including removed ones.
const NODES_MAX: u64 = 7;

/// A client's request.
#[derive(Clone, Copy, Debug)]
enum Requested {
    Add(u64),
    Count,
    Other,
}

fn listed(node: NodeId) -> Listed {
    Listed { version: ClusterVersion::SUPPORTED, ..Listed::new(node, "n", &format!("host:{node}")) }
}

pub struct World {
    rng: Rng,
    now: Time,
    members: BTreeMap<NodeId, Member>,
    /// The list of members. Nodes receive changes with a delay.
    list: Arc<ClusterMetadata>,
    /// Whether nodes join and leave.
    changes_members: bool,
    /// Whether disks are replaced by old copies.
    reverts_disks: bool,
    /// The number of nodes that store the data. `None`: all nodes.
    replication_factor: Option<u8>,
    last_node: u64,
    network: Vec<(NodeId, NodeId, PeerMessage)>,
    /// Links that lose all messages.
    blocked: BTreeSet<(NodeId, NodeId)>,
    requested: BTreeMap<u64, Requested>,
    last: u64,
    added: BTreeSet<u64>,
    counted: u64,
    /// The number of requested increments.
    increments: u64,
    acknowledged: u64,
}

impl World {
    pub fn new(
        mut rng: Rng,
        changes_members: bool,
        reverts_disks: bool,
        replication_factor: Option<u8>,
    ) -> World {
        let count = rng.between(2, 4);
        let nodes: Vec<NodeId> = (1..=count).map(NodeId).collect();
        let listed = nodes.iter().map(|node| listed(*node));
        let mut list = ClusterMetadata::of(listed, 1);
        list.start_replicas(&[GROUP], &nodes, replication_factor);
        let members = nodes
            .iter()
            .map(|node| {
                (*node, Member::new(*node, replication_factor.is_some(), Time(0), &mut rng))
            })
            .collect();
        let mut world = World {
            rng,
            now: Time(0),
            members,
            list: Arc::new(list),
            changes_members,
            reverts_disks,
            replication_factor,
            last_node: count,
            network: Vec::new(),
            blocked: BTreeSet::new(),
            requested: BTreeMap::new(),
            last: 0,
            added: BTreeSet::new(),
            counted: 0,
            increments: 0,
            acknowledged: 0,
        };
        for node in nodes {
            world.learn(node);
            world.sync(node);
        }
        world
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    fn member(&mut self, node: NodeId) -> &mut Member {
        self.members.get_mut(&node).expect("a member")
    }

    fn step(&mut self, node: NodeId, input: Input) {
        let now = self.now;
        let mut effects = Vec::new();
        self.member(node).replica.step(now, input, &mut effects);
        for effect in effects {
            match self.member(node).keep(effect) {
                None => {}
                Some(Effect::Send { to, message, .. }) => self.network.push((node, to, message)),
                Some(Effect::Respond { sequence, response }) => {
                    let ShardResponse::Replies(replies) = response.body else {
                        panic!("nobody watches")
                    };
                    self.on_reply(sequence, &replies[0]);
                }
                Some(Effect::Fail { sequence, .. }) => drop(self.requested.remove(&sequence)),
                Some(Effect::ChangeMembers { command }) => {
                    self.list =
                        Arc::new(self.list.apply(&command).expect("a report is never refused"));
                }
                Some(other) => panic!("{other:?}"),
            }
        }
    }

    fn on_reply(&mut self, sequence: u64, reply: &Reply) {
        let requested = self.requested.remove(&sequence).expect("answered once");
        assert!(!reply.is_error(), "{requested:?}: {reply:?}");
        self.acknowledged += 1;
        match requested {
            Requested::Add(element) => drop(self.added.insert(element)),
            Requested::Count => self.counted += 1,
            Requested::Other => {}
        }
    }

    fn send_request(&mut self, node: NodeId, requested: Requested, args: &str) {
        self.increments += u64::from(args == "INCR count");
        let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        self.last += 1;
        let request = RedisRequest {
            range_end: None,
            origin: Origin::Here(self.last),
            body: ShardRequest::Commands(vec![Command::parse(args, 0).expect("a command")]),
            deadline: Time(self.now.0 + REQUEST_TIMEOUT_NS),
            seen: LogIndex(0),
            max_staleness: None,
            is_repeated: false,
        };
        self.requested.insert(self.last, requested);
        self.step(
            node,
            Input::Redis { group: GROUP, requests: vec![request], quorum: Quorum::default() },
        );
    }

    /// Replicas with equal versions always have the same data, unless one of them copies or merges
    /// another replica's rows.
    fn check_versions(&self) {
        let is_outdated = self.members.values().any(|member| member.replica.core().is_outdated());
        assert!(self.reverts_disks || !is_outdated, "a replica discards data that lacks nothing");
        let statuses = self
            .members
            .values()
            .map(|member| (member.replica.status(), member.replica.state_hash()));
        let settled = statuses.filter(|(status, _)| status.has_data && !status.is_merging_rows);
        let all: Vec<_> = settled.map(|(status, hash)| (status.version, hash)).collect();
        for (one, other) in all.iter().zip(all.iter().skip(1)) {
            assert!(one.0 != other.0 || one.1 == other.1, "replicas with version {} differ", one.0);
        }
    }

    /// Does one random step.
    pub fn act(&mut self) {
        self.check_versions();
        let nodes = self.nodes();
        let node = nodes[self.rng.below(nodes.len() as u64) as usize];
        if self.changes_members && self.rng.chance(1, 8) {
            return match self.rng.below(8) {
                0 => self.join(),
                1 => self.lose(node),
                _ => self.learn(node),
            };
        }
        if self.reverts_disks && self.rng.chance(1, 24) {
            match self.rng.chance(1, 2) {
                true => self.member(node).copy_disk(false),
                false => self.revert(node),
            }
            return;
        }
        match self.rng.below(40) {
            0..10 => self.command(node),
            10..20 => self.deliver_some(),
            20..27 => self.sync(node),
            27 => {
                if let Some(input) = self.member(node).persist() {
                    self.step(node, input);
                }
            }
            28..36 => {
                let ms = [1, 20, 150, 1_200][self.rng.below(4) as usize];
                self.pass(ms);
            }
            36 => {
                let other = nodes[self.rng.below(nodes.len() as u64) as usize];
                self.blocked.insert((node, other));
                if self.rng.chance(1, 2) {
                    self.blocked.insert((other, node));
                }
            }
            37 => self.blocked.clear(),
            38 => {
                let crashed = self.rng.chance(3, 4);
                self.restart(node, crashed);
            }
            _ => self.network.retain(|_| self.rng.chance(1, 2)),
        }
    }

    /// `node` receives the newest list.
    fn learn(&mut self, node: NodeId) {
        let list = self.list.clone();
        self.step(node, Input::Members { list });
    }

    fn join(&mut self) {
        if self.last_node < NODES_MAX {
            self.last_node += 1;
            let node = NodeId(self.last_node);
            let add = MemberCommand::Add { member: listed(node) };
            self.list = Arc::new(self.list.apply(&add).expect("there is room"));
            self.members.insert(
                node,
                Member::new(node, self.replication_factor.is_some(), self.now, &mut self.rng),
            );
        }
    }

    /// A node is lost permanently, and removed from the cluster.
    fn lose(&mut self, node: NodeId) {
        let Ok(list) = self.list.apply(&MemberCommand::Remove { id: node }) else { return };
        self.list = Arc::new(list);
        self.members.remove(&node);
        self.forget_lost();
    }

    /// Replaces a node's disk by an old copy. That takes longer than messages travel, and than
    /// other disks need.
    fn revert(&mut self, node: NodeId) {
        let now = self.now;
        let mut rng = self.rng.fork();
        if !self.member(node).revert(now, &mut rng) {
            return;
        }
        self.network.retain(|(from, ..)| *from != node);
        for other in self.nodes().into_iter().filter(|other| *other != node) {
            (0..50).for_each(|_| self.sync(other));
        }
        self.forget_lost();
        self.pass(REVERT_MS);
        self.learn(node);
        self.tick(node);
    }

    /// A disk is lost. It may have had writes that no other node has on disk.
    fn forget_lost(&mut self) {
        let is_synced = |other: &NodeId| {
            let replica = &self.members[other].replica;
            let core = replica.core();
            core.durable_version().includes(core.version()) && !replica.status().is_merging_rows
        };
        let synced: Vec<NodeId> = self.nodes().into_iter().filter(is_synced).collect();
        let mut added = std::mem::take(&mut self.added);
        added.retain(|element| synced.iter().any(|other| self.has(*other, *element)));
        self.added = added;
        self.counted = 0;
    }

    fn command(&mut self, node: NodeId) {
        let element = self.last + 1;
        let (requested, args) = match self.rng.below(8) {
            0..3 => (Requested::Add(element), format!("SADD set {element}")),
            3..5 => (Requested::Count, "INCR count".to_owned()),
            5 => (Requested::Other, format!("HSET hash field{} {element}", element % 3)),
            6 => (
                Requested::Other,
                format!("SET text{} {element} PX {}", element % 3, self.rng.between(1, 3_000)),
            ),
            _ => (
                Requested::Other,
                ["DEL hash", "DEL text1", "SMEMBERS set", "GET count"][self.rng.below(4) as usize]
                    .to_owned(),
            ),
        };
        self.send_request(node, requested, &args);
    }

    fn restart(&mut self, node: NodeId, crashed: bool) {
        let now = self.now;
        let mut rng = self.rng.fork();
        self.member(node).restart(crashed, now, &mut rng);
        self.learn(node);
        self.tick(node);
    }

    fn sync(&mut self, node: NodeId) {
        if let Some((input, then)) = self.member(node).sync() {
            self.network.extend(then.into_iter().map(|(to, message)| (node, to, message)));
            self.step(node, input);
        }
    }

    fn deliver_some(&mut self) {
        for _ in 0..self.rng.below(6) {
            if self.network.is_empty() {
                return;
            }
            let at = self.rng.below(self.network.len() as u64) as usize;
            let (from, to, message) = self.network.remove(at);
            if self.rng.chance(1, 20) {
                self.network.push((from, to, message.clone()));
            }
            self.deliver(from, to, message);
        }
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        if !self.blocked.contains(&(from, to)) && self.members.contains_key(&to) {
            self.step(to, Input::Peer { from, group: GROUP, message, sent_at: self.now });
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now = Time(self.now.0 + ms * NS_PER_MS);
        for node in self.nodes() {
            if self.members[&node]
                .replica
                .next_deadline()
                .is_some_and(|deadline| deadline <= self.now)
            {
                self.tick(node);
            }
        }
    }

    fn tick(&mut self, node: NodeId) {
        let unix = UnixMs((UNIX_MS + self.now.0 / NS_PER_MS) as i64);
        self.step(node, Input::Tick { unix: Some(unix) });
    }

    /// Ends all faults, and waits until the replicas agree.
    pub fn heal(&mut self) {
        self.blocked.clear();
        for _ in 0..200 {
            self.pass(100);
            for node in self.nodes() {
                self.learn(node);
                for _ in 0..50 {
                    self.sync(node);
                }
                while let Some(input) = self.member(node).persist() {
                    self.step(node, input);
                }
            }
            for (from, to, message) in std::mem::take(&mut self.network) {
                self.deliver(from, to, message);
            }
        }
    }

    /// Checks that all replicas have the same data, with all acknowledged writes, and that other
    /// nodes have none. Returns the number of acknowledged requests.
    pub fn check(&self) -> u64 {
        let placement = &self.list.replicas[&GROUP];
        assert!(
            !placement.replicas.is_moving(),
            "the data must have arrived on its new nodes: {placement:?}"
        );
        let (keeping, others): (Vec<_>, Vec<_>) = self
            .members
            .iter()
            .partition(|(node, _)| placement.replicas.current.contains_key(node));
        let replication_factor = self.replication_factor.map_or(usize::MAX, usize::from);
        assert_eq!(keeping.len(), replication_factor.min(self.members.len()), "{placement:?}");
        let shown =
            |member: &Member| (member.replica.status().version, member.replica.state_hash());
        let first = shown(keeping[0].1);
        keeping.iter().for_each(|(_, member)| assert_eq!(shown(member), first, "replicas differ"));
        for member in self.members.values() {
            member.replica.check_invariants();
        }
        for (node, member) in others {
            assert_eq!(member.replica.data().registers(), 0, "{node} has left");
            assert!(member.is_empty(), "{node} keeps rows");
        }
        let node = *keeping[0].0;
        if let Some(lost) = self.added.iter().find(|element| !self.has(node, **element)) {
            panic!("element {lost} was acknowledged and is lost");
        }
        let counted = self.counted;
        let requested = self.increments;
        let count = self.count(node);
        assert!(
            (counted..=requested).contains(&count),
            "{counted} increments were acknowledged, and there are {count}"
        );
        self.acknowledged
    }

    fn has(&self, node: NodeId, element: u64) -> bool {
        self.read(node, &format!("SISMEMBER set {element}")) == Reply::Integer(1)
    }

    fn read(&self, node: NodeId, args: &str) -> Reply {
        let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let command = Command::parse(args, 0).expect("a command");
        self.members[&node].replica.data().dataset().read(UnixMs(UNIX_MS as i64), 0, &command)
    }

    fn count(&self, node: NodeId) -> u64 {
        match self.read(node, "GET count") {
            Reply::Bulk(text) => {
                std::str::from_utf8(&text).expect("digits").parse().expect("a number")
            }
            _ => 0,
        }
    }
}
