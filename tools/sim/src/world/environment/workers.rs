//! The workers of one node (ADR 58). Each has its own shards, heartbeats, rounds and elections.

use quorate_node::declaration::Keyspace;
use quorate_node::{Effect, Group, Input, PeerMessage, Replica, Shard, ShardWorker, WorkerId};
use quorate_types::{GroupId, Time};

pub struct Workers {
    /// The workers for Raft groups, and then as many for replicas without a leader. Or one for
    /// both.
    all: Vec<(WorkerId, ShardWorker)>,
    /// The number of the first kind.
    for_raft: usize,
}

impl Workers {
    /// `count` workers of each kind, without shards. With `None`, all shards share one.
    pub fn new(count: Option<u64>) -> Workers {
        let of_kind = || {
            WorkerId::all(count.unwrap_or(1) as usize)
                .map(|worker| (worker, ShardWorker::with_id(worker)))
        };
        let mut all: Vec<_> = of_kind().collect();
        let for_raft = all.len();

        if count.is_some() {
            all.extend(of_kind());
        }
        Workers { all, for_raft }
    }

    pub fn iter(&self) -> impl Iterator<Item = &ShardWorker> {
        self.all.iter().map(|(_, node)| node)
    }

    /// The worker that has this Raft group, or would get it.
    pub fn of_group(&self, group: GroupId) -> &ShardWorker {
        &self.all.iter().find(|(worker, _)| worker.has(group)).expect("each shard has a worker").1
    }

    pub fn add(&mut self, now: Time, shard: Shard, out: &mut Vec<Effect>) {
        let mut suitable = self.all.iter_mut().filter(|(worker, _)| worker.has(shard.id()));
        let found = if shard.replica().is_some() { suitable.next_back() } else { suitable.next() };

        let (_, node) = found.expect("each shard has a worker");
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

    /// Passes an input to the workers that it concerns. A worker ignores one for a shard that it
    /// does not have.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        let is_concerned = |position: &usize| {
            let (own, _) = self.all[*position];
            match &input {
                Input::Peer { message: PeerMessage::Worker { worker, .. }, .. } => {
                    *position < self.for_raft && own.overlaps(*worker)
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

    /// As [`ShardWorker::flush`], for all workers.
    pub fn flush(&mut self, now: Time, out: &mut Vec<Effect>) -> bool {
        let mut has_stepped = false;
        for (_, node) in &mut self.all {
            has_stepped |= node.flush(now, out);
        }
        has_stepped
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.iter().filter_map(ShardWorker::next_deadline).min()
    }

    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.iter().flat_map(ShardWorker::groups)
    }

    pub fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.iter().flat_map(ShardWorker::replicas)
    }
}
