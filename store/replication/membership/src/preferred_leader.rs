//! Moving the leadership of a group to the member that should have it.
//!
//! Clients are served fastest by a leader nearby, so a keyspace can declare a region for its leader. And if a keyspace
//! has many groups, each member should lead its share of them. So a leader hands over to the preferred member, once
//! that has the log. If the preferred members cannot lead, the leadership stays where it is.

use crate::list::Members;
use quorate_types::{GroupId, NodeId, Time};
use std::time::Duration;

/// How often a leader checks for a preferred member. A transfer stops writes for about a round trip.
const INTERVAL: Duration = Duration::from_secs(3);
/// A new leader stays at least this long: the one before may be shutting down.
const FIRST_STAY: Duration = Duration::from_secs(10);
/// It stays twice as long each time it gets the leadership back, because the preferred member may be too slow to lead.
const LONGEST_STAY: Duration = Duration::from_secs(640);

pub struct PreferredLeader {
    /// The leader should be in this region.
    region: Option<String>,
    /// The number of the group among those of its keyspace, if these should have different leaders.
    shard: Option<usize>,
    /// The members with a vote that should lead. With `shard`, the first one is preferred.
    members: Vec<NodeId>,
    check_at: Time,
    /// When this member was first seen to lead, if it does.
    leads_since: Option<Time>,
    /// When it last handed over, and how long it had to stay before.
    handed_over: Option<(Time, Duration)>,
    stay: Duration,
}

impl PreferredLeader {
    /// The leader should be in this region, if there is one, and shards with successive numbers should have different
    /// leaders.
    #[must_use]
    pub fn new(region: Option<String>, shard: Option<usize>) -> PreferredLeader {
        PreferredLeader {
            region,
            shard,
            members: Vec::new(),
            check_at: Time(0),
            leads_since: None,
            handed_over: None,
            stay: FIRST_STAY,
        }
    }

    /// The newest list, and the id of the group.
    pub fn set_members(&mut self, list: &Members, group: GroupId) {
        let placement = list.placement(group);
        let is_there = |id: &NodeId| {
            self.region.as_ref().is_none_or(|region| list.present[id].region == *region)
                && placement.is_none_or(|placement| placement.nodes.contains(id))
        };
        self.members = list.voters().filter(is_there).collect();
        if let Some(shard) = self.shard
            && !self.members.is_empty()
        {
            let placed = placement
                .and_then(|placement| self.members.iter().position(|member| *member == placement.leader));
            let first = placed.unwrap_or(shard % self.members.len());
            self.members.rotate_left(first);
        }
    }

    /// When [`PreferredLeader::step`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        self.check_at
    }

    /// The member that should lead instead of this one. `can_lead`: it is known to have the log, and responds.
    pub fn step(
        &mut self,
        now: Time,
        me: NodeId,
        leads: bool,
        can_lead: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        if now < self.check_at {
            return None;
        }
        self.check_at = now + INTERVAL;
        if !leads {
            self.leads_since = None;
            return None;
        }
        let leads_since = *self.leads_since.get_or_insert_with(|| {
            let is_back = |(at, _): &(Time, Duration)| now.since(*at) < LONGEST_STAY;
            let before = self.handed_over.filter(is_back);
            self.stay = before.map_or(FIRST_STAY, |(_, stay)| (stay * 2).min(LONGEST_STAY));
            now
        });
        // A declared region is more important than a steady leader.
        if self.region.is_none() && now.since(leads_since) < self.stay {
            return None;
        }
        let better = match self.members.iter().position(|member| *member == me) {
            None => &self.members[..],
            Some(place) if place > 0 && self.shard.is_some() => &self.members[..1],
            Some(_) => &[],
        };
        let next = better.iter().copied().find(|member| can_lead(*member))?;
        self.handed_over = Some((now, self.stay));
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::{FIRST_STAY, INTERVAL, LONGEST_STAY, PreferredLeader};
    use crate::{Member, Members};
    use quorate_types::{GroupId, NodeId, Time};

    /// The successors that a leader in one region and then others choose, one after the other.
    fn check(shard: Option<usize>, region: Option<&str>, steps: &[(u64, bool, &[u64], Option<u64>)]) {
        let regions = [(1, "us"), (2, "eu"), (3, "eu")];
        let member = |(id, region): (u64, &str)| Member {
            id: NodeId(id),
            region: region.to_owned(),
            ..Member::default()
        };
        let mut preferred = PreferredLeader::new(region.map(str::to_owned), shard);
        preferred.set_members(&Members::of(regions.map(member), 7), GroupId(5));
        let mut now = Time(0);
        for (me, leads, able, expect) in steps {
            // It has led for a while.
            now = now + 2 * LONGEST_STAY;
            preferred.step(now, NodeId(*me), false, |_| true);
            now = now + INTERVAL;
            preferred.step(now, NodeId(*me), *leads, |_| false);
            now = now + FIRST_STAY;
            let next = preferred.step(now, NodeId(*me), *leads, |id| able.contains(&id.0));
            assert_eq!(next, expect.map(NodeId), "{me} {leads} {able:?}");
            assert_eq!(
                preferred.step(now, NodeId(*me), *leads, |_| true),
                None,
                "it checks from time to time"
            );
        }
    }

    #[test]
    fn a_member_that_gets_the_leadership_back_keeps_it_longer_each_time() {
        let mut preferred = PreferredLeader::new(None, Some(0));
        let list = Members::of([1, 2].map(|id| Member { id: NodeId(id), ..Member::default() }), 7);
        preferred.set_members(&list, GroupId(5));
        let (mut now, mut stays) = (Time(0), Vec::new());
        for _ in 0..3 {
            let since = now;
            while preferred.step(now, NodeId(2), true, |_| true).is_none() {
                now = now + INTERVAL;
            }
            stays.push(now.since(since).as_secs());
            now = now + INTERVAL;
            preferred.step(now, NodeId(2), false, |_| true);
            now = now + INTERVAL;
        }
        assert_eq!(stays, [12, 21, 42], "multiples of the interval");
    }

    #[test]
    fn a_leader_elsewhere_hands_over_to_a_member_that_can_lead() {
        let steps: [(u64, bool, &[u64], Option<u64>); 4] =
            [(1, true, &[3], Some(3)), (1, true, &[], None), (1, false, &[3], None), (3, true, &[2], None)];
        check(None, Some("eu"), &steps);
    }

    #[test]
    fn successive_shards_prefer_different_members() {
        check(Some(0), None, &[(2, true, &[1, 3], Some(1)), (2, true, &[3], None), (1, true, &[2, 3], None)]);
        check(Some(4), None, &[(1, true, &[2, 3], Some(2))]);
        check(Some(5), None, &[(1, true, &[2, 3], Some(3))]);
        check(
            Some(1),
            Some("eu"),
            &[(1, true, &[2, 3], Some(3)), (1, true, &[2], Some(2)), (2, true, &[3], Some(3))],
        );
    }
}
