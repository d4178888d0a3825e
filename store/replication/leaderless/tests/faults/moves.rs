//! Scenarios in which data moves to other nodes, step by step.

use super::scenarios::{A, B, C, KEY, assert_forgotten, deliver, everybody, take, world};
use super::world::World;
use quorate_types::NodeId;
use std::collections::BTreeSet;

const D: NodeId = NodeId(4);
const E: NodeId = NodeId(5);

fn run(world: &mut World, nodes: &[NodeId], rounds: usize) {
    world.run_quietly(&nodes.iter().copied().collect(), rounds);
    world.network.clear();
}

/// These nodes learn which ones store the data now, and run without faults.
fn learn(world: &mut World, nodes: &[NodeId]) {
    nodes.iter().for_each(|node| world.learn_newest(*node));
    run(world, nodes, 5);
}

/// The data moves from A, B and C to these nodes. The new ones have copied it, and no node knows
/// yet that they are about to replace the old ones.
fn move_to(world: &mut World, nodes: [NodeId; 3]) {
    world.move_to(&BTreeSet::from(nodes));
    let all: BTreeSet<NodeId> = [A, B, C].into_iter().chain(nodes).collect();
    learn(world, &all.into_iter().collect::<Vec<_>>());
}

/// C leaves and comes back. An update from its first membership arrives late, and the tombstone
/// that superseded it is already deleted.
pub fn a_new_replica_takes_no_updates_before_rows() {
    let mut world = world(|config| config.max_recent_bytes = 0);
    world.write(A, KEY, false);
    let late = take(&mut world, A, C);
    world.network.clear();
    world.write(B, KEY, true);
    everybody(&mut world, 8);
    assert_forgotten(&world);
    move_to(&mut world, [A, B, D]);
    learn(&mut world, &[A, B, C, D]);
    learn(&mut world, &[A, B, C, D]);
    assert!(!world.nodes().contains(&C), "C has left");
    world.move_to(&BTreeSet::from([A, B, C]));
    world.learn_newest(C);
    deliver(&mut world, late);
    world.heal();
}

/// A does not know that it has left, and writes. The tombstone that supersedes this write is
/// already deleted.
pub fn a_node_that_has_left_is_ignored() {
    let mut world = world(|_| ());
    move_to(&mut world, [B, C, D]);
    learn(&mut world, &[A, B, C, D]);
    world.write(A, KEY, false);
    let late = take(&mut world, A, B);
    world.network.clear();
    learn(&mut world, &[B, C, D]);
    world.write(C, KEY, true);
    learn(&mut world, &[B, C, D]);
    assert!(
        [B, C, D].iter().all(|node| world.members[node].state.tombstones() == 0),
        "the tombstone is stable"
    );
    deliver(&mut world, late);
    world.heal();
}

/// B does not know yet that C has left, so it may still deliver what C has sent. The others keep
/// the tombstone for that.
pub fn a_tombstone_stays_until_all_know_the_replicas() {
    let mut world = world(|_| ());
    move_to(&mut world, [A, B, D]);
    world.write(C, KEY, false);
    let late = take(&mut world, C, B);
    world.network.clear();
    learn(&mut world, &[A, B, D]);
    world.write(A, KEY, true);
    run(&mut world, &[A, B, D], 2);
    learn(&mut world, &[A, D]);
    run(&mut world, &[A, B, D], 3);
    deliver(&mut world, late);
    world.heal();
}

/// D and E have arrived, because B had nothing that they lack. Now B may not help an old replica to
/// acknowledge a write.
pub fn a_later_epoch_does_not_count() {
    let mut world = world(|_| ());
    move_to(&mut world, [A, D, E]);
    learn(&mut world, &[A, B, D, E]);
    write_on_old_replicas(&mut world);
    read_on_new_replicas(&mut world);
}

/// The same, but B restarts after D and E have arrived.
pub fn an_epoch_is_known_after_a_restart() {
    let mut world = world(|_| ());
    move_to(&mut world, [A, D, E]);
    learn(&mut world, &[A, B, D, E]);
    world.restart(B, None);
    write_on_old_replicas(&mut world);
    read_on_new_replicas(&mut world);
}

/// D and E hear only A. B and C can still acknowledge a write, so D and E have not arrived.
pub fn one_old_replica_is_not_enough() {
    let mut world = world(|_| ());
    move_to(&mut world, [A, D, E]);
    learn(&mut world, &[A, D, E]);
    write_on_old_replicas(&mut world);
    read_on_new_replicas(&mut world);
}

fn write_on_old_replicas(world: &mut World) {
    world.write(C, KEY, false);
    run(world, &[B, C], 3);
}

fn read_on_new_replicas(world: &mut World) {
    learn(world, &[A, D, E]);
    world.read(D);
    run(world, &[A, D, E], 3);
    world.heal();
}

/// While data moves, a write of the new replicas must also be seen by a read of the old ones.
pub fn new_replicas_alone_are_not_enough() {
    let mut world = world(|_| ());
    move_to(&mut world, [A, D, E]);
    learn(&mut world, &[A, D, E]);
    world.write(A, KEY, false);
    run(&mut world, &[A, D, E], 3);
    world.read(C);
    run(&mut world, &[B, C], 3);
    world.heal();
}

/// C leaves, and only A knows it. B and C can still acknowledge a write. So the set may not shrink
/// yet, or D would miss that write.
pub fn a_smaller_set_needs_proof_too() {
    let mut world = world(|_| ());
    world.move_to(&BTreeSet::from([A, B]));
    learn(&mut world, &[A]);
    world.move_to(&BTreeSet::from([A, B, D]));
    learn(&mut world, &[A, D]);
    learn(&mut world, &[A, D]);
    write_on_old_replicas(&mut world);
    read_on_new_replicas(&mut world);
}

/// Every write needs two copies. D is to replace B, and does not run yet; then it copies the data,
/// and takes over.
pub fn no_write_waits_for_a_new_replica() {
    let mut world = world(|_| ());
    world.move_to(&BTreeSet::from([A, B]));
    learn(&mut world, &[A, B, C]);
    learn(&mut world, &[A, B, C]);
    world.move_to(&BTreeSet::from([A, D]));
    for awake in [&[A, B][..], &[A, B, D], &[A, B, D]] {
        awake.iter().for_each(|node| world.learn_newest(*node));
        for rounds in [3, 5] {
            let accepts = |node| world.members[node].core.accepts_writes(None);
            assert!([A, B].iter().all(accepts), "at {} with {awake:?}", world.now);
            let before = world.counts.replicated;
            world.write(A, KEY, false);
            run(&mut world, awake, rounds);
            assert!(world.counts.replicated > before, "at {} with {awake:?}", world.now);
        }
    }
    learn(&mut world, &[A, B, D]);
    assert_eq!(world.nodes(), [A, D], "B has left");
    world.heal();
}

/// Each read needs all three replicas, and C is lost for good. D still replaces it.
pub fn nobody_waits_for_a_lost_replica() {
    let mut world = world(|config| (config.write_quorum, config.read_quorum) = (1, 3));
    world.write(A, KEY, true);
    world.lose(C, &BTreeSet::from([A, B, D]));
    world.heal();
    assert_eq!(world.nodes(), [A, B, D]);
}

/// C is partitioned and does not know that it has left. All remaining replicas have the newest
/// update, so a session need not remember it. C must not serve that session.
pub fn a_session_is_not_served_by_a_node_that_has_left() {
    let mut world = world(|_| ());
    world.move_to(&BTreeSet::from([A, B]));
    learn(&mut world, &[A, B]);
    learn(&mut world, &[A, B]);
    world.write(A, KEY, false);
    run(&mut world, &[A, B], 5);
    let seen = world.members[&A].core.spreading_version();
    assert!(world.members[&B].core.covers(&seen), "B has the update");
    assert!(!world.members[&C].core.covers(&seen), "C lacks it");
    world.heal();
}
