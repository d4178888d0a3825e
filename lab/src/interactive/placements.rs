//! Three ways to place keys on nodes, and what happens when one more node joins.
//!
//! Source of the ring: DeCandia et al.: "Dynamo" (2007), §4.2.

use quorate_membership::{ClusterMetadata, Member, MemberCommand};
use quorate_types::{GroupId, NodeId, StateHash};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const KEYS: u64 = 30_000;
/// After the last one has joined.
const NODES: u64 = 9;
const REPLICAS: u8 = 3;
const VIRTUAL_NODES: u64 = 16;
const SHARDS: u32 = 64;

/// The result of one way.
#[derive(Serialize, Debug)]
pub(super) struct Outcome {
    name: String,
    /// For each node: the keys that it has kept, and those that it has received.
    nodes: [[u64; 2]; NODES as usize],
    moved_percent: u64,
    /// In percent of the average.
    fullest_percent: u64,
}

pub(super) fn compare() -> [Outcome; 3] {
    [
        outcome("hash mod N".to_owned(), modulo),
        outcome(format!("A ring with {VIRTUAL_NODES} virtual nodes each"), ring),
        outcome(format!("Quorate with {SHARDS} shards"), shards),
    ]
}

/// For a number of nodes, `place` returns the function from the hash of a key to its nodes.
fn outcome<F: Fn(u64) -> BTreeSet<NodeId>>(name: String, place: fn(u64) -> F) -> Outcome {
    let before = place(NODES - 1);
    let after = place(NODES);
    let mut nodes = [[0; 2]; NODES as usize];
    for key in (0..KEYS).map(|key| hash(0, key)) {
        let old = before(key);
        after(key)
            .iter()
            .for_each(|node| nodes[node.0 as usize - 1][usize::from(!old.contains(node))] += 1);
    }
    let percent = |copies: u64| (200 * copies / (KEYS * u64::from(REPLICAS))).div_ceil(2);
    let moved_percent = percent(nodes.iter().map(|[_, received]| received).sum());
    let fullest = nodes.iter().map(|[kept, received]| kept + received).max().unwrap_or(0);
    Outcome { name, nodes, moved_percent, fullest_percent: percent(fullest * NODES) }
}

fn modulo(nodes: u64) -> impl Fn(u64) -> BTreeSet<NodeId> {
    move |key| {
        (0..REPLICAS.into()).map(|next: u64| NodeId(1 + (key % nodes + next) % nodes)).collect()
    }
}

fn ring(nodes: u64) -> impl Fn(u64) -> BTreeSet<NodeId> {
    let points = |node| (0..VIRTUAL_NODES).map(move |point| (hash(node, point), NodeId(node)));
    let points: BTreeMap<u64, NodeId> = (1..=nodes).flat_map(points).collect();
    move |key| {
        let clockwise = points.range(key..).chain(&points);
        let mut seen = BTreeSet::new();
        clockwise
            .map(|(_, node)| *node)
            .filter(|node| seen.insert(*node))
            .take(REPLICAS.into())
            .collect()
    }
}

/// The placement of the product, in a cluster that has grown to this size.
fn shards(nodes: u64) -> impl Fn(u64) -> BTreeSet<NodeId> {
    let member = |id| Member::new(NodeId(id), &format!("n{id}"), &format!("host{id}:2380"));
    let groups: Vec<GroupId> =
        (0..SHARDS).map(|shard| GroupId(GroupId::PER_KEYSPACE + shard)).collect();
    let mut list = ClusterMetadata::of([member(1)], 1);
    list.start_replicas(&groups, &[NodeId(1)], Some(REPLICAS));
    for id in 2..=nodes {
        list = list
            .apply(&MemberCommand::Add { member: member(id) })
            .expect("its id and its address are new");
    }
    move |key| list.replicas[&groups[key as usize % groups.len()]].target.clone()
}

/// Owner 0 is for keys.
fn hash(owner: u64, number: u64) -> u64 {
    let mut hash = StateHash::default();
    hash.add_item(&[owner.to_le_bytes(), number.to_le_bytes()].concat());
    hash.0 as u64
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_assigned_shards_move_little_and_stay_even() {
        let [modulo, ring, shards] = super::compare();
        assert!(modulo.moved_percent > 60 && modulo.fullest_percent <= 105, "{modulo:?}");
        assert!(ring.moved_percent <= 15 && ring.fullest_percent > 110, "{ring:?}");
        assert!(shards.moved_percent == 11 && shards.fullest_percent <= 105, "{shards:?}");
        assert!(
            [ring, shards]
                .iter()
                .flat_map(|placement| &placement.nodes[..8])
                .all(|[_, received]| *received == 0)
        );
    }
}
