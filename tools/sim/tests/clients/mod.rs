//! Tests clients against a fake cluster: the results of calls, and what the checker finds in their
//! histories.

mod fake;

use fake::{Flaw, GOOD, Manners, NODES, World, by_one, scenario};
use quorate_kv::watch::WatchRequest;
use quorate_kv::{Command, Envelope};
use quorate_sim::Scenario;
use quorate_sim::client::{Clients, Guarantee, Histories, RequestKind};
use quorate_sim::judge::{Judged, judge};
use quorate_sim::scenario::{ApiCall, Operation};
use quorate_sim::trace::CallOutcome::{self, Done, Failed};
use quorate_testkit::{assert_coverage, assert_distribution, seeds};
use quorate_types::Rng;
use std::time::Duration;

fn run(operations: Vec<Operation>, manners: Manners, seed: u64) -> (World, Histories) {
    run_with(&scenario(operations), manners, seed)
}

fn run_numbered(operations: Vec<Operation>, manners: Manners, seed: u64) -> (World, Histories) {
    run_with(&Scenario { numbered: (1..=5).collect(), ..scenario(operations) }, manners, seed)
}

fn run_with(scenario: &Scenario, manners: Manners, seed: u64) -> (World, Histories) {
    let mut clients = Clients::new(scenario);
    let mut world = World::new(manners, seed);
    world.run(&mut clients);
    (world, clients.finish())
}

/// Random valid calls: values, elements and leases are unique.
fn random(seed: u64, count: u64, clients: u64) -> Vec<Operation> {
    let mut rng = Rng::new(seed);
    let mut at_us = 0;
    let mut operation = |n: u64| {
        at_us += rng.below(2000);
        let client = 1 + rng.below(clients);
        let node = 1 + rng.below(NODES);
        let key = rng.below(4);
        let unique = n + 1;
        let call = match rng.below(20) {
            0..=2 => ApiCall::Get { key },
            3..=5 => ApiCall::Put { key, value: unique },
            6 | 7 => {
                let from = if rng.chance(1, 3) { 0 } else { rng.below(unique) };
                ApiCall::CompareAndSet { key, from, to: unique }
            }
            8 | 9 => ApiCall::GetLocal { key: rng.below(2) },
            10..=12 => {
                let reads = (0..rng.below(3)).map(|n| n + rng.below(2)).collect();
                let appends = (0..rng.below(3)).map(|n| (rng.below(3), 10 * unique + n)).collect();
                ApiCall::Transact { reads, appends }
            }
            13 | 14 => ApiCall::Increment { counter: rng.below(2) },
            15 if rng.chance(1, 2) => ApiCall::Delete { key: 2, end: 3 + rng.below(2) },
            15 => ApiCall::Compact { keep: rng.below(10) },
            16 => ApiCall::Grant { lease: unique, ttl_s: 2 },
            17 => ApiCall::Lock { lock: rng.below(2), lease: unique, ttl_s: 2 },
            18 => ApiCall::Unlock { lock: rng.below(2) },
            _ if rng.chance(1, 2) => ApiCall::Watch { back: rng.below(5) },
            _ => ApiCall::WatchProgress,
        };
        Operation { at_us, client, node, call }
    };
    (0..count).map(&mut operation).collect()
}

fn transact(reads: &[u64], appends: &[(u64, u64)]) -> ApiCall {
    ApiCall::Transact { reads: reads.into(), appends: appends.into() }
}

#[test]
fn every_call_returns_its_result() {
    let lock = |lease| ApiCall::Lock { lock: 1, lease, ttl_s: 2 };
    let cas = |from, to| ApiCall::CompareAndSet { key: 1, from, to };
    let table: Vec<(ApiCall, CallOutcome, &str)> = vec![
        (ApiCall::Get { key: 1 }, Done, "done"),
        (cas(0, 4), Done, "done"),
        (cas(0, 5), Failed, "the register has another value"),
        (cas(4, 6), Done, "done"),
        (ApiCall::Get { key: 1 }, Done, "6"),
        (ApiCall::Put { key: 1, value: 7 }, Done, "done"),
        (ApiCall::GetLocal { key: 1 }, Done, "7"),
        (ApiCall::Delete { key: 1, end: 2 }, Done, "done"),
        (ApiCall::Get { key: 1 }, Done, "done"),
        (
            transact(&[1, 2], &[(1, 10), (1, 11)]),
            Done,
            "[[:r 1 []] [:r 2 []] [:append 1 10] [:append 1 11]]",
        ),
        (transact(&[1], &[(2, 12)]), Done, "[[:r 1 [10 11]] [:append 2 12]]"),
        (transact(&[2], &[]), Done, "[[:r 2 [12]]]"),
        (ApiCall::Increment { counter: 1 }, Done, "1"),
        (ApiCall::Increment { counter: 1 }, Done, "2"),
        (ApiCall::Grant { lease: 5, ttl_s: 2 }, Done, "done"),
        (ApiCall::Renew { lease: 5 }, Done, "done"),
        (ApiCall::Renew { lease: 6 }, Failed, "there is no such lease"),
        (ApiCall::Revoke { lease: 5 }, Done, "done"),
        (ApiCall::Revoke { lease: 5 }, Failed, "refused: LeaseNotFound"),
        (ApiCall::Unlock { lock: 1 }, Failed, "the client does not hold this lock"),
        (lock(20), Done, "12"),
        (lock(21), Failed, "the lock is taken"),
        (ApiCall::Unlock { lock: 1 }, Done, "done"),
        (lock(22), Done, "14"),
        (ApiCall::Revoke { lease: 22 }, Done, "done"),
        (ApiCall::Unlock { lock: 1 }, Failed, "the lock was lost"),
        (ApiCall::WatchProgress, Failed, "there is no watch stream"),
        (ApiCall::Watch { back: 3 }, Done, "done"),
        (ApiCall::WatchProgress, Done, "15"),
        (ApiCall::Compact { keep: 100 }, Failed, "there is nothing to compact"),
        (ApiCall::Compact { keep: 1 }, Done, "done"),
    ];
    let (world, histories) = run(by_one(table.iter().map(|(call, ..)| call.clone())), GOOD, 1);
    let ends = world.ends();
    assert_eq!(ends.len(), table.len());
    for ((operation, outcome, description), (call, wanted, wanted_description)) in
        ends.iter().zip(&table)
    {
        assert_eq!(
            (outcome, description.as_str()),
            (wanted, *wanted_description),
            "call {operation}, {call:?}"
        );
    }
    let guarantees: Vec<Guarantee> = histories.iter().map(|(guarantee, _)| *guarantee).collect();
    let all = [Guarantee::Registers, Guarantee::Lists, Guarantee::Counters, Guarantee::Locks];
    assert_eq!(guarantees, all, "there are no local reads of registers that are never deleted");
    assert_eq!(judge(&histories), Judged::default());
}

#[test]
fn concurrent_transactions_conflict() {
    let by = |client, call| Operation { at_us: 0, client, node: 1, call };
    let mut both = 0;
    for seed in seeds(20) {
        let operations = vec![by(1, transact(&[1], &[(1, 1)])), by(2, transact(&[1], &[(1, 2)]))];
        let (world, histories) = run(operations, GOOD, seed);
        let failed = world.ends().iter().filter(|(_, outcome, _)| *outcome == Failed).count();
        assert!(failed <= 1, "one of them succeeds");
        both += 1 - failed;
        assert_eq!(judge(&histories), Judged::default());
    }
    assert_distribution!((1..20).contains(&both), "some are concurrent, some are not: {both}");
}

#[test]
fn a_watch_resumes_at_another_node_without_gaps() {
    let mut calls = vec![ApiCall::Watch { back: 0 }];
    calls.extend((1..100).map(|value| ApiCall::Put { key: 1, value }));
    let mut operations = by_one(calls);
    for operation in &mut operations[1..] {
        operation.client = 2;
    }
    let (world, _) = run(operations, Manners { breaks_ms: 40, ..GOOD }, 3);
    let created = world.requests.iter().filter_map(|(_, node, request)| match request {
        RequestKind::Watch { request: WatchRequest::Create(spec), .. } => {
            Some((node.0, spec.start_revision))
        }
        _ => None,
    });
    let created: Vec<(u64, i64)> = created.collect();
    let nodes: Vec<u64> = created.iter().map(|(node, _)| *node).take(4).collect();
    assert_eq!(nodes, [1, 2, 3, 1]);
    assert!(created[1..].is_sorted_by_key(|(_, start)| *start) && created[1].1 > 1, "{created:?}");
    // Each value arrived once, on whichever stream.
    for value in 1..100 {
        let text = format!("value: b\"{value}\"");
        let times =
            world.heard.iter().map(|(_, heard)| heard.matches(&text).count()).sum::<usize>();
        assert_eq!(times, 1, "{value}");
    }
}

#[test]
fn timeouts_do_not_depend_on_other_operations() {
    let operations = random(5, 60, 4);
    let waits = |operations: &[Operation]| -> Vec<Duration> {
        let (world, _) = run(operations.to_vec(), GOOD, 5);
        let puts = world.requests.iter().filter_map(|(_, _, request)| match request {
            RequestKind::Write {
                timeout,
                envelope: Envelope { command: Command::Put(put), .. },
                ..
            } if put.key.starts_with(b"register") => Some((put.value.clone(), *timeout)),
            _ => None,
        });
        let mut puts: Vec<_> = puts.collect();
        puts.sort();
        puts.into_iter().map(|(_, timeout)| timeout).collect()
    };
    let puts: Vec<Operation> = operations
        .iter()
        .filter(|operation| matches!(operation.call, ApiCall::Put { .. }))
        .cloned()
        .collect();
    assert!(puts.len() > 3);
    assert_eq!(waits(&operations), waits(&puts));
}

#[test]
fn unknown_results_cause_no_false_alarms() {
    let mut unknown = 0;
    for seed in seeds(500) {
        let doubt = [0, 5, 30][seed as usize % 3];
        let manners = Manners { doubt, breaks_ms: 15 + seed % 50, ..GOOD };
        let (world, histories) = run(random(seed, 60, 5), manners, seed);
        unknown +=
            world.ends().iter().filter(|(_, outcome, _)| *outcome == CallOutcome::Unknown).count();
        assert_eq!(world.ends().len(), 60, "every call ends");
        assert_eq!(judge(&histories), Judged::default(), "seed {seed}");
    }
    assert_coverage!(unknown > 500, "{unknown}");
}

#[test]
fn clients_with_numbered_writes_learn_the_results() {
    let mut unknown = [0, 0];
    for seed in seeds(200) {
        let manners = Manners { doubt: 30, ..GOOD };
        for (numbered, count) in [false, true].into_iter().zip(&mut unknown) {
            let run = if numbered { run_numbered } else { run };
            let (world, histories) = run(random(seed, 60, 5), manners, seed);
            assert_eq!(world.ends().len(), 60, "every call ends");
            assert_eq!(judge(&histories), Judged::default(), "seed {seed}");
            *count += world
                .ends()
                .iter()
                .filter(|(_, outcome, _)| *outcome == CallOutcome::Unknown)
                .count();
        }
    }
    // The remaining ones: an error from a later attempt says nothing about earlier ones, and
    // watches have no numbers.
    assert_coverage!(unknown[0] > 500 && 10 * unknown[1] < unknown[0], "{unknown:?}");
}

#[test]
fn the_history_shows_writes_that_were_applied_twice() {
    let manners = Manners { flaw: Flaw::NumbersIgnored, doubt: 30, ..GOOD };
    let judged = |seed| judge(&run_numbered(random(seed, 100, 5), manners, seed).1).violation;
    assert!((0..10).filter_map(judged).count() >= 5);
}

/// Checks that at least 3 of 10 runs detect the bug, with a short explanation that starts with
/// `guarantee`.
fn found(flaw: Flaw, guarantee: &str) {
    let manners = Manners { flaw, doubt: 3, ..GOOD };
    let judged = |seed| judge(&run(random(seed, 100, 5), manners, seed).1).violation;
    let said: Vec<String> = (0..10).filter_map(judged).collect();
    let count = said.iter().filter(|said| said.starts_with(guarantee)).count();
    assert!(count >= 3, "{flaw:?} must be detected in 3 of 10 runs, not in {count}: {said:#?}");
    assert!(said.iter().all(|said| said.lines().count() < 40), "explanations are short: {said:#?}");
}

#[test]
fn bugs_of_a_cluster_are_detected() {
    found(Flaw::StaleReads, "the registers are not linearizable");
    found(Flaw::LostWrites, "the registers are not linearizable");
    found(Flaw::NoConditions, "");
    found(Flaw::Diverged, "the local reads of registers are not sequential");
    found(Flaw::RefusedIsDone, "");
}
