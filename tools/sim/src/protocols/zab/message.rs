//! The messages and records of ZAB.

use crate::protocols::{COMMAND_BYTES, Command, NUMBER};
use quorate_types::NodeId;
use std::fmt;

/// The number of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Zxid {
    pub(super) epoch: u64,
    pub(super) counter: u64,
}

impl fmt::Debug for Zxid {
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
    /// I follow nobody in an older epoch, and have this history (ACK-E). If `promised` is false, I had accepted this
    /// epoch before, maybe from another leader.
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
    pub(super) fn describe(&self) -> (&'static str, usize) {
        let list = |history: &[Proposal]| history.len() * (2 * NUMBER + COMMAND_BYTES);
        match self {
            Message::Request { .. } => ("Request", COMMAND_BYTES),
            Message::Vote { .. } => ("Vote", 4 * NUMBER),
            Message::Leads => ("Leads", NUMBER),
            Message::Follow { .. } => ("Follow", NUMBER),
            Message::NewEpoch { .. } => ("NewEpoch", NUMBER),
            Message::AcceptEpoch { history, .. } => ("AcceptEpoch", 2 * NUMBER + list(history)),
            Message::NewLeader { history, .. } => ("NewLeader", NUMBER + list(history)),
            Message::HistoryStored { .. } => ("HistoryStored", 3 * NUMBER),
            Message::UpToDate { .. } => ("UpToDate", 2 * NUMBER),
            Message::Propose { .. } => ("Propose", 2 * NUMBER + COMMAND_BYTES),
            Message::Ack { .. } => ("Ack", 2 * NUMBER),
            Message::Commit { .. } => ("Commit", 2 * NUMBER),
            Message::Ping => ("Ping", NUMBER),
            Message::Pong => ("Pong", NUMBER),
        }
    }
}
