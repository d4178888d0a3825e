//! Compares the even placement of the product with consistent hashing.
//!
//! With consistent hashing, each node has many points on a ring of hashes, and each shard of the data has one. The
//! nearest nodes clockwise keep the shard, but nodes in a region without a copy come first. Little data moves when a
//! node joins, but the fullest node has much more than the average.
//!
//! Source: DeCandia et al.: "Dynamo" (2007), §4.2 and §6.2, strategy 2.

use quorate_membership::{Member, Members};
use quorate_types::{GroupId, NodeId, StateHash};
use std::collections::{BTreeMap, BTreeSet};

/// Points on the ring per node and unit of weight. More points distribute the data more evenly.
const POINTS: u64 = 64;

/// A node that can keep data.
#[derive(Clone, PartialEq, Eq, Debug)]
struct RingMember {
    node: NodeId,
    region: String,
    /// Its share of the data, relative to other nodes.
    weight: u16,
}

/// All points of some nodes.
struct Ring<'a> {
    /// Each node with its points, in order.
    members: Vec<(&'a RingMember, Vec<u64>)>,
}

impl<'a> Ring<'a> {
    /// Costs a hash per point. So one ring should serve all shards.
    fn new(members: &'a [RingMember]) -> Self {
        let points = |member: &RingMember| {
            let numbers = 0..POINTS * u64::from(member.weight.max(1));
            let mut points: Vec<u64> = numbers.map(|number| hash(member.node.0, number)).collect();
            points.sort_unstable();
            points
        };
        Ring { members: members.iter().map(|member| (member, points(member))).collect() }
    }

    /// The nodes that keep `shard`, nearest first: `replication_factor` of them, or all if there are fewer.
    fn replicas(&self, shard: u64, replication_factor: usize) -> Vec<NodeId> {
        let start = hash(0, shard);
        let distance = |points: &[u64]| {
            let next = points.get(points.partition_point(|point| *point < start)).or(points.first());
            next.map(|point| point.wrapping_sub(start))
        };
        let members = self.members.iter();
        let mut clockwise: Vec<(Option<u64>, &RingMember)> =
            members.map(|(member, points)| (distance(points), *member)).collect();
        clockwise.sort_unstable_by_key(|(distance, member)| (*distance, member.node));
        let mut regions = BTreeSet::new();
        let (first, others): (Vec<&RingMember>, Vec<&RingMember>) = clockwise
            .into_iter()
            .map(|(_, member)| member)
            .partition(|member| regions.insert(&member.region));
        first.into_iter().chain(others).take(replication_factor).map(|member| member.node).collect()
    }
}

/// A point on the ring. Owner 0 is for shards of the data, because no node has this id.
fn hash(owner: u64, number: u64) -> u64 {
    let mut hash = StateHash::default();
    hash.add_item(&[owner.to_le_bytes(), number.to_le_bytes()].concat());
    hash.0 as u64
}

const SHARDS: u64 = 256;
const REPLICATION_FACTOR: usize = 3;

fn members(count: u64, regions: u64) -> Vec<RingMember> {
    let member = |id| RingMember { node: NodeId(id), region: format!("region {}", id % regions), weight: 1 };
    (1..=count).map(member).collect()
}

fn replicas(shard: u64, members: &[RingMember], replication_factor: usize) -> Vec<NodeId> {
    Ring::new(members).replicas(shard, replication_factor)
}

#[test]
fn a_node_takes_its_share_and_nothing_moves_between_others() {
    for (count, regions) in (4..12).flat_map(|count| [(count, 1), (count, 2), (count, 5)]) {
        let (before, after) = (members(count - 1, regions), members(count, regions));
        let mut taken = 0;
        for shard in 0..SHARDS {
            let old: BTreeSet<NodeId> = replicas(shard, &before, REPLICATION_FACTOR).into_iter().collect();
            let new: BTreeSet<NodeId> = replicas(shard, &after, REPLICATION_FACTOR).into_iter().collect();
            assert!(new.difference(&old).all(|node| *node == NodeId(count)), "only the new node takes data");
            taken += u64::from(new.contains(&NodeId(count)));
        }
        let fair = SHARDS * REPLICATION_FACTOR as u64 / count;
        let is_fair = taken > fair * 2 / 3 && taken < fair * 3 / 2;
        assert!(is_fair || regions > 1, "node {count} takes {taken}, fair is {fair}");
    }
}

#[test]
fn a_heavier_node_keeps_more() {
    let mut members = members(8, 1);
    members[0].weight = 3;
    let mut replication_factor = BTreeMap::new();
    for shard in 0..SHARDS {
        replicas(shard, &members, 1)
            .into_iter()
            .for_each(|node| *replication_factor.entry(node).or_insert(0) += 1);
    }
    let (heavy, others) = (replication_factor[&NodeId(1)], SHARDS - replication_factor[&NodeId(1)]);
    assert!(heavy * 7 > others * 2, "a node of weight 3 keeps {heavy}, seven others keep {others}");
}

#[test]
fn each_region_has_a_copy_first() {
    let members = members(9, 3);
    for shard in 0..SHARDS {
        let regions: BTreeSet<u64> =
            replicas(shard, &members, REPLICATION_FACTOR).iter().map(|node| node.0 % 3).collect();
        assert_eq!(regions.len(), 3, "shard {shard}");
    }
    assert_eq!(replicas(1, &members, 20).len(), 9, "fewer nodes than copies");
    assert_eq!(replicas(1, &[], REPLICATION_FACTOR), []);
}

#[test]
fn the_fullest_node_of_a_ring_has_more_than_with_the_even_placement() {
    for count in [8, 20, 60] {
        let member = |id: u64| Member::new(NodeId(id), &format!("n{id}"), &format!("host{id}:2380"));
        let groups: Vec<_> = (256..256 + SHARDS as u32).map(GroupId).collect();
        let nodes: Vec<_> = (1..=count).map(NodeId).collect();
        let mut list = Members::of((1..=count).map(member), 1);
        list.start_replicas(&groups, &nodes, Some(REPLICATION_FACTOR as u8));
        let even = fullest(list.replicas.values().flat_map(|placement| placement.target.iter().copied()));
        let members = members(count, 1);
        let ring = Ring::new(&members);
        let hashed = fullest((0..SHARDS).flat_map(|shard| ring.replicas(shard, REPLICATION_FACTOR)));
        assert_eq!(even, (SHARDS * REPLICATION_FACTOR as u64).div_ceil(count), "{count} nodes");
        assert!(hashed > even + even / 20, "{count} nodes: {hashed} on a ring, {even} when placed evenly");
    }
}

/// How often the most frequent node occurs.
fn fullest(replicas: impl Iterator<Item = NodeId>) -> u64 {
    let mut counts = BTreeMap::new();
    replicas.for_each(|node| *counts.entry(node).or_insert(0) += 1);
    counts.into_values().max().unwrap_or(0)
}
