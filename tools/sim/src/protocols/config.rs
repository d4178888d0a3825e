//! The configuration of a member, and what all protocols do the same way.

use crate::protocols::{Bug, Effect};
use quorate_types::{NodeId, Rng};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub id: NodeId,
    /// The number of members. Their ids are 1 to `nodes`.
    pub nodes: u64,
    /// How often a leader shows that it is alive, and how often lost messages are repeated.
    pub heartbeat: Duration,
    /// Without a sign of life for a random time in this range, a member wants another leader.
    pub timeout_min: Duration,
    pub timeout_max: Duration,
    /// A mistake that this member makes.
    pub bug: Option<Bug>,
    /// Whether this member lies. Only PBFT tolerates that.
    pub lies: bool,
}

impl Config {
    /// Whether this member makes this mistake.
    #[must_use]
    pub fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub fn members(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes).map(NodeId)
    }

    /// The number of members in a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.nodes as usize / 2 + 1
    }

    /// A random time without a sign of life.
    #[must_use]
    pub fn timeout(&self, rng: &mut Rng) -> Duration {
        let [min, max] = [self.timeout_min, self.timeout_max].map(|time| time.as_nanos() as u64);
        Duration::from_nanos(rng.between(min, max))
    }

    /// Sends a message to all other members.
    pub fn broadcast<M: Clone, R>(&self, message: &M, out: &mut Vec<Effect<M, R>>) {
        let others = self.members().filter(|id| *id != self.id);
        out.extend(others.map(|to| Effect::Send { to, message: message.clone() }));
    }
}
