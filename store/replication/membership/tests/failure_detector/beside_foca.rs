//! The same cluster, losses and slow members for our detector and for the library `foca`, which
//! implements SWIM without Lifeguard.
//!
//! `TEST_SCALE=20 cargo test --release -p quorate-membership beside_foca -- --ignored
//! --nocapture` prints the figures.

use super::world::{Change, Member, Outbox, World};
use foca::{
    AccumulatingRuntime, Config, Foca, Identity, NoCustomBroadcast, OwnedNotification,
    PeriodicParams, PostcardCodec, Timer,
};
use quorate_membership::failure_detector::{Detector, MemberState, PERIOD};
use quorate_testkit::scaled;
use quorate_types::{Bytes, NodeId, Time};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

const MEMBERS: usize = 50;

/// A member's address and how often it had to rejoin.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Peer {
    id: u64,
    generation: u32,
}

impl Identity for Peer {
    type Addr = u64;

    fn renew(&self) -> Option<Self> {
        Some(Peer { id: self.id, generation: self.generation + 1 })
    }

    fn addr(&self) -> u64 {
        self.id
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.generation > adversary.generation
    }
}

/// A [`Member`] with the same periods, timeouts and numbers of sends as ours.
struct FocaMember {
    foca: Foca<Peer, PostcardCodec, SmallRng, NoCustomBroadcast>,
    runtime: AccumulatingRuntime<Peer>,
    timers: BTreeMap<(Time, u64), Timer<Peer>>,
    timer_count: u64,
}

impl FocaMember {
    /// Moves foca's output to `out` and to the timers.
    fn drain(&mut self, now: Time, out: &mut Outbox) {
        while let Some((to, bytes)) = self.runtime.to_send() {
            out.sent.push((NodeId(to.id), bytes));
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timer_count += 1;
            self.timers.insert((now + after, self.timer_count), timer);
        }
        while let Some(notification) = self.runtime.to_notify() {
            match notification {
                OwnedNotification::MemberUp(peer) => {
                    out.changed.push((NodeId(peer.id), MemberState::Alive));
                }
                OwnedNotification::MemberDown(peer) => {
                    out.changed.push((NodeId(peer.id), MemberState::Dead));
                }
                _ => {}
            }
        }
    }
}

fn config(members: usize) -> Config {
    let log10 = (members as f64).log10();
    let mut config = Config::simple();
    config.probe_period = PERIOD;
    config.probe_rtt = Duration::from_millis(200);
    config.max_transmissions = NonZeroU8::MIN.saturating_add(4 * (log10 as u8 + 1) - 1);
    config.suspect_to_down_after = PERIOD.mul_f64(4.0 * log10.max(1.0));
    config.notify_down_members = true;
    config.periodic_announce_to_down_members =
        Some(PeriodicParams { frequency: PERIOD * 20, num_members: NonZeroUsize::MIN });
    config
}

impl Member for FocaMember {
    fn start(id: NodeId, members: &Arc<[NodeId]>, now: Time, seed: u64, out: &mut Outbox) -> Self {
        let peer = |id: &NodeId| Peer { id: id.0, generation: 0 };
        let foca = Foca::new(
            peer(&id),
            config(members.len()),
            SmallRng::seed_from_u64(seed),
            PostcardCodec,
        );
        let mut member = FocaMember {
            foca,
            runtime: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            timer_count: 0,
        };
        let others = members
            .iter()
            .filter(|other| **other != id)
            .map(|other| foca::Member::alive(peer(other)));
        member.foca.apply_many(others, false, &mut member.runtime).expect("all members are valid");
        member.drain(now, out);
        out.changed.clear();
        member
    }

    fn next_deadline(&self) -> Time {
        self.timers.keys().next().map_or(Time(u64::MAX), |(at, _)| *at)
    }

    fn tick(&mut self, now: Time, out: &mut Outbox) {
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            // An error says that a timer came too early or too late, and changes nothing.
            let _ = self.foca.handle_timer(entry.remove(), &mut self.runtime);
            self.drain(now, out);
        }
    }

    fn receive(&mut self, now: Time, _from: NodeId, bytes: Bytes, out: &mut Outbox) {
        // Messages of a member's former identity are errors, too.
        let _ = self.foca.handle_data(&bytes, &mut self.runtime);
        self.drain(now, out);
    }
}

#[derive(Default)]
struct Outcome {
    /// From the stop of a member until all others consider it dead.
    detection: Duration,
    /// How often one member declared a running, fast one dead or heard so.
    false_deaths: usize,
    sent_bytes: u64,
}

fn outcome<M: Member>(loss_per_mille: u64, slow: usize, seed: u64) -> Outcome {
    let mut world = World::<M>::new(MEMBERS, loss_per_mille, seed);
    world.nodes[..slow].iter_mut().for_each(|node| node.lag = Duration::from_millis(1_500));
    world.run(Duration::from_secs(60));
    let is_false = |change: &&Change| change.state == MemberState::Dead && change.subject >= slow;
    let false_deaths = world.changes.iter().filter(is_false).count();
    let sent_bytes = world.nodes.iter().map(|node| node.sent_bytes).sum();

    let last = MEMBERS - 1;
    let stopped_at = world.now;
    world.nodes[last].member = None;
    world.run(Duration::from_secs(60));
    let mut found = BTreeMap::new();
    for change in
        world.changes.iter().filter(|change| change.at > stopped_at && change.subject == last)
    {
        if change.state == MemberState::Dead {
            found.entry(change.observer).or_insert(change.at.since(stopped_at));
        }
    }
    let detection = found.values().max().copied().unwrap_or_default();
    Outcome { detection, false_deaths, sent_bytes }
}

fn sum<M: Member>(name: &str, seeds: u64, loss_per_mille: u64, slow: usize) -> usize {
    let outcomes: Vec<Outcome> =
        (0..seeds).map(|seed| outcome::<M>(loss_per_mille, slow, seed)).collect();
    let detection =
        outcomes.iter().map(|outcome| outcome.detection).sum::<Duration>() / seeds as u32;
    let false_deaths = outcomes.iter().map(|outcome| outcome.false_deaths).sum();
    let bytes = outcomes.iter().map(|outcome| outcome.sent_bytes).sum::<u64>()
        / (seeds * 60 * MEMBERS as u64);
    println!(
        "| {loss_per_mille} ‰ | {slow} | {name} | {detection:.1?} | {false_deaths} | {bytes} |"
    );
    false_deaths
}

#[test]
#[ignore = "slow"]
fn healthy_members_are_declared_dead_less_often_than_by_foca() {
    let seeds = scaled(1);
    println!("| loss | slow members | | detection | false deaths | bytes per member and second |");
    for (loss_per_mille, slow) in [(10, 0), (150, 0), (20, 5)] {
        let ours = sum::<Detector>("Quorate", seeds, loss_per_mille, slow);
        let theirs = sum::<FocaMember>("foca", seeds, loss_per_mille, slow);
        assert!(ours <= theirs, "{ours} false deaths, foca {theirs}");
    }
}
