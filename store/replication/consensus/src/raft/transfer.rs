//! Leadership transfers.
//!
//! Problem: without a transfer, the group has no leader for an election timeout.
//!
//! Idea: the leader rejects new proposals and brings the log of the successor up to date. Then it
//! tells the successor to start an election at once. The other members vote although they still
//! hear from the leader.
//!
//! **Invariant:** after this message, the leader uses no leases until the end of its term, because
//! the message can arrive at any later time.
//!
//! Source: dissertation §3.10.

use super::Raft;
use super::coverage_points;
use super::input::{Effect, Role};
use super::message::Body;
use quorate_types::{NodeId, Term};

impl Raft {
    pub(super) fn on_transfer_leadership(&mut self, to: NodeId, out: &mut Vec<Effect>) {
        let can_lead = self.log.configuration().is_voter(to) && !self.is_damaged_member(to);
        let deadline = self.now + self.config.election_timeout_max;
        let Some(leadership) = &mut self.leadership else { return };
        if can_lead && leadership.start_transfer(to, deadline) {
            self.replicate_to(to, out);
            self.continue_transfer(to, out);
        }
    }

    /// Tells the successor to start an election when it has the whole log. `from` is the member
    /// that just responded.
    pub(super) fn continue_transfer(&mut self, from: NodeId, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        if leadership.take_timeout_now(
            from,
            self.log.last_index(),
            self.now,
            self.config.heartbeat_interval,
        ) {
            self.send(from, Body::TimeoutNow, out);
        }
    }

    /// Aborts an overdue transfer, or repeats a message that may be lost.
    pub(super) fn check_transfer(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = &mut self.leadership else { return };
        if let Some(to) = leadership.check_transfer(self.now) {
            self.continue_transfer(to, out);
        }
    }

    /// Reaches coverage points when this member is about to become a follower in `term`.
    pub(super) fn cover_end_of_leadership(&self, term: Term) {
        let Some(leadership) = self.leadership.as_ref().filter(|_| term > self.hard_state.term)
        else {
            return;
        };
        coverage_points::HIGHER_TERM_SEEN_BY_LEADER.reach();
        if leadership.has_notified_successor() {
            coverage_points::TRANSFER_FINISHED.reach();
        }
    }

    /// The leader transfers its leadership to this member.
    pub(super) fn on_timeout_now(&mut self, leader: NodeId) {
        if self.role == Role::Follower && self.leader == Some(leader) {
            self.campaign_at_once();
        }
    }
}
