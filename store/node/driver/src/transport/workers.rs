//! Finds the executors for the connections and messages of peers.

use crate::runtime::inbox::Inbox;
use quorate_node::{Priority, WorkerId};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::SetOnce;

/// How long a connection waits for its worker. A peer can open its first keyspace without a leader
/// earlier than this node.
const START_TIMEOUT: Duration = Duration::from_millis(500);

/// Replicas without a leader execute commands on their executors. They have separate workers, so
/// that a long command delays no heartbeat of Raft.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WorkerKind {
    Raft,
    Leaderless,
}

impl WorkerKind {
    /// The number of a connection in the handshake: the index of the worker, then one bit each for
    /// its kind and priority.
    pub fn connection(self, worker: WorkerId, priority: Priority) -> u8 {
        worker.index() << 2 | (self as u8) << 1 | priority as u8
    }
}

pub struct WorkerHandle {
    pub worker: WorkerId,
    pub inbox: Inbox,
    /// The event loop of its thread, once that runs.
    pub runtime: Arc<SetOnce<Handle>>,
}

/// The workers of a node. Those of a kind are created together.
#[derive(Default)]
pub struct Workers([SetOnce<Vec<WorkerHandle>>; 2]);

impl Workers {
    /// Empty until they are created.
    pub fn of(&self, kind: WorkerKind) -> &[WorkerHandle] {
        self.0[kind as usize].get().map_or(&[], Vec::as_slice)
    }

    pub fn set(&self, kind: WorkerKind, workers: Vec<WorkerHandle>) {
        assert!(self.0[kind as usize].set(workers).is_ok(), "workers are created once");
    }

    /// The event loop that should read a [connection](WorkerKind::connection), because it runs the
    /// shards of the sending worker. Any other one can do that, too, but then each message wakes
    /// two threads.
    pub async fn reader(&self, connection: u8) -> Handle {
        let own = async {
            let workers = self.0[usize::from(connection >> 1 & 1)].wait().await;
            workers[usize::from(connection >> 2) % workers.len()].runtime.wait().await.clone()
        };
        tokio::time::timeout(START_TIMEOUT, own).await.unwrap_or_else(|_| Handle::current())
    }
}
