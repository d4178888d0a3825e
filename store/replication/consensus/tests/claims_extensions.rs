//! Claims about leadership, reads, members and limits. The names start with the section of the Raft
//! paper ("raft") or the dissertation.

use crate::support::lone::Lone;
use crate::support::{Cluster, id};
use quorate_consensus::raft::{
    Body, Configuration, Contradiction, Effect, ForwardId, HardState, Input, Message, Payload,
    Proposal, ProposalId, ReadId, Rejection, Restored, Role, SnapshotMeta,
};
use quorate_types::{Bytes, LogIndex, Term};
use std::time::Duration;

fn responses(lone: &Lone) -> Vec<Effect> {
    let is_response = |effect: &&Effect| {
        matches!(
            effect,
            Effect::ReadReady { .. } | Effect::ReadRejected { .. } | Effect::Rejected { .. }
        )
    };
    lone.effects.iter().filter(is_response).cloned().collect()
}

/// The round of the last heartbeat that needs a response.
fn last_round(lone: &Lone) -> Option<u64> {
    lone.sent_to(2).iter().rev().find_map(|body| match body {
        Body::Heartbeat { round, .. } => Some(*round),
        _ => None,
    })
}

/// A leader whose first entry is committed and applied.
fn settled_leader(change: impl Fn(&mut quorate_consensus::raft::Config)) -> Lone {
    let mut leader = Lone::leader_with(&[], change);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(1) });
    leader.step(Input::Applied { index: LogIndex(1) });
    leader.effects.clear();
    leader
}

#[test]
fn dissertation_9_6_a_returning_member_does_not_disturb_the_leader() {
    let mut cluster = Cluster::of_voters(3);
    cluster.elect(id(1));
    cluster.isolate(id(3));
    for _ in 0..5 {
        cluster.wait(Duration::from_millis(50));
        cluster.tick(id(1));
        cluster.deliver();
    }
    cluster.tick(id(3));
    cluster.deliver();
    cluster.blocked.clear();
    cluster.tick(id(1));
    cluster.deliver();
    assert_eq!(cluster.leader(), Some(id(1)));
    assert_eq!(cluster.raft(id(3)).term(), Term(1), "it asked before it increased its term");
}

#[test]
fn dissertation_4_2_3_members_that_hear_from_a_leader_refuse_to_vote() {
    let mut cluster = Cluster::of_voters(3);
    cluster.elect(id(1));
    let vote = |transfer| Body::Vote { last_index: LogIndex(9), last_term: Term(9), transfer };
    let request_vote = |cluster: &mut Cluster, transfer| {
        let message = Message { term: Term(9), body: vote(transfer) };
        cluster.step(id(2), Input::Message { from: id(3), message });
        cluster.raft(id(2)).term()
    };
    assert_eq!(request_vote(&mut cluster, false), Term(1));
    assert_eq!(
        request_vote(&mut cluster, true),
        Term(9),
        "except if the leader requested the election"
    );
}

#[test]
fn a_candidate_with_a_slow_disk_waits_as_long_for_the_votes_of_others() {
    let mut candidate = Lone::follower(&[1]);
    let ms = Duration::from_millis;
    candidate.now = candidate.now + ms(300);
    candidate.step(Input::Tick);
    candidate.hear(2, Body::PreVoteReply { granted: true, gap_before: Term(0) });
    candidate.now = candidate.now + ms(140);
    candidate.persist();
    candidate.now = candidate.now + ms(200);
    candidate.step(Input::Tick);
    candidate.hear(2, Body::VoteReply { granted: true, gap_before: Term(0) });
    assert_eq!(candidate.raft.role(), Role::Leader);
}

#[test]
fn a_stall_does_not_count_as_silence_of_the_leader() {
    let mut follower = Lone::follower(&[1]);
    let ms = Duration::from_millis;
    follower.hear(2, Body::Heartbeat { commit: LogIndex(0), round: 0 });
    follower.now = follower.now + ms(1_000);
    follower.step(Input::Stalled { duration: ms(900) });
    follower.step(Input::Tick);
    let body = Body::PreVote { last_index: LogIndex(1), last_term: Term(1) };
    follower.step(Input::Message { from: id(3), message: Message { term: Term(2), body } });
    assert_eq!(follower.raft.leader(), Some(id(2)));
    assert!(matches!(follower.sent_to(3)[..], [Body::PreVoteReply { granted: false, .. }]));
    follower.now = follower.now + ms(200);
    follower.step(Input::Tick);
    assert_eq!(follower.raft.role(), Role::PreCandidate, "it has run for the longest timeout");
}

#[test]
fn a_stall_does_not_count_as_silence_of_followers_or_of_the_disk() {
    let mut leader = settled_leader(|_| ());
    let ms = Duration::from_millis;
    leader.propose(1);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(2) });
    leader.now = leader.now + ms(1_000);
    leader.step(Input::Stalled { duration: ms(900) });
    leader.step(Input::Tick);
    assert!(leader.raft.role() == Role::Leader && !leader.sent_to(2).contains(&Body::TimeoutNow));
    leader.now = leader.now + ms(200);
    leader.step(Input::Tick);
    assert_eq!(leader.raft.role(), Role::Follower, "it has run for the longest timeout");
}

#[test]
fn neither_a_stall_nor_a_keepalive_extends_a_lease() {
    let mut leader = settled_leader(|config| config.lease_reads = Some(0));
    let ms = Duration::from_millis;
    leader.now = leader.now + ms(50);
    leader.step(Input::Tick);
    leader.hear(2, Body::HeartbeatReply { round: last_round(&leader).unwrap() });
    leader.step(Input::Read { id: ReadId(1) });
    assert_eq!(responses(&leader).len(), 1, "it has a lease");
    leader.now = leader.now + ms(1_000);
    leader.step(Input::Stalled { duration: ms(1_000) });
    leader.hear(2, Body::HeartbeatReply { round: 0 });
    leader.step(Input::Read { id: ReadId(2) });
    assert_eq!(responses(&leader).len(), 1);
}

#[test]
fn dissertation_6_2_a_leader_without_a_quorum_steps_down() {
    let mut cluster = Cluster::of_voters(3);
    cluster.elect(id(1));
    cluster.isolate(id(1));
    cluster.wait(Duration::from_millis(300));
    cluster.tick(id(1));
    assert_eq!(cluster.raft(id(1)).role(), Role::Follower);
    cluster.propose(id(1), "a");
    let refused = "1 refuses 1 proposals: NotLeader { leader: None }";
    assert_eq!(cluster.members[&id(1)].responses, [refused]);
}

#[test]
fn dissertation_3_10_leadership_goes_to_the_chosen_member() {
    let mut cluster = Cluster::of_voters(3);
    cluster.elect(id(1));
    cluster.propose(id(1), "a");
    cluster.step(id(1), Input::TransferLeadership { to: id(3) });
    cluster.deliver();
    assert_eq!(cluster.leader(), Some(id(3)));
    assert_eq!(cluster.commands(id(3)), ["a"]);
}

#[test]
fn dissertation_3_10_a_leader_aborts_an_overdue_transfer() {
    let mut leader = settled_leader(|_| ());
    leader.step(Input::TransferLeadership { to: id(3) });
    leader.propose(1);
    let ids = vec![ProposalId { origin: id(1), sequence: 1 }];
    assert_eq!(responses(&leader), [Effect::Rejected { ids, reason: Rejection::Transferring }]);
    leader.effects.clear();
    leader.hear(2, Body::HeartbeatReply { round: 0 });
    leader.now = leader.now + Duration::from_millis(299);
    leader.hear(2, Body::HeartbeatReply { round: 0 });
    leader.now = leader.now + Duration::from_millis(1);
    leader.step(Input::Tick);
    leader.propose(2);
    assert_eq!(responses(&leader), []);
}

#[test]
fn dissertation_4_2_1_a_learner_has_no_vote() {
    let configuration = Configuration::new(vec![id(1), id(2)], Vec::new(), vec![id(3)]);
    let mut cluster = Cluster::new(&configuration, |_| ());
    cluster.elect(id(1));
    assert_eq!(cluster.raft(id(3)).role(), Role::Learner);
    cluster.isolate(id(2));
    cluster.propose(id(1), "a");
    cluster.deliver();
    assert_eq!(cluster.raft(id(3)).last_index(), LogIndex(2), "it receives the log");
    assert_eq!(cluster.raft(id(1)).commit(), LogIndex(1), "it does not count for commits");
    cluster.wait(Duration::from_millis(400));
    cluster.tick(id(3));
    assert_eq!(cluster.raft(id(3)).role(), Role::Learner, "it does not campaign");
}

#[test]
fn dissertation_4_3_a_joint_configuration_needs_both_majorities() {
    let configuration =
        Configuration::new(vec![id(1), id(2), id(3)], vec![id(3), id(4), id(5)], Vec::new());
    let mut cluster = Cluster::new(&configuration, |_| ());
    cluster.isolate(id(4));
    cluster.isolate(id(5));
    cluster.wait(Duration::from_millis(400));
    cluster.tick(id(1));
    cluster.deliver();
    assert_eq!(cluster.leader(), None, "three of five voters, but only one of the three old ones");
    cluster.blocked.clear();
    cluster.elect(id(1));
}

#[test]
fn raft_8_a_new_leader_serves_no_read_before_its_first_commit() {
    let mut leader = Lone::leader(&[1]);
    leader.step(Input::Read { id: ReadId(1) });
    assert_eq!((responses(&leader), last_round(&leader)), (Vec::new(), None));
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(2) });
    let round = last_round(&leader).expect("the first commit starts a round");
    leader.step(Input::Applied { index: LogIndex(2) });
    leader.hear(2, Body::HeartbeatReply { round });
    assert_eq!(responses(&leader), [Effect::ReadReady { id: ReadId(1), index: LogIndex(2) }]);
}

#[test]
fn dissertation_6_4_a_round_serves_only_reads_that_started_before_it() {
    let mut leader = settled_leader(|_| ());
    leader.step(Input::Read { id: ReadId(1) });
    let first = last_round(&leader).expect("a read starts a round");
    leader.step(Input::Read { id: ReadId(2) });
    leader.step(Input::Read { id: ReadId(3) });
    assert_eq!(last_round(&leader), Some(first), "the next round waits for this one");
    leader.hear(2, Body::HeartbeatReply { round: first });
    assert_eq!(responses(&leader), [Effect::ReadReady { id: ReadId(1), index: LogIndex(1) }]);
    let second = last_round(&leader).expect("the next round starts at once");
    assert!(second > first);
    leader.hear(3, Body::HeartbeatReply { round: second });
    assert_eq!(responses(&leader).len(), 3);
}

#[test]
fn dissertation_6_4_a_lone_voter_serves_reads_at_once() {
    let mut cluster = Cluster::of_voters(1);
    cluster.wait(Duration::from_millis(400));
    cluster.tick(id(1));
    cluster.read(id(1), 7);
    assert_eq!(cluster.members[&id(1)].responses, ["1 serves read 7 at 1"]);
}

#[test]
fn dissertation_6_4_a_follower_repeats_a_read_request_until_there_is_no_leader() {
    let mut follower = Lone::follower(&[]);
    let heartbeat = Body::Heartbeat { commit: LogIndex(0), round: 1 };
    follower
        .step(Input::Message { from: id(2), message: Message { term: Term(1), body: heartbeat } });
    follower.step(Input::Read { id: ReadId(1) });
    follower.now = follower.now + Duration::from_millis(50);
    follower.step(Input::Tick);
    let requests: Vec<Body> = follower
        .sent_to(2)
        .into_iter()
        .filter(|body| matches!(body, Body::ReadIndex { .. }))
        .collect();
    assert!(requests.len() == 2 && requests[0] == requests[1], "the same request twice");
    for _ in 0..4 {
        follower.now = follower.now + Duration::from_millis(300);
        follower.step(Input::Tick);
    }
    let reason = Rejection::NotLeader { leader: None };
    assert_eq!(responses(&follower), [Effect::ReadRejected { id: ReadId(1), reason }]);
}

#[test]
fn dissertation_6_4_1_a_lease_serves_reads_until_it_expires() {
    let mut leader = settled_leader(|config| config.lease_reads = Some(50_000));
    leader.now = leader.now + Duration::from_millis(50);
    leader.step(Input::Tick);
    let round = last_round(&leader).expect("heartbeats are sent");
    leader.now = leader.now + Duration::from_millis(20);
    leader.hear(2, Body::HeartbeatReply { round });
    leader.effects.clear();
    // The lease starts when the round was sent: 150 ms less twice 5 %.
    leader.now = leader.now + Duration::from_millis(114);
    leader.step(Input::Read { id: ReadId(1) });
    assert_eq!(responses(&leader).len(), 1);
    leader.now = leader.now + Duration::from_millis(1);
    leader.step(Input::Read { id: ReadId(2) });
    assert_eq!((responses(&leader).len(), last_round(&leader)), (1, Some(round + 1)));
}

#[test]
fn dissertation_6_4_1_a_transfer_ends_all_leases() {
    let mut leader = settled_leader(|config| config.lease_reads = Some(0));
    leader.now = leader.now + Duration::from_millis(50);
    leader.step(Input::Tick);
    let round = last_round(&leader).expect("heartbeats are sent");
    leader.hear(2, Body::HeartbeatReply { round });
    leader.effects.clear();
    leader.step(Input::TransferLeadership { to: id(2) });
    assert_eq!(leader.sent_to(2), [Body::TimeoutNow]);
    leader.step(Input::Read { id: ReadId(1) });
    assert_eq!(responses(&leader), []);
}

#[test]
fn dissertation_6_4_1_a_restarted_member_respects_a_lease_that_it_forgot() {
    let check = |lease_reads, expect| {
        let mut member = Lone::with(&[], |config| config.lease_reads = lease_reads);
        member.now = member.now + Duration::from_millis(100);
        let body = Body::Vote { last_index: LogIndex(0), last_term: Term(0), transfer: false };
        member.step(Input::Message { from: id(2), message: Message { term: Term(1), body } });
        assert_eq!(member.raft.term(), Term(expect));
    };
    check(None, 1);
    check(Some(0), 0);
}

#[test]
fn dissertation_6_4_1_a_newer_term_does_not_end_the_lease_of_a_leader() {
    let mut member = Lone::follower(&[]);
    let heartbeat = Body::Heartbeat { commit: LogIndex(0), round: 1 };
    member
        .step(Input::Message { from: id(2), message: Message { term: Term(1), body: heartbeat } });
    let late =
        Message { term: Term(2), body: Body::PreVoteReply { granted: false, gap_before: Term(0) } };
    member.step(Input::Message { from: id(3), message: late });
    assert_eq!(member.raft.term(), Term(2));
    let body = Body::Vote { last_index: LogIndex(9), last_term: Term(2), transfer: false };
    member.step(Input::Message { from: id(3), message: Message { term: Term(3), body } });
    assert_eq!(member.raft.term(), Term(2), "the leader of term 1 may still use its lease");
}

#[test]
fn dissertation_10_2_1_the_leader_writes_and_sends_in_parallel() {
    let mut leader = settled_leader(|_| ());
    leader.propose(1);
    let is_write =
        matches!(leader.effects.first(), Some(Effect::Append { then, .. }) if then.is_empty());
    assert!(is_write && leader.sent_to(2).len() == 1);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(2) });
    assert_eq!(leader.raft.commit(), LogIndex(1), "its own copy does not count yet");
    leader.persist();
    assert_eq!(leader.raft.commit(), LogIndex(2));
}

#[test]
fn a_leader_with_too_many_uncommitted_bytes_is_overloaded() {
    let mut leader = settled_leader(|config| config.max_uncommitted_bytes = 60);
    for sequence in 1..=4 {
        leader.propose(sequence);
    }
    let refused: Vec<u64> = responses(&leader)
        .iter()
        .map(|effect| match effect {
            Effect::Rejected { ids, reason: Rejection::Overloaded } => ids[0].sequence,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(refused, [3, 4]);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(3) });
    leader.persist();
    assert_eq!(leader.raft.uncommitted_bytes(), 0);
}

#[test]
fn reads_beyond_the_limit_are_rejected() {
    let mut leader = settled_leader(|config| config.max_pending_reads = 2);
    for read in 1..=3 {
        leader.step(Input::Read { id: ReadId(read) });
    }
    assert_eq!(
        responses(&leader),
        [Effect::ReadRejected { id: ReadId(3), reason: Rejection::Overloaded }]
    );
    leader.hear(3, Body::ReadIndex { id: ReadId(99) });
    assert!(leader.sent_to(3).contains(&Body::ReadIndexReply { id: ReadId(99), index: None }));
}

fn forward(number: u64) -> Body {
    let id = ProposalId { origin: id(2), sequence: 1 };
    let proposals = vec![Proposal { id, command: Bytes::from_static(b"x") }];
    Body::Forward { forward: ForwardId { incarnation: 1, number }, proposals }
}

#[test]
fn a_repeated_forward_is_accepted_once_and_only_in_its_term() {
    let mut leader = settled_leader(|_| ());
    leader.hear(2, forward(0));
    leader.hear(2, forward(0));
    assert_eq!(leader.raft.last_index(), LogIndex(2));
    let old = Message { term: Term(0), body: forward(1) };
    leader.step(Input::Message { from: id(2), message: old });
    assert_eq!(leader.raft.last_index(), LogIndex(2));
    assert!(!leader.sent_to(2).iter().any(|body| matches!(body, Body::ForwardRejected { .. })));
}

#[test]
fn a_member_that_may_have_led_in_this_term_does_not_reject_a_forward() {
    let mut former = settled_leader(|_| ());
    former.now = former.now + Duration::from_millis(300);
    former.step(Input::Tick);
    assert_eq!(former.raft.role(), Role::Follower);
    former.effects.clear();
    former.hear(2, forward(0));
    assert_eq!(former.sent_to(2), []);
    let mut other = Lone::follower(&[1]);
    other.hear(2, forward(0));
    assert_eq!(other.sent_to(2).len(), 1, "a member that never led can reject it");
}

#[test]
fn a_rejection_is_processed_once() {
    let mut follower = Lone::follower(&[]);
    let heartbeat = Body::Heartbeat { commit: LogIndex(0), round: 1 };
    follower
        .step(Input::Message { from: id(2), message: Message { term: Term(1), body: heartbeat } });
    follower.propose(1);
    let forward = follower.sent_to(2).iter().find_map(|body| match body {
        Body::Forward { forward, .. } => Some(*forward),
        _ => None,
    });
    let forward = forward.expect("the proposal is forwarded to the leader");
    let ids = vec![ProposalId { origin: id(1), sequence: 1 }];
    for _ in 0..2 {
        let reason = Rejection::Overloaded;
        follower.hear(2, Body::ForwardRejected { forward, ids: ids.clone(), reason });
    }
    assert_eq!(responses(&follower).len(), 1);
}

#[test]
fn a_leader_with_a_stalled_disk_transfers_its_leadership_or_steps_down() {
    let mut leader = settled_leader(|_| ());
    leader.propose(1);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(2) });
    leader.effects.clear();
    let step = |leader: &mut Lone, ms| {
        for _ in 0..ms / 50 {
            leader.now = leader.now + Duration::from_millis(50);
            leader.hear(2, Body::HeartbeatReply { round: 0 });
            leader.step(Input::Tick);
        }
    };
    step(&mut leader, 550);
    assert!(!leader.sent_to(2).contains(&Body::TimeoutNow));
    step(&mut leader, 50);
    assert!(leader.sent_to(2).contains(&Body::TimeoutNow), "the disk has not responded for 600 ms");
    step(&mut leader, 250);
    assert_eq!(leader.raft.role(), Role::Leader);
    step(&mut leader, 50);
    assert_eq!(leader.raft.role(), Role::Follower, "the successor did not take over");
}

#[test]
fn a_member_with_a_failed_disk_acknowledges_nothing() {
    let mut member = Lone::follower(&[1]);
    member.step(Input::DiskFailed);
    let vote = Body::Vote { last_index: LogIndex(9), last_term: Term(9), transfer: false };
    member.step(Input::Message { from: id(2), message: Message { term: Term(9), body: vote } });
    let append = Body::Append {
        previous_index: LogIndex(1),
        previous_term: Term(1),
        entries: Vec::new(),
        commit: LogIndex(1),
    };
    member.step(Input::Message { from: id(3), message: Message { term: Term(9), body: append } });
    let heartbeat = Body::Heartbeat { commit: LogIndex(0), round: 4 };
    member
        .step(Input::Message { from: id(3), message: Message { term: Term(9), body: heartbeat } });
    assert_eq!(member.sent_to(2), [Body::VoteReply { granted: false, gap_before: Term(0) }]);
    assert_eq!(member.sent_to(3), [Body::HeartbeatReply { round: 4 }]);
    assert!(!member.effects.iter().any(|effect| matches!(effect, Effect::Append { .. })));
    member.propose(1);
    member.step(Input::Read { id: ReadId(1) });
    assert_eq!(responses(&member).len(), 2, "it rejects both");
}

/// Not from the papers: no member should start without its log. But if one does, its lost entries
/// must not count for commits.
#[test]
fn a_follower_that_lost_its_log_counts_for_no_commit() {
    let mut leader = Lone::leader(&[1, 1]);
    let accepted = Body::AppendAccepted { matched: LogIndex(4) };
    let denied =
        Body::AppendRejected { rejected: LogIndex(4), hint_index: LogIndex(0), hint_term: Term(0) };
    leader.propose(1);
    leader.hear(2, accepted.clone());
    leader.hear(2, denied.clone());
    leader.hear(2, denied.clone());
    assert_eq!(leader.raft.followers()[0], (id(2), LogIndex(4)), "these may be old messages");
    leader.hear(2, denied);
    assert!(
        matches!(leader.sent_to(2).last(), Some(Body::Append { previous_index: LogIndex(0), .. })),
        "it gets the log again"
    );
    leader.persist();
    assert!(leader.raft.commit() < LogIndex(4), "only the leader has the entry");
    leader.hear(3, accepted.clone());
    assert_eq!(leader.raft.commit(), LogIndex(4));
    leader.hear(2, accepted);
    assert_eq!(leader.raft.followers()[0], (id(2), LogIndex(4)), "the follower has the log again");
}

/// Not from the papers: a member that forgot its log may elect a leader without committed entries.
/// A member that has them must neither follow that leader nor stop.
#[test]
fn nobody_follows_a_leader_that_lacks_committed_entries() {
    let append = |previous: u64, terms: &[u64], commit| Body::Append {
        previous_index: LogIndex(previous),
        previous_term: Term(u64::from(previous > 0)),
        entries: crate::support::entries(terms).split_off(previous as usize),
        commit: LogIndex(commit),
    };
    let check = |follower: &mut Lone, term, body: Body, what: Option<Contradiction>| {
        follower.effects.clear();
        let before = follower.raft.term();
        let commit = follower.raft.commit();
        follower.step(Input::Message { from: id(3), message: Message { term: Term(term), body } });
        let is_report = |effect: &&Effect| matches!(effect, Effect::Contradicted { .. });
        let report = what.map(|what| Effect::Contradicted { from: id(3), what });
        assert_eq!(follower.effects.iter().find(is_report), report.as_ref());
        assert!(
            what.is_none() || (follower.raft.term(), follower.raft.commit()) == (before, commit)
        );
    };
    let committed = |index| Some(Contradiction::Committed(LogIndex(index)));
    let mut follower = Lone::follower(&[1, 1, 2]);
    follower.hear(2, append(0, &[1, 1, 2], 3));
    assert_eq!(follower.raft.commit(), LogIndex(3));
    check(&mut follower, 2, append(0, &[1, 1, 2], 3), Some(Contradiction::Leader(Term(2))));
    check(&mut follower, 3, append(1, &[1, 3], 2), committed(2));
    check(&mut follower, 3, append(1, &[1, 1, 3], 2), committed(3));
    check(&mut follower, 3, append(1, &[1, 1, 2, 3], 3), None);

    let snapshot = SnapshotMeta { index: LogIndex(3), term: Term(2), ..SnapshotMeta::default() };
    let hard_state = HardState { term: Term(2), vote: None };
    let restored = Restored { hard_state, snapshot, applied: LogIndex(3), ..Restored::default() };
    let mut follower = Lone::new(restored);
    check(&mut follower, 3, append(1, &[1, 3], 2), committed(2));
    check(&mut follower, 3, append(1, &[1, 1, 2, 3], 3), None);

    let mut leader = Lone::leader(&[1, 1]);
    let accepted = Body::AppendAccepted { matched: LogIndex(4) };
    let term = leader.raft.term().0;
    check(&mut leader, term, accepted, Some(Contradiction::Acknowledged(LogIndex(4))));
}

/// Alagappan et al., §3.4: index and term identify an entry, so any member can send it.
#[test]
fn a_damaged_entry_is_repaired_only_by_one_of_its_term() {
    let mut entries = crate::support::entries(&[1, 2]);
    entries[1].payload = Payload::Damaged;
    let configuration = Configuration::of_voters((1..=3).map(id).collect());
    let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
    let hard_state = HardState { term: Term(2), vote: None };
    let mut member = Lone::new(Restored { hard_state, snapshot, entries, ..Restored::default() });
    for (term, stays_damaged) in [(1, true), (2, false)] {
        member.hear(
            2,
            Body::RepairResponse { entries: crate::support::entries(&[1, term]).split_off(1) },
        );
        member.persist();
        assert_eq!(member.raft.is_damaged(), stays_damaged, "after an entry of term {term}");
    }
}
