//! What a threshold for φ changes, and what it leaves to SWIM.

use super::world::{Change, World};
use quorate_membership::failure_detector::MemberState::{Alive, Dead, Suspect};
use quorate_membership::failure_detector::{Detector, Input, MemberState, PhiThreshold};
use quorate_testkit::seeds;
use quorate_types::{NodeId, Time};
use std::time::Duration;

type Cluster = World<Detector>;

fn cluster(count: usize, loss_per_mille: u64, seed: u64, phi: Option<u32>) -> Cluster {
    let mut world = Cluster::new(count, loss_per_mille, seed);
    let Some(phi) = phi else { return world };
    let threshold = PhiThreshold::from_thousandths(phi * 1_000).expect("a valid threshold");
    for member in world.nodes.iter_mut().filter_map(|node| node.member.as_mut()) {
        member.step(Time(0), Input::SetPhiThreshold { threshold }, &mut Vec::new());
    }
    world
}

fn run(world: &mut Cluster, seconds: u64) {
    world.run(Duration::from_secs(seconds));
    world.nodes.iter().filter_map(|node| node.member.as_ref()).for_each(Detector::check_invariants);
}

fn changes_to(world: &Cluster, state: MemberState) -> Vec<Change> {
    world.changes.iter().filter(|change| change.state == state).copied().collect()
}

#[test]
fn a_member_that_is_cut_off_suspects_all_others_earlier() {
    let time_until_all_are_suspects = |seed, phi| {
        let mut world = cluster(7, 0, seed, phi);
        run(&mut world, 20);
        let cut_at = world.now;
        world.nodes[0].partition = 1;
        run(&mut world, 60);
        let mut suspicions = changes_to(&world, Suspect);
        suspicions.retain(|change| change.observer == 0);
        assert_eq!(suspicions.len(), 6, "each suspicion is reported once");
        suspicions[5].at.since(cut_at)
    };
    for seed in seeds(10) {
        let with_phi = time_until_all_are_suspects(seed, Some(2));
        let without = time_until_all_are_suspects(seed, None);
        assert!(with_phi < Duration::from_secs(10), "seed {seed}: {with_phi:?}");
        assert!(without > Duration::from_secs(15), "seed {seed}: {without:?}");
    }
}

#[test]
fn a_suspect_that_responds_is_alive_again_and_never_dead() {
    // Only the responses to indirect probes get around the broken link.
    for broken_link in [None, Some((1, 2))] {
        let mut world = cluster(5, 0, 1, Some(1));
        world.broken_link = broken_link;
        run(&mut world, 125);
        let mut suspicions = changes_to(&world, Suspect);
        suspicions.retain(|change| change.at < Time::from_millis(120_000));
        assert!(suspicions.len() > 10, "so low a threshold causes suspicions");
        let returns = changes_to(&world, Alive);
        for suspicion in suspicions {
            let ends_it = |change: &Change| {
                (change.observer, change.subject) == (suspicion.observer, suspicion.subject)
                    && (suspicion.at..suspicion.at + Duration::from_secs(5)).contains(&change.at)
            };
            assert!(returns.iter().any(ends_it), "{suspicion:?}");
        }
        assert_eq!(changes_to(&world, Dead), []);
    }
}

#[test]
fn the_threshold_changes_no_death_and_no_message() {
    let deaths_and_bytes = |seed, phi| {
        let mut world = cluster(7, 100, seed, phi);
        run(&mut world, 20);
        world.nodes[3].member = None;
        run(&mut world, 60);
        (changes_to(&world, Dead), world.nodes.iter().map(|node| node.sent_bytes).sum::<u64>())
    };
    for seed in seeds(10) {
        let with_phi = deaths_and_bytes(seed, Some(1));
        assert!(with_phi.0.len() >= 6, "seed {seed}: all others find the stopped member");
        assert_eq!(with_phi, deaths_and_bytes(seed, None), "seed {seed}");
    }
}

#[test]
fn a_paused_member_does_not_count_its_own_pause() {
    let mut world = cluster(3, 0, 1, Some(3));
    run(&mut world, 10);
    world.nodes[0].paused_until = world.now + Duration::from_secs(40);
    run(&mut world, 60);
    assert!(world.changes.iter().all(|change| change.observer != 0), "{:?}", world.changes);
}

#[test]
fn a_new_list_of_members_keeps_the_suspects_that_are_in_it() {
    let mut detector = Detector::new(NodeId(1), Time(0), 1);
    let threshold = PhiThreshold::from_thousandths(1_000).expect("a valid threshold");
    let members = |count| Input::SetMembers { members: (1..=count).map(NodeId).collect() };
    let mut out = Vec::new();
    detector.step(Time(0), Input::SetPhiThreshold { threshold }, &mut out);
    detector.step(Time(0), members(20), &mut out);
    let mut now = Time(0);
    while detector.phi_thousandths(now, NodeId(2)) <= 1_000 {
        now = detector.next_deadline();
        detector.step(now, Input::Tick, &mut out);
    }
    detector.step(now, members(19), &mut out);
    detector.check_invariants();
    assert!((2..=19).all(|id| detector.state(NodeId(id)) == Suspect));
    assert_eq!(detector.state(NodeId(20)), Alive);
}
