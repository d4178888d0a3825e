//! Three replicas without a leader: each one serves requests without the others, and all have the
//! same data afterwards.

use quorate_consensus::raft::{Entry, Payload};
use quorate_leaderless::{Body, Config, Epoch, Message, Record, Update};
use quorate_membership::{ClusterMetadata, Member as Listed, MemberCommand};
use quorate_node::bugs;
use quorate_node::{
    Effect, EntryGuard, Input, Origin, PeerMessage, Quorum, RecoveredReplica, RedisRequest,
    Replica, ReplicaOptions, Room, Rooms, Shard, ShardWorker, WallClocks,
};
use quorate_redis_data::{Command, ShardRequest, ShardResponse, UnixMs};
use quorate_resp::Reply;
use quorate_table::{
    Batch, Bounds, Direction, DiskRoom, Engine, MemoryEngine, Persist, Read, Rows, Snapshot,
    TableError, TableId, Tables,
};
use quorate_types::codec::Codec;
use quorate_types::{
    Bytes, GroupId, LogIndex, NodeId, ReplicaId, RequestFailure, Term, Time, VersionVector, bug,
};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const GROUP: GroupId = GroupId(7);
const NODES: [u64; 3] = [1, 2, 3];

struct Member {
    replica: Replica,
    protocol: Config,
    engine: MemoryEngine,
    log: Vec<Entry>,
}

const RESERVE_BYTES: u64 = 400_000;

/// Tables that are alone on a disk of this size.
struct OnDisk(Box<dyn Tables>, u64);

impl Read for OnDisk {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.0.get(table, key)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        self.0.range(table, keys, direction)
    }
}

impl Tables for OnDisk {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        self.0.commit(batch)
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        self.0.snapshot()
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        self.0.persist_handle()
    }

    fn len_bytes(&self) -> u64 {
        self.0.len_bytes()
    }

    fn disk_room(&self) -> Option<DiskRoom> {
        let free_bytes = self.1.saturating_sub(self.len_bytes());
        Some(DiskRoom { free_bytes, reserve_bytes: RESERVE_BYTES })
    }
}

struct Cluster {
    now: Time,
    members: BTreeMap<NodeId, Member>,
    list: Arc<ClusterMetadata>,
    sent: VecDeque<(NodeId, NodeId, PeerMessage)>,
    /// Nodes without a connection to others.
    cut_off: Vec<NodeId>,
    /// Whether messages with updates are lost.
    loses_updates: bool,
    /// A node whose clock is an hour ahead.
    skewed: Option<NodeId>,
    /// Empty: the nodes do not compare their clocks.
    clocks: BTreeMap<NodeId, WallClocks>,
    outcomes: BTreeMap<u64, Result<Vec<Reply>, RequestFailure>>,
    /// The updates that the responses of sessions have shown.
    shown: BTreeMap<u64, VersionVector>,
    /// Messages that no correct node sends.
    ignored: usize,
    last: u64,
}

fn open(
    protocol: Config,
    engine: &MemoryEngine,
    entries: Vec<Entry>,
    now: Time,
    is_clean: bool,
) -> Replica {
    open_tables(protocol, engine.open("carts").expect("memory"), entries, now, is_clean)
}

fn open_tables(
    protocol: Config,
    tables: Box<dyn Tables>,
    entries: Vec<Entry>,
    now: Time,
    is_clean: bool,
) -> Replica {
    let seed = protocol.node.0;
    let options = ReplicaOptions {
        hash_seed: quorate_redis_data::HashSeed(7),
        id: GROUP,
        level: "causal",
        databases: 16,
        protocol,
    };
    Replica::open(
        options,
        RecoveredReplica {
            is_damaged: false,
            tables,
            entries,
            may_lack_entries: !is_clean,
            min_incarnation: 0,
            guard: EntryGuard::default(),
        },
        now,
        seed,
    )
    .expect("readable")
}

#[test]
fn a_replica_without_the_merged_rows_in_its_log_is_rejected() {
    let version = [(ReplicaId { node: NodeId(2), incarnation: 1 }, 5)].into_iter().collect();
    let record = Record::RowsMerged(version).encoded();
    let named =
        Entry { term: Term(1), index: LogIndex(1), payload: Payload::Command(record.into()) };
    let tables = MemoryEngine::default().open("carts").expect("memory");
    let recovered = RecoveredReplica {
        is_damaged: false,
        tables,
        entries: vec![named],
        may_lack_entries: false,
        min_incarnation: 0,
        guard: EntryGuard::default(),
    };
    let protocol = Config::new(NodeId(1));
    let options = ReplicaOptions {
        hash_seed: quorate_redis_data::HashSeed(7),
        id: GROUP,
        level: "causal",
        databases: 16,
        protocol,
    };
    let refused = Replica::open(options, recovered, Time(0), 1).err();
    assert!(matches!(refused, Some(TableError::Corrupt { .. })), "{refused:?}");
}

fn member(id: u64) -> Listed {
    Listed::new(NodeId(id), "n", &format!("host:{id}"))
}

fn command(args: &str) -> Command {
    let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
    Command::parse(args, 0).expect("a command")
}

fn request_input(now: Time, sequence: u64, body: ShardRequest, quorum: Quorum) -> Input {
    let request = RedisRequest {
        range_end: None,
        origin: Origin::Here(sequence),
        body,
        deadline: Time(now.0 + 5_000_000_000),
        seen: LogIndex(0),
        max_staleness: None,
        is_repeated: false,
    };
    Input::Redis { group: GROUP, requests: vec![request], quorum }
}

impl Cluster {
    fn new() -> Cluster {
        Cluster::with(|_| ())
    }

    fn with(settings: impl Fn(&mut Config)) -> Cluster {
        let member = |id: u64| {
            let engine = MemoryEngine::default();
            let mut protocol = Config::new(NodeId(id));
            settings(&mut protocol);
            let replica = open(protocol.clone(), &engine, Vec::new(), Time(0), true);
            (NodeId(id), Member { replica, protocol, engine, log: Vec::new() })
        };
        let members = NODES.into_iter().map(member).collect();
        let mut list = ClusterMetadata::of(NODES.map(self::member), 1);
        list.start_replicas(&[GROUP], &NODES.map(NodeId), None);
        Cluster {
            now: Time(0),
            members,
            list: Arc::new(list),
            sent: VecDeque::new(),
            cut_off: Vec::new(),
            loses_updates: false,
            skewed: None,
            clocks: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            shown: BTreeMap::new(),
            ignored: 0,
            last: 0,
        }
    }

    fn step(&mut self, node: NodeId, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let member = self.members.get_mut(&node).expect("a member");
            let mut effects = Vec::new();
            member.replica.step(self.now, input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Append { group, write, log, then, .. } => {
                        member.log.extend(log.entries);
                        self.sent.extend(then.into_iter().map(|(to, message)| (node, to, message)));
                        inputs.push_back(Input::Persisted { group, write });
                    }
                    Effect::Send { to, message, .. } => self.sent.push_back((node, to, message)),
                    Effect::Persist { group, index } => {
                        inputs.push_back(Input::Durable { group, index });
                    }
                    Effect::CompactLog { upto, .. } => {
                        member.log.retain(|entry| entry.index > upto);
                    }
                    Effect::Respond { sequence, response } => {
                        let mut body = response.body;
                        if let ShardResponse::Session { shown, response } = body {
                            self.shown.insert(sequence, shown);
                            body = *response;
                        }
                        let replies = match body {
                            ShardResponse::Replies(replies) => replies,
                            ShardResponse::Rows { rows, .. } => vec![Reply::Bulk(rows)],
                            _ => panic!("nobody watches"),
                        };
                        self.outcomes.insert(sequence, Ok(replies));
                    }
                    Effect::Ignored { .. } => self.ignored += 1,
                    Effect::ChangeMembers { command } => {
                        self.list = Arc::new(self.list.apply(&command).expect("never refused"));
                    }
                    Effect::Fail { sequence, failure } => {
                        drop(self.outcomes.insert(sequence, Err(failure)));
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    /// Simulates `ms` milliseconds, in which messages are delivered immediately.
    fn run(&mut self, ms: u64) {
        let end = Time(self.now.0 + ms * 1_000_000);
        while self.now < end {
            self.now = Time(self.now.0 + 10_000_000);
            let unix_ms = 1_700_000_000_000 + (self.now.0 / 1_000_000) as i64;
            for node in self.members.keys().copied().collect::<Vec<_>>() {
                self.step(node, Input::Members { list: self.list.clone() });
                let show = |id: NodeId| {
                    UnixMs(unix_ms + if self.skewed == Some(id) { 3_600_000 } else { 0 })
                };
                let mut unix = Some(show(node));
                if let Some(clocks) = self.clocks.get_mut(&node) {
                    let others =
                        NODES.map(NodeId).into_iter().filter(|id| !self.cut_off.contains(id));
                    let others = others.filter(|_| !self.cut_off.contains(&node));
                    others.for_each(|id| clocks.on_time(self.now, self.now, id, show(id)));
                    unix = clocks.common(self.now, show(node));
                }
                self.step(node, Input::Tick { unix });
            }
            while let Some((from, to, message)) = self.sent.pop_front() {
                let is_cut_off = self.cut_off.contains(&from) || self.cut_off.contains(&to);
                let has_updates = matches!(
                    message,
                    PeerMessage::Leaderless(Message { body: Body::Updates { .. }, .. })
                );
                let is_lost = is_cut_off || has_updates && self.loses_updates;
                if !is_lost && self.members.contains_key(&to) {
                    self.step(to, Input::Peer { from, group: GROUP, message, sent_at: self.now });
                }
            }
        }
    }

    fn send_request(&mut self, node: u64, args: &str) -> u64 {
        self.request(node, ShardRequest::Commands(vec![command(args)]))
    }

    fn request(&mut self, node: u64, body: ShardRequest) -> u64 {
        self.demand(node, body, Quorum::default())
    }

    fn demand(&mut self, node: u64, body: ShardRequest, quorum: Quorum) -> u64 {
        self.last += 1;
        self.step(NodeId(node), request_input(self.now, self.last, body, quorum));
        self.last
    }

    /// A client waits until `copies` other nodes have all that `node` has written.
    fn wait(&mut self, node: u64, copies: usize, ms: u64) -> u64 {
        self.last += 1;
        let sequence = self.last;
        let deadline = Time(self.now.0 + ms * 1_000_000);
        let next = self.members[&NodeId(node)].replica.core().next_dot().sequence;
        let written = LogIndex(next - 1);
        self.step(NodeId(node), Input::Wait { group: GROUP, sequence, written, copies, deadline });
        sequence
    }

    fn get(&mut self, node: u64, args: &str) -> Reply {
        let request = self.send_request(node, args);
        self.run(10);
        self.outcomes[&request].clone().expect("answered").remove(0)
    }

    fn set_quota(&mut self, bytes: u64) {
        let text = format!(
            "[[keyspace]]\nname = 'carts'\ndata = 'redis'\nlevel = 'causal'\nquota_bytes = {bytes}"
        );
        let declared = quorate_node::declaration::Declarations::parse(&text).expect("valid");
        for member in self.members.values_mut() {
            member.replica.follow_restrictions(declared.get("carts").expect("declared"));
        }
    }

    fn set_rooms(&mut self, all: [Room; 3]) {
        let limited = (1..).map(NodeId).zip(all).filter(|(_, room)| *room != Room::Ample).collect();
        let rooms = Arc::new(Rooms { limited, ..Rooms::default() });
        for node in NODES {
            self.step(NodeId(node), Input::Rooms { rooms: rooms.clone() });
        }
    }

    /// Gives a node a disk of this size, before it has run.
    fn set_disk(&mut self, node: u64, len_bytes: u64) {
        let member = self.members.get_mut(&NodeId(node)).expect("a member");
        let tables = Box::new(OnDisk(member.engine.open("carts").expect("memory"), len_bytes));
        member.replica = open_tables(member.protocol.clone(), tables, Vec::new(), self.now, true);
    }

    fn stored_bytes(&self, node: u64) -> u64 {
        self.members[&NodeId(node)].engine.open("carts").expect("memory").len_bytes()
    }

    fn failure(&mut self, node: u64, args: &str) -> Option<RequestFailure> {
        let request = self.send_request(node, args);
        self.run(10);
        self.outcomes[&request].clone().err()
    }

    fn change(&mut self, command: &MemberCommand) {
        self.list = Arc::new(self.list.apply(command).expect("allowed"));
    }

    fn join(&mut self, id: u64) {
        self.change(&MemberCommand::Add { member: member(id) });
        let engine = MemoryEngine::default();
        let protocol = Config::new(NodeId(id));
        let replica = open(protocol.clone(), &engine, Vec::new(), self.now, true);
        self.members.insert(NodeId(id), Member { replica, protocol, engine, log: Vec::new() });
    }

    fn restart(&mut self, node: u64, is_clean: bool) {
        let member = self.members.get_mut(&NodeId(node)).expect("a member");
        member.replica =
            open(member.protocol.clone(), &member.engine, member.log.clone(), self.now, is_clean);
    }

    fn check_agreement(&self) {
        let mut statuses = self
            .members
            .values()
            .map(|member| (member.replica.status().version, member.replica.state_hash()));
        let first = statuses.next().expect("three members");
        assert!(statuses.all(|status| status == first), "replicas differ");
        self.members.values().for_each(|member| member.replica.check_invariants());
    }
}

#[test]
fn both_sides_of_a_partition_accept_writes_and_agree_afterwards() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    assert_eq!(cluster.get(1, "SADD cart apple"), Reply::Integer(1));
    assert_eq!(cluster.get(2, "SISMEMBER cart apple"), Reply::Integer(1));
    cluster.cut_off = vec![NodeId(3)];
    cluster.run(2_000);
    assert_eq!(cluster.get(1, "SADD cart pear"), Reply::Integer(1));
    assert_eq!(cluster.get(1, "INCRBY visits 3"), Reply::Integer(3));
    assert_eq!(cluster.get(3, "SADD cart plum"), Reply::Integer(1), "a single replica continues");
    assert_eq!(cluster.get(3, "INCRBY visits 4"), Reply::Integer(4));
    assert_eq!(cluster.get(2, "SCARD cart"), Reply::Integer(2));
    assert_eq!(cluster.get(3, "SCARD cart"), Reply::Integer(2));
    cluster.cut_off.clear();
    cluster.run(3_000);
    for node in NODES {
        assert_eq!(cluster.get(node, "SCARD cart"), Reply::Integer(3));
        assert_eq!(cluster.get(node, "GET visits"), Reply::Bulk(Bytes::from_static(b"7")));
    }
    cluster.check_agreement();
}

#[test]
fn an_idle_replica_writes_the_rows_that_it_has_replayed() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    assert_eq!(cluster.get(1, "SET cart apple"), Reply::OK);
    cluster.cut_off = vec![NodeId(1)];
    cluster.restart(1, false);
    cluster.run(2_000);
    let tables = cluster.members[&NodeId(1)].engine.open("carts").expect("memory");
    let stored = quorate_crdt::rows_since(&*tables, &VersionVector::new(), None).expect("readable");
    assert_ne!(stored.rows, quorate_crdt::EMPTY_UPDATE);
}

#[test]
fn tombstones_that_fill_a_quota_are_freed_before_the_next_announcement() {
    let mut cluster = Cluster::new();
    cluster.set_quota(1_000_000);
    cluster.run(1_100);
    let keys: Vec<String> = (0..1_000).map(|key| key.to_string()).collect();
    assert_eq!(cluster.get(1, &format!("DEL {}", keys.join(" "))), Reply::Integer(0));
    for member in cluster.members.values() {
        assert!(member.replica.redis_status().memory_bytes < 10_000);
    }
}

#[test]
fn expiry_pauses_between_its_rounds_while_tombstones_fill_a_quota() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    for key in 0..100 {
        assert_eq!(cluster.get(2, &format!("SET expiring:{key} 1 PX 1000")), Reply::OK);
    }
    cluster.set_quota(100_000);
    let missing: Vec<String> = (0..100).map(|key| key.to_string()).collect();
    // Only node 1 deletes expired keys, and it writes nothing else.
    let next_update =
        |cluster: &Cluster| cluster.members[&NodeId(1)].replica.core().next_dot().sequence;
    let first_update = next_update(&cluster);
    for _ in 0..150 {
        assert_eq!(cluster.get(2, &format!("DEL {}", missing.join(" "))), Reply::Integer(0));
    }
    let rounds = next_update(&cluster) - first_update;
    assert!((1..=6).contains(&rounds), "{rounds} rounds in three announcement intervals");
}

#[test]
fn clocks_that_are_ahead_do_not_delete_keys() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    assert_eq!(cluster.get(1, "SET session 1 EX 60"), Reply::OK);
    for skewed in [Some(NodeId(2)), Some(NodeId(3)), Some(NodeId(1)), None] {
        cluster.skewed = skewed;
        cluster.run(2_000);
    }
    assert_eq!(cluster.get(1, "EXISTS session"), Reply::Integer(1));
}

/// Returns what is left of a counter with a time to live after each node had a clock that was
/// ahead.
fn count_with_wrong_clocks() -> Reply {
    let mut cluster = Cluster::new();
    let compare = |id| {
        let mut clocks = WallClocks::new(id);
        clocks.set_members(&cluster.list);
        (id, clocks)
    };
    cluster.clocks = NODES.map(NodeId).map(compare).into();
    cluster.run(100);
    assert_eq!(cluster.get(3, "SET calls 97 EX 60"), Reply::OK);
    for skewed in NODES {
        cluster.skewed = Some(NodeId(skewed));
        cluster.run(100);
        // A partitioned node remembers the clocks of the others.
        cluster.cut_off = vec![NodeId(skewed)];
        cluster.run(2_000);
        cluster.get(skewed, "INCR calls");
        cluster.cut_off.clear();
        cluster.run(3_000);
    }
    cluster.check_agreement();
    cluster.get(1, "GET calls")
}

#[test]
fn a_clock_that_is_ahead_does_not_reset_a_counter() {
    let all = Reply::Bulk(Bytes::from_static(b"100"));
    assert_eq!(count_with_wrong_clocks(), all);
    if bug::ARE_BUILT_IN {
        let wrong = bugs::OWN_CLOCK_TRUSTED.inject_into(count_with_wrong_clocks);
        assert_ne!(wrong.unwrap(), all);
    }
}

#[test]
fn a_write_waits_for_copies_while_other_replicas_may_respond() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.cut_off = vec![NodeId(1)];
    let write = cluster.send_request(1, "SET key value");
    cluster.run(500);
    assert_eq!(
        cluster.outcomes.get(&write),
        None,
        "no other node has it, but they may still respond"
    );
    cluster.run(1_000);
    assert_eq!(
        cluster.outcomes.get(&write),
        Some(&Ok(vec![Reply::OK])),
        "now they count as unreachable"
    );
}

#[test]
fn clients_of_a_removed_replica_do_not_wait_for_replicas() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    let write = cluster.send_request(3, "SET key value");
    cluster.sent.clear();
    let paused = cluster.members.remove(&NodeId(3)).expect("a member");
    cluster.change(&MemberCommand::Remove { id: NodeId(3) });
    cluster.run(5_000);
    cluster.members.insert(NodeId(3), paused);
    assert_eq!(cluster.outcomes.get(&write), None);
    cluster.step(NodeId(3), Input::Members { list: cluster.list.clone() });
    assert_eq!(
        cluster.outcomes.get(&write),
        Some(&Err(RequestFailure::TimedOut)),
        "it may have been applied"
    );
}

#[test]
fn a_restart_with_a_compacted_log_loses_nothing() {
    for is_clean in [true, false] {
        let mut cluster = Cluster::new();
        cluster.run(100);
        for number in 0..5 {
            cluster.get(1 + number % 3, &format!("SADD set {number}"));
            cluster.run(if number == 2 { 31_000 } else { 100 });
        }
        cluster.restart(2, is_clean);
        assert_eq!(cluster.get(2, "SCARD set"), Reply::Integer(5));
        cluster.get(2, "SADD set last");
        cluster.run(2_000);
        assert_eq!(cluster.get(3, "SCARD set"), Reply::Integer(6));
        cluster.check_agreement();
    }
}

/// Node 1 deletes expired keys for all, so both cases differ.
#[test]
fn a_replica_can_stay_away_and_return_without_filling_any_memory() {
    const MEMORY_MAX_BYTES: u64 = 100_000;
    for (away, writer) in [(3, 1), (1, 2)] {
        let mut cluster = Cluster::with(|config| config.max_recent_bytes = 100_000);
        let check_memory = |cluster: &Cluster| {
            for (node, member) in &cluster.members {
                let memory_bytes = member.replica.redis_status().memory_bytes;
                assert!(memory_bytes < MEMORY_MAX_BYTES, "node {node} needs {memory_bytes}");
            }
        };
        cluster.run(100);
        for line in ["SET renewed 1 PX 900", "SADD lasting a b", "PEXPIRE lasting 900", "INCR n"] {
            cluster.get(writer, line);
        }

        cluster.cut_off = vec![NodeId(away)];
        for line in ["PEXPIRE renewed 999999", "PERSIST lasting", "SADD gone:7 late", "INCR n"] {
            cluster.send_request(away, line);
        }
        cluster.run(2_500);
        // The rows of these need several chunks.
        let value = "x".repeat(8_000);
        for key in 0..400 {
            cluster.get(writer, &format!("SET session:{key} {value} PX 50"));
            cluster.get(writer, &format!("DEL gone:{key}"));
        }
        cluster.get(writer, "INCR n");
        cluster.run(2_000);
        check_memory(&cluster);
        cluster.restart(writer, true);
        check_memory(&cluster);

        cluster.cut_off.clear();
        for _ in 0..300 {
            cluster.run(10);
            let returned = &cluster.members[&NodeId(away)].replica;
            assert!(returned.data().dataset().memory_bytes() < MEMORY_MAX_BYTES);
        }
        cluster.run(4_000);
        cluster.check_agreement();
        for node in NODES {
            assert_eq!(cluster.get(node, "EXISTS renewed lasting gone:7"), Reply::Integer(2));
            assert_eq!(cluster.get(node, "SCARD lasting"), Reply::Integer(2));
            assert_eq!(cluster.get(node, "GET n"), Reply::Bulk(Bytes::from_static(b"3")));
            let data = cluster.members[&NodeId(node)].replica.data();
            assert_eq!((data.tombstones(), data.registers()), (0, 5), "node {node}");
        }
    }
}

/// Node 3 returns, and runs out of room in the middle of its merge. Returns how many keys it has in
/// the end. It has deleted one of the 601 keys, which is in the last chunk.
fn keys_after_an_interrupted_merge(restarts: bool) -> Reply {
    use Room::{Ample, Exhausted, Full};
    let mut cluster = Cluster::with(|config| config.max_recent_bytes = 100_000);
    cluster.run(100);
    cluster.cut_off = vec![NodeId(3)];
    cluster.run(2_000);
    let value = "x".repeat(8_000);
    for key in 100..700 {
        cluster.send_request(1, &format!("SET key:{key} {value}"));
    }
    cluster.get(1, "SET key:999 deleted");
    cluster.get(3, "DEL key:999");

    // Node 3 gets its rows from a state without its delete.
    cluster.cut_off.clear();
    cluster.loses_updates = true;
    let registers = |cluster: &Cluster| cluster.members[&NodeId(3)].replica.data().registers();
    for _ in 0..500 {
        if registers(&cluster) <= 1 {
            cluster.run(10);
        }
    }
    cluster.loses_updates = false;
    let backup = cluster.request(3, ShardRequest::ReadRows { backup: 1, chunk: 0 });
    cluster.run(10);
    assert!(cluster.outcomes[&backup].is_ok(), "another replica serves it");
    let merged = registers(&cluster);
    assert!((2..600).contains(&merged), "one step merges only a part, but there are {merged}");

    // It pauses although no other replica can stand in.
    cluster.set_rooms([Full, Full, Exhausted]);
    cluster.run(3_000);
    if restarts {
        cluster.restart(3, true);
        cluster.run(100);
        cluster.set_rooms([Full, Full, Exhausted]);
        cluster.run(3_000);
    }
    let replica = &cluster.members[&NodeId(3)].replica;
    assert!(replica.is_paused() && replica.next_deadline() > Some(cluster.now));
    assert!(registers(&cluster) <= merged, "it stores nothing more");
    assert_eq!(cluster.failure(3, "DBSIZE"), Some(RequestFailure::DiskFailed));

    cluster.set_rooms([Ample; 3]);
    cluster.run(5_000);
    cluster.check_agreement();
    cluster.get(3, "DBSIZE")
}

#[test]
fn a_replica_without_room_pauses_its_merge_also_after_a_start() {
    for restarts in [false, true] {
        assert_eq!(keys_after_an_interrupted_merge(restarts), Reply::Integer(600));
    }
    if bug::ARE_BUILT_IN {
        let wrong = bugs::STABLE_DURING_MERGE.inject_into(|| keys_after_an_interrupted_merge(true));
        assert!(wrong.is_err(), "the replicas differ");
    }
}

const SMALL_DISK_BYTES: u64 = 2_500_000;

fn is_refused_for_spilling(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(b"OOM nothing was done: the deleted"))
}

/// Node 1 gets commands of this shape while node 3 is away. Only node 2 has a small disk. Returns
/// the cluster after the first refusal, if there is one.
fn spill_until_refused(shape: &str) -> Option<Cluster> {
    let mut cluster = Cluster::with(|config| config.max_recent_bytes = 100_000);
    cluster.set_disk(2, SMALL_DISK_BYTES);
    cluster.set_quota(200_000);
    cluster.run(100);
    cluster.get(1, "MSET kept 1 deleted 1");
    cluster.cut_off = vec![NodeId(3)];
    cluster.run(5_000);

    let padding = "x".repeat(2_000);
    let is_refused = (0..1_000).any(|number| {
        let reply = cluster.get(1, &shape.replace('#', &format!("{number}{padding}")));
        assert!(!reply.is_error() || is_refused_for_spilling(&reply), "{reply:?}");
        reply.is_error()
    });
    is_refused.then_some(cluster)
}

#[test]
fn a_keyspace_is_refused_before_it_fills_the_disk_of_any_replica() {
    for shape in ["SET # 1 PX 50", "DEL #"] {
        let mut cluster = spill_until_refused(shape).expect("it is refused");
        let stored_bytes = cluster.stored_bytes(2);
        assert!(stored_bytes > 400_000, "twice the quota fits, but there are {stored_bytes}");
        assert_eq!(Room::of(SMALL_DISK_BYTES - stored_bytes, RESERVE_BYTES), Room::Ample);

        for node in [1, 2] {
            assert!(is_refused_for_spilling(&cluster.get(node, "SET new 1")));
            assert!(is_refused_for_spilling(&cluster.get(node, "DEL missing")));
        }
        let commands = vec![command("DEL missing")];
        let request =
            cluster.request(1, ShardRequest::Transaction { watched: Vec::new(), commands });
        assert_eq!(cluster.get(1, "DEL deleted"), Reply::Integer(1));
        assert!(is_refused_for_spilling(&cluster.outcomes[&request].as_ref().unwrap()[0]));

        let commands = vec![command("EXPIRE kept 100"), command("DEL kept")];
        let request =
            cluster.request(1, ShardRequest::Transaction { watched: Vec::new(), commands });
        cluster.run(10);
        let replies = Reply::Array(vec![Reply::Integer(1), Reply::Integer(1)]);
        assert_eq!(cluster.outcomes[&request], Ok(vec![replies]));

        // A dead replica needs no room.
        cluster.cut_off.push(NodeId(2));
        cluster.run(4_000);
        assert_eq!(cluster.get(1, "SET new 1"), Reply::OK);
    }

    if bug::ARE_BUILT_IN {
        let is_refused = || spill_until_refused("DEL #").is_some();
        assert!(!bugs::BACKPRESSURE_IGNORED.inject_into(is_refused).unwrap());
    }
}

#[test]
fn a_replica_that_is_full_of_spilled_rows_stays_and_frees_them_after_the_return() {
    let mut cluster = spill_until_refused("SET # 1 PX 50").expect("it is refused");
    cluster.set_rooms([Room::Ample, Room::Full, Room::Ample]);
    cluster.run(4_000);
    assert!(!cluster.members[&NodeId(2)].replica.is_paused());
    assert!(is_refused_for_spilling(&cluster.get(1, "SET new 1")));

    // The node counts as full until the rows are gone.
    cluster.cut_off.clear();
    for _ in 0..1_000 {
        cluster.run(10);
        if cluster.members[&NodeId(2)].replica.data().spilled_bytes() < 600_000 {
            cluster.set_rooms([Room::Ample; 3]);
        }
    }
    assert!(NODES.iter().all(|node| cluster.stored_bytes(*node) < 10_000));
    assert_eq!(cluster.get(1, "SET new 1"), Reply::OK);
    cluster.check_agreement();
}

#[test]
fn a_paused_replica_whose_data_expires_stops_no_writes() {
    let mut cluster = Cluster::new();
    cluster.set_disk(3, RESERVE_BYTES);
    cluster.run(100);
    cluster.get(1, &format!("SET session {} PX 500", "x".repeat(100_000)));
    cluster.set_rooms([Room::Ample, Room::Ample, Room::Full]);
    cluster.get(1, "SET missed 1");
    cluster.run(5_000);

    let replica = &cluster.members[&NodeId(3)].replica;
    assert!(replica.is_paused() && replica.data().spilled_bytes() > 100_000);
    assert_eq!(cluster.get(1, "SET new 1"), Reply::OK);
}

#[test]
fn a_full_replica_pauses_and_resumes_with_a_margin() {
    use Room::{Ample, Full, Tight};
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.cut_off = vec![NodeId(3)];
    cluster.run(2_000);
    cluster.get(3, "SADD cart lone");

    cluster.set_rooms([Ample, Ample, Full]);
    cluster.cut_off.clear();
    cluster.get(1, "SADD cart apple");
    cluster.run(3_000);
    assert_eq!(cluster.get(1, "SCARD cart"), Reply::Integer(2), "it hands over its own writes");
    assert_eq!(cluster.members[&NodeId(1)].replica.status().reachable, 2);
    assert_eq!(cluster.failure(3, "SADD cart pear"), Some(RequestFailure::DiskFailed));

    for (own, count) in [(Full, 1), (Tight, 1), (Ample, 2)] {
        cluster.set_rooms([Ample, Ample, own]);
        cluster.run(3_000);
        assert_eq!(cluster.get(3, "SCARD cart"), Reply::Integer(count), "{own:?}");
    }
    cluster.check_agreement();
}

#[test]
fn a_paused_replica_repairs_a_damaged_one() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.get(1, "SET cart apple");
    cluster.cut_off = vec![NodeId(1)];
    cluster.set_rooms([Room::Ample, Room::Ample, Room::Full]);

    let damaged = cluster.members.get_mut(&NodeId(2)).expect("a member");
    damaged.engine = MemoryEngine::default();
    damaged.log.clear();
    let options = ReplicaOptions {
        hash_seed: quorate_redis_data::HashSeed(7),
        id: GROUP,
        level: "causal",
        databases: 16,
        protocol: damaged.protocol.clone(),
    };
    let recovered = RecoveredReplica {
        is_damaged: true,
        tables: damaged.engine.open("carts").expect("memory"),
        entries: Vec::new(),
        may_lack_entries: true,
        min_incarnation: 9,
        guard: EntryGuard::default(),
    };
    damaged.replica = Replica::open(options, recovered, cluster.now, 9).expect("readable");

    cluster.run(10_000);
    assert!(cluster.members[&NodeId(3)].replica.is_paused());
    assert_eq!(cluster.get(2, "EXISTS cart"), Reply::Integer(1));
}

#[test]
fn a_paused_replica_gets_a_backup_from_another_one() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.set_rooms([Room::Ample, Room::Tight, Room::Full]);
    cluster.get(1, "SET cart apple");

    let request = cluster.request(3, ShardRequest::ReadRows { backup: 1, chunk: 0 });
    cluster.run(10);
    let Ok([Reply::Bulk(rows)]) = cluster.outcomes[&request].as_deref() else { panic!("no rows") };
    assert!(rows.windows(5).any(|bytes| bytes == b"apple"), "it has the write since the pause");
}

#[test]
fn a_full_replica_that_a_quorum_needs_takes_only_deletes() {
    let mut cluster = Cluster::with(|config| {
        config.is_strict = true;
        config.write_quorum = 3;
    });
    cluster.run(100);
    cluster.get(1, "SET cart apple");

    cluster.set_rooms([Room::Ample, Room::Ample, Room::Full]);
    assert_eq!(cluster.failure(1, "SET cart pear"), Some(RequestFailure::TooFewReplicas));
    assert_eq!(cluster.get(1, "DEL cart"), Reply::Integer(1));
    cluster.check_agreement();
}

#[test]
fn a_replica_without_any_room_takes_no_rows() {
    use Room::{Exhausted, Full};
    let mut cluster = Cluster::with(|config| config.max_recent_bytes = 0);
    cluster.run(100);
    cluster.cut_off = vec![NodeId(3)];
    cluster.get(1, "SET cart apple");
    cluster.cut_off.clear();

    for (own, count) in [(Exhausted, 0), (Full, 1)] {
        cluster.set_rooms([Full, Full, own]);
        cluster.run(3_000);
        assert_eq!(cluster.get(3, "EXISTS cart"), Reply::Integer(count), "{own:?}");
    }
}

#[test]
fn a_lost_node_can_be_replaced() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.get(3, "SADD cart apple pear");
    cluster.run(100);
    cluster.members.remove(&NodeId(3));
    cluster.run(2_000);
    cluster.get(1, "SREM cart pear");
    cluster.run(2_000);
    let tombstones = |cluster: &Cluster| cluster.members[&NodeId(1)].replica.data().tombstones();
    assert!(tombstones(&cluster) > 0, "node 3 may come back with the removed element");

    cluster.change(&MemberCommand::Remove { id: NodeId(3) });
    cluster.join(4);
    let early = cluster.send_request(4, "SCARD cart");
    assert_eq!(cluster.outcomes.get(&early), None, "it does not know the replicas yet");
    cluster.run(5_000);
    assert_eq!(cluster.outcomes[&early], Err(RequestFailure::Loading));
    assert_eq!(cluster.get(4, "SMEMBERS cart"), cluster.get(1, "SMEMBERS cart"));
    assert_eq!(cluster.get(4, "SCARD cart"), Reply::Integer(1));
    assert!(!cluster.list.replicas[&GROUP].replicas.is_moving());
    assert_eq!(tombstones(&cluster), 0, "no node can bring back removed elements");
    cluster.check_agreement();
}

/// The node could not reach the others, and is removed as soon as it can.
#[test]
fn a_removed_node_first_sends_its_updates_to_others() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.cut_off = vec![NodeId(3)];
    cluster.run(2_000);
    assert_eq!(cluster.get(3, "SADD cart apple"), Reply::Integer(1));
    cluster.cut_off.clear();
    cluster.change(&MemberCommand::Remove { id: NodeId(3) });
    cluster.run(20);
    let late = cluster.send_request(3, "SADD cart pear");
    cluster.run(3_000);
    assert_eq!(
        cluster.outcomes[&late],
        Err(RequestFailure::TooFewReplicas),
        "no other node would get it"
    );
    assert!(!cluster.list.replicas[&GROUP].replicas.is_moving());
    for node in [1, 2] {
        assert_eq!(cluster.get(node, "SMEMBERS cart"), cluster.get(1, "SMEMBERS cart"));
        assert_eq!(cluster.get(node, "SCARD cart"), Reply::Integer(1));
    }
}

#[test]
fn unsupported_commands_are_refused_with_a_reason() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    let Reply::Error(text) = cluster.get(1, "SETNX lock me") else { panic!("it was done") };
    assert!(
        text.starts_with(b"ERR 'SETNX' was not done: this keyspace is declared causal, and"),
        "{text:?}"
    );
}

#[test]
fn reads_and_writes_need_as_many_nodes_as_declared() {
    let mut cluster = Cluster::with(|protocol| {
        protocol.write_quorum = 2;
        protocol.read_quorum = 2;
        protocol.is_strict = true;
    });
    cluster.run(100);
    assert_eq!(cluster.get(1, "SET key 1"), Reply::OK);
    for node in NODES {
        assert_eq!(
            cluster.get(node, "GET key"),
            Reply::Bulk(Bytes::from_static(b"1")),
            "2 + 2 > 3"
        );
    }
    cluster.cut_off = vec![NodeId(3)];
    cluster.run(2_000);
    assert_eq!(cluster.get(1, "SET key 2"), Reply::OK);
    let write = cluster.send_request(3, "SET key 3");
    let read = cluster.send_request(3, "GET key");
    cluster.run(2_000);
    for request in [write, read] {
        assert_eq!(cluster.outcomes[&request], Err(RequestFailure::TooFewReplicas));
    }
    cluster.cut_off.clear();
    cluster.run(2_000);
    assert_eq!(cluster.get(3, "GET key"), Reply::Bulk(Bytes::from_static(b"2")));
    cluster.check_agreement();
}

#[test]
fn a_client_can_set_the_quorum_of_a_request() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.cut_off = vec![NodeId(3)];
    let request_of = |args| ShardRequest::Commands(vec![command(args)]);
    let quorum = |reads, writes| Quorum { reads, writes };
    let quick = cluster.demand(1, request_of("SET key 1"), quorum(None, Some(1)));
    assert!(cluster.outcomes.contains_key(&quick), "its own disk is enough");
    let written = cluster.demand(1, request_of("SET key 2"), quorum(None, Some(3)));
    let read = cluster.demand(1, request_of("GET key"), quorum(Some(2), None));
    let wait = cluster.wait(1, 2, 300);
    cluster.run(200);
    assert_eq!(cluster.outcomes[&read], Ok(vec![Reply::Bulk(Bytes::from_static(b"2"))]));
    assert!(!cluster.outcomes.contains_key(&wait) && !cluster.outcomes.contains_key(&written));
    cluster.run(300);
    assert_eq!(
        cluster.outcomes[&wait],
        Ok(vec![Reply::Integer(1)]),
        "the time is up, and one other node has it"
    );
    cluster.run(1_000);
    for late in [quorum(Some(3), None), quorum(None, Some(9))] {
        let request = cluster.demand(
            1,
            request_of(if late.reads.is_some() { "GET key" } else { "SET key 3" }),
            late,
        );
        cluster.run(if late.reads.is_some() { 1_100 } else { 10 });
        assert_eq!(cluster.outcomes[&request], Err(RequestFailure::TooFewReplicas));
    }
    cluster.cut_off.clear();
    cluster.run(1_000);
    assert_eq!(cluster.outcomes[&written], Ok(vec![Reply::OK]));
    let wait = cluster.wait(1, 2, 300);
    assert_eq!(cluster.outcomes[&wait], Ok(vec![Reply::Integer(2)]));
}

/// A command of a session that has seen these updates.
fn in_session(seen: &VersionVector, args: &str) -> ShardRequest {
    let request = Box::new(ShardRequest::Commands(vec![command(args)]));
    ShardRequest::Session { seen: seen.clone(), request }
}

#[test]
fn a_session_sees_no_older_data_on_another_node() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.cut_off = vec![NodeId(3)];
    let write = cluster.request(1, in_session(&VersionVector::new(), "SET key 1"));
    cluster.run(10);
    assert_eq!(cluster.outcomes[&write], Ok(vec![Reply::OK]));
    let seen = cluster.shown[&write].clone();
    let read = cluster.request(3, in_session(&seen, "GET key"));
    cluster.run(500);
    assert_eq!(cluster.outcomes.get(&read), None, "node 3 does not have the write yet");
    cluster.cut_off.clear();
    cluster.run(2_000);
    assert_eq!(cluster.outcomes[&read], Ok(vec![Reply::Bulk(Bytes::from_static(b"1"))]));
    let read = cluster.request(2, in_session(&seen, "GET key"));
    cluster.run(10);
    assert!(
        cluster.shown[&read].is_empty(),
        "every node has it on disk: {:?}",
        cluster.shown[&read]
    );
}

/// The only node with an update is lost, and a session has seen this update.
#[test]
fn a_session_gets_one_error_for_lost_updates() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    cluster.cut_off = vec![NodeId(3)];
    cluster.run(2_000);
    let write = cluster.request(3, in_session(&VersionVector::new(), "SET key 1"));
    cluster.run(10);
    let seen = cluster.shown[&write].clone();
    cluster.members.remove(&NodeId(3));
    let early = cluster.request(1, in_session(&seen, "GET key"));
    cluster.run(6_000);
    assert_eq!(cluster.outcomes[&early], Err(RequestFailure::NotApplied), "node 3 may come back");
    cluster.change(&MemberCommand::Remove { id: NodeId(3) });
    cluster.run(6_000);
    let commands = ["SET key 2", "GET key"].map(command).to_vec();
    let request = Box::new(ShardRequest::Transaction { watched: Vec::new(), commands });
    let transaction = ShardRequest::Session { seen: seen.clone(), request };
    for request in [in_session(&seen, "GET key"), in_session(&seen, "SET key 2"), transaction] {
        let refused = cluster.request(1, request);
        cluster.run(10);
        assert_eq!(cluster.outcomes[&refused], Ok(vec![quorate_redis_data::SESSION_LOST]));
        let read = cluster.request(1, in_session(&cluster.shown[&refused], "GET key"));
        cluster.run(10);
        assert_eq!(cluster.outcomes[&read], Ok(vec![Reply::Null]));
    }
}

#[test]
fn a_transaction_with_a_refused_command_changes_nothing() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    let commands = ["INCR stock", "LPUSH orders 1"].map(command).to_vec();
    let request = cluster.request(1, ShardRequest::Transaction { watched: Vec::new(), commands });
    cluster.run(10);
    assert!(matches!(&cluster.outcomes[&request], Ok(replies) if replies[0].is_error()));
    assert_eq!(cluster.get(1, "GET stock"), Reply::Null);
}

#[test]
fn an_invalid_update_is_not_merged() {
    let mut cluster = Cluster::new();
    cluster.run(100);
    let dot = cluster.members[&NodeId(1)].replica.core().next_dot();
    let body = Bytes::from_static(b"of a newer version");
    let update = Update { dot, time: 1, dependencies: VersionVector::new(), body };
    let body = Body::Updates { request: None, updates: vec![update] };
    let message = PeerMessage::Leaderless(Message { incarnation: 1, epoch: Epoch(0), body });
    let sent_at = cluster.now;
    cluster.step(NodeId(2), Input::Peer { from: NodeId(1), group: GROUP, message, sent_at });
    assert_eq!(cluster.ignored, 1);
    assert!(
        !cluster.members[&NodeId(2)].replica.core().version().contains(dot),
        "it counts as a copy"
    );
    assert_eq!(cluster.get(1, "SET key value"), Reply::OK);
    assert_eq!(cluster.get(2, "GET key"), Reply::Bulk(Bytes::from_static(b"value")));
    cluster.run(2_000);
    cluster.check_agreement();
}

#[test]
fn little_data_waits_for_a_shard_that_is_blocked() {
    let mut cluster = Cluster::new();
    cluster.run(1_000);
    let start = cluster.now;
    let replica = cluster.members.remove(&NodeId(1)).expect("a member").replica;
    let mut node = ShardWorker::default();
    node.add(start, Shard::Leaderless(Box::new(replica)), &mut Vec::new());
    node.begin_offloading();

    let large = command(&format!("SET k {}", "v".repeat(1 << 20)));
    let is_refused = |node: &mut ShardWorker, after_s| {
        let now = start + std::time::Duration::from_secs(after_s);
        let write = ShardRequest::Commands(vec![large.clone()]);
        let mut effects = Vec::new();
        node.step(now, request_input(now, 1, write, Quorum::default()), &mut effects);
        effects == [Effect::Fail { sequence: 1, failure: RequestFailure::Overloaded }]
    };

    assert!(!is_refused(&mut node, 0));
    let blocked = node.offload().pop().expect("an input waits");
    assert!(!(0..20).any(|_| is_refused(&mut node, 0)), "a burst waits");
    assert!(is_refused(&mut node, 2));

    // Slow tables let the thread return the shard, but its backlog stays.
    node.take_back(blocked, &mut Vec::new());
    let mut slow = node.offload().pop().expect("inputs are left");
    assert!(is_refused(&mut node, 2));

    while slow.step(start) {}
    node.take_back(slow, &mut Vec::new());
    assert!(node.offload().is_empty());
    assert!(!is_refused(&mut node, 2));
}

#[test]
fn a_blocked_shard_loses_only_what_it_fetches_again() {
    let mut cluster = Cluster::new();
    cluster.run(1_000);
    let start = cluster.now;
    let replica = cluster.members.remove(&NodeId(1)).expect("a member").replica;
    let mut node = ShardWorker::default();
    node.add(start, Shard::Leaderless(Box::new(replica)), &mut Vec::new());
    node.begin_offloading();

    let large = command(&format!("SET k {}", "v".repeat(1 << 20)));
    let write = ShardRequest::Commands(vec![large; 17]);
    node.step(start, request_input(start, 1, write, Quorum::default()), &mut Vec::new());
    let blocked = node.offload().pop().expect("an input waits");

    let sent_at = start + std::time::Duration::from_secs(2);
    for body in [Body::Updates { request: None, updates: Vec::new() }, Body::Backpressure] {
        let message = PeerMessage::Leaderless(Message { incarnation: 1, epoch: Epoch(0), body });
        let input = Input::Peer { from: NodeId(2), group: GROUP, message, sent_at };
        node.step(sent_at, input, &mut Vec::new());
    }

    node.take_back(blocked, &mut Vec::new());
    let mut offloaded = node.offload().pop().expect("inputs are left");
    assert_eq!([(); 3].map(|()| offloaded.step(sent_at)), [true, true, false]);
}

#[test]
fn an_offloaded_shard_gets_its_inputs_in_their_order() {
    let mut cluster = Cluster::new();
    cluster.run(1_000);
    let now = cluster.now;
    let replica = cluster.members.remove(&NodeId(1)).expect("a member").replica;
    let read = |sequence| {
        request_input(
            now,
            sequence,
            ShardRequest::Commands(vec![command("GET k")]),
            Quorum::default(),
        )
    };
    let mut node = ShardWorker::default();
    let mut effects = Vec::new();
    node.add(now, Shard::Leaderless(Box::new(replica)), &mut effects);
    node.begin_offloading();
    node.step(now, read(1), &mut effects);
    node.step(now, read(2), &mut effects);
    assert!(effects.is_empty());

    // The shard is taken back early, and a request arrives while it is offloaded.
    let mut offloaded = node.offload().pop().expect("inputs wait");
    node.step(now, read(3), &mut effects);
    assert!(node.offload().is_empty());
    assert!(offloaded.step(now));
    node.take_back(offloaded, &mut effects);
    let mut offloaded = node.offload().pop().expect("inputs are left");
    while offloaded.step(now) {}
    node.take_back(offloaded, &mut effects);

    assert!(node.offload().is_empty());
    let answered = |effect: &Effect| match effect {
        Effect::Respond { sequence, .. } => Some(*sequence),
        _ => None,
    };
    assert_eq!(effects.iter().filter_map(answered).collect::<Vec<_>>(), [1, 2, 3]);
}
