//! Node 1 of a group with three voters, in the states from which the tests of the parts start.

use quorate_consensus::raft::{
    Body, Config, Configuration, Input, Message, Raft, Restored, SnapshotMeta,
};
use quorate_types::{NodeId, Term, Time};

/// The first election timeout has passed at this time.
pub const ELECTED_AT: Time = Time::from_millis(500);

pub fn follower() -> Raft {
    let configuration = Configuration::of_voters([1, 2, 3].map(NodeId).into());
    let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
    let restored = Restored { snapshot, ..Restored::default() };
    Raft::new(Config::new(NodeId(1)), restored, Time(0), 1)
}

/// Node 2 has resigned, and no follower has the first entry yet.
pub fn leader_after_resignation() -> Raft {
    let mut leader = follower();
    leader.step(ELECTED_AT, Input::Tick, &mut Vec::new());
    hear(&mut leader, 2, Body::PreVoteReply { granted: true, gap_before: Term(0) });
    for from in [2, 3] {
        hear(&mut leader, from, Body::VoteReply { granted: true, gap_before: Term(0) });
    }
    hear(&mut leader, 2, Body::Resign { in_a_row: 1 });
    leader
}

/// Passes a message of the current term to `member`.
pub fn hear(member: &mut Raft, from: u64, body: Body) {
    let message = Message { term: member.term(), body };
    member.step(ELECTED_AT, Input::Message { from: NodeId(from), message }, &mut Vec::new());
}
