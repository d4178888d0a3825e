//! When a leader resigns, and when it stays (ADR 71).

use crate::support::id;
use crate::support::lone::Lone;
use quorate_consensus::raft::{Body, Input, Message, Role};
use quorate_types::{LogIndex, Term};
use std::time::Duration;

const TICK_MS: u64 = 50;

/// A leader whose members have its first entry.
fn settled_leader() -> Lone {
    let mut leader = Lone::leader(&[]);
    acknowledge(&mut leader, 1);
    leader
}

fn acknowledge(leader: &mut Lone, matched: u64) {
    for from in [2, 3] {
        leader.hear(from, Body::AppendAccepted { matched: LogIndex(matched) });
    }
}

/// Lets time pass, in which these members confirm all heartbeats.
fn run(leader: &mut Lone, ms: u64, responding: &[u64]) {
    for _ in 0..ms / TICK_MS {
        leader.now = leader.now + Duration::from_millis(TICK_MS);
        leader.step(Input::Tick);
        let round = leader.sent_to(2).into_iter().rev().find_map(|body| match body {
            Body::Heartbeat { round, .. } => Some(round),
            _ => None,
        });
        for from in responding {
            leader.hear(*from, Body::HeartbeatReply { round: round.unwrap_or(0) });
        }
    }
}

fn has_resigned(leader: &Lone) -> bool {
    leader.sent_to(3).iter().any(|body| matches!(body, Body::Resign { .. }))
}

/// After how many milliseconds the leader resigns, if it does within a minute.
fn resigns_after_ms(leader: &mut Lone, responding: &[u64]) -> Option<u64> {
    (1..=60_000 / TICK_MS).map(|ticks| ticks * TICK_MS).find(|_| {
        leader.effects.clear();
        run(leader, TICK_MS, responding);
        has_resigned(leader)
    })
}

/// A leader with an entry that only its own disk gets.
fn stuck_leader() -> Lone {
    let mut leader = settled_leader();
    leader.propose(1);
    leader.persist();
    leader
}

#[test]
fn a_leader_whose_entries_are_lost_steps_down_and_lets_the_others_campaign() {
    let mut leader = stuck_leader();
    assert_eq!(resigns_after_ms(&mut leader, &[2, 3]), Some(600));
    run(&mut leader, 300, &[2, 3]);
    assert_eq!(leader.raft.role(), Role::Follower, "no successor has the last entry");

    run(&mut leader, 1_000, &[]);
    assert_eq!(leader.raft.role(), Role::Follower);
    run(&mut leader, 200, &[]);
    assert_eq!(leader.raft.role(), Role::PreCandidate, "no other member has won");
}

#[test]
fn a_leader_stays_if_the_others_are_no_quorum_without_it() {
    assert_eq!(resigns_after_ms(&mut stuck_leader(), &[2]), None);
}

#[test]
fn a_leader_stays_while_the_others_only_send_keepalives() {
    let mut leader = stuck_leader();
    for _ in 0..100 {
        run(&mut leader, TICK_MS, &[]);
        leader.hear(2, Body::HeartbeatReply { round: 0 });
        leader.hear(3, Body::HeartbeatReply { round: 0 });
    }
    assert!(!has_resigned(&leader) && leader.raft.role() == Role::Leader);
}

#[test]
fn a_leader_stays_while_its_quorum_catches_up() {
    let mut leader = Lone::leader(&[1; 10]);
    for matched in 1..=10 {
        run(&mut leader, 500, &[2, 3]);
        acknowledge(&mut leader, matched);
    }
    assert_eq!((leader.raft.commit(), has_resigned(&leader)), (LogIndex(0), false));
    assert_eq!(resigns_after_ms(&mut leader, &[2, 3]), Some(600), "its own entry is lost");
}

#[test]
fn a_leader_stays_if_all_disks_are_slow() {
    let mut leader = settled_leader();
    for sequence in [1, 3, 5] {
        // The slower side has to wait for an earlier sync.
        leader.propose(sequence);
        run(&mut leader, 700, &[2, 3]);
        leader.persist();
        run(&mut leader, 700, &[2, 3]);
        acknowledge(&mut leader, sequence + 1);

        leader.propose(sequence + 1);
        run(&mut leader, 700, &[2, 3]);
        acknowledge(&mut leader, sequence + 2);
        run(&mut leader, 700, &[2, 3]);
        leader.persist();
    }
    assert_eq!((leader.raft.commit(), has_resigned(&leader)), (LogIndex(7), false));
}

#[test]
fn a_leader_resigns_late_if_no_disk_gets_its_entry() {
    let mut leader = settled_leader();
    leader.propose(1);
    assert_eq!(resigns_after_ms(&mut leader, &[2, 3]), Some(600 + 4 * 2_400));
}

#[test]
fn a_leader_waits_longer_after_a_resignation_and_avoids_that_member() {
    let mut leader = stuck_leader();
    let message = Message { term: Term(0), body: Body::Resign { in_a_row: 1 } };
    leader.step(Input::Message { from: id(2), message });
    assert_eq!([2, 3].map(|member| leader.raft.has_resigned(id(member))), [true, false]);

    assert_eq!(resigns_after_ms(&mut leader, &[2, 3]), Some(2_400));
    assert!(leader.sent_to(3).contains(&Body::Resign { in_a_row: 2 }));
}

#[test]
fn the_time_follows_the_election_timeout() {
    let mut leader =
        Lone::leader_with(&[], |config| config.election_timeout_max = Duration::from_millis(500));
    assert_eq!(resigns_after_ms(&mut leader, &[2, 3]), Some(1_000));
}

#[test]
fn a_candidate_waits_for_its_vote_however_slow_its_disk_is() {
    let mut candidate = Lone::follower(&[1]);
    run(&mut candidate, 300, &[]);
    candidate.hear(2, Body::PreVoteReply { granted: true, gap_before: Term(0) });
    run(&mut candidate, 1_000, &[]);
    candidate.persist();
    run(&mut candidate, 1_000, &[]);
    candidate.hear(2, Body::VoteReply { granted: true, gap_before: Term(0) });
    assert_eq!(candidate.raft.role(), Role::Leader);
}
