//! Signatures and messages of PBFT.
//!
//! **Idea:** in a simulator, a signature is the name of the signer. [`Signed`] has no public
//! constructor but [`Signer::sign`], and each member has only its own signer. So a member that lies
//! can sign what it wants, but not in the name of others.

use crate::protocols::{Command, Position, Summary, Value};
use quorate_types::NodeId;

/// A signed statement of a member, which the receiver can forward to others as proof.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Signed<T> {
    pub by: NodeId,
    pub said: T,
}

#[derive(Clone, Copy, Debug)]
pub struct Signer(NodeId);

impl Signer {
    pub(super) fn new(id: NodeId) -> Self {
        Signer(id)
    }

    pub fn sign<T>(self, said: T) -> Signed<T> {
        Signed { by: self.0, said }
    }
}

/// Represents a value or a whole history in votes. Different ones have different digests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Digest(u64);

impl Digest {
    #[must_use]
    pub fn of(value: Value) -> Self {
        Digest::default().then(value)
    }

    /// The digest of a history with one more value.
    #[must_use]
    pub fn then(self, value: Value) -> Self {
        let value = value.map_or(0, |Command(number)| number + 1);
        Digest((self.0.rotate_left(23) ^ (value + 1)).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

/// A vote for the value at a position, in a view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Vote {
    pub view: u64,
    pub number: Position,
    pub digest: Digest,
}

/// The primary's assignment of a position (PRE-PREPARE).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proposal {
    pub view: u64,
    pub number: Position,
    pub value: Value,
}

impl Proposal {
    #[must_use]
    pub fn vote(&self) -> Vote {
        Vote { view: self.view, number: self.number, digest: Digest::of(self.value) }
    }
}

/// The proof that a value is prepared: the proposal, and equal votes of a quorum without the
/// primary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Certificate {
    pub proposal: Signed<Proposal>,
    pub prepares: Vec<Signed<Vote>>,
}

/// The history up to here has this digest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub number: Position,
    pub digest: Digest,
}

/// A vote for a new view, with everything that the signer knows to be prepared after a stable
/// checkpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ViewChange {
    pub view: u64,
    pub stable: Vec<Signed<Checkpoint>>,
    pub prepared: Vec<Certificate>,
}

/// The start of a view: the votes for it, and the proposals that follow from them. Any member can
/// pass it on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewView {
    pub view: u64,
    pub changes: Vec<Signed<ViewChange>>,
    pub proposals: Vec<Signed<Proposal>>,
}

#[derive(Clone, Debug)]
pub enum Message {
    Request {
        command: Command,
    },
    PrePrepare(Signed<Proposal>),
    Prepare(Signed<Vote>),
    Commit(Vote),
    Checkpoint(Signed<Checkpoint>),
    ViewChange(Signed<ViewChange>),
    NewView(NewView),
    /// The sender is in this view, and has executed this many requests.
    Status {
        view: u64,
        executed: Position,
    },
    /// The sender has executed these values from `first` on.
    Executed {
        first: Position,
        values: Vec<Value>,
    },
}

impl Message {
    pub(super) fn describe(&self, summary: Summary) -> Summary {
        match self {
            Message::Request { command } => summary.named("Request").value(*command),
            Message::PrePrepare(signed) => proposal(summary.named("PrePrepare"), signed),
            Message::Prepare(signed) => vote(summary.named("Prepare"), &signed.said),
            Message::Commit(commit) => vote(summary.named("Commit"), commit),
            Message::Checkpoint(signed) => checkpoint(summary.named("Checkpoint"), signed),
            Message::ViewChange(signed) => view_change(summary.named("ViewChange"), signed),
            Message::NewView(NewView { view, changes, proposals }) => {
                let start = summary.named("NewView").number("view", view);
                start.proofs("votes", changes, view_change).list(
                    "pre-prepares",
                    proposals,
                    proposal,
                )
            }
            Message::Status { view, executed } => {
                summary.named("Status").number("view", view).number("executed up to", executed)
            }
            Message::Executed { first, values } => {
                let executed = summary.named("Executed").number("from sequence number", first);
                executed.list("requests", values, |list, value| list.value(*value))
            }
        }
    }
}

fn vote(summary: Summary, Vote { view, number, digest }: &Vote) -> Summary {
    summary.number("view", view).number("sequence number", number).digest(digest.0).signature()
}

fn proposal(summary: Summary, signed: &Signed<Proposal>) -> Summary {
    vote(summary, &signed.said.vote()).value(signed.said.value)
}

fn checkpoint(summary: Summary, signed: &Signed<Checkpoint>) -> Summary {
    summary.number("sequence number", signed.said.number).digest(signed.said.digest.0).signature()
}

fn view_change(summary: Summary, signed: &Signed<ViewChange>) -> Summary {
    let ViewChange { view, stable, prepared } = &signed.said;
    let certificate = |list, proof: &Certificate| {
        proposal(list, &proof.proposal)
            .proofs("prepares", &proof.prepares, |list, prepare| vote(list, &prepare.said))
    };
    let change = summary.number("view", view).proofs("checkpoints", stable, checkpoint);
    change.list("prepared", prepared, certificate).signature()
}
