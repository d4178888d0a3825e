//! What a group owes its Redis machine: the outcome of each proposal and round, and the leader.
//!
//! **Invariant:** the core accepts or rejects a proposal within one step. So a rejection without a
//! request number belongs to the entry that is being proposed.

use crate::machine::redis::SoleLeader;
use quorate_consensus::raft::{Raft, ReadId};
use quorate_types::NodeId;

#[derive(Default)]
pub(super) struct MachineLink {
    /// The leader that the machine knows.
    known_leader: Option<NodeId>,
    /// The entry that is being proposed.
    proposing: Option<u64>,
    /// The number of the machine's last entry that the core has accepted.
    appended: u64,
    /// The newest round that the core has not confirmed.
    unconfirmed: Option<u64>,
    /// Shared with the machine, if that has Redis data.
    sole_leader: Option<SoleLeader>,
}

impl MachineLink {
    pub fn share_sole_leader(&mut self, sole_leader: SoleLeader) {
        self.sole_leader = Some(sole_leader);
    }

    /// Call this after each step of the core, before its effects let other nodes vote. From then
    /// on, the machine must know that this node is not the only voter any more.
    pub fn update_sole_leader(&self, raft: &Raft) {
        if let Some(sole_leader) = &self.sole_leader {
            sole_leader.set(raft.leads_alone().then(|| raft.term()));
        }
    }

    /// Returns whether this leader is news for the machine.
    pub fn set_leader(&mut self, leader: NodeId) -> bool {
        self.known_leader.replace(leader) != Some(leader)
    }

    /// The core gets the entry with this number in its next step.
    pub fn begin_proposal(&mut self, number: u64) {
        self.proposing = Some(number);
    }

    /// The core has rejected an entry. Returns its number, if the machine has proposed it.
    pub fn reject_proposal(&mut self) -> Option<u64> {
        self.proposing.take()
    }

    /// The step is over, so the entry is in the log unless it was rejected.
    pub fn end_proposal(&mut self) {
        if let Some(number) = self.proposing.take() {
            self.appended = number;
        }
    }

    pub fn appended(&self) -> u64 {
        self.appended
    }

    pub fn on_round_rejected(&mut self, id: ReadId) {
        self.unconfirmed = self.unconfirmed.max(Some(id.0));
    }

    /// The round that must be repeated. It counts for the earlier ones.
    pub fn take_rejected_round(&mut self) -> Option<ReadId> {
        self.unconfirmed.take().map(ReadId)
    }
}
