//! The messages between members, and the entries of their logs.

use super::catch_up::Retention;
use super::configuration::Configuration;
pub use quorate_types::ProposalId;
use quorate_types::{Bytes, LogIndex, NodeId, Term};

/// One entry of the replicated log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term of the leader that appended this entry.
    pub term: Term,
    pub index: LogIndex,
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// Nothing. The first entry of a new leader: by committing it, the leader learns what is
    /// committed (Raft §8).
    NoOp,
    /// A command for the state machine. The core does not interpret it.
    Command(Bytes),
    /// The members of the group from this entry on.
    Configuration(Configuration),
    /// A command that the disk of this member has damaged. It is never applied or sent.
    Damaged,
}

/// The state that a member must have on disk before it responds (Raft figure 2, "persistent
/// state").
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The newest term that this member has seen.
    pub term: Term,
    /// The candidate that got this member's vote in that term.
    pub vote: Option<NodeId>,
}

/// Describes a snapshot, which replaces the log up to and including `index`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotMeta {
    /// The last entry in the snapshot; 0 for the empty state.
    pub index: LogIndex,
    pub term: Term,
    /// The members as of that entry.
    pub configuration: Configuration,
}

/// A command that should enter the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposal {
    pub id: ProposalId,
    /// The command as the state machine reads it, which includes `id`.
    pub command: Bytes,
}

/// Identifies one attempt to forward proposals, so that repeated messages are recognized. A leader
/// accepts an attempt at most once. Its origin processes the rejection of an attempt at most once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ForwardId {
    /// A random number that the forwarding core chose at its start.
    pub incarnation: u64,
    /// Counts the attempts since that start.
    pub number: u64,
}

/// Identifies one linearizable read on the node that requested it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReadId(pub u64);

/// A message within one group. `term` is the term of the sender; in [`Body::PreVote`], the term in
/// which it would campaign.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub term: Term,
    pub body: Body,
}

impl Body {
    /// Whether only the leader of a term sends this message.
    #[must_use]
    pub fn is_of_leader(&self) -> bool {
        matches!(
            self,
            Body::Append { .. }
                | Body::Heartbeat { .. }
                | Body::SnapshotChunk { .. }
                | Body::Retain { .. }
        )
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// Would you vote for me? Changes no term (Raft dissertation §9.6).
    PreVote {
        /// The last position in the log of the candidate.
        last_index: LogIndex,
        last_term: Term,
    },
    /// Response to [`Body::PreVote`].
    PreVoteReply {
        granted: bool,
        /// The log of the sender may lack entries of terms before this one: see
        /// [`super::Restored::complete_since`]. 0 if it is complete.
        gap_before: Term,
    },
    /// Vote for me (Raft §5.2, §5.4.1).
    Vote {
        /// The last position in the log of the candidate.
        last_index: LogIndex,
        last_term: Term,
        /// The leader requested this election. So members vote although they still hear from that
        /// leader (dissertation §3.10).
        transfer: bool,
    },
    /// Response to [`Body::Vote`].
    VoteReply {
        /// Whether the candidate has the sender's vote in this term.
        granted: bool,
        /// The log of the sender may lack entries of terms before this one: see
        /// [`super::Restored::complete_since`]. 0 if it is complete.
        gap_before: Term,
    },
    /// Append these entries (Raft §5.3).
    Append {
        /// The position before the first entry.
        previous_index: LogIndex,
        previous_term: Term,
        /// Entries in order, without gaps.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: LogIndex,
    },
    /// The log up to `matched` is on the sender's disk and equal to that of the leader.
    AppendAccepted { matched: LogIndex },
    /// The log of the sender does not match at `previous_index` (Raft §5.3, with the hint of its
    /// last paragraphs).
    AppendRejected {
        /// The `previous_index` that did not match.
        rejected: LogIndex,
        /// The sender's last position with a term up to that of the leader. The leader continues
        /// there.
        hint_index: LogIndex,
        /// The term of the sender's entry at `hint_index`.
        hint_term: Term,
    },
    /// I am still the leader. Not part of [`Body::Append`], so that it never waits for a disk or
    /// behind a large message.
    Heartbeat {
        /// The commit index, limited to the entries that the receiver is known to have.
        commit: LogIndex,
        /// The round of heartbeats that a response confirms, for reads (dissertation §6.4). 0 only
        /// carries the commit index and needs no response.
        round: u64,
    },
    /// Response to [`Body::Heartbeat`], sent from memory. It also informs a former leader that
    /// there is a newer term.
    HeartbeatReply {
        /// The confirmed round; 0 for none.
        round: u64,
    },
    /// A chunk of the state machine, for a follower whose next entry is no longer in the log (Raft
    /// §7).
    SnapshotChunk {
        /// Describes the whole snapshot.
        meta: SnapshotMeta,
        /// The number of this chunk: 0, 1, 2, …
        sequence: u64,
        /// The content, which the core does not interpret.
        data: Bytes,
        last: bool,
    },
    /// The receiver of a snapshot has stored all chunks before `next`. The sender continues there.
    SnapshotProgress {
        /// The log position of the snapshot. 0: the sender has no data and needs a snapshot.
        index: LogIndex,
        /// The next chunk to send; `u64::MAX` after the snapshot was installed.
        next: u64,
    },
    /// A follower forwards proposals to the leader. The leader accepts them only if `Message::term`
    /// is its own term. So a proposal can enter the log only in the term in which it was forwarded.
    /// If the origin has applied an entry of a later term and has not seen the proposal, it can
    /// safely propose it again.
    Forward { forward: ForwardId, proposals: Vec<Proposal> },
    /// The leader did not accept these proposals. They are in no log.
    ForwardRejected {
        /// The attempt. Processed only in the term in which it was forwarded.
        forward: ForwardId,
        ids: Vec<ProposalId>,
        reason: Rejection,
    },
    /// A follower requests a read index (dissertation §6.4).
    ReadIndex {
        /// A batch of reads of this follower, which can combine many [`super::Input::Read`]s. Its
        /// id is never used again, not even after a restart.
        id: ReadId,
    },
    /// The follower can serve that batch when it has applied `index`.
    ReadIndexReply {
        id: ReadId,
        /// `None` if the sender is not the leader or is overloaded. Then the follower asks again.
        index: Option<LogIndex>,
    },
    /// Keep these entries on disk, because members that are behind need them.
    Retain { retention: Retention },
    /// Start an election now: the sender transfers its leadership (dissertation §3.10).
    TimeoutNow,
    /// The sender gives up its leadership, because its entries were late.
    Resign {
        /// How many leaders have resigned since the group last worked well, with this one.
        in_a_row: u64,
    },
    /// The sender needs the commands of the entries from `first` to `last`, unless these are 0. It
    /// needs a snapshot if it has lost its state machine.
    RepairRequest { first: LogIndex, last: LogIndex, has_lost_state: bool },
    /// Those of the requested entries that the sender has. They can have other terms than the
    /// damaged ones.
    RepairResponse { entries: Vec<Entry> },
}

/// Why a proposal or read was rejected. It has had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// This node is not the leader. `leader` is the leader, if known.
    NotLeader { leader: Option<NodeId> },
    /// A queue is full. Try again later.
    Overloaded,
    /// The leader is transferring its leadership. Try again in a moment.
    Transferring,
    /// The log of the leader can no longer be written.
    DiskFailed,
}
