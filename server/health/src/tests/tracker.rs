//! What a node remembers.

use super::{GB, NOW_S, PLAYERS, World, brief};
use crate::status::RefusalCause;
use crate::{Change, Counters, KeyspaceCounters, NodeStatus, Tracker, assess};

/// The first of three nodes.
struct Node {
    tracker: Tracker,
    status: NodeStatus,
    counters: Counters,
}

impl Node {
    fn new() -> Node {
        let keyspaces = vec![KeyspaceCounters { requests: vec![0], ..KeyspaceCounters::default() }];
        let status = World::new(3, &[]).node(1).clone();
        let mut node = Node {
            tracker: Tracker::default(),
            status,
            counters: Counters { keyspaces, ..Counters::default() },
        };
        assert_eq!(node.run(30, |_| {}), "");
        node
    }

    /// Returns the changes of findings.
    fn run(&mut self, seconds: u64, each_second: impl Fn(&mut Counters)) -> String {
        let mut changes = Vec::new();
        for _ in 0..seconds {
            (self.status.unix_s, self.status.uptime_ms) =
                (self.status.unix_s + 1, self.status.uptime_ms + 1000);
            each_second(&mut self.counters);
            changes.extend(self.tracker.observe(&mut self.status, self.counters.clone()));
            self.counters.keyspaces[0].refusals.clear();
            self.counters.keyspaces[0].sampled_keys.clear();
        }
        let text = |change: &Change| match change {
            Change::Began(finding) => format!("+{}", brief(finding)),
            Change::Ended(finding) => format!("-{}", finding.kind.name()),
        };
        changes.iter().map(text).collect::<Vec<_>>().join("; ")
    }
}

fn refusing(cause: RefusalCause) -> impl Fn(&mut Counters) {
    move |counters| _ = counters.keyspaces[0].refusals.insert(cause, (7, "the error".to_owned()))
}

#[test]
fn a_finding_keeps_its_start_and_ends_with_its_refusals() {
    let mut node = Node::new();
    let free = node.status.disk.free_bytes.replace(0);
    assert_eq!(node.run(500, refusing(RefusalCause::Disk)), "+critical disk-full n1");
    assert_eq!(assess(&[node.status.clone()], &[]).findings[0].since_unix_s, Some(NOW_S + 31));
    node.status.disk.free_bytes = free;
    assert_eq!(node.run(1, |_| {}), "-disk-full");
}

#[test]
fn refusals_end_when_their_cause_is_only_a_warning() {
    let mut node = Node::new();
    node.status.disk.free_bytes = Some(0);
    assert_eq!(node.run(20, refusing(RefusalCause::Disk)), "+critical disk-full n1");
    node.status.disk.free_bytes = Some(node.status.disk.reserve_bytes + 1);
    assert_eq!(node.run(1, |_| {}), "");
}

#[test]
fn a_problem_ends_when_only_a_note_is_left() {
    let mut node = Node::new();
    node.status.disk.syncing_ms = 3_000;
    assert_eq!(node.run(1, |_| {}), "+warning disk-slow n1");
    node.status.disk.syncing_ms = 0;
    let slow_syncs = |counters: &mut Counters| (counters.syncs, counters.sync_us) = (50, 1_000_000);
    assert_eq!(node.run(1, slow_syncs), "-disk-slow");
    assert_eq!(assess(&[node.status.clone()], &[]).findings.len(), 1);
}

#[test]
fn unexplained_refusals_count_for_ten_seconds() {
    let mut node = Node::new();
    let changes = node.run(2, refusing(RefusalCause::Overloaded));
    assert_eq!(changes, "+warning requests-fail n1 default; +critical requests-fail n1 default");
    assert_eq!(
        (node.run(10, |_| {}), node.run(1, |_| {})),
        (String::new(), "-requests-fail".to_owned())
    );
}

#[test]
fn rates_and_the_busiest_key_follow_from_counters() {
    let mut node = Node::new();
    let changes = node.run(20, |counters| {
        counters.syncs += 10;
        counters.sync_us += 30_000;
        counters.keyspaces[0].requests[0] += 1000;
        counters.keyspaces[0].sampled_keys =
            ["a", "b", "a", "c"].map(|key| (0, key.to_owned())).into();
    });
    assert_eq!(changes, "+note hot-key default");
    let keyspace = &node.status.keyspaces[0];
    let disk = &node.status.disk;
    let busiest = keyspace.busiest_key.as_ref().unwrap();
    assert_eq!((busiest.key.as_deref(), busiest.requests_per_s), (Some("a"), 500));
    assert_eq!((keyspace.shards[0].requests_per_s, disk.syncs, disk.sync_us), (1000, 100, 3_000));
}

#[test]
fn a_follower_lags_if_it_lacks_what_was_committed_seconds_ago() {
    let mut node = Node::new();
    let replica = node.status.keyspaces[0].shards[0].replica.as_mut().unwrap();
    (replica.commit_index, replica.applied_index, replica.followers[0].index) = (200, 200, 200);
    assert_eq!(node.run(8, |_| {}), "");
    assert_eq!(node.run(1, |_| {}), "+warning member-lags n3 default");
}

#[test]
fn the_wait_for_initial_members_does_not_count_as_a_failure() {
    let mut node = Node::new();
    let mut silent_for = |seconds, silent_ms, awaited: &[&str]| {
        node.status.awaited_members = awaited.iter().map(|name| (*name).to_owned()).collect();
        node.status.keyspaces[0].shards[0].leader = None;
        node.status.members[1..]
            .iter_mut()
            .for_each(|member| (member.is_suspected, member.silent_ms) = (true, silent_ms));
        node.run(seconds, |_| {})
    };
    assert_eq!(silent_for(20, 20_000, &["n3"]), "+critical member-never-started n3");
    assert_eq!(silent_for(1, 21_000, &[]), "-member-never-started");
    assert_eq!(silent_for(1, 22_000, &[]), "");
    assert_eq!(silent_for(1, 23_000, &[]), "+critical no-leader default");
    assert!(silent_for(1, 24_000, &[]).contains("+critical node-down"));
}

#[test]
fn a_node_counts_the_suspicions_of_a_minute_without_clean_shutdowns() {
    let mut node = Node::new();
    for shut_down_ms in [None, Some(500), None] {
        for is_suspected in [true, false] {
            let member = &mut node.status.members[1];
            (member.is_suspected, member.shut_down_ms) = (is_suspected, shut_down_ms);
            node.run(2, |_| {});
        }
    }
    assert_eq!(node.status.members[1].suspicions, 2);

    node.run(60, |_| {});
    assert_eq!(node.status.members[1].suspicions, 0);
}

#[test]
fn a_node_remembers_when_it_was_last_cut_off() {
    let mut node = Node::new();
    assert_eq!(node.status.rejoined_ms, None);
    node.status.cut_off_ms = Some(9_000);
    node.run(5, |_| {});
    node.status.cut_off_ms = None;
    node.run(2, |_| {});
    assert_eq!(node.status.rejoined_ms, Some(2_000));
}

#[test]
fn a_restarted_follower_catches_up_even_if_its_status_is_missing() {
    let mut node = Node::new();
    let replica = node.status.keyspaces[0].shards[0].replica.as_mut().unwrap();
    (replica.commit_index, replica.applied_index, replica.followers[0].index) = (200, 200, 200);
    node.status.members[2].shut_down_ms = Some(0);
    assert_eq!(node.run(10, |_| {}), "+note node-restarting n3");
    node.status.members[2].shut_down_ms = None;
    assert_eq!(node.run(19, |_| {}), "+note member-lags n3 default; -node-restarting");
    assert_eq!(node.run(1, |_| {}), "+warning member-lags n3 default");
}

#[test]
fn keyspaces_come_and_go() {
    let mut node = Node::new();
    node.run(20, |counters| counters.keyspaces[0].requests[0] += 5);
    let mut new = node.status.keyspaces[0].clone();
    (new.name, new.shards[0].requests_per_s) = ("added".to_owned(), 0);
    node.status.keyspaces.insert(0, new);
    node.counters
        .keyspaces
        .insert(0, KeyspaceCounters { requests: vec![900], ..KeyspaceCounters::default() });
    let rates = |node: &Node| {
        node.status
            .keyspaces
            .iter()
            .map(|keyspace| keyspace.shards[0].requests_per_s)
            .collect::<Vec<_>>()
    };
    node.tracker.complete(&mut node.status);
    assert_eq!(rates(&node), [0, 5]);
    node.run(1, |counters| counters.keyspaces[1].requests[0] += 5);
    assert_eq!(rates(&node), [0, 5]);
    node.status.keyspaces.remove(0);
    node.counters.keyspaces.remove(0);
    node.run(1, |counters| counters.keyspaces[0].requests[0] += 5);
    assert_eq!(rates(&node), [5]);
}

#[test]
fn frequent_elections_are_a_finding_for_a_minute_and_stay_on_the_timeline() {
    let mut node = Node::new();
    let mut elect = || {
        node.status.keyspaces[0].shards[0].replica.as_mut().unwrap().term += 1;
        node.run(5, |_| {})
    };
    assert_eq!([(); 5].map(|()| elect()), ["", "", "", "", "+warning frequent-elections default"]);
    assert_eq!(node.run(60, |_| {}), "-frequent-elections");
    let events = assess(&[node.status.clone()], &[]).events;
    assert_eq!(
        events.iter().map(|event| event.kind.name()).take(3).collect::<Vec<_>>(),
        ["resolved", "problem", "election"]
    );
}

#[test]
fn crashes_are_remembered_across_starts() {
    let mut node = Node::new();
    let mut crash = || {
        let earlier = std::mem::take(&mut node.tracker).events().to_vec();
        node.tracker.start("n1", node.status.unix_s, true, earlier);
        node.run(10, |_| {})
    };
    assert_eq!([(); 3].map(|()| crash()), ["", "", "+warning node-crashes n1"]);
    assert_eq!(node.run(600, |_| {}), "-node-crashes");
}

#[test]
fn a_keyspace_claims_only_what_was_seen() {
    let mut node = Node::new();
    let mut summary = |reads, writes| {
        node.run(12, |counters| {
            (counters.keyspaces[0].reads, counters.keyspaces[0].writes) = (reads, writes);
        });
        assess(&[node.status.clone()], &[]).keyspaces.remove(0).summary
    };
    assert_eq!(summary(1, 1), "Reads and writes succeed.");
    assert_eq!(summary(1, 0), "Reads succeed. No recent writes.");
    assert_eq!(summary(0, 0), "No recent requests.");
}

#[test]
fn a_peer_that_rejoins_leaves_an_event_and_a_finding_for_a_day() {
    let mut node = Node::new();
    node.status.catalog_version = 1;
    assert_eq!(node.run(1, |_| {}), "");

    node.status.members[2].id = "a new id".to_owned();
    assert_eq!(node.run(5, |_| {}), "+note node-rebuilt n3");
    let events = assess(&[node.status.clone()], &[]).events;
    assert_eq!(events.iter().filter(|event| event.kind.name() == "rejoin").count(), 1);

    node.status.unix_s += crate::EVENTS_KEPT_S;
    assert_eq!(node.run(1, |_| {}), "-node-rebuilt");
}

/// The findings of a node after some minutes. `change` gets the seconds since the first one.
fn problems_after(minutes: u64, change: fn(&mut NodeStatus, u64)) -> String {
    let mut status = World::new(3, &[PLAYERS]).node(1).clone();
    let of_keyspace = |keyspace: &crate::status::KeyspaceStatus| KeyspaceCounters {
        requests: vec![0; keyspace.shards.len()],
        ..KeyspaceCounters::default()
    };
    let keyspaces = status.keyspaces.iter().map(of_keyspace).collect();
    let counters = Counters { keyspaces, ..Counters::default() };

    let mut tracker = Tracker::default();
    for seconds in (0..=60 * minutes).step_by(10) {
        status.uptime_ms += 10_000;
        change(&mut status, seconds);
        tracker.observe(&mut status, counters.clone());
    }
    tracker.findings().iter().map(|finding| finding.problem.clone()).collect()
}

#[test]
fn steady_growth_is_reported_with_the_time_that_is_left() {
    let check = |minutes, change, expect: &str| {
        let problems = problems_after(minutes, change);
        assert!(
            problems.ends_with(expect) && problems.is_empty() == expect.is_empty(),
            "{problems}"
        );
    };

    let own_data: fn(&mut NodeStatus, u64) = |status, seconds| {
        status.keyspaces[0].tables_len_bytes = seconds * GB / 10;
        status.disk.free_bytes = Some(50 * GB - seconds * GB / 10);
    };
    check(1, own_data, "At the present growth, it is full in 7 minutes.");

    let other_program: fn(&mut NodeStatus, u64) =
        |status, seconds| status.disk.free_bytes = Some(50 * GB - seconds * GB / 100);
    check(10, other_program, "");
    check(15, other_program, "it is full in 66 minutes.");

    let redis_data: fn(&mut NodeStatus, u64) = |status, seconds| {
        status.memory.data_bytes = seconds * GB / 100;
        status.memory.resident_bytes = Some(GB + seconds * GB / 100);
    };
    check(1, redis_data, "it is full in 7 minutes.");

    // A jump, the sawtooth of merges, and growth that is too slow for so short a period.
    check(1, |status, seconds| status.memory.data_bytes = seconds / 40 * 4 * GB, "");
    check(2, |status, seconds| status.keyspaces[0].tables_len_bytes = seconds % 40 * GB, "");
    check(2, |status, seconds| status.memory.data_bytes = seconds * GB / 1000, "");
}
