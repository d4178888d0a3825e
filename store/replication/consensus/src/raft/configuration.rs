//! The members of a group, and what a quorum of them is.
//!
//! Problem: elections, commits, reads and leases need a quorum, and a change of members needs two
//! majorities.
//!
//! Idea: only this file counts. Other code passes a closure over members. This costs O(voters²)
//! without allocation, which is faster than sorting for the few voters of a group.
//!
//! **Invariant:** the three lists are sorted and contain no duplicates. A learner is in neither
//! list of voters. Any two quorums of a configuration have a common voter.
//!
//! Source: Raft §6, dissertation §4.2.1 (learners), §4.3 (joint consensus).

use quorate_types::{NodeId, bug};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Configuration {
    voters: Vec<NodeId>,
    outgoing: Vec<NodeId>,
    learners: Vec<NodeId>,
}

impl Configuration {
    /// During a change of members, `outgoing` contains the voters before the change, and a quorum
    /// also needs their majority. `learners` receive the log but do not count. A learner that is
    /// also a voter is only a voter.
    #[must_use]
    pub fn new(voters: Vec<NodeId>, outgoing: Vec<NodeId>, learners: Vec<NodeId>) -> Self {
        let sorted = |mut ids: Vec<NodeId>| {
            ids.sort_unstable();
            ids.dedup();
            ids
        };
        let voters = sorted(voters);
        let outgoing = sorted(outgoing);
        let mut learners = sorted(learners);
        learners.retain(|id| !voters.contains(id) && !outgoing.contains(id));
        Configuration { voters, outgoing, learners }
    }

    #[must_use]
    pub fn of_voters(voters: Vec<NodeId>) -> Self {
        Configuration::new(voters, Vec::new(), Vec::new())
    }

    /// The voters. During a change, the new ones.
    #[must_use]
    pub fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// The voters before the current change; empty if there is none.
    #[must_use]
    pub fn outgoing(&self) -> &[NodeId] {
        &self.outgoing
    }

    /// The members without a vote.
    #[must_use]
    pub fn learners(&self) -> &[NodeId] {
        &self.learners
    }

    /// Whether a quorum needs two majorities.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    #[must_use]
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    /// Whether `id` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }

    /// All members with a vote, without duplicates.
    pub fn all_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let leaving = self.outgoing.iter().filter(|id| !self.voters.contains(id));
        self.voters.iter().chain(leaving).copied()
    }

    /// All members, without duplicates.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.all_voters().chain(self.learners.iter().copied())
    }

    /// Whether the voters for which `holds` returns true form a quorum. Always false in a group
    /// without voters.
    pub fn has_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        let majority =
            |ids: &[NodeId]| is_majority(ids.iter().filter(|id| holds(**id)).count(), ids.len());
        bug!(JOINT_BY_ONE_HALF, return majority(&self.voters));
        majority(&self.voters) && (self.outgoing.is_empty() || majority(&self.outgoing))
    }

    /// The largest value that a quorum has reached, where `value_of` is the value of each voter.
    /// `None` in a group without voters.
    pub fn agreed<T: Copy + Ord>(&self, value_of: impl Fn(NodeId) -> T) -> Option<T> {
        let incoming = agreed_by_majority(&self.voters, &value_of)?;
        bug!(JOINT_BY_ONE_HALF, return Some(incoming));
        let outgoing = agreed_by_majority(&self.outgoing, &value_of);
        Some(outgoing.map_or(incoming, |outgoing| incoming.min(outgoing)))
    }
}

fn is_majority(count: usize, of: usize) -> bool {
    bug!(QUORUM_OF_HALF, return count >= (of / 2).max(1));
    2 * count > of
}

/// The largest value that a majority of `ids` has reached; `None` if `ids` is empty.
fn agreed_by_majority<T: Copy + Ord>(ids: &[NodeId], value_of: &impl Fn(NodeId) -> T) -> Option<T> {
    let reached_by_majority =
        |value: T| is_majority(ids.iter().filter(|id| value_of(**id) >= value).count(), ids.len());
    ids.iter().map(|id| value_of(*id)).filter(|value| reached_by_majority(*value)).max()
}

#[cfg(test)]
mod tests {
    use super::Configuration;
    use quorate_types::NodeId;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_quorum_is_a_majority_of_each_half() {
        let check = |voters: &[u64], outgoing: &[u64], yes: &[u64], expect| {
            let configuration = Configuration::new(ids(voters), ids(outgoing), Vec::new());
            assert_eq!(
                configuration.has_quorum(|id| yes.contains(&id.0)),
                expect,
                "{voters:?} {outgoing:?} {yes:?}"
            );
        };
        check(&[], &[], &[], false);
        check(&[1], &[], &[1], true);
        check(&[1, 2], &[], &[1], false);
        check(&[1, 2, 3], &[], &[1, 3], true);
        check(&[1, 2, 3, 4], &[], &[1, 3], false);
        check(&[1, 2, 3], &[3, 4, 5], &[1, 2], false);
        check(&[1, 2, 3], &[3, 4, 5], &[1, 3, 4], true);
    }

    #[test]
    fn the_agreed_value_is_the_largest_that_a_quorum_reached() {
        let check = |voters: &[u64], outgoing: &[u64], expect| {
            let configuration = Configuration::new(ids(voters), ids(outgoing), Vec::new());
            assert_eq!(configuration.agreed(|id| id.0 * 10), expect, "{voters:?} {outgoing:?}");
        };
        check(&[], &[], None);
        check(&[7], &[], Some(70));
        check(&[1, 2], &[], Some(10));
        check(&[1, 2, 3], &[], Some(20));
        check(&[1, 2, 3, 4], &[], Some(20));
        check(&[1, 2, 3, 4, 5], &[], Some(30));
        check(&[4, 5, 6], &[1, 2, 3], Some(20));
    }

    #[test]
    fn each_member_is_named_once() {
        let configuration = Configuration::new(ids(&[2, 1, 2]), ids(&[2, 3]), ids(&[4, 3]));
        assert_eq!(configuration.members().collect::<Vec<_>>(), ids(&[1, 2, 3, 4]));
        assert!(configuration.is_voter(NodeId(3)) && !configuration.is_voter(NodeId(4)));
    }
}
