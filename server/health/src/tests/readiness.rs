//! When a node that has started is ready.

use super::World;
use crate::lagging_shards;

/// The shards that n3 waits for, after it has missed writes to a keyspace with Redis data.
fn lagging(level: &str, change: fn(&mut World)) -> usize {
    let mut world = World::new(3, &[&format!("cache level = '{level}', data = 'redis'")]);
    world.replica(3, 1).applied_index = 50;
    change(&mut world);
    let mut own = world.statuses.pop().unwrap();
    // Ids are not sent, so only this node has them.
    own.keyspaces[1].declaration.id.0 = 256;
    lagging_shards(&own, &world.statuses)
}

#[test]
fn a_node_does_not_wait_for_a_paused_replica() {
    assert_eq!(lagging("linearizable", |world| world.replica(3, 1).is_paused = true), 0);
}

#[test]
fn a_node_does_not_wait_for_updates_that_only_paused_replicas_have() {
    assert_eq!(lagging("causal", |world| world.replica(1, 1).is_paused = true), 1);

    let only_paused = |world: &mut World| {
        world.replica(1, 1).is_paused = true;
        world.replica(2, 1).commit_index = 50;
    };
    assert_eq!(lagging("causal", only_paused), 0);
}

#[test]
fn a_node_waits_for_each_shard_that_works_elsewhere() {
    for level in ["linearizable", "causal"] {
        assert_eq!(lagging(level, |_| {}), 1);
        assert_eq!(
            lagging(level, |world| world.node(3).uptime_ms = 900),
            2,
            "the statuses may be from before its start"
        );
        assert_eq!(lagging(level, |world| world.replica(3, 1).applied_index = 100), 0);
        assert_eq!(lagging(level, |world| world.node(3).keyspaces[1].shards[0].leader = None), 1);
        assert_eq!(
            lagging(level, |world| drop(world.statuses.drain(..2))),
            2,
            "a missing status proves nothing"
        );
    }
}

#[test]
fn a_node_does_not_wait_for_a_shard_that_is_down_everywhere() {
    let without_leader = |world: &mut World| {
        world.shards(1, 0).for_each(|shard| shard.leader = None);
        world.replica(1, 1).role = "follower".to_owned();
    };
    assert_eq!(lagging("linearizable", without_leader), 0);
}
