//! The votes for a candidate, and whether they prove that it has every committed entry.
//!
//! At least one voter of a quorum has the entry, and it refuses a candidate without it. A voter
//! that may have lost entries proves nothing, and says so in its vote. Then the candidate needs a
//! quorum of other voters, or the votes of all: these include a voter that still has the entry. The
//! loss does not matter to a candidate that was the leader in the term of the loss or later, and
//! has not restarted since. It has every entry in its own log that the lost ones helped to commit.
//!
//! A torn batch was not acknowledged, unless a disk has lost synced sectors. So the candidate first
//! lets one round of pre-votes time out. A voter with a longer log refuses it, and gets time to win
//! instead, unless it has just resigned. After that, the votes of members with a torn batch count
//! as proof (ADR 72).
//!
//! **Invariant:** only votes of one term are counted together.

use crate::raft::Configuration;
use crate::raft::loss::{DAMAGED, TORN};
use quorate_types::{NodeId, Term, bug};
use std::collections::BTreeMap;

/// A voter that refuses delays an election after a torn batch by at most this many rounds. It may
/// be unable to win, for example because its disk has failed.
const REFUSED_ROUNDS_MAX: u32 = 8;

#[derive(Default)]
pub(super) struct Votes {
    /// By voter. The value is `Restored::complete_since` if its log may have a gap, else 0.
    granted: BTreeMap<NodeId, Term>,
    /// The last term in which this member was the leader since its start.
    led: Term,
    /// How many rounds in a row have timed out with a quorum that only torn batches kept from being
    /// a proof.
    torn_rounds: u32,
    /// Whether a voter has refused its pre-vote in this round, and in the one before.
    is_refused: bool,
    was_refused: bool,
}

impl Votes {
    pub(super) fn add(&mut self, from: NodeId, gap_before: Term) {
        self.granted.insert(from, gap_before);
    }

    /// This member no longer campaigns.
    pub(super) fn clear(&mut self) {
        *self = Votes { led: self.led, ..Votes::default() };
    }

    /// A voter has refused its pre-vote.
    pub(super) fn on_refused(&mut self) {
        self.is_refused = true;
    }

    /// The election in a new term begins. Pre-votes do not count in it.
    pub(super) fn on_campaign(&mut self) {
        self.granted.clear();
    }

    /// The round has ended without a leader. All voters have had time to respond.
    pub(super) fn on_timeout(&mut self, configuration: &Configuration) {
        let has_quorum = self.has_quorum(configuration, true);
        self.torn_rounds = if has_quorum { self.torn_rounds.saturating_add(1) } else { 0 };
        self.was_refused = std::mem::take(&mut self.is_refused);
        self.granted.clear();
    }

    /// This member has won the election in `term`.
    pub(super) fn on_elected(&mut self, term: Term) {
        self.clear();
        self.led = term;
    }

    /// Whether the candidate is elected.
    pub(super) fn suffice(&self, configuration: &Configuration) -> bool {
        // Damaged voters can have lost all copies of an entry if they are a majority.
        let is_damaged = |id: &&NodeId| self.granted.get(id) == Some(&DAMAGED);
        let has_copy =
            |voters: &[NodeId]| 2 * voters.iter().filter(is_damaged).count() <= voters.len();
        let have_all_voted = configuration.all_voters().all(|id| self.granted.contains_key(&id));
        self.are_proof(configuration)
            || have_all_voted
                && has_copy(configuration.voters())
                && has_copy(configuration.outgoing())
    }

    /// Whether a quorum proves that the candidate has all committed entries.
    pub(super) fn are_proof(&self, configuration: &Configuration) -> bool {
        self.has_quorum(configuration, self.has_asked_all())
    }

    /// Whether each voter that responds has had its chance to win with the entries of a torn batch.
    fn has_asked_all(&self) -> bool {
        bug!(TORN_BATCH_AWAITED, return false);
        let rounds = if self.is_refused || self.was_refused { REFUSED_ROUNDS_MAX } else { 1 };
        self.torn_rounds >= rounds
    }

    fn has_quorum(&self, configuration: &Configuration, counts_torn: bool) -> bool {
        let is_proof = |gap_before: &Term| match *gap_before {
            Term(0) => true,
            TORN => counts_torn,
            gap_before => self.led > Term(0) && gap_before <= self.led.next(),
        };
        configuration.has_quorum(|id| self.granted.get(&id).is_some_and(is_proof))
    }
}

#[cfg(test)]
mod tests {
    use super::Votes;
    use crate::raft::Configuration;
    use quorate_types::{NodeId, Term};

    /// `votes` are the voters, each with the term before which its log may have a gap.
    fn check(led: u64, votes: &[(u64, u64)], expect: (bool, bool)) {
        let mut all = Votes { led: Term(led), ..Votes::default() };
        votes.iter().for_each(|(id, gap_before)| all.add(NodeId(*id), Term(*gap_before)));
        let configuration = Configuration::of_voters(vec![NodeId(1), NodeId(2), NodeId(3)]);
        assert_eq!(
            (all.suffice(&configuration), all.are_proof(&configuration)),
            expect,
            "{led} {votes:?}"
        );
    }

    #[test]
    fn voters_with_a_gap_elect_only_together() {
        check(0, &[(1, 0)], (false, false));
        check(0, &[(1, 0), (2, 0)], (true, true));
        check(0, &[(1, 0), (2, 5)], (false, false));
        check(0, &[(1, 0), (2, 5), (3, 0)], (true, true));
        check(0, &[(1, 0), (2, 5), (3, 5)], (true, false));
        check(4, &[(1, 0), (2, 5)], (true, true));
        check(3, &[(1, 0), (2, 5)], (false, false));
    }
}
