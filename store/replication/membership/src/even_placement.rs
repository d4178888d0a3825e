//! Places the shards of a keyspace evenly on the members.
//!
//! **Problem:** the fullest member limits the cluster, but every move costs time and bandwidth. A
//! hash ring gives some members almost twice the average.
//!
//! **Idea:** each shard stays on its members. Missing replicas go to the emptiest members. Then
//! single replicas move from the fullest member to the emptiest one, as long as that improves the
//! balance. A member of weight 2 counts as equally full with twice as many shards. Replicas in
//! different regions are more important than balance. So is the room of a member.
//!
//! **Invariant:** all members calculate the same result. So a change of these rules needs a new
//! [`ClusterVersion`](crate::ClusterVersion). Without a change of the members, nothing moves.

use quorate_types::{GroupId, NodeId};
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

/// A member that can hold replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) region: String,
    /// Its share of the data, relative to other members.
    pub(crate) weight: u16,
    /// Whether it is [marked as full](crate::ClusterMetadata::full).
    pub(crate) is_full: bool,
}

/// One shard of a keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Shard {
    pub(crate) group: GroupId,
    /// The desired number of replicas.
    pub(crate) replication_factor: usize,
    /// The members that should hold it.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Whether [its bytes and its load](crate::placement::balance) decide about moves, instead of
    /// the number of shards.
    pub(crate) is_measured: bool,
    /// Whether a split is creating it. It moves before others: its clients lose their `WATCH`es
    /// anyway.
    pub(crate) is_new: bool,
    /// `Some` if its voters stand for all members. These regions then get a voter first, and larger
    /// regions get the odd ones.
    pub(crate) leader_regions: Option<BTreeSet<String>>,
}

/// The shards of a keyspace have consecutive ids, which differ only in the last byte.
pub(crate) fn keyspace(group: GroupId) -> u32 {
    group.0 >> 8
}

/// A fraction that can be compared. Smaller: the member has more free capacity.
#[derive(Clone, Copy)]
struct Utilization {
    shards: u64,
    weight: u64,
}

impl Utilization {
    fn is_less(self, other: Utilization) -> bool {
        self.shards * other.weight < other.shards * self.weight
    }
}

struct Shares<'a> {
    candidates: BTreeMap<NodeId, &'a Candidate>,
    /// The number of shards that each member holds.
    loads: BTreeMap<NodeId, u64>,
    /// The number of members in each region.
    region_sizes: BTreeMap<&'a str, usize>,
    can_hold: &'a dyn Fn(GroupId, NodeId) -> bool,
    /// Different for each keyspace, so that the extra shards do not always go to the same members.
    keyspace: u32,
}

/// Moves as few replicas of `shards` as needed. `can_hold` says whether a member can hold a shard.
pub(crate) fn place_evenly(
    candidates: &[Candidate],
    shards: &mut [Shard],
    can_hold: &dyn Fn(GroupId, NodeId) -> bool,
) {
    let candidates: BTreeMap<NodeId, &Candidate> =
        candidates.iter().map(|candidate| (candidate.node, candidate)).collect();
    let loads: BTreeMap<_, _> = candidates.keys().map(|node| (*node, 0)).collect();
    let keyspace = shards.first().map_or(0, |shard| keyspace(shard.group));
    let mut region_sizes = BTreeMap::new();
    for candidate in candidates.values().copied() {
        *region_sizes.entry(&*candidate.region).or_default() += 1;
    }
    let mut members = Shares { candidates, loads, region_sizes, can_hold, keyspace };
    for shard in shards.iter_mut() {
        shard.nodes.retain(|node| {
            members.candidates.contains_key(node) && (members.can_hold)(shard.group, *node)
        });
        shard.nodes.iter().for_each(|node| *members.loads.entry(*node).or_default() += 1);
    }
    shards.iter_mut().for_each(|shard| members.complete(shard));
    while !shards.iter().any(|shard| shard.is_measured) && members.move_one(shards) {}
}

impl Shares<'_> {
    /// How full a member is halfway between its present number of shards and one more, or one less.
    fn utilization(&self, node: NodeId, with_one_more: bool) -> Utilization {
        let twice = 2 * self.loads[&node];
        let shards = if with_one_more { twice + 1 } else { twice.saturating_sub(1) };
        Utilization { shards, weight: self.candidates[&node].weight.max(1).into() }
    }

    /// All members, the one with the most capacity for another shard first.
    fn emptiest_first(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.candidates.keys().copied().collect();
        nodes.sort_by(|a, b| {
            let full_a = self.utilization(*a, true);
            let full_b = self.utilization(*b, true);
            let order = (full_a.shards * full_b.weight).cmp(&(full_b.shards * full_a.weight));
            order.then_with(|| a.0.rotate_left(self.keyspace).cmp(&b.0.rotate_left(self.keyspace)))
        });
        nodes
    }

    fn region(&self, node: NodeId) -> &str {
        &self.candidates[&node].region
    }

    fn is_full(&self, node: NodeId) -> bool {
        self.candidates[&node].is_full
    }

    /// Less if the shard has more need for a replica in the region of `node`. The one on `leaving`
    /// does not count.
    fn crowding(
        &self,
        node: NodeId,
        leaving: Option<NodeId>,
        shard: &Shard,
    ) -> (usize, bool, Reverse<usize>) {
        let region = self.region(node);
        let replicas = shard
            .nodes
            .iter()
            .filter(|other| Some(**other) != leaving && self.region(**other) == region)
            .count();
        let Some(leader_regions) = &shard.leader_regions else {
            return (replicas, false, Reverse(0));
        };
        (
            replicas,
            replicas > 0 || !leader_regions.contains(region),
            Reverse(self.region_sizes[region]),
        )
    }

    /// `Less` if this move spreads the shard better over the regions.
    fn compare_spread(&self, from: NodeId, to: NodeId, shard: &Shard) -> Ordering {
        self.crowding(to, Some(from), shard).cmp(&self.crowding(from, Some(from), shard))
    }

    fn add(&mut self, shard: &mut Shard, node: NodeId) {
        shard.nodes.insert(node);
        *self.loads.entry(node).or_default() += 1;
    }

    fn remove(&mut self, shard: &mut Shard, node: NodeId) {
        shard.nodes.remove(&node);
        *self.loads.entry(node).or_default() -= 1;
    }

    /// The member that should take the next replica of the shard: in the region with the fewest.
    fn next(&self, shard: &Shard) -> Option<NodeId> {
        let can_take =
            |node: &NodeId| !shard.nodes.contains(node) && (self.can_hold)(shard.group, *node);
        let nodes = self.emptiest_first().into_iter().filter(can_take);
        nodes.min_by_key(|node| (self.crowding(*node, None, shard), self.is_full(*node)))
    }

    /// The member that should give up its replica: the fullest one in the region with the most.
    fn last(&self, shard: &Shard) -> Option<NodeId> {
        let nodes =
            self.emptiest_first().into_iter().rev().filter(|node| shard.nodes.contains(node));
        nodes.min_by_key(|node| {
            Reverse((self.crowding(*node, Some(*node), shard), self.is_full(*node)))
        })
    }

    /// Gives the shard as many replicas as it should have, spread evenly over the regions.
    fn complete(&mut self, shard: &mut Shard) {
        while shard.nodes.len() < shard.replication_factor
            && let Some(node) = self.next(shard)
        {
            self.add(shard, node);
        }
        while shard.nodes.len() > shard.replication_factor
            && let Some(node) = self.last(shard)
        {
            self.remove(shard, node);
        }
        while let (Some(to), Some(from)) = (self.next(shard), self.last(shard)) {
            if self.compare_spread(from, to, shard).is_ge() {
                return;
            }
            self.remove(shard, from);
            self.add(shard, to);
        }
    }

    /// Moves one replica from the fullest member to the emptiest one. Returns false if no move
    /// improves the balance.
    fn move_one(&mut self, shards: &mut [Shard]) -> bool {
        let nodes = self.emptiest_first();
        let mut pairs = Vec::new();
        for (position, to) in nodes.iter().enumerate().filter(|(_, to)| !self.is_full(**to)) {
            let fuller = nodes[position..].iter().rev();
            let is_fuller = |from: &&NodeId| {
                self.utilization(*to, true).is_less(self.utilization(**from, false))
            };
            pairs.extend(fuller.filter(is_fuller).map(|from| (*from, *to)));
        }
        let with_pairs = |only_new| pairs.iter().map(move |pair| (only_new, *pair));
        let has_new = shards.iter().any(|shard| shard.is_new);
        for (only_new, (from, to)) in with_pairs(true).filter(|_| has_new).chain(with_pairs(false))
        {
            let can_move = |shard: &&mut Shard| {
                let is_there = shard.nodes.contains(&from) && !shard.nodes.contains(&to);
                is_there
                    && (shard.is_new || !only_new)
                    && (self.can_hold)(shard.group, to)
                    && self.compare_spread(from, to, shard).is_le()
            };
            if let Some(shard) = shards.iter_mut().find(can_move) {
                self.remove(shard, from);
                self.add(shard, to);
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::{Candidate, Shard, place_evenly};
    use quorate_types::{GroupId, NodeId};
    use std::collections::BTreeSet;

    fn candidates(weights: &[u16], regions: u64) -> Vec<Candidate> {
        let place = |(id, weight): (u64, &u16)| Candidate {
            node: NodeId(id),
            region: format!("region {}", id % regions),
            weight: *weight,
            is_full: false,
        };
        (1..).zip(weights).map(place).collect()
    }

    fn shards(count: u32, replication_factor: usize) -> Vec<Shard> {
        (0..count)
            .map(|id| Shard {
                group: GroupId(256 + id),
                replication_factor,
                nodes: BTreeSet::new(),
                is_measured: false,
                is_new: false,
                leader_regions: None,
            })
            .collect()
    }

    fn loads(candidates: &[Candidate], shards: &[Shard]) -> Vec<usize> {
        let load = |place: &Candidate| {
            shards.iter().filter(|shard| shard.nodes.contains(&place.node)).count()
        };
        candidates.iter().map(load).collect()
    }

    /// Returns how many shards each member holds.
    fn place(weights: &[u16], replication_factor: usize) -> Vec<usize> {
        let candidates = candidates(weights, 1);
        let mut shards = shards(32, replication_factor);
        place_evenly(&candidates, &mut shards, &|_, _| true);
        assert!(
            shards
                .iter()
                .all(|shard| shard.nodes.len() == replication_factor.min(candidates.len()))
        );
        let placed = shards.clone();
        place_evenly(&candidates, &mut shards, &|_, _| true);
        assert_eq!(shards, placed, "nothing moves without a reason");
        loads(&candidates, &shards)
    }

    #[test]
    fn members_hold_their_fair_share() {
        assert_eq!(place(&[1; 8], 3), [12; 8]);
        assert_eq!(place(&[1, 2, 1], 1), [8, 16, 8]);
        assert_eq!(
            place(&[1, 100, 1, 1], 2).into_iter().max(),
            Some(32),
            "a member holds one replica of a shard"
        );
        assert_eq!(place(&[1; 2], 3), [32; 2], "fewer members than replicas");
        let most_and_least =
            |loads: Vec<usize>| (loads.iter().max().copied(), loads.iter().min().copied());
        assert_eq!(most_and_least(place(&[1; 5], 3)), (Some(20), Some(19)));
        assert_eq!(place(&[], 3), [0; 0]);
    }

    #[test]
    fn only_as_many_replicas_move_as_must() {
        let mut shards = shards(128, 3);
        place_evenly(&candidates(&[1; 3], 1), &mut shards, &|_, _| true);
        for count in 4..30 {
            let before = shards.clone();
            let candidates = candidates(&vec![1; count], 1);
            place_evenly(&candidates, &mut shards, &|_, _| true);
            let moved: usize =
                before.iter().zip(&shards).map(|(old, new)| (&new.nodes - &old.nodes).len()).sum();
            assert!(moved <= 3 * 128 / count + 1, "{moved} moved to member {count}");
            let loads = loads(&candidates, &shards);
            assert!(
                loads.iter().max() <= loads.iter().min().map(|least| least + 1).as_ref(),
                "{loads:?}"
            );
        }
        let before = shards.clone();
        let remaining = &candidates(&[1; 29], 1)[1..];
        place_evenly(remaining, &mut shards, &|_, _| true);
        let lost = before.iter().filter(|shard| shard.nodes.contains(&NodeId(1))).count();
        let moved: usize =
            before.iter().zip(&shards).map(|(old, new)| (&new.nodes - &old.nodes).len()).sum();
        assert_eq!(moved, lost, "only the replicas of the removed member move");
    }

    #[test]
    fn each_region_has_a_replica_first() {
        let mut shards = shards(32, 3);
        for (count, regions) in [(4, 2), (5, 3), (9, 3), (7, 5)] {
            let candidates = candidates(&vec![1; count], regions);
            place_evenly(&candidates, &mut shards, &|_, _| true);
            for shard in &shards {
                let in_regions: BTreeSet<u64> =
                    shard.nodes.iter().map(|node| node.0 % regions).collect();
                assert_eq!(in_regions.len() as u64, regions.min(3), "{shard:?}");
            }
        }
        assert_eq!(
            loads(&candidates(&[1; 9], 3), &{
                place_evenly(&candidates(&[1; 9], 3), &mut shards, &|_, _| true);
                shards.clone()
            })
            .into_iter()
            .max(),
            Some(11)
        );
    }

    #[test]
    fn members_that_cannot_hold_a_shard_get_none() {
        let candidates = candidates(&[1; 4], 1);
        let mut shards = shards(32, 2);
        place_evenly(&candidates, &mut shards, &|group, node| {
            node != NodeId(4) || group.0 % 2 == 0
        });
        assert!(
            shards.iter().all(|shard| shard.group.0 % 2 == 0 || !shard.nodes.contains(&NodeId(4)))
        );
        assert_eq!(loads(&candidates, &shards), [16; 4]);
    }
}
