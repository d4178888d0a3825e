//! Moving the leadership of a group to the member that should have it.
//!
//! Clients are served fastest by a leader nearby, so a keyspace can declare a region for its
//! leader. And if a keyspace has many groups, each member should lead its share of them. So a
//! leader hands over to the preferred member, once that has the log. If the preferred members
//! cannot lead, the leadership stays where it is.

use crate::list::ClusterMetadata;
use crate::placement::handover_turns::HandoverTurns;
use quorate_types::{GroupId, NodeId, Time, bug};
use std::time::Duration;

/// A new leader stays at least this long: the one before may be shutting down.
const FIRST_STAY: Duration = Duration::from_secs(2);
/// A leader repeats a failed handover after this time, and waits twice as long after each further
/// one. Otherwise, two groups whose handovers fail would take all turns.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// A member that gets the leadership back stays this long, because the preferred member may be too
/// slow to lead.
const SECOND_STAY: Duration = Duration::from_secs(30);
/// Each further time, it stays twice as long, up to this limit.
const LONGEST_STAY: Duration = Duration::from_secs(640);

pub struct PreferredLeader {
    /// The leader should be in this region.
    region: Option<String>,
    /// The number of the group among those of its keyspace, if these should have different leaders.
    shard: Option<usize>,
    /// The members with a vote that should lead. With `shard`, the first one is preferred.
    members: Vec<NodeId>,
    turns: HandoverTurns,
    /// Until when this member keeps the leadership; `None` if it does not lead.
    stays_until: Option<Time>,
    /// When it last began a handover.
    handed_over_at: Option<Time>,
    /// How long its current or last leadership had to last.
    stay: Duration,
    /// How long it waits if the next handover fails.
    retry_interval: Duration,
}

impl PreferredLeader {
    /// The leader should be in this region, if there is one, and shards with successive numbers
    /// should have different leaders. All groups of a node share the `turns`.
    #[must_use]
    pub fn new(
        region: Option<String>,
        shard: Option<usize>,
        turns: HandoverTurns,
    ) -> PreferredLeader {
        PreferredLeader {
            region,
            shard,
            members: Vec::new(),
            turns,
            stays_until: None,
            handed_over_at: None,
            stay: FIRST_STAY,
            retry_interval: RETRY_INTERVAL,
        }
    }

    /// The region that the leader should be in.
    #[must_use]
    pub fn region(&self) -> Option<&str> {
        self.region.as_deref()
    }

    /// The newest list, and the id of the group.
    pub fn set_members(&mut self, list: &ClusterMetadata, group: GroupId) {
        let placement = list.placement(group);
        let is_there = |id: &NodeId| {
            self.region.as_ref().is_none_or(|region| list.present[id].region == *region)
                && placement.is_none_or(|placement| placement.nodes.contains(id))
        };
        self.members = list.voters().filter(is_there).collect();
        if let Some(shard) = self.shard
            && !self.members.is_empty()
        {
            let placed = placement.and_then(|placement| {
                self.members.iter().position(|member| *member == placement.leader)
            });
            let first = placed.unwrap_or(shard % self.members.len());
            self.members.rotate_left(first);
        }
    }

    /// The group has a new leader. `leads`: it is this member.
    pub fn on_new_leader(&mut self, now: Time, leads: bool) {
        if let (Some(_), Some(began_at)) = (self.stays_until.take(), self.handed_over_at) {
            self.turns.end(now, began_at);
        }
        if leads {
            // A declared region is more important than a steady leader.
            let is_back = self.region.is_none()
                && self.handed_over_at.is_some_and(|at| now.since(at) < LONGEST_STAY);
            self.stay =
                if is_back { (self.stay * 2).clamp(SECOND_STAY, LONGEST_STAY) } else { FIRST_STAY };
            self.stays_until = Some(now + self.stay);
            self.retry_interval = RETRY_INTERVAL;
        }
    }

    /// The members that should lead instead of `me`, the best one first.
    #[must_use]
    pub fn better_than(&self, me: NodeId) -> &[NodeId] {
        match self.members.iter().position(|member| *member == me) {
            None => &self.members[..],
            Some(place) if place > 0 && self.shard.is_some() => &self.members[..1],
            Some(_) => &[],
        }
    }

    /// The member to which this leader should hand over now. A leader calls this regularly.
    /// `can_lead`: the member has a vote, is known to have the log, and responds.
    pub fn successor(
        &mut self,
        now: Time,
        me: NodeId,
        can_lead: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        self.stays_until.filter(|until| *until <= now)?;
        let next = self.better_than(me).iter().copied().find(|member| can_lead(*member))?;
        if !self.turns.begin(now) {
            return None;
        }
        self.handed_over_at = Some(now);
        self.stays_until = Some(now + self.retry_interval);
        bug!(HANDOVER_TO_LEARNER, return Some(next));
        self.retry_interval = LONGEST_STAY.min(self.retry_interval * 2);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::{FIRST_STAY, HandoverTurns, PreferredLeader};
    use crate::{ClusterMetadata, Member};
    use quorate_types::{GroupId, NodeId, Time};
    use std::time::Duration;

    /// A group whose members are in two regions. This member has led since time 0, if it `leads`.
    fn group(
        shard: Option<usize>,
        region: Option<&str>,
        leads: bool,
        turns: &HandoverTurns,
    ) -> PreferredLeader {
        let regions = [(1, "us"), (2, "eu"), (3, "eu")];
        let member = |(id, region): (u64, &str)| Member {
            id: NodeId(id),
            region: region.to_owned(),
            ..Member::default()
        };
        let mut preferred = PreferredLeader::new(region.map(str::to_owned), shard, turns.clone());
        preferred.set_members(&ClusterMetadata::of(regions.map(member), 7), GroupId(5));
        preferred.on_new_leader(Time(0), leads);
        preferred
    }

    /// The successors that members choose after their first stay.
    fn check(
        shard: Option<usize>,
        region: Option<&str>,
        cases: &[(u64, bool, &[u64], Option<u64>)],
    ) {
        for (me, leads, able, expect) in cases {
            let mut preferred = group(shard, region, *leads, &HandoverTurns::default());
            let next =
                preferred.successor(Time(0) + FIRST_STAY, NodeId(*me), |id| able.contains(&id.0));
            assert_eq!(next, expect.map(NodeId), "{me} {leads} {able:?}");
        }
    }

    #[test]
    fn a_member_that_gets_the_leadership_back_keeps_it_longer_each_time() {
        let mut preferred = group(Some(0), None, true, &HandoverTurns::default());
        let mut now = Time(0);
        let mut stays = Vec::new();
        for _ in 0..4 {
            let since = now;
            while preferred.successor(now, NodeId(2), |_| true).is_none() {
                now = now + Duration::from_secs(1);
            }
            stays.push(now.since(since).as_secs());
            preferred.on_new_leader(now, false);
            preferred.on_new_leader(now, true);
        }
        assert_eq!(stays, [2, 30, 60, 120]);
    }

    /// The first handover never ends. The others take 100 ms.
    #[test]
    fn the_groups_of_a_node_take_turns() {
        let turns = HandoverTurns::default();
        let mut groups = [0, 3, 6].map(|shard| group(Some(shard), None, true, &turns));
        let mut began = Vec::new();
        for ms in (0..=5_000).step_by(50) {
            for (position, preferred) in groups.iter_mut().enumerate() {
                if position > 0 && began.iter().any(|began| *began == (position, ms - 100)) {
                    preferred.on_new_leader(Time::from_millis(ms), false);
                }
                if preferred.successor(Time::from_millis(ms), NodeId(2), |_| true).is_some() {
                    began.push((position, ms));
                }
            }
        }
        assert_eq!(began, [(0, 2_000), (1, 4_000), (2, 4_200), (0, 5_000)]);
    }

    #[test]
    fn groups_whose_handovers_fail_leave_turns_to_all_others() {
        let turns = HandoverTurns::default();
        let mut groups = [0, 3, 6, 9, 12].map(|shard| (group(Some(shard), None, true, &turns), 0));
        for now in (0..60_000).step_by(50).map(Time::from_millis) {
            for (preferred, attempts) in &mut groups {
                *attempts += usize::from(preferred.successor(now, NodeId(2), |_| true).is_some());
            }
        }
        assert!(groups.iter().all(|(_, attempts)| *attempts > 0));
    }

    #[test]
    fn a_leader_elsewhere_hands_over_to_a_member_that_can_lead() {
        let cases: [(u64, bool, &[u64], Option<u64>); 4] = [
            (1, true, &[3], Some(3)),
            (1, true, &[], None),
            (1, false, &[3], None),
            (3, true, &[2], None),
        ];
        check(None, Some("eu"), &cases);
    }

    #[test]
    fn successive_shards_prefer_different_members() {
        check(
            Some(0),
            None,
            &[(2, true, &[1, 3], Some(1)), (2, true, &[3], None), (1, true, &[2, 3], None)],
        );
        check(Some(4), None, &[(1, true, &[2, 3], Some(2))]);
        check(Some(5), None, &[(1, true, &[2, 3], Some(3))]);
        check(
            Some(1),
            Some("eu"),
            &[(1, true, &[2, 3], Some(3)), (1, true, &[2], Some(2)), (2, true, &[3], Some(3))],
        );
    }
}
