//! Scripted scenarios that random schedules seldom reach. Each was found in a model of the protocol
//! with one rule left out.

use super::moves;
use super::options::Options;
use super::world::{Packet, World};
use quorate_leaderless::{Config, Durability};
use quorate_types::{NodeId, Rng};
use std::collections::BTreeSet;

pub const A: NodeId = NodeId(1);
pub const B: NodeId = NodeId(2);
pub const C: NodeId = NodeId(3);
pub const KEY: u64 = 0;

/// Three replicas on five nodes, without random faults. Each write is on two disks, and each read
/// queries two replicas.
pub fn world(change: fn(&mut Config)) -> World {
    let mut config = Config::new(A);
    config.read_quorum = 2;
    config.is_strict = true;
    change(&mut config);
    let mut world = World::new(Options::without_faults(config, 5), Rng::new(1));
    everybody(&mut world, 3);
    world
}

pub fn everybody(world: &mut World, rounds: usize) {
    world.run_quietly(&BTreeSet::from([A, B, C]), rounds);
}

/// Removes the messages from `from` to `to` from the network.
pub fn take(world: &mut World, from: NodeId, to: NodeId) -> Vec<Packet> {
    world.network.extract_if(.., |packet| (packet.from, packet.to) == (from, to)).collect()
}

pub fn deliver(world: &mut World, packets: Vec<Packet>) {
    packets.into_iter().for_each(|packet| world.deliver(packet));
}

/// All replicas have forgotten the tombstone of `KEY`.
pub fn assert_forgotten(world: &World) {
    assert!(
        world.members.values().all(|member| member.state.tombstones() == 0),
        "the tombstone is stable"
    );
}

/// B lacks `KEY` and requests rows from A.
fn request_rows(world: &mut World) -> Vec<Packet> {
    world.run_quietly(&BTreeSet::from([A, C]), 2);
    // A announces what it has.
    let announcements = take(world, A, B);
    deliver(world, announcements);
    world.tick(B);
    world.pass(world.options.config.retry_interval);
    world.tick(B);
    take(world, B, A)
}

/// B's request for rows arrives twice, and A writes in between. So B gets the first chunk of one
/// state and the last one of another.
pub fn chunks_of_two_states_are_not_merged() {
    let mut world = world(|config| config.max_recent_bytes = 0);
    world.write(A, KEY, false);
    take(&mut world, A, B);
    let request = request_rows(&mut world);
    deliver(&mut world, request.clone());
    assert!(world.work_on_rows(A), "B has requested rows");
    let first_chunk = take(&mut world, A, B);
    world.write(A, KEY, false);
    deliver(&mut world, request);
    world.work_on_rows(A);
    take(&mut world, A, B);
    deliver(&mut world, first_chunk);
    world.heal();
}

/// B's request arrives twice. A responds with an update first, and with rows when it has dropped
/// that update. The update arrives while B stores the rows.
pub fn a_second_response_does_not_count() {
    let mut world = world(|config| config.max_recent_bytes = 150);
    world.write(A, KEY, false);
    take(&mut world, A, B);
    let request = request_rows(&mut world);
    deliver(&mut world, request.clone());
    let late_update = take(&mut world, A, B);
    world.write(A, KEY, false);
    world.write(A, KEY, false);
    take(&mut world, A, B);
    deliver(&mut world, request);
    assert!(world.work_on_rows(A), "A has dropped the update");
    let rows = take(&mut world, A, B);
    deliver(&mut world, rows);
    deliver(&mut world, late_update);
    assert!(world.work_on_rows(B), "B stores rows");
    world.heal();
}

/// B requests rows from A, and receives the missing update directly in the meantime. The rows
/// arrive after all replicas have deleted the tombstones of later removals.
pub fn late_rows_bring_nothing_back() {
    let mut world = world(|config| config.max_recent_bytes = 0);
    world.write(A, KEY, false);
    let late_update = take(&mut world, A, B);
    let request = request_rows(&mut world);
    deliver(&mut world, request);
    assert!(world.work_on_rows(A), "B has requested rows");
    let late_rows = take(&mut world, A, B);
    deliver(&mut world, late_update);
    world.write(B, KEY, true);
    everybody(&mut world, 5);
    assert_forgotten(&world);
    deliver(&mut world, late_rows);
    world.heal();
}

/// The same while C writes all the time: B always lacks something, so its request stays open.
pub fn late_rows_bring_nothing_back_while_others_write() {
    let mut world = world(|config| config.max_recent_bytes = 0);
    world.write(A, KEY, false);
    let late_update = take(&mut world, A, B);
    world.write(C, KEY + 1, false);
    let mut late = take(&mut world, C, B);
    let request = request_rows(&mut world);
    deliver(&mut world, request);
    assert!(world.work_on_rows(A), "B has requested rows");
    let late_rows = take(&mut world, A, B);
    deliver(&mut world, late_update);
    world.write(B, KEY, true);
    for node in [A, C] {
        let update = take(&mut world, B, node);
        deliver(&mut world, update);
        while world.sync(node) {}
        let acknowledgment = take(&mut world, node, B);
        deliver(&mut world, acknowledgment);
    }
    for _ in 0..5 {
        world.write(C, KEY + 1, false);
        let next = take(&mut world, C, B);
        while world.sync(C) {}
        world.pass(world.options.config.announce_interval);
        for node in [A, C] {
            world.tick(node);
            let announcement = take(&mut world, node, B);
            deliver(&mut world, announcement);
        }
        deliver(&mut world, std::mem::replace(&mut late, next));
        while world.sync(B) {}
        world.tick(B);
    }
    assert_eq!(
        world.members[&B].state.tombstones(),
        0,
        "B always lacks something, but never the same"
    );
    deliver(&mut world, late_rows);
    world.work_on_rows(B);
    world.heal();
}

/// Nothing of another replica's state is visible before all of it is there.
pub fn half_of_the_rows_shows_nothing() {
    let mut world = world(|config| config.max_recent_bytes = 0);
    world.write(A, KEY, false);
    world.write(A, KEY + 1, false);
    take(&mut world, A, B);
    let before = world.members[&B].core.version().clone();
    let mut chunks = 0;
    while world.members[&B].core.version() == &before {
        assert!(world.members[&B].state.visible().is_empty(), "B shows a part of A's state");
        world.pass(world.options.config.retry_interval);
        [A, B].into_iter().for_each(|node| world.tick(node));
        for (from, to) in [(A, B), (B, A), (A, B)] {
            let packets = take(&mut world, from, to);
            deliver(&mut world, packets);
            world.sync(A);
            world.work_on_rows(A);
        }
        chunks += u32::from(world.work_on_rows(B));
    }
    assert!(chunks > 1, "the state comes in chunks");
    world.heal();
}

/// B forgets in a restart that A has a new incarnation, and takes a message of the earlier one.
pub fn an_incarnation_is_known_after_a_restart() {
    let mut world = world(|_| ());
    world.write(A, KEY, false);
    take(&mut world, A, C);
    let late = take(&mut world, A, B);
    world.restart(A, Some(0));
    world.write(C, KEY, true);
    everybody(&mut world, 5);
    assert_forgotten(&world);
    world.restart(B, None);
    take(&mut world, A, B);
    deliver(&mut world, late);
    everybody(&mut world, 5);
    world.heal();
}

/// C does not know yet that A has a new incarnation, so it may still deliver what the earlier one
/// has sent. The others keep the tombstone for that.
pub fn a_tombstone_stays_until_all_know_an_incarnation() {
    let mut world = world(|_| ());
    world.write(A, KEY, false);
    take(&mut world, A, B);
    let late = take(&mut world, A, C);
    world.restart(A, Some(0));
    world.run_quietly(&BTreeSet::from([A, B]), 2);
    world.network.clear();
    world.write(B, KEY, true);
    let update = take(&mut world, B, C);
    deliver(&mut world, update);
    world.sync(C);
    world.run_quietly(&BTreeSet::from([A, B]), 1);
    let acknowledgment = take(&mut world, C, B);
    deliver(&mut world, acknowledgment);
    world.run_quietly(&BTreeSet::from([A, B]), 2);
    world.network.clear();
    deliver(&mut world, late);
    world.heal();
}

/// A restarts while B's response to its read is in flight, and reads again.
pub fn a_response_from_before_a_restart_does_not_count() {
    let mut world = world(|_| ());
    world.read(A);
    let request = take(&mut world, A, B);
    deliver(&mut world, request);
    let late = take(&mut world, B, A);
    world.write(C, KEY, false);
    take(&mut world, C, A);
    world.run_quietly(&BTreeSet::from([B, C]), 2);
    // A has just started, so it does not consider the others unreachable yet.
    world.restart(A, Some(0));
    world.read(A);
    deliver(&mut world, late);
    world.heal();
}

/// C has a tombstone in memory only, and loses it. The others may not have forgotten it.
pub fn a_tombstone_in_memory_is_not_stable() {
    let mut world = world(|config| {
        config.durability = Durability::Memory;
        config.max_recent_bytes = 0;
    });
    world.write(B, KEY, false);
    everybody(&mut world, 5);
    world.write(A, KEY, true);
    let update = take(&mut world, A, C);
    deliver(&mut world, update);
    for _ in 0..5 {
        // C's disk is slow; all else works.
        world.run_quietly(&BTreeSet::from([A, B]), 1);
        world.tick(C);
        for node in [A, B] {
            let to = take(&mut world, node, C);
            let from = take(&mut world, C, node);
            deliver(&mut world, to);
            deliver(&mut world, from);
        }
    }
    world.restart(C, Some(0));
    world.heal();
}

/// A has a value and is away while the others remove it. They may not forget the tombstone.
pub fn a_tombstone_stays_for_a_replica_that_is_away() {
    let mut world = world(|config| config.max_recent_bytes = 0);
    world.write(B, KEY, false);
    everybody(&mut world, 3);
    world.write(B, KEY, true);
    world.run_quietly(&BTreeSet::from([B, C]), 5);
    world.network.clear();
    assert!(world.members[&B].state.tombstones() > 0, "B forgets what A may lack");
    world.heal();
}

/// A and C hear B, but B hears nobody. It takes no copies, so a write that does not need them is
/// done.
pub fn nobody_waits_for_a_deaf_replica() {
    let mut world = world(|config| (config.write_quorum, config.is_strict) = (3, false));
    world.blocked.extend([(A, B), (C, B)]);
    world.write(A, KEY, false);
    everybody(&mut world, 3);
    assert_eq!(world.counts.replicated, 1, "two copies are enough");
    assert_eq!(world.members[&A].core.reachable_replicas(), 2);
    world.heal();
    assert_eq!(world.members[&A].core.reachable_replicas(), 3);
}

/// C syncs half of what A writes, so it always responds and falls further behind. The core's
/// invariants say that no write waits longer than a second.
pub fn nobody_waits_for_a_slow_disk() {
    let mut world = world(|config| (config.write_quorum, config.is_strict) = (3, false));
    for _ in 0..10 {
        world.write(A, KEY, false);
        world.write(A, KEY, false);
        let updates = take(&mut world, A, C);
        deliver(&mut world, updates);
        world.sync(C);
        let acknowledgments = take(&mut world, C, A);
        deliver(&mut world, acknowledgments);
        world.run_quietly(&BTreeSet::from([A, B]), 1);
    }
    assert_eq!(world.members[&A].core.reachable_replicas(), 2);
    world.heal();
    assert_eq!(world.members[&A].core.reachable_replicas(), 3);
}

/// Hinted handoff: B is away while A takes a write, and A is away when B is back. C has kept the
/// update for B.
pub fn a_replica_that_was_away_needs_no_writer() {
    let mut world = world(|_| ());
    world.write(A, KEY, false);
    world.run_quietly(&BTreeSet::from([A, C]), 3);
    assert_eq!(world.counts.replicated, 1, "two copies are enough");
    world.network.clear();
    world.run_quietly(&BTreeSet::from([B, C]), 3);
    assert_eq!(world.members[&B].state.visible().len(), 1, "B has it from C");
    world.heal();
}

/// The disk of A is replaced by an old copy. A accepts a write before it meets the others, which
/// have removed `KEY` since the copy was made, and have deleted its tombstone.
pub fn an_old_copy_keeps_what_it_accepts() {
    for is_clean in [false, true] {
        let mut world = world(|config| config.is_strict = false);
        world.write(A, KEY, false);
        everybody(&mut world, 3);
        world.member(A).copy_disk(is_clean);
        world.write(A, KEY, true);
        everybody(&mut world, 5);
        assert_forgotten(&world);
        world.revert(A);
        world.run_quietly(&BTreeSet::from([A]), 3);
        world.write(A, KEY + 1, false);
        let written = world.members[&A].core.next_dot().sequence - 1;
        assert_eq!(written, 1, "a new incarnation has begun");
        world.heal();
        let visible = world.members[&B].state.visible();
        assert_eq!(visible.keys().collect::<Vec<_>>(), [&(KEY + 1)]);
    }
}

/// All scenarios, each with the property that it shows.
pub const ALL: [(&str, fn()); 25] = [
    ("a replica that was away needs no writer", a_replica_that_was_away_needs_no_writer),
    ("nobody waits for a slow disk", nobody_waits_for_a_slow_disk),
    ("nobody waits for a deaf replica", nobody_waits_for_a_deaf_replica),
    ("a second response does not count", a_second_response_does_not_count),
    ("chunks of two states are not merged", chunks_of_two_states_are_not_merged),
    (
        "a tombstone stays until all know an incarnation",
        a_tombstone_stays_until_all_know_an_incarnation,
    ),
    ("a tombstone stays for a replica that is away", a_tombstone_stays_for_a_replica_that_is_away),
    ("late rows bring nothing back", late_rows_bring_nothing_back),
    (
        "late rows bring nothing back while others write",
        late_rows_bring_nothing_back_while_others_write,
    ),
    ("half of the rows shows nothing", half_of_the_rows_shows_nothing),
    ("an incarnation is known after a restart", an_incarnation_is_known_after_a_restart),
    (
        "a response from before a restart does not count",
        a_response_from_before_a_restart_does_not_count,
    ),
    ("a tombstone in memory is not stable", a_tombstone_in_memory_is_not_stable),
    (
        "a new replica takes no updates before rows",
        moves::a_new_replica_takes_no_updates_before_rows,
    ),
    ("a node that has left is ignored", moves::a_node_that_has_left_is_ignored),
    (
        "a tombstone stays until all know the replicas",
        moves::a_tombstone_stays_until_all_know_the_replicas,
    ),
    ("a later epoch does not count", moves::a_later_epoch_does_not_count),
    ("an epoch is known after a restart", moves::an_epoch_is_known_after_a_restart),
    ("an old copy keeps what it accepts", an_old_copy_keeps_what_it_accepts),
    ("one old replica is not enough", moves::one_old_replica_is_not_enough),
    ("new replicas alone are not enough", moves::new_replicas_alone_are_not_enough),
    ("a smaller set needs proof too", moves::a_smaller_set_needs_proof_too),
    ("nobody waits for a lost replica", moves::nobody_waits_for_a_lost_replica),
    ("no write waits for a new replica", moves::no_write_waits_for_a_new_replica),
    (
        "a session is not served by a node that has left",
        moves::a_session_is_not_served_by_a_node_that_has_left,
    ),
];

#[test]
fn each_scenario_holds() {
    for (name, run) in ALL {
        eprintln!("{name}");
        run();
    }
}
