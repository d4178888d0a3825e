//! Whole sets of replicas under faults, one seed each.
//!
//! Problem: the bugs that matter need a combination of crashes, late messages and wrong clocks.
//! Idea: a single-threaded simulation draws all of these from one seed. After each step, a recorder
//! that knows every update checks the invariants. Then all faults end, and all replicas must agree.
//!
//! A failing seed prints the command that runs it alone; with `LEADERLESS_TRACE=1` that prints
//! every step. With 20,000 seeds or more (`TEST_SCALE=34`), every coverage point must be reached.

#[cfg(feature = "injected-bugs")]
mod injected_bugs;
mod member;
mod moves;
mod options;
mod scenarios;
mod state;
mod world;

use options::{Action, Options};
use quorate_leaderless::COVERAGE_POINTS;
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::coverage_point::take_reached;
use quorate_types::{NodeId, Rng};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use world::{Counts, World};

const SEEDS: u64 = 600;
/// Number of seeds that reach every coverage point.
const SEEDS_FOR_FULL_COVERAGE: u64 = 20_000;

/// Prints the current seed if a check fails.
struct Reproduction(u64);

impl Drop for Reproduction {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "seed {0} failed; run it alone: TEST_SEED={0} cargo test -p quorate-leaderless --test all faults",
                self.0
            );
        }
    }
}

fn run(seed: u64) -> Counts {
    let _reproduction = Reproduction(seed);
    let mut rng = Rng::new(seed);
    let options = Options::draw(&mut rng);
    let actions = options.actions;
    let mut world = World::new(options, rng);
    if seed % 4 == 3 {
        world.hurried = world.options.nodes();
    }
    for _ in 0..actions {
        let action = world.options.clone().draw_action(&mut world.rng);
        act(&mut world, action);
    }
    world.heal();
    // Messages that were held back until now must not resurrect deleted data.
    for packet in std::mem::take(&mut world.held) {
        world.deliver(packet);
    }
    world.heal();
    world.counts
}

fn act(world: &mut World, action: Action) {
    let nodes = world.nodes();
    let pick = |rng: &mut Rng| nodes[rng.below(nodes.len() as u64) as usize];
    let node = pick(&mut world.rng);
    match action {
        Action::Write => {
            let key = world.rng.next_u64();
            let removes = world.rng.chance(1, 3);
            world.write(node, key, removes);
        }
        Action::Deliver | Action::Repeat | Action::DeliverLink if world.network.is_empty() => {}
        Action::Deliver => {
            let at = world.rng.below(world.network.len() as u64) as usize;
            let packet = world.network.remove(at);
            world.deliver(packet);
        }
        Action::Repeat => {
            let at = world.rng.below(world.network.len() as u64) as usize;
            let packet = world.network[at].clone();
            if world.rng.chance(1, 2) { &mut world.held } else { &mut world.network }.push(packet);
        }
        Action::DeliverLink => {
            let at = world.rng.below(world.network.len() as u64) as usize;
            let link = (world.network[at].from, world.network[at].to);
            let is_on_link = |packet: &world::Packet| (packet.from, packet.to) == link;
            let (now, later): (Vec<_>, Vec<_>) =
                std::mem::take(&mut world.network).into_iter().partition(is_on_link);
            world.network = later;
            now.into_iter().for_each(|packet| world.deliver(packet));
        }
        Action::Hold => {
            let late = world.network.extract_if(.., |_| world.rng.chance(1, 3));
            world.held.extend(late);
        }
        Action::Release => {
            let late = world.held.extract_if(.., |_| world.rng.chance(1, 2));
            world.network.extend(late);
        }
        Action::Sync => drop(world.sync(node)),
        Action::StoreRows => world.member(node).store(&quorate_types::VersionVector::new()),
        Action::WorkOnRows => drop(world.work_on_rows(node)),
        Action::Pass => {
            let time = Duration::from_millis(world.rng.between(1, 400));
            world.pass(time);
        }
        Action::Tick => world.tick(node),
        Action::Read => world.read(node),
        Action::Crash => {
            let under_way = world.member(node).unsynced() as u64;
            let survivors = world.rng.below(under_way + 1) as usize;
            world.restart(node, Some(survivors));
        }
        Action::Restart => world.restart(node, None),
        Action::Partition => {
            let other = pick(&mut world.rng);
            world.blocked.insert((node, other));
        }
        Action::Reconnect => world.blocked.clear(),
        Action::RunQuietly => run_quietly(world),
        Action::Move => {
            let target = draw_replicas(world, None);
            world.move_to(&target);
        }
        Action::Lose if world.may_lose(node) => {
            let target = draw_replicas(world, Some(node));
            world.lose(node, &target);
        }
        Action::Lose => {}
        Action::Copy => world.member(node).copy_disk(false),
        Action::Revert => world.revert(node),
        Action::Learn => {
            let all = world.options.nodes();
            let node = all[world.rng.below(all.len() as u64) as usize];
            let epoch = world.draw_epoch();
            world.learn(node, epoch);
        }
    }
}

/// The nodes that should store the data from now on. None of them is lost.
fn draw_replicas(world: &mut World, lost: Option<NodeId>) -> BTreeSet<NodeId> {
    let mut all = world.options.nodes();
    all.retain(|node| Some(*node) != lost && !world.is_lost(*node));
    let (least, most) = world.options.sizes;
    let size = (world.rng.between(least, most) as usize).min(all.len());
    let mut target = BTreeSet::new();
    while target.len() < size {
        target.insert(all[world.rng.below(all.len() as u64) as usize]);
    }
    target
}

/// Runs some replicas without faults. Some of them learn which nodes store the data now.
fn run_quietly(world: &mut World) {
    let one_in = world.rng.between(2, 5);
    let mut awake: BTreeSet<NodeId> = world.options.nodes().into_iter().collect();
    awake.retain(|_| !world.rng.chance(1, one_in));
    let learns = world.rng.below(3);
    for node in &awake {
        if world.rng.chance(learns, 2) {
            world.learn_newest(*node);
        }
    }
    let rounds = world.rng.between(1, 4) as usize;
    world.run_quietly(&awake, rounds);
    if world.rng.chance(1, 2) {
        world.network.retain(|packet| awake.contains(&packet.from) && awake.contains(&packet.to));
    }
}

#[test]
fn replicas_keep_causality_under_faults_and_converge_once_healed() {
    let Range { start, end } = seeds(SEEDS);
    let count = end - start;
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u64;
    let mut total = Counts::default();
    let mut reached = BTreeSet::new();
    std::thread::scope(|scope| {
        let shares: Vec<_> = (0..threads)
            .map(|first| scope.spawn(move || run_all(start + first, end, threads)))
            .collect();
        for share in shares {
            let (counts, points) = share.join().expect("every seed of the share holds");
            total.add(&counts);
            reached.extend(points);
        }
    });
    eprintln!("{count} seeds: {total:?}");
    // A simulation with too few faults, or one in which nothing works, would prove nothing.
    assert_coverage!(
        total.replicated > count && total.reads > count && total.crashes > count,
        "all of it happens"
    );
    assert_coverage!(total.forgotten > count / 2, "tombstones are forgotten");
    let missed: Vec<_> =
        COVERAGE_POINTS.iter().filter(|point| !reached.contains(point.0)).collect();
    assert!(count < SEEDS_FOR_FULL_COVERAGE || missed.is_empty(), "never met: {missed:?}");
}

/// Runs the seeds of one thread. Returns its counts, and the coverage points that it reached.
fn run_all(first: u64, end: u64, threads: u64) -> (Counts, Vec<&'static str>) {
    take_reached();
    let mut total = Counts::default();
    for seed in (first..end).step_by(threads as usize) {
        total.add(&run(seed));
    }
    (total, take_reached().into_keys().collect())
}
