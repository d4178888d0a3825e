//! The shards of one node.

use crate::declaration::{DEFAULT_GROUP, Keyspace};
use crate::forwarded::fail;
use crate::group::Group;
use crate::input::{Effect, Input};
use crate::overload::Overload;
use crate::peer::PeerMessage;
use crate::replica::Replica;
use crate::shard::Shard;
use quorate_membership::GroupNeeds;
use quorate_types::{GroupId, NodeId, RequestFailure, Time, bug};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::discriminant;

/// The replication side of a node, or of those shards that share an executor.
#[derive(Default)]
pub struct Node {
    shards: BTreeMap<GroupId, Hosted>,
    /// The newest input of each kind that describes a lasting state of the node. Later shards get these first.
    lasting: Vec<Input>,
    /// Whether inputs wait until their shard is [lent](Node::lend).
    lends: bool,
    /// Those inputs with their times, by shard. No queue is empty.
    waiting: BTreeMap<GroupId, Inputs>,
    /// The shards that are lent, with the members that each one needs.
    lent: BTreeMap<GroupId, Vec<NodeId>>,
}

type Inputs = VecDeque<(Time, Input)>;

/// If more inputs wait for a shard, requests are refused, and messages are lost.
const WAITING_MAX: usize = 16_384;

/// A shard with its inputs, for another thread. It gets the same inputs in the same order as without a loan.
pub struct Loan {
    hosted: Hosted,
    inputs: Inputs,
    effects: Vec<Effect>,
}

impl Loan {
    #[must_use]
    pub fn shard(&self) -> &Shard {
        &self.hosted.shard
    }

    /// Processes the next input. Returns false if there is none.
    pub fn step(&mut self, now: Time) -> bool {
        let Some((arrived_at, input)) = self.inputs.pop_front() else { return false };
        let is_overloaded = self.hosted.overload.refuses(now, now.since(arrived_at));
        if !(is_overloaded && refuse(&input, &mut self.effects)) {
            self.hosted.step(arrived_at, input, &mut self.effects);
        }
        true
    }
}

/// Refuses the requests of clients. Returns false for another input.
fn refuse(input: &Input, out: &mut Vec<Effect>) -> bool {
    let Input::Redis { group, requests, .. } = input else { return false };
    requests.iter().for_each(|request| fail(*group, request.origin, RequestFailure::Overloaded, out));
    true
}

/// A removed member can have updates that no other node has, until the others have confirmed their new set.
fn moving_members(replica: &Replica) -> impl Iterator<Item = NodeId> {
    let replicas = replica.core().replicas();
    replicas.nodes().filter(|_| replicas.is_moving())
}

struct Hosted {
    shard: Shard,
    /// [`Shard::next_deadline`] changes only with a step. Drivers need it after each round.
    deadline: Option<Time>,
    /// Whether it has taken a step since the last call of [`Node::changed_shards`].
    has_changed: bool,
    overload: Overload,
}

impl Hosted {
    fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        self.shard.step(now, input, out);
        self.has_changed = true;
        self.deadline = self.shard.next_deadline();
    }
}

impl Node {
    /// A node without shards.
    #[must_use]
    pub fn new() -> Self {
        Node::default()
    }

    /// Adds a shard, at any time. A replica without a leader then needs an [`Input::Tick`] before its first request.
    ///
    /// # Panics
    /// If the node already has this shard.
    pub fn add(&mut self, now: Time, shard: Shard, out: &mut Vec<Effect>) {
        let id = shard.id();
        let deadline = shard.next_deadline();
        let mut hosted = Hosted { shard, deadline, has_changed: true, overload: Overload::default() };
        self.lasting.iter().for_each(|input| hosted.step(now, input.clone(), out));
        assert!(self.shards.insert(id, hosted).is_none(), "shard {id} was added twice");
    }

    /// The shards of `keyspace` follow this declaration from now on. Their machines need
    /// [`MachineInput::Declare`](crate::MachineInput::Declare).
    pub fn declare(&mut self, now: Time, keyspace: &Keyspace, out: &mut Vec<Effect>) {
        let members = self.lasting.iter().find(|input| matches!(input, Input::Members { .. }));
        for group in keyspace.shards() {
            assert!(!self.lent.contains_key(&group), "a loan ends before a declaration");
            let Some(hosted) = self.shards.get_mut(&group) else { continue };
            for (at, input) in self.waiting.remove(&group).into_iter().flatten() {
                hosted.step(at, input, out);
            }
            match &mut hosted.shard {
                Shard::Raft(group) => group.declare(now, keyspace),
                Shard::Leaderless(replica) => replica.declare(now, keyspace, out),
            }
            members.into_iter().for_each(|members| hosted.step(now, members.clone(), out));
        }
    }

    /// Removes a shard. Its requests get no response.
    pub fn remove(&mut self, group: GroupId) -> Option<Shard> {
        self.waiting.remove(&group);
        self.shards.remove(&group).map(|hosted| hosted.shard)
    }

    /// Processes one input, and appends the effects to `out`. An input for an unknown shard is ignored, as if the
    /// network had lost it.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        if let Some(group) = input.group() {
            if self.lends {
                self.enqueue(now, group, input, out);
            } else if let Some(shard) = self.shards.get_mut(&group) {
                shard.step(now, input, out);
            }
            return;
        }
        let is_tick = matches!(input, Input::Tick { .. });
        if !is_tick && !matches!(input, Input::Stalled { .. }) {
            self.lasting.retain(|earlier| discriminant(earlier) != discriminant(&input));
            self.lasting.push(input.clone());
        }
        let is_due = |shard: &Hosted| !is_tick || shard.deadline.is_some_and(|deadline| deadline <= now);
        if !self.lends {
            return self
                .shards
                .values_mut()
                .filter(|shard| is_due(shard))
                .for_each(|shard| shard.step(now, input.clone(), out));
        }
        let due = self.shards.iter().filter(|(_, shard)| is_due(shard)).map(|(group, _)| group);
        for group in due.chain(self.lent.keys().filter(|_| !is_tick)) {
            self.waiting.entry(*group).or_default().push_back((now, input.clone()));
        }
    }

    fn enqueue(&mut self, now: Time, group: GroupId, input: Input, out: &mut Vec<Effect>) {
        if !self.shards.contains_key(&group) && !self.lent.contains_key(&group) {
            return;
        }
        let inputs = self.waiting.entry(group).or_default();
        let is_dropped =
            inputs.len() >= WAITING_MAX && (matches!(input, Input::Peer { .. }) || refuse(&input, out));
        if !is_dropped {
            inputs.push_back((now, input));
        }
    }

    /// From now on, shards take steps only in a [`Loan`]. A replica without a leader executes commands itself, which
    /// must not delay other keyspaces.
    pub fn begin_lending(&mut self) {
        self.lends = true;
    }

    /// Lends the shards for which inputs wait. [Return](Node::take_back) each before it is declared or removed.
    pub fn lend(&mut self) -> Vec<Loan> {
        let ready: Vec<_> =
            self.waiting.keys().copied().filter(|group| self.shards.contains_key(group)).collect();
        let lend = |group| {
            let inputs = self.waiting.remove(&group).expect("they wait");
            let hosted = self.shards.remove(&group).expect("it is ready");
            self.lent.insert(group, hosted.shard.replica().into_iter().flat_map(moving_members).collect());
            Loan { hosted, inputs, effects: Vec::new() }
        };
        ready.into_iter().map(lend).collect()
    }

    /// Ends a loan, and appends its effects to `out`. The inputs that are left stay the next ones.
    pub fn take_back(&mut self, loan: Loan, out: &mut Vec<Effect>) {
        let Loan { hosted, mut inputs, effects } = loan;
        let group = hosted.shard.id();
        assert!(self.lent.remove(&group).is_some(), "shard {group} was lent");
        inputs.extend(self.waiting.remove(&group).into_iter().flatten());
        if !inputs.is_empty() {
            self.waiting.insert(group, inputs);
        }
        self.shards.insert(group, hosted);
        out.extend(effects);
    }

    /// When the node needs the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.shards.values().filter_map(|hosted| hosted.deadline).min()
    }

    /// The shards that have taken a step since the last call. The status of the others has not changed.
    pub fn changed_shards(&mut self) -> impl Iterator<Item = &Shard> + '_ {
        let changed = |hosted: &mut Hosted| std::mem::take(&mut hosted.has_changed);
        self.shards.values_mut().filter_map(move |hosted| changed(hosted).then_some(&hosted.shard))
    }

    /// The members and leaders that the shards of this node need. This determines which nodes can connect.
    #[must_use]
    pub fn needs(&self) -> GroupNeeds {
        let is_unknown = |group: &Group| group.is_elsewhere() && group.leader().1.is_none();
        let known =
            self.shards.iter().filter(|(_, hosted)| !hosted.shard.raft_group().is_some_and(is_unknown));
        let groups = known.map(|(id, _)| *id).chain(self.lent.keys().copied()).collect();
        let mut needs = GroupNeeds { members: Some(BTreeSet::new()), groups, ..GroupNeeds::default() };
        self.groups().for_each(|group| add_needs(group, &mut needs));
        if let Some(members) = &mut needs.members {
            members.extend(self.replicas().flat_map(moving_members));
            members.extend(self.lent.values().flatten());
        }
        needs
    }

    /// The messages that keep the leaders of all groups in place while this node is [stalled](crate::StallDetector).
    pub fn keepalives(&self) -> impl Iterator<Item = (NodeId, GroupId, PeerMessage)> + '_ {
        self.groups().flat_map(|group| {
            group.raft.keepalives().map(|(to, message)| (to, group.id(), PeerMessage::Raft(message)))
        })
    }

    /// The Raft groups on this node, for observers.
    pub fn groups(&self) -> impl Iterator<Item = &Group> + '_ {
        self.shards.values().filter_map(|hosted| hosted.shard.raft_group())
    }

    pub fn replicas(&self) -> impl Iterator<Item = &Replica> + '_ {
        self.shards.values().filter_map(|hosted| hosted.shard.replica())
    }

    /// Checks the invariants of one shard or of all, in O(log length), for tests and the simulator.
    pub fn check_invariants(&self, of: Option<GroupId>) {
        let shards = self.shards.iter().filter(|(id, _)| of.is_none_or(|group| group == **id));
        shards.for_each(|(_, hosted)| hosted.shard.check_invariants());
    }
}

/// Adds the members and the leader that `group` needs.
fn add_needs(group: &Group, needs: &mut GroupNeeds) {
    if group.is_elsewhere() {
        bug!(UNNEEDED_ELSEWHERE, return);
        // This node forwards requests to them. And they may have been removed without learning of it.
        return needs.members.iter_mut().for_each(|all| all.extend(group.needed_elsewhere()));
    }
    let leader = group.raft.leader();
    let members = group.raft.possible_members();
    let has_contact = if group.id == DEFAULT_GROUP { &mut needs.is_led } else { &mut needs.is_in_shard };
    *has_contact |= leader.is_some_and(|leader| leader != group.me || members != [group.me]);
    match (leader, &mut needs.members) {
        (Some(leader), Some(all)) if !members.is_empty() => all.extend(members.into_iter().chain([leader])),
        // Without members or a leader, the next leader may be a node that has joined since.
        _ => needs.members = None,
    }
}
