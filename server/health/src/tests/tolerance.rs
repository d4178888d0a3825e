//! What keyspaces can lose, and their sizes.

use super::{PLAYERS, World, name};

const CAUSAL: &str = "carts level = 'causal', data = 'redis'";
const EVENTUAL: &str = "visits level = 'eventual', data = 'redis', replicas = 3, shards = 6";

#[test]
fn a_keyspace_can_lose_what_its_weakest_shard_can() {
    // For default, players, carts and visits.
    let check = |fault: fn(&mut World), expect: [Option<u32>; 4]| {
        let mut world = World::new(5, &[PLAYERS, CAUSAL, EVENTUAL]);
        fault(&mut world);
        let health = world.health();
        let of = |name| {
            health.keyspaces.iter().find(|keyspace| keyspace.name == name).unwrap().tolerance.nodes
        };
        assert_eq!(["default", "players", "carts", "visits"].map(of), expect);
    };
    check(|_| {}, [Some(2), Some(1), Some(2), Some(1)]);
    check(|world| world.stop(5, 9), [Some(1), Some(0), Some(1), Some(0)]);
    check(
        |world| [4, 5].into_iter().for_each(|node| world.kill(node, 9)),
        [Some(0), None, Some(0), None],
    );
    check(|world| world.replica(2, 1).applied_index = 5, [Some(2), Some(0), Some(2), Some(1)]);
    check(|world| world.replica(2, 3).applied_index = 5, [Some(2), Some(1), Some(2), Some(0)]);
    let learners = |world: &mut World| {
        world.shards(0, 0).for_each(|shard| shard.learners = shard.voters.split_off(3));
    };
    check(learners, [Some(1); 4]);
    let joint = |world: &mut World| {
        world.shards(0, 0).for_each(|shard| shard.outgoing_voters = vec![name(1), name(2)]);
    };
    check(joint, [Some(0); 4]);
}

#[test]
fn no_keyspace_can_lose_more_than_default() {
    let check = |killed: &[usize], expect: &str| {
        let mut world =
            World::new(7, &["shop level = 'linearizable', data = 'redis', replicas = 7"]);
        world.shards(0, 0).for_each(|shard| shard.learners = shard.voters.split_off(5));
        world.set_regions(&["us", "us", "eu", "eu", "eu", "ap", "ap"]);
        killed.iter().for_each(|node| world.kill(*node, 9));
        assert_eq!(world.health().keyspaces[1].tolerance.summary, expect);
    };
    check(
        &[],
        "It can lose 2 more nodes, because it needs `default`. Of the regions, it can lose only \
         one of ap and us.",
    );
    check(&[3, 4, 5], "It works, but `default` has lost more than it tolerates.");
}

#[test]
fn shards_without_a_quorum_are_named_after_their_cause() {
    let mut world = World::new(5, &[PLAYERS, EVENTUAL]);
    [4, 5].into_iter().for_each(|node| world.kill(node, 9));
    let expect = "critical node-down; critical no-leader players; critical too-few-replicas visits";
    assert_eq!(world.findings(), expect);
    let health = world.health();
    assert_eq!(health.findings[0].effects[0].subject.shards, [85, 128]);
    assert_eq!(health.keyspaces[0].summary, "No recent requests.");
    assert_eq!(health.keyspaces[1].summary, "Reads and writes fail for the keys in some shards.");
}

#[test]
fn regions_count_with_the_members_that_are_up() {
    let check = |regions: &[&str], dead: Option<usize>, expect: &str, findings: &str| {
        let mut world = World::new(5, &[]);
        world.set_regions(regions);
        dead.into_iter().for_each(|node| world.kill(node, 9));
        assert_eq!(
            (&*world.health().keyspaces[0].tolerance.summary, &*world.findings()),
            (expect, findings)
        );
    };
    let spread = ["eu", "eu", "us", "us", "ap"];
    check(&spread, None, "It can lose 2 more nodes. It can lose any one region.", "");
    check(
        &spread,
        Some(5),
        "It can lose 1 more node. It cannot lose a region.",
        "warning node-down n5",
    );
    let not_both = "It can lose 1 more node. Of the regions, it can lose only one of ap and us.";
    check(&["eu", "eu", "us", "ap", "ap"], Some(5), not_both, "warning node-down n5");
    let not_eu = "It can lose 2 more nodes. Of the regions, it can lose only ap and us.";
    check(
        &["eu", "eu", "eu", "us", "ap"],
        None,
        not_eu,
        "warning region-holds-majority default eu",
    );
    check(&["eu"; 5], None, "It can lose 2 more nodes.", "");
}

#[test]
fn keys_count_once_and_lag_compares_only_replicas_of_a_shard() {
    let mut world = World::new(5, &[PLAYERS]);
    for replica in world.shards(1, 0).filter_map(|shard| shard.replica.as_mut()) {
        replica.applied_index = 9_000;
        replica.earlier_index = 8_000;
    }
    let health = world.health();
    assert_eq!((health.keyspaces[1].keys, health.keyspaces[1].len_bytes), (60, 6_000));
    assert!(health.nodes.iter().all(|node| node.lag == Some(0)), "{:?}", health.nodes);
}

#[test]
fn reads_count_if_they_need_more_replicas_than_writes() {
    let mut world = World::new(5, &[EVENTUAL]);
    for declaration in world.statuses.iter_mut().map(|status| &mut status.keyspaces[1].declaration)
    {
        declaration.writes = Some(1);
        declaration.reads = Some(3);
    }
    assert_eq!(world.health().keyspaces[1].tolerance.nodes, Some(0));
    world.kill(5, 9);
    assert_eq!(world.findings(), "critical node-down n5; critical too-few-replicas visits");
    assert_eq!(
        world.health().keyspaces[1].summary,
        "Reads or writes fail for the keys in some shards."
    );
}
