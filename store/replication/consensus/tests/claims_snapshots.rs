//! Snapshots, compaction, and logs that do not match their state machine. Claims of the Raft paper
//! ("raft") and faults that tests have found ("found").

use crate::support::lone::Lone;
use crate::support::{entries, id};
use quorate_consensus::raft::{
    Body, Configuration, Effect, Entry, HardState, Input, LogWrite, Message, Payload,
    ProgressState, Restored, Role, SnapshotMeta,
};
use quorate_types::{Bytes, LogIndex, Term};

#[test]
fn raft_7_a_snapshot_keeps_the_log_after_its_last_entry() {
    let mut follower = Lone::follower(&[1, 1, 1]);
    let meta = SnapshotMeta {
        index: LogIndex(2),
        term: Term(1),
        configuration: follower.raft.configuration().clone(),
    };
    let chunk = Body::SnapshotChunk { meta, sequence: 0, data: Bytes::new(), last: true };
    follower.step(Input::Message { from: id(2), message: Message { term: Term(1), body: chunk } });
    follower.step(Input::SnapshotStored { index: LogIndex(2), sequence: 0 });
    assert_eq!((follower.raft.last_index(), follower.raft.commit()), (LogIndex(3), LogIndex(2)));
    assert!(
        follower.sent_to(2).contains(&Body::AppendAccepted { matched: LogIndex(2) }),
        "the leader gets the position"
    );
}

#[test]
fn found_a_snapshot_on_a_failed_disk_acknowledges_nothing() {
    let mut follower = Lone::follower(&[1]);
    let entry = |index| Entry { term: Term(1), index: LogIndex(index), payload: Payload::NoOp };
    let append = Body::Append {
        previous_index: LogIndex(1),
        previous_term: Term(1),
        entries: vec![entry(2), entry(3)],
        commit: LogIndex(1),
    };
    follower.hear(2, append);
    let meta = SnapshotMeta {
        index: LogIndex(2),
        term: Term(1),
        configuration: follower.raft.configuration().clone(),
    };
    follower.hear(2, Body::SnapshotChunk { meta, sequence: 0, data: Bytes::new(), last: true });
    follower.step(Input::DiskFailed);
    follower.effects.clear();
    follower.step(Input::SnapshotStored { index: LogIndex(2), sequence: 0 });
    assert_eq!(follower.raft.commit(), LogIndex(2), "the machine has the state of the snapshot");
    assert_eq!(follower.sent_to(2), [], "entry 3 was never on disk");
}

#[test]
fn raft_7_a_snapshot_replaces_a_different_log() {
    let mut follower = Lone::follower(&[1, 1, 1]);
    let meta = SnapshotMeta {
        index: LogIndex(2),
        term: Term(2),
        configuration: follower.raft.configuration().clone(),
    };
    let chunk =
        Body::SnapshotChunk { meta: meta.clone(), sequence: 0, data: Bytes::new(), last: true };
    follower.step(Input::Message { from: id(2), message: Message { term: Term(3), body: chunk } });
    // While a snapshot replaces the state machine, the member accepts no entries and starts no
    // election.
    let entries = vec![Entry { term: Term(3), index: LogIndex(1), payload: Payload::NoOp }];
    let append = Body::Append {
        previous_index: LogIndex(0),
        previous_term: Term(0),
        entries,
        commit: LogIndex(1),
    };
    follower.step(Input::Message { from: id(2), message: Message { term: Term(3), body: append } });
    follower.effects.clear();
    follower.step(Input::SnapshotStored { index: LogIndex(2), sequence: 0 });
    assert_eq!(
        (follower.raft.first_index(), follower.raft.last_index()),
        (LogIndex(3), LogIndex(2))
    );
    let write = follower.effects.iter().find_map(|effect| match effect {
        Effect::Append { log, then, .. } => Some((log.clone(), then.clone())),
        _ => None,
    });
    let (log, then) = write.expect("the log on disk is reset");
    assert_eq!(
        log,
        LogWrite { loss: None, reset: Some(meta), hard_state: None, entries: Vec::new() }
    );
    let installed = Body::SnapshotProgress { index: LogIndex(2), next: u64::MAX };
    assert_eq!(
        then,
        [(id(2), Message { term: Term(3), body: installed })],
        "the leader gets the response after the write"
    );
}

#[test]
fn a_machine_ahead_of_its_log_applies_no_entry_twice() {
    // Entries can be applied before they are durable. So after a crash, the log on disk can be
    // shorter, or different at the end.
    let configuration = Configuration::of_voters(vec![id(1), id(2), id(3)]);
    let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
    let hard_state = HardState { term: Term(2), vote: None };
    let restored = Restored {
        lacks_data: false,
        loss: Default::default(),
        compacted_terms: Default::default(),
        hard_state,
        snapshot,
        entries: entries(&[1, 1]),
        applied: LogIndex(3),
        complete_since: Term(0),
        committed: LogIndex(0),
    };
    let mut follower = Lone::new(restored);
    let entry =
        |index, term| Entry { term: Term(term), index: LogIndex(index), payload: Payload::NoOp };
    let append = Body::Append {
        previous_index: LogIndex(1),
        previous_term: Term(1),
        entries: vec![entry(2, 2), entry(3, 2), entry(4, 2)],
        commit: LogIndex(4),
    };
    follower.step(Input::Message { from: id(2), message: Message { term: Term(2), body: append } });
    let applied = follower.effects.iter().find_map(|effect| match effect {
        Effect::Apply { entries } => Some(entries.clone()),
        _ => None,
    });
    assert_eq!(applied, Some(vec![entry(4, 2)]));
    assert_eq!(
        follower.raft.term_at(LogIndex(2)),
        Some(Term(2)),
        "the end of the log was replaced although its index was applied"
    );
}

#[test]
fn a_restart_keeps_a_log_whose_entries_are_all_compacted() {
    let configuration = Configuration::of_voters(vec![id(1), id(2), id(3)]);
    let snapshot = SnapshotMeta { index: LogIndex(2), term: Term(5), configuration };
    let hard_state = HardState { term: Term(5), vote: None };
    let mut restored =
        Restored { hard_state, snapshot, applied: LogIndex(2), ..Restored::default() };
    restored.compacted_terms.push(LogIndex(2), Term(5));
    let mut raft = Lone::new(restored);
    raft.step(Input::Tick);
    assert!(!raft.effects.iter().any(|effect| matches!(effect, Effect::Append { .. })));
}

#[test]
fn a_log_that_does_not_contain_the_snapshot_is_reset() {
    let configuration = Configuration::of_voters(vec![id(1), id(2), id(3)]);
    let check = |terms: &[u64], expect_last, expect_reset| {
        let meta = SnapshotMeta {
            index: LogIndex(2),
            term: Term(5),
            configuration: configuration.clone(),
        };
        let hard_state = HardState { term: Term(6), vote: None };
        let restored = Restored {
            lacks_data: false,
            loss: Default::default(),
            compacted_terms: Default::default(),
            hard_state,
            snapshot: meta,
            entries: entries(terms),
            applied: LogIndex(2),
            complete_since: Term(0),
            committed: LogIndex(0),
        };
        let mut raft = Lone::new(restored);
        raft.step(Input::Tick);
        let is_reset = raft
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Append { log, .. } if log.reset.is_some()));
        assert_eq!(
            (raft.raft.last_index(), is_reset),
            (LogIndex(expect_last), expect_reset),
            "{terms:?}"
        );
    };
    check(&[5, 5, 6], 3, false);
    check(&[5, 5], 2, false);
    check(&[5], 2, true);
    check(&[5, 4, 4], 2, true);
}

/// A leader with a compacted log of 3 entries. It has sent member 3 a snapshot at 3, which has one
/// chunk.
fn leader_that_sent_a_snapshot() -> Lone {
    let mut leader = Lone::leader_with(&[1, 1], |config| config.max_log_tail_entries = 0);
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(3) });
    leader.step(Input::Applied { index: LogIndex(3) });
    leader.step(Input::Compactable { index: LogIndex(3) });
    let hint_index = LogIndex(0);
    let hint_term = Term(0);
    leader.hear(3, Body::AppendRejected { rejected: LogIndex(2), hint_index, hint_term });
    assert!(leader.effects.contains(&Effect::ReadSnapshot { to: id(3), index: None, sequence: 0 }));
    let configuration = leader.raft.configuration().clone();
    let meta = SnapshotMeta { index: LogIndex(3), term: leader.raft.term(), configuration };
    leader.step(Input::SnapshotRead {
        to: id(3),
        meta,
        sequence: 0,
        data: Bytes::new(),
        last: true,
    });
    leader.effects.clear();
    leader
}

#[test]
fn found_a_snapshot_is_replaced_if_the_log_after_it_was_compacted() {
    let mut leader = leader_that_sent_a_snapshot();
    leader.propose(1);
    leader.persist();
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(4) });
    leader.step(Input::Applied { index: LogIndex(4) });
    leader.step(Input::Compactable { index: LogIndex(4) });
    leader.effects.clear();
    leader.hear(3, Body::SnapshotProgress { index: LogIndex(3), next: u64::MAX });
    assert_eq!(leader.effects, [Effect::ReadSnapshot { to: id(3), index: None, sequence: 0 }]);
}

#[test]
fn found_a_late_response_during_a_snapshot_moves_the_next_index() {
    let mut leader = leader_that_sent_a_snapshot();
    leader.hear(3, Body::AppendAccepted { matched: LogIndex(2) });
    let state =
        leader.raft.progress().map(|(_, progress)| (progress.state(), progress.next())).last();
    assert_eq!(state, Some((ProgressState::Snapshot, LogIndex(3))));
}

#[test]
fn found_entries_that_are_not_durable_are_not_compacted() {
    let mut follower = Lone::with(&[1], |config| config.max_log_tail_entries = 0);
    let entries = vec![Entry { term: Term(1), index: LogIndex(2), payload: Payload::NoOp }];
    let append = Body::Append {
        previous_index: LogIndex(1),
        previous_term: Term(1),
        entries,
        commit: LogIndex(2),
    };
    follower.hear(2, append);
    follower.step(Input::Applied { index: LogIndex(2) });
    follower.step(Input::Compactable { index: LogIndex(2) });
    assert_eq!(follower.raft.first_index(), LogIndex(2));
    follower.persist();
    follower.step(Input::Compactable { index: LogIndex(2) });
    assert_eq!(follower.raft.first_index(), LogIndex(3));
}

#[test]
fn found_the_commit_index_may_pass_a_snapshot_that_is_being_installed() {
    let mut follower = Lone::follower(&[1, 1, 1]);
    let configuration = follower.raft.configuration().clone();
    let meta = SnapshotMeta { index: LogIndex(2), term: Term(1), configuration };
    follower.hear(2, Body::SnapshotChunk { meta, sequence: 0, data: Bytes::new(), last: true });
    follower.hear(2, Body::Heartbeat { commit: LogIndex(3), round: 1 });
    assert_eq!(follower.raft.commit(), LogIndex(3));
    follower.effects.clear();
    follower.step(Input::SnapshotStored { index: LogIndex(2), sequence: 0 });
    let applied: Vec<LogIndex> = follower
        .effects
        .iter()
        .flat_map(|effect| match effect {
            Effect::Apply { entries } => entries.iter().map(|entry| entry.index).collect(),
            _ => Vec::new(),
        })
        .collect();
    assert_eq!(applied, [LogIndex(3)], "only the entry after the snapshot");
}

/// A leader in term 4 that has entries of the terms 1, 1, 3, 3 and 4, all of them only on its disk.
fn leader_with_log_on_disk() -> Lone {
    let mut leader = Lone::leader_with(&[1, 1, 3, 3], |config| {
        config.max_log_tail_entries = 0;
        config.reads_log_from_disk = true;
    });
    leader.hear(2, Body::AppendAccepted { matched: LogIndex(5) });
    leader.step(Input::Applied { index: LogIndex(5) });
    leader.step(Input::Compactable { index: LogIndex(5) });
    leader.effects.clear();
    leader
}

/// Member 3 has entries of the terms 1, 1, 2 and 2. The leader finds that two of them match, and
/// reads the rest.
fn leader_that_reads_its_disk() -> Lone {
    let mut leader = leader_with_log_on_disk();
    leader.hear(
        3,
        Body::AppendRejected { rejected: LogIndex(4), hint_index: LogIndex(4), hint_term: Term(2) },
    );
    let previous_index = LogIndex(2);
    let previous_term = Term(1);
    let commit = LogIndex(5);
    assert_eq!(
        leader.sent_to(3),
        [Body::Append { previous_index, previous_term, entries: vec![], commit }]
    );
    leader.effects.clear();
    leader.hear(3, Body::AppendAccepted { matched: LogIndex(2) });
    let read =
        Effect::ReadLog { to: id(3), first: LogIndex(3), last: LogIndex(5), max_bytes: 1 << 20 };
    assert!(leader.effects.contains(&read), "{:?}", leader.effects);
    leader.effects.clear();
    leader
}

#[test]
fn a_member_that_is_behind_gets_entries_from_the_disk() {
    let mut leader = leader_that_reads_its_disk();
    let entries = crate::support::entries(&[1, 1, 3, 3, 4]).split_off(2);
    leader.step(Input::LogRead { to: id(3), first: LogIndex(3), entries: entries.clone() });
    let previous_index = LogIndex(2);
    let previous_term = Term(1);
    let commit = LogIndex(5);
    assert_eq!(
        leader.sent_to(3),
        [Body::Append { previous_index, previous_term, entries, commit }]
    );
    assert_eq!(
        leader.raft.catching_up().iter().map(|follower| follower.lag).collect::<Vec<_>>(),
        [3]
    );
    leader.hear(3, Body::AppendAccepted { matched: LogIndex(5) });
    assert_eq!(leader.raft.catching_up(), []);
}

#[test]
fn missing_or_replaced_entries_on_the_disk_start_a_snapshot() {
    for terms in [&[1, 1][..], &[1, 1, 2], &[1, 1, 3, 3, 4, 4]] {
        let mut leader = leader_that_reads_its_disk();
        let entries = crate::support::entries(terms).split_off(2);
        leader.step(Input::LogRead { to: id(3), first: LogIndex(3), entries });
        assert_eq!(
            leader.effects,
            [Effect::ReadSnapshot { to: id(3), index: None, sequence: 0 }],
            "{terms:?}"
        );
    }
}

#[test]
fn the_disk_keeps_what_members_need_and_less_for_stalled_ones() {
    let mut leader = leader_that_reads_its_disk();
    let mut need_at = |at_ms| {
        leader.now = quorate_types::Time::from_millis(at_ms);
        leader.step(Input::Compactable { index: LogIndex(5) });
        let retention = leader.raft.retention().clone();
        assert_eq!(leader.sent_to(2).last(), Some(&Body::Retain { retention: retention.clone() }));
        retention
            .0
            .iter()
            .find(|need| need.member == id(3))
            .map(|need| (need.after.0, need.is_stalled))
    };
    assert_eq!([1_000, 61_000].map(&mut need_at), [Some((2, false)), Some((2, true))]);
}

/// The previous leader has stopped before it sent its first retention.
#[test]
fn a_member_that_never_responded_is_not_stalled_at_once() {
    let mut leader = leader_with_log_on_disk();
    let mut need_at = |at_ms| {
        leader.now = quorate_types::Time::from_millis(at_ms);
        leader.step(Input::Compactable { index: LogIndex(5) });
        let need = leader.raft.retention().0.iter().find(|need| need.member == id(3));
        need.map(|need| (need.after.0, need.is_stalled))
    };
    assert_eq!([1_000, 61_000].map(&mut need_at), [Some((0, false)), Some((0, true))]);
}

#[test]
fn a_leader_notices_that_writes_outrun_a_member() {
    let mut leader = leader_that_reads_its_disk();
    for (at_ms, is_outrun) in [(1_000, false), (11_000, true)] {
        (at_ms..at_ms + 10).for_each(|sequence| leader.propose(sequence));
        leader.now = quorate_types::Time::from_millis(at_ms);
        leader.hear(3, Body::HeartbeatReply { round: 0 });
        leader.step(Input::Compactable { index: LogIndex(5) });
        assert_eq!(leader.raft.catching_up()[0].is_outrun(), is_outrun);
    }
}

#[test]
fn a_large_chunk_gets_more_time_before_it_is_repeated() {
    let mut leader = leader_that_reads_its_disk();
    leader.step(Input::LogRead { to: id(3), first: LogIndex(3), entries: Vec::new() });
    let configuration = leader.raft.configuration().clone();
    let meta = SnapshotMeta { index: LogIndex(5), term: leader.raft.term(), configuration };
    leader.step(Input::SnapshotRead {
        to: id(3),
        meta,
        sequence: 0,
        data: vec![0; 1 << 20].into(),
        last: true,
    });
    for (at_ms, chunks) in [(6_000, 1), (7_000, 2)] {
        leader.now = quorate_types::Time::from_millis(at_ms);
        leader.hear(2, Body::HeartbeatReply { round: 0 });
        leader.step(Input::Tick);
        assert_eq!(
            leader
                .sent_to(3)
                .iter()
                .filter(|body| matches!(body, Body::SnapshotChunk { .. }))
                .count(),
            chunks
        );
    }
}

#[test]
fn a_voter_that_needs_a_snapshot_does_not_campaign() {
    for (lacks_data, expect) in [(false, Role::PreCandidate), (true, Role::Follower)] {
        let configuration = Configuration::of_voters(vec![id(1), id(2), id(3)]);
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        let mut member = Lone::new(Restored { lacks_data, snapshot, ..Restored::default() });
        member.now = member.raft.next_deadline().expect("the election timer runs");
        member.step(Input::Tick);
        assert_eq!(member.raft.role(), expect);
    }
}

/// The leader of an idle group sends only heartbeats to a member that had all entries before its
/// restart.
#[test]
fn found_a_voter_that_needs_a_snapshot_requests_it_after_a_heartbeat() {
    for lacks_data in [false, true] {
        let configuration = Configuration::of_voters(vec![id(1), id(2), id(3)]);
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        let mut member = Lone::new(Restored { lacks_data, snapshot, ..Restored::default() });
        let body = Body::Heartbeat { commit: LogIndex(0), round: 1 };
        member.step(Input::Message { from: id(2), message: Message { term: Term(1), body } });
        let is_request =
            |body: &Body| matches!(body, Body::SnapshotProgress { index: LogIndex(0), .. });
        assert_eq!(member.sent_to(2).iter().any(is_request), lacks_data);
    }
}

/// If a quorum needs a snapshot, the leader cannot commit more, so it has no newer one.
#[test]
fn found_a_voter_that_needs_a_snapshot_takes_one_at_its_commit_index() {
    let configuration = Configuration::of_voters(vec![id(1), id(2), id(3)]);
    let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
    let meta = SnapshotMeta { index: LogIndex(2), term: Term(1), ..snapshot.clone() };
    let hard_state = HardState { term: Term(1), vote: None };
    let entries = entries(&[1, 1]);
    let committed = LogIndex(2);
    let restored = Restored {
        lacks_data: true,
        hard_state,
        snapshot,
        entries,
        committed,
        ..Restored::default()
    };
    let mut member = Lone::new(restored);
    let body = Body::SnapshotChunk { meta, sequence: 0, data: Bytes::new(), last: true };
    member.step(Input::Message { from: id(2), message: Message { term: Term(1), body } });
    member.step(Input::SnapshotStored { index: LogIndex(2), sequence: 0 });
    assert_eq!((member.raft.lacks_data(), member.raft.applied()), (false, LogIndex(2)));
    assert!(!member.effects.iter().any(|effect| matches!(effect, Effect::Apply { .. })));
}
