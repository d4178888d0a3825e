//! Finds the executors for the connections and messages of peers.

use crate::runtime::inbox::Inbox;
use quorate_node::{Lane, Priority};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::SetOnce;

/// A peer may have opened its first keyspace without a leader this much earlier.
const START_TIMEOUT: Duration = Duration::from_millis(500);

/// Replicas without a leader execute commands on their lanes. So they have their own, and delay no
/// heartbeat.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LaneKind {
    Raft,
    Leaderless,
}

impl LaneKind {
    /// The number of a connection in the handshake: the index of the lane, then one bit each for
    /// its kind and priority.
    pub fn connection(self, lane: Lane, priority: Priority) -> u8 {
        lane.index() << 2 | (self as u8) << 1 | priority as u8
    }
}

pub struct LaneHandle {
    pub lane: Lane,
    pub inbox: Inbox,
    /// The event loop of its thread, once that runs.
    pub runtime: Arc<SetOnce<Handle>>,
}

/// The lanes of a node. Those of a kind are created together.
#[derive(Default)]
pub struct Lanes([SetOnce<Vec<LaneHandle>>; 2]);

impl Lanes {
    /// Empty until they are created.
    pub fn of(&self, kind: LaneKind) -> &[LaneHandle] {
        self.0[kind as usize].get().map_or(&[], Vec::as_slice)
    }

    pub fn set(&self, kind: LaneKind, lanes: Vec<LaneHandle>) {
        assert!(self.0[kind as usize].set(lanes).is_ok(), "lanes are created once");
    }

    /// The event loop that should read a [connection](LaneKind::connection), because it runs the
    /// shards of the sending lane. Any other one can do that, too, but then each message wakes two
    /// threads.
    pub async fn reader(&self, connection: u8) -> Handle {
        let own = async {
            let lanes = self.0[usize::from(connection >> 1 & 1)].wait().await;
            lanes[usize::from(connection >> 2) % lanes.len()].runtime.wait().await.clone()
        };
        tokio::time::timeout(START_TIMEOUT, own).await.unwrap_or_else(|_| Handle::current())
    }
}
