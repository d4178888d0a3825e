//! The shards of one node.

use crate::declaration::{DEFAULT_GROUP, Keyspace};
use crate::group::Group;
use crate::input::{Effect, Input};
use crate::peer::PeerMessage;
use crate::replica::Replica;
use crate::shard::Shard;
use quorate_membership::GroupNeeds;
use quorate_types::{GroupId, NodeId, Time, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

/// The replication side of a node, or of those shards that share an executor.
#[derive(Default)]
pub struct Node {
    shards: BTreeMap<GroupId, Hosted>,
    /// The newest input of each kind that describes a lasting state of the node. Later shards get these first.
    lasting: Vec<Input>,
}

struct Hosted {
    shard: Shard,
    /// [`Shard::next_deadline`] changes only with a step. Drivers need it after each round.
    deadline: Option<Time>,
    /// Whether it has taken a step since the last call of [`Node::changed_shards`].
    has_changed: bool,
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
        let mut hosted = Hosted { shard, deadline, has_changed: true };
        self.lasting.iter().for_each(|input| hosted.step(now, input.clone(), out));
        assert!(self.shards.insert(id, hosted).is_none(), "shard {id} was added twice");
    }

    /// The shards of `keyspace` follow this declaration from now on. Their machines need
    /// [`MachineInput::Declare`](crate::MachineInput::Declare).
    pub fn declare(&mut self, now: Time, keyspace: &Keyspace, out: &mut Vec<Effect>) {
        let members = self.lasting.iter().find(|input| matches!(input, Input::Members { .. }));
        for group in keyspace.shards() {
            let Some(hosted) = self.shards.get_mut(&group) else { continue };
            match &mut hosted.shard {
                Shard::Raft(group) => group.declare(now, keyspace),
                Shard::Leaderless(replica) => replica.declare(now, keyspace, out),
            }
            members.into_iter().for_each(|members| hosted.step(now, members.clone(), out));
        }
    }

    /// Removes a shard. Its requests get no response.
    pub fn remove(&mut self, group: GroupId) -> Option<Shard> {
        self.shards.remove(&group).map(|hosted| hosted.shard)
    }

    /// Processes one input, and appends the effects to `out`. An input for an unknown shard is ignored, as if the
    /// network had lost it.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        if let Some(group) = input.group() {
            if let Some(shard) = self.shards.get_mut(&group) {
                shard.step(now, input, out);
            }
            return;
        }
        let is_tick = matches!(input, Input::Tick { .. });
        if !is_tick && !matches!(input, Input::Stalled { .. }) {
            self.lasting.retain(|earlier| discriminant(earlier) != discriminant(&input));
            self.lasting.push(input.clone());
        }
        for shard in self.shards.values_mut() {
            if !is_tick || shard.deadline.is_some_and(|deadline| deadline <= now) {
                shard.step(now, input.clone(), out);
            }
        }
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
        let groups = known.map(|(id, _)| *id).collect();
        let mut needs = GroupNeeds { members: Some(BTreeSet::new()), groups, ..GroupNeeds::default() };
        self.groups().for_each(|group| add_needs(group, &mut needs));
        // A removed member can have updates that no other node has, until the others have confirmed their new set.
        if let Some(members) = &mut needs.members {
            let replicas = self.replicas().map(|replica| replica.core().replicas());
            replicas
                .filter(|replicas| replicas.is_moving())
                .for_each(|moving| members.extend(moving.nodes()));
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
