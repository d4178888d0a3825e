//! The lanes of one node (ADR 58). Each has its own shards, heartbeats, rounds and elections.

use quorate_node::declaration::Keyspace;
use quorate_node::{Effect, Group, Input, Lane, Node, PeerMessage, Replica, Shard};
use quorate_types::{GroupId, Time};

pub struct Lanes {
    /// The lanes for Raft groups, and then as many for replicas without a leader. Or one for both.
    all: Vec<(Lane, Node)>,
    /// The number of the first kind.
    for_raft: usize,
}

impl Lanes {
    /// `count` lanes of each kind, without shards. With `None`, all shards share one.
    pub fn new(count: Option<u64>) -> Lanes {
        let of_kind =
            || Lane::all(count.unwrap_or(1) as usize).map(|lane| (lane, Node::of_lane(lane)));
        let mut all: Vec<_> = of_kind().collect();
        let for_raft = all.len();

        if count.is_some() {
            all.extend(of_kind());
        }
        Lanes { all, for_raft }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.all.iter().map(|(_, node)| node)
    }

    /// The lane that has this Raft group, or would get it.
    pub fn of_group(&self, group: GroupId) -> &Node {
        &self.all.iter().find(|(lane, _)| lane.has(group)).expect("each shard has a lane").1
    }

    pub fn add(&mut self, now: Time, shard: Shard, out: &mut Vec<Effect>) {
        let mut suitable = self.all.iter_mut().filter(|(lane, _)| lane.has(shard.id()));
        let found = if shard.replica().is_some() { suitable.next_back() } else { suitable.next() };

        let (_, node) = found.expect("each shard has a lane");
        node.add(now, shard, out);
    }

    pub fn remove(&mut self, shard: GroupId) {
        for (_, node) in &mut self.all {
            node.remove(shard);
        }
    }

    pub fn declare(&mut self, now: Time, keyspace: &Keyspace, out: &mut Vec<Effect>) {
        for (_, node) in &mut self.all {
            node.declare(now, keyspace, out);
        }
    }

    /// Passes an input to the lanes that it concerns. A lane ignores one for a shard that it does
    /// not have.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        let is_concerned = |position: &usize| {
            let (own, _) = self.all[*position];
            match &input {
                Input::Peer { message: PeerMessage::Lane { lane, .. }, .. } => {
                    *position < self.for_raft && own.overlaps(*lane)
                }
                input => input.group().is_none_or(|group| own.has(group)),
            }
        };
        let concerned: Vec<usize> = (0..self.all.len()).filter(is_concerned).collect();

        let inputs = std::iter::repeat_n(input, concerned.len());
        for (position, input) in concerned.into_iter().zip(inputs) {
            self.all[position].1.step(now, input, out);
        }
    }

    /// As [`Node::flush`], for all lanes.
    pub fn flush(&mut self, now: Time, out: &mut Vec<Effect>) -> bool {
        let mut has_stepped = false;
        for (_, node) in &mut self.all {
            has_stepped |= node.flush(now, out);
        }
        has_stepped
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.iter().filter_map(Node::next_deadline).min()
    }

    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.iter().flat_map(Node::groups)
    }

    pub fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.iter().flat_map(Node::replicas)
    }
}
