//! The network between nodes. Links can be blocked, clogged, slow or lossy.
//!
//! Several faults can affect the same link, so each link counts them. It works again when the last
//! one ends.

use crate::scenario::{Link, NetworkSettings};
use crate::world::environment::timing_seed::{TimingSeed, Topic};
use std::collections::BTreeMap;

/// What happens to a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The message is lost, for this reason.
    Lost(&'static str),
    /// A copy of the message arrives after each of these delays, in ns.
    Arrives(Vec<u64>),
}

/// How much worse than usual the network is.
#[derive(Clone, Copy, Debug)]
pub struct Degraded {
    /// Lost messages per thousand.
    pub loss_per_mille: u64,
    /// Duplicated messages per thousand.
    pub duplicate_per_mille: u64,
    /// Maximum extra delay.
    pub slow_us: u64,
}

/// The network. `E` is what arrives.
pub struct Network<E> {
    settings: NetworkSettings,
    timing_seed: TimingSeed,
    blocked: BTreeMap<Link, u64>,
    clogs: BTreeMap<Link, u64>,
    degraded: BTreeMap<usize, Degraded>,
    sent: BTreeMap<Link, u64>,
    /// Messages on clogged links, oldest first.
    held: Vec<(Link, E)>,
}

impl<E> Network<E> {
    /// A network without faults.
    #[must_use]
    pub fn new(settings: NetworkSettings, timing_seed: TimingSeed) -> Self {
        Network {
            settings,
            timing_seed,
            blocked: BTreeMap::new(),
            clogs: BTreeMap::new(),
            degraded: BTreeMap::new(),
            sent: BTreeMap::new(),
            held: Vec::new(),
        }
    }

    /// Starts a fault that blocks these links.
    pub fn partition(&mut self, links: &[Link]) {
        links.iter().for_each(|link| *self.blocked.entry(*link).or_default() += 1);
    }

    /// Ends a fault that blocks these links.
    pub fn reconnect(&mut self, links: &[Link]) {
        links.iter().for_each(|link| release(&mut self.blocked, *link));
    }

    /// Starts a fault that clogs these links.
    pub fn clog(&mut self, links: &[Link]) {
        links.iter().for_each(|link| *self.clogs.entry(*link).or_default() += 1);
    }

    /// Ends a fault that clogs these links.
    pub fn unclog(&mut self, links: &[Link]) {
        links.iter().for_each(|link| release(&mut self.clogs, *link));
    }

    /// Keeps a message if its link is clogged, or else returns it.
    pub fn hold(&mut self, link: Link, message: E) -> Option<E> {
        if !self.clogs.contains_key(&link) {
            return Some(message);
        }
        self.held.push((link, message));
        None
    }

    /// Removes the messages whose links are no longer clogged, with the delay of each one in ns.
    pub fn release(&mut self) -> Vec<(u64, E)> {
        let held = (0..).zip(std::mem::take(&mut self.held));
        held.filter_map(|(at, (link, message))| Some((at, self.hold(link, message)?))).collect()
    }

    #[must_use]
    pub fn is_blocked(&self, link: Link) -> bool {
        self.blocked.contains_key(&link)
    }

    #[must_use]
    pub fn is_partitioned(&self) -> bool {
        !self.blocked.is_empty()
    }

    pub fn degrade(&mut self, fault: usize, by: Degraded) {
        self.degraded.insert(fault, by);
    }

    pub fn restore(&mut self, fault: usize) {
        self.degraded.remove(&fault);
    }

    /// Ends all faults between the nodes of `core`, and blocks all links between them and the other
    /// nodes. Otherwise a leader that reaches only some of the core could block the others forever,
    /// which Raft permits.
    pub fn heal(&mut self, core: &[u64], all: &[u64]) {
        let is_outside = |link: &Link| !core.contains(&link.0) && !core.contains(&link.1);
        self.blocked.retain(|link, _| is_outside(link));
        self.clogs.retain(|link, _| is_outside(link));
        self.degraded.clear();
        for from in all {
            for to in all.iter().filter(|to| core.contains(to) != core.contains(from)) {
                self.blocked.insert((*from, *to), 1);
            }
        }
        self.settings.loss_per_mille = 0;
        self.settings.duplicate_per_mille = 0;
        self.settings.tail_per_mille = 0;
    }

    /// What happens to the next message on this link.
    pub fn fate(&mut self, link: Link) -> Fate {
        let count = self.sent.entry(link).or_default();
        *count += 1;
        if self.blocked.contains_key(&link) {
            return Fate::Lost("partition");
        }
        let mut rng = self.timing_seed.of(Topic::Message, link.0 << 8 | link.1, *count);
        let worse = self.degraded.values();
        let loss: u64 =
            self.settings.loss_per_mille + worse.clone().map(|by| by.loss_per_mille).sum::<u64>();
        if rng.chance(loss.min(1000), 1000) {
            return Fate::Lost("loss");
        }
        let twice: u64 = self.settings.duplicate_per_mille
            + worse.clone().map(|by| by.duplicate_per_mille).sum::<u64>();
        let slow_us: u64 = worse.map(|by| by.slow_us).sum();
        let copies = 1 + usize::from(rng.chance(twice.min(1000), 1000));
        let delays = (0..copies).map(|_| {
            let mut us = self.settings.base_us
                + rng.below(self.settings.jitter_us + 1)
                + rng.below(slow_us + 1);
            if rng.chance(self.settings.tail_per_mille.min(1000), 1000) {
                us += 1000 * rng.below(self.settings.tail_ms + 1);
            }
            1000 * (us + self.between_regions_us(link)) + rng.below(1000)
        });
        Fate::Arrives(delays.collect())
    }

    /// The extra delay of a link between two regions.
    #[must_use]
    pub fn between_regions_us(&self, (from, to): Link) -> u64 {
        let region =
            |node: u64| self.settings.regions.get(node as usize - 1).copied().unwrap_or_default();
        let from = region(from);
        let to = region(to);
        let once = from.abs_diff(to) * self.settings.region_us;
        if from > to { once + once / 2 } else { once }
    }
}

fn release(held: &mut BTreeMap<Link, u64>, link: Link) {
    if let Some(count) = held.get_mut(&link) {
        *count -= 1;
        if *count == 0 {
            held.remove(&link);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Degraded, Fate, Network};
    use crate::scenario::NetworkSettings;
    use crate::world::environment::timing_seed::TimingSeed;

    fn network() -> Network<()> {
        let settings = NetworkSettings {
            base_us: 100,
            jitter_us: 10,
            tail_per_mille: 0,
            tail_ms: 0,
            loss_per_mille: 0,
            duplicate_per_mille: 0,
            regions: vec![0, 2],
            region_us: 1000,
        };
        Network::new(settings, TimingSeed(7))
    }

    fn delays(network: &mut Network<()>, link: (u64, u64)) -> Vec<u64> {
        match network.fate(link) {
            Fate::Arrives(delays) => delays,
            Fate::Lost(why) => panic!("lost: {why}"),
        }
    }

    #[test]
    fn a_link_works_after_its_last_fault_has_ended() {
        let mut network = network();
        network.partition(&[(1, 2)]);
        network.partition(&[(1, 2), (2, 1)]);
        network.reconnect(&[(1, 2)]);
        assert_eq!(network.fate((1, 2)), Fate::Lost("partition"));
        network.reconnect(&[(1, 2)]);
        assert_eq!(delays(&mut network, (1, 2)).len(), 1);
        assert_eq!(network.fate((2, 1)), Fate::Lost("partition"));
        network.heal(&[1], &[1, 2]);
        assert_eq!(network.fate((2, 1)), Fate::Lost("partition"), "only the core is healed");
        network.heal(&[1, 2], &[1, 2]);
        assert!(!network.is_partitioned());
    }

    #[test]
    fn distance_is_asymmetric_and_degradation_ends() {
        let mut network = network();
        let there = delays(&mut network, (1, 2))[0];
        let back = delays(&mut network, (2, 1))[0];
        assert!((2_100_000..2_112_000).contains(&there), "{there}");
        assert!((3_100_000..3_112_000).contains(&back), "{back}");
        network.degrade(3, Degraded { loss_per_mille: 0, duplicate_per_mille: 1000, slow_us: 0 });
        assert_eq!(delays(&mut network, (1, 1)).len(), 2);
        network.degrade(4, Degraded { loss_per_mille: 1000, duplicate_per_mille: 0, slow_us: 0 });
        assert_eq!(network.fate((1, 1)), Fate::Lost("loss"));
        network.restore(3);
        network.restore(4);
        assert_eq!(delays(&mut network, (1, 1)).len(), 1);
    }
}
