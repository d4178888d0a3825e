//! Tests membership changes: specific scenarios, and seeds that once violated an invariant.

use quorate_consensus::raft::{
    Config, Configuration, Entry, LogWrite, Payload, ProposalId, Raft, Restored, SnapshotMeta,
};
use quorate_kv::{Command, Envelope, Kv};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Group, Shard, ShardWorker, WriteResult};
use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::oracle::Oracle;
use quorate_sim::scenario::{
    ApiCall, Direction, FORMAT, Fault, FaultKind, Operation, Scenario, Settings, Target,
};
use quorate_sim::trace::{Actor, EventKind};
use quorate_sim::{Invariant, Outcome, run};
use quorate_table::MemoryTables;
use quorate_testkit::sample;
use quorate_types::{LogIndex, NodeId, Term, Time};

/// A cluster with three initial and two new members, a client that writes at node 2, and an
/// operator.
pub fn with(changes: &[(u64, u64, ApiCall)], faults: Vec<Fault>) -> Scenario {
    let write = |n: u64| (300_000 + 20_000 * n, 1, 2, ApiCall::Put { key: 1, value: n + 1 });
    let changes = changes.iter().map(|(at_ms, node, call)| (1_000 * at_ms, 2, *node, call.clone()));
    let mut calls: Vec<(u64, u64, u64, ApiCall)> = (0..100).map(write).chain(changes).collect();
    calls.sort_by_key(|(at_us, ..)| *at_us);
    let operation = |(at_us, client, node, call)| Operation { at_us, client, node, call };
    Scenario {
        format: FORMAT,
        note: String::new(),
        reaches: None,
        bug: None,
        protocol: None,
        liars: Vec::new(),
        nodes: 3,
        new_members: 2,
        numbered: Vec::new(),
        redis: None,
        etcd_clients: Vec::new(),
        catalog: Vec::new(),
        leaderless: Vec::new(),
        timing_seed: 1,
        faulty_ms: 2_500,
        healing_ms: 3_000,
        core: vec![1, 2, 3, 4, 5],
        settings: Settings::plain(5),
        faults,
        operations: calls.into_iter().map(operation).collect(),
    }
}

fn kept(scenario: &Scenario) -> Outcome {
    let outcome = run(scenario, true);
    assert_eq!(outcome.violation, None);
    outcome
}

fn has_left(outcome: &Outcome, node: u64) -> bool {
    let of = Actor::Node(NodeId(node));
    let left = |what: &EventKind| matches!(what, EventKind::Note { description } if description.starts_with("it was removed"));
    outcome.trace.events().iter().any(|event| event.actor == of && left(&event.what))
}

#[test]
fn a_member_can_be_replaced_during_writes() {
    let changes =
        [(600, 2, ApiCall::AddMember { member: 4 }), (900, 2, ApiCall::RemoveMember { member: 1 })];
    let outcome = kept(&with(&changes, Vec::new()));
    assert_eq!(
        [1, 2, 3, 4, 5].map(|node| has_left(&outcome, node)),
        [true, false, false, false, false]
    );
    assert!(outcome.counts.done > 90, "{:?}", outcome.counts);
    assert!(outcome.coverage.contains_key("raft: a committed joint configuration was ended"));
}

#[test]
fn a_membership_change_continues_after_its_leader_has_crashed() {
    let changes =
        [(600, 2, ApiCall::AddMember { member: 4 }), (600, 3, ApiCall::AddMember { member: 5 })];
    for after_effects in [0, 5, 10, 20, 30] {
        let kind = FaultKind::Crash { target: Target::Leader, after_effects, power: true };
        kept(&with(&changes, vec![Fault { at_us: 602_000, for_us: 300_000, kind }]));
    }
}

/// Isolates or stops the leader at each step of a membership change in turn.
#[test]
#[ignore = "slow"]
fn a_fault_waits_for_the_next_step_of_a_change() {
    let changes =
        [(600, 2, ApiCall::AddMember { member: 4 }), (600, 3, ApiCall::RemoveMember { member: 1 })];
    let target = Target::ChangingLeader;
    let mut steps = 0;
    let mut begun = 0;
    for kind in [
        FaultKind::Isolate { target, direction: Direction::Both },
        FaultKind::Crash { target, after_effects: 0, power: false },
        FaultKind::Crash { target, after_effects: 2, power: true },
    ] {
        for at_ms in [500, 620, 640, 660, 680] {
            let fault = Fault { at_us: 1_000 * at_ms, for_us: 400_000, kind: kind.clone() };
            let outcome = kept(&with(&changes, vec![fault]));
            steps += 1;
            begun += outcome.counts.faults.values().sum::<u64>();
        }
    }
    assert!(begun > steps / 2 && begun <= steps, "{begun} of {steps}");
    let fault = Fault { at_us: 500_000, for_us: 100_000, kind: FaultKind::Pause { target } };
    assert!(
        kept(&with(&[], vec![fault])).counts.faults.is_empty(),
        "there are no membership changes"
    );
}

#[test]
fn all_members_can_be_replaced() {
    let add = |at_ms, member| (at_ms, 2, ApiCall::AddMember { member });
    let remove = |at_ms, node, member| (at_ms, node, ApiCall::RemoveMember { member });
    let changes =
        [add(600, 4), add(610, 5), remove(800, 2, 1), remove(810, 2, 3), remove(1_200, 5, 2)];
    let outcome = kept(&with(&changes, Vec::new()));
    assert_eq!(
        [1, 2, 3, 4, 5].map(|node| has_left(&outcome, node)),
        [true, true, true, false, false]
    );
}

#[test]
fn learners_can_be_promoted_or_removed() {
    let changes = [
        (600, 2, ApiCall::AddLearner { member: 4 }),
        (1_000, 2, ApiCall::Promote { member: 4 }),
        (1_200, 3, ApiCall::AddLearner { member: 5 }),
        (1_600, 3, ApiCall::RemoveMember { member: 5 }),
    ];
    let outcome = kept(&with(&changes, Vec::new()));
    assert_eq!(
        [1, 2, 3, 4, 5].map(|node| has_left(&outcome, node)),
        [false, false, false, false, true]
    );
    for point in ["members: a learner was promoted", "members: a learner was removed"] {
        assert!(outcome.coverage.contains_key(point), "{point}");
    }
}

#[test]
fn a_promoted_learner_can_replace_all_initial_members() {
    let changes = [
        (600, 2, ApiCall::AddLearner { member: 4 }),
        (900, 2, ApiCall::Promote { member: 4 }),
        (1_100, 2, ApiCall::AddLearner { member: 5 }),
        (1_200, 2, ApiCall::RemoveMember { member: 1 }),
        (1_210, 2, ApiCall::RemoveMember { member: 3 }),
        (1_600, 4, ApiCall::RemoveMember { member: 2 }),
        // Fails, because the other member has no vote.
        (2_000, 4, ApiCall::RemoveMember { member: 4 }),
    ];
    let outcome = kept(&with(&changes, Vec::new()));
    assert_eq!(
        [1, 2, 3, 4, 5].map(|node| has_left(&outcome, node)),
        [true, true, true, false, false]
    );
}

/// A member was added before the first leader had written the initial members to the log, so the
/// list contained no others. A new voter would have become the whole cluster. With a learner, there
/// was no voter at all.
#[test]
fn found_by_seed_143_no_member_is_added_before_the_initial_members_are_recorded() {
    let scenario =
        draw(143, &DrawOptions { new_members: Some(3), learners: Some(true), ..of_that_time(3) });
    assert_eq!(run(&scenario, false).violation, None);
}

/// The cluster lost its only voter. A node had just installed a snapshot. According to its member
/// list, the leader was removed. According to its own older configuration, no group needed the
/// leader. So it told the leader to leave.
#[test]
fn found_by_seed_51_a_removed_leader_stays_until_it_has_a_successor() {
    replay(51);
}

/// A delayed membership change removed the new member again, which then had to catch up again,
/// forever.
#[test]
fn found_by_seed_298_a_delayed_change_keeps_its_new_member() {
    replay(298);
}

/// A new member read in the log that its leader was removed, before it knew the members of its
/// group. So it told the leader to leave, and then the next one.
#[test]
fn found_by_seed_12340_a_member_without_a_configuration_does_not_expel_leaders() {
    let scenario = draw(12_340, &of_that_time(3));
    assert_eq!(run(&scenario, false).violation, None);
}

/// Checks a write that is only on these disks when its client gets the response. The configuration
/// is joint: nodes 1 to 3, and nodes 3 to 5.
#[track_caller]
fn check_write_response(on: &[u64], expect: Option<Invariant>) {
    let ids = |ids: [u64; 3]| ids.map(NodeId).to_vec();
    let configuration = Configuration::new(ids([1, 2, 3]), ids([3, 4, 5]), Vec::new());
    let kv = || Kv::open(Box::new(MemoryTables::new())).expect("memory");
    let mut oracle = Oracle::new(DEFAULT_GROUP, kv(), true, 0);
    let one = NodeId(1);
    let envelope = Envelope { id: ProposalId { origin: one, sequence: 7 }, ..Command::Tick.into() };
    let payload = Payload::Command(envelope.encode());
    let entry = Entry { term: Term(1), index: LogIndex(1), payload };
    for id in (1..=5).map(NodeId) {
        let snapshot =
            SnapshotMeta { configuration: configuration.clone(), ..SnapshotMeta::default() };
        let restored = Restored { snapshot, ..Restored::default() };
        let mut node = ShardWorker::new();
        let group = Group::new(DEFAULT_GROUP, Raft::new(Config::new(id), restored, Time(0), 1));
        node.add(Time(0), Shard::Raft(Box::new(group)), &mut Vec::new());
        oracle.on_started(Time(0), id, &node, kv().applied().0, &kv().view());
        if on.contains(&id.0) {
            let write = LogWrite {
                loss: None,
                reset: None,
                hard_state: None,
                entries: vec![entry.clone()],
            };
            oracle.on_persisted(Time(0), id, &write);
        }
    }
    oracle.on_request(Time(0), &envelope, Time(1_000_000));
    oracle.on_apply(Time(0), one, &entry);
    let applied = kv().apply(entry.index, entry.term, Some(&envelope)).expect("memory");
    let outcome = applied.outcome;
    let revision = applied.revision;
    oracle.on_write_response(
        Time(1),
        one,
        7,
        &WriteResult { outcome, revision, term: entry.term, index: entry.index },
    );
    assert_eq!(oracle.violation().map(|violation| violation.invariant), expect, "{on:?}");
}

#[test]
fn a_joint_configuration_needs_both_quorums_on_disk() {
    check_write_response(&[1, 3, 4], None);
    check_write_response(&[1, 2, 4, 5], None);
    check_write_response(&[1, 2, 3], Some(Invariant::Durability));
    check_write_response(&[3, 4, 5], Some(Invariant::Durability));
}

/// The options that match the random choices at the time when a seed was found.
fn of_that_time(new_members: u64) -> DrawOptions {
    let new_members = Some(new_members);
    let none = Some(false);
    let options =
        DrawOptions { redis: none, leaderless: none, numbered: none, ..DrawOptions::with([]) };
    DrawOptions { new_members, learners: none, exchange: none, detours: none, ..options }
}

/// The groups of the member list and of the Redis data change their members at different times.
/// With these seeds, a removed member stopped while its vote was still needed, or was ignored
/// although it was leader.
#[test]
fn found_by_five_seeds_a_removed_member_stays_until_no_group_needs_it() {
    for seed in sample([508, 986, 2296, 2542, 23_025]) {
        let redis = Some(true);
        let leaderless = Some(false);
        let options =
            DrawOptions { new_members: Some(2), redis, leaderless, ..DrawOptions::with([]) };
        assert_eq!(run(&draw(seed, &options), false).violation, None, "seed {seed}");
    }
}

fn replay(seed: u64) {
    let scenario = draw(seed, &of_that_time(2));
    assert_eq!(run(&scenario, false).violation, None);
}

/// A new member became leader right after it had installed a snapshot, before its state machine had
/// applied any member list. It sent a snapshot without members to a slow follower, which then used
/// the members from its own start. Here state machines are slow, logs are compacted immediately,
/// and the leadership moves to the new member as soon as it has a vote.
#[test]
fn snapshots_of_a_new_leader_contain_the_members() {
    let crash = FaultKind::Crash { target: Target::Node(3), after_effects: 0, power: false };
    let mut faults = vec![Fault { at_us: 200_000, for_us: 600_000, kind: crash }];
    let transfer = |n: u64| Fault {
        at_us: 640_000 + 10_000 * n,
        for_us: 0,
        kind: FaultKind::Transfer { to: 4 },
    };
    faults.extend((0..40).map(transfer));
    let mut scenario = with(&[(600, 2, ApiCall::AddMember { member: 4 })], faults);
    scenario.settings.apply_max_us = 400_000;
    scenario.settings.disk.persist_every_ms = 20;
    scenario.settings.bounds.log_tail_bytes = 0;
    scenario.settings.bounds.log_tail_entries = 0;
    for timing_seed in [1_546, 2_646, 2_968] {
        scenario.timing_seed = timing_seed;
        let outcome = run(&scenario, false);
        assert_eq!(outcome.violation, None);
        assert!(outcome.counts.snapshots > 1, "the new member has received and sent a snapshot");
    }
}
