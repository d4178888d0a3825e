//! Nodes that have no copy of a group.
//!
//! **Problem:** clients connect to any node, but a group can be on a few nodes only. The others
//! cannot learn its leader from the log, nor the outcomes of requests to a lost leader. **Idea:**
//! the leader notifies them, at once and then every second. They forward requests to it, as
//! followers do. They also respond, so that the leader knows whether their clients still wait. Once
//! all agree, the [heartbeats of their workers](crate::workers::heartbeats) replace these messages.
//!
//! **Invariant:** a voter trusts only its own core. Any other node follows the announcement with
//! the highest term, until that times out.

use super::invalid_messages::TERM_STEP_MAX;
use crate::forwarded::send;
use crate::input::Effect;
use crate::messages::redis_messages::{Outcomes, OutcomesOfOthers, RedisMessage};
use crate::messages::worker::Claim;
use quorate_consensus::raft::{self, Configuration, Raft, Role};
use quorate_membership::ClusterMetadata;
use quorate_types::codec::Codec;
use quorate_types::{GroupId, LogIndex, NodeId, StateHash, Term, Time, bug, reach};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often a leader announces itself.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// For how long a node counts as present after its last message.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(4);

/// A node's view of the other nodes, if a group is not on all of them.
#[derive(Default)]
pub(super) struct NonMembers {
    group: GroupId,
    /// The cluster, unless all its nodes keep the group.
    list: Option<Arc<ClusterMetadata>>,
    /// On a leader: the time of the last response of each non-member.
    responded_at: BTreeMap<NodeId, Time>,
    /// The nodes that should keep the group, if not all do.
    placed_on: Option<Configuration>,
    /// Whether this node should have no copy.
    is_one: bool,
    /// When this leader announces itself next.
    announce_at: Option<Time>,
    /// The members in its last announcement.
    announced: Configuration,
    announced_hash: u64,
    /// Whether it has announced itself since [`NonMembers::take_announced`].
    has_announced: bool,
    hint: Option<LeaderHint>,
    /// The term in which this leader has tried to hand over because it should have no copy.
    handed_over: Option<Term>,
}

/// The last announcement of a leader.
struct LeaderHint {
    term: Term,
    leader: NodeId,
    members: Configuration,
    members_hash: u64,
    at: Time,
}

fn hash(members: &Configuration) -> u64 {
    let mut hash = StateHash::default();
    hash.add_item(&members.encoded());
    hash.0 as u64
}

impl NonMembers {
    pub fn new(group: GroupId) -> NonMembers {
        NonMembers { group, ..NonMembers::default() }
    }

    pub fn next_deadline(&self) -> Option<Time> {
        let forgets_at = self.hint.as_ref().map(|hint| hint.at + TIMEOUT);
        self.announce_at.into_iter().chain(forgets_at).min()
    }

    pub fn placed_on(&self) -> Option<&Configuration> {
        self.placed_on.as_ref()
    }

    /// Whether a node without a copy still responds to this leader.
    pub fn is_active(&self, now: Time, id: NodeId) -> bool {
        self.responded_at.get(&id).is_some_and(|at| now < *at + TIMEOUT)
    }

    pub fn announced_leader(&self) -> Option<NodeId> {
        self.hint.as_ref().map(|hint| hint.leader)
    }

    pub fn take_announced(&mut self) -> bool {
        std::mem::take(&mut self.has_announced)
    }

    /// A heartbeat has stood for an announcement in this term, or for its response.
    pub fn on_heard(&mut self, from: NodeId, term: Term, at: Time) {
        match self.hint.as_mut().filter(|hint| (hint.leader, hint.term) == (from, term)) {
            Some(hint) => hint.at = hint.at.max(at),
            None => self.on_response(from, at),
        }
    }

    /// A node without a copy has responded to an announcement.
    pub fn on_response(&mut self, from: NodeId, at: Time) {
        if self.list.as_ref().is_some_and(|list| list.present.contains_key(&from)) {
            let responded_at = self.responded_at.entry(from).or_default();
            *responded_at = at.max(*responded_at);
        }
    }

    pub fn set_members(&mut self, now: Time, raft: &Raft, list: &Arc<ClusterMetadata>) {
        let placement = list.placement(self.group);
        self.list = placement.map(|_| list.clone());
        self.responded_at.retain(|id, _| list.present.contains_key(id));
        self.placed_on = placement
            .map(|placement| Configuration::of_voters(placement.nodes.iter().copied().collect()));
        self.is_one = placement.is_some_and(|placement| !placement.contains(raft.id()));
        self.announce_at = placement.map(|_| now);
    }

    /// Whether this node neither has a copy nor should have one.
    pub fn is_elsewhere(&self, raft: &Raft) -> bool {
        self.is_one && !raft.possible_members().contains(&raft.id())
    }

    /// The nodes that this one must reach although it has no copy: the members that the leader has
    /// announced. Without a leader, any removed node may still keep the group.
    pub fn needed_elsewhere(&self) -> Vec<NodeId> {
        match &self.hint {
            Some(hint) => hint.members.members().chain([hint.leader]).collect(),
            None => self.list.iter().flat_map(|list| list.removed.keys().copied()).collect(),
        }
    }

    /// The newest known term, and its leader. The term of a core that is not a member says nothing
    /// about the group.
    pub fn leader(&self, raft: &Raft) -> (Term, Option<NodeId>) {
        let term = raft.term();
        let leader = raft.leader();
        let is_newer = |hint: &LeaderHint| leader.is_none() || hint.term > term;
        match self
            .hint
            .as_ref()
            .filter(|hint| !raft.configuration().is_voter(raft.id()) && is_newer(hint))
        {
            Some(hint) => (hint.term, Some(hint.leader)),
            None => (term, leader),
        }
    }

    /// The newest members that this node knows; none if it has no copy, and no leader has announced
    /// them.
    pub fn members(&self, raft: &Raft) -> Configuration {
        let own = raft.configuration();
        match &self.hint {
            _ if self.list.is_none() || own.contains(raft.id()) => own.clone(),
            Some(hint) => hint.members.clone(),
            None => Configuration::default(),
        }
    }

    /// The next step of this leader towards these members. While a shard moves, the old members
    /// stay until the new ones have caught up. A leader that is to leave stays a voter until it has
    /// tried to hand over. During its own removal, it accepts no writes.
    pub fn step_towards(&mut self, raft: &Raft, target: Configuration) -> raft::Input {
        let present = raft.configuration();
        let has_caught_up = |id: &NodeId| raft.has_caught_up(*id);
        if self.list.is_none() {
            return raft::Input::ChangeMembers { target };
        }

        let successors =
            target.voters().iter().filter(|id| present.is_voter(**id) && has_caught_up(id));
        let term = Some(raft.term());
        let mut must_hand_over = !target.voters().contains(&raft.id()) && self.handed_over != term;
        if must_hand_over
            && let Some(to) = successors.copied().min_by_key(|id| raft.has_resigned(*id))
        {
            self.handed_over = term;
            return raft::Input::TransferLeadership { to };
        }
        bug!(LEADER_REMOVES_ITSELF, must_hand_over = false);

        // Votes change only when all new voters have caught up.
        if target.voters().iter().all(|id| present.is_voter(*id) || has_caught_up(id)) {
            let voters = target
                .voters()
                .iter()
                .copied()
                .chain(must_hand_over.then_some(raft.id()))
                .collect();
            let target = Configuration::new(voters, Vec::new(), target.learners().to_vec());
            return raft::Input::ChangeMembers { target };
        }

        // Until then, the new members are learners.
        let voters = present.voters().to_vec();
        let next = target.members().collect();
        raft::Input::ChangeMembers { target: Configuration::new(voters, Vec::new(), next) }
    }

    /// The nodes that get announcements. Learners are among them: they may not have the end of the
    /// log yet.
    pub fn receivers(&self, raft: &Raft) -> Vec<NodeId> {
        let nodes = self.list.iter().flat_map(|list| list.present.keys().copied());
        // A leader that has left the group is not a non-member yet.
        nodes.filter(|id| *id != raft.id() && !raft.configuration().is_voter(*id)).collect()
    }

    /// What this leader has announced, or what this node has accepted. `None` if the next
    /// announcement has an effect.
    pub fn claim(&self, raft: &Raft) -> Option<Claim> {
        self.list.as_ref()?;
        if raft.role() == Role::Leader {
            let is_announced = *raft.configuration() == self.announced;
            return is_announced.then(|| Claim { term: raft.term(), state: self.announced_hash });
        }

        let hint = self.hint.as_ref()?;
        let is_uninformed =
            !hint.members.contains(raft.id()) && raft.possible_members().contains(&raft.id());
        (!is_uninformed).then_some(Claim { term: hint.term, state: hint.members_hash })
    }

    /// This node leads now, or time has passed.
    pub fn announce_leader(&mut self, now: Time, raft: &Raft, out: &mut Vec<Effect>) {
        self.hint.take_if(|hint| now >= hint.at + TIMEOUT);
        if self.announce_at.is_none_or(|at| now < at) {
            return;
        }

        let leads = raft.role() == Role::Leader;
        self.announce_at = leads.then(|| now + INTERVAL);
        if leads {
            let term = raft.term();
            let members = raft.configuration().clone();
            self.announced = members.clone();
            self.announced_hash = hash(&members);
            self.has_announced = true;
            let message = RedisMessage::Leads { term, members };
            for to in self.receivers(raft) {
                send(self.group, to, message.clone(), out);
            }
        }
    }

    /// Another node became the leader, or this one.
    pub fn on_new_leader(&mut self, now: Time, raft: &Raft, out: &mut Vec<Effect>) {
        if self.list.is_some() {
            self.announce_at = Some(now);
            self.announce_leader(now, raft, out);
        }
    }

    /// A member that has just left gets no more heartbeats. Its clients must not wait for the next
    /// announcement.
    pub fn announce_members(&mut self, now: Time, raft: &Raft, out: &mut Vec<Effect>) {
        reach!(
            "node: a leader announced its members because one has left",
            if raft.role() == Role::Leader
                && self.announced.members().any(|id| !raft.configuration().contains(id))
        );
        bug!(LEAVER_UNINFORMED, return);
        if raft.role() == Role::Leader && raft.configuration() != &self.announced {
            self.on_new_leader(now, raft, out);
        }
    }

    /// `from` announces that it leads. Responds, and returns whether the announcement counts.
    pub fn on_leads(
        &mut self,
        now: Time,
        raft: &Raft,
        from: NodeId,
        term: Term,
        members: Configuration,
        out: &mut Vec<Effect>,
    ) -> bool {
        let known_term = self.hint.as_ref().map_or(Term(0), |hint| hint.term);
        if term.0.saturating_sub(known_term.max(raft.term()).0) > TERM_STEP_MAX {
            return false;
        }

        let is_uninformed = raft.possible_members().contains(&raft.id());
        send(self.group, from, RedisMessage::Present { is_uninformed }, out);
        if term < known_term {
            return false;
        }

        let members_hash = hash(&members);
        self.hint = Some(LeaderHint { term, leader: from, members, members_hash, at: now });
        true
    }

    /// Sends the nodes without a copy the outcomes of their requests to earlier leaders. They do
    /// not learn them from any other member. If the message is lost, they report an unknown
    /// outcome.
    pub fn send_outcomes(
        &self,
        raft: &Raft,
        seen: LogIndex,
        term: Term,
        OutcomesOfOthers { since, mut outcomes }: OutcomesOfOthers,
        out: &mut Vec<Effect>,
    ) {
        if raft.role() != Role::Leader || raft.term() != term {
            return;
        }
        for to in self.receivers(raft) {
            let outcomes: Outcomes = outcomes.remove(&to).unwrap_or_default();
            send(self.group, to, RedisMessage::Outcomes { term, since, seen, outcomes }, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::NonMembers;
    use crate::bugs;
    use crate::group::three_voters::{self, hear};
    use crate::messages::redis_messages::ToMachine;
    use crate::{Effect, Group, Input, PeerMessage};
    use quorate_consensus::raft::{
        self, Body, Config, Configuration, Entry, Message, Payload, Raft, Restored, SnapshotMeta,
    };
    use quorate_types::{GroupId, LogIndex, NodeId, Term, Time};
    use std::sync::Arc;

    #[test]
    fn a_leaving_leader_hands_over_to_a_resigned_member_only_if_there_is_no_other() {
        let mut leader = three_voters::leader_after_resignation();
        let next_step = |member: &Raft| {
            let mut others = NonMembers { list: Some(Arc::default()), ..NonMembers::default() };
            others.step_towards(member, Configuration::of_voters([2, 3, 4].map(NodeId).into()))
        };

        for id in [2, 3] {
            hear(&mut leader, id, Body::AppendAccepted { matched: LogIndex(1) });
            assert_eq!(next_step(&leader), raft::Input::TransferLeadership { to: NodeId(id) });
        }

        // A leader that stops has the same preference.
        let status = Group::new(GroupId(1), leader).status();
        let mut order = [4, 2, 3].map(NodeId);
        order.sort_by_key(|id| status.successor_rank(*id));
        assert_eq!(order, [3, 2, 4].map(NodeId));
    }

    #[test]
    fn a_node_deletes_its_replica_when_it_has_applied_its_removal() {
        let me = NodeId(1);
        let leader = NodeId(2);
        let id = GroupId(1);
        let index = LogIndex(1);
        let term = Term(1);
        let configuration = Configuration::of_voters(vec![me, leader]);
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        let raft =
            Raft::new(Config::new(me), Restored { snapshot, ..Restored::default() }, Time(0), 1);
        let mut group = Group::new(id, raft);
        group.non_members.is_one = true;
        let mut deletes = |input| {
            let mut effects = Vec::new();
            group.step(Time(1), input, &mut effects);
            effects.iter().any(|effect| {
                matches!(effect, Effect::Redis { message: ToMachine::DeleteData { .. }, .. })
            })
        };
        let payload = Payload::Configuration(Configuration::of_voters(vec![leader]));
        let entries = vec![Entry { index, term, payload }];
        let body = Body::Append {
            previous_index: LogIndex(0),
            previous_term: Term(0),
            entries,
            commit: index,
        };
        let message = PeerMessage::Raft(Message { term, body });
        assert!(!deletes(Input::Peer { from: leader, group: id, message, sent_at: Time(1) }));
        assert!(deletes(Input::Applied {
            group: id,
            index,
            term,
            responded: Vec::new(),
            clock_offset_ns: 0,
            steps: 0
        }));
    }

    #[test]
    fn a_late_deletion_is_noticed() {
        let test = a_node_deletes_its_replica_when_it_has_applied_its_removal;
        assert!(bugs::READ_WAITS_FOR_DELETED_COPY.inject_into(test).is_err());
    }
}
