//! Inputs and effects of the core.

use crate::message::{Fetch, Message, Record, Rows, Update};
use crate::replicas::{Epoch, Replicas};
use quorate_types::{Bytes, LogIndex, NodeId, ReplicaId, VersionVector};

/// Identifies a batch of reads of this node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ReadId(pub u64);

/// An update that this replica has made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewUpdate {
    /// From a [`quorate_types::HybridClock`] that has observed every delivered update. Never before
    /// the last [`Input::Tick`].
    pub time: u64,
    pub body: Bytes,
}

/// Something that happened outside the core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// A message from another replica. The driver has dropped updates that the state cannot read.
    Message { from: NodeId, message: Message },
    /// This replica's next updates, in order. The first dot is [`crate::Leaderless::next_dot`], and
    /// the state already contains them.
    Write { updates: Vec<NewUpdate> },
    /// A batch of reads that must hear from `quorum` replicas, this one included; from all if there
    /// are fewer. The response is [`Effect::ReadReady`] or [`Effect::ReadUnavailable`]. The driver
    /// limits how many wait.
    Read { id: ReadId, quorum: usize },
    /// The log is durable up to and including this position.
    Persisted { position: LogIndex },
    /// The log cannot be written any more. The replica stops: it sends nothing and rejects reads
    /// until it is restarted.
    DiskFailed,
    /// The response to [`Effect::ReadRows`].
    RowsRead { to: NodeId, rows: Rows },
    /// The response to [`Effect::StoreRows`].
    RowsStored,
    /// The newest set of replicas in the list. A core that does not know any set yet waits for one
    /// that contains this node. Later, if [`Replicas::since`] is different for this node, the
    /// replica stops. The driver then deletes the data. If the node is in the new set, the driver
    /// starts a new core with [`Recovered::without_data`].
    Replicas(Replicas),
    /// Time has passed. Sent at [`crate::Leaderless::next_deadline`] or later. It does no harm at
    /// any other time.
    Tick {
        /// The wall clock, in milliseconds since 1970. It can go backward, but the times of updates
        /// cannot.
        unix_ms: i64,
    },
}

/// Something that the driver must do. The driver executes effects in order. Only [`Effect::Append`]
/// may finish later: what must wait for it is in its field `then`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Write these records to the log, starting at `position`. Once they are durable, send the
    /// messages in `then` and respond with [`Input::Persisted`].
    Append { position: LogIndex, records: Vec<Record>, then: Vec<(NodeId, Message)> },
    /// Send a message. It can be lost, repeated or reordered.
    Send { to: NodeId, message: Message },
    /// Apply these updates of other replicas to the state, in order.
    Deliver { updates: Vec<Update> },
    /// This replica's own updates up to this number have enough copies.
    Replicated { sequence: u64 },
    /// The state has everything that these reads must see.
    ReadReady { id: ReadId },
    /// Too few replicas responded in time.
    ReadUnavailable { id: ReadId },
    /// Every replica has the updates in `version` on disk, and no update that conflicts with them
    /// can arrive any more. So tombstones of these updates can be deleted.
    Stable {
        version: VersionVector,
        /// This replica has every update that any replica made before this time.
        unix_ms: i64,
    },
    /// Read one chunk of the state for another replica, then respond with [`Input::RowsRead`].
    /// Chunk 0 selects the current state, which must contain everything that was delivered before
    /// this effect. Later chunks must come from the same state. If it is gone, do not respond. A
    /// request can be repeated: respond with the same chunk.
    ReadRows { to: NodeId, fetch: Fetch },
    /// Stage one chunk of another replica's state, then respond with [`Input::RowsStored`]. Chunk 0
    /// discards the chunks that were staged before. With the last chunk, merge all chunks into the
    /// state. Store the result durably with the merged version before you respond.
    StoreRows { rows: Rows },
    /// This new replica has everything that it needs to replace an old one. Repeated every few
    /// seconds until the set of replicas changes.
    Arrived { epoch: Epoch },
    /// Another replica has updates of this one that are missing here, so the disk has lost durable
    /// data. The replica has stopped. Its node must leave the set of replicas before it can join
    /// again.
    DataLost,
}

/// The state that a core starts from. The driver stores the first four fields with the rows, in the
/// same batch.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Recovered {
    /// [`crate::Leaderless::version`] when the rows were written.
    pub version: VersionVector,
    /// [`crate::Leaderless::position`] at that time.
    pub position: LogIndex,
    /// [`crate::Leaderless::replicas`] at that time.
    pub replicas: Replicas,
    /// [`crate::Leaderless::stable`] at that time.
    pub stable: VersionVector,
    /// The log after that position.
    pub records: Vec<Record>,
    /// Whether the end of the log may be missing, because the node did not shut down cleanly.
    pub may_lack_records: bool,
    /// Larger than at any earlier start of this node, even if its disk was replaced by an old copy
    /// of itself. For example the time in seconds.
    pub min_incarnation: u32,
}

impl Recovered {
    /// A new replica without data. If the node was a replica before, `last` is its last
    /// incarnation. The driver must remember it.
    #[must_use]
    pub fn without_data(last: Option<ReplicaId>) -> Self {
        let version = last.map(|replica| (replica, 0)).into_iter().collect();
        Recovered { version, may_lack_records: last.is_some(), ..Recovered::default() }
    }
}
