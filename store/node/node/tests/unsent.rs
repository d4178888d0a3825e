//! Requests that cannot be sent to the leader, because there is no connection, are repeated long
//! before their deadline.

use quorate_consensus::raft::{
    Body, Config, Configuration, Message, ProposalId, Raft, Restored, SnapshotMeta,
};
use quorate_kv::{Command, Envelope};
use quorate_node::{
    Effect, Group, Input, Origin, PeerMessage, Quorum, RedisMessage, RedisRequest, SoleLeader,
    WriteRequest,
};
use quorate_redis_data::{Command as RedisCommand, ShardRequest};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Term, Time};

const GROUP: GroupId = GroupId(1);
const ME: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);

/// A follower with a known leader gets `request`. Returns when it sends the request, and when it
/// repeats it if no message leaves the node.
fn sent_twice(request: Input, is_request: impl Fn(&PeerMessage) -> bool) -> (Option<Time>, Time) {
    let configuration = Configuration::of_voters((1..=3).map(NodeId).collect());
    let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
    let start = Time::from_millis(1000);
    let raft = Raft::new(Config::new(ME), Restored { snapshot, ..Restored::default() }, start, 1);
    let mut group = Group::new(GROUP, raft);
    group.serve_redis(7, SoleLeader::default(), quorate_node::RangeEnd::default());
    let heartbeat = || {
        let body = Body::Heartbeat { commit: LogIndex(0), round: 0 };
        let message = PeerMessage::Raft(Message { term: Term(1), body });
        Input::Peer { from: LEADER, group: GROUP, message, sent_at: start }
    };
    group.step(start, heartbeat(), &mut Vec::new());
    let mut input = Some(request);
    let mut first = None;
    for ms in 1000..1200 {
        let now = Time::from_millis(ms);
        let mut effects = Vec::new();
        group.step(now, heartbeat(), &mut effects);
        group.step(now, input.take().unwrap_or(Input::Tick { unix: None }), &mut effects);
        for effect in effects {
            let Effect::Send { to: LEADER, message, .. } = effect else { continue };
            if is_request(&message) {
                if first.is_some() {
                    return (first, now);
                }
                first = Some(now);
            }
            for message in message.unsent() {
                group.step(
                    now,
                    Input::Peer { from: LEADER, group: GROUP, message, sent_at: now },
                    &mut Vec::new(),
                );
            }
        }
    }
    panic!("the request was sent at {first:?}, and never again");
}

#[test]
fn a_write_is_forwarded_again() {
    let write = WriteRequest {
        envelope: Envelope { id: ProposalId { origin: ME, sequence: 9 }, ..Command::Tick.into() },
        deadline: Time::from_millis(60_000),
        require_leader: false,
    };
    let request = Input::Requests { group: GROUP, writes: vec![write], reads: Vec::new() };
    let is_forward = |message: &PeerMessage| {
        matches!(message, PeerMessage::Raft(Message { body: Body::Forward { .. }, .. }))
    };
    let (first, second) = sent_twice(request, is_forward);
    assert_eq!((first, second), (Some(Time::from_millis(1000)), Time::from_millis(1020)));
}

#[test]
fn a_redis_command_is_sent_again() {
    let args = ["SET", "k", "v"].map(|arg| Bytes::from_static(arg.as_bytes())).to_vec();
    let request = RedisRequest {
        range_end: None,
        origin: Origin::Here(9),
        body: ShardRequest::Commands(vec![RedisCommand::parse(args, 0).expect("a command")]),
        deadline: Time::from_millis(60_000),
        seen: LogIndex(0),
        max_staleness: None,
        is_repeated: false,
    };
    let request = Input::Redis { group: GROUP, requests: vec![request], quorum: Quorum::default() };
    let is_query =
        |message: &PeerMessage| matches!(message, PeerMessage::Redis(RedisMessage::Requests(_)));
    let (first, second) = sent_twice(request, is_query);
    assert!(
        first == Some(Time::from_millis(1000)) && second <= Time::from_millis(1060),
        "{second:?}"
    );
}
