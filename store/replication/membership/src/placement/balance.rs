//! Evens out the bytes and the load of the members, over all keyspaces whose [usage](crate::Usage)
//! is known.
//!
//! **Problem:** shards differ in size and load, and both change all the time. Every move costs time
//! and bandwidth.
//!
//! **Idea:** a replica moves if that lowers the sum of the squared sizes and loads of the members
//! by a clear margin. The fullest member gives first. Leaders move by the same rule, with their
//! number in place of the bytes.
//!
//! **Invariant:** each move lowers that sum, so moves end, and only other reports can undo them. No
//! move costs a shard a region.

use crate::even_placement::Candidate;
use crate::list::ClusterMetadata;
use crate::usage::Usage;
use quorate_types::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The size of an average member of weight 1. Also its load, or a minimum for each role if this is
/// more.
const AVERAGE: i128 = 1 << 20;
/// The minimum for leaders. With short commands, a node needs about one core to receive and
/// replicate this load.
const LEADER_LOAD_PERMILLE: i128 = 100;
/// The minimum for replicas, whose moves cost more.
const REPLICA_LOAD_PERMILLE: i128 = 500;
/// A smaller difference between two members is no reason to move.
const MARGIN: i128 = AVERAGE / 10;
/// Load alone never makes a member fuller than this.
const SIZE_MAX: i128 = AVERAGE * 5 / 4;
/// Limits the work of one log entry. The next one continues.
const MOVES_MAX: usize = 256;

/// A size and a load, relative to [`AVERAGE`].
type Cost = [i128; 2];

/// What is placed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Replica,
    Leader,
}

/// What may move.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Movable<'a> {
    /// Only what the same log entry has placed. This costs nothing.
    New,
    /// Everything that does not involve these members. A move would wait for a silent receiver. A
    /// shard with a silent replica must keep those that respond.
    Except { silent: &'a BTreeSet<NodeId> },
}

impl Movable<'_> {
    /// Whether a group that is on these `nodes` may move to another one.
    fn permits(self, is_new: bool, nodes: &BTreeSet<NodeId>, to: NodeId) -> bool {
        match self {
            Movable::New => is_new,
            Movable::Except { silent } => !silent.contains(&to) && silent.is_disjoint(nodes),
        }
    }
}

struct Holder<'a> {
    region: &'a str,
    weight: i128,
    total: Cost,
}

impl Holder<'_> {
    /// How much moving `cost` to `to` improves the balance, beyond the margin.
    fn gain(&self, to: &Holder<'_>, cost: Cost, role: Role) -> i128 {
        let size = (to.total[0] + cost[0]) / to.weight;
        if role == Role::Replica && size > SIZE_MAX.max(self.total[0] / self.weight) {
            return 0;
        }
        let gain = |at: usize| {
            let half = cost[at] / 2;
            let difference =
                (self.total[at] - half) / self.weight - (to.total[at] + half) / to.weight;
            cost[at] * (difference - MARGIN.max(half / 2 / self.weight))
        };
        gain(0) + gain(1)
    }

    fn add(&mut self, cost: Cost) {
        self.total = [0, 1].map(|at| self.total[at] + cost[at]);
    }
}

impl ClusterMetadata {
    /// Improves `placed`, which will replace the placements in this list.
    pub(crate) fn balance(
        &self,
        candidates: &[Candidate],
        placed: &mut [(GroupId, BTreeSet<NodeId>)],
        role: Role,
        movable: Movable<'_>,
        can_hold: &dyn Fn(GroupId, NodeId) -> bool,
    ) {
        let mut holders = BTreeMap::new();
        for Candidate { node, region, weight, .. } in candidates {
            holders
                .insert(*node, Holder { region, weight: (*weight).max(1).into(), total: [0; 2] });
        }

        let alive: Vec<NodeId> =
            holders.keys().copied().filter(|node| !self.dead.contains(node)).collect();
        let costs = self.costs(placed, role, alive.iter().map(|node| holders[node].weight).sum());
        for (at, cost) in &costs {
            for node in &placed[*at].1 {
                if let Some(holder) = holders.get_mut(node) {
                    holder.add(*cost);
                }
            }
        }

        let mut givers = alive.clone();
        let mut moves = 0;
        while moves < MOVES_MAX {
            // The member with the highest load for its weight gives a replica away.
            givers.sort_by_key(|node| {
                holders[node].total.iter().sum::<i128>() / holders[node].weight
            });
            let Some(&from) = givers.last() else { return };

            let mut best = None;
            for (at, cost) in costs.iter().filter(|(at, _)| placed[*at].1.contains(&from)) {
                let (group, nodes) = &placed[*at];
                let is_new = !self.has_role(*group, from, role);
                let neighbors = |node: &NodeId| {
                    nodes
                        .iter()
                        .filter(|other| {
                            **other != from && holders[other].region == holders[node].region
                        })
                        .count()
                };
                for to in alive
                    .iter()
                    .filter(|to| movable.permits(is_new, nodes, **to) && !nodes.contains(to))
                    .filter(|to| !self.full.contains(to))
                {
                    let gain = holders[&from].gain(&holders[to], *cost, role);
                    // A move must not put more replicas of a group into one region.
                    if gain > 0 && can_hold(*group, *to) && neighbors(to) <= neighbors(&from) {
                        best = best.max(Some((is_new, gain, *at, *to, *cost)));
                    }
                }
            }

            let Some((_, _, at, to, cost)) = best else {
                // No move from this member helps, so the next one is tried.
                givers.pop();
                continue;
            };
            placed[at].1.remove(&from);
            placed[at].1.insert(to);
            holders.entry(from).and_modify(|holder| holder.add(cost.map(|part| -part)));
            holders.entry(to).and_modify(|holder| holder.add(cost));
            moves += 1;
        }
    }

    fn has_role(&self, group: GroupId, node: NodeId, role: Role) -> bool {
        self.placement(group).is_some_and(|placement| match role {
            Role::Replica => placement.nodes.contains(&node),
            Role::Leader => placement.leader == node,
        })
    }

    /// The position and the cost of each measured group, on members with this total weight.
    fn costs(
        &self,
        placed: &[(GroupId, BTreeSet<NodeId>)],
        role: Role,
        weight: i128,
    ) -> Vec<(usize, Cost)> {
        let measured = placed.iter().enumerate().filter(|(_, (group, _))| self.is_measured(*group));
        let costs = measured.map(|(at, (group, _))| {
            let usage = self.usage[group];
            let size =
                if role == Role::Leader { 1 } else { usage.len_bytes.max(Usage::LEN_MIN_BYTES) };
            (at, [size.into(), usage.busy_permille.into()])
        });
        let costs: Vec<(usize, Cost)> = costs.collect();
        let sum = |part: usize| -> i128 {
            costs.iter().map(|(at, cost)| cost[part] * placed[*at].1.len() as i128).sum()
        };
        // An idle leader costs little, so their number counts less than their load.
        let sums = match role {
            Role::Leader => [2 * sum(0), sum(1).max(LEADER_LOAD_PERMILLE * weight)],
            Role::Replica => [sum(0), sum(1).max(REPLICA_LOAD_PERMILLE * weight)],
        };
        let relative =
            |cost: Cost| [0, 1].map(|part| cost[part] * AVERAGE * weight / sums[part].max(1));
        costs.iter().map(|(at, cost)| (*at, relative(*cost))).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::rules::catalog_rules::tests::declare;
    use crate::{ClusterMetadata, Member, MemberCommand, Usage};
    use quorate_testkit::{assert_coverage, seeds};
    use quorate_types::{GroupId, NodeId, Rng};
    use std::collections::BTreeSet;

    fn member(id: u64, regions: u64) -> Member {
        let region = format!("r{}", id % regions);
        Member { region, ..Member::new(NodeId(id), &format!("n{id}"), &format!("host{id}:1")) }
    }

    fn cluster(
        members: impl Iterator<Item = Member>,
        keyspaces: u32,
        shards: u16,
    ) -> ClusterMetadata {
        let add = |list: ClusterMetadata, at| {
            list.apply(&declare(&list, 256 * at, shards, true, Some(3))).unwrap()
        };
        (1..=keyspaces).fold(ClusterMetadata::of(members, 7), add)
    }

    /// `usage` returns MiB and thousandths.
    fn report(
        list: &ClusterMetadata,
        mut usage: impl FnMut(GroupId) -> (u64, u16),
    ) -> ClusterMetadata {
        let shards = list.groups.keys().map(|group| {
            let (mib, busy_permille) = usage(*group);
            (*group, Usage { len_bytes: mib << 20, busy_permille, ..Usage::default() })
        });
        let reported = list.apply(&MemberCommand::Report { shards: shards.collect() }).unwrap();
        assert_eq!(reported.groups, list.groups, "a report moves nothing");
        reported
    }

    fn settle(mut list: ClusterMetadata) -> ClusterMetadata {
        for _ in 0..8 {
            let next = list.apply(&MemberCommand::Rebalance { silent: [].into() }).unwrap();
            if std::mem::replace(&mut list, next) == list {
                return list;
            }
        }
        panic!("the moves do not end");
    }

    /// The bytes of the fullest member, in percent of its fair share.
    fn fullest(list: &ClusterMetadata) -> u64 {
        let bytes =
            |id| list.shards_placed_on(id).map(|group| list.usage[&group].len_bytes).sum::<u64>();
        let weight = |id| u64::from(list.present[&id].weight.max(1));
        let alive = || list.voters().filter(|id| !list.dead.contains(id));
        let fair = alive().map(bytes).sum::<u64>() / alive().map(weight).sum::<u64>();
        alive().map(|id| bytes(id) * 100 / weight(id) / fair).max().unwrap()
    }

    fn moves(before: &ClusterMetadata, after: &ClusterMetadata) -> usize {
        let nodes =
            |list: &ClusterMetadata, group: &GroupId| list.placement(*group).unwrap().nodes.clone();
        before.groups.keys().map(|group| (&nodes(after, group) - &nodes(before, group)).len()).sum()
    }

    #[test]
    fn the_fullest_member_stays_near_the_average() {
        let mut fullest_by_count = 0;
        for seed in seeds(24) {
            let mut rng = Rng::new(seed);
            let regions = 1 + seed % 2 * 2;
            let (keyspaces, shards) = [(1, 16), (16, 1), (4, 8)][seed as usize % 3];
            let weighted =
                |id| Member { weight: 1 + u16::from(seed > 11 && id < 4), ..member(id, regions) };
            let list = cluster((1..=9).map(weighted), keyspaces, shards);
            let list = report(&list, |_| (100 + rng.below(900), 0));
            fullest_by_count = fullest_by_count.max(fullest(&list));
            let list = settle(list);
            assert!(fullest(&list) <= 130, "seed {seed}: {}", fullest(&list));
            for placement in list.groups.keys().filter_map(|group| list.placement(*group)) {
                let used: BTreeSet<u64> =
                    placement.nodes.iter().map(|node| node.0 % regions).collect();
                assert_eq!((placement.nodes.len(), used.len() as u64), (3, regions));
                assert!(placement.nodes.contains(&placement.leader));
            }
            assert_eq!(
                ClusterMetadata::from_rows(list.rows_unlike(&ClusterMetadata::default())),
                Ok(list)
            );
        }
        assert_coverage!(fullest_by_count > 150);
    }

    #[test]
    fn only_what_must_move_does_so() {
        let mut rng = Rng::new(1);
        let list = cluster((1..=8).map(|id| member(id, 1)), 1, 32);
        let list = settle(report(&list, |_| (500, 0)));
        let joined = settle(list.apply(&MemberCommand::Add { member: member(9, 1) }).unwrap());
        assert_eq!(moves(&list, &joined), joined.shards_placed_on(NodeId(9)).count());
        assert!(fullest(&joined) <= 115 && moves(&list, &joined) >= 9);
        let repaired = joined.apply(&MemberCommand::Mark { id: NodeId(1), is_dead: true }).unwrap();
        assert_eq!(moves(&joined, &repaired), joined.shards_placed_on(NodeId(1)).count());
        assert_eq!(settle(repaired).shards_placed_on(NodeId(1)).count(), 0);
        for _ in 0..20 {
            let noisy = report(&list, |_| (450 + rng.below(100), 200 + 10 * rng.below(5) as u16));
            assert_eq!(settle(noisy).groups, list.groups);
        }
    }

    #[test]
    fn busy_shards_get_leaders_of_their_own() {
        let list = cluster((1..=6).map(|id| member(id, 1)), 1, 32);
        let led =
            list.groups.keys().filter(|group| list.placement(**group).unwrap().leader == NodeId(1));
        let busy: Vec<GroupId> = led.copied().take(4).collect();
        let list =
            settle(report(&list, |group| (500, if busy.contains(&group) { 550 } else { 0 })));
        let leaders: BTreeSet<_> =
            busy.iter().map(|group| list.placement(*group).unwrap().leader).collect();
        assert_eq!(leaders.len(), 4);
        assert!(fullest(&list) <= 125);
    }
}
