//! Decides when a silent member is dead.
//!
//! **Problem:** the shards of a dead member have one replica less. But copying them costs time and
//! space, and can turn an outage of a few nodes into one of all.
//!
//! **Idea:** each node measures how long the others have been silent. The leader of the default
//! keyspace logs a mark, unless that is [dangerous](Withheld). The placement reads only this mark.
//!
//! **Invariant:** a wrong mark loses no data. It only starts ordinary moves.
//!
//! Source: ADR 0047.

use crate::command::MemberCommand;
use crate::list::ClusterMetadata;
use quorate_types::{GroupId, NodeId, Time, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A mark ends when the member has responded for this long, or for the time after which it was set.
const RETURN: Duration = Duration::from_secs(60);
/// The maximum time between two decisions.
const INTERVAL: Duration = Duration::from_secs(5);

/// Why replicas stay on a member that has been silent for long enough.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Withheld {
    /// A third or more of the voters are silent or dead.
    Outage,
    /// An outage has ended, and its time does not count.
    AfterOutage,
    /// The other members are too few for the replicas of a keyspace, or in too few regions.
    TooFewNodes,
    /// This member lacks the memory or disk space for its share.
    NoRoom(NodeId),
}

/// What a member stores, and how much more it can take.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Capacity {
    /// The size of a copy of a shard that fits, with its buffers.
    pub free_bytes: u64,
    /// By how much data can grow in memory, and on the disk.
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    pub shard_bytes: BTreeMap<GroupId, u64>,
}

quorate_types::layout! {
    struct Capacity { free_bytes, memory_bytes, disk_bytes, shard_bytes }
}

/// One node's measurements, and the decisions that follow if it leads.
#[derive(Default)]
pub struct Repair {
    /// `None`: no member is marked.
    after: Option<Duration>,
    silent: BTreeSet<NodeId>,
    /// Since when each member has been silent, or has responded.
    since: BTreeMap<NodeId, Time>,
    /// How much of each silence fell into outages. It may have been this node that was cut off.
    excused: BTreeMap<NodeId, Duration>,
    observed_at: Time,
    decide_at: Time,
    withheld: BTreeMap<NodeId, Withheld>,
}

impl Repair {
    /// Marks members that are silent for this long. With `None`, it only ends marks.
    #[must_use]
    pub fn new(after: Option<Duration>) -> Repair {
        Repair { after, ..Repair::default() }
    }

    /// Records which members the failure detector suspects. Every node calls this regularly, so
    /// that a new leader need not wait again. Returns whether to call [`Repair::decide`].
    pub fn observe(
        &mut self,
        now: Time,
        list: &ClusterMetadata,
        silent: BTreeSet<NodeId>,
        leads: bool,
    ) -> bool {
        let since = |id: &NodeId| {
            let is_unchanged = silent.contains(id) == self.silent.contains(id);
            (*id, self.since.get(id).copied().filter(|_| is_unchanged).unwrap_or(now))
        };
        let started = list.present.values().filter(|member| member.has_started());
        self.since = started.map(|member| since(&member.id)).collect();
        self.excused.retain(|id, _| silent.contains(id));
        if list.is_outage(|id| silent.contains(&id)) {
            for id in silent.intersection(&self.silent) {
                *self.excused.entry(*id).or_default() += now.since(self.observed_at);
            }
        }
        self.silent = silent;
        self.observed_at = now;
        let overdue = if leads { self.overdue(now, list) } else { Vec::new() };
        self.withheld.retain(|id, _| overdue.contains(id));
        leads
            && now >= self.decide_at
            && (!overdue.is_empty() || self.returned(now, list).is_some())
    }

    /// The command to propose. `capacities` are those of the members that respond.
    pub fn decide(
        &mut self,
        now: Time,
        list: &ClusterMetadata,
        capacities: &BTreeMap<NodeId, Capacity>,
    ) -> Option<MemberCommand> {
        self.decide_at = now + self.after.map_or(INTERVAL, |after| INTERVAL.min(after / 2));
        if let Some(id) = self.returned(now, list) {
            return Some(MemberCommand::Mark { id, is_dead: false });
        }
        for id in self.overdue(now, list) {
            self.withheld.remove(&id);
            // The members return from an outage one by one. So the wait pauses during it.
            let excused = self.excused.get(&id).copied().unwrap_or_default();
            let mut is_early = !self.has_lasted(now, id, self.after.unwrap_or_default() + excused);
            bug!(MARKED_AFTER_OUTAGE, is_early = false);
            match self.danger(id, list, capacities).or(is_early.then_some(Withheld::AfterOutage)) {
                None => return Some(MemberCommand::Mark { id, is_dead: true }),
                reason => {
                    self.withheld
                        .extend(list.shards_placed_on(id).next().and(Some(id)).zip(reason));
                }
            }
        }
        None
    }

    /// Empty unless this node leads.
    #[must_use]
    pub fn withheld(&self) -> &BTreeMap<NodeId, Withheld> {
        &self.withheld
    }

    /// The members that have been silent for long enough, and have no mark or still have replicas.
    fn overdue(&self, now: Time, list: &ClusterMetadata) -> Vec<NodeId> {
        let is_due = |id: &NodeId| self.after.is_some_and(|after| self.has_lasted(now, *id, after));
        let is_open =
            |id: &NodeId| !list.dead.contains(id) || list.shards_placed_on(*id).next().is_some();
        self.silent.iter().copied().filter(is_due).filter(is_open).collect()
    }

    fn returned(&self, now: Time, list: &ClusterMetadata) -> Option<NodeId> {
        bug!(MARK_NEVER_ENDS, return None);
        let wait = self.after.map_or(RETURN, |after| after.min(RETURN));
        list.dead.difference(&self.silent).copied().find(|id| self.has_lasted(now, *id, wait))
    }

    fn has_lasted(&self, now: Time, id: NodeId, duration: Duration) -> bool {
        self.since.get(&id).is_some_and(|since| now.since(*since) >= duration)
    }

    fn danger(
        &self,
        id: NodeId,
        list: &ClusterMetadata,
        capacities: &BTreeMap<NodeId, Capacity>,
    ) -> Option<Withheld> {
        let is_outage = list.is_outage(|id| self.silent.contains(&id));
        // For a single member of a small cluster, the next reason says more.
        if is_outage && self.silent.union(&list.dead).count() > 1 {
            return Some(Withheld::Outage);
        }
        let planned = with_dead(list, [id]);
        let [before, after] = [list, &planned].map(|list| list.shards_placed_on(id).count());
        if list.dead.contains(&id)
            || before > 0 && after >= before
            || self.needs_silent_member(list)
        {
            return Some(Withheld::TooFewNodes);
        } else if is_outage {
            return Some(Withheld::Outage);
        }
        bug!(MARKED_WITHOUT_ROOM, return None);
        let receives =
            |other: &NodeId| !self.silent.contains(other) && gains_shards(*other, list, &planned);
        let mut receivers = list.present.keys().copied().filter(receives);
        receivers.find(|other| !has_room(*other, &planned, capacities)).map(Withheld::NoRoom)
    }

    /// Whether shards could only move from one silent member to another, as in a region that is
    /// lost.
    fn needs_silent_member(&self, list: &ClusterMetadata) -> bool {
        let planned = with_dead(list, self.silent.iter().copied());
        self.silent.iter().any(|id| gains_shards(*id, list, &planned))
    }
}

/// The list as it would be with marks for these members.
fn with_dead(list: &ClusterMetadata, ids: impl IntoIterator<Item = NodeId>) -> ClusterMetadata {
    let mut planned = list.clone();
    planned.dead.extend(ids);
    planned.place_replicas();
    planned.place_groups();
    planned
}

fn gains_shards(id: NodeId, list: &ClusterMetadata, planned: &ClusterMetadata) -> bool {
    let had: BTreeSet<GroupId> = list.shards_placed_on(id).collect();
    planned.shards_placed_on(id).any(|shard| !had.contains(&shard))
}

/// Whether `id` is known to have room for all that it still has to copy, also for earlier moves.
fn has_room(id: NodeId, list: &ClusterMetadata, capacities: &BTreeMap<NodeId, Capacity>) -> bool {
    let Some(own) = capacities.get(&id) else { return false };
    let missing_bytes = |shard: GroupId| {
        let len_bytes =
            |capacity: &Capacity| capacity.shard_bytes.get(&shard).copied().unwrap_or(0);
        capacities.values().map(len_bytes).max().unwrap_or(0) - len_bytes(own)
    };
    list.shards_placed_on(id).map(missing_bytes).fold(0, u64::saturating_add) <= own.free_bytes
}

#[cfg(test)]
mod tests {
    use super::{Capacity, Repair, Withheld};
    use crate::rules::catalog_rules::tests::declare;
    use crate::{ClusterMetadata, Member, MemberCommand};
    use quorate_types::{GroupId, NodeId, Time};
    use std::time::Duration;

    /// One member for each letter, which is its region. Two keyspaces have eight shards with three
    /// replicas.
    fn cluster(regions: &str) -> ClusterMetadata {
        let member = |(id, region): (u64, char)| Member {
            region: region.into(),
            ..Member::new(NodeId(id), "n", &format!("host{id}:1"))
        };
        let list = ClusterMetadata::of((1..).zip(regions.chars()).map(member), 7);
        let list = list.apply(&declare(&list, 256, 8, true, Some(3))).unwrap();
        list.apply(&declare(&list, 512, 8, false, Some(3))).unwrap()
    }

    fn mark(id: u64) -> MemberCommand {
        MemberCommand::Mark { id: NodeId(id), is_dead: true }
    }

    #[test]
    fn a_member_is_marked_after_the_wait_unless_that_is_dangerous() {
        let check = |regions, silent: &[u64], free_bytes, expect: Option<Withheld>| {
            let list = cluster(regions);
            let mut repair = Repair::new(Some(Duration::from_secs(600)));
            let capacity = |id: &NodeId| {
                let shard_bytes = list.shards_placed_on(*id).map(|shard| (shard, 10)).collect();
                (*id, Capacity { free_bytes, shard_bytes, ..Capacity::default() })
            };
            let mut observe = |s: u64, leads| {
                repair.observe(
                    Time::from_millis(1000 * s),
                    &list,
                    silent.iter().copied().map(NodeId).collect(),
                    leads,
                )
            };
            assert!(
                !observe(0, false)
                    && !observe(599, true)
                    && !observe(600, false)
                    && observe(600, true)
            );
            let capacities = list.present.keys().map(capacity).collect();
            let command = repair.decide(Time::from_millis(600_000), &list, &capacities);
            assert_eq!(repair.withheld().get(&NodeId(1)).copied(), expect, "{regions}");
            assert_eq!(command, expect.is_none().then(|| mark(1)), "{regions}");
        };
        check("aaaa", &[1], 40, None);
        check("aaaa", &[1], 39, Some(Withheld::NoRoom(NodeId(2))));
        check("aaa", &[1], 999, Some(Withheld::TooFewNodes));
        check("abbcc", &[1], 999, Some(Withheld::TooFewNodes));
        check("aabcc", &[1], 999, None);
        check("aaaaaa", &[1, 2], 999, Some(Withheld::Outage));
        check("aaaaaaa", &[1, 2], 999, None);
        check("aabbccc", &[1, 2], 999, Some(Withheld::TooFewNodes));
        check("aabbccc", &[1, 3], 999, None);
        check("aaabbcc", &[1, 2], 999, None);
    }

    #[test]
    fn an_outage_pauses_the_wait() {
        let marked_at = |is_second_silent: fn(u64) -> bool| {
            let list = cluster("aaaaa");
            let mut repair = Repair::new(Some(Duration::from_secs(600)));
            let capacities = list.present.keys().map(|id| (*id, Capacity::default())).collect();
            (0..2_000).step_by(5).find(|s| {
                let silent = (1..=1 + u64::from(is_second_silent(*s))).map(NodeId).collect();
                let now = Time::from_millis(1000 * s);
                let is_marked = repair.observe(now, &list, silent, true)
                    && repair.decide(now, &list, &capacities) == Some(mark(1));
                let reason =
                    if is_second_silent(*s) { Withheld::Outage } else { Withheld::AfterOutage };
                assert_eq!(
                    repair.withheld().get(&NodeId(1)),
                    (*s >= 600 && !is_marked).then_some(&reason)
                );
                is_marked
            })
        };
        assert_eq!(marked_at(|s| (300..310).contains(&s)), Some(610), "a restart");
        assert_eq!(marked_at(|s| s % 100 == 50), Some(630), "a node that flaps");
        assert_eq!(marked_at(|s| s <= 700), Some(1_300), "both fail together");
        assert_eq!(marked_at(|s| s > 590), None);
    }

    #[test]
    fn a_dead_member_stays_only_where_it_is_needed() {
        let list = cluster("aaaa").apply(&mark(1)).unwrap();
        let dead = NodeId(1);
        assert_eq!(list.shards_placed_on(dead).count(), 0);
        assert_eq!(
            ClusterMetadata::from_rows(list.rows_unlike(&ClusterMetadata::default())).as_ref(),
            Ok(&list)
        );
        assert_eq!(
            list.apply(&mark(2)).as_ref(),
            Ok(&list),
            "a second leader may not know the first mark"
        );
        let on_all = list.apply(&declare(&list, 768, 1, false, None)).unwrap();
        assert!(on_all.replicas[&GroupId(768)].target.contains(&dead));
        let on_four = list.apply(&declare(&list, 768, 1, true, Some(4))).unwrap();
        assert_eq!(on_four.shards_placed_on(dead).collect::<Vec<_>>(), [GroupId(768)]);
        let smaller = list.apply(&MemberCommand::Remove { id: NodeId(2) }).unwrap();
        assert_eq!(smaller.shards_placed_on(dead).count(), 16);
        assert!(list.apply(&MemberCommand::Remove { id: dead }).unwrap().dead.is_empty());
    }
}
