//! The configuration of a member, and helpers that all protocols share.

use crate::protocols::{Bug, Effect};
use quorate_types::{NodeId, Rng};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub id: NodeId,
    /// The number of members. Their ids are 1 to `nodes`.
    pub nodes: u64,
    /// How often a leader sends heartbeats, and how often lost messages are repeated.
    pub heartbeat: Duration,
    /// A member that gets no heartbeat for a random time in this range tries to replace the leader.
    pub timeout_min: Duration,
    pub timeout_max: Duration,
    /// The bug that is injected into this member.
    pub bug: Option<Bug>,
    /// Whether this member is Byzantine (it lies). Only PBFT tolerates that.
    pub lies: bool,
}

impl Config {
    /// Whether this member has this bug.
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

    /// A random election timeout.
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
