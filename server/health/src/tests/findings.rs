//! Each fault gives its finding, and no other.

use super::{GB, NOW_S, PLAYERS, World, name, symptoms};
use crate::status::{
    CatchUp, CertificateStatus, FoundDamage, KeyLoad, PauseStatus, RefusalCause, RepairWithheld,
    ReplicaDamage, SplitStatus,
};
use crate::{Kind, StartPhase, Unreached, assess};
use quorate_node::declaration::MemorySize;
use std::collections::BTreeSet;

const DAY_S: u64 = 86_400;

/// A fault of three nodes with `default` and `players`, and its findings.
type Case = (fn(&mut World), &'static str);

const CASES: &[Case] = &[
    (|_| {}, ""),
    (|world| world.kill(3, 2), ""),
    (|world| world.kill(3, 5), "warning node-down n3"),
    (|world| world.stop(3, 0), "note node-restarting n3"),
    (|world| world.stop(3, 100), "note node-restarting n3"),
    (|world| world.stop(3, 130), "warning node-down n3"),
    (
        |world| {
            world.kill(3, 700);
            world.node(1).members[2].repair_withheld = Some(RepairWithheld::TooFewNodes);
        },
        "warning node-down n3; warning repair-withheld n3",
    ),
    (|world| world.refuse(1, 0, RefusalCause::Client, 900, 9), ""),
    (symptoms::lock_out, "warning requests-fail shop"),
    (symptoms::slow_down, "warning requests-slow shop"),
    (symptoms::fall_silent, "note requests-stopped shop"),
    (|world| world.node(2).keyspaces[1].elections = 9, "warning frequent-elections players"),
    (
        |world| world.node(2).start_obstacles = vec!["a key is missing".to_owned()],
        "warning next-start-fails n2",
    ),
    (
        |world| _ = world.node(2).settings.insert("peer-transition".to_owned(), "on".to_owned()),
        "warning peer-transition n2",
    ),
    (|world| world.node(2).retransmitted_permille = 90, ""),
    (
        |world| {
            (world.node(2).retransmitted_permille, world.node(2).members[0].late_round_trips) =
                (90, 9);
        },
        "warning link-lossy n2",
    ),
    (
        |world| {
            world.cut(1, 2);
            (world.node(2).retransmitted_permille, world.node(2).members[0].late_round_trips) =
                (90, 9);
        },
        "warning link-broken n1 n2",
    ),
    (
        |world| {
            (1..=3)
                .for_each(|node| world.node(node).settings = [("a".to_owned(), name(node))].into());
        },
        "warning settings-differ",
    ),
    (crash_often, "warning node-crashes n2"),
    (swap_certificate, "warning certificate-wrong n2"),
    (killed_after_restart, "warning node-down n3"),
    (just_restarted, "note member-lags n3 default"),
    (|world| world.statuses.truncate(1), ""),
    (|world| world.statuses.clear(), "critical node-down"),
    (
        |world| [2, 3].into_iter().for_each(|node| world.stop(node, 9)),
        "critical no-leader default; critical no-leader players; note node-restarting n2; note node-restarting n3",
    ),
    (
        |world| world.node(3).failure = Some("the log has stopped".to_owned()),
        "critical node-failed n3",
    ),
    (|world| isolate(world, 3), "critical node-cut-off n3"),
    (|world| unreach(world, "10.0.0.2:2379"), "warning client-port-unreachable n2"),
    (|world| unreach(world, "10.0.0.9:2379"), "warning client-port-unreachable"),
    (|world| (world.kill(3, 2), unreach(world, "10.0.0.3:2379")).0, "warning node-down n3"),
    (|world| (world.stop(3, 2), unreach(world, "10.0.0.3:2379")).0, "note node-restarting n3"),
    (
        |world| (world.kill(3, 9), world.views(3).for_each(|member| member.has_started = false)).0,
        "warning member-never-started n3",
    ),
    (
        |world| {
            unreach(world, "h:6379");
            world.node(2).redis_address = Some("h:6379".to_owned());
        },
        "warning client-port-unreachable n2",
    ),
    (|world| world.node(2).pause = Some(PauseStatus::default()), "critical clients-paused players"),
    (initial_member_missing, "critical member-never-started n3"),
    (|world| world.cut(1, 2), "warning link-broken n1 n2"),
    (
        |world| (world.cut(1, 2), world.cut(2, 1)).0,
        "warning link-broken n2 n1; warning link-broken n1 n2",
    ),
    (|world| (world.cut(2, 1), world.statuses.truncate(1)).0, "warning link-broken n2 n1"),
    (|world| (world.cut(1, 2), world.cut(2, 1), world.node(1).rejoined_ms = Some(2_000)).0, ""),
    (
        |world| (world.cut(1, 2), world.node(1).rejoined_ms = Some(6_000)).0,
        "warning link-broken n1 n2",
    ),
    (|world| world.node(2).disk.free_bytes = Some(GB + GB / 2), "warning disk-full n2"),
    (|world| world.node(2).keyspaces[0].tables_len_bytes = 600 * GB, "warning disk-full n2"),
    (|world| world.node(2).disk.free_bytes = Some(GB / 2), "critical disk-full n2"),
    (|world| world.node(2).disk.sync_us = 20_000, "note disk-slow n2"),
    (|world| world.node(2).disk.sync_us = 150_000, "warning disk-slow n2"),
    (|world| (world.node(2).disk.syncs, world.node(2).disk.sync_us) = (1, 900_000), ""),
    (|world| world.node(2).disk.syncing_ms = 2_500, "warning disk-slow n2"),
    (|world| world.node(2).memory.max_bytes = Some(GB + 1), "warning memory-full n2"),
    (|world| world.node(2).memory.limit_bytes = Some(GB + 1), "warning memory-full n2"),
    (|world| world.node(2).memory.is_full = true, "critical memory-full n2"),
    (
        |world| {
            world.node(2).memory.max_bytes = Some(4 * GB);
            world.node(2).memory.was_unaccounted = true;
        },
        "warning memory-unaccounted n2",
    ),
    (|world| limit_players(world, 6_500), "warning memory-full players"),
    (|world| limit_players(world, 5_900), "critical memory-full players"),
    (
        |world| (limit_players(world, 6_500), world.refuse(1, 1, RefusalCause::Memory, 1, 1)).0,
        "critical memory-full players",
    ),
    (
        |world| {
            limit_players(world, 6_500);
            world.refuse(1, 1, RefusalCause::TrafficQuota, 1, 1);
        },
        "warning memory-full players; warning requests-fail n1 players",
    ),
    (full_cache, ""),
    (|world| world.node(3).keyspaces[0].live_len_bytes = GB - 1, "warning quota-used default"),
    (
        |world| world.history(|history| history.has_space_alarm = true),
        "critical quota-used default",
    ),
    (
        |world| world.history(|history| history.has_corruption_alarm = true),
        "critical replica-differs default",
    ),
    (|world| world.replica(2, 0).has_diverged = true, "critical replica-differs n2 default"),
    (|world| world.replica(2, 0).applied_index = 95, ""),
    (|world| world.replica(2, 0).applied_index = 50, "warning member-lags n2 default"),
    (|world| catch_up(world, false), "note member-lags n2 default"),
    (|world| catch_up(world, true), "warning member-lags n2 default"),
    (|world| lose_leader(world, 1), ""),
    (|world| lose_leader(world, 4), "critical no-leader players"),
    (
        |world| world.replica(2, 0).damage = Some(ReplicaDamage::Tables),
        "warning replica-damaged n2 default",
    ),
    (|world| world.replica(2, 0).damage = Some(ReplicaDamage::LastBatch), ""),
    (|world| find_damage(world, &[0]), "note disk-damage n2"),
    (|world| find_damage(world, &[40, 9, 2]), ""),
    (|world| find_damage(world, &[20, 9, 2]), "warning disk-damage n2"),
    (
        |world| world.node(2).scrub.missing_writes = vec!["players".to_owned()],
        "warning replica-damaged n2 players",
    ),
    (rejoin, "note node-rebuilt n3"),
    (rejoin_and_copy, "warning node-rebuilt n3"),
    (replace, "warning member-replaced n3"),
    (|world| replace_and_copy(world, false), "note member-replaced n3"),
    (|world| replace_and_copy(world, true), "warning member-replaced n3"),
    (
        |world| {
            (1..=3).for_each(|node| world.replica(node, 0).damage = Some(ReplicaDamage::Entries));
        },
        "critical no-good-copy default",
    ),
    (
        |world| (1..=3).for_each(|node| world.replica(node, 0).damage = Some(ReplicaDamage::File)),
        "warning no-good-copy default",
    ),
    (|world| *world = World::new(2, &[PLAYERS]), "warning too-few-replicas players"),
    (|world| world.set_regions(&["eu", "us", "ap"]), ""),
    (|world| world.set_regions(&["eu", "eu", "us"]), "note region-holds-majority eu"),
    (|world| world.shards(1, 4).for_each(|shard| shard.requests_per_s = 900), ""),
    (
        |world| world.shards(1, 4).for_each(|shard| shard.requests_per_s = 1500),
        "warning hot-shard players",
    ),
    (
        |world| world.shards(1, 4).for_each(|shard| shard.hot_bucket = Some(171)),
        "warning hot-shard players",
    ),
    (|world| begin_job(world, 10), ""),
    (|world| begin_job(world, 60), "warning job-stuck"),
    (begin_load, "warning load-running"),
    (
        |world| {
            world.node(1).backup = Some(crate::status::BackupStatus {
                fork: Some("a copy".to_owned()),
                ..Default::default()
            });
        },
        "critical backup-forked",
    ),
    (
        |world| {
            begin_job(world, 60);
            world.node(2).jobs.clear();
            world.node(2).catalog_version += 1;
        },
        "",
    ),
    (|world| begin_split(world, 10), ""),
    (|world| begin_split(world, 60), "warning split-stuck players"),
    (|world| (begin_split(world, 60), world.node(2).keyspaces[1].split = None).0, ""),
    (|world| world.replica(1, 1).len_bytes = 2 * GB, ""),
    (
        |world| {
            world.replica(1, 1).len_bytes = 2 * GB;
            world.shards(1, 1).for_each(|shard| shard.number = 1);
        },
        "note shard-too-large players",
    ),
    (
        |world| {
            let replica = world.replica(1, 1);
            replica.len_bytes = 2 * GB;
            replica.split_needs_bytes = 4 * GB;
        },
        "note shard-too-large players",
    ),
    (|world| world.shards(1, 1).for_each(|shard| shard.whole_until_unix_s = NOW_S + 1), ""),
    (
        |world| {
            world.replica(1, 1).len_bytes = 2 * GB;
            world.shards(1, 1).for_each(|shard| shard.whole_until_unix_s = NOW_S + 1);
        },
        "note scripts-span-slots players",
    ),
    (|world| run_across_shards(world, 10), "note scripts-span-slots players"),
    (|world| run_across_shards(world, 600), ""),
    (|world| scan_in_script(world, 10), "note scripts-span-slots players"),
    (|world| scan_in_script(world, 600), ""),
    (
        |world| world.shards(1, 4).for_each(|shard| shard.is_overloaded = true),
        "note hot-shard players",
    ),
    (|world| use_key(world, 1, 100), ""),
    (|world| use_key(world, 1, 600), "warning hot-key players"),
    (|world| use_key(world, 0, 200), "note hot-key default"),
    (
        |world| world.history(|history| history.is_compacted_automatically = false),
        "warning history-not-compacted default",
    ),
    (
        |world| {
            world.history(|history| {
                history.is_compacted_automatically = false;
                history.compacted_revision = 9;
            });
        },
        "",
    ),
    (
        |world| world.history(|history| history.lease_overdue_ms = 6_000),
        "warning timers-late default",
    ),
    (|world| sagas(world).failed_reads = 2, ""),
    (|world| sagas(world).failed_reads = 3, "warning saga-replies-missing"),
    (|world| sagas(world).lost_replies = 1, "warning saga-replies-missing"),
    (|world| sagas(world).late = 1, "warning sagas-late shop"),
    (|world| sagas(world).late_instances = 1, "warning events-late shop"),
    (|world| sagas(world).needing_operator = 1, "warning sagas-need-operator shop"),
    (|world| sagas(world).restored = 1, "warning sagas-need-operator shop"),
    (|world| certify(world, NOW_S + 40 * DAY_S), ""),
    (|world| certify(world, NOW_S + DAY_S), "warning certificate-expires n2"),
    (|world| certify(world, NOW_S - 1), "critical certificate-expires n2"),
    (
        |world| world.views(2).for_each(|view| view.clock_ahead_ms = Some(-2_500)),
        "warning clock-wrong n2",
    ),
    (|world| world.node(1).members[1].clock_ahead_ms = Some(2_500), ""),
    (|world| world.node(2).version = "1.1.0".to_owned(), "note versions-differ"),
    (
        |world| (age(world, DAY_S), world.node(2).version = "1.1.0".to_owned()).0,
        "warning versions-differ",
    ),
    (|world| world.node(2).is_exposed = true, "note access-control-off"),
    (|world| world.node(2).connections.open_files_max = Some(1024), "note open-files n2"),
    (|world| world.node(2).connections.open = 950, "warning too-many-connections n2"),
    (
        |world| world.refuse(2, 1, RefusalCause::Connections, 1, 1),
        "critical too-many-connections n2",
    ),
    (|world| (age(world, 3 * DAY_S), back_up(world, 8, None)).0, ""),
    (|world| back_up(world, 20, None), "warning backup-behind n1"),
    (|world| back_up(world, 8, Some(NOW_S - 60)), "note backup-gap"),
    (|world| age(world, 3 * DAY_S), "warning backup-missing"),
    (|world| (age(world, 3 * DAY_S), world.node(2).last_backup_unix_s = Some(NOW_S - DAY_S)).0, ""),
    (
        |world| world.refuse(2, 1, RefusalCause::Overloaded, 90, 5),
        "critical requests-fail n2 players",
    ),
];

fn back_up(world: &mut World, behind_s: u64, gap_end_unix_s: Option<u64>) {
    use crate::status::{BackupStatus, KeyspaceBackup, Restorable};
    let due_unix_s = NOW_S - behind_s;
    let restorable = Some(Restorable { from_unix_s: 0, until_unix_s: due_unix_s, gap_end_unix_s });
    let keyspaces =
        vec![KeyspaceBackup { name: "default".to_owned(), shards: 1, restorable, due_unix_s }];
    world.node(1).backup = Some(BackupStatus { error: None, fork: None, keyspaces });
}

fn killed_after_restart(world: &mut World) {
    world.kill(3, 5);
    world.views(3).for_each(|view| view.shut_down_ms = Some(60_000));
}

/// The statuses of the others are older than its start.
fn just_restarted(world: &mut World) {
    let own = world.node(3).clone();
    world.stop(3, 30);
    world.statuses.push(own);
    world.node(3).uptime_ms = 900;
    world.replica(3, 0).applied_index = 5;
}

fn isolate(world: &mut World, node: usize) {
    let mut own = world.node(node).clone();
    world.kill(node, 9);
    let others = own.members.iter_mut().filter(|member| member.name != name(node));
    others.for_each(|member| (member.is_suspected, member.silent_ms) = (true, 9_000));
    let shards = own.keyspaces.iter_mut().flat_map(|keyspace| &mut keyspace.shards);
    shards.for_each(|shard| (shard.leader, shard.leader_for_s) = (None, 9));
    world.statuses.push(own);
}

fn unreach(world: &mut World, endpoint: &str) {
    world.unreached.push(Unreached {
        endpoint: endpoint.to_owned(),
        error: "no route".to_owned(),
        starting: None,
    });
}

fn initial_member_missing(world: &mut World) {
    [2, 3].into_iter().for_each(|node| world.kill(node, 60));
    world.node(1).awaited_members = vec![name(3)];
}

fn limit_players(world: &mut World, max_bytes: u64) {
    let declarations = world.statuses.iter_mut().map(|status| &mut status.keyspaces[1].declaration);
    declarations.for_each(|declaration| declaration.quota_bytes = Some(MemorySize(max_bytes)));
}

fn full_cache(world: &mut World) {
    *world = World::new(
        3,
        &[
            "cache level = 'linearizable', data = 'redis', eviction = 'allkeys-lru', maxmemory = 900",
        ],
    );
    for node in 1..=3 {
        world.replica(node, 1).can_evict = true;
        (world.node(node).memory.max_bytes, world.node(node).memory.is_full) = (Some(GB), true);
    }
}

fn catch_up(world: &mut World, is_outrun: bool) {
    world.replica(2, 0).applied_index = 5;
    world.replica(1, 0).followers[0].catching_up =
        Some(CatchUp { is_outrun, ..CatchUp::default() });
}

fn lose_leader(world: &mut World, ago_s: u64) {
    world.shards(1, 2).for_each(|shard| (shard.leader, shard.leader_for_s) = (None, ago_s));
}

fn begin_job(world: &mut World, idle_s: u64) {
    for status in &mut world.statuses {
        let summary = "convert keyspace players".to_owned();
        let advanced_s = status.unix_s - idle_s;
        status.jobs = vec![crate::status::JobStatus {
            id: 7,
            summary,
            is_partial: false,
            is_load: false,
            note: None,
            needs_operator: false,
            advanced_s,
        }];
    }
}

fn begin_load(world: &mut World) {
    begin_job(world, 0);
    world.statuses.iter_mut().for_each(|status| status.jobs[0].is_load = true);
}

fn run_across_shards(world: &mut World, ago_s: u64) {
    let script = crate::status::RecentScript {
        unix_s: NOW_S - ago_s,
        is_separated: true,
        ..Default::default()
    };
    world.replica(1, 1).spanning_script = Some(script);
}

fn scan_in_script(world: &mut World, ago_s: u64) {
    let unix_s = NOW_S - ago_s;
    let command = Some(crate::status::RecentCommand { name: "SCAN".to_owned(), unix_s });
    let script = crate::status::RecentScript { unix_s, command, ..Default::default() };
    world.replica(1, 1).spanning_script = Some(script);
}

fn begin_split(world: &mut World, lasted_s: u64) {
    for keyspace in world.statuses.iter_mut().map(|status| &mut status.keyspaces[1]) {
        keyspace.split = Some(SplitStatus { new_shard: 21, lasted_s });
    }
    // Only one node knows the new shard.
    let shards = &mut world.node(2).keyspaces[1].shards;
    shards.insert(1, shards[0].clone());
    shards[1].number = 21;
}

fn use_key(world: &mut World, keyspace: usize, requests_per_s: u64) {
    let load = KeyLoad { key: Some("secret".to_owned()), shard: 0, requests_per_s };
    world
        .statuses
        .iter_mut()
        .for_each(|status| status.keyspaces[keyspace].busiest_key = Some(load.clone()));
}

fn sagas(world: &mut World) -> &mut crate::status::SagaStatus {
    let sagas = &mut world.node(2).sagas;
    sagas.push(crate::status::SagaStatus { keyspace: "shop".to_owned(), ..Default::default() });
    &mut sagas[0]
}

fn certify(world: &mut World, expires_unix_s: u64) {
    world.node(2).certificates = vec![CertificateStatus {
        missing_hosts: Vec::new(),
        port: "peers".to_owned(),
        expires_unix_s,
    }];
}

fn age(world: &mut World, seconds: u64) {
    world.statuses.iter_mut().for_each(|status| status.uptime_ms = seconds * 1000);
}

pub fn worlds() -> impl Iterator<Item = (World, &'static str)> {
    CASES.iter().map(|(fault, expect)| {
        let mut world = World::new(3, &[PLAYERS]);
        fault(&mut world);
        (world, *expect)
    })
}

fn find_damage(world: &mut World, days_ago: &[u64]) {
    let found = |days: &u64| FoundDamage {
        unix_s: NOW_S - days * DAY_S,
        description: "a checksum is wrong".to_owned(),
    };
    world.node(2).scrub.damage = days_ago.iter().map(found).collect();
}

fn rejoin(world: &mut World) {
    world.node(1).events.push(crate::status::Event {
        unix_s: NOW_S - 60,
        kind: crate::status::EventKind::Rejoin,
        topic: "n3".to_owned(),
        text: String::new(),
        keyspaces: Vec::new(),
    });
}

fn rejoin_and_copy(world: &mut World) {
    rejoin(world);
    for shard in world.shards(0, 0) {
        shard.moving_to.clone_from(&shard.voters);
        shard.learners = shard.voters.split_off(2);
    }
}

fn replace(world: &mut World) {
    world.kill(3, 5);
    world.views(3).for_each(|listed| listed.is_replaced = true);
}

/// No shard has the replaced member as a voter any more.
fn replace_and_copy(world: &mut World, needs_removal: bool) {
    replace(world);
    world.node(1).members[2].needs_removal = needs_removal;
    let keyspaces = world.statuses.iter_mut().flat_map(|status| &mut status.keyspaces);
    for shard in keyspaces.flat_map(|keyspace| &mut keyspace.shards) {
        shard.voters.retain(|voter| voter != "n3");
        shard.learners.push("n3".to_owned());
    }
}

#[test]
fn a_shard_without_a_majority_first_asks_for_the_replaced_disk() {
    let mut world = World::new(5, &[super::PLAYERS]);
    replace(&mut world);
    world.kill(2, 9);
    let health = world.health();
    let finding = health.with_effects().find(|finding| finding.kind == Kind::MemberReplaced);
    let fix = &finding.unwrap().fix;
    assert!(fix.lines().next().unwrap().contains("mounting the old disk"), "{fix}");
    assert!(fix.contains("member recover n3") && !fix.contains("--force"), "{fix}");
}

#[test]
fn each_fault_gives_its_findings() {
    for (number, (world, expect)) in worlds().enumerate() {
        assert_eq!(world.findings(), expect, "case {number}");
    }
}

#[test]
fn each_kind_has_a_case_whole_sentences_and_a_section_in_the_guide() {
    let guide = include_str!("../../../../docs/reference/findings.md");
    let findings: Vec<_> = worlds()
        .flat_map(|(world, _)| world.health().with_effects().cloned().collect::<Vec<_>>())
        .collect();
    assert_eq!(
        findings.iter().map(|finding| finding.kind).collect::<BTreeSet<_>>(),
        Kind::ALL.into()
    );
    for finding in findings {
        let anchor = finding.guide.strip_prefix("reference/findings.md#").unwrap();
        assert!(guide.contains(&format!("\n### {anchor}\n")), "{anchor}");
        assert!(finding.problem.ends_with('.') && finding.impact.ends_with('.'), "{finding:?}");
        assert!(
            !finding.fix.is_empty() && finding.fix.lines().all(|line| line.contains("    # ")),
            "{finding:?}"
        );
    }
}

#[test]
fn one_cause_gives_one_finding_among_thirty_nodes() {
    let check = |fault: fn(&mut World), expect: &str| {
        let mut world = World::new(
            30,
            &["players level = 'linearizable', data = 'redis', replicas = 3, shards = 200"],
        );
        fault(&mut world);
        assert_eq!(world.findings(), expect);
    };
    check(|world| world.kill(7, 9), "warning node-down n7");
    check(|world| isolate(world, 7), "critical node-cut-off n7");
    check(|world| (10..20).for_each(|to| world.cut(7, to)), "warning link-broken n7");
    check(
        |world| (isolate(world, 7), world.statuses.retain(|status| status.name == "n7")).0,
        "critical node-cut-off n7; critical no-leader default; critical no-leader players",
    );
}

#[test]
fn a_member_is_down_since_the_last_node_heard_it() {
    let mut world = World::new(3, &[]);
    world.kill(3, 600);
    (world.node(2).uptime_ms, world.node(2).members[2].silent_ms) = (2_000, 1_900);
    let health = world.health();
    assert_eq!(headline(&health), "n3 has not responded for 10 minutes.");
    assert_eq!(health.findings[0].since_unix_s, Some(NOW_S - 600));
}

#[test]
fn a_member_without_a_status_is_not_said_to_run() {
    let mut world = World::new(3, &[]);
    unreach(&mut world, "10.0.0.3:2379");
    assert_eq!(
        headline(&world.health()),
        "n3 runs, but cannot be reached at 10.0.0.3:2379: no route."
    );
    world.statuses.truncate(2);
    assert_eq!(headline(&world.health()), "n3 does not respond at 10.0.0.3:2379: no route.");
}

#[test]
fn a_starting_member_says_how_far_it_is() {
    let starting = |ago_s, phase| {
        let mut world = World::new(3, &[]);
        world.stop(3, ago_s);
        unreach(&mut world, "10.0.0.3:2379");
        world.unreached[0].starting = Some(phase);
        world
    };
    let loading =
        StartPhase::Loading { loaded_shards: 1, shards: 4, loaded_bytes: 40, total_bytes: 100 };

    assert_eq!(starting(9, loading).findings(), "note node-restarting n3");
    assert_eq!(starting(9, StartPhase::WaitingForMemory).findings(), "warning node-down n3");

    let mut late = starting(600, loading);
    let finding = late.health().findings.remove(0);
    let expect = "n3 is starting: it has loaded 40 % of its data (40 B of 100 B, 1 of 4 shards).";
    assert_eq!((finding.kind, &*finding.problem), (Kind::NodeDown, expect));
    assert!(!finding.fix.contains("restart"), "{}", finding.fix);

    late.statuses.clear();
    assert!(late.health().summary.contains("10.0.0.3:2379 is starting"));
}

#[test]
fn a_move_that_waits_for_memory_names_its_node_and_its_size() {
    let mut world = World::new(5, &[PLAYERS]);
    world.node(5).keyspaces[1].shards[0].awaited_memory_bytes = Some(90_000_000);
    assert_eq!(world.findings(), "warning member-lags n5 players");
    assert!(world.health().summary.contains("90 MB do not fit into its memory"));
}

#[test]
fn members_are_replaced_only_with_a_majority() {
    for (nodes, killed, is_replaced) in
        [(3, &[3][..], true), (3, &[2, 3], false), (5, &[2, 3], false)]
    {
        let mut world = World::new(nodes, &[PLAYERS]);
        killed.iter().for_each(|node| world.kill(*node, 9));
        let fixes: String =
            world.health().findings.into_iter().map(|finding| finding.fix).collect();
        assert_eq!(fixes.contains("member replace"), is_replaced, "{fixes}");
        assert_eq!(
            fixes.contains("members.md#recover-from-a-lost-majority"),
            nodes == 3 && !is_replaced,
            "{fixes}"
        );
        assert_eq!(fixes.contains("quorate member recover"), nodes == 5, "{fixes}");
    }
}

#[test]
fn a_majority_of_the_cluster_is_advised_to_recover_default() {
    let mut world = World::new(7, &[]);
    world.shards(0, 0).for_each(|shard| shard.learners = shard.voters.split_off(5));
    [1, 2, 3].into_iter().for_each(|node| world.kill(node, 9));
    let cause = world.health().findings.remove(0);
    for fix in [&cause.fix, &cause.effects[0].fix] {
        assert!(fix.contains("quorate member recover") && !fix.contains("lost-majority"), "{fix}");
    }
}

#[test]
fn only_one_field_names_a_key() {
    let mut world = World::new(3, &[PLAYERS]);
    use_key(&mut world, 1, 600);
    let mut health = world.health();
    assert_eq!(health.findings[0].key.as_deref(), Some("secret"));
    health.findings[0].key = None;
    world.statuses =
        world.statuses.iter().map(|status| crate::Reader::Operator.view(status)).collect();
    assert!(!format!("{health:?} {:?}", world.statuses).contains("secret"));
    assert_eq!(assess(&world.statuses, &[]), health);
}

#[test]
fn a_paused_node_reports_its_disk_and_no_missing_leader() {
    let mut world = World::new(3, &[]);
    world.node(2).disk.free_bytes = Some(GB / 2);
    world.replica(2, 0).is_paused = true;
    let shard = &mut world.node(2).keyspaces[0].shards[0];
    (shard.leader, shard.leader_for_s) = (None, 60);
    assert_eq!(world.findings(), "critical disk-full n2");

    world.statuses.retain(|status| status.name == "n2");
    assert_eq!(world.findings(), "critical disk-full n2");
}

#[test]
fn a_node_that_has_never_missed_a_replaced_disk_does_not_hide_it() {
    let mut world = World::new(3, &[PLAYERS]);
    replace_and_copy(&mut world, true);
    let before = world.findings();

    world.node(2).members[2].silent_ms = 0;
    assert_eq!(world.findings(), before);
    assert!(before.contains("member-replaced n3"), "{before}");
}

#[test]
fn a_node_that_pauses_for_its_memory_says_so() {
    let mut world = World::new(3, &[PLAYERS]);
    world.node(2).memory.is_full = true;
    world.replica(2, 1).is_paused = true;
    assert_eq!(world.findings(), "critical memory-full n2");
    assert!(world.health().findings[0].impact.starts_with("n2 pauses"));
    assert!(world.health().nodes[1].is_paused);
}

#[test]
fn summaries_say_what_all_clients_get() {
    let mut world = World::new(3, &[PLAYERS]);
    (1..=3).for_each(|node| world.node(node).memory.is_full = true);
    let expect = "n3 refuses writes that add data to players, with the error OOM. The same holds for n1 and n2.";
    assert_eq!(world.health().keyspaces[1].summary, expect);
    let mut world = World::new(5, &[]);
    (3..=5).for_each(|node| world.kill(node, 9));
    let expect = "Requests to default fail. 3 of 5 nodes do not respond: n3, n4, n5.";
    assert_eq!(headline(&world.health()), expect);
}

#[test]
fn a_new_cluster_has_one_finding_for_all_members_that_it_waits_for() {
    let mut world = World::new(30, &[]);
    (2..=30).for_each(|node| world.kill(node, 60));
    world.node(1).awaited_members = (2..=30).map(name).collect();
    assert_eq!(world.findings(), "critical member-never-started");
}

#[test]
fn the_removal_of_a_leader_is_no_problem() {
    let mut world = World::new(5, &[PLAYERS]);
    world.statuses.retain(|status| status.name != name(2));
    world.statuses.iter_mut().for_each(|status| drop(status.members.remove(1)));
    world.shards(1, 1).for_each(|shard| shard.moving_to = [3, 4, 5].map(name).into());
    world.node(4).keyspaces[1].shards[1].replica.as_mut().unwrap().applied_index = 0;
    assert_eq!(world.findings(), "note member-lags n4 players");
}

#[test]
fn a_node_that_is_down_says_when_its_repair_is_due() {
    let due = |mut world: World, after_ms, silent_s| {
        world.kill(3, silent_s);
        world.statuses.iter_mut().for_each(|status| status.repair_after_ms = after_ms);
        let down = world
            .health()
            .findings
            .into_iter()
            .find(|finding| finding.kind == Kind::NodeDown)
            .unwrap();
        down.impact.split_once("is due in ").map(|(_, left)| left.to_owned())
    };
    assert_eq!(due(World::new(5, &[PLAYERS]), Some(600_000), 120).as_deref(), Some("8 minutes."));
    assert_eq!(due(World::new(5, &[PLAYERS]), Some(600_000), 700), None, "overdue");
    assert_eq!(due(World::new(5, &[PLAYERS]), None, 120), None, "repairs are off");
    assert_eq!(due(World::new(3, &[PLAYERS]), Some(600_000), 120), None, "no other node");
    assert_eq!(due(World::new(5, &[]), Some(600_000), 120), None, "every node has all data");
}

#[test]
fn many_members_that_are_down_give_one_finding() {
    let mut world = World::new(30, &[]);
    (21..=27).for_each(|node| world.kill(node, 9));
    assert_eq!(world.findings(), "warning node-down");
    let health = world.health();
    assert_eq!(
        headline(&health),
        "7 of 30 nodes do not respond: n21, n22, n23, n24, n25, n26, n27."
    );
    assert_eq!(health.nodes.iter().filter(|node| node.severity.is_some()).count(), 7);
    (11..=20).for_each(|node| world.kill(node, 9));
    assert_eq!(world.findings(), "critical node-down; critical no-leader default");
    assert!(!world.health().findings[0].fix.contains("member replace"));
}

#[test]
fn a_count_of_keys_names_the_shards_that_it_omits() {
    let mut world = World::new(5, &[PLAYERS]);
    assert_eq!(world.health().keyspaces[1].uncounted_shards, [0; 0]);
    world.statuses.truncate(1);
    let players = &world.health().keyspaces[1];
    assert_eq!((players.keys, &players.uncounted_shards[..]), (40, &[42, 85][..]));
}

/// The part of the summary after the measurement.
fn headline(health: &crate::Health) -> &str {
    health.summary.split_once("no requests. ").unwrap().1
}

fn crash_often(world: &mut World) {
    let mut tracker = crate::Tracker::default();
    (0..3).for_each(|_| tracker.start("n2", NOW_S, true, Vec::new()));
    world.node(2).events = tracker.events().to_vec();
}

fn swap_certificate(world: &mut World) {
    let missing_hosts = vec!["10.0.0.2".to_owned()];
    world.node(2).certificates = vec![CertificateStatus {
        port: "clients".to_owned(),
        expires_unix_s: 2 * NOW_S,
        missing_hosts,
    }];
}

#[test]
fn two_dead_nodes_are_one_finding_with_its_effects() {
    for (nodes, effects) in [(3, 3), (5, 1)] {
        let mut world = World::new(nodes, &[PLAYERS]);
        [2, 3].into_iter().for_each(|node| world.kill(node, 9));
        assert_eq!(
            world.health().findings.iter().map(|finding| finding.effects.len()).collect::<Vec<_>>(),
            [effects]
        );
    }
}
