//! While requests fail, health is never fine.

use super::findings::worlds;
use super::{PLAYERS, World};
use crate::Severity;
use crate::status::RefusalCause::{self, Disk, NoLeader, Timeout};
use quorate_types::Rng;

#[test]
fn refusals_give_a_finding_above_a_note_whatever_else_is_wrong() {
    let mut rng = Rng::new(59);
    for (world, case) in worlds().filter(|(world, _)| !world.statuses.is_empty()) {
        for cause in RefusalCause::ALL.into_iter().filter(|cause| !cause.is_of_client()) {
            let mut world = world.clone();
            let mut any = |count: usize| rng.next_u64() as usize % count;
            let at = any(world.statuses.len());
            let node = world.statuses[at].name[1..].parse().unwrap();
            let keyspace = any(world.statuses[at].keyspaces.len());
            let seconds = 4 + any(7) as u64;
            world.refuse(node, keyspace, cause, seconds + any(3) as u64, seconds);
            let severity = world.health().severity;
            // A client that exceeds its own quota must not be able to page the operators.
            let least = if matches!(
                cause,
                RefusalCause::Quota | RefusalCause::TrafficQuota | RefusalCause::ReadOnly
            ) {
                Severity::Warning
            } else {
                Severity::Critical
            };
            assert!(severity >= Some(least), "{cause:?} on n{node}, with {case:?}");
        }
    }
}

#[test]
fn only_a_short_interruption_with_a_known_reason_is_a_note() {
    let check = |event: fn(&mut World), cause, (requests, seconds), expect: &str| {
        let mut world = World::new(3, &[PLAYERS]);
        event(&mut world);
        world.refuse(1, 0, cause, requests, seconds);
        assert_eq!(world.findings(), expect);
    };
    let election = |world: &mut World| world.shards(0, 0).for_each(|shard| shard.leader_for_s = 2);
    let restart = |world: &mut World| world.node(2).uptime_ms = 4_000;
    check(|_| {}, Timeout, (1, 1), "warning requests-fail n1 default");
    check(election, Timeout, (1, 1), "note requests-fail n1 default");
    check(election, Timeout, (50, 1), "warning requests-fail n1 default");
    check(restart, NoLeader, (50, 2), "note requests-fail n1 default");
    check(restart, NoLeader, (50, 4), "critical requests-fail n1 default");
    check(restart, Disk, (1, 1), "warning requests-fail n1 default");
    check(|world| world.kill(3, 6), Timeout, (50, 1), "warning node-down n3");
    check(
        |world| world.kill(3, 60),
        Timeout,
        (50, 1),
        "warning node-down n3; warning requests-fail n1 default",
    );
    check(|world| world.node(2).disk.free_bytes = Some(0), Disk, (50, 9), "critical disk-full n2");
    check(
        |world| world.node(1).disk.free_bytes = Some(0),
        NoLeader,
        (50, 9),
        "critical disk-full n1",
    );
}
