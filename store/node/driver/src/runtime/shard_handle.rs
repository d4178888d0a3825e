//! One shard of a keyspace on this node: its state, and the queues of the threads that run it.

use crate::runtime::apply_thread::ApplySender;
use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::shared::GroupShared;
use quorate_node::{Input, RedisStatus, ReplicaStatus, ShardStatus};
use quorate_types::{LogIndex, NodeId, RequestFailure};
use std::sync::Arc;
use tokio::sync::watch;

/// One shard of a [`Keyspace`](crate::Keyspace). It works from any thread.
///
/// Requests of clients go to the keyspace, because only it knows which shard has a key, and whether
/// it still serves clients.
pub struct ShardHandle {
    /// The state that all threads see.
    pub(crate) group: Arc<GroupShared>,
    /// The queue of the executor that replicates the shard.
    pub(crate) inbox: Inbox,
    /// The queue of its state machine.
    pub(crate) apply: ApplySender,
}

impl ShardHandle {
    /// The number of the shard within its keyspace, which is its first bucket.
    #[must_use]
    pub fn number(&self) -> usize {
        (self.group.id.0 - self.group.declaration.load().id.0) as usize
    }

    /// Role, leader and indexes, with their changes.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<ShardStatus> {
        self.group.status.subscribe()
    }

    /// The log index at which the data on this node differs from the leader's, if a difference was
    /// found.
    #[must_use]
    pub fn diverged(&self) -> Option<LogIndex> {
        self.group.diverged()
    }

    /// The number of Redis keys on this node, in all databases.
    #[must_use]
    pub fn redis_key_count(&self) -> u64 {
        self.group.redis().sizes.iter().map(|size| size.keys as u64).sum()
    }

    /// The state of the Redis data on this node. All fields are 0 if the shard holds etcd keys.
    #[must_use]
    pub fn redis_status(&self) -> RedisStatus {
        self.group.redis().status
    }

    /// The state of this node's replica, if the keyspace has no leader.
    #[must_use]
    pub fn replica_status(&self) -> Option<ReplicaStatus> {
        self.group.redis().replica.clone()
    }

    /// Transfers the leadership of the shard to `to`, if this node is the leader.
    ///
    /// # Errors
    /// [`RequestFailure::Overloaded`] or [`RequestFailure::Stopped`].
    pub fn transfer_leadership(&self, to: NodeId) -> Result<(), RequestFailure> {
        self.inbox.request(Event::Input(Input::TransferLeadership { group: self.group.id, to }))
    }
}
