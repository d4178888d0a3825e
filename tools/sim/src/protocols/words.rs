//! The words of each protocol's paper, for reports and timelines.

use super::Protocol;
use quorate_consensus::raft::Role;
use serde::Serialize;

/// The number of a Paxos leadership is its counter times this, plus its proposer.
pub(super) const BALLOT_BASE: u64 = 100;

#[derive(Serialize)]
pub struct Words {
    /// The number of a leadership.
    pub leadership: &'static str,
    /// A position in the log.
    pub position: &'static str,
    /// The state of a command that can no longer be replaced.
    pub committed: &'static str,
    /// What a node does with such a command.
    pub applies: &'static str,
    /// The label for the number of leaderships that began.
    pub elections: &'static str,
    /// The protocol's names for follower, pre-candidate, candidate and leader. Empty if it has no
    /// such role.
    pub roles: [&'static str; 4],
    /// The kinds of messages that nodes send while they are idle.
    pub heartbeats: &'static [&'static str],
}

const RAFT: Words = Words {
    leadership: "term",
    position: "index",
    committed: "committed",
    applies: "applies",
    elections: "elections won",
    roles: ["follower", "pre-candidate", "candidate", "leader"],
    heartbeats: &["Heartbeat", "HeartbeatReply"],
};
const PAXOS: Words = Words {
    leadership: "ballot",
    position: "slot",
    committed: "chosen",
    applies: "applies",
    elections: "ballots won",
    roles: ["acceptor", "", "proposer", "leader"],
    heartbeats: &["Alive"],
};
const VR: Words = Words {
    leadership: "view",
    position: "op-number",
    committed: "committed",
    applies: "executes",
    elections: "views started",
    roles: ["backup", "recovering", "changing views", "primary"],
    heartbeats: &["Commit"],
};
const ZAB: Words = Words {
    leadership: "epoch",
    position: "position",
    committed: "committed",
    applies: "delivers",
    elections: "epochs established",
    roles: ["follower", "looking", "prospective leader", "leader"],
    heartbeats: &["Ping", "Pong"],
};
const PBFT: Words = Words {
    position: "sequence number",
    roles: ["backup", "", "changing views", "primary"],
    heartbeats: &["Status"],
    ..VR
};

impl Protocol {
    #[must_use]
    pub fn words(self) -> &'static Words {
        match self {
            Protocol::Raft => &RAFT,
            Protocol::Paxos => &PAXOS,
            Protocol::Vr => &VR,
            Protocol::Zab => &ZAB,
            Protocol::Pbft => &PBFT,
        }
    }

    /// The number of a leadership, as the protocol's messages show it.
    #[must_use]
    pub fn leadership(self, number: u64) -> String {
        match self {
            Protocol::Paxos => format!("{}.{}", number / BALLOT_BASE, number % BALLOT_BASE),
            _ => number.to_string(),
        }
    }
}

impl Words {
    #[must_use]
    pub fn role(&self, role: Role) -> &'static str {
        let [follower, pre_candidate, candidate, leader] = self.roles;
        match role {
            Role::Follower | Role::Learner => follower,
            Role::PreCandidate => pre_candidate,
            Role::Candidate => candidate,
            Role::Leader => leader,
        }
    }

    #[must_use]
    pub fn leader(&self) -> &'static str {
        self.role(Role::Leader)
    }
}
