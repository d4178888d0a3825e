//! Which members a round for reads asks.
//!
//! Problem: a read needs only a quorum, and a message to each further member costs as much as one
//! to the first.
//!
//! Idea: the regular heartbeats go to all members. Rounds for reads go to the quorum that has
//! responded first.
//!
//! **Invariant:** this only selects receivers. The rule for confirming a round is the same.
//!
//! Source: Moraru et al.: "There Is More Consensus in Egalitarian Parliaments" (2013), the thrifty
//! optimization.

use crate::raft::configuration::Configuration;
use quorate_types::NodeId;

#[derive(Default)]
pub(in crate::raft) struct FastestQuorum {
    /// The newest round that has gone to all members.
    round: u64,
    /// The first voters that have confirmed it.
    voters: Vec<NodeId>,
}

impl FastestQuorum {
    pub(in crate::raft) fn on_asked_all(&mut self, round: u64) {
        self.round = round;
        self.voters.clear();
    }

    pub(in crate::raft) fn has_asked_all(&self, round: u64) -> bool {
        self.round == round
    }

    /// `from` has confirmed this round for the first time.
    pub(in crate::raft) fn on_confirmed(
        &mut self,
        from: NodeId,
        round: u64,
        leader: NodeId,
        members: &Configuration,
    ) {
        if round == self.round && members.is_voter(from) && self.get(leader, members).is_none() {
            self.voters.push(from);
        }
    }

    /// The members that form a quorum with the leader, if they are known.
    pub(in crate::raft) fn get(
        &self,
        leader: NodeId,
        members: &Configuration,
    ) -> Option<&[NodeId]> {
        members.has_quorum(|id| id == leader || self.voters.contains(&id)).then_some(&self.voters)
    }
}
