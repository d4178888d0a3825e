//! Inputs and effects of a Raft core.

use super::compacted_terms::CompactedTerms;
use super::configuration::Configuration;
use super::contradiction::Contradiction;
use super::loss::Loss;
use super::message::{
    Entry, HardState, Message, Payload, Proposal, ProposalId, ReadId, Rejection, SnapshotMeta,
};
use quorate_types::{Bytes, LogIndex, NodeId, Term};
use std::time::Duration;

/// Identifies one write to the log. Later writes have larger ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct WriteId(pub u64);

/// Something that happened outside the core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// A message from another member.
    Message { from: NodeId, message: Message },
    /// Clients of this node propose these commands. Each proposal becomes a committed entry or is
    /// reported by [`Effect::Rejected`]. If the leader or a forwarded message was lost, its outcome
    /// is unknown.
    Propose { proposals: Vec<Proposal> },
    /// Clients of this node want to read. The result must include everything that was committed
    /// before this input. The core responds with [`Effect::ReadReady`] or [`Effect::ReadRejected`].
    Read {
        /// A batch of reads. Unique while this core exists.
        id: ReadId,
    },
    /// The log is durable up to and including this write.
    Persisted { write: WriteId },
    /// The log can no longer be written, because the disk is full or has failed. The core steps
    /// down and rejects writes from then on.
    DiskFailed,
    /// The state machine has applied the log up to and including `index`. Reads and log compaction
    /// depend on it.
    Applied { index: LogIndex },
    /// The tables of the state machine are durable up to and including `index`. The log can drop
    /// its entries up to there, except for the configured tail.
    Compactable { index: LogIndex },
    /// Response to [`Effect::ReadLog`]. Without entries, the disk no longer has `first`, and `to`
    /// gets a snapshot.
    LogRead { to: NodeId, first: LogIndex, entries: Vec<Entry> },
    /// Response to [`Effect::ReadSnapshot`].
    SnapshotRead {
        to: NodeId,
        /// Describes the whole snapshot. Its index is not before the start of the log.
        meta: SnapshotMeta,
        sequence: u64,
        data: Bytes,
        last: bool,
    },
    /// The state machine could not read a chunk. The core restarts the snapshot for that follower.
    SnapshotReadFailed { to: NodeId },
    /// Response to [`Effect::StoreSnapshot`]: the chunk is stored. After the last one, the state
    /// machine has the state of the snapshot, durably.
    SnapshotStored { index: LogIndex, sequence: u64 },
    /// The state machine was empty, and now durably has the state with which the group begins. All
    /// members get the same one. A member that `campaigns` starts an election at once.
    FirstState { meta: SnapshotMeta, campaigns: bool },
    /// Transfers the leadership to the voter `to`. Ignored if this node is not the leader. Aborted
    /// after an election timeout.
    TransferLeadership { to: NodeId },
    /// Sets the desired members. Ignored if this node is not the leader. Otherwise, the core does
    /// the next safe step, if there is one. So the caller repeats this input until
    /// [`super::Raft::configuration`] shows the desired members.
    ChangeMembers {
        /// The desired voters and learners. Not joint, and with at least one voter.
        target: Configuration,
    },
    /// Sends this former member the log up to the configuration without it, since it may not know
    /// that it was removed. Ignored if this node is not the leader.
    InformRemoved { id: NodeId },
    /// The initial members of a new group. Every one of them must get the same list, at any time
    /// and any number of times. Ignored by a member that already knows its group, and by nodes that
    /// are not in the list: these learn the members from the log.
    InitialMembers {
        /// Only voters.
        members: Configuration,
        /// Whether this member starts an election at once.
        campaigns: bool,
    },
    /// The state machine deletes its data, because other nodes hold the group now. If this node
    /// becomes a replica again, it starts with a snapshot. The log stays, so that it still shows
    /// for whom this member can vote.
    ///
    /// Only allowed if all committed entries are applied, and this node is not one of the
    /// [possible members](super::Raft::possible_members).
    DataDeleted,
    /// Continues as the only voter after a majority was lost. **This can lose committed entries.**
    /// The core emits the rest of its log. The caller then stores the resulting state as the
    /// snapshot `meta`, and responds with [`Input::SnapshotStored`] for chunk 0.
    ///
    /// Only allowed while [`super::Raft::is_stranded`], and with a term and an index above those of
    /// all members.
    ContinueAlone { meta: SnapshotMeta },
    /// This member did not run, or its messages were not read, for this long. That time does not
    /// count towards the timeouts that detect failures.
    Stalled { duration: Duration },
    /// Time has passed. Sent at [`super::Raft::next_deadline`] or later. Harmless at any other
    /// time.
    Tick,
}

/// Something that the driver must do. The driver executes effects in order, but it can continue
/// before an [`Effect::Append`] is durable: what must wait for that is in the field `then`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Write to the log, then respond with [`Input::Persisted`].
    Append {
        write: WriteId,
        log: LogWrite,
        /// Messages that the driver sends only after this write is durable.
        then: Vec<(NodeId, Message)>,
    },
    /// Send now. The message may be lost, repeated or reordered.
    Send { to: NodeId, message: Message },
    /// Apply these committed entries in order, then respond with [`Input::Applied`]. They may not
    /// be durable on this node yet, because a quorum has them.
    Apply {
        /// Entries without gaps. The first one follows the last applied entry.
        entries: Vec<Entry>,
    },
    /// A batch of reads can be served: the state machine has applied everything that was committed
    /// when the batch was requested.
    ReadReady {
        id: ReadId,
        /// The read must not be older than this index, which is already applied.
        index: LogIndex,
    },
    /// A batch of reads cannot be served now.
    ReadRejected { id: ReadId, reason: Rejection },
    /// These proposals are in no log and never will be.
    Rejected { ids: Vec<ProposalId>, reason: Rejection },
    /// Read entries from the log on disk, then respond with [`Input::LogRead`]. Return at least
    /// `first`, and no entry after `last` or beyond `max_bytes`. All of them were in earlier
    /// [`Effect::Append`]s.
    ReadLog { to: NodeId, first: LogIndex, last: LogIndex, max_bytes: usize },
    /// Read one chunk of a snapshot, then respond with [`Input::SnapshotRead`] or
    /// [`Input::SnapshotReadFailed`]. The first chunk (`sequence` 0) selects the newest state of
    /// the machine. Later chunks must be of the same snapshot; otherwise the read fails.
    ReadSnapshot {
        to: NodeId,
        /// The snapshot that the first chunk selected.
        index: Option<LogIndex>,
        sequence: u64,
    },
    /// Store one chunk of a snapshot, then respond with [`Input::SnapshotStored`]. Chunk 0 discards
    /// the chunks of an unfinished snapshot. After the last chunk, replace the state of the machine
    /// durably before the response.
    StoreSnapshot {
        /// Describes the whole snapshot.
        meta: SnapshotMeta,
        sequence: u64,
        data: Bytes,
        last: bool,
    },
    /// A message was ignored, because it contradicts what this member knows.
    Contradicted { from: NodeId, what: Contradiction },
    /// The role, the term or the known leader has changed. For routing, metrics and logs; nothing
    /// may wait for it.
    Became { role: Role, term: Term, leader: Option<NodeId> },
}

/// A change of the log on disk. The fields are written in their order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogWrite {
    /// Delete the whole log. The new one starts after this snapshot.
    pub reset: Option<SnapshotMeta>,
    pub hard_state: Option<HardState>,
    /// Replaces the recorded loss. The core never sets this.
    pub loss: Option<Loss>,
    /// Entries without gaps. They replace everything in the log from the index of the first one on.
    pub entries: Vec<Entry>,
}

impl LogWrite {
    /// Size of the commands, which is most of the size of the write.
    #[must_use]
    pub fn commands_len_bytes(&self) -> usize {
        let len_bytes = |payload: &Payload| match payload {
            Payload::Command(command) => command.len(),
            Payload::NoOp | Payload::Configuration(_) | Payload::Damaged => 0,
        };
        self.entries.iter().map(|entry| len_bytes(&entry.payload)).sum()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks the other voters whether it could win an election.
    PreCandidate,
    /// Requests votes.
    Candidate,
    Leader,
    /// Receives the log but has no vote.
    Learner,
}

/// The durable state with which a core starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Restored {
    pub hard_state: HardState,
    /// The log starts after this snapshot. For a new group: index 0, term 0 and the initial
    /// members.
    pub snapshot: SnapshotMeta,
    pub entries: Vec<Entry>,
    /// The terms of the entries up to `snapshot`, as far as the disk knows them.
    pub compacted_terms: CompactedTerms,
    /// The last entry that the state machine has applied. If that is before `snapshot`, it needs a
    /// repair.
    pub applied: LogIndex,
    /// The log is known to be committed up to here. The core emits these entries without waiting
    /// for a leader. 0 if nothing is known.
    pub committed: LogIndex,
    /// Entries of earlier terms that this member had acknowledged may be lost. This can happen to
    /// members that acknowledge entries before they are on disk. Until the log ends in this term or
    /// a later one, the vote of this member does not prove what a quorum has. 0 if nothing can be
    /// lost.
    pub complete_since: Term,
    /// Whether the state machine needs a snapshot, because it has deleted its data (see
    /// [`Input::DataDeleted`]), or cannot apply an entry. Until then, the member votes, but takes
    /// no entries and does not campaign.
    pub lacks_data: bool,
    /// What the disk may have lost of the end of the log. The term must be later than all in which
    /// this member can have voted or acknowledged entries there.
    pub loss: Loss,
}
