//! Claims of the Raft paper ("raft") and the dissertation. The name of each test starts with the
//! section.

use crate::support::lone::Lone;
use crate::support::{Cluster, entries, id};
use quorate_consensus::raft::{
    Body, Config, Configuration, Effect, HardState, Input, Message, ProgressState, Raft, Restored,
    Role, SnapshotMeta,
};
use quorate_types::{LogIndex, NodeId, Term, Time};
use std::time::Duration;

/// Replaces the log of a member.
fn give_log(cluster: &mut Cluster, of: NodeId, term: u64, terms: &[u64]) {
    cluster.crash(of);
    let disk = &mut cluster.member(of).disk;
    disk.entries = entries(terms);
    disk.hard_state = HardState { term: Term(term), vote: None };
    cluster.restart(of);
}

fn log_terms(cluster: &Cluster, of: NodeId) -> Vec<u64> {
    cluster.members[&of].disk.entries.iter().map(|entry| entry.term.0).collect()
}

#[test]
fn raft_5_2_a_majority_elects_and_a_minority_does_not() {
    let mut cluster = Cluster::of_voters(5);
    for dead in [3, 4, 5] {
        cluster.crash(id(dead));
    }
    cluster.wait(Duration::from_millis(400));
    cluster.tick(id(1));
    cluster.deliver();
    assert_eq!(cluster.leader(), None);
    cluster.restart(id(3));
    cluster.elect(id(1));
}

#[test]
fn raft_5_2_a_vote_is_given_once_in_a_term_even_over_a_restart() {
    let mut cluster = Cluster::of_voters(3);
    let vote = Body::Vote { last_index: LogIndex(0), last_term: Term(0), transfer: false };
    let request_vote = |cluster: &mut Cluster, from| {
        cluster.step(
            id(1),
            Input::Message { from, message: Message { term: Term(5), body: vote.clone() } },
        );
        cluster.network.pop_back().expect("a vote request gets a response").2.body
    };
    assert_eq!(
        request_vote(&mut cluster, id(2)),
        Body::VoteReply { granted: true, gap_before: Term(0) }
    );
    assert_eq!(
        request_vote(&mut cluster, id(3)),
        Body::VoteReply { granted: false, gap_before: Term(0) }
    );
    cluster.crash(id(1));
    cluster.restart(id(1));
    assert_eq!(
        request_vote(&mut cluster, id(3)),
        Body::VoteReply { granted: false, gap_before: Term(0) }
    );
    assert_eq!(
        request_vote(&mut cluster, id(2)),
        Body::VoteReply { granted: true, gap_before: Term(0) }
    );
}

#[test]
fn raft_5_2_election_timeouts_differ_from_member_to_member() {
    let deadlines: Vec<Time> = (1..=20)
        .map(|seed| {
            let configuration = Configuration::of_voters(vec![id(1), id(2), id(3)]);
            let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
            let raft = Raft::new(
                Config::new(id(1)),
                Restored { snapshot, ..Restored::default() },
                Time(0),
                seed,
            );
            raft.next_deadline().expect("a timer is always set")
        })
        .collect();
    let first = deadlines.iter().min().copied();
    let last = deadlines.iter().max().copied();
    assert!(first >= Some(Time::from_millis(150)) && last <= Some(Time::from_millis(300)));
    assert!(
        last.expect("twenty").since(first.expect("twenty")) > Duration::from_millis(75),
        "the timeouts are spread"
    );
}

#[test]
fn raft_5_3_figure_7_a_leader_repairs_every_kind_of_follower_log() {
    let leader = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    let followers: [&[u64]; 6] = [
        &[1, 1, 1, 4, 4, 5, 5, 6, 6],
        &[1, 1, 1, 4],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
        &[1, 1, 1, 4, 4, 4, 4],
        &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
    ];
    let mut cluster = Cluster::of_voters(7);
    give_log(&mut cluster, id(1), 7, &leader);
    for (follower, terms) in (2..).zip(followers) {
        give_log(&mut cluster, id(follower), 7, terms);
    }
    cluster.elect(id(1));
    cluster.tick(id(1));
    cluster.deliver();
    for follower in 2..=7 {
        assert_eq!(
            log_terms(&cluster, id(follower)),
            [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 8],
            "follower {follower}"
        );
    }
}

#[test]
fn raft_5_3_the_leader_skips_conflicts_one_term_at_a_time() {
    let mut cluster = Cluster::of_voters(3);
    let mut old = vec![1; 1];
    let mut new = vec![1; 1];
    old.extend([2; 200]);
    new.extend([3; 200]);
    give_log(&mut cluster, id(1), 3, &new);
    give_log(&mut cluster, id(2), 3, &old);
    cluster.crash(id(3));
    cluster.take_trace();
    cluster.elect(id(1));
    let rejections = cluster.take_trace().lines().filter(|line| line.contains("rejected")).count();
    assert!(rejections <= 2, "{rejections} rejections for 200 conflicting entries of one term");
    assert_eq!(log_terms(&cluster, id(2)), log_terms(&cluster, id(1)));
}

#[test]
fn raft_5_3_a_late_append_does_not_shorten_the_log() {
    let mut cluster = Cluster::of_voters(3);
    cluster.elect(id(1));
    cluster.propose(id(1), "a");
    let late =
        cluster.network.iter().find(|(_, to, _)| *to == id(2)).cloned().expect("it was sent");
    cluster.propose(id(1), "b");
    cluster.deliver();
    cluster.step(id(2), Input::Message { from: id(1), message: late.2 });
    assert_eq!(cluster.raft(id(2)).last_index(), LogIndex(3));
}

#[test]
fn raft_5_3_a_follower_commits_only_entries_that_match_the_log_of_the_leader() {
    let mut follower = Lone::follower(&[1, 1, 1, 1]);
    let append = |previous, commit| Body::Append {
        previous_index: LogIndex(previous),
        previous_term: Term(1),
        entries: Vec::new(),
        commit: LogIndex(commit),
    };
    let mut hear = |body| {
        follower.step(Input::Message { from: id(2), message: Message { term: Term(2), body } });
        follower.raft.commit()
    };
    assert_eq!(hear(append(2, 4)), LogIndex(2), "later entries may differ from the leader's log");
    assert_eq!(hear(append(4, 3)), LogIndex(3));
}

#[test]
fn raft_5_4_1_a_candidate_with_an_older_log_is_refused() {
    let check = |candidate: &[u64], voter: &[u64], expect| {
        let mut cluster = Cluster::of_voters(2);
        give_log(&mut cluster, id(1), 9, candidate);
        give_log(&mut cluster, id(2), 9, voter);
        cluster.wait(Duration::from_millis(400));
        cluster.tick(id(1));
        cluster.deliver();
        assert_eq!(
            cluster.leader() == Some(id(1)),
            expect,
            "candidate {candidate:?}, voter {voter:?}"
        );
    };
    check(&[1, 2], &[1, 2], true);
    check(&[1], &[1, 2], false);
    check(&[1, 3], &[1, 2, 2, 2], true);
    check(&[1, 2, 2, 2], &[1, 3], false);
}

#[test]
fn raft_5_4_2_figure_8_an_entry_of_an_older_term_is_not_committed_by_counting() {
    let mut leader = Lone::leader(&[1, 2]);
    for follower in [2, 3] {
        leader.hear(follower, Body::AppendAccepted { matched: LogIndex(2) });
    }
    assert_eq!(
        leader.raft.commit(),
        LogIndex(0),
        "every member has the entry of term 2, but it is not committed"
    );
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(3) });
    assert_eq!(
        leader.raft.commit(),
        LogIndex(3),
        "an entry of the leader's term commits all earlier entries"
    );
}

#[test]
fn raft_figure_2_a_response_waits_for_the_disk() {
    let mut cluster = Cluster::of_voters(3);
    cluster.elect(id(1));
    cluster.member(id(2)).disk.is_held = true;
    cluster.isolate(id(3));
    cluster.propose(id(1), "a");
    cluster.deliver();
    assert_eq!(
        (cluster.raft(id(2)).last_index(), cluster.raft(id(1)).commit()),
        (LogIndex(2), LogIndex(1))
    );
    // The entry of a repeated message is already in memory. It must not be acknowledged either.
    cluster.tick(id(1));
    cluster.deliver();
    assert_eq!(cluster.raft(id(1)).commit(), LogIndex(1));
    cluster.persist(id(2));
    cluster.deliver();
    assert_eq!(cluster.raft(id(1)).commit(), LogIndex(2));
}

#[test]
fn raft_figure_2_a_candidate_requests_votes_only_after_its_own_vote_is_durable() {
    let mut cluster = Cluster::of_voters(3);
    cluster.member(id(1)).disk.is_held = true;
    cluster.wait(Duration::from_millis(400));
    cluster.tick(id(1));
    cluster.deliver();
    assert_eq!(cluster.raft(id(1)).role(), Role::Candidate);
    assert_eq!(cluster.raft(id(2)).term(), Term(0), "no request was sent");
    cluster.persist(id(1));
    cluster.deliver();
    assert_eq!(cluster.leader(), Some(id(1)));
}

#[test]
fn raft_figure_2_a_repeated_vote_request_waits_for_the_disk_too() {
    let mut voter = Lone::follower(&[]);
    let request_vote = |voter: &mut Lone| {
        let body = Body::Vote { last_index: LogIndex(0), last_term: Term(0), transfer: false };
        voter.step(Input::Message { from: id(2), message: Message { term: Term(5), body } });
        voter.sent_to(2)
    };
    assert_eq!(request_vote(&mut voter), []);
    assert_eq!(request_vote(&mut voter), []);
    voter.persist();
    assert_eq!(request_vote(&mut voter), [Body::VoteReply { granted: true, gap_before: Term(0) }]);
}

#[test]
fn raft_5_1_a_former_leader_learns_of_the_newer_term() {
    let mut leader = Lone::leader(&[]);
    let term = leader.raft.term().next();
    leader.step(Input::Message {
        from: id(2),
        message: Message { term, body: Body::HeartbeatReply { round: 0 } },
    });
    assert_eq!((leader.raft.role(), leader.raft.term()), (Role::Follower, term));
    leader.effects.clear();
    let old = Message { term: Term(1), body: Body::Heartbeat { commit: LogIndex(0), round: 1 } };
    leader.step(Input::Message { from: id(3), message: old });
    assert_eq!(
        leader.sent_to(3),
        [Body::HeartbeatReply { round: 0 }],
        "it informs members with older terms"
    );
}

#[test]
fn the_number_of_unapplied_entries_has_a_limit() {
    let mut follower = Lone::with(&[1; 40], |config| {
        config.max_apply_entries = 4;
        config.max_unapplied_bytes = 200;
    });
    let body = Body::Append {
        previous_index: LogIndex(40),
        previous_term: Term(1),
        entries: Vec::new(),
        commit: LogIndex(40),
    };
    follower.step(Input::Message { from: id(2), message: Message { term: Term(1), body } });
    let batches = |lone: &Lone| {
        lone.effects.iter().filter(|effect| matches!(effect, Effect::Apply { .. })).count()
    };
    assert_eq!(batches(&follower), 2, "25 bytes each, four at a time, up to 200 unapplied bytes");
    follower.step(Input::Applied { index: LogIndex(4) });
    assert_eq!(batches(&follower), 3);
}

#[test]
fn a_leader_respects_the_window_of_each_follower() {
    let mut leader = Lone::leader_with(&[], |config| config.max_inflight_appends = 3);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(1) });
    leader.effects.clear();
    for sequence in 0..10 {
        leader.propose(sequence);
    }
    assert_eq!(leader.sent_to(2).len(), 3);
    let state = leader
        .raft
        .progress()
        .map(|(_, progress)| (progress.state(), progress.in_flight_appends()));
    assert_eq!(
        state.collect::<Vec<_>>(),
        [(ProgressState::Replicate, 3), (ProgressState::Probe, 0)]
    );
    leader.effects.clear();
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(2) });
    let sizes: Vec<usize> = leader
        .sent_to(2)
        .iter()
        .map(|body| match body {
            Body::Append { entries, .. } => entries.len(),
            _ => 0,
        })
        .filter(|len| *len > 0)
        .collect();
    assert_eq!(sizes, [7], "entries that waited are sent in one message");
}

#[test]
fn a_member_that_never_acknowledges_its_probe_gets_no_entry_twice() {
    let mut leader = Lone::leader(&[]);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(1) });
    leader.effects.clear();
    let appends_to_silent = |leader: &Lone| {
        let count = |body| match body {
            Body::Append { entries, .. } => Some(entries.len()),
            _ => None,
        };
        Vec::from_iter(leader.sent_to(3).into_iter().filter_map(count))
    };

    for sequence in 0..4 {
        leader.propose(sequence);
        leader.now = leader.now + leader.raft.config().heartbeat_interval;
        leader.step(Input::Tick);
    }
    assert_eq!(appends_to_silent(&leader), [0; 4]);

    // The probe was lost, so the member has nothing.
    leader.effects.clear();
    leader.hear(3, Body::AppendAccepted { matched: LogIndex(0) });
    assert_eq!(appends_to_silent(&leader), [5]);
}
