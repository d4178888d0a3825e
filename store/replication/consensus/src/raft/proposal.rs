//! How proposals get from any member into the log of the leader.
//!
//! Problem: a client can send a command to any member. It must reach the leader and enter the log
//! at most once, although messages can be repeated and rejected commands are proposed again.
//!
//! Idea: a follower forwards proposals with a number that is used once. The leader accepts a number
//! at most once, and only in the term in which it was forwarded. The origin processes a rejection
//! at most once, and only in that term. So a repeated message is never mistaken for a new attempt.
//!
//! **Invariant:** a rejected proposal is in no log and will not enter one by that attempt.
//!
//! Source: our own; dissertation §6.2 does not specify how requests are routed.

use super::Raft;
use super::coverage_points;
use super::input::Effect;
use super::log::ENTRY_OVERHEAD_BYTES;
use super::message::{Body, ForwardId, Payload, Proposal, ProposalId, Rejection};
use quorate_types::{NodeId, Rng, bug, reach};
use std::collections::VecDeque;

/// How far attempts can be reordered. Later ones are dropped, and their outcome is unknown.
const WINDOW: u64 = 128;
/// Number of restarts of one follower within a leadership that are remembered. The oldest one is
/// forgotten.
const MAX_INCARNATIONS: usize = 4;

/// The numbers that were seen of a sequence that mostly counts up.
#[derive(Clone, Copy, Default)]
struct SeenNumbers {
    /// One more than the largest number that was seen.
    end: u64,
    /// Bit n: whether `end - 1 - n` was seen.
    recent: u128,
}

impl SeenNumbers {
    /// Records `number` and returns whether it is certainly new.
    fn insert(&mut self, number: u64) -> bool {
        if number >= self.end {
            let shift = number + 1 - self.end;
            self.recent = if shift >= WINDOW { 0 } else { self.recent << shift };
            self.end = number + 1;
            self.recent |= 1;
            return true;
        }

        let age = self.end - 1 - number;
        // An older number has left the window, so it may have been seen.
        if age >= WINDOW || self.recent >> age & 1 == 1 {
            return false;
        }
        self.recent |= 1 << age;
        true
    }
}

/// The forwarded attempts that a leader has seen from one member, within one term.
#[derive(Default)]
pub struct SeenForwards {
    incarnations: VecDeque<(u64, SeenNumbers)>,
}

impl SeenForwards {
    /// Records an attempt and returns whether it is certainly new. An attempt that arrives after
    /// many later ones counts as seen.
    pub fn insert(&mut self, forward: ForwardId) -> bool {
        if let Some((_, seen)) = self
            .incarnations
            .iter_mut()
            .find(|(incarnation, _)| *incarnation == forward.incarnation)
        {
            return seen.insert(forward.number);
        }

        if self.incarnations.len() == MAX_INCARNATIONS {
            self.incarnations.pop_front();
        }
        let mut seen = SeenNumbers::default();
        seen.insert(forward.number);
        self.incarnations.push_back((forward.incarnation, seen));
        true
    }
}

/// The attempts of this member.
pub(super) struct Forwards {
    incarnation: u64,
    next: u64,
    /// The first number of the current term.
    floor: u64,
    rejected: SeenNumbers,
}

impl Forwards {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Forwards {
            incarnation: rng.next_u64(),
            next: 0,
            floor: 0,
            rejected: SeenNumbers::default(),
        }
    }

    pub(super) fn on_new_term(&mut self) {
        self.floor = self.next;
    }

    /// Whether this is the first rejection of `forward` and belongs to the current term.
    fn accepts_rejection(&mut self, forward: ForwardId) -> bool {
        let is_current = forward.incarnation == self.incarnation
            && (self.floor..self.next).contains(&forward.number);
        is_current && self.rejected.insert(forward.number)
    }
}

impl Raft {
    pub(super) fn on_propose(&mut self, proposals: Vec<Proposal>, out: &mut Vec<Effect>) {
        if proposals.is_empty() {
            return;
        }

        if self.disk.has_failed() {
            out.push(Effect::Rejected { ids: ids(&proposals), reason: Rejection::DiskFailed });
        } else if self.leadership.is_some() {
            if let Some((ids, reason)) = self.take_proposals(proposals, out) {
                out.push(Effect::Rejected { ids, reason });
            }
        } else if let Some(leader) = self.leader {
            let forward =
                ForwardId { incarnation: self.forwards.incarnation, number: self.forwards.next };
            self.forwards.next += 1;
            self.send(leader, Body::Forward { forward, proposals }, out);
        } else {
            let reason = Rejection::NotLeader { leader: None };
            out.push(Effect::Rejected { ids: ids(&proposals), reason });
        }
    }

    /// Appends as many proposals as the limit allows. Returns the rejected ones.
    fn take_proposals(
        &mut self,
        mut proposals: Vec<Proposal>,
        out: &mut Vec<Effect>,
    ) -> Option<(Vec<ProposalId>, Rejection)> {
        let leadership = self.leadership.as_ref().expect("only a leader accepts proposals");

        // After its own removal, a leader would never learn whether later entries are committed.
        let mut is_leaving = !self.log.configuration().contains(self.config.id);
        reach!("raft: a leader got a proposal during its own removal", if is_leaving);
        bug!(LEADER_REMOVES_ITSELF, is_leaving = false);
        if leadership.is_transferring() || is_leaving || self.is_damaged() {
            coverage_points::PROPOSALS_DURING_TRANSFER.reach();
            return Some((ids(&proposals), Rejection::Transferring));
        }

        let lens_bytes =
            proposals.iter().map(|proposal| ENTRY_OVERHEAD_BYTES + proposal.command.len());
        let fitting = leadership.count_fitting(lens_bytes, self.config.max_uncommitted_bytes);
        let refused = proposals.split_off(fitting);
        if !proposals.is_empty() {
            let commands = proposals.into_iter().map(|proposal| Payload::Command(proposal.command));
            self.append_as_leader(commands, out);
        }

        if refused.is_empty() {
            return None;
        }
        coverage_points::PROPOSALS_OVERLOADED.reach();
        Some((ids(&refused), Rejection::Overloaded))
    }

    /// A member has forwarded proposals in the current term.
    pub(super) fn on_forward(
        &mut self,
        from: NodeId,
        forward: ForwardId,
        proposals: Vec<Proposal>,
        out: &mut Vec<Effect>,
    ) {
        let refusal = match &mut self.leadership {
            Some(leadership) => {
                let mut is_new = leadership.insert_forward(from, forward);
                bug!(DUPLICATE_FORWARD_APPENDED, is_new = true);
                if !is_new {
                    // The first copy may be in the log, so a rejection could be false.
                    coverage_points::FORWARD_REPEATED.reach();
                    return;
                }
                self.take_proposals(proposals, out)
            }
            // This member may have been the leader in this term before a restart, and may have
            // accepted this attempt. So it cannot respond.
            None if self.hard_state.vote == Some(self.config.id) => {
                coverage_points::FORWARD_UNKNOWN.reach();
                None
            }
            None => Some((ids(&proposals), Rejection::NotLeader { leader: self.leader })),
        };

        if let Some((ids, reason)) = refusal {
            self.send(from, Body::ForwardRejected { forward, ids, reason }, out);
        }
    }

    pub(super) fn on_forward_rejected(
        &mut self,
        forward: ForwardId,
        ids: Vec<ProposalId>,
        reason: Rejection,
        out: &mut Vec<Effect>,
    ) {
        if self.forwards.accepts_rejection(forward) {
            coverage_points::FORWARD_REJECTED.reach();
            out.push(Effect::Rejected { ids, reason });
        }
    }
}

fn ids(proposals: &[Proposal]) -> Vec<ProposalId> {
    proposals.iter().map(|proposal| proposal.id).collect()
}

#[cfg(test)]
mod tests {
    use super::{ForwardId, MAX_INCARNATIONS, SeenForwards, SeenNumbers, WINDOW};

    #[test]
    fn a_number_is_new_only_once_and_not_if_it_is_too_old() {
        let mut seen = SeenNumbers::default();
        let mut check = |number, expect| assert_eq!(seen.insert(number), expect, "{number}");
        check(0, true);
        check(0, false);
        check(3, true);
        check(1, true);
        check(1, false);
        check(2 + WINDOW, true);
        check(3, false);
        check(2, false);
        check(4, true);
        check(10 * WINDOW, true);
        check(9 * WINDOW, false);
        check(9 * WINDOW + 1, true);
    }

    #[test]
    fn a_restarted_member_can_reuse_numbers() {
        let mut seen = SeenForwards::default();
        for incarnation in 0..2 * MAX_INCARNATIONS as u64 {
            assert!(seen.insert(ForwardId { incarnation, number: 0 }));
            assert!(!seen.insert(ForwardId { incarnation, number: 0 }));
        }
        assert_eq!(seen.incarnations.len(), MAX_INCARNATIONS);
    }
}
