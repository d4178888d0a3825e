//! Changes of the members of a running group.
//!
//! Problem: members cannot all switch to a new quorum at the same moment. And a new member with an
//! empty log must not delay commits.
//!
//! Idea: the caller repeatedly states the desired members, and the leader moves towards them in
//! safe steps. First, new members receive the log without a vote. Then one *joint* configuration
//! gives votes to those that have caught up, and removes the votes of leaving members. It needs the
//! majorities of both the old and the new voters. When it is committed, the leader replaces it by
//! the new configuration alone.
//!
//! **Invariant:** a change starts only when the previous configuration and an entry of this
//! leader's term are committed. Voters change only by a joint configuration.
//!
//! Source: Raft §6; dissertation §4.2.1 (learners), §4.2.2 (a leader that removes itself), §4.3
//! (joint consensus). A change waits for an entry of the leader's own term, because changes of one
//! member at a time were unsafe without it (the known error in dissertation §4.1).

use super::Raft;
use super::configuration::Configuration;
use super::coverage_points;
use super::input::Effect;
use super::message::{Body, Payload, SnapshotMeta};
use super::progress::ProgressState;
use quorate_types::{LogIndex, NodeId, bug, reach};

/// A new member has caught up if it lacks at most this many committed entries. Under load, these
/// are replicated in a moment.
const CAUGHT_UP_ENTRIES: u64 = 1024;

impl Raft {
    /// Sets the initial members of a new group. This writes nothing: the first leader writes the
    /// members as the first entry of the log. A member that restarts before that gets them again.
    pub(super) fn on_initial_members(&mut self, members: Configuration, campaigns: bool) {
        let is_new =
            self.log.last_index() == LogIndex(0) && self.log.configuration().voters().is_empty();
        if !is_new || self.is_installing() || !members.is_voter(self.config.id) {
            return;
        }
        coverage_points::GROUP_BEGUN.reach();
        let campaigns = campaigns || members.voters().len() == 1;
        self.log.reset(SnapshotMeta { configuration: members, ..SnapshotMeta::default() });
        if campaigns && self.leader.is_none() {
            self.election.hurry(self.now);
        }
    }

    /// Does the next step towards `target` if one is possible now. Ignored if this member is not
    /// the leader.
    ///
    /// # Panics
    /// If `target` is joint or has no voters.
    pub(super) fn on_change_members(&mut self, target: &Configuration, out: &mut Vec<Effect>) {
        assert!(
            !target.is_joint() && !target.voters().is_empty(),
            "the desired configuration has voters and is not joint"
        );
        if !self.may_change_members() {
            return;
        }
        let Some(next) = self.next_configuration(target) else { return };
        if next.is_joint() {
            coverage_points::CHANGE_BEGUN.reach();
        } else {
            coverage_points::LEARNERS_CHANGED.reach();
        }
        self.append_configuration(next, out);
    }

    /// Handles [`super::Input::InformRemoved`].
    pub(super) fn inform_former_member(&mut self, id: NodeId, out: &mut Vec<Effect>) {
        let next = self.log.last_index().next();
        let now = self.now;
        bug!(FORMER_MEMBER_IGNORED, return);
        if self.log.configuration().contains(id) {
            return;
        }
        if let Some(leadership) = &mut self.leadership {
            reach!("raft: a leader informed a former member");
            leadership.add_follower(id, next, now);
            self.replicate_to(id, out);
        }
    }

    /// Stops sending the log to former members that know of their removal or do not respond.
    pub(super) fn forget_former_members(&mut self) {
        let configuration = self.log.configuration();
        let changed_at = self.log.configuration_index();
        let now = self.now;
        let timeout = 2 * self.config.election_timeout_max;
        if changed_at > self.commit {
            return;
        }
        if let Some(leadership) = &mut self.leadership {
            leadership.retain_followers(|id, progress| {
                let is_informed = progress.knows_committed(changed_at);
                let is_silent = now.since(progress.last_contact()) > timeout;
                configuration.contains(id) || !(is_informed || is_silent)
            });
        }
    }

    /// Whether a change can start: this member leads, does not transfer its leadership, and the
    /// current members are committed.
    fn may_change_members(&self) -> bool {
        let Some(leadership) = &self.leadership else { return false };
        let mut is_settled =
            self.log.configuration_index() <= self.commit && !self.log.configuration().is_joint();
        bug!(CHANGE_UNCOMMITTED, is_settled = true);
        !leadership.is_transferring() && leadership.has_committed(self.commit) && is_settled
    }

    /// The next configuration on the way to `target`; `None` if there is nothing to do, or not yet.
    fn next_configuration(&self, target: &Configuration) -> Option<Configuration> {
        let present = self.log.configuration();
        let is_ready = |id: NodeId| present.is_voter(id) || self.has_caught_up(id);
        let mut voters: Vec<NodeId> =
            target.voters().iter().copied().filter(|id| is_ready(*id)).collect();
        if !self.could_decide(&voters) {
            if voters != present.voters() {
                coverage_points::CHANGE_WITHOUT_QUORUM_HELD_BACK.reach();
            }
            voters = present.voters().to_vec();
        }
        let mut outgoing =
            if voters == present.voters() { Vec::new() } else { present.voters().to_vec() };
        bug!(CHANGE_WITHOUT_JOINT, outgoing.clear());
        // A new voter is a learner until it gets its vote, even while the change is delayed.
        let learners = target.learners().iter().chain(target.voters()).copied().collect();
        let next = Configuration::new(voters, outgoing, learners);
        (next != *present).then_some(next)
    }

    /// Whether a majority of `voters` has responded to this leader, and recently. Then it can
    /// commit with them at once.
    fn could_decide(&self, voters: &[NodeId]) -> bool {
        let has_responded = |id: NodeId| {
            let progress = self.leadership.as_ref().and_then(|leadership| leadership.progress(id));
            id == self.config.id || progress.is_some_and(|progress| progress.confirmed_round() > 0)
        };
        Configuration::of_voters(voters.to_vec())
            .has_quorum(|id| has_responded(id) && self.is_active(id) && !self.is_damaged_member(id))
    }

    /// Whether a learner has almost all committed entries, and the newest configuration. Without
    /// that, it may believe that it is no member, and delete its data.
    #[must_use]
    pub fn has_caught_up(&self, id: NodeId) -> bool {
        let Some(leadership) = &self.leadership else { return false };
        // A former member gets the log until it knows of its removal. Then it deletes its data.
        let mut is_member = self.log.configuration().contains(id);
        bug!(FORMER_MEMBER_PROMOTED, is_member = true);
        if !is_member {
            return false;
        }
        let progress = leadership.progress(id);
        let mut configured_at = self.log.configuration_index();
        bug!(VOTE_BEFORE_MEMBERSHIP, configured_at = LogIndex(0));
        progress.is_some_and(|progress| {
            progress.state() == ProgressState::Replicate
                && !progress.is_damaged(self.now)
                && progress.matched() >= configured_at
                && progress.matched().0 + CAUGHT_UP_ENTRIES >= self.commit.0
                && self.is_active(id)
        })
    }

    /// The other members with the last entry that each one is known to have. Empty if this node is
    /// not the leader.
    #[must_use]
    pub fn followers(&self) -> Vec<(NodeId, LogIndex)> {
        self.progress().map(|(id, progress)| (id, progress.matched())).collect()
    }

    /// Appends `next`, which is in force from now on.
    fn append_configuration(&mut self, next: Configuration, out: &mut Vec<Effect>) {
        let now = self.now;
        let after = self.log.last_index().next();
        let leadership = self.leadership.as_mut().expect("only a leader changes members");
        for id in next.members().filter(|id| *id != self.config.id) {
            leadership.add_follower(id, after, now);
        }
        self.append_as_leader(std::iter::once(Payload::Configuration(next)), out);
    }

    /// The commit index has moved. If that committed a configuration, this continues the change. It
    /// may end this leadership.
    pub(super) fn continue_change(&mut self, out: &mut Vec<Effect>) {
        if self.leadership.is_none() || self.log.configuration_index() > self.commit {
            return;
        }
        let present = self.log.configuration().clone();
        if present.is_joint() {
            let voters = present.voters().to_vec();
            let next = Configuration::new(voters, Vec::new(), present.learners().to_vec());
            coverage_points::CHANGE_ENDED.reach();
            return self.append_configuration(next, out);
        }
        // Former members stay followers until they know of this commit: see
        // `forget_former_members`.
        if !present.is_voter(self.config.id) {
            self.leave_leadership(out);
        }
    }

    /// This leader has committed a configuration in which it has no vote.
    fn leave_leadership(&mut self, out: &mut Vec<Effect>) {
        coverage_points::LEADER_LEFT.reach();
        if let Some(successor) = self.best_successor() {
            self.send(successor, Body::TimeoutNow, out);
        }
        let term = self.hard_state.term;
        self.become_follower(term);
    }

    /// All members that may be needed for a quorum. These are the members of the newest
    /// configuration, of the previous one until the newest is known to be committed, and of a
    /// snapshot that is being installed.
    #[must_use]
    pub fn possible_members(&self) -> Vec<NodeId> {
        let newest = self.log.configuration().members();
        let is_open = self.log.configuration_index() > self.commit;
        let before = self.log.previous_configuration().members().filter(|_| is_open);
        let mut members: Vec<NodeId> =
            newest.chain(before).chain(self.incoming.installing_members()).collect();
        members.sort_unstable();
        members.dedup();
        members
    }

    /// The members before the first configuration in the log. Empty if they are unknown.
    #[must_use]
    pub fn first_configuration(&self) -> Configuration {
        self.log.first_configuration()
    }

    /// Whether this node is the leader and the only voter, so that no other leader can be elected
    /// without it.
    #[must_use]
    pub fn leads_alone(&self) -> bool {
        let is_only = self.log.configuration().all_voters().all(|id| id == self.config.id);
        self.leadership.is_some() && is_only && !self.disk.has_failed()
    }

    /// The index of the newest configuration. Up to the compaction point if it came with a
    /// snapshot.
    #[must_use]
    pub fn configuration_index(&self) -> LogIndex {
        self.log.configuration_index()
    }
}

#[cfg(test)]
mod tests {
    use crate::bugs;
    use crate::raft::{
        Body, Config, Configuration, Effect, Input, Message, Raft, Restored, SnapshotMeta,
    };
    use quorate_types::{LogIndex, NodeId, Time};

    /// Takes a step, and makes its writes durable.
    fn step(raft: &mut Raft, input: Input) {
        let mut effects = Vec::new();
        raft.step(Time(1), input, &mut effects);
        for effect in effects {
            if let Effect::Append { write, .. } = effect {
                step(raft, Input::Persisted { write });
            }
        }
    }

    /// The only voter adds node 2 as a learner with entry 2, and informs node 3 that it was
    /// removed.
    fn has_caught_up(id: u64, matched: u64) -> bool {
        let configuration = Configuration::of_voters(vec![NodeId(1)]);
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        let mut raft = Raft::new(
            Config::new(NodeId(1)),
            Restored { snapshot, ..Restored::default() },
            Time(1),
            1,
        );
        step(&mut raft, Input::Tick);
        let target = Configuration::new(vec![NodeId(1)], Vec::new(), vec![NodeId(2)]);
        step(&mut raft, Input::ChangeMembers { target });
        step(&mut raft, Input::InformRemoved { id: NodeId(3) });
        let message = Message {
            term: raft.term(),
            body: Body::AppendAccepted { matched: LogIndex(matched) },
        };
        step(&mut raft, Input::Message { from: NodeId(id), message });
        raft.has_caught_up(NodeId(id))
    }

    /// Otherwise, it may delete its data after it has got a vote.
    #[test]
    fn a_node_catches_up_only_if_it_knows_that_it_is_a_member() {
        assert!(has_caught_up(2, 2));
        for (bug, id, matched) in
            [(bugs::VOTE_BEFORE_MEMBERSHIP, 2, 1), (bugs::FORMER_MEMBER_PROMOTED, 3, 2)]
        {
            assert!(!has_caught_up(id, matched), "{bug:?}");
            assert!(bug.inject_into(|| has_caught_up(id, matched)).unwrap(), "{bug:?}");
        }
    }
}
