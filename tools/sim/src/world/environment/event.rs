//! Scheduled events.

use quorate_kv::watch::{StreamId, WatchMessage};
use quorate_node::{ChunkRequest, Input, LogRequest};
use quorate_recovery::{Durable, LogChange};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Time};
use std::collections::BTreeMap;

#[derive(Debug)]
pub enum Event {
    Message {
        to: NodeId,
        from: NodeId,
        /// The bootstrap id of the sender when it sent the message.
        bootstrap_id: u64,
        message: u64,
        bytes: Bytes,
        sent_at: Time,
    },
    /// An event on a node that is void if the node has restarted since.
    Local { node: NodeId, incarnation: u64, what: Local },
    /// Starts a node if it is down.
    Restart { node: NodeId },
    /// A node checks what its groups need, and whether it was removed.
    CheckMembership { node: NodeId, incarnation: u64 },
    /// A node sends its keepalives, if it is stalled.
    Keepalive { node: NodeId },
    /// A fault of the scenario begins.
    BeginFault { fault: usize },
    /// The fault ends.
    EndFault { fault: usize },
    /// A clock jumps back or forward until the fault ends.
    Strobe {
        fault: usize,
        /// Whether the last jump was forward.
        forward: bool,
    },
    /// An operator tries a change of the scenario's `catalog`, unless the cluster has accepted the
    /// last `proposal`.
    ChangeKeyspace { change: usize, attempt: u64, proposal: Option<u64> },
    /// The command of an undo, which is this change of the scenario, takes its next step.
    FeedUndo { change: usize },
    /// A client has something to do.
    Clients,
    /// The bucket stores an object, even if its node has stopped waiting.
    Upload { name: String, content: Bytes },
    /// Some moments of the continuous backup are restored.
    CheckBackup,
    /// The next round of `quorate member recover`, or the loss before it.
    Recover,
    /// A node presents its runs to its peers, and restarts if it has waited for its catalog.
    Upkeep { node: NodeId, incarnation: u64 },
    /// The host `new` asks for the place of `old`, whose disk is lost.
    Rejoin { old: NodeId, new: NodeId },
}

/// A node between one start and the next.
#[derive(Clone, Copy, Debug)]
pub struct Incarnation {
    pub node: NodeId,
    /// Counts the node's starts.
    pub incarnation: u64,
}

/// Events on a node.
#[derive(Debug)]
pub enum Local {
    /// The node's timer. Void if the timer has been set again.
    Tick { at: Time },
    /// The timer of a state machine. Void if it has been set again.
    MachineTick { group: GroupId, at: Time },
    /// The timer of the router for a client's request. Void if it has been set again.
    RouterTick { request: u64, at: Time },
    /// The next attempt of a client's request that a fence has refused.
    RetryRedis { request: u64 },
    /// The timer of the controller. Void if it has been set again.
    ControlTick { at: Time },
    /// The controller gets an input.
    Control(quorate_control::Input),
    /// The node carries out an effect of its controller.
    ControlEffect(quorate_control::Effect),
    /// The log has written a batch.
    LogDone,
    /// The log reports durable writes, and releases the messages that waited for them.
    LogReport { groups: BTreeMap<GroupId, Durable> },
    /// The node handles the requests that it has collected.
    Round,
    /// The client of a write to the default keyspace leaves, unless it has its response.
    Abandon { request: u64 },
    /// The timer of the monitor.
    MonitorTick { at: Time },
    /// Maintenance of the log.
    Housekeeping,
    /// A state machine has finished its oldest job.
    MachineDone { group: GroupId },
    /// An input from the log or a state machine.
    Report(Input),
    /// Starts to persist the tables of a group.
    Persist { group: GroupId },
    /// The tables are persisted.
    Persisted {
        group: GroupId,
        /// The last entry that they contained when this began.
        index: LogIndex,
    },
    /// Persists the tables of a shard that has requested it.
    PersistedOnRequest {
        group: GroupId,
        /// The log index that the rows correspond to.
        index: LogIndex,
    },
    /// Reads a chunk of a snapshot.
    ReadSnapshot { group: GroupId, request: ChunkRequest },
    /// The node looks for a new version of the catalog.
    FollowCatalog,
    /// The log has passed a [`LogJob::Barrier`].
    BarrierPassed,
    /// The timer of the clients that cache values.
    Caches,
    /// The continuous backup ends a round, and begins the next one.
    BackupRound,
    /// A job of the continuous backup ends.
    BackupJob { id: quorate_archive::JobId, job: quorate_archive::Job, fails: bool },
    /// A client receives a message of its watch stream.
    Watched { client: u64, stream: StreamId, message: WatchMessage },
}

impl Local {
    /// Whether this is a step of a thread that writes to the disk.
    #[must_use]
    pub fn may_write(&self) -> bool {
        matches!(
            self,
            Local::LogDone
                | Local::LogReport { .. }
                | Local::Housekeeping
                | Local::MachineDone { .. }
        )
    }

    /// The shard that must be open for this event.
    #[must_use]
    pub fn shard(&self) -> Option<GroupId> {
        match self {
            Local::MachineTick { group, .. }
            | Local::MachineDone { group }
            | Local::Persist { group }
            | Local::Persisted { group, .. }
            | Local::PersistedOnRequest { group, .. }
            | Local::ReadSnapshot { group, .. } => Some(*group),
            _ => None,
        }
    }
}

/// The time of the one scheduled event that counts. Events cannot be canceled, so all others are
/// void.
#[derive(Default)]
pub struct Timer(Option<Time>);

impl Timer {
    /// Sets the timer, unless it expires by `at` anyway. Returns whether the caller must schedule
    /// an event.
    pub fn set(&mut self, at: Time) -> bool {
        let is_sooner = self.0.is_none_or(|scheduled| at < scheduled);
        if is_sooner {
            self.0 = Some(at);
        }
        is_sooner
    }

    /// Clears the timer if it is set to `at`. Returns false if the event for that time is void.
    pub fn expire(&mut self, at: Time) -> bool {
        self.0.take_if(|scheduled| *scheduled == at).is_some()
    }
}

/// A job for the log.
#[derive(Debug)]
pub enum LogJob {
    Change(LogChange),
    /// Reads old entries for a follower.
    Read {
        group: GroupId,
        request: LogRequest,
    },
    /// Reports when the earlier writes are durable. The log then forgets the `closed` shards.
    Barrier {
        closed: Vec<GroupId>,
    },
}

/// The event queue: in order of time, then in order of scheduling.
pub struct EventQueue<E> {
    /// Boxed, because events are large and the map moves its entries.
    events: BTreeMap<(Time, u64), Box<E>>,
    next: u64,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        EventQueue { events: BTreeMap::new(), next: 0 }
    }
}

impl<E> EventQueue<E> {
    pub fn put(&mut self, at: Time, event: E) {
        self.events.insert((at, self.next), Box::new(event));
        self.next += 1;
    }

    /// Removes and returns the next event, if it is due by `until`.
    pub fn take(&mut self, until: Time) -> Option<(Time, E)> {
        let entry = self.events.first_entry()?;
        (entry.key().0 <= until).then(|| {
            let ((at, _), event) = entry.remove_entry();
            (at, *event)
        })
    }

    /// Drops the events for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&E) -> bool) {
        self.events.retain(|_, event| keep(event));
    }
}
