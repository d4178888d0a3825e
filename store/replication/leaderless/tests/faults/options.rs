//! The options that differ from seed to seed.

use quorate_leaderless::{Config, Durability};
use quorate_types::{NodeId, Rng};
use std::collections::BTreeMap;

/// The approximate size of one update in memory.
const UPDATE_LEN_BYTES: usize = 160;

#[derive(Clone, Debug)]
pub struct Options {
    pub config: Config,
    /// The initial number of replicas.
    pub replicas: usize,
    /// The minimum and maximum number of replicas after a move.
    pub sizes: (u64, u64),
    /// Each replica, and how far its clock is ahead.
    pub clocks_ahead_ms: BTreeMap<NodeId, u64>,
    /// Percent of messages.
    pub loss: u64,
    pub actions: usize,
    /// Whether disks are replaced by old copies.
    pub reverts: bool,
    pub weights: [u64; ACTIONS.len()],
}

/// A possible next step of the simulation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Write,
    Deliver,
    Repeat,
    DeliverLink,
    Hold,
    Release,
    Sync,
    StoreRows,
    WorkOnRows,
    Pass,
    Tick,
    Read,
    Crash,
    Restart,
    Partition,
    Reconnect,
    RunQuietly,
    Move,
    Learn,
    Lose,
    Copy,
    Revert,
}

/// Each action with its usual weight.
pub const ACTIONS: [(Action, u64); 22] = [
    (Action::Write, 16),
    (Action::Deliver, 30),
    (Action::Repeat, 3),
    (Action::DeliverLink, 8),
    (Action::Hold, 4),
    (Action::Release, 2),
    (Action::Sync, 12),
    (Action::StoreRows, 3),
    (Action::WorkOnRows, 8),
    (Action::Pass, 10),
    (Action::Tick, 8),
    (Action::Read, 4),
    (Action::Crash, 3),
    (Action::Restart, 1),
    (Action::Partition, 2),
    (Action::Reconnect, 2),
    (Action::RunQuietly, 5),
    (Action::Move, 3),
    (Action::Learn, 12),
    (Action::Lose, 1),
    (Action::Copy, 4),
    (Action::Revert, 4),
];

impl Options {
    pub fn draw(rng: &mut Rng) -> Options {
        let is_moving = rng.chance(1, 2);
        let count = if is_moving { 3 } else { [3, 3, 3, 4, 5][rng.below(5) as usize] };
        let write_quorum = rng.between(1, count) as usize;
        let mut config = Config::new(NodeId(1));
        config.write_quorum = write_quorum;
        config.read_quorum = if rng.chance(1, 3) { 1 } else { count as usize + 1 - write_quorum };
        config.is_strict = rng.chance(3, 4);
        config.durability = if rng.chance(1, 4) { Durability::Memory } else { Durability::Disk };
        config.max_recent_bytes = UPDATE_LEN_BYTES * [0, 1, 2, 4, 1000][rng.below(5) as usize];
        config.max_waiting_bytes = UPDATE_LEN_BYTES * [2, 1000][rng.below(2) as usize];
        config.max_message_bytes = UPDATE_LEN_BYTES * [1, 3, 1000][rng.below(3) as usize];
        config.max_unsynced_bytes = UPDATE_LEN_BYTES * [3, 1000][rng.below(2) as usize];
        let reverts = !is_moving && rng.chance(1, 3);
        let ahead_ms = [0, 5, 3000][rng.below(3) as usize];
        let nodes = if is_moving { rng.between(4, 5) } else { count };
        let clocks = (1..=nodes).map(|id| (NodeId(id), rng.between(0, ahead_ms)));
        let clocks_ahead_ms = clocks.collect();
        // Each run leaves some actions out and does others often.
        let weights = ACTIONS.map(|(action, usual)| match action {
            Action::Move | Action::Learn | Action::Lose if !is_moving => 0,
            Action::Copy | Action::Revert if !reverts => 0,
            Action::RunQuietly | Action::Move | Action::Read if is_moving => {
                usual * rng.between(1, 4)
            }
            _ => usual * [0, 1, 1, 2, 4][rng.below(5) as usize],
        });
        let loss = [0, 0, 5, 30, 75][rng.below(5) as usize];
        let actions = [20, 40, 80, 120][rng.below(4) as usize];
        let replicas = count as usize;
        let sizes = if rng.chance(1, 2) { (count, count) } else { (1, count + 1) };
        Options { config, replicas, sizes, clocks_ahead_ms, loss, actions, reverts, weights }
    }

    /// `count` replicas with equal clocks, for scripted scenarios.
    pub fn without_faults(config: Config, count: u64) -> Options {
        let clocks_ahead_ms = (1..=count).map(|id| (NodeId(id), 0)).collect();
        Options {
            config,
            replicas: 3,
            sizes: (3, 3),
            clocks_ahead_ms,
            loss: 0,
            actions: 0,
            reverts: true,
            weights: [0; ACTIONS.len()],
        }
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.clocks_ahead_ms.keys().copied().collect()
    }

    pub fn draw_action(&self, rng: &mut Rng) -> Action {
        let total: u64 = self.weights.iter().sum();
        let mut drawn = rng.below(total.max(1));
        for ((action, _), weight) in ACTIONS.iter().zip(self.weights) {
            if drawn < weight {
                return *action;
            }
            drawn -= weight;
        }
        Action::Write
    }
}
