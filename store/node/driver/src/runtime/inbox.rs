//! The queues of an executor and their limits.

use crate::runtime::actors::{self, Actor};
use quorate_node::Shard;
use quorate_node::declaration::Keyspace;
use quorate_node::{Input, PeerMessage, Quorum, ReadRequest, RedisRequest, WriteRequest};
use quorate_types::{GroupId, NodeId, RequestFailure, Time};
use std::sync::Arc;
use tokio::sync::mpsc::{self, error::TrySendError};

/// Maximum number of client requests that wait for an executor.
const REQUESTS_LEN: usize = 16_384;
/// Maximum number of waiting messages from peers. They have their own queue, so that many requests
/// cannot delay a heartbeat.
const PEERS_LEN: usize = 4096;
/// Maximum number of events of each kind in one iteration.
const ROUND_LEN: usize = 1024;

pub enum Event {
    /// An input for the core of the executor.
    Input(Input),
    /// A write of a client, with the time of the request.
    Write(GroupId, WriteRequest, Time),
    /// A read of a client.
    Read(GroupId, ReadRequest),
    /// A request of a Redis client in a keyspace without a leader.
    Redis(GroupId, RedisRequest, Quorum),
    /// Messages for peers that waited until log writes were durable.
    Send(Vec<(NodeId, GroupId, PeerMessage)>),
    /// Clients have published messages for other nodes.
    Published,
    /// The list of members has changed.
    MembersChanged,
    Shard(ShardChange),
    /// A thread of the pool is done with this shard.
    OffloadEnded(GroupId),
    /// Stops the executor.
    Stop,
}

/// Goes with a job, and is dropped when that is done. The sender of the job waits until all clones
/// are dropped.
pub type Done = std::sync::mpsc::Sender<()>;

/// A change of the shards of an executor.
pub enum ShardChange {
    /// Its handle waits in `HandleInner::opening`.
    Open(Shard),
    /// Done when the log has synced the writes from before.
    Declare { keyspace: Arc<Keyspace>, done: Done },
    /// Done when the log has forgotten the shard, and no thread uses its tables.
    Close { group: GroupId, done: Done },
}

/// The queues to an executor.
#[derive(Clone)]
pub struct Inbox {
    requests: mpsc::Sender<Event>,
    peers: mpsc::Sender<Event>,
    completions: mpsc::UnboundedSender<Event>,
    executor: Arc<dyn Actor>,
}

impl Inbox {
    /// Whether both belong to the same executor.
    pub fn is(&self, other: &Inbox) -> bool {
        self.completions.same_channel(&other.completions)
    }

    /// Adds a request of a client.
    ///
    /// # Errors
    /// [`RequestFailure::Overloaded`] or [`RequestFailure::Stopped`].
    pub fn request(&self, event: Event) -> Result<(), RequestFailure> {
        self.requests.try_send(event).map_err(|error| match error {
            TrySendError::Full(_) => RequestFailure::Overloaded,
            TrySendError::Closed(_) => RequestFailure::Stopped,
        })?;

        actors::notify(&self.executor, 1);
        Ok(())
    }

    /// Adds a message of a peer. Waits while the queue is full.
    pub async fn message(&self, event: Event) {
        // The queue is closed when the node is stopping.
        let _ = self.peers.send(event).await;
        actors::notify(&self.executor, 1);
    }

    /// Adds an event from another part of this node, such as the result of a log write. This queue
    /// has no limit, because the executor limits the work that it starts.
    pub fn complete(&self, event: Event) {
        // The queue is closed when the node is stopping.
        let _ = self.completions.send(event);
        actors::notify(&self.executor, 1);
    }

    /// Like [`Inbox::complete`], from a thread that will be busy or wait for long.
    pub fn complete_while_busy(&self, event: Event) {
        self.complete(event);
        self.executor.wake();
    }
}

pub struct InboxReceiver {
    requests: mpsc::Receiver<Event>,
    peers: mpsc::Receiver<Event>,
    completions: mpsc::UnboundedReceiver<Event>,
}

impl InboxReceiver {
    /// Whether all queues are empty.
    pub fn is_empty(&self) -> bool {
        self.completions.is_empty() && self.peers.is_empty() && self.requests.is_empty()
    }

    /// Takes the waiting events: all completions, and up to [`ROUND_LEN`] messages and requests
    /// each.
    pub fn take_waiting(&mut self, events: &mut Vec<Event>) {
        for _ in 0..ROUND_LEN {
            let Ok(event) = self.peers.try_recv() else { break };
            events.push(event);
        }

        for _ in 0..ROUND_LEN {
            let Ok(event) = self.requests.try_recv() else { break };
            events.push(event);
        }

        // Completions are taken last and handled first. So if a peer that was informed of a durable
        // write refers to it, this executor already knows that the write is durable.
        events.splice(0..0, std::iter::from_fn(|| self.completions.try_recv().ok()));
    }
}

/// The queues to `executor`.
pub fn inbox(executor: Arc<dyn Actor>) -> (Inbox, InboxReceiver) {
    let (requests, requests_receiver) = mpsc::channel(REQUESTS_LEN);
    let (peers, peers_receiver) = mpsc::channel(PEERS_LEN);
    let (completions, completions_receiver) = mpsc::unbounded_channel();
    (
        Inbox { requests, peers, completions, executor },
        InboxReceiver {
            requests: requests_receiver,
            peers: peers_receiver,
            completions: completions_receiver,
        },
    )
}
