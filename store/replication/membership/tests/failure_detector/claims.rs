//! The guarantees of the failure detector, on a cluster in virtual time.

use super::world::{Change, World};
use quorate_membership::failure_detector::{Detector, MemberState, PERIOD};
use quorate_testkit::seeds;
use std::time::Duration;

type Cluster = World<Detector>;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn running(world: &Cluster) -> impl Iterator<Item = (usize, &Detector)> {
    world.nodes.iter().enumerate().filter_map(|(at, node)| Some((at, node.member.as_ref()?)))
}

/// Whether every running node considers the stopped ones dead and all others alive.
fn is_accurate(world: &Cluster) -> bool {
    running(world).all(|(at, observer)| {
        observer.check_invariants();
        let mut others = world.nodes.iter().enumerate().filter(|(other, _)| *other != at);
        others.all(|(_, node)| {
            let truth = if node.member.is_some() { MemberState::Alive } else { MemberState::Dead };
            observer.state(node.id) == truth
        })
    })
}

/// How long it takes until [`is_accurate`], in steps of a second.
fn time_until_accurate(world: &mut Cluster, limit: Duration) -> Duration {
    let start = world.now;
    while !is_accurate(world) {
        let waited = world.now.since(start);
        assert!(waited < limit, "no agreement after {waited:?}");
        world.run(seconds(1));
    }
    world.now.since(start)
}

fn wrong_verdicts(world: &Cluster, state: MemberState) -> usize {
    let is_wrong =
        |change: &&Change| change.state == state && world.nodes[change.subject].member.is_some();
    world.changes.iter().filter(is_wrong).count()
}

#[test]
fn every_stopped_member_is_found_by_all() {
    for (count, limit) in [(2, 10), (3, 10), (5, 15), (20, 20), (100, 25)] {
        for seed in seeds(5) {
            let mut world = Cluster::new(count, 50, seed);
            world.run(seconds(5));
            world.nodes[seed as usize % count].member = None;
            time_until_accurate(&mut world, seconds(limit));
        }
    }
}

#[test]
fn members_that_stop_together_are_found() {
    let mut world = Cluster::new(50, 50, 1);
    world.run(seconds(5));
    world.nodes[..20].iter_mut().for_each(|node| node.member = None);
    time_until_accurate(&mut world, seconds(60));
}

#[test]
fn suspicions_of_healthy_members_are_refuted() {
    for seed in seeds(3) {
        let mut world = Cluster::new(30, 150, seed);
        world.run(seconds(60));
        assert!(
            wrong_verdicts(&world, MemberState::Suspect) > 100,
            "so many lost messages cause suspicions"
        );
        assert_eq!(wrong_verdicts(&world, MemberState::Dead), 0);
        world.loss_per_mille = 0;
        time_until_accurate(&mut world, seconds(30));
    }
}

#[test]
fn a_broken_link_is_not_a_dead_member() {
    let mut world = Cluster::new(10, 0, 1);
    world.broken_link = Some((2, 5));
    world.run(seconds(60));
    assert_eq!(world.changes, []);
}

#[test]
fn both_sides_of_a_partition_return() {
    let mut world = Cluster::new(20, 20, 1);
    world.run(seconds(5));
    world.nodes[..7].iter_mut().for_each(|node| node.partition = 1);
    world.run(seconds(60));
    for (at, observer) in running(&world) {
        let other_side = if at < 7 { &world.nodes[7..] } else { &world.nodes[..7] };
        assert!(other_side.iter().all(|node| observer.state(node.id) == MemberState::Dead));
    }
    world.nodes.iter_mut().for_each(|node| node.partition = 0);
    time_until_accurate(&mut world, seconds(30));
}

#[test]
fn a_restarted_member_returns_without_any_memory() {
    let mut world = Cluster::new(10, 20, 1);
    for _ in 0..3 {
        world.nodes[4].member = None;
        time_until_accurate(&mut world, seconds(20));
        world.start(4);
        time_until_accurate(&mut world, seconds(20));
    }
}

#[test]
fn a_paused_member_accuses_nobody_when_it_resumes() {
    let mut world = Cluster::new(20, 0, 1);
    world.run(seconds(5));
    world.nodes[3].paused_until = world.now + seconds(40);
    world.run(seconds(39));
    assert!(
        running(&world)
            .all(|(at, node)| at == 3 || node.state(world.nodes[3].id) == MemberState::Dead)
    );
    world.run(seconds(2));
    time_until_accurate(&mut world, seconds(20));
    assert!(world.changes.iter().all(|change| change.observer != 3));
}

#[test]
fn a_slow_member_blames_itself() {
    let mut world = Cluster::new(30, 0, 1);
    world.nodes[3].lag = Duration::from_millis(1_500);
    world.run(seconds(10));
    for _ in 0..60 {
        world.run(seconds(1));
        let blames_itself =
            |(at, member): (usize, &Detector)| (member.local_health() >= 3) == (at == 3);
        assert!(running(&world).all(blames_itself));
    }
    let is_accusation = |change: &&Change| change.observer == 3 && change.is_first_hand;
    let accusations = world.changes.iter().filter(is_accusation).count();
    assert!(
        accusations <= 5,
        "{accusations} accusations, though no response comes within a healthy member's period"
    );
    assert!(
        world.changes.iter().all(|change| change.subject == 3 || change.state != MemberState::Dead)
    );
}

#[test]
fn the_cost_per_member_does_not_depend_on_their_number() {
    for count in [5, 50, 500] {
        let mut world = Cluster::new(count, 0, 1);
        world.run(PERIOD * 40);
        let messages: u64 = world.nodes.iter().map(|node| node.sent_messages).sum();
        let bytes: u64 = world.nodes.iter().map(|node| node.sent_bytes).sum();
        let periods = 40 * count as u64;
        // One `Ping` and one `Ack`.
        assert!(
            (periods * 19 / 10..=periods * 2).contains(&messages),
            "{count} members: {messages} messages"
        );
        assert!(bytes <= messages * 7, "{count} members: {bytes} bytes");
    }
}

#[test]
fn one_seed_gives_one_history() {
    let changes = |seed| {
        let mut world = Cluster::new(20, 300, seed);
        world.run(seconds(30));
        world.changes
    };
    assert_eq!(changes(1), changes(1));
    assert_ne!(changes(1), changes(2));
}
