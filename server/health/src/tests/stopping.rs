//! When a node may stop.

use super::{PLAYERS, World};
use crate::status::ReplicaDamage;
use crate::{StopObstacle, stop_obstacle};

#[test]
fn a_node_may_stop_if_the_other_replicas_have_caught_up() {
    let faults: [fn(&mut World); 7] = [
        |world| world.kill(2, 9),
        |world| world.stop(2, 1),
        // Nobody misses it yet.
        |world| world.statuses.retain(|status| status.name != "n2"),
        |world| world.node(2).node_id = "a new disk".to_owned(),
        |world| world.replica(2, 0).applied_index = 5,
        |world| world.replica(2, 0).damage = Some(ReplicaDamage::Tables),
        |world| world.node(2).disk.syncing_ms = 2_500,
    ];
    assert_eq!(stop_obstacle(&World::new(3, &[]).statuses, "n3"), None);

    let waits = Some(StopObstacle::Temporary("The keyspace default waits for n2.".to_owned()));
    for (number, fault) in faults.into_iter().enumerate() {
        let mut world = World::new(3, &[]);
        fault(&mut world);
        assert_eq!(stop_obstacle(&world.statuses, "n3"), waits, "case {number}");
        assert_eq!(stop_obstacle(&world.statuses, "n2"), None, "case {number}");
    }
}

#[test]
fn a_node_that_flaps_does_not_count_while_it_responds() {
    let mut world = World::new(3, &[]);
    for (observer, observed) in [(1, 2), (3, 2), (2, 1), (2, 3)] {
        world.node(observer).members[observed - 1].suspicions = 3;
    }

    let text =
        "The keyspace default waits for n2. n2 has been unreachable repeatedly in the last minute.";
    let waits = Some(StopObstacle::Temporary(text.to_owned()));
    assert_eq!(stop_obstacle(&world.statuses, "n3"), waits);
    assert_eq!(stop_obstacle(&world.statuses, "n2"), None, "only n2 suspects the others");
}

#[test]
fn each_shard_of_the_node_counts() {
    let mut world = World::new(5, &[PLAYERS]);
    world.replica(2, 1).applied_index = 5;
    let waits = Some(StopObstacle::Temporary("Shard 0 of players waits for n2.".to_owned()));
    assert_eq!(stop_obstacle(&world.statuses, "n3"), waits);
    assert_eq!(stop_obstacle(&world.statuses, "n4"), None, "it has no replica of that shard");
}

#[test]
fn waiting_helps_neither_a_small_cluster_nor_a_wrong_name() {
    for (nodes, name) in [(1, "n1"), (2, "n1"), (3, "n9")] {
        let obstacle = stop_obstacle(&World::new(nodes, &[]).statuses, name);
        assert!(matches!(obstacle, Some(StopObstacle::Permanent(_))), "{obstacle:?}");
    }
}
