//! The work that other threads send to the maintenance thread.

use crate::runtime::inbox::Done;
use crate::runtime::shard_handle::ShardHandle;
use quorate_node::{ChunkRequest, LogRequest};
use quorate_storage::Location;
use quorate_types::{GroupId, LogIndex};
use std::sync::{Arc, mpsc};

/// Work for the maintenance thread.
pub enum MaintenanceJob {
    /// Executes [`quorate_node::Effect::ReadSnapshot`].
    ReadSnapshot { group: GroupId, request: ChunkRequest },
    /// Executes [`quorate_node::Effect::ReadLog`]. Without a location, the log no longer has the
    /// entries.
    ReadLog { group: GroupId, request: LogRequest, location: Option<Location> },
    /// Executes [`quorate_node::Effect::Persist`].
    Persist { group: GroupId, index: LogIndex },
    /// A shard begins to run. Its tables are durable up to `durable`.
    Open { shard: Arc<ShardHandle>, durable: LogIndex },
    /// Done when this thread no longer uses the tables of the shard.
    Close { group: GroupId, done: Done },
    /// Stops the thread.
    Stop,
}

/// Sends work to the maintenance thread.
#[derive(Clone)]
pub struct MaintenanceSender(mpsc::Sender<MaintenanceJob>);

impl MaintenanceSender {
    /// Sends a job. At most one chunk per follower waits at a time.
    pub fn send(&self, job: MaintenanceJob) {
        // The channel is closed when the node is stopping.
        let _ = self.0.send(job);
    }
}

/// Creates the channel to a maintenance thread.
pub fn channel() -> (MaintenanceSender, mpsc::Receiver<MaintenanceJob>) {
    let (sender, receiver) = mpsc::channel();
    (MaintenanceSender(sender), receiver)
}
