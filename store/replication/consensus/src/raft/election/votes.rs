//! The votes for a candidate, and whether they prove that it has every committed entry.
//!
//! At least one voter of a quorum has the entry, and it refuses a candidate without it. A voter
//! that may have lost entries proves nothing, and says so in its vote. Then the candidate needs a
//! quorum of other voters, or the votes of all: these include a voter that still has the entry. The
//! loss does not matter to a candidate that was the leader in the term of the loss or later, and
//! has not restarted since. It has every entry in its own log that the lost ones helped to commit.
//!
//! **Invariant:** only votes of one term are counted together.

use crate::raft::Configuration;
use crate::raft::loss::DAMAGED;
use quorate_types::{NodeId, Term};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Votes {
    /// By voter. The value is `Restored::complete_since` if its log may have a gap, else 0.
    granted: BTreeMap<NodeId, Term>,
    /// The last term in which this member was the leader since its start.
    led: Term,
}

impl Votes {
    pub(super) fn add(&mut self, from: NodeId, gap_before: Term) {
        self.granted.insert(from, gap_before);
    }

    /// Another election or term begins.
    pub(super) fn clear(&mut self) {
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
        let is_proof = |gap_before: &Term| {
            *gap_before == Term(0) || (self.led > Term(0) && *gap_before <= self.led.next())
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
