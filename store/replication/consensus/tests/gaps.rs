//! Members that may have lost acknowledged entries. This happens if a member acknowledges entries
//! from memory and then crashes, or if recovery drops the last batch of its log.

use crate::support::{Cluster, id};
use quorate_consensus::raft::{Body, Input, LossKind, Message, Role};
use quorate_types::{LogIndex, Term};

/// Three members. 1 is the leader, and 3 has not received its last entry, "a".
fn cluster_with_a_write_on_two() -> (Cluster, LogIndex) {
    let mut cluster = Cluster::of_voters(3);
    cluster.elect(id(1));
    cluster.isolate(id(3));
    cluster.propose(id(1), "a");
    cluster.deliver();
    assert_eq!(cluster.commands(id(1)), ["a"], "a quorum has the entry");
    let last = cluster.raft(id(1)).last_index();
    assert!(cluster.raft(id(3)).last_index() < last);
    (cluster, last)
}

#[test]
fn a_vote_with_a_gap_does_not_elect_a_member_without_the_entry() {
    let (mut cluster, last) = cluster_with_a_write_on_two();
    cluster.crash_and_lose(id(2), last);
    assert!(cluster.raft(id(2)).has_gap());
    cluster.blocked.clear();
    cluster.isolate(id(1));
    cluster.network.clear();
    for _ in 0..3 {
        cluster.wait(cluster.raft(id(3)).config().election_timeout_max);
        for candidate in [3, 2] {
            cluster.tick(id(candidate));
            cluster.deliver();
            assert_ne!(
                cluster.raft(id(candidate)).role(),
                Role::Leader,
                "{candidate} may lack an entry that 1 has"
            );
        }
    }
    cluster.blocked.clear();
    cluster.crash(id(1));
    cluster.restart(id(1));
    // After the first attempt, it knows the term of the others.
    cluster.tick(id(1));
    cluster.deliver();
    cluster.elect(id(1));
    cluster.tick(id(1));
    cluster.deliver();
    for member in 1..=3 {
        assert_eq!(cluster.commands(id(member)), ["a"], "{member}");
        assert!(!cluster.raft(id(member)).has_gap(), "{member}");
    }
}

#[test]
fn a_gap_ends_with_the_first_entry_of_a_leader_elected_after_the_crash() {
    let (mut cluster, last) = cluster_with_a_write_on_two();
    cluster.blocked.clear();
    cluster.crash_and_lose(id(2), last);
    let complete_since = cluster.raft(id(2)).term();
    cluster.tick(id(1));
    cluster.deliver();
    assert_ne!(
        cluster.raft(id(1)).role(),
        Role::Leader,
        "a later term ends the leadership that relied on the lost entry"
    );
    cluster.elect(id(1));
    assert!(cluster.raft(id(2)).term() > complete_since && !cluster.raft(id(2)).has_gap());
    cluster.isolate(id(1));
    cluster.wait(cluster.raft(id(3)).config().election_timeout_max);
    cluster.tick(id(3));
    cluster.deliver();
    assert_eq!(cluster.raft(id(3)).role(), Role::Leader, "the vote of 2 counts again");
    assert_eq!(cluster.commands(id(3)), ["a"]);
}

#[test]
fn the_former_leader_can_be_elected_by_a_member_that_lost_its_entries() {
    let (mut cluster, last) = cluster_with_a_write_on_two();
    cluster.crash_and_lose(id(2), last);
    cluster.tick(id(1));
    cluster.deliver();
    assert_eq!(cluster.leader(), None, "it learned of the later term");
    cluster.elect(id(1));
    assert_eq!(cluster.commands(id(2)), ["a"]);
}

#[test]
fn members_that_all_have_gaps_elect_the_one_with_the_longest_log() {
    let (mut cluster, last) = cluster_with_a_write_on_two();
    cluster.blocked.clear();
    cluster.crash_and_lose(id(1), last.next());
    cluster.crash_and_lose(id(2), last);
    cluster.crash_and_lose(id(3), last.next());
    cluster.crash(id(1));
    cluster.wait(cluster.raft(id(3)).config().election_timeout_max);
    cluster.tick(id(3));
    cluster.deliver();
    assert_eq!(cluster.leader(), None, "1 may have an entry that 2 and 3 lack");
    cluster.restart(id(1));
    cluster.elect(id(1));
    assert_eq!(cluster.commands(id(1)), ["a"]);
    assert!(cluster.raft(id(1)).term() > Term(2));
}

/// Lets only `candidate` time out, and returns how often it had to until it led.
fn timeouts_until_elected(cluster: &mut Cluster, candidate: u64) -> Option<u32> {
    (1..=20).find(|_| {
        cluster.wait(4 * cluster.raft(id(candidate)).config().election_timeout_max);
        cluster.tick(id(candidate));
        cluster.deliver();
        cluster.raft(id(candidate)).role() == Role::Leader
    })
}

/// 2 has dropped the entry "a", which only 1 has now. 1 is down.
fn cluster_with_a_dropped_batch(kind: LossKind) -> Cluster {
    let (mut cluster, _) = cluster_with_a_write_on_two();
    cluster.crash(id(1));
    cluster.drop_last_batch(id(2), kind);
    cluster.blocked.clear();
    cluster.network.clear();
    cluster
}

#[test]
fn a_majority_continues_after_a_torn_batch_once_it_has_asked_the_others() {
    let mut cluster = cluster_with_a_dropped_batch(LossKind::Torn);
    assert!(!cluster.raft(id(2)).has_gap());
    assert_eq!(timeouts_until_elected(&mut cluster, 2), Some(2));
}

#[test]
fn a_damaged_last_batch_waits_for_the_other_copy() {
    let mut cluster = cluster_with_a_dropped_batch(LossKind::Doubtful);
    assert_eq!(timeouts_until_elected(&mut cluster, 2), None);
    assert_eq!(timeouts_until_elected(&mut cluster, 3), None);
}

/// Five voters. The entry "a" is committed on 1, 2 and 5, but 2 has dropped it as torn. 5 is down.
fn cluster_with_one_copy_left() -> Cluster {
    let mut cluster = Cluster::of_voters(5);
    cluster.elect(id(1));
    cluster.isolate(id(3));
    cluster.isolate(id(4));
    cluster.propose(id(1), "a");
    cluster.deliver();

    for member in [1, 5] {
        cluster.crash(id(member));
    }
    cluster.restart(id(1));
    cluster.drop_last_batch(id(2), LossKind::Torn);
    cluster.blocked.clear();
    cluster.network.clear();
    cluster
}

#[test]
fn a_member_that_responds_gets_time_to_win_with_the_entries_of_a_torn_batch() {
    let mut cluster = cluster_with_one_copy_left();
    for _ in 0..4 {
        cluster.wait(cluster.raft(id(2)).config().election_timeout_max);
        cluster.tick(id(2));
        cluster.deliver();
        assert_eq!(cluster.leader(), None, "1 has refused");
    }

    assert!(timeouts_until_elected(&mut cluster, 1).is_some());
    assert_eq!(cluster.commands(id(1)), ["a"]);
}

#[test]
fn a_member_that_refuses_but_never_campaigns_only_delays_the_election() {
    assert_eq!(timeouts_until_elected(&mut cluster_with_one_copy_left(), 2), Some(9));
}

/// It campaigns again after a few timeouts. So it would always win, and resign again.
#[test]
fn a_member_that_has_resigned_gets_no_more_time_to_win() {
    let mut cluster = cluster_with_one_copy_left();
    let message = Message { term: cluster.raft(id(1)).term(), body: Body::Resign { in_a_row: 1 } };
    cluster.step(id(2), Input::Message { from: id(1), message });
    assert_eq!(timeouts_until_elected(&mut cluster, 2), Some(2));
}
