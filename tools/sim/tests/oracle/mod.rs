//! Tests that the oracle detects each violation and causes no false alarms. Each module covers one
//! kind of observation.

mod disks;
mod end;
mod logs;
mod machines;
mod requests;
mod watches;

use quorate_consensus::raft::{
    Body, Config, Configuration, Entry, HardState, LogWrite, Loss, Message, Payload, ProposalId,
    Raft, Restored, Role, SnapshotMeta,
};
use quorate_kv::watch::{
    HubInput, HubOptions, StreamId, WatchHub, WatchMessage, WatchRequest, WatchSpec,
};
use quorate_kv::{Applied, Command, Envelope, KeyRange, Kv, Outcome, PutRequest, SessionWrite};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Effect, Group, Input, PeerMessage, Shard, ShardWorker, WriteResult};
use quorate_sim::Invariant;
use quorate_sim::oracle::Oracle;
use quorate_table::MemoryTables;
use quorate_types::{
    LeaseId, LogIndex, NodeId, RequestFailure, Revision, Rng, SessionId, Term, Time,
};
use std::time::Duration;

const S: u64 = 1_000_000_000;
const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

fn empty() -> Kv {
    Kv::open(Box::new(MemoryTables::new())).expect("memory")
}

/// Runs `script`, which must violate exactly `expect`.
#[track_caller]
fn check(expect: Option<Invariant>, script: impl FnOnce(&mut Oracle)) {
    let mut oracle = Oracle::new(DEFAULT_GROUP, empty(), true, 1000);
    script(&mut oracle);
    let found = oracle.violation();
    assert_eq!(found.map(|violation| violation.invariant), expect, "{found:?}");
}

fn no_op(index: u64, term: u64) -> Entry {
    Entry { term: Term(term), index: LogIndex(index), payload: Payload::NoOp }
}

fn no_ops(terms: &[u64]) -> Vec<Entry> {
    (1..).zip(terms.iter().copied()).map(|(index, term)| no_op(index, term)).collect()
}

/// A node whose log has entries with these terms.
fn node_in(id: NodeId, voters: u64, terms: &[u64], term: u64, vote: u64) -> ShardWorker {
    node_with_loss(id, voters, terms, (term, vote), Loss::default())
}

fn node_with_loss(
    id: NodeId,
    voters: u64,
    terms: &[u64],
    (term, vote): (u64, u64),
    loss: Loss,
) -> ShardWorker {
    let configuration = Configuration::of_voters((1..=voters).map(NodeId).collect());
    let restored = Restored {
        hard_state: HardState { term: Term(term), vote: (vote > 0).then_some(NodeId(vote)) },
        snapshot: SnapshotMeta { configuration, ..SnapshotMeta::default() },
        entries: no_ops(terms),
        applied: LogIndex(0),
        complete_since: Term(0),
        lacks_data: false,
        loss,
        compacted_terms: Default::default(),
        committed: LogIndex(0),
    };
    let mut node = ShardWorker::new();
    let group = Group::new(DEFAULT_GROUP, Raft::new(Config::new(id), restored, Time(0), id.0));
    node.add(Time(0), Shard::Raft(Box::new(group)), &mut Vec::new());
    node
}

fn node(id: NodeId, terms: &[u64]) -> ShardWorker {
    node_in(id, 3, terms, terms.last().copied().unwrap_or_default(), 0)
}

/// The leader, node 3, sends entries after the log index and term in `previous`.
fn append(
    node: &mut ShardWorker,
    term: u64,
    index: u64,
    previous: u64,
    terms: &[u64],
    commit: u64,
) {
    let entries =
        (index + 1..).zip(terms.iter().copied()).map(|(index, term)| no_op(index, term)).collect();
    let previous_index = LogIndex(index);
    let previous_term = Term(previous);
    let body = Body::Append { previous_index, previous_term, entries, commit: LogIndex(commit) };
    let message = PeerMessage::Raft(Message { term: Term(term), body });
    let input = Input::Peer { from: NodeId(3), group: DEFAULT_GROUP, message, sent_at: Time(0) };
    node.step(Time(0), input, &mut Vec::new());
}

fn start(oracle: &mut Oracle, id: NodeId, node: &ShardWorker) {
    oracle.on_started(Time(0), id, node, LogIndex(0), &empty().view());
}

/// A request to node 1 with the id `sequence`.
fn numbered(sequence: u64, envelope: impl Into<Envelope>) -> Envelope {
    Envelope { id: ProposalId { origin: ONE, sequence }, ..envelope.into() }
}

fn request(index: u64, sequence: u64, envelope: impl Into<Envelope>) -> Entry {
    let payload = Payload::Command(numbered(sequence, envelope).encode());
    Entry { term: Term(1), index: LogIndex(index), payload }
}

fn put(key: &'static str, value: &'static str) -> Command {
    Command::Put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
}

fn apply(kv: &mut Kv, entry: &Entry) -> Applied {
    let Payload::Command(bytes) = &entry.payload else { panic!("a request") };
    let envelope = Envelope::decode(bytes.clone()).expect("memory");
    let applied = kv.apply(entry.index, entry.term, Some(&envelope)).expect("memory");
    kv.commit().expect("memory");
    applied
}

/// Sends a write to node 1, which becomes entry 1.
fn write_and_apply(oracle: &mut Oracle) -> WriteResult {
    oracle.on_request(Time(0), &numbered(7, put("k", "v")), Time(S));
    let entry = request(1, 7, put("k", "v"));
    oracle.on_apply(Time(0), ONE, &entry);
    let Applied { outcome, revision } = apply(&mut empty(), &entry);
    WriteResult { outcome, revision, term: Term(1), index: LogIndex(1) }
}

/// The entries are now durable on the node's disk.
fn persist(oracle: &mut Oracle, id: NodeId, hard_state: Option<HardState>, entries: Vec<Entry>) {
    oracle.on_persisted(Time(0), id, &LogWrite { loss: None, reset: None, hard_state, entries });
}

#[test]
fn the_first_violation_is_reported() {
    let mut oracle = Oracle::new(DEFAULT_GROUP, empty(), true, 0);
    let node = node(ONE, &[]);
    oracle.on_became(Time(1), ONE, Role::Leader, Term(1), &node);
    oracle.on_became(Time(2), TWO, Role::Leader, Term(1), &node);
    oracle.on_apply(Time(3), ONE, &request(1, 7, put("k", "v")));
    let found = oracle.violation().unwrap();
    assert_eq!((found.invariant, found.at), (Invariant::ElectionSafety, Time(2)));
    assert_eq!(found.description, "Nodes 1 and 2 both lead in term 1.");
}
