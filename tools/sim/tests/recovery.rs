//! `quorate member recover`: whole runs, and single plans for the states in which a run would lose
//! writes.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use crate::repair::{Case, check, cluster, notes};
use quorate_consensus::raft::Configuration;
use quorate_membership::{
    CatalogEntry, ClusterMetadata, InitialVoters, KeyspaceState, Member, MemberCommand,
};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::forced_recovery::{
    GroupReport, INDEX_GAP, Obstacle, Plan, Recovery, Reports, Verdict,
};
use quorate_sim::bugs;
use quorate_sim::draw::{DrawOptions, Feature, draw};
use quorate_sim::run;
use quorate_sim::scenario::{Direction, Fault, FaultKind, Target};
use quorate_sim::trace::{Actor, EventKind};
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::{Bug, GroupId, LogIndex, NodeId, Term, bug};

pub const CASES: [Case; 14] = [
    (bugs::LEARNER_COPY_IGNORED, recovers_default),
    (bugs::LOSS_UNRECORDED, recovers_default),
    (bugs::REVISIONS_REUSED, recovers_default),
    (bugs::RECOVERED_BY_MINORITY, |bug| {
        let plan = plan_for_default(bug, &[1, 2, 3, 4], |_, _| {});
        plan == Err(Obstacle::Minority)
    }),
    (bugs::DEFAULT_RECOVERED_TWICE, |bug| {
        // Node 6 has the state that node 7 has recovered since its report.
        let plan = plan_for_default(bug, &[1, 2, 3], |_, reports| {
            let report = of(reports, 6, DEFAULT_GROUP);
            report.last = (Term(1 << 20), LogIndex(INDEX_GAP));
            report.members = Configuration::of_voters(vec![NodeId(7)]);
        });
        plan.is_ok_and(|plan| plan.default_order.is_none())
    }),
    (bugs::MISSED_SPLIT_IGNORED, |bug| {
        let cut = |change: Change| {
            plan(bug, change).map(|plan| (plan.orders[0].next, plan.orders[0].passes_on))
        };
        cut(|_, _| {}) == Ok((Some(128), true))
            && cut(|_, reports| *of(reports, 2, HIGH) = leader()) == Ok((Some(128), false))
            && cut(|list, _| begin_split(list)) == Ok((None, false))
    }),
    (bugs::UNSPLIT_CHILD_EMPTIED, |bug| {
        let plan = plan(bug, |list, reports| {
            begin_split(list);
            *of(reports, 1, LOW) = GroupReport { range_end: 256, ..leader() };
        });
        plan.unwrap().orders.is_empty()
    }),
    (bugs::RECOVERED_FROM_OLDER_LOG, recovers),
    (bugs::LATE_RECOVERY_ORDER, recovers),
    (bugs::LOST_NODE_ACCEPTED, recovers),
    (bugs::RECOVERED_BEFORE_FENCE, |bug| {
        let waits = |change: Change| plan(bug, change).unwrap().orders.is_empty();
        waits(|list, _| list.lost.clear())
            && waits(|list, _| list.catalog.confirmed.clear())
            && waits(|_, reports| of(reports, 2, LOW).rejected = 0)
    }),
    (bugs::RECOVERED_WITH_MAJORITY, |bug| {
        // The newest log has an uncommitted change of members. The two older ones are still a
        // majority.
        let plan = plan(bug, |_, reports| {
            [2, 3].into_iter().for_each(|id| *of(reports, id, LOW) = replica(8, [2, 3, 4]));
        });
        plan.is_ok_and(|plan| plan.shards[&LOW] == Verdict::Elects && plan.orders.is_empty())
    }),
    (bugs::POSITIONS_REUSED, |bug| {
        // A former member has no data, but a longer log.
        let order = plan(bug, |_, reports| of(reports, 2, LOW).last = (Term(3), LogIndex(50)))
            .unwrap()
            .orders
            .remove(0);
        order.node == NodeId(1)
            && order.start.0 > Term(1_000)
            && order.start.1 == LogIndex(50 + INDEX_GAP)
    }),
    (bugs::EMPTY_BEFORE_LOWER_SHARDS, |bug| {
        let ordered = |change: Change, group| {
            plan(bug, change).unwrap().orders.iter().map(|order| order.group).eq([group])
        };
        ordered(|_, _| {}, LOW) && ordered(|_, reports| *of(reports, 1, LOW) = leader(), HIGH)
    }),
];

/// Three of seven nodes are lost, and node 7 has missed the last writes. A lost node that starts
/// again stops at once.
fn recovers(bug: Option<Bug>) -> bool {
    let mut scenario = cluster(7, 5, &[], bug);
    scenario.settings.repair_after_ms = 0;
    // Three of the five voters of the default keyspace remain.
    scenario.settings.lost_nodes = vec![2, 3, 6];
    scenario.redis.as_mut().unwrap().shards = Some(8);
    scenario.leaderless.clear();
    let kind = FaultKind::Isolate { target: Target::Node(7), direction: Direction::Both };
    scenario.faults = vec![Fault { at_us: 650_000, for_us: 2_000_000, kind }];
    let outcome = run(&scenario, true);
    let mut events =
        outcome.trace.events().iter().rev().filter(|event| event.actor == Actor::Node(NodeId(2)));
    let stopped = events.find(|event| matches!(event.what, EventKind::Crashed { .. }));
    let started = events.find(|event| matches!(event.what, EventKind::Started { .. }));
    let ran_ms =
        stopped.zip(started).map(|(stopped, started)| stopped.at.since(started.at).as_millis());
    let recovered = notes(&outcome, "it recovers shard ");
    println!("{bug:?}: {recovered:?}, {ran_ms:?}, {:?}", outcome.violation);
    outcome.violation.is_none() && !recovered.is_empty() && ran_ms.is_some_and(|ms| ms < 200)
}

/// Three of the five voters of the default keyspace are lost. The other two have missed its last
/// writes, which only the learners have. Each lost node starts again, and stops.
fn recovers_default(bug: Option<Bug>) -> bool {
    let mut scenario = cluster(7, 5, &[], bug);
    scenario.settings.repair_after_ms = 0;
    scenario.settings.lost_nodes = vec![1, 2, 3];
    scenario.redis = None;
    scenario.leaderless.clear();
    let isolate = |node| {
        let kind = FaultKind::Isolate { target: Target::Node(node), direction: Direction::Both };
        Fault { at_us: 650_000, for_us: 2_000_000, kind }
    };
    scenario.faults = vec![isolate(4), isolate(5)];

    let outcome = run(&scenario, true);
    let recovered = notes(&outcome, "it recovers shard ");
    let stopped = notes(&outcome, "it was removed and stops").len();
    println!("{bug:?}: {recovered:?}, {stopped}, {:?}", outcome.violation);
    outcome.violation.is_none() && recovered == [DEFAULT_GROUP.to_string()] && stopped == 3
}

/// A cluster of seven nodes. The first five vote, and the learner 7 has the longest log.
fn plan_for_default(bug: Option<Bug>, lost: &[u64], change: Change) -> Result<Plan, Obstacle> {
    let mut list = ClusterMetadata::of((1..=7).map(|id| Member::new(NodeId(id), "n", "")), 7);
    let ids = |ids: std::ops::RangeInclusive<u64>| ids.map(NodeId).collect();
    let mut reports = Reports::new();
    for node in (1..=7).filter(|node| !lost.contains(node)) {
        *of(&mut reports, node, DEFAULT_GROUP) = GroupReport {
            members: Configuration::new(ids(1..=5), Vec::new(), ids(6..=7)),
            can_campaign: node <= 5,
            ..replica(node, [1, 2, 3])
        };
    }
    change(&mut list, &mut reports);

    let lost = lost.iter().copied().map(NodeId).collect();
    bug::inject(bug);
    let plan = Recovery { lost, allows_empty: false, index_gap: INDEX_GAP }.plan(&list, &reports);
    bug::inject(None);
    plan
}

#[test]
fn default_continues_from_the_best_copy_of_all_remaining_members() {
    let check = |lost: &[u64], change: Change, expect: Result<Option<u64>, Obstacle>| {
        let plan = plan_for_default(None, lost, change);
        assert_eq!(plan.map(|plan| plan.default_order.map(|order| order.node.0)), expect);
    };
    check(&[1, 2, 3], |_, _| {}, Ok(Some(7)));
    check(&[1, 2, 6], |_, _| {}, Ok(None));
    check(&[1, 2, 3], |_, all| of(all, 7, DEFAULT_GROUP).has_copy = false, Ok(Some(6)));
    check(&[1, 2, 3], |_, all| of(all, 4, DEFAULT_GROUP).is_stranded = false, Ok(None));
    check(
        &[1, 2, 3],
        |_, all| (4..=7).for_each(|node| of(all, node, DEFAULT_GROUP).has_copy = false),
        Err(Obstacle::NoDefault),
    );

    // The node that plans has missed that node 6 has joined.
    let unknown: Change = |list, reports| {
        list.present.remove(&NodeId(6));
        reports.remove(&NodeId(6));
    };
    check(&[1, 2, 3], unknown, Err(Obstacle::Silent(NodeId(6))));
}

const LOW: GroupId = GroupId(256);
const HIGH: GroupId = GroupId(384);

type Change = fn(&mut ClusterMetadata, &mut Reports);

fn of(reports: &mut Reports, node: u64, group: GroupId) -> &mut GroupReport {
    reports.entry(NodeId(node)).or_default().entry(group).or_insert_with(without_replica)
}

fn without_replica() -> GroupReport {
    GroupReport {
        term: Term(3),
        is_redis: true,
        is_stranded: true,
        rejected: 2,
        ..GroupReport::default()
    }
}

fn replica(last: u64, voters: [u64; 3]) -> GroupReport {
    let last = (Term(3), LogIndex(last));
    let members = Configuration::of_voters(voters.map(NodeId).into());
    GroupReport { last, members, has_copy: true, can_campaign: true, ..without_replica() }
}

fn begin_split(list: &mut ClusterMetadata) {
    let entry = CatalogEntry {
        declaration: String::new(),
        state: KeyspaceState::Serving,
        shards: 1,
        splits: [128].into_iter().collect(),
        splitting: Some(128),
        has_leader: true,
        is_placeable: true,
        leader_region: None,
        replication_factor: Some(3),
        awaited_version: 0,
        restrictions: quorate_membership::Restrictions::default(),
    };
    list.catalog.keyspaces.insert(LOW, entry);
}

fn leader() -> GroupReport {
    GroupReport { leads: true, is_stranded: false, ..replica(9, [1, 2, 3]) }
}

/// The nodes 4 and 5 are lost and rejected. Node 1 has the last copy of `LOW`, and `HIGH` has none.
fn plan(bug: Option<Bug>, change: Change) -> Result<Plan, Obstacle> {
    let recovery =
        Recovery { lost: [4, 5].map(NodeId).into(), allows_empty: true, index_gap: INDEX_GAP };
    let list = ClusterMetadata::of((1..=5).map(|id| Member::new(NodeId(id), "n", "")), 7);
    let mut list =
        list.apply(&MemberCommand::Lose { ids: recovery.lost.clone(), abandons: false }).unwrap();
    assert_eq!(
        ClusterMetadata::from_rows(list.rows_unlike(&ClusterMetadata::default())).as_ref(),
        Ok(&list)
    );
    list.catalog.confirmed = list.present.keys().map(|id| (*id, list.catalog.version)).collect();
    let mut reports = Reports::new();
    for group in [LOW, HIGH] {
        list.groups.insert(
            group,
            InitialVoters { first_candidate: NodeId(1), voters: Vec::new(), placement: None },
        );
        (1..=3).for_each(|node| _ = of(&mut reports, node, group));
    }
    *of(&mut reports, 1, DEFAULT_GROUP) = leader();
    *of(&mut reports, 1, LOW) = replica(9, [1, 4, 5]);
    change(&mut list, &mut reports);
    bug::inject(bug);
    let plan = recovery.plan(&list, &reports);
    bug::inject(None);
    plan
}

#[test]
#[ignore = "slow"]
fn each_rule_holds_and_its_bug_is_found() {
    check(&CASES);
}

#[test]
fn each_node_must_report_or_be_lost() {
    let check = |change: Change, expect| assert_eq!(plan(None, change), Err(expect));
    check(|_, reports| _ = of(reports, 4, LOW), Obstacle::Responds(NodeId(4)));
    check(|_, reports| _ = reports.remove(&NodeId(3)), Obstacle::Silent(NodeId(3)));
    check(|_, reports| *of(reports, 1, LOW) = replica(9, [1, 4, 6]), Obstacle::Silent(NodeId(6)));
}

#[test]
fn a_paused_survivor_is_an_obstacle_until_the_loss_is_confirmed() {
    let pause: Change = |_, reports| of(reports, 7, DEFAULT_GROUP).is_paused = true;
    assert_eq!(plan_for_default(None, &[1, 2], pause), Err(Obstacle::Paused(NodeId(7))));

    let fenced = plan(None, |_, reports| of(reports, 3, DEFAULT_GROUP).is_paused = true);
    assert_eq!(fenced.map(|plan| plan.is_fenced), Ok(true));
}

#[test]
fn recoveries_under_random_faults_violate_nothing() {
    let recovered = |seed| {
        let outcome = run(
            &draw(
                seed,
                &DrawOptions::with(
                    [Feature::Recover, Feature::Splits].into_iter().take(1 + seed as usize % 2),
                ),
            ),
            true,
        );
        assert_eq!(
            outcome.violation, None,
            "quorate sim --recover --seed {seed}, with --splits if it is odd"
        );
        notes(&outcome, "it recovers shard ").len()
    };
    let count: usize = seeds(8).map(recovered).sum();
    assert_coverage!(count > 0);
}

/// The seven first voters become five just after three of these five are lost.
#[test]
fn the_default_keyspace_is_recovered_if_a_change_of_its_voters_costs_it_the_majority() {
    assert_eq!(run(&draw(519_935, &DrawOptions::default()), false).violation, None);
}
