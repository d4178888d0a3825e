//! The messages and records of ZAB.

use crate::protocols::{Command, Summary};
use quorate_types::NodeId;
use std::fmt;

/// The number of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Zxid {
    pub(super) epoch: u64,
    pub(super) counter: u64,
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.counter)
    }
}

pub type Proposal = (Zxid, Command);

/// How new a member's history is. The highest one should lead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Candidate {
    pub(super) current_epoch: u64,
    pub(super) last: Zxid,
    pub(super) id: NodeId,
}

#[derive(Clone, Debug)]
pub enum Message {
    /// A member passes a command of its client to the leader.
    Request {
        command: Command,
    },
    /// Phase 0: how new the sender's history is, and who should lead.
    Vote {
        candidate: Candidate,
        leader: NodeId,
    },
    /// This member leads: follow it.
    Leads,
    /// Phase 1: I follow you, and this is the newest epoch that I have accepted (CEPOCH).
    Follow {
        accepted_epoch: u64,
    },
    /// This is the new epoch (NEWEPOCH).
    NewEpoch {
        epoch: u64,
    },
    /// I follow nobody in an older epoch, and have this history (ACK-E). If `promised` is false, I
    /// had accepted this epoch before, maybe from another leader.
    AcceptEpoch {
        epoch: u64,
        promised: bool,
        current_epoch: u64,
        history: Vec<Proposal>,
    },
    /// Phase 2: store this history (NEWLEADER).
    NewLeader {
        epoch: u64,
        history: Vec<Proposal>,
    },
    /// It is on my disk (ACK-LD).
    HistoryStored {
        epoch: u64,
        last: Zxid,
    },
    /// You can serve clients. Everything up to `committed` is committed (COMMIT-LD).
    UpToDate {
        committed: Zxid,
    },
    /// Phase 3.
    Propose {
        zxid: Zxid,
        command: Command,
    },
    Ack {
        zxid: Zxid,
    },
    Commit {
        zxid: Zxid,
    },
    /// The leader is alive.
    Ping,
    Pong,
}

/// A change of the durable state.
#[derive(Clone, Debug)]
pub enum Record {
    AcceptedEpoch(u64),
    CurrentEpoch(u64),
    /// Replaces the whole history.
    History(Vec<Proposal>),
    /// Adds to the history.
    Proposal(Proposal),
}

impl Message {
    pub(super) fn describe(&self, summary: Summary) -> Summary {
        let proposal = |summary: Summary, (zxid, command): &Proposal| {
            summary.number("zxid", zxid).value(*command)
        };
        match self {
            Message::Request { command } => summary.named("Request").value(*command),
            Message::Vote { candidate: Candidate { current_epoch, last, .. }, leader } => {
                let vote = summary.named("Vote").number("for node", leader);
                vote.number("current epoch", current_epoch).number("last zxid", last)
            }
            Message::Leads => summary.named("Leads"),
            Message::Follow { accepted_epoch } => {
                summary.named("Follow").number("accepted epoch", accepted_epoch)
            }
            Message::NewEpoch { epoch } => summary.named("NewEpoch").number("epoch", epoch),
            Message::AcceptEpoch { epoch, promised, current_epoch, history } => {
                let accept =
                    summary.named("AcceptEpoch").number("epoch", epoch).flag("promised", *promised);
                accept.number("current epoch", current_epoch).list("history", history, proposal)
            }
            Message::NewLeader { epoch, history } => {
                summary.named("NewLeader").number("epoch", epoch).list("history", history, proposal)
            }
            Message::HistoryStored { epoch, last } => {
                summary.named("HistoryStored").number("epoch", epoch).number("last zxid", last)
            }
            Message::UpToDate { committed } => {
                summary.named("UpToDate").number("committed zxid", committed)
            }
            Message::Propose { zxid, command } => {
                proposal(summary.named("Propose"), &(*zxid, *command))
            }
            Message::Ack { zxid } => summary.named("Ack").number("zxid", zxid),
            Message::Commit { zxid } => summary.named("Commit").number("zxid", zxid),
            Message::Ping => summary.named("Ping"),
            Message::Pong => summary.named("Pong"),
        }
    }
}
