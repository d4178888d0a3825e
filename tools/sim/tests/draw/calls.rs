//! Tests the calls of clients: workloads, membership changes and numbered writes.

use super::scenarios;
use quorate_node::declaration::Durability;
use quorate_sim::Scenario;
use quorate_sim::draw::{DrawOptions, FaultClass, Workload, draw};
use quorate_sim::scenario::{ApiCall, Fault, FaultKind, Keyspace, Shape, Target};
use quorate_testkit::{assert_coverage, assert_distribution, seeds};
use std::collections::{BTreeMap, BTreeSet};

/// The calls that a workload can contain in a keyspace.
fn calls_of(workload: Workload, keyspace: Keyspace) -> BTreeSet<&'static str> {
    let calls: &[&str] = match workload {
        Workload::Register => &["get", "get-local", "get-recent", "put"],
        Workload::CompareAndSet => &["compare-and-set", "get", "put"],
        Workload::Transactions => &["transact"],
        Workload::Counters => &["increment"],
        Workload::Leases => &["grant", "renew", "revoke"],
        Workload::Locks => &["lock", "unlock"],
        Workload::Watches => &["watch", "watch-progress", "put"],
        Workload::Compaction => &["compact", "put", "get-local", "get-recent"],
        Workload::Deletes => &["delete", "put", "get"],
        Workload::Expiry => &["put-for", "put", "get"],
        Workload::Pipelines => &["pipeline-increments", "increment", "count"],
        Workload::Queues => &["push", "pop", "await-pop"],
        Workload::Rankings => &["score", "increment-score", "remove-player", "rank", "top"],
        Workload::Transfers => &["transfer", "balances", "clear-accounts"],
    };
    let is_possible = |call: &&str| keyspace == Keyspace::Default || *call != "get-local";
    calls.iter().copied().filter(is_possible).collect()
}

#[test]
fn every_workload_occurs_alone_and_with_others() {
    let names = |scenario: &Scenario| -> BTreeSet<String> {
        let name = |call: &ApiCall| {
            serde_json::to_value(call).unwrap()["call"].as_str().unwrap().to_owned()
        };
        scenario.operations.iter().map(|operation| name(&operation.call)).collect()
    };
    for keyspace in [Keyspace::Default, Keyspace::Redis] {
        let redis = Some(keyspace == Keyspace::Redis);
        let etcd_clients = Some(false);
        let options =
            DrawOptions { redis, etcd_clients, leaderless: Some(false), ..DrawOptions::with([]) };
        let all: Vec<_> = (0..150).map(|seed| names(&draw(seed, &options))).collect();
        for workload in
            Workload::ALL.into_iter().filter(|workload| workload.is_understood(keyspace))
        {
            let own: BTreeSet<String> =
                calls_of(workload, keyspace).into_iter().map(ToString::to_string).collect();
            let alone = DrawOptions {
                workloads: [workload].into(),
                new_members: Some(0),
                ..options.clone()
            };
            let met: BTreeSet<String> =
                (0..10).flat_map(|seed| names(&draw(seed, &alone))).collect();
            assert_eq!(met, own, "{workload:?}");
            assert!(all.contains(&own), "{workload:?} is never alone");
            let is_mixed = |names: &BTreeSet<String>| own.is_subset(names) && *names != own;
            assert!(all.iter().any(is_mixed), "{workload:?} is never mixed");
        }
    }
}

#[test]
fn redis_keyspaces_differ_and_leave_the_rest_of_a_seed_unchanged() {
    let mut levels = BTreeSet::new();
    let mut right = 0;
    let mut from_memory = 0;
    for seed in seeds(200) {
        let scenario = draw(
            seed,
            &DrawOptions { redis: Some(true), new_members: Some(0), ..DrawOptions::with([]) },
        );
        assert_eq!(scenario.validate(), Ok(()), "{}", scenario.note);
        let redis = scenario.redis.as_ref().expect("the options include it");
        levels.insert(redis.level);
        right += u32::from(redis.skews_ms.is_empty());
        let plain = draw(
            seed,
            &DrawOptions { redis: Some(false), new_members: Some(0), ..DrawOptions::with([]) },
        );
        assert_eq!(scenario.settings.bounds, plain.settings.bounds);
        let mut faults = plain.faults;
        from_memory += u32::from(redis.durability == Durability::Memory);
        if scenario.may_be_in_memory(Keyspace::Redis) {
            faults.retain(|fault| !FaultClass::of(&fault.kind).loses_unsynced());
            assert_eq!(
                scenario.core.len() as u64,
                scenario.nodes,
                "any node can have lost data, so all are healed"
            );
        }
        assert_eq!(scenario.faults, faults);
    }
    let comes = |seed| {
        draw(seed, &DrawOptions { redis: Some(true), ..DrawOptions::with([]) }).new_members > 0
    };
    assert!((0..200).any(comes), "clusters with Redis data also have membership changes");
    assert_coverage!(levels.len() == 2);
    assert_distribution!((30..120).contains(&from_memory), "{from_memory}");
    assert_distribution!((20..150).contains(&right), "{right}");
    // A workload that only one type of keyspace supports determines that type.
    let of = |workload| {
        draw(1, &DrawOptions { workloads: [workload].into(), ..DrawOptions::with([]) })
            .redis
            .is_some()
    };
    assert_eq!([Workload::Queues, Workload::Locks].map(of), [true, false]);
}

#[test]
fn values_elements_and_leases_are_unique_and_conditions_use_earlier_values() {
    let of_each_keyspace =
        |scenario: Scenario| Keyspace::ALL.map(|keyspace| (scenario.clone(), keyspace));
    for (scenario, keyspace) in scenarios().flat_map(of_each_keyspace) {
        let mut values = BTreeSet::new();
        let mut elements = BTreeSet::new();
        let mut leases = BTreeSet::new();
        for operation in scenario
            .operations
            .iter()
            .filter(|operation| scenario.keyspace_of(operation.client) == keyspace)
        {
            let is_new = match &operation.call {
                ApiCall::Put { value, .. } | ApiCall::PutFor { value, .. } => {
                    *value > 0 && values.insert(*value)
                }
                ApiCall::CompareAndSet { from, to, .. } => {
                    (*from == 0 || values.contains(from)) && *to > 0 && values.insert(*to)
                }
                ApiCall::Transact { reads, appends } => {
                    let lists: BTreeSet<_> = appends.iter().map(|(list, _)| list).collect();
                    lists.len() == appends.len()
                        && reads.iter().collect::<BTreeSet<_>>().len() == reads.len()
                        && reads.len() + appends.len() > 0
                        && appends.iter().all(|(_, element)| elements.insert(*element))
                }
                ApiCall::Grant { lease, ttl_s } | ApiCall::Lock { lease, ttl_s, .. } => {
                    (1..=3).contains(ttl_s) && leases.insert(*lease)
                }
                ApiCall::Renew { lease } | ApiCall::Revoke { lease } => leases.contains(lease),
                ApiCall::Delete { key, end } => key < end,
                ApiCall::Compact { keep } => *keep <= 50,
                _ => true,
            };
            assert!(is_new, "{}: {operation:?}", scenario.note);
        }
    }
}

#[test]
fn removed_members_never_return_and_at_least_one_stays() {
    let mut changing = 0;
    let mut removals = 0;
    let mut lost_disks = 0;
    for (scenario, plain) in seeds(2_000).map(|seed| {
        let without = DrawOptions { new_members: Some(0), ..DrawOptions::with([]) };
        (draw(seed, &super::swarm()), draw(seed, &without))
    }) {
        if scenario.new_members == 0 {
            assert_eq!(scenario, plain);
            continue;
        }
        changing += 1;
        assert_eq!(scenario.validate(), Ok(()), "{}", scenario.note);
        let lost = scenario.faults.iter().filter(|fault| fault.kind.harms_disk()).count() as u64;
        assert!(
            lost <= 1 && scenario.core.len() as u64 + lost == scenario.hosts(),
            "{}",
            scenario.note
        );
        lost_disks += lost;
        let changes = |is_it: fn(&ApiCall) -> Option<u64>| -> BTreeSet<u64> {
            scenario.operations.iter().filter_map(|operation| is_it(&operation.call)).collect()
        };
        let added = changes(|call| match call {
            ApiCall::AddMember { member } | ApiCall::AddLearner { member } => Some(*member),
            _ => None,
        });
        let removed =
            changes(
                |call| {
                    if let ApiCall::RemoveMember { member } = call { Some(*member) } else { None }
                },
            );
        assert!(added.iter().all(|id| *id > scenario.nodes), "{}", scenario.note);
        assert!((1..=scenario.hosts()).any(|id| !removed.contains(&id)), "{}", scenario.note);
        removals += removed.len();
    }
    assert_distribution!((150..350).contains(&changing) && removals > 200, "{changing} {removals}");
    assert_distribution!((30..90).contains(&lost_disks), "{lost_disks}");
}

#[test]
fn most_members_are_replaced_at_once_during_faults() {
    let mut gathered = 0;
    let mut all = 0;
    let mut in_step = 0;
    let mut parted = 0;
    for seed in seeds(300) {
        let options =
            DrawOptions { new_members: Some(2), exchange: Some(true), ..DrawOptions::with([]) };
        let scenario = draw(seed, &DrawOptions { learners: Some(false), ..options.clone() });
        assert_eq!(scenario.validate(), Ok(()), "{}", scenario.note);
        let mut first: BTreeMap<u64, u64> = BTreeMap::new();
        for operation in &scenario.operations {
            if let Some(member) = operation.call.changed_member() {
                first.entry(member).or_insert(operation.at_us);
            }
        }
        let new_members = 2;
        let initial_members = first.len() as u64 - 2;
        assert!(
            first.contains_key(&scenario.hosts()) && initial_members >= scenario.nodes.div_ceil(2)
        );
        let begins_us = *first.values().min().unwrap();
        let ends_us = *first.values().max().unwrap();
        assert!(
            ends_us - begins_us <= 1_000 * (initial_members + new_members),
            "{}",
            scenario.note
        );
        let near = |fault: &&Fault| (begins_us..begins_us + 500_000).contains(&fault.at_us);
        gathered += scenario.faults.iter().filter(near).count();
        all += scenario.faults.len();
        for fault in &scenario.faults {
            in_step += usize::from(fault.kind.target() == Some(Target::ChangingLeader));
            parted += usize::from(matches!(
                fault.kind,
                FaultKind::Partition { shape: Shape::Halves, .. }
            ));
        }
        let others = |scenario: &Scenario| {
            let others = scenario
                .operations
                .iter()
                .filter(|operation| operation.call.changed_member().is_none());
            others.map(|operation| (operation.at_us, operation.call.clone())).collect::<Vec<_>>()
        };
        let one_by_one = draw(seed, &DrawOptions { exchange: Some(false), ..options });
        assert_eq!(others(&scenario), others(&one_by_one), "{}", scenario.note);
        assert_eq!(scenario.settings, one_by_one.settings, "{}", scenario.note);
    }
    assert_coverage!(
        gathered > all / 2 && in_step > all / 10 && parted > 50,
        "{all} {gathered} {in_step} {parted}"
    );
}

#[test]
fn some_new_members_start_as_learners() {
    let mut promoted = 0;
    let mut removed = 0;
    let mut left = 0;
    for seed in seeds(1_000) {
        let options = DrawOptions { new_members: Some(2), ..DrawOptions::with([]) };
        let scenario = draw(seed, &options);
        assert_eq!(scenario.validate(), Ok(()), "{}", scenario.note);
        let plain = draw(seed, &DrawOptions { learners: Some(false), ..options });
        let is_added =
            |call: &ApiCall| matches!(call, ApiCall::AddMember { .. } | ApiCall::AddLearner { .. });
        let count = |scenario: &Scenario, is_it: &dyn Fn(&ApiCall) -> bool| {
            scenario.operations.iter().filter(|operation| is_it(&operation.call)).count()
        };
        assert_eq!(count(&scenario, &is_added), count(&plain, &is_added), "{}", scenario.note);
        for member in scenario.nodes + 1..=scenario.hosts() {
            let has = |call: ApiCall| count(&scenario, &|other| *other == call) > 0;
            if !has(ApiCall::AddLearner { member }) {
                assert!(!has(ApiCall::Promote { member }), "{}", scenario.note);
                continue;
            }
            assert!(!has(ApiCall::AddMember { member }), "{}", scenario.note);
            match (has(ApiCall::Promote { member }), has(ApiCall::RemoveMember { member })) {
                (true, _) => promoted += 1,
                (false, true) => removed += 1,
                (false, false) => left += 1,
            }
        }
    }
    assert_coverage!(promoted > 200 && removed > 50 && left > 20, "{promoted} {removed} {left}");
}

#[test]
fn numbered_writes_leave_the_rest_of_a_seed_unchanged() {
    let mut numbering = 0;
    let mut with_few = 0;
    let mut all_of_them = 0;
    for seed in seeds(1_000) {
        let scenario = draw(seed, &super::swarm());
        let mut plain = draw(seed, &DrawOptions { numbered: Some(false), ..DrawOptions::with([]) });
        assert_eq!(
            (plain.numbered.len(), plain.settings.sessions_max),
            (0, 10_000),
            "{}",
            plain.note
        );
        numbering += u32::from(!scenario.numbered.is_empty());
        with_few += u32::from(scenario.settings.sessions_max < 10);
        let clients: BTreeSet<u64> =
            scenario.operations.iter().map(|operation| operation.client).collect();
        all_of_them += u32::from(!clients.is_empty() && clients.len() == scenario.numbered.len());
        assert!(
            scenario.numbered.iter().all(|client| clients.contains(client)),
            "{}",
            scenario.note
        );
        plain.numbered.clone_from(&scenario.numbered);
        plain.settings.sessions_max = scenario.settings.sessions_max;
        assert_eq!(scenario, plain);
    }
    assert_distribution!((200..400).contains(&numbering), "{numbering}");
    assert_coverage!(with_few > 50 && all_of_them > 50, "{with_few} {all_of_them}");
}
